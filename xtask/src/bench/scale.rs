//! The scenario `scale`: what routine operations cost with some metadata, and with ten times as much.
//!
//! The map is that of a disk written in 4 KiB pieces, without its bytes: a deduplicating disk gets
//! the same few blocks over and over, in random order. The objects are empty.

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use serde::Serialize;

use super::cluster::{Cluster, DISK};
use super::counters::{Group, cpu_s};
use super::figures::{Spread, number};
use super::fio::{self, Disk};
use super::meter::await_quiet;
use super::options::Options;
use super::process::{COMMAND_TIMEOUT, interrupt, sleep, wait_for};
use super::report::Report;
use super::rounds::System as _;
use super::s3::Gateway;
use super::scenarios::{GROWTH, SETTLE_TIMEOUT, qemu_io, settle, spread};
use super::workload::{SMALL_BYTES, Workload};
use crate::e2e::image::noise;

const BLOCK_BYTES: usize = 4096;
const DISTINCT_BLOCKS: usize = 256;
/// The map grows by one file of so many blocks at a time.
const FILE_LENGTH: usize = 8192;
const FILE_BLOCKS: u64 = FILE_LENGTH as u64;
const FILES_PER_COMMAND: u64 = 8;
const OBJECTS_PER_COMMAND: u64 = 10_000;
const ROWS_PER_OBJECT: u64 = 5;
/// What a node stores for one row while its files grow, with room to spare.
const ROW_BYTES: u64 = 512;
/// Requests that take milliseconds are repeated so often in each round.
const REPEATS: usize = 5;
/// Millions of rows take minutes.
const SPLIT_TIMEOUT: Duration = Duration::from_secs(1800);
/// The time in which the nodes must fall quiet after a deletion.
const QUIET: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, Serialize)]
pub(super) struct Scale {
    pub(super) sizes: [Size; 2],
    /// Of the largest shard, at the larger size.
    /// Null if it failed.
    pub(super) split_s: Option<f64>,
    pub(super) longest_write_during_split_s: Option<f64>,
}

#[derive(Debug, Clone, Serialize)]
pub(super) struct Size {
    pub(super) rows: u64,
    pub(super) objects: u64,
    /// On one node, before the objects of this size were added.
    pub(super) metadata_bytes_per_row: f64,
    pub(super) writes_per_s: Spread,
    pub(super) status_ms: Spread,
    pub(super) listing_ms: Spread,
    /// Of all nodes, from the command until they are quiet.
    pub(super) snapshot_deletion_cpu_s: Spread,
    pub(super) first_read_s: Spread,
    /// The highest of any node.
    pub(super) peak_memory_mib: f64,
}

impl Scale {
    /// The lines of its table.
    pub(super) fn rows(&self) -> Vec<(String, String)> {
        let [small, large] = &self.sizes;
        let mut rows = Vec::new();
        let mut row = |name: &str, figure: &dyn Fn(&Size) -> f64| {
            let (one, ten) = (figure(small), figure(large));
            let figures = format!(
                "{} → {} ({} ×)",
                number(one),
                number(ten),
                number(ten / one)
            );
            rows.push((name.to_owned(), figures));
        };
        row("map rows", &|size| size.rows as f64);
        row("objects", &|size| size.objects as f64);
        row("random 4 KiB writes, ops/s", &|it| it.writes_per_s.median);
        row("status, ms", &|size| size.status_ms.median);
        row("a page of a listing, ms", &|size| size.listing_ms.median);
        row("deleting a small snapshot, CPU s", &|size| {
            size.snapshot_deletion_cpu_s.median
        });
        row("restart to first read, s", &|it| it.first_read_s.median);
        row("peak memory, MiB (set to 1024)", &|it| it.peak_memory_mib);
        row("metadata, % of 4 KiB (aim: under 3)", &|size| {
            size.metadata_bytes_per_row / SMALL_BYTES as f64 * 100.0
        });
        let seconds = |time: Option<f64>| time.map_or("failed".into(), number);
        rows.push(("a split, s".into(), seconds(self.split_s)));
        let longest = seconds(self.longest_write_during_split_s);
        rows.push(("its longest write, s (aim: 0.5 at most)".into(), longest));
        rows
    }
}

/// The most that a pool holds beside its journal.
pub(super) fn data_bytes(options: &Options) -> u64 {
    options.rows() * GROWTH * ROW_BYTES + (1 << 30)
}

struct Run<'a> {
    cluster: &'a mut Cluster,
    gateway: Gateway,
    options: &'a Options,
    report: &'a Report,
    rows: u64,
    objects: u64,
    /// What the rows of the map take on one node.
    map_bytes: f64,
}

