//! Draws the plan of a seed.
//!
//! Each part is drawn from its own stream, so that a change of one part does not shift another.

use std::time::Duration;

use hedgerow_env::Random;
use hedgerow_protocol::{PlacementRule, Policy};

use crate::faults::schedule::Struck;
use crate::faults::{
    additions, bursts, losses, lulls, nemesis, outage, phases, places, scattered_rot, several_disks,
};
use crate::operators::drawing::{self, Estate};
use crate::operators::{changes, erasure, incidents, pool_changes, splits, upgrades};
use crate::plan::ground::Ground;
use crate::plan::shape::{self, Shape};
use crate::plan::streams::stream;
use crate::plan::{
    Abandonment, Class, Disaster, FullRebuild, Mirroring, Move, OperatorAction, Plan, Restoration,
    Rotting, Split, large_io, last_disk, residences, services, small_limits, specialists, tiers,
    tuning,
};
use crate::workloads::blocks::nbd_clients;
use crate::workloads::hosts::{self, imports, nvme};
use crate::workloads::{aged, files, late_writes, management, objects, snapshots, trash};
use crate::world::{NodeIndex, TimedFault};

/// One draw in seven has no room for incidents.
const INCIDENT_DRAWS_MAX: u64 = 8;
/// Of so many seeds, one has the class `recover`, and one asks for `incidents`.
const EXCLUSIVE_ONE_IN: u64 = 16;
/// Of so many seeds, one has the class `rot`, one `full-rebuild` and two have `mirror`. They displace
/// none of the first 20, which CI needs for other classes, and not the one that has `aged`.
const LATE_CLASS_PERIOD: u64 = 32;
/// Of so many mixed seeds without large operations, one has a first disk of many containers.
const ONE_HAS_MANY_CONTAINERS_OF: u64 = 5;
/// The longest pauses of clients. Few seeds are in a hurry: such a one costs as much as three others and finds
/// what two of them find.
const PAUSES_MS: [u64; 6] = [10, 50, 50, 100, 100, 200];
/// The sizes of a disk's blocks. Few are large: all that happens costs more there.
const BLOCK_SIZES: [u32; 8] = [512, 512, 4096, 4096, 4096, 4096, 4096, 65_536];

/// The plan of `seed`.
#[must_use]
pub fn draw(seed: u64) -> Plan {
    draw_with(seed, &[])
}

/// The plan of `seed`, with the `wanted` classes of faults for certain.
#[must_use]
pub fn draw_with(seed: u64, wanted: &[Class]) -> Plan {
    // These exclude other classes, so they yield to whatever is wanted.
    let wanted = match (wanted, seed % EXCLUSIVE_ONE_IN, seed % LATE_CLASS_PERIOD) {
        ([], 1, _) => &[Class::Incidents],
        ([], 13, _) => &[Class::Recover],
        ([], _, 21) => &[Class::Rot],
        ([], _, 25) => &[Class::FullRebuild],
        ([], _, 23 | 31) => &[Class::Mirror],
        _ => wanted,
    };
    let mut plan = draw_usual(seed, wanted);
    // Incidents need a cluster that survives them, and some other draw has one.
    for attempt in 1..=INCIDENT_DRAWS_MAX {
        if wanted.contains(&Class::Incidents) && plan.incidents.is_none() {
            plan = draw_usual(seed ^ (attempt << 48), wanted);
            plan.seed = seed;
        }
    }
    if wanted.contains(&Class::Rot) {
        return Rotting::draw(&mut stream(seed, 391)).plan(&plan);
    }
    if wanted.contains(&Class::FullRebuild) {
        return FullRebuild::draw(&mut stream(seed, 431)).plan(&plan);
    }
    if wanted.contains(&Class::Mirror) {
        return Mirroring::draw(&mut stream(seed, 331)).plan(&plan);
    }
    match wanted.contains(&Class::Recover) {
        true => Disaster::draw(&mut stream(seed, 311)).plan(&plan),
        false => plan,
    }
}

