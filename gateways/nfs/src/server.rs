//! [`NfsServer`]: listens, and admits connections.
//!
//! Does not: decide anything about a protocol.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::{Either, select};
use hedgerow_env::{
    Account, BoxFuture, Env, Gate, GateFull, GateLimits, Instant, Listener, NetworkError, Slot,
    Stream, StreamKind, TaskHandle, VirtualDiskId, event,
};
use hedgerow_namespace::files::{Share, ShareService};
use tokio::sync::Semaphore;

use crate::connection::{Connection, Ending};
use crate::dispatch::Dispatcher;
use crate::portmap::Registration;
use crate::rpc::Peer;
use crate::starttls;
use crate::watchdog::Overdue;

/// The most connections at a time.
pub const CONNECTIONS_MAX: u32 = 1024;
/// Of those, from one address. QEMU opens one for each image.
pub const SOURCE_CONNECTIONS_MAX: usize = 256;

/// The pause after a failed accept (no descriptors).
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Refused and dropped connections are logged once in this period.
const WARNING_PERIOD: Duration = Duration::from_secs(10);
/// How long [`NfsServer::stop`] waits for running calls.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// The section `[nfs]`.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct NfsConfig {
    /// The address (`host:port`) of NFS, MOUNT and the portmapper.
    pub listen: String,
    /// How NFSv3 clients that are not told the port find it.
    pub portmapper: Portmapper,
}

impl NfsConfig {
    /// Listens at `listen` alone.
    #[must_use]
    pub fn new(listen: impl Into<String>) -> Self {
        Self {
            listen: listen.into(),
            portmapper: Portmapper::Off,
        }
    }
}

/// What answers at the portmapper's port, 111.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Portmapper {
    /// Nothing of ours. NFSv3 clients need the options `port` and `mountport`.
    Off,
    /// The server also listens at this address.
    Listen(String),
    /// The server registers with the rpcbind at this address, which has to be on loopback.
    Register(String),
}

/// The server could not start.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ServerError {
    /// Choose another address, or stop what uses it.
    #[error("the NFS server cannot listen: {0}")]
    Listen(NetworkError),
    /// As above, or use [`Portmapper::Register`].
    #[error("the NFS portmapper cannot listen: {0}; if rpcbind is running, register with it")]
    Portmapper(NetworkError),
}

/// A running NFS server. Dropping it leaves it running; use [`NfsServer::stop`].
pub struct NfsServer {
    service: Arc<Service>,
    address: String,
    portmapper_address: Option<String>,
    registration: Option<Registration>,
    tasks: Vec<TaskHandle>,
}

/// What the connections of a server share.
struct Service {
    env: Env,
    dispatcher: Arc<Dispatcher>,
    gate: Gate,
    next_connection: AtomicU64,
    quiet_until: Mutex<Instant>,
    /// Has no permits, and is closed when the server stops.
    stopping: Semaphore,
}

impl NfsServer {
    /// Serves each of `shares` as `/NAME`.
    ///
    /// # Errors
    /// An address cannot be listened at.
    pub async fn start(
        env: &Env,
        config: &NfsConfig,
        shares: Arc<dyn ShareService>,
    ) -> Result<Self, ServerError> {
        Self::start_boxed(env, config, shares).await
    }

    #[inline(never)]
    fn start_boxed<'a>(
        env: &'a Env,
        config: &'a NfsConfig,
        shares: Arc<dyn ShareService>,
    ) -> BoxFuture<'a, Result<Self, ServerError>> {
        Box::pin(async move {
            let listen = |address: &str| env.network().listen(address, StreamKind::Client);
            let listener = listen(&config.listen).await.map_err(ServerError::Listen)?;
            let second = match &config.portmapper {
                Portmapper::Listen(at) => Some(listen(at).await.map_err(ServerError::Portmapper)?),
                Portmapper::Off | Portmapper::Register(_) => None,
            };
            let address = listener.local_address();
            let portmapper_address = second.as_ref().map(|second| second.local_address());
            event!(env, Info, "nfs", "listening at {address}");
            let port = port_of(&address);
            let portmapper_port = portmapper_address.as_deref().map_or(port, port_of);
            let service = Arc::new(Service {
                env: env.clone(),
                dispatcher: Dispatcher::new(env, shares, port, portmapper_port),
                gate: env.client_memory().gate(GateLimits {
                    connections: CONNECTIONS_MAX as usize,
                    from_one_address: SOURCE_CONNECTIONS_MAX,
                }),
                next_connection: AtomicU64::new(1),
                quiet_until: Mutex::new(env.now()),
                stopping: Semaphore::new(0),
            });
            let accept = |listener| env.spawn("nfs-accept", Arc::clone(&service).accept(listener));
            let mut tasks: Vec<_> = [listener].into_iter().chain(second).map(accept).collect();
            let registration = match &config.portmapper {
                Portmapper::Register(rpcbind) => Some(Registration::new(env, rpcbind, &address)),
                Portmapper::Off | Portmapper::Listen(_) => None,
            };
            if let Some(registration) = registration.clone() {
                tasks.push(env.spawn("nfs-register", registration.maintain()));
            }
            Ok(Self {
                service,
                address,
                portmapper_address,
                registration,
                tasks,
            })
        })
    }

    /// The address that the server really listens at.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The address that [`Portmapper::Listen`] really listens at.
    #[must_use]
    pub fn portmapper_address(&self) -> Option<&str> {
        self.portmapper_address.as_deref()
    }

    /// Each share with the address of each client that is connected, has used it in the last 30 s
    /// and has not unmounted it since, or that has a file of it open or locked. A client is left
    /// out once the exports of its share refuse it, if that share is among the `exported`.
    #[must_use]
    pub fn clients(&self, exported: &[Arc<Share>]) -> Vec<(VirtualDiskId, String)> {
        let peers = &self.service.dispatcher.peers;
        let mut users = peers.users(self.service.env.now());
        users.extend(self.service.dispatcher.v4.users());
        let shares = BTreeMap::from_iter(exported.iter().map(|share| (share.id, share)));
        users.retain(|(id, address)| {
            (shares.get(id)).is_none_or(|share| !peers.is_refused(share, *address))
        });
        let named = |(share, address): (VirtualDiskId, IpAddr)| (share, address.to_string());
        users.into_iter().map(named).collect()
    }

    /// Stops accepting and closes all connections; returns when their calls have ended, or after a
    /// second.
    pub async fn stop(&self) {
        self.stop_boxed().await
    }

    #[inline(never)]
    fn stop_boxed(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let Service { env, gate, .. } = &*self.service;
            self.tasks.iter().for_each(TaskHandle::abort);
            self.service.stopping.close();
            if let Some(registration) = &self.registration {
                registration.withdraw().await;
            }
            let ended = env.timeout(STOP_TIMEOUT, gate.emptied());
            if ended.await.is_err() {
                event!(env, Warn, "nfs", "some calls did not end in time");
            }
        })
    }
}

