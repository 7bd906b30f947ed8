//! Sees a write through beyond the loss of its attachment.
//!
//! A change that was under way when its attachment was lost has an unknown outcome: its COMMIT may
//! still lie in a shard's queue. It is redone under the next attachment, after every container is
//! fenced there, so that the first attempt has taken effect by then or never will.
//!
//! Invariants: between two attempts nobody else changed the range, neither through this proxy (range
//! locks) nor through another (generations); where that is not certain the outcome is *unknown*, and
//! never an error that says "did not happen".

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{Backoff, BoxFuture};
use hedgerow_ports::OperationTag;
use hedgerow_protocol::IoStage;

use super::Proxy;
use super::attach::Ownership;
use crate::attachment::VirtualDisk;
use crate::error::{AttachError, ChangeError, IoError};
use crate::gate::Gate;
use crate::io::WriteRequest;
use crate::operation::{Operation, Sharing};
use crate::timeouts::BACKOFF_FIRST;

/// Decides whether a host may still write. It is the only call from the proxy up to `volumes`.
pub(crate) trait Admission: Send + Sync {
    /// Whether the write may be redone under `disk`.
    fn admits<'a>(&'a self, disk: &'a VirtualDisk) -> BoxFuture<'a, bool>;
}

/// Whether a change is redone when its attachment is lost.
pub(crate) enum Redo {
    Always,
    /// Its host may have been preempted while this node had no attachment.
    IfAdmitted(Arc<dyn Admission>),
    /// Its outcome is then unknown.
    Never,
}

/// How long another attachment is tried for a change whose outcome is unknown. A root that elects
/// a leader answers within it, and initiators wait for 30 s or longer.
const SUCCESSOR_TIMEOUT: Duration = Duration::from_secs(12);

/// Pause between these attempts.
const SUCCESSOR_PAUSE: Duration = Duration::from_millis(250);

impl Proxy {
    /// Does what `change` says, beginning under `disk`: durable and visible when it returns. When
    /// the attachment is lost meanwhile it is attached again, and the change done anew under it.
    /// Overlapping changes wait for each other, in the order of their calls.
    ///
    /// # Errors
    /// [`ChangeError`].
    pub async fn change(
        &self,
        disk: &VirtualDisk,
        change: WriteRequest,
        tag: OperationTag,
    ) -> Result<(), ChangeError> {
        self.change_boxed(disk, (change, Redo::Always), tag).await
    }

