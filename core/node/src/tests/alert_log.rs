//! The log of alerts and their silences.

use hedgerow_admin::{AdminClient, ErrorCode, NewSilence, RoleName, Severity};
use hedgerow_env::WallTime;
use hedgerow_protocol::{AlertLogRequest, AlertRecord, LOGGED_ALERTS_MAX};

use super::access::{audited, log_in};
use super::cluster::{A_WHILE, Cluster};

async fn record(client: &AdminClient, firing: Vec<AlertRecord>) {
    let request = AlertLogRequest::RecordFiring(firing);
    client.call_alert_log(request).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_alert_keeps_its_start_and_its_worst_severity_and_the_log_is_bounded() {
    let (cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    let full = |is_critical, ms| AlertRecord::new("nearly_full:a", is_critical, "", WallTime(ms));
    record(&n1.admin(), vec![full(false, 1)]).await;
    let client = n2.admin();
    for firing in [
        vec![full(true, 2)],
        vec![full(false, 3)],
        vec![],
        vec![full(false, 4)],
    ] {
        record(&client, firing).await;
    }
    let history = client.alert_history().await.unwrap();
    let shown = history
        .iter()
        .map(|it| (it.started.0, it.severity, it.ended_at.is_some()));
    assert_eq!(
        Vec::from_iter(shown),
        [(4, Severity::Warning, false), (1, Severity::Critical, true)]
    );

    cluster.env.sleep(A_WHILE).await;
    let storm = |number| AlertRecord::new(&format!("io_blocked:{number}"), true, "", WallTime(5));
    let storm = (0..LOGGED_ALERTS_MAX + 5).map(storm);
    record(&client, storm.collect()).await;
    record(&client, Vec::new()).await;
    let history = client.alert_history().await.unwrap();
    assert_eq!(history.len(), LOGGED_ALERTS_MAX);
    assert!(history.iter().all(|alert| alert.started.0 > 1));
}

#[tokio::test(start_paused = true)]
async fn an_operator_sets_a_silence_that_expires_and_nobody_forges_the_log() {
    let (cluster, [n1, n2, _n3]) = Cluster::of_three().await;
    let admin = log_in(&n1, "ana", RoleName::Admin).await;
    let viewer = log_in(&n2, "vic", RoleName::Viewer).await;
    let operator = log_in(&n2, "olga", RoleName::Operator).await;
    let forged = admin.call_alert_log(AlertLogRequest::RecordFiring(Vec::new()));
    assert_eq!(forged.await.unwrap_err().code, ErrorCode::Forbidden);
    let mut new = NewSilence::default();
    (new.pattern, new.duration_seconds) = ("node_down".into(), A_WHILE.as_secs());
    let refusal = viewer.silence(new.clone()).await.unwrap_err();
    assert_eq!(refusal.code, ErrorCode::Forbidden);
    operator.silence(new).await.unwrap();
    assert_eq!(viewer.silences().await.unwrap()[0].author, "token:olga");
    let entry = audited(&admin).await.pop().unwrap();
    assert_eq!(entry, "token:olga alert.silence node_down done");
    cluster.env.sleep(2 * A_WHILE).await;
    assert_eq!(viewer.silences().await.unwrap(), []);
}
