//! [`RequestBody`]: a request's body as its handler gets it.
//!
//! Invariant: after an error it yields that error for good, so it never seems to have ended.

use std::error::Error as _;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use hedgerow_env::BoxFuture;
use hedgerow_protocol::{IoStage, RequestTrace, RequestWait};
use hyper::body::{Body, Frame, Incoming, SizeHint};

use crate::BodyError;
use crate::limits::SENDING_LAG_MAX;
use crate::pace::Pace;
use crate::server::Shared;

/// How much of a body its handler has taken.
#[derive(Default)]
pub(crate) struct Received {
    pub(crate) bytes: AtomicU64,
    pub(crate) is_complete: AtomicBool,
}

pub(crate) struct RequestBody {
    server: Arc<Shared>,
    incoming: Incoming,
    received: Arc<Received>,
    pace: Pace,
    trace: RequestTrace,
    /// While the handler waits for the next frame.
    waiting: Option<RequestWait>,
    /// Set for an earlier deadline, which is never later than the present one.
    timer: Option<BoxFuture<'static, ()>>,
    error: Option<BodyError>,
}

impl RequestBody {
    pub(crate) fn new(
        server: Arc<Shared>,
        incoming: Incoming,
        received: Arc<Received>,
        trace: RequestTrace,
    ) -> Self {
        received
            .is_complete
            .store(incoming.is_end_stream(), Relaxed);
        Self {
            server,
            incoming,
            received,
            pace: Pace::new(SENDING_LAG_MAX),
            trace,
            waiting: None,
            timer: None,
            error: None,
        }
    }

    fn poll_stalled(&mut self, context: &mut Context<'_>) -> Poll<BodyError> {
        let env = &self.server.env;
        self.pace.wait(env.now());
        let deadline = self.pace.deadline().expect("it waits");
        while env.now() < deadline {
            let timer = self.timer.get_or_insert_with(|| env.sleep_until(deadline));
            ready!(timer.as_mut().poll(context));
            self.timer = None;
        }
        self.server.metrics.limited("sending_rate");
        Poll::Ready(BodyError::Stalled)
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let this = &mut *self;
        if let Some(error) = &this.error {
            return Poll::Ready(Some(Err(error.clone())));
        }
        let polled = Pin::new(&mut this.incoming).poll_frame(context);
        let (earlier, trace) = (this.waiting.take(), &this.trace);
        let wait = || earlier.unwrap_or_else(|| trace.wait(IoStage::Client, None));
        this.waiting = polled.is_pending().then(wait);
        let error = match polled {
            Poll::Ready(Some(Ok(frame))) => {
                let bytes = frame.data_ref().map_or(0, Bytes::len);
                this.pace.advance(this.server.env.now(), bytes);
                this.received.bytes.fetch_add(bytes as u64, Relaxed);
                let is_last = this.incoming.is_end_stream() || frame.is_trailers();
                this.received.is_complete.store(is_last, Relaxed);
                return Poll::Ready(Some(Ok(frame)));
            }
            Poll::Ready(None) => {
                this.received.is_complete.store(true, Relaxed);
                return Poll::Ready(None);
            }
            Poll::Ready(Some(Err(error))) => {
                let cause = error.source().unwrap_or(&error);
                BodyError::Broken(format!("the body is incomplete: {cause}"))
            }
            Poll::Pending => ready!(this.poll_stalled(context)),
        };
        Poll::Ready(Some(Err(this.error.insert(error).clone())))
    }

    fn is_end_stream(&self) -> bool {
        self.error.is_none() && self.incoming.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.incoming.size_hint()
    }
}
