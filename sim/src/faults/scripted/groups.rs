//! Scenarios of groups: of what replicas and stores may not forget, of leaders that are deposed without knowing
//! it, of members that come and go, and of answers that operators do not hear.
//!
//! Drawn from a stream of their own for seeds that tell no other scenario.
//!
//! Invariant: no more than one disk is damaged, of three copies; a seed that tells none of these has the plan that it would
//! have without them.

use std::time::Duration;

use hedgerow_env::{Phase, Random};
use hedgerow_protocol::Policy;

use super::{SETTLED_NS, Scenario, Setting, Work};
use crate::faults::nemesis::{CUT, Draw};
use crate::plan::ground::Ground;
use crate::plan::{Move, OTHER_DISKS_MAX, OperatorAction, OperatorOp, Split, Tunables};
use crate::world::{
    Crash, DiskArea, DiskFaults, FaultAction, LinkRules, NodeIndex, Survival, TimedFault,
};

/// Of so many seeds that tell no other scenario one tells such a one.
const ONE_TELLS_OF: u64 = 4;
/// The shortest safety phase.
const SHORTEST_MS: u64 = 28_000;
/// By how much it may be longer.
const LONGER_MS: u64 = 8_000;
/// Two nodes are left out of what the others agree on.
const FEWEST_NODES: u16 = 5;
/// A scenario's last round begins this long before the phase ends, at least.
const LAST_ROUND_NS: u64 = 4_000_000_000;
/// The longest pause of clients in a hurry.
const HURRY: Duration = Duration::from_millis(2);
/// A replica that was deposed hears of it within this time, about a heartbeat, once it is heard again.
const LEARNS_MS: u64 = 400;
/// A sync of the disks that are drawn, in nanoseconds.
const SYNC_NS: u64 = 400_000;
/// Bits that rot at once.
const ROTTEN_BITS: usize = 160;
/// A replica starts within this time.
const STARTS_NS: u64 = 100_000_000;
/// One that was started unheard joins within this time.
const UNHEARD_ROUND_NS: u64 = 8_000_000_000;
/// A disk becomes slow so long before its node hears of what it missed.
const SLOW_BEFORE_NS: u64 = 50_000_000;
/// A change of voters takes about so long where messages are late.
const CHANGE_NS: u64 = 150_000_000;
/// Disks that operators make.
const DISKS: u32 = 6;
/// Disks that are deleted during one split.
const DELETED_AT_ONCE: u32 = 4;
/// Disks are used for so long before the first split, and there is this much between two.
const USED_NS: u64 = 1_000_000_000;
const SPLIT_ROUND_NS: u64 = 9_000_000_000;
/// A new shard has members after this time, at the earliest; only then rows begin to move, for a moment.
const NEW_SHARD_NS: u64 = 1_800_000_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Theme {
    /// Two nodes whose disks are slow, and to which all is said twice, lose power in the midst of syncs:
    /// one while the other is asked for its vote.
    Forgetful,
    /// The holder and another node are cut off from the majority; another proxy takes the disk, or the
    /// two come back and die while they learn what they missed.
    Deposed,
    /// Operators drain two nodes after the other two, and so on, while what nodes say arrives once more
    /// seconds later: stores leave containers and come back.
    Churn,
    /// Operators take back soon what they have asked for, and some of it arrives seconds later.
    Revoked,
    /// Operators ask nodes that are heard and hear nobody.
    DeafDesk,
    /// One node's journal or state rots again and again, and what it is told arrives once more seconds
    /// later, when another replica of the group may run there.
    Rotten,
    /// One node's state rots, so that another replica is to run there. It dies before it can tell that it does.
    Unheard,
    /// Operators delete disks that are in use, and what their clients asked for arrives once more seconds later.
    Demolished,
    /// Operators delete disks while their shards are split.
    Divided,
    /// Shards are split, and who leads a new group dies while it changes the voters.
    Interrupted,
}

/// Who is deposed is told of twice as often as the others: most who are have nothing to cut off their logs.
const ALL: [Theme; 10] = [
    Theme::Forgetful,
    Theme::Deposed,
    Theme::Deposed,
    Theme::Churn,
    Theme::Revoked,
    Theme::DeafDesk,
    Theme::Rotten,
    Theme::Unheard,
    Theme::Demolished,
    Theme::Divided,
];

