//! The reader of one shard's feed for one store: pulls, applies, fetches, confirms, advances.
//!
//! This realises the asynchronous third copy and the catch-up of a member that was away.
//!
//! Invariants: changes other than `Incomplete` are applied in the feed's order, and durably before
//! the batch is handed to the [`Feed`]; a blob is confirmed only while it is held durably, under an
//! epoch that is durable here; the position is durable here before it is reported.
//! Does not: decide what is due (the feed core does), or copy blobs (`catch_up` does).

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use futures_util::future::{Either, join_all, select};
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{
    AbortOnDrop, BlobName, ContainerId, GroupId, Instant, Knob, Phase, PlacementEpoch, event,
};
use hedgerow_protocol::{
    BlobGrains, Change, Envelope, HBlockRefusal, NAMES_MAX, NameState, ShardCommand, ShardOutcome,
    ShardRefusal, ShardReply, ShardRequest, encode,
};
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, mpsc};

use crate::catch_up::{self, Attempts};
use crate::context::Context;
use crate::feed::{Attempt, Expected, Feed, LISTED_MAX};
use crate::holdings;
use crate::local::LocalStore;
use crate::member::RecordVersion;
use crate::ports::ControlKey;
use crate::sweep;

/// Containers' records that share a sync of the journal.
const RECORDS_AT_ONCE: usize = 64;

/// How far a store has handled a shard's feed, durably (docs/format/hblock-records.md).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedRecord {
    /// The shard.
    pub group: GroupId,
    /// Everything up to this feed index is done.
    pub handled: u64,
}

impl Envelope for FeedRecord {
    const KIND: u16 = 26;
    const VERSION: u16 = 1;
}

/// Where a store stands in a feed when its reader begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Place {
    /// It has not read any of it.
    New,
    /// Damage took its records. It begins again, and what it did for the feed may be undone.
    Lost,
    /// Everything up to this feed index is done.
    After(u64),
}

/// What the changes of one page ask of the store.
#[derive(Default)]
struct Page {
    expected: Vec<Expected>,
    /// The newest record of each container that changed.
    records: BTreeMap<ContainerId, RecordVersion>,
    free: Vec<BlobName>,
    trimmed: Vec<BlobGrains>,
}

/// The reader of one feed.
pub(crate) struct Reader {
    context: Arc<Context>,
    local: Arc<LocalStore>,
    group: GroupId,
    place: Place,
    /// Rung by a hint, and when the comparison has ended.
    bell: Arc<Notify>,
    feed: Feed,
    /// The last pull was part of a full listing, and more of that follows.
    listing: bool,
    /// Set when the store was compared with what the shard counts it for; at once when it reads on
    /// where it was.
    compared: Arc<AtomicBool>,
    comparison: Option<AbortOnDrop>,
    /// Containers that the comparison found to be left, in these epochs.
    left: Arc<Mutex<Vec<(ContainerId, PlacementEpoch)>>>,
    /// The shard waits for a proposal of this store.
    nudge: bool,
    /// Containers left in these epochs, to be reported.
    retired: Vec<(ContainerId, PlacementEpoch)>,
    /// Until then held blobs gather: each CONFIRM costs the shard a log entry.
    confirm_at: Instant,
    attempts: mpsc::Receiver<Attempts>,
    attempted: mpsc::Sender<Attempts>,
}

impl Reader {
    pub(crate) fn new(
        context: Arc<Context>,
        local: Arc<LocalStore>,
        group: GroupId,
        place: Place,
    ) -> Self {
        let handled = match place {
            Place::New | Place::Lost => 0,
            Place::After(position) => position,
        };
        let feed = Feed::new(context.config.feed, handled, context.env.now());
        // Every listed blob may have an attempt under way.
        let (attempted, attempts) = mpsc::channel(LISTED_MAX);
        Self {
            bell: local.feed_bell(group),
            confirm_at: context.env.now(),
            context,
            local,
            group,
            place,
            feed,
            listing: false,
            compared: Arc::new(AtomicBool::new(handled != 0)),
            comparison: None,
            left: Arc::default(),
            nudge: false,
            retired: Vec::new(),
            attempts,
            attempted,
        }
    }

