//! Coded data gives its space back on small, nearly full pools: when every second small object is deleted,
//! and while a disk is overwritten at random. No write is refused.

use std::ops::Range;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::Value;

use super::{POLICY, await_coded, await_freed};
use crate::cluster::Gateway::{Nbd, S3};
use crate::cluster::{Cluster, list, pool_sum};
use crate::e2e::{image, step};
use crate::run::Background;

/// Most of it goes to the journal and the reserve.
const CAPACITY: &str = "1480MiB";
const NODES: usize = 6;
const DATA_FRAGMENTS: u64 = 4;
const OBJECT_BYTES: usize = 64 << 10;
/// Objects are uploaded in batches, each below a prefix of its own.
const BATCH_OBJECTS: u64 = 256;
const BATCH_BYTES: u64 = BATCH_OBJECTS * OBJECT_BYTES as u64;
/// What a busy shard's state, and the reserve for its growth, take of a new pool's room.
const METADATA_BYTES: u64 = 48 << 20;
/// Only bounds a hang.
const PASS_TIMEOUT: Duration = Duration::from_secs(900);
/// A retry would hide a refusal.
const RCLONE_OPTIONS: &str = "--retries 1 --low-level-retries 1 --transfers 16 --checkers 16";

pub(in crate::e2e) fn delete_objects(folder: &Path) -> anyhow::Result<String> {
    let mut cluster = step("start six small nodes", || start(folder))?;
    cluster.ask(&format!("bucket create small {POLICY}"))?;
    std::fs::create_dir(folder.join("batch"))?;
    for number in 0..BATCH_OBJECTS {
        let file = folder.join(format!("batch/{number}"));
        std::fs::write(file, image::noise(number, OBJECT_BYTES))?;
    }
    let rclone = |verb: &str, mut batches: Range<u64>| {
        let line = |batch| format!("{RCLONE_OPTIONS} {verb} :s3:small/{batch}");
        batches.try_for_each(|batch| cluster.rclone(&line(batch)))
    };
    let mut batches = 0;
    let full_bytes = step("fill 85 % with small objects", || {
        while batches * BATCH_BYTES < least_room(&cluster)? * DATA_FRAGMENTS * 85 / 100 {
            rclone("copy batch", batches..batches + 1)?;
            batches += 1;
        }
        await_coded(&cluster, "bucket", "small", batches * BATCH_BYTES)?;
        await_freed(&cluster, batches * BATCH_BYTES)
    })?;
    step("delete every second one, and the space comes back", || {
        rclone("delete --include *[02468]", 0..batches)?;
        // A quarter of what stays may be dead, since the pools are no longer full.
        let is_freed = |live: &u64| *live <= full_bytes * 7 / 10;
        cluster.wait_for("status", |status| {
            pool_sum(status, "/space/live_bytes").filter(is_freed)
        })
    })?;
    let added = batches..batches + batches / 2;
    step("fill it again", || rclone("copy batch", added.clone()))?;
    step("read every object", || {
        await_coded(&cluster, "bucket", "small", (batches - 1) * BATCH_BYTES)?;
        rclone("check --download --include *[13579] batch", 0..batches)?;
        rclone("check --download batch", added)
    })?;
    cluster.stop()?;
    Ok(format!("{} objects", batches * BATCH_OBJECTS))
}

pub(in crate::e2e) fn overwrite_disk(folder: &Path) -> anyhow::Result<String> {
    let cluster = step("start six small nodes", || start(folder))?;
    let mebibytes = ((least_room(&cluster)? - METADATA_BYTES) * DATA_FRAGMENTS * 3 / 4) >> 20;
    cluster.ask(&format!("disk create volume {mebibytes}MiB {POLICY}"))?;
    let url = cluster.url("volume")?;
    let pass = |options: &str| {
        let mut command = Command::new("fio");
        command.args(["--name=overwrite", "--ioengine=nbd", "--iodepth=16"]);
        command.args(["--verify=crc32c", "--verify_fatal=1"]);
        command.arg("--verify_interval=4k");
        command.arg(format!("--uri={url}")).args(options.split(' '));
        Background::start("fio", command.current_dir(folder))?.finish(PASS_TIMEOUT)?;
        await_coded(&cluster, "disk", "volume", mebibytes << 20)
    };
    step("fill 75 % with a disk", || pass("--rw=write --bs=1m"))?;
    // Both quarters together exceed the free space, even once they are coded.
    let quarter = format!("--rw=randwrite --io_size={}m", mebibytes / 4);
    step("overwrite a quarter of it at random, twice", || {
        pass(&format!("{quarter} --bsrange=4k-32k --randseed=1"))?;
        pass(&format!("{quarter} --bs=16k --randseed=2"))
    })?;
    step("verify it once it is coded again", || {
        pass(&format!("{quarter} --bs=16k --randseed=2 --verify_only"))?;
        // What was not overwritten has been relocated.
        pass("--rw=read --bs=1m")
    })?;
    Ok(format!("a disk of {mebibytes} MiB"))
}

/// The room for blobs, used or not, in the pool that has the least. Each pool holds one fragment of every blob.
fn least_room(cluster: &Cluster) -> anyhow::Result<u64> {
    let room = |pool: &Value| {
        Some(pool["available_bytes"].as_u64()? + pool["space"]["live_bytes"].as_u64()?)
    };
    cluster.wait_for("status", |status| {
        list(status, "pools").iter().map(room).min()?
    })
}

fn start(folder: &Path) -> anyhow::Result<Cluster> {
    let plan = Cluster::plan(folder).nodes(NODES).serve(0, &[Nbd, S3]);
    let plan = plan.configure(.., |config| config.pools[0].capacity = CAPACITY);
    let cluster = plan.start()?;
    // A pool learns within seconds what Pages keeps in it.
    let has_metadata = |pool: &Value| pool["space"]["metadata_bytes"].as_u64() > Some(16 << 20);
    cluster.wait_until("status", |status| {
        list(status, "pools").iter().any(has_metadata)
    })?;
    Ok(cluster)
}