/// Draws such a scenario for one seed of four, and gives it the time that it takes.
pub(crate) fn draw(random: &mut Random, ground: &mut Ground) -> Option<Scenario> {
    if !random.chance(1, ONE_TELLS_OF) || ground.nodes < FEWEST_NODES {
        return None;
    }
    let theme = ALL[random.index(ALL.len())];
    Some(tell(random, ground, theme))
}

/// Draws the scenario of interrupted changes, which comes last, from a stream of its own, for one seed of fifteen.
pub(crate) fn draw_interrupted(random: &mut Random, ground: &mut Ground) -> Option<Scenario> {
    let is_told = random.chance(1, 15) && ground.nodes >= FEWEST_NODES;
    is_told.then(|| tell(random, ground, Theme::Interrupted))
}

fn tell(random: &mut Random, ground: &mut Ground, theme: Theme) -> Scenario {
    ground.safety = Duration::from_millis(SHORTEST_MS + random.below(LONGER_MS));
    let mut moves = Vec::new();
    let mut draw = Draw::new(random, *ground, &mut moves);
    let (work, setting) = match theme {
        Theme::Forgetful => draw.forget(),
        Theme::Deposed => draw.depose(),
        Theme::Churn => draw.churn(),
        Theme::Revoked => draw.revoke(),
        Theme::DeafDesk => draw.ask_the_deaf(),
        Theme::Rotten => draw.rot(),
        Theme::Unheard => draw.start_unheard(),
        Theme::Demolished => draw.demolish(),
        Theme::Divided => draw.divide(),
        Theme::Interrupted => draw.interrupt(),
    };
    Scenario::of(draw, work, setting)
}

fn small(value: u64) -> u32 {
    u32::try_from(value).expect("small")
}

/// Clients that pause so long, three copies, and replicas that hurry to lead.
fn led_in_haste(pause: Duration) -> (Work, Setting) {
    let work = Work {
        pause: Some(pause),
        ..Work::default()
    };
    let setting = Setting {
        replication_factor: Some(3),
        tunables: Some(Tunables::of_hasty_leaders()),
        ..Setting::default()
    };
    (work, setting)
}

