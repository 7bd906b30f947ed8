//! Picks what a permanent [`Loss`] takes, from a census of the moment.
//!
//! Invariant: the victims are survivable as the cluster stands: with all that is lost already they
//! are a minority of every Raft group and fewer than a write quorum of every container, and every
//! blob has a sound copy elsewhere. Of a companion they are at most m, and leave each blob k sound fragments.
//! The oracles on healing, not this file, demand that a cluster at
//! rest stands so.

use std::collections::{BTreeMap, BTreeSet};

use hedgerow_env::{NodeId, StoreId};
use hedgerow_pages::Leadership;
use hedgerow_protocol::{Policy, Roles};

use crate::cluster::Cluster;
use crate::oracles::availability::lacks_nodes;
use crate::oracles::census::Census;
use crate::oracles::sites::Sites;
use crate::oracles::stripes;
use crate::plan::layout::pool_directory;
use crate::plan::{Loss, OperatorOp, Repair, Scope};
use crate::world::{DiskIndex, NodeIndex};

/// With fewer Pages nodes a lost voter cannot be replaced.
const PAGES_NODES_MIN: usize = 3;

/// What one loss takes.
#[derive(Debug, Clone, Default)]
pub(crate) struct Victims {
    /// Whole nodes.
    pub(crate) nodes: BTreeMap<NodeIndex, NodeId>,
    /// Or one data disk.
    pub(crate) disk: Option<(NodeIndex, DiskIndex)>,
    pub(crate) stores: BTreeSet<StoreId>,
}

/// What the victims are picked from.
pub(crate) struct Choice<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) census: &'a Census,
    /// Victims that have one of these stores come first.
    pub(crate) preferred: &'a BTreeSet<StoreId>,
    /// Whether too few nodes may remain for a rebuild.
    pub(crate) may_block: bool,
}

