//! [`Exchange`]: one request and its response, with their memory and their metrics.
//!
//! Invariant: only a request that has changed nothing is refused here.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::{InFlight, Instant, RunningRequest, Slot};
use hedgerow_protocol::{IoKind, IoStage, RequestNotes, RequestScope, RequestTrace, RequestWait};
use http_body_util::{BodyExt as _, Empty, Full};
use hyper::body::{Body as _, Frame, Incoming, SizeHint};
use hyper::header::{self, HeaderValue};
use hyper::{Method, Request, Response, StatusCode, Uri};

use crate::accept::Source;
use crate::budget::{Accounts, Need};
use crate::limits::{
    BUFFER_BYTES, DOCUMENT_BYTES, DOWNLOAD_BYTES, FIRST_PIECE_BYTES, SMALL_BODY_BYTES, UPLOAD_BYTES,
};
use crate::pace::Activity;
use crate::request_body::{Received, RequestBody};
use crate::request_memory::RequestMemory;
use crate::server::Shared;
use crate::watched::Watch;
use crate::{Body, BodyError, Client, Handler, Operation, Served};

/// For a request that no handler has named.
const OTHER: Operation = Operation("other");
/// The time that a small response, and the end of a large one, get to leave the socket's buffer.
const DELIVERY_TIMES: [Duration; 2] = [Duration::from_millis(5), Duration::from_millis(200)];

/// Why a request does not reach the handler.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Refusal {
    TooManyConnections,
    TooManyBodies,
    NeedsHttps,
    HandingOver,
}

