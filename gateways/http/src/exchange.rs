//! [`Exchange`]: one request and its response, with their memory and their metrics.
//!
//! Invariant: only a request that has changed nothing is refused here.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use hedgerow_env::Instant;
use http_body_util::{BodyExt as _, Full};
use hyper::body::{Body as _, Frame, Incoming, SizeHint};
use hyper::header::{self, HeaderValue};
use hyper::{Method, Request, Response, StatusCode};

use crate::accept::Source;
use crate::budget::{Budget, Reservation};
use crate::limits::MEMORY_TIMEOUT;
use crate::metrics::Sample;
use crate::pace::Activity;
use crate::request_body::{Received, RequestBody};
use crate::server::Shared;
use crate::watched::Watch;
use crate::{Body, BodyError, Client, Operation};

/// For a request that no handler has named.
const OTHER: Operation = Operation("other");

/// Why a request does not reach the handler.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Refusal {
    TooManyConnections,
    TooManyBodies,
    NeedsHttps,
}

impl Refusal {
    /// 503 is what S3 and Swift clients retry with a backoff.
    fn response(self) -> Response<Body> {
        let busy = StatusCode::SERVICE_UNAVAILABLE;
        let (status, text) = match self {
            Self::TooManyConnections => (busy, "too many open connections: close some, or retry\n"),
            Self::TooManyBodies => (busy, "too many transfers are in progress: retry\n"),
            Self::NeedsHttps => (
                StatusCode::BAD_REQUEST,
                "this port serves HTTPS: use https:// in the URL\n",
            ),
        };
        let body = Full::new(Bytes::from(text)).map_err(|never| match never {});
        let mut response = Response::new(body.boxed_unsync());
        *response.status_mut() = status;
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain"));
        if status == busy {
            headers.insert(header::RETRY_AFTER, HeaderValue::from(1));
        }
        response
    }
}

/// The handler does not know the request's outcome, so the connection is closed.
#[derive(Debug, thiserror::Error)]
#[error("the request has no response")]
pub(crate) struct Unanswered;

/// Lives from a request's head to the end of its response.
pub(crate) struct Exchange {
    server: Arc<Shared>,
    watch: Watch,
    source: Source,
    began: Instant,
    operation: Operation,
    status: Option<StatusCode>,
    received: Arc<Received>,
    sent_bytes: u64,
    memory: Reservation,
}

impl Exchange {
    pub(crate) fn begin(server: Arc<Shared>, watch: Watch, source: Source) -> Self {
        watch.step(|activity, _| activity.request_began());
        Self {
            began: server.env.now(),
            server,
            watch,
            source,
            operation: OTHER,
            status: None,
            received: Arc::default(),
            sent_bytes: 0,
            memory: Reservation::default(),
        }
    }

    /// Answers `request`, with `refusal` if there is one.
    pub(crate) async fn run(
        mut self,
        request: Request<Incoming>,
        refusal: Option<Refusal>,
    ) -> Result<Response<ResponseBody>, Unanswered> {
        let (server, received) = (Arc::clone(&self.server), Arc::clone(&self.received));
        let request = request.map(|body| RequestBody::new(server, body, received).boxed_unsync());
        let mut response = match refusal {
            Some(refusal) => refusal.response(),
            None => self.handle(request).await.ok_or(Unanswered)?,
        };
        self.status = Some(response.status());
        // The rest of the body is not awaited, so the client must not reuse the connection.
        if !self.received.is_complete.load(Relaxed) {
            let close = HeaderValue::from_static("close");
            response.headers_mut().insert(header::CONNECTION, close);
        }
        Ok(response.map(|body| ResponseBody {
            body,
            exchange: self,
        }))
    }

    async fn handle(&mut self, request: Request<Body>) -> Option<Response<Body>> {
        let is_download = request.method() == Method::GET;
        if !is_download && !self.reserve(streamed_length(&request)).await {
            return Some(Refusal::TooManyBodies.response());
        }
        let client = Client {
            address: Some(self.source.0).filter(|address| !address.is_unspecified()),
            is_secure: self.server.tls.is_some(),
        };
        let handler = Arc::clone(&self.server.handler);
        let response = handler.handle(client, request).await?;
        self.operation = response.extensions().get().copied().unwrap_or(OTHER);
        // A download reads ahead only once its body is polled.
        if is_download && !self.reserve(response_length(&response)).await {
            return Some(Refusal::TooManyBodies.response());
        }
        Some(response)
    }

    /// Whether there is memory for a body of `length` bytes, after waiting for it.
    async fn reserve(&mut self, length: Option<u64>) -> bool {
        if !Budget::counts(length) {
            return true;
        }
        let reserved = self.server.budget.reserve(self.source.network(), length);
        let Ok(memory) = self.server.env.timeout(MEMORY_TIMEOUT, reserved).await else {
            self.server.metrics.limited("memory");
            return false;
        };
        self.memory = memory;
        true
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        self.watch.step(Activity::response_ended);
        self.server.metrics.record(&Sample {
            operation: self.operation,
            status: self.status,
            duration: self.server.env.now().since(self.began),
            received_bytes: self.received.bytes.load(Relaxed),
            sent_bytes: self.sent_bytes,
        });
    }
}

/// How much `request` moves into the store. A PUT or COPY without a body may copy any amount.
fn streamed_length(request: &Request<Body>) -> Option<u64> {
    let may_copy = matches!(request.method().as_str(), "PUT" | "COPY");
    let length = request.body().size_hint().exact();
    length.filter(|&length| length > 0 || !may_copy)
}

fn response_length(response: &Response<Body>) -> Option<u64> {
    let declared = || {
        let length = response.headers().get(header::CONTENT_LENGTH)?;
        length.to_str().ok()?.parse().ok()
    };
    response.body().size_hint().exact().or_else(declared)
}

/// A response's body, whose end is that of its exchange.
pub(crate) struct ResponseBody {
    body: Body,
    exchange: Exchange,
}

impl hyper::body::Body for ResponseBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        if let Some(Ok(frame)) = &frame {
            self.exchange.sent_bytes += frame.data_ref().map_or(0, Bytes::len) as u64;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
