//! What every HTTP server of a node does before it reads a request: accepting a connection,
//! counting it, and the TLS handshake.

mod connections;

use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

use hedgerow_env::{Env, Listener, Stream, event};
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncWrite, BufReader};
use tokio_rustls::TlsAcceptor;

pub use self::connections::{Admission, Connections};

/// Pause after a failed `accept`, such as for lack of descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);
/// For a TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(15);
/// The first byte of a TLS handshake (RFC 8446 5.1).
const TLS_HANDSHAKE: u8 = 22;
/// rustls reads 4 KiB at a time; this many bytes share one system call.
const TLS_READ_BYTES: usize = 64 << 10;

/// The address of a connection's client.
#[derive(Debug, Clone, Copy)]
pub struct Source(pub IpAddr);

impl Source {
    /// The peer of `stream`; unspecified if it has no IP address.
    #[must_use]
    pub fn of(stream: &Stream) -> Self {
        Self(stream.peer_ip())
    }

    /// What limits are counted by. One IPv6 host commonly has a whole /64.
    #[must_use]
    pub fn network(self) -> IpAddr {
        match self.0 {
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
            address => address,
        }
    }
}

/// A connection, with or without TLS.
pub trait Io: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

/// A connection that is ready for HTTP.
pub enum Transport {
    /// It has TLS if the server has.
    Expected(Box<dyn Io>),
    /// The client speaks plain HTTP to a port for HTTPS, and is to be told so.
    NeedsHttps(Box<dyn Io>),
}

/// The next connection. Failures are logged for `component`, and retried.
pub async fn next_stream(
    env: &Env,
    component: &'static str,
    listener: &mut dyn Listener,
) -> Stream {
    loop {
        match listener.accept().await {
            Ok(stream) => return stream,
            Err(error) => {
                event!(env, Debug, component, "accept failed: {error}");
                env.sleep(ACCEPT_BACKOFF).await;
            }
        }
    }
}

/// Performs the TLS handshake, if the server has `tls`. `None` if it fails or takes too long.
pub async fn negotiate(
    env: &Env,
    component: &'static str,
    tls: Option<&TlsAcceptor>,
    io: impl Io + 'static,
    source: Source,
) -> Option<Transport> {
    let Some(tls) = tls else {
        return Some(Transport::Expected(Box::new(io)));
    };
    let mut io = BufReader::with_capacity(TLS_READ_BYTES, io);
    let deadline = env.now() + HANDSHAKE_TIMEOUT;
    let first = env.deadline(deadline, io.fill_buf()).await.ok()?.ok()?;
    if *first.first()? != TLS_HANDSHAKE {
        return Some(Transport::NeedsHttps(Box::new(io)));
    }
    match env.deadline(deadline, tls.accept(io)).await.ok()? {
        Ok(io) => Some(Transport::Expected(Box::new(io))),
        Err(error) => {
            event!(
                env,
                Debug,
                component,
                { peer = source.0 },
                "TLS handshake failed: {error}"
            );
            None
        }
    }
}