pub(super) fn run(
    cluster: &mut Cluster,
    options: &Options,
    report: &mut Report,
) -> anyhow::Result<Scale> {
    let small = options.rows().next_multiple_of(FILE_BLOCKS);
    // The last MiB holds the blocks that all others repeat, and is never overwritten.
    let mebibytes = ((small * GROWTH * SMALL_BYTES) >> 20) + 1;
    cluster.await_health()?;
    let size = format!("{mebibytes}MiB");
    cluster.ask(&["disk", "create", DISK, &size, "--deduplication"])?;
    let gateway = cluster.gateway()?;
    gateway.create_bucket(&cluster.folder)?;
    let blocks = noise(0, DISTINCT_BLOCKS * BLOCK_BYTES);
    cluster.folder.write("blocks", &blocks)?;
    let write = format!("write -q -s blocks {}M 1M", mebibytes - 1);
    cluster.folder.run(&mut qemu_io(cluster, &write))?;
    cluster.folder.write("shuffled", shuffled(&blocks))?;
    let mut run = Run {
        cluster,
        gateway,
        options,
        report,
        rows: 0,
        objects: 0,
        map_bytes: 0.0,
    };
    let sizes = [run.measure(small)?, run.measure(small * GROWTH)?];
    let split = run.split();
    let split = split.map_err(|error| report.fail(format!("scale: the split: {error:#}")));
    let (split_s, longest_write_during_split_s) = split.ok().unzip();
    Ok(Scale {
        sizes,
        split_s,
        longest_write_during_split_s,
    })
}

/// A file of `blocks` in random order, so that each of its blocks takes a row of its own.
fn shuffled(blocks: &[u8]) -> Vec<u8> {
    let blocks = Vec::from_iter(blocks.chunks(BLOCK_BYTES));
    let order = noise(1, FILE_LENGTH);
    let picked = order.iter().map(|&block| blocks[usize::from(block)]);
    picked.collect::<Vec<_>>().concat()
}

