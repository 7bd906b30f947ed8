//! [`Plan`]: what a seed stands for. Cluster, disk, workloads and faults are data, all fixed before
//! the run begins. The modules that describe the cluster and its disks also draw those parts.

pub(crate) mod actions;
mod aged;
mod classes;
pub(crate) mod contents;
pub(crate) mod disaster;
pub(crate) mod disaster_variety;
mod events;
mod features;
pub(crate) mod form;
pub(crate) mod full_rebuild;
pub(crate) mod ground;
mod incidents;
pub(crate) mod large_io;
pub(crate) mod last_disk;
pub(crate) mod layout;
pub(crate) mod locations;
mod losses;
pub(crate) mod mirror;
pub(crate) mod operations;
pub(crate) mod outage;
mod release;
pub(crate) mod residences;
pub(crate) mod rot;
mod script;
pub(crate) mod services;
pub(crate) mod shape;
pub(crate) mod small_limits;
pub(crate) mod specialists;
pub(crate) mod streams;
pub(crate) mod survival;
pub(crate) mod tiers;
pub(crate) mod tuning;

pub use actions::{
    HALVES_MAX, OTHER_DISKS_MAX, OperatorAction, OperatorOp, PolicyEdit, SettingsEdit,
};
pub use aged::Aged;
pub use classes::Class;
pub use disaster::Disaster;
pub use events::{Abandonment, Addition, MixUp, Move, Restoration, Split};
pub use features::FeatureCounts;
pub use full_rebuild::FullRebuild;
pub use incidents::{Incident, Incidents};
pub use last_disk::LastDisk;
pub use layout::{Layout, Place};
pub use losses::{Loss, Repair, Scope};
pub use mirror::Mirroring;
pub use operations::{ClientId, ClientOperation, Op};
pub use outage::{Absence, Outage};
pub use release::Release;
pub use residences::Flash;
pub use rot::Rotting;
pub use script::{SERVICE_SUCCESSES, Script};
pub use shape::Tunables;
pub use small_limits::Knobs;
pub use specialists::{Lack, Specialist};
pub use tiers::{Journals, Tiers};

use std::num::NonZeroU64;
use std::time::Duration;

use hedgerow_env::{Scheme, Tuning};
use hedgerow_protocol::Policy;
use serde::{Deserialize, Serialize};

use self::ground::Ground;
use crate::world::{DiskIndex, LatencyMatrix, NodeIndex, TimedFault};

/// The name of the first disk.
pub(crate) const DISK: &str = "d0";

/// Bytes of a small operation at most.
const OPERATION_BYTES: u64 = 65_536;
/// Blocks of a small operation at most.
const OPERATION_BLOCKS: u64 = 5;

