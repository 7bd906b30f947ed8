//! [`KeyServer`]: the key service that all nodes share, and its faults.
//!
//! It authenticates nothing, as an external command may not: the proxy must notice a wrong key itself.
//! Invariant: it does nothing, and so changes no trace, until a node asks it.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use hedgerow_env::{BoxFuture, Env, KeyError, KeyService, Secret};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::world::World;

/// A call's round trip.
const LATENCY: Duration = Duration::from_millis(3);

/// What the server does wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum KeyFault {
    Refuses,
    Hangs,
    /// It unwraps with another key than it wrapped with.
    HasWrongKeys,
}

#[derive(Default)]
pub(crate) struct KeyServer(Mutex<State>);

#[derive(Default)]
pub(crate) struct State {
    /// The master keys are numbered from 1 to this.
    newest: u64,
    fault: Option<KeyFault>,
    /// How often a fault has begun or ended.
    pub(crate) changes: usize,
    /// Whether the encryption workload was started, and has ended.
    pub(crate) is_exercised: bool,
    pub(crate) is_at_rest: bool,
}

impl KeyServer {
    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no panic under this lock")
    }

    /// Whether some encrypted disk has asked for a key.
    pub(crate) fn is_used(&self) -> bool {
        self.state().newest > 0
    }

    pub(crate) fn set_fault(&self, fault: Option<KeyFault>) {
        let mut state = self.state();
        (state.fault, state.changes) = (fault, state.changes + 1);
    }

    /// `env` with this key service.
    pub(crate) fn connect(self: &Arc<Self>, world: &World, env: &Env) -> Env {
        env.with_key_service(Arc::new(Connection {
            server: Arc::clone(self),
            world: world.clone(),
            env: env.clone(),
        }))
    }
}

/// One node's way to the server.
struct Connection {
    server: Arc<KeyServer>,
    world: World,
    env: Env,
}

impl Connection {
    /// Returns the fault that stands, unless it fails the call.
    async fn call(&self) -> Result<Option<KeyFault>, KeyError> {
        self.env.sleep(LATENCY).await;
        let fault = self.server.state().fault;
        match fault {
            Some(KeyFault::Refuses) => Err(KeyError::Unavailable("connection refused".into())),
            Some(KeyFault::Hangs) => std::future::pending().await,
            other => Ok(other),
        }
    }

    fn number_of(&self, master: &str) -> Result<u64, KeyError> {
        let number = master.strip_prefix("master-").and_then(|n| n.parse().ok());
        let newest = self.server.state().newest;
        let known = number.filter(|number| (1..=newest).contains(number));
        known.ok_or_else(|| KeyError::UnknownKey(master.to_owned()))
    }

    fn provide(&self, number: u64) -> String {
        let mut state = self.server.state();
        state.newest = state.newest.max(number);
        format!("master-{number}")
    }
}

/// Its own inverse.
fn scramble(master: u64, context: &[u8], bytes: &[u8]) -> Vec<u8> {
    let seed = xxh3_64_with_seed(context, master);
    let pad = (0_u64..).flat_map(|at| xxh3_64_with_seed(&at.to_le_bytes(), seed).to_le_bytes());
    bytes
        .iter()
        .zip(pad)
        .map(|(byte, pad)| byte ^ pad)
        .collect()
}

impl KeyService for Connection {
    fn describe(&self) -> String {
        "the simulated key server".into()
    }

    fn first_key(&self) -> BoxFuture<'_, Result<String, KeyError>> {
        Box::pin(async move { self.call().await.map(|_| self.provide(1)) })
    }

    fn next_key<'a>(&'a self, current: &'a str) -> BoxFuture<'a, Result<String, KeyError>> {
        Box::pin(async move {
            self.call().await?;
            Ok(self.provide(self.number_of(current)? + 1))
        })
    }

    fn wrap<'a>(
        &'a self,
        master: &'a str,
        context: &'a [u8],
        secret: &'a [u8],
    ) -> BoxFuture<'a, Result<Vec<u8>, KeyError>> {
        Box::pin(async move {
            if context.starts_with(b"hedgerow key ring") {
                for key in secret.as_chunks().0 {
                    self.world.forbid("an unwrapped key", key);
                }
            }
            self.call().await?;
            Ok(scramble(self.number_of(master)?, context, secret))
        })
    }

    fn unwrap<'a>(
        &'a self,
        master: &'a str,
        context: &'a [u8],
        wrapped: &'a [u8],
    ) -> BoxFuture<'a, Result<Secret, KeyError>> {
        Box::pin(async move {
            let number = match self.call().await? {
                Some(KeyFault::HasWrongKeys) => 0,
                _ => self.number_of(master)?,
            };
            Ok(Secret::new(scramble(number, context, wrapped)))
        })
    }
}
