//! Repairs the drafts of the new groups, so that they agree with each other and with the stores.
//!
//! In order: the root; pins, before a replay frees what they keep; each container with its companions,
//! under its former fences; the references that have lost their data; the fences.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BlobName, ContainerId, MapEpoch, StoreId, VirtualDiskId};
use hedgerow_net::GroupName;
use hedgerow_protocol::{
    BlobHeader, NodeRecord, Pin, RecoveredGroup, RecoveryAnswer, RecoveryCall, ShardRange,
};

use super::survivors::{Survivors, call, unexpected};
use super::{Coordinator, RecoveryError};
use crate::repair::draft::Draft;
use crate::root::recovery::{Founding, Outline, Refounded, refound, remove_placeholders};
use crate::shard::loss::Missing;
use crate::shard::recovery::{
    self as shard, Backlog, DiskRules, Found, ProvenWrite, Stores, Traces, pins,
};

/// Headers of one request: with 256 ranges each, about 1 MiB.
const HEADERS_PAGE: usize = 64;

/// A new shard.
pub(super) struct Shard {
    pub(super) group: RecoveredGroup,
    pub(super) range: ShardRange,
    pub(super) draft: Arc<Draft>,
}

/// One recovery's drafts, and what has been found so far.
pub(super) struct Work<'a> {
    pub(super) at: &'a Coordinator,
    pub(super) survivors: &'a Survivors,
    pub(super) root: Arc<Draft>,
    pub(super) root_group: RecoveredGroup,
    pub(super) shards: Vec<Shard>,
    /// The log index of the last change to any draft.
    pub(super) index: u64,
    /// That of the new cluster.
    pub(super) feature_level: u16,
    pub(super) disks: Refounded,
    pub(super) traces: Traces,
    /// The disks that may lack staged writes.
    pub(super) unsure: BTreeSet<VirtualDiskId>,
    /// The disks with surviving blobs of a write log, which their next holder replays.
    pub(super) with_logs: BTreeSet<VirtualDiskId>,
    /// The containers with a surviving blob whose header does not say where it belongs.
    pub(super) unplaced: BTreeSet<ContainerId>,
    /// The disks whose write logs lack a blob. Only their next holder learns which ranges that has written.
    pub(super) with_gaps: BTreeSet<VirtualDiskId>,
    stores: Arc<Stores>,
    /// See [`Backlog::placeholders`].
    placeholders: BTreeSet<StoreId>,
    /// The headers of damaged copies, by their home container.
    damaged: BTreeMap<ContainerId, Vec<BlobHeader>>,
    /// By the container of the write.
    broken_pins: BTreeMap<ContainerId, Vec<(Pin, Missing)>>,
}

/// A store with its node, and a container or companion of which it has blobs.
type Holder<'a> = (&'a NodeRecord, StoreId, ContainerId);
/// By the home container.
type Holdings<'a> = BTreeMap<ContainerId, Vec<Holder<'a>>>;

