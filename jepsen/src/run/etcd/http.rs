//! One persistent HTTP/1.1 connection for POSTing JSON: hyper's client over a stream of [`Env`].
//!
//! Invariant: an error says whether the request may have reached the server.
//! Does not: time out; the runner puts a deadline on every operation.

use std::error::Error;

use bytes::Bytes;
use hedgerow_env::{AbortOnDrop, Env, StreamKind};
use http_body_util::{BodyExt as _, Full, LengthLimitError, Limited};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::header::{CONTENT_TYPE, HOST};
use hyper_util::rt::TokioIo;

/// The largest response body that is read; etcd limits a value to 1.5 MiB.
const BODY_BYTES_MAX: usize = 8 << 20;

/// Why there is no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum HttpError {
    /// Nothing was sent.
    #[error("{0}")]
    NotSent(String),
    /// The server may have executed the request.
    #[error("{0}")]
    Unknown(String),
}

/// A status and a body.
pub(super) struct Answer {
    pub(super) status: u16,
    pub(super) body: Bytes,
}

/// A connection. Dropping it closes the stream; drop it after an error.
pub(super) struct Connection {
    sender: SendRequest<Full<Bytes>>,
    host: String,
    _driver: AbortOnDrop,
}

impl Connection {
    pub(super) async fn open(env: &Env, address: &str) -> Result<Self, HttpError> {
        let stream = env.network().connect(address, StreamKind::Client).await;
        let io = TokioIo::new(stream.map_err(not_sent)?.into_io());
        let (sender, connection) = handshake(io).await.map_err(not_sent)?;
        // An error of the connection also fails the request in flight, which reports it.
        let driver = env.spawn("etcd-http", async move { drop(connection.await) });
        Ok(Self {
            sender,
            host: address.to_owned(),
            _driver: driver.abort_on_drop(),
        })
    }

    /// Sends one request and reads its response.
    pub(super) async fn post(&mut self, path: &str, body: String) -> Result<Answer, HttpError> {
        let request = hyper::Request::post(path)
            .header(HOST, &self.host)
            .header(CONTENT_TYPE, "application/json")
            .body(Full::from(body))
            .map_err(not_sent)?;
        self.sender.ready().await.map_err(not_sent)?;
        let response = self.sender.send_request(request).await;
        let (head, body) = response.map_err(|error| unknown(&error))?.into_parts();
        match Limited::new(body, BODY_BYTES_MAX).collect().await {
            Ok(body) => Ok(Answer {
                status: head.status.as_u16(),
                body: body.to_bytes(),
            }),
            Err(error) if error.is::<LengthLimitError>() => Err(HttpError::Unknown(format!(
                "the response is larger than {} MiB",
                BODY_BYTES_MAX >> 20
            ))),
            Err(error) => Err(unknown(&*error)),
        }
    }
}

fn not_sent(error: impl Error) -> HttpError {
    HttpError::NotSent(error.to_string())
}

/// hyper's own message names only the stage that failed; the cause is its source.
fn unknown(error: &dyn Error) -> HttpError {
    HttpError::Unknown(match error.source() {
        Some(source) => format!("{error}: {source}"),
        None => error.to_string(),
    })
}
