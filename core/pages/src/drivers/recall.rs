//! A shard leader's search for pinned blobs that are mostly dead, whose pins it recalls.
//!
//! Invariants: a search takes at most a fiftieth of the time; a shard that has not changed is not searched
//! again, unless its stores have become fuller.

use std::collections::BTreeMap;
use std::time::Duration;

use hedgerow_env::{Backoff, GroupId, Instant, StoreId};
use hedgerow_protocol::{
    DEDUP_ITEMS_MAX, DedupCommand, Recall, ShardCommand, ShardRequest, rewritten_live_percent,
};

use super::Drivers;
use crate::service::read_local;
use crate::shard::dedup::recall::Search;
use crate::state::View;

/// The least pause between two searches, in rounds of the drivers.
const PAUSE_ROUNDS: u32 = 3;
/// The pause doubles up to this while searches find the same pins: their writers cannot copy now.
const PAUSE_MAX: Duration = Duration::from_secs(600);
/// The pause in multiples of the time that the search spent reading.
const REST_FACTOR: u32 = 50;

/// The live percentage up to which each store's blobs are rewritten.
type Thresholds = BTreeMap<StoreId, u8>;

/// What one search did.
#[derive(Default)]
struct Searched {
    recalls: usize,
    reading: Duration,
    has_failed: bool,
}

impl Drivers {
    /// The searches of one shard, as long as it is led here.
    pub(super) async fn recall_pins(self, group: GroupId) {
        let pause = self.config.round * PAUSE_ROUNDS;
        let (mut searched_at, mut highest, mut recalled) = (None, 0, 0);
        let (mut backoff, mut due) = (Backoff::new(pause, PAUSE_MAX), Instant::default());
        loop {
            self.env.sleep(pause).await;
            let Some(applied) = self.leading(group).map(|it| it.0.applied_index()) else {
                return;
            };
            let state = self.client.directory().view().state;
            let stores = state.stores.iter();
            let thresholds = Thresholds::from_iter(
                stores.map(|it| (it.store, rewritten_live_percent(it.used_percent))),
            );
            let present = thresholds.values().copied().max().unwrap_or(0);
            let is_fuller = present > std::mem::replace(&mut highest, present);
            let has_changed = searched_at != Some(applied) && self.env.now() >= due;
            if !is_fuller && !has_changed {
                continue;
            }
            let searched = self.search(group, thresholds).await;
            searched_at = (!searched.has_failed).then_some(applied);
            if std::mem::replace(&mut recalled, searched.recalls) != recalled || recalled == 0 {
                backoff = Backoff::new(pause, PAUSE_MAX);
            }
            due = self.env.now() + backoff.next_pause().max(searched.reading * REST_FACTOR);
        }
    }

    async fn search(&self, group: GroupId, thresholds: Thresholds) -> Searched {
        let (mut search, mut searched) = (Search::default(), Searched::default());
        while !search.is_finished {
            let (began, thresholds) = (self.env.now(), thresholds.clone());
            let read = move |view: &dyn View, _| {
                let of = |stores: &[StoreId]| {
                    let known = stores.iter().filter_map(|store| thresholds.get(store));
                    known.copied().max().unwrap_or(rewritten_live_percent(0))
                };
                Ok((search.next_page(view, of)?, search))
            };
            let page = match self.leading(group) {
                Some((replica, _)) => read_local(&replica, read).await.ok(),
                None => None,
            };
            let Some((recalls, rest)) = page else {
                searched.has_failed = true;
                break;
            };
            search = rest;
            searched.reading += self.env.now().since(began);
            searched.recalls += recalls.len();
            searched.has_failed |= !self.send_recalls(&recalls).await;
        }
        searched
    }

    /// Returns whether every shard has taken its recalls.
    async fn send_recalls(&self, recalls: &[Recall]) -> bool {
        let mut by_shard = BTreeMap::<Option<GroupId>, Vec<Recall>>::new();
        for recall in recalls {
            let group = self.client.directory().shard_of(recall.pin.by.container);
            by_shard.entry(group).or_default().push(*recall);
        }
        let mut is_sent = true;
        for (group, recalls) in by_shard {
            let command =
                |some: &[Recall]| ShardCommand::Dedup(DedupCommand::Recall(some.to_vec()));
            let commands = recalls.chunks(DEDUP_ITEMS_MAX).map(command).collect();
            is_sent &= match group {
                Some(group) => {
                    (self.ask_other(group, ShardRequest::Propose(commands)).await).is_some()
                }
                None => false,
            };
        }
        is_sent
    }
}
