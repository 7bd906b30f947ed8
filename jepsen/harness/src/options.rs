//! The command line of `hedgerow jepsen run`.

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use hedgerow_jepsen::run::LEAST_CUT_MS;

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
    /// What clients do
    #[arg(long, value_enum, default_value = "block")]
    pub(crate) workload: WorkloadName,
    /// What breaks: a list such as kill,partition; all; none. `help` tells them
    #[arg(long, default_value = "none")]
    pub nemesis: String,
    /// How many nodes
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..=15))]
    pub(crate) nodes: u16,
    /// How long clients act and faults strike, in seconds
    #[arg(long, default_value_t = 60, value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(5..=86_400))]
    pub(crate) time: u64,
    /// What is tested
    #[arg(long, value_enum, default_value = "processes")]
    pub(crate) target: TargetName,
    /// What cuts links: auto is namespaces where that can be and suffices [default: auto]
    #[arg(long, value_enum)]
    pub(crate) network: Option<NetworkName>,
    /// What the test is drawn from [default: a new one]
    #[arg(long)]
    pub(crate) seed: Option<u64>,
    /// Operations a second, of all clients together
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(crate) rate: u32,
    /// Clients that act at the same time
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=256))]
    pub(crate) concurrency: u32,
    /// Of a million operations, how many have their client crash in the middle
    #[arg(long, default_value_t = 5000, value_parser = clap::value_parser!(u32).range(..=1_000_000))]
    pub(crate) client_crash_ppm: u32,
    /// An operation that takes longer is of unknown outcome
    #[arg(long, default_value_t = 13_000, value_name = "MS", value_parser = clap::value_parser!(u64).range(1..=600_000))]
    pub(crate) timeout_ms: u64,
    /// How unevenly keys and blocks are chosen, 0 to 95 [default: 30]
    #[arg(long, value_parser = clap::value_parser!(u32).range(..=95))]
    pub(crate) skew: Option<u32>,
    /// Keys or names of the workloads cas-register and disk-lifecycle [default: 5]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub(crate) keys: Option<u32>,
    /// Blocks that are read and written without a hurry beside the few that all want [default: 7]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..=100_000))]
    pub(crate) blocks: Option<u64>,
    /// Of a hundred operations on blocks or keys, how many are reads [default: 50]
    #[arg(long, value_name = "PERCENT", value_parser = clap::value_parser!(u32).range(..=100))]
    pub(crate) reads: Option<u32>,
    /// Of the faults that are about one node, so many percent are about the one that clients use
    #[arg(long, default_value_t = 0, value_name = "PERCENT", value_parser = clap::value_parser!(u32).range(..=100))]
    pub(crate) aim: u32,
    /// One client in so many keeps to a portal of its own and waits there for the disk; 0: none
    #[arg(long, default_value_t = 0, value_name = "COUNT")]
    pub(crate) stray_one_in: u64,
    /// Those clients read and nothing else, as a backup does
    #[arg(long, requires = "stray_one_in")]
    pub(crate) strays_read: bool,
    /// Cut links stay cut for so many seconds at least, and for up to six more
    #[arg(long, default_value_t = LEAST_CUT_MS / 1000, value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(1..=600))]
    pub(crate) cuts: u64,
    /// Clients act for so long, then all rest for as long, in turns; 0: they never rest
    #[arg(long, default_value_t = 0, value_name = "MS", value_parser = clap::value_parser!(u64).range(..=10_000))]
    pub(crate) bursts: u64,
    /// Disks take so long to sync at most, and half as long to write; 0: as long as they take
    #[arg(long, default_value_t = 0, value_name = "MS", value_parser = clap::value_parser!(u64).range(..=1_000))]
    pub(crate) slow_disks: u64,
    /// Small stores, and chores every few seconds: what takes hours elsewhere happens in a test
    #[arg(long)]
    pub(crate) small_stores: bool,
    /// Bytes of a block: 512, 4096 or 65536 [default: drawn]
    #[arg(long)]
    pub(crate) block_size: Option<u32>,
    /// Run this plan (a plan.json) again instead of drawing one; --seed has its clients draw otherwise
    #[arg(long, value_name = "FILE", conflicts_with_all = DRAWN_BY)]
    pub(crate) plan: Option<PathBuf>,
    /// Do again what this run did (a folder of the store): its operations, and its faults from when
    /// until when they struck; mostly with --target sim
    #[arg(long, value_name = "DIR", conflicts_with = "plan", conflicts_with_all = DRAWN_BY)]
    pub(crate) replay: Option<PathBuf>,
    /// With --replay: other interleavings, one seed after the other, until a run is invalid
    #[arg(long, default_value_t = 1, value_name = "COUNT", requires = "replay")]
    pub(crate) tries: u64,
    /// Where runs are kept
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
    /// Plant this bug in the nodes: tests the test (builds with the feature `mutants`)
    #[arg(long, value_name = "NAME")]
    pub(crate) mutant: Option<String>,
    /// Answer with results.json
    #[arg(long)]
    pub json: bool,
}

#[derive(ValueEnum, Debug, Clone, Copy)]
pub(crate) enum WorkloadName {
    Block,
    CasRegister,
    DiskLifecycle,
}

#[derive(ValueEnum, Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TargetName {
    /// Processes of this program
    Processes,
    /// A simulated cluster, in virtual time: the same plan gives the same run
    Sim,
    /// Processes of etcd, for the workload cas-register
    Etcd,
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
