//! Six nodes hold copies, 4+2 fragments and a busy write log. Bits flip beneath every mounted drive, in
//! every copy of every blob. After a scrub, two nodes are lost.

use std::path::{Path, PathBuf};

use anyhow::ensure;

use super::erasure::await_coded;
use super::load::{Load, REGION_BYTES};
use super::scrub::scrub;
use super::{image, qemu, step};
use crate::cluster::Gateway::Iscsi;
use crate::cluster::{Cluster, Pool, has_five_replicas, list};

const NODES: usize = 6;
const DRIVE: &str = "pool-0";
const UNIT_BYTES: usize = 64 << 10;
const UNITS: u8 = 96;
const BYTES: u64 = UNITS as u64 * UNIT_BYTES as u64;
/// A unit repeats one record: this mark, the disk's index, the unit's number, and noise.
const MARK: &[u8] = b"hedgerow-rot";
const RECORD_BYTES: usize = 32;
/// The log of the busy disk has six copies, and those on so many nodes rot.
const ROTTING_LOGS: usize = 2;
const OPERATIONS: u64 = 40;

/// Whether a unit, by its number, rots on a node.
type Rots = fn(usize, usize) -> bool;

/// Each disk with its policy. Each unit stays recoverable, and no more.
const DISKS: [(&str, &str, Rots); 3] = [
    ("three", "", |unit, node| (unit + node) % NODES < 2),
    ("six", " --replication-factor 6", |unit, node| {
        unit % NODES != node
    }),
    ("coded", " --erasure 4+2 --erasure-after 1s", |unit, _| {
        unit % 3 == 0
    }),
];

struct Site {
    /// Before the cluster, so that the client stops while it still gets answers.
    load: Load,
    cluster: Cluster,
}

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    let mut site = step("start six nodes, write, and read back", || {
        Site::start(folder)
    })?;
    let flipped = step("flip bits beneath every drive", || site.rot())?;
    step("a scrub repairs every pool", || {
        let report = scrub(&site.cluster, "scrub", true)?;
        let pools = list(&report, "pools").iter();
        let repaired = pools.filter(|pool| pool["counts"]["repaired"].as_u64() > Some(0));
        ensure!(repaired.count() >= NODES, "{report}");
        site.load.advance(OPERATIONS)
    })?;
    step("lose two nodes and all caches, and read everything", || {
        site.cluster.wait_until("status", has_five_replicas)?;
        site.cluster.wait_until_whole()?;
        for node in &mut site.cluster.nodes[NODES - 2..] {
            node.kill()?;
        }
        for node in &mut site.cluster.nodes {
            node.drive(DRIVE)?.drop_cache()?;
        }
        compare(&site.cluster)?;
        site.load.advance(OPERATIONS)?;
        let written = folder.join("busy.image");
        std::fs::write(&written, site.load.finish()?.contents)?;
        qemu::compare(&written, &site.cluster.url("busy")?, REGION_BYTES as u64)
    })?;
    Ok(format!("{flipped} bits flipped, and no byte lost"))
}

fn image_of(cluster: &Cluster, disk: &str) -> PathBuf {
    cluster.folder.join(format!("{disk}.image"))
}

fn compare(cluster: &Cluster) -> anyhow::Result<()> {
    for (name, ..) in DISKS {
        qemu::compare(&image_of(cluster, name), &cluster.url(name)?, BYTES)?;
    }
    Ok(())
}

fn contents(disk: u8) -> Vec<u8> {
    let unit = |number: u8| {
        let noise = image::noise(u64::from(number) + 1, RECORD_BYTES);
        let record = [MARK, &[disk, number], &noise].concat();
        record[..RECORD_BYTES].repeat(UNIT_BYTES / RECORD_BYTES)
    };
    Vec::from_iter((0..UNITS).map(unit)).concat()
}

/// The disk's index and the unit's number, if `page` lies within a unit.
fn unit_at(page: &[u8]) -> Option<(usize, usize)> {
    let start = page.get(..2 * RECORD_BYTES)?;
    if start[..RECORD_BYTES] != start[RECORD_BYTES..] || start[1..] == start[..start.len() - 1] {
        return None;
    }
    let mut records = start.windows(MARK.len() + 2);
    match records.find_map(|record| record.strip_prefix(MARK))? {
        [disk, unit] => Some((usize::from(*disk), usize::from(*unit))),
        _ => None,
    }
}

/// The load fills blocks with one byte. The file system has such pages of zeros and of ones.
fn is_of_load(page: &[u8]) -> bool {
    (1..u8::MAX).contains(&page[0]) && page[1..] == page[..page.len() - 1]
}

impl Site {
    fn start(folder: &Path) -> anyhow::Result<Self> {
        let plan = Cluster::plan(folder).nodes(NODES).serve(0, &[Iscsi]);
        let plan = plan.configure(0..NODES, |config| {
            config.pools = vec![Pool::new(DRIVE, "2GiB").on_drive()];
        });
        let cluster = plan.start()?;
        for (index, (name, policy, _)) in (0..).zip(DISKS) {
            cluster.ask(&format!("disk create {name} 1GiB{policy}"))?;
            std::fs::write(image_of(&cluster, name), contents(index))?;
            qemu::copy(&image_of(&cluster, name), &cluster.url(name)?)?;
        }
        await_coded(&cluster, "disk", "coded", BYTES)?;
        cluster.wait_until_whole()?;
        compare(&cluster)?;
        cluster.ask("disk create busy 1GiB --replication-factor 6")?;
        let mut load = Load::start(&cluster.url("busy")?, 1)?;
        load.advance(OPERATIONS)?;
        Ok(Self { load, cluster })
    }

    fn rot(&mut self) -> anyhow::Result<u64> {
        let mut flipped = 0;
        for (index, node) in self.cluster.nodes.iter_mut().enumerate() {
            let (mut last, mut of_load) = (None, 0);
            let rots = |page: &[u8]| match unit_at(page) {
                Some((disk, unit)) => {
                    last.replace((disk, unit)) != Some((disk, unit)) && DISKS[disk].2(unit, index)
                }
                None if index < ROTTING_LOGS && is_of_load(page) => {
                    of_load += 1;
                    true
                }
                None => false,
            };
            let count = node.drive(DRIVE)?.rot(rots)?;
            let is_missed = count == of_load || index < ROTTING_LOGS && of_load == 0;
            ensure!(
                !is_missed,
                "{}: {count} flips, {of_load} of them in the load",
                node.name
            );
            flipped += count;
        }
        Ok(flipped)
    }
}
