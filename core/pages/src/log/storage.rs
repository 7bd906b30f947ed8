//! openraft's log storage over the journal.
//!
//! Invariants: a vote is durable before [`RaftLogStorage::save_vote`] returns; appended entries are
//! reported flushed only once the journal reports them durable, in order, and later appends go on
//! meanwhile;
//! a superseded record is released only when what supersedes it is durable; a record is in the core
//! from the moment at which it is in the journal, so a copy always lies before what supersedes it;
//! purge never passes what the state holds durably;
//! a copy is told to the core by the flusher, whatever became of whoever made it: a copy that nobody
//! knows of would keep its segment until the next start.
//! Does not: decide which records are live (`core` does).

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::Stream;
use futures_util::stream;
use hedgerow_disk::journal::{
    AppendError, CopyForward, Journal, JournalReadError, Position, Receipt, StreamTag,
};
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{Env, GroupId, HaltReason, Knob, Phase, ReplicaNumber, event};
use openraft::RaftLogReader;
use openraft::storage::{IOFlushed, LeaderBoundedStreamError, LogState, RaftLogStorage};
use tokio::sync::{Notify, mpsc, oneshot};

use super::core::{Carried, Found, LogCore, Placed};
use super::durability_audit::Promises;
use super::machine::StateHandle;
use super::record::{Body, Kind};
use super::{replay, steps};
use crate::raft_types::{Entry, LeaderId, LogId, Types, Vote};

/// Appends that wait for durability at once; beyond it the next append waits. The journal's own
/// queue is bounded by bytes, this one only keeps order.
const FLUSH_QUEUE: usize = 1024;
/// Entries read at once for replication and apply: a few frames' worth, well below RPC's limit.
pub(crate) const READ_BYTES_MAX: usize = 1 << 20;
/// How often a full journal is asked again.
const FULL_RETRY: Duration = Duration::from_millis(50);
/// How long a request to free a segment waits for a snapshot and purge, before it copies.
const PURGE_PATIENCE: Duration = Duration::from_secs(2);
/// Entries of less than this share of the largest record are copied at once: that costs less than a
/// snapshot, and the segment is free in milliseconds.
const COPIED_AT_ONCE_SHARE: usize = 8;
/// A read that loses the race with purge or copying looks again, and sees newer positions. So many
/// looks in a row may bring no entry.
pub(crate) const READ_ATTEMPTS: usize = 8;

/// A replica's log: what openraft's storage, its readers and the copy-forward task share.
pub(crate) struct Log {
    env: Env,
    pub(crate) journal: Journal,
    pub(crate) group: GroupId,
    pub(crate) replica: ReplicaNumber,
    core: Arc<Mutex<LogCore>>,
    /// None while there was never room to open it: such a log is copied and read, not run.
    state: Mutex<Option<StateHandle>>,
    /// How many of the applied entries a purge leaves behind.
    pub(crate) kept_entries: u64,
    flushes: mpsc::Sender<Flush>,
    purged: Notify,
    promises: Arc<Promises>,
}

/// What the flusher is told.
enum Flush {
    /// What happens once a receipt says durable.
    Appended {
        receipt: Receipt,
        superseded: Vec<Position>,
        told: Option<Told>,
    },
    /// What happens once the copy of a record is durable.
    Copied { receipt: Receipt, from: Placed },
    /// Tell that all before this is durable, or will never be.
    Settled(oneshot::Sender<()>),
}

/// Whom to tell that entries are durable.
struct Told {
    callback: IOFlushed<Types>,
    /// The last of them, and how often the log had been cut before.
    last: (LogId, u64),
}

impl Told {
    fn tell(self, outcome: io::Result<()>, promises: &Promises) {
        if outcome.is_ok() {
            let (last, cuts) = self.last;
            promises.entry(&last, cuts);
        }
        self.callback.io_completed(outcome);
    }
}

impl Log {
    /// A log with the contents `core`, its flusher running; a state is put beside it before it runs.
    pub(crate) fn start(
        env: &Env,
        journal: Journal,
        group: GroupId,
        replica: ReplicaNumber,
        core: LogCore,
        state: Option<StateHandle>,
        kept_entries: u64,
    ) -> Arc<Self> {
        let (flushes, queue) = mpsc::channel(FLUSH_QUEUE);
        let promises = Arc::new(Promises::of(&core));
        let core = Arc::new(Mutex::new(core));
        let flusher = Flusher {
            journal: journal.clone(),
            core: Arc::clone(&core),
            promises: Arc::clone(&promises),
        };
        env.spawn("raft-flush", flusher.run(queue));
        Arc::new(Self {
            env: env.clone(),
            journal,
            group,
            replica,
            core,
            state: Mutex::new(state),
            kept_entries,
            flushes,
            purged: Notify::new(),
            promises,
        })
    }

