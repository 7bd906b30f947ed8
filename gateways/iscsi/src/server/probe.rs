//! [`InitiatorProbe`]: lets a device ask a connection's task for a [NOP-In](crate::session), and wait for
//! the answer.

use std::sync::{Arc, Mutex, MutexGuard};

use hedgerow_env::{BoxFuture, Instant, PeerProbe, PeerState};
use tokio::sync::Notify;

/// The probe of one connection.
pub(super) struct InitiatorProbe {
    /// Of the initiator's machine, if the network has one.
    machine: Option<Arc<dyn PeerProbe>>,
    /// Wakes the connection's task.
    wake: Arc<Notify>,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    times: Mutex<Times>,
    answered: Notify,
}

#[derive(Default)]
struct Times {
    /// A device waits for the answer to a ping from this time on.
    wanted: Option<Instant>,
    answered: Option<Instant>,
}

impl Shared {
    fn times(&self) -> MutexGuard<'_, Times> {
        self.times.lock().expect("no panic under this lock")
    }
}

impl InitiatorProbe {
    pub(super) fn new(machine: Option<Arc<dyn PeerProbe>>, wake: Arc<Notify>) -> Arc<Self> {
        let shared = Arc::default();
        Arc::new(Self {
            machine,
            wake,
            shared,
        })
    }

    /// The time from which on a device has asked for a proof since the last call.
    pub(super) fn take_wanted(&self) -> Option<Instant> {
        self.shared.times().wanted.take()
    }

    /// The initiator has answered a ping that was sent at `sent`.
    pub(super) fn publish(&self, sent: Instant) {
        self.shared.times().answered = Some(sent);
        self.shared.answered.notify_waiters();
    }
}

impl PeerProbe for InitiatorProbe {
    fn state(&self) -> PeerState {
        (self.machine.as_ref()).map_or(PeerState::Alive, |machine| machine.state())
    }

    fn has_closed(&self) -> bool {
        (self.machine.as_ref()).is_some_and(|machine| machine.has_closed())
    }

    fn echo(&self, since: Instant) -> Option<BoxFuture<'static, ()>> {
        {
            let mut times = self.shared.times();
            if times.answered >= Some(since) {
                return None;
            }
            times.wanted = times.wanted.max(Some(since));
        }
        self.wake.notify_one();
        let shared = Arc::clone(&self.shared);
        Some(Box::pin(async move {
            loop {
                let answered = shared.answered.notified();
                if shared.times().answered >= Some(since) {
                    return;
                }
                answered.await;
            }
        }))
    }
}
