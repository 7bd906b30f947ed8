//! [`Admission`]: what one accepted connection may use.
//!
//! Invariant: a connection without a certificate stays within tight limits, unless a service has
//! authenticated its caller within the last minute.
//! Does not: decide which services it may call; that never changes.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use hedgerow_env::{Instant, RunningRequest, Slot};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::node::Inner;
use crate::trust::Trust;

/// A connection without a certificate ends after this time: enough to ask to join, with retries.
const ANONYMOUS_LIFETIME: Duration = Duration::from_secs(60);
/// Requests of such a connection that are served at once.
const ANONYMOUS_REQUESTS: usize = 1;

pub(crate) struct Admission {
    pub(crate) trust: Trust,
    /// One permit for each request that may be served at once.
    pub(crate) slots: Arc<Semaphore>,
    /// The node's room for authenticated connections.
    served: Arc<Semaphore>,
    state: Mutex<State>,
}

/// A connection's place among the accepted ones.
pub(crate) enum Place {
    Served {
        _permit: OwnedSemaphorePermit,
    },
    /// A newer connection may take it.
    Anonymous(Slot),
}

impl Place {
    pub(crate) fn served(all: &Arc<Semaphore>) -> Option<Self> {
        let permit = Arc::clone(all).try_acquire_owned().ok()?;
        Some(Self::Served { _permit: permit })
    }

    pub(crate) fn slot(&self) -> Option<&Slot> {
        match self {
            Self::Served { .. } => None,
            Self::Anonymous(slot) => Some(slot),
        }
    }
}

struct State {
    connection: Place,
    /// The slots that authentication adds, until it has.
    withheld: Option<usize>,
    /// When the connection began, or its caller was last authenticated.
    renewed: Instant,
}

impl Admission {
    pub(crate) fn new(
        inner: &Inner,
        trust: Trust,
        connection: Place,
        served: Arc<Semaphore>,
    ) -> Self {
        let all = usize::try_from(inner.config.served_requests).expect("32 bits fit a usize");
        let withheld = (trust == Trust::Anonymous).then_some(all - ANONYMOUS_REQUESTS);
        Self {
            trust,
            slots: Arc::new(Semaphore::new(all - withheld.unwrap_or(0))),
            served,
            state: Mutex::new(State {
                connection,
                withheld,
                renewed: inner.env.now(),
            }),
        }
    }

    /// A service has authenticated the caller.
    pub(crate) fn authenticated(&self, now: Instant) {
        let mut state = self.state();
        state.renewed = now;
        if let Some(withheld) = state.withheld
            && let Some(connection) = Place::served(&self.served)
        {
            drop(std::mem::replace(&mut state.connection, connection));
            state.withheld = None;
            self.slots.add_permits(withheld);
        }
    }

    /// Keeps a connection without a certificate from being displaced while a request of it runs.
    pub(crate) fn request(&self) -> Option<RunningRequest> {
        let is_anonymous = self.trust == Trust::Anonymous;
        is_anonymous.then(|| self.state().connection.slot().map(Slot::request))?
    }

    pub(crate) fn has_expired(&self, now: Instant) -> bool {
        self.trust == Trust::Anonymous && now.since(self.state().renewed) >= ANONYMOUS_LIFETIME
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic under this lock")
    }
}
