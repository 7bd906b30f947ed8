//! One container under one attachment: its fence, placements, metacache and sequences.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BlobName, ContainerId, Generation, Instant, Sequence, StoreId};
use hedgerow_protocol::{MapTarget, MapView, Placement};

use super::decodes::Decodes;
use super::ingest::Ingest;
use super::metacache::CachePool;
use super::metacache::ReadAhead;
use super::metacache::{KnownExtent, Metacache};
use super::sequences::Sequences;

/// Extents cached for a container outside the pool: a compactor and a snapshot reader use none.
const UNPOOLED_EXTENTS: usize = 256;

/// What the driver knows of a container.
pub(crate) struct Container {
    pub(crate) id: ContainerId,
    /// Held while a fence is asked for, so that one task asks and the others wait.
    pub(crate) fencing: tokio::sync::Mutex<()>,
    state: Mutex<ContainerState>,
    pool: Option<Arc<CachePool>>,
}

pub(crate) struct ContainerState {
    /// The generation of this attachment's newest fence here. Any allows reads; a write needs that
    /// of the current term.
    pub(crate) fence: Option<Generation>,
    /// The writer of `fence` is gone, and has names above the mark that the shard was told. Only a
    /// new fence frees them.
    pub(crate) owes_fence: bool,
    /// Placements of this container and of those whose blobs it refers to.
    pub(crate) placements: BTreeMap<ContainerId, Placement>,
    pub(crate) cache: Metacache,
    pub(crate) read_ahead: ReadAhead,
    pub(crate) sequences: Sequences,
    /// The floors of the logged writes that are not drained, each with the last log blob that has it.
    pub(crate) log_floors: BTreeMap<Sequence, Sequence>,
    /// The low-water mark that the shard was last told.
    pub(crate) told_low_water: Sequence,
    /// When a read last checked whether the placement should be looked up again.
    pub(crate) placement_checked: Option<Instant>,
    /// The layers that the pass under way walks after the disk's own, ascending.
    pub(crate) clone_layers: Vec<hedgerow_env::LayerId>,
    pub(crate) ingest: Ingest,
    pub(crate) decodes: Decodes,
    /// Why it could not be placed, as last told in the log.
    waiting: Option<String>,
}

impl ContainerState {
    /// The low-water mark, if nothing is outstanding and the shard has not been told it.
    pub(crate) fn untold_low_water(&self) -> Option<Sequence> {
        let mark = self.sequences.low_water();
        (self.sequences.is_idle() && mark > self.told_low_water).then_some(mark)
    }

    /// A merge may join the versions below this sequence. A higher one would hide that a block is older
    /// than an open or a logged write.
    pub(crate) fn mergeable_below(&self) -> Sequence {
        let (low_water, floor) = (self.sequences.low_water(), self.log_floors.keys().next());
        let floor = floor.filter(|_| !active(Mutant::MergePassesLoggedWrite));
        floor.map_or(low_water, |floor| low_water.min(*floor))
    }

    /// A fence of this generation stands.
    pub(crate) fn fenced(&mut self, generation: Generation) {
        self.fence = Some(generation);
        self.owes_fence = false;
    }

    /// Starts the sequences of a new writer. The cache and the placements stay valid.
    pub(crate) fn change_writer(&mut self) {
        assert!(self.sequences.is_idle(), "a term ends with no open write");
        self.owes_fence |= self.untold_low_water().is_some();
        self.sequences = Sequences::default();
        self.told_low_water = self.sequences.low_water();
    }
}

impl Container {
    pub(crate) fn new(id: ContainerId) -> Self {
        Self::with_pool(id, None)
    }

    /// A container whose metacache takes its memory from `pool`.
    pub(crate) fn pooled(id: ContainerId, pool: &Arc<CachePool>) -> Arc<Self> {
        let container = Arc::new(Self::with_pool(id, Some(Arc::clone(pool))));
        pool.add(&container);
        container
    }

    fn with_pool(id: ContainerId, pool: Option<Arc<CachePool>>) -> Self {
        let unpooled = || Metacache::new(UNPOOLED_EXTENTS);
        let cache = pool.as_deref().map_or_else(unpooled, CachePool::cache);
        Self {
            id,
            pool,
            fencing: tokio::sync::Mutex::new(()),
            state: Mutex::new(ContainerState {
                fence: None,
                owes_fence: false,
                placements: BTreeMap::new(),
                cache,
                read_ahead: ReadAhead::default(),
                sequences: Sequences::default(),
                log_floors: BTreeMap::new(),
                told_low_water: Sequence(1),
                placement_checked: None,
                clone_layers: Vec::new(),
                ingest: Default::default(),
                decodes: Default::default(),
                waiting: None,
            }),
        }
    }