    /// What this replica promises in this life.
    pub(crate) fn promises(&self) -> Arc<Promises> {
        Arc::clone(&self.promises)
    }

    /// The group.
    pub(crate) fn group(&self) -> GroupId {
        self.group
    }

    pub(crate) fn core(&self) -> MutexGuard<'_, LogCore> {
        self.core.lock().expect("no panic under this lock")
    }

    /// Appends a record for the first time and tells the core, both at once.
    async fn write<T>(
        &self,
        body: &Body,
        tell: impl FnOnce(&mut LogCore, Placed, usize) -> T,
    ) -> io::Result<(T, Receipt)> {
        let sequence = self.core().take_sequence();
        let record = body.record(self.group, self.replica, sequence);
        let bytes = record.payload.len();
        let mut tell = Some(tell);
        self.when_room(move || {
            let mut core = self.core();
            let receipt = self.journal.append(record.clone())?;
            let placed = Placed {
                sequence,
                position: receipt.position(),
            };
            let tell = tell.take().expect("it is appended once");
            Ok((tell(&mut core, placed, bytes), receipt))
        })
        .await
    }

    /// Writes the record at `placed` again, unless it has been superseded meanwhile; whether it was.
    ///
    /// May be aborted at any moment: from the append on the flusher has it.
    pub(crate) async fn copy(&self, placed: Placed, body: &Body) -> io::Result<bool> {
        let record = body.record_as(self.group, self.replica, placed.sequence, true);
        // Before the append: nothing is awaited between that and telling the flusher.
        let place = self.flushes.reserve().await.map_err(|_| gone())?;
        let appended = self.when_room(|| {
            let core = self.core();
            if !core.is_live(placed) {
                return Ok(None);
            }
            self.journal.append(record.clone()).map(Some)
        });
        let Some(receipt) = appended.await? else {
            return Ok(false);
        };
        if active(Mutant::CopyForwardNotAwaited) {
            let superseded = self.core().moved(placed, receipt.position());
            give_up(&self.journal, [superseded], receipt.position());
            return Ok(true);
        }
        let from = placed;
        place.send(Flush::Copied { receipt, from });
        Ok(true)
    }

    /// Waits as long as the journal is busy or full: a full one blocks this replica alone, others
    /// take over, and what frees space needs nothing of it but copying.
    pub(super) async fn when_room<T>(
        &self,
        mut append: impl FnMut() -> Result<T, AppendError>,
    ) -> io::Result<T> {
        let mut was_full = false;
        loop {
            match append() {
                Ok(appended) => return Ok(appended),
                Err(AppendError::Busy) => self.journal.ready().await,
                Err(AppendError::Full) => {
                    if !was_full {
                        let group = self.group;
                        event!(self.env, Warn, "raft", "{group} waits for journal space");
                    }
                    was_full = true;
                    self.env.sleep(FULL_RETRY).await;
                }
                Err(error) => return Err(io::Error::other(error)),
            }
        }
    }

    /// The state beside this log, which runs or ran.
    pub(crate) fn state(&self) -> StateHandle {
        self.state_slot().clone().expect("a log runs on a state")
    }

    fn state_slot(&self) -> MutexGuard<'_, Option<StateHandle>> {
        self.state.lock().expect("no panic under this lock")
    }

    /// Puts a state beside this log that was opened anew; answers the one before. Nothing may use
    /// the log meanwhile but copying and reading.
    pub(crate) fn replace_state(&self, state: StateHandle) -> Option<StateHandle> {
        self.state_slot().replace(state)
    }

    /// Takes away a damaged state. Until another is put there, the log is only copied and read.
    pub(crate) fn take_state(&self) -> Option<StateHandle> {
        self.state_slot().take()
    }

    /// Returns once every entry that was appended is durable: whoever starts on this log may take
    /// all of it for durable.
    pub(crate) async fn settled(&self) -> io::Result<()> {
        let (sender, settled) = oneshot::channel();
        self.when_durable(Flush::Settled(sender)).await?;
        settled.await.map_err(|_| gone())
    }

    async fn when_durable(&self, flush: Flush) -> io::Result<()> {
        self.flushes.send(flush).await.map_err(|_| gone())
    }

    /// The entries of `from..to`, up to `limit_bytes` but at least one that exists.
    pub(crate) async fn entries(
        &self,
        from: u64,
        to: u64,
        limit_bytes: usize,
    ) -> io::Result<Vec<Entry>> {
        let (mut entries, mut in_vain) = (Vec::<Entry>::new(), 0);
        while in_vain < READ_ATTEMPTS {
            let mut found = self.core().read(from, to, limit_bytes);
            // What was read stands while the log has the same entries there, wherever their records are
            // by now: a long read that began anew might lose the race with copying every time.
            let pairs = entries.iter().zip(&found);
            let kept = pairs
                .take_while(|(entry, found)| match found {
                    Found::Entry(known) => known.log_id == entry.log_id,
                    Found::At(log_id, _) => *log_id == entry.log_id,
                })
                .count();
            entries.truncate(kept);
            found.drain(..kept);
            if self.fetch(found, &mut entries).await? {
                return Ok(entries);
            }
            in_vain = if entries.len() > kept { 0 } else { in_vain + 1 };
        }
        Err(io::Error::other(format!(
            "entries {from}..{to} of {} moved during each of {READ_ATTEMPTS} reads",
            self.group
        )))
    }

    /// Adds these to `entries`, and reads what is not in memory; false where it stopped at a record that
    /// went elsewhere meanwhile.
    pub(crate) async fn fetch(
        &self,
        found: Vec<Found>,
        entries: &mut Vec<Entry>,
    ) -> io::Result<bool> {
        entries.reserve(found.len());
        for found in found {
            match found {
                Found::Entry(entry) => entries.push(entry),
                Found::At(log_id, position) => match self.read_entry(position).await? {
                    Some(entry) if entry.log_id == log_id => entries.push(entry),
                    Some(_) | None => return Ok(false),
                },
            }
        }
        Ok(true)
    }

    async fn read_entry(&self, position: Position) -> io::Result<Option<Entry>> {
        let record = match self.journal.read(position).await {
            Ok(record) => record,
            Err(JournalReadError::Missing(_)) => return Ok(None),
            Err(error) => return Err(io::Error::other(error)),
        };
        if record.stream != StreamTag::raft(self.group) || record.kind != Kind::Entry.number() {
            return Ok(None);
        }
        Body::decode_entry(&record.payload)
            .map(Some)
            .map_err(io::Error::other)
    }

    /// Writes the first entry of a log that has none, durably, while its replica does not run.
    pub(crate) async fn begin(&self, entry: Entry) -> io::Result<()> {
        let log_id = entry.log_id;
        steps::leave(&self.env, self.group, false, std::slice::from_ref(&entry));
        let body = Body::Entry(entry.clone());
        let tell = |core: &mut LogCore, placed, bytes| core.append(entry, placed, bytes);
        let (_none, receipt) = self.write(&body, tell).await?;
        let cuts = self.promises.appended(&log_id);
        receipt.durable().await.map_err(io::Error::other)?;
        self.promises.entry(&log_id, cuts);
        Ok(())
    }

    /// Answers one request to free a segment: gives `make_snapshot`'s purge a chance where it can
    /// save much copying, then copies what is still live. May be aborted, and begun again, at any
    /// moment. A replica that does not run has no `make_snapshot`, and waits for no purge.
    pub(crate) async fn free_segment(
        &self,
        request: CopyForward,
        make_snapshot: Option<impl Future<Output = ()>>,
    ) -> io::Result<()> {
        let positions: BTreeSet<Position> = request.positions.iter().copied().collect();
        // What a snapshot now would let go. The newest entries stay in any case: they are copied.
        let applied = |state: &StateHandle| state.store.applied_index() + 1;
        let end = self.state_slot().as_ref().map_or(0, applied);
        let end = end.saturating_sub(self.kept_entries);
        let at_once = self.journal.record_bytes_max() / COPIED_AT_ONCE_SHARE;
        let purgeable = || self.core().entry_bytes_at(&positions, end);
        if let Some(make_snapshot) = make_snapshot
            && purgeable() > at_once
        {
            make_snapshot.await;
            let give_up = self.env.now() + PURGE_PATIENCE;
            loop {
                let purged = self.purged.notified();
                if purgeable() <= at_once {
                    break;
                }
                if self.env.deadline(give_up, purged).await.is_err() {
                    break;
                }
            }
        }
        let carried = self.core().carried(&positions);
        let mut count = 0;
        for Carried { placed, body } in carried {
            let body = match body {
                Some(body) => body,
                None => match self.read_entry(placed.position).await? {
                    Some(entry) => Body::Entry(entry),
                    None => continue,
                },
            };
            count += u32::from(self.copy(placed, &body).await?);
        }
        let group = self.group;
        event!(self.env, Debug, "raft", "{group} copied {count} records");
        if count > 0 {
            self.settled().await?;
        }
        Ok(())
    }
}