    #[inline(never)]
    fn change_boxed<'a>(
        &'a self,
        disk: &'a VirtualDisk,
        (change, redo): (WriteRequest, Redo),
        tag: OperationTag,
    ) -> BoxFuture<'a, Result<(), ChangeError>> {
        Box::pin(async move {
            let blocks = change.blocks(disk.lease())?;
            let lock = (blocks.clone(), Sharing::Exclusive);
            let (proxy, first) = (self.clone(), disk.clone());
            let (inflight, trace) = (disk.inflight(), change.trace().clone());
            let done = inflight.run(self.env(), tag, lock, trace, |operation| async move {
                proxy
                    .see_through(first, (change, redo), blocks, &operation)
                    .await
            });
            done.await.unwrap_or(Err(ChangeError::OutcomeUnknown))
        })
    }

    /// As [`Proxy::change`], for a caller that has a task of its own and polls this to its end.
    pub(crate) async fn change_in_task(
        &self,
        disk: &VirtualDisk,
        (change, redo): (WriteRequest, Redo),
        tag: OperationTag,
    ) -> Result<(), ChangeError> {
        if !self.env().tuning().batch_writes {
            return self.change_boxed(disk, (change, redo), tag).await;
        }
        let blocks = change.blocks(disk.lease())?;
        let lock = (blocks.clone(), Sharing::Exclusive);
        let entered = disk.inflight().enter(tag, lock, change.trace().clone());
        let operation = Arc::clone(&entered.operation);
        let work =
            std::pin::pin!(self.see_through(disk.clone(), (change, redo), blocks, &operation));
        entered.run(work).await
    }

    async fn see_through(
        &self,
        mut disk: VirtualDisk,
        (change, redo): (WriteRequest, Redo),
        blocks: Range<u64>,
        operation: &Arc<Operation>,
    ) -> Result<(), ChangeError> {
        // The mode may have changed while the write waited for its range. It cannot from here on.
        let was_exclusive = !disk.lease().is_shared();
        if disk.replacement().is_some() {
            disk = disk.latest().clone();
        }
        if disk.lease().is_shared()
            && !(was_exclusive && active(Mutant::RedoneUnderSharedAttachment))
        {
            return Box::pin(self.change_shared(disk, change, blocks, operation)).await;
        }
        let Some(change) = &disk.io().merge_block(change, blocks, operation).await? else {
            return Ok(());
        };
        match disk.io().attempt(change, operation).await {
            Err(IoError::Fenced) if active(Mutant::FencedWriteAnsweredAsFailed) => {
                return Err(IoError::Unavailable("fenced".into()).into());
            }
            Err(IoError::Fenced) if matches!(redo, Redo::Never) => {
                return Err(ChangeError::OutcomeUnknown);
            }
            Err(IoError::Fenced) => {}
            known => return Ok(known?),
        }
        loop {
            let wait = operation.trace.wait(IoStage::Attach, || None);
            let next = Gate::guard(self.gate(), Box::pin(self.successor(disk)));
            disk = next.await.unwrap_or(Err(ChangeError::OutcomeUnknown))?;
            drop(wait);
            if let Redo::IfAdmitted(admission) = &redo
                && !admission.admits(&disk).await
            {
                return Err(ChangeError::OutcomeUnknown);
            }
            match disk.io().attempt(change, operation).await {
                Ok(()) => return Ok(()),
                Err(IoError::Fenced) => {}
                // What the attempt before has done is settled since the fence.
                Err(IoError::Cancelled) => return Err(IoError::Cancelled.into()),
                // The range has left the disk, perhaps with what the attempt before did to it.
                Err(_) => return Err(ChangeError::OutcomeUnknown),
            }
        }
    }

    /// A change under a shared attachment is never done anew: another holder may have seen the first
    /// attempt, and overwritten it.
    async fn change_shared(
        &self,
        disk: VirtualDisk,
        change: WriteRequest,
        blocks: Range<u64>,
        operation: &Arc<Operation>,
    ) -> Result<(), ChangeError> {
        let result = disk.io().attempt_shared(&change, &blocks, operation).await;
        if result != Err(IoError::Fenced) {
            return Ok(result?);
        }
        // The client will retry, perhaps through another holder. Its commit must not follow that.
        let fencing = async {
            loop {
                match (self.attach_exactly(&disk.record().name, disk.id(), Ownership::Borrowed))
                    .await
                {
                    Ok(next) if next.fence_former_writers().await.is_ok() => return,
                    Err(AttachError::NoSuchDisk(_)) => return,
                    Ok(_) | Err(_) => self.env().sleep(SUCCESSOR_PAUSE).await,
                }
            }
        };
        let _wait = operation.trace.wait(IoStage::Attach, || None);
        let _fenced_or_overdue = self.env().timeout(SUCCESSOR_TIMEOUT, fencing).await;
        Err(ChangeError::OutcomeUnknown)
    }

    /// The exclusive attachment after `lost`, once nothing that was begun under `lost` can take effect any
    /// more, provided that nobody else can have changed the disk in between.
    async fn successor(&self, mut lost: VirtualDisk) -> Result<VirtualDisk, ChangeError> {
        let give_up = self.env().now() + SUCCESSOR_TIMEOUT;
        let mut backoff = Backoff::new(BACKOFF_FIRST, SUCCESSOR_PAUSE);
        loop {
            let left = give_up.since(self.env().now());
            let attach = self.attach_exactly(&lost.record().name, lost.id(), Ownership::Borrowed);
            let next = self.env().timeout(left, attach).await;
            match next.map_err(|_| ChangeError::OutcomeUnknown)? {
                Ok(next) if !next.follows(&lost) => return Err(ChangeError::OutcomeUnknown),
                Ok(next) => {
                    let left = give_up.since(self.env().now());
                    let settled = self.env().timeout(left, next.settled()).await;
                    if settled.map_err(|_| ChangeError::OutcomeUnknown)?.is_ok() {
                        return Ok(next);
                    }
                    lost = next;
                }
                Err(AttachError::TryAgain(_) | AttachError::Key(_)) => {}
                Err(AttachError::Held { .. } | AttachError::NoSuchDisk(_)) => {
                    return Err(ChangeError::OutcomeUnknown);
                }
            }
            self.env().sleep(backoff.next_pause()).await;
        }
    }
}
