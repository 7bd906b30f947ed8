//! [`Connection`]: one loop receives calls, one runs them, one sends replies.
//!
//! Invariants: a call holds a share of the connection's budget and of the node's memory, for itself
//! and for its reply, until that is written; a client that sends too much or reads nothing is
//! slowed down by TCP. A call is not cancelled when its connection closes.

use std::pin::pin;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::Poll;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::{Either, select};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use hedgerow_env::{Account, BoxFuture, Direction, Env, Grant, Stream, StreamWriter};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use crate::dispatch::{Dispatcher, Failure, SMALL_REPLY_BYTES};
use crate::record::{Fragment, Input, RecordError};
use crate::rpc::{BadCall, Call, Peer, RECORD_BYTES_MAX, Record};
use crate::watchdog::{CHECK_PERIOD, Overdue, Watchdog};

/// Bytes in flight on one connection.
pub(crate) const BUDGET_BYTES: usize = 32 << 20;
/// Calls in flight on one connection: twice the slots of a Linux NFSv4.1 session.
pub(crate) const CALLS_MAX: usize = 128;
/// A call up to this length fits the connection's read buffer. It is read before its memory is
/// reserved, so that the size of its reply is known.
const SMALL_CALL_BYTES_MAX: usize = 16 << 10;
/// A call with a larger reply gets a task of its own, so that other cores can verify its digests.
const INLINE_REPLY_BYTES_MAX: usize = 160 << 10;
/// Replies are added to one write until it has this length.
const BATCH_BYTES: usize = 1 << 20;

/// Why a connection ended.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Ending {
    #[error(transparent)]
    Record(#[from] RecordError),
    #[error(transparent)]
    Overdue(#[from] Overdue),
    #[error("the client sent a record that is not RPC")]
    Garbage,
    #[error("the client stalled while holding memory that others wait for")]
    Evicted,
    #[error("the outcome of a call is unknown, so the client has to send it again")]
    OutcomeUnknown,
    #[error("the server is stopping")]
    Stopping,
}

impl Ending {
    /// The label of an ending that the server chose.
    pub(crate) fn reason(&self) -> Option<&'static str> {
        Some(match self {
            Self::Record(RecordError::Closed | RecordError::Network(_)) | Self::Stopping => {
                return None;
            }
            Self::Record(RecordError::TooLong) | Self::Garbage => "malformed",
            Self::Overdue(Overdue::Idle) => "idle",
            Self::Overdue(Overdue::Call | Overdue::Reply) | Self::Evicted => "slow",
            Self::OutcomeUnknown => "outcome_unknown",
        })
    }
}

/// What a call holds of the connection's budget, and of the node's memory.
type Share = (OwnedSemaphorePermit, Grant);
/// A reply, or `None` to close the connection; and the share of its call.
type Reply = (Option<Vec<Bytes>>, Share);

/// The ends of the queues that the receiving loop feeds. The budget bounds both.
struct Queues {
    jobs: mpsc::UnboundedSender<BoxFuture<'static, ()>>,
    replies: mpsc::UnboundedSender<Reply>,
}

/// A client's connection.
pub(crate) struct Connection {
    env: Env,
    dispatcher: Arc<Dispatcher>,
    peer: Peer,
    account: Account,
    budget: Arc<Semaphore>,
    watchdog: Mutex<Watchdog>,
}

impl Connection {
    pub(crate) fn new(env: Env, dispatcher: Arc<Dispatcher>, peer: Peer, account: Account) -> Self {
        Self {
            watchdog: Mutex::new(Watchdog::new(env.now())),
            budget: Arc::new(Semaphore::new(BUDGET_BYTES)),
            env,
            dispatcher,
            peer,
            account,
        }
    }

    /// Serves calls until the connection ends, and returns once none of them is running. `received`
    /// has been read from the stream.
    pub(crate) async fn run(
        self: Arc<Self>,
        (stream, received): (Stream, Bytes),
        stopping: impl Future<Output = ()>,
    ) -> Ending {
        let (jobs, job_queue) = mpsc::unbounded_channel();
        let (replies, reply_queue) = mpsc::unbounded_channel();
        let queues = Queues { jobs, replies };
        let serving = async {
            // The stream and the queued replies are dropped as soon as one of these ends.
            let ending = {
                let stopping = stopping.map(|()| Ending::Stopping);
                let evicted = self.account.evicted().map(|()| Ending::Evicted);
                let sending = self.send(stream.writer, reply_queue);
                let receiving = self.receive(Input::after(received, stream.reader), &queues);
                let limits = first(first(stopping, evicted), self.watch());
                first(limits, first(sending, receiving)).await
            };
            self.peer.is_closed.store(true, Relaxed);
            drop(self.budget.acquire_many(permits(BUDGET_BYTES)).await);
            self.dispatcher.disconnected(&self.peer);
            ending
        };
        // Jobs first, so that the replies of all that have ended leave in one write.
        first(run_jobs(job_queue), serving).await
    }

