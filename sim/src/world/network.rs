//! The network seam: listening, connecting and streams over the world's own message bus.
//!
//! Addresses are `host:port`; the host is a node's name, or one of the usual names of the node
//! itself (`localhost`, `127.0.0.1`, `0.0.0.0`, `[::]`). A server sees its client under that name
//! too, unless the client has a [source address](World::env_at).

use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::task::{Poll, Waker};

use bytes::Bytes;
use hedgerow_env::{
    BoxFuture, Env, Listener, Network, NetworkError, PeerProbe, PeerState, Stream, StreamKind,
    StreamReader, StreamWriter,
};
use serde::{Deserialize, Serialize};

use super::connection::{Connection, EndIndex};
use super::coverage::FaultKind;
use super::link::{Link, LinkState};
use super::node::{Incarnation, NodeEnv};
use super::seeds::Rng;
use super::timers::TrueSleep;
use super::topology::{NodeIndex, NodeSpec, SiteLatency};
use super::trace::EventKind;
use super::{World, meter};

/// Where nodes serve NBD. Only these connections have TCP keepalive: iSCSI has pings of its own,
/// which keepalive would hide from the tests.
pub const NBD_PORT: u16 = 10809;

/// Connections that wait to be accepted, at most; more are tried again by their openers.
const BACKLOG: usize = 128;

/// The first wait before an opening that found no answer is tried again; it doubles.
const OPEN_RETRY_NS: u64 = 1_000_000_000;

/// An opening without an answer fails after this time, as Linux has it by default.
const OPEN_LIMIT_NS: u64 = 127_000_000_000;

/// Ports that the world chooses itself start here.
const FIRST_CHOSEN_PORT: u16 = 32_768;

/// After so many new connections the records of ended ones are dropped.
const SWEEP_CONNECTIONS: usize = 256;

/// Figures of the whole network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkSpec {
    /// Bytes on the way in one direction of a stream, at most (one write always passes).
    pub window_bytes: usize,
    /// A sender whose bytes do not pass for so long takes its connection for broken.
    pub give_up_ns: u64,
    /// Reads that return less than they could.
    pub short_read_ppm: u32,
}

impl Default for NetworkSpec {
    fn default() -> Self {
        Self {
            window_bytes: 1 << 20,
            give_up_ns: 15_000_000_000,
            short_read_ppm: 20_000,
        }
    }
}

/// The state of the network.
pub(super) struct NetworkState {
    spec: NetworkSpec,
    segment_bytes: OnceLock<u32>,
    /// Pairs of data centres that have a latency of their own.
    site_latencies: OnceLock<Vec<SiteLatency>>,
    /// `links[from][to]`.
    links: Mutex<Vec<Vec<Link>>>,
    listeners: Mutex<BTreeMap<(NodeIndex, u16), Arc<Listening>>>,
    connections: Mutex<Connections>,
}

#[derive(Default)]
struct Connections {
    /// In the order in which they were made.
    made: Vec<Weak<Connection>>,
    swept: usize,
}

/// One listening address.
struct Listening {
    kind: StreamKind,
    incarnation: Arc<Incarnation>,
    port: u16,
    waiting: Mutex<Waiting>,
}

#[derive(Default)]
struct Waiting {
    streams: VecDeque<Stream>,
    waker: Option<Waker>,
}

impl Listening {
    fn lock(&self) -> std::sync::MutexGuard<'_, Waiting> {
        self.waiting
            .lock()
            .expect("no panic while a listener is held")
    }
}

impl NetworkState {
    pub(super) fn new(spec: NetworkSpec) -> Self {
        Self {
            spec,
            segment_bytes: OnceLock::new(),
            site_latencies: OnceLock::new(),
            links: Mutex::default(),
            listeners: Mutex::default(),
            connections: Mutex::default(),
        }
    }