/// The plans of the seeds from 0 on that have the usual workloads.
#[cfg(test)]
pub(crate) fn ordinary() -> impl Iterator<Item = Plan> {
    (0..).map(draw).filter(Plan::has_usual_workloads)
}

fn draw_usual(seed: u64, wanted: &[Class]) -> Plan {
    let mut shape = stream(seed, 1);
    let mut disk = stream(seed, 2);
    let mut policy = draw_policy(&mut disk);
    incidents::fit_policy(&mut policy, wanted);
    erasure::fit_policy(&mut policy, wanted);
    let aged = aged::draw_shape(seed, &mut policy, wanted);
    let replication_factor = policy.replication_factor;
    let usual = draw_shape(&mut shape, replication_factor);
    let other = aged.or(shape::draw(
        &mut stream(seed, 16),
        replication_factor,
        wanted,
    ));
    let Shape {
        nodes,
        racks,
        data_centres,
    } = other.unwrap_or(usual);
    let mut work = stream(seed, 3);
    let safety = Duration::from_millis(25_000 + work.below(30_000));
    let mut clocks = stream(seed, 4);
    let containers = 1 + u32::try_from(disk.below(4)).expect("small");
    let drift = |_| i32::try_from(clocks.below(180_000)).expect("small") - 90_000;
    let safety = match other {
        Some(other) => safety.min(other.longest()),
        None => safety,
    };
    let mut moves = draw_moves(&mut stream(seed, 6), nodes, safety);
    let mut ground = Ground {
        nodes,
        racks,
        data_centres,
        safety,
    };
    let mut struck = Struck::draw(seed, &mut ground, replication_factor, &mut moves, wanted);
    // Many blocks and few operations leave each alone for long: what comes late is not soon
    // overwritten.
    let (few_blocks, pauses) = [(4, PAUSES_MS), (64, [50; 6])][usize::from(work.chance(1, 4))];
    let hot_blocks = few_blocks + work.below(28);
    let mut plan = Plan {
        seed,
        nodes,
        racks,
        data_centres,
        shards: [1, 2, 4][shape.index(3 - usize::from(wanted.contains(&Class::Events)))],
        policy,
        containers,
        hot_blocks,
        clients: 1 + u32::try_from(work.below(4)).expect("small"),
        initiators: u32::try_from(work.below(4)).expect("small"),
        pause: Duration::from_millis(pauses[work.index(pauses.len())]),
        safety: ground.safety,
        moves,
        drift_ppm: (0..nodes).map(drift).collect(),
        tunables: shape::draw_tunables(&mut stream(seed, 15), &mut stream(seed, 110), wanted),
        formation: draw_formation(seed, ground),
        faults: std::mem::take(&mut struck.faults),
        abandonment: draw_abandonment(&mut stream(seed, 11), nodes),
        // An image is of one node's store: it must not be running elsewhere. And no second node may
        // be lost for good, since nothing may have replaced the first one by then.
        restoration: draw_restoration(&mut stream(seed, 10), ground, replication_factor)
            .filter(|_| !struck.moves_or_loses_disks),
        splits: splits::draw(&mut stream(seed, 20), ground.safety),
        wide_draws: true,
        ..Plan::plain()
    };
    match aged {
        Some(_) => complete_aged(&mut plan, wanted),
        None => complete(&mut plan, struck, wanted),
    }
    plan
}

/// Of the other classes it has those that store no more data.
fn complete_aged(plan: &mut Plan, wanted: &[Class]) {
    let seed = plan.seed;
    scattered_rot::draw(&mut stream(seed, 123), plan, wanted);
    aged::draw(&mut stream(seed, 281), plan);
    upgrades::draw(&mut stream(seed, 67), plan, wanted);
    // Level 24 does not promise what its oracle asks.
    upgrades::complete_roll(plan);
    services::draw(&mut stream(seed, 211), plan, wanted);
    plan.tuning = Some(tuning::draw(&mut stream(seed, 201), plan, wanted));
    small_limits::draw(&mut stream(seed, 271), plan, wanted);
    trash::draw(&mut stream(seed, 421), plan, wanted);
}