impl<'a> Work<'a> {
    pub(super) fn new(
        at: &'a Coordinator,
        (survivors, former): (&'a Survivors, &Outline),
        (root, root_group): (Arc<Draft>, RecoveredGroup),
        shards: Vec<Shard>,
        index: u64,
    ) -> Self {
        let of =
            |node: &NodeRecord| Vec::from_iter(node.stores.iter().map(|it| (it.store, node.node)));
        let mut stores = Stores {
            surviving: survivors.0.iter().flat_map(|one| of(&one.record)).collect(),
            lost: BTreeMap::new(),
        };
        let is_lost = |node: &&NodeRecord| survivors.0.iter().all(|it| it.record.node != node.node);
        let lost = former.nodes.iter().filter(is_lost).flat_map(of);
        stores.lost = (lost.filter(|(store, _)| !stores.surviving.contains_key(store))).collect();
        Self {
            at,
            survivors,
            root,
            root_group,
            shards,
            index,
            feature_level: 0,
            disks: Refounded::default(),
            traces: Traces::default(),
            unsure: BTreeSet::new(),
            with_logs: BTreeSet::new(),
            unplaced: BTreeSet::new(),
            with_gaps: BTreeSet::new(),
            stores: Arc::new(stores),
            placeholders: BTreeSet::new(),
            damaged: BTreeMap::new(),
            broken_pins: BTreeMap::new(),
        }
    }

    pub(super) fn next_index(&mut self) -> u64 {
        self.index += 1;
        self.index
    }

    /// The position in `shards` of the one that has `container`.
    pub(super) fn shard_of(&self, container: ContainerId) -> usize {
        let mut shards = self.shards.iter();
        let found = shards.position(|it| it.range.contains(container.family, container.index));
        found.expect("the shards cover every slot")
    }

    pub(super) async fn run(mut self, founding: Founding) -> Result<Self, RecoveryError> {
        let holdings = self.list_containers().await?;
        self.list_damaged().await?;
        let is_complete = founding.is_complete;
        self.feature_level = founding.feature_level;
        self.refound(founding, &holdings).await?;
        for at in (0..self.shards.len()).filter(|_| !is_complete) {
            self.pin_again(at).await?;
        }
        let mut containers = vec![Vec::new(); self.shards.len()];
        for container in &self.traces.containers {
            containers[self.shard_of(*container)].push(*container);
        }
        let (total, mut done) = (self.traces.containers.len(), 0);
        for (at, containers) in containers.iter().enumerate() {
            for container in containers {
                (self.at.progress)(format!(
                    "comparing with the stores: {done} of {total} containers"
                ));
                let held = holdings.get(container).map_or(&[][..], Vec::as_slice);
                self.reconcile(at, *container, held).await?;
                done += 1;
            }
            self.shards[at].draft.flush().await?;
        }
        for (container, broken) in std::mem::take(&mut self.broken_pins) {
            let (index, draft) = (
                self.next_index(),
                &self.shards[self.shard_of(container)].draft,
            );
            let lose = draft.edit(move |it| pins::lose_references(it, index, container, broken));
            lose.await?;
        }
        for (at, containers) in containers.iter().enumerate() {
            self.fence(at, containers).await?;
        }
        if !self.placeholders.is_empty() {
            let (index, stores) = (self.next_index(), self.placeholders.clone());
            let root = &self.root;
            (root.edit(move |it| remove_placeholders(it, index, &stores))).await?;
        }
        Ok(self)
    }

    async fn list_containers(&self) -> Result<Holdings<'a>, RecoveryError> {
        let mut holdings = Holdings::new();
        for node in self.survivors.0.iter().map(|one| &one.record) {
            (self.at.progress)(format!("listing the containers of {}", node.name));
            for store in node.stores.iter().map(|store| store.store) {
                let mut after = None;
                loop {
                    let asked = call(
                        &self.at.groups,
                        node,
                        RecoveryCall::Containers { store, after },
                    );
                    let RecoveryAnswer::Containers(page) = asked.await? else {
                        return Err(unexpected(node));
                    };
                    let Some(last) = page.last() else { break };
                    after = Some(*last);
                    for container in page {
                        let holders = holdings.entry(container.home()).or_default();
                        holders.push((node, store, container));
                    }
                }
            }
        }
        Ok(holdings)
    }

    async fn list_damaged(&mut self) -> Result<(), RecoveryError> {
        for node in self.survivors.0.iter().map(|one| &one.record) {
            for store in node.stores.iter().map(|store| store.store) {
                let mut after = None;
                loop {
                    let asked = RecoveryCall::Damaged { store, after };
                    let RecoveryAnswer::Headers(page) = call(&self.at.groups, node, asked).await?
                    else {
                        return Err(unexpected(node));
                    };
                    let Some(last) = page.last() else { break };
                    after = Some(last.name);
                    for header in page {
                        let home = header.name.container.home();
                        self.damaged.entry(home).or_default().push(header);
                    }
                }
            }
        }
        Ok(())
    }

    async fn refound(
        &mut self,
        founding: Founding,
        held: &Holdings<'_>,
    ) -> Result<(), RecoveryError> {
        let mut traces = Traces::default();
        traces.containers.extend(held.keys());
        let epoch = MapEpoch(founding.table.epoch.0 + 1);
        for at in 0..self.shards.len() {
            let (range, draft) = (self.shards[at].range, Arc::clone(&self.shards[at].draft));
            (self.at.progress)(format!(
                "reading {}",
                GroupName(self.shards[at].group.group)
            ));
            let (index, level) = (self.next_index(), self.feature_level);
            while (draft.edit(move |it| shard::prepare(it, index, (range, epoch), level))).await? {}
            traces = (draft.read(move |view| traces.add(view).map(|()| traces))).await?;
            draft.flush().await?;
        }
        let index = self.next_index();
        let root = &self.root;
        let change = root.edit(move |it| Ok((refound(it, index, &founding, &traces)?, traces)));
        (self.disks, self.traces) = change.await?;
        for disk in self.disks.disks.values() {
            self.traces.add_flattened(&disk.rules);
        }
        Ok(())
    }

