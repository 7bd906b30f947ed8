//! [`Policies`]: the placement rules of all disks, from one listing of the root.

use std::borrow::Cow;
use std::collections::BTreeMap;

use hedgerow_env::VirtualDiskId;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_protocol::{ClusterState, DiskEntry, DiskState, DomainId, KeptCopies, Residence};

use super::{Protection, Rules};
use crate::read_graph::ReadGraph;

/// A shorter listing counts as this long.
const LISTED_MIN: usize = 32;

/// One listing of the root's disks.
#[derive(Debug, Clone, Default)]
pub(crate) struct Policies {
    /// The listing is at least as new as the cluster state with this index.
    pub(crate) state_index: u64,
    /// The disks in the listing.
    listed: usize,
    /// Each disk that a live disk reads.
    disks: BTreeMap<VirtualDiskId, Protection>,
    /// Each deduplication domain that a live disk may refer to.
    domains: BTreeMap<DomainId, Protection>,
    /// The size of each live disk.
    pub(crate) sizes: BTreeMap<VirtualDiskId, u64>,
}

impl Policies {
    /// `entries` must have been asked for after `state` was known, and list live disks first. A disk
    /// in the trash counts as live.
    pub(crate) fn new(state: &ClusterState, entries: &[DiskEntry]) -> Self {
        let mut policies = Self {
            state_index: state.index,
            ..Self::default()
        };
        let live = entries.iter().filter(|entry| match entry.record.state {
            DiskState::Ready => true,
            DiskState::Trashed => !active(Mutant::TrashNotHealed),
            DiskState::Deleting => false,
        });
        for entry in live.clone() {
            policies.add_entry(entry);
        }
        policies.listed = policies.sizes.len();
        let graph = ReadGraph::new(entries);
        for entry in live.filter(|_| !active(Mutant::CloneDemandIgnored)) {
            let (heir, rules) = (entry.record.disk, Rules::of_entry(entry));
            for (ancestor, domain) in graph.chain(heir).skip(1) {
                for protection in policies.protections(ancestor, domain, &rules) {
                    protection.add_heir(heir, &rules);
                }
            }
        }
        policies
    }

    /// Whether it has doubled since the listing. Only a new one leaves out the disks that were deleted.
    pub(crate) fn has_doubled(&self) -> bool {
        self.sizes.len() > 2 * self.listed.max(LISTED_MIN)
    }

    /// Adds a live disk, without regard to its ancestors.
    pub(crate) fn add_entry(&mut self, entry: &DiskEntry) {
        let domain = entry.options.dedup_domain().map(DomainId);
        self.add(entry.record.disk, &Rules::of_entry(entry), domain);
        (self.sizes).insert(entry.record.disk, entry.record.size_bytes);
    }

    /// Adds a live disk, as the owner of its data and as one of its domain's.
    pub(crate) fn add(&mut self, disk: VirtualDiskId, rules: &Rules, domain: Option<DomainId>) {
        for protection in self.protections(disk, domain, rules) {
            protection.add_owner(rules);
        }
    }

    /// Those of `disk` and of its domain, for a reader with these rules.
    fn protections(
        &mut self,
        disk: VirtualDiskId,
        domain: Option<DomainId>,
        rules: &Rules,
    ) -> impl Iterator<Item = &mut Protection> + use<'_> {
        let new = || Protection::new(rules);
        let shared = match domain {
            Some(domain) => Some(self.domains.entry(domain).or_insert_with(new)),
            None => None,
        };
        std::iter::once(self.disks.entry(disk).or_insert_with(new)).chain(shared)
    }

    /// The rules of a container of `disk`, which serve the disk and its clones. One with pins
    /// serves all readers of its domain, also after its own disk is gone.
    pub(crate) fn rules(
        &self,
        disk: VirtualDiskId,
        pinned_domain: Option<DomainId>,
    ) -> Option<Cow<'_, Rules>> {
        let own = self.disks.get(&disk.home()).map(|own| &own.rules);
        let Some(shared) = pinned_domain.and_then(|domain| self.domains.get(&domain)) else {
            return own.map(Cow::Borrowed);
        };
        let mut rules = shared.rules.clone();
        if let Some(own) = own.filter(|_| rules.policy.residence != Residence::Flash) {
            rules.policy.residence = own.policy.residence;
        }
        Some(Cow::Owned(rules))
    }

    /// What such a container has beyond the policy of its disk.
    pub(crate) fn kept(
        &self,
        disk: VirtualDiskId,
        pinned_domain: Option<DomainId>,
    ) -> Option<KeptCopies> {
        let shared = pinned_domain.and_then(|domain| self.domains.get(&domain));
        self.disks.get(&disk)?.kept(shared)
    }

    /// Whether it has the rules of `disk`.
    pub(crate) fn knows(&self, disk: VirtualDiskId) -> bool {
        self.disks.contains_key(&disk)
    }

    /// Whether some disk's data is to be erasure-coded.
    pub(crate) fn has_erasure(&self) -> bool {
        self.disks.values().any(|it| it.rules.erasure.is_some())
    }

    /// Why the data of `disk` stays as copies against its own policy.
    pub(crate) fn why_uncoded(&self, disk: VirtualDiskId) -> Option<String> {
        self.disks.get(&disk)?.why_uncoded()
    }

    /// The disks whose containers move between tiers.
    pub(crate) fn tiered(&self) -> impl Iterator<Item = VirtualDiskId> + '_ {
        let disks = self.disks.iter();
        disks.filter_map(|(disk, protection)| protection.rules.is_tiered().then_some(*disk))
    }

    /// Whether it has every change of a policy that `state` knows of.
    pub(crate) fn is_current(&self, state: &ClusterState) -> bool {
        self.state_index >= state.policy_index
    }
}

#[cfg(test)]
#[path = "policies_tests.rs"]
mod tests;
