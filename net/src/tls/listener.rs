//! Accepts connections and runs each TLS handshake in a task of its own.
//!
//! Invariants: a slow or silent client delays no other; handshakes are bounded in number and time.

use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::{Either, select};
use hedgerow_env::{
    BoxFuture, Env, Gate, GateLimits, Instant, Latch, Listener, NetworkError, Stream, event,
};
use tokio::sync::mpsc;

use super::{NO_PANIC, Tls, handshake};

/// Handshakes in progress. One more ends another, so idle connections cannot lock others out.
const HANDSHAKES_MAX: usize = 256;
/// Far more than a caller waits for its connection.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Anyone can make a handshake fail, so only one failure in this time is a warning.
const WARNING_INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct TlsListener {
    env: Env,
    tls: Tls,
    inner: Box<dyn Listener>,
    handshakes: Gate,
    dropped: Latch<()>,
    sender: mpsc::Sender<Stream>,
    ready: mpsc::Receiver<Stream>,
    next_warning: Arc<Mutex<Instant>>,
}

impl TlsListener {
    pub(super) fn new(env: Env, tls: Tls, inner: Box<dyn Listener>) -> Self {
        let (sender, ready) = mpsc::channel(HANDSHAKES_MAX);
        Self {
            next_warning: Arc::new(Mutex::new(env.now())),
            env,
            tls,
            inner,
            handshakes: Gate::new(GateLimits::total(HANDSHAKES_MAX)),
            dropped: Latch::new(),
            sender,
            ready,
        }
    }

    fn start_handshake(&mut self, stream: Stream) {
        let Ok(slot) = self.handshakes.admit(stream.peer_ip()) else {
            return;
        };
        let (env, tls, sender) = (self.env.clone(), self.tls.clone(), self.sender.clone());
        let next_warning = Arc::clone(&self.next_warning);
        let handshake = Box::pin(async move {
            let from = stream.peer_address.clone();
            let accepting = handshake::accept(&tls, stream);
            match env.timeout(HANDSHAKE_TIMEOUT, accepting).await {
                // It fails only when the listener is gone.
                Ok(Ok(Some(stream))) => drop(sender.send(stream).await),
                Ok(Ok(None)) => {}
                Ok(Err(error)) => log(&env, &next_warning, &from, &error.to_string()),
                Err(_) => log(&env, &next_warning, &from, "timed out"),
            }
        });
        let dropped = self.dropped.clone();
        self.env.spawn("tls-handshake", async move {
            slot.unless_displaced(dropped.unless_set(handshake)).await;
        });
    }
}

fn log(env: &Env, next_warning: &Mutex<Instant>, from: &str, reason: &str) {
    let now = env.now();
    let mut next = next_warning.lock().expect(NO_PANIC);
    let is_due = now >= *next;
    if is_due {
        *next = now + WARNING_INTERVAL;
    }
    drop(next);
    if is_due {
        event!(env, Warn, "net", "TLS handshake with {from}: {reason}");
    } else {
        event!(env, Debug, "net", "TLS handshake with {from}: {reason}");
    }
}

impl Listener for TlsListener {
    fn accept(&mut self) -> BoxFuture<'_, Result<Stream, NetworkError>> {
        Box::pin(async move {
            loop {
                let accepted = match select(pin!(self.ready.recv()), self.inner.accept()).await {
                    Either::Left((ready, _)) => return Ok(ready.expect("self holds a sender")),
                    Either::Right((accepted, _)) => accepted?,
                };
                self.start_handshake(accepted);
            }
        })
    }

    fn local_address(&self) -> String {
        self.inner.local_address()
    }
}

impl Drop for TlsListener {
    fn drop(&mut self) {
        self.dropped.set(());
    }
}
