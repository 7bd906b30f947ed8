//! [`Connection`]: drives the transmission phase: one loop receives, one runs requests, one sends.
//!
//! Invariants: a request holds a share of the connection's budget and of the node's memory from its
//! header until its reply has been written, so a client that sends too much or reads nothing is only
//! slowed down; the connection holds its disk until its last write has ended.

use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{Either, join, select};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{Account, BoxFuture, Env, Grant, Latch, StreamWriter, event};
use hedgerow_ports::BlockError;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use crate::ending::Ending;
use crate::execute::{Executor, RETRY_TIMEOUT};
use crate::input::Input;
use crate::order::{DiskOrder, Ticket};
use crate::transmission::{Export, Output};
use crate::wire::{self, REQUEST_BYTES, Request, command};

/// Bytes in flight on one connection: two of the largest requests.
pub(crate) const BUDGET_BYTES: u32 = 2 * wire::PAYLOAD_BYTES_MAX;
/// Requests in flight on one connection: twice the queue depth of Linux.
pub(crate) const REQUESTS_MAX: u32 = 256;
/// After `NBD_CMD_DISC`, how long outstanding requests have to finish and be answered.
const DRAIN_TIMEOUT: Duration = RETRY_TIMEOUT.saturating_mul(2);
/// The same when the server stops; requests end within milliseconds unless the cluster is down.
pub(crate) const STOP_DRAIN_TIMEOUT: Duration = Duration::from_millis(500);
/// A socket that yields no request for this long is empty.
const IDLE_TIMEOUT: Duration = Duration::from_millis(2);
/// Failed requests are logged once in this period for each connection.
const WARNING_PERIOD: Duration = Duration::from_secs(10);
/// A larger read gets a task of its own, so that other cores can verify its digests.
const INLINE_READ_BYTES_MAX: u32 = 128 << 10;
/// While a request waits for memory, its backlog is told so this often.
const EXCUSE_PERIOD: Duration = Duration::from_secs(1);

/// What a request holds of the connection's budget, and of the node's memory.
type Share = (OwnedSemaphorePermit, Grant);
/// A reply, and the share of its request.
type Reply = (Vec<Bytes>, Share);
/// Takes requests that run in the connection's own task. Bounded by the budget.
type Jobs = mpsc::UnboundedSender<BoxFuture<'static, ()>>;

/// A client with an open disk.
pub(crate) struct Connection {
    pub(crate) env: Env,
    /// The peer and the disk, for the log.
    pub(crate) label: String,
    pub(crate) client: String,
    pub(crate) export: Export,
    pub(crate) executor: Executor,
    pub(crate) order: Arc<DiskOrder>,
    pub(crate) closed: Latch<Ending>,
    pub(crate) budget: Arc<Semaphore>,
    pub(crate) account: Account,
    pub(crate) last_warning: std::sync::Mutex<Option<hedgerow_env::Instant>>,
}

impl Connection {
    /// Serves requests until the connection ends, and returns once none of them is running.
    pub(crate) async fn run(
        self: Arc<Self>,
        (input, writer): (Input, Box<dyn StreamWriter>),
        withdrawn: BoxFuture<'static, ()>,
        stopping: &Latch<()>,
    ) -> Ending {
        let (jobs, queue) = mpsc::unbounded_channel();
        let serving = async {
            let exchange = pin!(self.exchange(input, writer, stopping, &jobs));
            match select(select(withdrawn, self.account.evicted()), exchange).await {
                Either::Left((Either::Left(_), _)) => Ending::Withdrawn,
                Either::Left((Either::Right(_), _)) => Ending::Evicted,
                Either::Right((ending, _)) => ending,
            }
        };
        let closing = pin!(async {
            let (Ok(ending) | Err(ending)) = self.closed.unless_set(serving).await;
            if ending.loses_client() {
                self.executor.device().client_lost();
            }
            self.closed.set(ending.clone());
            self.idle().await;
            ending
        });
        // Jobs first, so that the replies of all that have ended leave in one write.
        let (Either::Left((ending, _)) | Either::Right((ending, _))) =
            select(pin!(run_jobs(queue)), closing).await;
        ending
    }