    /// Reads for as long as the store lives and the shard exists.
    pub(crate) async fn run(mut self) {
        if !self.compared.load(Ordering::SeqCst) {
            self.comparison = Some(self.compare());
        }
        while self.local.stopped().is_none() {
            if let Err(refusal) = self.step().await {
                let (store, group) = (self.local.id(), self.group);
                event!(
                    self.context.env,
                    Warn,
                    "hblock",
                    "{store}: feed of {group}: {refusal}"
                );
                let now = self.context.env.now();
                self.feed.pull_failed(now);
                // A step may fail before it gets to the position, which would then stay due.
                if self.feed.persist_due(now).is_some() {
                    self.feed.persist_failed(now);
                }
                self.confirm_at = now + self.context.config.feed.idle_pause;
            }
            self.wait().await;
        }
    }

    /// Compares the store with the shard, beside the reading.
    fn compare(&self) -> AbortOnDrop {
        let (compared, bell) = (Arc::clone(&self.compared), Arc::clone(&self.bell));
        let (context, local) = (Arc::clone(&self.context), Arc::clone(&self.local));
        let (group, place, left) = (self.group, self.place, Arc::clone(&self.left));
        let task = self.context.env.spawn("hblock-compare", async move {
            crate::doubt::bound(&context, &local, group).await;
            holdings::find_missing(&context, &local, group).await;
            if place == Place::Lost {
                let found = holdings::free_regained(&context, &local, group).await;
                *left.lock().expect("no panic under this lock") = found;
            }
            compared.store(true, Ordering::SeqCst);
            bell.notify_one();
        });
        task.abort_on_drop()
    }

    /// One round: everything that is due now. An error is of the own store, and leaves all as it
    /// is.
    async fn step(&mut self) -> Result<(), HBlockRefusal> {
        if let Some(after) = self.feed.pull_due(self.context.env.now()) {
            self.pull(after).await?;
        }
        self.look();
        let compared = self.compared.load(Ordering::SeqCst);
        while let Some((container, epoch)) = self.next_left() {
            self.retire(container, epoch).await?;
            self.left.lock().expect("no panic under this lock").pop();
        }
        self.feed.hold(!compared);
        // A RETIRED that was not taken yet is repeated only if its RETIRE is pulled again after a
        // crash: until then the position stays before it.
        let due = self.feed.persist_due(self.context.env.now());
        if let Some(position) = due.filter(|_| self.retired.is_empty()) {
            self.persist(position).await?;
        }
        self.propose().await
    }

    fn next_left(&self) -> Option<(ContainerId, PlacementEpoch)> {
        let left = self.left.lock().expect("no panic under this lock");
        left.last().copied()
    }

    /// Waits for the end of an attempt, for the bell, or until something is due.
    async fn wait(&mut self) {
        let env = &self.context.env;
        let mut wake_at = self.feed.wake_at(env.now(), LISTED_MAX);
        if self.feed.ready() > 0 {
            wake_at = wake_at.min(self.confirm_at);
        }
        let mut attempts = {
            let bell = std::pin::pin!(self.bell.notified());
            let attempts = std::pin::pin!(self.attempts.recv());
            match select(bell, select(attempts, env.sleep_until(wake_at))).await {
                Either::Left(_) => {
                    self.feed.pull_soon(env.now());
                    Attempts::new()
                }
                Either::Right((Either::Left((attempts, _)), _)) => attempts.unwrap_or_default(),
                Either::Right((Either::Right(_), _)) => Attempts::new(),
            }
        };
        while let Ok(more) = self.attempts.try_recv() {
            attempts.extend(more);
        }
        for (name, attempt) in attempts {
            self.feed.attempted(env.now(), name, attempt);
        }
    }

