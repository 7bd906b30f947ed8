//! Finds the sources of a write's chunks: in the cache, and else through hooks and manifests.
//!
//! Invariant: a look-up changes only the cache, so it can be dropped at any point.
//! Does not: retry. What it misses is stored again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use futures_util::future::join_all;
use hedgerow_env::{BlobName, ContainerId, GroupId, Sequence};
use hedgerow_protocol::{
    DedupAnswer, DedupQuery, Hook, Manifest, ShardReply, ShardRequest, hooks_of,
};

use super::cache::Indexed;
use super::matches::Matches;
use super::patience::SHARD_TIMEOUT;
use super::{Dedup, by_shard, follow, locked};

/// Without credit, only a write with so many unknown chunks waits for the index: 256 KiB take
/// several times as long to store as a question does.
const PROBED_CHUNKS_MIN: usize = 64;
/// It first asks for so many hooks, and for the others only after a hit.
pub(super) const PROBE_HOOKS: usize = 2;
/// The chunks that are loaded after the blobs that one write's hooks lead to, in all.
const FOLLOWING_CHUNKS: usize = 256;
/// The chunks that are loaded ahead of a copy that goes on in order: 8 MiB of data, in 40 KiB.
const READ_AHEAD_CHUNKS: usize = 2048;
/// Look-ups of one disk in the background.
const LOADING_MAX: usize = 4;

/// A look-up in the background, counted until it is dropped.
struct Loading(Arc<Dedup>);

impl Drop for Loading {
    fn drop(&mut self) {
        self.0.loading.fetch_sub(1, Relaxed);
    }
}

impl Dedup {
    /// Searches the cache. Returns the hooks that the write is to wait for, and whether they are
    /// only a probe.
    pub(super) fn search(self: &Arc<Self>, matches: &mut Matches) -> (Vec<Hook>, bool) {
        self.search_cache(matches);
        let mut hooks = hooks_of(matches.unmatched());
        if hooks.is_empty() || locked(&self.credit).spend(self.env.now()) {
            return (hooks, false);
        }
        hooks.truncate(PROBE_HOOKS);
        if matches.unmatched().count() >= PROBED_CHUNKS_MIN {
            return (hooks, true);
        }
        // This write is stored, but those that follow it may find their sources.
        if matches.unmatched().any(|one| one.is_sampled())
            && let Some(loading) = self.begin_loading()
        {
            self.env.spawn("dedup-look-up", async move {
                if loading.0.load_hooks(hooks).await {
                    locked(&loading.0.credit).refill();
                }
            });
        }
        (Vec::new(), false)
    }

    /// Asks for `hooks`, and searches what they lead to.
    pub(super) async fn look_up(
        self: &Arc<Self>,
        matches: &mut Matches,
        hooks: Vec<Hook>,
        is_probe: bool,
    ) {
        let is_hit = self.load_hooks(hooks).await;
        // Also after a miss: another write may have loaded or stored the sources meanwhile.
        self.search_cache(matches);
        if is_hit && is_probe && self.load_hooks(hooks_of(matches.unmatched())).await {
            self.search_cache(matches);
        }
    }

    pub(super) fn search_cache(self: &Arc<Self>, matches: &mut Matches) {
        if !matches.search(&self.pool.cache, self.domain) {
            return;
        }
        locked(&self.credit).refill();
        for (indexed, _) in matches.blobs().into_values() {
            let next = locked(&indexed.read_ahead).take();
            if let Some(next) = next.filter(|next| !self.pool.cache.has(*next))
                && let Some(loading) = self.begin_loading()
            {
                self.env.spawn("dedup-read-ahead", async move {
                    let (dedup, blobs) = (&loading.0, vec![next]);
                    dedup.load_from_shards(blobs, READ_AHEAD_CHUNKS).await;
                });
            }
        }
    }

    fn begin_loading(self: &Arc<Self>) -> Option<Loading> {
        let before = self.loading.fetch_add(1, Relaxed);
        let loading = Loading(Arc::clone(self));
        (before < LOADING_MAX).then_some(loading)
    }

