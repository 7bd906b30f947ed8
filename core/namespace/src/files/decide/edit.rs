//! [`Edit`]: one decision's view of the rows, and the changes that it stages.
//!
//! Invariants: it sees its own changes; it notes the latest batch that it has seen; a file's stamps
//! rise, and those of different holders differ.

use std::sync::Arc;

use bytes::Bytes;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{Instant, WallTime};

use super::state::{Changes, Mark, Overwriting, State};
use crate::files::cache::Value;
use crate::files::format::keys::{ChunkId, Key};
use crate::files::format::rows::{
    Chunk, Format, Inode, Name, Orphan, Outcome, Record, Row, StoredReply, timestamp,
};
use crate::files::{FileError, FileHandle, RECORDS_MAX, RequestId};

/// Transactions that may wait. Requests that are given up could otherwise queue without end.
const BATCHES_MAX: u64 = 64;
/// Stamps are so many nanoseconds apart. The remainder tells who made one.
const STAMP_STEP: u64 = 1024;
/// How far a ceiling is ahead, in nanoseconds: overwrites of a file take one transaction in that
/// time.
const CEILING_AHEAD: u64 = 1_000_000_000;

/// Why a decision was not made.
#[derive(Debug)]
pub(crate) enum Stop {
    /// Read these rows, and decide again.
    Missing(Vec<Key>),
    /// Release all claims, let background work go on, and decide again.
    Blocked(&'static str),
    Failed(FileError),
}

impl From<FileError> for Stop {
    fn from(error: FileError) -> Self {
        Self::Failed(error)
    }
}

pub(crate) type Decided<T> = Result<T, Stop>;

/// Fails with `error` unless `holds`.
pub(crate) fn ensure(holds: bool, error: FileError) -> Decided<()> {
    holds.then_some(()).ok_or(Stop::Failed(error))
}

/// The world at the time of a decision.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Moment {
    pub(crate) now: Instant,
    pub(crate) wall: WallTime,
    pub(crate) writer: u64,
}

pub(crate) struct Edit<'a> {
    pub(crate) state: &'a State,
    view: u64,
    pub(crate) moment: Moment,
    pub(crate) changes: Changes,
}

impl<'a> Edit<'a> {
    pub(crate) fn new(state: &'a State, view: u64, moment: Moment) -> Self {
        let changes = Changes {
            counters: state.counters,
            ..Changes::default()
        };
        Self {
            state,
            view,
            moment,
            changes,
        }
    }

    /// Makes the decision wait for `batch`.
    pub(crate) fn see(&mut self, batch: u64) {
        self.changes.seen = self.changes.seen.max(batch);
    }

    /// Whether it has changed or seen anything that is not durable.
    pub(crate) fn is_pending(&self) -> bool {
        !self.changes.rows.is_empty() || self.changes.seen > self.state.durable
    }

    /// Holds new work back while too many transactions wait.
    pub(crate) fn check_queue(&self) -> Decided<()> {
        match self.state.latest() - self.state.durable < BATCHES_MAX {
            true => Ok(()),
            false => Err(Stop::Blocked("too many changes wait for the shard")),
        }
    }

    /// Fails unless the share has room for `bytes` more.
    pub(crate) fn check_space(&self, bytes: u64, capacity_bytes: u64) -> Decided<()> {
        let fits = bytes == 0 || self.state.committed_bytes() + bytes <= capacity_bytes;
        ensure(fits, FileError::NoSpace)
    }

    /// Asks for all of `keys` that are not known in one look-up.
    pub(crate) fn want(&self, keys: impl IntoIterator<Item = Key>) -> Decided<()> {
        let is_missing = |key: &Key| {
            !self.changes.rows.contains_key(key)
                && self.state.cache.get((self.view, *key)).is_none()
        };
        let missing: Vec<Key> = keys.into_iter().filter(is_missing).collect();
        match missing.is_empty() {
            true => Ok(()),
            false => Err(Stop::Missing(missing)),
        }
    }

    fn get(&mut self, key: Key) -> Decided<Value> {
        if let Some(value) = self.changes.rows.get(&key) {
            return Ok(value.clone());
        }
        let known = self.state.cache.get((self.view, key));
        let (value, batch) = known.ok_or_else(|| Stop::Missing(vec![key]))?;
        self.see(batch);
        Ok(value.clone())
    }

    pub(crate) fn put(&mut self, key: Key, row: Option<Row>) {
        assert_eq!(self.view, 0, "a snapshot never changes");
        self.changes.rows.insert(key, row.map(Arc::new));
    }

