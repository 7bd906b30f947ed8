//! The alerts and metrics about tokens and keys that expire.

use std::time::Duration;

use hedgerow_admin::{
    AccessKeySpec, ErrorCode, Health, NewToken, RoleName, Severity, roll_obstacle,
};
use hedgerow_env::{TenantId, WallTime};
use hedgerow_protocol::{Principal, Role, SESSION_CREATOR};

use super::cluster::{Cluster, Machine};

fn new_token(name: &str, seconds: u64) -> NewToken {
    NewToken {
        name: name.into(),
        role: RoleName::Viewer,
        tenant: None,
        expires_in_seconds: Some(seconds),
    }
}

/// These alerts fire, and the cluster is healthy and can be rolled all the same.
async fn check(machine: &Machine, expected: &[&str]) {
    let status = machine.admin().status().await.unwrap();
    let ids = Vec::from_iter(status.alerts.iter().map(|it| it.id.as_str()));
    assert_eq!(ids, expected);
    assert!((status.alerts.iter()).all(|it| it.severity == Severity::Warning));
    assert_eq!(status.health, Health::Ok, "{:?}", status.warnings);
    assert_eq!(roll_obstacle(&status, &[]), None);
}

#[tokio::test(start_paused = true)]
async fn a_token_or_key_is_announced_from_the_last_third_of_its_life_and_a_session_is_not() {
    let (cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    let login = n1.client(Principal {
        name: SESSION_CREATOR.into(),
        ..Principal::local()
    });
    login.create_token(&new_token("session", 60)).await.unwrap();
    let lasting = new_token("lasting", 31 * 86_400);
    admin.create_token(&lasting).await.unwrap();
    admin.create_token(&new_token("brief", 300)).await.unwrap();
    let mut spec = AccessKeySpec::default();
    spec.name = "app".into();
    spec.expires = Some(WallTime(n1.node.env().wall().0 + 330_000).to_string());
    let key = admin.add_access_key(spec).await.unwrap().key;
    let both = [
        "credential_expiring:token/brief",
        "credential_expiring:access_key/app",
    ];
    check(&n1, &[]).await;
    cluster.env.sleep(Duration::from_secs(240)).await;
    check(&n1, &both).await;
    let tenant = n1.client(Principal {
        role: Role::Tenant(TenantId(1)),
        ..Principal::local()
    });
    let refusals = [tenant.status().await.err(), tenant.alerts().await.err()];
    assert_eq!(
        refusals.map(|it| it.unwrap().code),
        [ErrorCode::Forbidden; 2]
    );
    let page = n1.node.metrics_text().await;
    let series = "hedgerow_cluster_credential_expiry_timestamp_seconds{";
    let series = Vec::from_iter(page.lines().filter(|line| line.starts_with(series)));
    assert_eq!(series.len(), 3, "{series:?}");
    let warnings = "hedgerow_cluster_credential_warning_timestamp_seconds{";
    assert_eq!(page.matches(warnings).count(), 3);
    assert!(!page.contains(&key.id), "{page}");

    cluster.env.sleep(Duration::from_secs(120)).await;
    check(&n1, &both).await;
    admin.revoke_token("brief").await.unwrap();
    admin.delete_access_key(&key).await.unwrap();
    check(&n1, &[]).await;
}
