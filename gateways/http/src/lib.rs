//! The HTTP server of the object gateways: connections, TLS, limits on size and time, metrics, and
//! the access log. Also the only HTTP [`client`], and on it the delivery to each [`webhook`].
//!
//! Invariants: a body that is cut short ends in an error; only time spent waiting for the client
//! counts against it. The limits are in `limits`.
//! Does not: know S3 or Swift, speak HTTP/2, or run in the simulator.

pub mod accept;
mod access_log;
mod budget;
pub mod client;
mod connection;
mod exchange;
mod limits;
mod metrics;
mod pace;
mod request_body;
mod request_memory;
mod served;
mod server;
#[cfg(test)]
mod tests;
mod watched;
pub mod webhook;

use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use hedgerow_env::BoxFuture;
use hedgerow_protocol::{IoKind, RequestTrace};

pub use self::access_log::{AccessLog, Lines};
pub use self::served::Served;
pub use self::server::Server;

/// The body of a request or a response. An error in a response's breaks the connection off.
pub type Body = http_body_util::combinators::UnsyncBoxBody<Bytes, BodyError>;

/// Why a body ended early.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BodyError {
    /// The client sent too slowly.
    #[error("the client stalled")]
    Stalled,
    /// The connection or the source failed.
    #[error("{0}")]
    Broken(String),
}

/// Who sent a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Client {
    /// Its address.
    pub address: Option<IpAddr>,
    /// It uses HTTPS.
    pub is_secure: bool,
}

/// In a response's extensions: the operation that metrics count it under.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Operation(pub &'static str);

/// The extension of a response that needs no credentials or grant, so that it proves no connection.
#[derive(Debug, Clone, Copy)]
pub struct ForAnybody;

/// A protocol.
pub trait Handler: Send + Sync + 'static {
    /// Answers a request. `None` closes the connection without a response: the outcome is unknown.
    /// A GET may be asked again, if there was no memory for its response.
    fn handle(
        self: Arc<Self>,
        client: Client,
        request: hyper::Request<Body>,
    ) -> BoxFuture<'static, Option<hyper::Response<Body>>>;

    /// Begins to time a request. [`Handler::handle`] finds the trace in the
    /// [`RequestScope`](hedgerow_protocol::RequestScope) among the request's extensions.
    fn trace(&self, _kind: IoKind) -> RequestTrace {
        RequestTrace::default()
    }

    /// Takes note of a request that has ended.
    fn served(&self, _request: &Served) {}

    /// Whether the body of `request` may be read whole, up to 4 MiB, and not piece by piece.
    fn may_buffer_body(&self, request: &hyper::Request<Body>) -> bool {
        request.method() != hyper::Method::PUT
    }

    /// The memory that `request` takes beside a body of `body_bytes`, such as for the keys of a batch.
    fn working_bytes(&self, _request: &hyper::Request<Body>, _body_bytes: u64) -> u64 {
        0
    }

    /// Whether responses spell header names as `Content-Type`, and not in lower case.
    fn has_title_case_headers(&self) -> bool {
        false
    }
}

/// How a [`Server`] is set up.
#[derive(Debug, Clone)]
pub struct ServerConfig {
    /// `s3` or `swift`, for logs and metrics.
    pub protocol: &'static str,
    /// Where it listens, `HOST:PORT`.
    pub listen: String,
    /// HTTPS; `None` for plain HTTP.
    pub tls: Option<Arc<rustls::ServerConfig>>,
    /// Where its requests are logged.
    pub access_log: Option<AccessLog>,
}
