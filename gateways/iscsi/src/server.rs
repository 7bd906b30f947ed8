//! The server: listens, and drives one [`Session`] per connection, all through `Env`.
//!
//! A connection is one task that waits for the first of: an operation's end, a settlement, a
//! finished write, a wake-up, memory, the clock, received bytes - in that order, so that work under way ends
//! before new work begins. While a write is in flight further PDUs gather and leave together.
//!
//! Limits: connections, bytes that wait to be sent and the node's memory (then nothing more is
//! read), and what the session itself limits. Does not: decide anything about the protocol.

mod holdings;
mod probe;

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::stream::{FuturesUnordered, StreamExt};
use hedgerow_env::{
    Account, BoxFuture, Direction, Env, Gate, GateLimits, Grant, Instant, Listener, NetworkError,
    Slot, Stream, StreamKind, StreamReader, StreamWriter, TaskHandle, event,
};
use thiserror::Error;
use tokio::sync::Notify;

use self::holdings::Holdings;
use self::probe::InitiatorProbe;
use crate::codec::frame::{Digests, Framer, Gather};
use crate::codec::{HEADER_BYTES, request};
use crate::port::{BlockDevice, BlockError, Peer, TargetCatalog};
use crate::scsi::job::{Job, Outcome};
use crate::session::{
    CloseReason, Effect, Errand, Event, Offers, Operate, OperationId, Seed, Session,
};
use crate::target::Targets;

/// Most connections at a time, of all targets together.
pub const CONNECTIONS_MAX: usize = 1024;

/// While so many bytes wait to be sent, nothing more is read from the connection.
const OUTBOUND_BYTES_MAX: usize = 4 << 20;

/// The least that is read at once: a queue of small commands in one go.
const READ_BYTES_MIN: usize = 64 << 10;

/// The most that is read at once.
const READ_BYTES_MAX: usize = 1 << 20;

/// From this length on, the rest of a PDU is worth a call of its own that saves its copy.
const IN_PLACE_BYTES_MIN: usize = 16 << 10;

/// How long a closing connection may take to send what is queued.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// How long to wait after a failed accept: the reason (no descriptors) may pass.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Failures to accept, and refusals, are logged once in this period.
const ACCEPT_WARNING_PERIOD: Duration = Duration::from_secs(10);

/// How long [`IscsiServer::stop`] waits for sessions to end: they are told at once, and wait only for
/// commands under way, which end within milliseconds or not at all.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// Data segments before the end of login (RFC 7143 13.12: 8192 until declared otherwise).
const LOGIN_DATA_BYTES: usize = 8192;

/// The server could not start.
#[derive(Debug, Error)]
pub enum ServerError {
    /// Choose another address, or stop what uses it.
    #[error("the iSCSI portal cannot listen: {0}")]
    Listen(#[from] NetworkError),
}

/// A running iSCSI portal. Dropping it leaves it running; use [`IscsiServer::stop`].
pub struct IscsiServer {
    env: Env,
    targets: Arc<Targets>,
    address: String,
    gate: Gate,
    accept: TaskHandle,
}

impl IscsiServer {
    /// Listens at `address` (`host:port`) and serves the targets of `catalog`.
    ///
    /// # Errors
    /// The address cannot be listened at.
    pub async fn start(
        env: &Env,
        address: &str,
        catalog: Arc<dyn TargetCatalog>,
    ) -> Result<Self, ServerError> {
        Self::start_boxed(env, address, catalog).await
    }

    #[inline(never)]
    fn start_boxed<'a>(
        env: &'a Env,
        address: &'a str,
        catalog: Arc<dyn TargetCatalog>,
    ) -> BoxFuture<'a, Result<Self, ServerError>> {
        Box::pin(async move {
            let listener = env.network().listen(address, StreamKind::Client).await?;
            let address = listener.local_address();
            let targets = Arc::new(Targets::new(catalog));
            let gate = (env.client_memory()).gate(GateLimits::total(CONNECTIONS_MAX));
            event!(env, Info, "iscsi", "portal at {address}");
            let accept = env.spawn(
                "iscsi-accept",
                accept(env.clone(), listener, Arc::clone(&targets), gate.clone()),
            );
            Ok(Self {
                env: env.clone(),
                targets,
                address,
                gate,
                accept,
            })
        })
    }

    /// The address that the portal really listens at.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Ends the sessions of a target that the catalog no longer lists, and forgets its state.
    pub fn withdraw(&self, target_name: &str) {
        self.targets.withdraw(target_name);
    }

    /// Withdraws every target that the catalog no longer lists, or lists with other disks: its
    /// sessions answer LOGICAL UNIT NOT SUPPORTED for 30 s, and then end. Also ends the sessions
    /// that a changed mask or CHAP account no longer allows.
    pub fn withdraw_missing(&self) {
        self.targets.withdraw_missing();
    }

    /// Stops accepting and ends all sessions; returns when they have ended or after a while.
    pub async fn stop(&self) {
        self.stop_boxed().await
    }

    #[inline(never)]
    fn stop_boxed(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.accept.abort();
            self.targets.close_all();
            let ended = self.env.timeout(STOP_TIMEOUT, self.gate.emptied()).await;
            if ended.is_err() {
                event!(self.env, Warn, "iscsi", "some sessions did not end in time");
            }
        })
    }
}

