//! The classes of faults that are drawn apart from the mix, each from a stream of its own: for certain
//! where they are asked for, and in some seeds otherwise.
//!
//! Invariant: a class that is not drawn leaves the rest of a plan as it is.

use hedgerow_env::Random;

macro_rules! classes {
    ($($(#[doc = $doc:literal])+ $variant:ident = $name:literal,)*) => {
        /// A class of faults that is drawn apart from the mix. `--with NAME` gives a seed some of it for
        /// certain.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Class {
            $($(#[doc = $doc])+ $variant,)*
        }

        impl Class {
            /// Every class.
            pub const ALL: &'static [Self] = &[$(Self::$variant,)*];

            /// How the command line calls it.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }

            /// What it does, in a sentence.
            #[must_use]
            pub const fn description(self) -> &'static str {
                match self {
                    $(Self::$variant => concat!($($doc),+).trim_ascii(),)*
                }
            }
        }
    };
}

classes! {
    /// Bits of the journal rot.
    RottenJournal = "rotten-journal",
    /// Bits of the state of Pages rot.
    RottenPages = "rotten-pages",
    /// A bit of the superblock rots.
    RottenSuperblock = "rotten-superblock",
    /// Writes to the journal get lost or land elsewhere, reads of it are stale.
    LostJournal = "lost-journal",
    /// Writes to the state of Pages get lost or land elsewhere, reads of it are stale.
    LostPages = "lost-pages",
    /// The state of Pages comes back as it was a while before.
    OldState = "old-state",
    /// Writes of the superblock get lost.
    LostSuperblock = "lost-superblock",
    /// Writes land in other files of the disk.
    MisplacedWrites = "misplaced-writes",
    /// A sync fails, later ones lie.
    LyingSyncs = "lying-syncs",
    /// The disk is gone for a while.
    LostDisk = "lost-disk",
    /// The node comes back with an empty disk.
    WipedDisk = "wiped-disk",
    /// The node comes back with an image of its disk that is older than what peers know of it.
    OldImage = "old-image",
    /// Two nodes come back with each other's disk.
    SwappedDisks = "swapped-disks",
    /// Copies of blobs rot on any number of nodes, never the last whole one.
    ScatteredRot = "scattered-rot",
    /// Some nodes have not every role.
    Specialists = "specialists",
    /// Operators are at work.
    Operators = "operators",
    /// Faults wait for phases.
    Phases = "phases",
    /// The cluster has an unusual shape.
    Shapes = "shapes",
    /// Figures of the nodes are at their extremes.
    Extremes = "extremes",
    /// Sweeps, scrubs, feeds and resending are at their most eager or their slowest.
    BackgroundKnobs = "paces",
    /// A process dies again and again, shortly after each of its starts.
    CrashLoops = "crash-loops",
    /// Blank nodes join the cluster while it is used.
    Additions = "additions",
    /// Nodes have several disks, which fail apart.
    SeveralDisks = "several-disks",
    /// Racks and data centres lose power or are cut off, and what connects them is slow.
    Places = "places",
    /// Connections of initiators are slow, stall, are cut or reset.
    ClientLinks = "client-links",
    /// Some nodes stay away when the faults end.
    Outage = "outage",
    /// In the midst of the faults everything stays as it is for a while.
    Lulls = "lulls",
    /// More nodes lose their disks than is survivable.
    Beyond = "beyond",
    /// Nodes begin as release 1.0.0, and are restarted as the newest one.
    RollingUpgrade = "rolling-upgrade",
    /// The cluster forms at a preview's feature level, and its nodes migrate it under faults.
    Migration = "migration",
    /// Clients also read and write up to 2 MiB at a time, partly incompressible.
    LargeIo = "large-io",
    /// Every other initiator speaks NBD.
    Nbd = "nbd",
    /// A disk, node, rack or data centre is lost for good and repaired, and then another.
    PermanentLoss = "permanent-loss",
    /// An operator shortens `rebuild-after`, and may limit background work or have shards split early.
    Settings = "settings",
    /// An operator changes the disk's policy under load.
    PolicyChanges = "policy-changes",
    /// A node is rebooted under maintenance.
    Maintenance = "maintenance",
    /// Tenants use their quotas, tokens are revoked, and the disk gets masks and QoS limits.
    Management = "management",
    /// Disks are snapshotted, cloned, flattened, reverted and deleted under load.
    Snapshots = "snapshots",
    /// Objects are written, read, listed and deleted in buckets that are snapshotted and cloned.
    Objects = "objects",
    /// The same, and most of the objects have server-side encryption.
    EncryptedObjects = "encrypted-objects",
    /// Buckets post events to receivers that fail. Other workloads are left out unless asked for.
    Events = "events",
    /// Disks deduplicate and their clients write duplicates; some also encrypt or cache.
    Services = "services",
    /// HDD pools have their journals and read caches on flash, and containers move between tiers by use.
    Tiers = "tiers",
    /// NFS clients keep files in shares that move between nodes, and are snapshotted and cloned.
    Files = "files",
    /// Hosts share a clustered disk through every portal, with COMPARE AND WRITE and reservations.
    Clustered = "clustered",
    /// Two proxies are an active/passive pair, which is paused and failed over under such hosts.
    Pair = "pair",
    /// Multipath hosts use NVMe/TCP, and resend writes whose first attempts arrive late.
    Nvme = "nvme",
    /// An import's node is cut off or paused with many fills, and returns when the import has ended.
    Imports = "imports",
    /// Page sizes, batch limits and cache budgets are tiny.
    SmallLimits = "small-limits",
    /// Many clients write at once, and crashes wait for staged recovery, pins, prunes and reverts.
    Bursts = "bursts",
    /// Small pools are 60 to 95 % live and are overwritten several times, with snapshots that rotate.
    Aged = "aged",
    /// A running node's drive dies, is swapped or leaves, or its links drop large packets; then health is relied on.
    Incidents = "incidents",
    /// Nodes are destroyed for good, and an operator accepts the loss or runs `recover`.
    Recover = "recover",
    /// Small writes go through tiny write logs, as they do in five seeds of six unasked.
    WriteLog = "write-log",
    /// An operator turns erasure coding on and off and changes its scheme, on disks, buckets and shares.
    Erasure = "erasure",
    /// Two clusters mirror disks, a share and a bucket, and fail over.
    Mirror = "mirror",
    /// Hosts give up hundreds of writes, and successors use other nodes. Most other workloads are left out unless asked for.
    LateWrites = "late-writes",
    /// Drives rot beneath their page caches, an operator scrubs, and nodes are lost. It takes the place of the usual workloads.
    Rot = "rot",
    /// Disks, shares and buckets are deleted, undeleted and purged, and expire from the trash.
    Trash = "trash",
    /// A cluster that is over 80 % full loses a node, drains one or needs more copies. It takes the place of the usual workloads.
    FullRebuild = "full-rebuild",
}

impl Class {
    /// The class of that name.
    #[must_use]
    pub fn find(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|class| class.name() == name)
    }

    /// Whether a plan has it: in one seed of `one_of`, or because it is wanted.
    pub(crate) fn is_due(self, random: &mut Random, one_of: u64, wanted: &[Self]) -> bool {
        let drawn = random.chance(1, one_of);
        let excludes_incidents = matches!(
            self,
            Self::RollingUpgrade | Self::Specialists | Self::Tiers | Self::ScatteredRot
        );
        let needs_newest_release = wanted.contains(&Self::Trash);
        let yields = (excludes_incidents && wanted.contains(&Self::Incidents))
            || (self == Self::RollingUpgrade && needs_newest_release)
            || (self.yields_to_events() && wanted.contains(&Self::Events))
            || (self.yields_to_late_writes() && wanted.contains(&Self::LateWrites));
        (drawn && !yields) || wanted.contains(&self)
    }

    /// Whether it excludes events, or spends a run's time on something else than buckets.
    fn yields_to_events(self) -> bool {
        matches!(
            self,
            Self::RollingUpgrade
                | Self::Beyond
                | Self::Incidents
                | Self::LargeIo
                | Self::Management
                | Self::Files
                | Self::Clustered
                | Self::Pair
                | Self::Nvme
                | Self::Imports
                | Self::Bursts
                | Self::Tiers
                | Self::Trash
        )
    }

    /// Whether it excludes the trials of late writes, or is a long workload before them.
    fn yields_to_late_writes(self) -> bool {
        self.yields_to_events()
            || matches!(
                self,
                Self::Aged
                    | Self::Objects
                    | Self::EncryptedObjects
                    | Self::Snapshots
                    | Self::Erasure
            )
    }

    /// Whether it damages a disk below its blobs.
    #[must_use]
    pub fn is_damage(self) -> bool {
        matches!(
            self,
            Self::RottenJournal
                | Self::RottenPages
                | Self::RottenSuperblock
                | Self::LostJournal
                | Self::LostPages
                | Self::OldState
                | Self::LostSuperblock
                | Self::MisplacedWrites
                | Self::LyingSyncs
                | Self::LostDisk
                | Self::WipedDisk
                | Self::OldImage
                | Self::SwappedDisks
        )
    }
}
