//! Writes that depend on what their block holds: a partial write, and a compare-and-write.
//!
//! Under an exclusive attachment the block's range lock makes them atomic. On a shared disk other proxies
//! write too, so the commit is conditional on the map that was read, and a failed one starts over.
//! Invariant: the block is read again only after the shard has called the earlier name void.

use std::ops::Range;
use std::pin::pin;
use std::sync::{Arc, OnceLock};

use bytes::{Bytes, BytesMut};
use futures_util::future::{Either, select};
use hedgerow_ports::Compared;

use super::DiskIo;
use super::request::WriteRequest;
use crate::container::KnownExtent;
use crate::error::IoError;
use crate::error::nothing_written;
use crate::operation::Operation;
use crate::pieces::{Piece, pieces};
use crate::read::Holes;
use crate::write::Ended;

/// How the new contents of one block follow from the old.
#[derive(Debug, Clone)]
pub(crate) enum Rewrite {
    /// The data replaces a part of the block.
    Partial,
    /// The data replaces the block if that holds what is expected.
    Compare(Arc<Comparison>),
}

/// What a compare-and-write expects, and what it found instead.
#[derive(Debug)]
pub(crate) struct Comparison {
    expected: Bytes,
    miscompare: OnceLock<Compared>,
}

impl Comparison {
    pub(crate) fn new(expected: Bytes) -> Arc<Self> {
        let miscompare = OnceLock::new();
        Arc::new(Self {
            expected,
            miscompare,
        })
    }

    /// The result, once the request has succeeded.
    pub(crate) fn result(&self) -> Compared {
        *self.miscompare.get().unwrap_or(&Compared::Written)
    }
}

impl Rewrite {
    /// The block after `data` is written `within` bytes into it. `None` if nothing is to be written:
    /// after a miscompare, or if it holds only zeros before and after, so that a hole stays one.
    pub(crate) fn apply(&self, before: Bytes, within: usize, data: &Bytes) -> Option<Bytes> {
        match self {
            Self::Partial if before.iter().chain(data).all(|byte| *byte == 0) => None,
            Self::Partial => {
                let mut after = BytesMut::from(before);
                after[within..within + data.len()].copy_from_slice(data);
                Some(after.freeze())
            }
            Self::Compare(comparison) => match Compared::mismatch(&comparison.expected, &before) {
                None => Some(data.clone()),
                Some(miscompare) => {
                    comparison.miscompare.get_or_init(|| miscompare);
                    None
                }
            },
        }
    }
}

impl DiskIo {
    fn piece_of(&self, block: &Range<u64>) -> Piece {
        let (length, container_bytes) =
            (block.end - block.start, self.lease.record().container_bytes);
        pieces(block.start, length, container_bytes, container_bytes).remove(0)
    }

    /// Turns a rewrite into a write of its whole `block`, which the caller has locked. `None` if
    /// nothing is to be written.
    pub(crate) async fn merge_block(
        &self,
        change: WriteRequest,
        block: Range<u64>,
        operation: &Operation,
    ) -> Result<Option<WriteRequest>, IoError> {
        if change.rewrite.is_none() {
            return Ok(Some(change));
        }
        let (before, _) = self.read_before(&block, operation).await?;
        let after = change.rewritten(&block, before);
        Ok(after.map(|after| change.into_whole_block(&block, after)))
    }

    /// As [`Self::attempt`], for a shared attachment. The caller has locked the `blocks` of `change`.
    pub(crate) async fn attempt_shared(
        self: &Arc<Self>,
        change: &WriteRequest,
        blocks: &Range<u64>,
        operation: &Arc<Operation>,
    ) -> Result<(), IoError> {
        operation.set_space_timeout(change.space_timeout);
        if change.rewrite.is_none() {
            return self.attempt(change, operation).await;
        }
        let rewrite = |before| change.rewritten(blocks, before);
        self.rewrite_shared(blocks, rewrite, operation).await
    }

    /// Reads the `block` that `operation` is to rewrite, with the map that led to it.
    async fn read_before(
        &self,
        block: &Range<u64>,
        operation: &Operation,
    ) -> Result<(Bytes, Vec<KnownExtent>), IoError> {
        let (_in_flight, piece) = (self.lease.begin(), self.piece_of(block));
        // Boxed, like the other rare paths, so that the future of a plain write stays small.
        let reading = Box::pin(async {
            match self
                .log
                .read(&piece, Holes::Zeros, &operation.trace)
                .await?
            {
                // Only a shared attachment needs the map, and it has no log.
                Some(bytes) => Ok((bytes, Vec::new())),
                None => {
                    self.reader
                        .read_mapped(&piece, Holes::Zeros, &operation.trace)
                        .await
                }
            }
        });
        match select(pin!(operation.cancelled()), reading).await {
            Either::Left(_) => Err(IoError::Cancelled),
            Either::Right((read, _)) => read.map_err(nothing_written),
        }
    }

    /// Replaces `block` of a clustered disk by what `rewrite` makes of it, if anything. It retries
    /// only when somebody else's commit has succeeded, so some holder always makes progress.
    async fn rewrite_shared(
        &self,
        block: &Range<u64>,
        rewrite: impl Fn(Bytes) -> Option<Bytes>,
        operation: &Operation,
    ) -> Result<(), IoError> {
        let (_in_flight, piece) = (self.lease.begin(), self.piece_of(block));
        self.pacing.wait_for_compaction(operation).await;
        loop {
            let (before, read) = self.read_before(block, operation).await?;
            let Some(after) = rewrite(before) else {
                return Ok(());
            };
            let container = self.containers.get(piece.index);
            let writing = self
                .writer
                .write_if((&container, &piece), &after, &read, operation);
            match writing.await? {
                Ended::Applied => return Ok(()),
                Ended::NoSpace => return Err(IoError::NoRoom { in_part: false }),
                Ended::Void => {}
            }
        }
    }
}