async fn accept(env: Env, mut listener: Box<dyn Listener>, targets: Arc<Targets>, gate: Gate) {
    let mut quiet_until = env.now();
    loop {
        let mut warn = |text: std::fmt::Arguments<'_>| {
            if env.now() >= quiet_until {
                quiet_until = env.now() + ACCEPT_WARNING_PERIOD;
                event!(env, Warn, "iscsi", "{text}");
            }
        };
        let stream = match listener.accept().await {
            Ok(stream) => stream,
            Err(error) => {
                warn(format_args!("accept failed: {error}"));
                env.sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let slot = match gate.admit(stream.peer_ip()) {
            Ok(slot) => slot,
            Err(full) => {
                warn(format_args!("{}: refused: {full}", stream.peer_address));
                continue;
            }
        };
        let connection = Connection::new(env.clone(), stream, Arc::clone(&targets), &slot);
        let _running = env.spawn("iscsi-session", async move {
            let env = connection.env.clone();
            env.repolling(connection.run()).await;
            drop(slot);
        });
    }
}

type Completion = (OperationId, Result<Outcome, BlockError>);
type Reading = BoxFuture<'static, (Box<dyn StreamReader>, Result<Arrival, NetworkError>)>;
type Writing = BoxFuture<'static, (Box<dyn StreamWriter>, Result<(), NetworkError>)>;

/// What a read has brought.
enum Arrival {
    Bytes(Bytes),
    /// The framer's buffer, with more in it.
    InPlace(BytesMut),
    End,
}

/// What happened to a connection.
enum Happening {
    Completed(Completion),
    Settled((u64, bool)),
    Written(Box<dyn StreamWriter>, Result<(), NetworkError>),
    Woken,
    /// With the grant, if it is for a task.
    Granted(Option<Grant>),
    Evicted,
    Displaced,
    Tick,
    Read(Box<dyn StreamReader>, Result<Arrival, NetworkError>),
}

/// One connection and its session.
struct Connection {
    env: Env,
    peer: String,
    host: Arc<InitiatorProbe>,
    /// The proof that `host` was last given.
    published: Option<Instant>,
    session: Session,
    account: Account,
    /// Completes if a new connection takes the place of this one before its login.
    displaced: BoxFuture<'static, ()>,
    holdings: Holdings,
    /// The connection is not read for lack of memory.
    is_starved: bool,
    /// A part of a PDU has arrived.
    is_within_pdu: bool,
    framer: Framer,
    digests: Digests,
    effects: Vec<Effect>,
    reader: Option<Box<dyn StreamReader>>,
    writer: Option<Box<dyn StreamWriter>>,
    outbound: Gather,
    reading: Option<Reading>,
    writing: Option<Writing>,
    operations: FuturesUnordered<BoxFuture<'static, Completion>>,
    settlements: FuturesUnordered<BoxFuture<'static, (u64, bool)>>,
    wake: Arc<Notify>,
    woken: BoxFuture<'static, ()>,
    timer: Option<(Instant, BoxFuture<'static, ()>)>,
    /// When the queued bytes must have left, once the session closes.
    closing: Option<Instant>,
    connected: bool,
    ended: bool,
}

impl Connection {
    fn new(env: Env, mut stream: Stream, targets: Arc<Targets>, slot: &Slot) -> Self {
        let account = env.client_memory().connect();
        let wake = Arc::new(Notify::new());
        let mut challenge = [0; 16];
        challenge.copy_from_slice(&env.secret(16));
        let local_address = stream.local_address;
        let seed = Seed {
            targets,
            wake: Arc::clone(&wake),
            local_address,
            source: Peer::at(&stream.peer_address),
            challenge,
            account: account.clone(),
            slot: Some(slot.clone()),
            offers: Offers::of(&env),
        };
        let session = Session::new(seed, env.now());
        Self {
            env,
            peer: stream.peer_address,
            host: InitiatorProbe::new(stream.writer.peer_probe(), Arc::clone(&wake)),
            published: None,
            session,
            account,
            displaced: Box::pin(slot.displaced()),
            holdings: Holdings::new(),
            is_starved: false,
            is_within_pdu: false,
            framer: Framer::new(LOGIN_DATA_BYTES),
            digests: Digests::default(),
            effects: Vec::new(),
            reader: Some(stream.reader),
            writer: Some(stream.writer),
            outbound: Gather::default(),
            reading: None,
            writing: None,
            operations: FuturesUnordered::new(),
            settlements: FuturesUnordered::new(),
            woken: woken(&wake),
            wake,
            timer: None,
            closing: None,
            connected: true,
            ended: false,
        }
    }

    async fn run(mut self) {
        while !self.ended {
            self.start_io();
            self.arm_timer();
            let happening = std::future::poll_fn(|context| self.poll(context)).await;
            let is_completion = matches!(happening, Happening::Completed(_));
            self.take(happening);
            if is_completion && self.env.tuning().inline_jobs {
                self.take_completions().await;
            }
            let flushed = self.writing.is_none() && self.outbound.length_bytes() == 0;
            let late = self
                .closing
                .is_some_and(|deadline| self.env.now() >= deadline);
            if self.connected && self.closing.is_some() && (flushed || late) {
                self.disconnect();
            }
        }
        // An unfinished repair would keep the next one from starting.
        self.settlements.clear();
        self.session.depart().await;
    }

    /// Takes the other operations that have ended, so that their replies share a write.
    async fn take_completions(&mut self) {
        std::future::poll_fn(|context| {
            while let Poll::Ready(Some(completion)) = self.operations.poll_next_unpin(context) {
                self.take(Happening::Completed(completion));
            }
            Poll::Ready(())
        })
        .await;
    }

    fn start_io(&mut self) {
        let is_open = self.connected && self.closing.is_none();
        if let Some(memory) = self.session.memory() {
            self.holdings.follow(memory, is_open);
        }
        if self.outbound.length_bytes() == 0 {
            drop(self.holdings.take_unsent());
        } else if let Some(mut writer) = self.writer.take() {
            let (parts, memory) = (self.outbound.take(), self.holdings.take_unsent());
            let account = self.account.clone();
            self.writing = Some(Box::pin(async move {
                let result = account.send(&mut *writer, parts).await;
                drop(memory);
                (writer, result)
            }));
        }
        if !is_open {
            return;
        }
        let outbound_bytes = self.outbound.length_bytes();
        let has_room = outbound_bytes < OUTBOUND_BYTES_MAX && self.holdings.covers(outbound_bytes);
        if has_room && self.reading.is_none() {
            let (memory, pdu_bytes) = (self.session.memory(), self.framer.begun_bytes());
            self.is_within_pdu = pdu_bytes > 0;
            self.is_starved =
                memory.is_some_and(|memory| !self.holdings.may_read(memory, pdu_bytes));
            if !self.is_starved {
                self.start_reading();
            }
        }
        let awaits_data = self
            .session
            .memory()
            .is_some_and(|memory| memory.awaits_data());
        let is_awaited = self.reading.is_some() && (self.is_within_pdu || awaits_data);
        self.account.set_awaited(Direction::Receive, is_awaited);
    }

    fn start_reading(&mut self) {
        let Some(mut reader) = self.reader.take() else {
            return;
        };
        let (missing, account) = (self.framer.missing_bytes(), self.account.clone());
        let is_in_place = missing >= IN_PLACE_BYTES_MIN && self.env.tuning().inline_jobs;
        let buffer = is_in_place.then(|| std::mem::take(self.framer.buffer()));
        self.reading = Some(Box::pin(async move {
            let read = match buffer {
                Some(mut buffer) => (reader
                    .read_into(&mut buffer, missing.min(READ_BYTES_MAX) + HEADER_BYTES)
                    .await)
                    .map(|length| (length, Arrival::InPlace(buffer))),
                None => (reader
                    .read(missing.clamp(READ_BYTES_MIN, READ_BYTES_MAX))
                    .await)
                    .map(|bytes| (bytes.len(), Arrival::Bytes(bytes))),
            };
            let arrival = read.map(|(length, arrival)| {
                account.transferred(length);
                if length == 0 { Arrival::End } else { arrival }
            });
            (reader, arrival)
        }));
    }

    /// Keeps a timer that fires no later than the next deadline; firing early does no harm.
    fn arm_timer(&mut self) {
        let wanted = match self.closing {
            Some(deadline) => self.connected.then_some(deadline),
            None => self.session.deadline(),
        };
        let Some(wanted) = wanted else { return };
        if self.timer.as_ref().is_none_or(|(armed, _)| wanted < *armed) {
            self.timer = Some((wanted, self.env.sleep_until(wanted)));
        }
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Happening> {
        if let Poll::Ready(Some(completion)) = self.operations.poll_next_unpin(context) {
            return Poll::Ready(Happening::Completed(completion));
        }
        if let Poll::Ready(Some(settled)) = self.settlements.poll_next_unpin(context) {
            return Poll::Ready(Happening::Settled(settled));
        }
        if let Some(writing) = &mut self.writing
            && let Poll::Ready((writer, result)) = writing.as_mut().poll(context)
        {
            self.writing = None;
            return Poll::Ready(Happening::Written(writer, result));
        }
        if self.woken.as_mut().poll(context).is_ready() {
            self.woken = woken(&self.wake);
            return Poll::Ready(Happening::Woken);
        }
        if let Poll::Ready(grant) = self.holdings.poll(context) {
            return Poll::Ready(Happening::Granted(grant));
        }
        if self.connected && self.account.poll_evicted(context).is_ready() {
            return Poll::Ready(Happening::Evicted);
        }
        if self.connected && self.displaced.as_mut().poll(context).is_ready() {
            return Poll::Ready(Happening::Displaced);
        }
        if let Some((_, timer)) = &mut self.timer
            && timer.as_mut().poll(context).is_ready()
        {
            self.timer = None;
            return Poll::Ready(Happening::Tick);
        }
        match &mut self.reading {
            Some(reading) => {
                let (reader, result) = ready!(Pin::new(reading).poll(context));
                self.reading = None;
                Poll::Ready(Happening::Read(reader, result))
            }
            None => Poll::Pending,
        }
    }

    fn take(&mut self, happening: Happening) {
        match happening {
            Happening::Completed((operation, result)) => {
                self.step(|session, effects| session.complete(operation, result, effects));
            }
            Happening::Settled((ticket, settled)) => {
                self.handle(Event::Settled { ticket, settled });
            }
            Happening::Written(writer, Ok(())) => self.writer = Some(writer),
            Happening::Written(_, Err(error)) => self.broken(&error),
            Happening::Woken => {
                self.handle(Event::Woken);
                if let Some(since) = self.host.take_wanted() {
                    let now = self.env.now();
                    self.step(|session, effects| session.request_echo(since, now, effects));
                }
            }
            Happening::Granted(None) => {}
            Happening::Granted(grant) => {
                if let Some(memory) = self.session.memory() {
                    memory.granted = grant;
                }
                self.handle(Event::Woken);
            }
            Happening::Evicted => {
                let (label, peer) = (self.session.label(), &self.peer);
                let reason = "the initiator stalled while it held memory that others waited for";
                event!(self.env, Warn, "iscsi", "{label} ({peer}) ends: {reason}");
                self.session.lose_initiator();
                self.disconnect();
            }
            Happening::Displaced => self.disconnect(),
            Happening::Tick => {
                if self.is_starved {
                    self.session.excuse_silence(self.env.now());
                }
                self.handle(Event::Tick);
            }
            Happening::Read(reader, Ok(Arrival::Bytes(bytes))) => {
                self.framer.push(bytes);
                self.received(reader);
            }
            Happening::Read(reader, Ok(Arrival::InPlace(buffer))) => {
                *self.framer.buffer() = buffer;
                self.received(reader);
            }
            Happening::Read(_, Ok(Arrival::End)) => {
                if self.closing.is_none() {
                    self.log_end(&CloseReason::Disconnected);
                }
                self.disconnect();
            }
            Happening::Read(_, Err(error)) => self.broken(&error),
        }
    }

    fn received(&mut self, reader: Box<dyn StreamReader>) {
        self.reader = Some(reader);
        while self.closing.is_none() {
            match self.framer.next_pdu() {
                Ok(Some(pdu)) => {
                    self.holdings.pdu_ended(pdu.opcode() == request::NOP_OUT);
                    self.handle(Event::Received(pdu));
                }
                Ok(None) => break,
                Err(error) => self.handle(Event::Malformed(error)),
            }
        }
    }

    fn broken(&mut self, error: &NetworkError) {
        if self.closing.is_none() {
            if error.is_peer_silent() {
                self.session.lose_initiator();
            }
            event!(
                self.env,
                Info,
                "iscsi",
                "{} ({}): {error}",
                self.session.label(),
                self.peer
            );
        }
        self.disconnect();
    }

    /// Drops the connection and lets the session wind up.
    fn disconnect(&mut self) {
        if !self.connected {
            return;
        }
        self.connected = false;
        self.reading = None;
        self.writing = None;
        self.reader = None;
        self.writer = None;
        self.timer = None;
        let _unsent = self.outbound.take();
        self.holdings = Holdings::new();
        self.account.set_awaited(Direction::Send, false);
        self.account.set_awaited(Direction::Receive, false);
        self.handle(Event::Disconnected);
    }

    fn handle(&mut self, event: Event) {
        let now = self.env.now();
        self.step(|session, effects| session.handle(now, event, effects));
    }

    fn step(&mut self, step: impl FnOnce(&mut Session, &mut Vec<Effect>)) {
        let mut effects = std::mem::take(&mut self.effects);
        step(&mut self.session, &mut effects);
        if let Some(sent) = self.session.echo_after(self.published) {
            self.published = Some(sent);
            self.host.publish(sent);
        }
        for effect in effects.drain(..) {
            self.perform(effect);
        }
        self.effects = effects;
        for mut errand in self.session.take_errands() {
            match &mut errand.job {
                Job::Copy { destination, .. } => self.bind_to_host(destination),
                _ => self.bind_to_host(&mut errand.device),
            }
            let memory = self.session.memory_of(errand.operation);
            self.operations.push(run_errand(errand, memory));
        }
    }

    /// Writes to `device` then begin only while the initiator answers.
    fn bind_to_host(&self, device: &mut Arc<dyn BlockDevice>) {
        if let Some(bound) = device.for_host(Arc::<InitiatorProbe>::clone(&self.host)) {
            *device = bound;
        }
    }

    fn perform(&mut self, effect: Effect) {
        match effect {
            Effect::Send(response) => {
                if self.connected {
                    response.encode().encode(self.digests, &mut self.outbound);
                }
            }
            Effect::Operate(mut operate) => {
                if operate.medium.changes() {
                    self.bind_to_host(&mut operate.device);
                }
                let memory = self.session.memory_of(operate.operation);
                self.operations.push(operation(operate, memory));
            }
            Effect::Await { ticket, settlement } => {
                self.settlements.push(Box::pin(async move {
                    let settled = settlement.wait().await;
                    (ticket, settled)
                }));
            }
            Effect::Framing {
                digests,
                data_limit,
            } => {
                event!(
                    self.env,
                    Info,
                    "iscsi",
                    "{} ({})",
                    self.session.label(),
                    self.peer
                );
                self.digests = digests;
                self.framer.set_digests(digests);
                self.framer.set_data_limit(data_limit);
            }
            Effect::Close(reason) => {
                self.log_end(&reason);
                self.closing = Some(self.env.now() + FLUSH_TIMEOUT);
            }
            Effect::Ended => self.ended = true,
        }
    }

    fn log_end(&self, reason: &CloseReason) {
        let (label, peer) = (self.session.label(), &self.peer);
        match reason {
            CloseReason::Logout | CloseReason::Disconnected => {
                event!(self.env, Info, "iscsi", "{label} ({peer}) ends: {reason}");
            }
            _ => event!(self.env, Warn, "iscsi", "{label} ({peer}) ends: {reason}"),
        }
    }
}

fn woken(wake: &Arc<Notify>) -> BoxFuture<'static, ()> {
    let wake = Arc::clone(wake);
    Box::pin(async move { wake.notified().await })
}

fn operation(operate: Operate, memory: Option<Arc<Grant>>) -> BoxFuture<'static, Completion> {
    let Operate {
        operation,
        device,
        medium,
        tag,
    } = operate;
    let work = medium.start(&*device, tag);
    Box::pin(async move {
        let _held_even_if_the_task_is_aborted = memory;
        (operation, work.await.map(Outcome::Data))
    })
}

fn run_errand(errand: Errand, memory: Option<Arc<Grant>>) -> BoxFuture<'static, Completion> {
    Box::pin(async move {
        let _held_even_if_the_task_is_aborted = memory;
        let result = errand.job.run(&*errand.device, errand.tag).await;
        (errand.operation, result)
    })
}
