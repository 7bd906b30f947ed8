//! The housekeeping of a shard's leader: collect what is free, go on with feeds, and start the
//! work of deduplication when there is any.
//!
//! Large blobs are collected as soon as an entry frees them. Small ones and dead grains wait for a round.

use std::sync::{Arc, Weak};
use std::time::Duration;

use hedgerow_env::{GroupId, Knob, event};
use hedgerow_protocol::{GroupBody, ShardCommand, ShardRequest};

use super::Drivers;
use crate::replica::GroupReplica;
use crate::service::read_local;
use crate::shard::work::{self, Cursor};
use crate::shard::{counters, dedup};
use crate::state::View;

/// Commands of one round in one proposal; more wait for the next.
const ROUND_COMMANDS: usize = 256;
/// Pages of free names in one round: collection has to keep up with every overwrite.
const COLLECT_STEPS: usize = 16;
/// Steps of feeds that follow one another in one round, while there is nothing else to do.
const SWEEP_STEPS: usize = 16;

/// A busy shard tells stores of dead grains in one of so many rounds: a trim costs as much for one grain as for many.
const TRIM_ROUNDS: u64 = 5;
/// It tells them in every round once some store is this full.
const TRIM_AT_ONCE_PERCENT: u8 = 50;

/// Freed names gather for this long. Stores pull their feeds no more often.
const GATHER_TIME: Duration = Duration::from_millis(50);

/// What decides whether there is anything to do: the term, and the index that was applied last.
type Standing = (u64, u64);

impl Drivers {
    /// The rounds of one shard, as long as it is led here.
    pub(super) async fn shard_work(self, group: GroupId) {
        let mut cursor = Cursor::new();
        let (mut at_rest, mut seen, mut round) = (None, None, 0_u64);
        // Alive while a task does the work of deduplication.
        let mut dedup_task = Weak::<()>::new();
        while let Some((replica, term)) = self.leading(group) {
            // Taken before the state is read: an entry applied in between is looked at again.
            let standing: Standing = (term, replica.applied_index());
            if at_rest != Some(standing) {
                round += 1;
                let is_busy = seen.replace(standing) != Some(standing);
                let trims =
                    !is_busy || round.is_multiple_of(TRIM_ROUNDS) || self.is_short_of_room();
                let collecting = self.collect(group, &replica, &mut cursor, trims);
                let (mut rests, has_dedup_work) = collecting.await;
                if has_dedup_work && dedup_task.strong_count() == 0 {
                    let (drivers, running) = (self.clone(), Arc::new(()));
                    dedup_task = Arc::downgrade(&running);
                    self.env.spawn("pages-dedup", async move {
                        drivers.dedup_work(group, term).await;
                        drop(running);
                    });
                }
                rests &= !has_dedup_work;
                rests &= self.sweep(group, &replica).await;
                at_rest = rests.then_some(standing);
            }
            self.collect_until_next_round(group, &replica).await;
        }
    }

    /// Waits for a round, and meanwhile collects the large blobs that entries free.
    async fn collect_until_next_round(&self, group: GroupId, replica: &Arc<dyn GroupReplica>) {
        let (freed, end) = (
            self.service.freed(group),
            self.env.now() + self.config.round,
        );
        while self.env.now() < end && self.env.deadline(end, freed.arrival()).await.is_ok() {
            self.env.sleep(GATHER_TIME).await;
            let names = freed.take();
            let ask = move |view: &dyn View, _| work::collectable_among(view, &names, false);
            // The next round finds what fails here, or is not settled yet.
            if let Ok((commands, _)) = read_local(replica, ask).await {
                self.propose_collect(group, &commands).await;
            }
        }
    }

    /// Whether all of `commands` were proposed. The stores get their hints at once.
    async fn propose_collect(&self, group: GroupId, commands: &[ShardCommand]) -> bool {
        for some in commands.chunks(Knob::RoundCommands.of(ROUND_COMMANDS)) {
            if !self.propose_shard(group, some.to_vec()).await {
                return false;
            }
            self.service.freed(group).collected.notify_one();
        }
        true
    }

    fn is_short_of_room(&self) -> bool {
        let state = self.client.directory().view().state;
        (state.stores.iter()).any(|store| store.used_percent >= TRIM_AT_ONCE_PERCENT)
    }

    /// Whether the free names were walked from end to end and nothing was to be done; and whether a
    /// queue of deduplication has rows.
    async fn collect(
        &self,
        group: GroupId,
        replica: &Arc<dyn GroupReplica>,
        cursor: &mut Cursor,
        trims: bool,
    ) -> (bool, bool) {
        let (mut rests, mut has_dedup_work) = (cursor.is_empty(), false);
        for _ in 0..COLLECT_STEPS {
            let mut at = std::mem::take(cursor);
            let ask = move |view: &dyn View, _| {
                // Beyond one page, trims that wait would delay the free names behind them.
                let trims = trims || !at.is_empty();
                let found = work::collectable_of(view, &mut at, trims)?;
                Ok((found, at, dedup::work::is_waiting(view)?))
            };
            let (commands, has_left_out);
            ((commands, has_left_out), *cursor, has_dedup_work) =
                match read_local(replica, ask).await {
                    Ok(found) => found,
                    Err(reason) => {
                        event!(self.env, Warn, "pages", "{group}: {reason}");
                        return (false, false);
                    }
                };
            rests &= commands.is_empty() && !has_left_out;
            if !self.propose_collect(group, &commands).await {
                return (false, has_dedup_work);
            }
            if cursor.is_empty() {
                break;
            }
        }
        (rests && cursor.is_empty(), has_dedup_work)
    }

    /// Whether no feed is being filled, and no row is left to be counted.
    async fn sweep(&self, group: GroupId, replica: &Arc<dyn GroupReplica>) -> bool {
        for _ in 0..SWEEP_STEPS {
            let ask = |view: &dyn View, _| {
                let mut commands = work::sweeping(view)?;
                commands.extend(counters::is_due(view)?.then_some(ShardCommand::Count));
                Ok(commands)
            };
            match read_local(replica, ask).await {
                Ok(commands) if !commands.is_empty() => {
                    if !self.propose_shard(group, commands).await {
                        return false;
                    }
                }
                Ok(_) => return true,
                Err(_) => return false,
            }
        }
        false
    }

    /// Whether the first of them were proposed. What was lost is found again in a later round.
    pub(super) async fn propose_shard(
        &self,
        group: GroupId,
        mut commands: Vec<ShardCommand>,
    ) -> bool {
        commands.truncate(Knob::RoundCommands.of(ROUND_COMMANDS));
        if commands.is_empty() {
            return true;
        }
        let body = GroupBody::Shard(ShardRequest::Propose(commands));
        matches!(
            self.ask(group, body).await,
            hedgerow_protocol::GroupReply::Shard(_)
        )
    }
}
