//! [`Archive`]: the entries that a leader has purged from its log and that a follower still needs.
//!
//! A large state takes longer to send than the log lasts. The leader therefore spools what it purges while a
//! follower receives a snapshot or is briefly away, and replays it (`transfer`). A link that is faster than the
//! log grows by less than one snapshot while it sends one, which bounds the archive.
//!
//! Invariants: it holds consecutive entries that were applied; losing it costs only a snapshot.
//! Does not: hold the journal's segments, or outlive the replica.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, Weak};

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{Knob, event};
use hedgerow_protocol::{MemberId, decode, encode};

use super::machine::StateHandle;
use super::spool::{Piece, Spool};
use super::storage::Log;
use crate::raft_types::{Entry, LogId, SpooledEntries};

/// A state of fewer rows is sent in a moment: it is not spooled, and nothing is kept for who is away.
const LARGE_STATE_ROWS: u64 = 32_768;
/// About what a row takes in a snapshot. For a follower that is away, more than a snapshot is not kept.
const ROW_BYTES: u64 = 64;
/// During a transfer the archive may take this much beside twice the state's file.
const TRANSFER_BYTES_MIN: u64 = 16 << 20;
/// Bytes of entries in one piece, and in one message.
const RUN_BYTES: usize = 256 << 10;

/// Whether a state of so many rows counts as large.
pub(crate) fn is_large(rows: u64) -> bool {
    rows >= Knob::LargeStateRows.of(LARGE_STATE_ROWS)
}

/// What an archive needs of the replica that it belongs to.
pub(crate) trait Owner: Send + Sync {
    fn log(&self) -> &Log;

    fn state(&self) -> &StateHandle;

    /// The last entry that each other member has acknowledged, if the replica leads.
    fn matched(&self) -> BTreeMap<MemberId, Option<LogId>>;

    /// A spool for the purged entries.
    fn spool(&self) -> Spool;
}

/// The entries `first..=last`.
struct Run {
    first: u64,
    last: u64,
    piece: Piece,
}

/// A follower that is being brought up to date.
#[derive(Debug, Clone, Copy)]
struct Transfer {
    /// What it has, or will have once its snapshot is installed.
    reached: LogId,
    /// Since that snapshot began.
    sent_bytes: u64,
}

#[derive(Default)]
struct State {
    replica: Option<Weak<dyn Owner>>,
    runs: VecDeque<Run>,
    transfers: BTreeMap<MemberId, Transfer>,
}

/// The archive of one replica.
#[derive(Default)]
pub(crate) struct Archive {
    state: Mutex<State>,
    /// Held while runs are added or removed.
    spool: tokio::sync::Mutex<Option<Spool>>,
}

