//! The scenario `files`: random I/O in a file beside a block disk, small files, and look-ups in a
//! large directory, all through NFSv3.
//!
//! The client is that of `crate::nfs`, since fio has no NFS engine in Debian and a kernel's client
//! would answer from its caches. Every write is stable, as every write through NBD is.

use std::time::{Duration, Instant};

use anyhow::ensure;
use serde::Serialize;

use super::cluster::Cluster;
use super::figures::Spread;
use super::fio::{self, Disk};
use super::meter::{SETTLE_TIMEOUT, await_quiet};
use super::options::Options;
use super::os;
use super::report::Report;
use super::rounds::System as _;
use super::scenarios::spread;
use super::workload::{LARGE_BYTES, SMALL_BYTES, Workload};
use crate::e2e::image::noise;
use crate::nfs::{Call, Client, Handle, Reply};

const SHARE: &str = "files";
/// A share is thin, so it can be far larger than what is written.
const SHARE_SIZE: &str = "64TiB";
const SMALL_FILES_IN_FLIGHT: usize = 16;
const SMALL_DIRECTORY_ENTRIES: u64 = 100;
/// Filling a directory is not what is measured, so it goes as fast as it can.
const FILL_IN_FLIGHT: usize = 64;
/// Entries between two lines of progress.
const PROGRESS_ENTRIES: u64 = 50_000;

#[derive(Debug, Clone, Serialize)]
pub(super) struct Files {
    /// Random 4 KiB reads a second at depth 32: in a file, against a disk through NBD.
    pub(super) read: Comparison,
    pub(super) write: Comparison,
    /// The same through a node that does not hold the share, against the holder.
    pub(super) forwarded_read: Comparison,
    pub(super) forwarded_write: Comparison,
    /// Each is created, and gets 4 KiB.
    pub(super) small_files_per_s: Spread,
    pub(super) entries: u64,
    /// The mean time of one look-up in microseconds: among `entries` names, against 100.
    pub(super) lookup_us: Comparison,
}

#[derive(Debug, Clone, Copy, Serialize)]
pub(super) struct Comparison {
    pub(super) measured: Spread,
    pub(super) reference: Spread,
    /// Taken within each round.
    pub(super) ratio: Spread,
}

impl Files {
    /// The lines of its table.
    pub(super) fn rows(&self) -> Vec<(String, String)> {
        let mut rows = Vec::new();
        let mut row = |name: String, figure: Spread| rows.push((name, figure.to_string()));
        for (kind, rates) in [("reads", self.read), ("writes", self.write)] {
            row(
                format!("random 4 KiB {kind} of a file, ops/s"),
                rates.measured,
            );
            row("the same of a disk, ops/s".into(), rates.reference);
            row("ratio (aim: 0.8 or more)".into(), rates.ratio);
        }
        for (kind, rates) in [
            ("reads", self.forwarded_read),
            ("writes", self.forwarded_write),
        ] {
            row(
                format!("{kind} through a second node, ops/s"),
                rates.measured,
            );
            row("ratio to the holder (aim: 0.7 or more)".into(), rates.ratio);
        }
        let created = "files of 4 KiB created a second (aim: 2,000 or more)";
        row(created.into(), self.small_files_per_s);
        for (entries, time) in [
            (self.entries, self.lookup_us.measured),
            (SMALL_DIRECTORY_ENTRIES, self.lookup_us.reference),
        ] {
            row(format!("look-up among {entries} entries, µs"), time);
        }
        row("ratio (aim: 1.5 or less)".into(), self.lookup_us.ratio);
        rows
    }
}

struct Run<'a> {
    cluster: &'a mut Cluster,
    client: Client,
    options: &'a Options,
    /// Counts the random draws, so that no run repeats another's.
    draws: u64,
}