    /// Makes the links of the nodes that are new.
    pub(super) fn grow(&self, specs: &[&NodeSpec], config: &super::WorldConfig, rng: Rng) {
        let mut links = self.links.lock().expect("no panic while links are held");
        links.resize_with(specs.len(), Vec::new);
        for (from, row) in links.iter_mut().enumerate() {
            for to in row.len()..specs.len() {
                let ids = [from, to].map(|id| u64::try_from(id).expect("an index fits 64 bits"));
                let (one, other) = (specs[from], specs[to]);
                let mut sites = self.site_latencies.get().into_iter().flatten();
                let own = sites.find(|it| it.connects(&one.dc, &other.dc));
                let between = own.map_or(config.latency.between(one, other), |it| it.latency);
                row.push(Link::new(between, rng.of(ids[0]).of(ids[1])));
            }
        }
    }

    fn listeners(&self) -> std::sync::MutexGuard<'_, BTreeMap<(NodeIndex, u16), Arc<Listening>>> {
        self.listeners
            .lock()
            .expect("no panic while listeners are held")
    }

    fn enter(&self, connection: &Arc<Connection>) {
        let mut connections = self.connections.lock().expect("no panic while entering");
        connections.made.push(Arc::downgrade(connection));
        if connections.made.len() >= connections.swept * 2 + SWEEP_CONNECTIONS {
            connections
                .made
                .retain(|weak| weak.upgrade().is_some_and(|alive| !alive.is_over()));
            connections.swept = connections.made.len();
        }
    }

    fn connections(&self) -> Vec<Arc<Connection>> {
        let connections = self.connections.lock().expect("no panic while entering");
        connections.made.iter().filter_map(Weak::upgrade).collect()
    }
}

impl World {
    /// Gives RPC streams a full packet's payload, once. Nodes probe their paths only if they have one.
    pub(crate) fn set_segment_bytes(&self, bytes: u32) {
        self.0.network.segment_bytes.get_or_init(|| bytes);
    }

    /// Gives pairs of data centres a latency of their own. Call it once, before any node is added.
    pub(crate) fn set_site_latencies(&self, latencies: &[SiteLatency]) {
        (self.0.network.site_latencies).get_or_init(|| latencies.to_vec());
    }

    /// The node's [`Env`], with connections that servers see coming from `source`. They share the
    /// node's links. An IPv6 source reaches a server at a second local address.
    pub(crate) fn env_at(&self, node: NodeIndex, source: IpAddr) -> Option<Env> {
        let state = self.node(node);
        let env = NodeEnv {
            world: self.clone(),
            incarnation: state.incarnation()?,
            node: state,
        };
        let network = Arc::new(BoundNetwork { env, source });
        Some(self.env(node)?.with_network(network))
    }

    pub(super) fn with_link<T>(
        &self,
        from: NodeIndex,
        to: NodeIndex,
        change: impl FnOnce(&mut Link) -> T,
    ) -> T {
        let mut links = self
            .0
            .network
            .links
            .lock()
            .expect("no panic while links are held");
        change(&mut links[from.position()][to.position()])
    }

    /// Every open connection between two nodes, with the end that stands at `one`.
    fn between(&self, one: NodeIndex, other: NodeIndex) -> Vec<(Arc<Connection>, EndIndex)> {
        let mut found = Vec::new();
        for connection in self.0.network.connections() {
            let nodes = [
                connection.incarnations[0].node,
                connection.incarnations[1].node,
            ];
            for end in 0..2 {
                if nodes[end] == one && nodes[1 - end] == other {
                    found.push((Arc::clone(&connection), end));
                }
            }
        }
        found
    }

    /// What waited before a link that has opened passes.
    pub(super) fn release_link(&self, from: NodeIndex, to: NodeIndex) {
        for (connection, end) in self.between(to, from) {
            connection.release(self, end);
        }
    }

    /// Resets every connection between two nodes, at both ends at once.
    pub fn break_connections(&self, one: NodeIndex, other: NodeIndex) {
        for (connection, end) in self.between(one, other) {
            self.struck(FaultKind::Reset, one);
            self.struck(FaultKind::Reset, other);
            self.with_link(one, other, |link| link.tally.broken += 1);
            connection.break_end(self, end, "connection reset by peer");
            connection.break_end(self, 1 - end, "connection reset by peer");
        }
    }

    /// Breaks the end at `one` of its connections with `other`, which is not told.
    pub fn half_open(&self, one: NodeIndex, other: NodeIndex) {
        for (connection, end) in self.between(one, other) {
            self.struck(FaultKind::HalfOpen, one);
            self.struck(FaultKind::HalfOpen, other);
            connection.break_end(self, end, "connection timed out");
        }
    }