impl Refusal {
    /// 503 is what S3 and Swift clients retry with a backoff.
    fn response(self) -> Response<Body> {
        let busy = StatusCode::SERVICE_UNAVAILABLE;
        let (status, text) = match self {
            Self::TooManyConnections => (busy, "too many open connections: close some, or retry\n"),
            Self::TooManyBodies => (busy, "too many transfers are in progress: retry\n"),
            Self::HandingOver => (busy, "this node hands its clients over to another: retry\n"),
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
        if self == Self::HandingOver {
            headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
        } else if status == busy {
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
    method: Method,
    uri: Uri,
    notes: RequestNotes,
    operation: Operation,
    status: Option<StatusCode>,
    received: Arc<Received>,
    sent_bytes: u64,
    accounts: Arc<Accounts>,
    /// Shared with the frames that wait to be written.
    memory: Option<Arc<RequestMemory>>,
    in_flight: Option<InFlight>,
    running: Option<RunningRequest>,
    trace: RequestTrace,
}

impl Exchange {
    pub(crate) fn begin(
        server: Arc<Shared>,
        watch: Watch,
        source: Source,
        accounts: Arc<Accounts>,
    ) -> Self {
        watch.step(|activity, _| activity.request_began());
        Self {
            began: server.env.now(),
            server,
            watch,
            source,
            method: Method::GET,
            uri: Uri::default(),
            notes: RequestNotes::kept(),
            operation: OTHER,
            status: None,
            received: Arc::default(),
            sent_bytes: 0,
            accounts,
            memory: None,
            in_flight: None,
            running: None,
            trace: RequestTrace::default(),
        }
    }

    /// Answers `request`, with `refusal` if there is one.
    pub(crate) async fn run(
        mut self,
        request: Request<Incoming>,
        mut refusal: Option<Refusal>,
        slot: &Slot,
    ) -> Result<Response<ResponseBody>, Unanswered> {
        self.running = Some(slot.request());
        (self.method, self.uri) = (request.method().clone(), request.uri().clone());
        if let Some(drain) = self.server.drain.get() {
            let is_admitted = self.in_flight.insert(drain.enter().await).is_admitted();
            refusal = refusal.or((!is_admitted).then_some(Refusal::HandingOver));
        }
        let (server, received) = (Arc::clone(&self.server), Arc::clone(&self.received));
        self.trace = server.handler.trace(kind_of(&request));
        let trace = self.trace.clone();
        let request =
            request.map(|body| RequestBody::new(server, body, received, trace).boxed_unsync());
        let mut response = match refusal {
            Some(refusal) => refusal.response(),
            None => self.handle(request).await.ok_or(Unanswered)?,
        };
        self.status = Some(response.status());
        self.memory.iter().for_each(|it| it.note_response());
        if shows_admission(&response) {
            slot.prove();
        }
        // The rest of the body is not awaited, so the client must not reuse the connection.
        if !self.received.is_complete.load(Relaxed)
            || self.has_costly_buffer()
            || self.server.connections.is_crowded()
        {
            let close = HeaderValue::from_static("close");
            response.headers_mut().insert(header::CONNECTION, close);
        }
        Ok(response.map(|body| ResponseBody {
            body,
            exchange: self,
            sending: None,
        }))
    }

    /// A large body has grown the connection's read buffer beyond what a connection counts for. Such
    /// connections are kept only while there are few.
    fn has_costly_buffer(&self) -> bool {
        let memory = self.server.env.client_memory();
        self.received.bytes.load(Relaxed) > SMALL_BODY_BYTES
            && memory.connections() * BUFFER_BYTES as u64 > memory.limit_bytes() / 4
    }

    async fn handle(&mut self, mut request: Request<Body>) -> Option<Response<Body>> {
        let is_download = request.method() == Method::GET;
        let (need, bytes_max) = match is_download {
            true => (Need::Brief(FIRST_PIECE_BYTES), DOWNLOAD_BYTES),
            false => {
                let need = need_of(&request, &*self.server.handler);
                (need, need.bytes())
            }
        };
        let (node, own) = (
            (&self.server, &self.accounts),
            (&self.trace, &self.received),
        );
        let memory = RequestMemory::new(node, own, bytes_max);
        if !memory.reserve(need).await {
            return Some(Refusal::TooManyBodies.response());
        }
        self.memory = Some(Arc::clone(&memory));
        request.extensions_mut().insert(RequestScope {
            trace: self.trace.clone(),
            host: Some(Arc::<RequestMemory>::clone(&memory)),
            notes: self.notes.clone(),
        });
        match is_download {
            true => self.download(request, &memory).await,
            false => self.ask(request).await,
        }
    }

    /// The handler reads the first piece, and reads on only once the body is polled. A large response
    /// that has to wait for memory is dropped, and asked for again.
    async fn download(
        &mut self,
        request: Request<Body>,
        memory: &RequestMemory,
    ) -> Option<Response<Body>> {
        let (head, body) = request.into_parts();
        let response = self.ask(Request::from_parts(head.clone(), body)).await?;
        let length = response_length(&response).unwrap_or(u64::MAX);
        if length <= FIRST_PIECE_BYTES {
            memory.shrink_to(length);
            return Some(response);
        }
        if memory.is_limited() || memory.try_reserve(Need::Stream(length.min(DOWNLOAD_BYTES))) {
            return Some(response);
        }
        drop(response);
        if !memory.reserve(Need::Stream(DOWNLOAD_BYTES)).await {
            return Some(Refusal::TooManyBodies.response());
        }
        let body = Empty::new().map_err(|never| match never {}).boxed_unsync();
        self.ask(Request::from_parts(head, body)).await
    }

    async fn ask(&mut self, request: Request<Body>) -> Option<Response<Body>> {
        let client = Client {
            address: Some(self.source.0).filter(|address| !address.is_unspecified()),
            is_secure: self.server.tls.is_some(),
        };
        let handler = Arc::clone(&self.server.handler);
        let response = handler.handle(client, request).await?;
        self.operation = response.extensions().get().copied().unwrap_or(OTHER);
        Some(response)
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        self.watch.step(Activity::response_ended);
        if let Some(request) = self.in_flight.as_ref().filter(|it| it.is_admitted()) {
            let time = DELIVERY_TIMES[usize::from(self.sent_bytes > SMALL_BODY_BYTES)];
            request.delivered_by(self.server.env.now() + time);
        }
        let received_bytes = self.received.bytes.load(Relaxed);
        if self.status.is_some_and(|status| !status.is_server_error()) {
            self.trace.succeed(received_bytes + self.sent_bytes);
        }
        let server = &self.server;
        let served = Served {
            facts: self.notes.take(),
            method: std::mem::take(&mut self.method),
            uri: std::mem::take(&mut self.uri),
            address: self.source.0,
            operation: self.operation,
            status: self.status,
            duration: self.server.env.now().since(self.began),
            received_bytes,
            sent_bytes: self.sent_bytes,
        };
        server.metrics.record(&served);
        server.handler.served(&served);
        (server.access_log.iter()).for_each(|log| log.add(server.protocol, &served));
    }
}

/// Whether a response shows that the client may use the gateway. Anybody can get the other errors,
/// also for a bucket that does not exist.
fn shows_admission(response: &Response<Body>) -> bool {
    let (status, is_for_anybody) = (
        response.status(),
        response.extensions().get::<crate::ForAnybody>(),
    );
    (status.is_success() || status == StatusCode::NOT_MODIFIED) && is_for_anybody.is_none()
}

fn kind_of(request: &Request<Incoming>) -> IoKind {
    match *request.method() {
        Method::GET => IoKind::Read,
        _ if request.body().is_end_stream() => IoKind::Other,
        _ => IoKind::Write,
    }
}

/// What a request other than a GET needs. A PUT or COPY without a body may copy any amount.
fn need_of(request: &Request<Body>, handler: &dyn Handler) -> Need {
    let may_copy = matches!(request.method().as_str(), "PUT" | "COPY");
    let working = |body_bytes| handler.working_bytes(request, body_bytes);
    match request.body().size_hint().exact().unwrap_or(u64::MAX) {
        0 if may_copy => Need::Stream(UPLOAD_BYTES + DOWNLOAD_BYTES),
        length @ ..=SMALL_BODY_BYTES => Need::Brief(length + working(length)),
        length if handler.may_buffer_body(request) => {
            let length = length.min(DOCUMENT_BYTES);
            Need::Document(length + working(length))
        }
        length => Need::Stream(length.min(UPLOAD_BYTES)),
    }
}

fn response_length(response: &Response<Body>) -> Option<u64> {
    let declared = || {
        let length = response.headers().get(header::CONTENT_LENGTH)?;
        length.to_str().ok()?.parse().ok()
    };
    response.body().size_hint().exact().or_else(declared)
}

/// A frame with its memory: the last one is still being written when its exchange has ended.
struct Paid {
    data: Bytes,
    _memory: Arc<RequestMemory>,
    _sending: Arc<RequestWait>,
}

impl AsRef<[u8]> for Paid {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

/// A response's body, whose end is that of its exchange.
pub(crate) struct ResponseBody {
    body: Body,
    exchange: Exchange,
    /// The client is waited for until a frame is written and the next one is asked for.
    sending: Option<Arc<RequestWait>>,
}

impl hyper::body::Body for ResponseBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        self.sending = None;
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        let sending = Arc::new(self.exchange.trace.wait(IoStage::Client, None));
        self.sending = Some(Arc::clone(&sending));
        let exchange = &mut self.exchange;
        let count = |data: Bytes| {
            exchange.sent_bytes += data.len() as u64;
            match &exchange.memory {
                Some(memory) if data.len() as u64 > SMALL_BODY_BYTES => Bytes::from_owner(Paid {
                    data,
                    _memory: Arc::clone(memory),
                    _sending: sending,
                }),
                _ => data,
            }
        };
        Poll::Ready(frame.map(|frame| Ok(frame?.map_data(count))))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