    /// Brings the manifests that `hooks` lead to into the cache. True if they lead anywhere.
    async fn load_hooks(&self, mut hooks: Vec<Hook>) -> bool {
        let mut is_hit = false;
        if let Some(spill) = &self.pool.spill {
            let mut known = BTreeSet::new();
            for blob in spill.blobs_of(self.domain, &hooks).await {
                if let Some(indexed) = spill.get(self.domain, blob).await {
                    known.extend(indexed.manifest.hooks());
                    self.take_from_flash(&indexed);
                    is_hit = true;
                }
            }
            hooks.retain(|hook| !known.contains(hook));
        }
        let sorted = by_shard(&self.groups, hooks, |hook| hook.home(self.domain));
        let questions = sorted.into_iter();
        let questions = questions.map(|(group, hooks)| self.ask_hooks(group, hooks));
        let found = join_all(questions).await;
        let blobs: BTreeSet<BlobName> = found.into_iter().flatten().collect();
        let mut wanted = Vec::new();
        for &blob in &blobs {
            if self.pool.cache.relink(blob) {
                continue;
            }
            if let Some(spill) = &self.pool.spill
                && let Some(indexed) = spill.get(self.domain, blob).await
            {
                self.take_from_flash(&indexed);
            } else {
                wanted.push(blob);
            }
        }
        let following_chunks = FOLLOWING_CHUNKS / wanted.len().max(1);
        self.load_from_shards(wanted, following_chunks).await;
        is_hit || !blobs.is_empty()
    }

    fn take_from_flash(&self, indexed: &Arc<Indexed>) {
        if !self.pool.cache.relink(indexed.blob) {
            self.pool.counters.manifests_from_flash.increment();
            self.pool.remember(indexed);
        }
    }

    async fn ask_hooks(&self, group: GroupId, hooks: Vec<Hook>) -> Vec<BlobName> {
        let (domain, counters) = (self.domain, &self.pool.counters);
        let answer = self.ask(group, DedupQuery::Hooks { domain, hooks }).await;
        let Some(DedupAnswer::Hooks(found)) = answer else {
            counters.look_ups_failed.increment();
            return Vec::new();
        };
        let found: Vec<BlobName> = found.into_iter().flatten().collect();
        match found.is_empty() {
            true => counters.look_ups_missed.increment(),
            false => counters.look_ups_hit.increment(),
        }
        found
    }

    async fn load_from_shards(&self, blobs: Vec<BlobName>, following_chunks: usize) {
        let following_chunks = u32::try_from(following_chunks).expect("a small constant");
        let load = |(group, blobs): (GroupId, Vec<BlobName>)| async move {
            let query = DedupQuery::Manifests {
                domain: self.domain,
                blobs: blobs.clone(),
                following_chunks,
            };
            if let Some(DedupAnswer::Manifests(found)) = self.ask(group, query).await {
                self.take_loaded(&blobs, found);
            }
        };
        let sorted = by_shard(&self.groups, blobs, |blob| blob.container);
        join_all(sorted.into_iter().map(load)).await;
    }

    /// Caches the answer for `asked`. A write that uses one of their successors is copying in
    /// order, so the middle one of each container starts the next read-ahead.
    fn take_loaded(&self, asked: &[BlobName], found: Vec<(BlobName, Manifest)>) {
        let mut successors = BTreeMap::<ContainerId, Vec<Arc<Indexed>>>::new();
        for (blob, manifest) in found {
            if !manifest.is_valid() {
                continue;
            }
            let indexed = Indexed::new(blob, self.domain, manifest);
            indexed.is_published.store(true, Relaxed);
            self.pool.counters.manifests_loaded.increment();
            self.pool.remember(&indexed);
            if !asked.contains(&blob) {
                successors.entry(blob.container).or_default().push(indexed);
            }
        }
        for following in successors.into_values() {
            let last = following[following.len() - 1].blob;
            let sequence = Sequence(last.sequence.0.saturating_add(1));
            let middle = &following[(following.len() - 1) / 2];
            *locked(&middle.read_ahead) = Some(BlobName { sequence, ..last });
        }
    }

    async fn ask(&self, group: GroupId, query: DedupQuery) -> Option<DedupAnswer> {
        if !locked(&self.question_rests).admit(group, self.env.now()) {
            return None;
        }
        let request = ShardRequest::Dedup(query);
        let reply = self.groups.shard(group, request, SHARD_TIMEOUT).await;
        locked(&self.question_rests).note(group, reply.is_ok(), self.env.now());
        match reply.ok()? {
            ShardReply::Dedup(answer) => Some(answer),
            ShardReply::Refused(refusal) => {
                follow(&self.env, &self.groups, &refusal).await;
                None
            }
            _ => None,
        }
    }
}
