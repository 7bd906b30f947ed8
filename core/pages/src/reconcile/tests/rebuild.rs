//! Failed, returning and draining members.

use hedgerow_protocol::Maintenance;

use super::*;
use crate::placement::MEMBERS_MAX;
use crate::shard::forget;

#[test]
fn a_failed_member_is_rebuilt_and_one_that_is_down_is_waited_for() {
    let mut world = three_and(1);
    world.down(3);
    assert_eq!(world.settle(), 0);
    world.fail(3);
    world.reconcile();
    assert_eq!(world.members(0), "1 2 (3) 4+");
    assert_eq!(world.activities(), [ActivityKind::Rebuild]);
    world.settle();
    assert_eq!(world.members(0), "1 2 4");
    assert_eq!(world.live_copies(), [3, 3, 3]);
    assert_eq!(world.activities(), []);
}

#[test]
fn a_member_of_an_open_range_is_replaced_at_once_and_leaves_when_the_range_is_closed() {
    use hedgerow_protocol::{RangeId, RangeMember, StagingCommand};
    let mut world = three_and(1);
    let (container, id) = (
        container(0),
        RangeId {
            writer: WriterId(1),
            number: 1,
        },
    );
    let member = |node| RangeMember {
        store: store(node),
        domain: 0,
    };
    let open = StagingCommand::Open {
        container,
        id,
        generation: Generation(1),
        epoch: world.placement(0).epoch,
        members: [1, 2, 3].map(member).to_vec(),
    };
    assert_eq!(world.apply(ShardCommand::Staging(open)), ShardOutcome::Done);
    world.fail(3);
    world.settle();
    assert_eq!(world.members(0), "1 2 (3) 4");
    world.apply(ShardCommand::Staging(StagingCommand::Close {
        container,
        id,
    }));
    world.settle();
    assert_eq!(world.members(0), "1 2 4");
}

#[test]
fn a_last_copy_is_multiplied_though_no_write_quorum_is_up() {
    let mut world = three_and(1);
    world.fail(2);
    world.fail(3);
    world.settle();
    assert_eq!(world.live_copies(), [2, 2, 2]);
    let reason = world.report().blocked_reason;
    assert_eq!(reason.unwrap(), "3 copies need 3 nodes; 2 are up");
    world.add_node("dc1", "r1");
    world.settle();
    assert_eq!(world.members(0), "1 4 5");
}

#[test]
fn the_fewest_live_copies_go_first_and_every_survivor_gets_a_bounded_share() {
    let mut world = World::new(6);
    world.place(700, 1);
    let lost = |world: &World, index| world.writable(index).iter().filter(|n| **n <= 2).count();
    let lost: Vec<usize> = (0..700).map(|index| lost(&world, index)).collect();
    world.fail(1);
    world.fail(2);
    let first = world.reconcile();
    let order: Vec<usize> = first.iter().map(|index| lost[*index as usize]).collect();
    assert!(
        order[0] == 2 && order.is_sorted_by(|a, b| a >= b),
        "{order:?}"
    );
    let mut fills = BTreeMap::<u64, usize>::new();
    for member in (0..700).flat_map(|index| world.placement(index).members) {
        *fills.entry(member.node.0).or_default() +=
            usize::from(member.state == MemberState::Filling);
    }
    assert!(
        (3..=6).all(|node| (32..=64).contains(&fills[&node])),
        "{fills:?}"
    );
    world.settle();
    assert!(world.live_copies().iter().all(|copies| *copies == 3));
}

#[test]
fn a_node_that_returns_copies_only_what_it_missed() {
    let mut world = three_and(1);
    world.fail(3);
    world.reconcile();
    world.write(0, &[1, 2, 4]);
    world.revive(3);
    world.reconcile();
    assert_eq!(world.members(0), "1 2 3+ (4)");
    world.settle();
    assert_eq!((world.members(0).as_str(), world.copied), ("1 2 3", 1));
}

#[test]
fn a_replaced_disk_refills_on_three_nodes() {
    let mut world = World::new(3);
    world.place(1, 1);
    world.pool(store(3)).failure = Some("gone".into());
    world.record(3).stores.clear();
    world.add_store(3, StoreId(31), Residence::Hdd);
    world.settle();
    assert_eq!(world.live_copies(), [3]);
    assert!(world.placement(0).has(StoreId(31)));
}

#[test]
fn a_failed_member_with_the_only_copy_stays_until_it_returns() {
    let mut world = three_and(2);
    world.write(0, &[2, 3]);
    world.fail(2);
    world.fail(3);
    world.settle();
    assert_eq!(world.members(0), "1 (2) (3) 4+ 5+");
    let report = world.report();
    assert_eq!(report.unavailable_bytes, BLOB);
    assert_eq!(
        report.blocked_reason.unwrap().split("; ").next(),
        Some("some data has no live copy")
    );
    assert_eq!(world.activities(), []);
    world.revive(2);
    world.settle();
    assert_eq!(world.live_copies(), [3; 4]);
    assert_eq!(world.placement(0).members.len(), 3);
}

