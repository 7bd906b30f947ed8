//! Gets a store its fragments of coded blobs: from its predecessor, or by decoding k others.
//!
//! Invariants: the store's position is always the one that the shard has just named; a fragment is
//! confirmed only under an epoch in which its position was the store's; nothing here needs a key.
//! Does not: store or retry (catch-up and repair do).

use std::collections::BTreeMap;

use futures_util::future::join_all;
use hedgerow_env::{BlobName, ContainerId, PlacementEpoch, StoreId, event};
use hedgerow_protocol::{CodingQuery, Placement, ShardReply, ShardRequest};

use crate::context::Context;
use crate::fetch::{Blob, Fetch, Round};
use crate::local::LocalStore;
use crate::sources::is_down;

/// Blobs that one round rebuilds. Each takes its whole size in memory.
pub(crate) const ROUND_BLOBS: usize = 4;

pub(crate) async fn placement_of(context: &Context, companion: ContainerId) -> Option<Placement> {
    let group = context.shards.shard_of(companion)?;
    let request = ShardRequest::Coding(CodingQuery::Placement(companion));
    match context
        .shards
        .ask(group, request, context.config.shard_timeout)
        .await
    {
        Ok(ShardReply::Placed { placement }) => Some(placement),
        _ => None,
    }
}

/// The rebuild of one store's fragments in one companion.
pub(crate) struct Rebuild<'a> {
    context: &'a Context,
    own: StoreId,
    position: u8,
    /// The holders of each position, in the order in which they are asked.
    sources: Vec<(u8, Vec<StoreId>)>,
    /// Some source was too busy to say what it has.
    pub(crate) met_busy_source: bool,
}

impl<'a> Rebuild<'a> {
    /// `None` if the shard does not answer, or does not have `own` as a member.
    pub(crate) async fn new(
        context: &'a Context,
        own: StoreId,
        companion: ContainerId,
        holders: &[StoreId],
    ) -> Option<Self> {
        let placement = placement_of(context, companion).await?;
        let (position, view) = (placement.position_of(own)?, context.shards.view());
        let mut by_position = BTreeMap::<u8, Vec<StoreId>>::new();
        for holder in holders.iter().filter(|it| **it != own) {
            if let Some(position) = placement.position_of(*holder) {
                by_position.entry(position).or_default().push(*holder);
            }
        }
        let mut sources = Vec::from_iter(by_position);
        sources.sort_by_key(|(at, stores)| {
            (stores.iter().all(|it| is_down(&view, *it)), *at != position)
        });
        Some(Self {
            context,
            own,
            position,
            sources,
            met_busy_source: false,
        })
    }

    /// The store's fragments of up to [`ROUND_BLOBS`] names.
    pub(crate) async fn round(&mut self, names: &[BlobName]) -> Round {
        let needed = usize::from(names[0].container.read_quorum());
        let mut pending = BTreeMap::from_iter(names.iter().map(|name| (*name, Vec::<Blob>::new())));
        let (mut blobs, mut asked, mut failed) = (Vec::new(), 0, Vec::new());
        while let Some(fewest) = pending.values().map(Vec::len).min()
            && let Some((next, _)) = self.sources.get(asked)
        {
            let count = if *next == self.position {
                1
            } else {
                needed.saturating_sub(fewest).max(1)
            };
            let (wave, names) = (
                self.sources.iter().skip(asked).take(count),
                Vec::from_iter(pending.keys().copied()),
            );
            let fetches =
                Vec::from_iter(wave.map(|(_, stores)| self.fetch(names.clone(), stores.clone())));
            for (fetched, is_busy) in join_all(fetches).await {
                self.met_busy_source |= is_busy;
                failed.extend(fetched.is_empty().then_some(self.sources[asked].0));
                asked += 1;
                for fragment in fetched {
                    pending.entry(fragment.0.name).or_default().push(fragment);
                }
            }
            pending
                .retain(|_, others| self.own_fragment(others).map(|it| blobs.push(it)).is_none());
        }
        // A silent source costs the rebuild one time-out, not one in each round.
        self.sources.sort_by_key(|(at, _)| failed.contains(at));
        Round {
            blobs,
            unavailable: pending.into_keys().collect(),
        }
    }

    async fn fetch(&self, names: Vec<BlobName>, sources: Vec<StoreId>) -> (Vec<Blob>, bool) {
        let (mut fetch, mut blobs) = (
            Fetch::new(self.context, self.own, names, sources, false),
            Vec::new(),
        );
        while let Some(round) = fetch.next().await {
            blobs.extend(round.blobs);
        }
        (blobs, fetch.met_busy_source())
    }

    fn own_fragment(&self, fetched: &[Blob]) -> Option<Blob> {
        if let Some(own) = fetched
            .iter()
            .find(|it| it.0.position() == Some(self.position))
        {
            return Some(own.clone());
        }
        let (header, payload) = hedgerow_erasure::decode(fetched)?;
        hedgerow_erasure::encode(&header, &payload)
            .into_iter()
            .nth(self.position.into())
    }
}

/// Takes out of `names`, and returns, the fragments that cannot be confirmed now. A fragment of another
/// position is left from an earlier membership, and is deleted.
///
/// The caller is the feed's reader, so the store cannot leave and return before its CONFIRM.
pub(crate) async fn take_unconfirmable(
    context: &Context,
    local: &LocalStore,
    names: &mut Vec<(BlobName, PlacementEpoch)>,
) -> Vec<BlobName> {
    let coded = Vec::from_iter(names.extract_if(.., |it| it.0.container.scheme().is_some()));
    let mut refused = Vec::new();
    for some in coded.chunk_by(|one, next| one.0.container == next.0.container) {
        let placement = placement_of(context, some[0].0.container).await;
        let wanted = placement.and_then(|it| it.position_of(local.id()));
        for &(name, epoch) in some {
            let header = local.store().read_header(name).await;
            match (wanted, header.ok().and_then(|it| it.position())) {
                (Some(wanted), Some(held)) if wanted == held => {
                    names.push((name, epoch));
                    continue;
                }
                (Some(wanted), Some(held)) => {
                    let text = format!("{name} is fragment {held}, not {wanted}; it is rebuilt");
                    event!(context.env, Warn, "hblock", "{}: {text}", local.id());
                    // Also in a held store: its successor had it before this store was retired.
                    let _tried_again_with_the_next_confirm = local.store().delete(vec![name]).await;
                }
                _ => {}
            }
            refused.push(name);
        }
    }
    refused
}
