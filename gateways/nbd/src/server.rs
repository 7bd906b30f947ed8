//! [`NbdServer`]: accepts connections and drives each through its handshake, all through `Env`.
//!
//! Does not: decide anything about the protocol.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use hedgerow_env::{
    BoxFuture, Env, Gate, GateLimits, HostProtocol, HostSecurity, Latch, Listener, NetworkError,
    Slot, Stream, StreamKind, StreamWriter, TaskHandle, event,
};
use hedgerow_ports::{BlockCatalog, BlockSession, DiskInfo, OpenError};
use thiserror::Error;
use tokio::sync::Semaphore;

use crate::connection::{BUDGET_BYTES, Connection, STOP_DRAIN_TIMEOUT};
use crate::ending::Ending;
use crate::execute::Executor;
use crate::handshake::{Action, Choice, Handshake, TlsState};
use crate::input::Input;
use crate::order::DiskOrder;
use crate::transmission::Export;
use crate::wire::{self, OPTION_HEADER_BYTES};

/// The most connections at a time, to all disks together.
pub const CONNECTIONS_MAX: u32 = 512;

/// A client that has not chosen an export by then gives up its place.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long an option waits for a starting node to learn the list of disks.
const CATALOG_TIMEOUT: Duration = Duration::from_secs(20);
/// The pause before the catalog is asked again, and after a failed accept (no descriptors).
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// Failures to accept, and refusals, are logged once in this period.
const ACCEPT_WARNING_PERIOD: Duration = Duration::from_secs(10);
/// How long [`NbdServer::stop`] waits for connections to drain and cancel what is left.
const STOP_TIMEOUT: Duration = STOP_DRAIN_TIMEOUT.saturating_mul(2);

/// The server could not start.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ServerError {
    /// Choose another address, or stop what uses it.
    #[error("the NBD server cannot listen: {0}")]
    Listen(#[from] NetworkError),
}

/// A running NBD server. Dropping it leaves it running; use [`NbdServer::stop`].
pub struct NbdServer {
    service: Arc<Service>,
    address: String,
    accept: TaskHandle,
}

/// What the connections of a server share.
struct Service {
    env: Env,
    catalog: Arc<dyn BlockCatalog>,
    gate: Gate,
    orders: Mutex<BTreeMap<String, Weak<DiskOrder>>>,
    stopping: Latch<()>,
}

/// A client's connection during its handshake.
struct Channel {
    input: Input,
    writer: Box<dyn StreamWriter>,
    local_address: String,
    peer_address: String,
    security: HostSecurity,
}

impl Channel {
    fn new(stream: Stream, security: HostSecurity) -> Self {
        Self {
            input: Input::new(stream.reader),
            writer: stream.writer,
            local_address: stream.local_address,
            peer_address: stream.peer_address,
            security,
        }
    }

    /// Sends `ack`, and runs the TLS handshake.
    async fn secured(mut self, env: &Env, ack: bytes::Bytes) -> Result<Self, Ending> {
        let tls = env.host_tls().expect("TLS was offered");
        // They would pass for bytes that came within TLS.
        let early = || Ending::Malformed("bytes in the clear after NBD_OPT_STARTTLS".into());
        let reader = self.input.into_reader().ok_or_else(early)?;
        self.writer.write(vec![ack]).await?;
        let stream = Stream {
            reader,
            writer: self.writer,
            local_address: self.local_address,
            peer_address: self.peer_address,
        };
        let accepted = tls.accept(env, stream, HostProtocol::Nbd).await;
        let (stream, security) = accepted.map_err(Ending::Tls)?;
        Ok(Self::new(stream, security))
    }
}

/// How a client is connected, for the log.
fn manner(security: &HostSecurity) -> String {
    match security {
        HostSecurity::Plaintext => String::new(),
        HostSecurity::Encrypted => " over TLS without a certificate".to_owned(),
        HostSecurity::Certified(host) => format!(" over TLS as {:?}", host.name),
    }
}

/// A client's IP address, and how its connection is protected.
type Client<'a> = (&'a str, &'a HostSecurity);

/// The result of a handshake.
struct Opened {
    channel: Channel,
    name: String,
    session: BlockSession,
    export: Export,
}

impl NbdServer {
    /// Listens at `address` (`host:port`) and serves the disks of `catalog` under their names.
    ///
    /// # Errors
    /// The address cannot be listened at.
    pub async fn start(
        env: &Env,
        address: &str,
        catalog: Arc<dyn BlockCatalog>,
    ) -> Result<Self, ServerError> {
        Self::start_boxed(env, address, catalog).await
    }

