//! Recovery from a lost majority, and dumps of the metadata. Protocol version 16;
//! docs/protocol/recovery.md.

use bytes::Bytes;
use hedgerow_env::{BlobName, ClusterId, ContainerId, GroupId, NodeId, StoreId, WallTime};
use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{
    BlobHeader, DamagedBytes, Extensions, GrainSet, GroupMember, MemberId, NodeRecord, Settings,
};

/// The field of [`Settings`], without a value, that is set from a recovery until its finish.
pub const TAG_HELD: u16 = 170;

/// The field of a [`RecoveryReport`] that names the disks whose loss it cannot count: each name in
/// UTF-8, followed by a line feed.
pub const TAG_UNCOUNTED_LOSS: u16 = 430;

/// The key of the row in a bucket's first partition below whose value no address may be handed out:
/// 8 bytes, big-endian, never sealed.
pub const ADDRESS_FLOOR_KEY: &[u8] = b"f";

impl Settings {
    /// Whether a recovery has not been finished, so that nothing may be deleted.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.extensions.get(TAG_HELD).is_some()
    }

    /// Sets [`Settings::is_held`].
    pub fn set_held(&mut self, is_held: bool) {
        match is_held {
            true => self.extensions.set(TAG_HELD, Vec::new()),
            false => self.extensions.remove(TAG_HELD),
        }
    }
}

/// The last entry of a Raft log. Of two logs, the one with the greater position is the newer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LogPosition {
    /// The entry's term.
    pub term: u64,
    /// Its index.
    pub index: u64,
}

/// Rows of a group's state, in the order of their keys.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MetadataRows {
    /// Keys and values.
    pub rows: Vec<(Bytes, Bytes)>,
    /// Whether no row follows.
    pub is_last: bool,
}

// The root's rows hold secrets.
impl std::fmt::Debug for MetadataRows {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{} rows", self.rows.len())
    }
}

/// One page of a dump of a group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DumpPage {
    /// Whose it is.
    pub cluster: ClusterId,
    /// The group.
    pub group: GroupId,
    /// The last entry that the dump reflects.
    pub position: LogPosition,
    /// When the dump began.
    pub taken: WallTime,
    /// Counts from 0.
    pub number: u64,
    /// Its rows.
    pub rows: MetadataRows,
}

/// Names a page of a dump. Asking for page 0 under a new ticket begins one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DumpCursor {
    /// The group.
    pub group: GroupId,
    /// Drawn by the requester.
    pub ticket: u64,
    /// The page.
    pub number: u64,
}

/// What a survivor has of a group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SurvivingReplica {
    /// The group.
    pub group: GroupId,
    /// The replica.
    pub member: MemberId,
    /// The last entry that it could apply.
    pub position: LogPosition,
    /// Whether it has every entry that it ever acknowledged.
    pub is_intact: bool,
    /// Each set of voters from its state to the end of its log.
    pub voters: Vec<Vec<MemberId>>,
}

/// How far a node has come with a recovery.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RecoveryPhase {
    /// At the coordinator: the new groups are durable, and these survivors may not know yet.
    Announcing(Vec<NodeRecord>),
    /// The next normal start enters the new cluster.
    Applied,
    /// It is in the new cluster, and deletes nothing.
    Held,
}

/// A recovery that was applied and not finished, as a node's first superblock keeps it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoveryRecord {
    /// The new cluster.
    pub cluster: ClusterId,
    /// The only member of each new group.
    pub coordinator: GroupMember,
    /// The new groups.
    pub groups: Vec<GroupId>,
    /// The log index that their states reflect.
    pub index: u64,
    /// How far this node has come.
    pub phase: RecoveryPhase,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

/// What a node in recovery mode has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inventory {
    /// The node, with its open stores.
    pub record: NodeRecord,
    /// The directories of its pools that are not open.
    pub closed_pools: Vec<String>,
    /// Its replicas that can be read.
    pub replicas: Vec<SurvivingReplica>,
    /// The RPC addresses that it knows of.
    pub addresses: Vec<String>,
    /// The recovery that it has been told of, and has not entered.
    pub applied: Option<RecoveryRecord>,
}

