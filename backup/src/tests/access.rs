//! Whose rules a restored disk gets after its original has changed hands.

use hedgerow_admin::DiskSpec;
use hedgerow_net::testing::MemoryNetwork;
use hedgerow_protocol::FormerAccess;
use serde_json::{from_value, json};

use super::{M, Rig};
use crate::access::inherit;
use crate::manifest::SourceDisk;

#[tokio::test(start_paused = true)]
async fn a_restore_for_the_former_tenant_admits_no_host_of_the_present_one() {
    let (rig, env) = (Rig::new(M), MemoryNetwork::new(1).env());
    let mut present = rig.client.show_disk("db").await.unwrap();
    present.tenant = Some("beta".into());
    present.access.ip_ranges = vec!["10.2.0.0/16".into()];
    let source: SourceDisk = from_value(json!({
        "cluster": "one", "id": present.disk.id, "name": "db", "description": "",
        "policy": present.disk.policy,
        "access": {"tenant": "acme", "ip_ranges": ["10.1.0.0/16"]},
    }))
    .unwrap();
    for (tenant, range) in [("acme", "10.1.0.0/16"), ("beta", "10.2.0.0/16")] {
        let spec = json!({"name": "copy", "size_bytes": M, "tenant": tenant});
        let mut spec: DiskSpec = from_value(spec).unwrap();
        let choice = (FormerAccess::Unstated, false);
        inherit(&env, (&source, Some(&present)), choice, &mut spec).unwrap();
        assert_eq!(spec.access.ip_ranges, Some(vec![range.into()]), "{tenant}");
    }
}
