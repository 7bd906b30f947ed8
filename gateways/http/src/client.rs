//! [`HttpClient`]: HTTP/1.1 connections to one server through [`Env`], with or without TLS. A
//! program without an [`Env`] opens the stream itself, and calls [`Connection::over`].
//!
//! Invariant: an error never quotes a path, a header or a body, which may hold secrets.
//! Does not: time out, retry, pool connections, follow redirects, or use a proxy.

#[cfg(test)]
mod tests;

use std::net::IpAddr;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use hedgerow_env::{AbortOnDrop, BoxFuture, Env, NetworkError, StreamKind};
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::{Request, Response, StatusCode, Uri};
use hyper_util::rt::TokioIo;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, InvalidDnsNameError, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::OnceCell;
use tokio_rustls::TlsConnector;

/// Opens connections to one server.
pub struct HttpClient {
    env: Env,
    host: String,
    port: u16,
    transport: Transport,
    connector: OnceCell<TlsConnector>,
}

/// Whether a client uses TLS, and which certificate authorities it trusts.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum Transport {
    /// Plain HTTP.
    Plain,
    /// HTTPS with the [`system_roots`], which the first connection loads.
    Tls,
    /// HTTPS with only these authorities.
    TlsWithRoots(RootCertStore),
}

impl Transport {
    /// That of a URL. With HTTPS it trusts the authorities in `ca_pem`, or else the system's.
    ///
    /// # Errors
    /// `ca_pem` has no usable certificate.
    pub fn of_url(uri: &Uri, ca_pem: Option<&str>) -> Result<Self, String> {
        let pem = match (uri.scheme_str(), ca_pem) {
            (Some("https"), Some(pem)) => pem,
            (Some("https"), None) => return Ok(Self::Tls),
            _ => return Ok(Self::Plain),
        };
        let roots = pem_roots(pem);
        match roots.is_empty() {
            true => Err("the certificate authority is not a certificate in PEM".into()),
            false => Ok(Self::TlsWithRoots(roots)),
        }
    }
}

