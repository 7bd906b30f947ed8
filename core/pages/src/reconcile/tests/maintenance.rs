//! No container comes to need a node that is in maintenance.

use super::*;
use crate::placement::substitute_among;

fn with_copies(nodes: u64, copies: u8) -> World {
    let mut world = World::new(nodes);
    world.rules.policy.replication_factor = copies;
    world
}

#[test]
fn new_containers_take_a_node_in_maintenance_last_of_those_with_room() {
    let mut world = with_copies(3, 2);
    world.maintain(1);
    world.pool(store(2)).used_percent = 92;
    world.place(20, 0);
    assert!((0..20).all(|index| world.members(index) == "2 3"));
    world.pool(store(2)).used_percent = 100;
    world.place(1, 0);
    assert_eq!(world.members(20), "1 3");
}

#[test]
fn a_lowered_replication_factor_keeps_no_copy_in_maintenance() {
    for stays in 1..=3 {
        let mut world = three_and(0);
        for node in (1..=3).filter(|node| *node != stays) {
            world.maintain(node);
        }
        world.rules.policy.replication_factor = 1;
        world.settle();
        assert_eq!(world.members(0), stays.to_string());
    }
}

#[test]
fn a_move_or_a_further_copy_waits_for_a_node_that_it_would_need_and_says_so() {
    let check = |change: fn(&mut World), reason: &str, members: &str| {
        let mut world = with_copies(1, 1);
        world.place(1, 1);
        world.add_node("dc1", "r1");
        world.add_store(2, StoreId(21), Residence::Flash);
        world.maintain(2);
        change(&mut world);
        assert_eq!(world.settle(), 0);
        let found = world.report().blocked_reason.unwrap();
        assert!(found.ends_with(reason), "{found}");
        world.status(2).maintenance = None;
        world.settle();
        assert_eq!(world.members(0), members);
    };
    check(|it| it.drain(1), "not in maintenance", "2");
    let more = |it: &mut World| it.rules.policy.replication_factor = 2;
    check(more, "1 is up and not in maintenance", "1 2");
    let faster = |it: &mut World| it.rules.policy.residence = Residence::Flash;
    check(faster, "n2, which is in maintenance", "2");
}

#[test]
fn a_rebuild_and_a_drain_use_a_node_in_maintenance_if_the_others_are_a_quorum() {
    for leave in [World::fail, World::drain] {
        let mut world = three_and(1);
        world.maintain(4);
        leave(&mut world, 1);
        world.settle();
        assert_eq!(world.members(0), "2 3 4");
    }
}

#[test]
fn nothing_is_rebalanced_onto_a_node_in_maintenance() {
    let mut world = World::new(3);
    world.place(20, 1);
    world.state.settings.settings.rebalance = true;
    world.add_node("dc1", "r1");
    world.maintain(4);
    assert_eq!(world.settle(), 0);
    world.status(4).maintenance = None;
    assert!(world.settle() > 0);
}

#[test]
fn the_last_copy_outside_a_maintenance_is_not_retired() {
    let mut world = with_copies(1, 1);
    world.place(1, 1);
    world.add_node("dc1", "r1");
    world.drain(1);
    world.reconcile();
    world.maintain(2);
    world.settle();
    assert_eq!(world.members(0), "(1) 2");
    let reason = world.report().blocked_reason.unwrap();
    assert!(reason.contains("the maintenance of n2"), "{reason}");
}

#[test]
fn a_substitute_is_in_maintenance_only_if_there_is_no_other() {
    let mut world = three_and(1);
    world.fail(3);
    world.reconcile();
    world.revive(3);
    world.maintain(3);
    let writers = |world: &World| {
        let (stores, current, silent) = (world.stores(), world.placement(0), [store(1)]);
        let decision =
            substitute_among(container(0), &stores, &world.rules, &current, &silent, &[]);
        let members = decision.unwrap().members.into_iter();
        let writable = members.filter(|it| it.state != MemberState::Resting);
        BTreeSet::from_iter(writable.map(|it| it.node.0))
    };
    assert_eq!(writers(&world), [2, 3, 4].into());
    world.add_node("dc1", "r1");
    assert_eq!(writers(&world), [2, 4, 5].into());
}

#[test]
fn a_closed_write_log_needs_the_nodes_that_could_take_its_next_write_alone() {
    let mut world = World::new(3);
    let decision = place_among(container(0), &world.stores(), &world.rules, 3);
    world.apply(ShardCommand::Place {
        container: container(hedgerow_protocol::LOG_INDEX.0),
        generation: Generation(1),
        epoch: PlacementEpoch(1),
        members: decision.unwrap().members,
        layout: Layout::Replicated { copies: 3 },
        write_quorum: 2,
        lost: Vec::new(),
    });
    let needed = |world: &mut World| world.walk(true).stores[&store(1)].quorum_containers;
    assert_eq!(needed(&mut world), 0);
    world.maintain(2);
    assert_eq!(needed(&mut world), 1);
}