    async fn pull(&mut self, after: u64) -> Result<(), HBlockRefusal> {
        let request = ShardRequest::Pull {
            store: self.local.id(),
            after,
            limit: self.context.config.feed.page,
        };
        let Some(ShardReply::Changes {
            changes,
            next,
            more,
            full,
        }) = self.ask(request).await
        else {
            self.feed.pull_failed(self.context.env.now());
            return Ok(());
        };
        if full && !self.listing {
            // Collected names may be missing from the feed: the sweep asks after every name.
            let (store, group) = (self.local.id(), self.group);
            event!(
                self.context.env,
                Info,
                "hblock",
                "{store}: full listing of {group}"
            );
            self.local.sweep_soon();
        }
        let is_unfinished = full && more;
        if self.listing && !is_unfinished {
            // The shard does not say which rows it has dropped during the listing.
            self.local.sweep_soon();
        }
        self.listing = is_unfinished;
        let count = changes.len();
        let mut page = Page::default();
        for change in changes {
            self.apply(change, &mut page).await?;
        }
        self.settle(&mut page).await?;
        let expected = page.expected;
        // More is coming and nothing came: the shard lists what this store lacks step by step, and
        // each proposal of the store is a step.
        self.nudge = more && count == 0;
        let applied = count - expected.len();
        let now = self.context.env.now();
        self.feed.batch(now, applied, expected, next, more);
        Ok(())
    }

    /// Applies one change; what it needs of the store is done by [`Reader::settle`], for many
    /// changes at once.
    async fn apply(&mut self, change: Change, page: &mut Page) -> Result<(), HBlockRefusal> {
        match change {
            Change::Incomplete {
                blob,
                epoch,
                sources,
            } => page.expected.push(Expected {
                name: blob,
                epoch,
                sources,
            }),
            Change::Placed {
                container,
                placement,
            } => {
                let members = placement.members.iter();
                let members = members.map(|member| member.store).collect();
                let (epoch, generation) = (placement.epoch, placement.generation);
                let version = self
                    .local
                    .with_member(|member| member.placed(container, epoch, generation, members));
                page.records.insert(container, version);
            }
            Change::Collected {
                container,
                writer,
                sequences,
            } => {
                let version = self
                    .local
                    .with_member(|member| member.collected(container, writer, &sequences));
                page.records.insert(container, version);
                page.free
                    .extend(sequences.into_iter().map(|sequence| BlobName {
                        container,
                        writer,
                        sequence,
                    }));
            }
            Change::Trimmed(blobs) => page.trimmed.extend(blobs),
            Change::Retire { container, epoch } => {
                self.settle(page).await?;
                self.retire(container, epoch).await?;
            }
        }
        Ok(())
    }

    /// Makes the page's records durable, then deletes what they call free.
    async fn settle(&self, page: &mut Page) -> Result<(), HBlockRefusal> {
        let _phase = self.context.env.phase(Phase::CatchUp);
        let records = Vec::from_iter(std::mem::take(&mut page.records));
        for some in records.chunks(RECORDS_AT_ONCE) {
            let write =
                |(container, version): &(_, _)| self.local.make_durable(*container, *version);
            let written: Vec<_> = some.iter().map(write).collect();
            join_all(written)
                .await
                .into_iter()
                .collect::<Result<(), _>>()?;
        }
        self.local.trim(std::mem::take(&mut page.trimmed)).await?;
        if page.free.is_empty() {
            return Ok(());
        }
        self.local.delete(std::mem::take(&mut page.free)).await
    }

    async fn retire(
        &mut self,
        container: ContainerId,
        epoch: PlacementEpoch,
    ) -> Result<(), HBlockRefusal> {
        let _phase = self.context.env.phase(Phase::Retirement);
        let retired = self
            .local
            .with_member(|member| member.retire(container, epoch));
        let Some(version) = retired else {
            let (store, group) = (self.local.id(), self.group);
            event!(
                self.context.env,
                Info,
                "hblock",
                "{store}: {group}: late RETIRE of {container} in {epoch} passed over"
            );
            return Ok(());
        };
        self.local.make_durable(container, version).await?;
        if active(Mutant::RetireIgnored) {
            self.retired.push((container, epoch));
            return Ok(());
        }
        let dropped = self.local.drop_container(container).await?;
        let store = self.local.id();
        event!(
            self.context.env,
            Info,
            "hblock",
            "{store}: has left {container} in {epoch}: {dropped} blobs dropped"
        );
        if !self.retired.contains(&(container, epoch)) {
            self.retired.push((container, epoch));
        }
        Ok(())
    }

