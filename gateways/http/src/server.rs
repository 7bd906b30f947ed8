//! [`Server`]: the listener, and how it stops.
//!
//! Invariant: no connection outlives its server.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::{Arc, OnceLock};

use futures_util::future::select;
use hedgerow_env::{
    AbortOnDrop, BoxFuture, Drain, Env, GateLimits, Listener, NetworkError, StreamKind, event,
};
use tokio::sync::{Semaphore, mpsc};
use tokio_rustls::TlsAcceptor;

use crate::accept::{self, Admission, Connections, Source};
use crate::budget::Budget;
use crate::exchange::Refusal;
use crate::limits::{CONNECTIONS_MAX, REFUSAL_TIMEOUT, SOURCE_CONNECTIONS_MAX, STOP_TIMEOUT};
use crate::metrics::Metrics;
use crate::{AccessLog, Handler, ServerConfig, connection};

/// Serves until it is stopped or dropped. Dropping it cuts all connections at once.
pub struct Server {
    shared: Arc<Shared>,
    address: String,
    /// Closes when no [`Serving`] is left.
    serving: mpsc::Receiver<Infallible>,
    accepting: Option<AbortOnDrop>,
}

/// Held by the listener, and by each connection until its last response is sent.
pub(crate) type Serving = mpsc::Sender<Infallible>;

/// What the connections of a server share.
pub(crate) struct Shared {
    pub(crate) env: Env,
    pub(crate) protocol: &'static str,
    pub(crate) tls: Option<TlsAcceptor>,
    pub(crate) handler: Arc<dyn Handler>,
    pub(crate) budget: Budget,
    pub(crate) connections: Connections,
    pub(crate) metrics: Metrics,
    pub(crate) access_log: Option<AccessLog>,
    pub(crate) drain: OnceLock<Drain>,
    pub(crate) stopping: Flag,
    dropped: Flag,
}

impl Server {
    /// Begins to listen.
    ///
    /// # Errors
    /// The address cannot be used.
    pub async fn start(
        env: Env,
        config: ServerConfig,
        handler: Arc<dyn Handler>,
    ) -> Result<Self, NetworkError> {
        Self::start_boxed(env, config, handler).await
    }

    #[inline(never)]
    fn start_boxed(
        env: Env,
        config: ServerConfig,
        handler: Arc<dyn Handler>,
    ) -> BoxFuture<'static, Result<Self, NetworkError>> {
        Box::pin(async move {
            let listening = env.network().listen(&config.listen, StreamKind::Client);
            let listener = listening.await?;
            let limits = GateLimits {
                connections: CONNECTIONS_MAX,
                from_one_address: SOURCE_CONNECTIONS_MAX,
            };
            let shared = Arc::new(Shared {
                connections: Connections::new(env.client_memory(), limits),
                env: env.clone(),
                protocol: config.protocol,
                tls: config.tls.map(TlsAcceptor::from),
                handler,
                budget: Budget::new(env.client_memory()),
                metrics: Metrics::new(env.clone(), config.protocol),
                access_log: config.access_log,
                drain: OnceLock::new(),
                stopping: Flag::new(),
                dropped: Flag::new(),
            });
            let (address, (held, serving)) = (listener.local_address(), mpsc::channel(1));
            let accepting = env.spawn(
                "http-accept",
                accept_all(Arc::clone(&shared), listener, held),
            );
            Ok(Self {
                shared,
                address,
                serving,
                accepting: Some(accepting.abort_on_drop()),
            })
        })
    }

    /// Counts its requests in `drain` from now on. Only the first call has an effect.
    pub fn join(&self, drain: Drain) {
        self.shared.drain.get_or_init(|| drain);
    }

    /// `s3` or `swift`.
    #[must_use]
    pub fn protocol(&self) -> &'static str {
        self.shared.protocol
    }

    /// Where it really listens, `HOST:PORT`.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Its URL, without a path.
    #[must_use]
    pub fn url(&self) -> String {
        let is_https = self.shared.tls.is_some();
        let scheme = if is_https { "https" } else { "http" };
        format!("{scheme}://{}", self.address)
    }

    /// Stops listening, closes idle connections, and gives requests in progress a few seconds.
    pub async fn stop(self) {
        self.stop_boxed().await
    }

    #[inline(never)]
    fn stop_boxed(mut self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            self.accepting = None;
            self.shared.stopping.raise();
            let (env, protocol) = (&self.shared.env, self.shared.protocol);
            if env
                .timeout(STOP_TIMEOUT, self.serving.recv())
                .await
                .is_err()
            {
                event!(
                    env,
                    Info,
                    protocol,
                    "cutting off the requests still in progress"
                );
            }
        })
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.shared.dropped.raise();
    }
}

async fn accept_all(shared: Arc<Shared>, mut listener: Box<dyn Listener>, serving: Serving) {
    loop {
        let stream = accept::next_stream(&shared.env, shared.protocol, &mut *listener).await;
        let source = Source::of(&stream).network();
        let admission = shared.connections.admit(source);
        if admission.as_ref().is_none_or(|it| it.is_refused) {
            shared.metrics.limited("connections");
        }
        let Some(Admission {
            slot,
            account,
            is_refused,
        }) = admission
        else {
            continue;
        };
        let refusal = is_refused.then_some(Refusal::TooManyConnections);
        let (server, serving) = (Arc::clone(&shared), serving.clone());
        shared.env.spawn("http-connection", async move {
            let cut = async {
                match refusal {
                    Some(_) => server.env.sleep(REFUSAL_TIMEOUT).await,
                    None => server.dropped.raised().await,
                }
            };
            let accounts = Arc::new(server.budget.accounts(&account, source));
            let served = Box::pin(connection::run(
                &server,
                (stream, accounts, slot.clone()),
                refusal,
                serving,
            ));
            let served = pin!(server.env.repolling(served));
            slot.unless_displaced(select(served, pin!(cut))).await;
        });
    }
}

/// Raised once, for any number of tasks.
pub(crate) struct Flag(Semaphore);

impl Flag {
    fn new() -> Self {
        Self(Semaphore::new(0))
    }

    fn raise(&self) {
        self.0.close();
    }

    pub(crate) async fn raised(&self) {
        let _closed = self.0.acquire().await;
    }
}