    pub(crate) fn with<T>(&self, act: impl FnOnce(&mut ContainerState) -> T) -> T {
        let result = act(&mut self.state.lock().expect("no panic under this lock"));
        if let Some(pool) = &self.pool {
            pool.trim();
        }
        result
    }

    /// As [`Container::with`], unless that would wait. `act` must not add to the metacache.
    pub(crate) fn try_with<T>(&self, act: impl FnOnce(&mut ContainerState) -> T) -> Option<T> {
        self.state.try_lock().ok().map(|mut state| act(&mut state))
    }

    /// Whether the metacache can grow without evicting.
    pub(crate) fn has_cache_room(&self) -> bool {
        self.pool.as_deref().is_some_and(CachePool::has_room)
    }

    /// The placement of this container, if it is known.
    pub(crate) fn placement(&self) -> Option<Placement> {
        self.placement_of(self.id)
    }

    /// The same for a container whose blobs it refers to.
    pub(crate) fn placement_of(&self, id: ContainerId) -> Option<Placement> {
        self.with(|state| state.placements.get(&id).cloned())
    }

    /// The members that lack a new blob, which `acknowledged` have; `None` if none does.
    pub(crate) fn missing(&self, acknowledged: &BTreeSet<StoreId>) -> Option<Arc<[StoreId]>> {
        let members = self.placement()?.members.into_iter();
        let stores = members.map(|member| member.store);
        let missing: Vec<_> = stores.filter(|one| !acknowledged.contains(one)).collect();
        (!missing.is_empty()).then(|| missing.into())
    }

    /// Remembers a placement unless a newer one is known.
    pub(crate) fn learn(&self, container: ContainerId, placement: Placement) {
        self.with(|state| {
            let known = state.placements.get(&container);
            if known.is_none_or(|known| known.epoch < placement.epoch) {
                state.placements.insert(container, placement);
                state.waiting = None;
            }
        });
    }

    /// Remembers why it cannot be placed; true when that is news.
    pub(crate) fn tell_waiting(&self, reason: String) -> bool {
        self.with(|state| {
            let news = state.waiting.as_ref() != Some(&reason);
            state.waiting = Some(reason);
            news
        })
    }

    /// Why it could not be placed, if that is known.
    pub(crate) fn why_waiting(&self) -> Option<String> {
        self.with(|state| state.waiting.clone())
    }

    /// Forgets the own placement, so that it is asked for again.
    pub(crate) fn forget_placement(&self) {
        self.with(|state| state.placements.remove(&self.id));
    }
}

/// A look-up's extents with the members that lack each blob.
pub(crate) fn known_extents(view: &MapView) -> Vec<KnownExtent> {
    let incomplete: BTreeMap<_, Arc<[_]>> = view
        .incomplete
        .iter()
        .map(|(blob, stores)| (*blob, stores.clone().into()))
        .collect();
    let known = view.extents.iter().map(|extent| {
        let missing = match extent.target {
            hedgerow_protocol::MapTarget::Data { blob, .. } => incomplete.get(&blob).cloned(),
            hedgerow_protocol::MapTarget::Hole => None,
        };
        KnownExtent {
            first_block: extent.first_block,
            blocks: extent.blocks,
            target: extent.target,
            version: extent.version,
            missing,
        }
    });
    known.collect()
}

/// The blob that an extent refers to.
pub(crate) fn blob_of(extent: &KnownExtent) -> Option<BlobName> {
    match extent.target {
        MapTarget::Data { blob, .. } => Some(blob),
        MapTarget::Hole => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_merge_stays_below_the_floor_of_a_logged_write() {
        Container::new(BlobName::default().container).with(|state| {
            for _ in 0..4 {
                let sequence = state.sequences.begin().unwrap();
                state.sequences.settle(sequence);
            }
            assert_eq!(state.mergeable_below(), Sequence(5));
            state.log_floors.insert(Sequence(3), Sequence(1));
            assert_eq!(state.mergeable_below(), Sequence(3));
        });
    }
}
