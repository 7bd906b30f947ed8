//! Settings, and a node's replacement, maintenance and removal.

use std::sync::Arc;

use hedgerow_protocol::{
    ClusterView, DRAINED_REASON, DrainProgress, DrainReport, LEVEL_HEALING, Liveness, Settings,
    ViewIndex,
};

use super::super::absence::{self, Holdings};
use super::*;

/// Nodes 1 to 3 hold the groups, and node 4 none.
pub(super) fn healing() -> Root {
    let mut root = Root::ready();
    let feature_level = LEVEL_HEALING;
    root.run(RootCommand::Finalise { feature_level });
    root.run(joining(node(4)));
    root
}

fn view(root: &Root) -> ClusterView {
    ClusterView {
        topology: Arc::new(query::topology(&root.state).unwrap()),
        state: Arc::new(query::cluster_state(&root.state).unwrap()),
    }
}

fn set_state(root: &mut Root, id: u64, state: NodeState) -> RootOutcome {
    let (node, reason) = (NodeId(id), String::new());
    root.run(RootCommand::SetNodeState {
        node,
        state,
        reason,
    })
}

fn removal(root: &Root, id: u64) -> RootCommand {
    let (node, seen) = (NodeId(id), ViewIndex::of(&view(root)));
    RootCommand::RemoveNode { node, seen }
}

fn maintenance(root: &Root, id: u64, duration_ms: Option<u64>) -> RootCommand {
    RootCommand::SetMaintenance {
        node: NodeId(id),
        seen: ViewIndex::of(&view(root)),
        duration_ms,
    }
}

fn drained(root: &Root, id: u64) -> RootCommand {
    RootCommand::ReportDrains(DrainReport {
        topology_index: view(root).topology.index,
        epoch: query::table(&root.state).unwrap().epoch,
        nodes: vec![DrainProgress {
            node: NodeId(id),
            drained: true,
            reason: DRAINED_REASON.into(),
        }],
    })
}

fn restart(record: NodeRecord, start: u64) -> RootCommand {
    RootCommand::JoinAtStart { record, start }
}

/// An empty node 9 with the name and address of node `id`.
fn successor(id: u64) -> NodeRecord {
    NodeRecord {
        name: node(id).name,
        address: node(id).address,
        ..node(9)
    }
}

fn with_store(mut record: NodeRecord, store: u64) -> NodeRecord {
    record.stores.push(StoreRecord {
        store: StoreId(store),
        system: false,
        ..record.stores[0].clone()
    });
    record
}

#[test]
fn settings_change_by_compare_and_set_and_within_limits() {
    let mut root = healing();
    let set = |revision, rebuild_after_ms| RootCommand::SetSettings {
        revision,
        settings: Settings {
            rebuild_after_ms,
            ..Settings::default()
        },
    };
    assert_eq!(root.run(set(0, 10_000)), RootOutcome::Done);
    assert_eq!(view(&root).state.index, root.index);
    assert_eq!(root.run(set(0, 10_000)), RootOutcome::Done, "a retry");
    assert_eq!(root.run(set(1, 20_000)), RootOutcome::Done);
    let changed = RootRefusal::SettingsChanged { revision: 2 };
    assert_eq!(root.refused(set(0, 10_000)), changed);
    assert!(root.refused(set(2, 999)).to_string().contains("1 second"));
    assert_eq!(view(&root).state.settings.settings.rebuild_after_ms, 20_000);
}

#[test]
fn an_empty_node_replaces_the_one_whose_name_and_address_it_takes() {
    let mut root = healing();
    let namesake = NodeRecord {
        name: node(4).name,
        ..node(8)
    };
    root.run(joining(namesake));
    assert_eq!(view(&root).node_liveness(NodeId(4)), Liveness::Up);

    set_state(&mut root, 4, NodeState::Draining);
    root.run(joining(successor(4)));
    root.run(joining(node(4)));
    let now = view(&root);
    let failed = Liveness::Failed;
    assert_eq!(now.node_liveness(NodeId(4)), failed, "despite a late join");
    assert_eq!(now.record(NodeId(4)).unwrap().state, NodeState::Down);
    assert_eq!(now.state.nodes.len(), 1);
    assert_eq!(now.state.nodes[0].replaced_by, Some(NodeId(9)));
    let refused = root.refused(maintenance(&root, 4, Some(60_000)));
    assert!(refused.to_string().contains("was replaced"), "{refused}");

    let elsewhere = NodeRecord {
        address: "elsewhere:1".into(),
        ..node(4)
    };
    root.run(restart(elsewhere, 2));
    assert_eq!(view(&root).node_liveness(NodeId(4)), Liveness::Up);
    assert_eq!(view(&root).state.nodes, []);
}

