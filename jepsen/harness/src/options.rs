//! The command line of `hedgerow jepsen run`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use hedgerow_jepsen::run::{LEAST_CUT_MS, SCAN_TIME_DEFAULT};
use hedgerow_jepsen_clients::Services;

use crate::remote::{Address, RemoteOptions};

/// The options that a test is drawn by: they contradict a plan that is given.
const DRAWN_BY: [&str; 20] = [
    "workload",
    "nemesis",
    "nodes",
    "time",
    "rate",
    "concurrency",
    "client_crash_ppm",
    "timeout_ms",
    "skew",
    "keys",
    "blocks",
    "reads",
    "aim",
    "stray_one_in",
    "strays_read",
    "cuts",
    "bursts",
    "slow_disks",
    "small_stores",
    "block_size",
];

/// `hedgerow jepsen run`
#[derive(Args, Debug)]
pub struct Options {
    /// The workload that clients run [default: block; s3 for a bucket, share for an nfs:// target]
    #[arg(long, value_enum)]
    workload: Option<WorkloadName>,
    /// Faults to inject: a list such as kill,partition, or all, or none. `help` lists them
    #[arg(long, default_value = "none")]
    pub nemesis: String,
    /// Number of nodes to start [default: 5]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=15))]
    pub(crate) nodes: Option<u16>,
    /// Duration of the workload and the faults, in seconds
    #[arg(long, default_value_t = 60, value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(5..=86_400))]
    pub(crate) time: u64,
    /// The system under test. Started by the test: `processes`, `sim` or `etcd`. Already running:
    /// `cluster`, `iscsi://HOST/TARGET/LUN`, `nvme://HOST/SUBSYSTEM-NQN[/NSID]`,
    /// `nbd://HOST/EXPORT`, `nfs://HOST/EXPORT`, `s3://BUCKET` or
    /// `https://HOST/BUCKET`
    #[arg(long, default_value = "processes", value_parser = TargetName::parse)]
    pub(crate) target: TargetName,
    #[command(flatten)]
    pub(crate) remote: RemoteOptions,
    /// How links are cut; auto uses network namespaces where they are available and sufficient
    /// [default: auto]
    #[arg(long, value_enum)]
    pub(crate) network: Option<NetworkName>,
    /// The seed from which the test is generated [default: random]
    #[arg(long)]
    pub(crate) seed: Option<u64>,
    /// Operations per second, over all clients
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(crate) rate: u32,
    /// Number of concurrent clients
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=256))]
    pub(crate) concurrency: u32,
    /// Operations per million during which the client crashes
    #[arg(long, default_value_t = 5000, value_parser = clap::value_parser!(u32).range(..=1_000_000))]
    pub(crate) client_crash_ppm: u32,
    /// Time-out after which an operation's outcome counts as unknown
    #[arg(long, default_value_t = 13_000, value_name = "MS", value_parser = clap::value_parser!(u64).range(1..=600_000))]
    pub(crate) timeout_ms: u64,
    /// How unevenly keys and blocks are chosen, 0 to 95 [default: 30]
    #[arg(long, value_parser = clap::value_parser!(u32).range(..=95))]
    pub(crate) skew: Option<u32>,
    /// Number of keys or names in the workloads cas-register, disk-lifecycle, s3 and share
    /// [default: 5]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub(crate) keys: Option<u32>,
    /// Number of rarely used blocks, in addition to the few contended ones [default: 7]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..=100_000))]
    pub(crate) blocks: Option<u64>,
    /// Percentage of operations on blocks or keys that are reads [default: 50]
    #[arg(long, value_name = "PERCENT", value_parser = clap::value_parser!(u32).range(..=100))]
    pub(crate) reads: Option<u32>,
    /// Percentage of single-node faults that target the node that clients use
    #[arg(long, default_value_t = 0, value_name = "PERCENT", value_parser = clap::value_parser!(u32).range(..=100))]
    pub(crate) aim: u32,
    /// One client in COUNT stays on a portal of its own and waits there for the disk; 0 for none
    #[arg(long, default_value_t = 0, value_name = "COUNT")]
    pub(crate) stray_one_in: u64,
    /// The clients of --stray-one-in only read, as a backup does
    #[arg(long, requires = "stray_one_in")]
    pub(crate) strays_read: bool,
    /// Minimum duration of a cut link; it may last up to six seconds longer
    #[arg(long, default_value_t = LEAST_CUT_MS / 1000, value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(1..=600))]
    pub(crate) cuts: u64,
    /// Clients alternate between working and idling for this long; 0 for no idling
    #[arg(long, default_value_t = 0, value_name = "MS", value_parser = clap::value_parser!(u64).range(..=10_000))]
    pub(crate) bursts: u64,
    /// Delay each sync by up to this long, and each write by up to half of it; 0 for no delay
    #[arg(long, default_value_t = 0, value_name = "MS", value_parser = clap::value_parser!(u64).range(..=1_000))]
    pub(crate) slow_disks: u64,
    /// Use small stores and run background work every few seconds, so that it happens within a test
    #[arg(long)]
    pub(crate) small_stores: bool,
    /// Time for reading the unused blocks of a disk, to find misdirected writes; 0 for none. A device
    /// that the test did not create is read before and after the test [default: 10]
    #[arg(long, value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(..=86_400))]
    pub(crate) scan: Option<u64>,
    /// Block size in bytes: 512, 4096 or 65536 [default: random]
    #[arg(long)]
    pub(crate) block_size: Option<u32>,
    /// Give the disks, the bucket or the share these data services, separated by commas. A plan
    /// does not record them
    #[arg(long, value_enum, value_name = "LIST", value_delimiter = ',')]
    pub(crate) services: Vec<ServiceName>,
    /// Run this plan.json instead of generating a plan; --seed varies the clients' operations
    #[arg(long, value_name = "FILE", conflicts_with_all = DRAWN_BY)]
    pub(crate) plan: Option<PathBuf>,
    /// Replay the operations and the timed faults of the run in this directory, usually with
    /// --target sim
    #[arg(long, value_name = "DIR", conflicts_with = "plan", conflicts_with_all = DRAWN_BY)]
    pub(crate) replay: Option<PathBuf>,
    /// With --replay: try up to this many seeds, and stop at the first invalid run
    #[arg(long, default_value_t = 1, value_name = "COUNT", requires = "replay")]
    pub(crate) tries: u64,
    /// The directory in which runs are stored
    #[arg(long, default_value = "store", value_name = "DIR")]
    pub(crate) store: PathBuf,
    /// Keep the nodes' data even when the verdict is valid
    #[arg(long)]
    pub(crate) keep_data: bool,
    /// The program to test [default: this one; for sim, the hedgerow-sim beside it]
    #[arg(long, value_name = "FILE")]
    pub(crate) program: Option<PathBuf>,
    /// etcd: read without asking a majority, which is not linearizable
    #[arg(long)]
    pub(crate) serializable_reads: bool,
    /// Enable this mutant in the nodes, to check that the test finds it (needs a build with the
    /// feature `mutants`)
    #[arg(long, value_name = "NAME")]
    pub(crate) mutant: Option<String>,
    /// Write a JUnit XML report to this file, also if the test cannot be set up or is interrupted
    #[arg(long, value_name = "FILE")]
    pub(crate) junit: Option<PathBuf>,
    /// Print results.json
    #[arg(long)]
    pub json: bool,
}

