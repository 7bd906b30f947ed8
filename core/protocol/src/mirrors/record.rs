//! What the root keeps of a mirror, and how it marks the mirror's disks and snapshots.

use hedgerow_env::{VirtualDiskId, WallTime, WriterId};
use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{
    DiskOptions, Extensions, Lineage, MirrorSummary, SnapshotId, SnapshotRecord, decode, encode,
};

/// Most mirrors of a cluster. All of their records fit in one message.
pub const MIRRORS_MAX: usize = 1024;
/// Most disks in all mirrors of a cluster, for the same reason.
pub const MIRRORED_DISKS_MAX: usize = 4096;
/// Most points of a mirror. It has more than three only if operators add some while the peer is away.
pub const MIRROR_POINTS_MAX: usize = 32;
/// The intervals between points: one second to 30 days.
pub const MIRROR_EVERY_MS: std::ops::RangeInclusive<u64> = 1000..=30 * 86_400_000;
/// Longest text of an error that a mirror's record keeps, in bytes.
pub const MIRROR_ERROR_BYTES_MAX: usize = 768;
/// The tag of a fault that stops no round. It is part of the stored and the sent format, which 1.0.0
/// reads too, so it never changes. [`MirrorFault::warning`] and [`MirrorSummary::warning`] decode it.
pub const MIRROR_WARNING_PREFIX: &str = "warning: ";
/// The option of a mirrored disk, and the field of its [`Lineage`]: the envelope [`Mirrored`].
pub const TAG_MIRRORED: u16 = 200;
/// The field of a [`SnapshotRecord`], without a value, that exempts a point from quotas.
pub const TAG_MIRROR_POINT: u16 = 201;

/// Names a mirror in both clusters. Drawn at random.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct MirrorId(pub u64);

/// Names a point in both clusters. Drawn at random.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PointId(pub u64);

/// The step that a planned failover has reached at a secondary. Each names the final point.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum MirrorHandover {
    /// This cluster asks to become the primary.
    Requested(PointId),
    /// This cluster was demoted, and lets the peer become the primary.
    Granted(PointId),
}

/// What one cluster does in a mirror.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum MirrorRole {
    /// It serves the disks and takes points.
    #[default]
    Primary,
    /// It has stopped serving. The final point, once taken, has every acknowledged write.
    Demoted(Option<PointId>),
    /// It copies the peer's points.
    Secondary(Option<MirrorHandover>),
    /// It becomes the primary when all disks are reverted to the newest point.
    Promoting,
}

/// What a mirrored disk holds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberKind {
    /// Blocks.
    #[default]
    Disk,
    /// Files.
    Share,
    /// Objects, whose rows are in so many partitions.
    Bucket(u16),
}

impl MemberKind {
    /// The kind of a disk with these options.
    #[must_use]
    pub fn of(options: &DiskOptions) -> Self {
        match options.bucket() {
            Some(shape) => Self::Bucket(shape.partitions),
            None if options.is_share() => Self::Share,
            None => Self::Disk,
        }
    }

    /// How many partitions of rows it has.
    #[must_use]
    pub const fn partitions(self) -> u16 {
        match self {
            Self::Disk => 0,
            Self::Share => 1,
            Self::Bucket(partitions) => partitions,
        }
    }
}

/// One disk of a mirror. Both clusters know it by its [`crate::MemberIdentity`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorMember {
    /// The disk.
    pub disk: VirtualDiskId,
    /// Its name in this cluster.
    pub name: String,
    /// What it holds.
    pub kind: MemberKind,
}

/// A snapshot of all members that the mirror had, at one instant of the primary.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorPoint {
    /// Its identity.
    pub id: PointId,
    /// The name of its snapshots.
    pub name: String,
    /// Their watermark.
    pub watermark: WriterId,
    /// It has every write that was acknowledged before this time, by this cluster's clock.
    pub as_of: WallTime,
}

impl MirrorPoint {
    /// Its snapshot of `disk`.
    #[must_use]
    pub const fn snapshot_of(&self, disk: VirtualDiskId) -> SnapshotId {
        let watermark = self.watermark;
        SnapshotId { disk, watermark }
    }
}

