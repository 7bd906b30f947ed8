//! Batches: writes to one container that share a blob, a COMMIT and a task.
//!
//! A large piece is a batch of its own, so that it too can be staged.
//!
//! Invariants: a batch takes its sequence after its writes have arrived, and they all have its outcome.
//! Cancelling one of them cancels the batch; if that makes it void, the others join a new one. Each
//! write keeps its range claim until the batch has ended, also after an early reply.
//! Does not: choose the writes of a batch (`batcher` does).

use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hedgerow_protocol::IoStage;
use tokio::sync::{Notify, oneshot};

use crate::attachment::container::Container;
use crate::attachment::disk::{Attachment, IoError};
use crate::attachment::inflight::{Operation, RangeGuard};
use crate::change::batcher::{Batcher, Joined, SMALL_BLOCKS_MAX};
use crate::metrics::Trace;
use crate::write::contents::{Contents, Payload, concatenate};
use crate::write::gather::gather;
use crate::write::{Ended, Rounds};

/// The small writes that wait for one container.
#[derive(Default)]
pub(crate) struct WriteQueue {
    batcher: Mutex<Batcher<(Payload, Writer)>>,
    released: Notify,
}

impl WriteQueue {
    fn with<T>(&self, act: impl FnOnce(&mut Batcher<(Payload, Writer)>) -> T) -> T {
        act(&mut self.batcher.lock().expect("no panic under this lock"))
    }
}

/// An operation that waits for a batch.
struct Writer {
    operation: Arc<Operation>,
    answer: oneshot::Sender<Result<Ended, IoError>>,
}

impl Writer {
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
    /// Those not answered yet.
    writers: Vec<Writer>,
    /// The claims of those that were answered early.
    claims: Vec<Arc<RangeGuard>>,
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

    /// Acknowledges its writes before their commit.
    fn answer_early(&mut self) {
        self.claims.reserve(self.writers.len());
        for writer in self.writers.drain(..) {
            self.claims.extend(writer.operation.claim());
            writer.answer(Ok(Ended::Applied));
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

impl Attachment {
    /// Writes `range` under one name, in a batch. [`Ended::Applied`] may precede the commit, which
    /// reads of the range then wait for.
    pub(crate) async fn write_in_batch(
        self: &Arc<Self>,
        container: &Arc<Container>,
        range: Range<u32>,
        data: Payload,
        operation: &Arc<Operation>,
    ) -> Result<Ended, IoError> {
        let _wait = operation.trace.wait(IoStage::Queue, || None);
        let (answer, ended) = oneshot::channel();
        let operation = Arc::clone(operation);
        let write = (data, Writer { operation, answer });
        if self.env.tuning().batch_writes && range.end - range.start <= SMALL_BLOCKS_MAX {
            match container.queue.with(|batcher| batcher.join(range, write)) {
                Joined::StartCollector => self.start_collector(container),
                Joined::WakeCollector => container.queue.released.notify_one(),
                Joined::Wait => {}
            }
        } else {
            let (shared, container) = (Arc::clone(self), Arc::clone(container));
            self.env.spawn("proxy-batch", async move {
                let writes = vec![(range, write)];
                shared.run_batch(&container, None, writes).await;
            });
        }
        ended.await.unwrap_or(Err(IoError::Fenced))
    }

    /// Starts the task that takes the next batch of `container` and writes it.
    fn start_collector(self: &Arc<Self>, container: &Arc<Container>) {
        let (shared, container) = (Arc::clone(self), Arc::clone(container));
        self.env.spawn("proxy-batch", async move {
            shared.wait_for_turn(&container.queue).await;
            let now = shared.env.now();
            let taken = container.queue.with(|batcher| batcher.take(now));
            if taken.has_rest {
                shared.start_collector(&container);
            }
            let number = Some(taken.number);
            shared.run_batch(&container, number, taken.writes).await;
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
        container: &Container,
        number: Option<u64>,
        writes: Vec<(Range<u32>, (Payload, Writer))>,
    ) {
        let _under_way = self.begin();
        let mut batch = Batch {
            queue: &container.queue,
            holding: number,
            writers: Vec::with_capacity(writes.len()),
            claims: Vec::new(),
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
            let named = self.name_contents(container, contents, &operation).await?;
            let mut rounds = Rounds::default();
            let quorum = self.store_first(&named.attempt, &mut rounds).await;
            batch.release_next();
            if let Some(early) = quorum.and_then(|quorum| self.allow_early_reply(&named, quorum)) {
                batch.answer_early();
                return Box::pin(early.commit(named, rounds)).await;
            }
            self.finish(named, rounds).await
        };
        let ended = writing.await;
        batch.end(&ended, operation.space_timeout());
    }
}
