//! Policy changes, and the data centres that a disk stays within.

mod clustered;
mod erasure;

use hedgerow_protocol::{
    DiskEntry, DiskOptions, NewDisk, NodeStatus, PlacementRule, PolicyChange, SetPolicy,
};

use super::*;
use crate::root::status;

use PlacementRule::{Agnostic, DataCentreAware, RackAware};

/// A root at `level` with a node for each word, such as `a1` for rack 1 of data centre `a`.
fn cluster(level: u16, nodes: &str) -> Root {
    let mut root = Root::ready();
    root.run(RootCommand::Finalise {
        feature_level: level,
    });
    for (id, word) in (1..).zip(nodes.split(' ')) {
        let (data_centre, rack) = word.split_at(word.len() - 1);
        let mut record = node(id);
        record.location = Location {
            data_centre: data_centre.into(),
            rack: rack.into(),
        };
        assert_eq!(root.run(joining(record)), RootOutcome::Done);
    }
    root
}

fn names(list: &str) -> Vec<String> {
    list.split_terminator(',').map(str::to_owned).collect()
}

fn new_disk(placement: PlacementRule, data_centres: &str) -> RootCommand {
    let mut options = DiskOptions::default();
    if !data_centres.is_empty() {
        options.set_data_centres(&names(data_centres));
    }
    RootCommand::CreateDiskWithOptions(NewDisk {
        nonce: 1,
        name: "db".into(),
        size_bytes: 10 << 30,
        container_bytes: DEFAULT_CONTAINER_BYTES,
        policy: Policy {
            placement,
            ..Policy::default()
        },
        description: String::new(),
        options,
    })
}

fn entry(root: &Root) -> DiskEntry {
    match root.ask(&RootQuery::Entries { name: None }) {
        RootAnswer::Entries(mut found) => found.entries.remove(0),
        other => panic!("expected entries, got {other:?}"),
    }
}

fn data_centres(root: &Root) -> String {
    entry(root).options.data_centres().join(",")
}

/// A change of the only disk, at its present revision.
fn set(root: &Root, edit: impl FnOnce(&mut PolicyChange)) -> RootCommand {
    let (entry, mut change) = (entry(root), PolicyChange::default());
    edit(&mut change);
    RootCommand::SetPolicy(SetPolicy {
        disk: entry.record.disk,
        revision: entry.revision,
        change,
    })
}

fn policy_index(root: &Root) -> u64 {
    query::cluster_state(&root.state).unwrap().policy_index
}

#[track_caller]
fn check_refused(root: &mut Root, command: RootCommand, expected: &str) {
    let refusal = root.refused(command).to_string();
    assert!(refusal.contains(expected), "{refusal}");
}

#[test]
fn a_change_keeps_the_attachment_and_tells_the_shards() {
    let mut root = cluster(3, "a1 a2 a3 a4");
    let disk = root.disk(create(1, "db"));
    root.run(attach(&disk, session(1, 1), 1));
    let mut expected = root.named("db");
    expected.policy.replication_factor = 4;
    expected.policy.compression = true;
    expected.description = "mail".into();
    let changed = root.disk(set(&root, |change| {
        change.replication_factor = Some(4);
        change.compression = Some(true);
        change.description = Some("mail".into());
        change.protected = Some(true);
    }));
    assert_eq!((&changed, &root.named("db")), (&expected, &expected));
    assert!(entry(&root).options.protected && entry(&root).options.identity.is_some());
    let index = root.index;
    assert_eq!(policy_index(&root), index);
    root.disk(set(&root, |change| change.description = Some("x".into())));
    assert_eq!(policy_index(&root), index, "no data has to move");
}

#[test]
fn a_retry_succeeds_and_a_late_copy_undoes_nothing() {
    let mut root = cluster(3, "a1 a2 a3 b1");
    root.disk(create(1, "db"));
    let first = set(&root, |change| change.placement = Some(RackAware));
    let rival = set(&root, |change| change.replication_factor = Some(1));
    let changed = root.disk(first.clone());
    let state = root.state.clone();
    assert_eq!(root.disk(first.clone()), changed);
    assert_eq!(root.state, state);
    let stale = |revision| RootRefusal::OptionsChanged { revision };
    assert_eq!(root.refused(rival), stale(1));
    root.disk(set(&root, |change| change.placement = Some(Agnostic)));
    assert_eq!(root.refused(first), stale(2));
}

#[test]
fn a_change_that_the_cluster_cannot_satisfy_is_refused_with_the_cause() {
    type Edit = fn(&mut PolicyChange);
    let mut root = cluster(3, "a1 a2 b1 c1");
    root.disk(new_disk(DataCentreAware, ""));
    let cases: [(Edit, &str); 9] = [
        (|_| {}, "nothing to change"),
        (|c| c.replication_factor = Some(0), "use 1 to 6"),
        (|c| c.replication_factor = Some(5), "are 4 in the cluster"),
        (|c| c.residence = Some(Residence::Flash), "0 in the cluster"),
        (|c| c.description = Some("x".repeat(1025)), "1024 bytes"),
        (|c| c.data_centres = Some(names("a,d")), "among a, b, c"),
        (|c| c.data_centres = Some(names("a\nb")), "control"),
        (|c| c.data_centres = Some(names("a,,b")), "1 to 256 bytes"),
        (|c| c.data_centres = Some(names("b,c")), "2 in data centres"),
    ];
    for (edit, expected) in cases {
        let command = set(&root, edit);
        check_refused(&mut root, command, expected);
    }
}

