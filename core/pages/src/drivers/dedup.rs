//! A shard leader's duties for deduplication: it delivers unpins, sweeps unconfirmed pins, and adds
//! and removes hooks.
//!
//! Invariants: a row leaves its queue only after the other shard has applied or answered it; every
//! message is true for good, so a delayed one harms no data; nothing runs while the queues are empty.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::{join_all, join3};
use hedgerow_env::{ContainerId, GroupId, event};
use hedgerow_protocol::{
    DEDUP_ITEMS_MAX, DedupAnswer, DedupCommand, DedupQuery, HookChange, Pin, PinState,
    ShardCommand, ShardOutcome, ShardRefusal, ShardReply, ShardRequest,
};

use super::Drivers;
use crate::service::read_local;
use crate::shard::dedup::work;
use crate::shard::work::Cursor;
use crate::state::{StateError, View};

/// One request to another shard. What it leaves undone is found again by the next pass.
const SHARD_TIMEOUT: Duration = Duration::from_secs(2);
/// Asking for a newer shard table.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(500);

type ReadPage<T> = fn(&dyn View, &mut Cursor) -> Result<Vec<T>, StateError>;

/// One pass over one queue of a shard that is led here.
struct Pass<'a> {
    drivers: &'a Drivers,
    group: GroupId,
    term: u64,
    /// `None` after the last page.
    cursor: Option<Cursor>,
    /// Shards that did not answer. They are not asked again, so that they hold up no other.
    silent: BTreeSet<GroupId>,
}

impl Drivers {
    /// Walks each queue of `group` once, as long as it is led here in `term`.
    pub(super) async fn dedup_work(&self, group: GroupId, term: u64) {
        let pass = || Pass {
            drivers: self,
            group,
            term,
            cursor: Some(Cursor::new()),
            silent: BTreeSet::new(),
        };
        join3(pass().unpin(), pass().sweep(), pass().hook()).await;
    }

    /// `None` if the shard did not answer, or does not have one of the containers.
    pub(super) async fn ask_other(
        &self,
        group: GroupId,
        request: ShardRequest,
    ) -> Option<ShardReply> {
        let reply = self.client.shard(group, request, SHARD_TIMEOUT).await;
        let reply = reply.ok()?;
        let refusal = match &reply {
            ShardReply::Refused(refusal) => Some(refusal),
            ShardReply::Outcomes(outcomes) => outcomes.iter().find_map(|one| match one {
                ShardOutcome::Refused(refusal) => Some(refusal),
                _ => None,
            }),
            _ => None,
        };
        match refusal {
            None => return Some(reply),
            Some(ShardRefusal::Moved { epoch }) if self.client.directory().epoch() < *epoch => {
                self.client.refresh_within(REFRESH_TIMEOUT).await;
            }
            Some(refusal) => event!(self.env, Info, "pages", "{group}: {refusal}"),
        }
        None
    }
}

