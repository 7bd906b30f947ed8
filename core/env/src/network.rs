//! Byte streams between processes.
//!
//! On [`StreamKind::Rpc`] streams each [`StreamWriter::write`] carries whole frames: exactly one in the
//! simulator, and several where [`StreamWriter::allows_coalescing`]. The
//! simulator may lose, double, delay or reorder whole writes; RPC must bear it. On
//! [`StreamKind::Client`] streams both worlds keep TCP's promise: bytes arrive in order or the
//! stream ends.

use std::io::IoSlice;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{BufMut, Bytes};

use crate::{Authentication, BoxFuture, CertificateInfo, Denial};

/// Why a network call failed. None of them tells whether the peer acted on what was sent.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NetworkError {
    /// Nobody listens there, or the address is wrong; try another or later.
    #[error("{address}: connection refused")]
    Refused {
        /// The address that was tried.
        address: String,
    },
    /// The address is taken; choose another.
    #[error("{address}: address in use")]
    AddressInUse {
        /// The address to listen at.
        address: String,
    },
    /// The stream ended or broke; open a new one.
    #[error("connection closed: {reason}")]
    Closed {
        /// What the operating system said.
        reason: String,
    },
    /// The address does not parse or resolve.
    #[error("{address}: {reason}")]
    BadAddress {
        /// The address as given.
        address: String,
        /// What is wrong with it.
        reason: String,
    },
    /// One side does not accept the other's certificate, or has no TLS; a retry will not help.
    #[error("{reason}")]
    Untrusted {
        /// What is wrong.
        reason: String,
    },
}

impl NetworkError {
    const PEER_SILENT: &str = "the peer no longer answers";

    /// The stream timed out. Its peer has not closed it, and may not know.
    #[must_use]
    pub fn peer_silent() -> Self {
        let reason = Self::PEER_SILENT.to_owned();
        Self::Closed { reason }
    }

    /// Whether this is [`NetworkError::peer_silent`].
    #[must_use]
    pub fn is_peer_silent(&self) -> bool {
        matches!(self, Self::Closed { reason } if reason == Self::PEER_SILENT)
    }
}

/// What a stream is for; it selects the promises that the simulator keeps.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum StreamKind {
    /// Between Hedgerow processes: framed, checksummed, names make every step idempotent.
    Rpc,
    /// To a client that we did not write.
    Client,
}

/// An IP address that moves between the hosts of one link.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VirtualAddress {
    /// This host's interface on that link.
    pub interface: String,
    /// The address.
    pub ip: IpAddr,
    /// The length of its network's prefix, in bits.
    pub prefix_length: u8,
}

/// What a host does with a [`VirtualAddress`]. Each is idempotent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AddressAction {
    /// Fails unless the interface is up and has a carrier.
    Check,
    /// Has the address for about this long from now, even if this process dies or hangs.
    Hold(Duration),
    /// Tells the link that the address is here, and prompts the peers of these connections of
    /// another host (local end, remote end) to notice that they are dead.
    Announce(Vec<(SocketAddr, SocketAddr)>),
    /// Gives the address up. Fails if this process could not hold it.
    Release,
}

/// The network seam of one node. Addresses are `host:port`.
pub trait Network: Send + Sync {
    /// Listens at `address`; port 0 chooses one.
    fn listen(
        &self,
        address: &str,
        kind: StreamKind,
    ) -> BoxFuture<'static, Result<Box<dyn Listener>, NetworkError>>;
    /// Looks up the host name in `address`, so that a [`Network::connect`] that follows need not
    /// wait for the resolver. Optional. May take for ever: use a deadline.
    fn look_up(&self, _address: &str) -> BoxFuture<'static, Result<(), NetworkError>> {
        Box::pin(async { Ok(()) })
    }
    /// Opens a stream to `address`. May take for ever: use a deadline.
    fn connect(
        &self,
        address: &str,
        kind: StreamKind,
    ) -> BoxFuture<'static, Result<Stream, NetworkError>>;
    /// Why the holder of `certificate` is refused now, if it is. Cheap: asked for every request.
    fn denial(&self, _certificate: &CertificateInfo) -> Option<Denial> {
        None
    }
    /// Acts on a virtual address. A network without interfaces has nothing to do.
    fn virtual_address(
        &self,
        _address: &VirtualAddress,
        _action: AddressAction,
    ) -> BoxFuture<'static, Result<(), NetworkError>> {
        Box::pin(async { Ok(()) })
    }
}

