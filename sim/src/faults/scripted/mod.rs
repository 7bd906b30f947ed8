//! Scenarios: seeds that tell one thing over and over, with nothing else to disturb it.
//!
//! A mix of faults seldom leaves a schedule of several steps the time that it takes: some other
//! fault heals what was cut, or stops whom it is about. Each scenario is such a schedule, known to break
//! a promise of its own if the code that keeps it were wrong; its times, places and repetitions are
//! drawn.
//!
//! Invariants: a scenario is within the fault model, as any other plan; a seed that tells none has the
//! plan that it would have without scenarios.

pub(crate) mod ballots;
pub(crate) mod catch_up;
pub(crate) mod damage;
pub(crate) mod groups;
pub(crate) mod late_answers;
pub(crate) mod leases;
pub(crate) mod power;

use std::num::NonZeroU64;
use std::time::Duration;

use hedgerow_env::{Phase, Random};

use super::nemesis::{CUT, Draw, Kind};
use crate::plan::ground::Ground;
use crate::plan::{Move, OperatorAction, Plan, Split, Tunables};
use crate::world::{Crash, DiskFaults, FaultAction, LinkRules, NodeIndex, Survival, TimedFault};

/// The shortest safety phase of a scenario: two ambushes and the moves before them.
const SHORTEST_MS: u64 = 24_000;
/// ... and of one in which clients wait until somebody asks why.
const UNREACHED_MS: u64 = 40_000;
/// By how much it may be longer.
const LONGER_MS: u64 = 10_000;
/// The disk comes to its first holder within this time after its move.
const SETTLED_NS: u64 = 2_000_000_000;
/// Between blackouts: a proxy that starts anew waits for the end of its own former lease before
/// anybody can write.
const BLACKOUT_GAP_NS: u64 = 7_500_000_000;
/// Machines come back so long after a blackout, at most.
const BLACKOUT_MS_MAX: u64 = 2_000;
/// The longest pause of clients in a hurry.
const HURRY: Duration = Duration::from_millis(2);
/// Clients that pause so long are in no hurry.
const UNHURRIED: Duration = Duration::from_millis(10);
const SMALL_BLOCK: u32 = 4096;
/// Clients in a hurry fill a small journal within this time.
const JOURNAL_ROUND_NS: u64 = 8_000_000_000;
/// Copies where nearly every node is to have its own.
const COPIES_MAX: u16 = 5;
/// What a relocation reads is asked for within this time.
const FETCH_IS_ASKED_NS: u64 = 1_000_000;
/// Links that say things twice are drawn anew after this time.
const SAID_TWICE_NS: u64 = 6_000_000_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Theme {
    /// A holder that lost the root goes on writing while the next one reads.
    HandOver,
    /// A holder whose renewals were answered late goes on answering from what it believes.
    LateRenewal,
    /// The power fails everywhere, or almost.
    Blackout,
    /// The holder is cut off for moments that are too short to lose the disk and long enough for
    /// others to be named in the place of members that it does not reach.
    ShutIn,
    /// The holder and one other node do not reach each other, for longer than clients may have to wait. Both reach all
    /// others, and the other one leads, as a rule.
    Unreached,
    /// What the holder says arrives once more, long after it was answered.
    SaidTwice,
    /// What is left of mostly dead blobs is moved so slowly that clients write it meanwhile.
    MovedSlowly,
}

const ALL: [Theme; 7] = [
    Theme::HandOver,
    Theme::LateRenewal,
    Theme::Blackout,
    Theme::ShutIn,
    Theme::Unreached,
    Theme::SaidTwice,
    Theme::MovedSlowly,
];

/// What a scenario makes of a plan.
#[derive(Debug)]
pub(crate) struct Scenario {
    pub(crate) moves: Vec<Move>,
    pub(crate) faults: Vec<TimedFault>,
    /// How the clients' work differs from what the plan had.
    pub(crate) work: Work,
    /// Where it takes place.
    pub(crate) setting: Setting,
}

/// How the cluster, its disk and its operators differ from what the plan had.
#[derive(Debug, Default)]
pub(crate) struct Setting {
    pub(crate) shards: Option<u32>,
    pub(crate) replication_factor: Option<u8>,
    pub(crate) containers: Option<u32>,
    pub(crate) tunables: Option<Tunables>,
    pub(crate) operators: Vec<OperatorAction>,
    pub(crate) splits: Option<Vec<Split>>,
}

