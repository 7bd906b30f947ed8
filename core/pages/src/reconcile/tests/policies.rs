//! Placement rules, and changes of a disk's policy.

use super::*;

#[test]
fn the_replication_factor_goes_up_and_down() {
    let mut world = three_and(2);
    world.write(0, &[1, 2]);
    world.rules.policy.replication_factor = 5;
    assert_eq!(world.activities(), [ActivityKind::Policy]);
    world.settle();
    assert_eq!(world.live_copies(), [5; 4]);
    assert_eq!(world.placement(0).write_quorum, 3);

    world.rules.policy.replication_factor = 1;
    let mut twin = World {
        shard: world.shard.clone(),
        index: world.index,
        ..three_and(2)
    };
    twin.rules = world.rules.clone();
    twin.reconcile();
    let keeper = twin.writable(0)[0];
    let others: Vec<u64> = (1..=5).filter(|node| *node != keeper).collect();
    world.write(0, &others);
    world.reconcile();
    world.reconcile();
    assert_eq!(
        world.placement(0).members.len(),
        5,
        "the keeper lacks a blob"
    );
    world.settle();
    assert_eq!(world.live_copies(), [1; 5]);
    assert_eq!(world.placement(0).write_quorum, 1);
}

#[test]
fn more_copies_are_not_added_if_their_quorum_would_not_be_up() {
    let mut world = three_and(1);
    world.down(2);
    world.down(3);
    world.rules.policy.replication_factor = 4;
    assert_eq!(world.settle(), 0);
    world.revive(2);
    world.settle();
    assert_eq!(world.members(0), "1 2 3 4");
}

#[test]
fn fewer_copies_keep_the_members_that_are_up() {
    let mut world = three_and(0);
    world.down(1);
    world.rules.policy.replication_factor = 2;
    world.settle();
    assert_eq!(world.members(0), "2 3");
}

#[test]
fn copies_move_to_flash_without_a_spare_node() {
    let mut world = three_and(0);
    world.rules.policy.residence = Residence::Flash;
    assert_eq!(
        world.report().blocked_containers,
        0,
        "there is no flash to wait for"
    );
    for node in 1..=3 {
        world.add_store(node, StoreId(node * 10 + 1), Residence::Flash);
    }
    world.reconcile();
    assert_eq!(world.members(0), "(1) 1+ (2) 2+ (3) 3+");
    assert_eq!(world.reconcile(), [], "the old members are not taken back");
    assert_eq!(world.activities(), [ActivityKind::Policy]);
    world.catch_up_all();
    world.down(3);
    assert_eq!(
        world.report().under_replicated_bytes,
        3 * BLOB,
        "four members on two nodes"
    );
    world.revive(3);
    world.settle();
    assert!(
        world
            .placement(0)
            .members
            .iter()
            .all(|member| member.store.0 % 10 == 1)
    );
}

#[test]
fn copies_are_restored_in_any_rack_and_spread_when_a_rack_returns() {
    let mut world = World::new(0);
    world.rules.policy.placement = PlacementRule::RackAware;
    for rack in ["r1", "r2", "r3"] {
        world.add_node("dc1", rack);
    }
    world.place(1, 1);
    world.add_node("dc1", "r1");
    world.fail(3);
    world.settle();
    assert_eq!(world.members(0), "1 2 4");
    let report = world.report();
    assert_eq!(
        (report.under_replicated_bytes, report.misplaced_bytes),
        (0, BLOB)
    );
    assert!(
        report
            .blocked_reason
            .unwrap()
            .ends_with("better on n3, which has failed")
    );
    world.revive(3);
    world.settle();
    assert!(world.writable(0).contains(&3), "{}", world.members(0));
    assert_eq!(world.report().misplaced_bytes, 0);
}

#[test]
fn a_cluster_of_one_rack_is_neither_misplaced_nor_blocked() {
    let mut world = three_and(2);
    world.rules.policy.placement = PlacementRule::DataCentreAware;
    assert_eq!(world.settle(), 0);
    let report = world.report();
    assert_eq!((report.misplaced_bytes, report.blocked_containers), (0, 0));
}

#[test]
fn no_copy_is_made_outside_the_named_data_centres() {
    let mut world = three_and(0);
    world.rules.data_centres = vec!["dc1".into()];
    for _ in 0..3 {
        world.add_node("dc2", "r1");
    }
    world.place(20, 1);
    world.fail(3);
    assert_eq!(world.settle(), 0);
    let reason = world.report().blocked_reason.unwrap();
    assert_eq!(reason, "3 copies need 3 nodes in dc1; 2 are up");
    world.rules.data_centres = vec!["dc2".into()];
    world.settle();
    assert!((0..21).all(|index| world.members(index) == "4 5 6"));
}

#[test]
fn new_containers_avoid_suspect_full_and_failed_stores_while_there_are_others() {
    let mut world = World::new(6);
    world.status(1).suspect = Some("slow".into());
    world.pool(store(2)).used_percent = 92;
    world.fail(3);
    world.place(20, 0);
    assert!((0..20).all(|index| world.members(index) == "4 5 6"));
    world.down(4);
    world.down(5);
    world.place(1, 0);
    assert_eq!(world.members(20), "1 2 6");
}

#[test]
fn a_single_copy_is_not_left_on_a_suspect_pool() {
    for good in 1..=3 {
        let mut world = three_and(0);
        for node in (1..=3).filter(|node| *node != good) {
            world.pool(store(node)).suspect = Some("hangs".into());
        }
        world.rules.policy.replication_factor = 1;
        world.settle();
        assert_eq!(world.members(0), good.to_string());
    }
}

#[test]
fn a_container_with_too_few_members_gets_the_quorum_of_a_lowered_factor() {
    let mut world = World::new(3);
    world.rules.policy.replication_factor = 5;
    let decision = place_among(container(0), &world.stores(), &world.rules, 3).unwrap();
    world.apply(ShardCommand::Place {
        container: container(0),
        generation: Generation(1),
        epoch: PlacementEpoch(1),
        members: decision.members,
        layout: Layout::Replicated { copies: 3 },
        write_quorum: 3,
        lost: Vec::new(),
    });
    assert_eq!(world.settle(), 0);
    world.rules.policy.replication_factor = 3;
    assert_eq!(world.settle(), 1);
    assert_eq!(world.placement(0).write_quorum, 2);
}

#[test]
fn a_failed_pool_is_not_called_a_failed_node() {
    let mut world = three_and(0);
    world.add_store(2, StoreId(21), Residence::Flash);
    world.pool(store(2)).failure = Some("unplugged".into());
    world.settle();
    assert_eq!(
        world.report().blocked_reason.unwrap(),
        "the copy on n2 would suit the policy better on a pool of n2, which has failed"
    );
}
