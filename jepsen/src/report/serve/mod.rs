//! `hedgerow jepsen serve`: browse a store of runs.
//!
//! This file accepts connections from Env's network; [`connection`] runs hyper on each, [`routes`]
//! routes the request, and [`site`] reads the store.
//!
//! Invariant: at most [`CONNECTIONS_MAX`] connections at a time; others wait to be accepted.
//! Does not: change anything but the pages of runs, or authenticate. Whoever reaches its address
//! can read the store.

mod connection;
mod names;
mod routes;
mod site;

use hedgerow_env::{Env, Listener, NetworkError, StreamKind, event};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// Connections served at once: a browser opens six.
pub const CONNECTIONS_MAX: usize = 64;
/// Pause after a failed accept, so that a lack of descriptors does not spin.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// A server that listens.
pub struct Server {
    env: Env,
    listener: Box<dyn Listener>,
    store: PathBuf,
}

impl Server {
    /// Listens at `address` (`host:port`; port 0 chooses one) for browsers of `store`.
    ///
    /// # Errors
    /// The address is taken or wrong.
    pub async fn listen(env: Env, address: &str, store: &Path) -> Result<Self, NetworkError> {
        let listener = env.network().listen(address, StreamKind::Client).await?;
        Ok(Self {
            env,
            listener,
            store: store.to_owned(),
        })
    }

    /// The address that it really listens at.
    #[must_use]
    pub fn address(&self) -> String {
        self.listener.local_address()
    }

    /// Serves until dropped.
    pub async fn run(mut self) {
        let address = self.address();
        let router = routes::router(routes::Site {
            env: self.env.clone(),
            loopback_only: names::is_loopback(names::without_port(&address)),
            store: self.store,
        });
        let places = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        loop {
            let taken = Arc::clone(&places).acquire_owned().await;
            let taken = taken.expect("nobody closes it");
            match self.listener.accept().await {
                Ok(stream) => {
                    let (env, router) = (self.env.clone(), router.clone());
                    drop(self.env.spawn("jepsen-serve", async move {
                        let peer = stream.peer_address.clone();
                        if let Err(error) = connection::serve(&env, router, stream).await {
                            event!(env, Debug, "serve", { peer = peer }, "{error}");
                        }
                        drop(taken);
                    }));
                }
                Err(error) => {
                    event!(self.env, Warn, "serve", "accept: {error}");
                    self.env.sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }
}
