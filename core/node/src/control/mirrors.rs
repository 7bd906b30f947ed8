//! [`MirrorControl`]: the points, diffs, pulls and root commands that `mirroring` needs.
//!
//! The admin service implements them, and itself uses the mirror driver. As with
//! [`ControlPlane`](super::ControlPlane), this interface keeps the imports one-way.

use std::time::Duration;

use hedgerow_env::{BoxFuture, VirtualDiskId, WallTime};
use hedgerow_namespace::grants::AccessRows;
use hedgerow_protocol::{
    DamagedBytes, DiskRecord, MemberIdentity, MemberShape, MirrorCommand, MirrorId, MirrorMember,
    MirrorPull, MirrorPulled, MirrorRecord, MirrorRound, MirrorStep, MirrorSummary, NodeRecord,
    NodeReply, NodeRequest, PeerRecord, PointId, ReadSource, RowAnswer, RowPage, RowRead,
    SnapshotRef, SnapshotReply,
};
use hedgerow_proxy::{SnapshotReadError, SnapshotReader};

use super::{AdminError, Pending};

/// Operations on the mirrors of a cluster, at a node that serves. No tenant confines them.
pub(crate) trait MirrorControl: Send + Sync {
    /// Asks a node of this cluster. `None` if it does not answer in time.
    fn ask_node<'a>(
        &'a self,
        node: &'a NodeRecord,
        request: &'a NodeRequest,
    ) -> BoxFuture<'a, Option<NodeReply>>;

    /// False until the process has installed a dialer.
    fn can_reach_peers(&self) -> bool;

    /// The clusters that are paired with this one, by name.
    fn peers(&self) -> Pending<'_, Vec<PeerRecord>>;

    /// The paired cluster of this name.
    fn paired_peer<'a>(&'a self, name: &'a str) -> Pending<'a, PeerRecord>;

    /// Sends `request` to `peer`, whatever its bandwidth limit.
    fn pull<'a>(
        &'a self,
        peer: &'a PeerRecord,
        request: MirrorPull,
        timeout: Duration,
    ) -> Pending<'a, MirrorPulled>;

    /// What the peer says of `mirror` now.
    fn summary_at_peer<'a>(
        &'a self,
        mirror: &'a MirrorRecord,
    ) -> Pending<'a, Option<MirrorSummary>>;

    /// All mirrors, by id.
    fn mirrors(&self) -> Pending<'_, Vec<MirrorRecord>>;

    /// The mirror of this id, as the root has it now.
    fn mirror(&self, id: MirrorId) -> Pending<'_, Option<MirrorRecord>>;

    /// Proposes `command` to the root.
    fn mirror_command(&self, command: MirrorCommand) -> Pending<'_, ()>;

    /// Proposes `step`, which takes effect only if the mirror still has the revision of `seen`.
    fn mirror_step<'a>(&'a self, seen: &'a MirrorRecord, step: MirrorStep) -> Pending<'a, ()>;

    /// Creates a standby for each of the `shapes` at these `positions`. Idempotent.
    fn create_standbys<'a>(
        &'a self,
        mirror: &'a MirrorRecord,
        shapes: &'a [MemberShape],
        positions: Vec<usize>,
    ) -> Pending<'a, Vec<(VirtualDiskId, MemberIdentity)>>;

    /// Deletes a new standby that could not join its mirror. Idempotent.
    fn delete_unused_standby(&self, disk: VirtualDiskId) -> Pending<'_, ()>;

    /// Takes the point `id` at the primary.
    fn take_new_point<'a>(&'a self, mirror: &'a MirrorRecord, id: PointId) -> Pending<'a, ()>;

    /// Begins the run with this number, and gives the standbys the settings in `shapes`.
    fn begin_round<'a>(
        &'a self,
        mirror: &'a MirrorRecord,
        run: (u64, MirrorRound),
        shapes: Vec<MemberShape>,
    ) -> Pending<'a, ()>;

    /// Takes the point that the secondary has copied in `run`.
    fn finish_round<'a>(
        &'a self,
        mirror: &'a MirrorRecord,
        run: u64,
        as_of: WallTime,
    ) -> Pending<'a, ()>;

    /// The disk of this name as it is now.
    fn disk_source<'a>(&'a self, name: &'a str) -> Pending<'a, ReadSource>;

    /// The layers through which `snapshot` is read. Fails if the snapshot was deleted.
    fn snapshot_source<'a>(&'a self, snapshot: &'a SnapshotRef) -> Pending<'a, ReadSource>;

    /// What the peer's copy of `point` must follow.
    fn member_shape<'a>(&'a self, point: &'a ReadSource) -> Pending<'a, MemberShape>;

    /// Adds the member's present settings to `shape`.
    fn send_settings<'a>(
        &'a self,
        mirror: &'a MirrorRecord,
        member: &'a MirrorMember,
        shape: &'a mut MemberShape,
    ) -> Pending<'a, ()>;

    /// The ranges in which a snapshot differs from its base. `page` is an offset and a limit.
    fn diff<'a>(
        &'a self,
        snapshots: (&'a SnapshotRef, Option<&'a SnapshotRef>),
        page: (u64, u32),
    ) -> Pending<'a, SnapshotReply>;

    /// Makes a reader of `source`, which has its keys if it is encrypted.
    fn open_snapshot(
        &self,
        source: ReadSource,
    ) -> Result<BoxFuture<'_, Result<SnapshotReader, SnapshotReadError>>, AdminError>;

    /// The first ranges of `source` that are marked as lost.
    fn lost_in<'a>(&'a self, source: &'a ReadSource) -> Pending<'a, Vec<DamagedBytes>>;

    /// Fails if `disk` is encrypted and this node has no proxy.
    fn check_readable(&self, disk: &DiskRecord) -> Result<(), AdminError>;

    /// Reads rows as they are stored, without an attachment.
    fn ask_partition<'a>(
        &'a self,
        source: &'a ReadSource,
        partition: u32,
        read: RowRead,
    ) -> Pending<'a, RowAnswer>;

    /// Unseals the rows of a disk. The flag says whether the disk is a share.
    fn opened<'a>(&'a self, disk: (&'a DiskRecord, bool), page: RowPage) -> Pending<'a, RowPage>;

    /// The rows of a bucket that hold its configuration.
    fn access_rows<'a>(&'a self, source: &'a ReadSource) -> Pending<'a, AccessRows>;
}