/// Releases records that the one at `by` supersedes.
///
/// # Panics
/// If that one is not durable: a loss of power would take both.
fn give_up(journal: &Journal, superseded: impl IntoIterator<Item = Position>, by: Position) {
    let durable = journal.durable();
    assert!(
        by < durable,
        "a record at {by} is to replace others, and only what lies before {durable} is durable"
    );
    journal.release_all(superseded);
}

/// Whether a read has failed because its record is damaged.
pub(super) fn is_damage(error: &io::Error) -> bool {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
    matches!(cause, Some(JournalReadError::Damaged(_)))
}

fn gone() -> io::Error {
    io::Error::other("the journal stopped")
}

/// Does what follows of durability, in order, for as long as the log lives.
struct Flusher {
    journal: Journal,
    core: Arc<Mutex<LogCore>>,
    promises: Arc<Promises>,
}

impl Flusher {
    async fn run(self, mut queue: mpsc::Receiver<Flush>) {
        while let Some(flush) = queue.recv().await {
            match flush {
                Flush::Appended {
                    receipt,
                    superseded,
                    told,
                } => {
                    let by = receipt.position();
                    let outcome = receipt.durable().await;
                    if outcome.is_ok() {
                        give_up(&self.journal, superseded, by);
                    }
                    if let Some(told) = told {
                        told.tell(outcome.map_err(io::Error::other), &self.promises);
                    }
                }
                Flush::Copied { receipt, from } => {
                    let to = receipt.position();
                    if receipt.durable().await.is_ok() {
                        let mut core = self.core.lock().expect("no panic under this lock");
                        let superseded = core.moved(from, to);
                        drop(core);
                        give_up(&self.journal, [superseded], to);
                    }
                }
                // Whoever asked may have gone.
                Flush::Settled(settled) => drop(settled.send(())),
            }
        }
    }
}