impl Draw<'_> {
    pub(crate) fn others(&self, nodes: &[NodeIndex]) -> Vec<NodeIndex> {
        let all = self.all().into_iter();
        all.filter(|node| !nodes.contains(node)).collect()
    }

    /// Two nodes.
    fn pair(&mut self) -> [NodeIndex; 2] {
        let one = NodeIndex(u16::try_from(self.random.below(u64::from(self.nodes))).expect("few"));
        [one, self.beside(one)]
    }

    fn forget(&mut self) -> (Work, Setting) {
        let pair = self.pair();
        let slow_factor = [40, 100, 200][self.random.index(3)];
        let twice = LinkRules {
            duplicate_ppm: 300_000 + small(self.random.below(400_000)),
            ..LinkRules::default()
        };
        for node in pair {
            let slow = DiskFaults {
                slow_factor,
                survival: Some(Survival::Nothing),
                ..DiskFaults::default()
            };
            self.push(SETTLED_NS / 2, FaultAction::Disk(node, slow));
            for other in self.others(&[node]) {
                self.link(SETTLED_NS / 2, self.end, other, node, twice);
            }
        }
        let mut at = SETTLED_NS + self.milliseconds(0, 2_000);
        while at + LAST_ROUND_NS < self.end {
            let first = self.random.index(2);
            let between_ns = match self.random.chance(1, 3) {
                true => 0,
                // An election: so long after the leader was heard last somebody asks for votes.
                false => self.milliseconds(900, 1_500),
            };
            for (node, at) in [(pair[first], at), (pair[1 - first], at + between_ns)] {
                let during = self.random.below(SYNC_NS * u64::from(slow_factor));
                let crash = TimedFault {
                    at_ns: during,
                    action: FaultAction::Crash(node, Crash::POWER),
                };
                let sync = Phase::JournalSync.name().to_owned();
                self.push(at, FaultAction::AtPhase(node, sync, vec![crash]));
                let up = at + 1_000_000_000 + self.milliseconds(0, 1_500);
                self.push(up, FaultAction::Restart(node));
            }
            at += 3_500_000_000 + self.milliseconds(0, 2_000);
        }
        let work = Work {
            clients: Some(4),
            pause: Some(HURRY),
            watches_openings: true,
            ..Work::default()
        };
        let setting = Setting {
            replication_factor: Some([1, 3][self.random.index(2)]),
            containers: Some(4),
            tunables: Some(Tunables::of_small_journals()),
            ..Setting::default()
        };
        (work, setting)
    }

    fn rot(&mut self) -> (Work, Setting) {
        let [victim, _] = self.pair();
        let twice = LinkRules {
            duplicate_ppm: 500_000,
            duplicate_ns: self.milliseconds(5_000, 5_000),
            ..LinkRules::default()
        };
        for other in self.others(&[victim]) {
            self.link(SETTLED_NS / 2, self.end, other, victim, twice);
        }
        let mut at = SETTLED_NS + self.milliseconds(0, 2_000);
        while at + LAST_ROUND_NS < self.end {
            // A state that cannot be read is given up for another replica; a log is filled again, if it can.
            let area = [DiskArea::Pages, DiskArea::Pages, DiskArea::Journal][self.random.index(3)];
            self.rot_and_die(at, victim, area);
            at += self.milliseconds(3_000, 3_000);
        }
        led_in_haste(HURRY * 5)
    }

    /// Many bits rot, and the node starts anew; answers when.
    fn rot_and_die(&mut self, at: u64, victim: NodeIndex, area: DiskArea) -> u64 {
        for _ in 0..ROTTEN_BITS {
            let choice = self.random.bits();
            self.push(at, FaultAction::RotIn(victim, area, choice));
        }
        // What was written last is followed by something else before the next start reads it.
        let dies = at + self.milliseconds(100, 200);
        let back = dies + self.milliseconds(50, 400);
        self.down(dies, back, victim, Crash::KILL);
        back
    }

    fn start_unheard(&mut self) -> (Work, Setting) {
        let [victim, _] = self.pair();
        let mut at = SETTLED_NS + self.milliseconds(0, 1_000);
        while at + UNHEARD_ROUND_NS < self.end {
            let back = self.rot_and_die(at, victim, DiskArea::Pages);
            // Its number is given up before it is back, and before anybody takes the node for lost.
            let timed = |at_ns, action| TimedFault { at_ns, action };
            let mut then = vec![
                timed(STARTS_NS, FaultAction::Crash(victim, Crash::KILL)),
                timed(
                    self.milliseconds(2_000, 1_800),
                    FaultAction::Restart(victim),
                ),
            ];
            for other in self.others(&[victim]) {
                let silent = FaultAction::Link(victim, other, CUT);
                then.extend(self.numbers.standing(1, STARTS_NS + 1, silent));
                let noticed = FaultAction::BreakConnections(victim, other);
                then.push(timed(STARTS_NS + 2, noticed));
            }
            let starts = Phase::Membership.name().to_owned();
            self.push(back, FaultAction::AtPhase(victim, starts, then));
            at += UNHEARD_ROUND_NS + self.milliseconds(0, 1_500);
        }
        led_in_haste(HURRY * 50)
    }

    fn interrupt(&mut self) -> (Work, Setting) {
        // Each of the two agreements that a change takes lasts for some of these.
        let late = LinkRules {
            delay_ns: self.milliseconds(10, 30),
            ..LinkRules::default()
        };
        for from in self.all() {
            for to in self.others(&[from]) {
                self.link(SETTLED_NS / 2, self.end, from, to, late);
            }
        }
        let mut splits = Vec::new();
        let mut at = SETTLED_NS;
        while at + LAST_ROUND_NS < self.end {
            splits.push(Split {
                at_ns: at,
                which: small(self.random.below(8)),
            });
            for node in self.all() {
                let dies = self.random.below(CHANGE_NS);
                let timed = |at_ns, action| TimedFault { at_ns, action };
                let then = vec![
                    timed(dies, FaultAction::Crash(node, Crash::KILL)),
                    timed(
                        dies + self.milliseconds(1_500, 1_500),
                        FaultAction::Restart(node),
                    ),
                ];
                let changes = Phase::Membership.name().to_owned();
                let at = at + self.milliseconds(0, 3_000);
                self.push(at, FaultAction::AtPhase(node, changes, then));
            }
            at += self.milliseconds(5_000, 2_000);
        }
        let (work, setting) = led_in_haste(HURRY * 50);
        let splits = Some(splits);
        (work, Setting { splits, ..setting })
    }

    fn depose(&mut self) -> (Work, Setting) {
        let mut holder = self.settle();
        // The first node founded the root, and leads it and the shards as a rule.
        let mut leader = (holder != NodeIndex(0)).then_some(NodeIndex(0));
        let mut at = SETTLED_NS + self.milliseconds(500, 2_000);
        loop {
            let mate = leader.take().unwrap_or_else(|| self.beside(holder));
            let rest = self.others(&[holder, mate]);
            let is_taken = self.random.chance(1, 2);
            let length_ns = match is_taken {
                // Longer than the lease and the wait for its end.
                true => self.milliseconds(8_500, 1_500),
                false => self.milliseconds(2_200, 1_500),
            };
            let until = at + length_ns;
            if until + LAST_ROUND_NS > self.end {
                break;
            }
            let parts = vec![vec![holder, mate], rest.clone()];
            self.stand(at, until, FaultAction::Partition(parts));
            if is_taken {
                let taker = rest[self.random.index(rest.len())];
                let at_ns = at + self.milliseconds(0, 500);
                self.moves.push(Move {
                    at_ns,
                    to: taker,
                    former_goes_on_ns: length_ns + SETTLED_NS / 2,
                    recovery_ns: Some(0),
                });
                // Until then both write as fast as others, and have more to cut off.
                if self.random.chance(2, 3) {
                    for node in [holder, mate] {
                        self.die_while_it_learns(until - SLOW_BEFORE_NS, until, node);
                    }
                }
                holder = taker;
            } else {
                for node in [holder, mate] {
                    self.die_while_it_learns(at, until, node);
                }
            }
            at = until + self.milliseconds(2_500, 1_500);
        }
        // The more clients ask one group that hears nobody, the more it has to cut off afterwards.
        let (clients, shards) = [(6, 4), (24, 1)][self.random.index(2)];
        let work = Work {
            clients: Some(clients),
            // Sessions that are cut would release the disk.
            initiators: Some(0),
            pause: Some(HURRY * 5),
            ..Work::default()
        };
        // Of three replicas two are often among those who are cut off, and nobody is deposed.
        let tunables = Tunables {
            group_replicas: 5,
            ..Tunables::USUAL
        };
        let setting = Setting {
            shards: Some(shards),
            containers: Some(4),
            replication_factor: Some(3),
            tunables: Some(tunables),
            ..Setting::default()
        };
        (work, setting)
    }

    /// The node, whose disk syncs slowly, loses power in one of the syncs by which it cuts off what the
    /// majority does not have, and takes over what that has.
    fn die_while_it_learns(&mut self, at: u64, until: u64, node: NodeIndex) {
        let slow_factor = 100;
        let slow = DiskFaults {
            slow_factor,
            survival: Some(Survival::Nothing),
            ..DiskFaults::default()
        };
        // What nobody else heard of is cut off the log, and that has to last.
        let cuts = self.random.chance(3, 4);
        let (phase, learns) = match cuts {
            true => (Phase::Truncation, until),
            false => (Phase::JournalSync, until + self.milliseconds(0, LEARNS_MS)),
        };
        self.stand(at, learns + SETTLED_NS, FaultAction::Disk(node, slow));
        // Within that sync, or soon after it, when what was cut off must not come back.
        let syncs = [1, 4][self.random.index(2)];
        let crash = TimedFault {
            at_ns: self.random.below(syncs * SYNC_NS * u64::from(slow_factor)),
            action: FaultAction::Crash(node, Crash::POWER),
        };
        let phase = phase.name().to_owned();
        self.push(learns, FaultAction::AtPhase(node, phase, vec![crash]));
        let up = learns + self.milliseconds(800, 1_000);
        self.push(up, FaultAction::Restart(node));
    }

    fn churn(&mut self) -> (Work, Setting) {
        let twice = LinkRules {
            duplicate_ppm: 150_000 + small(self.random.below(250_000)),
            // Longer than it takes a store to leave and to come back.
            duplicate_ns: self.milliseconds(8_000, 8_000),
            delay_ns: self.milliseconds(1, 40),
            ..LinkRules::default()
        };
        for from in self.all() {
            for to in self.others(&[from]) {
                self.link(SETTLED_NS / 2, self.end, from, to, twice);
            }
        }
        // Who comes in has what it lacks at once, or takes seconds to fetch it.
        let slow_factor = [1, 30, 80][self.random.index(3)];
        for node in self.all() {
            let slow = DiskFaults {
                slow_factor,
                ..DiskFaults::default()
            };
            self.push(SETTLED_NS / 2, FaultAction::Disk(node, slow));
        }
        let mut operators = Vec::new();
        let mut at = SETTLED_NS;
        let mut next = self.pair()[0];
        let mut back = Vec::new();
        while at + LAST_ROUND_NS < self.end {
            let until = at + self.milliseconds(2_500, 2_500);
            // Who comes in again, and has heard what it lacks, forgets that before it has all.
            for node in std::mem::take(&mut back) {
                if self.random.chance(1, 2) {
                    let dies = at + self.milliseconds(700, 1_700);
                    let up = dies + self.milliseconds(50, 300);
                    self.down(dies, up, node, Crash::KILL);
                }
            }
            for _ in 0..2 {
                let node = next;
                next = NodeIndex((node.0 + 1) % self.nodes);
                back.push(node);
                let until_ns = until - self.milliseconds(1, 400);
                operators.push(OperatorAction {
                    at_ns: at,
                    deed: OperatorOp::Drain { node, until_ns },
                });
                if self.random.chance(1, 3) {
                    let dies = at + self.milliseconds(500, 800);
                    let back = dies + self.milliseconds(50, 300);
                    self.down(dies, back, node, Crash::KILL);
                }
            }
            at = until;
        }
        let work = Work {
            clients: Some(3),
            pause: Some(HURRY * 10),
            // Each is left alone for long: what is told late of a copy still concerns one.
            hot_blocks: Some(60 + self.random.below(60)),
            watches_openings: true,
            ..Work::default()
        };
        // Stores that hear of one change after the other come back to a container before they have heard that
        // they left it.
        let tunables = Tunables {
            feed_page: [2, 16, 1_024][self.random.index(3)],
            ..Tunables::of_hasty_leaders()
        };
        let setting = Setting {
            replication_factor: Some(3),
            containers: Some(4),
            tunables: Some(tunables),
            operators,
            ..Setting::default()
        };
        (work, setting)
    }

    fn revoke(&mut self) -> (Work, Setting) {
        // The first node founded the root, and leads it as a rule.
        let leader = NodeIndex(0);
        let late = LinkRules {
            reorder_ppm: 300_000,
            reorder_ns: self.milliseconds(4_000, 5_000),
            ..LinkRules::default()
        };
        for from in self.others(&[leader]) {
            self.link(SETTLED_NS / 2, self.end, from, leader, late);
        }
        let mut operators = Vec::new();
        let mut at = SETTLED_NS;
        let mut node = self.pair()[0];
        while at + LAST_ROUND_NS < self.end {
            let until_ns = at + self.milliseconds(500, 1_000);
            operators.push(OperatorAction {
                at_ns: at,
                deed: OperatorOp::Drain { node, until_ns },
            });
            node = NodeIndex((node.0 + 1) % self.nodes);
            at = until_ns + self.milliseconds(200, 1_500);
        }
        let setting = Setting {
            operators,
            ..Setting::default()
        };
        (Work::default(), setting)
    }

    fn demolish(&mut self) -> (Work, Setting) {
        let twice = LinkRules {
            duplicate_ppm: 200_000 + small(self.random.below(300_000)),
            duplicate_ns: self.milliseconds(2_000, 4_000),
            ..LinkRules::default()
        };
        for from in self.all() {
            for to in self.others(&[from]) {
                self.link(SETTLED_NS / 2, self.end, from, to, twice);
            }
        }
        let mut operators = Vec::new();
        let mut at_ns = SETTLED_NS / 2;
        let step = (self.end - at_ns - LAST_ROUND_NS) / u64::from(DISKS);
        for disk in 1..=DISKS {
            let create = OperatorOp::Create {
                disk,
                client: self.pair()[0],
                policy: Policy::default(),
                halves: 2 + small(self.random.below(3)),
            };
            let used_ns = self.milliseconds(1_000, 2_500);
            let delete = OperatorOp::Delete { disk };
            for (at_ns, op) in [(at_ns, create), (at_ns + used_ns, delete)] {
                operators.push(OperatorAction { at_ns, deed: op });
            }
            at_ns += step;
        }
        operators.sort_by_key(|action| action.at_ns);
        let setting = Setting {
            operators,
            ..Setting::default()
        };
        (Work::default(), setting)
    }

    fn divide(&mut self) -> (Work, Setting) {
        let slow = DiskFaults {
            slow_factor: [20, 40, 80][self.random.index(3)],
            ..DiskFaults::default()
        };
        for node in self.all() {
            self.push(SETTLED_NS, FaultAction::Disk(node, slow));
        }
        let mut operators = Vec::new();
        let mut splits = Vec::new();
        let mut at_ns = USED_NS;
        for disk in 1..=OTHER_DISKS_MAX {
            let create = OperatorOp::Create {
                disk,
                client: self.pair()[0],
                policy: Policy::default(),
                halves: 1 + small(self.random.below(3)),
            };
            if disk % DELETED_AT_ONCE == 1 {
                at_ns += SPLIT_ROUND_NS;
                let which = small(self.random.below(4));
                splits.push(Split { at_ns, which });
            }
            let deleted = at_ns + NEW_SHARD_NS + self.milliseconds(0, 1_400);
            let delete = OperatorOp::Delete { disk };
            for (at_ns, op) in [(SETTLED_NS / 2, create), (deleted, delete)] {
                operators.push(OperatorAction { at_ns, deed: op });
            }
        }
        operators.sort_by_key(|action| action.at_ns);
        let setting = Setting {
            shards: Some([1, 2][self.random.index(2)]),
            operators,
            splits: Some(splits),
            ..Setting::default()
        };
        (Work::default(), setting)
    }

    fn ask_the_deaf(&mut self) -> (Work, Setting) {
        let mut operators = Vec::new();
        let mut at = SETTLED_NS + self.milliseconds(0, 1_000);
        let step = (self.end - at - LAST_ROUND_NS) / u64::from(DISKS);
        for disk in 1..=DISKS {
            let deaf = self.pair();
            for node in deaf {
                let until = at + self.milliseconds(1_500, 1_500);
                for other in self.others(&[node]) {
                    self.link(at - 1, until, other, node, CUT);
                }
            }
            let policy = Policy {
                replication_factor: [1, 2, 3][self.random.index(3)],
                ..Policy::default()
            };
            let halves = 3 + small(self.random.below(3));
            let client = self.pair()[0];
            let fewer = 1 + small(self.random.below(2));
            let ops = [
                OperatorOp::Create {
                    disk,
                    client,
                    policy,
                    halves,
                },
                OperatorOp::Resize {
                    disk,
                    halves: fewer,
                },
                OperatorOp::Resize { disk, halves },
            ];
            let mut at_ns = at;
            for op in ops {
                // The last ones are asked for before the phase ends.
                at_ns = at_ns.min(self.end - 1);
                operators.push(OperatorAction { at_ns, deed: op });
                at_ns += self.milliseconds(2_500, 2_000);
            }
            at += step;
        }
        operators.sort_by_key(|action| action.at_ns);
        let setting = Setting {
            operators,
            ..Setting::default()
        };
        (Work::default(), setting)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::faults::scripted::told;
    use crate::plan::survival::Survival;
    use crate::plan::{Plan, Script};

    #[test]
    fn scenarios_end_in_time_and_are_survivable() {
        let mut all = told(0..300, draw);
        assert!((50..100).contains(&all.len()), "{} of 300", all.len());
        all.extend(told(0..300, draw_interrupted));
        for (scenario, ground) in all {
            let end = u64::try_from(ground.safety.as_nanos()).expect("short");
            let faults = &scenario.faults;
            assert!(!faults.is_empty());
            assert!(faults.is_sorted_by_key(|fault| fault.at_ns));
            assert!(faults.iter().all(|fault| fault.at_ns <= end));
            assert!(scenario.moves.iter().all(|one| one.at_ns < end));
            let operators = &scenario.setting.operators;
            assert!(operators.is_sorted_by_key(|action| action.at_ns));
            assert!(operators.iter().all(|action| action.at_ns < end));
            let mut plan = Plan::plain();
            plan.faults = scenario.faults;
            let script = Script::from(plan);
            let survival = Survival::of(&script);
            assert!(survival.damaged().len() <= 1);
        }
    }
}