    /// A process is gone: its listeners close, its connections are abandoned, in fixed order.
    pub(super) fn drop_connections_of(&self, incarnation: &Arc<Incarnation>, reset: bool) {
        let closed: Vec<Arc<Listening>> = {
            let mut listeners = self.0.network.listeners();
            let ports: Vec<u16> = listeners
                .range((incarnation.node, 0)..=(incarnation.node, u16::MAX))
                .filter(|(_, listening)| Arc::ptr_eq(&listening.incarnation, incarnation))
                .map(|((_, port), _)| *port)
                .collect();
            ports
                .iter()
                .filter_map(|port| listeners.remove(&(incarnation.node, *port)))
                .collect()
        };
        drop(closed);
        for connection in self.0.network.connections() {
            for end in 0..2 {
                if Arc::ptr_eq(&connection.incarnations[end], incarnation) {
                    connection.abandon(self, end, reset);
                }
            }
        }
    }
}

/// Splits `host:port`.
fn parse(address: &str) -> Result<(&str, u16), NetworkError> {
    let bad = |reason: &str| NetworkError::BadAddress {
        address: address.to_owned(),
        reason: reason.to_owned(),
    };
    let (host, port) = address
        .rsplit_once(':')
        .ok_or_else(|| bad("expected host:port"))?;
    let port = port
        .parse()
        .map_err(|_| bad("the port is not a number below 65536"))?;
    if host.is_empty() {
        Err(bad("the host is empty"))
    } else {
        Ok((host, port))
    }
}

impl NodeEnv {
    fn resolve(&self, host: &str, address: &str) -> Result<NodeIndex, NetworkError> {
        if matches!(
            host,
            "localhost" | "127.0.0.1" | "0.0.0.0" | "[::]" | "[::1]"
        ) {
            return Ok(self.node.index);
        }
        self.world
            .find(host)
            .ok_or_else(|| NetworkError::BadAddress {
                address: address.to_owned(),
                reason: "no such host".to_owned(),
            })
    }

    fn listen_now(
        &self,
        address: &str,
        kind: StreamKind,
    ) -> Result<Box<dyn Listener>, NetworkError> {
        let (host, port) = parse(address)?;
        if self.resolve(host, address)? != self.node.index {
            return Err(NetworkError::BadAddress {
                address: address.to_owned(),
                reason: "not an address of this node".to_owned(),
            });
        }
        let mut listeners = self.world.0.network.listeners();
        let free = |port: &u16| !listeners.contains_key(&(self.node.index, *port));
        let port = match port {
            0 => (FIRST_CHOSEN_PORT..=u16::MAX).find(free),
            port => Some(port).filter(free),
        };
        let port = port.ok_or_else(|| NetworkError::AddressInUse {
            address: address.to_owned(),
        })?;
        let incarnation = Arc::clone(&self.incarnation);
        let listening = Arc::new(Listening {
            kind,
            incarnation,
            port,
            waiting: Mutex::default(),
        });
        listeners.insert((self.node.index, port), Arc::clone(&listening));
        Ok(Box::new(SimListener {
            env: self.clone(),
            listening,
        }))
    }

    async fn connect_now(
        self,
        source: Option<IpAddr>,
        address: String,
        kind: StreamKind,
    ) -> Result<Stream, NetworkError> {
        let (host, port) = parse(&address)?;
        let target = self.resolve(host, &address)?;
        let own = self.node.index;
        let number = self.incarnation.connects.fetch_add(1, Ordering::Relaxed);
        let deadline_ns = self.world.now_ns() + OPEN_LIMIT_NS;
        let mut retry_ns = OPEN_RETRY_NS;
        let mut opened: Option<Stream> = None;
        loop {
            let reached = self.travel(own, target).await && self.world.node(target).is_powered();
            let mut refused = false;
            if reached && opened.is_none() {
                match self.knock(source, (target, port), kind, number) {
                    Knock::Opened(stream) => opened = Some(stream),
                    Knock::Refused => refused = true,
                    Knock::Full => {}
                }
            }
            let answered = reached && (refused || opened.is_some());
            if answered && self.travel(target, own).await {
                return match opened.take() {
                    Some(stream) => Ok(stream),
                    None => Err(NetworkError::Refused { address }),
                };
            }
            if self.world.now_ns() + retry_ns > deadline_ns {
                let reason = format!("{address}: no answer");
                return Err(NetworkError::Closed { reason });
            }
            let until_ns = self.world.now_ns() + retry_ns;
            TrueSleep::until(&self.world, Some(&self.incarnation), until_ns).await;
            retry_ns *= 2;
        }
    }