#[test]
fn a_degraded_cluster_accepts_a_change_that_asks_nothing_more_of_it() {
    let mut root = cluster(3, "a1 a2 a3");
    root.disk(new_disk(RackAware, "a"));
    for node in [NodeId(2), NodeId(3)] {
        let failed = NodeStatus {
            node,
            failed: true,
            ..NodeStatus::default()
        };
        status::write_node(&mut root.state, root.index, &failed).unwrap();
    }
    root.disk(set(&root, |change| change.compression = Some(true)));
    root.disk(set(&root, |change| change.replication_factor = Some(2)));
    let raise = set(&root, |change| change.replication_factor = Some(3));
    check_refused(&mut root, raise, "there are 1 in data centre a");
}

#[test]
fn a_disk_that_cannot_be_placed_has_its_case_once_every_node_knows_it() {
    use hedgerow_protocol::{LEVEL_SAFE_DEFAULTS, RefusalKind, RootRefusal};
    let mut root = cluster(3, "a1 a2 a3 b1");
    let refusal = root.refused(new_disk(RackAware, "b"));
    assert!(matches!(refusal, RootRefusal::Invalid { .. }));
    let feature_level = LEVEL_SAFE_DEFAULTS;
    root.run(RootCommand::Finalise { feature_level });
    let refusal = root.refused(new_disk(RackAware, "b"));
    let case = RefusalKind::CANNOT_PLACE;
    assert!(matches!(refusal, RootRefusal::Coded { kind, .. } if kind == case));
}

#[test]
fn a_new_disk_names_data_centres_that_fit_its_rule_and_the_cluster() {
    let mut root = cluster(3, "a1 a2 a3 b1 c1");
    for (rule, named, expected) in [
        (Agnostic, "a", "--placement data-centre-aware"),
        (RackAware, "a,b", "within one data centre"),
        (RackAware, "b", "there are 1 in data centre b"),
        (DataCentreAware, "a,B", "\"B\" has no node"),
    ] {
        check_refused(&mut root, new_disk(rule, named), expected);
    }
    root.disk(new_disk(DataCentreAware, "c,a,c"));
    assert_eq!(data_centres(&root), "a,c");
    assert_eq!(policy_index(&root), root.index);
}

#[test]
fn a_new_rack_aware_disk_gets_the_best_data_centre_that_can_hold_it() {
    for (level, nodes, expected) in [
        (3, "a1 a1 a1 a2 b1 b2 b3 c1 c2", "b"),
        // As many racks: the one with more space.
        (3, "a1 a2 a2 b1 b1 b2 b2", "b"),
        (3, "a1 a2 b1 b2", ""),
        // Nodes without a location are no data centre.
        (3, "1 2 3 a1 a1 a1", "a"),
        (3, "1 2 3", ""),
        (2, "a1 a2 a3 b1", ""),
    ] {
        let mut old_command = create(1, "db");
        if let RootCommand::CreateDisk { policy, .. } = &mut old_command {
            policy.placement = RackAware;
        }
        for command in [old_command, new_disk(RackAware, "")] {
            let mut root = cluster(level, nodes);
            root.disk(command);
            assert_eq!(data_centres(&root), expected, "{nodes}");
        }
    }
}

#[test]
fn a_disk_from_before_the_upgrade_keeps_its_rule_until_it_is_set_again() {
    let mut root = cluster(2, "a1 a2 a3 b1");
    root.disk(new_disk(RackAware, ""));
    root.run(RootCommand::Finalise { feature_level: 3 });
    root.disk(set(&root, |change| change.replication_factor = Some(2)));
    assert_eq!(data_centres(&root), "");
    root.disk(set(&root, |change| change.placement = Some(RackAware)));
    assert_eq!(data_centres(&root), "a");
}

#[test]
fn only_another_rule_or_another_list_changes_the_data_centres() {
    let mut root = cluster(3, "a1 a2 a3 b1 b1 b1 c1");
    let disk = root.disk(new_disk(DataCentreAware, "b,c")).disk;
    let protect = RootCommand::SetDiskOptions {
        disk,
        revision: 0,
        options: DiskOptions {
            protected: true,
            ..DiskOptions::default()
        },
    };
    root.disk(protect.clone());
    root.disk(protect);
    root.disk(set(&root, |c| c.placement = Some(DataCentreAware)));
    assert_eq!(data_centres(&root), "b,c");
    root.disk(set(&root, |change| change.placement = Some(RackAware)));
    assert_eq!(data_centres(&root), "b", "the data is there already");
    root.disk(set(&root, |change| change.data_centres = Some(names("a"))));
    assert_eq!(data_centres(&root), "a");
    root.disk(set(&root, |c| c.placement = Some(DataCentreAware)));
    assert_eq!(data_centres(&root), "");
}

#[test]
fn a_drain_leaves_a_restricted_disk_a_node_for_each_copy() {
    let mut root = cluster(3, "a1 a2 a3 a4 b1 b2");
    root.disk(new_disk(RackAware, "a"));
    let drain = |id| RootCommand::SetNodeState {
        node: NodeId(id),
        state: NodeState::Draining,
        reason: String::new(),
    };
    assert_eq!(root.run(drain(4)), RootOutcome::Done);
    check_refused(&mut root, drain(3), "centre a, which would keep 2 of 3");
    assert_eq!(root.run(drain(6)), RootOutcome::Done);
    root.disk(set(&root, |change| change.data_centres = Some(Vec::new())));
    assert_eq!(root.run(drain(3)), RootOutcome::Done);
}
