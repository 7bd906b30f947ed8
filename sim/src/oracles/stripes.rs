//! What oracles and faults share about coded blobs: the shards' companions, and how fragments are counted.
//!
//! Invariant: a run without erasure coding reads no replica here, and so keeps its trace.
//! Does not: judge, or use the product's placement code.

use std::collections::{BTreeMap, BTreeSet};

use hedgerow_env::{BlobName, Scheme, StoreId};
use hedgerow_pages::GroupReplica;
use hedgerow_pages::shard::inspect::{self, Companion};
use hedgerow_protocol::{Location, Placement, PlacementRule, ROOT_GROUP};

use super::census::read_replica;
use super::openings::leads;
use crate::view::ReadOnlyCluster;

/// The scheme of a companion, and the failure domains that it is spread over.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Spread {
    pub(crate) scheme: Scheme,
    rule: PlacementRule,
    /// Those of all nodes that may hold its fragments, whether or not they run.
    domains: usize,
}

impl Spread {
    pub(crate) fn new<'a>(
        scheme: Scheme,
        rule: PlacementRule,
        nodes: impl IntoIterator<Item = &'a Location>,
    ) -> Self {
        let domains = domain_sizes(rule, nodes).len();
        Self {
            scheme,
            rule,
            domains,
        }
    }

    /// The most fragments of a blob that one domain may hold.
    pub(crate) fn limit(self) -> usize {
        match self.domains {
            0 | 1 => self.scheme.width().into(),
            _ => self.scheme.parity().into(),
        }
    }

    /// The most that one holds if they are spread evenly.
    pub(crate) fn even_share(self) -> usize {
        usize::from(self.scheme.width()).div_ceil(self.domains.max(1))
    }

    /// Whether these nodes can hold all fragments of a blob within the limit.
    pub(crate) fn fits<'a>(self, nodes: impl IntoIterator<Item = &'a Location>) -> bool {
        let sizes = domain_sizes(self.rule, nodes).into_iter();
        sizes.map(|size| size.min(self.limit())).sum::<usize>() >= self.scheme.width().into()
    }
}

/// How many of `nodes` each failure domain has.
fn domain_sizes<'a>(
    rule: PlacementRule,
    nodes: impl IntoIterator<Item = &'a Location>,
) -> Vec<usize> {
    let mut sizes = BTreeMap::<_, usize>::new();
    for place in nodes {
        *sizes
            .entry(super::commits::domain(place.clone(), rule))
            .or_default() += 1;
    }
    sizes.into_values().collect()
}

/// The distinct fragments that these members amount to.
pub(crate) fn positions<'a>(
    placement: &Placement,
    stores: impl IntoIterator<Item = &'a StoreId>,
) -> BTreeSet<u8> {
    let stores = stores.into_iter();
    stores
        .filter_map(|store| placement.position_of(*store))
        .collect()
}

/// The first blob that cannot be decoded once the fragments are gone for which `is_lost` holds.
pub(crate) fn undecodable(
    companions: &[Companion],
    is_lost: impl Fn(BlobName, StoreId) -> bool,
) -> Option<BlobName> {
    companions.iter().find_map(|companion| {
        let needed = usize::from(companion.container.read_quorum());
        companion.blobs.iter().find_map(|(name, holders)| {
            let left = holders.iter().filter(|store| !is_lost(*name, **store));
            (positions(&companion.placement, left).len() < needed).then_some(*name)
        })
    })
}

/// The companions of one replica; none if it does not answer.
pub(crate) async fn of_replica(
    cluster: &ReadOnlyCluster,
    replica: &dyn GroupReplica,
) -> Vec<Companion> {
    if !cluster.plan().has_erasure() || replica.group() == ROOT_GROUP {
        return Vec::new();
    }
    let read = read_replica(cluster, replica, |view| inspect::companions(view).ok());
    read.await.unwrap_or_default()
}

/// The companions of the shards whose leaders a majority confirms.
pub(crate) async fn of_leaders(cluster: &ReadOnlyCluster) -> Vec<Companion> {
    let mut companions = Vec::new();
    for (_, node) in cluster.nodes() {
        for replica in node.replicas() {
            let is_asked = cluster.plan().has_erasure() && replica.group() != ROOT_GROUP;
            if is_asked && replica.leadership().is_leader && leads(cluster.world(), &*replica).await
            {
                companions.extend(of_replica(cluster, &*replica).await);
            }
        }
    }
    companions
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracles::census::fixtures::hosts;

    #[test]
    fn a_scheme_fits_where_no_rack_has_more_than_its_parity_unless_there_is_one_rack() {
        let fits = |racks: &[u8]| {
            let hosts = hosts(&Vec::from_iter(racks.iter().map(|rack| (0, *rack))));
            let places = || hosts.iter().map(|host| &host.place);
            Spread::new(Scheme::FourPlusTwo, PlacementRule::RackAware, places()).fits(places())
        };
        assert!(fits(&[0, 0, 1, 1, 2, 2]) && fits(&[0; 6]));
        assert!(!fits(&[0, 0, 0, 1, 1, 1, 2]) && !fits(&[0; 5]));
    }
}