    async fn idle(&self) {
        drop(self.budget.acquire_many(BUDGET_BYTES).await);
    }

    /// Owns the stream, which closes when this ends or is dropped.
    async fn exchange(
        self: &Arc<Self>,
        mut input: Input,
        writer: Box<dyn StreamWriter>,
        stopping: &Latch<()>,
        jobs: &Jobs,
    ) -> Ending {
        // Bounded by the budget.
        let (replies, queue) = mpsc::unbounded_channel();
        let mut sending = pin!(send(writer, queue, &self.account));
        let ending = {
            let receiving = stopping.unless_set(self.receive(&mut input, replies, jobs));
            match select(sending.as_mut(), pin!(receiving)).await {
                Either::Left((Err(ending), _)) => return ending,
                Either::Left((Ok(()), _)) => unreachable!("the receiver keeps the queue open"),
                Either::Right((Ok(ending), _)) => ending,
                Either::Right((Err(()), _)) => Ending::Stopping,
            }
        };
        let limit = match ending {
            Ending::Disconnected => DRAIN_TIMEOUT,
            Ending::Stopping => STOP_DRAIN_TIMEOUT,
            _ => return ending,
        };
        // Outstanding requests are completed even if the client does not wait for the replies.
        let _drained = self.env.timeout(limit, join(sending, self.idle())).await;
        ending
    }

    async fn receive(
        self: &Arc<Self>,
        input: &mut Input,
        replies: mpsc::UnboundedSender<Reply>,
        jobs: &Jobs,
    ) -> Ending {
        let (mut backlog, mut is_first) = (None, true);
        loop {
            let received = async {
                let request = self.next_request(input, &mut backlog).await?;
                if std::mem::take(&mut is_first) {
                    self.order.await_backlogs(&self.env, &self.client).await;
                }
                let share = self.reserve(&request, &mut backlog).await;
                self.start(request, share, input, &replies, jobs).await
            };
            if let Err(ending) = received.await {
                return ending;
            }
        }
    }

    /// Reads a request's header. The connection's backlog ends if none is waiting.
    async fn next_request(
        &self,
        input: &mut Input,
        backlog: &mut Option<Ticket>,
    ) -> Result<Request, Ending> {
        let mut reading = pin!(input.take(REQUEST_BYTES));
        let waiting = match backlog {
            Some(_) => self.env.timeout(IDLE_TIMEOUT, reading.as_mut()).await.ok(),
            None => None,
        };
        let header = match waiting {
            Some(header) => header,
            None => {
                *backlog = None;
                reading.await
            }
        };
        let request = Request::frame(&header?)?;
        if request.command == command::DISC {
            return Err(Ending::Disconnected);
        }
        if let Some(backlog) = backlog {
            backlog.took(request.payload_bytes(), self.env.now());
        }
        Ok(request)
    }

    /// Reads a request's payload, places the request in the order, and starts it.
    async fn start(
        self: &Arc<Self>,
        request: Request,
        share: Share,
        input: &mut Input,
        replies: &mpsc::UnboundedSender<Reply>,
        jobs: &Jobs,
    ) -> Result<(), Ending> {
        let (length, may_inline) = (
            wire::index(request.payload_bytes()),
            self.env.tuning().inline_jobs,
        );
        let payload = input
            .take_payload(length, &self.account, may_inline)
            .await?;
        let steps = match self.export.plan(&request, &payload) {
            Ok(steps) => steps,
            Err(refusal) => {
                drop(replies.send((refusal, share)));
                return Ok(());
            }
        };
        let ticket = self
            .order
            .enter(request.is_write().then(|| request.range()));
        let (this, replies, arrived) = (Arc::clone(self), replies.clone(), self.env.now());
        let is_light = request.is_write() || request.buffer_bytes() <= INLINE_READ_BYTES_MAX;
        let job = async move {
            let perform = async {
                this.executor
                    .while_open(ticket.turn(&request.range()))
                    .await?;
                this.executor.run(&steps, arrived).await
            };
            if request.is_write() && active(Mutant::NbdWriteAcknowledgedEarly) {
                this.answer(&request, Ok(Output::default()), share, &replies);
                drop(perform.await);
            } else {
                this.answer(&request, perform.await, share, &replies);
            }
        };
        if may_inline && is_light {
            drop(jobs.send(Box::pin(job)));
        } else {
            self.env.spawn("nbd-request", job);
        }
        Ok(())
    }

