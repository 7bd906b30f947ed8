//! Whether the faults of this moment may cost availability: looked up in what the nodes hold, not in the plan.
//!
//! Nodes that are away, and nodes whose disks may be damaged, are *lost* here; where only blobs may be damaged, as holders
//! of blobs alone. Everything must be served while
//! - the lost members of every Raft group are a minority of it,
//! - every committed blob has a holder that is not lost, and every coded one k fragments,
//! - the lost members of each open range of staged writes are no quorum of it, and
//! - as many nodes are there as a write needs, within the disk's data centres, in two of the policy's domains if its members cannot all be replaced by
//!   nodes of one.
//!
//! Does not: count what was damaged and repaired as whole again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use hedgerow_env::{GroupId, NodeId, StoreId};
use hedgerow_node::Node;
use hedgerow_pages::shard::inspect::Held;
use hedgerow_protocol::{GroupMember, MemberId, PlacementRule, Policy, ROOT_GROUP, Roles};

use super::commits::contents_of;
use super::replicas::records;
use super::sites::Sites;
use super::{staging, stripes};
use crate::plan::{DISK, Plan};
use crate::view::ReadOnlyCluster;
use crate::world::{NodeIndex, World};

/// Elections, the wait for a lease, and back-offs take less than this after the last thing that struck.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(25);

/// So many answers in a row.
pub(crate) const LOOKS: u32 = 3;
/// Between two questions.
pub(crate) const PAUSE: Duration = Duration::from_secs(2);

/// Why the cluster need not serve while these nodes are away, if it need not. A replica that is behind may say so for a
/// while: it counts when it stands for [`LOOKS`] questions.
pub(crate) async fn may_be_lost(
    world: &World,
    cluster: &ReadOnlyCluster,
    away: &BTreeSet<NodeIndex>,
) -> Option<String> {
    let away = &(away | &cluster.gone_nodes());
    let nodes = cluster.nodes().into_iter();
    let present: Vec<(NodeIndex, Node)> =
        nodes.filter(|(index, _)| !away.contains(index)).collect();
    let expected = cluster.indexes().len() - away.len();
    if present.len() < expected {
        // Some node has not started yet, and may know better.
        return None;
    }
    let places = Places::of(world, &present);
    let forgets = |index: Option<NodeIndex>| {
        index.is_none_or(|index| away.contains(&index) || cluster.is_deeply_damaged(index))
    };
    let loses_blobs = |index: Option<NodeIndex>| {
        index.is_none_or(|index| away.contains(&index) || cluster.is_damaged(index))
    };
    let groups = voters(&present, &places);
    if !groups.contains_key(&ROOT_GROUP) {
        return Some("no member of the root group runs".into());
    }
    for (group, known) in &groups {
        let lost = |voters: &Voters| voters.values().filter(|place| forgets(**place)).count();
        let of = known.iter().find(|voters| 2 * lost(voters) >= voters.len());
        if let Some(voters) = of {
            let gone = listed(voters.iter().filter(|(_, place)| forgets(**place)));
            let (lost, all) = (lost(voters), voters.len());
            return Some(format!(
                "Raft group {group} has lost {lost} of its {all} voters: {gone}"
            ));
        }
        // Two sets of voters must each agree to a change, and one of them may have lost more than it seems.
        if known.len() > 1 && known.iter().any(|voters| lost(voters) > 1) {
            return Some(format!("Raft group {group} is in a membership change"));
        }
    }
    let (plan, sites) = (cluster.plan(), Sites::of(cluster, DISK).await);
    let indexes = || present.iter().map(|(index, _)| *index);
    let lacks = |policy| lacks_nodes(plan, policy, &sites, indexes());
    if let Some(why) = plan.first_policies().iter().find_map(lacks) {
        return Some(why);
    }
    for (_, node) in &present {
        for replica in node.replicas() {
            let is_gone = |store: &StoreId| loses_blobs(places.store(*store));
            if let Some(why) = unreadable(cluster, &*replica, is_gone).await {
                return Some(why);
            }
            if staging::is_on(cluster)
                && let Some(why) =
                    staging::unrecoverable(world, &*replica, |one| is_gone(&one)).await
            {
                return Some(why);
            }
        }
    }
    None
}

/// Why a blob of `replica` cannot be read without the stores that are gone, if there is one.
async fn unreadable(
    cluster: &ReadOnlyCluster,
    replica: &dyn hedgerow_pages::GroupReplica,
    is_gone: impl Fn(&StoreId) -> bool,
) -> Option<String> {
    let is_lost = |name, store| is_gone(&store) || cluster.is_rotten(name, store);
    let has_no_holder = |blob: &&Held| blob.holders.iter().all(|store| is_lost(blob.name, *store));
    let (_, found) = contents_of(cluster.world(), replica).await;
    if let Some(Held { name, .. }) = found.blobs.iter().find(has_no_holder) {
        return Some(format!(
            "every store that holds blob {name} is away or damaged"
        ));
    }
    let name = stripes::undecodable(&stripes::of_replica(cluster, replica).await, is_lost)?;
    Some(format!(
        "too many fragments of blob {name} are away or damaged"
    ))
}

