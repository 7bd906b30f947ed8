//! Chooses the way of a change within one container: the write log, a stripe, a batch, or a commit of its own.
//!
//! Invariant: a new sequence for the same client write is taken only after the shard answered *void*.

use std::sync::Arc;

use bytes::Bytes;
use hedgerow_env::mutants::{Mutant, active};

use crate::attachment::disk::{Attachment, IoError};
use crate::attachment::inflight::Operation;
use crate::pieces::Piece;
use crate::write::contents::{Contents, Prepared};
use crate::write::{Ended, stripe};

/// Writes one piece (`None`: zeros); returns when it is logged or committed, or staged.
pub(crate) async fn write_piece(
    attachment: &Arc<Attachment>,
    piece: &Piece,
    data: Option<Bytes>,
    operation: &Arc<Operation>,
) -> Result<(), IoError> {
    if data.is_some() {
        attachment.wait_for_compaction(operation).await;
    }
    let container = attachment.container(piece.index);
    if let Some(data) = &data {
        attachment.heat.note_write(container.id);
        if (attachment
            .log
            .write(attachment, (&container, piece), data, &operation.trace))
        .await?
        {
            return Ok(());
        }
    }
    (attachment.log.before_bypass(attachment, piece, operation)).await?;
    let range = piece.first_block..piece.first_block + piece.blocks;
    if let Some(data) = &data
        && let Some(companion) = stripe::ingest_target(attachment, &container, piece.length_bytes())
    {
        let (target, write) = ((&*container, companion), (range.clone(), data));
        if Box::pin(stripe::ingest(attachment, target, write, operation)).await? {
            return Ok(());
        }
    }
    let prepared = match (data, attachment.dedup.get()) {
        (None, _) => Prepared::Zeros,
        (Some(data), None) => Prepared::Data(attachment.encode(&data)),
        (Some(data), Some(dedup)) => {
            Box::pin(attachment.find_duplicates(dedup, range.clone(), data, operation)).await
        }
    };
    let tuning = attachment.env.tuning();
    loop {
        let ended = match &prepared {
            Prepared::Data(data) if tuning.batch_writes || tuning.parallel_commits => {
                attachment
                    .write_in_batch(&container, range.clone(), data.clone(), operation)
                    .await?
            }
            Prepared::Mixed(mixed) => {
                Box::pin(attachment.write_mixed(&container, mixed, operation)).await?
            }
            whole => {
                let data = match whole {
                    Prepared::Data(data) => Some(data.clone()),
                    _ => None,
                };
                let ranges = vec![range.clone()];
                let contents = Contents { ranges, data };
                // Boxed, so that the future of a batched write stays small.
                Box::pin(attachment.write_contents(&container, contents, operation)).await?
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
