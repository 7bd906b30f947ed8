//! The metacache's second level: whole pages of the map on the cache device.
//!
//! A page is saved when it is looked up, or after commits once its container is quiet. The list of
//! a container's saved pages is stored under the log index of the container's last change, which is
//! how a later attachment finds it, and why it finds none after any other change.
//!
//! Invariant: a list is taken after the shard has named that index. Every commit up to it has then
//! invalidated its pages, and any later commit makes the list unreachable.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use futures_util::future::join_all;
use hedgerow_disk::cache::CacheKey;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BLOCK_UNIT_BYTES, GroupId, Knob};
use hedgerow_protocol::{
    HistoryAnswer, MapExtent, MapView, SavedMapList, SavedMapPage, ShardReply, decode, encode,
};

use super::DiskCache;
use crate::container::{
    Container, KnownExtent, LastChange, Metacache, PAGE_BLOCKS, SavedPages, blocks_of, pages_of,
    stamp_of,
};
use crate::timeouts::LOOK_UP_TIMEOUT;

/// Pages that are queued at once: under 1 MiB, which leaves the queue to clients' blocks.
const PAGES_AT_ONCE: usize = 64;
/// Containers that are saved at once, each with a look-up.
const CONTAINERS_AT_ONCE: usize = 4;
/// How long a detach waits for the map to be saved. A clean stop has a second for everything.
const DETACH_TIMEOUT: Duration = Duration::from_millis(200);

impl DiskCache {
    fn page_key(&self, stamp: u64) -> CacheKey {
        let cluster = self.node.cluster.0.to_le_bytes();
        CacheKey::of(&[b"map page", &cluster, &stamp.to_le_bytes()])
    }

    /// The page with this stamp, if the device has it.
    pub(crate) async fn load_page(&self, stamp: u64) -> Option<Vec<KnownExtent>> {
        let bytes = self.node.flash.get(self.page_key(stamp)).await?;
        let page = (stamp_of(&bytes) == stamp).then(|| decode::<SavedMapPage>(&bytes))?;
        let known = |extent: MapExtent| KnownExtent {
            first_block: extent.first_block,
            blocks: extent.blocks,
            target: extent.target,
            version: extent.version,
            missing: None,
        };
        Some(page.ok()?.extents.into_iter().map(known).collect())
    }

    /// Saves `page` if `map` has all of it.
    fn save_page(&self, map: &mut Metacache, page: u32) {
        let stamp = map.look_up(&blocks_of(page..page + 1)).and_then(|known| {
            let extent = |known: KnownExtent| MapExtent {
                first_block: known.first_block,
                blocks: known.blocks,
                target: known.target,
                version: known.version,
            };
            let extents = known.into_iter().map(extent).collect();
            let bytes = encode(&SavedMapPage { extents });
            let stamp = stamp_of(&bytes);
            let is_queued = self.node.flash.insert(self.page_key(stamp), &[&bytes]);
            is_queued.then_some(stamp)
        });
        if let Some(saved) = &mut map.saved {
            saved.set(page, stamp);
        }
    }
}

/// Acts on the saved pages of `container`, if it keeps any.
pub(crate) fn with_saved<T>(
    container: &Container,
    act: impl FnOnce(&mut SavedPages) -> T,
) -> Option<T> {
    container.with(|state| state.cache.saved.as_mut().map(act))
}

impl DiskCache {
    fn saved_pages(&self, fenced_at: Option<LastChange>) -> SavedPages {
        let pages = self.lease.record().container_bytes / BLOCK_UNIT_BYTES / u64::from(PAGE_BLOCKS);
        let pages = u32::try_from(pages).expect("a container has at most 64 GiB");
        SavedPages::new(pages, Arc::clone(&self.node.list_bytes), fenced_at)
    }

    /// Notes the last change that a fence of `container` has found. It must precede `fenced`.
    pub(crate) fn note_fence(&self, container: &Container, group: GroupId, index: u64) {
        if !self.is_on() || !self.lease.caches_map() {
            return;
        }
        let saved = self.saved_pages(Some(LastChange { group, index }));
        container.with(|state| {
            if state.fence.is_none() {
                state.cache.saved = Some(saved);
            }
        });
    }

    /// Whether look-ups in `container` are saved. It begins to, if the policy has changed since the
    /// fence.
    pub(crate) fn saves_map(&self, container: &Container) -> bool {
        if !self.is_on() || !self.lease.caches_map() {
            return false;
        }
        container.with(|state| {
            let saved = &mut state.cache.saved;
            let saved = saved.get_or_insert_with(|| self.saved_pages(None));
            self.node.flash.is_up() && saved.has_memory()
        })
    }

    fn list_key(&self, container: &Container, at: LastChange) -> CacheKey {
        let is_planted = active(Mutant::SavedMapIgnoresLastChange);
        let mut numbers = vec![
            container.id.disk.0,
            container.id.index.0.into(),
            at.group.0.into(),
            if is_planted { 0 } else { at.index },
        ];
        for view in self.lease.chain() {
            numbers.extend([view.layer.0, view.watermark.map_or(0, |writer| writer.0)]);
        }
        let numbers: Vec<u8> = numbers.into_iter().flat_map(u64::to_le_bytes).collect();
        let cluster = self.node.cluster.0.to_le_bytes();
        CacheKey::of(&[b"map list", &cluster, &numbers])
    }

