//! [`ReservedPorts`]: TCP connections from ports below 1024, which most NFS exports demand.
//!
//! Invariant: a process that may not bind such a port, or finds none free, connects from an
//! ordinary one; the server then decides.
//! Does not: listen.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use bytes::{Bytes, BytesMut};
use hedgerow_env::{
    BoxFuture, Listener, Network, NetworkError, Stream, StreamKind, StreamReader, StreamWriter,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpSocket, TcpStream, lookup_host};

/// More than the 384 connections that 256 clients have to one port of a server.
const PORTS: Range<u16> = 600..1024;
/// The workload's replies are shorter.
const READ_BYTES_MAX: usize = 4096;

#[derive(Default)]
pub(super) struct ReservedPorts {
    connections: AtomicUsize,
}

impl Network for ReservedPorts {
    fn listen(
        &self,
        address: &str,
        _kind: StreamKind,
    ) -> BoxFuture<'static, Result<Box<dyn Listener>, NetworkError>> {
        let (address, reason) = (address.to_owned(), "an NFS client does not listen".into());
        Box::pin(async { Err(NetworkError::BadAddress { address, reason }) })
    }

    fn connect(
        &self,
        address: &str,
        _kind: StreamKind,
    ) -> BoxFuture<'static, Result<Stream, NetworkError>> {
        // The ports take turns, since a server may still know the last connection from one.
        let skipped = self.connections.fetch_add(1, Relaxed) % PORTS.len();
        let address = address.to_owned();
        Box::pin(async move {
            let connected = connect(&address, skipped).await.and_then(split);
            connected.map_err(|error| match error.kind() {
                ErrorKind::ConnectionRefused => NetworkError::Refused { address },
                _ => NetworkError::BadAddress {
                    address,
                    reason: error.to_string(),
                },
            })
        })
    }
}

async fn connect(address: &str, skipped: usize) -> io::Result<TcpStream> {
    let mut outcome = Err(ErrorKind::NotFound.into());
    for server in lookup_host(address).await? {
        outcome = connect_to(server, skipped).await;
        if outcome.is_ok() {
            break;
        }
    }
    outcome
}

async fn connect_to(server: SocketAddr, skipped: usize) -> io::Result<TcpStream> {
    for port in PORTS.cycle().skip(skipped).take(PORTS.len()) {
        let (socket, any): (_, IpAddr) = match server {
            SocketAddr::V4(_) => (TcpSocket::new_v4()?, Ipv4Addr::UNSPECIFIED.into()),
            SocketAddr::V6(_) => (TcpSocket::new_v6()?, Ipv6Addr::UNSPECIFIED.into()),
        };
        // One port serves several servers, and no closed connection keeps it in TIME_WAIT.
        socket.set_reuseaddr(true)?;
        socket.set_zero_linger()?;
        match socket.bind(SocketAddr::new(any, port)) {
            Err(error) if error.kind() == ErrorKind::AddrInUse => continue,
            Err(_) => break,
            Ok(()) => {}
        }
        match socket.connect(server).await {
            Err(error) if error.kind() == ErrorKind::AddrNotAvailable => {}
            outcome => return outcome,
        }
    }
    TcpStream::connect(server).await
}

fn split(stream: TcpStream) -> io::Result<Stream> {
    stream.set_nodelay(true)?;
    let (local, peer) = (stream.local_addr()?, stream.peer_addr()?);
    let (reader, writer) = stream.into_split();
    Ok(Stream {
        reader: Box::new(Reader(reader)),
        writer: Box::new(Writer(writer)),
        local_address: local.to_string(),
        peer_address: peer.to_string(),
    })
}

fn closed(error: &io::Error) -> NetworkError {
    let reason = error.to_string();
    NetworkError::Closed { reason }
}

struct Reader(OwnedReadHalf);

impl StreamReader for Reader {
    fn read(&mut self, maximum: usize) -> BoxFuture<'_, Result<Bytes, NetworkError>> {
        Box::pin(async move {
            let mut buffer = BytesMut::zeroed(maximum.min(READ_BYTES_MAX));
            let length = self.0.read(&mut buffer).await;
            buffer.truncate(length.map_err(|error| closed(&error))?);
            Ok(buffer.freeze())
        })
    }
}

struct Writer(OwnedWriteHalf);

impl StreamWriter for Writer {
    fn write(&mut self, parts: Vec<Bytes>) -> BoxFuture<'_, Result<(), NetworkError>> {
        let bytes = parts.concat();
        Box::pin(async move { (self.0.write_all(&bytes).await).map_err(|error| closed(&error)) })
    }

    fn shutdown(&mut self) -> BoxFuture<'_, Result<(), NetworkError>> {
        Box::pin(async move { self.0.shutdown().await.map_err(|error| closed(&error)) })
    }
}
