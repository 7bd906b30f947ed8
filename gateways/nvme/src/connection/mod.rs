//! [`Connection`]: drives one queue: one loop receives, one runs commands, one sends.
//!
//! Invariants: the data of an I/O command is paid for from the node's memory before it is kept, so a
//! host that sends too much or reads nothing is only slowed down; the receiving loop never waits for
//! memory while a command waits for data behind it; a keep-alive waits for neither memory nor I/O.

mod commands;
mod login;

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{Either, join, select};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use hedgerow_env::{
    Account, BoxFuture, Direction, Env, Grant, Latch, Slot, Stream, StreamReader, StreamWriter,
};
use tokio::sync::{mpsc, oneshot};

use crate::association::Association;
use crate::command::{Answer, Command, Status};
use crate::discovery::DiscoveryLog;
use crate::ending::Ending;
use crate::pdu::{Fatal, FatalError, encode};
use crate::queue::{Event, QUEUE_ENTRIES_MAX, Queue};
use crate::target::Target;

/// A connection that has no queue by then gives up its place.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);
/// What is asked of the stream: a queue of small commands in one call.
const READ_BYTES: usize = 64 << 10;
/// After a fatal error, how long the host has to read the C2HTermReq and close its side.
const TERMINATE_TIMEOUT: Duration = Duration::from_secs(2);

/// What the sending loop is given. Bounded by the entries of the queue.
enum Outgoing {
    Pdu(Bytes),
    /// A command's data PDU, if it has one, and its completion. The memory is held until it is sent.
    Reply {
        command_id: u16,
        answer: Answer,
        data: Vec<Bytes>,
        _memory: Option<Grant>,
    },
    /// The last PDU.
    Terminate(Fatal),
}

/// What a connection belongs to after Connect.
#[derive(Clone)]
struct Binding {
    association: Arc<Association>,
    is_admin: bool,
    /// The connection's account, in the group of its subsystem.
    account: Account,
}

/// One TCP connection of a host.
pub(crate) struct Connection {
    env: Env,
    target: Arc<Target>,
    peer_address: String,
    local_address: String,
    slot: Slot,
    account: Account,
    queue: Mutex<Queue>,
    /// The commands that wait for their data, by transfer tag.
    receivers: Mutex<BTreeMap<u16, oneshot::Sender<Result<Bytes, Status>>>>,
    /// The commands that wait for their data, or for the memory to request it.
    soliciting: AtomicUsize,
    outgoing: mpsc::UnboundedSender<Outgoing>,
    has_tried_connect: AtomicBool,
    /// Set if the host was told to authenticate.
    login: Latch<Arc<login::Login>>,
    binding: Latch<Binding>,
    /// With the memory that it takes.
    discovery_log: Mutex<(DiscoveryLog, Option<Grant>)>,
    ended: Latch<()>,
}

/// Takes the commands that run in the connection's own task. Bounded by the entries of the queue.
type Jobs = mpsc::UnboundedSender<BoxFuture<'static, ()>>;

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no panic under this lock")
}

impl Connection {
    /// Serves `stream` until it ends, and returns once none of its commands runs in this task.
    pub(crate) async fn serve(target: Arc<Target>, stream: Stream, slot: Slot) {
        let account = target.env.client_memory().connect();
        let (outgoing, to_send) = mpsc::unbounded_channel();
        let (jobs, to_run) = mpsc::unbounded_channel();
        let this = Arc::new(Self {
            env: target.env.clone(),
            target,
            peer_address: stream.peer_address.clone(),
            local_address: stream.local_address.clone(),
            account,
            slot,
            queue: Mutex::default(),
            receivers: Mutex::default(),
            soliciting: AtomicUsize::new(0),
            outgoing,
            has_tried_connect: AtomicBool::new(false),
            login: Latch::new(),
            binding: Latch::new(),
            discovery_log: Mutex::default(),
            ended: Latch::new(),
        });
        // Jobs first, so that the replies of all that have ended leave in one write.
        let running = join(run_jobs(to_run), this.exchange(stream, to_send, jobs));
        this.env.repolling(Box::pin(running)).await;
    }

