//! Copies the blobs that a feed lists and the store lacks: catch-up and rebuild.
//!
//! Invariants: every blob gets exactly one [`Attempt`], unless the reader has ended; a blob that is
//! here already never waits behind a throttled copy; at most `fetches` replies of each [`Priority`]
//! are in memory.
//! Does not: retry or confirm (the feed's reader does).

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, select};
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BlobName, ContainerId, Knob, StoreId, event};
use hedgerow_protocol::{ClusterView, FETCH_NAMES_MAX, HBlockRefusal};
use tokio::sync::mpsc;

use crate::background::Direction;
use crate::context::Context;
use crate::feed::{Attempt, Expected};
use crate::fetch::{self, Blob, Fetch, Round};
use crate::fragments::{ROUND_BLOBS, Rebuild};
use crate::local::LocalStore;
use crate::sources::is_down;

/// Pause while the store's flush is behind.
const BACKLOG_PAUSE: Duration = Duration::from_millis(10);
/// Such pauses before one step at most: clients alone may keep the flush behind.
const BACKLOG_PAUSES_MAX: usize = 100;

/// The outcomes of some attempts.
pub(crate) type Attempts = Vec<(BlobName, Attempt)>;

/// Each has fetch slots of its own, so that it does not queue behind a long rebuild.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Priority {
    /// A client has just written it, and it did not arrive. It does not yield to clients: their
    /// writes would otherwise outrun the copies that complete them.
    Recent,
    /// One more loss would make it unreadable.
    LastCopy,
    /// Anything else. It waits for the last copies.
    Bulk,
}

/// Starts an attempt for each of `due`, with whether it may be fetched yet. They end with the
/// receiver of `attempted`.
pub(crate) fn start(
    context: &Arc<Context>,
    local: &Arc<LocalStore>,
    due: &[(Expected, bool)],
    attempted: &mpsc::Sender<Attempts>,
) {
    for batch in due.chunks(Knob::FetchNames.of(FETCH_NAMES_MAX)) {
        let batch = batch.to_vec();
        let task = CatchUp {
            context: Arc::clone(context),
            local: Arc::clone(local),
            attempted: attempted.clone(),
        };
        context.env.spawn("hblock-catch-up", async move {
            select(pin!(task.attempted.closed()), pin!(task.run(batch))).await;
        });
    }
}

struct CatchUp {
    context: Arc<Context>,
    local: Arc<LocalStore>,
    attempted: mpsc::Sender<Attempts>,
}

impl CatchUp {
    async fn run(&self, batch: Vec<(Expected, bool)>) {
        let view = self.context.shards.view();
        let mut attempts = Attempts::new();
        let mut lacking =
            BTreeMap::<(Priority, Vec<StoreId>, Option<ContainerId>), Vec<BlobName>>::new();
        for (expected, patient) in batch {
            let name = expected.name;
            if !self.wants(name) {
                attempts.push((name, Attempt::Gone));
                continue;
            }
            match self.local.holds(name).await {
                Ok(true) => attempts.push((name, Attempt::Held)),
                Ok(false) if patient => {
                    let companion = name.container.scheme().map(|_| name.container);
                    let key = (self.priority(&view, &expected), expected.sources, companion);
                    lacking.entry(key).or_default().push(name);
                }
                Ok(false) | Err(_) => attempts.push((name, Attempt::Lacking)),
            }
        }
        self.report(attempts).await;
        let groups = lacking.into_iter();
        join_all(groups.map(|((priority, sources, _), names)| self.copy(priority, names, sources)))
            .await;
    }

    fn wants(&self, name: BlobName) -> bool {
        self.local.with_member(|member| member.wants(name))
    }

    fn priority(&self, view: &ClusterView, expected: &Expected) -> Priority {
        let sources = expected.sources.iter();
        let container = expected.name.container;
        if container.scheme().is_none() && self.local.is_recent_write(expected.name) {
            Priority::Recent
        } else if sources.filter(|store| !is_down(view, **store)).count()
            <= container.read_quorum().into()
        {
            Priority::LastCopy
        } else {
            Priority::Bulk
        }
    }

