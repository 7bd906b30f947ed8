//! [`WebhookClient`]: posts JSON to webhooks, and reuses connections while there is more to post.
//!
//! Invariant: an error never quotes the URL's path, the token or the response's body.
//! Does not: follow redirects, or use a proxy.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::{BoxFuture, Env, Instant};
use hedgerow_protocol::Webhook;
use http_body_util::Full;
use hyper::{Request, StatusCode, Uri, header};
use rustls::CertificateError;
use tokio::sync::Semaphore;

use crate::client::{Connection, HttpClient, HttpError, Transport};

/// From connecting to the end of the response.
const POST_TIMEOUT: Duration = Duration::from_secs(10);
/// Connections to one URL, whichever buckets they are for. A path that hangs takes none of another.
const CONNECTIONS_MAX: usize = 32;
/// An unused connection is closed this soon, since a simple server serves one at a time.
const IDLE_TIME: Duration = Duration::from_millis(500);
/// An unused server is forgotten after this, so that the system's authorities are read anew.
const SERVER_IDLE_TIME: Duration = Duration::from_secs(300);
/// Of a response's body, which is read only to reuse the connection.
const RESPONSE_BYTES_MAX: usize = 64 << 10;

/// A URL, and the authorities that are trusted for it.
type Origin = (String, Option<String>);
type Servers = Mutex<BTreeMap<Origin, (Instant, Arc<Server>)>>;

struct Server {
    client: HttpClient,
    turns: Semaphore,
    /// With the time since which each is unused.
    idle: Mutex<Vec<(Instant, Connection)>>,
}

/// The webhook connections of one node.
pub struct WebhookClient {
    env: Env,
    servers: Arc<Servers>,
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no panic under this lock")
}

impl WebhookClient {
    /// A client without connections.
    #[must_use]
    pub fn new(env: Env) -> Self {
        let servers = Arc::default();
        Self { env, servers }
    }

    /// Posts `message`. Only a 2xx status is success.
    ///
    /// # Errors
    /// Why it failed. The webhook may have received the message all the same.
    #[inline(never)]
    pub fn post<'a>(
        &'a self,
        to: &'a Webhook,
        message: Bytes,
    ) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let uri: Uri = to.url.0.parse().map_err(|_| "the URL is not valid")?;
            let server = self.server(&uri, to.ca_pem.as_deref())?;
            let _turn = server.turns.acquire().await;
            let sent = (self.env).timeout(POST_TIMEOUT, self.send(&server, (&uri, to), message));
            let late = |_| format!("no answer within {} s", POST_TIMEOUT.as_secs());
            match sent.await.map_err(late)?? {
                status if status.is_success() => Ok(()),
                status => Err(format!("it answered {status}")),
            }
        })
    }

    async fn send(
        &self,
        server: &Server,
        (uri, to): (&Uri, &Webhook),
        message: Bytes,
    ) -> Result<StatusCode, String> {
        let mut reused = locked(&server.idle).pop().map(|(_, connection)| connection);
        loop {
            let is_new = reused.is_none();
            let mut connection = match reused.take() {
                Some(connection) => connection,
                None => server.client.connect().await.map_err(|it| explained(&it))?,
            };
            if !is_new && !connection.ready().await {
                continue;
            }
            let request = request(uri, to, message.clone())?;
            match connection.send(request, RESPONSE_BYTES_MAX).await {
                Ok(response) => {
                    if response.body().len() <= RESPONSE_BYTES_MAX {
                        locked(&server.idle).push((self.env.now(), connection));
                    }
                    return Ok(response.status());
                }
                Err(error) if is_new => return Err(error.to_string()),
                // The server closed it just then.
                Err(_) => {}
            }
        }
    }

    fn server(&self, uri: &Uri, ca_pem: Option<&str>) -> Result<Arc<Server>, String> {
        let authority = uri.authority().ok_or("the URL has no host")?;
        let origin = (uri.to_string(), ca_pem.map(str::to_owned));
        let mut servers = locked(&self.servers);
        if let Some((used, server)) = servers.get_mut(&origin) {
            *used = self.env.now();
            return Ok(Arc::clone(server));
        }
        let transport = Transport::of_url(uri, ca_pem)?;
        let (host, port) = (authority.host(), authority.port_u16());
        let server = Arc::new(Server {
            client: HttpClient::new(self.env.clone(), host, port, transport),
            turns: Semaphore::new(CONNECTIONS_MAX),
            idle: Mutex::default(),
        });
        if servers.is_empty() {
            let closing = close_idle(self.env.clone(), Arc::downgrade(&self.servers));
            self.env.spawn("webhook-connections", closing);
        }
        servers.insert(origin, (self.env.now(), Arc::clone(&server)));
        Ok(server)
    }
}

/// rustls has no sentence for the certificate that `openssl req -x509` makes by default.
fn explained(error: &HttpError) -> String {
    if let HttpError::Tls(io) = error
        && let Some(rustls::Error::InvalidCertificate(CertificateError::Other(other))) =
            io.get_ref().and_then(|it| it.downcast_ref())
        && let Some(webpki::Error::CaUsedAsEndEntity) = other.0.downcast_ref()
    {
        let text = "TLS: its certificate is marked as an authority's: give it one with \
                    basicConstraints=CA:FALSE";
        return text.into();
    }
    error.to_string()
}

/// Runs while there is a server.
async fn close_idle(env: Env, servers: Weak<Servers>) {
    loop {
        env.sleep(IDLE_TIME).await;
        let Some(servers) = servers.upgrade() else {
            return;
        };
        let (mut servers, now) = (locked(&servers), env.now());
        servers.retain(|_, (used, server)| {
            locked(&server.idle).retain(|(since, _)| now.since(*since) < IDLE_TIME);
            now.since(*used) < SERVER_IDLE_TIME
        });
        if servers.is_empty() {
            return;
        }
    }
}

fn request(uri: &Uri, to: &Webhook, message: Bytes) -> Result<Request<Full<Bytes>>, String> {
    let query = uri.query().map(|query| format!("?{query}"));
    let agent = concat!("hedgerow/", env!("CARGO_PKG_VERSION"));
    let mut request = Request::post(format!("{}{}", uri.path(), query.unwrap_or_default()))
        .header(header::HOST, uri.authority().map_or("", |it| it.as_str()))
        .header(header::CONTENT_TYPE, "application/json")
        .header(header::USER_AGENT, agent);
    if let Some(value) = &to.authorization {
        request = request.header(header::AUTHORIZATION, &value.0);
    }
    (request.body(Full::new(message))).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_authority_s_certificate_gets_the_advice() {
        let cause = rustls::OtherError(Arc::new(webpki::Error::CaUsedAsEndEntity));
        let refusal = rustls::Error::from(CertificateError::Other(cause));
        let text = refusal.to_string();
        let said = |io| explained(&HttpError::Tls(io));
        assert!(said(std::io::Error::other(refusal)).contains("CA:FALSE"));
        assert!(!said(std::io::Error::other(text)).contains("CA:FALSE"));
    }
}
