//! HTTP/1.1 requests to one endpoint, over connections that are kept open.
//!
//! Does not: retry, follow redirects, or use a proxy.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use hedgerow_env::{AbortOnDrop, Env, StreamKind};
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::OnceCell;
use tokio_rustls::TlsConnector;

use crate::target::{Endpoint, authorities};

/// For the name's look-up, TCP and TLS.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// From connecting to the end of the response. With 8 chunks in flight it allows 70 kB/s.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);

pub(super) struct Client {
    env: Env,
    endpoint: Endpoint,
    ca_pem: Option<String>,
    connector: OnceCell<TlsConnector>,
    /// At most as many as there were requests at once.
    idle: Mutex<Vec<Connection>>,
}

struct Connection {
    sender: SendRequest<Full<Bytes>>,
    _driver: AbortOnDrop,
}

/// Trusts the authorities in `ca_pem`, or else the system's.
#[expect(
    deprecated,
    reason = "ring has no post-quantum key exchange, but builds with a C compiler alone"
)]
fn connector(ca_pem: Option<&str>) -> Result<TlsConnector, String> {
    let mut roots = RootCertStore::empty();
    match ca_pem {
        Some(pem) => roots = authorities(pem)?,
        None => {
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        }
    }
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?;
    Ok(Arc::new(config.with_root_certificates(roots).with_no_client_auth()).into())
}

impl Client {
    pub(super) fn new(env: Env, endpoint: Endpoint, ca_pem: Option<String>) -> Self {
        Self {
            env,
            endpoint,
            ca_pem,
            connector: OnceCell::new(),
            idle: Mutex::default(),
        }
    }

    fn idle(&self) -> MutexGuard<'_, Vec<Connection>> {
        self.idle.lock().expect("no panic under this lock")
    }

    /// Makes sure of an open connection. After an error nothing has been sent.
    pub(super) async fn prepare(&self) -> Result<(), String> {
        let connection = self.connection().await?;
        self.idle().push(connection);
        Ok(())
    }

    /// The response's status and body. It stops reading a body that is longer than `bytes_max`.
    pub(super) async fn send(
        &self,
        request: Request<Full<Bytes>>,
        bytes_max: usize,
    ) -> Result<(StatusCode, Bytes), String> {
        let exchange = self.exchange(request, bytes_max);
        let late = |_| format!("no answer within {} s", REQUEST_TIMEOUT.as_secs());
        (self.env.timeout(REQUEST_TIMEOUT, exchange).await).map_err(late)?
    }

    async fn exchange(
        &self,
        request: Request<Full<Bytes>>,
        bytes_max: usize,
    ) -> Result<(StatusCode, Bytes), String> {
        let mut connection = self.connection().await?;
        let response = connection.sender.send_request(request).await;
        let (head, mut body) = response.map_err(|error| error.to_string())?.into_parts();
        let mut contents = BytesMut::new();
        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(|error| error.to_string())?;
            contents.extend_from_slice(frame.data_ref().map_or(&[], |data| data));
            if contents.len() > bytes_max {
                return Ok((head.status, contents.freeze()));
            }
        }
        self.idle().push(connection);
        Ok((head.status, contents.freeze()))
    }

    async fn connection(&self) -> Result<Connection, String> {
        loop {
            let Some(mut connection) = self.idle().pop() else {
                let late = |_| format!("no connection within {} s", CONNECT_TIMEOUT.as_secs());
                return (self.env.timeout(CONNECT_TIMEOUT, self.connect()).await).map_err(late)?;
            };
            if connection.sender.ready().await.is_ok() {
                return Ok(connection);
            }
        }
    }

    async fn connect(&self) -> Result<Connection, String> {
        let connecting = (self.env.network()).connect(&self.endpoint.address(), StreamKind::Client);
        let io = (connecting.await.map_err(|error| error.to_string())?).into_io();
        if !self.endpoint.is_https {
            return self.start(io).await;
        }
        let host = self.endpoint.host.trim_matches(['[', ']']).to_owned();
        let name = ServerName::try_from(host).map_err(|error| error.to_string())?;
        let ca_pem = self.ca_pem.clone();
        let load = move || connector(ca_pem.as_deref());
        let loading = || self.env.blocking("system-certificates", load);
        let connector = self.connector.get_or_try_init(loading).await?;
        let io = connector.connect(name, io).await;
        (self.start(io.map_err(|error| format!("TLS: {error}"))?)).await
    }

    async fn start(
        &self,
        io: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    ) -> Result<Connection, String> {
        let started = handshake(TokioIo::new(io)).await;
        let (sender, connection) = started.map_err(|error| error.to_string())?;
        // The request that it carries gets the error.
        let driver = (self.env).spawn("s3-connection", async { drop(connection.await) });
        let _driver = driver.abort_on_drop();
        Ok(Connection { sender, _driver })
    }
}
