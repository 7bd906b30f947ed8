//! Which request a creation or a change becomes, and how its JSON is read.

use serde_json::from_value;

use super::*;
use crate::{DiskChange, DiskSpec};

pub(super) fn report() -> DiskReport {
    DiskReport {
        view: view(&[]),
        protected: false,
        revision: 0,
        used_bytes: None,
        stored_bytes: None,
        attached_to: Vec::new(),
        clients: Vec::new(),
        refused_clients: Vec::new(),
        warnings: Vec::new(),
        extensions: Extensions::default(),
    }
}

/// Whether a node that speaks `version` can do this change.
async fn can_change(version: u16, change: serde_json::Value) -> bool {
    let reply = AdminReply::DiskReport(Box::new(report()));
    let (client, _) = cluster(vec![(version, vec![reply])]).await;
    let (seen, change) = (report().into(), from_value(change).unwrap());
    let changed = client.change_disk(&seen, change).await;
    changed
        .map_err(|error| assert_eq!(error.code, ErrorCode::NeedsUpgrade))
        .is_ok()
}

#[tokio::test(start_paused = true)]
async fn a_change_uses_the_oldest_request_that_can_express_it() {
    assert!(can_change(4, json!({"protected": false})).await);
    let both = json!({"protected": true, "residence": "flash"});
    assert!(!can_change(4, both.clone()).await);
    assert!(can_change(5, both).await);
    assert!(!can_change(5, json!({"qos": {"max_iops": null}})).await);
}

#[tokio::test(start_paused = true)]
async fn an_older_node_creates_a_plain_disk_but_never_one_without_its_rules() {
    let reply = AdminReply::DiskReport(Box::new(report()));
    let (client, asked) = cluster(vec![(5, vec![reply])]).await;
    let spec = |ranges: serde_json::Value| -> DiskSpec {
        let spec = json!({"name": "db", "size_bytes": 512, "access": {"ip_ranges": ranges}});
        from_value(spec).unwrap()
    };
    for ranges in [json!(["10.0.0.0/8"]), json!([])] {
        let masked = client.provision_disk(spec(ranges), None).await;
        assert_eq!(masked.unwrap_err().code, ErrorCode::NeedsUpgrade);
    }
    client
        .provision_disk(spec(json!(null)), None)
        .await
        .unwrap();
    let asked = asked.lock().unwrap();
    let [AdminRequest::CreateDiskWithOptions { policy, .. }] = asked.as_slice() else {
        panic!("{asked:?}");
    };
    assert_eq!(policy.block_size, 512);
}

#[test]
fn null_unsets_a_setting_and_an_absent_key_keeps_it() {
    let change: DiskChange = from_value(json!({"tenant": null, "qos": {"max_iops": 50}})).unwrap();
    assert_eq!((change.tenant, change.class), (Some(None), None));
    assert_eq!(change.qos.max_iops, Some(Some(50)));
    assert_eq!(change.qos.max_bytes_per_second, None);
    assert!(from_value::<DiskChange>(json!({"access": {"ip_range": []}})).is_err());
}