/// openraft's handle on a [`Log`], as storage and as reader.
#[derive(Clone)]
pub(crate) struct LogHandle(pub(crate) Arc<Log>);

fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let from = match range.start_bound() {
        Bound::Included(from) => *from,
        Bound::Excluded(before) => before + 1,
        Bound::Unbounded => 0,
    };
    let to = match range.end_bound() {
        Bound::Included(last) => last + 1,
        Bound::Excluded(to) => *to,
        Bound::Unbounded => u64::MAX,
    };
    (from, to)
}

impl Log {
    /// [`Self::entries`] for Raft, which never runs again after a failed read. Such a read therefore
    /// stops the node, whose next start reads the log again, repairs it or retires the replica.
    async fn read_or_halt(&self, from: u64, to: u64, bytes_max: usize) -> io::Result<Vec<Entry>> {
        let entries = self.entries(from, to, bytes_max).await;
        if let Err(error) = &entries {
            let reason = format!("the log of {}: {error}", self.group);
            // A replica that fails to start beside a working journal would be retired.
            self.journal.stop(&reason);
            self.env.halt(HaltReason::DiskFailed(reason));
        }
        entries
    }

    /// The first entries of `from..to`, up to [`READ_BYTES_MAX`]. A failed read stops the node.
    pub(super) async fn read_step(&self, from: u64, to: u64) -> io::Result<Vec<Entry>> {
        let bytes_max = Knob::LogReadBytes.of(READ_BYTES_MAX);
        self.read_or_halt(from, to, bytes_max).await
    }
}

impl RaftLogReader<Types> for LogHandle {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + Send>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<Entry>> {
        let (from, to) = bounds(&range);
        self.0.read_or_halt(from, to, usize::MAX).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.0.core().vote())
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.0.read_step(start, end).await
    }

    /// Only the state machine reads this stream, which has [placeholders](replay) after its first step.
    async fn entries_stream<R>(&mut self, range: R) -> impl Stream<Item = io::Result<Entry>> + Send
    where
        R: RangeBounds<u64> + Clone + Debug + Send,
    {
        let (from, to) = bounds(&range);
        stream::iter(match replay::outline(&self.0, from, to).await {
            Ok(entries) => entries.into_iter().map(Ok).collect(),
            Err(error) => vec![Err(error)],
        })
    }

    async fn leader_bounded_stream<R>(
        &mut self,
        leader: LeaderId,
        range: R,
    ) -> impl Stream<Item = Result<Entry, LeaderBoundedStreamError<Types>>> + Send
    where
        R: RangeBounds<u64> + Clone + Debug + Send,
    {
        let changed = |vote: Option<Vote>| {
            let error = openraft::errors::LeaderChanged::new(leader, vote);
            vec![Err(LeaderBoundedStreamError::LeaderChanged(error))]
        };
        let leads = |vote: &Option<Vote>| {
            vote.as_ref()
                .is_some_and(|vote| vote.leader_id() == &leader && vote.is_committed())
        };
        let (from, to) = bounds(&range);
        let before = self.0.core().vote();
        if !leads(&before) {
            return stream::iter(changed(before));
        }
        let entries = self.0.read_or_halt(from, to, usize::MAX).await;
        let after = self.0.core().vote();
        stream::iter(match entries {
            Ok(_) if after != before => changed(after),
            Ok(entries) => entries.into_iter().map(Ok).collect(),
            Err(error) => vec![Err(LeaderBoundedStreamError::IoError(error))],
        })
    }
}

