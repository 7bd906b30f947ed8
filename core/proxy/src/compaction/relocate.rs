//! Relocation: what is left of mostly dead blobs is read, written as one new blob, and moved to it.
//!
//! Invariants: the bytes that are written are those that were read under the digests of the map;
//! the shard moves only entries that still refer to what was read, whatever was written meanwhile;
//! a step moves at most one blob's worth; rows that cannot be read stay (`readable`).
//!
//! Does not: choose blobs (the shard does, by its accounts), or decide when a step is taken
//! (`pacing` does for an attached disk, `compactor` for a detached one).

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BLOCK_UNIT_BYTES, BlobName, ContainerId, Phase, WriterId, event};
use hedgerow_net::GroupClient;
use hedgerow_protocol::{
    ClusterState, CodingJob, CodingQuery, HistoryAnswer, HistoryQuery, MapView, RootAnswer,
    RootQuery, RowPosition, ShardReply, ShardRequest, SnapshotAnswer, SnapshotQuery,
};

use super::Mover;
use super::pack::pack;
use super::readable::unread_blobs;
use crate::container::{Container, KnownExtent, blob_of, known_extents};
use crate::dedup::Freshness;
use crate::error::IoError;
use crate::pacing::earned_bytes;
use crate::pacing::{Crowding, Cursor, Setback, StepOutcome};
use crate::read::{Units, is_read};
use crate::stalls::Job;
use crate::unit::Format;
use crate::write::MapUpdate;

/// A question to the shard.
pub(crate) const ASK_TIMEOUT: Duration = Duration::from_secs(2);
/// What one step moves on a full store, unless a single blob has more: 128 KiB.
const FULL_MOVE_BLOCKS: u32 = 256;

/// One page of the rows that refer to mostly dead blobs.
#[derive(Clone)]
struct Sparse {
    extents: Vec<KnownExtent>,
    /// For each extent, the overwriter of its history row. `None`: the disk has no history.
    overwritten: Option<Vec<Option<WriterId>>>,
    next: Option<RowPosition>,
}

impl Sparse {
    /// Keeps the rows of its first blob, and of further ones up to [`FULL_MOVE_BLOCKS`]. True if it had more.
    fn keep_first_blobs(&mut self) -> bool {
        let (mut kept, mut blocks) = (BTreeSet::new(), 0);
        for blob in self.extents.iter().map(blob_of) {
            if !kept.contains(&blob) {
                let rows = self.extents.iter().filter(|one| blob_of(one) == blob);
                blocks += rows.map(|one| one.blocks).sum::<u32>();
                if blocks > FULL_MOVE_BLOCKS && !kept.is_empty() {
                    break;
                }
                kept.insert(blob);
            }
        }
        self.retain(|extent| kept.contains(&blob_of(extent)))
    }

    /// Leaves out the rows whose move to `target` would take a full store's reserve, and free space only
    /// on other stores.
    fn keep_relieving(
        &mut self,
        container: &Container,
        target: ContainerId,
        cluster: &ClusterState,
    ) {
        let placements = container.with(|state| state.placements.clone());
        let is_full = |store| {
            cluster
                .store(store)
                .is_some_and(|it| it.used_percent >= 100)
        };
        let members = placements
            .get(&target)
            .into_iter()
            .flat_map(|it| it.writable());
        let full = Vec::from_iter(members.filter(|member| is_full(member.store)));
        self.retain(|extent| {
            let source = blob_of(extent).and_then(|blob| placements.get(&blob.container));
            // A stripe is wider than the copies that it replaces, so it cannot relieve all its stores.
            let relieves_some = source.is_some_and(|it| it.writable().any(|it| is_full(it.store)));
            target.scheme().is_some() && relieves_some
                || full
                    .iter()
                    .all(|member| source.is_some_and(|it| it.has(member.store)))
        });
    }

    /// True if it has left some out.
    fn retain(&mut self, is_kept: impl Fn(&KnownExtent) -> bool + Copy) -> bool {
        if let Some(overwritten) = &mut self.overwritten {
            let mut extents = self.extents.iter();
            overwritten.retain(|_| extents.next().is_some_and(is_kept));
        }
        let before = self.extents.len();
        self.extents.retain(is_kept);
        self.extents.len() < before
    }
}

/// The rows of a page that a step moves, with their bytes.
struct Loaded {
    rows: Sparse,
    units: Units,
    /// The page also has rows that could not be read.
    skipped: bool,
    /// It has more than the step may move.
    is_cut: bool,
}

