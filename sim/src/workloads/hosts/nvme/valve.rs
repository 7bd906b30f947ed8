//! [`Valve`]: holds back what one controller sends, as a host's socket buffers or a stalled route do.
//!
//! Invariant: each connection keeps TCP's order, so its end arrives behind all that was held back.
//! Does not: hold back what the target sends.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use hedgerow_env::{
    BoxFuture, Env, Latch, Listener, Network, NetworkError, Stream, StreamKind, StreamWriter,
};
use tokio::sync::mpsc;

/// What a closed valve holds back.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Hold {
    /// So many writes to I/O queues still pass. With 1, a command's data may be parted from it.
    pub(crate) after_writes: u32,
    pub(crate) includes_admin: bool,
}

/// It starts open, and stays open once it has been opened again.
#[derive(Default)]
pub(crate) struct Valve {
    hold: Mutex<Option<Hold>>,
    opened: Latch<()>,
}

impl Valve {
    /// A valve, and an `Env` whose connections pass through it. The first is the admin queue.
    pub(crate) fn before(env: &Env) -> (Arc<Self>, Env) {
        let valve = Arc::<Self>::default();
        let network = Valved {
            env: env.clone(),
            valve: Arc::clone(&valve),
            has_admin: AtomicBool::new(false),
        };
        (valve, env.with_network(Arc::new(network)))
    }

    pub(crate) fn close(&self, hold: Hold) {
        *self.hold.lock().expect("no panic under this lock") = Some(hold);
    }

    pub(crate) fn open(&self) {
        self.opened.set(());
    }

    fn holds_back(&self, is_admin: bool) -> bool {
        match &mut *self.hold.lock().expect("no panic under this lock") {
            None => false,
            Some(hold) if is_admin => hold.includes_admin,
            Some(Hold {
                after_writes: left @ 1..,
                ..
            }) => {
                *left -= 1;
                false
            }
            Some(_) => true,
        }
    }

    /// The connection lasts for as long as `writer` does.
    async fn forward(
        self: Arc<Self>,
        is_admin: bool,
        mut writes: mpsc::UnboundedReceiver<Vec<Bytes>>,
        mut writer: Box<dyn StreamWriter>,
    ) -> Option<()> {
        loop {
            let next = writes.recv().await;
            if self.holds_back(is_admin) {
                self.opened.wait().await;
            }
            writer.write(next?).await.ok()?;
        }
    }
}

struct Valved {
    env: Env,
    valve: Arc<Valve>,
    has_admin: AtomicBool,
}

impl Network for Valved {
    fn listen(
        &self,
        address: &str,
        kind: StreamKind,
    ) -> BoxFuture<'static, Result<Box<dyn Listener>, NetworkError>> {
        self.env.network().listen(address, kind)
    }

    fn connect(
        &self,
        address: &str,
        kind: StreamKind,
    ) -> BoxFuture<'static, Result<Stream, NetworkError>> {
        let connecting = self.env.network().connect(address, kind);
        let (env, valve) = (self.env.clone(), Arc::clone(&self.valve));
        let is_admin = !self.has_admin.swap(true, Ordering::Relaxed);
        Box::pin(async move {
            let mut stream = connecting.await?;
            // The controller's commands in flight bound it.
            let (sender, writes) = mpsc::unbounded_channel();
            let writer = std::mem::replace(&mut stream.writer, Box::new(Buffer(Some(sender))));
            env.spawn("nvme-valve", async move {
                valve.forward(is_admin, writes, writer).await;
            });
            Ok(stream)
        })
    }
}

/// Takes every write at once, as a socket does.
struct Buffer(Option<mpsc::UnboundedSender<Vec<Bytes>>>);

impl StreamWriter for Buffer {
    fn write(&mut self, parts: Vec<Bytes>) -> BoxFuture<'_, Result<(), NetworkError>> {
        let sent = self.0.as_ref().and_then(|sender| sender.send(parts).ok());
        Box::pin(std::future::ready(sent.ok_or_else(|| {
            let reason = "an earlier write has failed".to_owned();
            NetworkError::Closed { reason }
        })))
    }

    fn shutdown(&mut self) -> BoxFuture<'_, Result<(), NetworkError>> {
        self.0 = None;
        Box::pin(std::future::ready(Ok(())))
    }
}
