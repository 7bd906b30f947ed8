//! Reads snapshots and writes disks in bulk, with a few transfers in flight and with retries.
//!
//! Invariant: a write whose outcome is unknown is repeated only with the same bytes, and one call
//! writes no byte twice, so a delayed attempt cannot undo a later write of that call.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{Stream, StreamExt as _, TryStreamExt as _};
use hedgerow_env::VirtualDiskId;
use hedgerow_protocol::{
    DamagedBytes, SnapshotReply, SnapshotRequest, TRANSFER_BYTES_MAX, takes_fills,
};

use super::{ChangedRange, Snapshot, unexpected};
use crate::{AdminClient, AdminError, Disk, ErrorCode};

/// Enough to hide the round trips, and at most 16 MiB in memory.
const TRANSFERS_IN_FLIGHT: usize = 4;
/// Retries outlast an election, or the lease of a node that has failed.
const RETRY_TIME_MAX: Duration = Duration::from_secs(60);
/// Pause before a retry.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// Reading through a hole of this size is quicker than a further request.
const GAP_BYTES_MAX: u64 = 64 << 10;
/// Reads begin and end at multiples of this.
const SECTOR_BYTES: u64 = 512;
/// The block of most file systems. Smaller runs of zeros are not worth a hole.
const HOLE_BYTES_MIN: usize = 4096;

/// Bytes of a disk, and where they are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Extent {
    /// Where, in bytes.
    pub offset: u64,
    /// The bytes.
    pub data: Bytes,
}

impl Extent {
    /// The offset after its last byte.
    #[must_use]
    pub fn end(&self) -> u64 {
        self.offset + self.data.len() as u64
    }

    /// Its runs of blocks that are not all zeros. Blocks are counted from its start, and have at
    /// least 4 KiB.
    #[must_use]
    pub fn without_zeros(&self, block_size: u32) -> Vec<Self> {
        // Comparing slices is `memcmp` in every build profile.
        static ZEROS: [u8; HOLE_BYTES_MIN] = [0; HOLE_BYTES_MIN];
        let is_zero = |part: &[u8]| *part == ZEROS[..part.len()];
        let step = HOLE_BYTES_MIN.max(block_size as usize);
        let mut runs: Vec<Range<usize>> = Vec::new();
        for (start, block) in (0..).step_by(step).zip(self.data.chunks(step)) {
            if block.chunks(HOLE_BYTES_MIN).all(is_zero) {
                continue;
            }
            match runs.last_mut() {
                Some(run) if run.end == start => run.end += block.len(),
                _ => runs.push(start..start + block.len()),
            }
        }
        runs.into_iter().map(|run| self.part(run)).collect()
    }

    fn part(&self, range: Range<usize>) -> Self {
        Self {
            offset: self.offset + range.start as u64,
            data: self.data.slice(range),
        }
    }

    /// What it has of `span`, which it must overlap.
    fn within(&self, span: &Range<u64>) -> Self {
        let index = |offset: u64| {
            let index = offset.clamp(self.offset, self.end()) - self.offset;
            usize::try_from(index).expect("it is within the data")
        };
        self.part(index(span.start)..index(span.end))
    }
}

/// The length of one transfer. A node refuses any that is too long.
fn length_of(range: &Range<u64>) -> u32 {
    u32::try_from(range.end - range.start).unwrap_or(u32::MAX)
}

/// `range` in pieces that one request can carry.
fn transfers(range: Range<u64>) -> impl Iterator<Item = Range<u64>> {
    pieces(range, TRANSFER_BYTES_MAX)
}

fn pieces(range: Range<u64>, piece_bytes: u32) -> impl Iterator<Item = Range<u64>> {
    let end = range.end;
    let starts = range.step_by(piece_bytes as usize);
    starts.map(move |start| start..end.min(start + u64::from(piece_bytes)))
}

/// The data of `ranges` within `span`, joined across small holes.
fn joined(ranges: &[ChangedRange], span: &Range<u64>) -> Vec<Range<u64>> {
    let mut joined: Vec<Range<u64>> = Vec::new();
    for range in ranges.iter().filter(|range| !range.zero) {
        let (start, end) = (range.offset, range.offset + range.length);
        let (start, end) = (start.max(span.start), end.min(span.end));
        match joined.last_mut() {
            _ if start >= end => {}
            Some(last) if start <= last.end + GAP_BYTES_MAX => last.end = end,
            _ => joined.push(start..end),
        }
    }
    joined
}

