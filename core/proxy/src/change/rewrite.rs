//! Writes that depend on what their block holds: a partial write, and a compare-and-write.
//!
//! On an ordinary disk the block's range lock makes them atomic. On a clustered disk other proxies
//! write too, so the commit is conditional on the map that was read, and a failed one starts over.
//! Invariant: the block is read again only after the shard has called the earlier name void.

use std::ops::Range;
use std::pin::pin;
use std::sync::{Arc, OnceLock};

use bytes::{Bytes, BytesMut};
use futures_util::future::{Either, select};
use hedgerow_ports::Compared;
use hedgerow_protocol::MapExtent;

use crate::attachment::disk::{Attachment, IoError};
use crate::attachment::inflight::Operation;
use crate::compaction::pacer::Changed;
use crate::metacache::KnownExtent;
use crate::pieces::{Piece, pieces};
use crate::read::Holes;
use crate::write::map_update::MapUpdate;
use crate::write::{Attempt, Ended, Rounds};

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

/// The loss of the attachment before anything was written: the outcome is known.
fn nothing_written(error: IoError) -> IoError {
    match error {
        IoError::Fenced => IoError::Unavailable("the attachment was lost".into()),
        error => error,
    }
}

impl Attachment {
    fn piece_of(&self, block: &Range<u64>) -> Piece {
        let (length, container_bytes) = (block.end - block.start, self.record.container_bytes);
        pieces(block.start, length, container_bytes, container_bytes).remove(0)
    }

    /// Reads the `block` that `operation` is to rewrite, with the map that led to it.
    pub(crate) async fn read_before(
        self: &Arc<Self>,
        block: &Range<u64>,
        operation: &Operation,
    ) -> Result<(Bytes, Vec<KnownExtent>), IoError> {
        let (_under_way, piece) = (self.begin(), self.piece_of(block));
        // Boxed, like the other rare paths, so that the future of a plain write stays small.
        let reading = Box::pin(async {
            match self
                .log
                .read(self, &piece, Holes::Zeros, &operation.trace)
                .await?
            {
                // Only a clustered disk needs the map, and it has no log.
                Some(bytes) => Ok((bytes, Vec::new())),
                None => {
                    self.read_mapped(&piece, Holes::Zeros, &operation.trace)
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
    pub(crate) async fn rewrite_shared(
        self: &Arc<Self>,
        block: &Range<u64>,
        rewrite: impl Fn(Bytes) -> Option<Bytes>,
        operation: &Operation,
    ) -> Result<(), IoError> {
        let (_under_way, piece) = (self.begin(), self.piece_of(block));
        self.wait_for_compaction(operation).await;
        loop {
            let (before, read) = self.read_before(block, operation).await?;
            let Some(after) = rewrite(before) else {
                return Ok(());
            };
            match self.write_if(&piece, &after, &read, operation).await? {
                Ended::Applied => return Ok(()),
                Ended::NoSpace => return Err(IoError::NoRoom { in_part: false }),
                Ended::Void => {}
            }
        }
    }

    /// Takes a name for `data`, and commits it if the map still has what was `read`.
    async fn write_if(
        &self,
        piece: &Piece,
        data: &Bytes,
        read: &[KnownExtent],
        operation: &Operation,
    ) -> Result<Ended, IoError> {
        let container = self.container(piece.index);
        self.heat.note_write(container.id);
        let name = self.take_name(&container, operation).await;
        let name = name.map_err(nothing_written)?;
        let range = piece.first_block..piece.first_block + piece.blocks;
        let expected = read.iter().map(|extent| MapExtent {
            first_block: extent.first_block,
            blocks: extent.blocks,
            target: extent.target,
            version: None,
        });
        let encoded = self.encode(data).encoded;
        let attempt = Attempt {
            container: &container,
            operation,
            frame: Some(self.frame(name, std::slice::from_ref(&range), encoded)),
            change: MapUpdate::WriteIf(range, expected.collect()),
            sequence: name.sequence,
        };
        let (ended, _) = self.resume_attempt(&attempt, Rounds::default()).await?;
        container.with(|state| state.sequences.settle(name.sequence));
        if ended == Ended::Applied {
            let written = Changed::Written(data.len() as u64);
            self.compaction.note(piece.index, name.sequence, written);
        }
        Ok(ended)
    }
}