pub(super) fn run(
    cluster: &mut Cluster,
    options: &Options,
    report: &Report,
) -> anyhow::Result<Files> {
    report.progress("files: filling a disk and a file");
    cluster.create_disk(options.size_bytes())?;
    Disk::nbd(&cluster.nbd_url()).fill(&cluster.folder, options.size_bytes())?;
    let create = ["disk", "create", SHARE, SHARE_SIZE, "--type=nfs"];
    let exporting =
        |export| cluster.ask(&[&create[..], &[export], &cluster.policy_flags()].concat());
    // A baseline that lacks the option takes any port.
    exporting("--export=127.0.0.1,no_root_squash,insecure")
        .or_else(|_| exporting("--export=127.0.0.1,no_root_squash"))?;
    let mut client = Client::connect(&cluster.nfs_address(0))?;
    let root = client.mount(SHARE)?;
    let mut run = Run {
        cluster,
        client,
        options,
        draws: 0,
    };
    let file = run.large_file(&root)?;
    report.progress("files: random reads and writes");
    let read = run.beside_the_disk(&file, Workload::SMALL_READS)?;
    let write = run.beside_the_disk(&file, Workload::SMALL_WRITES)?;
    report.progress("files: through a second node");
    let forwarded_read = run.beside_the_holder(&file, Workload::SMALL_READS)?;
    let forwarded_write = run.beside_the_holder(&file, Workload::SMALL_WRITES)?;
    report.progress("files: small files");
    let rates = (0..options.rounds()).map(|round| run.small_files(&root, round));
    let small_files_per_s = spread(rates.collect::<anyhow::Result<_>>()?);
    let entries = options.entries();
    let small = run.directory(&root, "small", SMALL_DIRECTORY_ENTRIES, report)?;
    let large = run.directory(&root, "large", entries, report)?;
    report.progress("files: look-ups");
    let lookup_us = run.compare(
        |run| run.lookup_us(&large, entries),
        |run| run.lookup_us(&small, SMALL_DIRECTORY_ENTRIES),
    )?;
    Ok(Files {
        read,
        write,
        forwarded_read,
        forwarded_write,
        small_files_per_s,
        entries,
        lookup_us,
    })
}

