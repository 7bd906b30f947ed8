//! What the root's leader records of a draining node.

use hedgerow_env::{GroupId, MapEpoch, NodeId, StoreId};
use hedgerow_protocol::{
    GroupMember, Location, NodeStatus, ROOT_GROUP, Residence, ShardRange, StoreHolding,
    StoreRecord, Topology,
};

use super::*;

fn group(group: GroupId, nodes: &[u64]) -> GroupRecord {
    let member = |node: &u64| GroupMember {
        node: NodeId(*node),
        ..GroupMember::default()
    };
    let members = nodes.iter().map(member).collect();
    GroupRecord { group, members }
}

/// Node 1 of `nodes` drains. The root and the one shard have these `members`.
fn survey(nodes: u64, members: &[u64], containers: u64, blocked_containers: u64) -> Survey {
    let record = |id| NodeRecord {
        node: NodeId(id),
        name: format!("n{id}"),
        address: String::new(),
        roles: Roles::ALL,
        location: Location::default(),
        stores: vec![StoreRecord {
            store: StoreId(id),
            capacity_bytes: 1 << 30,
            residence: Residence::Hdd,
            system: true,
        }],
        state: [NodeState::Up, NodeState::Draining][usize::from(id == 1)],
        reason: String::new(),
    };
    let holding = StoreHolding {
        store: StoreId(1),
        containers,
        blocked_containers,
        ..StoreHolding::default()
    };
    Survey {
        view: ClusterView {
            topology: Arc::new(Topology {
                index: 1,
                nodes: (1..=nodes).map(record).collect(),
            }),
            state: Arc::default(),
        },
        table: ShardTable {
            epoch: MapEpoch(1),
            root: group(ROOT_GROUP, members),
            shards: vec![group(GroupId(1), members)],
        },
        split: None,
        reports: vec![ReplicationReport {
            stores: vec![holding],
            ..ReplicationReport::default()
        }],
    }
}

fn splitting(mut survey: Survey, members: &[u64]) -> Survey {
    survey.split = Some(SplitRecord {
        from: GroupId(1),
        to: group(GroupId(2), members),
        range: ShardRange::default(),
        began: MapEpoch(1),
        opened: false,
    });
    survey
}

fn silent(mut survey: Survey) -> Survey {
    survey.reports.clear();
    survey
}

fn drained_before(mut survey: Survey) -> Survey {
    Arc::make_mut(&mut survey.view.topology).nodes[0].reason = DRAINED_REASON.into();
    Arc::make_mut(&mut survey.view.state).nodes = vec![NodeStatus {
        node: NodeId(1),
        drained: true,
        ..NodeStatus::default()
    }];
    survey
}

const OTHERS: &[u64] = &[2, 3, 4];

#[test]
fn an_operator_reads_what_is_left_and_what_is_lacking() {
    for (survey, text) in [
        (survey(4, OTHERS, 3, 0), "3 containers left"),
        (
            survey(4, OTHERS, 3, 1),
            "3 containers left, 1 needs another node",
        ),
        (
            survey(4, &[1, 2, 3], 1, 0),
            "1 container left; 2 metadata replicas left",
        ),
        (
            survey(1, &[1], 0, 0),
            "holds no data; 2 metadata replicas need another node with role pages",
        ),
        (silent(survey(4, OTHERS, 0, 0)), "no report from 1 shard"),
        (
            splitting(survey(4, OTHERS, 0, 0), OTHERS),
            "waiting for a shard split to end",
        ),
    ] {
        let changes = survey.changes(true);
        assert_eq!((&*changes[0].reason, changes[0].drained), (text, false));
        assert_eq!(survey.changes(false), [], "progress waits for its turn");
    }
}

#[test]
fn drained_is_recorded_at_once_and_withdrawn_only_on_evidence() {
    let verdict = |survey: Survey| survey.changes(false).pop().map(|one| one.drained);
    assert_eq!(verdict(survey(4, OTHERS, 0, 0)), Some(true));
    let drained = |members, containers| drained_before(survey(4, members, containers, 0));
    assert_eq!(drained(OTHERS, 0).changes(true), []);
    assert_eq!(silent(drained(OTHERS, 0)).changes(true), []);
    assert_eq!(splitting(drained(OTHERS, 0), OTHERS).changes(true), []);
    assert_eq!(verdict(drained(OTHERS, 1)), Some(false));
    assert_eq!(verdict(drained(&[1, 2, 3], 0)), Some(false));
    assert_eq!(verdict(splitting(drained(OTHERS, 0), &[1])), Some(false));
}

#[test]
fn a_node_that_only_its_reason_calls_drained_gets_the_flag() {
    let mut survey = survey(4, OTHERS, 0, 0);
    Arc::make_mut(&mut survey.view.topology).nodes[0].reason = DRAINED_REASON.into();
    assert!(survey.changes(false)[0].drained);
}