    pub(crate) fn format(&mut self) -> Decided<Format> {
        if self.view == 0 {
            return Ok(self.state.format.clone());
        }
        Ok(match self.get(Key::Format)?.as_deref() {
            Some(Row::Format(format)) => format.clone(),
            _ => Format::default(),
        })
    }

    pub(crate) fn names(&mut self, key: Key) -> Decided<Vec<Name>> {
        Ok(match self.get(key)?.as_deref() {
            Some(Row::Names(names)) => names.clone(),
            _ => Vec::new(),
        })
    }

    pub(crate) fn chunk(&mut self, id: ChunkId) -> Decided<Option<Chunk>> {
        Ok(match self.get(Key::Chunk(id))?.as_deref() {
            Some(Row::Chunk(chunk)) => Some(chunk.clone()),
            _ => None,
        })
    }

    pub(crate) fn target(&mut self, number: u64) -> Decided<Bytes> {
        match self.get(Key::Target(number))?.as_deref() {
            Some(Row::Target(target)) => Ok(target.clone()),
            _ => Err(FileError::Damaged(format!("inode {number} has no target")).into()),
        }
    }

    pub(crate) fn xattrs(&mut self, number: u64, inode: &Inode) -> Decided<Vec<(Bytes, Bytes)>> {
        if inode.xattr_bytes() == 0 {
            return Ok(Vec::new());
        }
        match self.get(Key::Xattrs(number))?.as_deref() {
            Some(Row::Xattrs(xattrs)) => Ok(xattrs.clone()),
            _ => Err(FileError::Damaged(format!("inode {number} lacks its xattrs")).into()),
        }
    }

    /// The inode `number` with its exact times, if it exists.
    pub(crate) fn find_inode(&mut self, number: u64) -> Decided<Option<Inode>> {
        let mut inode = match self.get(Key::Inode(number))?.as_deref() {
            Some(Row::Inode(inode)) => inode.clone(),
            _ => return Ok((number == FileHandle::ROOT_INODE).then(|| Inode::root(0))),
        };
        if let Some(exact) = self.overwriting(number) {
            (inode.mtime, inode.ctime) = (exact.mtime, exact.ctime);
        }
        Ok(Some(inode))
    }

    /// An inode that another row names.
    pub(crate) fn inode(&mut self, number: u64) -> Decided<Inode> {
        let missing = || FileError::Damaged(format!("inode {number} is missing")).into();
        self.find_inode(number)?.ok_or_else(missing)
    }

    /// The inode that a client names.
    pub(crate) fn file(&mut self, handle: FileHandle) -> Decided<Inode> {
        let inode = self.find_inode(handle.inode)?;
        let is_kept = || self.view == 0 && self.orphan(handle.inode).is_kept;
        let is_it =
            |it: &Inode| handle.has_generation(it.generation) && (it.links > 0 || is_kept());
        inode.filter(is_it).ok_or(FileError::Stale.into())
    }

    pub(crate) fn put_inode(&mut self, number: u64, inode: &Inode) {
        let mark = self.overwriting(number).map(|it| it.mark);
        self.store_inode(number, inode, mark);
    }

    /// Stores an inode with its exact times. No write to it may be under way.
    pub(crate) fn put_exact_inode(&mut self, number: u64, inode: &Inode) {
        self.store_inode(number, inode, None);
    }

    fn store_inode(&mut self, number: u64, inode: &Inode, mark: Option<Mark>) {
        let overwriting = mark.map(|mark| {
            let ahead = self.stamp(inode.ctime) + CEILING_AHEAD;
            Overwriting {
                mtime: inode.mtime,
                ctime: inode.ctime,
                ceiling: self.own_stamp(ahead) + STAMP_STEP / 2,
                mark,
            }
        });
        let mut stored = inode.clone();
        if let Some(Overwriting { ceiling, .. }) = overwriting {
            (stored.mtime, stored.ctime) = (timestamp(ceiling), ceiling);
        }
        self.changes.overwriting.insert(number, overwriting);
        self.put(Key::Inode(number), Some(Row::Inode(stored)));
    }

    pub(crate) fn delete_inode(&mut self, number: u64, inode: &Inode) {
        if inode.xattr_bytes() > 0 {
            self.changes.counters.data_bytes -= inode.xattr_bytes();
            self.put(Key::Xattrs(number), None);
        }
        self.changes.overwriting.insert(number, None);
        self.changes.counters.files -= 1;
        self.put(Key::Inode(number), None);
    }

    fn overwriting(&self, number: u64) -> Option<Overwriting> {
        let held = || self.state.overwriting.get(&number).copied();
        let staged = self.changes.overwriting.get(&number).copied();
        staged.unwrap_or_else(held).filter(|_| self.view == 0)
    }

