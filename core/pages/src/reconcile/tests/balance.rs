//! Rebalancing: how much moves, and that it ends.

use super::*;

fn balancing(nodes: u64, containers: u32) -> World {
    let mut world = World::new(nodes);
    world.state.settings.settings.rebalance = true;
    world.place(containers, 1);
    world
}

fn containers_on(world: &World, node: u64) -> u64 {
    let containers = (0..world.containers).filter(|index| world.writable(*index).contains(&node));
    containers.count() as u64
}

#[test]
fn a_new_node_gets_its_share_and_nothing_else_moves() {
    for nodes in [3, 9] {
        let mut world = balancing(nodes, 200);
        assert_eq!(world.settle(), 0, "new containers are where they belong");
        let new = world.add_node("dc1", "r1");
        assert_eq!(world.activities(), [ActivityKind::Rebalance]);
        world.settle();
        let share = 3 * 200 / (nodes + 1);
        assert!(
            world.copied.abs_diff(share) <= share / 4,
            "{} of {share}",
            world.copied
        );
        assert_eq!(containers_on(&world, new), world.copied);
    }
}

#[test]
fn nothing_is_rebalanced_when_that_is_off_or_a_rebuild_is_under_way() {
    let mut world = World::new(5);
    world.place(40, 1);
    world.add_node("dc1", "r1");
    assert_eq!(world.settle(), 0);
    world.state.settings.settings.rebalance = true;
    world.fail(1);
    let degraded = |index: &u32| world.writable(*index).contains(&1);
    let degraded: Vec<u32> = (0..40).filter(degraded).collect();
    assert_eq!(world.reconcile(), degraded);
    assert_eq!(world.reconcile(), []);
}

#[test]
fn a_suspect_flag_that_flaps_moves_nothing_twice() {
    let mut world = balancing(4, 60);
    let new = world.add_node("dc1", "r1");
    for round in 0..60 {
        for node in [1, new] {
            world.status(node).suspect = (round % 3 == 0).then(|| "slow".into());
        }
        world.reconcile();
        world.catch_up(store(new), 3);
    }
    world.settle();
    assert!(world.copied > 0);
    assert_eq!(containers_on(&world, new), world.copied);
}

#[test]
fn a_pool_that_is_much_fuller_sheds_and_gets_nothing_back_while_its_level_flaps() {
    let mut world = balancing(5, 60);
    let before = containers_on(&world, 1);
    let hold = |world: &mut World, used_percent, seconds| {
        world.pool(store(1)).used_percent = used_percent;
        world.settle();
        world.now = world.now + Duration::from_secs(seconds);
        world.settle();
    };
    hold(&mut world, 60, 5);
    hold(&mut world, 0, 5);
    assert_eq!(world.copied, 0, "a short peak");
    for _ in 0..3 {
        hold(&mut world, 60, 60);
        hold(&mut world, 0, 60);
    }
    assert_eq!((containers_on(&world, 1), world.copied), (0, before));
    hold(&mut world, 0, 600);
    assert_eq!(containers_on(&world, 1), before, "it has room again");
}

#[test]
fn a_member_whose_pool_refuses_writes_is_replaced_without_rebalancing() {
    let mut world = three_and(1);
    world.write(0, &[1, 2]);
    world.pool(store(3)).used_percent = 100;
    assert_eq!(world.reconcile(), []);
    world.now = world.now + Duration::from_secs(60);
    world.reconcile();
    assert_eq!(world.members(0), "1 2 (3) 4+");
}

/// The store never copies the blobs of its first containers, as if those were corrupt in every copy.
#[test]
fn fills_that_never_finish_hold_up_no_other_container() {
    let mut world = balancing(3, 200);
    world.add_node("dc1", "r1");
    let first = world.reconcile();
    assert_eq!(first.len(), 8);
    assert!((0..60).all(|_| world.reconcile().is_empty()));
    let next = world.reconcile();
    assert!(next.len() == 8 && next.iter().all(|it| !first.contains(it)));
    assert_eq!(world.reconcile(), [0; 0], "the new fills count");
}