/// A position within one member. A round passes through the variants in their order.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum MemberPosition {
    /// Nothing is done.
    #[default]
    Start,
    /// The blocks before this byte are done.
    Blocks(u64),
    /// All blocks are done, and the rows before this partition and key.
    Rows(u16, Vec<u8>),
}

/// How far a round or a comparison has come.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct MirrorCursor {
    /// The members with a lower number are done.
    pub member: u16,
    /// The position within that member.
    pub position: MemberPosition,
}

/// What a round has transferred.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoundTotals {
    /// The bytes of the changed blocks and rows.
    pub copied_bytes: u64,
    /// The bytes of the peer's replies: compressed, and with the lists of changes.
    pub received_bytes: u64,
    /// The time that was spent on it.
    pub duration_ms: u64,
}

/// A point that a secondary has begun to copy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorRound {
    /// The point.
    pub point: PointId,
    /// The point whose differences are copied. Without one, the members are emptied first.
    pub base: Option<PointId>,
    /// See [`MirrorPoint::as_of`].
    pub as_of: WallTime,
    /// Everything before it is durable here.
    pub cursor: MirrorCursor,
    /// What was transferred up to the cursor.
    pub totals: RoundTotals,
}

/// A failure that lasts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorFault {
    /// When the attempts began to fail.
    pub since: WallTime,
    /// Why they fail.
    pub message: String,
}

impl MirrorFault {
    /// Its text, if it stops no round.
    #[must_use]
    pub fn warning(&self) -> Option<&str> {
        self.message.strip_prefix(MIRROR_WARNING_PREFIX)
    }
}

impl MirrorSummary {
    /// The text of its error, if that stops no round.
    #[must_use]
    pub fn warning(&self) -> Option<&str> {
        self.error.as_ref()?.strip_prefix(MIRROR_WARNING_PREFIX)
    }
}

/// What this cluster's driver has last found. It is for reports; decisions ask the peer again.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorObservation {
    /// Rises by one with each change, so that a delayed one is refused.
    pub sequence: u64,
    /// The peer's last answer; `None` if it did not have the mirror.
    pub peer: Option<MirrorSummary>,
    /// Set while the peer does not answer.
    pub link_fault: Option<MirrorFault>,
    /// Set while this cluster cannot create the disks, take a point or copy one.
    pub fault: Option<MirrorFault>,
}

/// How a secondary's disks relate to its point.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorContents {
    /// A round has begun to change them.
    pub is_partial: bool,
    /// An operator has allowed the next round to replace them entirely.
    pub may_replace: bool,
    /// No round has finished since a resync, so the primary is not to wait for its interval.
    pub is_resyncing: bool,
}

/// A mirror as one cluster's root stores it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorRecord {
    /// Its identity.
    pub id: MirrorId,
    /// Its name, unique in this cluster.
    pub name: String,
    /// This cluster's name for the other one.
    pub peer: String,
    /// When this cluster learned of it.
    pub created: WallTime,
    /// The interval between points. A secondary has that of its primary.
    pub every_ms: u64,
    /// Rises with each change of role and each change by an operator. Commands name it.
    pub revision: u64,
    /// The nonce of the newest change by an operator.
    pub nonce: u64,
    /// Rises with each promotion. A secondary has that of its primary.
    pub epoch: u64,
    /// This cluster's role.
    pub role: MirrorRole,
    /// A recovery may have brought an outdated role back. Nothing is served or copied meanwhile.
    pub is_recovered: bool,
    /// The peer has had the mirror, and is not to create it again.
    pub is_accepted: bool,
    /// The disks. A secondary has none until it has created them all.
    pub members: Vec<MirrorMember>,
    /// The finished points, oldest first. A secondary has one at most.
    pub points: Vec<MirrorPoint>,
    /// The state of a secondary's disks.
    pub contents: MirrorContents,
    /// The open round.
    pub round: Option<MirrorRound>,
    /// Rises whenever a round begins or resumes. Only the newest run may write.
    pub run: u64,
    /// The totals of the last finished round.
    pub last_round: Option<RoundTotals>,
    /// The name of the snapshots in which the last resync kept this cluster's data.
    pub diverged: Option<String>,
    /// What the driver has found.
    pub observed: MirrorObservation,
    /// Later fields: [`crate::TAG_MEMBERSHIP`], [`crate::TAG_LEFT_OUT`].
    pub extensions: Extensions,
}

