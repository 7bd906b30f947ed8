//! Pins the blobs that a write refers to, under the write's name.
//!
//! Invariant: a source stays only if its shard has answered that its grains are pinned. A pin with an unknown
//! outcome is not used, and is left to the shard's sweep.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use futures_util::future::join_all;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BlobName, GroupId, Phase};
use hedgerow_protocol::{
    DedupCommand, GrainSet, Located, PinBlobs, ShardCommand, ShardOutcome, hooks_of,
};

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
    pub(super) granted: BTreeMap<BlobName, GrainSet>,
    /// Where the pinned blobs are.
    pub(super) located: Located,
}

/// Where the pinned blobs are, and the grains that each pin keeps.
pub(super) type Pinned = (Located, BTreeMap<BlobName, GrainSet>);

/// The answer to a [`Dedup::pin_command`].
pub(super) fn pinned(outcome: ShardOutcome) -> Option<Pinned> {
    let ShardOutcome::PinnedGrains(located, granted) = outcome else {
        return None;
    };
    let granted = granted.into_iter().map(|one| (one.blob, one.grains));
    Some((*located, granted.collect()))
}

impl Dedup {
    pub(super) fn pin_command(
        &self,
        (by, copies): (BlobName, u8),
        wanted: &[(BlobName, GrainSet)],
    ) -> ShardCommand {
        let (blobs, grains) = wanted.iter().cloned().unzip();
        let pin = Box::new(PinBlobs {
            by,
            domain: self.domain,
            copies,
            blobs,
        });
        ShardCommand::Dedup(DedupCommand::PinGrains(pin, grains))
    }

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
        wanted.retain(|blob, (_, grains)| {
            (pins.granted.get(blob)).is_none_or(|has| !grains.without(has).is_empty())
        });
        let sorted = by_shard(&self.groups, wanted.into_values(), |(one, _)| {
            one.blob.container
        });
        let (by, copies) = (pins.by, pins.copies);
        let ask = |(group, sources): (GroupId, Vec<(Arc<Indexed>, GrainSet)>)| async move {
            let answer = self.pin_in(group, (by, copies), &sources).await;
            (sources, answer)
        };
        let (counters, mut is_refused) = (&self.pool.counters, false);
        for (sources, answer) in join_all(sorted.into_iter().map(ask)).await {
            let Some((located, mut granted)) = answer else {
                counters.pins_failed.add(sources.len() as u64);
                sources.iter().for_each(|(one, _)| matches.refuse(one.blob));
                continue;
            };
            for (source, wanted) in sources {
                let grains = granted.remove(&source.blob);
                let is_whole = grains
                    .as_ref()
                    .is_some_and(|has| wanted.without(has).is_empty());
                match grains {
                    _ if !is_whole && active(Mutant::RefusedPinUsed) => {
                        pins.granted.insert(source.blob, wanted);
                    }
                    Some(grains) => {
                        counters.pins_granted.increment();
                        source.is_published.store(true, Relaxed);
                        pins.granted.insert(source.blob, grains);
                    }
                    None => {
                        counters.pins_refused.increment();
                        self.pool.forget(self.domain, source.blob);
                        matches.refuse(source.blob);
                        is_refused = true;
                    }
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
        sources: &[(Arc<Indexed>, GrainSet)],
    ) -> Option<Pinned> {
        if !locked(&self.pin_rests).admit(group, self.env.now()) {
            return None;
        }
        let _phase = self.env.phase(Phase::Pin);
        let mut unpublished = Vec::from_iter(sources.iter().map(|(source, _)| Arc::clone(source)));
        unpublished.retain(|source| !source.is_published.load(Relaxed));
        let wanted = sources
            .iter()
            .map(|(source, grains)| (source.blob, grains.clone()));
        let wanted: Vec<_> = wanted.collect();
        let pin = self.pin_command((by, copies), &wanted);
        let proposing = async {
            // A shard pins only blobs whose manifests it has.
            for (_, command) in index_commands(unpublished) {
                self.transport.propose(group, command).await?;
            }
            self.transport.propose(group, pin).await
        };
        let outcome = self.env.timeout(SHARD_TIMEOUT, proposing).await;
        let outcome = outcome.ok().and_then(Result::ok);
        locked(&self.pin_rests).note(group, outcome.is_some(), self.env.now());
        match outcome? {
            ShardOutcome::Refused(refusal) => {
                follow(&self.env, &self.groups, &refusal).await;
                None
            }
            outcome => pinned(outcome),
        }
    }

    /// Whether all grains were pinned. What is pinned in vain is left to the shards' sweep.
    pub(crate) async fn pin_all(
        &self,
        by: (BlobName, u8),
        blobs: BTreeMap<BlobName, GrainSet>,
    ) -> bool {
        let _phase = self.env.phase(Phase::Pin);
        let wanted = blobs.len();
        let pin = |(group, blobs): (GroupId, Vec<(BlobName, GrainSet)>)| async move {
            let proposing = self.transport.propose(group, self.pin_command(by, &blobs));
            let outcome = self.env.timeout(SHARD_TIMEOUT, proposing).await;
            let outcome = outcome.ok().and_then(Result::ok);
            let answer = outcome.and_then(pinned);
            let (_, granted) = answer.unwrap_or_default();
            let is_granted = |(blob, grains): &&(BlobName, GrainSet)| {
                (granted.get(blob)).is_some_and(|has| grains.without(has).is_empty())
            };
            blobs.iter().filter(is_granted).count()
        };
        let sorted = by_shard(&self.groups, blobs, |(blob, _)| blob.container);
        let counts = join_all(sorted.into_iter().map(pin)).await;
        counts.into_iter().sum::<usize>() == wanted
    }
}