impl RaftLogStorage<Types> for LogHandle {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let core = self.0.core();
        Ok(LogState {
            last_purged_log_id: core.purged(),
            last_log_id: core.last(),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let _phase = self.0.env.phase(Phase::Vote);
        let tell = |core: &mut LogCore, placed, _| core.set_vote(*vote, placed);
        let (superseded, receipt) = self.0.write(&Body::Vote(*vote), tell).await?;
        let by = receipt.position();
        if !active(Mutant::VoteBeforeSync) {
            receipt.durable().await.map_err(io::Error::other)?;
        }
        give_up(&self.0.journal, superseded, by);
        self.0.promises.vote(vote);
        let (group, leader) = (self.0.group, vote.leader_id);
        super::counters::elections(&self.0.env, group).add(vote.committed.into());
        let says = match vote.committed {
            true => "follows",
            false => "votes for",
        };
        event!(self.0.env, Debug, "raft", "{group} {says} {leader}");
        Ok(())
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        let mut superseded = Vec::new();
        let mut last = None;
        for entry in entries {
            let log_id = entry.log_id;
            steps::leave(
                &self.0.env,
                self.0.group,
                false,
                std::slice::from_ref(&entry),
            );
            let body = Body::Entry(entry.clone());
            let tell = |core: &mut LogCore, placed, bytes| core.append(entry, placed, bytes);
            let (old, receipt) = self.0.write(&body, tell).await?;
            superseded.extend(old);
            last = Some((receipt, (log_id, self.0.promises.appended(&log_id))));
        }
        let Some((receipt, last)) = last else {
            callback.io_completed(Ok(()));
            return Ok(());
        };
        // The last one's durability is that of all: the journal reports in order.
        let mut told = Some(Told { callback, last });
        if active(Mutant::LogBeforeSync)
            && let Some(told) = told.take()
        {
            told.tell(Ok(()), &self.0.promises);
        }
        let flush = Flush::Appended {
            receipt,
            superseded,
            told,
        };
        self.0.when_durable(flush).await
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let _phase = self.0.env.phase(Phase::Truncation);
        // The next thing that comes is a snapshot.
        if active(Mutant::SnapshotKeepsTail) && self.0.state().staging.is_sealed() {
            return Ok(());
        }
        let end = self.0.core().last();
        let index = |id: Option<LogId>| id.map_or(0, |id| id.index);
        let (group, from, to) = (self.0.group, index(last) + 1, index(end));
        event!(
            self.0.env,
            Info,
            "raft",
            "{group}: entries {from} to {to} were never agreed on, and leave the log"
        );
        self.0.promises.cut_begins(last);
        if active(Mutant::TruncationNotRecorded) {
            let cut = self.0.core().cut(last);
            self.0.journal.release_all(cut);
            self.0.promises.cut_ends(end);
            return Ok(());
        }
        let tell = |core: &mut LogCore, placed, _| core.truncate(last, placed);
        let (superseded, receipt) = self.0.write(&Body::Truncation(last), tell).await?;
        let by = receipt.position();
        // A snapshot may be installed next: its state must never stand beside the entries cut here.
        receipt.durable().await.map_err(io::Error::other)?;
        give_up(&self.0.journal, superseded, by);
        self.0.promises.cut_ends(end);
        Ok(())
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        if !active(Mutant::PurgePastDurable) {
            self.0.state().ensure_durable(upto).await?;
        }
        // A snapshot may end with an entry that was cut off before.
        self.0.promises.appended(&upto);
        let tell = |core: &mut LogCore, placed, _| core.purge(upto, placed);
        let (superseded, receipt) = self.0.write(&Body::Purge(upto), tell).await?;
        self.0.purged.notify_waiters();
        let flush = Flush::Appended {
            receipt,
            superseded,
            told: None,
        };
        self.0.when_durable(flush).await
    }
}