/// Asks the shard for one page of a container's garbage.
pub(crate) async fn count_garbage(
    groups: &GroupClient,
    container: ContainerId,
    after: Option<BlobName>,
    crowding: Crowding,
) -> StepOutcome {
    let Some(group) = groups.directory().shard_of(container) else {
        return StepOutcome::Failed(Setback::Metadata);
    };
    let request = match crowding {
        Crowding::Roomy => ShardRequest::Garbage { container, after },
        _ => ShardRequest::GarbageBelow {
            container,
            after,
            live_percent: crowding.live_percent(),
        },
    };
    match groups.shard(group, request, ASK_TIMEOUT).await {
        Ok(ShardReply::Garbage { count, next }) => StepOutcome::Counted { count, next },
        Ok(_) | Err(_) => StepOutcome::Failed(Setback::Metadata),
    }
}

impl Mover {
    /// Moves what one page of the container's map, and of its history if it can have one, has in
    /// mostly dead blobs. Also returns the bytes that it read and wrote.
    pub(crate) async fn relocate(
        &self,
        container: &Container,
        from: Cursor,
    ) -> Result<(StepOutcome, u64), IoError> {
        self.fences.ensure_fenced(container).await?;
        let request = self.sparse_request(container, from);
        let Some(mut listed) = self.ask_sparse(container, request).await? else {
            return Ok((StepOutcome::Failed(Setback::Metadata), 0));
        };
        let is_full = self.pacing.crowding() == Crowding::Full;
        if is_full {
            self.reader
                .locate(container, &mut listed.extents, Freshness::Known)
                .await;
            listed.keep_relieving(
                container,
                container.id,
                &self.groups.directory().view().state,
            );
        }
        let _phase = (!listed.extents.is_empty()).then(|| self.env.phase(Phase::Relocation));
        match (self.load_rows(container, Job::Compaction, listed, is_full)).await {
            Some(loaded) => {
                self.move_loaded(container, from, loaded, self.writer.format())
                    .await
            }
            None => Ok((StepOutcome::Failed(Setback::Read), 0)),
        }
    }

    /// The same for the rows that a job of erasure coding moves.
    pub(super) async fn relocate_for(
        &self,
        container: &Container,
        from: Cursor,
        job: CodingJob,
    ) -> Result<(StepOutcome, u64), IoError> {
        let layer = from.clone.unwrap_or(self.lease.layer());
        let rows_of = |job| {
            ShardRequest::Coding(CodingQuery::Rows {
                job,
                layer,
                from: from.row,
            })
        };
        let Some(mut listed) = self.ask_sparse(container, rows_of(job)).await? else {
            return Ok((StepOutcome::Failed(Setback::Metadata), 0));
        };
        listed.keep_relieving(container, job.target, &self.groups.directory().view().state);
        let _phase = (!listed.extents.is_empty()).then(|| self.env.phase(Phase::Relocation));
        let Some(mut loaded) = (self.load_rows(container, Job::Conversion, listed, false)).await
        else {
            return Ok((StepOutcome::Failed(Setback::Read), 0));
        };
        // The shard lists small coded blobs beside data that changes its form. If that data is
        // unreadable, every pass would rewrite them.
        let is_converted =
            |it: &KnownExtent| blob_of(it).is_some_and(|it| it.container == job.target);
        if loaded.skipped
            && !loaded.rows.extents.is_empty()
            && loaded.rows.extents.iter().all(is_converted)
            && !active(Mutant::SmallBlobsRecodedForEver)
        {
            let request = rows_of(job.garbage_only());
            let Some(garbage) = self.ask_sparse(container, request).await? else {
                return Ok((StepOutcome::Failed(Setback::Metadata), 0));
            };
            let blobs = BTreeSet::from_iter(garbage.extents.iter().map(blob_of));
            loaded.rows.retain(|it| blobs.contains(&blob_of(it)));
        }
        let earned_bytes = earned_bytes(&loaded.rows.extents);
        let mut format = self.writer.format();
        format.scheme = job.target.scheme();
        // Whole units compress better, and fragments never lose a grain.
        format.compresses_grains &= format.scheme.is_none();
        let step = self.move_loaded(container, from, loaded, format).await?;
        if let StepOutcome::Moved { bytes: 1.., .. } = step.0 {
            self.pacing.note_coded(self.env.now(), job, earned_bytes);
        }
        Ok(step)
    }

