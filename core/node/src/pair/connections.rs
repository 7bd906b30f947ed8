//! [`Connections`]: the network as the gateways of a paired node see it.
//!
//! Invariants: a standby hangs up on every client; a connection carries nothing while the lease has
//! lapsed, and fails for good when the tenure in which it was accepted ends.

use std::collections::BTreeMap;
use std::io::IoSlice;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll};

use bytes::{BufMut, Bytes};
use hedgerow_env::{
    Authentication, BoxFuture, Env, Listener, Network, NetworkError, PeerProbe, Stream, StreamKind,
    StreamReader, StreamWriter,
};
use hedgerow_protocol::{PAIR_CONNECTIONS_MAX, PairConnections};
use hedgerow_proxy::{Gate, NotActive, Ticket};

/// The local and the remote end of a connection, if they are IP addresses.
type Ends = Option<(SocketAddr, SocketAddr)>;

/// Clones share the connections.
#[derive(Clone)]
pub(super) struct Connections {
    plain: Env,
    gate: Gate,
    /// Those that a gateway still reads from, oldest first.
    open: Arc<Mutex<BTreeMap<u64, Ends>>>,
    accepted: Arc<AtomicU64>,
}

fn ended(error: NotActive) -> NetworkError {
    let reason = error.to_string();
    NetworkError::Closed { reason }
}

/// A listener on all IPv6 addresses shows its IPv4 clients as mapped addresses.
fn canonical(address: &str) -> Option<SocketAddr> {
    let address: SocketAddr = address.parse().ok()?;
    Some(SocketAddr::new(address.ip().to_canonical(), address.port()))
}

impl Connections {
    pub(super) fn new(plain: Env, gate: Gate) -> Self {
        Self {
            plain,
            gate,
            open: Arc::default(),
            accepted: Arc::default(),
        }
    }

    fn open(&self) -> MutexGuard<'_, BTreeMap<u64, Ends>> {
        self.open.lock().expect("no panic under this lock")
    }

    pub(super) fn is_empty(&self) -> bool {
        self.open().is_empty()
    }

    /// The oldest, as many as the root keeps.
    pub(super) fn list(&self) -> PairConnections {
        let open = self.open();
        let oldest = open.values().flatten().take(PAIR_CONNECTIONS_MAX);
        PairConnections(oldest.copied().collect())
    }

    fn admit(&self, stream: Stream) -> Result<Stream, NotActive> {
        let (reading, writing) = (self.gate.ticket()?, self.gate.ticket()?);
        let number = self.accepted.fetch_add(1, Ordering::Relaxed);
        let ends = canonical(&stream.local_address).zip(canonical(&stream.peer_address));
        self.open().insert(number, ends);
        Ok(Stream {
            reader: Box::new(Reader {
                inner: stream.reader,
                ticket: reading,
                all: self.clone(),
                number,
            }),
            writer: Box::new(Writer {
                inner: stream.writer,
                ticket: writing,
            }),
            local_address: stream.local_address,
            peer_address: stream.peer_address,
        })
    }
}

impl Network for Connections {
    fn listen(
        &self,
        address: &str,
        kind: StreamKind,
    ) -> BoxFuture<'static, Result<Box<dyn Listener>, NetworkError>> {
        let (listening, all) = (self.plain.network().listen(address, kind), self.clone());
        Box::pin(async move {
            let inner = listening.await?;
            Ok(Box::new(GatedListener { inner, all }) as Box<dyn Listener>)
        })
    }

    fn look_up(&self, address: &str) -> BoxFuture<'static, Result<(), NetworkError>> {
        self.plain.network().look_up(address)
    }

    fn connect(
        &self,
        address: &str,
        kind: StreamKind,
    ) -> BoxFuture<'static, Result<Stream, NetworkError>> {
        self.plain.network().connect(address, kind)
    }
}

struct GatedListener {
    inner: Box<dyn Listener>,
    all: Connections,
}

impl Listener for GatedListener {
    fn accept(&mut self) -> BoxFuture<'_, Result<Stream, NetworkError>> {
        Box::pin(async move {
            loop {
                let stream = self.inner.accept().await?;
                if let Ok(stream) = self.all.admit(stream) {
                    return Ok(stream);
                }
            }
        })
    }

    fn local_address(&self) -> String {
        self.inner.local_address()
    }
}

/// The result of a poll that the ticket does not let through.
fn barred(ticket: &Ticket, context: &Context<'_>) -> Option<Poll<Result<usize, NetworkError>>> {
    match ticket.poll_pass(context) {
        Poll::Ready(Ok(())) => None,
        Poll::Ready(Err(error)) => Some(Poll::Ready(Err(ended(error)))),
        Poll::Pending => Some(Poll::Pending),
    }
}

struct Reader {
    inner: Box<dyn StreamReader>,
    ticket: Ticket,
    all: Connections,
    number: u64,
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.all.open().remove(&self.number);
    }
}

impl StreamReader for Reader {
    fn read(&mut self, maximum: usize) -> BoxFuture<'_, Result<Bytes, NetworkError>> {
        let reading = self.ticket.guard(self.inner.read(maximum));
        Box::pin(async move { reading.await.map_err(ended)? })
    }

    fn poll_read_into(
        &mut self,
        context: &mut Context<'_>,
        buffer: &mut dyn BufMut,
    ) -> Option<Poll<Result<usize, NetworkError>>> {
        barred(&self.ticket, context).or_else(|| self.inner.poll_read_into(context, buffer))
    }

    fn authentication(&self) -> Authentication {
        self.inner.authentication()
    }
}

struct Writer {
    inner: Box<dyn StreamWriter>,
    ticket: Ticket,
}

impl StreamWriter for Writer {
    fn write(&mut self, parts: Vec<Bytes>) -> BoxFuture<'_, Result<(), NetworkError>> {
        let (ticket, inner) = (&self.ticket, &mut self.inner);
        // A network may send as soon as it is called, so the call is guarded too.
        let writing = ticket.guard(async move { inner.write(parts).await });
        Box::pin(async move { writing.await.map_err(ended)? })
    }

    fn poll_write_from(
        &mut self,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Option<Poll<Result<usize, NetworkError>>> {
        barred(&self.ticket, context).or_else(|| self.inner.poll_write_from(context, slices))
    }

    fn shutdown(&mut self) -> BoxFuture<'_, Result<(), NetworkError>> {
        self.inner.shutdown()
    }

    fn peer_probe(&mut self) -> Option<Arc<dyn PeerProbe>> {
        self.inner.peer_probe()
    }
}
