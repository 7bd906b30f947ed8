//! [`Stores`]: one view of the cluster, indexed for placement; and [`Rules`], what a disk asks for.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{NodeId, StoreId};
use hedgerow_protocol::{
    ClusterState, ClusterView, DiskEntry, Erasure, FEATURE_LEVEL, LEVEL_SAFE_DEFAULTS, Liveness,
    Location, NodeState, PlacementRule, Policy, Residence, Roles, Topology,
};

use super::racks;

/// A store this full gets new copies only where there is no other: the rest of its space is for
/// the containers that it has, which grow as they are written.
const NEARLY_FULL_PERCENT: u8 = 90;

/// A store that keeps data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Store {
    pub(crate) id: StoreId,
    pub(crate) node: NodeId,
    pub(crate) node_name: String,
    pub(crate) location: Location,
    pub(crate) residence: Residence,
    pub(crate) capacity_bytes: u64,
    pub(crate) used_percent: u8,
    pub(crate) liveness: Liveness,
    /// Its node is up, though the store itself may have failed.
    pub(crate) is_node_up: bool,
    pub(crate) is_draining: bool,
    /// The root reports its node as empty, so an operator may stop the node at any time.
    pub(crate) is_drained: bool,
    pub(crate) is_suspect: bool,
    pub(crate) in_maintenance: bool,
}

/// How fit a store is for a new copy; the best first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fitness {
    Good,
    /// Suspect, or nearly full.
    Avoided,
    /// It refuses writes.
    Full,
    Draining,
    Down,
    Failed,
}

impl Store {
    pub(crate) fn is_up(&self) -> bool {
        self.liveness == Liveness::Up
    }

    /// What to name when its state is the cause: the node if that is away, else the pool.
    pub(crate) fn culprit(&self) -> String {
        match self.is_node_up {
            true => format!("a pool of {}", self.node_name),
            false => self.node_name.clone(),
        }
    }

    /// Whether it is neither draining nor failed. It may be down.
    pub(crate) fn stays(&self) -> bool {
        !self.is_draining && self.liveness != Liveness::Failed
    }

    /// Its capacity in GiB, by which copies are distributed.
    pub(super) fn weight(&self) -> f64 {
        f64::from(u32::try_from((self.capacity_bytes >> 30).max(1)).unwrap_or(u32::MAX))
    }

    /// Whether it is up, and its node has no leave to stop.
    pub(crate) fn is_dependable(&self) -> bool {
        self.is_up() && !self.may_stop()
    }

    /// Whether its node is in maintenance, so that no data may come to need it.
    pub(crate) fn may_stop(&self) -> bool {
        self.in_maintenance && !active(Mutant::PlacementIgnoresMaintenance)
    }

    /// The order in which stores get a new copy. One in maintenance comes last of those that take
    /// writes.
    pub(crate) fn rank(&self) -> (Fitness, bool, Fitness) {
        let fitness = self.fitness();
        (fitness.max(Fitness::Avoided), self.may_stop(), fitness)
    }

    pub(crate) fn fitness(&self) -> Fitness {
        match self.liveness {
            Liveness::Failed => Fitness::Failed,
            Liveness::Down | Liveness::Unknown => Fitness::Down,
            Liveness::Up if self.is_draining => Fitness::Draining,
            Liveness::Up if self.used_percent >= 100 => Fitness::Full,
            Liveness::Up if self.is_suspect || self.used_percent >= NEARLY_FULL_PERCENT => {
                Fitness::Avoided
            }
            Liveness::Up => Fitness::Good,
        }
    }
}

/// Every store of one view of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Stores {
    listed: BTreeMap<StoreId, Store>,
    /// Stores that are known to be out of service, and that no node lists for data.
    gone: BTreeSet<StoreId>,
    prefers_racks: bool,
}

impl Stores {
    pub(crate) fn of(view: &ClusterView) -> Self {
        let state = &view.state;
        let failed = state.stores.iter().filter(|row| row.failure.is_some());
        let mut gone: BTreeSet<StoreId> = failed.map(|row| row.store).collect();
        gone.extend(state.removed.iter().flat_map(|row| &row.stores));
        let mut listed = BTreeMap::new();
        for node in &view.topology.nodes {
            if !node.roles.contains(Roles::HBLOCK) {
                gone.extend(node.stores.iter().map(|record| record.store));
                continue;
            }
            let status = state.node(node.node);
            for record in &node.stores {
                let own = state.store(record.store);
                let store = Store {
                    id: record.store,
                    node: node.node,
                    node_name: node.name.clone(),
                    location: node.location.clone(),
                    residence: record.residence,
                    capacity_bytes: record.capacity_bytes,
                    used_percent: own.map_or(0, |row| row.used_percent),
                    liveness: match gone.contains(&record.store) {
                        true => Liveness::Failed,
                        false => view.liveness_of(node),
                    },
                    is_node_up: view.liveness_of(node) == Liveness::Up,
                    is_draining: node.state == NodeState::Draining
                        || (record.is_draining() && !active(Mutant::PoolDrainIgnored)),
                    is_drained: status.is_some_and(|row| row.drained),
                    is_suspect: own.is_some_and(|row| row.suspect.is_some())
                        || status.is_some_and(|row| row.suspect.is_some()),
                    in_maintenance: status.is_some_and(|row| row.maintenance.is_some()),
                };
                listed.insert(store.id, store);
            }
        }
        // Below this level a leader of 1.0.0 would move the copies back.
        let prefers_racks = state.feature_level >= LEVEL_SAFE_DEFAULTS
            && racks::matter(listed.values())
            && !active(Mutant::DefaultIgnoresRacks);
        Self {
            listed,
            gone,
            prefers_racks,
        }
    }