    /// Makes the decision wait until the file's row has a ceiling.
    pub(crate) fn begin_overwrite(&mut self, number: u64, inode: &Inode) {
        match self.overwriting(number) {
            Some(overwriting) => self.see(overwriting.mark.batch.unwrap_or(0)),
            None => {
                let (batch, used) = (None, self.moment.now);
                self.store_inode(number, inode, Some(Mark { batch, used }));
            }
        }
    }

    /// Stores an inode of which only the times have changed: in memory, while they are below the
    /// ceiling.
    pub(crate) fn put_times(&mut self, number: u64, inode: &Inode) {
        let exact = self.overwriting(number).map(|mut exact| {
            (exact.mtime, exact.ctime) = (inode.mtime, inode.ctime);
            exact.mark.used = self.moment.now;
            exact
        });
        self.changes.overwriting.insert(number, exact);
        if exact.is_none_or(|exact| exact.ctime >= exact.ceiling) {
            self.put_inode(number, inode);
        }
    }

    pub(crate) fn orphan(&self, number: u64) -> Orphan {
        match self
            .changes
            .rows
            .get(&Key::Orphan(number))
            .map(Option::as_deref)
        {
            Some(Some(Row::Orphan(orphan))) => *orphan,
            Some(_) => Orphan::default(),
            None => self.state.orphans.get(&number).copied().unwrap_or_default(),
        }
    }

    pub(crate) fn put_orphan(&mut self, number: u64, orphan: Orphan) {
        if orphan != self.orphan(number) {
            let row = (orphan != Orphan::default()).then_some(Row::Orphan(orphan));
            self.put(Key::Orphan(number), row);
        }
    }

    /// The time, or the first stamp after `earlier` if the clock is behind that.
    pub(crate) fn stamp(&mut self, earlier: u64) -> u64 {
        let wall = self.moment.wall.0.saturating_mul(1_000_000);
        let clock = self.own_stamp(wall.max(self.state.clock + 1));
        self.changes.clock = Some(clock);
        self.own_stamp(clock.max(earlier + 1))
    }

    /// The first stamp from `least` on that has this writer's remainder. A stamp that was shown and
    /// then lost, to a crash or a revert, is thus not given again even if the clock has gone back.
    fn own_stamp(&self, least: u64) -> u64 {
        let remainder = self.moment.writer % (STAMP_STEP / 2);
        least.saturating_sub(remainder).next_multiple_of(STAMP_STEP) + remainder
    }

    /// Gives `inode` a new `ctime`.
    pub(crate) fn touch(&mut self, inode: &mut Inode) {
        inode.ctime = self.stamp(inode.ctime);
    }

    /// Gives `inode` a new `ctime` and `mtime`.
    pub(crate) fn modify(&mut self, inode: &mut Inode) {
        self.touch(inode);
        inode.mtime = timestamp(inode.ctime);
    }

    /// The result that `request` has had before, if any.
    pub(crate) fn repeated(&mut self, request: Option<RequestId>) -> Option<Outcome> {
        let (outcome, batch) = self.state.replies.get(&request?.0)?;
        self.see(batch);
        self.changes.is_repeated = true;
        Some(outcome)
    }

    /// Makes a change of names or attributes, unless `request` has made it before.
    pub(crate) fn once(
        &mut self,
        request: Option<RequestId>,
        change: impl FnOnce(&mut Self) -> Decided<Outcome>,
    ) -> Decided<Outcome> {
        if let Some(outcome) = self.repeated(request) {
            return Ok(outcome);
        }
        self.check_queue()?;
        let outcome = change(self)?;
        if let Some(RequestId(request)) = request
            && !self.changes.rows.is_empty()
            && !active(Mutant::FileReplyNotStored)
        {
            let reply = StoredReply {
                sequence: self.state.replies.next_sequence,
                share: self.state.share,
                request,
                outcome: outcome.clone(),
            };
            self.put(self.state.replies.next_key(), Some(Row::Reply(reply)));
        }
        Ok(outcome)
    }

    /// The hash and the row of a gateway's record, if there is room for it.
    pub(crate) fn record(
        &self,
        key: &[u8],
        value: Option<Bytes>,
    ) -> Decided<([u8; 16], Option<Record>)> {
        let hash = RequestId::of(&[&self.state.format.salt, key]).0;
        let records = &self.state.records;
        let fits = value.is_none() || records.len() < RECORDS_MAX || records.contains_key(&hash);
        ensure(fits, FileError::NoSpace)?;
        let record = value.map(|value| Record {
            share: self.state.share,
            key: Bytes::copy_from_slice(key),
            value: Bytes::copy_from_slice(&value),
        });
        Ok((hash, record))
    }
}
