//! Cuts a write into pieces, one for each container, and chooses the way of each: the write log, a
//! stripe, a batch, or a commit of its own.
//!
//! Invariant: a new sequence for the same client write is taken only after the shard answered *void*.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;
use hedgerow_env::mutants::{Mutant, active};

use super::DiskIo;
use super::request::WriteRequest;
use crate::error::IoError;
use crate::operation::Operation;
use crate::pieces::Piece;
use crate::write::{Contents, Ended, Original, Prepared};

/// The pieces' results as one: *unknown* if one is, whatever the others say; else the first error,
/// which says whether others were done.
fn together(results: Vec<Result<(), IoError>>) -> Result<(), IoError> {
    if results.contains(&Err(IoError::Fenced)) {
        return Err(IoError::Fenced);
    }
    let in_part = results.iter().any(Result::is_ok);
    let all: Result<(), IoError> = results.into_iter().collect();
    all.map_err(|error| match error {
        IoError::NoRoom { .. } => IoError::NoRoom { in_part },
        error => error,
    })
}

impl DiskIo {
    /// One attempt of a change. Pieces are joined, never raced: each must settle its name before
    /// the operation ends.
    pub(crate) async fn attempt(
        self: &Arc<Self>,
        change: &WriteRequest,
        operation: &Arc<Operation>,
    ) -> Result<(), IoError> {
        let _in_flight = self.lease.begin();
        self.lease.state().mark_written();
        operation.set_space_timeout(change.space_timeout);
        let cut = change.pieces(self.lease.record().container_bytes);
        if let Some(original) = &change.original {
            let parts = (cut.iter()).map(|piece| self.copy_piece(piece, original, operation));
            return together(Box::pin(join_all(parts)).await);
        }
        let data = |piece: &Piece| change.data.as_ref().map(|data| piece.slice(data));
        if let [piece] = &cut[..] {
            return self.write_piece(piece, data(piece), operation).await;
        }
        let parts = cut
            .iter()
            .map(|piece| self.write_piece(piece, data(piece), operation));
        together(join_all(parts).await)
    }

    /// Writes one piece (`None`: zeros); returns when it is logged or committed.
    pub(super) async fn write_piece(
        self: &Arc<Self>,
        piece: &Piece,
        data: Option<Bytes>,
        operation: &Arc<Operation>,
    ) -> Result<(), IoError> {
        self.assert_within_container(piece);
        if data.is_some() {
            self.pacing.wait_for_compaction(operation).await;
        }
        let container = self.containers.get(piece.index);
        if data.is_some() {
            self.pacing.heat().note_write(container.id);
        }
        let _zeroing = match &data {
            Some(data) if !self.writer.may_leave_holes(&piece.block_range(), data) => {
                if (self.log.write((&container, piece), data, &operation.trace)).await? {
                    return Ok(());
                }
                None
            }
            _ => self.log.before_zeroing(piece.index, operation).await?,
        };
        self.log.before_bypass(piece, operation).await?;
        let range = piece.first_block..piece.first_block + piece.blocks;
        if let Some(data) = &data
            && let Some(companion) = self.placer.ingest_target(&container, piece.length_bytes())
        {
            let (target, write) = ((&*container, companion), (range.clone(), data));
            if Box::pin(self.writer.write_coded(target, write, operation)).await? {
                return Ok(());
            }
        }
        let prepared = match data {
            None => Prepared::Zeros,
            Some(data) if self.writer.is_deduplicating() => {
                Box::pin(self.writer.deduplicate(range.clone(), data, operation)).await
            }
            Some(data) => Prepared::Data(self.writer.encode(&data)),
        };
        let tuning = self.env.tuning();
        loop {
            let ended = match &prepared {
                Prepared::Data(data) if tuning.batch_writes || tuning.parallel_commits => {
                    self.write_in_batch(&container, range.clone(), data.clone(), operation)
                        .await?
                }
                Prepared::Mixed(mixed) => {
                    Box::pin(self.writer.write_mixed(&container, mixed, operation)).await?
                }
                whole => {
                    let data = match whole {
                        Prepared::Data(data) => Some(data.clone()),
                        _ => None,
                    };
                    let ranges = vec![range.clone()];
                    let contents = Contents { ranges, data };
                    // Boxed, so that the future of a batched write stays small.
                    Box::pin(self.writer.write_contents(&container, contents, operation)).await?
                }
            };
            match ended {
                Ended::Applied
                    if operation.is_cancelled() && active(Mutant::AppliedTakenForCancelled) =>
                {
                    return Err(IoError::Cancelled);
                }
                Ended::Applied => return Ok(()),
                Ended::Void | Ended::NoSpace if operation.is_cancelled() => {
                    return Err(IoError::Cancelled);
                }
                Ended::NoSpace => return Err(IoError::NoRoom { in_part: false }),
                Ended::Void => {}
            }
        }
    }

    /// Makes `piece` of a copy refer to `original`, or declines.
    async fn copy_piece(
        &self,
        piece: &Piece,
        original: &Original,
        operation: &Operation,
    ) -> Result<(), IoError> {
        self.assert_within_container(piece);
        let container = self.containers.get(piece.index);
        if !original.is_loss() && !self.writer.is_deduplicating() {
            original.decline();
            return Ok(());
        }
        // The original may have holes.
        let _zeroing = self.log.before_zeroing(piece.index, operation).await?;
        self.log.before_bypass(piece, operation).await?;
        self.writer
            .write_references((&container, piece), original, operation)
            .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_zeroing_of_a_large_container_is_cut_into_gibibytes() {
        let cut = WriteRequest::zero(512, 3 << 30).pieces(16 << 30);
        let lengths = Vec::from_iter(cut.iter().map(Piece::length_bytes));
        assert_eq!(lengths, [(1 << 30) - 512, 1 << 30, 1 << 30, 512]);
    }

    #[test]
    fn a_change_of_several_pieces_is_unknown_when_one_of_them_is() {
        let no_room = |in_part| Err(IoError::NoRoom { in_part });
        let fenced = || Err(IoError::Fenced);
        let cancelled = || Err(IoError::Cancelled);
        for (pieces, told) in [
            (vec![Ok(()), Ok(())], Ok(())),
            (vec![no_room(false), fenced()], fenced()),
            (vec![fenced(), no_room(false)], fenced()),
            (vec![cancelled(), fenced()], fenced()),
            (vec![no_room(false), Ok(())], no_room(true)),
            (vec![no_room(false), no_room(false)], no_room(false)),
            (vec![Ok(()), cancelled()], cancelled()),
        ] {
            assert_eq!(together(pieces.clone()), told, "{pieces:?}");
        }
    }
}