impl Options {
    pub(crate) fn workload(&self) -> WorkloadName {
        self.workload.unwrap_or(match self.target {
            TargetName::Remote(Address::Bucket { .. }) => WorkloadName::S3,
            TargetName::Remote(Address::Export(_)) => WorkloadName::Share,
            _ => WorkloadName::Block,
        })
    }

    pub(crate) fn scan_time(&self) -> Duration {
        self.scan.map_or(SCAN_TIME_DEFAULT, Duration::from_secs)
    }

    pub(crate) fn services(&self) -> Services {
        let mut services = Services::default();
        services.deduplication = self.services.contains(&ServiceName::Deduplication);
        services.encryption = self.services.contains(&ServiceName::Encryption);
        services.client_cache = self.services.contains(&ServiceName::ClientCache);
        services
    }
}

#[derive(ValueEnum, Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ServiceName {
    Deduplication,
    Encryption,
    ClientCache,
}

#[derive(ValueEnum, Debug, Clone, Copy)]
pub(crate) enum WorkloadName {
    Block,
    CasRegister,
    DiskLifecycle,
    Snapshot,
    S3,
    Clones,
    Share,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum TargetName {
    /// Processes of this program
    Processes,
    /// A simulated cluster, in virtual time: the same plan gives the same run
    Sim,
    /// Processes of etcd, for the workload cas-register
    Etcd,
    /// Storage that already runs
    Remote(Address),
}

impl TargetName {
    fn parse(text: &str) -> Result<Self, &'static str> {
        let known = "there are processes, sim, etcd, cluster, and URLs of iscsi, nvme, nbd, nfs, s3 and http(s)";
        match text {
            "processes" => Ok(Self::Processes),
            "sim" => Ok(Self::Sim),
            "etcd" => Ok(Self::Etcd),
            other => Address::parse(other).ok_or(known)?.map(Self::Remote),
        }
    }
}

#[derive(ValueEnum, Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NetworkName {
    /// Namespaces for plans that do nothing to links but cut them, as root; else proxies
    Auto,
    /// A proxy before each node
    Proxy,
    /// Network namespaces and nftables, which drop packets
    Namespaces,
}
