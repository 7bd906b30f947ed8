//! [`ConnectionDeadline`]: when a connection is cut, whatever it is doing.
//!
//! Invariant: only a transfer that goes on advancing moves it.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use hedgerow_env::{Env, Instant};

use super::LAST_RESPONSE_TIMEOUT;

/// The deadline of one connection. Each of its requests carries it as an extension.
#[derive(Debug, Clone)]
pub(crate) struct ConnectionDeadline(Arc<AtomicU64>);

impl ConnectionDeadline {
    pub(super) fn new(deadline: Instant) -> Self {
        Self(Arc::new(AtomicU64::new(deadline.as_nanoseconds())))
    }

    /// Gives the client time for the piece that follows `now`.
    pub(crate) fn extend(&self, now: Instant) {
        let deadline = now + LAST_RESPONSE_TIMEOUT;
        self.0
            .fetch_max(deadline.as_nanoseconds(), Ordering::Relaxed);
    }

    /// Awaits `connection` until it ends or the deadline passes.
    pub(super) async fn limit(&self, env: &Env, connection: impl Future) {
        let mut connection = pin!(connection);
        let current = || Instant::from_nanoseconds(self.0.load(Ordering::Relaxed));
        while env.deadline(current(), connection.as_mut()).await.is_err() && env.now() < current() {
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use hedgerow_net::testing::MemoryNetwork;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_download_lasts_while_it_advances_and_is_cut_when_it_stalls() {
        let env = MemoryNetwork::new(1).env();
        let began = env.now();
        let deadline = ConnectionDeadline::new(began + Duration::from_secs(100));
        let download = async {
            for _ in 0..10 {
                env.sleep(Duration::from_secs(60)).await;
                deadline.extend(env.now());
            }
            std::future::pending::<()>().await;
        };
        deadline.limit(&env, download).await;
        let lasted = env.now().since(began).as_secs();
        assert_eq!(lasted, 600 + LAST_RESPONSE_TIMEOUT.as_secs());
    }
}