/// A run's plan. Written to and read from a tape, it needs no seed to be drawn from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// The seed: of the world's own chances.
    pub seed: u64,
    /// How many nodes.
    pub nodes: u16,
    /// How many racks they stand in.
    pub racks: u16,
    /// How many data centres.
    pub data_centres: u16,
    /// Where each node stands. `None`: nodes take turns over the racks, and racks over the data centres.
    #[serde(default)]
    pub layout: Option<Layout>,
    /// Storage pools of each node, each on a disk of its own.
    #[serde(default = "one")]
    pub pools: u16,
    /// How many shards.
    pub shards: u32,
    /// The disk's policy.
    pub policy: Policy,
    /// Containers of the disk, each of [`Plan::container_bytes`].
    pub containers: u32,
    /// Bytes of a container.
    pub container_bytes: u64,
    /// Blocks that clients use, spread over the containers.
    pub hot_blocks: u64,
    /// Client tasks of the node that holds the disk.
    pub clients: u32,
    /// Initiators on a machine of their own, which use the portal of the node that holds the disk.
    #[serde(default)]
    pub initiators: u32,
    /// Pause between a client's operations, at most.
    pub pause: Duration,
    /// Of so many writes one is cancelled, where the plan says; else a number is drawn.
    #[serde(default)]
    pub one_cancels_of: Option<NonZeroU64>,
    /// Whoever attaches or releases the first disk waits so long for the answer; as long as it takes where
    /// none is given.
    #[serde(default)]
    pub patience: Option<Duration>,
    /// How long faults strike.
    pub safety: Duration,
    /// Where the disk moves when; it begins at node 0, where it also is once the faults have ended.
    pub moves: Vec<Move>,
    /// Clock drift of each node, in parts per million; none where the list has ended.
    pub drift_ppm: Vec<i32>,
    /// What every node runs as until an operator has it run as another release.
    #[serde(default)]
    pub release: Release,
    /// The cluster forms at this feature level, below 24, and is migrated before it is used.
    #[serde(default)]
    pub formed_at_level: Option<u16>,
    /// Figures of the nodes at their extremes.
    #[serde(default)]
    pub tunables: Option<Tunables>,
    /// What strikes while the cluster forms, counted from the beginning of the run.
    #[serde(default)]
    pub formation: Vec<TimedFault>,
    /// What strikes when, counted from the beginning of the safety phase.
    pub faults: Vec<TimedFault>,
    /// Whether a fault that never strikes fails the run. Seeds draw many such faults, and a person means each one.
    #[serde(default)]
    pub must_strike: bool,
    /// A longer stall of the clients fails the run, whatever has struck. Clients then take no rests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stall_max: Option<Duration>,
    /// Whether workloads draw from their full ranges while they run. A tape without it keeps the narrower
    /// draws that it was recorded with.
    #[serde(default)]
    pub wide_draws: bool,
    /// What operators do, counted from the beginning of the safety phase.
    #[serde(default)]
    pub operators: Vec<OperatorAction>,
    /// A writer that never returns, once the faults have ended.
    #[serde(default)]
    pub abandonment: Option<Abandonment>,
    /// A store that is rolled back in the end.
    #[serde(default)]
    pub restoration: Option<Restoration>,
    /// Nodes that stay away when the faults end.
    #[serde(default)]
    pub outage: Option<Outage>,
    /// Disks that somebody puts into the wrong machines.
    #[serde(default)]
    pub mix_up: Option<MixUp>,
    /// How far apart places are, where it is not as usual.
    #[serde(default)]
    pub latency: Option<LatencyMatrix>,
    /// Shards that an operator has split.
    #[serde(default)]
    pub splits: Vec<Split>,
    /// Which of the nodes are not there from the beginning.
    #[serde(default)]
    pub additions: Vec<Addition>,
    /// Whether each store is compared with its shards in the moment in which it opens.
    #[serde(default)]
    pub watches_openings: bool,
    /// Which storage pools are flash.
    #[serde(default)]
    pub flash: Flash,
    /// What pools keep on flash, and whether containers move by use.
    #[serde(default)]
    pub tiers: Tiers,
    /// Nodes that have not every role.
    #[serde(default)]
    pub specialists: Vec<Specialist>,
    /// The client of each disk that operators make does so many operations; else as many as it has time for.
    #[serde(default)]
    pub other_operations: Option<u16>,
    /// A disk that is made when all is quiet.
    #[serde(default)]
    pub last_disk: Option<LastDisk>,
    /// Whether some operations are up to 2 MiB long, and some contents incompressible.
    #[serde(default)]
    pub large_io: bool,
    /// Whether nodes serve NBD, and the initiators with even numbers speak it.
    #[serde(default)]
    pub nbd: bool,
    /// What is lost for good, each once the cluster has healed from the one before.
    #[serde(default)]
    pub losses: Vec<Loss>,
    /// Whether tenants and an administrator work beside the clients.
    #[serde(default)]
    pub management: bool,
    /// Whether operators take snapshots and make clones beside the clients.
    #[serde(default)]
    pub snapshots: bool,
    /// Whether other clients keep objects in buckets.
    #[serde(default)]
    pub objects: bool,
    /// Whether those clients have most of their objects encrypted.
    #[serde(default)]
    pub encrypted_objects: bool,
    /// Whether a further bucket is imported, and a version in it restored.
    #[serde(default)]
    pub imported_objects: bool,
    /// Whether those buckets post events to receivers that fail.
    #[serde(default)]
    pub events: bool,
    /// Whether imports lose their nodes in the healed cluster.
    #[serde(default)]
    pub imports: bool,
    /// Whether NFS clients keep files in shares.
    #[serde(default)]
    pub files: bool,
    /// Whether hosts share a clustered disk.
    #[serde(default)]
    pub clustered: bool,
    /// Whether the second and third node are an active/passive pair, which hosts use.
    #[serde(default)]
    pub pair: bool,
    /// Whether that pair moves a route through a cloud's API, which fails and answers late.
    #[serde(default)]
    pub routed: bool,
    /// Whether nodes serve NVMe/TCP, and multipath hosts use one more disk through it.
    #[serde(default)]
    pub nvme: bool,
    /// Whether the run ends with the trials of late writes, for which nodes serve NBD and NVMe/TCP.
    #[serde(default)]
    pub late_writes: bool,
    /// Whether operators delete, undelete and purge, and other workloads leave disks in the trash.
    #[serde(default)]
    pub trash: bool,
    /// The nodes' optimisations. `None`: [`Tuning::PLAIN`].
    #[serde(default)]
    pub tuning: Option<Tuning>,
    /// Limits that are lower than on servers.
    #[serde(default)]
    pub knobs: Knobs,
    /// Whether clients begin their operations together, at multiples of [`Plan::pause`].
    #[serde(default)]
    pub bursts: bool,
    /// Pools are small, and one more disk fills them.
    #[serde(default)]
    pub aged: Option<Aged>,
    /// What befalls one node's drives and links in the end.
    #[serde(default)]
    pub incidents: Option<Incidents>,
    /// Nodes are destroyed. This takes the place of the usual workloads, faults and phases.
    #[serde(default)]
    pub disaster: Option<Disaster>,
    /// The schemes that an operator gives to disks, buckets and shares.
    #[serde(default)]
    pub erasure: Vec<Scheme>,
    /// The nodes are two clusters. This takes the place of the usual workloads, faults and phases.
    #[serde(default)]
    pub mirror: Option<Mirroring>,
    /// Drives rot beneath their page caches. This takes the place of the usual workloads, faults and phases.
    #[serde(default)]
    pub rot: Option<Rotting>,
    /// A full cluster needs more copies than fit. This takes the place of the usual workloads, faults and phases.
    #[serde(default)]
    pub full_rebuild: Option<FullRebuild>,
}

