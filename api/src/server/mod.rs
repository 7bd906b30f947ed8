//! [`Server`]: the listener, and the life of each connection.
//!
//! Invariants: connections are bounded in number, in memory and in time; a request that has been
//! read runs to its end even if the client goes away.
//! Does not: speak HTTP/2, or look into requests (`routes` does).

mod assets;
mod authentication;
mod deadline;
mod guard;
mod logins;
mod manual;
mod memory;
mod routes;
#[cfg(test)]
mod tests;

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use futures_util::future::select;
use hedgerow_env::{
    AbortOnDrop, Account, BoxFuture, Env, GateLimits, Listener, NetworkError, Slot, Stream,
    StreamKind,
};
use hedgerow_http::accept::{self, Admission, Connections, Io, Source, Transport};
use hyper::server::conn::http1;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::io::AsyncReadExt as _;
use tokio_rustls::TlsAcceptor;

pub(crate) use self::authentication::Caller;
pub(crate) use self::deadline::ConnectionDeadline;
pub(crate) use self::logins::FailedLogins;
use crate::Host;
use crate::problem::Problem;

/// Connections that are served at once. They share the process's descriptors with its stores.
const CONNECTIONS_MAX: usize = 512;
/// Of those, from one source: enough for a reverse proxy.
const SOURCE_CONNECTIONS_MAX: usize = 128;
/// The request line and all headers. A longer head gets 431.
const HEAD_BYTES_MAX: usize = 16 << 10;
/// Headers of one request. More get 431.
const HEADERS_MAX: usize = 64;
/// For a request's head, and for an idle connection.
const HEAD_TIMEOUT: Duration = Duration::from_secs(15);
/// A connection is closed after the first response past this age.
const CONNECTION_AGE_MAX: Duration = Duration::from_secs(300);
/// That last response gets this long, which also ends a client that does not read. A download gets
/// it for each piece.
const LAST_RESPONSE_TIMEOUT: Duration = Duration::from_secs(90);
/// For telling a client that it is refused, and for discarding what it still sends.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(2);
/// Most bytes that are discarded so.
const DISCARD_BYTES_MAX: u64 = 32 << 20;

/// How a [`Server`] is set up.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ServerConfig {
    /// Where it listens, `HOST:PORT`.
    pub listen: String,
    /// HTTPS; `None` for plain HTTP.
    pub tls: Option<Arc<rustls::ServerConfig>>,
    /// The operator's style sheet for the web UI.
    pub theme: Bytes,
    /// Login by OpenID Connect.
    pub oidc: Option<crate::OidcConfig>,
}

impl ServerConfig {
    /// Plain HTTP at `listen`, with the built-in themes.
    #[must_use]
    pub fn new(listen: String) -> Self {
        Self {
            listen,
            tls: None,
            theme: Bytes::new(),
            oidc: None,
        }
    }
}

/// A listening server. It stops accepting when it is dropped.
pub struct Server {
    address: String,
    is_https: bool,
    _accepting: AbortOnDrop,
}

impl Server {
    /// Listens, and serves `host`.
    ///
    /// # Errors
    /// The address is wrong or taken.
    pub async fn start(
        env: Env,
        config: ServerConfig,
        host: Arc<dyn Host>,
    ) -> Result<Self, NetworkError> {
        Self::start_boxed(env, config, host).await
    }

    #[inline(never)]
    fn start_boxed(
        env: Env,
        config: ServerConfig,
        host: Arc<dyn Host>,
    ) -> BoxFuture<'static, Result<Self, NetworkError>> {
        Box::pin(async move {
            let listener = env
                .network()
                .listen(&config.listen, StreamKind::Client)
                .await?;
            let (address, is_https) = (listener.local_address(), config.tls.is_some());
            let acceptor = Arc::new(Acceptor {
                env: env.clone(),
                tls: config.tls.map(TlsAcceptor::from),
                router: routes::router(&env, host, config.theme, config.oidc),
            });
            Ok(Self {
                address,
                is_https,
                _accepting: env
                    .spawn("api-accept", acceptor.run(listener))
                    .abort_on_drop(),
            })
        })
    }

    /// Where it really listens, `HOST:PORT`.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Its URL, without a path.
    #[must_use]
    pub fn url(&self) -> String {
        let scheme = if self.is_https { "https" } else { "http" };
        format!("{scheme}://{}", self.address)
    }
}

/// What the requests of one connection get.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Treatment {
    Serve,
    TooManyConnections,
    NeedsHttps,
}

