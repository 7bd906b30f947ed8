//! [`Turn`]: which of one host NQN's controllers may serve a disk at this node.
//!
//! Invariant: all controllers of an NQN share the turn, whatever their host ids and addresses. One
//! machine may have several of both: Linux 6.1 draws a new host id for each `nvme connect` that
//! names none. Serving two of its controllers would let an abandoned write overtake its retry.
//! Does not: serve a second machine that has the same NQN. It only reports that machine's wait.

use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use hedgerow_env::Env;
use hedgerow_ports::Peer;
use tokio::sync::OwnedMutexGuard;

use crate::catalog::Subsystem;

/// How often a waiting controller checks whom it waits for.
const CHECK_PERIOD: Duration = Duration::from_secs(1);

/// Who is at the other end of a controller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct HostIdentity {
    /// Its NQN and its address.
    pub(crate) peer: Peer,
    pub(crate) id: [u8; 16],
}

/// A host's way to this node.
#[derive(Debug, Clone)]
pub(crate) struct Route {
    pub(crate) host: HostIdentity,
    /// The address of this node that the host has called.
    pub(crate) portal: String,
}

impl Route {
    /// Whether two routes of one NQN probably come from two machines. Copies of an image may share
    /// the host id too, but a machine with two links uses them for two addresses of the node.
    fn is_of_other_machine(&self, other: &Self) -> bool {
        self.host.id != other.host.id
            || (self.host.peer.address != other.host.peer.address && self.portal == other.portal)
    }
}

/// The right to serve one host NQN's I/O for one disk.
#[derive(Default)]
pub(crate) struct Turn {
    lock: Arc<tokio::sync::Mutex<()>>,
    /// Of the controller that took the turn last.
    owner: Mutex<Option<Route>>,
}

impl Turn {
    pub(crate) fn is_taken(&self) -> bool {
        self.lock.try_lock().is_err()
    }

    /// Waits for the turn. `subsystem` is told while another machine seems to have it.
    pub(crate) async fn take(
        &self,
        env: &Env,
        route: &Route,
        subsystem: &dyn Subsystem,
    ) -> OwnedMutexGuard<()> {
        let (mut locking, report) = (pin!(Arc::clone(&self.lock).lock_owned()), Report(subsystem));
        loop {
            if let Ok(guard) = env.timeout(CHECK_PERIOD, locking.as_mut()).await {
                *self.owner() = Some(route.clone());
                return guard;
            }
            let rival = (self.owner().clone()).filter(|owner| owner.is_of_other_machine(route));
            if let Some(rival) = rival {
                report.0.note_namesake(Some(&rival.host.peer));
            }
        }
    }

    fn owner(&self) -> MutexGuard<'_, Option<Route>> {
        self.owner.lock().expect("no panic under this lock")
    }
}

/// Ends the report of a wait, also when the waiting controller closes.
struct Report<'a>(&'a dyn Subsystem);

impl Drop for Report<'_> {
    fn drop(&mut self) {
        self.0.note_namesake(None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn route(id: u8, address: &str, portal: &str) -> Route {
        let (peer, id) = (Peer::at(address), [id; 16]);
        Route {
            host: HostIdentity { peer, id },
            portal: portal.to_owned(),
        }
    }

    #[test]
    fn a_reconnect_or_a_second_link_is_no_other_machine() {
        let first = route(1, "192.0.2.7:5000", "192.0.2.1:4420");
        for (second, is_other) in [
            (route(1, "192.0.2.7:5001", "192.0.2.1:4420"), false),
            (route(1, "198.51.100.7:5000", "198.51.100.1:4420"), false),
            (route(1, "192.0.2.8:5000", "192.0.2.1:4420"), true),
            (route(2, "198.51.100.8:5000", "198.51.100.1:4420"), true),
        ] {
            assert_eq!(first.is_of_other_machine(&second), is_other, "{second:?}");
        }
    }
}