    /// Owns the stream, which closes when this returns.
    async fn exchange(
        self: &Arc<Self>,
        mut stream: Stream,
        to_send: mpsc::UnboundedReceiver<Outgoing>,
        jobs: Jobs,
    ) {
        let mut sending = pin!(self.send(&mut *stream.writer, to_send));
        let (ending, can_send) = {
            let receiving = pin!(self.receive(&mut *stream.reader, &jobs));
            let interrupted = pin!(self.interrupted());
            match select(interrupted, select(sending.as_mut(), receiving)).await {
                Either::Left((ending, _)) | Either::Right((Either::Left((ending, _)), _)) => {
                    (ending, false)
                }
                Either::Right((Either::Right((ending, _)), _)) => (ending, true),
            }
        };
        self.end(&ending);
        let fatal = match ending {
            Ending::Malformed(fatal) if can_send => fatal,
            Ending::QueueOverflow if can_send => FatalError::Sequence.of(&Bytes::new()),
            _ => return,
        };
        drop(self.outgoing.send(Outgoing::Terminate(fatal)));
        // Closing a socket with unread bytes resets it, and the host might never read the error.
        let discarding = async {
            while (stream.reader.read(READ_BYTES).await).is_ok_and(|bytes| !bytes.is_empty()) {}
        };
        let closing = join(sending, discarding);
        let _closed_or_overdue = self.env.timeout(TERMINATE_TIMEOUT, closing).await;
    }

    /// Resolves when something other than the stream ends the connection.
    async fn interrupted(&self) -> Ending {
        let closed = async {
            match self.env.timeout(CONNECT_TIMEOUT, self.binding.wait()).await {
                Ok(binding) => binding.association.closed.wait().await,
                Err(_) => Ending::ConnectTimeout,
            }
        };
        let closed =
            async { (self.slot.unless_displaced(closed).await).unwrap_or(Ending::Displaced) };
        let closed = pin!(self.target.stopping.unless_set(closed));
        match select(closed, self.account.evicted()).await {
            Either::Left((ending, _)) => ending.unwrap_or(Ending::Stopping),
            Either::Right(_) => Ending::Evicted,
        }
    }

    /// A controller does not outlive any of its queues.
    fn end(&self, ending: &Ending) {
        self.ended.set(());
        match self.binding.get() {
            Some(binding) if binding.is_admin => binding.association.close(ending.clone()),
            Some(binding) => binding.association.stop(ending.clone()),
            None if ending.is_routine() => {}
            None => {
                let address = &self.peer_address;
                let host = address
                    .rsplit_once(':')
                    .map_or(&**address, |(host, _)| host);
                self.target.warn(format!("{host}: {ending}"));
            }
        }
    }

    async fn receive(self: &Arc<Self>, reader: &mut dyn StreamReader, jobs: &Jobs) -> Ending {
        loop {
            let mut input = match reader.read(READ_BYTES).await {
                Ok(input) if input.is_empty() => return Ending::Closed,
                Ok(input) => input,
                Err(error) => return error.into(),
            };
            self.account.transferred(input.len());
            loop {
                let event = locked(&self.queue).next(&mut input);
                match event {
                    Err(ending) => return ending,
                    Ok(None) => break,
                    Ok(Some(Event::Initialized(pdu))) => {
                        drop(self.outgoing.send(Outgoing::Pdu(pdu)))
                    }
                    Ok(Some(Event::Command(command, Err(status)))) => {
                        self.reply(&command, status.into(), None);
                    }
                    Ok(Some(Event::Command(command, Ok(data)))) => {
                        self.start(command, data, jobs).await;
                    }
                    Ok(Some(Event::Received(tag, data))) => self.deliver(tag, data),
                }
            }
        }
    }

