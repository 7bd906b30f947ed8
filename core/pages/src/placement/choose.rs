//! Members for a new container, and substitutes for members that do not answer.
//!
//! Invariants: unless a recovery has left too few nodes, a new container names as many members
//! as its policy asks for, of which W are on
//! nodes that are up, or that drain where there are too few others; a substitution leaves W members
//! that take new blobs on nodes that are not down and were not complained about; a resting member
//! that is up is taken back before anyone new is named; nobody on a node that an operator empties is
//! substituted for another or taken back; no store outside the disk's data centres is named, and no
//! store of a drained node; a node in maintenance is named only if no other can take the write.

use std::collections::BTreeSet;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{ContainerId, NodeId, StoreId};
use hedgerow_protocol::{
    MemberState, Placement, PlacementMember, PlacementRule, Policy, RemovedNode, Topology,
};

use super::MEMBERS_MAX;
use super::racks::{self, Preference};
use super::stores::{Fitness, Rules, Store, Stores};

/// No placement is possible now: wait for nodes to return, or add some.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Unplaceable(pub String);

/// Members, and why they are not the best that the policy could get.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Decision {
    /// All members, resting ones included.
    pub members: Vec<PlacementMember>,
    /// What falls short of the policy, for people.
    pub notes: Vec<String>,
}

/// A store that could hold the container.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Candidate<'a> {
    pub(crate) store: &'a Store,
    /// The higher, the sooner it is taken.
    pub(crate) score: f64,
    /// Set under the rule `agnostic`, where racks make a difference.
    pub(super) preference: Option<Preference>,
}

/// The rendezvous score of a store: a draw from (0, 1), raised to 1 / capacity. The logarithm keeps
/// the order and the precision.
fn score(container: ContainerId, store: &Store) -> f64 {
    let mut key = [0_u8; 28];
    key[..8].copy_from_slice(&container.family.0.to_le_bytes());
    key[8..16].copy_from_slice(&container.disk.0.to_le_bytes());
    key[16..20].copy_from_slice(&container.index.0.to_le_bytes());
    key[20..].copy_from_slice(&store.id.0.to_le_bytes());
    // The high 52 bits fit an f64 exactly.
    let draw = xxhash_rust::xxh3::xxh3_64(&key) >> 12;
    let high = u32::try_from(draw >> 26).expect("26 bits");
    let low = u32::try_from(draw & ((1 << 26) - 1)).expect("26 bits");
    let uniform = (f64::from(high) * 67_108_864.0 + f64::from(low) + 0.5) / 4_503_599_627_370_496.0;
    uniform.ln() / store.weight()
}

/// Every store within the disk's data centres, whatever its state.
pub(crate) fn candidates<'a>(
    container: ContainerId,
    stores: &'a Stores,
    rules: &Rules,
) -> Vec<Candidate<'a>> {
    let allowed = stores.iter().filter(|store| rules.allows(store));
    let scored = allowed.map(|store| Candidate {
        store,
        score: score(container, store),
        preference: None,
    });
    let mut pool = Vec::from_iter(scored);
    if stores.prefers_racks() && rules.policy.placement == PlacementRule::Agnostic {
        racks::prefer(container, &mut pool, rules);
    }
    pool
}

/// Takes up to `wanted` stores on distinct nodes: by `rank`, then by how they suit the policy
/// beside those `chosen`, then by the rack preference, then by score.
pub(crate) fn pick<'a, R: Ord>(
    mut pool: Vec<Candidate<'a>>,
    rules: &Rules,
    mut chosen: Vec<&'a Store>,
    wanted: usize,
    rank: fn(&Store) -> R,
) -> Vec<&'a Store> {
    let mut picked = Vec::new();
    while picked.len() < wanted {
        let ranked = pool.iter().map(|candidate| {
            let store = candidate.store;
            let fit = (rules.misfit(store, &chosen), candidate.deviation(&chosen));
            ((rank(store), fit), candidate)
        });
        let best = ranked.min_by(|(rank_a, a), (rank_b, b)| {
            let by_score = b.score.total_cmp(&a.score);
            rank_a
                .cmp(rank_b)
                .then(by_score)
                .then(a.store.id.cmp(&b.store.id))
        });
        let Some(best) = best.map(|(_, candidate)| candidate.store) else {
            break;
        };
        pool.retain(|other| other.store.node != best.node);
        chosen.push(best);
        picked.push(best);
    }
    picked
}

fn member_of(store: &Store, state: MemberState) -> PlacementMember {
    PlacementMember {
        store: store.id,
        node: store.node,
        state,
    }
}