    fn watchdog(&self) -> MutexGuard<'_, Watchdog> {
        self.watchdog.lock().expect("no panic under this lock")
    }

    async fn watch(&self) -> Ending {
        loop {
            self.env.sleep(CHECK_PERIOD).await;
            let is_busy = self.budget.available_permits() < BUDGET_BYTES;
            if let Some(overdue) = self.watchdog().check(self.env.now(), is_busy) {
                return overdue.into();
            }
        }
    }

    async fn receive(self: &Arc<Self>, mut input: Input, queues: &Queues) -> Ending {
        loop {
            if let Err(ending) = self.receive_call(&mut input, queues).await {
                return ending;
            }
        }
    }

    async fn receive_call(
        self: &Arc<Self>,
        input: &mut Input,
        queues: &Queues,
    ) -> Result<(), Ending> {
        let fragment = input.fragment().await?;
        // One reservation covers call and reply: waiting while holding memory could deadlock.
        let reserved = match (fragment.is_last, fragment.length) {
            (true, ..=SMALL_CALL_BYTES_MAX) => None,
            (true, length) => Some((length, SMALL_REPLY_BYTES)),
            (false, _) => Some((RECORD_BYTES_MAX, RECORD_BYTES_MAX)),
        };
        let early = match reserved {
            Some((call, reply)) => Some((self.reserve(call + reply).await, reply)),
            None => None,
        };
        let call = Call::decode(self.record(input, fragment).await?);
        let wanted = (call.as_ref()).map_or(0, |call| self.dispatcher.reply_bytes(call));
        let (share, reply_bytes_max) = match early {
            Some((share, reply)) => (share, reply.min(wanted)),
            None => (self.reserve(fragment.length + wanted).await, wanted),
        };
        match call {
            Ok(call) => self.start(call, reply_bytes_max, share, queues),
            Err(BadCall::Rejected(xid, rejection)) => {
                self.dispatcher.metrics.rejected(rejection);
                let reply = Record::rejection(xid, rejection).finish();
                drop(queues.replies.send((Some(reply), share)));
            }
            Err(BadCall::Reply) => {}
            Err(BadCall::Garbage) => return Err(Ending::Garbage),
        }
        Ok(())
    }

    async fn record(&self, input: &mut Input, fragment: Fragment) -> Result<Bytes, RecordError> {
        self.watchdog().set_receiving(Some(self.env.now()));
        self.account.set_awaited(Direction::Receive, true);
        let progress = |bytes| self.account.transferred(bytes);
        let record = input.record(fragment, progress).await?;
        self.account.set_awaited(Direction::Receive, false);
        self.watchdog().set_receiving(None);
        self.dispatcher.metrics.received(record.len());
        Ok(record)
    }

    /// Waits for a share of the budget, whose minimum limits the number of calls, then for memory.
    async fn reserve(&self, bytes: usize) -> Share {
        let permits = permits(bytes.max(BUDGET_BYTES / CALLS_MAX));
        let permit = Arc::clone(&self.budget).acquire_many_owned(permits).await;
        let permit = permit.expect("the budget is never closed");
        (permit, self.account.take(bytes as u64).await)
    }

    fn start(self: &Arc<Self>, call: Call, reply_bytes_max: usize, share: Share, queues: &Queues) {
        let (this, replies) = (Arc::clone(self), queues.replies.clone());
        let job = async move {
            let (dispatcher, mut reply) = (&this.dispatcher, Record::success(call.xid));
            let running = dispatcher.call(&this.peer, &call, reply_bytes_max, &mut reply.output);
            let reply = match running.await {
                Ok(()) => Some(reply),
                Err(Failure::Rejected(rejection)) => {
                    dispatcher.metrics.rejected(rejection);
                    Some(Record::rejection(call.xid, rejection))
                }
                Err(Failure::Disconnect) => None,
            };
            drop(replies.send((reply.map(Record::finish), share)));
        };
        if self.env.tuning().inline_jobs && reply_bytes_max <= INLINE_REPLY_BYTES_MAX {
            drop(queues.jobs.send(Box::pin(job)));
        } else {
            self.env.spawn("nfs-call", job);
        }
    }

    /// Writes replies. Those that are ready together leave in one write.
    async fn send(
        &self,
        mut writer: Box<dyn StreamWriter>,
        mut queue: mpsc::UnboundedReceiver<Reply>,
    ) -> Ending {
        loop {
            let (mut parts, mut shares, mut bytes) = (Vec::new(), Vec::new(), 0);
            let mut next = queue.recv().await;
            assert!(next.is_some(), "the receiving loop keeps the queue open");
            while let Some((reply, share)) = next {
                let Some(reply) = reply else {
                    return Ending::OutcomeUnknown;
                };
                bytes += reply.iter().map(Bytes::len).sum::<usize>();
                parts.extend(reply);
                shares.push(share);
                next = (bytes < BATCH_BYTES)
                    .then(|| queue.try_recv().ok())
                    .flatten();
            }
            self.watchdog().sending(self.env.now());
            if let Err(error) = self.account.send(&mut *writer, parts).await {
                return RecordError::from(error).into();
            }
            self.watchdog().sent(self.env.now());
            self.dispatcher.metrics.sent(bytes);
            drop(shares);
        }
    }
}

fn permits(bytes: usize) -> u32 {
    u32::try_from(bytes).expect("the budget is below 4 GiB")
}

/// The result of whichever ends first; `preferred` is polled first.
async fn first<T>(preferred: impl Future<Output = T>, other: impl Future<Output = T>) -> T {
    match select(pin!(preferred), pin!(other)).await {
        Either::Left((output, _)) | Either::Right((output, _)) => output,
    }
}

/// Runs the jobs that come, and never ends.
async fn run_jobs(mut queue: mpsc::UnboundedReceiver<BoxFuture<'static, ()>>) -> Ending {
    let mut running = FuturesUnordered::new();
    std::future::poll_fn(|context| {
        while let Poll::Ready(Some(job)) = queue.poll_recv(context) {
            running.push(job);
        }
        while let Poll::Ready(Some(())) = running.poll_next_unpin(context) {}
        Poll::Pending
    })
    .await
}