    /// Takes in what an earlier attachment has saved, the first time that it is called.
    async fn load_list(&self, container: &Container) {
        let Some(fenced_at) = with_saved(container, SavedPages::take_fenced_at).flatten() else {
            return;
        };
        let key = self.list_key(container, fenced_at);
        let bytes = self.node.flash.get(key).await;
        if let Some(Ok(list)) = bytes.map(|bytes| decode::<SavedMapList>(&bytes)) {
            with_saved(container, |saved| saved.adopt(&list.pages));
        }
    }

    /// Answers a miss of the metacache from saved pages, which it keeps again.
    pub(crate) async fn look_up_saved(
        &self,
        container: &Container,
        range: &Range<u32>,
    ) -> Option<Vec<KnownExtent>> {
        self.saves_map(container).then_some(())?;
        self.load_list(container).await;
        let stamps: Vec<(u32, u64)> = with_saved(container, |saved| {
            let stamped = |page| Some((page, saved.stamp(page)?));
            pages_of(range).filter_map(stamped).collect()
        })?;
        let loads: Vec<_> = stamps.iter().map(|one| self.load_page(one.1)).collect();
        let loaded = join_all(loads).await;
        container.with(|state| {
            for ((page, stamp), extents) in stamps.into_iter().zip(loaded) {
                if extents.is_some_and(|extents| state.cache.restore(page, stamp, extents)) {
                    self.node.map_hits.increment();
                }
            }
            state.cache.look_up(range)
        })
    }

    /// Saves the pages that a look-up of `range` has just filled.
    pub(crate) fn save_looked_up(&self, container: &Container, range: &Range<u32>) {
        if self.saves_map(container) {
            for page in range.start.div_ceil(PAGE_BLOCKS)..range.end / PAGE_BLOCKS {
                container.with(|state| self.save_page(&mut state.cache, page));
            }
        }
    }

    /// Saves, in the background, the containers that have changed and then been quiet for a period.
    pub(super) fn save_quiet_maps(self: &Arc<Self>) {
        if !self.is_on() || !self.node.flash.is_up() {
            return;
        }
        let mut due = self.containers.known();
        due.retain(|container| with_saved(container, SavedPages::is_due) == Some(true));
        if due.is_empty() || self.lease.is_lost() || self.is_saving_map.swap(true, SeqCst) {
            return;
        }
        let shared = Arc::clone(self);
        self.env.spawn("proxy-save-map", async move {
            shared.save_maps(&due).await;
            shared.is_saving_map.store(false, SeqCst);
        });
    }

    /// Saves what has changed, for the next attachment.
    pub(crate) async fn save_maps_at_detach(&self) {
        if self.is_on() && self.node.flash.is_up() {
            let mut stale = self.containers.known();
            stale.retain(|container| with_saved(container, |one| one.is_stale()) == Some(true));
            let saving = Box::pin(self.save_maps(&stale));
            let _saved_or_slow = self.env.timeout(DETACH_TIMEOUT, saving).await;
        }
    }

    async fn save_maps(&self, containers: &[Arc<Container>]) {
        for some in containers.chunks(CONTAINERS_AT_ONCE) {
            let saves: Vec<_> = some.iter().map(|one| self.save_map(one)).collect();
            join_all(saves).await;
        }
    }

    async fn save_map(&self, container: &Container) {
        self.load_list(container).await;
        let changed = with_saved(container, SavedPages::begin_save).unwrap_or_default();
        for some in changed.chunks(Knob::SavedPages.of(PAGES_AT_ONCE)) {
            for page in some {
                container.with(|state| self.save_page(&mut state.cache, *page));
            }
            if some.len() == Knob::SavedPages.of(PAGES_AT_ONCE) {
                self.node.flash.flush().await;
            }
        }
        // After a split the index is the former shard's, and the new log may still reach it.
        let seen = self.view_of(container, &(0..1)).await;
        let Some((group, view)) = seen.filter(|(_, view)| view.last_change <= view.index) else {
            with_saved(container, SavedPages::save_later);
            return;
        };
        let index = view.last_change;
        let key = self.list_key(container, LastChange { group, index });
        let pages = with_saved(container, |saved| saved.list()).unwrap_or_default();
        let list = encode(&SavedMapList { pages });
        self.node.flash.replace(key, &[&list]);
    }

    /// The shard's view of `range`, if nobody has fenced this attachment out. It fills no cache.
    pub(crate) async fn view_of(
        &self,
        container: &Container,
        range: &Range<u32>,
    ) -> Option<(GroupId, MapView)> {
        let group = self.lease.group_of(container)?;
        let request = self.lease.look_up_request(container, range);
        let reply = self.groups.shard(group, request, LOOK_UP_TIMEOUT).await;
        let (ShardReply::View(view) | ShardReply::History(HistoryAnswer::View { view, .. })) =
            reply.ok()?
        else {
            return None;
        };
        let is_own = view.generation <= Some(self.lease.generation()) && !self.lease.is_lost();
        is_own.then_some((group, view))
    }
}
