//! Batches: writes to one container that share a blob, a COMMIT and a task. A large piece is a batch
//! of its own.
//!
//! Invariants: a batch takes its sequence after its writes have arrived, and they all have its outcome.
//! Cancelling one of them cancels the batch; if that makes it void, the others join a new one.
//! Does not: choose the writes of a batch (`batcher` does).

use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hedgerow_protocol::IoStage;
use tokio::sync::{Notify, oneshot};

use super::DiskIo;
use super::batcher::{Batcher, Joined, SMALL_BLOCKS_MAX};
use crate::container::Container;
use crate::error::IoError;
use crate::metrics::Trace;
use crate::operation::Operation;
use crate::transport::gather;
use crate::write::{BlobData, Contents, Ended, concatenate};

/// The small writes that wait for one container.
#[derive(Default)]
pub(crate) struct WriteQueue {
    batcher: Mutex<Batcher<(BlobData, BatchWaiter)>>,
    released: Notify,
}

impl WriteQueue {
    fn with<T>(&self, act: impl FnOnce(&mut Batcher<(BlobData, BatchWaiter)>) -> T) -> T {
        act(&mut self.batcher.lock().expect("no panic under this lock"))
    }
}

/// An operation that waits for a batch.
struct BatchWaiter {
    operation: Arc<Operation>,
    answer: oneshot::Sender<Result<Ended, IoError>>,
}

impl BatchWaiter {
    fn answer(self, ended: Result<Ended, IoError>) {
        // Nobody listens only when the process is ending.
        drop(self.answer.send(ended));
    }
}

/// A batch under way.
struct Batch<'a> {
    queue: &'a WriteQueue,
    /// Its number, while it holds the next batch back.
    holding: Option<u64>,
    writers: Vec<BatchWaiter>,
}

impl Batch<'_> {
    /// Lets the next batch go.
    fn release_next(&mut self) {
        if let Some(number) = self.holding.take()
            && self.queue.with(|batcher| batcher.stored(number))
        {
            self.queue.released.notify_one();
        }
    }

    /// One operation that stands for all writers: cancelled with any, timed in all their traces, and
    /// waiting for space as long as the least patient.
    fn operation(&self) -> Arc<Operation> {
        let operations = self.writers.iter().map(|writer| &writer.operation);
        let trace = Trace::all(operations.clone().map(|one| &one.trace));
        let shared = Arc::new(Operation::traced(trace));
        let timeouts = operations.clone().map(|one| one.space_timeout());
        shared.set_space_timeout(timeouts.min().unwrap_or_default());
        for operation in operations {
            operation.forward_cancel(&shared);
        }
        shared
    }

    fn end(mut self, ended: &Result<Ended, IoError>, space_timeout: Duration) {
        self.release_next();
        for writer in self.writers {
            let is_patient = writer.operation.space_timeout() > space_timeout;
            writer.answer(match ended {
                Err(IoError::Cancelled) => Ok(Ended::Void),
                Ok(Ended::NoSpace) if is_patient => Ok(Ended::Void),
                ended => ended.clone(),
            });
        }
    }
}

impl DiskIo {
    fn queue_of(&self, container: &Container) -> Arc<WriteQueue> {
        let mut queues = self.queues.lock().expect("no panic under this lock");
        Arc::clone(queues.entry(container.id.index).or_default())
    }

    /// Writes `range` under one name, in a batch.
    pub(super) async fn write_in_batch(
        self: &Arc<Self>,
        container: &Arc<Container>,
        range: Range<u32>,
        data: BlobData,
        operation: &Arc<Operation>,
    ) -> Result<Ended, IoError> {
        let _wait = operation.trace.wait(IoStage::Queue, || None);
        let (answer, ended) = oneshot::channel();
        let operation = Arc::clone(operation);
        let (write, queue) = (
            (data, BatchWaiter { operation, answer }),
            self.queue_of(container),
        );
        if self.env.tuning().batch_writes && range.end - range.start <= SMALL_BLOCKS_MAX {
            match queue.with(|batcher| batcher.join(range, write)) {
                Joined::StartCollector => self.start_collector(container, &queue),
                Joined::WakeCollector => queue.released.notify_one(),
                Joined::Wait => {}
            }
        } else {
            let (shared, container) = (Arc::clone(self), Arc::clone(container));
            self.env.spawn("proxy-batch", async move {
                let writes = vec![(range, write)];
                shared.run_batch((&container, &queue), None, writes).await;
            });
        }
        ended.await.unwrap_or(Err(IoError::Fenced))
    }

    /// Starts the task that takes the next batch of `container` and writes it.
    fn start_collector(self: &Arc<Self>, container: &Arc<Container>, queue: &Arc<WriteQueue>) {
        let (shared, container, queue) =
            (Arc::clone(self), Arc::clone(container), Arc::clone(queue));
        self.env.spawn("proxy-batch", async move {
            shared.wait_for_turn(&queue).await;
            let now = shared.env.now();
            let taken = queue.with(|batcher| batcher.take(now));
            if taken.has_rest {
                shared.start_collector(&container, &queue);
            }
            let number = Some(taken.number);
            shared
                .run_batch((&container, &queue), number, taken.writes)
                .await;
        });
    }

    async fn wait_for_turn(&self, queue: &WriteQueue) {
        while let Some(until) = queue.with(|batcher| batcher.held_until(self.env.now())) {
            let _released_or_due = self.env.deadline(until, queue.released.notified()).await;
        }
        gather(|| queue.with(|batcher| batcher.growing()).unwrap_or(0)).await;
    }

    /// Writes `writes`, which ascend, and answers them.
    async fn run_batch(
        &self,
        (container, queue): (&Container, &WriteQueue),
        number: Option<u64>,
        writes: Vec<(Range<u32>, (BlobData, BatchWaiter))>,
    ) {
        let _in_flight = self.lease.begin();
        let mut batch = Batch {
            queue,
            holding: number,
            writers: Vec::with_capacity(writes.len()),
        };
        let mut ranges = Vec::with_capacity(writes.len());
        let mut parts = Vec::with_capacity(writes.len());
        for (range, (data, writer)) in writes {
            if writer.operation.is_cancelled() {
                writer.answer(Ok(Ended::Void));
                continue;
            }
            ranges.push(range);
            parts.push(data);
            batch.writers.push(writer);
        }
        if ranges.is_empty() {
            return batch.release_next();
        }
        let data = Some(concatenate(parts));
        let (contents, operation) = (Contents { ranges, data }, batch.operation());
        let writing = async {
            let mut named = self
                .writer
                .name_contents(container, contents, &operation)
                .await?;
            self.writer.store_first(&mut named).await;
            batch.release_next();
            self.writer.finish(named).await
        };
        let ended = writing.await;
        batch.end(&ended, operation.space_timeout());
    }
}
