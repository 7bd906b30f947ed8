//! One connection of the server: hyper over a stream of [`Env`], with deadlines from its clock.
//!
//! Invariant: a connection serves one request, and a peer cannot hold it by being slow to send the
//! request, to take the response or to close.

use std::error::Error;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::Router;
use bytes::Bytes;
use hedgerow_env::{BoxFuture, Elapsed, Env, NetworkError, Stream, StreamIo, StreamWriter};
use hyper::server::conn::http1;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead as _, ReadBuf};

/// The longest request head that is read; browsers send about one kibibyte.
const HEAD_BYTES_MAX: usize = 16 << 10;
/// A request's head arrives in this time, or the connection is closed.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// The peer takes each write of the response in this time, or the connection is closed.
const SEND_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the peer has to close its side after the response. Closing on unread input would send a
/// reset, which can cut the response short; waiting longer would keep others out.
const LINGER: Duration = Duration::from_secs(1);

/// Serves one request and closes the stream.
pub(super) async fn serve(
    env: &Env,
    router: Router,
    mut stream: Stream,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    stream.writer = Box::new(TimedWriter {
        env: env.clone(),
        writer: stream.writer,
    });
    let mut io = stream.into_io();
    let (router, has_request) = (TowerToHyperService::new(router), AtomicBool::new(false));
    let service = service_fn(|request| {
        has_request.store(true, Ordering::Relaxed);
        router.call(request)
    });
    let served = {
        let connection = http1::Builder::new()
            .keep_alive(false)
            .half_close(true)
            .title_case_headers(true)
            // These two would read the machine's clock instead of Env's.
            .auto_date_header(false)
            .header_read_timeout(None)
            .max_buf_size(HEAD_BYTES_MAX)
            .serve_connection(TokioIo::new(&mut io), service);
        let mut connection = pin!(connection);
        match env.timeout(HEAD_TIMEOUT, connection.as_mut()).await {
            Ok(served) => served,
            Err(Elapsed) if has_request.load(Ordering::Relaxed) => connection.await,
            Err(Elapsed) => return Err("the peer was too slow to send its request".into()),
        }
    };
    // Also after an error: hyper has answered a malformed request with 400 or 431.
    let discarding = discard_input(&mut io);
    env.timeout(LINGER, discarding).await.unwrap_or_default();
    Ok(served?)
}

/// Reads until the peer closes its side.
async fn discard_input(io: &mut StreamIo) {
    let mut bytes = vec![0; HEAD_BYTES_MAX];
    loop {
        let mut buffer = ReadBuf::new(&mut bytes);
        let read = poll_fn(|context| Pin::new(&mut *io).poll_read(context, &mut buffer)).await;
        if read.is_err() || buffer.filled().is_empty() {
            return;
        }
    }
}

/// Fails a write that takes longer than [`SEND_TIMEOUT`].
struct TimedWriter {
    env: Env,
    writer: Box<dyn StreamWriter>,
}

impl StreamWriter for TimedWriter {
    fn write(&mut self, parts: Vec<Bytes>) -> BoxFuture<'_, Result<(), NetworkError>> {
        Box::pin(async move {
            let written = self.env.timeout(SEND_TIMEOUT, self.writer.write(parts));
            written.await.map_err(|Elapsed| NetworkError::Closed {
                reason: "the peer was too slow to take the response".to_owned(),
            })?
        })
    }

    fn shutdown(&mut self) -> BoxFuture<'_, Result<(), NetworkError>> {
        self.writer.shutdown()
    }
}