    #[inline(never)]
    fn start_boxed<'a>(
        env: &'a Env,
        address: &'a str,
        catalog: Arc<dyn BlockCatalog>,
    ) -> BoxFuture<'a, Result<Self, ServerError>> {
        Box::pin(async move {
            let listener = env.network().listen(address, StreamKind::Client).await?;
            Ok(Self::serve(env, listener, catalog))
        })
    }

    /// Serves the disks of `catalog` to the clients of `listener`.
    #[must_use]
    pub fn serve(env: &Env, listener: Box<dyn Listener>, catalog: Arc<dyn BlockCatalog>) -> Self {
        let address = listener.local_address();
        event!(env, Info, "nbd", "listening at {address}");
        let service = Arc::new(Service {
            env: env.clone(),
            catalog,
            gate: (env.client_memory()).gate(GateLimits::total(wire::index(CONNECTIONS_MAX))),
            orders: Mutex::default(),
            stopping: Latch::new(),
        });
        let accept = env.spawn("nbd-accept", Arc::clone(&service).accept(listener));
        Self {
            service,
            address,
            accept,
        }
    }

    /// The address that the server really listens at.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Stops accepting and ends all connections; returns when they have ended, or after a second.
    pub async fn stop(&self) {
        self.stop_boxed().await
    }

    #[inline(never)]
    fn stop_boxed(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let Service {
                env,
                gate,
                stopping,
                ..
            } = &*self.service;
            self.accept.abort();
            stopping.set(());
            let ended = env.timeout(STOP_TIMEOUT, gate.emptied());
            if ended.await.is_err() {
                event!(env, Warn, "nbd", "some connections did not end in time");
            }
        })
    }
}