/// Draws what depends on the cluster and its faults.
fn complete(plan: &mut Plan, struck: Struck, wanted: &[Class]) {
    let seed = plan.seed;
    let is_mixed = struck
        .scenario
        .map(|scenario| scenario.tell(plan))
        .is_none();
    plan.hot_blocks = plan.hot_blocks.min(plan.room());
    scattered_rot::draw(&mut stream(seed, 123), plan, wanted);
    if is_mixed {
        change_too(plan, struck.operators, struck.splits, wanted);
    }
    several_disks::draw(&mut stream(seed, 83), plan, wanted);
    residences::draw(&mut stream(seed, 131), plan);
    plan.last_disk = Some(last_disk::draw(&mut stream(seed, 132), plan));
    if is_mixed {
        losses::draw(&mut stream(seed, 161), plan, wanted);
        changes::draw_settings(&mut stream(seed, 162), plan, wanted);
        changes::draw_policies(&mut stream(seed, 163), plan, wanted);
        changes::draw_maintenance(&mut stream(seed, 164), plan, wanted);
        management::draw(&mut stream(seed, 171), plan, wanted);
        snapshots::draw(&mut stream(seed, 181), plan, wanted);
        objects::draw(&mut stream(seed, 191), plan, wanted);
        files::draw(&mut stream(seed, 241), plan, wanted);
        services::draw(&mut stream(seed, 211), plan, wanted);
        tiers::draw(&mut stream(seed, 231), plan, wanted);
        hosts::draw(&mut stream(seed, 251), plan, wanted);
        nvme::draw(&mut stream(seed, 341), plan, wanted);
        objects::draw_events(&mut stream(seed, 359), plan, wanted);
        imports::draw(&mut stream(seed, 371), plan, wanted);
        bursts::draw(&mut stream(seed, 261), plan, wanted);
        incidents::draw(&mut stream(seed, 301), plan, wanted);
        pool_changes::draw(&mut stream(seed, 291), plan);
        drawing::draw_second_drain(&mut stream(seed, 416), plan);
    }
    plan.tuning = Some(tuning::draw(&mut stream(seed, 201), plan, wanted));
    if is_mixed {
        small_limits::draw(&mut stream(seed, 271), plan, wanted);
        erasure::draw(&mut stream(seed, 321), plan, wanted);
        erasure::draw_compression(&mut stream(seed, 417), plan);
        trash::draw(&mut stream(seed, 421), plan, wanted);
    }
    late_writes::draw(&mut stream(seed, 381), plan, wanted);
}

/// In a seed that tells no scenario operators, splits and additions change the cluster, too.
fn change_too(
    plan: &mut Plan,
    operators: Vec<OperatorAction>,
    splits: Vec<Split>,
    wanted: &[Class],
) {
    large_io::draw(&mut stream(plan.seed, 141), plan, wanted);
    draw_many_containers(plan, &mut stream(plan.seed, 411));
    nbd_clients::draw(&mut stream(plan.seed, 151), plan, wanted);
    plan.latency = places::draw_latency(&mut stream(plan.seed, 102));
    plan.outage = outage::draw(&mut stream(plan.seed, 103), plan.ground(), wanted);
    plan.operators = draw_operators(plan, wanted);
    plan.operators.extend(operators);
    plan.operators.sort_by_key(|action| action.at_ns);
    plan.splits.extend(splits);
    plan.splits.sort_by_key(|split| split.at_ns);
    additions::draw(&mut stream(plan.seed, 27), plan, wanted);
    upgrades::draw(&mut stream(plan.seed, 67), plan, wanted);
    lulls::draw(&mut stream(plan.seed, 105), plan, wanted);
    specialists::draw(&mut stream(plan.seed, 125), plan, wanted);
}

