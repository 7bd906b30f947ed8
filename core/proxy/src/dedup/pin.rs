//! Pins the blobs that a write refers to, under the write's name.
//!
//! Invariant: a source stays only if its shard has answered that it is pinned. A pin with an unknown
//! outcome is not used, and is left to the shard's sweep.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use futures_util::future::join_all;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BlobName, GroupId, Phase};
use hedgerow_protocol::{DedupCommand, Located, PinBlobs, ShardCommand, ShardOutcome, hooks_of};

use super::cache::Indexed;
use super::matches::Matches;
use super::patience::SHARD_TIMEOUT;
use super::publish::index_commands;
use super::{Dedup, by_shard, follow, locked};

/// The pins of one write.
pub(super) struct Pins {
    pub(super) by: BlobName,
    /// The disk's replication factor.
    pub(super) copies: u8,
    pub(super) granted: BTreeSet<BlobName>,
    /// Where the pinned blobs are.
    pub(super) located: Located,
}

impl Dedup {
    /// Pins the sources of `matches`. After a refusal it looks for others once: compaction may have
    /// moved the bytes to a new blob. If it is dropped, `pins` has what was granted by then.
    pub(super) async fn pin(self: &Arc<Self>, matches: &mut Matches, pins: &mut Pins) {
        if self.pin_once(matches, pins).await {
            let hooks = hooks_of(matches.unmatched());
            self.look_up(matches, hooks, false).await;
            self.pin_once(matches, pins).await;
        }
    }

    /// True if a shard refused any.
    async fn pin_once(&self, matches: &mut Matches, pins: &mut Pins) -> bool {
        let mut wanted = matches.blobs();
        wanted.retain(|blob, _| !pins.granted.contains(blob));
        let sorted = by_shard(&self.groups, wanted.into_values(), |one| one.blob.container);
        let (by, copies) = (pins.by, pins.copies);
        let ask = |(group, sources): (GroupId, Vec<Arc<Indexed>>)| async move {
            let answer = self.pin_in(group, (by, copies), &sources).await;
            (sources, answer)
        };
        let (counters, mut is_refused) = (&self.pool.counters, false);
        for (sources, answer) in join_all(sorted.into_iter().map(ask)).await {
            let Some(located) = answer else {
                counters.pins_failed.add(sources.len() as u64);
                sources.iter().for_each(|one| matches.refuse(one.blob));
                continue;
            };
            for source in sources {
                if located.missing.contains(&source.blob) && !active(Mutant::RefusedPinUsed) {
                    counters.pins_refused.increment();
                    self.pool.forget(self.domain, source.blob);
                    matches.refuse(source.blob);
                    is_refused = true;
                } else {
                    counters.pins_granted.increment();
                    source.is_published.store(true, Relaxed);
                    pins.granted.insert(source.blob);
                }
            }
            pins.located.placements.extend(located.placements);
            pins.located.incomplete.extend(located.incomplete);
        }
        is_refused
    }

    /// `None`: the outcome is unknown, or the shard was not asked.
    async fn pin_in(
        &self,
        group: GroupId,
        (by, copies): (BlobName, u8),
        sources: &[Arc<Indexed>],
    ) -> Option<Located> {
        if !locked(&self.pin_rests).admit(group, self.env.now()) {
            return None;
        }
        let _phase = self.env.phase(Phase::Pin);
        let mut unpublished = sources.to_vec();
        unpublished.retain(|source| !source.is_published.load(Relaxed));
        let pin = DedupCommand::Pin(Box::new(PinBlobs {
            by,
            domain: self.domain,
            copies,
            blobs: sources.iter().map(|source| source.blob).collect(),
        }));
        let proposing = async {
            // A shard pins only blobs whose manifests it has.
            for (_, command) in index_commands(unpublished) {
                self.committers.propose(group, command).await?;
            }
            let command = ShardCommand::Dedup(pin);
            self.committers.propose(group, command).await
        };
        let outcome = self.env.timeout(SHARD_TIMEOUT, proposing).await;
        let outcome = outcome.ok().and_then(Result::ok);
        locked(&self.pin_rests).note(group, outcome.is_some(), self.env.now());
        match outcome? {
            ShardOutcome::Pinned(located) => Some(*located),
            ShardOutcome::Refused(refusal) => {
                follow(&self.env, &self.groups, &refusal).await;
                None
            }
            _ => None,
        }
    }
}