impl AdminClient {
    /// Repeats an idempotent request for a minute while it gets no definite answer.
    ///
    /// # Errors
    /// A refusal, or the last error. Once an outcome was unknown, every error says so.
    pub async fn with_retries<T, F>(&self, mut request: impl FnMut() -> F) -> Result<T, AdminError>
    where
        F: Future<Output = Result<T, AdminError>>,
    {
        let (mut first_failure, mut is_unknown) = (None, false);
        loop {
            let mut error = match request().await {
                Ok(value) => return Ok(value),
                Err(error) => error,
            };
            let is_transient = match error.code {
                ErrorCode::Unreachable | ErrorCode::Unavailable | ErrorCode::UnknownOutcome => true,
                // The node that has just failed may still hold the disk's lease.
                ErrorCode::InUse => first_failure.is_some(),
                _ => false,
            };
            is_unknown |= error.code == ErrorCode::UnknownOutcome;
            let since = *first_failure.get_or_insert(self.env.now());
            if !is_transient || self.env.now().since(since) >= RETRY_TIME_MAX {
                if is_unknown {
                    error.code = ErrorCode::UnknownOutcome;
                }
                return Err(error);
            }
            self.env.sleep(RETRY_INTERVAL).await;
        }
    }

    /// Reads up to 4 MiB of a snapshot with one request. `offset` and `length` are multiples of 512.
    ///
    /// # Errors
    /// `NotFound` if it was deleted, `Invalid`, or no answer.
    pub async fn read_snapshot(
        &self,
        snapshot: &Snapshot,
        offset: u64,
        length: u32,
    ) -> Result<Bytes, AdminError> {
        let request = SnapshotRequest::Read {
            snapshot: snapshot.reference(),
            offset,
            length,
        };
        match self.call_snapshots(request).await? {
            SnapshotReply::Data(data) if data.len() == length as usize => Ok(data),
            other => Err(unexpected(other)),
        }
    }

