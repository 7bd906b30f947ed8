//! Keeps the directory fresh, and starts the replicas that its table names on this node.
//!
//! Nodes with a root replica read it. The others form a tree below them and each polls its parent,
//! so no node is polled by more than [`CHILDREN`]. A node without a parent that answers polls the
//! root's members in turn. Watchers' heartbeats reveal a stale parent.

use std::sync::Arc;
use std::time::Duration;

use hedgerow_env::{Env, NodeId, event};
use hedgerow_net::{Directory, GroupClient, Peer};
use hedgerow_pages::GroupReplica;
use hedgerow_pages::root::query::{cluster_state, table, topology};
use hedgerow_protocol::{ClusterView, GroupRecord, Liveness, MemberId, NodeReply};

use crate::admin::Scheduler;
use crate::control::RootReplica;
use crate::holding::Visits;
use crate::roles::Running;

/// How stale the directory may be; nothing's safety depends on it.
const PERIOD: Duration = Duration::from_secs(1);
/// While no table is known, the cluster is forming: look more often.
const EAGER_PERIOD: Duration = Duration::from_millis(100);
/// Whoever reads its own replica asks another node all the same, once in so many periods.
const OTHERS_TURN: usize = 8;
/// A node answers from memory.
const ASK_TIMEOUT: Duration = Duration::from_millis(500);

/// Children of one node in the tree: five root members reach 365 nodes in two steps.
const CHILDREN: usize = 8;

/// What the root's leader does beside its group's work.
type Duties = (Arc<Scheduler>, Arc<Visits>, Arc<Visits>);

/// The parent of `own`. `None` for a root member, and for a node that is not recorded as up.
fn parent_of(own: NodeId, view: &ClusterView, root: &GroupRecord) -> Option<NodeId> {
    let records = view.topology.nodes.iter();
    let up = records.filter(|record| view.liveness_of(record) == Liveness::Up);
    let is_member = |node: &NodeId| root.members.iter().any(|member| member.node == *node);
    let (members, others): (Vec<_>, Vec<_>) = up.map(|record| record.node).partition(is_member);
    let position = others.iter().position(|node| *node == own)?;
    let parent = members.iter().chain(&others).nth(position / CHILDREN);
    parent.copied().filter(|_| !members.is_empty())
}

/// Refreshes the directory for as long as the node lives. The `duties` see each state of the root
/// that is read for this, so that they cost nothing in a cluster without schedules, buckets or shares.
pub(crate) async fn keep_fresh(
    env: Env,
    groups: GroupClient,
    node: NodeId,
    root: RootReplica,
    duties: Duties,
) {
    let mut turn = 0_usize;
    let mut learned = None;
    // With the epoch and indices that it was computed from.
    let mut parent = (None, None);
    loop {
        let directory = Arc::clone(groups.directory());
        let own = root();
        let names = |replica: &Arc<dyn GroupReplica>| {
            let table = directory.table();
            let mut members = table.root.members.iter();
            members.any(|member| member.member == replica.member())
        };
        // A replica that was started and that the group never took, or has left without its knowing,
        // stands still for ever.
        let is_named = own.as_ref().is_some_and(names);
        if let Some(replica) = own {
            read_own(&directory, &duties, &*replica, &mut learned).await;
            duties.0.start_if_needed();
            duties.1.start_if_needed();
            duties.2.start_if_needed();
        }
        let view = directory.view();
        let basis = Some((directory.epoch(), view.topology.index, view.state.index));
        if parent.0 != basis {
            parent = (basis, parent_of(node, &view, &directory.table().root));
        }
        let is_due = !is_named || turn.is_multiple_of(OTHERS_TURN);
        if is_due && !ask_parent(&groups, parent.1).await {
            ask_another(&groups, &directory, turn).await;
        }
        turn = turn.wrapping_add(1);
        let settled = !directory.table().shards.is_empty();
        env.sleep(if settled { PERIOD } else { EAGER_PERIOD }).await;
    }
}

