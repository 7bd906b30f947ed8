//! HTTP/1.1 requests to one endpoint, over connections that are kept open.
//!
//! Does not: retry, follow redirects, or use a proxy.

use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::Env;
use hedgerow_http::client::{Connection, HttpClient, Transport};
use http_body_util::Full;
use hyper::http::response::Parts;
use hyper::{Request, StatusCode};

use crate::target::{Endpoint, authorities};

/// For the name's look-up, TCP and TLS.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// From connecting to the end of the response. With 8 chunks in flight it allows 70 kB/s.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);

pub(super) struct Client {
    env: Env,
    /// An error if the CA file is unusable, which every request then reports.
    http: Result<HttpClient, &'static str>,
    /// At most as many as there were requests at once.
    idle: Mutex<Vec<Connection>>,
}

impl Client {
    pub(super) fn new(env: Env, endpoint: Endpoint, ca_pem: Option<String>) -> Self {
        let transport = match (endpoint.is_https, ca_pem) {
            (false, _) => Ok(Transport::Plain),
            (true, None) => Ok(Transport::Tls),
            (true, Some(pem)) => authorities(&pem).map(Transport::TlsWithRoots),
        };
        let http =
            |transport| HttpClient::new(env.clone(), &endpoint.host, endpoint.port, transport);
        Self {
            http: transport.map(http),
            env,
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
        let (head, body) = self.respond(request, bytes_max).await?;
        Ok((head.status, body))
    }

    /// The same with the response's headers.
    pub(super) async fn respond(
        &self,
        request: Request<Full<Bytes>>,
        bytes_max: usize,
    ) -> Result<(Parts, Bytes), String> {
        let exchange = self.exchange(request, bytes_max);
        let late = |_| format!("no answer within {} s", REQUEST_TIMEOUT.as_secs());
        (self.env.timeout(REQUEST_TIMEOUT, exchange).await).map_err(late)?
    }

    async fn exchange(
        &self,
        request: Request<Full<Bytes>>,
        bytes_max: usize,
    ) -> Result<(Parts, Bytes), String> {
        let mut connection = self.connection().await?;
        let response = connection.send(request, bytes_max).await;
        let (head, body) = response.map_err(|error| error.to_string())?.into_parts();
        if body.len() <= bytes_max {
            self.idle().push(connection);
        }
        Ok((head, body))
    }

    async fn connection(&self) -> Result<Connection, String> {
        loop {
            let Some(mut connection) = self.idle().pop() else {
                let late = |_| format!("no connection within {} s", CONNECT_TIMEOUT.as_secs());
                return (self.env.timeout(CONNECT_TIMEOUT, self.connect()).await).map_err(late)?;
            };
            if connection.ready().await {
                return Ok(connection);
            }
        }
    }

    async fn connect(&self) -> Result<Connection, String> {
        let http = self.http.as_ref().map_err(|why| *why)?;
        http.connect().await.map_err(|error| error.to_string())
    }
}
