//! Implements [`MirrorControl`] by delegating to [`Mirrors`] and the layers below it.

use std::time::Duration;

use hedgerow_env::{BoxFuture, VirtualDiskId, WallTime};
use hedgerow_namespace::grants::AccessRows;
use hedgerow_protocol::{
    DamagedBytes, DiskRecord, MemberIdentity, MemberShape, MirrorCommand, MirrorId, MirrorMember,
    MirrorPull, MirrorPulled, MirrorRecord, MirrorRound, MirrorStep, MirrorSummary, NodeRecord,
    NodeReply, NodeRequest, PeerRecord, PointId, ReadSource, RootCommand, RowAnswer, RowPage,
    RowRead, SnapshotRef, SnapshotReply,
};
use hedgerow_proxy::{SnapshotReadError, SnapshotReader};

use super::Mirrors;
use crate::admin::snapshots::{Occasion, Reading};
use crate::control::{AdminError, MirrorControl, Pending};

impl MirrorControl for Mirrors {
    fn ask_node<'a>(
        &'a self,
        node: &'a NodeRecord,
        request: &'a NodeRequest,
    ) -> BoxFuture<'a, Option<NodeReply>> {
        Box::pin(self.cluster.ask_node(node, request))
    }

    fn can_reach_peers(&self) -> bool {
        self.peers.can_reach_peers()
    }

    fn peers(&self) -> Pending<'_, Vec<PeerRecord>> {
        Box::pin(self.lookup.peers())
    }

    fn paired_peer<'a>(&'a self, name: &'a str) -> Pending<'a, PeerRecord> {
        Box::pin(self.paired_peer(name))
    }

    fn pull<'a>(
        &'a self,
        peer: &'a PeerRecord,
        request: MirrorPull,
        timeout: Duration,
    ) -> Pending<'a, MirrorPulled> {
        self.peers.pull(peer, request, timeout)
    }

    fn summary_at_peer<'a>(
        &'a self,
        mirror: &'a MirrorRecord,
    ) -> Pending<'a, Option<MirrorSummary>> {
        Box::pin(self.summary_at_peer(mirror))
    }

    fn mirrors(&self) -> Pending<'_, Vec<MirrorRecord>> {
        Box::pin(self.lookup.mirrors())
    }

    fn mirror(&self, id: MirrorId) -> Pending<'_, Option<MirrorRecord>> {
        Box::pin(self.lookup.mirror(id))
    }

    fn mirror_command(&self, command: MirrorCommand) -> Pending<'_, ()> {
        Box::pin(self.mirror_command(command))
    }

    fn mirror_step<'a>(&'a self, seen: &'a MirrorRecord, step: MirrorStep) -> Pending<'a, ()> {
        Box::pin(self.mirror_step(seen, None, step))
    }

    fn create_standbys<'a>(
        &'a self,
        mirror: &'a MirrorRecord,
        shapes: &'a [MemberShape],
        positions: Vec<usize>,
    ) -> Pending<'a, Vec<(VirtualDiskId, MemberIdentity)>> {
        Box::pin(self.create_standbys(mirror, shapes, positions))
    }

    fn delete_unused_standby(&self, disk: VirtualDiskId) -> Pending<'_, ()> {
        Box::pin(async move {
            let entry = self.lookup.entries_by_id(disk).await?.entries.pop();
            let is_unused = entry.is_some_and(|it| {
                it.options.mirrored().is_none()
                    && it.record.generation == hedgerow_env::Generation(1)
            });
            if is_unused {
                self.cluster
                    .command(RootCommand::DeleteDisk { disk })
                    .await?;
            }
            Ok(())
        })
    }

    fn take_new_point<'a>(&'a self, mirror: &'a MirrorRecord, id: PointId) -> Pending<'a, ()> {
        Box::pin(async move { self.take_new_point(mirror, id).await.map(drop) })
    }

    fn begin_round<'a>(
        &'a self,
        mirror: &'a MirrorRecord,
        run: (u64, MirrorRound),
        shapes: Vec<MemberShape>,
    ) -> Pending<'a, ()> {
        Box::pin(self.begin_round(mirror, run, shapes))
    }

    fn finish_round<'a>(
        &'a self,
        mirror: &'a MirrorRecord,
        run: u64,
        as_of: WallTime,
    ) -> Pending<'a, ()> {
        Box::pin(async move {
            let (members, occasion) = (mirror.entries(), Occasion::Copied(run));
            Ok(self.take_point(mirror, &members, occasion, as_of).await?)
        })
    }

    fn disk_source<'a>(&'a self, name: &'a str) -> Pending<'a, ReadSource> {
        Box::pin(self.lookup.disk_source(None, name))
    }

    fn snapshot_source<'a>(&'a self, snapshot: &'a SnapshotRef) -> Pending<'a, ReadSource> {
        Box::pin(self.lookup.snapshot_source(None, snapshot))
    }

    fn member_shape<'a>(&'a self, point: &'a ReadSource) -> Pending<'a, MemberShape> {
        Box::pin(self.member_shape(point))
    }

    fn send_settings<'a>(
        &'a self,
        mirror: &'a MirrorRecord,
        member: &'a MirrorMember,
        shape: &'a mut MemberShape,
    ) -> Pending<'a, ()> {
        Box::pin(self.send_settings(mirror, member, shape))
    }

    fn diff<'a>(
        &'a self,
        snapshots: (&'a SnapshotRef, Option<&'a SnapshotRef>),
        page: (u64, u32),
    ) -> Pending<'a, SnapshotReply> {
        Box::pin(self.snapshots.diff(None, snapshots, page, Reading::Bucket))
    }

    fn open_snapshot(
        &self,
        source: ReadSource,
    ) -> Result<BoxFuture<'_, Result<SnapshotReader, SnapshotReadError>>, AdminError> {
        self.snapshots.open_snapshot(source)
    }

    fn lost_in<'a>(&'a self, source: &'a ReadSource) -> Pending<'a, Vec<DamagedBytes>> {
        Box::pin(self.damage.lost_in(source))
    }

    fn check_readable(&self, disk: &DiskRecord) -> Result<(), AdminError> {
        self.holders.proxy_for_contents(disk).map(drop)
    }

    fn ask_partition<'a>(
        &'a self,
        source: &'a ReadSource,
        partition: u32,
        read: RowRead,
    ) -> Pending<'a, RowAnswer> {
        Box::pin(self.holders.ask_partition(source, partition, read))
    }

    fn opened<'a>(&'a self, disk: (&'a DiskRecord, bool), page: RowPage) -> Pending<'a, RowPage> {
        Box::pin(self.holders.opened(disk, page))
    }

    fn access_rows<'a>(&'a self, source: &'a ReadSource) -> Pending<'a, AccessRows> {
        Box::pin(self.guards.access_rows(source))
    }
}