#[test]
fn below_level_3_a_join_writes_no_status() {
    let mut root = Root::ready();
    root.run(restart(with_store(node(2), 21), 1));
    root.run(restart(node(2), 2));
    root.run(joining(successor(3)));
    assert_eq!(view(&root).state.index, 0);
    assert_eq!(view(&root).node_liveness(NodeId(3)), Liveness::Up);
}

#[test]
fn a_store_fails_when_its_node_starts_without_it_and_serves_where_it_returns() {
    let mut root = healing();
    let liveness = |root: &Root| view(root).store_liveness(StoreId(41));
    root.run(restart(with_store(node(4), 41), 2));
    root.run(restart(with_store(node(4), 42), 3));
    assert_eq!(liveness(&root), Liveness::Failed);
    root.run(restart(with_store(node(3), 41), 2));
    assert_eq!(liveness(&root), Liveness::Up);
    set_state(&mut root, 4, NodeState::Down);
    assert_eq!(root.run(removal(&root, 4)), RootOutcome::Done);
    assert_eq!(liveness(&root), Liveness::Up, "it is node 3's now");
}

#[test]
fn a_removed_node_and_its_stores_never_return() {
    let mut root = healing();
    let disk = root.disk(create(1, "demo"));
    root.run(restart(with_store(node(4), 41), 2));
    root.run(restart(node(4), 3));
    set_state(&mut root, 4, NodeState::Down);
    let remove = removal(&root, 4);
    assert_eq!(root.run(remove.clone()), RootOutcome::Done);
    assert_eq!(root.run(remove), RootOutcome::Done, "a retry");
    let now = view(&root);
    assert_eq!(now.record(NodeId(4)), None);
    assert_eq!(now.state.stores, []);
    assert_eq!(now.store_liveness(StoreId(40)), Liveness::Failed);

    let name = node(4).name;
    let removed = RootRefusal::NodeRemoved { name: name.clone() };
    assert_eq!(root.refused(restart(node(4), 4)), removed);
    assert_eq!(root.refused(attach(&disk, session(4, 1), 1)), removed);
    assert_eq!(root.refused(RootCommand::Renew(session(4, 1))), removed);
    let store = StoreId(41);
    let refusal = root.refused(restart(with_store(node(3), 41), 2));
    assert_eq!(refusal, RootRefusal::StoreRemoved { store, name });
    assert_eq!(root.run(joining(successor(4))), RootOutcome::Done);
}

#[test]
fn a_node_that_is_up_is_removed_only_while_it_is_drained() {
    let mut root = healing();
    let refusal = |root: &mut Root| root.refused(removal(root, 4)).to_string();
    assert!(refusal(&mut root).contains("drain it first"));
    set_state(&mut root, 4, NodeState::Draining);
    assert!(refusal(&mut root).contains("not drained yet"));
    let late = drained(&root, 4);
    root.run(late.clone());
    set_state(&mut root, 4, NodeState::Up);
    set_state(&mut root, 4, NodeState::Draining);
    root.refused(late);
    assert!(refusal(&mut root).contains("not drained yet"));
    root.run(drained(&root, 4));
    root.run(RootCommand::SetGroupMembers(group(1, &[1, 2, 4])));
    assert!(refusal(&mut root).contains("not drained yet"));
    root.run(RootCommand::SetGroupMembers(group(1, &[1, 2, 3])));
    assert_eq!(root.run(removal(&root, 4)), RootOutcome::Done);
}

