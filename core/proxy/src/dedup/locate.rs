//! Finds out where the blobs are that a container refers to and another shard keeps.
//!
//! Invariant: a placement that was learned earlier stays in use while its shard is silent, but it
//! never shows that a blob is damaged: only a fresh one does.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use hedgerow_env::{BlobName, ContainerId, Env, GroupId, Knob};
use hedgerow_net::GroupClient;
use hedgerow_protocol::{
    DEDUP_ITEMS_MAX, DedupAnswer, DedupQuery, Located, ShardReply, ShardRequest,
};

use super::{by_shard, follow};
use crate::container::{Container, KnownExtent, blob_of};
use crate::timeouts::LOOK_UP_TIMEOUT;

/// Placements that a container remembers, in about 40 KiB, beside those of one read.
const PLACEMENTS_MAX: usize = 256;

/// Which placements are asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Freshness {
    /// Those that the container does not know.
    Known,
    /// Also those that did not come with the look-up of the extents.
    Fresh,
}

/// Whether a look-up in `home` leaves out the placement of `other`.
fn is_foreign(home: ContainerId, other: ContainerId) -> bool {
    (home.family, home.index) != (other.family, other.index)
}

/// Has `container` learn the placements of the blobs that `extents` name, and the extents the
/// members that lack them. True if every such placement is as fresh as the extents' look-up.
pub(crate) async fn locate_blobs(
    (env, groups): (&Env, &GroupClient),
    container: &Container,
    extents: &mut [KnownExtent],
    freshness: Freshness,
) -> bool {
    let (mut wanted, mut is_fresh) = (BTreeSet::new(), true);
    container.with(|state| {
        for blob in extents.iter().filter_map(blob_of) {
            let is_foreign = is_foreign(container.id, blob.container);
            let is_known = state.placements.contains_key(&blob.container);
            if !is_known || is_foreign && freshness == Freshness::Fresh {
                wanted.insert(blob);
            } else {
                is_fresh &= !is_foreign;
            }
        }
    });
    if wanted.is_empty() {
        return is_fresh;
    }
    let mut questions = Vec::new();
    for (group, blobs) in by_shard(groups, wanted, |blob| blob.container) {
        for some in blobs.chunks(DEDUP_ITEMS_MAX) {
            questions.push(ask(env, groups, group, some.to_vec()));
        }
    }
    is_fresh &= !questions.is_empty();
    for answer in join_all(questions).await {
        is_fresh &= answer.as_ref().is_some_and(|one| one.missing.is_empty());
        learn_located(container, extents, answer.unwrap_or_default());
    }
    is_fresh
}

async fn ask(
    env: &Env,
    groups: &GroupClient,
    group: GroupId,
    blobs: Vec<BlobName>,
) -> Option<Located> {
    let request = ShardRequest::Dedup(DedupQuery::Locate(blobs));
    match groups.shard(group, request, LOOK_UP_TIMEOUT).await.ok()? {
        ShardReply::Dedup(DedupAnswer::Located(located)) => Some(located),
        ShardReply::Refused(refusal) => {
            follow(env, groups, &refusal).await;
            None
        }
        _ => None,
    }
}

/// Takes in a shard's answer on blobs that `extents` name.
pub(crate) fn learn_located(container: &Container, extents: &mut [KnownExtent], located: Located) {
    container.with(|state| {
        if state.placements.len() >= Knob::ForeignPlacements.of(PLACEMENTS_MAX) {
            let named = extents.iter().filter_map(blob_of);
            let named: BTreeSet<_> = named.map(|blob| blob.container).collect();
            let is_kept = |id| !is_foreign(container.id, id) || named.contains(&id);
            state.placements.retain(|id, _| is_kept(*id));
        }
    });
    for (id, placement) in located.placements {
        container.learn(id, placement);
    }
    for (blob, stores) in located.incomplete {
        for extent in extents.iter_mut().filter(|one| blob_of(one) == Some(blob)) {
            extent.missing = Some(stores.clone().into());
        }
    }
}