    async fn copy(&self, priority: Priority, names: Vec<BlobName>, sources: Vec<StoreId>) {
        let _slot = self.context.fetch_slot(priority).await;
        // The wait may have been long.
        let (names, gone): (Vec<_>, Vec<_>) = names.into_iter().partition(|name| self.wants(*name));
        self.report(all(gone, Attempt::Gone)).await;
        if names.is_empty() {
            return;
        }
        if names[0].container.scheme().is_some() {
            return Box::pin(self.rebuild(priority, &names, &sources)).await;
        }
        let urgent = priority == Priority::Recent;
        let mut fetch = Fetch::new(&self.context, self.local.id(), names, sources, urgent);
        while !fetch.is_finished() {
            if priority == Priority::Bulk {
                self.context.yield_to_last_copies().await;
            }
            let Some(round) = fetch.next().await else {
                return;
            };
            let (mut attempts, takes_more) = self.keep(round, urgent).await;
            if !takes_more {
                attempts.extend(all(fetch.abandon(), Attempt::Lacking));
            }
            // Their source may not have dropped all dead grains yet.
            let held = attempts
                .iter()
                .filter(|(_, how)| matches!(how, Attempt::Held) && !urgent);
            let held: Vec<BlobName> = held.map(|(name, _)| *name).collect();
            self.report(attempts).await;
            crate::sweep::learn_trims(&self.context, &self.local, &held).await;
        }
    }

    /// The same for the fragments of one companion.
    async fn rebuild(&self, priority: Priority, names: &[BlobName], sources: &[StoreId]) {
        let mut rebuild =
            Rebuild::new(&self.context, self.local.id(), names[0].container, sources).await;
        for some in names.chunks(ROUND_BLOBS) {
            let Some(running) = &mut rebuild else {
                self.report(all(some.to_vec(), Attempt::Lacking)).await;
                continue;
            };
            if priority == Priority::Bulk {
                self.context.yield_to_last_copies().await;
            }
            let (attempts, takes_more) = self.keep(running.round(some).await, false).await;
            rebuild = rebuild.filter(|_| takes_more);
            self.report(attempts).await;
        }
    }

    /// Stores what a round has fetched. Also returns whether the store can take more.
    async fn keep(&self, round: Round, urgent: bool) -> (Attempts, bool) {
        let mut attempts = match active(Mutant::CatchUpConfirmsLacking) {
            true => all(round.unavailable, Attempt::Held),
            false => all(round.unavailable, Attempt::Lacking),
        };
        let mut takes_more = true;
        for (name, stored) in store(&self.context, &self.local, round.blobs, urgent).await {
            match stored {
                Ok(true) => attempts.push((name, Attempt::Held)),
                // Under way by another hand, or not wanted any more: the next look tells which.
                Ok(false) | Err(HBlockRefusal::Collected | HBlockRefusal::StaleEpoch { .. }) => {
                    attempts.push((name, Attempt::Lacking));
                }
                // The store is full, overloaded or stopped: the rest would be fetched in vain.
                Err(refusal) => {
                    let (env, own) = (&self.context.env, self.local.id());
                    event!(env, Debug, "hblock", "{own}: catch-up of {name}: {refusal}");
                    attempts.push((name, Attempt::Lacking));
                    takes_more = false;
                }
            }
        }
        (attempts, takes_more)
    }

    async fn report(&self, attempts: Attempts) {
        if !attempts.is_empty() {
            // A reader that ended wants no answer.
            let _gone = self.attempted.send(attempts).await;
        }
    }
}

fn all(names: Vec<BlobName>, attempt: Attempt) -> Attempts {
    names.into_iter().map(|name| (name, attempt)).collect()
}

/// Stores fetched blobs as one step of background work, so that they share an fsync. The results
/// are those of [`LocalStore::store_copy`].
pub(crate) async fn store(
    context: &Context,
    local: &Arc<LocalStore>,
    blobs: Vec<Blob>,
    urgent: bool,
) -> Vec<(BlobName, Result<bool, HBlockRefusal>)> {
    if blobs.is_empty() {
        return Vec::new();
    }
    // The rest of the journal is for clients.
    for _ in 0..BACKLOG_PAUSES_MAX {
        if urgent || !local.store().is_backlogged() {
            break;
        }
        context.env.sleep(BACKLOG_PAUSE).await;
    }
    let bytes = fetch::payload_bytes(&blobs);
    let step = context.background.step(Direction::Local, bytes, urgent);
    let _step = step.await;
    let store = |(header, payload): Blob| async move {
        let name = header.name;
        (name, local.store_copy(header, payload).await)
    };
    join_all(blobs.into_iter().map(store)).await
}
