//! The life of one connection: handshake, requests, and a close that loses no response.
//!
//! Invariant: a request that has been read runs to its end even if the client goes away.

use std::pin::pin;
use std::sync::Arc;

use futures_util::FutureExt as _;
use futures_util::future::{Either, select};
use hedgerow_env::{Env, Slot, Stream, event};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::accept::{self, Io, Source, Transport};
use crate::budget::Accounts;
use crate::exchange::{Exchange, Refusal};
use crate::limits::{BUFFER_BYTES, HEAD_BYTES_MAX, HEADERS_MAX, LINGER_PAUSE_MAX, LINGER_TIMEOUT};
use crate::pace::Wait;
use crate::server::{Serving, Shared};
use crate::watched::Watch;

/// Room for one read of bytes that are discarded.
const DISCARD_BYTES: usize = 64 << 10;

/// Serves `stream` until it ends or meets a limit. With `refusal`, its one request gets that.
pub(crate) async fn run(
    server: &Arc<Shared>,
    (stream, accounts, slot): (Stream, Arc<Accounts>, Slot),
    refusal: Option<Refusal>,
    serving: Serving,
) {
    let (source, watch) = (Source::of(&stream), Watch::new(&server.env));
    let served = pin!(serve(server, (stream, &accounts, &slot), &watch, refusal));
    let (expired, evicted) = (
        pin!(watch.expired()),
        accounts.brief.evicted().map(|()| Wait::Memory),
    );
    let ended = match select(served, select(expired, evicted)).await {
        Either::Left((io, _)) => Ok(io),
        Either::Right((cut, _)) => Err(cut.factor_first().0),
    };
    drop(serving);
    match ended {
        Ok(Some(io)) => linger(&server.env, io).await,
        Ok(None) | Err(Wait::Idle) => {}
        Err(wait) => {
            let limit = match wait {
                Wait::Head => "head_time",
                Wait::Memory => "memory",
                _ => "reading_rate",
            };
            server.metrics.limited(limit);
            event!(server.env, Debug, server.protocol, { peer = source.0, limit = limit }, "cut off a slow client");
        }
    }
}

/// Returns the connection, closed for writing, after its last response.
async fn serve(
    server: &Arc<Shared>,
    (stream, accounts, slot): (Stream, &Arc<Accounts>, &Slot),
    watch: &Watch,
    refusal: Option<Refusal>,
) -> Option<Box<dyn Io>> {
    let source = Source::of(&stream);
    let io = watch.over(stream.into_io().reporting_to(accounts.brief.clone()));
    let negotiated = accept::negotiate(
        &server.env,
        server.protocol,
        server.tls.as_ref(),
        io,
        source,
    );
    let (mut io, refusal) = match negotiated.await? {
        Transport::Expected(io) => (io, refusal),
        Transport::NeedsHttps(io) => (io, Some(Refusal::NeedsHttps)),
    };
    let service = service_fn(|request| {
        Exchange::begin(
            Arc::clone(server),
            watch.clone(),
            source,
            Arc::clone(accounts),
        )
        .run(request, refusal, slot)
    });
    let ended = {
        let mut connection = pin!(
            http1::Builder::new()
                .header_read_timeout(None)
                .max_buf_size(BUFFER_BYTES)
                .max_header_size(HEAD_BYTES_MAX)
                .max_headers(HEADERS_MAX)
                .keep_alive(refusal.is_none())
                .title_case_headers(server.handler.has_title_case_headers())
                .half_close(true)
                .serve_connection(TokioIo::new(&mut io), service)
        );
        match select(connection.as_mut(), pin!(server.stopping.raised())).await {
            Either::Left((ended, _)) => ended,
            Either::Right(((), mut connection)) => {
                connection.as_mut().graceful_shutdown();
                connection.await
            }
        }
    };
    if let Err(error) = ended {
        if error.is_parse_too_large() {
            server.metrics.limited("head_size");
        }
        event!(
            server.env,
            Debug,
            server.protocol,
            { peer = source.0 },
            "connection failed: {error}"
        );
        io.shutdown().await.ok()?;
    }
    Some(io)
}

/// Discards what the client still sends. Closing with unread input would reset the connection, and
/// the client would lose the response that refuses its request (RFC 9112 9.6).
async fn linger(env: &Env, mut io: Box<dyn Io>) {
    let end = env.now() + LINGER_TIMEOUT;
    let mut discarded = Vec::with_capacity(DISCARD_BYTES);
    while env.now() < end {
        discarded.clear();
        let read = env.timeout(LINGER_PAUSE_MAX, io.read_buf(&mut discarded));
        if !matches!(read.await, Ok(Ok(1..))) {
            return;
        }
    }
}
