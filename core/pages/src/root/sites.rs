//! [`Sites`]: whether the nodes that stay can hold a disk, and which data centre suits it best.
//!
//! Invariant: a disk is never restricted to the data centre without a name. Its nodes have no
//! location yet, and giving them one would leave the disk without nodes.
//! Does not: choose the members of a container (`placement` does).

use std::cmp::Reverse;
use std::collections::BTreeSet;

use hedgerow_env::Scheme;
use hedgerow_protocol::{
    ClusterState, NodeRecord, NodeState, PlacementRule, Policy, Residence, StoreRecord,
};

/// The nodes that keep data and stay: neither draining nor failed, and with a working pool. A node
/// that is only down counts, since it is waited for.
pub(super) struct Sites {
    nodes: Vec<Keeper>,
}

struct Keeper {
    /// Lists working pools only.
    record: NodeRecord,
    free_bytes: u128,
}

impl Keeper {
    fn has(&self, residence: Residence) -> bool {
        let mut stores = self.record.stores.iter();
        stores.any(|store| residence.admits(store.residence))
    }
}

impl Sites {
    pub(super) fn new(nodes: Vec<NodeRecord>, state: &ClusterState) -> Self {
        let free_bytes = |store: &StoreRecord| {
            let used = state.store(store.store).map_or(0, |row| row.used_percent);
            u128::from(store.capacity_bytes) * u128::from(100_u8.saturating_sub(used)) / 100
        };
        let keeper = |mut record: NodeRecord| {
            record.stores.retain(|store| {
                let status = state.store(store.store);
                status.is_none_or(|row| row.failure.is_none()) && !store.is_draining()
            });
            let failed = state.node(record.node).is_some_and(|row| row.failed);
            let stays = record.keeps_data() && record.state != NodeState::Draining && !failed;
            let free_bytes = record.stores.iter().map(free_bytes).sum();
            stays.then_some(Keeper { record, free_bytes })
        };
        let nodes = nodes.into_iter().filter_map(keeper).collect();
        Self { nodes }
    }

    /// The nodes in `data_centres`; all of them if it is empty.
    fn within<'a>(&'a self, data_centres: &'a [String]) -> impl Iterator<Item = &'a Keeper> {
        self.nodes.iter().filter(|node| {
            data_centres.is_empty() || data_centres.contains(&node.record.location.data_centre)
        })
    }

    /// The number of nodes in `data_centres`; of all if it is empty.
    pub(super) fn count(&self, data_centres: &[String]) -> usize {
        self.within(data_centres).count()
    }

    fn names(&self) -> BTreeSet<&String> {
        let nodes = self.nodes.iter();
        let names = nodes.map(|node| &node.record.location.data_centre);
        names.filter(|name| !name.is_empty()).collect()
    }

    /// Checks that each of `data_centres` has a node.
    pub(super) fn check_known(&self, data_centres: &[String]) -> Result<(), String> {
        let known = self.names();
        let Some(unknown) = data_centres.iter().find(|name| !known.contains(name)) else {
            return Ok(());
        };
        let known: Vec<&str> = known.into_iter().map(String::as_str).collect();
        let remedy = match known.as_slice() {
            [] => "give the nodes a [location] first".to_owned(),
            _ => format!("choose among {}", known.join(", ")),
        };
        Err(format!(
            "data centre {unknown:?} has no node that keeps data and is neither draining nor \
             failed: {remedy}"
        ))
    }

    /// Checks that `data_centres` have a node for each copy.
    pub(super) fn check_copies(&self, copies: u8, data_centres: &[String]) -> Result<(), String> {
        let nodes = self.count(data_centres);
        if nodes >= usize::from(copies) {
            return Ok(());
        }
        let other = match data_centres {
            [] => "",
            _ => " or other data centres (CLI: --data-centres)",
        };
        Err(format!(
            "replication factor {copies} needs {copies} nodes that keep data and are neither \
             draining nor failed, and there are {nodes} in {}: add nodes, or choose fewer \
             copies (CLI: --replication-factor){other}",
            place(data_centres)
        ))
    }

    /// How many fragments of one blob the nodes in `data_centres` can hold under `rule`.
    pub(super) fn fragment_places(
        &self,
        scheme: Scheme,
        rule: PlacementRule,
        data_centres: &[String],
    ) -> usize {
        let locations = self.within(data_centres).map(|node| &node.record.location);
        rule.fragment_places(scheme, locations)
    }