impl Setting {
    fn tell(self, plan: &mut Plan) {
        plan.shards = self.shards.unwrap_or(plan.shards);
        plan.containers = self.containers.unwrap_or(plan.containers);
        plan.tunables = self.tunables.or(plan.tunables);
        plan.operators = self.operators;
        if let Some(splits) = self.splits {
            plan.splits = splits;
        }
        if let Some(factor) = self.replication_factor {
            plan.policy.replication_factor = factor;
            // A node that does not come back takes the only copy with it.
            plan.restoration = plan.restoration.filter(|_| factor > 1);
        }
    }
}

/// What clients do in a scenario; the plan says what is not said here.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Work {
    pub(crate) clients: Option<u32>,
    pub(crate) initiators: Option<u32>,
    pub(crate) pause: Option<Duration>,
    pub(crate) hot_blocks: Option<u64>,
    pub(crate) one_cancels_of: Option<NonZeroU64>,
    pub(crate) patience: Option<Duration>,
    pub(crate) block_size: Option<u32>,
    pub(crate) compression: Option<bool>,
    pub(crate) journal_segments: Option<u64>,
    /// Stores are compared with their shards as they open.
    pub(crate) watches_openings: bool,
}

impl Scenario {
    /// The scenario of what was drawn, in the order of time.
    pub(crate) fn of(draw: Draw<'_>, work: Work, setting: Setting) -> Self {
        let mut faults = draw.faults;
        let mut moves = std::mem::take(draw.moves);
        faults.sort_by_key(|fault| fault.at_ns);
        moves.sort_by_key(|one| one.at_ns);
        Self {
            moves,
            faults,
            work,
            setting,
        }
    }

    /// Puts the scenario in the place of the plan's own faults and moves. The cluster has formed and the
    /// disk is where it should be before it begins.
    pub(crate) fn tell(self, plan: &mut Plan) {
        plan.formation = Vec::new();
        plan.moves = self.moves;
        plan.faults = self.faults;
        self.setting.tell(plan);
        let work = self.work;
        plan.clients = work.clients.unwrap_or(plan.clients);
        plan.initiators = work.initiators.unwrap_or(plan.initiators);
        plan.pause = work.pause.unwrap_or(plan.pause);
        plan.hot_blocks = work.hot_blocks.unwrap_or(plan.hot_blocks);
        // Clients in a hurry would do little else than copy large blocks.
        let block_size = match plan.pause < UNHURRIED {
            true => plan.policy.block_size.min(SMALL_BLOCK),
            false => plan.policy.block_size,
        };
        plan.policy.block_size = work.block_size.unwrap_or(block_size);
        plan.policy.compression = work.compression.unwrap_or(plan.policy.compression);
        if let Some(segments) = work.journal_segments {
            let tunables = plan.tunables.get_or_insert(Tunables::USUAL);
            tunables.journal_segments = segments;
        }
        plan.watches_openings = work.watches_openings;
        if work.watches_openings {
            // While a shard is split two of them have the same rows.
            plan.splits = Vec::new();
        }
        plan.one_cancels_of = work.one_cancels_of.or(plan.one_cancels_of);
        plan.patience = work.patience;
    }
}

/// Draws a scenario for three seeds of ten, and gives it the time that it takes.
pub(crate) fn draw(random: &mut Random, ground: &mut Ground) -> Option<Scenario> {
    if !random.chance(3, 10) {
        return None;
    }
    let scenario = ALL[random.index(ALL.len())];
    Some(tell(random, ground, scenario))
}

/// Draws the scenario of slow moves once more, from a stream of its own, for one seed of fifteen that tells no other: few blobs
/// are moved in a run, and fewer while a client writes what they hold.
pub(super) fn draw_moved(random: &mut Random, ground: &mut Ground) -> Option<Scenario> {
    let is_told = random.chance(1, 15);
    is_told.then(|| tell(random, ground, Theme::MovedSlowly))
}