impl Service {
    async fn accept(self: Arc<Self>, mut listener: Box<dyn Listener>) {
        loop {
            match listener.accept().await {
                Ok(stream) => {
                    let peer = stream.peer_address.clone();
                    if let Err(reason) = self.admit(stream) {
                        self.dispatcher.metrics.closed("refused");
                        self.warn(format_args!("{peer}: refused: {reason}"));
                    }
                }
                Err(error) => {
                    self.warn(format_args!("accept failed: {error}"));
                    self.env.sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    fn admit(self: &Arc<Self>, mut stream: Stream) -> Result<(), GateFull> {
        let address = stream.peer_ip();
        let slot = self.gate.admit(address)?;
        // Memory is shared fairly among hosts, however many connections each has.
        let account = (self.env.client_memory().connect()).in_group(&format!("nfs:{address}"));
        let peer = Peer {
            port: port_of(&stream.peer_address),
            connection: self.next_connection.fetch_add(1, Relaxed),
            local_address: stream.local_address.clone(),
            probe: stream.writer.peer_probe(),
            holdings: Some((slot.clone(), account.clone())),
            ..Peer::new(address, self.dispatcher.shares.gateway_id())
        };
        self.dispatcher.peers.add(&peer);
        let this = Arc::clone(self);
        self.dispatcher.metrics.connected();
        self.env.spawn("nfs-connection", async move {
            this.serve(peer, (&slot, account), stream).await;
        });
        Ok(())
    }

    async fn serve(&self, mut client: Peer, (slot, account): (&Slot, Account), stream: Stream) {
        let peer = stream.peer_address.clone();
        let mut stopping = pin!(async {
            let stopped = slot.unless_displaced(self.stopping.acquire()).await;
            if stopped.is_none() {
                self.dispatcher.metrics.closed("displaced");
            }
        });
        let opening = Box::pin(starttls::open(&self.env, stream));
        let opened = match select(opening, stopping.as_mut()).await {
            Either::Left((Ok(opened), _)) => opened,
            Either::Left((Err(error), _)) => {
                self.dispatcher.metrics.closed("tls");
                self.warn(format_args!("{peer}: TLS handshake: {error}"));
                return self.dispatcher.disconnected(&client);
            }
            Either::Right(_) => return self.dispatcher.disconnected(&client),
        };
        client.security = opened.security;
        self.dispatcher.peers.opened(&client);
        let refused_for_port = Arc::clone(&client.refused_for_port);
        let dispatcher = Arc::clone(&self.dispatcher);
        let connection = Connection::new(self.env.clone(), dispatcher, client, account);
        let running = Arc::new(connection).run((opened.stream, opened.received), stopping);
        let ending = self.env.repolling(Box::pin(running)).await;
        if let Some(share) = refused_for_port.get() {
            self.warn(format_args!(
                "{peer}: the share {share} refused a source port above 1023: connect as root, or \
                 give the export the option `insecure`"
            ));
        }
        if let Some(reason) = ending.reason() {
            self.dispatcher.metrics.closed(reason);
            if !matches!(ending, Ending::Overdue(Overdue::Idle)) {
                self.warn(format_args!("{peer}: connection closed: {ending}"));
            }
        }
    }

    fn warn(&self, message: std::fmt::Arguments<'_>) {
        let now = self.env.now();
        let mut quiet_until = self.quiet_until.lock().expect("no panic under this lock");
        if now >= *quiet_until {
            *quiet_until = now + WARNING_PERIOD;
            event!(self.env, Warn, "nfs", "{message}");
        }
    }
}

/// The IP address in `host:port`; IPv4 even if a dual-stack socket reported it.
pub(crate) fn ip_of(address: &str) -> Option<IpAddr> {
    let address: SocketAddr = address.parse().ok()?;
    Some(address.ip().to_canonical())
}

pub(crate) fn port_of(address: &str) -> u16 {
    let port = address
        .rsplit(':')
        .next()
        .and_then(|port| port.parse().ok());
    port.expect("a listener's address ends with its port")
}