    /// Starts an attempt for each blob that is due. The node's fetch slots bound the copying.
    fn look(&mut self) {
        let now = self.context.env.now();
        let due = self.feed.begin(now, LISTED_MAX).into_iter();
        let (elsewhere, due): (Vec<_>, Vec<_>) =
            due.partition(|(expected, _)| self.is_elsewhere(expected.name.container));
        for (expected, _) in elsewhere {
            self.feed.attempted(now, expected.name, Attempt::Gone);
        }
        catch_up::start(&self.context, &self.local, &due, &self.attempted);
    }

    /// The blobs to confirm now.
    fn confirmable(&mut self) -> Vec<(BlobName, PlacementEpoch)> {
        let now = self.context.env.now();
        if self.feed.ready() == 0 || now < self.confirm_at {
            return Vec::new();
        }
        let names = self.feed.confirmable(Knob::NamesPage.of(NAMES_MAX));
        if self.feed.ready() == 0 {
            self.confirm_at = now + self.context.config.feed.soon_pause;
        }
        names
    }

    /// Whether the container is another shard's by now: the feed of that one, which is read from its
    /// beginning, tells all of it.
    fn is_elsewhere(&self, container: ContainerId) -> bool {
        let group = self.context.shards.shard_of(container);
        group.is_some_and(|group| group != self.group)
    }

    async fn persist(&mut self, position: u64) -> Result<(), HBlockRefusal> {
        let record = FeedRecord {
            group: self.group,
            handled: position,
        };
        let store = self.local.store();
        let written = store.put_record(ControlKey::Feed(self.group), encode(&record));
        written.await.map_err(|fault| self.local.refusal(fault))?;
        self.feed.persisted(self.context.env.now(), position);
        Ok(())
    }

    /// Proposes what there is to propose, as one batch.
    async fn propose(&mut self) -> Result<(), HBlockRefusal> {
        let mut names = self.confirmable();
        for name in
            crate::fragments::take_unconfirmable(&self.context, &self.local, &mut names).await
        {
            self.feed.unconfirmed(self.context.env.now(), name);
        }
        let names = match self.under_durable_epochs(names).await {
            Ok(names) => names,
            Err((names, refusal)) => {
                let now = self.context.env.now();
                for name in names {
                    self.feed.unconfirmed(now, name);
                }
                return Err(refusal);
            }
        };
        let position = self.feed.report_due();
        let store = self.local.id();
        let mut commands = Vec::new();
        let nudge = std::mem::take(&mut self.nudge);
        let confirms = nudge || !names.is_empty();
        if confirms {
            let names = names.clone();
            commands.push(ShardCommand::Confirm { store, names });
        }
        for (container, epoch) in self.retired.iter().copied() {
            commands.push(ShardCommand::Retired {
                container,
                store,
                epoch,
            });
        }
        if let Some(index) = position {
            commands.push(ShardCommand::Handled { store, index });
        }
        if commands.is_empty() {
            return Ok(());
        }
        let count = commands.len();
        let outcomes = match self.ask(ShardRequest::Propose(commands)).await {
            Some(ShardReply::Outcomes(outcomes)) if outcomes.len() == count => outcomes,
            _ => {
                let now = self.context.env.now();
                for (name, _) in names {
                    self.feed.unconfirmed(now, name);
                }
                return Ok(());
            }
        };
        let mut outcomes = outcomes.into_iter();
        if confirms {
            let outcome = outcomes.next().expect("counted above");
            self.confirmed(&names, outcome).await?;
        }
        self.retired_reported(outcomes.by_ref());
        if let (Some(position), Some(ShardOutcome::Done)) = (position, outcomes.next()) {
            self.feed.reported(position);
        }
        Ok(())
    }

