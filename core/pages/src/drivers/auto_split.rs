//! Splits the largest shard that has more rows, or live blobs, than the cluster's setting allows.
//!
//! [`Sizes`] decides, and is pure. Asking a shard for its size wakes it, so a shard is asked only as
//! often as it could have outgrown the limit.
//!
//! Invariants: a size is forgotten when its shard's range changes; a shard with a single container,
//! or with the smallest range, is never split.
//! Does not: carry out the split (`split` does).

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use hedgerow_env::{GroupId, Instant, event};
use hedgerow_protocol::{
    RootAnswer, RootCommand, RootQuery, SLOTS_MAX, ShardRange, ShardReply, ShardRequest, ShardTable,
};

use super::Drivers;
use crate::placement::hosts::Hosts;

/// More blobs than one shard commits in a second.
const GROWTH_PER_SECOND: u64 = 20_000;
/// The shortest and the longest time between two questions to a shard.
const POLL_MIN: Duration = Duration::from_secs(20);
const POLL_MAX: Duration = Duration::from_secs(600);
/// Rounds between two looks at the sizes.
const ROUNDS: u32 = 5;
/// Shards asked at once.
const QUESTIONS: usize = 32;
/// A shard sums up its containers to answer.
const ASK_TIMEOUT: Duration = Duration::from_secs(3);

/// What a shard last said of its size.
#[derive(Debug, Clone, Copy)]
struct Size {
    range: ShardRange,
    at: Instant,
    blobs: u64,
    containers: u64,
}

/// The sizes of the shards, as the root's leader knows them.
#[derive(Debug, Default)]
struct Sizes(BTreeMap<GroupId, Size>);

impl Sizes {
    /// The shards to ask now, with their ranges.
    fn due(&mut self, table: &ShardTable, limit: u64, now: Instant) -> Vec<(GroupId, ShardRange)> {
        self.0
            .retain(|group, size| table.range_of(*group) == Some(size.range));
        let is_due = |group: &GroupId| {
            self.0.get(group).is_none_or(|size| {
                let seconds = limit.saturating_sub(size.blobs) / GROWTH_PER_SECOND;
                now.since(size.at) >= Duration::from_secs(seconds).clamp(POLL_MIN, POLL_MAX)
            })
        };
        let groups = table.distinct().into_iter().map(|shard| shard.group);
        let ranges = groups.filter(is_due);
        let ranges = ranges.filter_map(|group| Some((group, table.range_of(group)?)));
        let can_halve = |(_, range): &(_, ShardRange)| 1 << range.halves().1.bits <= SLOTS_MAX;
        ranges.filter(can_halve).take(QUESTIONS).collect()
    }

    fn note(
        &mut self,
        group: GroupId,
        range: ShardRange,
        (blobs, containers): (u64, u64),
        at: Instant,
    ) {
        let size = Size {
            range,
            at,
            blobs,
            containers,
        };
        self.0.insert(group, size);
    }

    /// The largest shard above `limit` that a split can make smaller and that `is_ready`.
    fn largest(&self, limit: u64, is_ready: impl Fn(GroupId) -> bool) -> Option<(GroupId, u64)> {
        let sizes = self.0.iter();
        let above = sizes.filter(|(_, size)| size.blobs > limit && size.containers > 1);
        let ready = above.filter(|(group, _)| is_ready(**group));
        let blobs = ready.map(|(group, size)| (*group, size.blobs));
        blobs.max_by_key(|(_, blobs)| *blobs)
    }
}

impl Drivers {
    /// The rounds of the root's leader.
    pub(super) async fn auto_split(self) {
        let mut sizes = Sizes::default();
        loop {
            self.env.sleep(self.config.round * ROUNDS).await;
            let state = self.client.directory().view().state;
            let limit = state.settings.settings.split_after_blobs;
            let (Some((replica, _)), Some(limit)) = (self.leading_root(), limit) else {
                sizes = Sizes::default();
                continue;
            };
            if self.root_answer(&replica, RootQuery::Split).await == Some(RootAnswer::Split(None))
                && let Some(RootAnswer::Table(table)) =
                    self.root_answer(&replica, RootQuery::Table).await
            {
                self.measure(&mut sizes, &table, limit).await;
                self.split_largest(&sizes, &table, limit).await;
            }
        }
    }

