//! The production [`Network`]: TCP on tokio. The only module of this crate that touches the
//! operating system.
//!
//! Invariants: small writes leave at once (`TCP_NODELAY`); all parts of a write go out in vectored
//! calls, uncopied; every future works on whatever thread polls it, because sockets are opened within
//! the runtime that the network was made with, and stay registered there.
//! Does not: retry, time out, or encrypt.

mod addresses;
mod netlink;
mod packets;
mod probe;
mod resolver;
mod virtual_address;

use std::collections::VecDeque;
use std::io;
use std::os::fd::AsRawFd;
use std::pin::{Pin, pin};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use hedgerow_env::{
    AddressAction, BoxFuture, Listener, Network, NetworkError, PeerProbe, Stream, StreamKind,
    StreamReader, StreamWriter, VirtualAddress,
};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;

use self::probe::TcpProbe;
use self::resolver::Resolver;

/// One in so many descriptors is not given to incoming connections, so that a flood of them cannot
/// keep a node from opening its files and calling its peers. Clients are refused before peers are.
const RESERVE_FROM_PEERS: u64 = 16;
const RESERVE_FROM_CLIENTS: u64 = 8;
/// A client whose host has died is noticed after a minute; not every client protocol has a ping.
const CLIENT_KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(30))
    .with_interval(Duration::from_secs(10))
    .with_retries(3);
/// One allocation of a reader; many small frames share it.
const READ_BUFFER_BYTES: usize = 64 << 10;
/// A read into less room than this is not worth its system call: a new buffer is taken.
const SMALLEST_READ_BYTES: usize = 8 << 10;
/// The most that is asked of the kernel at once; larger bodies take several reads.
const LARGEST_READ_BYTES: usize = 1 << 20;
/// Parts handed to the kernel in one call: a full batch of RPC frames. Its own limit is 1024.
const PARTS_AT_ONCE: usize = 192;

/// TCP on one tokio runtime.
#[derive(Debug, Clone)]
pub struct TcpNetwork {
    runtime: Handle,
    /// Made at first use, so that [`TcpNetwork::new`] can be `const`.
    resolver: OnceLock<Resolver>,
    descriptor_limit: Option<u64>,
}

impl TcpNetwork {
    /// Streams whose input and output `runtime` drives. It needs its timers enabled.
    #[must_use]
    pub const fn new(runtime: Handle) -> Self {
        Self {
            runtime,
            resolver: OnceLock::new(),
            descriptor_limit: None,
        }
    }

    /// Closes incoming connections that would take the last of the process's `limit` descriptors.
    #[must_use]
    pub fn with_descriptor_limit(mut self, limit: Option<u64>) -> Self {
        self.descriptor_limit = limit;
        self
    }

    fn resolver(&self) -> Resolver {
        self.resolver.get_or_init(Resolver::system).clone()
    }
}

impl Network for TcpNetwork {
    fn listen(
        &self,
        address: &str,
        kind: StreamKind,
    ) -> BoxFuture<'static, Result<Box<dyn Listener>, NetworkError>> {
        let (address, runtime) = (address.to_owned(), self.runtime.clone());
        let (resolver, descriptor_limit) = (self.resolver(), self.descriptor_limit);
        enter(&self.runtime, async move {
            let failed = |error: io::Error| refused(&address, &error);
            let listeners = addresses::listen(resolver.resolve(&address).await?).map_err(failed)?;
            let local_address = listeners[0].local_addr().map_err(failed)?.to_string();
            Ok(Box::new(TcpAcceptor {
                listeners,
                local_address,
                kind,
                descriptor_limit,
                runtime,
            }) as Box<dyn Listener>)
        })
    }

    fn virtual_address(
        &self,
        address: &VirtualAddress,
        action: AddressAction,
    ) -> BoxFuture<'static, Result<(), NetworkError>> {
        virtual_address::act(&self.runtime, address.clone(), action)
    }

    fn look_up(&self, address: &str) -> BoxFuture<'static, Result<(), NetworkError>> {
        let (address, resolver) = (address.to_owned(), self.resolver());
        enter(&self.runtime, async move {
            resolver.resolve(&address).await.map(drop)
        })
    }

    fn connect(
        &self,
        address: &str,
        _kind: StreamKind,
    ) -> BoxFuture<'static, Result<Stream, NetworkError>> {
        let (address, resolver) = (address.to_owned(), self.resolver());
        enter(&self.runtime, async move {
            let candidates = resolver.resolve(&address).await?;
            match addresses::race(candidates, TcpStream::connect).await {
                Ok(stream) => split(stream),
                Err(error) => Err(refused(&address, &error)),
            }
        })
    }
}