    /// Why `data_centres` cannot hold all fragments of `scheme` under `rule`, if they cannot.
    pub(super) fn lack_for(
        &self,
        scheme: Scheme,
        rule: PlacementRule,
        data_centres: &[String],
    ) -> Option<String> {
        let (width, parity) = (usize::from(scheme.width()), scheme.parity());
        let (nodes, place) = (self.count(data_centres), place(data_centres));
        if nodes < width {
            return Some(format!(
                "erasure coding {scheme} needs {width} nodes that keep data and are neither \
                 draining nor failed, and there are {nodes} in {place}"
            ));
        }
        let places = self.fragment_places(scheme, rule, data_centres);
        let domain = match rule {
            PlacementRule::DataCentreAware => "data centre",
            PlacementRule::Agnostic | PlacementRule::RackAware => "rack",
        };
        (places < width).then(|| {
            format!(
                "erasure coding {scheme} survives a lost {domain} only with at most {parity} of \
                 its {width} fragments in each, and the nodes in {place} can then hold only \
                 {places}"
            )
        })
    }

    /// Checks that `data_centres` can hold all fragments of `scheme` under `rule`.
    pub(super) fn check_scheme(
        &self,
        scheme: Scheme,
        rule: PlacementRule,
        data_centres: &[String],
    ) -> Result<(), String> {
        let Some(lack) = self.lack_for(scheme, rule, data_centres) else {
            return Ok(());
        };
        let fits = |other: &&Scheme| self.lack_for(**other, rule, data_centres).is_none();
        let others = Scheme::ALL.iter().filter(fits).map(Scheme::to_string);
        let others = Vec::from_iter(others.chain(["off".to_owned()])).join(" or ");
        let remedy = match self.count(data_centres) < scheme.width().into() {
            true => "add nodes",
            false => {
                "add nodes in another failure domain, place it without regard to racks (CLI: \
                 --placement agnostic)"
            }
        };
        Err(format!(
            "{lack}: {remedy}, or set erasure coding to {others} (CLI: --erasure)"
        ))
    }

    /// Checks that `data_centres` have a pool of the policy's residence for each copy.
    pub(super) fn check_residence(
        &self,
        policy: &Policy,
        data_centres: &[String],
    ) -> Result<(), String> {
        let copies = policy.replication_factor;
        let nodes = self.within(data_centres);
        let nodes = nodes.filter(|node| node.has(policy.residence)).count();
        if nodes >= usize::from(copies) || policy.residence == Residence::Auto {
            return Ok(());
        }
        let residence = policy.residence.name();
        Err(format!(
            "residence {residence} needs a {residence} pool on {copies} nodes, one for each copy, \
             and {nodes} in {} have one: add pools with residence = \"{residence}\" first",
            place(data_centres)
        ))
    }

    /// The best data centre for a rack-aware disk among those with a node for each copy.
    ///
    /// In order: one that can hold `scheme`; one of `former`, which has data of the disk already; one that
    /// can take a write now; one with pools of the right residence; the most racks; the most free space.
    pub(super) fn best_for(
        &self,
        policy: &Policy,
        scheme: Option<Scheme>,
        former: &[String],
    ) -> Option<String> {
        let copies = usize::from(policy.replication_factor);
        let rank = |name: &String| {
            let nodes: Vec<&Keeper> = self.within(std::slice::from_ref(name)).collect();
            let count = |test: &dyn Fn(&Keeper) -> bool| nodes.iter().filter(|n| test(n)).count();
            let racks: BTreeSet<_> = nodes.iter().map(|n| &n.record.location.rack).collect();
            let up = count(&|node| node.record.state == NodeState::Up);
            let lack = |it| self.lack_for(it, policy.placement, std::slice::from_ref(name));
            (nodes.len() >= copies).then(|| {
                (
                    scheme.and_then(lack).is_none(),
                    former.contains(name),
                    up >= usize::from(policy.write_quorum()),
                    count(&|node| node.has(policy.residence)) >= copies,
                    racks.len(),
                    nodes.iter().map(|node| node.free_bytes).sum::<u128>(),
                    Reverse(name.clone()),
                )
            })
        };
        let best = self.names().into_iter().filter_map(rank).max();
        best.map(|(.., Reverse(name))| name)
    }
}

/// Checks that `rule` takes so many data centres.
pub(super) fn check_rule(rule: PlacementRule, data_centres: &[String]) -> Result<(), String> {
    match (rule, data_centres.len()) {
        (PlacementRule::Agnostic, 1..) => {
            Err("an agnostic disk cannot name data centres: make it \
             data-centre-aware, or rack-aware for a single one (CLI: --placement \
             data-centre-aware, or --placement rack-aware)"
                .into())
        }
        (PlacementRule::RackAware, 2..) => Err("a rack-aware disk stays within one data centre: \
             name one, or make it data-centre-aware (CLI: --placement data-centre-aware)"
            .into()),
        _ => Ok(()),
    }
}

/// `data_centres` for people.
pub(super) fn place(data_centres: &[String]) -> String {
    match data_centres {
        [] => "the cluster".to_owned(),
        [one] => format!("data centre {one}"),
        _ => format!("data centres {}", data_centres.join(", ")),
    }
}