    /// The stores of a topology whose nodes and stores all have the default status, at the newest
    /// feature level.
    pub(crate) fn of_topology(topology: &Topology) -> Self {
        let state = ClusterState {
            feature_level: FEATURE_LEVEL,
            ..ClusterState::default()
        };
        Self::of(&ClusterView {
            topology: Arc::new(topology.clone()),
            state: Arc::new(state),
        })
    }

    /// Counts those of `vanished` as failed that no node lists.
    pub(crate) fn with_vanished(mut self, vanished: &BTreeSet<StoreId>) -> Self {
        self.gone.extend(vanished);
        self
    }

    /// The same view with only the stores that `keep` accepts.
    pub(super) fn only(&self, keep: impl Fn(&Store) -> bool) -> Self {
        let mut some = self.clone();
        some.listed.retain(|_, store| keep(store));
        some
    }

    /// Whether the rule `agnostic` has a rack preference in this cluster.
    pub(super) fn prefers_racks(&self) -> bool {
        self.prefers_racks
    }

    pub(crate) fn get(&self, store: StoreId) -> Option<&Store> {
        self.listed.get(&store)
    }

    /// Where a member's node is, also if its store is gone; `None` if the node was removed.
    pub(crate) fn location(&self, store: StoreId, node: NodeId) -> Option<&Location> {
        let store = self
            .get(store)
            .or_else(|| self.iter().find(|other| other.node == node));
        store.map(|store| &store.location)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Store> {
        self.listed.values()
    }

    pub(crate) fn liveness(&self, store: StoreId) -> Liveness {
        match self.get(store) {
            Some(store) => store.liveness,
            None if self.gone.contains(&store) => Liveness::Failed,
            None => Liveness::Unknown,
        }
    }

    pub(crate) fn is_up(&self, store: StoreId) -> bool {
        self.liveness(store) == Liveness::Up
    }
}

/// What a disk asks of the placement of its containers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Rules {
    pub(crate) policy: Policy,
    /// Empty for any.
    pub(crate) data_centres: Vec<String>,
    pub(crate) erasure: Option<Erasure>,
    /// Of a companion: the most members that one failure domain may have.
    pub(crate) domain_limit: Option<u8>,
    /// The disk that writes the data is rack-aware, whichever rule its clones ask for.
    pub(crate) has_rack_aware_owner: bool,
}

/// How badly a store suits a policy beside the other copies: the lower, the better.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Misfit {
    /// Its failure domain has as many fragments as a blob can lose.
    pub(crate) exceeds_limit: bool,
    wrong_residence: bool,
    /// Other copies in its failure domains, the widest first.
    crowding: (usize, usize),
}

impl Misfit {
    /// Whether no store can suit better.
    pub(crate) fn is_none(self) -> bool {
        !self.wrong_residence && self.crowding == (0, 0)
    }
}

impl Rules {
    /// The rules of a disk that names no data centres.
    pub(crate) fn of_policy(policy: &Policy) -> Self {
        Self {
            policy: policy.clone(),
            data_centres: Vec::new(),
            erasure: None,
            domain_limit: None,
            has_rack_aware_owner: false,
        }
    }

    /// The rules of one disk, without regard to other readers of its data.
    pub(crate) fn of_entry(entry: &DiskEntry) -> Self {
        Self {
            data_centres: entry.options.data_centres(),
            erasure: entry.options.erasure(),
            ..Self::of_policy(&entry.record.policy)
        }
    }

    /// Whether `store` is within the disk's data centres.
    pub(crate) fn allows(&self, store: &Store) -> bool {
        self.data_centres.is_empty() || self.data_centres.contains(&store.location.data_centre)
    }

    pub(crate) fn has_residence(&self, store: &Store) -> bool {
        self.policy.residence.admits(store.residence) || active(Mutant::PlacementIgnoresResidence)
    }

    /// The failure domain that a write has to get beyond: a data centre and a rack, as far as the
    /// placement rule tells them apart.
    pub(crate) fn domain<'a>(&self, location: &'a Location) -> (&'a str, &'a str) {
        match self.policy.placement {
            PlacementRule::Agnostic => ("", ""),
            PlacementRule::RackAware => (&location.data_centre, &location.rack),
            PlacementRule::DataCentreAware => (&location.data_centre, ""),
        }
    }

    pub(crate) fn misfit(&self, store: &Store, others: &[&Store]) -> Misfit {
        let own = &store.location;
        let locations = || others.iter().map(|other| &other.location);
        let in_rack = || locations().filter(|other| *other == own).count();
        let crowding = match self.policy.placement {
            PlacementRule::Agnostic => (0, 0),
            _ if active(Mutant::PlacementIgnoresDomains) => (0, 0),
            PlacementRule::RackAware => (in_rack(), 0),
            PlacementRule::DataCentreAware => {
                let in_centre = locations().filter(|other| other.data_centre == own.data_centre);
                (in_centre.count(), in_rack())
            }
        };
        let in_domain = || {
            locations()
                .filter(|it| self.domain(it) == self.domain(own))
                .count()
        };
        Misfit {
            exceeds_limit: self.domain_limit.is_some_and(|it| in_domain() >= it.into()),
            wrong_residence: !self.has_residence(store),
            crowding,
        }
    }

    /// ` in dc1, dc2`, for messages; empty if the disk names no data centres.
    pub(crate) fn scope(&self) -> String {
        match self.data_centres.is_empty() {
            true => String::new(),
            false => format!(" in {}", self.data_centres.join(", ")),
        }
    }
}
