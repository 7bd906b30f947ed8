//! One replica's state: its committed rows with the last applied log id ([`Runs`]), and above them
//! the rows that changed since.
//!
//! Invariants: state and last applied log id and membership change in one transaction,
//! an entry is applied once and in order; what [`StateStore::durable`] says survives any crash; a snapshot is
//! installed in one durable transaction; once a call failed every later one fails.
//! What entries change gathers in memory ([`Rows`]), where readers see it: a commit for each would cost more
//! than applying it, and nothing is lost with memory that a commit without a sync would keep. It is committed
//! when the state is sent to another replica, and when it is made durable: before purge, at each snapshot,
//! and after [`UNSYNCED_BYTES_MAX`].
//! Entries are applied, and readers read, while a commit writes.
//! Does not: run on async threads: every call here but [`StateStore::try_apply`] blocks and belongs into
//! [`Env::blocking`].

mod scrub;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, RwLock};

use bytes::Bytes;
use hedgerow_disk::FileError;
use hedgerow_disk::sorted::SortedFile;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{Env, Knob};
use hedgerow_protocol::{decode, encode};
use openraft::EntryPayload;
use tokio::sync::Notify;

use super::health::Health;
use super::memory::Grant;
use super::rows::{Applying, Present, Rows};
use super::runs::{Durability, Runs};
use super::views::Reading;
use crate::raft_types::{Entry, LogId, Outcomes, StoredApplied, StoredMembership};
use crate::state::{Machine, StateError, Update, View};

/// Batches applied without a sync: the bound keeps a restart's replay short, and what changed in memory.
const UNSYNCED_BYTES_MAX: usize = 8 << 20;

/// Deleted rows that stay in memory: scans pass them one by one, until a commit takes them out of the table.
const DELETED_ROWS_MAX: usize = 4096;

/// The same while they hinder no scan. Large writes over small pieces delete 256 map rows for each MiB,
/// and each commit then rewrites the row of every blob of their container, and whole tables of the map.
const UNSCANNED_ROWS_MAX: usize = 4 * DELETED_ROWS_MAX;

/// About 0.2 ms of work. Short entries can write far more rows, and those come in series.
const INLINE_ROWS_MAX: u64 = 200;

/// Entries wait for a commit in the background once it lags by so many times the usual limits.
const OVERDUE_FACTOR: usize = 3;

/// What was applied last.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Applied {
    pub(crate) log_id: Option<LogId>,
    pub(crate) membership: StoredMembership,
}

impl Applied {
    /// The index of the last applied entry; 0 stands for none, too, as entry 0 only makes members.
    pub(crate) fn index(&self) -> u64 {
        self.log_id.map_or(0, |log_id| log_id.index)
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        encode(&StoredApplied((self.log_id, self.membership.clone()))).to_vec()
    }

    /// No bytes mean that nothing was applied.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, StateError> {
        if bytes.is_empty() {
            return Ok(Self::default());
        }
        let StoredApplied((log_id, membership)) =
            decode(bytes).map_err(|error| StateError::Damaged(error.to_string()))?;
        Ok(Self { log_id, membership })
    }
}

struct Progress {
    applied: Applied,
    durable: Option<LogId>,
    unsynced_bytes: usize,
    deleted_rows: usize,
    /// As [`Rows::hinders_scans`], when the last entry was applied.
    hinders_scans: bool,
    /// Rows of the table, as of the last commit.
    table_rows: u64,
}

/// The state as it is now. Locked before [`Progress`].
struct Now {
    /// What changed since the last commit.
    rows: Rows,
    /// The table as committed last.
    table: Reading,
    /// The entries that were applied last wrote more than [`INLINE_ROWS_MAX`] rows.
    was_heavy: bool,
    /// Nothing was applied since the last commit began.
    is_committed: bool,
}

