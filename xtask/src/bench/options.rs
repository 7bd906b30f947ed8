//! The command line of `cargo xtask bench`, and the defaults that depend on other options.

use std::path::{Path, PathBuf};

use clap::builder::PossibleValuesParser;
use clap::value_parser;

use super::steady::Row;
use super::workload::{LARGE_BYTES, Protocol, Workload};

/// The switches of a node's `[tuning]` section.
const SWITCHES: [&str; 8] = [
    "batch_writes",
    "parallel_commits",
    "direct_blobs",
    "merge_blobs",
    "hedge_by_member",
    "inline_jobs",
    "io_uring",
    "direct_io",
];
/// What `--with` can give a disk.
const SERVICES: [&str; 5] = [
    "deduplication",
    "encryption",
    "aes-256-gcm",
    "compression",
    "silver",
];
/// Room for the deepest queue of large requests; and far below any overflow of a disk's size.
const SIZES: std::ops::RangeInclusive<u64> = (16 << 20)..=(1 << 44);
const DAY_S: u64 = 86_400;

/// `cargo xtask bench`.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// One short round instead of three
    #[arg(long)]
    pub(super) quick: bool,
    /// Also measure Ceph, in alternating rounds; without a selection, also in the scenario steady
    #[arg(long)]
    pub(super) peers: bool,
    /// Also measure S3 on SeaweedFS, which is installed from conda-forge if it is missing
    #[arg(long)]
    pub(super) seaweedfs: bool,
    /// Short for --scenario steady
    #[arg(long)]
    aged: bool,
    /// Also measure a cluster with this [tuning] switch off; repeatable
    #[arg(long, value_name = "KEY", value_delimiter = ',')]
    #[arg(value_parser = PossibleValuesParser::new(SWITCHES))]
    pub(super) without: Vec<String>,
    /// Also measure a cluster whose disk has this service, through NBD and iSCSI; repeatable
    #[arg(long, value_name = "SERVICE", value_delimiter = ',')]
    #[arg(value_parser = PossibleValuesParser::new(SERVICES))]
    pub(super) with: Vec<String>,
    /// Also measure a cluster with this number in [tuning], such as write_log_bytes=33554432; repeatable
    #[arg(long, value_name = "KEY=NUMBER", value_parser = parse_setting)]
    pub(super) set: Vec<(String, u64)>,
    /// The nodes of each Hedgerow cluster. Ceph always has three
    #[arg(long, value_name = "N", default_value_t = 3)]
    #[arg(value_parser = value_parser!(u8).range(3..=32), conflicts_with_all = ["aged", "only", "scenario"])]
    pub(super) nodes: u8,
    /// Also measure a cluster of this other binary
    #[arg(long, value_name = "PATH")]
    pub(super) baseline: Option<PathBuf>,
    /// Only these protocols [default: nbd, iscsi and s3; proxy too if nothing is compared]
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    protocols: Vec<Protocol>,
    /// Only the workloads whose key contains one of these, such as write_4k or read_1m_qd8
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    workloads: Vec<String>,
    /// Run this scenario, and workloads only if --workloads names some; repeatable
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub(super) scenario: Vec<Scenario>,
    /// Run only these rows of the scenario steady
    #[arg(long, value_name = "ROWS", value_delimiter = ',')]
    only: Vec<Row>,
    /// The length of one run [default: 6; 3 in a comparison and for clustered; 10 for steady; 2 with
    /// --quick]
    #[arg(long, alias = "overwrite-seconds", value_name = "N")]
    #[arg(value_parser = value_parser!(u64).range(1..=DAY_S))]
    seconds: Option<u64>,
    /// How often each run is repeated [default: 3; 1 with --quick]
    #[arg(long, value_name = "N", value_parser = value_parser!(u16).range(1..=1000))]
    rounds: Option<u16>,
    /// The size of the disk, such as 1GiB [default: 256MiB; 1GiB for duplicates and rebuild]
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    size: Option<u64>,
    /// After which writing runs to wait 10 s for the nodes' flush [default: all; large in a
    /// comparison; none with --quick]
    #[arg(long, value_name = "RUNS")]
    await_flush: Option<AwaitFlush>,
    /// How full the pools are in the scenario steady
    #[arg(
        long,
        value_name = "PERCENTS",
        value_delimiter = ',',
        default_value = "50,80"
    )]
    #[arg(value_parser = value_parser!(u64).range(10..=95))]
    pub(super) full: Vec<u64>,
    /// How often the row snapshot of the scenario steady replaces its snapshot
    #[arg(long, value_name = "N", default_value_t = 30)]
    #[arg(value_parser = value_parser!(u64).range(5..=DAY_S))]
    pub(super) snapshot_seconds: u64,
    /// The entries of the large directory in the scenario files [default: 1000000; 20000 with
    /// --quick]
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..=100_000_000))]
    entries: Option<u64>,
    /// The rows of the smaller map in the scenario scale; mirror scatters a tenth as many blocks
    /// [default: 500000; 20000 with --quick]
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1000..=100_000_000))]
    rows: Option<u64>,
    /// Measure this binary, and build nothing
    #[arg(long, value_name = "PATH")]
    pub(super) binary: Option<PathBuf>,
    /// The client of nvme and iscsi-direct, the example `load` of hedgerow-nvme [default:
    /// examples/load beside the binary]
    #[arg(long, value_name = "PATH")]
    pub(super) load_client: Option<PathBuf>,
    /// The cargo profile to build and measure [default: release]; or, if it has a dot or a slash,
    /// a file for `perf record` of the nodes during the workloads. Both may be given
    #[arg(long, value_name = "NAME|FILE")]
    profile: Vec<String>,
    /// Use the binary as it was last built
    #[arg(long)]
    pub(super) no_build: bool,
    /// Work below this directory, and so on its device [default: target/bench]
    #[arg(long, value_name = "DIR")]
    pub(super) dir: Option<PathBuf>,
    /// Write the results to this file [default: results.json in --dir]
    #[arg(long, value_name = "FILE")]
    pub(super) json: Option<PathBuf>,
    /// Write the page of plots to this file [default: results.html in --dir]
    #[arg(long, value_name = "FILE")]
    pub(super) html: Option<PathBuf>,
    /// Write the tables as Markdown to this file [default: results.md in --dir]
    #[arg(long, value_name = "FILE")]
    pub(super) markdown: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Scenario {
    /// Writes and a backup on a disk that has been overwritten, at each fullness of --full
    #[value(alias = "overwrite")]
    Steady,
    /// Sequential reads of a disk that was written at random
    AgedRead,
    /// From kill -9 of all nodes to the first read, with one and ten times the data
    Restart,
    /// What deduplication saves on a second copy of an image, and on a similar file system
    Duplicates,
    /// NFS: random I/O beside a block disk, small files, and look-ups in a large directory
    Files,
    /// Writes, status, listings, deleting a snapshot and restarts, with one and ten times the metadata
    Scale,
    /// Filling an empty node, alone and beside a client
    Rebuild,
    /// S3 on six nodes with 4+2: rates beside three copies, degraded reads, and space
    Erasure,
    /// Two clusters: a round of scattered changes, a distant link, and a forced promotion
    Mirror,
    /// S3: small PUTs with event notifications, and emptying a bucket at two sizes
    Objects,
    /// Exclusive and shared clustered disks beside an ordinary disk, and the waits when holders change
    Clustered,
    /// NBD with TLS beside NBD without
    Tls,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum AwaitFlush {
    All,
    /// Those that wrote 64 MiB or more
    Large,
    None,
}

impl Options {
    fn compares(&self) -> bool {
        let has_variants =
            !(self.without.is_empty() && self.with.is_empty() && self.set.is_empty());
        self.peers || self.seaweedfs || self.baseline.is_some() || has_variants
    }

    /// Those that the command line asks for.
    fn named_scenarios(&self) -> Vec<Scenario> {
        let mut named = self.scenario.clone();
        if (self.aged || !self.only.is_empty()) && !named.contains(&Scenario::Steady) {
            named.push(Scenario::Steady);
        }
        named
    }

    pub(super) fn scenarios(&self) -> Vec<Scenario> {
        let named = self.named_scenarios();
        match self.peers && named.is_empty() && self.workloads.is_empty() {
            true => vec![Scenario::Steady],
            false => named,
        }
    }

    /// In the order in which they run.
    pub(super) fn steady_rows(&self) -> Vec<Row> {
        let all = <Row as clap::ValueEnum>::value_variants().iter().copied();
        Vec::from_iter(all.filter(|row| self.only.is_empty() || self.only.contains(row)))
    }

    pub(super) fn protocols(&self) -> Vec<Protocol> {
        let is_wanted = |protocol: &Protocol| match self.protocols[..] {
            [] if protocol.is_direct() => false,
            [] => *protocol != Protocol::Proxy || !self.compares(),
            _ => self.protocols.contains(protocol),
        };
        let all = <Protocol as clap::ValueEnum>::value_variants();
        all.iter().copied().filter(is_wanted).collect()
    }

    pub(super) fn workloads(&self) -> anyhow::Result<Vec<Workload>> {
        if self.workloads.is_empty() && !self.named_scenarios().is_empty() {
            return Ok(Vec::new());
        }
        // The aims beside Ceph are set at depth 8, and scripts know the keys of depth 4.
        Workload::select(&self.workloads, if self.peers { 8 } else { 4 })
    }

    /// The default for a quick run, a comparison, or any other.
    fn by_mode<T>(&self, quick: T, comparison: T, other: T) -> T {
        match (self.quick, self.compares()) {
            (true, _) => quick,
            (false, true) => comparison,
            (false, false) => other,
        }
    }

    pub(super) fn seconds(&self) -> u64 {
        self.seconds.unwrap_or(self.by_mode(2, 3, 6))
    }

    /// Short, because the scenario has twelve runs in each round.
    pub(super) fn clustered_seconds(&self) -> u64 {
        self.seconds.unwrap_or(self.by_mode(2, 3, 3))
    }

    pub(super) fn rounds(&self) -> usize {
        self.rounds.map_or(self.by_mode(1, 3, 3), usize::from)
    }

    pub(super) fn await_flush(&self) -> AwaitFlush {
        let default = self.by_mode(AwaitFlush::None, AwaitFlush::Large, AwaitFlush::All);
        self.await_flush.unwrap_or(default)
    }

    pub(super) fn steady_seconds(&self) -> u64 {
        self.seconds.unwrap_or(self.by_mode(2, 10, 10))
    }

    pub(super) fn entries(&self) -> u64 {
        (self.entries).unwrap_or(self.by_mode(20_000, 1_000_000, 1_000_000))
    }

    pub(super) fn rows(&self) -> u64 {
        self.rows.unwrap_or(self.by_mode(20_000, 500_000, 500_000))
    }

    /// Small enough that the default rounds overwrite it more than once.
    pub(super) fn size_bytes(&self) -> u64 {
        self.size.unwrap_or(256 << 20)
    }

    /// Small enough that all rows, with Ceph's, take a quarter of an hour on two cores.
    pub(super) fn steady_bytes(&self) -> u64 {
        self.size.unwrap_or(256 << 20)
    }

    pub(super) fn image_bytes(&self) -> u64 {
        self.size.unwrap_or(1 << 30)
    }

    pub(super) fn cargo_profile(&self) -> &str {
        let name = self.profile.iter().rfind(|value| !is_file(value));
        name.map_or("release", String::as_str)
    }

    pub(super) fn perf_file(&self) -> Option<&Path> {
        let file = self.profile.iter().rfind(|value| is_file(value));
        file.map(Path::new)
    }
}

/// Cargo allows neither character in the name of a profile.
fn is_file(profile: &str) -> bool {
    profile.contains(['.', '/'])
}

fn parse_setting(text: &str) -> Result<(String, u64), String> {
    let is_key = |key: &str| {
        key.bytes()
            .all(|one| one.is_ascii_lowercase() || one == b'_')
    };
    match text
        .split_once('=')
        .map(|(key, value)| (key, value.parse()))
    {
        Some((key, Ok(number))) if is_key(key) => Ok((key.to_owned(), number)),
        _ => Err("expected a key of [tuning], an equals sign and a whole number".into()),
    }
}

/// All units are binary, as in `hedgerow`.
fn parse_size(text: &str) -> Result<u64, String> {
    let bytes = hedgerow_env::parse_byte_count(text)?.0;
    let fits = SIZES.contains(&bytes) && bytes.is_multiple_of(LARGE_BYTES);
    fits.then_some(bytes)
        .ok_or_else(|| "expected whole MiB, from 16MiB to 16TiB".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Options, clap::Error> {
        crate::parse(&line.split_whitespace().collect::<Vec<_>>())
    }

    #[test]
    fn quick_is_one_short_round() {
        let options = parse("--quick --json out.json").unwrap();
        assert_eq!((options.rounds(), options.seconds()), (1, 2));
        assert_eq!(options.json, Some("out.json".into()));
        assert!(options.protocols().contains(&Protocol::Proxy));
        assert_eq!(parse("--quick --rounds 5").unwrap().rounds(), 5);
    }

    #[test]
    fn a_profile_is_cargos_unless_it_looks_like_a_file() {
        let options = parse("--profile ci").unwrap();
        assert_eq!((options.cargo_profile(), options.perf_file()), ("ci", None));
        let options = parse("--profile perf.data").unwrap();
        assert_eq!(options.cargo_profile(), "release");
        assert_eq!(options.perf_file(), Some(Path::new("perf.data")));
        let options = parse("--profile dev --profile out/perf --profile ci").unwrap();
        assert_eq!(options.cargo_profile(), "ci");
        assert_eq!(options.perf_file(), Some(Path::new("out/perf")));
    }

    #[test]
    fn a_scenario_replaces_the_workloads_unless_some_are_named() {
        let count = |line| parse(line).unwrap().workloads().unwrap().len();
        assert_eq!(count("--scenario aged-read"), 0);
        assert_eq!(count("--scenario restart --workloads mixed"), 1);
        for line in ["--aged", "--only large", "--scenario overwrite --aged"] {
            assert_eq!(parse(line).unwrap().scenarios(), [Scenario::Steady]);
            assert_eq!(count(line), 0);
        }
    }

    #[test]
    fn sizes_are_binary_and_bad_values_are_refused() {
        assert_eq!(parse_size("2GiB"), Ok(2 << 30));
        assert_eq!(parse_size("64m"), Ok(64 << 20));
        for size in ["", "5", "G", "16.5M", "-1G", "1M", "99999999999T", "1é"] {
            assert!(parse_size(size).is_err(), "{size}");
        }
        for line in ["--rounds 0", "--without all", "--protocols rbd", "--fast"] {
            assert!(parse(line).is_err(), "{line}");
        }
    }
}