impl Pass<'_> {
    async fn unpin(mut self) {
        while let Some(queued) = self.next_page(work::shrunk_pins).await {
            let (unused, used): (Vec<_>, Vec<_>) =
                queued.into_iter().partition(|one| one.1.is_empty());
            let pins: Vec<Pin> = unused.into_iter().map(|(pin, _)| pin).collect();
            let request = |pins: &[Pin]| propose(vec![DedupCommand::Unpin(pins.to_vec())]);
            let answered = self.ask(&pins, |pin| pin.blob.container, request).await;
            let removed: Vec<Pin> = answered.into_iter().flat_map(|(pins, _)| pins).collect();
            self.record(DedupCommand::Unpinned(removed)).await;
            let request = |pins: &[_]| propose(vec![DedupCommand::Narrow(pins.to_vec())]);
            let answered = self.ask(&used, |one| one.0.blob.container, request).await;
            let told = answered.into_iter().flat_map(|(pins, _)| pins).collect();
            self.record(DedupCommand::Narrowed(told)).await;
        }
    }

    async fn sweep(mut self) {
        while let Some(pins) = self.next_page(work::unconfirmed).await {
            let request = |pins: &[(Pin, u64)]| {
                ShardRequest::Dedup(DedupQuery::Pins(pins.iter().map(|one| one.0).collect()))
            };
            let (mut referenced, mut released) = (Vec::new(), Vec::new());
            for (pins, reply) in self.ask(&pins, |one| one.0.by.container, request).await {
                let ShardReply::Dedup(DedupAnswer::Pins(states)) = reply else {
                    continue;
                };
                for (one, state) in pins.into_iter().zip(states) {
                    match state {
                        PinState::Pending => {}
                        PinState::Referenced => referenced.push(one),
                        PinState::Released => released.push(one.0),
                    }
                }
            }
            self.record(DedupCommand::ConfirmPins(referenced)).await;
            self.record(DedupCommand::Unpin(released)).await;
        }
    }

    async fn hook(mut self) {
        let home = |change: &HookChange| change.hook.home(change.domain);
        while let Some(changes) = self.next_page(work::hooks).await {
            let request = |changes: &[HookChange]| {
                let commands = changes.chunks(DEDUP_ITEMS_MAX);
                propose(Vec::from_iter(
                    commands.map(|some| DedupCommand::Hooks(some.to_vec())),
                ))
            };
            let answered = self.ask(&changes, home, request).await;
            let applied = answered.iter().flat_map(|(changes, _)| changes);
            let homes: BTreeSet<ContainerId> = applied.map(home).collect();
            let blobs = work::hooked(&changes, |change| homes.contains(&home(change)));
            self.record(DedupCommand::Hooked(blobs)).await;
        }
    }

    /// `None` after the last page, and when the term has ended.
    async fn next_page<T: Send + 'static>(&mut self, read: ReadPage<T>) -> Option<Vec<T>> {
        let (replica, term) = self.drivers.leading(self.group)?;
        let mut cursor = self.cursor.take().filter(|_| term == self.term)?;
        let ask = move |view: &dyn View, _| Ok((read(view, &mut cursor)?, cursor));
        match read_local(&replica, ask).await {
            Ok((items, cursor)) => {
                self.cursor = Some(cursor).filter(|cursor| !cursor.is_empty());
                Some(items)
            }
            Err(reason) => {
                event!(self.drivers.env, Warn, "pages", "{}: {reason}", self.group);
                None
            }
        }
    }

    /// Sends each shard one request about the items whose `home` it has; returns those that were
    /// answered, with the reply.
    async fn ask<T: Clone>(
        &mut self,
        items: &[T],
        home: fn(&T) -> ContainerId,
        request: fn(&[T]) -> ShardRequest,
    ) -> Vec<(Vec<T>, ShardReply)> {
        let drivers = self.drivers;
        let table = drivers.client.directory().table();
        let mut by_shard = BTreeMap::<GroupId, Vec<T>>::new();
        for item in items {
            let home = home(item);
            if let Some(shard) = table.shard_of(home.family, home.index)
                && !self.silent.contains(&shard.group)
            {
                by_shard.entry(shard.group).or_default().push(item.clone());
            }
        }
        let mut asked = Vec::new();
        for (group, items) in &by_shard {
            asked.push(drivers.ask_other(*group, request(items)));
        }
        let replies = join_all(asked).await;
        let mut answered = Vec::new();
        for ((group, items), reply) in by_shard.into_iter().zip(replies) {
            match reply {
                Some(reply) => answered.push((items, reply)),
                None => self.silent.extend([group]),
            }
        }
        answered
    }

    /// Proposes `command` to the shard itself, unless it is about nothing.
    async fn record(&self, command: DedupCommand) {
        if !command.containers().is_empty() {
            let commands = vec![ShardCommand::Dedup(command)];
            self.drivers.propose_shard(self.group, commands).await;
        }
    }
}

fn propose(commands: Vec<DedupCommand>) -> ShardRequest {
    ShardRequest::Propose(commands.into_iter().map(ShardCommand::Dedup).collect())
}
