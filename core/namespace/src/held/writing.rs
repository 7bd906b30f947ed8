//! Writing bodies: small ones in shared writes, large ones piece by piece into a [`Stage`].
//!
//! Invariant: a range is published or discarded only after every write to it has returned.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use hedgerow_protocol::{
    BODY_BYTES_MAX, Content, OBJECT_PIECE_BYTES, ObjectError, RowChange, TransferId, VersionChoice,
    Versioning,
};
use tokio::sync::{Mutex, RwLock, oneshot};

use super::Holder;
use super::account::Promise;
use super::disk::Io;
use super::io::holder_gone;
use super::lending::Loans;
use super::space::{Allocation, SMALL_LANE, Space, Waiting};
use super::transfers::Transfer;
use crate::format::keys::{FIRST_PARTITION, Table};
use crate::format::records::{Extent, put};

const PIECE_BYTES: u64 = OBJECT_PIECE_BYTES as u64;
/// Bodies up to this size share writes. For larger ones the copy costs more than a write of their own.
const SMALL_BYTES_MAX: usize = 128 << 10;
/// Shared writes in flight. What arrives meanwhile waits for the next, so fewer make larger batches.
const BATCHES_AT_ONCE: usize = 2;
/// The first extent of a stage of unknown size. Each further one is twice as large: 11 hold 5 GiB.
const FIRST_EXTENT_BYTES: u64 = 4 * PIECE_BYTES;
/// Discarded bodies that may wait to be zeroed: those of several seconds at full speed.
const DISCARDED_MAX: usize = 1 << 16;

/// What came with a request: the stage that it names, if that exists, and its bytes.
pub(super) struct Source {
    pub(super) stage: Option<Transfer>,
    pub(super) data: Bytes,
}

/// A body that is durable, but has no name yet.
pub(super) struct Written {
    allocations: Vec<Allocation>,
    promise: Promise,
    /// The key that it is for, and its bytes that have no promise because they replace that key's.
    key: Option<String>,
    credit_bytes: u64,
}

impl Written {
    pub(super) fn extents(&self) -> Vec<Extent> {
        self.allocations.iter().map(Allocation::extent).collect()
    }

    /// Passes on the outcome of the transaction that names it. It is discarded only if that failed.
    pub(super) fn settle(self, outcome: Result<(), ObjectError>) -> Result<(), ObjectError> {
        if matches!(outcome, Ok(()) | Err(ObjectError::Unknown(_))) {
            self.allocations.into_iter().for_each(Allocation::keep);
        }
        outcome
    }
}

/// A body that arrives in pieces.
pub(super) struct Stage {
    size: Option<u64>,
    /// Shared by the writes in flight.
    writing: RwLock<()>,
    /// `None` once it has been taken for publication.
    pieces: Mutex<Option<Pieces>>,
    pub(super) loans: Loans,
}

struct Pieces {
    body: Written,
    /// The lengths of those that are durable.
    durable: BTreeMap<u32, u64>,
    /// The end, within the body, of all that were begun.
    end: u64,
}

type Answer = oneshot::Sender<Result<Allocation, ObjectError>>;

/// The small bodies that wait for a write.
#[derive(Default)]
pub(super) struct Batches {
    waiting: VecDeque<(Bytes, Answer)>,
    writers: usize,
}

impl Batches {
    /// The bodies of a writer's next write. If there are none, the writer ends.
    fn next(&mut self, padded: impl Fn(&Bytes) -> u64) -> Vec<(Bytes, Answer)> {
        let mut bytes = 0;
        let fitting = self.waiting.iter().take_while(|(data, _)| {
            bytes += padded(data);
            bytes <= PIECE_BYTES
        });
        let count = fitting.count();
        self.writers -= usize::from(count == 0);
        self.waiting.drain(..count).collect()
    }
}

fn invalid(text: &str) -> ObjectError {
    ObjectError::Invalid(text.into())
}

impl Holder {
    /// Makes the content of a request durable.
    pub(super) async fn take(
        self: &Arc<Self>,
        content: &Content,
        source: Source,
        key: Option<&str>,
    ) -> Result<Written, ObjectError> {
        match (content.stage, source.stage) {
            (None, _) if source.data.len() as u64 == content.size => {
                self.write_whole(source.data, key).await
            }
            (None, _) => Err(invalid("the body does not have the size that is stated")),
            (Some(_), Some(Transfer::Stage(stage))) => {
                let _no_writes = stage.writing.write().await;
                let pieces = stage.pieces.lock().await.take();
                let pieces = pieces.ok_or(ObjectError::Interrupted)?;
                let durable: u64 = pieces.durable.values().sum();
                if durable != content.size || pieces.end != content.size {
                    return Err(invalid("the pieces do not make up the size that is stated"));
                }
                Ok(pieces.body)
            }
            (Some(_), _) => Err(ObjectError::Interrupted),
        }
    }

    /// A body without bytes yet, which has room for `size`.
    async fn reserve_body(&self, key: Option<&str>, size: u64) -> Result<Written, ObjectError> {
        let mut body = Written {
            allocations: Vec::new(),
            promise: self.promise_bytes(0).await?,
            key: key.map(str::to_owned),
            credit_bytes: 0,
        };
        self.make_room(&mut body, size).await?;
        Ok(body)
    }