/// The fewest copies whose write quorum is that of `copies`.
pub(crate) fn fewest_with_quorum_of(copies: u8) -> u8 {
    (copies / 2 * 2).max(1)
}

pub(crate) fn nanoseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).expect("less than 584 years")
}

fn one() -> u16 {
    1
}

impl Plan {
    /// The least that a plan can hold: what a tape does not mention.
    #[must_use]
    pub fn plain() -> Self {
        Self {
            seed: 0,
            nodes: 1,
            racks: 1,
            data_centres: 1,
            layout: None,
            pools: 1,
            shards: 1,
            policy: Policy::default(),
            containers: 1,
            container_bytes: 1 << 20,
            hot_blocks: 1,
            clients: 1,
            initiators: 0,
            pause: Duration::from_millis(10),
            one_cancels_of: None,
            patience: None,
            safety: Duration::from_secs(1),
            moves: Vec::new(),
            drift_ppm: Vec::new(),
            release: Release::default(),
            formed_at_level: None,
            tunables: None,
            formation: Vec::new(),
            faults: Vec::new(),
            must_strike: false,
            stall_max: None,
            wide_draws: false,
            operators: Vec::new(),
            abandonment: None,
            restoration: None,
            outage: None,
            mix_up: None,
            latency: None,
            splits: Vec::new(),
            additions: Vec::new(),
            watches_openings: false,
            flash: Flash::Nowhere,
            tiers: Tiers::default(),
            specialists: Vec::new(),
            other_operations: None,
            last_disk: None,
            large_io: false,
            nbd: false,
            losses: Vec::new(),
            management: false,
            snapshots: false,
            objects: false,
            encrypted_objects: false,
            imported_objects: false,
            events: false,
            imports: false,
            files: false,
            clustered: false,
            pair: false,
            routed: false,
            nvme: false,
            late_writes: false,
            trash: false,
            tuning: None,
            knobs: Knobs::default(),
            bursts: false,
            aged: None,
            incidents: None,
            disaster: None,
            erasure: Vec::new(),
            mirror: None,
            rot: None,
            full_rebuild: None,
        }
    }

    /// Whether a node is there from the beginning.
    #[must_use]
    pub fn is_founder(&self, node: NodeIndex) -> bool {
        self.additions.iter().all(|addition| addition.node != node)
    }

    /// Whether it has no class that takes their place.
    pub(crate) fn has_usual_workloads(&self) -> bool {
        self.disaster.is_none()
            && self.mirror.is_none()
            && self.rot.is_none()
            && self.full_rebuild.is_none()
    }

    /// Whether there are buckets or shares.
    pub(crate) fn has_rows(&self) -> bool {
        self.objects || self.files
    }

