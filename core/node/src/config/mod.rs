//! What a node is told before it starts. Reading it from a file is the binary's matter, and what is
//! allowed is said by `check.rs`.

pub(crate) mod background_knobs;
pub(crate) mod check;
pub(crate) mod flash;
pub(crate) mod knobs;
pub(crate) mod limits;
pub(crate) mod nfs;
pub(crate) mod nvme;
pub(crate) mod options;
pub(crate) mod pair;
pub(crate) mod route;
pub(crate) mod rpc_knobs;

use std::time::Duration;

use hedgerow_disk::StoreConfig;
use hedgerow_hblock::{FeedConfig, HBlockConfig};
use hedgerow_net::{RpcConfig, VersionRange};
use hedgerow_pages::drivers::DriverConfig;
use hedgerow_pages::raft::RaftTiming;
use hedgerow_protocol::{Location, Residence, Roles};
use hedgerow_proxy::ProxyConfig;

use crate::config::background_knobs::BackgroundKnobs;
use crate::config::limits::Limits;
use crate::config::rpc_knobs::RpcKnobs;

/// Most pools of a node.
pub const POOLS_MAX: usize = 64;

/// A storage pool.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PoolConfig {
    /// Its directory, relative to the node's root in the disk seam.
    pub directory: String,
    /// Kind of device.
    pub residence: Residence,
    /// Usable bytes.
    pub capacity_bytes: u64,
}

/// Which disks a gateway exports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Exports {
    /// Every disk of the cluster.
    All,
    /// These, by name.
    Names(Vec<String>),
}

/// The iSCSI portal of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IscsiConfig {
    /// Where it listens.
    pub listen: String,
    /// What it exports.
    pub exports: Exports,
    /// CHAP user and secret that initiators must prove, if any.
    pub chap: Option<(String, String)>,
    /// The `host:port` that SendTargets and URLs name, if not the one it listens at (NAT).
    pub advertise: Option<String>,
}

/// The NBD server of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NbdConfig {
    /// Where it listens.
    pub listen: String,
    /// What it exports.
    pub exports: Exports,
    /// The `host:port` that URLs name, if not the one it listens at (NAT).
    pub advertise: Option<String>,
}

impl NbdConfig {
    /// The port that IANA assigns to NBD.
    pub const DEFAULT_PORT: u16 = 10809;
}

/// Periods of the Raft groups.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GroupTiming {
    /// A leader's heartbeat.
    pub heartbeat: Duration,
    /// A follower begins an election between this and twice this after the last heartbeat.
    pub election: Duration,
}

impl Default for GroupTiming {
    fn default() -> Self {
        Self {
            // An idle group costs little else than its heartbeats; an election waits for three
            // intervals, of which rounded ticks take up part: two may be lost.
            heartbeat: Duration::from_millis(400),
            election: Duration::from_millis(1200),
        }
    }
}

/// How large the files of a blank pool are made.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[expect(clippy::large_enum_variant, reason = "a node has one of these")]
pub enum StoreScale {
    /// A server's disk: a journal of 1 GiB.
    #[default]
    Server,
    /// Several nodes beside other work: a journal of 192 MiB, little memory.
    Workstation,
    /// Tests of a minute with every size of request: a journal of 48 MiB, chores as in the simulator.
    Trial,
    /// The simulator: a few MiB, so that segments are freed and reused within a minute.
    Simulation,
    /// The simulator, with some figures at their extremes.
    Extreme(Extremes),
}

/// What the simulator drives to extremes; everything else is as of [`StoreScale::Simulation`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Extremes {
    /// Segments of the journal.
    pub journal_segments: u64,
    /// Bytes of records that the journal keeps in memory.
    pub journal_memory_bytes: usize,
    /// Entries after which a Raft replica makes a snapshot.
    pub snapshot_entries: u64,
    /// Entries kept behind a snapshot.
    pub kept_entries: u64,
    /// States of no more bytes have every row in memory.
    pub state_rows_bytes: usize,
    /// Most replicas of a group: 3 or 5.
    pub group_replicas: usize,
    /// Pause between two rounds of a leader's duty.
    pub round: Duration,
    /// A node that did not answer for so long is down.
    pub down_after: Duration,
    /// How long an attach or detach is tried.
    pub attach_limit: Duration,
    /// How long one renewal is tried.
    pub renew_limit: Duration,
    /// From the end of one sweep over names to the next.
    pub sweep_interval: Duration,
    /// Most changes of a feed in one pull.
    pub feed_page: u32,
    /// What bounds its work.
    pub limits: Limits,
    /// What bounds the traffic with others.
    pub traffic: RpcKnobs,
    /// How eagerly it does what no client waits for.
    pub paces: BackgroundKnobs,
}

