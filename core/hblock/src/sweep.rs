//! Name reconciliation: asks the shards what became of the blobs that a store holds.
//!
//! A blob whose write was given up may never be named by its shard's feed. A slow sweep finds it:
//! over all names once after a restart or when a feed has overflowed, and else over the new ones
//! (`unswept`). It also learns anew which grains are dead, since a crash loses the latest trims.
//!
//! Invariants: a sweep proposes, the shard decides: only what it calls collected is deleted; what
//! it does not know is kept, counted, and named in the log.
//! Does not: hurry.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BlobName, Knob, Phase, Sequence, event};
use hedgerow_protocol::{NAMES_MAX, NameState, ShardReply, ShardRequest};

use crate::context::Context;
use crate::local::LocalStore;

/// The longest pause before a sweep that is owed: after a restart, or after an unanswered question.
const OWED_PAUSE: Duration = Duration::from_secs(20);

/// The fewest names that a sweep lists at once.
const PAGE_MIN: usize = 64;

/// What to do with a name after its shard answered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fate {
    /// It stays.
    Keep,
    /// It is freed.
    Delete,
    /// It stays, and is counted as unexplained.
    Quarantine,
}

/// The fate of a name, by what its shard said of it.
pub(crate) fn fate(state: NameState) -> Fate {
    match state {
        // A pending name may yet be committed: a later sweep asks again.
        NameState::Pending if active(Mutant::PendingNameDeleted) => Fate::Delete,
        NameState::Live | NameState::Pending => Fate::Keep,
        NameState::Collected => Fate::Delete,
        NameState::Unknown => Fate::Quarantine,
    }
}

/// The first names of the list that share a container: one question to one shard.
pub(crate) fn same_container(names: &[BlobName]) -> &[BlobName] {
    let first = names.first().map(|name| name.container);
    let end = names
        .iter()
        .position(|name| Some(name.container) != first)
        .unwrap_or(names.len());
    &names[..end]
}

/// Sweeps over one store again and again, for as long as the task lives.
pub(crate) async fn run(context: Arc<Context>, local: Arc<LocalStore>) {
    let interval = context.config.sweep_interval;
    // A restart forgets the unswept names, and any sweep that a full listing has asked for.
    let mut is_all_due = local.store().usage().blobs > 0;
    let mut is_owed = is_all_due;
    loop {
        let pause = if is_owed {
            interval.min(OWED_PAUSE)
        } else {
            interval
        };
        let wanted = std::pin::pin!(local.sweep_wanted());
        let is_wanted = matches!(
            select(wanted, context.env.sleep(pause)).await,
            Either::Left(_)
        );
        let mut sweep = Sweep {
            context: &context,
            local: &local,
            freed: 0,
            is_unanswered: false,
        };
        if is_all_due || is_wanted {
            is_all_due = !sweep.all().await;
        } else {
            sweep.unswept().await;
        }
        if sweep.freed > 0 {
            let text = format!("{}: a sweep freed {} blobs", local.id(), sweep.freed);
            event!(context.env, Info, "hblock", "{text}");
        }
        is_owed = is_all_due || sweep.is_unanswered;
    }
}

/// Tells `local` which grains of `names`, all of one shard, are dead. A failure is left to the next sweep.
pub(crate) async fn learn_trims(context: &Context, local: &LocalStore, names: &[BlobName]) {
    let shards = &context.shards;
    let Some(first) = names.first() else {
        return;
    };
    if let Some(group) = shards.shard_of(first.container) {
        let request = ShardRequest::LiveGrains(names.to_vec());
        let asked = shards.ask(group, request, context.config.shard_timeout);
        if let Ok(ShardReply::LiveGrains(blobs)) = asked.await
            && local.trim(blobs).await.is_ok()
        {
            return;
        }
    }
    local.sweep_again(names.iter().copied());
}

/// One sweep.
struct Sweep<'a> {
    context: &'a Context,
    local: &'a LocalStore,
    freed: usize,
    /// A shard did not answer for some names.
    is_unanswered: bool,
}

impl Sweep<'_> {
    /// Returns whether every name was settled, or left to the next sweep.
    async fn all(&mut self) -> bool {
        drop(self.local.take_unswept());
        self.range(None, None).await
    }

    async fn unswept(&mut self) {
        for (first, last) in self.local.take_unswept().into_ranges() {
            let before = BlobName {
                sequence: Sequence(first.sequence.0.saturating_sub(1)),
                ..first
            };
            if !self.range(Some(before), Some(last)).await {
                self.local.sweep_again([first, last]);
            }
        }
    }

    /// Asks about the names that follow `after`, up to `last`. Returns whether all could be listed.
    async fn range(&mut self, mut after: Option<BlobName>, last: Option<BlobName>) -> bool {
        let (context, local) = (self.context, self.local);
        let _phase = context.env.phase(Phase::Collection);
        let mut page = PAGE_MIN;
        while after.is_none() || after != last {
            let listed = local
                .store()
                .list(after, page.min(Knob::NamesPage.of(NAMES_MAX)));
            let Ok(mut names) = listed.await else {
                return false;
            };
            names.retain(|name| last.is_none_or(|last| *name <= last));
            let asked = same_container(&names);
            let Some(end) = asked.last() else { break };
            after = Some(*end);
            // Only one container's names are used, and a thin disk has few in each.
            page = (4 * asked.len()).max(PAGE_MIN);
            if let Some(states) = context.name_states(local.id(), asked).await {
                self.freed += settle(local, asked, &states).await;
            } else {
                local.sweep_again(asked.iter().copied());
                self.is_unanswered = true;
            }
            learn_trims(context, local, asked).await;
            context.env.sleep(context.config.sweep_pause).await;
        }
        true
    }
}

/// Acts on the answers; how many blobs were freed.
pub(crate) async fn settle(local: &LocalStore, names: &[BlobName], states: &[NameState]) -> usize {
    let mut free = Vec::new();
    for (name, state) in names.iter().zip(states) {
        if matches!(state, NameState::Pending | NameState::Unknown) {
            local.sweep_again([*name]);
        }
        match fate(*state) {
            Fate::Keep => local.release(*name),
            Fate::Delete => free.push(*name),
            Fate::Quarantine => local.quarantine(*name),
        }
    }
    if free.is_empty() || local.delete(free.clone()).await.is_ok() {
        return free.len();
    }
    local.sweep_again(free);
    0
}
