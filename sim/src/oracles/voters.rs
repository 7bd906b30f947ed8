//! At rest every Raft group has only voters, the shard table names them, and none is on a node that
//! is gone while a running node could take its place. Where three data centres (or racks) have
//! Pages nodes, none holds a majority that a single move would end or lessen.

use std::collections::{BTreeMap, BTreeSet};

use hedgerow_env::StoreId;
use hedgerow_pages::placement::replicas_wanted;
use hedgerow_protocol::{GroupMember, Location, MemberId, Roles};

use super::census::{Census, Host, host_of};

/// With fewer domains, one of them holds a majority whatever is done.
const DOMAINS_MIN: usize = 3;

/// What is wrong with the first group that is not as it should be. Groups have `most` voters.
pub(crate) fn judge_all(census: &Census, most: usize) -> Result<(), String> {
    let ids = |members: &[GroupMember]| -> BTreeSet<MemberId> {
        members.iter().map(|member| member.member).collect()
    };
    for (group, known) in &census.groups {
        let members = ids(&known.members);
        let recorded = census.table.group(*group).map(|one| ids(&one.members));
        let judged = if known.changes_to.is_some() || known.voters.len() != members.len() {
            Err("a membership change has not finished".into())
        } else if recorded.as_ref() != Some(&members) {
            Err(format!(
                "the root's table lists other members, {recorded:?}"
            ))
        } else {
            let stores: Vec<StoreId> = members.iter().map(|member| member.store).collect();
            judge(&census.hosts, &stores, most)
        };
        judged.map_err(|wrong| {
            format!(
                "Raft group {group}: {wrong}\n  its members are {:?}",
                known.members
            )
        })?;
    }
    Ok(())
}

/// The fewest voters that Pages nodes in these `places` must give a group: three will do where
/// five would put a majority into one data centre, or one rack of the only data centre.
pub(super) fn fewest(places: &[Location], most: usize) -> usize {
    let wanted = replicas_wanted(places.len(), most);
    let is_one_site = places
        .iter()
        .all(|one| one.data_centre == places[0].data_centre);
    let mut domains = BTreeMap::<&str, usize>::new();
    for place in places {
        let domain = if is_one_site {
            &place.rack
        } else {
            &place.data_centre
        };
        *domains.entry(domain).or_default() += 1;
    }
    let room: usize = domains.values().map(|nodes| (*nodes).min(wanted / 2)).sum();
    match domains.len() >= DOMAINS_MIN && room < wanted {
        true => wanted.min(3),
        false => wanted,
    }
}

fn judge(hosts: &[Host], voters: &[StoreId], most: usize) -> Result<(), String> {
    let live = voters.iter().filter_map(|store| host_of(hosts, *store));
    let live: Vec<&Host> = live.collect();
    let pages: Vec<&Host> = (hosts.iter())
        .filter(|host| host.roles.contains(Roles::PAGES))
        .collect();
    let free: Vec<&Host> = (pages.iter().copied())
        .filter(|host| !live.contains(host))
        .collect();
    if let Some(spare) = free.first().filter(|_| live.len() < voters.len()) {
        return Err(format!(
            "a lost voter was not replaced, though node {} is spare",
            spare.node
        ));
    }
    let places: Vec<Location> = pages.iter().map(|host| host.place.clone()).collect();
    let wanted = fewest(&places, most);
    if live.len() < wanted || voters.len() > most {
        return Err(format!(
            "it has {} live voters, but should have {wanted} and no others",
            live.len()
        ));
    }
    let centre = |place: &Location| (place.data_centre.clone(), String::new());
    let rack = |place: &Location| (place.data_centre.clone(), place.rack.clone());
    let count = |domain: &dyn Fn(&Location) -> (String, String), of: &Host| {
        let same = |host: &&&Host| domain(&host.place) == domain(&of.place);
        live.iter().filter(same).count()
    };
    for domain in [&centre as &dyn Fn(&Location) -> (String, String), &rack] {
        let domains: BTreeSet<_> = pages.iter().map(|host| domain(&host.place)).collect();
        let crowded = (live.iter()).find(|host| 2 * count(domain, host) > voters.len());
        let Some(crowded) = crowded.filter(|_| domains.len() >= DOMAINS_MIN) else {
            continue;
        };
        // Racks are not spread at the cost of data centres.
        let helps = |spare: &&&Host| {
            let stays = centre(&spare.place) == centre(&crowded.place);
            2 * (count(domain, spare) + 1) < voters.len()
                && (stays || count(&centre, spare) < count(&centre, crowded))
        };
        if let Some(spare) = free.iter().find(helps) {
            let domain = domain(&crowded.place);
            return Err(format!(
                "the failure domain {domain:?} holds a majority of its voters, though one could \
                 move to {spare:?}"
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::census::fixtures::hosts;
    use super::*;

    fn is_right(places: &[(u8, u8)], voters: &[u64]) -> bool {
        let stores: Vec<StoreId> = voters.iter().copied().map(StoreId).collect();
        judge(&hosts(places), &stores, voters.len()).is_ok()
    }

    #[test]
    fn a_dead_voter_stays_only_without_a_spare_node() {
        assert!(is_right(&[(1, 1); 2], &[1, 2, 9]));
        assert!(!is_right(&[(1, 1); 3], &[1, 2, 9]));
    }

    #[test]
    fn no_domain_keeps_a_majority_where_there_are_three() {
        for places in [
            [(1, 1), (1, 1), (2, 2), (3, 3)],
            [(1, 1), (1, 1), (1, 2), (1, 3)],
        ] {
            assert!(is_right(&places, &[1, 3, 4]));
            assert!(!is_right(&places, &[1, 2, 3]));
        }
        assert!(is_right(&[(1, 1), (1, 1), (2, 2), (2, 2)], &[1, 2, 3]));
        let every_node_votes = [(1, 1), (1, 1), (1, 1), (2, 2), (3, 3)];
        assert!(is_right(&every_node_votes, &[1, 2, 3, 4, 5]));
    }
}