    async fn measure(&self, sizes: &mut Sizes, table: &ShardTable, limit: u64) {
        let due = sizes.due(table, limit, self.env.now());
        let ask = |(group, _): &(GroupId, ShardRange)| {
            self.client.shard(*group, ShardRequest::Size, ASK_TIMEOUT)
        };
        let replies = join_all(due.iter().map(ask)).await;
        for ((group, range), reply) in due.into_iter().zip(replies) {
            if let Ok(ShardReply::Size { rows, indices }) = reply {
                sizes.note(group, range, (rows, indices), self.env.now());
            }
        }
    }

    async fn split_largest(&self, sizes: &Sizes, table: &ShardTable, limit: u64) {
        let hosts = Hosts::new(self.client.directory().view(), self.config.replicas);
        // The new shard starts on the old one's nodes, and no other split starts until it is done.
        let is_ready = |group| {
            table.group(group).is_some_and(|record| {
                let is_up = |node| hosts.get(node).is_some_and(|host| host.is_up);
                let mut members = record.members.iter();
                members.all(|one| hosts.stays(one) && is_up(one.node))
            })
        };
        if let Some((group, blobs)) = sizes.largest(limit, is_ready) {
            let reason = format!("{blobs} rows, more than {limit}");
            event!(self.env, Info, "pages", "splitting {group}: {reason}");
            let epoch = table.epoch;
            self.propose_root(vec![RootCommand::SplitShard { group, epoch }])
                .await;
        }
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_protocol::GroupRecord;

    use super::*;

    fn shard(number: u32) -> GroupRecord {
        GroupRecord {
            group: GroupId(number),
            members: Vec::new(),
        }
    }

    fn table(shards: u32) -> ShardTable {
        ShardTable {
            shards: (1..=shards).map(shard).collect(),
            ..ShardTable::default()
        }
    }

    /// The sizes after each shard has answered with its (blobs, containers).
    fn measured(table: &ShardTable, answers: &[(u64, u64)]) -> Sizes {
        let (mut sizes, now) = (Sizes::default(), Instant::default());
        for ((group, range), (blobs, containers)) in
            sizes.due(table, 0, now).into_iter().zip(answers)
        {
            sizes.note(group, range, (*blobs, *containers), now);
        }
        sizes
    }

    #[test]
    fn the_largest_shard_that_can_get_smaller_is_split_once() {
        let mut table = table(4);
        let mut sizes = measured(&table, &[(900, 1), (200, 2), (300, 5), (100, 9)]);
        assert_eq!(sizes.largest(100, |_| true), Some((GroupId(3), 300)));
        assert_eq!(sizes.largest(300, |_| true), None);

        let (_, moves) = table.range_of(GroupId(3)).unwrap().halves();
        table.assign(moves, &shard(5));
        let due = sizes.due(&table, 100, Instant::default());
        let due: Vec<u32> = due.iter().map(|(group, _)| group.0).collect();
        assert_eq!(due, [3, 5]);
        assert_eq!(sizes.largest(100, |_| true), Some((GroupId(2), 200)));
    }

    #[test]
    fn a_shard_is_asked_the_more_rarely_the_further_it_is_below_the_limit() {
        let table = table(2);
        let mut sizes = measured(&table, &[(0, 0), (3_900_000, 9)]);
        let mut due = |seconds| {
            let now = Instant::default() + Duration::from_secs(seconds);
            sizes.due(&table, 4_000_000, now).len()
        };
        assert_eq!([due(19), due(20), due(199), due(200)], [0, 1, 1, 2]);
    }

    #[test]
    fn a_shard_with_the_smallest_range_is_left_alone() {
        let table = table(u32::try_from(SLOTS_MAX).unwrap());
        assert_eq!(Sizes::default().due(&table, 0, Instant::default()), []);
    }
}