/// A store's copy of a blob.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredCopy {
    /// The blob.
    pub name: BlobName,
    /// The grains that it has dropped, or is about to.
    pub dropped: GrainSet,
    /// Whether its header still says where its bytes belong.
    pub has_ranges: bool,
}

/// A store's fragment of a coded blob.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StoredFragment {
    /// The blob.
    pub name: BlobName,
    /// The position in the fragment's header.
    pub position: u8,
    /// The length of the fragment's payload.
    pub stored_bytes: u32,
}

impl StoredFragment {
    /// `None` unless `header` is that of a fragment, at a position of its scheme.
    #[must_use]
    pub fn of(header: &BlobHeader) -> Option<Self> {
        let scheme = header.name.container.scheme()?;
        Some(Self {
            name: header.name,
            position: header.position().filter(|it| *it < scheme.width())?,
            stored_bytes: header.payload_bytes().try_into().ok()?,
        })
    }
}

/// A request of one node to another.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RecoveryCall {
    /// What it has. This and the next five need recovery mode.
    Inventory,
    /// A page of a replica's rows, with its whole log applied.
    Rows {
        /// The group.
        group: GroupId,
        /// The first key.
        from: Vec<u8>,
    },
    /// A page of the containers of which a store has blobs; an empty one ends them.
    Containers {
        /// The store.
        store: StoreId,
        /// The last of the page before.
        after: Option<ContainerId>,
    },
    /// A page of a store's copies in one container.
    Copies {
        /// The store.
        store: StoreId,
        /// The last name of the page before; at first the container's, with writer and sequence 0.
        after: BlobName,
    },
    /// The headers of these blobs.
    Headers {
        /// The store.
        store: StoreId,
        /// The blobs.
        names: Vec<BlobName>,
    },
    /// Keep this record durably.
    Enter(RecoveryRecord),
    /// A page of a dump, from the group's leader. Not in recovery mode.
    Dump(DumpCursor),
    /// A page of the headers of a store's damaged copies, ascending; an empty one ends them. Needs
    /// recovery mode, and is answered [`RecoveryAnswer::Headers`].
    Damaged {
        /// The store.
        store: StoreId,
        /// The last name of the page before.
        after: Option<BlobName>,
    },
    /// The highest feature level that it has seen its cluster at. Needs recovery mode.
    Level,
}

/// The answer to a [`RecoveryCall`]; a failure is [`crate::NodeReply::Refused`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RecoveryAnswer {
    /// To `Inventory`; `None` from a node that is not in recovery mode.
    Inventory(Option<Box<Inventory>>),
    /// To `Rows`.
    Rows(MetadataRows),
    /// To `Containers`.
    Containers(Vec<ContainerId>),
    /// To `Copies`.
    Copies {
        /// Without those that are known to be damaged.
        copies: Vec<StoredCopy>,
        /// What the next page comes after, if there is one.
        next: Option<BlobName>,
    },
    /// To `Headers`.
    Headers(Vec<BlobHeader>),
    /// To `Enter`.
    Entered,
    /// To `Dump`; `None` while it is being made.
    Dump(Option<DumpPage>),
    /// To `Copies` in a companion. Since feature level 19.
    Fragments {
        /// Without those that are known to be damaged.
        fragments: Vec<StoredFragment>,
        /// What the next page comes after, if there is one.
        next: Option<BlobName>,
    },
    /// To `Level`; 0 if it has recorded none.
    Level(u16),
}

/// Plans or applies a recovery.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoveryRun {
    /// Drawn by the requester, who repeats the request until it has ended.
    pub nonce: u64,
    /// False for a plan.
    pub applies: bool,
    /// Names or ids of all nodes that are lost for good.
    pub lost: Vec<String>,
    /// RPC addresses of survivors that neither the seeds nor the metadata lead to.
    pub survivors: Vec<String>,
}