fn refused(address: &str, error: &io::Error) -> NetworkError {
    let address = address.to_owned();
    match error.kind() {
        io::ErrorKind::AddrInUse => NetworkError::AddressInUse { address },
        io::ErrorKind::ConnectionRefused => NetworkError::Refused { address },
        io::ErrorKind::AddrNotAvailable | io::ErrorKind::InvalidInput => NetworkError::BadAddress {
            address,
            reason: error.to_string(),
        },
        _ => NetworkError::Closed {
            reason: format!("{address}: {error}"),
        },
    }
}

fn closed(error: &io::Error) -> NetworkError {
    use io::ErrorKind::{HostUnreachable, NetworkUnreachable, TimedOut};
    match error.kind() {
        // Linux reports a time-out as the last ICMP error, if there was one.
        TimedOut | HostUnreachable | NetworkUnreachable => NetworkError::peer_silent(),
        _ => NetworkError::Closed {
            reason: error.to_string(),
        },
    }
}

fn split(stream: TcpStream) -> Result<Stream, NetworkError> {
    stream.set_nodelay(true).map_err(|error| closed(&error))?;
    let local_address = stream
        .local_addr()
        .map_err(|error| closed(&error))?
        .to_string();
    let peer_address = stream
        .peer_addr()
        .map_err(|error| closed(&error))?
        .to_string();
    let (reader, writer) = stream.into_split();
    Ok(Stream {
        reader: Box::new(TcpReader {
            half: reader,
            buffer: BytesMut::new(),
        }),
        writer: Box::new(TcpWriter {
            half: writer,
            probe: None,
        }),
        local_address,
        peer_address,
    })
}

struct TcpAcceptor {
    /// One for each address of the name; at least one.
    listeners: Vec<TcpListener>,
    local_address: String,
    kind: StreamKind,
    descriptor_limit: Option<u64>,
    runtime: Handle,
}

impl TcpAcceptor {
    fn poll_accept(&mut self, context: &mut Context<'_>) -> Poll<io::Result<TcpStream>> {
        for _ in 0..self.listeners.len() {
            // In turns, so that a busy address does not starve the others.
            self.listeners.rotate_left(1);
            if let Poll::Ready(accepted) = self.listeners[0].poll_accept(context) {
                return Poll::Ready(accepted.map(|(stream, _)| stream));
            }
        }
        Poll::Pending
    }

    /// The kernel hands out the lowest free descriptor, so a high number means that all below it
    /// are in use.
    fn check_reserve(&self, stream: &TcpStream) -> Result<(), NetworkError> {
        let number = u64::from(stream.as_raw_fd().unsigned_abs());
        let share = match self.kind {
            StreamKind::Rpc => RESERVE_FROM_PEERS,
            StreamKind::Client => RESERVE_FROM_CLIENTS,
        };
        match self.descriptor_limit {
            Some(limit) if number >= limit - limit / share => Err(NetworkError::Closed {
                reason: format!(
                    "nearly out of file descriptors ({number} of {limit} in use); raise the \
                         limit on open files (`ulimit -n`, systemd's LimitNOFILE)"
                ),
            }),
            _ => Ok(()),
        }
    }
}

