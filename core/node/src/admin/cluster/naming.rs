//! Finds the node that an operator names, and reports it. Pure.
//!
//! Invariant: a name or id prefix that fits two nodes names neither. A node that lost its first
//! pool comes back under a new id and its old name, so this is common.

use hedgerow_env::NodeId;
use hedgerow_pages::root::absence::listed;
use hedgerow_protocol::{
    ClusterView, Extensions, NodeRecord, NodeReport, NodeState, NodeStatus, RefusalKind,
    RemovedNode, Topology,
};

use crate::control::AdminError;

/// The shortest prefix that stands for an id; a shorter one may be a mistyped name.
const ID_PREFIX_MIN: usize = 8;
/// The root refuses longer names.
const NAME_BYTES_MAX: usize = 512;

/// What a name or id stands for.
#[derive(Debug, Clone, Copy)]
pub(in crate::admin) enum Named<'a> {
    Member(&'a NodeRecord),
    Removed(&'a RemovedNode),
}

/// An id as `status` prints it.
pub(in crate::admin) fn id_of(node: NodeId) -> String {
    format!("{:016x}", node.0)
}

/// Looks for a whole id, then a name, then the prefix of an id; among members before tombstones.
pub(in crate::admin) fn find<'a>(
    view: &'a ClusterView,
    named: &str,
) -> Result<Named<'a>, AdminError> {
    if named.len() > NAME_BYTES_MAX {
        let text = format!("a node's name has at most {NAME_BYTES_MAX} bytes");
        return Err(AdminError::invalid(text));
    }
    // Logs print an id with an `n` in front.
    let digits = named.strip_prefix('n').unwrap_or(named).to_lowercase();
    let is_id = |node, _: &str| id_of(node) == digits;
    let is_name = |_, name: &str| name == named;
    let is_prefix =
        |node, _: &str| digits.len() >= ID_PREFIX_MIN && id_of(node).starts_with(&digits);
    for fits in [
        &is_id as &dyn Fn(NodeId, &str) -> bool,
        &is_name,
        &is_prefix,
    ] {
        let members = view.topology.nodes.iter();
        let members: Vec<_> = members.filter(|one| fits(one.node, &one.name)).collect();
        let mut removed = view.state.removed.iter();
        match (&members[..], removed.find(|one| fits(one.node, &one.name))) {
            ([], None) => {}
            ([], Some(tombstone)) => return Ok(Named::Removed(tombstone)),
            ([one], _) => return Ok(Named::Member(one)),
            (several, _) => return Err(ambiguous(view, named, several)),
        }
    }
    let text = format!("no node is called {named:?}; `hedgerow status` shows them");
    Err(AdminError::Refused(RefusalKind::NOT_FOUND, text))
}

/// As [`find`], for a node that must be in the cluster.
pub(in crate::admin) fn member<'a>(
    view: &'a ClusterView,
    named: &str,
) -> Result<&'a NodeRecord, AdminError> {
    match find(view, named)? {
        Named::Member(record) => Ok(record),
        Named::Removed(tombstone) => {
            let text = format!("{} was removed from the cluster", tombstone.name);
            Err(AdminError::Refused(RefusalKind::NOT_FOUND, text))
        }
    }
}

fn ambiguous(view: &ClusterView, named: &str, nodes: &[&NodeRecord]) -> AdminError {
    let describe = |record: &&NodeRecord| {
        let status = view.state.node(record.node);
        let state = match record.state {
            _ if status.is_some_and(|status| status.replaced_by.is_some()) => "down, replaced",
            NodeState::Up => "up",
            NodeState::Down => "down",
            NodeState::Draining => "draining",
        };
        format!("{} ({state}, at {})", id_of(record.node), record.address)
    };
    let each: Vec<String> = nodes.iter().map(describe).collect();
    AdminError::invalid(format!(
        "{named:?} is ambiguous: several nodes are called so; name one by its id: {}",
        listed(&each)
    ))
}

impl Named<'_> {
    /// The node as `view` has it.
    pub(in crate::admin) fn report(self, view: &ClusterView) -> NodeReport {
        let (node, name, record) = match self {
            Self::Member(record) => (record.node, &record.name, Some(record.clone())),
            Self::Removed(tombstone) => (tombstone.node, &tombstone.name, None),
        };
        let status = view.state.node(node).cloned().unwrap_or(NodeStatus {
            node,
            ..NodeStatus::default()
        });
        NodeReport {
            name: name.clone(),
            record,
            status,
            extensions: Extensions::default(),
        }
    }
}

pub(in crate::admin) fn name_of(topology: &Topology, id: NodeId) -> String {
    let listed = topology.nodes.iter().find(|node| node.node == id);
    listed.map_or_else(|| format!("{:016x}", id.0), |node| node.name.clone())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use hedgerow_protocol::{ClusterState, Location, Roles, Topology};

    use super::*;

    #[test]
    fn a_node_is_named_beyond_doubt() {
        let node = |id: u64, name: &str, state| NodeRecord {
            node: NodeId(id),
            name: name.into(),
            address: format!("{name}:1"),
            roles: Roles::ALL,
            location: Location::default(),
            stores: Vec::new(),
            state,
            reason: String::new(),
        };
        let removed = |id, name: &str| RemovedNode {
            node: NodeId(id),
            name: name.into(),
            ..RemovedNode::default()
        };
        let nodes = vec![
            node(0xabcd_ef01 << 32, "a", NodeState::Up),
            node(2, "b", NodeState::Down),
            node(3, "b", NodeState::Up),
        ];
        let view = ClusterView {
            topology: Arc::new(Topology { index: 1, nodes }),
            state: Arc::new(ClusterState {
                removed: vec![removed(4, "a"), removed(5, "c")],
                ..ClusterState::default()
            }),
        };
        let found = |named: &str| match member(&view, named) {
            Ok(record) => record.address.clone(),
            Err(AdminError::Refused(_, text)) => text,
            Err(other) => panic!("{other:?}"),
        };
        for named in ["a", "ABCDEF01", "nabcdef0100000000"] {
            assert_eq!(found(named), "a:1", "{named}");
        }
        assert_eq!(found("0000000000000002"), "b:1");
        let both = "0000000000000002 (down, at b:1), 0000000000000003 (up, at b:1)";
        assert!(found("b").ends_with(both), "{}", found("b"));
        assert!(found("00000000").contains("ambiguous"));
        assert_eq!(found("c"), "c was removed from the cluster");
        assert_eq!(found("0000000000000004"), "a was removed from the cluster");
        for named in ["d", "", "abcd"] {
            assert!(found(named).contains("hedgerow status"), "{named}");
        }
        assert!(found(&"x".repeat(600)).contains("512 bytes"));
    }
}
