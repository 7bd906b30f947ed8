//! openraft's state machine over a replica's [`StateStore`] and its group's [`Machine`].
//!
//! The state is its own snapshot: building one is a durable commit, sending one reads a consistent
//! view of the present.
//!
//! Invariants: responders answer after their entry was applied, which the Raft log of a quorum holds
//! by then; whoever reads the state sees it. A snapshot is reported built only when what it covers is durable.
//! Does not: touch the state's file outside [`Env::blocking`].

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use futures_util::{Stream, StreamExt};
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{Env, GroupId, HaltReason, Knob, Phase, event};
use openraft::storage::{ApplyResponder, EntryResponder, RaftStateMachine, Snapshot};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};

use super::archive::Archive;
use super::replay::Replay;
use super::steps;
use super::storage::Log;
use crate::raft_types::{Entry, LogId, Outcomes, SnapshotMeta, StoredMembership, Types};
use crate::state::{Machine, StateError};
use crate::store::staging::{Staged, Staging};
use crate::store::state_store::{Applied, StateStore, StateView};

/// Entries applied in one call: enough to spread its cost, few enough that answers do not
/// wait long for their neighbours.
const APPLY_ENTRIES_MAX: usize = 256;
/// Bytes of batches applied in one call.
const APPLY_BYTES_MAX: usize = 1 << 20;

/// Bytes of batches that are applied in the calling task: some 50 extents, or 0.2 ms of work.
const INLINE_BYTES_MAX: usize = 3 << 9;

/// A snapshot's contents.
pub(crate) enum SnapshotData {
    /// A view to send from.
    View(Box<StateView>),
    /// Received completely, to be installed.
    Staged(Staged),
}

pub(crate) type TypedSnapshot = openraft::alias::SnapshotOf<Types, SnapshotData>;

pub(crate) type TypedRaft = openraft::Raft<Types, StateHandle>;

/// A replica's state as async code sees it; a cheap handle.
#[derive(Clone)]
pub(crate) struct StateHandle {
    pub(crate) env: Env,
    group: GroupId,
    pub(crate) store: Arc<StateStore>,
    pub(crate) staging: Arc<Staging>,
    pub(crate) archive: Arc<Archive>,
    machine: Arc<dyn Machine>,
    /// A task commits in the background.
    is_committing: Arc<AtomicBool>,
    /// Where [`Replay`] reads the entries to apply.
    log: Weak<Log>,
}

impl StateHandle {
    /// A handle on the `store` of a replica of `group`, whose entries `machine` applies.
    pub(crate) fn new(
        env: Env,
        group: GroupId,
        store: StateStore,
        machine: Arc<dyn Machine>,
    ) -> Self {
        let store = Arc::new(store);
        if let Some(grant) = store.grant() {
            grant.register(&store);
        }
        Self {
            env,
            group,
            store,
            is_committing: Arc::default(),
            staging: Arc::default(),
            archive: Arc::default(),
            machine,
            log: Weak::new(),
        }
    }

    /// This state as openraft's state machine for the entries of `log`.
    pub(crate) fn applying(&self, log: &Arc<Log>) -> Self {
        Self {
            log: Arc::downgrade(log),
            ..self.clone()
        }
    }

    /// What applies the group's entries.
    pub(crate) fn machine(&self) -> Arc<dyn Machine> {
        Arc::clone(&self.machine)
    }

    /// Runs a blocking job on the store.
    pub(crate) async fn blocking<T, J>(&self, job: J) -> T
    where
        T: Send + 'static,
        J: FnOnce(&StateStore) -> T + Send + 'static,
    {
        let store = Arc::clone(&self.store);
        self.env.blocking("pages-state", move || job(&store)).await
    }

    /// Returns once everything up to `upto` survives any crash.
    pub(crate) async fn ensure_durable(&self, upto: LogId) -> io::Result<()> {
        let _phase = self.env.phase(Phase::Checkpoint);
        if self.store.durable() >= Some(upto) {
            return Ok(());
        }
        let applied = self.blocking(StateStore::make_durable).await;
        let applied = applied.map_err(|error| self.failed(error))?;
        if applied.log_id < Some(upto) {
            let text = format!("purge to {upto} ahead of the state at {:?}", applied.log_id);
            return Err(io::Error::other(text));
        }
        Ok(())
    }

    fn failed(&self, error: StateError) -> io::Error {
        event!(self.env, Error, "raft", "{error}");
        self.halt_if_too_old(&error);
        io::Error::other(error)
    }

    /// A build that does not know what its group has committed to serves in none: the others will
    /// follow, and the operator is to hear of it.
    fn halt_if_too_old(&self, error: &StateError) {
        if let StateError::BuildTooOld(text) = error {
            self.env.halt(HaltReason::BuildTooOld(text.clone()));
        }
    }

    /// Whether this build may run on the state as it is: it may have been taken back since.
    pub(crate) async fn check_level(&self) -> Result<(), StateError> {
        let machine = self.machine();
        let look = move |store: &StateStore| store.look(|view, _| machine.check_level(view?));
        let checked = self.blocking(look).await;
        checked.inspect_err(|error| self.halt_if_too_old(error))
    }