    /// Reads the rows of a page that can be read. If a store `is_full`, it reads only the first blobs
    /// that have such rows. `None`: as [`Self::fetch_readable`].
    async fn load_rows(
        &self,
        container: &Container,
        job: Job,
        mut left: Sparse,
        is_full: bool,
    ) -> Option<Loaded> {
        let mut skipped = false;
        loop {
            let mut rows = left.clone();
            let is_cut = is_full && rows.keep_first_blobs();
            let units = self.fetch_readable(container, &rows.extents).await?;
            let unread = unread_blobs(&rows.extents, &units);
            self.lease.note_skipped(container, job, &unread);
            skipped |= rows.retain(|extent| is_read(extent, &units));
            if !is_cut || !rows.extents.is_empty() {
                return Some(Loaded {
                    rows,
                    units,
                    skipped,
                    is_cut,
                });
            }
            left.retain(|extent| blob_of(extent).is_none_or(|blob| !unread.contains(&blob)));
        }
    }

    /// Moves the rows that were read of the page at `from` to a blob of `format`.
    async fn move_loaded(
        &self,
        container: &Container,
        from: Cursor,
        loaded: Loaded,
        format: Format,
    ) -> Result<(StepOutcome, u64), IoError> {
        let (rows, units) = (loaded.rows, loaded.units);
        let Some(next) = self.cursor_after(container, from, &rows).await else {
            return Ok((StepOutcome::Failed(Setback::Metadata), 0));
        };
        let extents = rows.extents;
        let blocks: u32 = extents.iter().map(|extent| extent.blocks).sum();
        let moved = StepOutcome::Moved {
            bytes: u64::from(blocks) * BLOCK_UNIT_BYTES,
            next,
            skipped: loaded.skipped,
            is_cut: loaded.is_cut,
        };
        if extents.is_empty() {
            return Ok((moved, 0));
        }
        let (packed, moves) = pack(&extents, &units, format);
        let transferred = packed.payload.len() + units.values().map(Bytes::len).sum::<usize>();
        drop(units);
        let blobs: BTreeSet<BlobName> = moves.iter().map(|one| one.from).collect();
        let change = match rows.overwritten {
            None => MapUpdate::Relocate(moves),
            Some(overwritten) => MapUpdate::RelocateRows(moves, overwritten, from.clone),
        };
        let outcome = match self.writer.move_to_new(container, packed, change).await? {
            Ok(name) => {
                let text = format!("{blocks} blocks of {} blobs move to {name}", blobs.len());
                event!(self.env, Debug, "proxy", "{text}");
                moved
            }
            Err(unmoved) => unmoved,
        };
        Ok((outcome, transferred as u64))
    }

    /// Where the pass goes on after the page `listed`, if it does. None: the root did not answer.
    async fn cursor_after(
        &self,
        container: &Container,
        from: Cursor,
        listed: &Sparse,
    ) -> Option<Option<Cursor>> {
        let has_listed = from.has_listed || !listed.extents.is_empty();
        let at = Cursor { has_listed, ..from };
        if let Some(row) = listed.next {
            return Some(Some(Cursor { row, ..at }));
        }
        if at.clone.is_none() && (has_listed || self.lease.lineage().is_none()) {
            return Some(None);
        }
        // A pass of erasure coding may have begun under another attachment.
        if at.clone.is_none() || container.with(|state| state.clone_layers.is_empty()) {
            let query = RootQuery::Snapshots(SnapshotQuery::Family(self.lease.record().disk));
            let answer = self.groups.root_query(query, ASK_TIMEOUT).await;
            let Ok(RootAnswer::Snapshots(SnapshotAnswer::Entries(family))) = answer else {
                return None;
            };
            let layers = family
                .entries
                .into_iter()
                .flat_map(|entry| entry.record.layers);
            let mut later: Vec<_> = layers.filter(|layer| *layer > self.lease.layer()).collect();
            later.sort();
            container.with(|state| state.clone_layers = later);
        }
        Some(container.with(|state| at.next_layer(&state.clone_layers)))
    }