impl Listener for TcpAcceptor {
    fn accept(&mut self) -> BoxFuture<'_, Result<Stream, NetworkError>> {
        let runtime = self.runtime.clone();
        enter(&runtime, async {
            let accepted = std::future::poll_fn(|context| self.poll_accept(context)).await;
            let stream = accepted.map_err(|error| closed(&error))?;
            self.check_reserve(&stream)?;
            if self.kind == StreamKind::Client {
                let set = SockRef::from(&stream).set_tcp_keepalive(&CLIENT_KEEPALIVE);
                set.map_err(|error| closed(&error))?;
            }
            split(stream)
        })
    }

    fn local_address(&self) -> String {
        self.local_address.clone()
    }
}

struct TcpReader {
    half: OwnedReadHalf,
    buffer: BytesMut,
}

impl StreamReader for TcpReader {
    fn read(&mut self, maximum: usize) -> BoxFuture<'_, Result<Bytes, NetworkError>> {
        let (half, buffer) = (&mut self.half, &mut self.buffer);
        Box::pin(async move {
            let wanted = maximum.min(LARGEST_READ_BYTES);
            let room = buffer.capacity() - buffer.len();
            if room < wanted.min(SMALLEST_READ_BYTES) {
                // Takes the old allocation again when nobody holds a slice of it any more. A large
                // body gets room for all of it at once and is then read into that, piece by piece.
                buffer.reserve(wanted.max(READ_BUFFER_BYTES));
            }
            let mut limited = (&mut *buffer).limit(wanted);
            // Cancel-safe: what was read stands in the buffer, and is taken in the same poll.
            half.read_buf(&mut limited)
                .await
                .map_err(|error| closed(&error))?;
            Ok(buffer.split().freeze())
        })
    }

    fn poll_read_into(
        &mut self,
        context: &mut Context<'_>,
        buffer: &mut dyn BufMut,
    ) -> Option<Poll<Result<usize, NetworkError>>> {
        // The future has no state of its own: the socket keeps the waker.
        let read = pin!(self.half.read_buf(buffer)).poll(context);
        Some(read.map_err(|error| closed(&error)))
    }
}

struct TcpWriter {
    half: OwnedWriteHalf,
    probe: Option<Arc<TcpProbe>>,
}

impl Drop for TcpWriter {
    fn drop(&mut self) {
        if let Some(probe) = &self.probe {
            probe.detach();
        }
    }
}

impl TcpWriter {
    fn poll_write_slices(
        &mut self,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<Result<usize, NetworkError>> {
        let written = Pin::new(&mut self.half).poll_write_vectored(context, slices);
        written.map_err(|error| closed(&error))
    }

    fn poll_write_all(
        &mut self,
        context: &mut Context<'_>,
        parts: &mut VecDeque<Bytes>,
    ) -> Poll<Result<(), NetworkError>> {
        while !parts.is_empty() {
            let mut slices = [io::IoSlice::new(&[]); PARTS_AT_ONCE];
            for (slice, part) in slices.iter_mut().zip(parts.iter()) {
                *slice = io::IoSlice::new(part);
            }
            let slices = &slices[..parts.len().min(PARTS_AT_ONCE)];
            let written = ready!(self.poll_write_slices(context, slices))?;
            if written == 0 {
                let reason = "the socket takes no more data".to_owned();
                return Poll::Ready(Err(NetworkError::Closed { reason }));
            }
            advance(parts, written);
        }
        Poll::Ready(Ok(()))
    }
}

impl StreamWriter for TcpWriter {
    fn write(&mut self, mut parts: Vec<Bytes>) -> BoxFuture<'_, Result<(), NetworkError>> {
        parts.retain(|part| !part.is_empty());
        let mut parts = VecDeque::from(parts);
        Box::pin(std::future::poll_fn(move |context| {
            self.poll_write_all(context, &mut parts)
        }))
    }