/// The state of one replica.
pub(crate) struct StateStore {
    // The error is what a call failed with: what was in memory then may be gone
    // from here, though not from the log, and readers must not go back behind it.
    now: RwLock<Result<Now, StateError>>,
    runs: Runs,
    env: Env,
    health: Arc<Health>,
    progress: Mutex<Progress>,
    rows_bytes_max: usize,
    /// Held over a step of merging. Locked before `committing`.
    maintaining: Mutex<()>,
    /// Held over every write transaction. Locked before `now`.
    committing: Mutex<()>,
    /// Notified when sorted runs are due to be merged.
    merge_due: Arc<Notify>,
    /// The replica has stopped, so nobody else may begin a commit for it.
    is_closed: AtomicBool,
    grant: Option<Grant>,
}

type Committing<'a> = MutexGuard<'a, ()>;

/// A consistent view and what it reflects.
pub(crate) struct StateView {
    pub(crate) reading: Reading,
    pub(crate) applied: Applied,
}

impl StateStore {
    /// Opens the state in `file`. Every row of a state of no more than `rows_bytes_max` stays in memory.
    pub(crate) fn open(
        env: &Env,
        file: SortedFile,
        rows_bytes_max: usize,
    ) -> Result<Self, StateError> {
        let health = Arc::new(Health::default());
        let runs = Runs::new(env, file, Arc::clone(&health));
        let (now, applied) = (now(&runs, rows_bytes_max)?, runs.applied()?);
        let progress = Progress {
            durable: applied.log_id,
            applied,
            unsynced_bytes: 0,
            deleted_rows: 0,
            hinders_scans: false,
            table_rows: now.table.estimated_length(),
        };
        Ok(Self {
            now: RwLock::new(Ok(now)),
            runs,
            env: env.clone(),
            health,
            progress: Mutex::new(progress),
            rows_bytes_max,
            maintaining: Mutex::default(),
            committing: Mutex::default(),
            merge_due: Arc::default(),
            is_closed: AtomicBool::new(false),
            grant: None,
        })
    }

    /// Counts its rows against the node's memory from now on.
    pub(crate) fn within(mut self, grant: Grant) -> Result<Self, StateError> {
        let room = grant.rows_room();
        self.grant = Some(grant);
        self.write(|now| {
            if now.rows.memory_bytes() > room {
                now.rows.keep_changes_only();
            }
            Ok(())
        })?;
        Ok(self)
    }

    pub(crate) fn grant(&self) -> Option<&Grant> {
        self.grant.as_ref()
    }

    /// The memory that its rows take.
    pub(crate) fn rows_bytes(&self) -> usize {
        self.grant().map_or(0, Grant::rows_bytes)
    }

    fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock().expect("no panic under this lock")
    }

    /// Does `act` as the only writer; once something failed, nothing.
    fn write<T>(
        &self,
        act: impl FnOnce(&mut Now) -> Result<T, StateError>,
    ) -> Result<T, StateError> {
        let mut now = self.now.write().expect("no panic under this lock");
        self.write_locked(&mut now, act)
    }

    fn write_locked<T>(
        &self,
        now: &mut Result<Now, StateError>,
        act: impl FnOnce(&mut Now) -> Result<T, StateError>,
    ) -> Result<T, StateError> {
        let outcome = act(now.as_mut().map_err(|error| error.clone())?);
        if let Err(error) = &outcome {
            *now = Err(error.clone());
        }
        if let Some(grant) = &self.grant {
            grant.set_rows_bytes(now.as_ref().map_or(0, |now| now.rows.memory_bytes()));
        }
        outcome
    }

    fn committing(&self) -> Committing<'_> {
        self.committing.lock().expect("no panic under this lock")
    }

    /// Runs `act` between two commits; what entries changed stays as it is.
    pub(super) fn alone<T>(
        &self,
        act: impl FnOnce(&Runs) -> Result<T, StateError>,
    ) -> Result<T, StateError> {
        let _committing = self.committing();
        self.write(|now| {
            let value = act(&self.runs)?;
            // The former one keeps pages that are free now.
            now.table = self.runs.reading();
            Ok(value)
        })
    }

    /// Commits what entries have changed so far, and returns up to where. Later ones are applied meanwhile.
    fn commit_changes(
        &self,
        _committing: &Committing<'_>,
        durability: Durability,
    ) -> Result<Applied, StateError> {
        let is_durable = matches!(durability, Durability::Immediate);
        let (changes, applied, bytes) = self.write(|now| {
            now.is_committed = true;
            let changes = now.rows.begin_commit();
            let mut progress = self.progress();
            progress.deleted_rows = 0;
            Ok((changes, progress.applied.clone(), progress.unsynced_bytes))
        })?;
        let written = self.runs.write(&changes, &applied, durability);
        let table = written.map(|()| self.runs.reading());
        self.request_merge();
        self.write(|now| {
            now.table = table?;
            now.rows.end_commit();
            self.progress().table_rows = now.table.estimated_length();
            if is_durable {
                let mut progress = self.progress();
                progress.durable = applied.log_id;
                progress.unsynced_bytes -= bytes;
            }
            Ok(applied)
        })
    }

    /// The file of its committed rows.
    pub(crate) fn file(&self) -> &SortedFile {
        &self.runs.file
    }

    pub(super) fn merge_due(&self) -> Arc<Notify> {
        Arc::clone(&self.merge_due)
    }

    /// Wakes the task that merges, if there is work for it.
    pub(crate) fn request_merge(&self) {
        if self.file().is_merge_due() {
            self.merge_due.notify_one();
        }
    }

    /// Runs a `step` of merging or shrinking beside entries and commits. False if it had nothing to do.
    pub(crate) fn maintain(
        &self,
        step: impl FnOnce(&SortedFile) -> Result<bool, FileError>,
    ) -> Result<bool, StateError> {
        let _maintaining = self.maintaining.lock().expect("no panic under this lock");
        if self.is_closed() {
            return Ok(false);
        }
        let outcome = self.runs.maintain(step);
        self.alone(|_| outcome)
    }

    /// What was applied last.
    pub(crate) fn applied(&self) -> Applied {
        self.progress().applied.clone()
    }

    /// The index of what was applied last.
    pub(crate) fn applied_index(&self) -> u64 {
        self.progress().applied.index()
    }

    /// Its rows as of the last commit, and the length of its file.
    pub(crate) fn size(&self) -> (u64, u64) {
        (self.progress().table_rows, self.file().file_bytes())
    }

    /// The last applied log id that survives any crash.
    pub(crate) fn durable(&self) -> Option<LogId> {
        self.progress().durable
    }

    /// Whether a page of it was found damaged.
    pub(crate) fn is_damaged(&self) -> bool {
        self.health.is_damaged()
    }

    /// Whether it stopped for what may pass: it found no room, or could not be read.
    pub(crate) fn waits(&self) -> bool {
        self.health.waits()
    }

    /// What learns of damage.
    pub(crate) fn health(&self) -> &Arc<Health> {
        &self.health
    }

    /// Applies `entries`, which follow what was applied, and commits if that is due; answers in order.
    pub(crate) fn apply(
        &self,
        entries: &[Entry],
        machine: &dyn Machine,
    ) -> Result<Vec<Outcomes>, StateError> {
        let outcomes = self.apply_in_memory(entries, machine)?;
        self.commit_if_due()?;
        self.make_room();
        Ok(outcomes)
    }

    /// As [`Self::apply`], without the commit.
    pub(crate) fn apply_in_memory(
        &self,
        entries: &[Entry],
        machine: &dyn Machine,
    ) -> Result<Vec<Outcomes>, StateError> {
        self.write(|now| self.apply_to(now, entries, machine))
    }

    /// As [`Self::apply_in_memory`]; `None`, and nothing is done, if it might have to wait for a reader
    /// or for the file, or take long.
    pub(crate) fn try_apply(
        &self,
        entries: &[Entry],
        machine: &dyn Machine,
    ) -> Option<Result<Vec<Outcomes>, StateError>> {
        let mut now = self.now.try_write().ok()?;
        now.as_ref()
            .ok()
            .filter(|now| now.rows.is_whole() && !now.was_heavy)?;
        Some(self.write_locked(&mut now, |now| self.apply_to(now, entries, machine)))
    }

    fn apply_to(
        &self,
        now: &mut Now,
        entries: &[Entry],
        machine: &dyn Machine,
    ) -> Result<Vec<Outcomes>, StateError> {
        now.is_committed = false;
        let mut last = self.progress().applied.log_id;
        let (mut membership, written) = (None, now.rows.written());
        let mut update = Applying {
            rows: &mut now.rows,
            table: &now.table,
        };
        let mut outcomes = Vec::with_capacity(entries.len());
        for entry in entries {
            assert!(
                last < Some(entry.log_id),
                "an entry is applied once, in order: {} after {last:?}",
                entry.log_id,
            );
            outcomes.push(apply_entry(entry, &mut membership, &mut update, machine)?);
            last = Some(entry.log_id);
        }
        now.was_heavy = now.rows.written() - written > INLINE_ROWS_MAX;
        let bytes = entries.iter().map(payload_bytes).sum::<usize>();
        let mut progress = self.progress();
        progress.applied.log_id = last;
        if let Some(membership) = membership {
            progress.applied.membership = membership;
        }
        progress.unsynced_bytes += bytes;
        progress.deleted_rows = now.rows.deleted();
        progress.hinders_scans = now.rows.hinders_scans();
        Ok(outcomes)
    }

    /// The commit that is due at `factor` times the limits.
    fn due(&self, factor: usize) -> Option<Durability> {
        let progress = self.progress();
        if progress.unsynced_bytes > Knob::UnsyncedBytes.of(UNSYNCED_BYTES_MAX) * factor {
            return Some(Durability::Immediate);
        }
        let rows_max = match progress.hinders_scans {
            true => DELETED_ROWS_MAX,
            false => UNSCANNED_ROWS_MAX,
        };
        (progress.deleted_rows > Knob::DeletedRows.of(rows_max) * factor)
            .then_some(Durability::None)
    }

    /// Whether a commit should begin.
    pub(crate) fn is_due(&self) -> bool {
        self.due(1).is_some()
    }

    /// Whether further entries must wait for [`Self::commit_if_due`] and [`Self::make_room`].
    pub(crate) fn is_overdue(&self) -> bool {
        let is_full = self.grant().is_some_and(|grant| grant.rows_room() == 0);
        is_full || self.due(OVERDUE_FACTOR).is_some()
    }

    /// Commits if the changes have reached a limit.
    pub(crate) fn commit_if_due(&self) -> Result<(), StateError> {
        if !self.is_due() {
            return Ok(());
        }
        let committing = self.committing();
        match self.due(1) {
            Some(durability) if !self.is_closed() => {
                self.commit_changes(&committing, durability).map(drop)
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn is_crowded(&self) -> bool {
        self.grant().is_some_and(Grant::is_crowded)
    }

    /// If the rows of the node's replicas crowd their memory, writes those of the largest to its table.
    pub(crate) fn make_room(&self) {
        if let Some(victim) = self.grant().and_then(Grant::victim) {
            // A failure stops that replica, and frees its rows all the same.
            victim.evict_rows().ok();
        }
    }

    fn evict_rows(&self) -> Result<(), StateError> {
        let committing = self.committing();
        if !self.is_crowded() || self.is_closed() {
            return Ok(());
        }
        let is_committed = self.write(|now| {
            now.rows.keep_changes_only();
            Ok(now.is_committed)
        })?;
        if !is_committed {
            self.commit_changes(&committing, Durability::None)?;
        }
        Ok(())
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }

    /// Undoes [`Self::close`], for a replica that runs on this state again.
    pub(crate) fn reopen(&self) {
        self.is_closed.store(false, Ordering::Release);
    }

    /// Waits for a commit or merge in the background, and lets none follow.
    pub(crate) fn close(&self) {
        self.is_closed.store(true, Ordering::Release);
        drop(self.maintaining.lock());
        drop(self.committing());
    }

    /// Makes everything applied so far durable and answers what that is.
    pub(crate) fn make_durable(&self) -> Result<Applied, StateError> {
        let committing = self.committing();
        let applied = self.write(|_| Ok(self.applied()))?;
        if self.durable() == applied.log_id {
            return Ok(applied);
        }
        self.commit_changes(&committing, Durability::Immediate)
    }

    /// Lets `change` write rows outside any log. They are committed when they take `bytes_max`.
    pub(crate) fn edit<T>(
        &self,
        bytes_max: usize,
        change: impl FnOnce(&mut dyn Update) -> Result<T, StateError>,
    ) -> Result<T, StateError> {
        let (value, bytes) = self.write(|now| {
            now.is_committed = false;
            now.rows.keep_changes_only();
            let (rows, table) = (&mut now.rows, &now.table);
            let value = change(&mut Applying { rows, table })?;
            Ok((value, now.rows.memory_bytes()))
        })?;
        if bytes >= bytes_max {
            self.commit_changes(&self.committing(), Durability::Immediate)?;
        }
        Ok(value)
    }

    /// Declares the rows to be the outcome of a log up to `applied`, durably.
    pub(crate) fn seal(&self, applied: Applied) -> Result<(), StateError> {
        self.progress().applied = applied;
        self.edit(0, |_| Ok(()))
    }

    /// Lets `look` see the present, and the index that it reflects. Entries wait meanwhile.
    pub(crate) fn look<T>(&self, look: impl FnOnce(Result<&dyn View, StateError>, u64) -> T) -> T {
        match &*self.now.read().expect("no panic under this lock") {
            Ok(Now { rows, table, .. }) => look(Ok(&Present { rows, table }), self.applied_index()),
            Err(error) => look(Err(error.clone()), 0),
        }
    }

    #[cfg(test)]
    pub(crate) fn deleted_rows(&self) -> usize {
        let now = self.now.read().expect("no panic under this lock");
        now.as_ref().map_or(0, |now| now.rows.deleted())
    }

    /// A consistent view of the present that stays as it is.
    pub(crate) fn view(&self) -> Result<StateView, StateError> {
        let committing = self.committing();
        let applied = match self.write(|now| Ok(now.is_committed.then(|| self.applied())))? {
            Some(applied) => applied,
            None => self.commit_changes(&committing, Durability::None)?,
        };
        let reading = self.write(|_| Ok(self.runs.reading()))?;
        Ok(StateView { reading, applied })
    }

    /// Replaces the contents by the snapshot that was received, durably, in one transaction.
    pub(crate) fn replace(&self, applied: Applied) -> Result<(), StateError> {
        let _committing = self.committing();
        self.write(|former| {
            self.runs.replace(&applied)?;
            *former = now(&self.runs, self.rows_bytes_max)?;
            let mut progress = self.progress();
            progress.durable = applied.log_id;
            progress.unsynced_bytes = 0;
            progress.deleted_rows = 0;
            progress.table_rows = former.table.estimated_length();
            progress.applied = applied;
            Ok(())
        })
    }
}

/// The state as it was committed last.
fn now(runs: &Runs, rows_bytes_max: usize) -> Result<Now, StateError> {
    let table = runs.reading();
    let rows = Rows::above(&table, rows_bytes_max)?;
    Ok(Now {
        rows,
        table,
        was_heavy: false,
        is_committed: true,
    })
}

impl StateView {
    /// How many pairs it holds. That may read them all.
    pub(crate) fn length(&self) -> Result<u64, StateError> {
        self.reading.length()
    }
}

fn payload_bytes(entry: &Entry) -> usize {
    match &entry.payload {
        EntryPayload::Normal(batch) => batch.0.len(),
        EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    }
}

/// Applies an entry; if it changes the members, `membership` becomes what they are now.
fn apply_entry(
    entry: &Entry,
    membership: &mut Option<StoredMembership>,
    update: &mut dyn Update,
    machine: &dyn Machine,
) -> Result<Outcomes, StateError> {
    let outcomes = match &entry.payload {
        EntryPayload::Blank => Bytes::new(),
        EntryPayload::Normal(batch) => machine.apply(update, entry.log_id.index, &batch.0)?,
        EntryPayload::Membership(members) => {
            if !active(Mutant::MembershipNotStored) {
                let stored = StoredMembership::new(Some(entry.log_id), members.clone());
                *membership = Some(stored);
            }
            Bytes::new()
        }
    };
    Ok(Outcomes(outcomes))
}
