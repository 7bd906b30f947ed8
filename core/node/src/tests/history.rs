//! The history of load and space, in a cluster of three whole nodes.

use std::time::Duration;

use hedgerow_admin::{ErrorCode, Period};

use super::bucket_management::{code, form, put, tenant};
use super::cluster::Cluster;

#[tokio::test(start_paused = true)]
async fn history_outlives_restarts_and_shows_a_tenant_only_its_own() {
    let (cluster, [n1, n2, n3]) = Cluster::of_three().await;
    let (admin, acme) = (n1.admin(), tenant(&n1, "acme").await);
    let new = form(serde_json::json!({ "name": "photos" }));
    admin.create_bucket(new, None).await.unwrap();
    for minute in 0..3 {
        put(&n2, "photos", &minute.to_string()).await;
        tokio::time::sleep(Duration::from_secs(30)).await;
        admin.record_history().await.unwrap();
        admin.record_history().await.unwrap();
        tokio::time::sleep(Duration::from_secs(30)).await;
    }
    let writes = |it: hedgerow_admin::History| Vec::from_iter(it.write.iops.into_iter().flatten());
    let own = acme.history(Period::Hour, None).await.unwrap();
    assert!(own.used_bytes.iter().all(Option::is_none));
    assert_eq!(writes(own), [0.0; 3]);
    assert_eq!(
        code(acme.history(Period::Day, Some("photos".into())).await),
        ErrorCode::NotFound
    );
    assert_eq!(code(acme.record_history().await), ErrorCode::Forbidden);

    let before = writes(admin.history(Period::Hour, None).await.unwrap());
    assert!(
        before.len() == 3 && before.iter().all(|iops| *iops > 0.0),
        "{before:?}"
    );
    let n1 = cluster.restart(1, n1).await;
    let _others = [cluster.restart(2, n2).await, cluster.restart(3, n3).await];
    tokio::time::sleep(Duration::from_secs(20)).await;
    let after = n1
        .admin()
        .history(Period::Hour, Some("photos".into()))
        .await;
    assert_eq!(writes(after.unwrap()), before);
    let month = n1.admin().history(Period::Month, None).await.unwrap();
    assert_eq!(
        (month.used_bytes.len(), month.step_seconds),
        (186, 4 * 3600)
    );
    let status = n1.admin().status_with_savings().await.unwrap();
    assert_eq!(status.outlook.trend_seconds, Some(120));
}
