//! [`Admission`]: keeps a share that waits from taking all slots of a connection or a session.
//!
//! Linux has one of those for all its mounts from a server.
//! Invariants: the last quarter is for shares with few calls running. A call is refused only before it
//! has begun, only if its client uses several shares, and only if its own makes no progress.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use hedgerow_env::{Env, VirtualDiskId};
use tokio::sync::Notify;

use crate::connection::BUDGET_BYTES;

/// The calls that a share may always have running.
const ASSURED_CALLS: usize = 2;
/// A share of which no call ends in this time is stalled.
const STALL_TIME: Duration = Duration::from_secs(1);
/// Shares without calls that are remembered.
const IDLE_SHARES_MAX: usize = 2;

#[derive(Debug, Default)]
struct Calls {
    running: usize,
    ended: u64,
    is_stalled: bool,
}

#[derive(Debug, Default)]
struct State {
    shares: BTreeMap<VirtualDiskId, Calls>,
    /// What the running calls take of [`BUDGET_BYTES`].
    bytes: usize,
}

/// The running calls of one connection or session.
#[derive(Debug, Default)]
pub(crate) struct Admission {
    state: Mutex<State>,
    freed: Notify,
}

/// A running call.
pub(crate) struct Entered {
    admission: Arc<Admission>,
    pub(crate) share: VirtualDiskId,
    bytes: usize,
}

impl Admission {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic under this lock")
    }

    /// Waits for room for a call that takes `bytes` and one of `slots`. `None`: have the client retry.
    pub(crate) async fn enter(
        self: &Arc<Self>,
        env: &Env,
        share: VirtualDiskId,
        (bytes, slots): (usize, usize),
    ) -> Option<Entered> {
        let bytes = bytes.max(BUDGET_BYTES / slots);
        let mut watched = None;
        loop {
            let freed = self.freed.notified();
            let deadline = {
                let state = &mut *self.state();
                let is_alone = state.shares.keys().all(|other| *other == share);
                let calls = state.shares.entry(share).or_default();
                let fits = state.bytes + bytes <= BUDGET_BYTES / 4 * 3;
                if is_alone || fits || calls.running < ASSURED_CALLS {
                    (calls.running, state.bytes) = (calls.running + 1, state.bytes + bytes);
                    return Some(Entered {
                        admission: Arc::clone(self),
                        share,
                        bytes,
                    });
                }
                watched = watched.filter(|(ended, _)| *ended == calls.ended);
                let (_, deadline) = *watched.get_or_insert((calls.ended, env.now() + STALL_TIME));
                calls.is_stalled |= env.now() >= deadline;
                if calls.is_stalled {
                    return None;
                }
                deadline
            };
            let _freed_or_late = env.timeout(deadline.since(env.now()), freed).await;
        }
    }
}

impl Drop for Entered {
    fn drop(&mut self) {
        let mut state = self.admission.state();
        state.bytes -= self.bytes;
        let known = state.shares.len();
        let calls = state.shares.get_mut(&self.share).expect("it has entered");
        (calls.running, calls.ended, calls.is_stalled) =
            (calls.running - 1, calls.ended + 1, false);
        if calls.running == 0 && known > IDLE_SHARES_MAX {
            state.shares.remove(&self.share);
        }
        drop(state);
        self.admission.freed.notify_waiters();
    }
}