impl Run<'_> {
    /// Written and read once, as the disk is.
    fn large_file(&mut self, root: &Handle) -> anyhow::Result<Handle> {
        let file = self.client.call(Call::create(root, "large"))?.created()?;
        let (count, depth) = (usize::try_from(LARGE_BYTES)?, 8);
        let offsets = || (0..self.options.size_bytes()).step_by(count);
        let writes = offsets().map(|at| ((), Call::write(&file, at, &noise(at, count))));
        self.client.pipeline(depth, writes, |(), reply| {
            check_interrupt()?;
            reply.written(count).map(|()| None)
        })?;
        let length = u32::try_from(count)?;
        let reads = offsets().map(|at| (at, Call::read(&file, at, length)));
        self.client.pipeline(depth, reads, |at, mut reply| {
            check_interrupt()?;
            ensure!(
                reply.data()? == noise(at, count),
                "the file differs at {at}"
            );
            Ok(None)
        })?;
        Ok(file)
    }

    /// Runs both in each round, in an order that alternates.
    fn compare(
        &mut self,
        measured: impl Fn(&mut Self) -> anyhow::Result<f64>,
        reference: impl Fn(&mut Self) -> anyhow::Result<f64>,
    ) -> anyhow::Result<Comparison> {
        let mut pairs = Vec::new();
        for round in 0..self.options.rounds() {
            pairs.push(if round.is_multiple_of(2) {
                (measured(self)?, reference(self)?)
            } else {
                let first = reference(self)?;
                (measured(self)?, first)
            });
        }
        let of = |figure: fn(&(f64, f64)) -> f64| spread(pairs.iter().map(figure).collect());
        Ok(Comparison {
            measured: of(|pair| pair.0),
            reference: of(|pair| pair.1),
            ratio: of(|pair| pair.0 / pair.1),
        })
    }

    fn beside_the_disk(&mut self, file: &Handle, workload: Workload) -> anyhow::Result<Comparison> {
        self.compare(
            |run| run.file_rate(file, workload),
            |run| run.disk_rate(workload),
        )
    }

    fn beside_the_holder(
        &mut self,
        file: &Handle,
        workload: Workload,
    ) -> anyhow::Result<Comparison> {
        let forwarded = |run: &mut Self| {
            run.settle()?;
            // A holder that has been idle would hand the share over.
            run.client.call(Call::read(file, 0, 1))?;
            let mut second = Client::connect(&run.cluster.nfs_address(1))?;
            second.call(Call::read(file, 0, 1))?;
            let first = std::mem::replace(&mut run.client, second);
            let rate = run.file_rate(file, workload);
            run.client = first;
            rate
        };
        self.compare(forwarded, |run| run.file_rate(file, workload))
    }

    fn disk_rate(&mut self, workload: Workload) -> anyhow::Result<f64> {
        self.settle()?;
        let (bytes, seconds) = (self.options.size_bytes(), self.options.seconds());
        let mut client = Disk::nbd(&self.cluster.nbd_url()).client(workload, bytes, seconds);
        let outcome = fio::parse(&self.cluster.folder.run(&mut client.command)?)?;
        Ok(outcome.operations / outcome.seconds)
    }

    fn file_rate(&mut self, file: &Handle, workload: Workload) -> anyhow::Result<f64> {
        let blocks = self.options.size_bytes() / SMALL_BYTES;
        let (count, length) = (usize::try_from(SMALL_BYTES)?, u32::try_from(SMALL_BYTES)?);
        let mut data = noise(self.draws, count);
        let call = |draw: u64| {
            let offset = draw % blocks * SMALL_BYTES;
            if !workload.writes() {
                return ((), Call::read(file, offset, length));
            }
            // No block is written twice.
            data[..8].copy_from_slice(&draw.to_le_bytes());
            ((), Call::write(file, offset, &data))
        };
        self.rate(workload.depth.try_into()?, call, |(), mut reply| {
            match workload.writes() {
                true => reply.written(count)?,
                false => ensure!(reply.data()?.len() == count, "a read was short"),
            }
            Ok(None)
        })
    }

    fn small_files(&mut self, root: &Handle, round: usize) -> anyhow::Result<f64> {
        let made = Call::make_directory(root, &format!("files-{round}"));
        let directory = self.client.call(made)?.created()?;
        let count = usize::try_from(SMALL_BYTES)?;
        let mut data = noise(self.draws, count);
        // The note is the file's number until it has been written.
        let create = |draw: u64| {
            (
                Some(draw),
                Call::create(&directory, &format!("{draw:016x}")),
            )
        };
        self.rate(SMALL_FILES_IN_FLIGHT, create, |note, reply| match note {
            Some(draw) => {
                data[..8].copy_from_slice(&draw.to_le_bytes());
                Ok(Some((None, Call::write(&reply.created()?, 0, &data))))
            }
            None => reply.written(count).map(|()| None),
        })
    }

    /// A new directory with `entries` empty files.
    fn directory(
        &mut self,
        root: &Handle,
        name: &str,
        entries: u64,
        report: &Report,
    ) -> anyhow::Result<Handle> {
        let made = Call::make_directory(root, &format!("{name}-directory"));
        let directory = self.client.call(made)?.created()?;
        let creates = (0..entries).map(|number| (number, Call::create(&directory, &entry(number))));
        self.client.pipeline(FILL_IN_FLIGHT, creates, |number, _| {
            if number.is_multiple_of(PROGRESS_ENTRIES) {
                report.progress(&format!("files: {number} of {entries} entries"));
            }
            check_interrupt().map(|()| None)
        })?;
        Ok(directory)
    }

    fn lookup_us(&mut self, directory: &Handle, entries: u64) -> anyhow::Result<f64> {
        let lookup = |draw: u64| ((), Call::lookup(directory, &entry(draw % entries)));
        Ok(1e6 / self.rate(1, lookup, |(), reply| reply.found().map(|_| None))?)
    }

    /// Starts an operation for each random draw until the time is up. Returns how many ran a second.
    fn rate<T>(
        &mut self,
        depth: usize,
        mut start: impl FnMut(u64) -> (T, Call),
        then: impl FnMut(T, Reply) -> anyhow::Result<Option<(T, Call)>>,
    ) -> anyhow::Result<f64> {
        self.settle()?;
        let (began, first) = (Instant::now(), self.draws);
        let time = Duration::from_secs(self.options.seconds());
        let draws = &mut self.draws;
        let calls = std::iter::from_fn(|| {
            (began.elapsed() < time && !os::is_interrupted()).then(|| {
                *draws += 1;
                start(scramble(*draws))
            })
        });
        self.client.pipeline(depth, calls, then)?;
        check_interrupt()?;
        Ok((self.draws - first) as f64 / began.elapsed().as_secs_f64())
    }

    fn settle(&mut self) -> anyhow::Result<()> {
        let nodes = self.cluster.daemons()?;
        await_quiet(&nodes, Duration::from_secs(1), SETTLE_TIMEOUT).map(drop)
    }
}

fn entry(number: u64) -> String {
    format!("entry-{number}")
}

/// A bijection whose results look random: the finaliser of SplitMix64.
fn scramble(number: u64) -> u64 {
    let mixed = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

fn check_interrupt() -> anyhow::Result<()> {
    ensure!(!os::is_interrupted(), "interrupted");
    Ok(())
}