fn notes_on(picked: &[&Store], rules: &Rules) -> Vec<String> {
    let mut notes = Vec::new();
    for store in picked {
        let name = &store.node_name;
        match store.fitness() {
            Fitness::Good if store.may_stop() => notes.push(format!(
                "{name} is in maintenance, and there are too few other nodes"
            )),
            Fitness::Good => {}
            Fitness::Avoided | Fitness::Full => notes.push(format!(
                "{} of {name} is suspect or nearly full, and there are too few other nodes",
                store.id
            )),
            Fitness::Draining => {
                notes.push(format!(
                    "{name} is draining, and there are too few other nodes"
                ));
            }
            Fitness::Down | Fitness::Failed => {
                let name = store.culprit();
                notes.push(format!("{name} is down and fills when it returns"));
            }
        }
        if !rules.has_residence(store) {
            let (id, residence) = (store.id, rules.policy.residence);
            notes.push(format!("{id} of {name} is not of the kind {residence:?}"));
        }
    }
    notes
}

/// Members for a container that does not exist yet.
///
/// Nodes that drain are taken last: only where the others alone cannot serve, since a cluster that
/// has shrunk since an operator's decision must go on.
///
/// # Errors
/// [`Unplaceable`]: fewer than W nodes are up or draining, or there are fewer nodes than copies.
pub fn place_new(
    container: ContainerId,
    topology: &Topology,
    policy: &Policy,
) -> Result<Decision, Unplaceable> {
    let (stores, rules) = (Stores::of_topology(topology), Rules::of_policy(policy));
    place_among(container, &stores, &rules, policy.replication_factor)
}

/// [`place_new`] by a whole view. With fewer nodes than copies it names every node, if there are
/// at least `fewest`.
pub(crate) fn place_among(
    container: ContainerId,
    stores: &Stores,
    rules: &Rules,
    fewest: u8,
) -> Result<Decision, Unplaceable> {
    let mut all = candidates(container, stores, rules);
    all.retain(|candidate| !candidate.store.is_drained);
    let staying = all.iter().filter(|candidate| candidate.store.stays());
    let copies = rules.policy.replication_factor;
    place_on(staying.copied().collect(), rules, copies).or_else(|_| place_on(all, rules, fewest))
}

/// Members for a new container in a recovered cluster that has fewer nodes than a write quorum.
///
/// Stores of `removed` nodes make up the quorum, as in the containers from before the disaster. So
/// writes wait for new nodes, while the replay of a write log, which excuses such members, can finish.
pub(crate) fn place_on_survivors(
    container: ContainerId,
    stores: &Stores,
    rules: &Rules,
    removed: &[RemovedNode],
) -> Option<Decision> {
    let quorum = usize::from(rules.policy.write_quorum());
    let pool = candidates(container, stores, rules);
    let picked = pick(pool, rules, Vec::new(), quorum, Store::rank);
    let survivors = picked.iter().map(|it| member_of(it, MemberState::Active));
    let placeholders = removed.iter().filter_map(|gone| {
        Some(PlacementMember {
            store: *gone.stores.first()?,
            node: gone.node,
            state: MemberState::Active,
        })
    });
    let members = Vec::from_iter(survivors.chain(placeholders).take(quorum));
    let is_needed = (1..quorum).contains(&picked.len());
    (is_needed && members.len() == quorum).then(|| Decision {
        members,
        notes: vec!["too few nodes are left for a write quorum".to_owned()],
    })
}

fn place_on(pool: Vec<Candidate<'_>>, rules: &Rules, fewest: u8) -> Result<Decision, Unplaceable> {
    let copies = usize::from(rules.policy.replication_factor);
    let quorum = usize::from(rules.policy.write_quorum());
    let picked = pick(pool, rules, Vec::new(), copies, Store::rank);
    let scope = rules.scope();
    if picked.len() < usize::from(fewest) {
        return Err(Unplaceable(format!(
            "{copies} copies need {copies} nodes with stores{scope}, there are {}",
            picked.len()
        )));
    }
    let serving = picked.iter().filter(|store| store.is_up()).count();
    if serving < quorum {
        return Err(Unplaceable(format!(
            "{quorum} of {copies} copies must be on nodes that are up{scope}, {serving} are"
        )));
    }
    let members = picked
        .iter()
        .map(|store| member_of(store, MemberState::Active));
    Ok(Decision {
        members: members.collect(),
        notes: notes_on(&picked, rules),
    })
}

