//! Writes whose data does not pass through the disk's holder: it lends a blob name, another proxy
//! stores the blob, and the holder commits it.
//!
//! Invariants: only the holder changes the map, and until the name is applied or void the loan is one
//! of its writes under way. A borrower that is paused or cut off can therefore store nothing but a
//! blob that is never committed, whatever has become of the range.
//! Does not: retry. After any failure the borrower sends the data to the holder.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{Either, select};
use hedgerow_env::{BLOCK_UNIT_BYTES, BlobName, BoxFuture, ContainerId};
use hedgerow_protocol::{BLOB_BYTES_MAX, BlobHeader, Grant, Loan, Placement, Receipt};
use tokio::sync::oneshot;

use crate::attachment::container::Container;
use crate::attachment::disk::{Attachment, IoError, VirtualDisk};
use crate::attachment::inflight::{Operation, OperationTag};
use crate::compaction::pacer::Changed;
use crate::metrics::Trace;
use crate::pieces::{Piece, pieces};
use crate::proxy::Proxy;
use crate::write::map_update::MapUpdate;
use crate::write::{Attempt, Ended, Frame, Rounds, stripe};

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

impl VirtualDisk {
    /// Writes `length` bytes at `offset` that `borrower` stores. False: nothing was written and
    /// nothing will be, so the data has to come here.
    ///
    /// # Errors
    /// As [`VirtualDisk::write`].
    pub async fn write_lent(
        &self,
        (offset, length): (u64, u64),
        borrower: Borrower,
        tag: OperationTag,
    ) -> Result<bool, IoError> {
        self.write_lent_boxed((offset, length), borrower, tag).await
    }

    #[inline(never)]
    fn write_lent_boxed(
        &self,
        (offset, length): (u64, u64),
        borrower: Borrower,
        tag: OperationTag,
    ) -> BoxFuture<'_, Result<bool, IoError>> {
        Box::pin(async move {
            self.check(offset, length)?;
            let container_bytes = self.0.record.container_bytes;
            let mut cut = pieces(offset, length, container_bytes, container_bytes);
            let is_one_blob = cut.len() == 1 && length <= u64::from(BLOB_BYTES_MAX);
            // Duplicates are found in the data, before a name is taken.
            if !is_one_blob || self.0.dedup.get().is_some() {
                return Ok(false);
            }
            let (shared, piece) = (Arc::clone(&self.0), cut.remove(0));
            let lend = |operation: Arc<Operation>| async move {
                shared.lend(&piece, borrower, &operation).await
            };
            let claim = (offset..offset + length, self.0.sharing());
            let (env, trace) = (&self.0.env, Trace::default());
            let done = self.0.inflight.run(env, tag, claim, trace, lend).await;
            done.unwrap_or(Err(IoError::Fenced))
        })
    }
}

impl Attachment {
    async fn lend(
        &self,
        piece: &Piece,
        borrower: Borrower,
        operation: &Operation,
    ) -> Result<bool, IoError> {
        let (_under_way, container) = (self.begin(), self.container(piece.index));
        self.wait_for_compaction(operation).await;
        self.log.before_bypass(self, piece, operation).await?;
        self.ensure_fenced(&container).await?;
        let Some((target, placement)) = self.place_loan(&container, piece).await? else {
            return Ok(false);
        };
        let mut name = self.take_name(&container, operation).await?;
        name.container = target;
        let loan = self.loan(name, piece, placement);
        let _seen_by_the_dropped_receipt = borrower.loan.send(loan);
        let lost = pin!(self.state.wait_lost());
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
            container: &container,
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
            self.heat.note_write(container.id);
            let written = Changed::Written(piece.length_bytes());
            self.compaction.note(piece.index, name.sequence, written);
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
        if let Some(companion) = stripe::ingest_target(self, container, piece.length_bytes())
            && let Some(placement) = stripe::ingest_placement(self, container, companion).await
        {
            return Ok(Some((companion, placement)));
        }
        Ok(self
            .ensure_placed(container)
            .await?
            .map(|it| (container.id, it)))
    }

    fn loan(&self, name: BlobName, piece: &Piece, placement: Placement) -> Loan {
        let mut disk = self.record.clone();
        (disk.generation, disk.policy) = (self.generation(), self.policy());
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

impl Proxy {
    /// Stores `data` on a write quorum under a name that the disk's holder has lent. `None`: it did
    /// not, or not at the first attempt.
    pub async fn store_lent(&self, loan: Loan, data: Bytes) -> Option<Receipt> {
        self.store_lent_boxed(loan, data).await
    }

    #[inline(never)]
    fn store_lent_boxed(&self, loan: Loan, data: Bytes) -> BoxFuture<'_, Option<Receipt>> {
        Box::pin(async move {
            let length = usize::try_from(u64::from(loan.blocks) * BLOCK_UNIT_BYTES).ok()?;
            if !(data.len().max(1)..=BLOB_BYTES_MAX as usize).contains(&length) {
                return None;
            }
            let data = if data.len() == length {
                data
            } else {
                let mut padded = data.to_vec();
                padded.resize(length, 0);
                padded.into()
            };
            let keys = self.keys_for(&loan.grant.disk).await.ok()?;
            // It has no lease and starts no task. It only stores.
            let VirtualDisk(borrowed) = VirtualDisk::new(
                self.env().clone(),
                self.rpc().clone(),
                self.groups().clone(),
                Arc::clone(self.committers()),
                Arc::default(),
                Arc::default(),
                ((loan.grant, None), keys),
            );
            borrowed.compaction.set_background();
            let container = borrowed.container(loan.name.container.index);
            borrowed.know_members(&loan.placement).await;
            container.learn(loan.name.container, loan.placement);
            let range = loan.first_block..loan.first_block.checked_add(loan.blocks)?;
            let encoded = borrowed
                .encode_for(loan.name.container.scheme(), &data)
                .encoded;
            let attempt = Attempt {
                container: &container,
                operation: &Operation::default(),
                frame: Some(borrowed.frame(loan.name, std::slice::from_ref(&range), encoded)),
                change: MapUpdate::Write(range),
                sequence: loan.name.sequence,
            };
            let (epoch, acknowledged) = borrowed.store_once(&attempt).await?;
            Some(Receipt {
                epoch,
                acknowledged: acknowledged.iter().copied().collect(),
                header: attempt.frame?.header,
            })
        })
    }
}
