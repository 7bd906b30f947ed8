//! [`NvmeServer`]: accepts connections, all through `Env`.
//!
//! Does not: decide anything about the protocol.

use std::sync::Arc;
use std::time::Duration;

use hedgerow_env::{BoxFuture, Env, Listener, NetworkError, StreamKind, TaskHandle, event};

use crate::catalog::Catalog;
use crate::connection::Connection;
use crate::target::Target;

/// The pause after a failed accept, such as for lack of descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// How long [`NvmeServer::stop`] waits for connections to cancel their writes.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// A running NVMe/TCP gateway. Dropping it leaves it running; use [`NvmeServer::stop`].
pub struct NvmeServer {
    target: Arc<Target>,
    accepting: Vec<TaskHandle>,
}

impl NvmeServer {
    /// A gateway for the disks of `catalog`. It serves once it [listens](Self::listen).
    #[must_use]
    pub fn new(env: &Env, catalog: Arc<dyn Catalog>) -> Self {
        Self {
            target: Arc::new(Target::new(env.clone(), catalog)),
            accepting: Vec::new(),
        }
    }

    /// Listens at `address` (`host:port`), also beside earlier addresses. Returns the address that it
    /// really listens at.
    ///
    /// # Errors
    /// The address cannot be listened at.
    pub fn listen<'a>(
        &'a mut self,
        address: &'a str,
    ) -> BoxFuture<'a, Result<String, NetworkError>> {
        Box::pin(async move {
            let env = &self.target.env;
            let listener = env.network().listen(address, StreamKind::Client).await?;
            let address = listener.local_address();
            event!(env, Info, "nvme", "listening at {address}");
            let accepting = accept(Arc::clone(&self.target), listener);
            self.accepting.push(env.spawn("nvme-accept", accepting));
            Ok(address)
        })
    }

    /// Stops accepting and ends all connections; resolves when they have ended, or after a second.
    pub fn stop(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let env = &self.target.env;
            self.accepting.iter().for_each(TaskHandle::abort);
            self.target.stopping.set(());
            let ended = env.timeout(STOP_TIMEOUT, self.target.gate.emptied());
            if ended.await.is_err() {
                event!(env, Warn, "nvme", "some connections did not end in time");
            }
        })
    }
}

async fn accept(target: Arc<Target>, mut listener: Box<dyn Listener>) {
    let env = &target.env;
    loop {
        let stream = match listener.accept().await {
            Ok(stream) => stream,
            Err(error) => {
                target.warn(format!("accept failed: {error}"));
                env.sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let slot = match target.gate.admit(stream.peer_ip()) {
            Ok(slot) => slot,
            Err(full) => {
                target.warn(format!("refusing connections: {full}"));
                continue;
            }
        };
        let target = Arc::clone(&target);
        env.spawn("nvme-connection", Connection::serve(target, stream, slot));
    }
}