/// Members after those in `unavailable` were replaced, as far as there are substitutes.
///
/// A replaced member rests. A resting member that is up is taken back first. Stores in `barred`
/// (they left and have not confirmed their RETIRE) are not named.
///
/// # Errors
/// [`Unplaceable`]: nobody can take a place, or W members that answer would still be lacking.
pub fn substitute(
    container: ContainerId,
    topology: &Topology,
    policy: &Policy,
    current: &Placement,
    unavailable: &[StoreId],
    barred: &[StoreId],
) -> Result<Decision, Unplaceable> {
    let (stores, rules) = (Stores::of_topology(topology), Rules::of_policy(policy));
    substitute_among(container, &stores, &rules, current, unavailable, barred)
}

/// [`substitute`] by a whole view. It never adds a second member to a node: one that does not
/// answer a proxy is no better for having another store.
pub(crate) fn substitute_among(
    container: ContainerId,
    stores: &Stores,
    rules: &Rules,
    current: &Placement,
    unavailable: &[StoreId],
    barred: &[StoreId],
) -> Result<Decision, Unplaceable> {
    let mut members = current.members.clone();
    let writable = current.writable().map(|member| member.store);
    let missing: Vec<StoreId> = writable.filter(|id| unavailable.contains(id)).collect();
    let is_usable = |store: &Store| {
        store.fitness() < Fitness::Draining
            && rules.allows(store)
            && !unavailable.contains(&store.id)
    };
    let mut pool = spares(container, stores, rules, current);
    pool.retain(|Candidate { store, .. }| is_usable(store) && !barred.contains(&store.id));
    let (mut places, room) = (missing.len(), MEMBERS_MAX.saturating_sub(members.len()));
    let has_spares = dependable_nodes(&pool).min(room) >= places;
    let returns = |store: &Store| is_usable(store) && !(has_spares && store.may_stop());
    let mut writing: BTreeSet<NodeId> = current.writable().map(|member| member.node).collect();
    for member in &mut members {
        let is_back = stores.get(member.store).is_some_and(returns);
        if places > 0 && is_back && writing.insert(member.node) {
            member.state = MemberState::Filling;
            places -= 1;
        }
    }
    let staying: Vec<&Store> = members
        .iter()
        .filter(|member| member.state != MemberState::Resting && !missing.contains(&member.store))
        .filter(|_| !active(Mutant::SubstituteBesideAnybody))
        .filter_map(|member| stores.get(member.store))
        .collect();
    let picked = pick(pool, rules, staying, places.min(room), Store::rank);
    let replaced = missing.len() - (places - picked.len());
    if replaced == 0 {
        return Err(Unplaceable(format!(
            "no node that is up can take the place of {missing:?}"
        )));
    }
    for store in missing.iter().take(replaced) {
        let member = members.iter_mut().find(|member| member.store == *store);
        member.expect("taken from the members").state = MemberState::Resting;
    }
    members.extend(
        picked
            .iter()
            .map(|new| member_of(new, MemberState::Filling)),
    );
    let answering = members
        .iter()
        .filter(|member| member.state != MemberState::Resting)
        .filter(|member| stores.is_up(member.store) && !unavailable.contains(&member.store))
        .count();
    if answering < usize::from(current.write_quorum) && !active(Mutant::SubstituteBeyondQuorum) {
        return Err(Unplaceable(format!(
            "{} members must answer, {answering} would",
            current.write_quorum
        )));
    }
    Ok(Decision {
        members,
        notes: notes_on(&picked, rules),
    })
}

/// The candidates on nodes that have no member of `current`.
fn spares<'a>(
    container: ContainerId,
    stores: &'a Stores,
    rules: &Rules,
    current: &Placement,
) -> Vec<Candidate<'a>> {
    let members = current.members.iter();
    let mut used: BTreeSet<NodeId> = members.clone().map(|member| member.node).collect();
    used.extend(members.filter_map(|member| Some(stores.get(member.store)?.node)));
    let mut pool = candidates(container, stores, rules);
    pool.retain(|candidate| !used.contains(&candidate.store.node));
    pool
}

/// How many nodes of `pool` have room, and are not in maintenance.
pub(crate) fn dependable_nodes(pool: &[Candidate<'_>]) -> usize {
    let stores = pool.iter().map(|candidate| candidate.store);
    let fit = stores.filter(|store| store.fitness() <= Fitness::Avoided && !store.may_stop());
    BTreeSet::from_iter(fit.map(|store| store.node)).len()
}

#[cfg(test)]
#[path = "choose_tests.rs"]
mod tests;