#[test]
fn substitutes_that_keep_failing_do_not_exhaust_the_placement() {
    let mut world = three_and(40);
    for _ in 0..15 {
        let others = world.writable(0).split_off(1);
        world.write(0, &[1, others[0]]);
        for node in others {
            world.fail(node);
        }
        while !world.reconcile().is_empty() {}
        assert!(world.placement(0).members.len() <= MEMBERS_MAX);
        assert_eq!(world.report().stalled_containers, 0, "{}", world.members(0));
    }
    world.settle();
    assert_eq!(world.live_copies(), [3; 18]);
    assert_eq!(world.placement(0).members.len(), 3);
}

#[test]
fn a_drained_member_stays_until_all_others_are_up_and_hold_everything() {
    let mut world = three_and(1);
    world.drain(1);
    world.reconcile();
    assert_eq!(world.activities(), [ActivityKind::Drain]);
    world.reconcile();
    assert_eq!(world.members(0), "(1) 2 3 4+", "the substitute is empty");
    world.down(2);
    world.settle();
    assert_eq!(world.members(0), "(1) 2 3 4", "a holder is down");
    assert_eq!(world.report().blocked_containers, 1);
    world.revive(2);
    world.settle();
    assert_eq!(world.members(0), "2 3 4");
}

#[test]
fn a_drain_within_a_node_waits_for_that_node_alone() {
    let mut world = three_and(0);
    world.write(0, &[1, 2]);
    world.add_store(1, StoreId(11), Residence::Hdd);
    world.record(1).stores[0].capacity_bytes = 0;
    world.down(3);
    world.reconcile();
    world.catch_up(StoreId(11), 3);
    world.reconcile();
    assert_eq!(world.members(0), "(1) 1+ 2 3", "the new pool lacks a blob");
    world.settle();
    assert_eq!(world.members(0), "1 2 3");
    assert!(world.placement(0).has(StoreId(11)));
    assert_eq!(world.live_copies(), [2; 4]);
}

#[test]
fn a_drain_waits_for_an_old_gap_and_not_for_the_lag_of_new_writes() {
    let mut world = three_and(1);
    world.write(0, &[1, 2]);
    world.drain(1);
    world.reconcile();
    world.catch_up(store(4), usize::MAX);
    world.reconcile();
    assert_eq!(world.members(0), "(1) 2 3 4", "3 lacks a blob of 1");
    world.catch_up(store(3), usize::MAX);
    for holders in [[2, 3], [3, 4], [2, 4]] {
        world.write(0, &holders);
    }
    world.reconcile();
    assert_eq!(world.members(0), "2 3 4");
}

#[test]
fn a_drain_replaces_a_member_that_is_down_unless_it_is_in_maintenance() {
    let mut world = three_and(2);
    world.down(2);
    world.status(2).maintenance = Some(Maintenance::default());
    world.drain(1);
    world.settle();
    assert!(
        world.members(0).starts_with("(1) 2 3"),
        "{}",
        world.members(0)
    );
    world.status(2).maintenance = None;
    world.settle();
    assert_eq!(world.members(0), "3 4 5");
}

#[test]
fn a_draining_member_is_taken_back_when_a_failure_leaves_no_other() {
    let mut world = three_and(1);
    world.drain(1);
    world.reconcile();
    world.fail(2);
    world.settle();
    assert_eq!(world.members(0), "1 3 4");
    let reason = world.report().blocked_reason.unwrap();
    assert_eq!(reason, "3 copies need 3 nodes; 2 are up and not draining");
}

#[test]
fn a_removed_store_is_forgotten_in_bounded_steps() {
    let mut world = World::new(3);
    world.place(600, 0);
    world.add_node("dc1", "r1");
    world.apply(ShardCommand::Collect {
        container: container(0),
        writer: WriterId(0),
        sequences: vec![Sequence(1)],
    });
    world.fail(3);
    world.settle();
    assert_eq!(
        query::retiring(&world.shard, container(599)).unwrap(),
        [store(3)]
    );
    for finished in [false, true, true] {
        let outcome = world.apply(ShardCommand::ForgetStore { store: store(3) });
        assert_eq!(outcome, ShardOutcome::Cleared { finished });
    }
    assert!(!forget::has_rows(&world.shard, store(3)).unwrap());
    assert!((0..600).all(|at| {
        query::retiring(&world.shard, container(at))
            .unwrap()
            .is_empty()
    }));
    assert!(forget::has_rows(&world.shard, store(1)).unwrap());
}

#[test]
fn a_member_follows_its_store_to_another_node_unless_that_has_a_member() {
    let nodes = |world: &World| Vec::from_iter(world.placement(0).writable().map(|it| it.node.0));
    for (to, copied) in [(4, false), (2, true)] {
        let mut world = three_and(1);
        let moved = std::mem::take(&mut world.record(3).stores);
        world.record(to).stores.extend(moved);
        world.settle();
        assert_eq!(BTreeSet::from_iter(nodes(&world)), [1, 2, 4].into());
        assert_eq!(world.copied > 0, copied);
        assert_eq!(world.live_copies(), [3, 3, 3]);
    }
}