    /// Pays for the data in a capsule. `None`: there is no memory, and waiting could deadlock.
    async fn pay_for_capsule(&self, account: &Account, bytes: u64) -> Option<Grant> {
        if let Some(grant) = account.try_take(bytes) {
            return Some(grant);
        }
        match self.soliciting.load(SeqCst) {
            0 => Some(account.take(bytes).await),
            _ => account.park(bytes),
        }
    }

    /// Requests the data of `command` with an R2T, and waits for it.
    async fn solicit(&self, command: &Command) -> Result<Bytes, Status> {
        let (sender, receiver) = oneshot::channel();
        {
            let mut queue = locked(&self.queue);
            let (tag, request) = queue.solicit(command);
            locked(&self.receivers).insert(tag, sender);
            self.account.set_awaited(Direction::Receive, true);
            drop(self.outgoing.send(Outgoing::Pdu(request)));
        }
        let received = self.ended.unless_set(receiver).await;
        received
            .ok()
            .and_then(Result::ok)
            .ok_or(Status::PATH_ERROR)?
    }

    fn deliver(&self, tag: u16, data: Result<Bytes, Status>) {
        let queue = locked(&self.queue);
        (self.account).set_awaited(Direction::Receive, queue.awaits_data());
        if let Some(receiver) = locked(&self.receivers).remove(&tag) {
            drop(receiver.send(data));
        }
    }

    fn reply(&self, command: &Command, mut answer: Answer, memory: Option<Grant>) {
        let (command_id, mut data) = (command.id(), Vec::new());
        if !answer.data.is_empty() {
            let format = locked(&self.queue).format();
            format.data(command_id, std::mem::take(&mut answer.data), &mut data);
        }
        drop(self.outgoing.send(Outgoing::Reply {
            command_id,
            answer,
            data,
            _memory: memory,
        }));
    }

    /// Writes PDUs until the stream fails or a fatal error was sent. Those that are ready together
    /// leave in one write.
    async fn send(
        &self,
        writer: &mut dyn StreamWriter,
        mut to_send: mpsc::UnboundedReceiver<Outgoing>,
    ) -> Ending {
        let mut batch = Vec::new();
        loop {
            to_send
                .recv_many(&mut batch, QUEUE_ENTRIES_MAX.into())
                .await;
            let (parts, is_last) = self.encode(&mut batch);
            if let Err(error) = self.account.send(writer, parts).await {
                return error.into();
            }
            if is_last {
                drop(writer.shutdown().await);
                return Ending::Closed;
            }
            batch.clear();
        }
    }

    /// The bytes of `batch`, and whether they end with a C2HTermReq.
    fn encode(&self, batch: &mut [Outgoing]) -> (Vec<Bytes>, bool) {
        let (mut parts, mut queue) = (Vec::with_capacity(3 * batch.len()), locked(&self.queue));
        for outgoing in batch {
            match outgoing {
                Outgoing::Pdu(pdu) => parts.push(std::mem::take(pdu)),
                Outgoing::Reply {
                    command_id,
                    answer,
                    data,
                    ..
                } => {
                    parts.append(data);
                    parts.push(queue.complete(*command_id, answer.status, answer.result));
                }
                Outgoing::Terminate(fatal) => {
                    parts.push(encode::terminate(fatal));
                    return (parts, true);
                }
            }
        }
        (parts, false)
    }
}

/// Runs the jobs that come, until no more can come and all have ended.
async fn run_jobs(mut to_run: mpsc::UnboundedReceiver<BoxFuture<'static, ()>>) {
    let mut running = FuturesUnordered::new();
    std::future::poll_fn(|context| {
        let is_closed = loop {
            match to_run.poll_recv(context) {
                Poll::Ready(Some(job)) => running.push(job),
                Poll::Ready(None) => break true,
                Poll::Pending => break false,
            }
        };
        while let Poll::Ready(Some(())) = running.poll_next_unpin(context) {}
        match is_closed && running.is_empty() {
            true => Poll::Ready(()),
            false => Poll::Pending,
        }
    })
    .await;
}
