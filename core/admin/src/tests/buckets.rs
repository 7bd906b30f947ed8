//! Buckets' settings and imported keys against an older node, and the alert for late events.

use hedgerow_env::VirtualDiskId;
use hedgerow_protocol::{
    AdminReply, BucketReply, ClusterConditions, Condition, ConditionCause, LEVEL_APPLICATIONS,
    LevelReport, RefusalKind,
};

use super::cluster;
use super::health::healthy;
use crate::{AccessKeySpec, ClusterStatus, ErrorCode, conditions};

/// The last protocol version without buckets' settings.
const OLDER: u16 = 24;

#[tokio::test(start_paused = true)]
async fn an_older_node_needs_an_upgrade() {
    let (keys, revision) = (Vec::new(), 0);
    let replies = vec![
        AdminReply::Buckets(Box::new(BucketReply::Keys { keys, revision })),
        AdminReply::RefusedWithCode {
            kind: RefusalKind::INVALID,
            message: "an access key's secret has 40 letters and digits".into(),
        },
        AdminReply::LevelReport(LevelReport {
            committed: LEVEL_APPLICATIONS - 1,
            nodes: Vec::new(),
            extensions: Default::default(),
        }),
    ];
    let (client, _) = cluster(vec![(OLDER, replies)]).await;
    let spec = AccessKeySpec {
        name: "app".into(),
        id: Some("minio-app".into()),
        secret: Some("minio/secret".into()),
        ..AccessKeySpec::default()
    };
    for error in [
        client.bucket_settings("photos").await.unwrap_err(),
        client.destinations().await.unwrap_err(),
        client.add_access_key(spec).await.unwrap_err(),
    ] {
        assert_eq!(error.code, ErrorCode::NeedsUpgrade, "{error}");
    }
}

#[test]
fn late_events_are_not_reported_as_blocked_hosts() {
    let mut report = ClusterConditions::default();
    for number in 0..12 {
        let mut condition = Condition::new(ConditionCause::EVENTS, "n1", 40, "");
        condition.disk = Some((VirtualDiskId(number), format!("b{number}")));
        condition.is_critical = number == 0;
        report.conditions.push(condition);
    }
    let mut status = ClusterStatus::from(healthy());
    conditions::apply(&report, &mut status);
    assert_eq!(status.alerts[0].id, "events_undelivered:b0");
    let texts = Vec::from_iter(conditions::findings(&status).into_iter().map(|it| it.1));
    assert!(texts[0].starts_with("bucket b0: the event queue is full, so changes are refused"));
    assert!(texts[1].starts_with("bucket b1: events wait for delivery"));
    assert!(texts[10].starts_with("events wait in 2 more buckets"));
    assert!(texts.iter().all(|text| !text.contains("hosts")));
}