    /// Where a quota has no room for `size`, the bytes that the body will replace make some.
    async fn make_room(&self, body: &mut Written, size: u64) -> Result<(), ObjectError> {
        let more = size.saturating_sub(body.promise.bytes() + body.credit_bytes);
        let promise = match (self.promise_bytes(more).await, &body.key) {
            (Err(ObjectError::QuotaExceeded(_)), Some(key)) => {
                body.credit_bytes = body.credit_bytes.max(self.replaced_bytes(key).await?);
                let more = size.saturating_sub(body.promise.bytes() + body.credit_bytes);
                self.promise_bytes(more).await?
            }
            (promised, _) => promised?,
        };
        body.promise.absorb(promise);
        Ok(())
    }

    /// Under the key's lock: what the body was to replace may have shrunk or gone meanwhile.
    pub(super) async fn settle_credit(
        &self,
        body: &mut Written,
        size: u64,
        key: Option<&str>,
    ) -> Result<(), ObjectError> {
        if std::mem::take(&mut body.credit_bytes) == 0 {
            return Ok(());
        }
        body.key = key.map(str::to_owned);
        self.make_room(body, size).await
    }

    async fn replaced_bytes(&self, key: &str) -> Result<u64, ObjectError> {
        if self.config().versioning == Versioning::Enabled {
            return Ok(0);
        }
        let replaced = self.find(key, VersionChoice::Null).await?;
        Ok(replaced.map_or(0, |version| version.size))
    }

    async fn write_whole(
        self: &Arc<Self>,
        data: Bytes,
        key: Option<&str>,
    ) -> Result<Written, ObjectError> {
        let mut body = self.reserve_body(key, data.len() as u64).await?;
        body.allocations = match data.len() {
            0 => Vec::new(),
            1..=SMALL_BYTES_MAX => vec![self.write_small(data).await?],
            _ => {
                let lane = self.space.with(|space| space.large_lane());
                vec![self.write_new(lane, self.pad(&[data])).await?]
            }
        };
        Ok(body)
    }

    async fn write_small(self: &Arc<Self>, data: Bytes) -> Result<Allocation, ObjectError> {
        let (answer, written) = oneshot::channel();
        let needs_writer = self.batches.with(|batches| {
            batches.waiting.push_back((data, answer));
            let needs_writer = batches.writers < BATCHES_AT_ONCE;
            batches.writers += usize::from(needs_writer);
            needs_writer
        });
        if needs_writer {
            (self.env).spawn("bucket-write", Arc::clone(self).write_batches());
        }
        written.await.unwrap_or_else(|_| Err(holder_gone()))
    }

    async fn write_batches(self: Arc<Self>) {
        let padded = |data: &Bytes| self.geometry.padded(data.len() as u64);
        loop {
            let batch = self.batches.with(|batches| batches.next(padded));
            let (bodies, answers): (Vec<Bytes>, Vec<Answer>) = batch.into_iter().unzip();
            if bodies.is_empty() {
                return;
            }
            let mut written = self.write_new(SMALL_LANE, self.pad(&bodies)).await;
            for (data, answer) in bodies.iter().zip(answers) {
                let share = match &mut written {
                    Ok(all) => Ok(all.split_front(padded(data))),
                    Err(error) => Err(error.clone()),
                };
                let _discarded_if_abandoned = answer.send(share);
            }
        }
    }

    /// The bodies in a row, each filled up to whole blocks, so that each can be zeroed alone.
    fn pad(&self, bodies: &[Bytes]) -> Bytes {
        let block = usize::try_from(self.geometry.block_bytes).expect("at most 64 KiB");
        if let [whole] = bodies
            && whole.len().is_multiple_of(block)
        {
            return whole.clone();
        }
        let sizes = bodies.iter().map(|body| body.len().next_multiple_of(block));
        let mut all = BytesMut::with_capacity(sizes.sum());
        for body in bodies {
            all.extend_from_slice(body);
            all.resize(all.len().next_multiple_of(block), 0);
        }
        all.freeze()
    }

    async fn write_new(&self, lane: usize, blocks: Bytes) -> Result<Allocation, ObjectError> {
        let mut allocation = self.allocate(lane, blocks.len() as u64).await?;
        allocation.touch(allocation.range.end);
        let written = self.disk.write(allocation.range.start, blocks).await;
        written.map_err(|error| self.failed(error))?;
        Ok(allocation)
    }