impl NodeConfig {
    /// The store of the first pool; if it exists, its journal has segments of `segment_bytes`. A
    /// node that is only a proxy journals neither Raft logs nor blobs, so it gets the smaller
    /// journal of a data pool. The pool keeps that journal if the node gains a role.
    pub(crate) fn first_store(
        &self,
        capacity_bytes: u64,
        segment_bytes: Option<u64>,
    ) -> StoreConfig {
        let full = self.scale.store();
        let is_small = match segment_bytes {
            Some(bytes) => bytes < full.journal.segment_bytes,
            None => self.roles == Roles::PROXY,
        };
        match is_small {
            true => self.scale.data_store(capacity_bytes, segment_bytes),
            false => full,
        }
    }
}

impl StoreScale {
    /// As [`StoreScale::store`], for a pool other than the first. A new one gets a journal of at most a
    /// sixteenth of its capacity, down to 64 MiB; one that exists has segments of `segment_bytes`.
    pub(crate) fn data_store(self, capacity_bytes: u64, segment_bytes: Option<u64>) -> StoreConfig {
        /// Half a segment holds the largest blob.
        const SEGMENT_BYTES_MIN: u64 = 4 << 20;
        let mut config = self.store();
        if matches!(self, Self::Server) {
            let journal = &mut config.journal;
            let share = (capacity_bytes / 16 / journal.segments).max(SEGMENT_BYTES_MIN);
            let bytes = segment_bytes.unwrap_or(journal.segment_bytes.min(1 << share.ilog2()));
            journal.segment_bytes = bytes;
            let queue_bytes = usize::try_from(2 * bytes).unwrap_or(usize::MAX);
            journal.queue_bytes = journal.queue_bytes.min(queue_bytes);
            config.flush_bytes = config.flush_bytes.min(3 * bytes);
        }
        config
    }

    /// The store's configuration at this scale.
    #[must_use]
    pub fn store(self) -> StoreConfig {
        let mut config = StoreConfig::default();
        match self {
            Self::Server => {}
            Self::Workstation => {
                config.journal.segment_bytes = 16 << 20;
                config.journal.segments = 12;
                config.journal.reserve_segments = 3;
                config.journal.queue_bytes = 16 << 20;
                config.journal.memory_bytes = 16 << 20;
                config.flush_bytes = 32 << 20;
            }
            Self::Trial => {
                // Half a segment holds the largest blob.
                config.journal.segment_bytes = 4 << 20;
                config.journal.segments = 12;
                config.journal.reserve_segments = 3;
                config.journal.queue_bytes = 8 << 20;
                config.journal.memory_bytes = 4 << 20;
                config.flush_bytes = 4 << 20;
            }
            Self::Simulation => {
                config = StoreConfig::small();
                config.journal.segment_bytes = 512 << 10;
                config.journal.segments = 12;
                config.journal.batch_bytes = 64 << 10;
                config.journal.queue_bytes = 1 << 20;
                config.journal.memory_bytes = 512 << 10;
            }
            Self::Extreme(extremes) => {
                config = Self::Simulation.store();
                config.journal.segments = extremes.journal_segments;
                config.journal.memory_bytes = extremes.journal_memory_bytes;
                extremes.limits.store(&mut config);
                extremes.paces.store(&mut config);
            }
        }
        config
    }
}

