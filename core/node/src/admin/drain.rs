//! An operator's decision that a node is to drain, or to drain no more.
//!
//! Invariants: a node is named beyond doubt, or nothing is done: a node that lost its store comes back
//! under another number and the same name. What is asked of the root names the topology that was seen, so that
//! a copy of it which comes late undoes no later decision.

use hedgerow_protocol::{
    AdminReply, Drain, NodeRecord, NodeState, RefusalKind, RootCommand, RootOutcome, RootRefusal,
    Topology,
};

use crate::admin::{AdminError, AdminService, unexpected};

impl AdminService {
    /// Answers `SetDraining`.
    pub(crate) async fn set_draining(
        &self,
        named: &str,
        draining: bool,
    ) -> Result<AdminReply, AdminError> {
        let topology = self.topology().await?;
        match self.command(decide(&topology, named, draining)?).await? {
            RootOutcome::Done => Ok(AdminReply::Done),
            // The operator may have asked another node for the opposite since, so this is not retried.
            RootOutcome::Refused(refusal @ RootRefusal::NodesChanged { .. }) => {
                Err(AdminError::TryAgain(refusal.to_string()))
            }
            RootOutcome::Refused(refusal) => Err(refusal.into()),
            other => Err(unexpected(&other)),
        }
    }
}

/// What to ask of the root, also when the node is as wanted: an earlier wish for the contrary, of which nobody knows
/// what became, may be on its way yet, and is void once the root has decided anew.
fn decide(topology: &Topology, named: &str, draining: bool) -> Result<RootCommand, AdminError> {
    let node =
        the_one(&topology.nodes, named).map_err(|(kind, text)| AdminError::Refused(kind, text))?;
    let reason = match (node.state, draining) {
        // It says how far it is.
        (NodeState::Draining, true) => node.reason.clone(),
        (NodeState::Up, true) => "by an operator".to_owned(),
        (NodeState::Up | NodeState::Draining, false) => String::new(),
        (NodeState::Down, _) => {
            let text = format!("{} is down: start it first", node.name);
            return Err(AdminError::invalid(text));
        }
    };
    Ok(RootCommand::Drain(Drain {
        node: node.node,
        seen: topology.index,
        draining,
        reason,
    }))
}

/// The node of that name or number. Of several with one name, the one that is not down.
fn the_one<'a>(
    nodes: &'a [NodeRecord],
    named: &str,
) -> Result<&'a NodeRecord, (RefusalKind, String)> {
    let number = |node: &NodeRecord| format!("{:016x}", node.node.0);
    if let Some(node) = nodes.iter().find(|node| number(node) == named) {
        return Ok(node);
    }
    let of_name: Vec<&NodeRecord> = nodes.iter().filter(|node| node.name == named).collect();
    let here = of_name.iter().filter(|node| node.state != NodeState::Down);
    match (
        here.clone().collect::<Vec<_>>().as_slice(),
        of_name.as_slice(),
    ) {
        ([one], _) => Ok(one),
        ([], [one]) => Ok(one),
        ([], []) => Err((
            RefusalKind::NOT_FOUND,
            format!("no node is called {named:?}; `hedgerow status` shows them"),
        )),
        _ => {
            let numbers: Vec<String> = of_name.iter().map(|node| number(node)).collect();
            let ids = numbers.join(", ");
            let text = format!("several nodes are called {named:?}; name one by its id: {ids}");
            Err((RefusalKind::INVALID, text))
        }
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_env::NodeId;
    use hedgerow_protocol::{Location, Roles};

    use super::*;

    fn node(id: u64, name: &str, state: NodeState) -> NodeRecord {
        NodeRecord {
            node: NodeId(id),
            name: name.into(),
            address: String::new(),
            roles: Roles::ALL,
            location: Location::default(),
            stores: Vec::new(),
            state,
            reason: String::new(),
        }
    }

    #[test]
    fn a_node_is_named_beyond_doubt() {
        let nodes = [
            node(1, "a", NodeState::Up),
            node(2, "b", NodeState::Down),
            node(3, "b", NodeState::Draining),
            node(4, "c", NodeState::Up),
            node(5, "c", NodeState::Up),
        ];
        let found = |named| the_one(&nodes, named).map(|node| node.node.0);
        assert_eq!(found("a"), Ok(1));
        assert_eq!(found("b"), Ok(3), "the one that is there");
        assert_eq!(found("0000000000000002"), Ok(2));
        assert!(found("c").unwrap_err().1.contains("0000000000000005"));
        assert!(found("d").unwrap_err().1.contains("hedgerow status"));
    }
}
