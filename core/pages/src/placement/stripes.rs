//! Members for a companion, and what keeps one from taking new blobs.
//!
//! Invariant: a new companion is on k + m nodes that are up and not in maintenance, with at most m in one
//! failure domain, unless the cluster has only one.

use hedgerow_env::{ContainerId, Scheme, StoreId};
use hedgerow_protocol::{MemberState, PlacementMember, PlacementRule, Residence};

use super::{Fitness, Rules, Store, Stores, Unplaceable, candidates, pick};

impl Rules {
    /// The rules of a companion of a container that has these.
    pub(crate) fn of_companion(&self, scheme: Scheme, stores: &Stores) -> Self {
        let mut rules = self.clone();
        // In one data centre a data-centre-aware clone sets no limit, but the owner's proxy still
        // refuses a stripe with too many fragments in one rack.
        if self.has_rack_aware_owner && !self.has_several_domains(stores) {
            rules.policy.placement = PlacementRule::RackAware;
        }
        rules.domain_limit = rules.has_several_domains(stores).then_some(scheme.parity());
        rules.policy.replication_factor = scheme.width();
        if rules.is_tiered() {
            rules.policy.residence = Residence::Hdd;
        }
        rules
    }

    fn has_several_domains(&self, stores: &Stores) -> bool {
        let allowed = stores.iter().filter(|store| self.allows(store));
        let mut domains = allowed.map(|store| self.domain(&store.location));
        let first = domains.next();
        domains.any(|it| Some(it) != first)
    }

    fn domain_noun(&self) -> &'static str {
        match self.policy.placement {
            PlacementRule::DataCentreAware => "data centre",
            PlacementRule::RackAware | PlacementRule::Agnostic => "rack",
        }
    }

    /// Says which failure domain has more of a companion's `members` than its blobs can lose.
    pub(crate) fn overfull_domain(&self, members: &[&Store]) -> Option<String> {
        let (limit, noun) = (self.domain_limit?, self.domain_noun());
        let at = (0..members.len())
            .find(|at| self.misfit(members[*at], &members[..*at]).exceeds_limit)?;
        let node = &members[at].node_name;
        Some(format!(
            "the {noun} of {node} has more fragments than the {limit} that may be lost"
        ))
    }
}

/// The members of a companion that has none, by position. `rules` are those of its home.
pub(crate) fn place(
    companion: ContainerId,
    scheme: Scheme,
    stores: &Stores,
    rules: &Rules,
    barred: &[StoreId],
) -> Result<Vec<PlacementMember>, Unplaceable> {
    let (rules, width) = (
        rules.of_companion(scheme, stores),
        usize::from(scheme.width()),
    );
    let (mut pool, mut chosen) = (candidates(companion, stores, &rules), Vec::new());
    pool.retain(|it| it.store.fitness() <= Fitness::Full && !barred.contains(&it.store.id));
    let state = match pool.iter().any(|it| it.store.may_stop()) {
        true => "up, not draining and not in maintenance",
        false => "up and not draining",
    };
    pool.retain(|it| !it.store.may_stop());
    while chosen.len() < width {
        let Some(best) = pick(pool.clone(), &rules, chosen.clone(), 1, Store::fitness).pop() else {
            let (scope, found, noun) = (rules.scope(), chosen.len(), rules.domain_noun());
            let limit = rules
                .domain_limit
                .map(|it| format!(", at most {it} in a {noun}"));
            let limit = limit.unwrap_or_default();
            return Err(Unplaceable(format!(
                "{scheme} needs {width} nodes{scope}{limit}; {state}: {found}"
            )));
        };
        chosen.push(best);
        pool.retain(|it| {
            it.store.node != best.node && !rules.misfit(it.store, &chosen).exceeds_limit
        });
    }
    let member = |store: &Store| PlacementMember {
        store: store.id,
        node: store.node,
        state: MemberState::Active,
    };
    Ok(chosen.into_iter().map(member).collect())
}

/// Why no further data can be coded in `target` now, whose `writable` members these are. `None` for copies.
pub(crate) fn obstacle(
    target: ContainerId,
    stores: &Stores,
    rules: &Rules,
    writable: &[StoreId],
) -> Option<String> {
    let scheme = target.scheme()?;
    rewrite_obstacle(target, stores, rules, writable).or_else(|| {
        let mut members = writable.iter().filter_map(|it| stores.get(*it));
        let name = &members.find(|store| store.may_stop())?.node_name;
        Some(format!(
            "{scheme} writes every fragment, and {name} is in maintenance"
        ))
    })
}

/// Why not even the blobs that `target` has can be rewritten. That goes on during a maintenance: it
/// frees space, and the data stays on the same nodes.
pub(crate) fn rewrite_obstacle(
    target: ContainerId,
    stores: &Stores,
    rules: &Rules,
    writable: &[StoreId],
) -> Option<String> {
    let scheme = target.scheme()?;
    if writable.is_empty() {
        return place(target, scheme, stores, rules, &[])
            .err()
            .map(|it| it.0);
    }
    if let Some(down) = writable.iter().find(|it| !stores.is_up(**it)) {
        let name = stores
            .get(*down)
            .map_or("a removed node", |it| &it.node_name);
        return Some(format!(
            "{scheme} writes every fragment, and a pool of {name} is not up"
        ));
    }
    let members = Vec::from_iter(writable.iter().filter_map(|it| stores.get(*it)));
    rules.of_companion(scheme, stores).overfull_domain(&members)
}