/// Starts the replicas that the table names on this node and that do not run, for as long as
/// the node lives. Whoever made the group may have found this node down; a founder may have died
/// between its claim and its first root replica.
///
/// A replica that was never here has never voted, so it may begin blank; one that was here and is
/// damaged or retired is refused by the host under its number.
pub(crate) async fn keep_replicas(env: Env, directory: Arc<Directory>, running: Arc<Running>) {
    loop {
        env.sleep(PERIOD).await;
        let table = directory.table();
        for record in std::iter::once(&table.root).chain(table.distinct()) {
            let Some(store) = running.pages_store() else {
                continue;
            };
            let own = record.members.iter().find(|one| one.member.store == store);
            let Some(member) = own.map(|own| own.member) else {
                continue;
            };
            if running.runs(record.group) {
                continue;
            }
            let group = record.group;
            let members = record.members.clone();
            match running.start_replica(group, member, members, false).await {
                NodeReply::Refused(reason) => {
                    event!(
                        env,
                        Debug,
                        "node",
                        "{group}: {member} is wanted here: {reason}"
                    );
                }
                _ => event!(
                    env,
                    Info,
                    "node",
                    "{group}: {member} was wanted here, and runs"
                ),
            }
        }
    }
}

/// Learns from this node's own root replica. `learned` is what it had applied the last time: while
/// that stands there is nothing to learn.
async fn read_own(
    directory: &Arc<Directory>,
    duties: &Duties,
    replica: &dyn GroupReplica,
    learned: &mut Option<(MemberId, u64)>,
) {
    let standing = (replica.member(), replica.applied_index());
    if *learned == Some(standing) {
        return;
    }
    let (learning, (scheduler, visits, shares)) = (Arc::clone(directory), duties.clone());
    let (told, heard) = tokio::sync::oneshot::channel();
    replica
        .read(Box::new(move |view, _index| {
            let Ok(view) = view else { return };
            let (Ok(table), Ok(topology), Ok(state)) =
                (table(view), topology(view), cluster_state(view))
            else {
                return;
            };
            if state.is_migrated() {
                scheduler.observe(view);
                visits.observe(view);
                shares.observe(view);
            }
            learning.learn_table(table);
            learning.learn_state(state);
            learning.learn_topology(topology);
            // Nobody else waits for it.
            told.send(()).ok();
        }))
        .await;
    *learned = heard.await.is_ok().then_some(standing);
}

/// Whether there is a parent, and it answered.
async fn ask_parent(groups: &GroupClient, parent: Option<NodeId>) -> bool {
    let peer = parent.and_then(|node| Some(Peer::new(groups.directory().address_of(node)?, node)));
    let Some(peer) = peer else {
        return false;
    };
    groups.try_refresh_from(&peer, ASK_TIMEOUT).await.is_some()
}

async fn ask_another(groups: &GroupClient, directory: &Arc<Directory>, turn: usize) {
    let members = directory.table().root.members;
    if members.is_empty() {
        groups.refresh_within(ASK_TIMEOUT).await;
        return;
    }
    let member = &members[turn % members.len()];
    let address = directory
        .address_of(member.node)
        .unwrap_or_else(|| member.address.clone());
    let peer = Peer::new(address, member.node);
    if groups.try_refresh_from(&peer, ASK_TIMEOUT).await.is_none() {
        // Every member that this node knows may have been replaced while it was cut off.
        groups.refresh_in_turn(turn).await;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use hedgerow_protocol::{GroupMember, NodeState, Topology};

    use super::*;
    use crate::watch::testing::record;

    #[test]
    fn three_hundred_nodes_are_two_steps_from_the_root_and_none_has_many_children() {
        let mut nodes: Vec<_> = (0..300).map(record).collect();
        nodes[1].state = NodeState::Down;
        let view = ClusterView {
            topology: Arc::new(Topology { index: 1, nodes }),
            state: Arc::default(),
        };
        let members = [3, 50, 120, 200, 299].map(NodeId);
        let member = |node| GroupMember {
            node,
            ..GroupMember::default()
        };
        let root = GroupRecord {
            members: members.map(member).to_vec(),
            ..GroupRecord::default()
        };
        let parent = |node: &NodeId| parent_of(*node, &view, &root);
        let mut children = BTreeMap::<NodeId, usize>::new();
        for node in (0..300).filter(|id| *id != 1).map(NodeId) {
            let path: Vec<_> = std::iter::successors(Some(node), parent).take(3).collect();
            assert!(members.contains(path.last().unwrap()), "{path:?}");
            if let Some(parent) = path.get(1) {
                *children.entry(*parent).or_default() += 1;
            }
        }
        assert_eq!(children.values().max(), Some(&CHILDREN));
        assert_eq!((children.get(&NodeId(1)), parent(&NodeId(1))), (None, None));
        assert_eq!(parent(&NodeId(777)), None, "a removed node asks the root");
    }
}