    /// Pins what the references of one shard use, and has its own pins asked about again.
    async fn pin_again(&mut self, at: usize) -> Result<(), RecoveryError> {
        let (draft, index) = (Arc::clone(&self.shards[at].draft), self.next_index());
        let mut cursor = Vec::new();
        loop {
            let page;
            let read = draft.read(move |view| Ok((pins::references(view, &mut cursor)?, cursor)));
            (page, cursor) = read.await?;
            let mut by_shard = BTreeMap::<usize, Vec<_>>::new();
            for reference in page {
                let home = self.shard_of(reference.0.blob.container);
                by_shard.entry(home).or_default().push(reference);
            }
            for (home, page) in by_shard {
                let pin =
                    (self.shards[home].draft).edit(move |it| pins::pin_again(it, index, &page));
                let broken = pin.await?;
                self.note_broken(broken);
            }
            if cursor.is_empty() {
                break;
            }
        }
        loop {
            let step =
                draft.edit(move |it| pins::unconfirm(it, index, &mut cursor).map(|()| cursor));
            cursor = step.await?;
            if cursor.is_empty() {
                return Ok(draft.flush().await?);
            }
        }
    }

    fn note_broken(&mut self, broken: Vec<(Pin, Missing)>) {
        for one in broken {
            (self.broken_pins.entry(one.0.by.container).or_default()).push(one);
        }
    }

