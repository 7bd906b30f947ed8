//! Writes whose data does not pass through the disk's holder: it lends a blob name, another proxy
//! stores the blob, and the holder commits it.
//!
//! Invariants: only the holder changes the map, and until the name is applied or void the loan is one
//! of its writes under way. A borrower that is paused or cut off can therefore store nothing but a
//! blob that is never committed, whatever has become of the range.
//! Does not: retry. After any failure the borrower sends the data to the holder.

use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{Either, select};
use hedgerow_env::{BlobName, ContainerId};
use hedgerow_protocol::{BlobHeader, Grant, Loan, Placement, Receipt};
use tokio::sync::oneshot;

use super::BlobWriter;
use super::attempt::{Attempt, Ended, Rounds};
use super::map_update::MapUpdate;
use crate::blob::Frame;
use crate::container::Container;
use crate::error::IoError;
use crate::operation::Operation;
use crate::pacing::Changed;
use crate::pieces::Piece;

/// How long a name is lent. It covers one coordinator that does not answer; meanwhile the name holds
/// the low-water mark, and a snapshot waits.
const LOAN_TIMEOUT: Duration = Duration::from_secs(3);

/// The holder's ends of a conversation with a borrower.
#[derive(Debug)]
pub struct Borrower {
    /// Takes the loan. It is dropped unused if there is none.
    pub loan: oneshot::Sender<Loan>,
    /// Brings the receipt. Dropping its sender ends the loan.
    pub receipt: oneshot::Receiver<Receipt>,
}

impl BlobWriter {
    /// Lends a name for `piece`, and commits what `borrower` has stored. False: nothing was written.
    pub(crate) async fn lend(
        &self,
        (container, piece): (&Container, &Piece),
        borrower: Borrower,
        operation: &Operation,
    ) -> Result<bool, IoError> {
        self.fences.ensure_fenced(container).await?;
        let Some((target, placement)) = self.place_loan(container, piece).await? else {
            return Ok(false);
        };
        let mut name = self.take_name(container, operation).await?;
        name.container = target;
        let loan = self.loan(name, piece, placement);
        let _seen_by_the_dropped_receipt = borrower.loan.send(loan);
        let lost = pin!(self.lease.wait_lost());
        let returned = (self.env).timeout(LOAN_TIMEOUT, select(borrower.receipt, lost));
        let receipt = match returned.await {
            Ok(Either::Left((Ok(receipt), _))) => Some(receipt),
            _ => None,
        };
        let receipt = receipt.filter(|receipt| is_lent(&receipt.header, name, piece));
        let (frame, rounds) = receipt.map_or((None, Rounds::default()), |receipt| {
            let acknowledged = BTreeSet::from_iter(receipt.acknowledged);
            let (header, payload) = (receipt.header, Bytes::new());
            let rounds = Rounds::stored(receipt.epoch, acknowledged);
            (Some(Frame { header, payload }), rounds)
        });
        // The blob cannot be stored again from here. So the name is voided, after one commit if
        // there is a receipt.
        operation.cancel();
        let range = piece.first_block..piece.first_block + piece.blocks;
        let token = container.with(|state| state.cache.begin_commit(range.clone()));
        let attempt = Attempt {
            container,
            operation,
            change: MapUpdate::Write(range),
            sequence: name.sequence,
            frame,
        };
        let ended = self.store_and_commit(&attempt, rounds).await;
        container.with(|state| state.cache.end_commit(token, Vec::new()));
        let is_applied = ended?.0 == Ended::Applied;
        container.with(|state| state.sequences.settle(name.sequence));
        if target != container.id {
            container.with(|state| state.ingest.note(self.env.now(), is_applied));
        }
        if is_applied {
            self.pacing.heat().note_write(container.id);
            let written = Changed::Written(piece.length_bytes());
            self.pacing.note_commit(piece.index, name.sequence, written);
        } else {
            // The borrower may have failed for a stale placement, and does not say so.
            container.forget_placement();
        }
        Ok(is_applied)
    }

    /// Where the borrower is to store `piece`: as fragments if it can, else as copies.
    async fn place_loan(
        &self,
        container: &Container,
        piece: &Piece,
    ) -> Result<Option<(ContainerId, Placement)>, IoError> {
        if let Some(companion) = self.placer.ingest_target(container, piece.length_bytes())
            && let Some(placement) = self.placer.ingest_placement(container, companion).await
        {
            return Ok(Some((companion, placement)));
        }
        Ok(self
            .placer
            .ensure_placed(container)
            .await?
            .map(|it| (container.id, it)))
    }

    /// The borrower's side: one round of storing `data`, which has the length of `loan`.
    pub(crate) async fn store_lent(
        &self,
        container: &Container,
        loan: Loan,
        data: Bytes,
    ) -> Option<Receipt> {
        self.placer.know_members(&loan.placement).await;
        container.learn(loan.name.container, loan.placement);
        let range = loan.first_block..loan.first_block.checked_add(loan.blocks)?;
        let encoded = self.encode_for(loan.name.container.scheme(), &data).encoded;
        let attempt = Attempt {
            container,
            operation: &Operation::default(),
            frame: Some(self.frame(loan.name, std::slice::from_ref(&range), encoded)),
            change: MapUpdate::Write(range),
            sequence: loan.name.sequence,
        };
        let (epoch, acknowledged) = self.store_once(&attempt).await?;
        Some(Receipt {
            epoch,
            acknowledged: acknowledged.iter().copied().collect(),
            header: attempt.frame?.header,
        })
    }

    pub(super) fn loan(&self, name: BlobName, piece: &Piece, placement: Placement) -> Loan {
        let mut disk = self.lease.record().clone();
        (disk.generation, disk.policy) = (self.lease.generation(), self.lease.policy());
        disk.attachments.clear();
        Loan {
            grant: Grant {
                disk,
                writer: name.writer,
            },
            name,
            first_block: piece.first_block,
            blocks: piece.blocks,
            placement,
        }
    }
}

/// Whether `header` is that of this loan, and not of an earlier one for the same data.
fn is_lent(header: &BlobHeader, name: BlobName, piece: &Piece) -> bool {
    let sizes = header
        .units
        .iter()
        .map(|unit| u64::from(unit.logical_bytes));
    (header.name, header.first_block) == (name, piece.first_block)
        && header.moved.is_empty()
        && header.payload_bytes() <= u64::from(u32::MAX)
        && sizes.sum::<u64>() == piece.length_bytes()
}