/// An operator's request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RecoveryRequest {
    /// In recovery mode; answered [`RecoveryReply::Running`] or [`RecoveryReply::Report`].
    Run(RecoveryRun),
    /// In recovery mode: the next page of a dump, which the run with this nonce takes as a survivor.
    Stage {
        /// The run's nonce.
        nonce: u64,
        /// The page.
        page: DumpPage,
    },
    /// The report of the last recovery that this node has applied.
    Report,
    /// Ends the hold.
    Finish,
    /// A page of a dump; answered [`RecoveryReply::Dump`].
    Dump {
        /// The page.
        cursor: DumpCursor,
        /// The node that has the dump; none at first.
        node: Option<NodeId>,
    },
}

/// The answer to a [`RecoveryRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RecoveryReply {
    /// It is done.
    Done,
    /// What the run is doing, for people.
    Running(String),
    /// What a run has found.
    Report(RecoveryReport),
    /// The node that has the dump, and the page once that is ready.
    Dump(NodeId, Option<DumpPage>),
}

/// Where the rows of a new group come from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum GroupSource {
    /// The replica of the node with this name.
    Replica(String),
    /// A dump of this time.
    Dump(WallTime),
    /// Nowhere: the blobs' headers alone.
    Headers,
}

/// A group of the new cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoveredGroup {
    /// The group.
    pub group: GroupId,
    /// Where its rows come from.
    pub source: GroupSource,
    /// Whether the survivors prove that it has every committed entry.
    pub is_complete: bool,
    /// The blobs that its map lacked, and was given.
    pub replayed_blobs: u64,
}

/// What a recovery leaves of a disk, share or bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoveredDisk {
    /// Its name.
    pub name: String,
    /// `disk`, `share` or `bucket`.
    pub kind: String,
    /// Whether it, or a snapshot of it, may lack acknowledged changes outside its lost ranges.
    pub is_possibly_stale: bool,
    /// The bytes of all its lost ranges.
    pub lost_bytes: u64,
    /// The first of those, ascending.
    pub lost: Vec<DamagedBytes>,
    /// Whether a snapshot of it may have lost ranges.
    pub has_damaged_snapshots: bool,
}

impl RecoveredDisk {
    /// A report's warning that the write log of the disk `name` may restore some of its lost ranges.
    #[must_use]
    pub fn log_warning(name: &str) -> String {
        format!(
            "The write log of {name} is replayed when the cluster runs again, and may restore some \
             of its lost ranges. `hedgerow disk damage {name}` then lists those that remain."
        )
    }
}

/// The outcome of a plan or of an apply.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoveryReport {
    /// The cluster that lost its majority.
    pub former: ClusterId,
    /// The new cluster; none in a plan.
    pub cluster: Option<ClusterId>,
    /// The survivors' names; the coordinator first.
    pub survivors: Vec<String>,
    /// The lost nodes' names.
    pub lost_nodes: Vec<String>,
    /// The root, and then the shards.
    pub groups: Vec<RecoveredGroup>,
    /// By name.
    pub disks: Vec<RecoveredDisk>,
    /// What else the operator has to know, in sentences.
    pub warnings: Vec<String>,
    /// [`TAG_UNCOUNTED_LOSS`].
    pub extensions: Extensions,
}

impl RecoveryReport {
    /// Whether the survivors prove writes to `disk` that are missing, and that its lost ranges leave out.
    #[must_use]
    pub fn has_uncounted_loss(&self, disk: &RecoveredDisk) -> bool {
        let names = self.extensions.get(TAG_UNCOUNTED_LOSS).unwrap_or_default();
        (names.split(|byte| *byte == b'\n')).any(|name| name == disk.name.as_bytes())
    }

    /// Sets [`RecoveryReport::has_uncounted_loss`] for the disk `name`.
    pub fn note_uncounted_loss(&mut self, name: &str) {
        let names = self.extensions.get(TAG_UNCOUNTED_LOSS).unwrap_or_default();
        let names = [names, name.as_bytes(), b"\n"].concat();
        self.extensions.set(TAG_UNCOUNTED_LOSS, names);
    }
}

envelope! { RecoveryRecord = 340 v 1, RecoveryReport = 341 v 1, DumpPage = 342 v 1 }
