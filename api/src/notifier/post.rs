//! One HTTP POST to a webhook.
//!
//! Invariant: an error never quotes the URL's path or the response's body.
//! Does not: follow redirects, or use a proxy.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{Either, select};
use hedgerow_env::{Env, StreamKind};
use hedgerow_protocol::WebhookUrl;
use http_body_util::Full;
use hyper::{Request, Uri, header};
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;

/// From connecting to the response's status.
const POST_TIMEOUT: Duration = Duration::from_secs(10);

/// Posts the JSON `body`. Only a 2xx status is success.
pub(super) async fn post(env: &Env, url: &WebhookUrl, body: Vec<u8>) -> Result<(), String> {
    let posted = env.timeout(POST_TIMEOUT, connect_and_send(env, url, body));
    let late = |_| format!("no answer within {} s", POST_TIMEOUT.as_secs());
    posted.await.map_err(late)?
}

async fn connect_and_send(env: &Env, url: &WebhookUrl, body: Vec<u8>) -> Result<(), String> {
    let uri: Uri = url.0.parse().map_err(|_| "the URL is not valid")?;
    let authority = uri.authority().ok_or("the URL has no host")?;
    let is_https = uri.scheme_str() == Some("https");
    let port = uri.port_u16().unwrap_or(if is_https { 443 } else { 80 });
    let query = uri.query().map(|query| format!("?{query}"));
    let request = Request::post(format!("{}{}", uri.path(), query.unwrap_or_default()))
        .header(header::HOST, authority.as_str())
        .header(header::CONTENT_TYPE, "application/json")
        .header(
            header::USER_AGENT,
            concat!("hedgerow/", env!("CARGO_PKG_VERSION")),
        )
        .body(Full::new(Bytes::from(body)))
        .map_err(|error| error.to_string())?;
    let address = format!("{}:{port}", authority.host());
    let stream = env.network().connect(&address, StreamKind::Client).await;
    let io = stream.map_err(|error| error.to_string())?.into_io();
    if !is_https {
        return send(io, request).await;
    }
    let host = authority.host().trim_matches(['[', ']']).to_owned();
    let name = ServerName::try_from(host).map_err(|error| error.to_string())?;
    let connector = env.blocking("system-certificates", connector).await?;
    let io = connector.connect(name, io).await;
    send(io.map_err(|error| format!("TLS: {error}"))?, request).await
}

/// Trusts the system's authorities, or those that `SSL_CERT_FILE` or `SSL_CERT_DIR` names.
fn connector() -> Result<TlsConnector, String> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    let config = ClientConfig::builder_with_provider(crate::crypto_provider())
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?;
    let config = config.with_root_certificates(roots).with_no_client_auth();
    Ok(Arc::new(config).into())
}

async fn send(
    io: impl AsyncRead + AsyncWrite + Unpin,
    request: Request<Full<Bytes>>,
) -> Result<(), String> {
    let handshake = hyper::client::conn::http1::handshake(TokioIo::new(io)).await;
    let (mut sender, connection) = handshake.map_err(|error| error.to_string())?;
    let response = match select(pin!(sender.send_request(request)), pin!(connection)).await {
        Either::Left((response, _)) => response,
        // The response may have come with the connection's end.
        Either::Right((Ok(()), response)) => response.await,
        Either::Right((Err(error), _)) => Err(error),
    };
    match response.map_err(|error| error.to_string())?.status() {
        status if status.is_success() => Ok(()),
        status => Err(format!("it answered {status}")),
    }
}