    async fn allocate(&self, lane: usize, bytes: u64) -> Result<Allocation, ObjectError> {
        if self.space.with(|space| space.discarded.len()) >= DISCARDED_MAX {
            return Err(ObjectError::Busy);
        }
        let take = |space: &mut Space| space.take(lane, bytes);
        let own = |taken| Allocation::new(&self.space, lane, taken, bytes);
        if let Some(taken) = self.space.with(take) {
            return Ok(own(taken));
        }
        let _waiting = Waiting::new(&self.space, lane);
        let _turn = self.claiming.lock().await;
        if let Some(taken) = self.space.with(take) {
            return Ok(own(taken));
        }
        let claim = self.space.with(|space| space.plan(lane, bytes));
        let claim = claim.ok_or_else(|| {
            ObjectError::QuotaExceeded(format!("bucket {} has used up its addresses", self.name))
        })?;
        let size = Bytes::copy_from_slice(&(claim.arena.end - claim.arena.start).to_be_bytes());
        let changes = vec![
            (Table::Cursors.prefix(), put(&claim.cursors)),
            (Table::Arena.at(claim.arena.start), RowChange::Put(size)),
        ];
        match self.change_rows(FIRST_PARTITION, changes).await {
            // Whatever became of the arena, no object has changed.
            Err(ObjectError::Unknown(_)) => return Err(holder_gone()),
            claimed => claimed?,
        }
        let mut taken = None;
        self.space.update(|space| {
            space.open(lane, claim);
            taken = take(space);
        });
        Ok(own(taken.expect("the arena was planned for it")))
    }

    pub(super) async fn begin_stage(
        &self,
        size: Option<u64>,
        key: Option<&str>,
    ) -> Result<TransferId, ObjectError> {
        if size.is_some_and(|size| size > BODY_BYTES_MAX) {
            return Err(ObjectError::Invalid(format!(
                "a body has at most {BODY_BYTES_MAX} bytes"
            )));
        }
        let pieces = Pieces {
            body: self.reserve_body(key, size.unwrap_or(0)).await?,
            durable: BTreeMap::new(),
            end: 0,
        };
        self.begin_transfer(Transfer::Stage(Arc::new(Stage {
            size,
            writing: RwLock::new(()),
            pieces: Mutex::new(Some(pieces)),
            loans: Loans::default(),
        })))
    }

    pub(super) fn use_stage(&self, id: TransferId) -> Result<Arc<Stage>, ObjectError> {
        match self.use_transfer(id)? {
            Transfer::Stage(stage) => Ok(stage),
            Transfer::Reader(_) => Err(ObjectError::Interrupted),
        }
    }

    pub(super) async fn write_piece(
        &self,
        id: TransferId,
        piece: u32,
        data: Bytes,
    ) -> Result<(), ObjectError> {
        self.use_stage(id)?.loans.end(piece);
        let length = data.len() as u64;
        let write = |address| -> Io<'_, bool> {
            let writing = self.disk.write(address, self.pad(&[data]));
            Box::pin(async move { writing.await.map(|()| true) })
        };
        self.fill_piece(id, piece, length, write).await.map(drop)
    }

    /// Has `write` put a piece of `length` bytes at its address. Returns whether it is durable.
    pub(super) async fn fill_piece<'a>(
        &'a self,
        id: TransferId,
        piece: u32,
        length: u64,
        write: impl FnOnce(u64) -> Io<'a, bool>,
    ) -> Result<bool, ObjectError> {
        let (stage, offset) = (self.use_stage(id)?, u64::from(piece) * PIECE_BYTES);
        let is_inside = offset + length <= stage.size.unwrap_or(BODY_BYTES_MAX);
        if !(1..=PIECE_BYTES).contains(&length) || !is_inside {
            return Err(invalid(
                "the piece is empty, too long, or lies beyond the body's end",
            ));
        }
        let _writing = stage.writing.read().await;
        let address = {
            let mut pieces = stage.pieces.lock().await;
            let pieces = pieces.as_mut().ok_or(ObjectError::Interrupted)?;
            match pieces.durable.get(&piece) {
                Some(durable) if *durable == length => return Ok(true),
                Some(_) => return Err(invalid("the piece was written with another length")),
                None => self.place(pieces, stage.size, offset, length).await?,
            }
        };
        if !write(address).await.map_err(|error| self.failed(error))? {
            return Ok(false);
        }
        let mut pieces = stage.pieces.lock().await;
        let pieces = pieces.as_mut().expect("not taken during a write");
        pieces.durable.insert(piece, length);
        // The stage may have been closed meanwhile.
        self.use_transfer(id).map(|_| true)
    }

    /// The address for `length` bytes at `offset` of a stage's body.
    async fn place(
        &self,
        pieces: &mut Pieces,
        size: Option<u64>,
        offset: u64,
        length: u64,
    ) -> Result<u64, ObjectError> {
        let body = &mut pieces.body;
        self.make_room(body, offset + length).await?;
        let mut bytes = size.map_or(FIRST_EXTENT_BYTES, |size| self.geometry.padded(size));
        let (mut index, mut within) = (0, offset);
        loop {
            if index == body.allocations.len() {
                let lane = self.space.with(|space| space.large_lane());
                body.allocations.push(self.allocate(lane, bytes).await?);
            }
            if within < bytes {
                break;
            }
            (index, within, bytes) = (index + 1, within - bytes, bytes * 2);
        }
        let address = body.allocations[index].range.start + within;
        body.allocations[index].touch(address + self.geometry.padded(length));
        pieces.end = pieces.end.max(offset + length);
        Ok(address)
    }
}
