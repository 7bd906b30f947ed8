//! Random histories of failures, drains, policy changes and writes: no step loses a live copy that
//! the policy wants, and every history ends in a placement that nothing changes any more.

use super::*;

const CONTAINERS: u32 = 6;
const CENTRES: [&str; 2] = ["dc1", "dc2"];

struct Dice(u64);

impl Dice {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = xxhash_rust::xxh3::xxh3_64(&self.0.to_le_bytes());
        self.0 % bound
    }

    fn among<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[usize::try_from(self.below(choices.len() as u64)).unwrap()]
    }
}

fn add_node(world: &mut World, dice: &mut Dice, data_centre: &str) {
    let node = world.add_node(data_centre, dice.among(&["r1", "r2", "r3"]));
    if dice.below(2) == 0 {
        world.add_store(node, StoreId(node * 10 + 1), Residence::Flash);
    }
}

fn disturb(world: &mut World, dice: &mut Dice) {
    let node = 1 + dice.below(world.topology.nodes.len() as u64);
    let policy = &mut world.rules.policy;
    match dice.below(14) {
        0 => world.down(node),
        1 | 2 => world.fail(node),
        3..=5 => world.revive(node),
        6 => world.drain(node),
        7 => world.record(node).state = NodeState::Up,
        8 => policy.replication_factor = dice.among(&[1, 2, 3, 4]),
        9 => policy.residence = dice.among(&[Residence::Hdd, Residence::Flash]),
        10 => {
            use PlacementRule::{Agnostic, DataCentreAware, RackAware};
            policy.placement = dice.among(&[Agnostic, RackAware, DataCentreAware]);
        }
        11 => {
            let named = CENTRES.into_iter().filter(|_| dice.below(2) == 0);
            world.rules.data_centres = named.map(String::from).collect();
        }
        12 => world.pool(store(node)).used_percent = dice.among(&[0, 50, 92, 100]),
        _ => {
            let data_centre = dice.among(&CENTRES);
            add_node(world, dice, data_centre);
        }
    }
}

/// A write that reaches exactly W members, if so many are up.
fn write(world: &mut World, dice: &mut Dice) {
    let index = u32::try_from(dice.below(CONTAINERS.into())).unwrap();
    let (stores, placement) = (world.stores(), world.placement(index));
    let up = placement
        .writable()
        .filter(|member| stores.is_up(member.store));
    let mut nodes: Vec<u64> = up.map(|member| member.node.0).collect();
    nodes.sort_by_cached_key(|_| dice.below(100));
    if let Some(quorum) = nodes.get(..usize::from(placement.write_quorum)) {
        world.write(index, quorum);
    }
}

fn run(seed: u64) {
    let (mut world, mut dice) = (World::new(0), Dice(seed));
    world.state.settings.settings.rebalance = !seed.is_multiple_of(4);
    for data_centre in CENTRES.repeat(4) {
        add_node(&mut world, &mut dice, data_centre);
    }
    world.place(CONTAINERS, 2);
    for round in 0..40 {
        if round == 5 && !seed.is_multiple_of(3) {
            world.state.feature_level = hedgerow_protocol::LEVEL_SAFE_DEFAULTS;
        }
        disturb(&mut world, &mut dice);
        write(&mut world, &mut dice);
        let before = world.live_copies();
        let copies = (0..CONTAINERS)
            .map(|index| world.writable(index).len())
            .min()
            .unwrap();
        world.reconcile();
        for (before, after) in before.into_iter().zip(world.live_copies()) {
            assert!(
                after >= before.min(copies),
                "seed {seed}: {before} copies became {after}"
            );
        }
        let stores = world.stores();
        for store in stores.iter().filter(|store| store.is_up()) {
            world.catch_up(store.id, dice.among(&[0, 0, 1, 3]));
        }
        if round % 10 == 9 {
            world.now = world.now + Duration::from_secs(40);
            world.settle();
        }
    }
    for node in 1..=world.topology.nodes.len() as u64 {
        world.revive(node);
        world.record(node).state = NodeState::Up;
        world.pool(store(node)).used_percent = 0;
    }
    world.settle();
    let wanted = usize::from(world.rules.policy.replication_factor);
    let report = world.report();
    let faults = (
        report.under_replicated_bytes,
        report.misplaced_bytes,
        report.blocked_reason,
    );
    assert_eq!(faults, (0, 0, None), "seed {seed}");
    let copies = world.live_copies();
    let members: Vec<String> = (0..CONTAINERS).map(|index| world.members(index)).collect();
    assert!(
        copies.iter().all(|copies| *copies == wanted),
        "seed {seed}: {copies:?} on {members:?}"
    );
}

#[test]
fn every_history_keeps_its_copies_and_converges() {
    for seed in 0..32 {
        run(seed);
    }
}