fn tell(random: &mut Random, ground: &mut Ground, scenario: Theme) -> Scenario {
    let shortest_ms = match scenario {
        Theme::Unreached => UNREACHED_MS,
        _ => SHORTEST_MS,
    };
    ground.safety = Duration::from_millis(shortest_ms + random.below(LONGER_MS));
    let mut moves = Vec::new();
    let mut draw = Draw::new(random, *ground, &mut moves);
    let (mut work, mut setting) = (Work::default(), Setting::default());
    match scenario {
        Theme::HandOver => {
            draw.ambushes(Kind::AmbushHolder);
            // A portal whose last session was cut releases the disk, and nobody goes on.
            work.initiators = Some(0);
        }
        Theme::LateRenewal => {
            draw.ambushes(Kind::LateRenewal);
            // Two believe for less than a second that they hold the disk: the next one writes at once, and the former
            // has read the same few blocks, of which it has copies itself, and writes few of them as it is cut off.
            work.clients = Some(3);
            work.initiators = Some(0);
            work.pause = Some(HURRY * 3);
            work.hot_blocks = Some(5 + draw.random.below(6));
            setting.replication_factor =
                Some(u8::try_from(draw.nodes.min(COPIES_MAX)).expect("few"));
        }
        Theme::Blackout => {
            draw.blackouts();
            work.clients = Some(4);
            work.pause = Some(HURRY);
        }
        Theme::ShutIn => {
            draw.shut_in();
            work.clients = Some(4);
            work.pause = Some(HURRY);
        }
        Theme::Unreached => {
            draw.part();
            work.clients = Some(3);
        }
        Theme::SaidTwice => {
            draw.say_twice();
            // Many blocks and few operations: what comes again finds its block still zeroed.
            work.pause = Some(HURRY * 25);
            work.hot_blocks = Some(48 + draw.random.below(40));
        }
        Theme::MovedSlowly => {
            draw.slow_relocation();
            // A relocation begins while no client's operation is under way; soon after that many are to be.
            work.clients = Some(12);
            work.initiators = Some(0);
            work.pause = Some(HURRY * 150);
            work.hot_blocks = Some(14 + draw.random.below(40));
            // A blob of one block is never mostly dead, and a small one seldom.
            work.block_size = Some([512, 4096][draw.random.index(2)]);
            work.compression = Some(false);
            setting.containers = Some(1);
            // With few copies the holder has none itself in most seeds: it fetches first, and clients overtake it.
            setting.replication_factor = Some(2);
        }
    }
    Scenario::of(draw, work, setting)
}