    /// One passage of a link by an opening or its answer; false when it is lost.
    async fn travel(&self, from: NodeIndex, to: NodeIndex) -> bool {
        let now_ns = self.world.now_ns();
        let at_ns = self.world.with_link(from, to, |link| link.control(now_ns));
        TrueSleep::until(&self.world, Some(&self.incarnation), at_ns).await;
        let open = self.world.link(from, to).state == LinkState::Open;
        if !open {
            self.world.blocked(from, to);
        }
        open
    }

    /// An opening reaches its target.
    fn knock(
        &self,
        source: Option<IpAddr>,
        (target, port): (NodeIndex, u16),
        kind: StreamKind,
        number: u64,
    ) -> Knock {
        let world = &self.world;
        let listening = world.0.network.listeners().get(&(target, port)).cloned();
        let Some(listening) = listening.filter(|listening| listening.kind == kind) else {
            return Knock::Refused;
        };
        if listening.incarnation.is_over() || self.incarnation.is_over() {
            return Knock::Refused;
        }
        if listening.lock().streams.len() >= BACKLOG {
            return Knock::Full;
        }
        let rng = world
            .rng("connection")
            .of(u64::from(self.node.index.0))
            .of(u64::from(self.incarnation.number))
            .of(number);
        let incarnations = [
            Arc::clone(&self.incarnation),
            Arc::clone(&listening.incarnation),
        ];
        let spec = world.0.network.spec;
        let connection = Connection::new(kind, incarnations, rng, spec, port == NBD_PORT);
        world.0.network.enter(&connection);
        let ports = u64::from(u16::MAX - FIRST_CHOSEN_PORT);
        let client_port = FIRST_CHOSEN_PORT + u16::try_from(number % ports).expect("below a u16");
        let client = match source {
            Some(source) => SocketAddr::new(source, client_port).to_string(),
            None => format!("{}:{client_port}", self.node.spec.name),
        };
        let family = ["", ".ipv6"][usize::from(source.is_some_and(|source| source.is_ipv6()))];
        let server = format!("{}{family}:{port}", world.node(target).spec.name);
        let from = u64::from(self.node.index.0);
        world.record(
            EventKind::Connect,
            Some(target),
            from,
            u64::from(port),
            number,
        );
        let accepted = stream(world, &connection, 1, server.clone(), client.clone());
        let mut waiting = listening.lock();
        waiting.streams.push_back(accepted);
        if let Some(waker) = waiting.waker.take() {
            waker.wake();
        }
        drop(waiting);
        Knock::Opened(stream(world, &connection, 0, client, server))
    }
}

/// What an opening finds.
enum Knock {
    Opened(Stream),
    Refused,
    Full,
}

fn stream(
    world: &World,
    connection: &Arc<Connection>,
    end: EndIndex,
    local_address: String,
    peer_address: String,
) -> Stream {
    let half = |reader| Half {
        world: world.clone(),
        connection: Arc::clone(connection),
        end,
        reader,
    };
    Stream {
        reader: Box::new(SimReader(half(true))),
        writer: Box::new(SimWriter(half(false))),
        local_address,
        peer_address,
    }
}

impl Network for NodeEnv {
    fn listen(
        &self,
        address: &str,
        kind: StreamKind,
    ) -> BoxFuture<'static, Result<Box<dyn Listener>, NetworkError>> {
        let result = self.listen_now(address, kind);
        Box::pin(std::future::ready(result))
    }

    fn connect(
        &self,
        address: &str,
        kind: StreamKind,
    ) -> BoxFuture<'static, Result<Stream, NetworkError>> {
        Box::pin(self.clone().connect_now(None, address.to_owned(), kind))
    }
}

