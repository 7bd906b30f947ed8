//! Tells an operator which nodes a group lacks for its majority, and what to do then.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::{join, join_all};
use hedgerow_env::NodeId;
use hedgerow_net::{GroupClient, PREVIEW_ADVICE, Peer};
use hedgerow_protocol::{AdminRequest, GroupRecord, NodeRequest, decode};

use super::stopped_groups;
use crate::control::HEALTH_TIMEOUT;

/// Whether a failure of `request` comes with the advice: an operator makes it in an outage.
pub(crate) fn is_advised(request: &AdminRequest) -> bool {
    use AdminRequest as R;
    match request {
        // Wrappers are not nested, and a large one is a write.
        R::WithErrorCodes { request } if request.len() < 1024 => decode(request)
            .is_ok_and(|inner| !matches!(inner, R::WithErrorCodes { .. }) && is_advised(&inner)),
        R::Status | R::ReportCluster | R::ReportHealth => true,
        R::ReportNode { .. } | R::RemoveNode { .. } => true,
        _ => false,
    }
}

/// Whether large packets are lost to most other nodes, so that the fault is likely at this one.
pub(crate) fn is_behind_small_mtu(groups: &GroupClient) -> bool {
    let others = groups.directory().topology().nodes.len().saturating_sub(1);
    let cut = groups.rpc().black_holes().len();
    cut > 1 && 2 * cut > others
}

/// Probes the members of every group. `None` if each group has a majority that answers and is intact.
pub(crate) async fn advice(groups: &GroupClient) -> Option<String> {
    let (damage, absence) = join(stopped_groups::advice(groups), absent_nodes(groups)).await;
    // A node that runs a preview does not answer either, but calls for no recovery.
    let all = absence.into_iter().chain(damage);
    preview_advice(groups).or_else(|| all.reduce(|first, second| format!("{first}; {second}")))
}

/// Names the nodes that this node has refused because they run a preview, and says what to do.
pub(crate) fn preview_advice(groups: &GroupClient) -> Option<String> {
    let view = groups.directory().view();
    let name = |(node, address): (NodeId, String)| {
        view.record(node)
            .map_or(address, |record| record.name.clone())
    };
    let names = Vec::from_iter(groups.rpc().previews().into_iter().map(name)).join(", ");
    (!names.is_empty()).then(|| format!("a preview runs on {names}, and {PREVIEW_ADVICE}"))
}

async fn absent_nodes(groups: &GroupClient) -> Option<String> {
    if is_behind_small_mtu(groups) {
        return None;
    }
    let directory = groups.directory();
    let (table, topology) = (directory.table(), directory.topology());
    let all: Vec<&GroupRecord> = [&table.root].into_iter().chain(table.distinct()).collect();
    let members = all.iter().flat_map(|group| &group.members);
    let addresses = BTreeMap::from_iter(members.map(|member| {
        let address = directory.address_of(member.node);
        (
            member.node,
            address.unwrap_or_else(|| member.address.clone()),
        )
    }));
    let probes = addresses.iter().map(|(node, address)| async move {
        let peer = Peer::new(address.clone(), *node);
        let reply = groups.node_request(&peer, &NodeRequest::Describe, HEALTH_TIMEOUT);
        reply.await.is_none().then_some(*node)
    });
    let probes: Vec<_> = probes.collect();
    let silent: BTreeSet<NodeId> = join_all(probes).await.into_iter().flatten().collect();
    let mut missing = BTreeSet::new();
    for group in all {
        let nodes = group.members.iter().map(|member| member.node);
        let absent = Vec::from_iter(nodes.filter(|node| silent.contains(node)));
        if 2 * absent.len() >= group.members.len() {
            missing.extend(absent);
        }
    }
    let name = |node: NodeId| match topology.nodes.iter().find(|one| one.node == node) {
        Some(record) => record.name.clone(),
        None => addresses[&node].clone(),
    };
    let names = Vec::from_iter(BTreeSet::from_iter(missing.into_iter().map(name)));
    (!names.is_empty()).then(|| {
        format!(
            "the metadata has no quorum without {}: start these nodes. If they are lost for good, \
             see `hedgerow recover --help`",
            names.join(", ")
        )
    })
}