impl Service {
    async fn accept(self: Arc<Self>, mut listener: Box<dyn Listener>) {
        let env = &self.env;
        let mut quiet_until = env.now();
        loop {
            let mut warn = |text: std::fmt::Arguments<'_>| {
                if env.now() >= quiet_until {
                    quiet_until = env.now() + ACCEPT_WARNING_PERIOD;
                    event!(env, Warn, "nbd", "{text}");
                }
            };
            let stream = match listener.accept().await {
                Ok(stream) => stream,
                Err(error) => {
                    warn(format_args!("accept failed: {error}"));
                    env.sleep(RETRY_PAUSE).await;
                    continue;
                }
            };
            let peer = stream.peer_address.clone();
            let slot = match self.gate.admit(stream.peer_ip()) {
                Ok(slot) => slot,
                Err(full) => {
                    warn(format_args!("{peer}: refused: {full}"));
                    continue;
                }
            };
            let service = Arc::clone(&self);
            env.spawn("nbd-connection", async move {
                let (Ok(ending) | Err(ending)) = service.serve(stream, &slot).await;
                if matches!(ending, Ending::Displaced) {
                    event!(service.env, Debug, "nbd", "{peer} ends: {ending}");
                } else if ending.is_routine() {
                    event!(service.env, Info, "nbd", "{peer} ends: {ending}");
                } else {
                    event!(service.env, Warn, "nbd", "{peer} ends: {ending}");
                }
            });
        }
    }

    /// `Err` if the connection ended in its handshake.
    async fn serve(&self, stream: Stream, slot: &Slot) -> Result<Ending, Ending> {
        let account = self.env.client_memory().connect();
        let peer = &stream.peer_address.clone();
        let handshake = self.negotiate(Channel::new(stream, HostSecurity::Plaintext), peer);
        let handshake = self.env.timeout(HANDSHAKE_TIMEOUT, handshake);
        let opened = slot.unless_displaced(self.stopping.unless_set(Box::pin(handshake)));
        let opened = opened.await.ok_or(Ending::Displaced)?;
        let opened = opened.map_err(|()| Ending::Stopping)?;
        let Opened {
            channel,
            name,
            session,
            export,
        } = opened.map_err(|_| Ending::HandshakeTimeout)??;
        slot.prove();
        let (input, mut writer) = (channel.input, channel.writer);
        let how = manner(&channel.security);
        event!(self.env, Info, "nbd", "{peer} opened {name:?}{how}");
        let watched = (writer.peer_probe()).and_then(|host| session.device.for_host(host));
        let device = watched.unwrap_or(session.device);
        let closed = Latch::new();
        let connection = Arc::new(Connection {
            env: self.env.clone(),
            label: format!("{peer} on {name:?}"),
            client: host_of(peer).to_owned(),
            export,
            executor: Executor::new(self.env.clone(), device, closed.clone()),
            account: account.in_group(&name),
            order: self.order_of(name),
            closed,
            budget: Arc::new(Semaphore::new(wire::index(BUDGET_BYTES))),
            last_warning: Mutex::default(),
        });
        let running = connection.run((input, writer), session.withdrawn, &self.stopping);
        Ok(self.env.repolling(Box::pin(running)).await)
    }

    async fn negotiate(&self, mut channel: Channel, peer: &str) -> Result<Opened, Ending> {
        channel.writer.write(vec![wire::greeting()]).await?;
        let mut handshake = Handshake::new(&channel.input.take(size_of::<u32>()).await?)?;
        if self.env.host_tls().is_some() {
            handshake.tls = TlsState::Offered;
        }
        let mut warned = false;
        loop {
            let (input, writer) = (&mut channel.input, &mut channel.writer);
            let client = (host_of(peer), &channel.security);
            let (option, length) = Handshake::header(&input.take(OPTION_HEADER_BYTES).await?)?;
            let replies = match handshake.option(option, input.take(length).await?) {
                Action::Reply(replies) => replies,
                Action::Abort(reply) => {
                    writer.write(vec![reply]).await?;
                    return Err(Ending::Disconnected);
                }
                Action::StartTls(ack) => {
                    channel = channel.secured(&self.env, ack).await?;
                    continue;
                }
                Action::List => Handshake::listed(self.list(client).await),
                Action::Describe(choice) => match self.find(&choice.name, client).await {
                    Ok(disk) => handshake.describe(&choice, &disk),
                    Err(error) => choice.refuse(&error, handshake.tls)?,
                },
                Action::Open(choice) => match self.open(&choice, client).await {
                    Ok((session, disk)) => {
                        let (replies, export) = handshake.accept(&choice, &disk);
                        writer.write(replies).await?;
                        let name = choice.name;
                        return Ok(Opened {
                            channel,
                            name,
                            session,
                            export,
                        });
                    }
                    Err(error) => {
                        let replies = choice.refuse(&error, handshake.tls)?;
                        if !std::mem::replace(&mut warned, true) {
                            let how = manner(client.1);
                            let (_, refusal) = choice.refusal(&error, handshake.tls);
                            event!(self.env, Warn, "nbd", "{peer}{how}: {refusal}");
                        }
                        replies
                    }
                },
            };
            writer.write(replies).await?;
        }
    }

    async fn open(
        &self,
        choice: &Choice,
        client: Client<'_>,
    ) -> Result<(BlockSession, DiskInfo), OpenError> {
        let open = || self.catalog.open_over(&choice.name, client.0, client.1);
        let session = self.ask(open).await?;
        let description = match choice.wants_description {
            true => self.find(&choice.name, client).await?.description,
            false => String::new(),
        };
        let disk = DiskInfo {
            name: choice.name.clone(),
            description,
            geometry: session.device.geometry(),
        };
        Ok((session, disk))
    }

    async fn list(&self, (address, security): Client<'_>) -> Result<Vec<DiskInfo>, OpenError> {
        self.ask(|| self.catalog.list_over(address, security)).await
    }

    async fn find(&self, name: &str, client: Client<'_>) -> Result<DiskInfo, OpenError> {
        let disks = self.list(client).await?;
        let disk = disks.into_iter().find(|disk| disk.name == name);
        disk.ok_or(OpenError::NotFound)
    }

    /// Retries while the catalog is unavailable, because most clients do not.
    async fn ask<T>(
        &self,
        question: impl Fn() -> BoxFuture<'static, Result<T, OpenError>>,
    ) -> Result<T, OpenError> {
        let give_up = self.env.now() + CATALOG_TIMEOUT;
        loop {
            match question().await {
                Err(OpenError::Unavailable) if self.env.now() < give_up => {}
                answer => return answer,
            }
            self.env.sleep(RETRY_PAUSE).await;
        }
    }

    /// The order of a disk lasts as long as any connection or write uses it.
    fn order_of(&self, name: String) -> Arc<DiskOrder> {
        let mut orders = self.orders.lock().expect("no panic under this lock");
        orders.retain(|_, order| order.strong_count() > 0);
        let entry = orders.entry(name).or_default();
        let order = entry.upgrade().unwrap_or_default();
        *entry = Arc::downgrade(&order);
        order
    }
}

/// The client's name: its IP address, the same whether an IPv4 or a dual-stack socket accepted it.
pub(crate) fn host_of(peer: &str) -> &str {
    let host = peer.rsplit_once(':').map_or(peer, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let mapped = host
        .strip_prefix("::ffff:")
        .filter(|rest| rest.contains('.'));
    mapped.unwrap_or(host)
}