impl Archive {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic under this lock")
    }

    fn replica(&self) -> Option<Arc<dyn Owner>> {
        self.state().replica.as_ref()?.upgrade()
    }

    /// It is the archive of `replica` from now on, and empty.
    pub(crate) fn attach(&self, replica: Weak<dyn Owner>) {
        *self.state() = State {
            replica: Some(replica),
            ..State::default()
        };
    }

    /// The entry after which `member` needs the log, if that is known.
    pub(crate) fn position(&self, member: MemberId) -> Option<LogId> {
        let matched = *self.replica()?.matched().get(&member)?;
        matched.max(self.state().transfers.get(&member).map(|one| one.reached))
    }

    /// A snapshot that ends at `reached` is about to be sent to `member`.
    pub(crate) fn begin(&self, member: MemberId, reached: LogId) {
        let sent_bytes = 0;
        let transfer = Transfer {
            reached,
            sent_bytes,
        };
        self.state().transfers.insert(member, transfer);
    }

    /// `member` has taken so many bytes more, and needs the log after `reached`.
    pub(crate) fn advance(&self, member: MemberId, reached: LogId, bytes: usize) {
        let mut state = self.state();
        let before = state.transfers.get(&member).map_or(0, |one| one.sent_bytes);
        let transfer = Transfer {
            reached,
            sent_bytes: before + bytes as u64,
        };
        state.transfers.insert(member, transfer);
    }

    /// `member` does not have what it was taken to have.
    pub(crate) fn abandon(&self, member: MemberId) {
        self.state().transfers.remove(&member);
    }

    pub(crate) fn sent_bytes(&self, member: MemberId) -> u64 {
        (self.state().transfers.get(&member)).map_or(0, |one| one.sent_bytes)
    }

    /// Drops what nobody needs any more.
    pub(crate) async fn trim(&self) {
        self.keep(0).await;
    }

    /// Keeps what followers need of the entries that a purge behind the entry `snapshot` takes.
    pub(super) async fn keep(&self, snapshot: u64) {
        let mut spool = self.spool.lock().await;
        let Some(replica) = self.replica() else {
            return;
        };
        let spool = spool.get_or_insert_with(|| replica.spool());
        let upto = snapshot.saturating_sub(replica.log().kept_entries);
        if let Some(next) = self.retain_needed(&*replica)
            && !active(Mutant::PurgedEntriesNotArchived)
            && let Err(error) = self.extend(&*replica, spool, next, upto).await
        {
            let group = replica.log().group();
            event!(
                replica.state().env,
                Info,
                "raft",
                "{group}: archiving: {error}"
            );
            self.state().runs.clear();
        }
        if self.state().runs.is_empty() {
            spool.close();
        }
    }

    /// Drops the runs that no follower needs within its limit. Returns the index of the next entry to add,
    /// unless nobody can use it.
    fn retain_needed(&self, replica: &dyn Owner) -> Option<u64> {
        let (rows, file_bytes) = replica.state().store.size();
        // Sorted runs are smaller than their rows are in a snapshot.
        let file_bytes = file_bytes.max(2 * rows * ROW_BYTES);
        let in_log = replica.log().core().purged().map_or(0, |id| id.index + 1);
        let (matched, mut state) = (replica.matched(), self.state());
        let is_under_way = |member: &MemberId, one: &mut Transfer| {
            (matched.get(member)).is_some_and(|id| *id <= Some(one.reached))
        };
        state.transfers.retain(is_under_way);
        if state.runs.back().is_some_and(|run| run.last + 1 < in_log) {
            state.runs.clear();
        }
        let first = state
            .runs
            .front()
            .map_or(in_log, |run| run.first.min(in_log));
        let needed = matched.iter().filter_map(|(member, id)| {
            let (next, limit) = match state.transfers.get(member) {
                Some(one) => (one.reached.index + 1, 2 * file_bytes + TRANSFER_BYTES_MIN),
                None => (id.filter(|_| is_large(rows))?.index + 1, rows * ROW_BYTES),
            };
            let runs = state.runs.iter().filter(|run| run.last >= next);
            let bytes: u64 = runs.map(|run| run.piece.bytes()).sum();
            (next >= first && bytes <= limit).then_some(next)
        });
        let needed = needed.min();
        (state.runs).retain(|run| needed.is_some_and(|next| run.last >= next));
        needed.map(|next| state.runs.back().map_or(next, |run| run.last + 1))
    }

    async fn extend(
        &self,
        replica: &dyn Owner,
        spool: &mut Spool,
        mut first: u64,
        upto: u64,
    ) -> io::Result<()> {
        while first <= upto {
            let entries = from_log(replica, first, upto).await?;
            let last = first + entries.len() as u64 - 1;
            let piece = spool.append(encode(&SpooledEntries(entries))).await?;
            self.state().runs.push_back(Run { first, last, piece });
            first = last + 1;
        }
        Ok(())
    }

    /// At least one of the entries `first..=last`, from the first on.
    pub(crate) async fn entries(&self, first: u64, last: u64) -> io::Result<Vec<Entry>> {
        let replica = self.replica().ok_or(io::ErrorKind::NotFound)?;
        // The log first: what has left it is here by then.
        if let Ok(entries) = from_log(&*replica, first, last).await {
            return Ok(entries);
        }
        let has = |run: &&Run| (run.first..=run.last).contains(&first);
        let piece = (self.state().runs.iter().find(has)).map(|run| run.piece.clone());
        let bytes = piece.ok_or_else(|| purged(first))?.read().await?;
        let SpooledEntries(mut entries) = decode(&bytes).map_err(io::Error::other)?;
        entries.retain(|entry| (first..=last).contains(&entry.log_id.index));
        Ok(entries)
    }
}

fn purged(index: u64) -> io::Error {
    io::Error::other(format!("entry {index} was purged"))
}

async fn from_log(replica: &dyn Owner, first: u64, last: u64) -> io::Result<Vec<Entry>> {
    let is_purged = (replica.log().core().purged()).is_some_and(|id| id.index >= first);
    if is_purged {
        return Err(purged(first));
    }
    let bytes = Knob::RaftChunkBytes.of(RUN_BYTES);
    let entries = replica.log().entries(first, last + 1, bytes).await?;
    match entries.first().map(|entry| entry.log_id.index) == Some(first) {
        true => Ok(entries),
        false => Err(purged(first)),
    }
}