impl StoreScale {
    /// The data service's configuration at this scale.
    #[must_use]
    pub fn hblock(self) -> HBlockConfig {
        let config = HBlockConfig::default();
        match self {
            Self::Server | Self::Workstation => config,
            // A sweep comes round while a node that stores its part stands still.
            Self::Trial => HBlockConfig {
                sweep_interval: Duration::from_secs(2),
                ..Self::Simulation.hblock()
            },
            // Within a run of a minute every sweep and scrub comes round several times.
            Self::Simulation => HBlockConfig {
                sweep_interval: Duration::from_secs(7),
                scrub_delay: Duration::from_secs(5),
                scrub_interval: Duration::from_secs(11),
                // A simulated node has no CPU that would limit a rebuild.
                fetches: 4,
                fetch_bytes_per_second: 64 << 20,
                ..config
            },
            Self::Extreme(extremes) => {
                let config = extremes.traffic.hblock(Self::Simulation.hblock());
                let config = extremes.paces.hblock(config);
                HBlockConfig {
                    sweep_interval: extremes.sweep_interval,
                    feed: FeedConfig {
                        page: extremes.feed_page,
                        ..config.feed
                    },
                    ..extremes.limits.hblock(config)
                }
            }
        }
    }

    /// The configuration of RPC, for a node that speaks these versions.
    #[must_use]
    pub fn rpc(self, versions: VersionRange) -> RpcConfig {
        match self {
            Self::Extreme(extremes) => extremes.traffic.rpc(versions),
            _ => RpcConfig {
                versions,
                ..RpcConfig::default()
            },
        }
    }

    /// The room that Pages holds in advance, so that deletions can be committed on a full drive.
    #[must_use]
    pub fn state_reserve_bytes(self) -> u64 {
        match self {
            Self::Server => 48 << 20,
            Self::Workstation => 12 << 20,
            Self::Trial | Self::Simulation => 768 << 10,
            Self::Extreme(extremes) => extremes.limits.state_reserve_bytes,
        }
    }

    /// The Raft groups' configuration at this scale.
    #[must_use]
    pub fn raft(self, timing: GroupTiming) -> RaftTiming {
        let config = RaftTiming {
            heartbeat: timing.heartbeat,
            election_min: timing.election,
            election_max: timing.election * 2,
            ..RaftTiming::default()
        };
        match self {
            Self::Server | Self::Workstation => config,
            Self::Trial | Self::Simulation => RaftTiming {
                state_cache_bytes: Limits::USUAL.state_cache_bytes,
                snapshot_entries: 64,
                kept_entries: 16,
                ..config
            },
            Self::Extreme(extremes) => RaftTiming {
                snapshot_entries: extremes.snapshot_entries,
                kept_entries: extremes.kept_entries,
                state_rows_bytes: extremes.state_rows_bytes,
                ..extremes.limits.raft(extremes.paces.raft(config))
            },
        }
    }

    /// The configuration of the duties of leaders, for a cluster of so many shards.
    #[must_use]
    pub fn drivers(self, shards: usize) -> DriverConfig {
        let config = DriverConfig {
            shards,
            ..DriverConfig::default()
        };
        match self {
            Self::Extreme(extremes) => DriverConfig {
                replicas: extremes.group_replicas,
                round: extremes.round,
                down_after: extremes.down_after,
                ..config
            },
            _ => config,
        }
    }

    /// The proxy's configuration.
    #[must_use]
    pub fn proxy(self) -> ProxyConfig {
        match self {
            Self::Extreme(extremes) => ProxyConfig {
                attach_limit: extremes.attach_limit,
                renew_limit: extremes.renew_limit,
            },
            _ => ProxyConfig::default(),
        }
    }
}

/// A node's configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeConfig {
    /// Its name, for people.
    pub name: String,
    /// Where its RPC server listens.
    pub listen: String,
    /// Where others reach it; what `seeds` of other nodes must say.
    pub advertise: String,
    /// The first nodes of the cluster, in the same order on each of them.
    pub seeds: Vec<String>,
    /// What it does.
    pub roles: Roles,
    /// Where it stands.
    pub location: Location,
    /// Its pools; the first is the system pool.
    pub pools: Vec<PoolConfig>,
    /// Its iSCSI portal, if it has one.
    pub iscsi: Option<IscsiConfig>,
    /// Its NBD server, if it has one.
    pub nbd: Option<NbdConfig>,
    /// How many shard groups a new cluster gets: a power of two.
    pub shards: u32,
    /// Periods of the Raft groups.
    pub timing: GroupTiming,
    /// How large the stores' files are made when a pool is blank.
    pub scale: StoreScale,
    /// The protocol versions that it speaks: all that this build knows, but in tests of upgrades, where
    /// a node that speaks fewer stands for an earlier release.
    pub versions: VersionRange,
}