    fn poll_write_from(
        &mut self,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Option<Poll<Result<usize, NetworkError>>> {
        Some(self.poll_write_slices(context, slices))
    }

    fn shutdown(&mut self) -> BoxFuture<'_, Result<(), NetworkError>> {
        Box::pin(async move { self.half.shutdown().await.map_err(|error| closed(&error)) })
    }

    fn allows_coalescing(&self) -> bool {
        true
    }

    fn segment_bytes(&self) -> Option<u32> {
        socket2::SockRef::from(self.half.as_ref()).tcp_mss().ok()
    }

    fn peer_probe(&mut self) -> Option<Arc<dyn PeerProbe>> {
        let socket = self.half.as_ref().as_raw_fd();
        let probe = self
            .probe
            .get_or_insert_with(|| TcpProbe::new(socket).into());
        Some(Arc::<TcpProbe>::clone(probe))
    }
}

/// Completes after the other tasks that are ready on this thread have run. tokio runs a task that
/// was just woken first, so without this a writer would seldom find a second frame in its queue.
pub(crate) async fn let_others_run() {
    tokio::task::yield_now().await;
}

/// Drops the first `written` bytes of `parts`.
fn advance(parts: &mut VecDeque<Bytes>, mut written: usize) {
    while let Some(front) = parts.front_mut() {
        if written < front.len() {
            front.advance(written);
            return;
        }
        written -= front.len();
        parts.pop_front();
    }
    assert_eq!(written, 0, "no more is written than was given");
}

/// Polls `future` within `runtime`, whoever polls.
fn enter<'a, T, F>(runtime: &Handle, future: F) -> BoxFuture<'a, T>
where
    F: Future<Output = T> + Send + 'a,
    T: 'a,
{
    Box::pin(Entered {
        runtime: runtime.clone(),
        future: Box::pin(future),
    })
}

struct Entered<F> {
    runtime: Handle,
    future: Pin<Box<F>>,
}

impl<F: Future> Future for Entered<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let this = &mut *self;
        let _entered = this.runtime.enter();
        this.future.as_mut().poll(context)
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use super::*;

    /// A network in which every name has these loopback addresses.
    fn resolving_to(addresses: &[&str]) -> TcpNetwork {
        let addresses: Vec<SocketAddr> = addresses.iter().map(|a| a.parse().unwrap()).collect();
        let network = TcpNetwork::new(Handle::current());
        let resolver = Resolver::new(Arc::new(move |_| {
            Box::pin(std::future::ready(Ok(addresses.clone())))
        }));
        network.resolver.set(resolver).unwrap();
        network
    }

    #[tokio::test]
    async fn a_name_is_listened_at_on_all_its_addresses() {
        let network = resolving_to(&["127.0.61.1:0", "127.0.61.2:0", "127.0.61.1:0"]);
        let mut listener = network.listen("node:0", StreamKind::Client).await.unwrap();
        let port = listener
            .local_address()
            .parse::<SocketAddr>()
            .unwrap()
            .port();
        for host in ["127.0.61.2", "127.0.61.1"] {
            let address = format!("{host}:{port}");
            let _calling = network.connect(&address, StreamKind::Client).await.unwrap();
            assert_eq!(listener.accept().await.unwrap().local_address, address);
        }
    }

    #[tokio::test]
    async fn an_incoming_connection_does_not_get_a_reserved_descriptor() {
        // Standard input, output and error have the first three.
        let network = TcpNetwork::new(Handle::current()).with_descriptor_limit(Some(3));
        let mut listener = network
            .listen("127.0.0.1:0", StreamKind::Rpc)
            .await
            .unwrap();
        let address = listener.local_address();
        let mut calling = network.connect(&address, StreamKind::Rpc).await.unwrap();
        let refusal = listener.accept().await.err().unwrap().to_string();
        assert!(refusal.contains("out of file descriptors"), "{refusal}");
        assert_eq!(
            calling.reader.read(1).await,
            Ok(Bytes::new()),
            "it is closed"
        );
    }
}
