//! Counts open connections, in all and by source.
//!
//! Invariant: one source can take neither all connections nor all of the room for refusals.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard};

/// Connections that are served at once. They share the process's descriptors with its stores.
const CONNECTIONS_MAX: usize = 512;
/// Of those, from one source: enough for a reverse proxy.
pub(super) const SOURCE_CONNECTIONS_MAX: usize = 128;
/// Connections past the limits that are being told so. Further ones are closed without a word.
const REFUSALS_MAX: usize = 256;
/// Of those, from one source.
const SOURCE_REFUSALS_MAX: usize = 128;

/// What becomes of a new connection.
pub(super) enum Admission {
    Serve(Slot),
    Refuse(Slot),
    Drop,
}

#[derive(Default)]
pub(super) struct Connections {
    served: Pool,
    refused: Pool,
}

impl Connections {
    pub(super) fn admit(&self, source: IpAddr) -> Admission {
        if let Some(slot) = self
            .served
            .take(source, CONNECTIONS_MAX, SOURCE_CONNECTIONS_MAX)
        {
            return Admission::Serve(slot);
        }
        let slot = self.refused.take(source, REFUSALS_MAX, SOURCE_REFUSALS_MAX);
        slot.map_or(Admission::Drop, Admission::Refuse)
    }
}

#[derive(Clone, Default)]
struct Pool(Arc<Mutex<BTreeMap<IpAddr, usize>>>);

impl Pool {
    fn counts(&self) -> MutexGuard<'_, BTreeMap<IpAddr, usize>> {
        self.0.lock().expect("no panic under this lock")
    }

    fn take(&self, source: IpAddr, total_max: usize, source_max: usize) -> Option<Slot> {
        let mut counts = self.counts();
        let own = counts.get(&source).copied().unwrap_or(0);
        if own >= source_max || counts.values().sum::<usize>() >= total_max {
            return None;
        }
        counts.insert(source, own + 1);
        let pool = self.clone();
        Some(Slot { pool, source })
    }
}

/// A connection's place in the count, until it is dropped.
pub(super) struct Slot {
    pool: Pool,
    source: IpAddr,
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut counts = self.pool.counts();
        if let Some(count @ 2..) = counts.remove(&self.source) {
            counts.insert(self.source, count - 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_source_leaves_room_for_others_and_gets_its_slots_back() {
        let connections = Connections::default();
        let (greedy, other) = (IpAddr::from([10, 0, 0, 1]), IpAddr::from([10, 0, 0, 2]));
        let held: Vec<Admission> = (0..1000).map(|_| connections.admit(greedy)).collect();
        let served = held.iter().filter(|one| matches!(one, Admission::Serve(_)));
        let refused = held
            .iter()
            .filter(|one| matches!(one, Admission::Refuse(_)));
        assert_eq!(served.count(), SOURCE_CONNECTIONS_MAX);
        assert_eq!(refused.count(), SOURCE_REFUSALS_MAX);
        assert!(matches!(connections.admit(other), Admission::Serve(_)));
        drop(held);
        assert!(connections.served.counts().is_empty());
    }
}