    /// The question of what refers to mostly dead blobs.
    fn sparse_request(&self, container: &Container, from: Cursor) -> ShardRequest {
        let (layer, from) = (from.clone.unwrap_or(self.lease.layer()), from.row);
        let crowding = self.pacing.crowding();
        match self.lease.lineage() {
            None if crowding > Crowding::Roomy => ShardRequest::SparseBelow {
                container: container.id,
                layer,
                first_block: from.first_block,
                live_percent: crowding.live_percent(),
            },
            None => ShardRequest::Sparse {
                container: container.id,
                layer,
                first_block: from.first_block,
            },
            Some(_) if crowding > Crowding::Roomy => {
                ShardRequest::History(HistoryQuery::SparseBelow {
                    container: container.id,
                    layer,
                    from,
                    live_percent: crowding.live_percent(),
                })
            }
            Some(_) => ShardRequest::History(HistoryQuery::Sparse {
                container: container.id,
                layer,
                from,
            }),
        }
    }

    /// Asks for a page of rows to move. None: not now.
    async fn ask_sparse(
        &self,
        container: &Container,
        request: ShardRequest,
    ) -> Result<Option<Sparse>, IoError> {
        let (view, overwritten, next) = match self.ask_for_moves(container, request).await? {
            Some(ShardReply::Sparse { view, next }) => {
                let entry_at = |first_block| RowPosition {
                    first_block,
                    overwritten: None,
                };
                (view, None, next.map(entry_at))
            }
            Some(ShardReply::History(HistoryAnswer::Sparse {
                view,
                overwritten,
                next,
            })) if overwritten.len() == view.extents.len() => (view, Some(overwritten), next),
            _ => return Ok(None),
        };
        Ok(Some(Sparse {
            extents: self.extents_to_move(container, &view)?,
            overwritten,
            next,
        }))
    }

    /// Asks the container's shard, and acts on a refusal. None: not now.
    pub(super) async fn ask_for_moves(
        &self,
        container: &Container,
        request: ShardRequest,
    ) -> Result<Option<ShardReply>, IoError> {
        let Some(group) = self.lease.group_of(container) else {
            return Ok(None);
        };
        match self.groups.shard(group, request, ASK_TIMEOUT).await {
            Ok(ShardReply::Refused(refusal)) => {
                self.lease.refused(&refusal)?;
                self.lease.follow(&refusal).await;
                Ok(None)
            }
            reply => Ok(reply.ok()),
        }
    }

    /// The extents of a listing; its placements are remembered, so that they can be read.
    pub(super) fn extents_to_move(
        &self,
        container: &Container,
        view: &MapView,
    ) -> Result<Vec<KnownExtent>, IoError> {
        // A holder of a clustered disk may go on: its moves are conditional, and fenced.
        self.lease.is_current(view)?;
        for (id, placement) in &view.placements {
            container.learn(*id, placement.clone());
        }
        Ok(known_extents(view))
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_env::{ContainerIndex, Generation, NodeId, PlacementEpoch, StoreId};
    use hedgerow_protocol::{Digest, Layout, MemberState, Placement, PlacementMember, StoreStatus};

    use super::*;
    use hedgerow_protocol::MapTarget;

    #[test]
    fn a_full_store_takes_only_moves_that_free_its_own_space() {
        let container = Container::new(ContainerId::default());
        let extent_on = |(index, stores): (u32, [u64; 2])| {
            let member = |id| PlacementMember {
                store: StoreId(id),
                node: NodeId(id),
                state: MemberState::Active,
            };
            let placement = Placement {
                epoch: PlacementEpoch(1),
                generation: Generation(1),
                members: stores.map(member).into(),
                layout: Layout::Replicated { copies: 2 },
                write_quorum: 2,
            };
            let mut blob = BlobName::default();
            blob.container.index = ContainerIndex(index);
            container.learn(blob.container, placement);
            let target = MapTarget::Data {
                blob,
                unit: 0,
                unit_offset_blocks: 0,
                digest: Digest(1),
            };
            KnownExtent {
                first_block: index,
                blocks: 1,
                target,
                version: None,
                missing: None,
            }
        };
        let extents = (0..).zip([[1, 2], [2, 3], [1, 3]]).map(extent_on).collect();
        let mut listed = Sparse {
            extents,
            overwritten: None,
            next: None,
        };
        let mut cluster = ClusterState::default();
        cluster.stores.push(StoreStatus {
            store: StoreId(1),
            used_percent: 100,
            ..StoreStatus::default()
        });
        listed.keep_relieving(&container, container.id, &cluster);
        assert!(listed.extents.iter().map(|it| it.first_block).eq([0, 2]));
    }
}