impl Draw<'_> {
    pub(crate) fn milliseconds(&mut self, least: u64, more: u64) -> u64 {
        1_000_000 * (least + self.random.below(more))
    }

    /// One ambush after the other.
    fn ambushes(&mut self, kind: Kind) {
        let mut at = self.milliseconds(300, 1_000);
        while at < self.end {
            self.ambush(kind, at);
            at = at.max(self.ambushed_until) + self.milliseconds(1_500, 1_000);
        }
    }

    /// The disk goes to some other node than the one that leads the root at first.
    pub(crate) fn settle(&mut self) -> NodeIndex {
        let holder = self.beside(NodeIndex(0));
        let at = self.milliseconds(100, 500);
        self.moves.push(Move::of_released(at, holder));
        holder
    }

    /// In some seeds disks sync as slowly as hard disks do, and keep nothing else: what is answered
    /// before its sync is answered long before. In others they are quick, and their journals have
    /// gone round before the first blackout.
    fn blackouts(&mut self) {
        let mut at = SETTLED_NS + self.milliseconds(0, 2_000);
        if self.random.chance(1, 2) {
            for node in self.all() {
                let slow = DiskFaults {
                    slow_factor: [10, 20, 40][self.random.index(3)],
                    survival: Some(Survival::Nothing),
                    ..DiskFaults::default()
                };
                self.push(SETTLED_NS / 2, FaultAction::Disk(node, slow));
            }
        } else {
            at += JOURNAL_ROUND_NS;
        }
        while at + BLACKOUT_GAP_NS / 2 < self.end {
            let spared = self.random.chance(1, 3).then(|| self.beside(NodeIndex(0)));
            for node in self.all() {
                if Some(node) != spared {
                    let until = at + self.milliseconds(100, BLACKOUT_MS_MAX);
                    self.down(at, until, node, Crash::POWER);
                }
            }
            at += BLACKOUT_GAP_NS + self.milliseconds(0, 3_000);
        }
    }

    fn shut_in(&mut self) {
        let holder = self.settle();
        let mut at = SETTLED_NS + self.milliseconds(0, 2_000);
        while at + SETTLED_NS < self.end {
            let until = at + self.milliseconds(1_000, 3_300);
            let spared = self.random.chance(1, 3).then(|| self.beside(holder));
            for other in self.all() {
                if other != holder && Some(other) != spared {
                    self.cut(at, until, holder, other);
                }
            }
            at = until + self.milliseconds(1_000, 3_000);
        }
    }

    fn part(&mut self) {
        let holder = self.settle();
        // The first node founded the root, and leads it and the shards as a rule.
        let other = match self.random.chance(3, 4) {
            true => NodeIndex(0),
            false => self.beside(holder),
        };
        let ways = [
            vec![(holder, other), (other, holder)],
            vec![(holder, other)],
            vec![(other, holder)],
        ];
        let at = SETTLED_NS + self.milliseconds(0, 3_000);
        for (from, to) in &ways[self.random.index(ways.len())] {
            self.link(at, self.end, *from, *to, CUT);
        }
    }

    /// The holder begins to move something. What it asks for then comes late, and what clients write in the meantime is held
    /// back on its way for longer than the move takes.
    fn slow_relocation(&mut self) {
        let holder = self.settle();
        // Of several that wait for the same moment all come then: they are alike.
        let fetch_ns = self.milliseconds(60, 200);
        let answered_late = LinkRules {
            delay_ns: fetch_ns,
            ..LinkRules::default()
        };
        let held_back = LinkRules {
            reorder_ppm: 900_000,
            reorder_ns: self.milliseconds(200, 400),
            ..LinkRules::default()
        };
        let mut at = SETTLED_NS;
        while at + SETTLED_NS < self.end {
            let mut then = Vec::new();
            for other in self.all().into_iter().filter(|other| *other != holder) {
                let late = FaultAction::Link(other, holder, answered_late);
                then.extend(self.numbers.standing(1, fetch_ns, late));
                // What the move asks for is on its way by then.
                let late = FaultAction::Link(holder, other, held_back);
                then.extend(self.numbers.standing(FETCH_IS_ASKED_NS, fetch_ns, late));
            }
            let moves = Phase::Relocation.name().to_owned();
            self.push(at, FaultAction::AtPhase(holder, moves, then));
            at += SETTLED_NS;
        }
    }

    fn say_twice(&mut self) {
        let holder = self.settle();
        let mut at = SETTLED_NS;
        while at + SETTLED_NS < self.end {
            let until = at + SAID_TWICE_NS;
            for other in self.all().into_iter().filter(|other| *other != holder) {
                let often = self.random.below(400_000);
                let rules = LinkRules {
                    duplicate_ppm: 100_000 + u32::try_from(often).expect("small"),
                    duplicate_ns: self.milliseconds(2_000, 4_000),
                    ..LinkRules::default()
                };
                self.link(at, until, holder, other, rules);
            }
            at = until;
        }
    }
}

/// The scenarios that these seeds tell on five nodes.
#[cfg(test)]
pub(crate) fn told(
    seeds: std::ops::Range<u64>,
    draw: fn(&mut Random, &mut Ground) -> Option<Scenario>,
) -> Vec<(Scenario, Ground)> {
    let one = |seed| {
        let mut ground = Ground {
            nodes: 5,
            racks: 3,
            data_centres: 1,
            safety: std::time::Duration::from_secs(15),
        };
        let scenario = draw(&mut Random::from_seed(seed), &mut ground)?;
        Some((scenario, ground))
    };
    seeds.filter_map(one).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scenarios_end_in_time_and_move_the_disk_in_order() {
        let all = told(0..200, draw);
        assert!((40..80).contains(&all.len()), "{} of 200", all.len());
        for (scenario, ground) in all {
            let end = u64::try_from(ground.safety.as_nanos()).expect("short");
            assert!(!scenario.faults.is_empty());
            // What lasts beyond the phase is ended with it.
            let latest = end + SAID_TWICE_NS;
            assert!(scenario.faults.iter().all(|fault| fault.at_ns <= latest));
            assert!(scenario.moves.is_sorted_by_key(|one| one.at_ns));
        }
    }

    #[test]
    fn whoever_loses_power_in_a_blackout_comes_back() {
        for (scenario, _) in told(0..200, draw) {
            let count = |wanted: fn(&FaultAction) -> bool| {
                let faults = scenario.faults.iter();
                faults.filter(|fault| wanted(&fault.action)).count()
            };
            let crashes = count(|action| matches!(action, FaultAction::Crash(..)));
            let restarts = count(|action| matches!(action, FaultAction::Restart(_)));
            assert_eq!(crashes, restarts);
        }
    }
}
