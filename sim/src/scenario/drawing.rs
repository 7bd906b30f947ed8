//! Draws the plan of a seed.
//!
//! Each part is drawn from its own stream, so that a change of one part does not shift another.

use std::time::Duration;

use hedgerow_env::Random;
use hedgerow_protocol::{PlacementRule, Policy};

use crate::disaster::Disaster;
use crate::full_rebuild::FullRebuild;
use crate::mirror::Mirroring;
use crate::rot::Rotting;
use crate::world::{NodeIndex, TimedFault};

use super::classes::Class;
use super::operators::{self, OperatorAction};
use super::plan::{Abandonment, Move, Plan, Restoration, stream};
use super::shape::{self, Shape};
use super::splits::{self, Split};
use super::struck::Struck;
use super::{
    additions, aged, changes, incidents, large_io, last_disk, losses, lulls, management,
    nbd_clients, nemesis, objects, outage, phase_nemesis, place_nemesis, residences, scattered_rot,
    scenarios, several_disks, small_limits, snapshots, specialists, tiers, tuning, upgrades,
};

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

impl Plan {
    /// The plan of `seed`.
    #[must_use]
    pub fn draw(seed: u64) -> Self {
        Self::draw_with(seed, &[])
    }

    /// The plan of `seed`, with the `wanted` classes of faults for certain.
    #[must_use]
    pub fn draw_with(seed: u64, wanted: &[Class]) -> Self {
        // These exclude other classes, so they yield to whatever is wanted.
        let wanted = match (wanted, seed % EXCLUSIVE_ONE_IN, seed % LATE_CLASS_PERIOD) {
            ([], 1, _) => &[Class::Incidents],
            ([], 13, _) => &[Class::Recover],
            ([], _, 21) => &[Class::Rot],
            ([], _, 25) => &[Class::FullRebuild],
            ([], _, 23 | 31) => &[Class::Mirror],
            _ => wanted,
        };
        let mut plan = Self::draw_usual(seed, wanted);
        // Incidents need a cluster that survives them, and some other draw has one.
        for attempt in 1..=INCIDENT_DRAWS_MAX {
            if wanted.contains(&Class::Incidents) && plan.incidents.is_none() {
                plan = Self::draw_usual(seed ^ (attempt << 48), wanted);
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
    pub(super) fn ordinary() -> impl Iterator<Item = Self> {
        (0..).map(Self::draw).filter(Self::has_usual_workloads)
    }

    fn draw_usual(seed: u64, wanted: &[Class]) -> Self {
        let mut shape = stream(seed, 1);
        let mut disk = stream(seed, 2);
        let mut policy = draw_policy(&mut disk);
        incidents::fit_policy(&mut policy, wanted);
        super::erasure::fit_policy(&mut policy, wanted);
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
        let mut ground = nemesis::Ground {
            nodes,
            racks,
            data_centres,
            safety,
        };
        let struck = Struck::draw(seed, &mut ground, replication_factor, &mut moves, wanted);
        // Many blocks and few operations leave each alone for long: what comes late is not soon
        // overwritten.
        let (few_blocks, pauses) = [(4, PAUSES_MS), (64, [50; 6])][usize::from(work.chance(1, 4))];
        let hot_blocks = few_blocks + work.below(28);
        let mut plan = Self {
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
            faults: struck.faults,
            abandonment: draw_abandonment(&mut stream(seed, 11), nodes),
            // An image is of one node's store: it must not be running elsewhere. And no second node may
            // be lost for good, since nothing may have replaced the first one by then.
            restoration: draw_restoration(&mut stream(seed, 10), ground, replication_factor)
                .filter(|_| !struck.moves_or_loses_disks),
            splits: splits::draw(&mut stream(seed, 20), ground.safety),
            wide_draws: true,
            ..Self::plain()
        };
        match aged {
            Some(_) => plan.complete_aged(wanted),
            None => plan.complete(struck.scenario, (struck.operators, struck.splits), wanted),
        }
        plan
    }

    /// Of the other classes it has those that store no more data.
    fn complete_aged(&mut self, wanted: &[Class]) {
        let seed = self.seed;
        scattered_rot::draw(&mut stream(seed, 123), self, wanted);
        aged::draw(&mut stream(seed, 281), self);
        upgrades::draw(&mut stream(seed, 67), self, wanted);
        // Level 24 does not promise what its oracle asks.
        upgrades::complete_roll(self);
        super::services::draw(&mut stream(seed, 211), self, wanted);
        self.tuning = Some(tuning::draw(&mut stream(seed, 201), self, wanted));
        small_limits::draw(&mut stream(seed, 271), self, wanted);
        super::trash::draw(&mut stream(seed, 421), self, wanted);
    }

    /// Draws what depends on the cluster and its faults.
    fn complete(
        &mut self,
        scenario: Option<scenarios::Scenario>,
        (operators, splits): (Vec<OperatorAction>, Vec<Split>),
        wanted: &[Class],
    ) {
        let seed = self.seed;
        let is_mixed = scenario.map(|scenario| scenario.tell(self)).is_none();
        self.hot_blocks = self.hot_blocks.min(self.room());
        scattered_rot::draw(&mut stream(seed, 123), self, wanted);
        if is_mixed {
            self.change_too(operators, splits, wanted);
        }
        several_disks::draw(&mut stream(seed, 83), self, wanted);
        residences::draw(&mut stream(seed, 131), self);
        self.last_disk = Some(last_disk::draw(&mut stream(seed, 132), self));
        if is_mixed {
            losses::draw(&mut stream(seed, 161), self, wanted);
            changes::draw_settings(&mut stream(seed, 162), self, wanted);
            changes::draw_policies(&mut stream(seed, 163), self, wanted);
            changes::draw_maintenance(&mut stream(seed, 164), self, wanted);
            management::draw(&mut stream(seed, 171), self, wanted);
            snapshots::draw(&mut stream(seed, 181), self, wanted);
            objects::draw(&mut stream(seed, 191), self, wanted);
            super::files::draw(&mut stream(seed, 241), self, wanted);
            super::services::draw(&mut stream(seed, 211), self, wanted);
            tiers::draw(&mut stream(seed, 231), self, wanted);
            super::hosts::draw(&mut stream(seed, 251), self, wanted);
            super::hosts::nvme::draw(&mut stream(seed, 341), self, wanted);
            objects::draw_events(&mut stream(seed, 359), self, wanted);
            super::hosts::imports::draw(&mut stream(seed, 371), self, wanted);
            super::bursts::draw(&mut stream(seed, 261), self, wanted);
            incidents::draw(&mut stream(seed, 301), self, wanted);
            super::pool_changes::draw(&mut stream(seed, 291), self);
            operators::draw_second_drain(&mut stream(seed, 416), self);
        }
        self.tuning = Some(tuning::draw(&mut stream(seed, 201), self, wanted));
        if is_mixed {
            small_limits::draw(&mut stream(seed, 271), self, wanted);
            super::erasure::draw(&mut stream(seed, 321), self, wanted);
            super::erasure::draw_compression(&mut stream(seed, 417), self);
            super::trash::draw(&mut stream(seed, 421), self, wanted);
        }
        super::late_writes::draw(&mut stream(seed, 381), self, wanted);
    }

    /// In a seed that tells no scenario operators, splits and additions change the cluster, too.
    fn change_too(&mut self, operators: Vec<OperatorAction>, splits: Vec<Split>, wanted: &[Class]) {
        large_io::draw(&mut stream(self.seed, 141), self, wanted);
        self.draw_many_containers(&mut stream(self.seed, 411));
        nbd_clients::draw(&mut stream(self.seed, 151), self, wanted);
        self.latency = place_nemesis::draw_latency(&mut stream(self.seed, 102));
        self.outage = outage::draw(&mut stream(self.seed, 103), self.ground(), wanted);
        self.operators = draw_operators(self, wanted);
        self.operators.extend(operators);
        self.operators.sort_by_key(|action| action.at_ns);
        self.splits.extend(splits);
        self.splits.sort_by_key(|split| split.at_ns);
        additions::draw(&mut stream(self.seed, 27), self, wanted);
        upgrades::draw(&mut stream(self.seed, 67), self, wanted);
        lulls::draw(&mut stream(self.seed, 105), self, wanted);
        specialists::draw(&mut stream(self.seed, 125), self, wanted);
    }

    /// Gives some first disks 5 to 12 containers, so that every shard has several. Each is in use.
    fn draw_many_containers(&mut self, random: &mut Random) {
        if !self.large_io && random.chance(1, ONE_HAS_MANY_CONTAINERS_OF) {
            self.containers = 5 + u32::try_from(random.below(8)).expect("small");
            let borders = u64::from(self.containers - 1);
            self.hot_blocks = self.hot_blocks.div_ceil(borders).max(2) * borders;
        }
    }
}

fn draw_operators(plan: &Plan, wanted: &[Class]) -> Vec<OperatorAction> {
    let estate = operators::Estate {
        nodes: plan.nodes,
        safety: plan.safety,
        containers: plan.containers,
        replication_factor: plan.policy.replication_factor,
    };
    let mut actions = operators::draw(&mut stream(plan.seed, 13), estate, wanted);
    operators::draw_more_disks(&mut stream(plan.seed, 412), estate, &mut actions);
    actions
}

fn draw_formation(seed: u64, ground: nemesis::Ground) -> Vec<TimedFault> {
    let mut drawn = nemesis::draw_formation(&mut stream(seed, 7), ground.nodes);
    drawn.extend(phase_nemesis::draw_formation(&mut stream(seed, 18), ground));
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
    ground: nemesis::Ground,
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
