//! Which requests create a share and change its exports, and the mount command.

use hedgerow_protocol::{DiskEdit, ShareSummary, TenancyReply, TenancyRequest};
use serde_json::from_value;

use super::tenancy::report;
use super::*;
use crate::{AdminError, mount_command};

fn share(exports: &[&str]) -> DiskReport {
    let mut report = report();
    report.view = view(&["nfs://node-1:2049/db"]);
    report.set_share(&ShareSummary {
        exports: exports.iter().map(|text| text.parse().unwrap()).collect(),
        ..ShareSummary::default()
    });
    report
}

/// The edit that `request` sends to a node.
async fn sent(
    request: impl AsyncFnOnce(&AdminClient) -> Result<DiskDetails, AdminError>,
) -> Result<DiskEdit, ErrorCode> {
    let reply = AdminReply::Tenancy(Box::new(TenancyReply::Disk(Box::new(share(&[])))));
    let (client, asked) = cluster(vec![(NEW, vec![reply])]).await;
    request(&client).await.map_err(|error| error.code)?;
    match asked.lock().unwrap().pop() {
        Some(AdminRequest::Tenancy(
            TenancyRequest::CreateDisk { edit, .. } | TenancyRequest::ChangeDisk { edit, .. },
        )) => Ok(*edit),
        other => panic!("{other:?}"),
    }
}

fn clients(edit: &DiskEdit) -> Vec<String> {
    let exports = edit.share().unwrap().exports.unwrap();
    exports.iter().map(ToString::to_string).collect()
}

#[tokio::test(start_paused = true)]
async fn only_the_type_makes_a_share() {
    let create = |kind: &str, exports: serde_json::Value| {
        let spec = json!({"name": "db", "size_bytes": 1 << 30, "type": kind, "tenant": "acme",
            "access": {"exports": exports}});
        let spec = from_value(spec).unwrap();
        sent(async |client| client.provision_disk(spec, None).await)
    };
    let one = json!([{"clients": "10.0.0.0/8", "read_only": true}]);
    let edit = create("nfs", one.clone()).await.unwrap();
    assert_eq!(clients(&edit), ["10.0.0.0/8,ro,root-squash"]);
    assert!(create("nfs", json!(null)).await.unwrap().share().is_some());
    assert_eq!(create("block", json!([])).await.unwrap().share(), None);
    assert_eq!(create("block", one).await, Err(ErrorCode::Invalid));
    let smuggled = json!([{"clients": "*,no-root-squash"}]);
    assert_eq!(create("nfs", smuggled).await, Err(ErrorCode::Invalid));
}

#[tokio::test(start_paused = true)]
async fn an_export_is_replaced_by_its_range_and_an_older_node_refuses_to_remove_the_last() {
    let seen = DiskDetails::from(share(&["10.0.0.7", "*,ro"]));
    let added = vec!["10.0.0.7/32,all-squash".parse().unwrap()];
    let edit = sent(async |client| client.add_exports(&seen, added).await).await;
    let expected = ["*,ro,root-squash", "10.0.0.7/32,rw,all-squash"];
    assert_eq!(clients(&edit.unwrap()), expected);

    let remove = async |ranges: &[&str]| {
        let ranges: Vec<String> = ranges.iter().map(|&range| range.into()).collect();
        sent(async |client| client.remove_exports(&seen, &ranges).await).await
    };
    assert_eq!(
        clients(&remove(&["10.0.0.7"]).await.unwrap()),
        expected[..1]
    );
    assert_eq!(remove(&["10.0.0.8"]).await, Err(ErrorCode::NotFound));
    let closing = remove(&["10.0.0.7", "*"]).await.unwrap();
    assert_eq!(clients(&closing), [""; 0]);
    assert!(
        closing
            .extensions
            .get(hedgerow_protocol::TAG_CLOSED)
            .is_some()
    );
}

#[test]
fn the_mount_command_names_an_unusual_port_and_survives_a_shell() {
    let details = to_value(DiskDetails::from(share(&[]))).unwrap();
    assert_eq!(details["kind"], "share");
    let usual = "mount -t nfs node-1:/db /mnt/db";
    assert_eq!(details["share"]["mount_command"], usual);
    let unusual = "mount -t nfs -o port=3049 '[fd00::1]:/db' /mnt/db";
    assert_eq!(mount_command("nfs://[fd00::1]:3049/db").unwrap(), unusual);
    assert_eq!(mount_command("nbd://node-1:10809/db"), None);
}