impl Run<'_> {
    fn measure(&mut self, rows: u64) -> anyhow::Result<Size> {
        let before = self.metadata_bytes()?;
        self.grow_map(rows)?;
        settle(self.cluster)?;
        self.map_bytes += self.metadata_bytes()? - before;
        self.grow_bucket(rows / ROWS_PER_OBJECT)?;
        settle(self.cluster)?;
        self.report.progress("scale: measuring");
        let requests = self.options.rounds() * REPEATS;
        let status_ms = self.repeat(requests, |run, _| {
            let began = Instant::now();
            run.cluster.ask(&["status"])?;
            Ok(began.elapsed().as_secs_f64() * 1e3)
        })?;
        let listing_ms = self.repeat(requests, |run, round| {
            let after = key(run.objects * round as u64 / requests as u64);
            Ok(run.gateway.list(&run.cluster.folder, &after)? * 1e3)
        })?;
        let rounds = self.options.rounds();
        let snapshot_deletion_cpu_s = self.repeat(rounds, Self::delete_snapshot)?;
        let writes_per_s = self.repeat(rounds, |run, _| run.write())?;
        let peaks = Group::new(&self.cluster.daemons()?).peaks_mib()?;
        settle(self.cluster)?;
        Ok(Size {
            rows,
            objects: self.objects,
            metadata_bytes_per_row: self.map_bytes / rows as f64,
            writes_per_s,
            status_ms,
            listing_ms,
            snapshot_deletion_cpu_s,
            first_read_s: self.repeat(rounds, |run, _| run.restart())?,
            peak_memory_mib: peaks.into_iter().fold(0.0, f64::max),
        })
    }

    fn repeat(
        &mut self,
        times: usize,
        mut figure: impl FnMut(&mut Self, usize) -> anyhow::Result<f64>,
    ) -> anyhow::Result<Spread> {
        let figures = (0..times).map(|round| figure(self, round));
        Ok(spread(figures.collect::<anyhow::Result<_>>()?))
    }

    fn metadata_bytes(&self) -> anyhow::Result<f64> {
        let status = self.cluster.ask(&["status"])?;
        let bytes = status["pools"][0]["space"]["metadata_bytes"].as_f64();
        bytes.context("`status` has no size of the metadata")
    }

    fn grow_map(&mut self, rows: u64) -> anyhow::Result<()> {
        while self.rows < rows {
            let end = rows.min(self.rows + FILES_PER_COMMAND * FILE_BLOCKS);
            let mut command = Command::new("qemu-io");
            for row in (self.rows..end).step_by(FILE_LENGTH) {
                let (offset, bytes) = (row * SMALL_BYTES, FILE_BLOCKS * SMALL_BYTES);
                command.args(["-c", &format!("write -q -s shuffled {offset} {bytes}")]);
            }
            command.args(["-f", "raw", &self.cluster.nbd_url()]);
            self.cluster.folder.run(&mut command)?;
            self.rows = end;
            self.report.progress(&format!("scale: {end}/{rows} rows"));
        }
        Ok(())
    }

    fn grow_bucket(&mut self, objects: u64) -> anyhow::Result<()> {
        while self.objects < objects {
            let end = objects.min(self.objects + OBJECTS_PER_COMMAND);
            let keys = (self.objects..end).map(key);
            self.gateway.put_empty(&self.cluster.folder, keys)?;
            self.objects = end;
            let done = format!("scale: {end}/{objects} objects");
            self.report.progress(&done);
        }
        Ok(())
    }

    /// Random writes of new data over all of the map, a second.
    fn write(&mut self) -> anyhow::Result<f64> {
        let (bytes, seconds) = (self.rows * SMALL_BYTES, self.options.seconds());
        let disk = Disk::nbd(&self.cluster.nbd_url());
        let mut command = disk.client(Workload::SMALL_WRITES, bytes, seconds).command;
        let outcome = fio::parse(&self.cluster.folder.run(command.arg("--refill_buffers"))?)?;
        Ok(outcome.operations / outcome.seconds)
    }

    /// The CPU time of deleting a snapshot that alone keeps 1 MiB.
    fn delete_snapshot(&mut self, round: usize) -> anyhow::Result<f64> {
        let name = format!("small-{}-{round}", self.rows);
        self.cluster.ask(&["snapshot", "create", DISK, &name])?;
        let write = &mut qemu_io(self.cluster, &format!("write -q -s blocks {round}M 1M"));
        self.cluster.folder.run(write)?;
        let nodes = self.cluster.daemons()?;
        await_quiet(&nodes, QUIET, SETTLE_TIMEOUT)?;
        let before = cpu_s(&nodes)?;
        let delete = ["snapshot", "delete", DISK, &name, "--yes"];
        self.cluster.ask(&delete)?;
        await_quiet(&nodes, QUIET, SETTLE_TIMEOUT)?;
        Ok(cpu_s(&nodes)? - before)
    }

    /// The time from the start after `kill -9` to the first read.
    fn restart(&mut self) -> anyhow::Result<f64> {
        self.cluster.kill_nodes()?;
        let began = Instant::now();
        self.cluster.start_nodes()?;
        wait_for("the first read", COMMAND_TIMEOUT, || {
            self.cluster.daemons()?;
            let read = &mut qemu_io(self.cluster, "read -q 0 4k");
            Ok(self.cluster.folder.run(read).ok())
        })?;
        let seconds = began.elapsed().as_secs_f64();
        self.cluster.await_health()?;
        Ok(seconds)
    }

    /// Splits the shard with most containers beside a writer that verifies. Returns the time of the
    /// split and of the longest write.
    fn split(&mut self) -> anyhow::Result<(f64, f64)> {
        self.report.progress("scale: splitting a shard");
        let list = self.cluster.ask(&["shard", "list"])?;
        let shards = list["shards"].as_array().into_iter().flatten();
        let largest = shards.max_by_key(|shard| shard["containers"].as_u64());
        let shard = largest.context("the cluster lists no shard")?["shard"].to_string();
        let disk = Disk::nbd(&self.cluster.nbd_url());
        let mut command = disk.verifying_writer(self.rows * SMALL_BYTES);
        let writer = self.cluster.folder.spawn("writer", &mut command)?;
        sleep(QUIET)?;
        let began = Instant::now();
        self.cluster
            .ask_within(&["shard", "split", &shard], SPLIT_TIMEOUT)?;
        let seconds = began.elapsed().as_secs_f64();
        sleep(QUIET)?;
        let output = interrupt(writer)?;
        let longest = fio::longest_s(&output)?;
        Ok((seconds, longest))
    }
}

/// Keys do not arrive in their order, as in most buckets.
fn key(number: u64) -> String {
    format!("{:016x}", number.wrapping_mul(0x9e37_79b9_7f4a_7c15))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_blocks_of_the_shuffled_file_continue_the_one_before() {
        let blocks = (0..=u8::MAX).flat_map(|block| [block; BLOCK_BYTES]);
        let file = shuffled(&Vec::from_iter(blocks));
        let order = Vec::from_iter(file.chunks(BLOCK_BYTES).map(|block| block[0]));
        assert_eq!(order.len() as u64, FILE_BLOCKS);
        let continuing = order
            .windows(2)
            .filter(|two| two[0].wrapping_add(1) == two[1]);
        assert!(continuing.count() < order.len() / 100);
    }
}