/// Why the nodes that are present cannot take a write, if they cannot.
pub(crate) fn lacks_nodes(
    plan: &Plan,
    policy: &Policy,
    sites: &Sites,
    present: impl Iterator<Item = NodeIndex>,
) -> Option<String> {
    let domain = |index: NodeIndex| match policy.placement {
        PlacementRule::Agnostic => 0,
        PlacementRule::RackAware => plan.rack_number(index),
        PlacementRule::DataCentreAware => plan.site_number(index),
    };
    let keeps = |index: &NodeIndex| {
        let site = plan.place(*index).site;
        plan.roles(*index).contains(Roles::HBLOCK) && sites.admit(&site)
    };
    let present: Vec<NodeIndex> = present.filter(keeps).collect();
    let domains: BTreeSet<u16> = present.iter().copied().map(domain).collect();
    let all: BTreeSet<u16> = (0..plan.nodes)
        .map(NodeIndex)
        .filter(keeps)
        .map(domain)
        .collect();
    if present.len() < usize::from(policy.write_quorum()) {
        return Some(format!(
            "only {} nodes remain, fewer than the write quorum",
            present.len()
        ));
    }
    // Then whoever is away stays a member, and a write has to reach two domains.
    let keeps_members = present.len() < usize::from(policy.replication_factor);
    let is_apart = keeps_members && domains.len() < 2 && all.len() > 1;
    is_apart.then(|| "the remaining nodes are in one failure domain, and a write needs two".into())
}

/// Who votes in a group, and where that is, if anybody knows.
type Voters = BTreeMap<MemberId, Option<NodeIndex>>;

fn listed<'a>(voters: impl Iterator<Item = (&'a MemberId, &'a Option<NodeIndex>)>) -> String {
    let places = voters.map(|(voter, place)| match place {
        Some(node) => format!("{voter} on {node}"),
        None => format!("{voter} on no running node"),
    });
    places.collect::<Vec<_>>().join(", ")
}

/// The sets of voters of each group that its members know, and those of the shard table.
fn voters(
    present: &[(NodeIndex, Node)],
    places: &Places<'_>,
) -> BTreeMap<GroupId, BTreeSet<Voters>> {
    let placed = |member: GroupMember| (member.member, places.member(&member));
    let mut groups: BTreeMap<GroupId, BTreeSet<Voters>> = BTreeMap::new();
    for (_, node) in present {
        for replica in node.replicas() {
            let known = replica.leadership();
            let votes = |member: &GroupMember| known.voters.contains(&member.member);
            let voters = known.members.into_iter().filter(votes);
            let voters: Voters = voters.map(placed).collect();
            if !voters.is_empty() {
                groups.entry(replica.group()).or_default().insert(voters);
            }
        }
    }
    let tables = present
        .iter()
        .map(|(_, node)| node.groups().directory().table());
    let newest = tables.max_by_key(|table| table.epoch);
    for record in newest.into_iter().flat_map(records) {
        let voters: Voters = record.members.into_iter().map(placed).collect();
        if !voters.is_empty() {
            groups.entry(record.group).or_default().insert(voters);
        }
    }
    groups
}

/// Where stores stand.
struct Places<'a> {
    world: &'a World,
    present: BTreeMap<NodeId, NodeIndex>,
    stores: BTreeMap<StoreId, NodeIndex>,
}

impl<'a> Places<'a> {
    fn of(world: &'a World, present: &[(NodeIndex, Node)]) -> Self {
        let topologies = present
            .iter()
            .map(|(_, node)| node.groups().directory().topology());
        let newest = topologies.max_by_key(|topology| topology.index);
        let present = present.iter().map(|(index, node)| (node.id(), *index));
        let mut places = Self {
            world,
            present: present.collect(),
            stores: BTreeMap::new(),
        };
        for record in newest.iter().flat_map(|topology| &topology.nodes) {
            if let Some(index) = places.node(record.node, &record.name) {
                places
                    .stores
                    .extend(record.stores.iter().map(|store| (store.store, index)));
            }
        }
        places
    }

    /// A node is where its disks are. They may have left the `host` at which others know it, if another node runs there.
    fn node(&self, node: NodeId, host: &str) -> Option<NodeIndex> {
        let is_away = |index: &NodeIndex| self.present.values().all(|other| other != index);
        let present = self.present.get(&node).copied();
        present.or_else(|| self.world.find(host).filter(is_away))
    }

    fn store(&self, store: StoreId) -> Option<NodeIndex> {
        self.stores.get(&store).copied()
    }

    /// A node that has just started knows no topology yet: then by the address that the group has.
    fn member(&self, member: &GroupMember) -> Option<NodeIndex> {
        let MemberId { store, .. } = member.member;
        let (host, _) = member.address.rsplit_once(':')?;
        self.store(store).or_else(|| self.node(member.node, host))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_needs_a_quorum_in_two_domains_unless_all_members_may_stand_in_one() {
        let mut plan = Plan::plain();
        // Node 1 is alone in its data centre.
        (plan.nodes, plan.racks, plan.data_centres) = (4, 3, 2);
        let serves = |plan: &Plan, present: &[u16]| {
            let present = present.iter().copied().map(NodeIndex);
            lacks_nodes(plan, &plan.policy, &Sites::default(), present).is_none()
        };
        plan.policy.placement = PlacementRule::DataCentreAware;
        plan.policy.replication_factor = 3;
        assert!(serves(&plan, &[0, 2, 3]), "none of them is node 1");
        assert!(!serves(&plan, &[0]));
        plan.policy.replication_factor = 4;
        assert!(!serves(&plan, &[0, 2, 3]), "node 1 stays a member");
        assert!(serves(&plan, &[0, 1, 2]));
        plan.policy.placement = PlacementRule::Agnostic;
        assert!(serves(&plan, &[0, 2, 3]));
    }
}