/// A node's network, whose connections have a source address.
struct BoundNetwork {
    env: NodeEnv,
    source: IpAddr,
}

impl Network for BoundNetwork {
    fn listen(
        &self,
        address: &str,
        kind: StreamKind,
    ) -> BoxFuture<'static, Result<Box<dyn Listener>, NetworkError>> {
        self.env.listen(address, kind)
    }

    fn connect(
        &self,
        address: &str,
        kind: StreamKind,
    ) -> BoxFuture<'static, Result<Stream, NetworkError>> {
        let (env, source) = (self.env.clone(), Some(self.source));
        Box::pin(env.connect_now(source, address.to_owned(), kind))
    }
}

struct SimListener {
    env: NodeEnv,
    listening: Arc<Listening>,
}

impl Listener for SimListener {
    fn accept(&mut self) -> BoxFuture<'_, Result<Stream, NetworkError>> {
        Box::pin(std::future::poll_fn(|context| {
            let mut waiting = self.listening.lock();
            if let Some(stream) = waiting.streams.pop_front() {
                return Poll::Ready(Ok(stream));
            }
            waiting.waker = Some(context.waker().clone());
            Poll::Pending
        }))
    }

    fn local_address(&self) -> String {
        format!("{}:{}", self.env.node.spec.name, self.listening.port)
    }
}

impl Drop for SimListener {
    fn drop(&mut self) {
        let key = (self.env.node.index, self.listening.port);
        {
            let mut listeners = self.env.world.0.network.listeners();
            // A later incarnation may listen at the same port by now.
            if listeners
                .get(&key)
                .is_some_and(|present| Arc::ptr_eq(present, &self.listening))
            {
                listeners.remove(&key);
            }
        }
        let waiting = std::mem::take(&mut self.listening.lock().streams);
        drop(waiting);
    }
}

/// Half of one end of a connection.
struct Half {
    world: World,
    connection: Arc<Connection>,
    end: EndIndex,
    reader: bool,
}

impl Drop for Half {
    fn drop(&mut self) {
        self.connection
            .drop_half(&self.world, self.end, self.reader);
    }
}

struct SimReader(Half);

impl StreamReader for SimReader {
    fn read(&mut self, maximum: usize) -> BoxFuture<'_, Result<Bytes, NetworkError>> {
        let half = &self.0;
        Box::pin(std::future::poll_fn(move |context| {
            meter::in_kernel(|| half.connection.poll_read(half.end, maximum, context))
        }))
    }
}

struct SimProbe {
    world: World,
    connection: Arc<Connection>,
    end: EndIndex,
}

impl PeerProbe for SimProbe {
    fn state(&self) -> PeerState {
        self.connection.peer_state(&self.world, self.end)
    }

    fn has_closed(&self) -> bool {
        self.connection.has_peer_closed(self.end)
    }
}

struct SimWriter(Half);

impl StreamWriter for SimWriter {
    fn peer_probe(&mut self) -> Option<Arc<dyn PeerProbe>> {
        Some(Arc::new(SimProbe {
            world: self.0.world.clone(),
            connection: Arc::clone(&self.0.connection),
            end: self.0.end,
        }))
    }

    fn segment_bytes(&self) -> Option<u32> {
        self.0.world.0.network.segment_bytes.get().copied()
    }

    fn write(&mut self, parts: Vec<Bytes>) -> BoxFuture<'_, Result<(), NetworkError>> {
        let half = &self.0;
        Box::pin(async move {
            let size = parts.iter().map(Bytes::len).sum();
            std::future::poll_fn(|context| half.connection.poll_window(half.end, size, context))
                .await?;
            if size == 0 {
                return Ok(());
            }
            meter::in_kernel(|| {
                meter::count_message(half.connection.node(half.end), &parts);
                half.connection.send(&half.world, half.end, parts);
            });
            Ok(())
        })
    }

    fn shutdown(&mut self) -> BoxFuture<'_, Result<(), NetworkError>> {
        let half = &self.0;
        Box::pin(async move {
            half.connection.shut(&half.world, half.end);
            Ok(())
        })
    }
}
