//! Chooses the member to fetch from.
//!
//! Invariant: the cluster view only orders the sources. One that it calls down is still probed when
//! no other is left, because the view may be stale; but only once in [`MEMORY`].
//! Does not: send anything.

use std::collections::BTreeMap;
use std::time::Duration;

use hedgerow_env::{Instant, StoreId};
use hedgerow_protocol::{ClusterView, Liveness};

/// How long a source's last answer, or its silence, outweighs the cluster view.
const MEMORY: Duration = Duration::from_secs(5);

/// How far a source is; the nearest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Distance {
    SameNode,
    /// Racks are not told apart: a rebuild reads from all of them in parallel.
    SameDataCentre,
    Remote,
}

#[derive(Debug, Clone, Copy, Default)]
struct Source {
    in_flight: u32,
    /// The number of the fetch that chose it last.
    last_chosen: u64,
    silent_until: Instant,
    answering_until: Instant,
}

/// What a node knows of the stores that it fetches from; one entry for each.
#[derive(Debug, Default)]
pub(crate) struct Sources {
    known: BTreeMap<StoreId, Source>,
    fetches: u64,
}

impl Sources {
    /// The best of `candidates` for a fetch by `own`; to be followed by [`Sources::ended`].
    pub(crate) fn choose(
        &mut self,
        now: Instant,
        view: &ClusterView,
        own: StoreId,
        candidates: &[StoreId],
    ) -> Option<StoreId> {
        let ranked = candidates.iter().filter_map(|store| {
            let source = self.known.get(store).copied().unwrap_or_default();
            let down = is_down(view, *store) && source.answering_until <= now;
            let silent = source.silent_until > now;
            let health = (down, silent, view.is_suspect(*store));
            let load = (source.in_flight, source.last_chosen);
            let rank = (health, distance(view, own, *store), load);
            (!(down && silent)).then_some((rank, *store, down))
        });
        let (_, store, down) = ranked.min()?;
        self.fetches += 1;
        let source = self.known.entry(store).or_default();
        source.in_flight += 1;
        source.last_chosen = self.fetches;
        if down {
            // Other fetches do not wait for the outcome of this probe.
            source.silent_until = now + MEMORY;
        }
        Some(store)
    }

    /// The fetch from `store` is over.
    pub(crate) fn ended(&mut self, now: Instant, store: StoreId, answered: bool) {
        let source = self.known.get_mut(&store).expect("it was chosen");
        source.in_flight -= 1;
        (source.answering_until, source.silent_until) = match answered {
            true => (now + MEMORY, now),
            false => (now, now + MEMORY),
        };
    }
}

/// Whether the view says that `store` does not serve.
pub(crate) fn is_down(view: &ClusterView, store: StoreId) -> bool {
    let liveness = view.store_liveness(store);
    matches!(liveness, Liveness::Down | Liveness::Failed)
}

fn distance(view: &ClusterView, own: StoreId, source: StoreId) -> Distance {
    match (view.topology.node_of(own), view.topology.node_of(source)) {
        (Some(own), Some(source)) if own.node == source.node => Distance::SameNode,
        (Some(own), Some(source)) if own.location.data_centre != source.location.data_centre => {
            Distance::Remote
        }
        _ => Distance::SameDataCentre,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use hedgerow_env::NodeId;
    use hedgerow_protocol::{
        ClusterState, Location, NodeRecord, NodeState, Residence, Roles, StoreRecord, StoreStatus,
        Topology,
    };

    use super::*;

    const OWN: StoreId = StoreId(10);
    const SIBLING: u64 = 11;
    const NEAR: [u64; 2] = [20, 30];
    const REMOTE: u64 = 40;
    const SUSPECT: u64 = 50;
    const DOWN: u64 = 60;

    fn view() -> ClusterView {
        let store = |id| StoreRecord {
            store: StoreId(id),
            capacity_bytes: 0,
            residence: Residence::Flash,
            system: false,
        };
        let node = |id: u64| NodeRecord {
            node: NodeId(id),
            name: String::new(),
            address: String::new(),
            roles: Roles::ALL,
            location: Location {
                data_centre: (id == REMOTE).to_string(),
                rack: id.to_string(),
            },
            stores: vec![store(id), store(id + 1)],
            state: match id {
                DOWN => NodeState::Down,
                _ => NodeState::Up,
            },
            reason: String::new(),
        };
        let suspect = StoreStatus {
            store: StoreId(SUSPECT),
            suspect: Some("slow".into()),
            ..StoreStatus::default()
        };
        ClusterView {
            topology: Arc::new(Topology {
                nodes: [10, 20, 30, 40, 50, 60].map(node).into(),
                ..Topology::default()
            }),
            state: Arc::new(ClusterState {
                stores: vec![suspect],
                ..ClusterState::default()
            }),
        }
    }

    fn at(seconds: u64) -> Instant {
        Instant::from_nanoseconds(seconds * 1_000_000_000)
    }

    fn choose(sources: &mut Sources, seconds: u64, candidates: &[u64]) -> Option<u64> {
        let candidates: Vec<StoreId> = candidates.iter().copied().map(StoreId).collect();
        let chosen = sources.choose(at(seconds), &view(), OWN, &candidates);
        chosen.map(|store| store.0)
    }

    #[test]
    fn healthy_sources_come_first_and_among_them_near_ones() {
        let mut candidates = vec![DOWN, SUSPECT, REMOTE, NEAR[0], SIBLING];
        while let Some(best) = candidates.last().copied() {
            assert_eq!(choose(&mut Sources::default(), 0, &candidates), Some(best));
            candidates.pop();
        }
    }

    #[test]
    fn equal_sources_share_the_load_by_their_speed() {
        let mut sources = Sources::default();
        assert_eq!(choose(&mut sources, 0, &NEAR), Some(20));
        for _ in 0..3 {
            assert_eq!(choose(&mut sources, 0, &NEAR), Some(30));
            sources.ended(at(0), StoreId(30), true);
        }
        sources.ended(at(2), StoreId(20), false);
        assert_eq!(choose(&mut sources, 3, &[20, REMOTE]), Some(REMOTE));
    }

    #[test]
    fn a_source_that_is_down_is_probed_rarely_and_used_if_it_answers() {
        let mut sources = Sources::default();
        assert_eq!(choose(&mut sources, 0, &[DOWN]), Some(DOWN));
        assert_eq!(choose(&mut sources, 0, &[DOWN]), None);
        sources.ended(at(2), StoreId(DOWN), false);
        assert_eq!(choose(&mut sources, 6, &[DOWN]), None);
        assert_eq!(choose(&mut sources, 7, &[DOWN]), Some(DOWN));
        sources.ended(at(7), StoreId(DOWN), true);
        for _ in 0..2 {
            assert_eq!(choose(&mut sources, 8, &[DOWN]), Some(DOWN));
        }
    }
}
