//! A quota that counts snapshots, as operators and tenants see it.

use hedgerow_admin::{AlertKind, ErrorCode};
use serde_json::json;

use super::{code, form, names, snapshot, try_snapshot};
use crate::tests::cluster::{A_WHILE, Cluster};

const GIB: u64 = 1 << 30;

#[tokio::test(start_paused = true)]
async fn a_schedule_that_the_quota_refuses_shows_until_there_is_room() {
    let (cluster, [n1, _n2, _n3]) = Cluster::of_three().await;
    let admin = n1.admin();
    let tenant = json!({"name": "acme", "quota_bytes": 2 * GIB, "quota_counts_snapshots": true});
    let made = admin.create_tenant(form(tenant), None).await;
    assert_eq!(made.unwrap().snapshot_bytes, Some(0));
    let spec = form(json!({"name": "a", "size_bytes": GIB, "tenant": "acme"}));
    let disk = admin.provision_disk(spec, None).await.unwrap();
    let first = snapshot(&admin, "a", "first").await;
    let second = try_snapshot(&admin, "a", "second").await;
    assert_eq!(code(second), ErrorCode::QuotaExceeded);

    let schedule = form(json!({"every_seconds": 86_400, "keep_seconds": 86_400}));
    let scheduled = admin.set_schedule(&disk, Some(schedule)).await.unwrap();
    let is_told = |text: &String| text.contains("scheduled snapshots are refused");
    assert!(scheduled.warnings.iter().any(is_told));
    cluster.env.sleep(A_WHILE).await;
    assert_eq!(names(&admin, "a").await, [first.name]);
    let tenant = admin.show_tenant("acme").await.unwrap();
    assert_eq!(tenant.provisioned_bytes, 2 * GIB);
    assert_eq!(tenant.refused_schedules, ["a"]);
    let is_alerted = async || {
        let alerts = admin.alerts().await.unwrap();
        (alerts.iter()).any(|one| one.kind == AlertKind::SnapshotsRefused && one.subject == "acme")
    };
    assert!(is_alerted().await);

    let not_counting = form(json!({"quota_counts_snapshots": false}));
    let changed = admin.change_tenant(&tenant, not_counting);
    let changed = changed.await.unwrap();
    assert_eq!(
        (changed.provisioned_bytes, changed.snapshot_bytes),
        (GIB, None)
    );
    cluster.env.sleep(3 * A_WHILE).await;
    assert_eq!(names(&admin, "a").await.len(), 2);
    assert!(!is_alerted().await);
}