    async fn apply_some(
        &self,
        mut entries: Vec<Entry>,
        responders: Vec<Option<ApplyResponder<Types>>>,
    ) -> io::Result<()> {
        let follows = responders.iter().all(Option::is_none);
        if active(Mutant::CatchUpDropsAnEntry)
            && follows
            && let [_, .., last] = &mut entries[..]
            && matches!(last.payload, EntryPayload::Normal(_))
        {
            last.payload = EntryPayload::Blank;
        }
        steps::leave(&self.env, self.group, true, &entries);
        let applied = if self.env.tuning().inline_jobs {
            self.apply_beside_commits(entries).await
        } else {
            let machine = self.machine();
            self.blocking(move |store| store.apply(&entries, &*machine))
                .await
        };
        let applied = applied.map_err(|error| self.failed(error))?;
        for (responder, outcomes) in responders.into_iter().zip(applied) {
            if let Some(responder) = responder {
                responder.send(outcomes);
            }
        }
        Ok(())
    }

    /// Applies without a thread hand-off where that is quick, and leaves commits to another task.
    async fn apply_beside_commits(&self, entries: Vec<Entry>) -> Result<Vec<Outcomes>, StateError> {
        if self.store.is_overdue() {
            self.blocking(|store| store.commit_if_due().map(|()| store.make_room()))
                .await?;
        }
        let is_short = entries.iter().map(bytes_of).sum::<usize>() <= INLINE_BYTES_MAX;
        let (store, machine) = (Arc::clone(&self.store), self.machine());
        let tried = if is_short {
            let job = move || store.try_apply(&entries, &*machine).ok_or(entries);
            self.env.inline("pages-state", job).await
        } else {
            Err(entries)
        };
        let outcomes = match tried {
            Ok(outcomes) => outcomes?,
            Err(entries) => {
                let machine = self.machine();
                self.blocking(move |store| store.apply_in_memory(&entries, &*machine))
                    .await?
            }
        };
        let is_due = self.store.is_due() || self.store.is_crowded();
        if is_due && !self.is_committing.swap(true, Ordering::AcqRel) {
            let state = self.clone();
            self.env.spawn("pages-commit", async move {
                // A failure stays in the store, where the next entry meets it.
                let commit = |store: &StateStore| store.commit_if_due().map(|()| store.make_room());
                state.blocking(commit).await.ok();
                state.is_committing.store(false, Ordering::Release);
            });
        }
        Ok(outcomes)
    }

    async fn snapshot_of_present(&self) -> io::Result<Option<TypedSnapshot>> {
        let view = self.blocking(StateStore::view).await;
        let view = view.map_err(|error| self.failed(error))?;
        if view.applied.log_id.is_none() {
            return Ok(None);
        }
        Ok(Some(Snapshot {
            meta: meta_of(&view.applied),
            snapshot: SnapshotData::View(Box::new(view)),
        }))
    }
}

pub(crate) fn meta_of(applied: &Applied) -> SnapshotMeta {
    SnapshotMeta {
        last_log_id: applied.log_id,
        last_membership: applied.membership.clone(),
    }
}

pub(crate) fn bytes_of(entry: &Entry) -> usize {
    match &entry.payload {
        EntryPayload::Normal(batch) => batch.0.len(),
        EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    }
}

impl RaftStateMachine<Types> for StateHandle {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let applied = self.store.applied();
        Ok((applied.log_id, applied.membership))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        let mut pending = Vec::new();
        let mut responders = Vec::new();
        let mut bytes = 0;
        let mut replay = Replay::new(self.log.clone());
        while let Some(next) = entries.next().await {
            let (entry, responder) = next?;
            let entry = replay.resolve(entry).await?;
            bytes += bytes_of(&entry);
            pending.push(entry);
            responders.push(responder);
            if pending.len() >= Knob::ApplyEntries.of(APPLY_ENTRIES_MAX)
                || bytes >= Knob::ApplyBytes.of(APPLY_BYTES_MAX)
            {
                let (full, answered) = (
                    std::mem::take(&mut pending),
                    std::mem::take(&mut responders),
                );
                self.apply_some(full, answered).await?;
                bytes = 0;
            }
        }
        if pending.is_empty() {
            return Ok(());
        }
        self.apply_some(pending, responders).await
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotData,
    ) -> io::Result<()> {
        let SnapshotData::Staged(staged) = snapshot else {
            return Err(io::Error::other(
                "a view of a state is not installed anywhere",
            ));
        };
        let index = meta.last_log_id.map_or(0, |id| id.index);
        steps::SnapshotInstall::leave(&self.env, self.group, index);
        let (meta, machine) = (meta.clone(), self.machine());
        self.blocking(move |store| staged.install(store, &meta, &*machine))
            .await
            .map_err(|error| self.failed(error))
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<TypedSnapshot>> {
        self.snapshot_of_present().await
    }
}

impl RaftSnapshotBuilder<Types> for StateHandle {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> io::Result<TypedSnapshot> {
        let _phase = self.env.phase(Phase::Checkpoint);
        let built = self
            .blocking(|store| {
                if active(Mutant::PurgePastDurable) {
                    return Ok((store.applied(), store.view()?));
                }
                let applied = store.make_durable()?;
                Ok((applied, store.view()?))
            })
            .await
            .map_err(|error| self.failed(error))?;
        let (applied, view) = built;
        self.archive.keep(applied.index()).await;
        Ok(Snapshot {
            // The view may be newer; what is durable decides what may be purged.
            meta: meta_of(&applied),
            snapshot: SnapshotData::View(Box::new(view)),
        })
    }
}
