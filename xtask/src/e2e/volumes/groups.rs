//! CSI's group snapshots: retries, two controllers at once, an interrupted call, refusals, and the
//! deletion of single members.

use anyhow::{Context as _, anyhow};
use serde_json::{Value, json};

use super::{Cluster, Driver, MIB, refused, same, volume};
use crate::cluster::{list, wait_for};

const CREATE: &str = "CreateVolumeGroupSnapshot";
const GET: &str = "GetVolumeGroupSnapshot";
const DELETE: &str = "DeleteVolumeGroupSnapshot";

fn request(name: &str, volumes: &[&str]) -> Value {
    json!({ "name": name, "source_volume_ids": volumes })
}

/// Retries as Kubernetes does.
fn take(driver: &Driver, request: &Value) -> anyhow::Result<Value> {
    wait_for(|| driver.csi(CREATE, request), |it| Some(it.clone()))
}

fn field(taken: &Value, name: &str) -> Value {
    let snapshots = list(&taken["groupSnapshot"], "snapshots").iter();
    snapshots.map(|one| one[name].clone()).collect()
}

fn reference(taken: &Value) -> Value {
    let id = &taken["groupSnapshot"]["groupSnapshotId"];
    json!({ "group_snapshot_id": id, "snapshot_ids": field(taken, "snapshotId") })
}

pub(super) fn check(drivers: &[Driver; 2], cluster: &Cluster) -> anyhow::Result<()> {
    let (driver, before) = (&drivers[0], cluster.disks()?);
    for (name, bytes) in [("data", 64 * MIB), ("log", 32 * MIB)] {
        driver.csi("CreateVolume", &volume(name, bytes))?;
    }
    let wanted = request("Nightly", &["csi-log", "csi-data"]);
    let (taken, other) = std::thread::scope(|scope| {
        let other = scope.spawn(|| take(&drivers[1], &wanted));
        (take(driver, &wanted), other.join())
    });
    let taken = taken?;
    same(&other.map_err(|_| anyhow!("a call panicked"))??, &taken)?;
    let (id, sources) = (&reference(&taken), json!(["csi-data", "csi-log"]));
    same(&field(&taken, "sourceVolumeId"), &sources)?;
    same(
        &field(&taken, "sizeBytes"),
        &json!(["67108864", "33554432"]),
    )?;
    same(
        &field(&taken, "groupSnapshotId")[1],
        &id["group_snapshot_id"],
    )?;
    same(&driver.csi(GET, id)?, &taken)?;
    refusals(driver, id)?;
    partly_deleted(driver)?;
    let id = &interrupted(driver, cluster, &wanted, id)?;
    for name in ["csi-data", "csi-log"] {
        let snapshots = cluster.get(&format!("/disks/{name}/snapshots"))?;
        same(&snapshots["items"], &json!([]))?;
    }

    let taken = driver.csi(GET, id)?;
    for name in ["csi-data", "csi-log"] {
        driver.csi("DeleteVolume", &json!({ "volume_id": name }))?;
    }
    same(&driver.csi(CREATE, &wanted)?, &taken)?;
    for _ in 0..2 {
        driver.csi(DELETE, id)?;
    }
    refused(driver.csi(GET, id), &["NotFound"])?;
    same(&cluster.disks()?, &before)
}

fn refusals(driver: &Driver, id: &Value) -> anyhow::Result<()> {
    for (request, causes) in [
        (request("Nightly", &["csi-log"]), ["AlreadyExists", "other"]),
        (request("b", &[]), ["InvalidArgument", "source_volume_ids"]),
        (request("", &["csi-log"]), ["InvalidArgument", "name"]),
        (request("b", &["csi-log"; 2]), ["InvalidArgument", "twice"]),
        (request("b", &["csi-log"; 65]), ["FailedPrecondition", "64"]),
        (request("b", &["csi-log", "gone"]), ["NotFound", "gone"]),
    ] {
        refused(driver.csi(CREATE, &request), &causes)?;
    }
    let member = &id["snapshot_ids"][0];
    let mut short = id.clone();
    short["snapshot_ids"] = json!([member]);
    refused(driver.csi(GET, &short), &["InvalidArgument"])?;
    refused(driver.csi(DELETE, &short), &["InvalidArgument"])
}

/// A backup tool deletes members by themselves. The other member survives a repeated creation, and
/// goes by itself or with the group.
fn partly_deleted(driver: &Driver) -> anyhow::Result<()> {
    for name in ["by-itself", "with-group"] {
        let wanted = request(name, &["csi-data", "csi-log"]);
        let id = reference(&take(driver, &wanted)?);
        let [first, last] = [0, 1].map(|at| json!({ "snapshot_id": id["snapshot_ids"][at] }));
        for _ in 0..2 {
            driver.csi("DeleteSnapshot", &last)?;
        }
        refused(driver.csi(GET, &id), &["NotFound"])?;
        refused(driver.csi(CREATE, &wanted), &["AlreadyExists", "deleted"])?;
        let listed = driver.csi("ListSnapshots", &first)?;
        let kept = &listed["entries"][0]["snapshot"];
        same(&kept["snapshotId"], &first["snapshot_id"])?;
        // Kubernetes never deletes a snapshot that names a group.
        let group = kept["groupSnapshotId"].as_str().unwrap_or_default();
        anyhow::ensure!(group.is_empty(), "a listed member names its group");
        match name {
            "by-itself" => driver.csi("DeleteSnapshot", &first)?,
            _ => driver.csi(DELETE, &id)?,
        };
        let listed = driver.csi("ListSnapshots", &first)?;
        same(&listed["entries"][0], &Value::Null)?;
    }
    Ok(())
}

/// A group that lacks a member, and whose temporary snapshots are gone, is taken anew as a whole.
/// Returns its new reference.
fn interrupted(
    driver: &Driver,
    cluster: &Cluster,
    wanted: &Value,
    id: &Value,
) -> anyhow::Result<Value> {
    let members = list(id, "snapshot_ids");
    let last = members[1].as_str().context("no member")?;
    cluster.call("DELETE", &format!("/disks/{last}"))?;
    refused(driver.csi(GET, id), &["NotFound"])?;
    let taken = driver.csi(CREATE, wanted)?;
    let disks = cluster.disks()?;
    let is_kept = (disks.as_array()).is_some_and(|all| all.contains(&members[0]));
    anyhow::ensure!(!is_kept, "the first member was kept: {disks}");
    Ok(reference(&taken))
}