/// Why there is no response.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum HttpError {
    /// The server cannot be reached. No request was sent.
    #[error(transparent)]
    Connect(#[from] NetworkError),
    /// No certificate can name the host. No request was sent.
    #[error(transparent)]
    HostName(#[from] InvalidDnsNameError),
    /// The TLS handshake failed. No request was sent.
    #[error("TLS: {0}")]
    Tls(std::io::Error),
    /// The exchange failed. The server may have acted on the request.
    #[error(transparent)]
    Exchange(#[from] hyper::Error),
}

impl HttpClient {
    /// A client of `host`, written as in a URL. The default port is 80, or 443 with TLS.
    #[must_use]
    pub fn new(env: Env, host: &str, port: Option<u16>, transport: Transport) -> Self {
        let is_plain = matches!(transport, Transport::Plain);
        Self {
            env,
            host: host.to_owned(),
            port: port.unwrap_or(if is_plain { 80 } else { 443 }),
            transport,
            connector: OnceCell::new(),
        }
    }

    /// Opens a new connection.
    ///
    /// # Errors
    /// The server cannot be reached, or is not trusted.
    #[inline(never)]
    pub fn connect(&self) -> BoxFuture<'_, Result<Connection, HttpError>> {
        Box::pin(async move {
            let address = format!("{}:{}", self.host, self.port);
            let connecting = self.env.network().connect(&address, StreamKind::Client);
            let io = connecting.await?.into_io();
            let roots = match &self.transport {
                Transport::Plain => return Connection::start(&self.env, io).await,
                Transport::Tls => None,
                Transport::TlsWithRoots(roots) => Some(roots),
            };
            let name = server_name(&self.host)?;
            let connector = self
                .connector
                .get_or_init(|| self.new_connector(roots))
                .await;
            let io = connector.connect(name, io).await.map_err(HttpError::Tls)?;
            Connection::start(&self.env, io).await
        })
    }

    async fn new_connector(&self, roots: Option<&RootCertStore>) -> TlsConnector {
        let roots = match roots {
            Some(roots) => roots.clone(),
            None => self.env.blocking("system-certificates", system_roots).await,
        };
        tls_connector(roots)
    }
}

/// Carries one request at a time. Dropping it closes it.
pub struct Connection {
    sender: SendRequest<Full<Bytes>>,
    _driver: Option<AbortOnDrop>,
}

impl Connection {
    async fn start(
        env: &Env,
        io: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    ) -> Result<Self, HttpError> {
        let (Self { sender, .. }, driver) = Self::over(io).await?;
        let _driver = Some(env.spawn("http-client", driver).abort_on_drop());
        Ok(Self { sender, _driver })
    }

    /// A connection over `io`, and its driver, which the caller must spawn. The driver ends when
    /// the connection is dropped.
    ///
    /// # Errors
    /// [`HttpError::Exchange`], although no request was sent.
    pub async fn over(
        io: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    ) -> Result<(Self, BoxFuture<'static, ()>), HttpError> {
        let (sender, connection) = handshake(TokioIo::new(io)).await?;
        // The request that it carries gets the error.
        let driver: BoxFuture<'static, ()> = Box::pin(async { drop(connection.await) });
        Ok((
            Self {
                sender,
                _driver: None,
            },
            driver,
        ))
    }

    /// Waits until it can carry another request; `false` if it has closed.
    pub async fn ready(&mut self) -> bool {
        self.sender.ready().await.is_ok()
    }

    /// Sends `request` and reads the response. Reading stops once the body exceeds `bytes_max`, so
    /// a longer body may be incomplete, and the connection must not be reused after it.
    ///
    /// # Errors
    /// [`HttpError::Exchange`].
    #[inline(never)]
    pub fn send(
        &mut self,
        request: Request<Full<Bytes>>,
        bytes_max: usize,
    ) -> BoxFuture<'_, Result<Response<Bytes>, HttpError>> {
        Box::pin(async move {
            let (head, mut body) = self.sender.send_request(request).await?.into_parts();
            let mut contents = BytesMut::new();
            while contents.len() <= bytes_max
                && let Some(frame) = body.frame().await
            {
                contents.extend_from_slice(frame?.data_ref().map_or(&[], |data| data));
            }
            Ok(Response::from_parts(head, contents.freeze()))
        })
    }

    /// Sends `request`, and closes the connection without waiting for the response's body.
    ///
    /// # Errors
    /// [`HttpError::Exchange`].
    #[inline(never)]
    pub fn send_for_status(
        self,
        request: Request<Full<Bytes>>,
    ) -> BoxFuture<'static, Result<StatusCode, HttpError>> {
        Box::pin(async move {
            // Moved whole: capturing only the sender would drop the driver at once.
            let mut connection = self;
            Ok(connection.sender.send_request(request).await?.status())
        })
    }
}

/// A TLS client that trusts `roots` and presents no certificate.
#[must_use]
pub fn tls_connector(roots: RootCertStore) -> TlsConnector {
    #[expect(
        deprecated,
        reason = "ring has no post-quantum key exchange, but builds with a C compiler alone"
    )]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("ring supports the default versions of TLS");
    Arc::new(config.with_root_certificates(roots).with_no_client_auth()).into()
}

/// The usable authorities in `pem`, which may be none.
#[must_use]
pub fn pem_roots(pem: &str) -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(CertificateDer::pem_slice_iter(pem.as_bytes()).flatten());
    roots
}

/// The system's authorities, or those that `SSL_CERT_FILE` or `SSL_CERT_DIR` names. Blocks.
#[must_use]
pub fn system_roots() -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    roots
}

/// The name that the certificate of `host` must have.
///
/// # Errors
/// `host` is neither a DNS name nor an IP address.
pub fn server_name(host: &str) -> Result<ServerName<'static>, InvalidDnsNameError> {
    ServerName::try_from(host.trim_matches(['[', ']']).to_owned())
}

/// Whether `url` is one of HTTPS, or of HTTP on this machine.
#[must_use]
pub fn is_secure_url(url: &str) -> bool {
    let Ok(uri) = url.parse::<Uri>() else {
        return false;
    };
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    let is_local = host == "localhost" || host.parse::<IpAddr>().is_ok_and(|it| it.is_loopback());
    uri.scheme_str()
        .is_some_and(|scheme| scheme == "https" || (scheme == "http" && is_local))
}
