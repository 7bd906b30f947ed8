//! [`KeystoneClient`]: the two HTTP requests to Keystone, each on a connection of its own.
//!
//! Invariant: an error never quotes a token or the password.
//! Does not: time out, follow redirects, or use a proxy.

use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::{Either, select};
use hedgerow_env::{Env, StreamKind};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::http::request::Builder;
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;

use crate::KeystoneConfig;
use crate::gateway::parse_url;

/// A token's description without the catalogue has a few KiB.
const ANSWER_BYTES_MAX: usize = 256 << 10;

pub(super) struct Answer {
    pub(super) status: StatusCode,
    pub(super) subject_token: Option<String>,
    pub(super) body: Bytes,
}

pub(super) struct KeystoneClient {
    env: Env,
    address: String,
    host: String,
    path: String,
    tls: Option<(TlsConnector, ServerName<'static>)>,
}

impl KeystoneClient {
    pub(super) fn new(env: &Env, config: &KeystoneConfig) -> Result<Self, String> {
        let wrong_url = || "the URL must be like https://HOST:5000/v3".to_owned();
        let uri = parse_url(&config.url).ok_or_else(wrong_url)?;
        let (authority, base) = (uri.authority(), uri.path().trim_end_matches('/'));
        let authority = (authority.filter(|_| base.ends_with("/v3"))).ok_or_else(wrong_url)?;
        let tls = if uri.scheme_str() == Some("https") {
            let host = authority.host().trim_matches(['[', ']']).to_owned();
            let name = ServerName::try_from(host).map_err(|_| wrong_url())?;
            Some((connector(config.ca_pem.as_deref())?, name))
        } else if config.ca_pem.is_some() {
            return Err("a certificate authority needs an https URL".into());
        } else {
            None
        };
        let port = uri
            .port_u16()
            .unwrap_or(if tls.is_some() { 443 } else { 80 });
        Ok(Self {
            env: env.clone(),
            address: format!("{}:{port}", authority.host()),
            host: authority.to_string(),
            path: format!("{base}/auth/tokens?nocatalog"),
            tls,
        })
    }

    pub(super) async fn login(&self, json: String) -> Result<Answer, String> {
        let request = Request::post(&self.path).header("content-type", "application/json");
        self.send(request, json.into()).await
    }

    pub(super) async fn validate(&self, own: &str, subject: &str) -> Result<Answer, String> {
        let request = Request::get(&self.path).header("x-auth-token", own);
        let request = request.header("x-subject-token", subject);
        self.send(request, Bytes::new()).await
    }

    async fn send(&self, request: Builder, body: Bytes) -> Result<Answer, String> {
        let request = (request.header("host", &self.host))
            .header("accept", "application/json")
            .body(Full::new(body))
            .map_err(|error| error.to_string())?;
        let connecting = self
            .env
            .network()
            .connect(&self.address, StreamKind::Client);
        let io = (connecting.await.map_err(|error| error.to_string())?).into_io();
        let Some((connector, name)) = &self.tls else {
            return exchange(io, request).await;
        };
        let io = connector.connect(name.clone(), io).await;
        exchange(io.map_err(|error| format!("TLS: {error}"))?, request).await
    }
}

fn connector(ca_pem: Option<&str>) -> Result<TlsConnector, String> {
    let certificates = match ca_pem {
        Some(pem) => CertificateDer::pem_slice_iter(pem.as_bytes())
            .collect::<Result<_, _>>()
            .map_err(|error| format!("the certificate authority is not PEM: {error}"))?,
        None => rustls_native_certs::load_native_certs().certs,
    };
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates);
    if roots.is_empty() {
        return Err("no certificate authority was found for the https URL".into());
    }
    #[expect(deprecated, reason = "ring is the provider of all TLS here")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?;
    Ok(Arc::new(config.with_root_certificates(roots).with_no_client_auth()).into())
}

async fn exchange(
    io: impl AsyncRead + AsyncWrite + Unpin,
    request: Request<Full<Bytes>>,
) -> Result<Answer, String> {
    let handshake = hyper::client::conn::http1::handshake(TokioIo::new(io)).await;
    let (mut sender, connection) = handshake.map_err(|error| error.to_string())?;
    let answer = async move {
        let response = sender.send_request(request).await;
        let (head, body) = response.map_err(|error| error.to_string())?.into_parts();
        let body = Limited::new(body, ANSWER_BYTES_MAX).collect().await;
        let token = head.headers.get("x-subject-token");
        Ok(Answer {
            status: head.status,
            subject_token: token.and_then(|token| token.to_str().ok().map(str::to_owned)),
            body: body.map_err(|error| error.to_string())?.to_bytes(),
        })
    };
    // Boxed, so that a connection that has ended is dropped, which ends the answer too.
    match select(pin!(answer), Box::pin(connection)).await {
        Either::Left((answer, _)) => answer,
        Either::Right((_ended, answer)) => answer.await,
    }
}