    /// Whether hosts share a disk.
    pub(crate) fn has_hosts(&self) -> bool {
        self.clustered || self.pair
    }

    /// Whether disks, buckets or shares are snapshotted and cloned.
    pub(crate) fn has_clones(&self) -> bool {
        let of_disks = self.snapshots || self.nvme || self.trash || self.aged.is_some();
        of_disks || self.has_rows() || self.has_hosts()
    }

    /// Where its faults strike.
    pub(crate) fn ground(&self) -> Ground {
        Ground {
            nodes: self.nodes,
            racks: self.racks,
            data_centres: self.data_centres,
            safety: self.safety,
        }
    }

    /// The disks of each node.
    pub fn disks(&self) -> impl Iterator<Item = DiskIndex> + use<> {
        (0..self.pools).map(DiskIndex)
    }

    /// How many nodes are there from the beginning.
    #[must_use]
    pub fn founders(&self) -> u16 {
        let added = u16::try_from(self.additions.len()).unwrap_or(u16::MAX);
        self.nodes.saturating_sub(added)
    }

    /// Copies of the disk that has the fewest.
    #[must_use]
    pub fn fewest_copies(&self) -> u8 {
        let created = self.operators.iter().filter_map(OperatorAction::creates);
        let first = self.first_policies();
        let policies = created.map(|(_, policy)| policy).chain(&first);
        let copies = policies.map(|policy| policy.replication_factor);
        let workloads = self.has_clones().then(|| self.workload_copies()[0]);
        (copies.chain(workloads)).fold(self.policy.replication_factor, u8::min)
    }

    /// The fewest and the most copies of the disks, buckets and shares that workloads make. They
    /// have the first disk's write quorum, and so survive as much as it does.
    pub(crate) fn workload_copies(&self) -> [u8; 2] {
        let first = self.policy.replication_factor;
        [fewest_with_quorum_of(first), first.max(2)]
    }

    /// The clock drift of a node outside its faults, in parts per million.
    #[must_use]
    pub fn drift(&self, node: NodeIndex) -> i32 {
        self.drift_ppm
            .get(node.position())
            .copied()
            .unwrap_or_default()
    }

    /// The blocks in use lie in windows around the borders of neighbouring containers.
    fn windows(&self) -> u64 {
        u64::from(self.containers).saturating_sub(1).max(1)
    }

    /// Blocks of a window; the last one may be shorter.
    #[must_use]
    pub fn window_blocks(&self) -> u64 {
        self.hot_blocks.div_ceil(self.windows()).max(1)
    }

    /// How many blocks can be in use at most.
    #[must_use]
    pub fn room(&self) -> u64 {
        self.windows() * (self.container_bytes / u64::from(self.policy.block_size))
    }

    /// Blocks of one operation at most.
    #[must_use]
    pub fn most_blocks(&self) -> u64 {
        match self.large_io {
            true => large_io::OPERATION_BYTES_MAX / u64::from(self.policy.block_size),
            false => self.small_blocks(),
        }
    }

    /// Blocks of a small operation at most.
    pub(crate) fn small_blocks(&self) -> u64 {
        (OPERATION_BYTES / u64::from(self.policy.block_size)).clamp(1, OPERATION_BLOCKS)
    }

    /// Where a block in use begins, in bytes. Those of a window follow one another.
    #[must_use]
    pub fn offset(&self, block: u64) -> u64 {
        assert!(block < self.room(), "no two blocks share a place");
        let size = u64::from(self.policy.block_size);
        let (window, within) = (block / self.window_blocks(), block % self.window_blocks());
        let before_border = if self.containers > 1 {
            self.window_blocks() / 2 * size
        } else {
            self.container_bytes
        };
        (window + 1) * self.container_bytes - before_border + within * size
    }
}

#[cfg(test)]
mod tests {

    #[test]
    fn every_hot_block_has_a_place_of_its_own_on_the_disk() {
        for seed in 0..500 {
            let plan = crate::run::draw(seed);
            let mut end = 0;
            for block in 0..plan.hot_blocks {
                assert!(plan.offset(block) >= end, "seed {seed}, block {block}");
                end = plan.offset(block) + u64::from(plan.policy.block_size);
            }
            let disk_bytes = u64::from(plan.containers) * plan.container_bytes;
            assert!(end <= disk_bytes, "seed {seed}");
        }
    }
}
