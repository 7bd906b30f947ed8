//! Finds the nodes whose metadata replicas could not stand in if another node stopped now.
//!
//! Each node answers for the replicas that it should run, and each leader for its group. Between
//! them they cover the whole time from the loss of a replica until its successor votes.

use hedgerow_env::NodeId;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_pages::GroupReplica;
use hedgerow_protocol::{ClusterView, Liveness, NodeState, Roles, ShardTable};

/// The fewest voters that keep a majority without any one of them.
const VOTERS_MIN: usize = 3;

/// Whether `table` lists a replica on `node` that is not among `replicas`, or knows no leader.
pub(super) fn lacks_replica(
    node: NodeId,
    table: &ShardTable,
    replicas: &[std::sync::Arc<dyn GroupReplica>],
) -> bool {
    let mut groups = [&table.root].into_iter().chain(table.distinct());
    groups.any(|record| {
        let own = record.members.iter().find(|member| member.node == node);
        own.is_some_and(|own| {
            let mut running = replicas.iter().filter(|it| it.group() == record.group);
            !running.any(|it| it.member() == own.member && it.leadership().leader.is_some())
        })
    })
}

/// If `replica` leads: the nodes of voters that have acknowledged nothing in this term or need a
/// snapshot, and those that a group of too few voters has yet to grow onto.
pub(super) fn awaited_by(replica: &dyn GroupReplica, view: &ClusterView) -> Vec<String> {
    let leadership = replica.leadership();
    if !leadership.is_leader {
        return Vec::new();
    }
    let mut hosts = Vec::from_iter(view.topology.nodes.iter().filter(|node| {
        node.roles.contains(Roles::PAGES) && view.liveness_of(node) == Liveness::Up
    }));
    let followers = replica.followers();
    let voter_on = |node: NodeId| {
        let mut members = leadership.members.iter();
        members.find(|one| one.node == node && leadership.voters.contains(&one.member))
    };
    // In a joint configuration the former voters need a majority too.
    let voters = leadership.voters.len() - usize::from(leadership.changes_to.is_some());
    let may_vote = |node: &&&hedgerow_protocol::NodeRecord| node.state != NodeState::Draining;
    let is_short = voters < VOTERS_MIN && hosts.iter().filter(may_vote).count() >= VOTERS_MIN;
    hosts.retain(|node| match voter_on(node.node) {
        Some(voter) => followers.iter().any(|one| {
            let is_joining = is_short && leadership.changes_to.is_some();
            let needs_snapshot = one.needs_snapshot && !active(Mutant::LaggingVoterCounted);
            one.member == voter.member && (one.matched == 0 || needs_snapshot || is_joining)
        }),
        None => is_short && node.state != NodeState::Draining,
    });
    hosts.iter().map(|node| node.name.clone()).collect()
}
