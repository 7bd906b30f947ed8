//! Name reconciliation: asks the shards what became of the blobs that a store holds.
//!
//! A blob whose write was given up may never be named by its shard's feed. A slow sweep over all
//! names finds it. It also learns anew which grains are dead, since a crash loses the latest trims.
//!
//! Invariants: a sweep proposes, the shard decides: only what it calls collected is deleted; what
//! it does not know is kept, counted, and named in the log.
//! Does not: hurry.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BlobName, Knob, Phase, event};
use hedgerow_protocol::{NAMES_MAX, NameState, ShardReply, ShardRequest};

use crate::context::Context;
use crate::local::LocalStore;

/// From the start until a store first learns of trims, at most.
const FIRST_PAUSE: Duration = Duration::from_secs(20);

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
    let (mut pause, mut frees) = (interval.min(FIRST_PAUSE), interval <= FIRST_PAUSE);
    loop {
        let wanted = std::pin::pin!(local.sweep_wanted());
        let is_wanted = matches!(
            select(wanted, context.env.sleep(pause)).await,
            Either::Left(_)
        );
        frees |= is_wanted;
        sweep(&context, &local, frees).await;
        pause = if frees { interval } else { interval - pause };
        frees = true;
    }
}

/// Tells `local` which grains of `names`, all of one shard, are dead. A failure is left to the next sweep.
pub(crate) async fn learn_trims(context: &Context, local: &LocalStore, names: &[BlobName]) {
    let shards = &context.shards;
    let group = (names.first()).and_then(|name| shards.shard_of(name.container));
    let Some(group) = group.filter(|_| local.has_level_of_grains()) else {
        return;
    };
    let request = ShardRequest::LiveGrains(names.to_vec());
    let asked = shards.ask(group, request, context.config.shard_timeout);
    if let Ok(ShardReply::LiveGrains(blobs)) = asked.await {
        let _later = local.trim(blobs).await;
    }
}

/// Without `frees` it only learns of trims.
async fn sweep(context: &Context, local: &LocalStore, frees: bool) {
    if !frees && !local.has_level_of_grains() {
        return;
    }
    let _phase = context.env.phase(Phase::Collection);
    let mut after = None;
    let mut freed = 0_usize;
    // What cannot be listed now is left to the next sweep.
    while let Ok(names) = local
        .store()
        .list(after, Knob::NamesPage.of(NAMES_MAX))
        .await
    {
        let asked = same_container(&names);
        let Some(last) = asked.last() else { break };
        after = Some(*last);
        if frees && let Some(states) = context.name_states(local.id(), asked).await {
            freed += settle(local, asked, &states).await;
        }
        learn_trims(context, local, asked).await;
        context.env.sleep(context.config.sweep_pause).await;
    }
    if freed > 0 {
        let store = local.id();
        event!(
            context.env,
            Info,
            "hblock",
            "{store}: a sweep freed {freed} blobs"
        );
    }
}

/// Acts on the answers; how many blobs were freed.
pub(crate) async fn settle(local: &LocalStore, names: &[BlobName], states: &[NameState]) -> usize {
    let mut free = Vec::new();
    for (name, state) in names.iter().zip(states) {
        match fate(*state) {
            Fate::Keep => local.release(*name),
            Fate::Delete => free.push(*name),
            Fate::Quarantine => local.quarantine(*name),
        }
    }
    let count = free.len();
    if free.is_empty() || local.delete(free).await.is_err() {
        return 0;
    }
    count
}
