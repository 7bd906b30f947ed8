//! How entries are appended to the open segments.
//!
//! Those who share a stream take turns. With direct writes on, the segment is written past the page cache and read
//! through it: the kernel drops clean pages that a direct write covers, and there are no dirty ones.
//!
//! Invariants: syncs of an open segment never overlap; after a failed write or sync nothing more is
//! appended to it; a batch's writes have all ended when its outcome is returned.
//! Does not: lay entries out (`run` does).

use std::pin::pin;

use bytes::Bytes;
use futures_util::future::{Either, OptionFuture, join, select};
use futures_util::{StreamExt, stream};
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{DiskError, File};

use super::format::{BATCH_ALIGNMENT, DATA_AT};
use super::run::Run;
use super::{Extents, Outgoing, Place, Stream};
use crate::codec::{align_up, narrow, wide};

/// About the size of one write of a batch. Devices split larger ones anyway.
const PIECE_BYTES_MAX: u64 = 1 << 20;
/// Smaller segments have smaller pieces, so that they see concurrent writes too.
const PIECES_PER_SEGMENT: u64 = 8;
/// Writes of one batch in flight: enough for an SSD, and each may need an aligned buffer.
const WRITES_IN_FLIGHT: usize = 4;

/// The exclusive right to write to the open segment of a stream.
pub(crate) struct Turn<'a> {
    stream: Stream,
    /// What has ended appends.
    failure: tokio::sync::MutexGuard<'a, Option<DiskError>>,
}

impl Turn<'_> {
    /// Fails if an earlier write or sync has.
    pub(crate) fn check(&self) -> Result<(), DiskError> {
        self.failure.clone().map_or(Ok(()), Err)
    }
}

impl Extents {
    /// Waits until nobody else writes to the open segment of `stream`.
    pub(crate) async fn turn(&self, stream: Stream) -> Turn<'_> {
        let failure = self.turns[stream].lock().await;
        Turn { stream, failure }
    }

    /// Writes and syncs a batch, as far as it goes. The places are of the batch's first entries, which
    /// are stored whatever became of the rest: the caller refers to them, or nobody ever frees them.
    pub(crate) async fn append(
        &self,
        stream: Stream,
        batch: &[Outgoing],
    ) -> (Vec<Place>, Result<(), DiskError>) {
        let turn = &mut self.turn(stream).await;
        let mut places = Vec::with_capacity(batch.len());
        if let Err(failure) = turn.check() {
            return (places, Err(failure));
        }
        while let Some(rest) = batch.get(places.len()..).filter(|rest| !rest.is_empty()) {
            match self.write_run(stream, rest, true).await {
                Ok(run) => places.extend(self.record(run)),
                Err(error) => return (places, Err(remember(turn, error))),
            }
        }
        (places, Ok(()))
    }

    /// Writes as many of `batch` as a segment takes, at least one. Nothing else may be appended before
    /// [`Extents::finish_run`].
    pub(crate) async fn begin_run(
        &self,
        turn: &mut Turn<'_>,
        batch: &[Outgoing],
    ) -> Result<Run, DiskError> {
        turn.check()?;
        // One piece is written and synced by one call.
        let sync = batch.len() == 1 && !active(Mutant::DirectBlobNotSynced);
        let written = self.write_run(turn.stream, batch, sync).await;
        written.map_err(|error| remember(turn, error))
    }

    /// Syncs `run`, and meanwhile writes what `next` brings, as far as its segment goes. Returns the places
    /// of `run`, and what it has written, which has to be finished in the same turn.
    pub(crate) async fn finish_run(
        &self,
        turn: &mut Turn<'_>,
        run: Run,
        next: impl Future<Output = Vec<Outgoing>>,
    ) -> Result<(Vec<Place>, Option<Run>), DiskError> {
        if run.is_synced || active(Mutant::DirectBlobNotSynced) {
            return Ok((self.record(run), None));
        }
        let (synced, written) = match select(run.file.sync(), pin!(next)).await {
            Either::Left((synced, _)) => (synced, None),
            Either::Right((next, syncing)) => {
                let following = self.lay_out_after(&run, &next);
                let writing = following.map(|following| self.write(following, false));
                join(syncing, OptionFuture::from(writing)).await
            }
        };
        let mut following = match (synced, written) {
            // Also if the disk is full: later entries must not be overwritten only in part.
            (Err(error), Some(_)) => return Err(turn.failure.insert(error).clone()),
            (Err(error), None) => return Err(remember(turn, error)),
            (_, Some(Err(error))) if !is_full(&error) => return Err(remember(turn, error)),
            (_, written) => written.and_then(Result::ok),
        };
        if let Some(following) = &mut following {
            following.is_synced = active(Mutant::OverlappedWriteNotSynced);
        }
        Ok((self.record(run), following))
    }

    /// Writes the footer of segment `number`, if that is open. Returns whether it was.
    pub(crate) async fn finish_if_open(&self, number: u64) -> Result<bool, DiskError> {
        let stream = self.state().kind(number).stream();
        let mut turn = self.turn(stream).await;
        turn.check()?;
        if self.open_number(stream) != Some(number) {
            return Ok(false);
        }
        let finished = self.finish_open(stream).await;
        finished.map_err(|error| remember(&mut turn, error))?;
        Ok(true)
    }

    pub(crate) fn open_number(&self, stream: Stream) -> Option<u64> {
        self.state().open[stream].as_ref().map(|open| open.number)
    }

    async fn write_run(
        &self,
        stream: Stream,
        batch: &[Outgoing],
        sync: bool,
    ) -> Result<Run, DiskError> {
        let (first, meta) = (self.place_from(DATA_AT, &batch[0]), &batch[0].meta);
        self.open_segment(stream, first.entry_bytes(meta)).await?;
        self.write(self.lay_out(stream, batch), sync).await
    }

    pub(super) async fn write(&self, mut run: Run, sync: bool) -> Result<Run, DiskError> {
        let parts = std::mem::take(&mut run.parts);
        let syncs = sync && !active(Mutant::ExtentUnsynced);
        self.write_batch(&*run.file, run.start, parts, syncs)
            .await?;
        run.is_synced = sync;
        Ok(run)
    }

    pub(super) fn is_direct(&self) -> bool {
        self.env.tuning().direct_blob_bytes.is_some()
    }

    /// Writes the parts of a batch from `start` on, and syncs them.
    async fn write_batch(
        &self,
        file: &dyn File,
        start: u64,
        parts: Vec<Bytes>,
        sync: bool,
    ) -> Result<(), DiskError> {
        let piece_bytes = (self.config.segment_bytes / PIECES_PER_SEGMENT).min(PIECE_BYTES_MAX);
        if self.is_direct() {
            let mut pieces = pieces(parts, piece_bytes);
            if sync && let [(_, parts)] = &mut pieces[..] {
                // One call instead of two, where the system has it.
                match file.write_durably(start, std::mem::take(parts)) {
                    Ok(written) => return written.await,
                    Err(returned) => *parts = returned,
                }
            }
            write_pieces(file, start, pieces, WRITES_IN_FLIGHT).await?;
        } else {
            file.write_at(start, parts).await?;
        }
        if sync { file.sync().await } else { Ok(()) }
    }

    /// Writes and syncs one copy of the dead map of a pinned segment.
    pub(super) async fn write_dead_map(
        &self,
        number: u64,
        offset: u64,
        bytes: Bytes,
    ) -> Result<(), DiskError> {
        let writer = || self.state().segments[&number].writer.clone();
        if self.is_direct() && writer().is_some() {
            let stream = self.state().kind(number).stream();
            let mut turn = self.turn(stream).await;
            turn.check()?;
            if let Some(file) = writer() {
                let written = write_and_sync(&*file, offset, bytes).await;
                return written.map_err(|error| remember(&mut turn, error));
            }
        }
        let file = self.file(number).await?;
        write_and_sync(&*file, offset, bytes).await
    }
}