    /// Waits for the request's share of the budget, whose minimum limits the number of requests, and
    /// then for its memory.
    async fn reserve(&self, request: &Request, backlog: &mut Option<Ticket>) -> Share {
        let bytes = request.buffer_bytes().max(BUDGET_BYTES / REQUESTS_MAX);
        let permit = match Arc::clone(&self.budget).try_acquire_many_owned(bytes) {
            Ok(permit) => permit,
            Err(_) => {
                backlog.get_or_insert_with(|| self.backlog());
                let permit = Arc::clone(&self.budget).acquire_many_owned(bytes).await;
                permit.expect("the budget is never closed")
            }
        };
        (self.account).set_limited(self.executor.device().is_rate_limited());
        if let Some(grant) = self.account.try_take(request.memory_bytes()) {
            return (permit, grant);
        }
        let backlog = backlog.get_or_insert_with(|| self.backlog());
        let mut taking = pin!(self.account.take(request.memory_bytes()));
        loop {
            if let Ok(grant) = self.env.timeout(EXCUSE_PERIOD, taking.as_mut()).await {
                return (permit, grant);
            }
            let has_no_other = self.budget.available_permits() == wire::index(BUDGET_BYTES - bytes);
            if has_no_other {
                backlog.excuse(self.env.now());
            }
        }
    }

    fn backlog(&self) -> Ticket {
        let device = Arc::clone(self.executor.device());
        (self.order).backlog(&self.client, self.env.now(), self.closed.clone(), device)
    }

    fn answer(
        &self,
        request: &Request,
        result: Result<Output, BlockError>,
        share: Share,
        replies: &mpsc::UnboundedSender<Reply>,
    ) {
        if let Err(error) = &result {
            self.warn(request, error);
        }
        match self.export.reply(request, result) {
            Ok(reply) => drop(replies.send((reply, share))),
            Err(ending) => self.closed.set(ending),
        }
    }

    fn warn(&self, request: &Request, error: &BlockError) {
        let now = self.env.now();
        let mut last = self.last_warning.lock().expect("no panic under this lock");
        if *error == BlockError::Cancelled || last.is_some_and(|at| now < at + WARNING_PERIOD) {
            return;
        }
        *last = Some(now);
        let (label, length, offset) = (&self.label, request.length, request.offset);
        let kind = if request.is_write() { "write" } else { "read" };
        event!(
            self.env,
            Warn,
            "nbd",
            "{label}: {kind} of {length} bytes at {offset}: {error}"
        );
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

/// Writes replies until no more can come. Those that are ready together leave in one write.
async fn send(
    mut writer: Box<dyn StreamWriter>,
    mut queue: mpsc::UnboundedReceiver<Reply>,
    account: &Account,
) -> Result<(), Ending> {
    let mut batch = Vec::new();
    while queue.recv_many(&mut batch, wire::index(REQUESTS_MAX)).await > 0 {
        let parts = batch.iter_mut().flat_map(|(parts, _)| parts.drain(..));
        account.send(&mut *writer, parts.collect()).await?;
        batch.clear();
    }
    Ok(())
}
