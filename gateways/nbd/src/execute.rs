//! [`Executor`]: performs the steps of a request on the device.
//!
//! NBD has no "try again" reply: clients pass any error on to the application. So transient errors
//! are retried here, with backoff, for a bounded time.
//! Invariant: a write that was started is awaited to its end, also when the connection has closed.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{Backoff, BoxFuture, Env, Instant, Latch};
use hedgerow_ports::{BlockDevice, BlockError, OperationTag};

use crate::ending::Ending;
use crate::steps::{Step, widened};
use crate::transmission::Output;
use crate::wire::{index, length_of};

/// No retry starts later than this after a request arrived. It covers an election followed by the
/// expiry of a dead node's lease several times over.
pub(crate) const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
const BACKOFF_FIRST: Duration = Duration::from_millis(10);
const BACKOFF_MAX: Duration = Duration::from_millis(500);

/// The device of one connection.
pub(crate) struct Executor {
    env: Env,
    device: Arc<dyn BlockDevice>,
    /// Set when the connection closes: nothing more is started, and writes are cancelled.
    closed: Latch<Ending>,
    next_tag: AtomicU64,
}

impl Executor {
    pub(crate) fn new(env: Env, device: Arc<dyn BlockDevice>, closed: Latch<Ending>) -> Self {
        Self {
            env,
            device,
            closed,
            next_tag: AtomicU64::new(0),
        }
    }

    pub(crate) fn device(&self) -> &Arc<dyn BlockDevice> {
        &self.device
    }

    /// Performs `steps` in order, up to the first that fails.
    pub(crate) async fn run(&self, steps: &[Step], arrived: Instant) -> Result<Output, BlockError> {
        let mut output = Output::default();
        let mut first_failure = None;
        for step in steps {
            let mut backoff = Backoff::new(BACKOFF_FIRST, BACKOFF_MAX);
            while let Err(error) = self.attempt(step, &mut output).await {
                let is_transient = matches!(error, BlockError::Busy | BlockError::Unavailable);
                // Time spent queueing behind the disk's QoS limit must not use up the retries.
                let since = match self.device.is_rate_limited() {
                    true => *first_failure.get_or_insert(self.env.now()),
                    false => arrived,
                };
                if !is_transient || self.env.now().since(since) >= RETRY_TIMEOUT {
                    return Err(error);
                }
                self.while_open(self.env.sleep(backoff.next_pause()))
                    .await?;
            }
        }
        Ok(output)
    }

    /// Runs something that changes nothing, and so can be dropped at any point.
    pub(crate) async fn while_open<F: Future>(&self, work: F) -> Result<F::Output, BlockError> {
        let output = self.closed.unless_set(work).await;
        output.map_err(|_| BlockError::Cancelled)
    }

    async fn attempt(&self, step: &Step, output: &mut Output) -> Result<(), BlockError> {
        let device = &self.device;
        match step.clone() {
            Step::Read { blocks, keep } => {
                let length = u32::try_from(blocks.end - blocks.start).expect("steps are small");
                let data = self.while_open(device.read(blocks.start, length)).await??;
                assert_eq!(length_of(&data), length, "a device reads the whole range");
                output.data.push(data.slice(keep));
                Ok(())
            }
            Step::Allocation { blocks } => {
                let extents = device.allocation(blocks.start, blocks.end - blocks.start);
                output.extents = self.while_open(extents).await??;
                Ok(())
            }
            Step::Flush => self.while_open(device.flush()).await?,
            Step::Write { first_byte, data } => {
                self.change(|tag| device.write(first_byte, data, tag)).await
            }
            Step::WritePartial { first_byte, data } if active(Mutant::NbdPartialWriteNotAtomic) => {
                self.unlocked_read_modify_write(first_byte, &data).await
            }
            Step::WritePartial { first_byte, data } => {
                self.change(|tag| device.write_partial(first_byte, data, tag))
                    .await
            }
            Step::WriteZeroes { blocks, unmap } => {
                let length = blocks.end - blocks.start;
                self.change(|tag| device.write_zeroes(blocks.start, length, unmap, tag))
                    .await
            }
        }
    }

    /// Starts a write unless the connection has closed, and cancels it if that happens meanwhile.
    async fn change(
        &self,
        start: impl FnOnce(OperationTag) -> BoxFuture<'static, Result<(), BlockError>>,
    ) -> Result<(), BlockError> {
        let tag = OperationTag(self.next_tag.fetch_add(1, Ordering::Relaxed));
        self.while_open(std::future::ready(())).await?;
        let mut write = start(tag);
        match self.closed.unless_set(&mut write).await {
            Ok(result) => result,
            Err(_) => {
                futures_util::future::join(write, async { self.device.cancel(tag).await })
                    .await
                    .0
            }
        }
    }

    /// The mutant's way to write a part of a block.
    async fn unlocked_read_modify_write(&self, at: u64, data: &Bytes) -> Result<(), BlockError> {
        let block_bytes = self.device.geometry().block_size_bytes;
        let start = widened(&(at..at), block_bytes.into()).start;
        let mut block = BytesMut::from(self.device.read(start, block_bytes).await?);
        block[index(at - start)..][..data.len()].copy_from_slice(data);
        self.change(|tag| self.device.write(start, block.freeze(), tag))
            .await
    }
}