impl MirrorRecord {
    /// Whether clients may use the disks.
    #[must_use]
    pub fn is_serving(&self) -> bool {
        self.role == MirrorRole::Primary && !self.is_recovered
    }

    /// The newest finished point.
    #[must_use]
    pub fn newest(&self) -> Option<PointId> {
        self.points.last().map(|point| point.id)
    }

    /// The finished point with this id.
    #[must_use]
    pub fn point(&self, id: PointId) -> Option<&MirrorPoint> {
        self.points.iter().find(|point| point.id == id)
    }

    /// The newest point that `peer` has too.
    #[must_use]
    pub fn common_point(&self, peer: &MirrorSummary) -> Option<&MirrorPoint> {
        (self.points.iter()).rfind(|point| peer.points.contains(&point.id))
    }

    /// What the peer is told.
    #[must_use]
    pub fn summary(&self) -> MirrorSummary {
        let fault = (self.observed.link_fault.as_ref()).or(self.observed.fault.as_ref());
        let text = |fault: &MirrorFault| fault.message.clone();
        // A fault that stops the rounds comes before the left-out members, and a warning after.
        let stop = fault.filter(|it| it.warning().is_none()).map(text);
        let causes = self.left_out().causes().filter(|_| stop.is_none());
        let mut extensions = Extensions::default();
        if causes.is_some() {
            extensions.set(crate::TAG_ONLY_LEAVES_OUT, Vec::new());
        }
        let mut summary = MirrorSummary {
            id: self.id,
            role: self.role,
            epoch: self.epoch,
            every_ms: self.every_ms,
            points: self.points.iter().map(|point| point.id).collect(),
            is_recovered: self.is_recovered,
            is_offered: !self.is_accepted,
            contents: self.contents,
            round: self.round.as_ref().map(|round| round.totals),
            last_round: self.last_round,
            error: stop.or(causes).or(fault.map(text)),
            extensions,
        };
        if !matches!(self.role, MirrorRole::Secondary(_)) {
            summary.set_left_out_names(&self.left_out_by_primary());
        }
        summary
    }
}

/// Marks a disk as a member of a mirror. Only the root sets it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mirrored {
    /// The mirror.
    pub id: MirrorId,
    /// Its name.
    pub name: String,
    /// No client may use the disk, because this cluster is not the primary.
    pub is_standby: bool,
    /// In a grant: the run of the open round, which alone may write.
    pub run: Option<u64>,
}

impl Mirrored {
    /// Adds it to the fields of a disk's options or of a lineage.
    pub fn store_in(&self, extensions: &mut Extensions) {
        extensions.set(TAG_MIRRORED, encode(self).to_vec());
    }

    /// Tells a client why the standby disk called `disk` is not served. Which commands would work
    /// depends on both clusters' roles, which the mark does not have.
    #[must_use]
    pub fn refusal(&self, disk: &str) -> String {
        let name = &self.name;
        format!(
            "{disk} is a standby copy in mirror {name}, and is served only when this cluster is \
             the primary (CLI: `hedgerow mirror show {name}` says how to fail over or run a \
             drill)"
        )
    }
}

impl DiskOptions {
    /// The mirror that the disk belongs to.
    #[must_use]
    pub fn mirrored(&self) -> Option<Mirrored> {
        decode(self.extensions.get(TAG_MIRRORED)?).ok()
    }

    /// As [`DiskOptions::mirrored`], but only if no client may use the disk.
    #[must_use]
    pub fn standby(&self) -> Option<Mirrored> {
        self.mirrored().filter(|mirrored| mirrored.is_standby)
    }
}

impl Lineage {
    /// Set if the grant is of a standby disk.
    #[must_use]
    pub fn standby(&self) -> Option<Mirrored> {
        decode(self.extensions.get(TAG_MIRRORED)?).ok()
    }
}

impl SnapshotRecord {
    /// Whether a mirror has taken it.
    #[must_use]
    pub fn is_from_mirror(&self) -> bool {
        self.extensions.get(TAG_MIRROR_POINT).is_some()
    }
}

envelope! { MirrorRecord = 400 v 1, Mirrored = 401 v 1 }