#[test]
fn a_node_is_not_drained_while_a_shard_splits() {
    let mut root = healing();
    set_state(&mut root, 4, NodeState::Draining);
    let (group, epoch) = (GroupId(1), query::table(&root.state).unwrap().epoch);
    root.run(RootCommand::SplitShard { group, epoch });
    root.run(drained(&root, 4));
    assert_eq!(view(&root).state.nodes, []);
}

#[test]
fn removals_never_add_up_to_a_lost_quorum() {
    let mut root = healing();
    set_state(&mut root, 3, NodeState::Down);
    set_state(&mut root, 4, NodeState::Down);
    let (first, second) = (removal(&root, 3), removal(&root, 4));
    assert_eq!(root.run(first), RootOutcome::Done);
    let refusal = root.refused(second);
    assert!(matches!(refusal, RootRefusal::NodesChanged { .. }));
    set_state(&mut root, 2, NodeState::Down);
    let text = root.refused(removal(&root, 2)).to_string();
    assert!(text.contains("with 1 of 3 replicas up"), "{text}");
}

#[test]
fn a_last_copy_or_a_write_quorum_keeps_a_dead_node() {
    let mut root = healing();
    set_state(&mut root, 4, NodeState::Down);
    let check = |holdings| {
        let view = view(&root);
        let record = view.record(NodeId(4)).unwrap();
        absence::check_removal_of_data(&view, record, holdings, &["db".into()])
    };
    let mut holdings = Holdings {
        containers: 5,
        blocked_containers: 5,
        ..Holdings::default()
    };
    assert_eq!(check(holdings), Ok(()));
    holdings.quorum_containers = 2;
    assert!(check(holdings).unwrap_err().contains("write quorum"));
    holdings.last_copy_containers = 1;
    assert!(check(holdings).unwrap_err().ends_with("first: db"));
    let up = absence::check_removal_of_data(&view(&root), &node(3), holdings, &[]);
    assert!(up.unwrap_err().contains("5 containers left"));
}

#[test]
fn a_node_in_maintenance_counts_as_stopped_and_a_late_request_starts_none() {
    let mut root = healing();
    let may_stop = |root: &Root, id, holdings| {
        let table = query::table(&root.state).unwrap();
        let groups = absence::groups(&table, None);
        absence::check_stop(&view(root), &groups, &node(id), holdings)
    };
    let nothing = Holdings::default();
    assert_eq!(may_stop(&root, 2, nothing), Ok(()));
    let (first, second) = [3, 2].map(|id| maintenance(&root, id, Some(60_000))).into();
    assert_eq!(root.run(first), RootOutcome::Done);
    root.refused(second);
    let text = may_stop(&root, 2, nothing).unwrap_err();
    assert!(text.contains("(node3 is in maintenance)"), "{text}");
    assert_eq!(may_stop(&root, 3, nothing), Ok(()), "it may be extended");
    assert_eq!(may_stop(&root, 4, nothing), Ok(()), "it is in no group");
    let needed = Holdings {
        quorum_containers: 1,
        ..nothing
    };
    assert!(may_stop(&root, 4, needed).is_err());

    root.run(restart(node(3), 2));
    assert!(view(&root).state.nodes[0].maintenance.is_some());
    root.run(maintenance(&root, 3, None));
    let late = maintenance(&root, 3, Some(60_000));
    root.run(maintenance(&root, 3, None));
    root.refused(late);
    root.refused(maintenance(&root, 3, Some(0)));
    assert_eq!(view(&root).state.nodes, []);
}

/// A recovery gives a placeholder to each position of a stripe whose store nobody knows.
#[test]
fn the_placeholders_of_a_recovery_count_as_removed_stores() {
    let mut root = healing();
    let stores = [u64::MAX, u64::MAX - 2].map(StoreId);
    root.index += 1;
    crate::root::recovery::remove_placeholders(&mut root.state, root.index, &stores.into())
        .unwrap();
    let state = view(&root).state;
    assert!(stores.iter().all(|store| state.is_removed_store(*store)));
    assert!(!state.is_removed_store(StoreId(10)));
}
