//! Comparing a store with a shard: finds the copies that are silently missing, or silently back.
//!
//! A store that reads a feed from its beginning is new there, or lost records whose names it does
//! not know. In the second case it lacks blobs that every other member takes it to hold, and nobody
//! would send them again; or it holds blobs again that it had deleted, and the feed has forgotten
//! since that they were collected, or that the store left their container.
//!
//! Invariants: a blob is listed for repair only when the shard counted this store as a holder and
//! it is not held; the list of wounds is never filled by this alone; only what the shard calls
//! collected is deleted; the feed's position does not become durable before the comparison is over,
//! so that a restart begins it again.
//! Does not: fetch anything (the repair does, after it asked the shard), or leave a container (the
//! feed's reader does, so that it cannot be placed there meanwhile).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use hedgerow_env::{BlobName, ContainerId, ContainerIndex, GroupId, Phase, PlacementEpoch, event};
use hedgerow_protocol::{HBlockRefusal, NameState, Placement, ShardReply, ShardRequest};

use crate::context::Context;
use crate::local::LocalStore;
use crate::repair_queue::QUEUED_REPAIRS_MAX;
use crate::sweep;

/// Pause after a question that was not answered, and while many wounds wait for their repair.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// How often a scrub asks for one page.
const PAGE_ATTEMPTS: u32 = 3;
/// With so many wounds listed the comparison waits: others need room in the list too.
const ENOUGH_WOUNDS: usize = QUEUED_REPAIRS_MAX / 2;

/// Returns when every blob that the shard counts the store for was looked for, or the store has
/// stopped.
pub(crate) async fn find_missing(context: &Context, local: &LocalStore, group: GroupId) {
    let mut after: Option<BlobName> = None;
    let mut missing = 0_u64;
    while local.stopped().is_none() {
        let listed = local.wound_counters().damaged;
        let request = ShardRequest::Holdings {
            store: local.id(),
            after,
        };
        let timeout = context.config.shard_timeout;
        let page = if usize::try_from(listed).is_ok_and(|listed| listed < ENOUGH_WOUNDS) {
            context.shards.ask(group, request, timeout).await
        } else {
            context.env.sleep(RETRY_PAUSE).await;
            continue;
        };
        let Ok(ShardReply::Holdings { names, next }) = page else {
            context.env.sleep(RETRY_PAUSE).await;
            continue;
        };
        match look_for(local, &names).await {
            Ok(count) => missing += count,
            // The store itself cannot tell now: the same page again.
            Err(_) => {
                context.env.sleep(RETRY_PAUSE).await;
                continue;
            }
        }
        let Some(next) = next else { break };
        after = Some(next);
        context.env.sleep(context.config.sweep_pause).await;
    }
    if missing > 0 {
        let store = local.id();
        event!(
            context.env,
            Warn,
            "hblock",
            "{store}: {missing} blobs that {group} counts it for were missing"
        );
    }
}

/// [`find_missing`] in every shard, for a store that [may lack blobs](crate::BlobStore::may_lack_blobs).
pub(crate) async fn find_missing_everywhere(context: Arc<Context>, local: Arc<LocalStore>) {
    let mut compared = BTreeSet::new();
    while local.stopped().is_none() {
        // Asked anew each time, since a split hands containers to a new shard.
        let mut groups = context.shards.groups().into_iter();
        match groups.find(|group| !compared.contains(group)) {
            Some(group) => {
                find_missing(&context, &local, group).await;
                compared.insert(group);
            }
            None if compared.is_empty() => context.env.sleep(RETRY_PAUSE).await,
            None => return local.store().note_compared(),
        }
    }
}

/// Deletes what is held of the shard's containers though it was collected; answers those of which the
/// store is no member, with the epochs of their placements. Returns when the shard answered for every
/// name, or the store has stopped.
pub(crate) async fn free_regained(
    context: &Context,
    local: &LocalStore,
    group: GroupId,
) -> Vec<(ContainerId, PlacementEpoch)> {
    let _phase = context.env.phase(Phase::Collection);
    let (mut left, mut freed) = (Vec::new(), 0);
    let containers = loop {
        match local.containers().await {
            Err(_) if local.stopped().is_none() => context.env.sleep(RETRY_PAUSE).await,
            listed => break listed.unwrap_or_default(),
        }
    };
    for container in containers {
        let (mut placement, mut after) = (None, None);
        while context.shards.shard_of(container) == Some(group) && local.stopped().is_none() {
            if placement.is_none() {
                placement = placement_of(context, group, container).await;
            }
            let Ok(names) = local.names_of(container, after).await else {
                context.env.sleep(RETRY_PAUSE).await;
                continue;
            };
            let Some(last) = names.last() else { break };
            // Names are answered by the shard that has the container, so that it had it before, too.
            let states = match placement {
                Some(_) => context.name_states(local.id(), &names).await,
                None => None,
            };
            let Some(states) = states else {
                context.env.sleep(RETRY_PAUSE).await;
                continue;
            };
            if let (None, Some(Some(placement))) = (after, &placement) {
                let mut members = placement.members.iter();
                if members.all(|member| member.store != local.id()) {
                    left.push((container, placement.epoch));
                    break;
                }
            }
            after = Some(*last);
            freed += sweep::settle(local, &names, &states).await;
            context.env.sleep(context.config.sweep_pause).await;
        }
    }
    if freed > 0 && !local.store().is_held() {
        let store = local.id();
        event!(
            context.env,
            Warn,
            "hblock",
            "{store}: {freed} blobs that {group} had collected were back, and are deleted"
        );
    }
    left
}