pub(super) async fn write_pieces(
    file: &dyn File,
    start: u64,
    pieces: Vec<(u64, Vec<Bytes>)>,
    in_flight: usize,
) -> Result<(), DiskError> {
    let writes = stream::iter(pieces).map(|(offset, parts)| file.write_at(start + offset, parts));
    let outcomes: Vec<_> = writes.buffer_unordered(in_flight).collect().await;
    // A failed device must not pass for a full one.
    let failures = outcomes.into_iter().filter_map(Result::err);
    failures.min_by_key(is_full).map_or(Ok(()), Err)
}

async fn write_and_sync(file: &dyn File, offset: u64, bytes: Bytes) -> Result<(), DiskError> {
    file.write_at(offset, vec![bytes]).await?;
    file.sync().await
}

fn is_full(error: &DiskError) -> bool {
    matches!(error, DiskError::NoSpace { .. })
}

/// The next in turn may run before the pool has stopped, and must not retry a failed sync.
pub(super) fn remember(turn: &mut Turn<'_>, error: DiskError) -> DiskError {
    if !is_full(&error) {
        *turn.failure = Some(error.clone());
    }
    error
}

/// Pads `parts` to the alignment and cuts them into aligned writes of even size, each with its offset.
fn pieces(mut parts: Vec<Bytes>, about_bytes: u64) -> Vec<(u64, Vec<Bytes>)> {
    let bytes: u64 = parts.iter().map(|part| wide(part.len())).sum();
    let padded = align_up(bytes, BATCH_ALIGNMENT);
    parts.push(super::zeros(padded - bytes));
    let count = (padded / about_bytes.max(1)).max(1);
    let piece_bytes = align_up(padded.div_ceil(count), BATCH_ALIGNMENT);
    let mut pieces: Vec<(u64, Vec<Bytes>)> = Vec::new();
    let mut offset = 0;
    for mut part in parts {
        while !part.is_empty() {
            let used = offset % piece_bytes;
            let taken = part.split_to(part.len().min(narrow(piece_bytes - used)));
            let start = offset;
            offset += wide(taken.len());
            match pieces.last_mut() {
                Some((_, piece)) if used > 0 => piece.push(taken),
                _ => pieces.push((start, vec![taken])),
            }
        }
    }
    pieces
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pieces_are_aligned_and_hold_the_parts_in_order() {
        for (lengths, about_bytes, expected) in [
            (&[1_usize][..], 8192, 1),
            (&[100, 8192, 28], 8192, 1),
            (&[100, 0, 40_000, 7], 8192, 5),
            (&[4096, 4096], 100, 2),
        ] {
            let parts = lengths.iter().zip(1_u8..);
            let parts: Vec<Bytes> = parts.map(|(n, byte)| vec![byte; *n].into()).collect();
            let mut whole = parts.concat();
            whole.resize(whole.len().next_multiple_of(4096), 0);
            let pieces = pieces(parts, about_bytes);
            assert_eq!(pieces.len(), expected, "{lengths:?}");
            let mut written = Vec::new();
            for (offset, piece) in pieces {
                assert_eq!((offset, offset % 4096), (wide(written.len()), 0));
                written.extend(piece.concat());
            }
            assert_eq!(written, whole);
        }
    }
}