    /// Reads `ranges` of a snapshot, whose ends are multiples of 512, and yields them in order. A
    /// range over 4 MiB comes as several extents. The caller stops at the first error.
    pub fn read_ranges<'a>(
        &'a self,
        snapshot: &'a Snapshot,
        ranges: impl Stream<Item = Result<Range<u64>, AdminError>> + Send + 'a,
    ) -> BoxStream<'a, Result<Extent, AdminError>> {
        self.read_pieces(snapshot, ranges, (TRANSFER_BYTES_MAX, TRANSFERS_IN_FLIGHT))
    }

    fn read_pieces<'a>(
        &'a self,
        snapshot: &'a Snapshot,
        ranges: impl Stream<Item = Result<Range<u64>, AdminError>> + Send + 'a,
        (piece_bytes, in_flight): (u32, usize),
    ) -> BoxStream<'a, Result<Extent, AdminError>> {
        let read = move |piece: Range<u64>| async move {
            let offset = piece.start;
            let length = u32::try_from(piece.end - offset).expect("one transfer");
            let data = self.with_retries(|| self.read_snapshot(snapshot, offset, length));
            let data = data.await?;
            Ok(Extent { offset, data })
        };
        let pieces = ranges.map_ok(move |range| stream::iter(pieces(range, piece_bytes)).map(Ok));
        let pieces: BoxStream<'a, Result<Range<u64>, AdminError>> = pieces.try_flatten().boxed();
        pieces.map_ok(read).try_buffered(in_flight).boxed()
    }

    /// Reads the data within any `span` of a snapshot, in ascending extents of at most 4 MiB. What
    /// lies between them is zeros. The caller stops at the first error.
    pub fn read_data<'a>(
        &'a self,
        snapshot: &'a Snapshot,
        span: Range<u64>,
    ) -> BoxStream<'a, Result<Extent, AdminError>> {
        self.read_data_within(snapshot, span, (TRANSFER_BYTES_MAX, TRANSFERS_IN_FLIGHT))
    }

    /// [`AdminClient::read_data`] in less memory. `window` is the most bytes of an extent, a multiple
    /// of 512 up to 4 MiB, and how many extents are read at a time.
    pub fn read_data_within<'a>(
        &'a self,
        snapshot: &'a Snapshot,
        span: Range<u64>,
        window: (u32, usize),
    ) -> BoxStream<'a, Result<Extent, AdminError>> {
        let span = span.start..span.end.min(snapshot.size_bytes);
        if span.is_empty() {
            return stream::empty().boxed();
        }
        let start = span.start - span.start % SECTOR_BYTES;
        let end = span.end.next_multiple_of(SECTOR_BYTES);
        let ranges = (self.change_pages(snapshot, None, (start, end)))
            .map_ok(move |page| stream::iter(joined(&page, &(start..end))).map(Ok))
            .try_flatten();
        let extents = self.read_pieces(snapshot, ranges, window);
        extents.map_ok(move |extent| extent.within(&span)).boxed()
    }

    /// As [`AdminClient::read_data`] for all of `snapshot`, without the ascending ranges `lost`.
    pub fn read_data_around<'a>(
        &'a self,
        snapshot: &'a Snapshot,
        lost: &'a [DamagedBytes],
    ) -> BoxStream<'a, Result<Extent, AdminError>> {
        self.read_ranges(snapshot, self.data_around(snapshot, lost))
    }

    /// Where `snapshot` has data, without the ascending ranges `lost`.
    fn data_around<'a>(
        &'a self,
        snapshot: &'a Snapshot,
        lost: &'a [DamagedBytes],
    ) -> BoxStream<'a, Result<Range<u64>, AdminError>> {
        let size = snapshot.size_bytes;
        let intact = move |page: Vec<ChangedRange>| {
            let ranges = joined(&page, &(0..size)).into_iter();
            stream::iter(ranges.flat_map(|range| DamagedBytes::around(lost, range))).map(Ok)
        };
        let pages = self.change_pages(snapshot, None, (0, size));
        pages.map_ok(intact).try_flatten().boxed()
    }

    /// As [`AdminClient::read_data_around`], with zeros for the units that turn out to be corrupt. Each
    /// extent comes with the number of those bytes.
    pub fn salvage_data<'a>(
        &'a self,
        snapshot: &'a Snapshot,
        lost: &'a [DamagedBytes],
    ) -> BoxStream<'a, Result<(Extent, u64), AdminError>> {
        let read = move |piece: Range<u64>| async move {
            let offset = piece.start;
            let (data, corrupt) = self.salvage_range(snapshot, piece, false).await?;
            let corrupt_bytes: u64 = corrupt.iter().map(|range| range.end - range.start).sum();
            Ok((Extent { offset, data }, corrupt_bytes))
        };
        let pieces =
            (self.data_around(snapshot, lost)).map_ok(|it| stream::iter(transfers(it)).map(Ok));
        let pieces: BoxStream<'a, Result<Range<u64>, AdminError>> = pieces.try_flatten().boxed();
        pieces
            .map_ok(read)
            .try_buffered(TRANSFERS_IN_FLIGHT)
            .boxed()
    }

    /// Reads up to 4 MiB of a snapshot, with retries. With `has_rows` it is a share's or a bucket's.
    ///
    /// # Errors
    /// As [`AdminClient::read_snapshot`].
    pub async fn read_range(
        &self,
        snapshot: &Snapshot,
        range: Range<u64>,
        has_rows: bool,
    ) -> Result<Bytes, AdminError> {
        let (offset, length) = (range.start, length_of(&range));
        let read = || async move {
            match has_rows {
                true => self.read_bucket_snapshot(snapshot, offset, length).await,
                false => self.read_snapshot(snapshot, offset, length).await,
            }
        };
        self.with_retries(read).await
    }

    /// As [`AdminClient::read_range`], with zeros for what is lost or corrupt beyond repair. Also returns
    /// those ranges.
    ///
    /// # Errors
    /// The same. Data on a node that is down is never taken for zeros.
    pub async fn salvage_range(
        &self,
        snapshot: &Snapshot,
        range: Range<u64>,
        has_rows: bool,
    ) -> Result<(Bytes, Vec<Range<u64>>), AdminError> {
        let refusal = match self.read_range(snapshot, range.clone(), has_rows).await {
            Err(error) if error.code == ErrorCode::Refused => error,
            read => return read.map(|data| (data, Vec::new())),
        };
        let search = || {
            self.call_snapshots(SnapshotRequest::FindUnreadable {
                snapshot: snapshot.reference(),
                offset: range.start,
                length: length_of(&range),
            })
        };
        let Ok(SnapshotReply::Unreadable(unreadable)) = self.with_retries(search).await else {
            return Err(refusal);
        };
        let mut data = vec![0; length_of(&range) as usize];
        let (mut zeroed, mut start) = (Vec::new(), range.start);
        for part in DamagedBytes::around(&unreadable, range.clone()) {
            let at = length_of(&(range.start..part.start)) as usize;
            zeroed.push(std::mem::replace(&mut start, part.end)..part.start);
            let read = self.read_range(snapshot, part, has_rows).await?;
            data[at..at + read.len()].copy_from_slice(&read);
        }
        zeroed.push(start..range.end);
        zeroed.retain(|range| !range.is_empty());
        Ok((data.into(), zeroed))
    }

    /// Whether `range` of a snapshot is lost, or begins with data that is corrupt beyond repair. Data that
    /// is only on a node that is down is neither.
    pub async fn is_beyond_repair(&self, snapshot: &Snapshot, range: DamagedBytes) -> bool {
        let search = SnapshotRequest::FindUnreadable {
            snapshot: snapshot.reference(),
            offset: range.offset,
            length: length_of(&(0..range.length.min(hedgerow_protocol::UNIT_BYTES_MAX.into()))),
        };
        range.is_lost
            || matches!(self.call_snapshots(search).await, Ok(SnapshotReply::Unreadable(found)) if !found.is_empty())
    }

    /// Writes up to 4 MiB of whole blocks with one request. They are durable when it returns.
    /// A request that timed out may take effect later, even if another node has answered its
    /// repetition. An import therefore uses [`AdminClient::fill_disk`].
    ///
    /// # Errors
    /// `NotFound`, `Invalid`, `InUse`, or no answer: then repeat it with the same bytes.
    pub async fn write_disk(
        &self,
        disk: &Disk,
        offset: u64,
        data: Bytes,
    ) -> Result<(), AdminError> {
        let request = SnapshotRequest::Write {
            name: disk.name.clone(),
            disk: VirtualDiskId(disk.id),
            offset,
            data,
        };
        match self.call_snapshots(request).await? {
            SnapshotReply::Done => Ok(()),
            other => Err(unexpected(other)),
        }
    }

    /// Writes `extents` of any size to a disk that reads as zeros there, and leaves out their
    /// blocks of zeros. They must be whole blocks, and must not overlap. Calls `on_written` with
    /// the length of each write that has become durable. They are sent as fills if `disk` is marked
    /// as incomplete.
    ///
    /// # Errors
    /// The first error of `extents`, or of a write after its retries.
    pub async fn write_extents<E: From<AdminError>>(
        &self,
        disk: &Disk,
        extents: impl Stream<Item = Result<Extent, E>>,
        mut on_written: impl FnMut(u64),
    ) -> Result<(), E> {
        let writes_of = |extent: Extent| {
            let mut writes = Vec::new();
            for run in extent.without_zeros(disk.block_size) {
                writes.extend(transfers(run.offset..run.end()).map(|piece| run.within(&piece)));
            }
            stream::iter(writes).map(Ok::<Extent, E>)
        };
        let write = |Extent { offset, data }| async move {
            let attempt = || async {
                match takes_fills(&disk.description) {
                    true => self.fill_disk(disk, offset, data.clone()).await,
                    false => self.write_disk(disk, offset, data.clone()).await,
                }
            };
            self.with_retries(attempt).await?;
            Ok::<u64, E>(data.len() as u64)
        };
        let writes = extents.map_ok(writes_of).try_flatten().map_ok(write);
        let mut written = std::pin::pin!(writes.try_buffer_unordered(TRANSFERS_IN_FLIGHT));
        while let Some(length) = written.try_next().await? {
            on_written(length);
        }
        Ok(())
    }
}
