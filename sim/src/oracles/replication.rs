//! At rest every container has the copies that its most demanding reader asks for: on running
//! stores, one a node, within the named data centres, and where no single move would suit the
//! residence or the placement rule better.
//!
//! With fewer nodes than copies, every node that may hold a copy does.
//! A companion is judged as k + m copies, of which at most m are in one failure domain if the nodes allow that.
//! Does not: read the copies; [`copies`](super::copies) does.

use std::collections::BTreeSet;

use hedgerow_env::NodeId;
use hedgerow_pages::shard::inspect::Placed;
use hedgerow_protocol::{Location, PlacementRule, Residence};

use super::census::{Census, Host, Wanted, host_of};

/// What is wrong with the first container that is not as its policy asks.
pub(crate) fn judge_all(census: &Census) -> Result<(), String> {
    census.containers.iter().try_for_each(|placed| {
        let wanted = &census.wanted(placed);
        judge(&census.hosts, wanted, placed).map_err(|wrong| {
            let (policy, container) = (&wanted.policy, placed.container);
            let members = super::place::members(&placed.placement, |store| {
                let node = host_of(&census.hosts, store).and_then(|it| census.view.record(it.node));
                let node = node.map_or("no running node", |record| &record.name);
                format!("{store} on {node}")
            });
            format!(
                "container {container} does not meet its policy: {wrong}\n  policy: {} copies, \
                 [{:?}], [{:?}], named data centres: {:?}\n  members: {members}",
                policy.replication_factor, policy.placement, policy.residence, wanted.sites.0,
            )
        })
    })
}

/// Whether too few nodes run for the disk's copies.
pub(crate) fn is_blocked(hosts: &[Host], wanted: &Wanted) -> bool {
    let admitted = hosts.iter().filter(|host| wanted.admits(host));
    admitted.count() < usize::from(wanted.policy.replication_factor)
}

/// Whether every writable member of a companion runs, and its blobs survive the loss of any failure domain.
pub(crate) fn is_spread(hosts: &[Host], wanted: &Wanted, placed: &Placed) -> bool {
    let live = (placed.placement.writable()).filter_map(|member| host_of(hosts, member.store));
    (wanted.spread).is_none_or(|spread| spread.fits(live.map(|host| &host.place)))
}

/// Whether each copy has the wanted residence and a failure domain of its own. Fragments may share racks evenly.
pub(crate) fn is_ideal(hosts: &[Host], wanted: &Wanted, placed: &Placed) -> bool {
    let wanted = &on_tier(hosts, wanted, placed);
    let by_racks = (wanted.spread).filter(|_| wanted.policy.placement == PlacementRule::RackAware);
    let share = by_racks.map_or(1, |spread| spread.even_share());
    let mut domains = Vec::new();
    placed.placement.members.iter().all(|member| {
        host_of(hosts, member.store).is_some_and(|host| {
            let rank = rank(wanted, &host.place, host.stores[&member.store], &domains);
            domains.push(&host.place);
            rank < (false, false, share)
        })
    })
}

fn judge(hosts: &[Host], wanted: &Wanted, placed: &Placed) -> Result<(), String> {
    let (placement, wanted) = (&placed.placement, &on_tier(hosts, wanted, placed));
    let mut live: Vec<(&Host, Residence)> = Vec::new();
    for member in placement.writable() {
        let Some(host) = host_of(hosts, member.store) else {
            continue;
        };
        if placed.lacking.contains(&member.store) {
            return Err(format!("its member {} still lacks blobs", member.store));
        }
        live.push((host, host.stores[&member.store]));
    }
    let nodes: BTreeSet<NodeId> = live.iter().map(|(host, _)| host.node).collect();
    let admitted = || hosts.iter().filter(|host| wanted.admits(host));
    let free: Vec<&Host> = (admitted().filter(|host| !nodes.contains(&host.node))).collect();
    // A fragment stays outside its data centres rather than in a failure domain that has its share.
    let is_whole = nodes.len() == usize::from(wanted.policy.replication_factor);
    if is_whole && !wanted.fits(hosts) && live.iter().any(|(host, _)| !wanted.admits(host)) {
        return Ok(());
    }
    if is_blocked(hosts, wanted) {
        return match free.first() {
            Some(spare) => Err(format!(
                "it has too few copies, though node {} could hold one",
                spare.node
            )),
            None => Ok(()),
        };
    }
    let copies = usize::from(wanted.policy.replication_factor);
    if (placement.members.len(), nodes.len()) != (copies, copies) {
        let (members, nodes) = (placement.members.len(), nodes.len());
        return Err(format!(
            "it has {members} members, and is writable on {nodes} live nodes"
        ));
    }
    for (host, residence) in &live {
        if !wanted.admits(host) {
            return Err(format!(
                "its member on node {} is outside the allowed data centres",
                host.node
            ));
        }
        let others = live.iter().filter(|(other, _)| other.node != host.node);
        let others: Vec<&Location> = others.map(|(other, _)| &other.place).collect();
        let own = rank(wanted, &host.place, *residence, &others);
        for other in free.iter().chain([host]) {
            let mut ranks =
                (other.stores.values()).map(|kind| rank(wanted, &other.place, *kind, &others));
            if ranks.any(|rank @ (is_over_limit, ..)| rank < own && !is_over_limit) {
                return Err(format!(
                    "a copy should move from node {} ({:?}) to node {} ({:?}), which fits better",
                    host.node, host.place, other.node, other.place
                ));
            }
        }
    }
    Ok(())
}

