//! Whom the drivers export a share to. Each check takes a driver without a range, and one with.

use serde_json::{Value, json};

use super::{Cluster, Driver, MIB, refused, same, volume};

/// The range in a driver's configuration.
pub(super) const CONFIGURED: &str = "10.1.0.0/16";
const OWN: &str = "10.2.0.0/24";
const CURE: [&str; 2] = ["option allow-ip", "HEDGEROW_ALLOW_IP"];

fn check_export(cluster: &Cluster, disk: &str, clients: &str) -> anyhow::Result<()> {
    let access = cluster.get(&format!("/disks/{disk}"))?["access"].take();
    let exports = access["exports"].as_array().into_iter().flatten();
    let found = exports.map(|one| json!([one["clients"], one["squash"]]));
    same(&found.collect(), &json!([[clients, "none"]]))?;
    same(&access["ip_ranges"], &json!([]))
}

/// Gives a share the rules of one from 1.0.0.
fn open_to_all(cluster: &Cluster, disk: &str) -> anyhow::Result<()> {
    let export = json!({ "clients": "*", "squash": "none", "insecure": true });
    let change = json!({ "access": { "exports": [export] } });
    (cluster.send("PATCH", &format!("/disks/{disk}"), &change)).map(drop)
}

pub(super) fn check_csi(plain: &Driver, ranged: &Driver, cluster: &Cluster) -> anyhow::Result<()> {
    let shared = json!({ "mount": {}, "access_mode": { "mode": "MULTI_NODE_MULTI_WRITER" } });
    let create = |driver: &Driver, name: &str, parameters: Value, source: &Value| {
        let mut request = volume(name, 64 * MIB);
        request["volume_capabilities"] = json!([shared]);
        request["parameters"] = parameters;
        request["volume_content_source"] = source.clone();
        driver.csi("CreateVolume", &request)
    };
    let before = cluster.disks()?;
    refused(create(plain, "old", json!({}), &Value::Null), &CURE)?;
    same(&cluster.disks()?, &before)?;
    create(ranged, "old", json!({}), &Value::Null)?;
    check_export(cluster, "csi-old", CONFIGURED)?;
    create(ranged, "own", json!({ "allow-ip": OWN }), &Value::Null)?;
    check_export(cluster, "csi-own", OWN)?;

    // A restore is no wider than its source.
    let request = json!({ "source_volume_id": "csi-own", "name": "files" });
    let taken = plain.csi("CreateSnapshot", &request)?;
    let snapshot = json!({ "snapshot_id": taken["snapshot"]["snapshotId"] });
    create(ranged, "back", json!({}), &json!({ "snapshot": snapshot }))?;
    check_export(cluster, "csi-back", OWN)?;

    // An open share stays usable without a range, but its clone is not open.
    open_to_all(cluster, "csi-old")?;
    create(plain, "old", json!({}), &Value::Null)?;
    let node = super::HOSTS[0];
    let request = json!({ "volume_id": "csi-old", "node_id": node, "volume_capability": shared });
    plain.csi("ControllerPublishVolume", &request)?;
    let source = json!({ "volume": { "volume_id": "csi-old" } });
    refused(create(plain, "copy", json!({}), &source), &CURE)?;
    create(ranged, "copy", json!({}), &source)?;
    check_export(cluster, "csi-copy", CONFIGURED)?;

    cluster.send("POST", "/tenants", &json!({ "name": "acme" }))?;
    for parameters in [json!({ "allow-ip": OWN }), json!({ "tenant": "acme" })] {
        let change = json!({ "volume_id": "csi-old", "mutable_parameters": parameters });
        plain.csi("ControllerModifyVolume", &change)?;
        check_export(cluster, "csi-old", OWN)?;
    }
    plain.csi("DeleteSnapshot", &snapshot)?;
    for id in ["csi-old", "csi-own", "csi-back", "csi-copy"] {
        plain.csi("DeleteVolume", &json!({ "volume_id": id }))?;
    }
    Ok(())
}

pub(super) fn check_docker(
    plain: &Driver,
    ranged: &Driver,
    cluster: &Cluster,
) -> anyhow::Result<()> {
    let request = json!({ "Name": "files", "Opts": { "type": "nfs" } });
    let before = cluster.disks()?;
    refused(plain.docker("Create", &request), &CURE)?;
    same(&cluster.disks()?, &before)?;
    ranged.docker("Create", &request)?;
    check_export(cluster, "docker-files", CONFIGURED)?;
    // podman repeats the creation on each host that uses the volume.
    plain.docker("Create", &request)?;
    ranged.docker("Remove", &request).map(drop)
}