/// Where `container` is placed, if it is, as the shard's leader knows it; `None` without an answer.
async fn placement_of(
    context: &Context,
    group: GroupId,
    container: ContainerId,
) -> Option<Option<Placement>> {
    let before = container.index.0.checked_sub(1);
    let request = ShardRequest::ContainersAfter {
        family: container.family,
        disk: container.disk,
        after: before.map(ContainerIndex),
    };
    let timeout = context.config.shard_timeout;
    let Ok(ShardReply::ContainersAfter { found, .. }) =
        context.shards.ask(group, request, timeout).await
    else {
        return None;
    };
    let next = found.into_iter().next();
    let found = next.filter(|(next, _)| *next == container);
    Some(found.and_then(|(_, placement)| placement))
}

/// Lists what is not held for repair; how many.
async fn look_for(local: &LocalStore, names: &[BlobName]) -> Result<u64, HBlockRefusal> {
    let missing = absent(local, names).await?;
    missing.iter().for_each(|name| local.wound(*name));
    Ok(missing.len() as u64)
}

/// Those of `names` that the store should hold, does not hold, and has not listed for repair.
async fn absent(local: &LocalStore, names: &[BlobName]) -> Result<Vec<BlobName>, HBlockRefusal> {
    let mut missing = Vec::new();
    for name in names {
        let known = local.is_wounded(*name) || !local.with_member(|member| member.wants(*name));
        if !known && !local.holds(*name).await? {
            missing.push(*name);
        }
    }
    Ok(missing)
}

/// A scrub's comparison with every shard. A segment file that has vanished leaves no other trace in its store.
pub(crate) struct Comparison {
    /// The last one is being compared.
    groups: Vec<GroupId>,
    after: Option<BlobName>,
}

impl Comparison {
    pub(crate) fn new(context: &Context) -> Self {
        Self {
            groups: context.shards.groups(),
            after: None,
        }
    }

    /// The missing blobs of the next page, or `None` at the end. A shard that does not answer is passed over.
    pub(crate) async fn next(
        &mut self,
        context: &Context,
        local: &LocalStore,
    ) -> Option<Vec<BlobName>> {
        let (group, store) = (*self.groups.last()?, local.id());
        if self.after.is_some() {
            context.env.sleep(context.config.sweep_pause).await;
        }
        for _ in 0..PAGE_ATTEMPTS {
            if let Some((missing, next)) = self.page(context, local, group).await {
                self.after = next;
                self.groups
                    .truncate(self.groups.len() - usize::from(next.is_none()));
                return Some(missing);
            }
            context.env.sleep(RETRY_PAUSE).await;
        }
        event!(
            context.env,
            Warn,
            "hblock",
            "{store}: scrub: {group} does not say which blobs belong here"
        );
        self.groups.pop();
        self.after = None;
        Some(Vec::new())
    }

    async fn page(
        &self,
        context: &Context,
        local: &LocalStore,
        group: GroupId,
    ) -> Option<(Vec<BlobName>, Option<BlobName>)> {
        let (store, after) = (local.id(), self.after);
        let request = ShardRequest::Holdings { store, after };
        let page = context
            .shards
            .ask(group, request, context.config.shard_timeout);
        let Ok(ShardReply::Holdings { names, next }) = page.await else {
            return None;
        };
        let missing = absent(local, &names).await.ok()?;
        if missing.is_empty() {
            return Some((missing, next));
        }
        // A blob that was collected since the page was read is not missing.
        let states = context.name_states(store, &missing).await?;
        let live = missing
            .into_iter()
            .zip(states)
            .filter(|it| it.1 == NameState::Live);
        Some((live.map(|it| it.0).collect(), next))
    }
}
