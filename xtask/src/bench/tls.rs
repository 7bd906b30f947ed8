//! The scenario `tls`: nbdcopy reads and writes one disk of a secured cluster, with and without TLS.

use std::path::Path;
use std::process::Command;
use std::time::Instant;

use anyhow::Context as _;
use serde::Serialize;

use super::cluster::Build;
use super::figures::Spread;
use super::options::Options;
use super::process::Folder;
use super::report::Report;
use super::workload::Workload;
use crate::cluster::{Cluster, Gateway};
use crate::e2e::image::noise;

/// Each with the share of the plain rate that it aims at.
const WORKLOADS: [(&str, u64, u32, f64); 2] =
    [("4 KiB", 4 << 10, 32, 0.8), ("1 MiB", 1 << 20, 8, 0.6)];
/// Small requests cover this part of the disk, so that their runs take no longer.
const SMALL_SHARE: u64 = 4;

#[derive(Debug, Clone, Serialize)]
pub(super) struct Rates {
    name: String,
    aim: f64,
    plain_bytes_per_s: Spread,
    tls_ratio: Spread,
}

pub(super) fn rows(rates: &[Rates]) -> Vec<(String, String)> {
    let row = |one: &Rates| {
        let plain = one
            .plain_bytes_per_s
            .shown(super::figures::Metric::Throughput);
        let ratio = format!("{}: with TLS, ratio (aim: {} or more)", one.name, one.aim);
        [
            (format!("{}: plain, MB/s", one.name), plain.to_string()),
            (ratio, one.tls_ratio.to_string()),
        ]
    };
    rates.iter().flat_map(row).collect()
}

/// A filled disk, and the file that it holds.
struct Disk<'a> {
    folder: &'a Folder,
    name: String,
    bytes: u64,
    /// Without TLS, and with it.
    urls: [String; 2],
}

impl<'a> Disk<'a> {
    fn create(cluster: &Cluster, folder: &'a Folder, bytes: u64) -> anyhow::Result<Self> {
        let name = format!("disk-{bytes}");
        folder.write(&name, noise(bytes, usize::try_from(bytes)?))?;
        cluster.ask(&format!("disk create {name} {bytes}"))?;
        let plain = cluster.url(&name)?;
        let secured = plain.replacen("nbd:", "nbds:", 1) + "?tls-certificates=host";
        folder.run(Command::new("nbdcopy").args([&name, &plain]))?;
        let urls = [plain, secured];
        Ok(Self {
            folder,
            name,
            bytes,
            urls,
        })
    }

    /// Reads or writes the disk sequentially, without TLS and then with it. Returns both
    /// throughputs in bytes per second.
    fn pass(&self, is_write: bool, request_bytes: u64, depth: u32) -> anyhow::Result<[f64; 2]> {
        let [plain, secured] = self.urls.each_ref().map(|url| {
            let mut copy = Command::new("nbdcopy");
            copy.args([
                "--connections=1",
                "--threads=1",
                "--no-extents",
                "--sparse=0",
            ]);
            copy.args([
                format!("--request-size={request_bytes}"),
                format!("--requests={depth}"),
            ]);
            match is_write {
                true => copy.args([&self.name, url]),
                false => copy.args([url, "null:"]),
            };
            let began = Instant::now();
            self.folder.run(&mut copy)?;
            anyhow::Ok(self.bytes as f64 / began.elapsed().as_secs_f64())
        });
        Ok([plain?, secured?])
    }
}

pub(super) fn run(
    parent: &Path,
    build: &Build,
    options: &Options,
    report: &Report,
) -> anyhow::Result<Vec<Rates>> {
    let folder = Folder::create(parent.join("tls"))?;
    let plan = Cluster::plan(folder.path()).program(&build.binary);
    let cluster = plan.secured().serve(0, &[Gateway::Nbd]).start()?;
    cluster.ask("cluster host-certificate create host")?;
    let mut found = Vec::new();
    for (size, request_bytes, depth, aim) in WORKLOADS {
        let is_small = request_bytes == Workload::SMALL_WRITES.bytes;
        let bytes = options.size_bytes() / if is_small { SMALL_SHARE } else { 1 };
        let disk = Disk::create(&cluster, &folder, bytes)?;
        for (is_write, verb) in [(false, "reads"), (true, "writes")] {
            let name = format!("{verb} of {size}, depth {depth}");
            report.progress(&format!("tls: {name}"));
            let rounds = (0..options.rounds()).map(|_| disk.pass(is_write, request_bytes, depth));
            let rounds = rounds.collect::<anyhow::Result<Vec<_>>>()?;
            let spread = |figure: fn(&[f64; 2]) -> f64| {
                Spread::of(rounds.iter().map(figure)).context("no round was measured")
            };
            found.push(Rates {
                name,
                aim,
                plain_bytes_per_s: spread(|[plain, _]| *plain)?,
                tls_ratio: spread(|[plain, secured]| secured / plain)?,
            });
        }
    }
    Ok(found)
}
