//! How the JSON of a change is read.

use serde_json::from_value;

use super::*;
use crate::DiskChange;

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

#[test]
fn null_unsets_a_setting_and_an_absent_key_keeps_it() {
    let change: DiskChange = from_value(json!({"tenant": null, "qos": {"max_iops": 50}})).unwrap();
    assert_eq!((change.tenant, change.class), (Some(None), None));
    assert_eq!(change.qos.max_iops, Some(Some(50)));
    assert_eq!(change.qos.max_bytes_per_second, None);
    assert!(from_value::<DiskChange>(json!({"access": {"ip_range": []}})).is_err());
}
