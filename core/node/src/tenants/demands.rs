//! Tells the arbiter what this node could use of tenants' speed limits, and applies its answers.
//!
//! Invariant: without an answer the node keeps its allotments.

use std::time::Duration;

use hedgerow_env::{Env, NodeId};
use hedgerow_net::{GroupClient, Peer};
use hedgerow_protocol::{Liveness, NodeReply, NodeRequest, SpeedDemands};
use hedgerow_proxy::Tenants;

/// A change of load is followed within two or three of these.
const PERIOD: Duration = Duration::from_millis(500);

/// The node with the lowest id among those that are up.
fn arbiter(groups: &GroupClient) -> Option<Peer> {
    let view = groups.directory().view();
    let up = (view.topology.nodes.iter()).filter(|node| view.liveness_of(node) == Liveness::Up);
    let lowest = up.min_by_key(|node| node.node)?;
    Some(Peer::new(lowest.address.clone(), lowest.node))
}

async fn ask(groups: &GroupClient, tenants: &Tenants, demands: SpeedDemands) {
    let Some(arbiter) = arbiter(groups) else {
        return;
    };
    let asked = Vec::from_iter(demands.wanted.iter().map(|(tenant, _)| *tenant));
    let request = NodeRequest::Allot(demands);
    let reply = groups.node_request(&arbiter, &request, PERIOD).await;
    if let Some(NodeReply::Allotted(allotments)) = reply {
        (asked.into_iter().zip(allotments)).for_each(|(tenant, part)| tenants.allot(tenant, part));
    }
}

/// Runs for as long as the node does, and sends only while that is busy for a limited tenant.
pub(crate) async fn keep_allotted(env: Env, groups: GroupClient, node: NodeId, tenants: Tenants) {
    loop {
        tenants.until_busy().await;
        loop {
            let (next, wanted) = (env.now() + PERIOD, tenants.demands());
            // The last one, which is empty, gives the allotments up.
            let is_idle = wanted.is_empty();
            ask(&groups, &tenants, SpeedDemands { node, wanted }).await;
            env.sleep_until(next).await;
            if is_idle {
                break;
            }
        }
    }
}
