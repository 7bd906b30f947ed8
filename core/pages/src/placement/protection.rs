//! [`Protection`]: the rules that serve every reader of a disk's data, or of a domain's.
//!
//! *Owners* are the live disks that write the data: the disk itself, or the members of the domain.
//! *Heirs* are their live descendants. A deleted disk asks for nothing.
//!
//! Invariants: the rules do not depend on the order of the heirs; a cluster with enough nodes for
//! each reader's own rules has enough for these, since they admit the data centres of the reader
//! with the highest replication factor.

use hedgerow_env::VirtualDiskId;
use hedgerow_protocol::{Erasure, KeptCopies, PlacementRule, Residence};

use super::Rules;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Protection {
    /// What the containers are placed by.
    pub(crate) rules: Rules,
    /// What the owners ask for; `None` if all of them are deleted.
    owned: Option<Rules>,
    /// An heir that asks for more than the owners, with the highest replication factor.
    heir: Option<(u8, VirtualDiskId)>,
    /// The owner's option; without an owner, the strongest among the heirs.
    asked: Option<Erasure>,
    /// The most losses that an heir has to survive.
    losses: u8,
}

impl Protection {
    /// Starts from the rules of the first reader, which is then added like the others.
    pub(crate) fn new(rules: &Rules) -> Self {
        Self {
            rules: rules.clone(),
            owned: None,
            heir: None,
            asked: rules.erasure,
            losses: 0,
        }
    }

    /// Owners come before heirs, and agree on the placement rule and the data centres.
    pub(crate) fn add_owner(&mut self, owner: &Rules) {
        let (most, policy) = (&mut self.rules.policy, &owner.policy);
        most.replication_factor = most.replication_factor.max(policy.replication_factor);
        if policy.residence == Residence::Flash {
            most.residence = Residence::Flash;
        }
        self.rules.has_rack_aware_owner |= policy.placement == PlacementRule::RackAware;
        self.owned = Some(self.rules.clone());
    }

    /// An heir that asks no more than the owners changes nothing, so their data centres and
    /// residence hold. One that asks more adds its data centres: it may need them for its copies.
    pub(crate) fn add_heir(&mut self, disk: VirtualDiskId, heir: &Rules) {
        if self.owned.is_none() {
            self.asked = self.asked.max(heir.erasure);
        }
        let spare_copies = heir.policy.replication_factor.saturating_sub(1);
        self.losses = self
            .losses
            .max(heir.erasure.map_or(spare_copies, |it| it.scheme.parity()));
        self.rules.erasure = self.asked.filter(|it| it.scheme.parity() >= self.losses);
        if (self.owned.as_ref()).is_some_and(|owned| owned.protects_as_well_as(heir)) {
            return;
        }
        let (most, policy) = (&mut self.rules.policy, &heir.policy);
        most.replication_factor = most.replication_factor.max(policy.replication_factor);
        most.placement = most.placement.max(policy.placement);
        if self.owned.is_none() && speed(policy.residence) > speed(most.residence) {
            most.residence = policy.residence;
        }
        let names = &mut self.rules.data_centres;
        if names.is_empty() || heir.data_centres.is_empty() {
            names.clear();
        } else if *names != heir.data_centres {
            names.extend(heir.data_centres.iter().cloned());
            names.sort();
            names.dedup();
        }
        self.heir = self.heir.max(Some((policy.replication_factor, disk)));
    }

    /// Why the data stays as copies, though its disk asks for a scheme. A deleted disk asks for none.
    pub(crate) fn why_uncoded(&self) -> Option<String> {
        let (scheme, losses) = (self.owned.as_ref()?.erasure?.scheme, self.losses);
        let why = || format!("a clone has to survive {losses} losses, which {scheme} does not");
        self.rules.erasure.is_none().then(why)
    }

    /// What this disk's containers have beyond its own policy. `shared` is the protection of its
    /// domain, for a container with pins.
    pub(crate) fn kept(&self, shared: Option<&Self>) -> Option<KeptCopies> {
        let owned = self.owned.as_ref()?;
        let rules = match self.heir {
            Some(_) => &self.rules,
            None => &shared?.rules,
        };
        (!owned.protects_as_well_as(rules)).then(|| KeptCopies {
            is_for_clones: self.heir.is_some(),
            replication_factor: rules.policy.replication_factor,
            placement: rules.policy.placement,
            data_centres: rules.data_centres.clone(),
            clone: self.heir.map(|(_, disk)| disk),
        })
    }
}

fn speed(residence: Residence) -> u8 {
    match residence {
        Residence::Hdd => 0,
        Residence::Auto => 1,
        Residence::Flash => 2,
    }
}

impl Rules {
    fn protects_as_well_as(&self, other: &Self) -> bool {
        self.policy.replication_factor >= other.policy.replication_factor
            && self.reach() >= other.reach()
    }

    /// The placement rule, and the most data centres that it spreads the copies over.
    fn reach(&self) -> (PlacementRule, usize) {
        let copies = usize::from(self.policy.replication_factor);
        let sites = match (self.policy.placement, self.data_centres.len()) {
            (PlacementRule::Agnostic | PlacementRule::RackAware, _) => 0,
            (PlacementRule::DataCentreAware, 0) => copies,
            (PlacementRule::DataCentreAware, named) => named.min(copies),
        };
        (self.policy.placement, sites)
    }
}
