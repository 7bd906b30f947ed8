//! The split of a shard, as far as it is done to shards: the new one begins, rows are copied while the
//! old one serves, the old one lets go, the last changes are copied, the new one opens, the table shows
//! it, the old one is cleared. Below feature level 13 the old one lets go first.
//!
//! Invariants: each step may be repeated, and a leader that comes later begins at the first one: the
//! shards say how far they are; the last rows are read from a state that holds the split; nothing is cleared
//! before the root's log shows the new shard.
//! Does not: keep anything that must survive the leader (the root and the shards do).

use std::sync::Arc;
use std::time::Duration;

use hedgerow_env::{GroupId, Knob, MapEpoch, Phase, event};
use hedgerow_protocol::{
    GroupBody, GroupReply, PendingShardWork, ROOT_GROUP, RootAnswer, RootCommand, RootQuery,
    RootRequest, ShardCommand, ShardOutcome, ShardReply, ShardRequest, SplitRecord,
};

use super::Drivers;
use crate::replica::GroupReplica;
use crate::root::split::under_way;
use crate::service::read_local;
use crate::state::Pair;

/// One page of rows, read.
const PAGE_TIMEOUT: Duration = Duration::from_secs(2);
/// Pages copied in one round, after which is seen whether this node leads the root still.
const ROUND_PAGES: usize = 32;
/// Steps of clearing in one round.
const ROUND_CLEARS: usize = 32;

impl Drivers {
    /// The rounds of the root's leader.
    pub(super) async fn splitting(self) {
        // The term and the applied index at which there was last no split.
        let mut at_rest = None;
        let (mut lag, mut has_advanced) = (None, false);
        loop {
            if !std::mem::take(&mut has_advanced) {
                lag = None;
                self.env.sleep(self.config.round / 2).await;
            }
            let Some((replica, term)) = self.leading(ROOT_GROUP) else {
                continue;
            };
            let now = (term, replica.applied_index());
            if at_rest == Some(now) {
                continue;
            }
            match read_local(&replica, |view, _| under_way(view)).await {
                Ok(Some(split)) => has_advanced = self.advance(&replica, split, &mut lag).await,
                Ok(None) => at_rest = Some(now),
                Err(reason) => event!(self.env, Warn, "pages", "root: {reason}"),
            }
        }
    }

    /// The work without that of a shard which a split makes and which receives yet: it is told when
    /// it serves. Whatever waits for such a shard was read after its split began, so that a look at
    /// the split afterwards misses none.
    pub(super) async fn opened(
        &self,
        replica: &Arc<dyn GroupReplica>,
        mut work: Vec<PendingShardWork>,
    ) -> Vec<PendingShardWork> {
        match self.root_answer(replica, RootQuery::Split).await {
            Some(RootAnswer::Split(None)) => return work,
            Some(RootAnswer::Split(Some(split))) => {
                if !split.opened {
                    for item in &mut work {
                        item.groups.retain(|group| *group != split.to.group);
                    }
                }
                return work;
            }
            _ => {}
        }
        Vec::new()
    }

    /// Goes on with a split for a bounded number of steps. Returns whether they succeeded.
    async fn advance(
        &self,
        replica: &Arc<dyn GroupReplica>,
        (split, is_copying): (SplitRecord, bool),
        lag: &mut Option<u64>,
    ) -> bool {
        let done = if split.opened {
            let _phase = self.env.phase(Phase::SplitClear);
            self.clear(replica, &split).await
        } else {
            let _phase = self.env.phase(Phase::SplitCopy);
            match self.start_new_shard(replica, &split).await {
                Ok(()) if is_copying => self.copy(&split, lag).await,
                Ok(()) => self.hand_over(&split).await,
                Err(reason) => Err(reason),
            }
        };
        let (from, to) = (split.from, split.to.group);
        let tell =
            |text: &str| event!(self.env, Info, "pages", "split of {from} into {to}: {text}");
        match done {
            Ok(Some(command)) => {
                tell(&format!("{command:?}"));
                let body = GroupBody::Root(RootRequest::Propose(vec![command]));
                let _phase = self.env.phase(Phase::RootWork);
                matches!(self.ask(ROOT_GROUP, body).await, GroupReply::Root(_))
            }
            Ok(None) => true,
            Err(reason) => {
                tell(&reason);
                false
            }
        }
    }

    async fn start_new_shard(
        &self,
        replica: &Arc<dyn GroupReplica>,
        split: &SplitRecord,
    ) -> Result<(), String> {
        let directory = self.client.directory();
        directory.expect_shard(split.to.clone());
        let topology = self.topology(replica).await;
        let topology = topology.ok_or("no topology is known")?;
        let table = directory.table();
        let started = self.start_shard(&split.to, &topology, &table).await;
        started.map(drop).ok_or("the new shard is starting".into())
    }