    /// The epochs to confirm under, durable here.
    async fn under_durable_epochs(
        &self,
        names: Vec<(BlobName, PlacementEpoch)>,
    ) -> Result<Vec<(BlobName, PlacementEpoch)>, (Vec<BlobName>, HBlockRefusal)> {
        let mut confirmed = Vec::with_capacity(names.len());
        for (name, given) in &names {
            let container = name.container;
            let (epoch, admitted) = self.local.with_member(|member| {
                let epoch = member.confirm_epoch(container, *given);
                (epoch, member.acknowledge(container, epoch))
            });
            let durable = match admitted {
                Ok(version) => self.local.make_durable(container, version).await,
                // Retired meanwhile: the shard knows, and drops the name from its list.
                Err(_) => Ok(()),
            };
            if let Err(refusal) = durable {
                return Err((names.into_iter().map(|(name, _)| name).collect(), refusal));
            }
            confirmed.push((*name, epoch));
        }
        Ok(confirmed)
    }

    /// Acts on the outcome of a CONFIRM.
    async fn confirmed(
        &mut self,
        names: &[(BlobName, PlacementEpoch)],
        outcome: ShardOutcome,
    ) -> Result<(), HBlockRefusal> {
        let known = match outcome {
            ShardOutcome::Confirmed(known) if known.len() == names.len() => known,
            ShardOutcome::Refused(ShardRefusal::StaleEpoch { .. }) => vec![false; names.len()],
            outcome => {
                let group = self.group;
                event!(
                    self.context.env,
                    Warn,
                    "hblock",
                    "{group}: CONFIRM: {outcome:?}"
                );
                vec![false; names.len()]
            }
        };
        let now = self.context.env.now();
        let mut doubtful = Vec::new();
        for ((name, _), known) in names.iter().zip(known) {
            if known {
                self.feed.confirmed(*name);
            } else if self.is_elsewhere(name.container) {
                self.feed.gone(*name);
            } else if self.feed.unknown(now, *name) {
                doubtful.push(*name);
            }
        }
        doubtful.sort_unstable();
        self.inquire(&doubtful).await;
        Ok(())
    }

    /// Asks the shard what became of names that it does not let us confirm.
    async fn inquire(&mut self, mut names: &[BlobName]) {
        while !names.is_empty() {
            let asked = sweep::same_container(names);
            names = &names[asked.len()..];
            let store = self.local.id();
            let Some(states) = self.context.name_states(store, asked).await else {
                continue;
            };
            sweep::settle(&self.local, asked, &states).await;
            for (name, state) in asked.iter().zip(states) {
                match state {
                    NameState::Live | NameState::Pending => {}
                    NameState::Collected | NameState::Unknown => self.feed.gone(*name),
                }
            }
        }
    }

    fn retired_reported(&mut self, outcomes: &mut impl Iterator<Item = ShardOutcome>) {
        let (env, group) = (&self.context.env, self.group);
        self.retired
            .retain(|(container, epoch)| match outcomes.next() {
                Some(ShardOutcome::Done) => false,
                Some(outcome) => {
                    event!(
                        env,
                        Warn,
                        "hblock",
                        "{group}: RETIRED {container} {epoch}: {outcome:?}"
                    );
                    false
                }
                None => true,
            });
    }

    async fn ask(&self, request: ShardRequest) -> Option<ShardReply> {
        let timeout = self.context.config.shard_timeout;
        match self.context.shards.ask(self.group, request, timeout).await {
            Ok(ShardReply::Refused(refusal)) => {
                let group = self.group;
                event!(self.context.env, Warn, "hblock", "{group}: {refusal}");
                None
            }
            Ok(reply) => Some(reply),
            Err(fault) => {
                let group = self.group;
                event!(self.context.env, Debug, "hblock", "{group}: {fault}");
                None
            }
        }
    }
}