/// Gives some first disks 5 to 12 containers, so that every shard has several. Each is in use.
fn draw_many_containers(plan: &mut Plan, random: &mut Random) {
    if !plan.large_io && random.chance(1, ONE_HAS_MANY_CONTAINERS_OF) {
        plan.containers = 5 + u32::try_from(random.below(8)).expect("small");
        let borders = u64::from(plan.containers - 1);
        plan.hot_blocks = plan.hot_blocks.div_ceil(borders).max(2) * borders;
    }
}

fn draw_operators(plan: &Plan, wanted: &[Class]) -> Vec<OperatorAction> {
    let estate = Estate {
        nodes: plan.nodes,
        safety: plan.safety,
        containers: plan.containers,
        replication_factor: plan.policy.replication_factor,
    };
    let mut actions = drawing::draw(&mut stream(plan.seed, 13), estate, wanted);
    drawing::draw_more_disks(&mut stream(plan.seed, 412), estate, &mut actions);
    actions
}

fn draw_formation(seed: u64, ground: Ground) -> Vec<TimedFault> {
    let mut drawn = nemesis::draw_formation(&mut stream(seed, 7), ground.nodes);
    drawn.extend(phases::draw_formation(&mut stream(seed, 18), ground));
    drawn
}

fn draw_policy(disk: &mut Random) -> Policy {
    let factors: [u8; 10] = [3, 3, 3, 3, 3, 5, 2, 1, 4, 6];
    let rules = [
        PlacementRule::Agnostic,
        PlacementRule::RackAware,
        PlacementRule::DataCentreAware,
    ];
    Policy {
        replication_factor: factors[disk.index(factors.len())],
        placement: rules[disk.index(rules.len())],
        block_size: BLOCK_SIZES[disk.index(BLOCK_SIZES.len())],
        compression: disk.chance(1, 3),
        ..Policy::default()
    }
}

/// The shape of most clusters. One member a node: six copies need six nodes, and one to spare.
fn draw_shape(shape: &mut Random, replication_factor: u8) -> Shape {
    let least = match replication_factor {
        6 => 7,
        _ => 5,
    };
    Shape {
        nodes: [5, 5, 5, 5, 5, 5, 6, 7][shape.index(8)].max(least),
        racks: 3,
        data_centres: 1 + u16::try_from(shape.below(3)).expect("small"),
    }
}

fn draw_moves(random: &mut Random, nodes: u16, safety: Duration) -> Vec<Move> {
    let end = u64::try_from(safety.as_nanos()).expect("a run is short");
    let every = 1_000_000 * (2_000 + random.below(12_000));
    let mut at_ns = every;
    let mut moves = Vec::new();
    while at_ns < end {
        let to = NodeIndex(u16::try_from(random.below(u64::from(nodes))).expect("few nodes"));
        let goes_on = random.chance(1, 2);
        let former_goes_on_ns = u64::from(goes_on) * 1_000_000_000 * (1 + random.below(10));
        moves.push(Move {
            former_goes_on_ns,
            ..Move::of_released(at_ns, to)
        });
        at_ns += every / 2 + random.below(every);
    }
    moves
}

/// In one seed of three.
fn draw_abandonment(random: &mut Random, nodes: u16) -> Option<Abandonment> {
    random.chance(1, 3).then(|| Abandonment {
        node: NodeIndex(u16::try_from(random.below(u64::from(nodes))).expect("few nodes")),
        writes: 2 + u32::try_from(random.below(15)).expect("small"),
        after_ns: 1_000_000 * (20 + random.below(400)),
    })
}

/// In one seed of four, where the disk can do without a node.
fn draw_restoration(
    random: &mut Random,
    ground: Ground,
    replication_factor: u8,
) -> Option<Restoration> {
    let end = u64::try_from(ground.safety.as_nanos()).expect("a run is short");
    let node = random.below(u64::from(ground.nodes));
    let drawn = Restoration {
        node: NodeIndex(u16::try_from(node).expect("few nodes")),
        image_at_ns: random.below(end),
    };
    (random.chance(1, 4) && replication_factor > 1).then_some(drawn)
}