/// A container of the residence `auto` may be on either tier: on that of most of its copies.
fn on_tier(hosts: &[Host], wanted: &Wanted, placed: &Placed) -> Wanted {
    let mut wanted = wanted.clone();
    if wanted.policy.residence == Residence::Auto {
        let stores = placed.placement.writable().map(|member| member.store);
        let kinds = stores.filter_map(|store| Some(host_of(hosts, store)?.stores[&store]));
        let (flash, hdd): (Vec<_>, Vec<_>) = kinds.partition(|kind| *kind == Residence::Flash);
        wanted.policy.residence = match flash.len() > hdd.len() {
            true => Residence::Flash,
            false => Residence::Hdd,
        };
    }
    wanted
}

/// Lower is better: whether the domain has its limit of fragments already, whether the residence is unwanted,
/// then the copies in the same domain.
fn rank(
    wanted: &Wanted,
    place: &Location,
    kind: Residence,
    others: &[&Location],
) -> (bool, bool, usize) {
    let shares = |other: &&&Location| match wanted.policy.placement {
        PlacementRule::Agnostic => false,
        PlacementRule::RackAware => **other == place,
        PlacementRule::DataCentreAware => other.data_centre == place.data_centre,
    };
    let is_unwanted = kind != wanted.policy.residence;
    let neighbours = others.iter().filter(shares).count();
    let is_over_limit = wanted.spread.is_some_and(|it| neighbours >= it.limit());
    (is_over_limit, is_unwanted, neighbours)
}

#[cfg(test)]
mod tests {
    use hedgerow_env::StoreId;
    use hedgerow_protocol::PlacementRule::{Agnostic, DataCentreAware, RackAware};

    use super::super::census::fixtures::{hosts, placed, wanted};
    use super::*;

    const PLACES: [(u8, u8); 5] = [(1, 1), (1, 1), (1, 2), (2, 3), (2, 3)];
    /// No running node has it.
    const DEAD: u64 = 9;

    fn is_right(wanted: &Wanted, stores: &[u64]) -> bool {
        judge(&hosts(&PLACES), wanted, &placed(stores)).is_ok()
    }

    #[test]
    fn copies_are_as_many_as_the_policy_asks_and_on_running_stores() {
        let three = wanted(3, Agnostic);
        assert!(is_right(&three, &[1, 2, 3]));
        assert!(!is_right(&three, &[1, 2]));
        assert!(!is_right(&three, &[1, 2, 3, 4]));
        assert!(!is_right(&three, &[1, 2, DEAD]));
        assert!(!is_right(&three, &[1, 2, 3, DEAD]));
        let mut lacking = placed(&[1, 2, 3]);
        lacking.lacking.push(StoreId(2));
        assert!(judge(&hosts(&PLACES), &three, &lacking).is_err());
    }

    #[test]
    fn copies_span_the_domains_that_there_are() {
        assert!(is_right(&wanted(3, RackAware), &[1, 3, 4]));
        assert!(!is_right(&wanted(3, RackAware), &[1, 2, 4]));
        assert!(is_right(&wanted(3, DataCentreAware), &[1, 2, 4]));
        assert!(!is_right(&wanted(3, DataCentreAware), &[1, 2, 3]));
        assert!(!is_right(&wanted(4, DataCentreAware), &[1, 2, 3, 4]));
    }

    #[test]
    fn copies_stay_within_the_named_data_centres() {
        let mut named = wanted(3, RackAware);
        named.sites.0 = vec!["1".into()];
        assert!(is_right(&named, &[1, 2, 3]));
        assert!(!is_right(&named, &[1, 3, 4]));
    }

    #[test]
    fn with_too_few_nodes_every_one_holds_a_copy() {
        let six = wanted(6, Agnostic);
        assert!(is_right(&six, &[1, 2, 3, 4, 5, DEAD]));
        assert!(!is_right(&six, &[1, 2, 3, 4, DEAD, DEAD + 1]));
    }

    #[test]
    fn a_third_fragment_stays_in_a_rack_only_while_no_other_rack_has_a_spare_node() {
        let hosts = hosts(&[(0, 0), (0, 0), (0, 0), (0, 1), (0, 1)]);
        let (scheme, rule) = (hedgerow_env::Scheme::TwoPlusTwo, PlacementRule::RackAware);
        let mut wanted = wanted(scheme.width(), rule);
        let places = hosts.iter().map(|host| &host.place);
        wanted.spread = Some(crate::oracles::stripes::Spread::new(scheme, rule, places));
        let (crowded, even) = (placed(&[1, 2, 3, 4]), placed(&[1, 2, 4, 5]));
        assert!(judge(&hosts, &wanted, &crowded).is_err());
        assert_eq!(judge(&hosts[..4], &wanted, &crowded), Ok(()));
        assert!(!is_spread(&hosts, &wanted, &crowded) && !is_ideal(&hosts, &wanted, &crowded));
        assert!(is_spread(&hosts, &wanted, &even) && is_ideal(&hosts, &wanted, &even));
    }
}