    /// Copies while the old shard serves, until the copy has caught up or gains no more. `last_lag` is
    /// that of the round before. Answers what to tell the root then.
    async fn copy(
        &self,
        split: &SplitRecord,
        last_lag: &mut Option<u64>,
    ) -> Result<Option<RootCommand>, String> {
        let (from, to, range) = (split.from, split.to.group, split.range);
        let tracked = self.shard_command(from, ShardCommand::Track { to, range });
        match tracked.await {
            Some(ShardOutcome::Done) => {}
            other => return Err(format!("{from} is not copied: {other:?}")),
        }
        let lag = self.copy_pages(split, 0).await?;
        let is_stuck = lag.zip(*last_lag).is_some_and(|(now, last)| now >= last);
        *last_lag = lag;
        Ok((lag == Some(0) || is_stuck).then_some(RootCommand::SplitCopied { group: to }))
    }

    /// From the freeze up to the new shard's opening; answers what to tell the root then.
    async fn hand_over(&self, split: &SplitRecord) -> Result<Option<RootCommand>, String> {
        let (from, to, range) = (split.from, split.to.group, split.range);
        let epoch = MapEpoch(split.began.0 + 1);
        let command = ShardCommand::Split { to, range, epoch };
        let base = match self.shard_command(from, command).await {
            Some(ShardOutcome::Split { position }) => position,
            other => return Err(format!("{from} is not split: {other:?}")),
        };
        if self.copy_pages(split, base).await? != Some(0) {
            return Ok(None);
        }
        match self.shard_command(to, ShardCommand::Open).await {
            Some(ShardOutcome::Done) => Ok(Some(RootCommand::ShardOpened { group: to })),
            other => Err(format!("{to} does not open: {other:?}")),
        }
    }

    /// Copies some pages. Returns how many log entries the copy then lags by, if that is known.
    async fn copy_pages(&self, split: &SplitRecord, base: u64) -> Result<Option<u64>, String> {
        let (to, range, epoch) = (split.to.group, split.range, MapEpoch(split.began.0 + 1));
        let command = ShardCommand::Begin { range, base, epoch };
        let (mut at, mut lag) = (self.adopted(to, command).await?, None);
        for _ in 0..Knob::RoundSteps.of(ROUND_PAGES) {
            let Some(from) = at.clone().filter(|_| lag != Some(0)) else {
                break;
            };
            let (rows, next);
            (rows, next, lag) = self.page(split.from, to, from.clone()).await?;
            if next != at {
                let command = ShardCommand::Adopt { from, rows, next };
                at = self.adopted(to, command).await?;
            }
        }
        Ok(if at.is_some() { lag } else { Some(0) })
    }

    /// Where the next page begins.
    async fn adopted(
        &self,
        group: GroupId,
        command: ShardCommand,
    ) -> Result<Option<Vec<u8>>, String> {
        match self.shard_command(group, command).await {
            Some(ShardOutcome::Adopted { next }) => Ok(next),
            other => Err(format!("{group} does not receive: {other:?}")),
        }
    }

    async fn page(&self, group: GroupId, to: GroupId, from: Vec<u8>) -> Result<Page, String> {
        let request = ShardRequest::Moving { to, from };
        match self.client.shard(group, request, PAGE_TIMEOUT).await {
            Ok(ShardReply::Moving { rows, next }) => Ok((rows, next, None)),
            Ok(ShardReply::Copying { rows, next, lag }) => Ok((rows, Some(next), lag)),
            Ok(other) => Err(format!("{group} hands nothing over: {other:?}")),
            Err(error) => Err(error.to_string()),
        }
    }

    /// Removes what moved from the old shard; answers what to tell the root at the end.
    async fn clear(
        &self,
        replica: &Arc<dyn GroupReplica>,
        split: &SplitRecord,
    ) -> Result<Option<RootCommand>, String> {
        let (from, to) = (split.from, split.to.group);
        let Some(RootAnswer::Table(table)) = self.root_answer(replica, RootQuery::Table).await
        else {
            return Err("no table is known".into());
        };
        let epoch = table.epoch;
        self.client.directory().learn_table(table);
        for _ in 0..Knob::RoundSteps.of(ROUND_CLEARS) {
            let command = ShardCommand::Clear { to, epoch };
            match self.shard_command(from, command).await {
                Some(ShardOutcome::Cleared { finished: true }) => {
                    return Ok(Some(RootCommand::SplitDone { group: to }));
                }
                Some(ShardOutcome::Cleared { finished: false }) => {}
                other => return Err(format!("{from} is not cleared: {other:?}")),
            }
        }
        Ok(None)
    }
}

/// Rows, where the next page begins, and the lag behind it.
type Page = (Vec<Pair>, Option<Vec<u8>>, Option<u64>);
