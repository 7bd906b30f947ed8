//! The rack preference of the default placement: existing data follows it, and it never blocks.

use hedgerow_protocol::LEVEL_SAFE_DEFAULTS;

use super::*;

const CONTAINERS: u32 = 60;

/// A node in each of `racks`, and containers that were placed at `feature_level`.
fn world(racks: &str, feature_level: u16) -> World {
    let mut world = World::new(0);
    world.state.feature_level = feature_level;
    world.state.settings.settings.rebalance = true;
    for rack in racks.chars() {
        world.add_node("dc1", &rack.to_string());
    }
    world.place(CONTAINERS, 1);
    world
}

/// The fewest racks that a container has.
fn fewest_racks(world: &World) -> usize {
    let stores = world.stores();
    let racks = (0..CONTAINERS).map(|index| {
        let nodes = world.writable(index).into_iter();
        BTreeSet::from_iter(nodes.map(|node| &stores.get(store(node)).unwrap().location)).len()
    });
    racks.min().unwrap()
}

fn assert_healthy(world: &mut World) {
    let report = world.report();
    assert_eq!(report.under_replicated_bytes, 0);
    assert_eq!((report.misplaced_bytes, report.blocked_reason), (0, None));
}

#[test]
fn existing_data_is_spread_by_rebalancing_once_the_upgrade_is_complete() {
    let mut world = world("aaabbbccc", LEVEL_SAFE_DEFAULTS - 1);
    assert_eq!(world.settle(), 0, "a leader of 1.0.0 would undo any move");
    world.state.feature_level = LEVEL_SAFE_DEFAULTS;
    world.state.settings.settings.rebalance = false;
    assert_eq!(world.settle(), 0);
    assert!(fewest_racks(&world) < 3);
    assert_healthy(&mut world);

    world.state.settings.settings.rebalance = true;
    assert_eq!(world.activities(), [ActivityKind::Rebalance]);
    while !world.reconcile().is_empty() {
        assert!(world.live_copies().iter().all(|copies| *copies >= 3));
        assert_eq!(world.report().under_replicated_bytes, 0);
        world.catch_up_all();
        assert!(
            world.copied <= u64::from(CONTAINERS),
            "a third of the copies"
        );
    }
    world.settle();
    assert_eq!(fewest_racks(&world), 3);
    assert_healthy(&mut world);
}

#[test]
fn an_upgrade_moves_nothing_in_one_rack_or_with_a_rack_for_each_node() {
    for racks in ["aaaaaa", "abcdef"] {
        let mut world = world(racks, LEVEL_SAFE_DEFAULTS - 1);
        world.state.feature_level = LEVEL_SAFE_DEFAULTS;
        assert_eq!(world.settle(), 0, "{racks}");
    }
}

#[test]
fn rebuilds_drains_and_fewer_copies_keep_the_racks_apart() {
    let mut world = world("aaabbbcccddd", LEVEL_SAFE_DEFAULTS);
    assert_eq!(world.settle(), 0, "new containers are where they belong");
    world.state.settings.settings.rebalance = false;
    world.fail(1);
    world.drain(4);
    world.settle();
    assert_eq!(fewest_racks(&world), 3);
    assert_healthy(&mut world);

    let mut world = self::world("aaabbb", LEVEL_SAFE_DEFAULTS);
    world.state.settings.settings.rebalance = false;
    world.rules.policy.replication_factor = 2;
    world.settle();
    assert_eq!(fewest_racks(&world), 2);
}

#[test]
fn a_small_rack_that_fills_sheds_its_copies_once_and_blocks_nothing() {
    let mut world = world("aaaab", LEVEL_SAFE_DEFAULTS);
    let on_small = |world: &World| {
        let containers = (0..world.containers).filter(|index| world.writable(*index).contains(&5));
        containers.count() as u64
    };
    let before = on_small(&world);
    for used_percent in [100, 0, 96, 0, 100] {
        world.pool(store(5)).used_percent = used_percent;
        world.settle();
        world.now = world.now + Duration::from_secs(60);
        world.settle();
    }
    world.place(20, 1);
    assert_eq!((on_small(&world), world.copied), (0, before));
    assert_healthy(&mut world);
}

#[test]
fn a_move_that_is_only_partly_possible_does_not_gather_the_copies_in_one_rack() {
    let mut world = world("aaabb", LEVEL_SAFE_DEFAULTS);
    for _ in 0..3 {
        world.add_node("dc1", "a");
        let new = world.add_node("dc1", "b");
        world.status(new).suspect = Some("slow".into());
    }
    world.settle();
    assert!(world.copied > 0);
    assert_eq!(fewest_racks(&world), 2);
}

#[test]
fn a_change_of_residence_spreads_over_the_racks_of_the_new_pools() {
    let mut world = world("aaabbbccc", LEVEL_SAFE_DEFAULTS);
    for node in 1..=9 {
        world.add_store(node, StoreId(node * 10 + 1), Residence::Flash);
    }
    world.state.settings.settings.rebalance = false;
    world.rules.policy.residence = Residence::Flash;
    world.settle();
    assert!(world.copied >= u64::from(3 * CONTAINERS));
    assert_eq!(fewest_racks(&world), 3);
}