impl Treatment {
    fn refusal(self) -> Option<Response> {
        match self {
            Self::Serve => None,
            Self::TooManyConnections => {
                let detail = "too many open connections: close some, or retry";
                let problem = Problem::new(
                    StatusCode::TOO_MANY_REQUESTS,
                    "too_many_connections",
                    detail,
                );
                Some(([(header::RETRY_AFTER, HeaderValue::from(1))], problem).into_response())
            }
            Self::NeedsHttps => {
                let detail = "this port serves HTTPS: use https:// in the URL";
                Some(
                    Problem::new(StatusCode::BAD_REQUEST, "https_required", detail).into_response(),
                )
            }
        }
    }
}

/// What each request learns of its connection.
type Extensions = (Source, ConnectionDeadline, Account, Slot);

struct Acceptor {
    env: Env,
    tls: Option<TlsAcceptor>,
    router: Router,
}

impl Acceptor {
    async fn run(self: Arc<Self>, mut listener: Box<dyn Listener>) {
        let limits = GateLimits {
            connections: CONNECTIONS_MAX,
            from_one_address: SOURCE_CONNECTIONS_MAX,
        };
        let connections = Connections::new(self.env.client_memory(), limits);
        loop {
            let stream = accept::next_stream(&self.env, "api", &mut *listener).await;
            let source = Source::of(&stream);
            let Some(admission) = connections.admit(source.network()) else {
                continue;
            };
            let Admission { slot, account, .. } = admission;
            let (treatment, timeout) = match admission.is_refused {
                false => (Treatment::Serve, CONNECTION_AGE_MAX + LAST_RESPONSE_TIMEOUT),
                true => (Treatment::TooManyConnections, REFUSAL_TIMEOUT),
            };
            let this = Arc::clone(&self);
            self.env.spawn("api-connection", async move {
                let deadline = ConnectionDeadline::new(this.env.now() + timeout);
                let connection = pin!(this.connection(
                    stream,
                    (source, deadline.clone(), account.clone(), slot.clone()),
                    treatment
                ));
                // However it ends, there is nobody to tell.
                let served = deadline.limit(&this.env, select(connection, account.evicted()));
                slot.unless_displaced(served).await;
            });
        }
    }

    async fn connection(
        &self,
        stream: Stream,
        extensions: Extensions,
        treatment: Treatment,
    ) -> Option<()> {
        let (io, tls) = (
            stream.into_io().reporting_to(extensions.2.clone()),
            self.tls.as_ref(),
        );
        match accept::negotiate(&self.env, "api", tls, io, extensions.0).await? {
            Transport::Expected(io) => self.http(io, extensions, treatment).await,
            Transport::NeedsHttps(io) => self.http(io, extensions, Treatment::NeedsHttps).await,
        }
    }

    async fn http(
        &self,
        mut io: Box<dyn Io>,
        (source, deadline, account, slot): Extensions,
        treatment: Treatment,
    ) -> Option<()> {
        let router = TowerToHyperService::new(self.router.clone());
        let service = service_fn(move |mut request: hyper::Request<hyper::body::Incoming>| {
            request.extensions_mut().insert(source);
            request.extensions_mut().insert(deadline.clone());
            request.extensions_mut().insert(account.clone());
            request.extensions_mut().insert(slot.clone());
            let running = slot.request();
            let routed = treatment.refusal().ok_or_else(|| router.call(request));
            async move {
                let _until_the_response = running;
                match routed {
                    Ok(refusal) => Ok::<_, Infallible>(refusal),
                    Err(response) => response.await,
                }
            }
        });
        {
            let mut connection = pin!(
                http1::Builder::new()
                    .timer(TokioTimer::new())
                    .header_read_timeout(HEAD_TIMEOUT)
                    .max_buf_size(HEAD_BYTES_MAX)
                    .max_headers(HEADERS_MAX)
                    .keep_alive(treatment == Treatment::Serve)
                    // Otherwise a client that disconnects would cancel a change half-way.
                    .half_close(true)
                    .serve_connection(TokioIo::new(&mut io), service)
            );
            let served = self.env.timeout(CONNECTION_AGE_MAX, connection.as_mut());
            if served.await.is_err() {
                connection.as_mut().graceful_shutdown();
                connection.await.ok()?;
            }
        }
        // Closing with unread input resets the connection, and the client would lose the response
        // that says why its request is too large (RFC 9112 9.6).
        let (mut rest, mut sink) = (io.take(DISCARD_BYTES_MAX), tokio::io::sink());
        let discarded = self
            .env
            .timeout(REFUSAL_TIMEOUT, tokio::io::copy(&mut rest, &mut sink));
        discarded.await.ok()?.ok().map(drop)
    }
}