/// Accepts streams.
pub trait Listener: Send {
    /// The next incoming stream.
    fn accept(&mut self) -> BoxFuture<'_, Result<Stream, NetworkError>>;
    /// The address that it really listens at.
    fn local_address(&self) -> String;
}

/// One open stream, in two halves that different tasks may own.
pub struct Stream {
    /// The receiving half.
    pub reader: Box<dyn StreamReader>,
    /// The sending half.
    pub writer: Box<dyn StreamWriter>,
    /// Our address of this stream.
    pub local_address: String,
    /// The peer's address, for logs and access lists; not an identity.
    pub peer_address: String,
}

impl Stream {
    /// The peer's IP address: IPv4 even if a dual-stack socket reported it, and unspecified if it has none.
    #[must_use]
    pub fn peer_ip(&self) -> std::net::IpAddr {
        let address = self.peer_address.parse::<std::net::SocketAddr>();
        address.map_or(std::net::Ipv4Addr::UNSPECIFIED.into(), |address| {
            address.ip().to_canonical()
        })
    }
}

/// The receiving half of a stream. Dropping it while the writer lives keeps the stream open.
pub trait StreamReader: Send {
    /// Up to `maximum` bytes as they arrive; empty when the peer ended the stream in order.
    /// Cancel-safe: a dropped call has consumed nothing.
    fn read(&mut self, maximum: usize) -> BoxFuture<'_, Result<Bytes, NetworkError>>;
    /// Reads straight into `buffer`, which has room, and returns the length: 0 at the end of the
    /// stream. `None` if this stream has only [`StreamReader::read`].
    fn poll_read_into(
        &mut self,
        _context: &mut Context<'_>,
        _buffer: &mut dyn BufMut,
    ) -> Option<Poll<Result<usize, NetworkError>>> {
        None
    }
    /// How the peer was authenticated when the stream was opened.
    fn authentication(&self) -> Authentication {
        Authentication::Plaintext
    }
}

impl dyn StreamReader {
    /// Appends up to `maximum` bytes to `buffer`, without a copy where the stream allows it, and
    /// returns their number: 0 at the end of the stream. Cancel-safe.
    ///
    /// # Errors
    /// As [`StreamReader::read`].
    pub async fn read_into(
        &mut self,
        buffer: &mut bytes::BytesMut,
        maximum: usize,
    ) -> Result<usize, NetworkError> {
        buffer.reserve(maximum);
        let direct = std::future::poll_fn(|context| {
            let read = self.poll_read_into(context, &mut (&mut *buffer).limit(maximum));
            read.map_or(Poll::Ready(None), |read| read.map(Some))
        });
        if let Some(read) = direct.await {
            return read;
        }
        let bytes = self.read(maximum).await?;
        buffer.extend_from_slice(&bytes);
        Ok(bytes.len())
    }
}

/// The sending half of a stream. Dropping both halves closes it.
pub trait StreamWriter: Send {
    /// Sends all parts as one write. Not cancel-safe: after a dropped call, drop the stream.
    fn write(&mut self, parts: Vec<Bytes>) -> BoxFuture<'_, Result<(), NetworkError>>;
    /// Sends a prefix of `slices` without a copy, and returns its length. `None` if this stream has
    /// only [`StreamWriter::write`].
    fn poll_write_from(
        &mut self,
        _context: &mut Context<'_>,
        _slices: &[IoSlice<'_>],
    ) -> Option<Poll<Result<usize, NetworkError>>> {
        None
    }
    /// Tells the peer that no more will come.
    fn shutdown(&mut self) -> BoxFuture<'_, Result<(), NetworkError>>;
    /// Whether one write may carry several RPC frames: true where the boundaries of writes mean nothing.
    fn allows_coalescing(&self) -> bool {
        false
    }
    /// The payload of a full packet on this stream, which is TCP's maximum segment size. `None` if
    /// the stream has no packets.
    fn segment_bytes(&self) -> Option<u32> {
        None
    }
    /// A probe for the peer of this stream. `None` if the stream cannot tell.
    fn peer_probe(&mut self) -> Option<Arc<dyn crate::PeerProbe>> {
        None
    }
}