    /// Replays what the map of `container` lacks, and corrects its holders and its companions'.
    async fn reconcile(
        &mut self,
        at: usize,
        container: ContainerId,
        held: &[Holder<'a>],
    ) -> Result<(), RecoveryError> {
        let kept = self.disks.disks.get(&container.disk);
        let disk = kept.map(|kept| Arc::new(kept.rules.clone()));
        let (mut found, headers_at) = self.list_copies(held).await?;
        // Nothing can decrypt them any more.
        if kept.is_some_and(|it| it.lacks_keys) {
            found = Found::default();
            found.unreadable.extend(headers_at.keys());
        }
        let damaged = self.damaged.remove(&container).unwrap_or_default();
        found.unreadable.extend(damaged.iter().map(|it| it.name));
        let draft = Arc::clone(&self.shards[at].draft);
        let (index, is_complete) = (self.next_index(), self.shards[at].group.is_complete);
        let (stores, rules) = (Arc::clone(&self.stores), disk.clone());
        let begin = draft.edit(move |it| {
            let home = (container, rules.as_deref());
            let backlog = shard::begin(it, index, home, (&mut found, &stores), is_complete)?;
            Ok((backlog, Arc::new(found)))
        });
        let (backlog, found): (Backlog, _) = begin.await?;
        self.placeholders.extend(backlog.placeholders);
        let mut names = backlog.names;
        let is_log = container.index == hedgerow_protocol::LOG_INDEX;
        let logged = Vec::from_iter(names.extract_if(.., |_| is_log));
        (self.with_logs).extend((!logged.is_empty()).then_some(container.disk));
        // A survivor that was cut off may hold a log that was drained, and overwritten, long ago.
        (self.unsure).extend((!is_complete && !logged.is_empty()).then_some(container.disk));
        if names.iter().any(|name| !headers_at.contains_key(name)) {
            self.unplaced.insert(container);
        }
        names.retain(|name| {
            headers_at.contains_key(name) && !active(Mutant::RecoveryReplaysNothing)
        });
        (self.with_gaps).extend(backlog.has_gap.then_some(container.disk));
        if let Some(disk) = disk.as_ref().filter(|_| !is_log) {
            let sources = (&headers_at, held);
            let mut proven = self.replay(at, (disk, &found), &names, sources).await?;
            let blobs = (backlog.unreadable, &backlog.abandoned[..]);
            proven.extend(self.proven(blobs, damaged, sources).await?);
            let (disk, index) = (Arc::clone(disk), self.next_index());
            let mark =
                draft.edit(move |it| shard::mark_outdated(it, index, (container, &disk), &proven));
            mark.await?;
        }
        let disk = disk.filter(|disk| !disk.is_reverting);
        let (index, stores) = (self.next_index(), Arc::clone(&self.stores));
        let settle = draft.edit(move |it| {
            let former = shard::FormerLog::read(it, container, is_complete)?;
            let mut settled = shard::settle(it, index, container, (&found.copies, &stores))?;
            settled.may_lack_staged_writes |= !disk.map_or(Ok(true), |disk| {
                shard::reopen_log(it, index, (container, &disk), (former, &logged))
            })?;
            Ok(settled)
        });
        let settled = settle.await?;
        (self.unsure).extend(settled.may_lack_staged_writes.then_some(container.disk));
        self.note_broken(settled.broken_pins);
        Ok(())
    }

    /// Replays the blobs `names`. Returns the parts of their writes of which they have no data.
    async fn replay(
        &mut self,
        at: usize,
        (disk, found): (&Arc<DiskRules>, &Arc<Found>),
        names: &[BlobName],
        (headers_at, held): (&BTreeMap<BlobName, usize>, &[Holder<'_>]),
    ) -> Result<Vec<ProvenWrite>, RecoveryError> {
        let (draft, mut proven) = (Arc::clone(&self.shards[at].draft), Vec::new());
        for names in names.chunks(HEADERS_PAGE) {
            let headers = self.headers(names, headers_at, held).await?;
            proven.extend(headers.iter().flat_map(ProvenWrite::duplicates_of));
            let (disk, found, index) = (Arc::clone(disk), Arc::clone(found), self.next_index());
            let replay = draft.edit(move |it| shard::replay(it, index, (&disk, &found), &headers));
            let taken = replay.await?;
            self.shards[at].group.replayed_blobs += taken;
        }
        Ok(proven)
    }

    /// The writes of the `unreadable` blobs, and those that the `abandoned` ones have copied.
    async fn proven(
        &self,
        (mut unreadable, abandoned): (Vec<BlobName>, &[BlobName]),
        mut damaged: Vec<BlobHeader>,
        (headers_at, held): (&BTreeMap<BlobName, usize>, &[Holder<'_>]),
    ) -> Result<Vec<ProvenWrite>, RecoveryError> {
        unreadable.sort_unstable();
        damaged.retain(|it| unreadable.binary_search(&it.name).is_ok());
        let mut proven = Vec::from_iter(damaged.iter().flat_map(ProvenWrite::ranges_of));
        unreadable.retain(|name| headers_at.contains_key(name));
        for names in unreadable.chunks(HEADERS_PAGE) {
            let headers = self.headers(names, headers_at, held).await?;
            proven.extend(headers.iter().flat_map(ProvenWrite::ranges_of));
        }
        for names in abandoned.chunks(HEADERS_PAGE) {
            let headers = self.headers(names, headers_at, held).await?;
            proven.extend(headers.iter().flat_map(ProvenWrite::copied_by));
        }
        Ok(proven)
    }

    /// The copies and fragments at `held`, and for each blob a position in `held` whose header has its ranges.
    async fn list_copies(
        &self,
        held: &[Holder<'_>],
    ) -> Result<(Found, BTreeMap<BlobName, usize>), RecoveryError> {
        let (mut all, mut headers_at) = (Found::default(), BTreeMap::new());
        for (at, (node, store, container)) in held.iter().copied().enumerate() {
            let mut cursor = Some(BlobName {
                container,
                ..BlobName::default()
            });
            while let Some(after) = cursor {
                let asked = call(&self.at.groups, node, RecoveryCall::Copies { store, after });
                cursor = match (asked.await?, container.scheme()) {
                    (RecoveryAnswer::Copies { copies, next }, None) => {
                        for copy in copies {
                            headers_at.extend(copy.has_ranges.then_some((copy.name, at)));
                            (all.copies.entry(copy.name).or_default()).push((store, copy.dropped));
                        }
                        next
                    }
                    (RecoveryAnswer::Fragments { fragments, next }, Some(_)) => {
                        for one in fragments {
                            headers_at.insert(one.name, at);
                            (all.fragments.entry(one.name).or_default()).push((store, one));
                        }
                        next
                    }
                    _ => return Err(unexpected(node)),
                };
            }
        }
        Ok((all, headers_at))
    }

    /// The headers of `names`, in that order.
    async fn headers(
        &self,
        names: &[BlobName],
        headers_at: &BTreeMap<BlobName, usize>,
        held: &[Holder<'_>],
    ) -> Result<Vec<BlobHeader>, RecoveryError> {
        let mut headers = Vec::new();
        for (at, (node, store, _)) in held.iter().copied().enumerate() {
            let names = Vec::from_iter(names.iter().copied().filter(|it| headers_at[it] == at));
            if !names.is_empty() {
                match call(
                    &self.at.groups,
                    node,
                    RecoveryCall::Headers { store, names },
                )
                .await?
                {
                    RecoveryAnswer::Headers(some) => headers.extend(some),
                    _ => return Err(unexpected(node)),
                }
            }
        }
        headers.sort_by_cached_key(|header| names.iter().position(|name| *name == header.name));
        Ok(headers)
    }

    /// Fences the disks that have `containers` in one shard, or whose lost writes may have pinned a blob.
    async fn fence(&mut self, at: usize, containers: &[ContainerId]) -> Result<(), RecoveryError> {
        let present = BTreeSet::from_iter(containers.iter().map(|container| container.disk));
        let all = self.disks.disks.values().map(|kept| &kept.rules);
        let is_due =
            |it: &&DiskRules| it.record.policy.deduplication || present.contains(&it.record.disk);
        let disks = Vec::from_iter(all.filter(is_due).cloned());
        let (index, highest) = (self.next_index(), self.disks.highest_writer);
        let draft = &self.shards[at].draft;
        (draft.edit(move |state| shard::fence_all(state, index, &disks, highest))).await?;
        Ok(draft.flush().await?)
    }
}