impl Choice<'_> {
    /// The victims of `loss`, if any are survivable.
    pub(crate) fn pick(&self, loss: &Loss) -> Option<Victims> {
        let mut candidates = match (loss.scope, loss.repair) {
            (_, Repair::Drain) => self.domains(Scope::Node),
            (Scope::Disk, _) => self.disks(),
            (scope, _) => self.domains(scope),
        };
        let turn = usize::try_from(loss.choice).ok()?;
        let turn = turn.checked_rem(candidates.len())?;
        candidates.rotate_left(turn);
        candidates.sort_by_key(|victims| victims.stores.is_disjoint(self.preferred));
        candidates.into_iter().find(|victims| match loss.repair {
            Repair::Drain => self.can_rebuild(victims) && !self.is_drained_by_plan(victims),
            Repair::Replace { .. } => self.survives(victims) && self.can_serve(victims),
            Repair::Rebuild { .. } => {
                let may_block = self.may_block && self.can_serve(victims);
                self.survives(victims) && (self.can_rebuild(victims) || may_block)
            }
        })
    }

    fn disks(&self) -> Vec<Victims> {
        let mut candidates = Vec::new();
        for (index, node) in self.cluster.nodes() {
            let stores = self.cluster.stores_of(index, &node);
            for disk in self.cluster.plan().disks().skip(1) {
                let on_disk = (stores.iter()).find(|one| one.directory() == pool_directory(disk));
                candidates.extend(on_disk.map(|store| Victims {
                    disk: Some((index, disk)),
                    stores: [store.id()].into(),
                    ..Victims::default()
                }));
            }
        }
        candidates
    }

    /// The nodes that have joined, by domain.
    fn domains(&self, scope: Scope) -> Vec<Victims> {
        let (plan, lost) = (self.cluster.plan(), self.cluster.lost_stores());
        let mut domains = BTreeMap::<u16, Victims>::new();
        for record in &self.census.view.topology.nodes {
            let stores = record.stores.iter().map(|store| store.store);
            let stores: Vec<StoreId> = stores.filter(|store| !lost.contains(store)).collect();
            let index = self.cluster.world().find(&record.name);
            let Some(index) = index.filter(|_| !stores.is_empty()) else {
                continue;
            };
            let domain = match scope {
                Scope::Disk | Scope::Node => index.0,
                Scope::Rack => plan.rack_number(index),
                Scope::DataCentre => plan.site_number(index),
            };
            let victims = domains.entry(domain).or_default();
            victims.nodes.insert(index, record.node);
            victims.stores.extend(stores);
        }
        domains.into_values().collect()
    }

    fn survives(&self, victims: &Victims) -> bool {
        let lost = &self.cluster.lost_stores() | &victims.stores;
        let has_majority = |group: &Leadership| {
            // A learner may be promoted, and a voter may leave in its place.
            let members = group.members.iter();
            let gone = members.filter(|member| lost.contains(&member.member.store));
            group.changes_to.is_none() && 2 * (gone.count() + 1) <= group.voters.len() + 1
        };
        let census = self.census;
        let is_lost = |name, store| lost.contains(&store) || self.cluster.is_rotten(name, store);
        census.groups.values().all(has_majority)
            && stripes::undecodable(&census.companions, is_lost).is_none()
            && census.containers.iter().all(|placed| {
                let gone = (placed.placement.writable()).filter(|one| lost.contains(&one.store));
                let bearable = match placed.container.scheme() {
                    Some(scheme) => scheme.parity(),
                    None => placed.placement.write_quorum - 1,
                };
                gone.count() <= usize::from(bearable)
            })
            && census.blobs.iter().all(|held| {
                let mut left = held.holders.iter().filter(|store| !lost.contains(store));
                left.any(|store| !self.cluster.is_rotten(held.name, *store))
            })
    }

    /// The nodes that stay, including those that are still to be added.
    fn staying(&self, victims: &Victims) -> impl Iterator<Item = NodeIndex> {
        let indexes = self.cluster.indexes().into_iter();
        indexes.filter(|index| !self.cluster.is_gone(*index) && !victims.nodes.contains_key(index))
    }

    /// The policies that disks have or will get.
    fn policies(&self) -> Vec<(Policy, Sites)> {
        let plan = self.cluster.plan();
        let present = self.census.disks.values();
        let present = present.map(|wanted| (wanted.policy.clone(), wanted.sites.clone()));
        let first = self.census.disks.values().next();
        let sites = first.map(|first| first.sites.clone()).unwrap_or_default();
        let changed = plan.first_policies().into_iter();
        let changed = changed.map(|policy| (policy, sites.clone()));
        let created = plan.operators.iter().filter_map(|action| action.creates());
        let created = created.map(|(_, policy)| (policy.clone(), Sites::default()));
        present.chain(changed).chain(created).collect()
    }

    fn can_serve(&self, victims: &Victims) -> bool {
        let plan = self.cluster.plan();
        (self.policies().iter()).all(|(policy, sites)| {
            lacks_nodes(plan, policy, sites, self.staying(victims)).is_none()
        })
    }

    /// Whether enough nodes stay for every copy and every voter.
    pub(crate) fn can_rebuild(&self, victims: &Victims) -> bool {
        let plan = self.cluster.plan();
        let staying = |role| {
            let staying = self.staying(victims);
            staying.filter(move |index| plan.roles(*index).contains(role))
        };
        staying(Roles::PAGES).count() >= PAGES_NODES_MIN
            && self.policies().iter().all(|(policy, sites)| {
                let site = |index| plan.place(index).site;
                let admitted = staying(Roles::HBLOCK).filter(|index| sites.admit(&site(*index)));
                admitted.count() >= usize::from(policy.replication_factor)
            })
    }

    /// Another operator would revoke the drain.
    fn is_drained_by_plan(&self, victims: &Victims) -> bool {
        self.cluster.plan().operators.iter().any(|action| {
            matches!(action.deed, OperatorOp::Drain { node, .. } if victims.nodes.contains_key(&node))
        })
    }
}
