//! Scenarios of stores that were away and catch up.
//!
//! In a mix a store that comes back has what it lacks within a fraction of a second. Here it cannot: it
//! reaches the shards and not the members that have the blobs, or all that it asks for takes long, or its disk
//! does, and the power fails meanwhile. Blocks are many and writes few, so that what a store lacks for good
//! is still wanted in the end; and stores are compared with their shards all the time
//! ([`openings`](crate::oracles::openings)). Or stores leave a container and come back to it with nothing, over and
//! over, while what they said of their copies when they were there before arrives once more.
//!
//! Invariants: one node is struck at a time, or the two that come in together, never the one that holds the
//! disk; no disk loses what it has synced; a seed that tells no such scenario has the plan that it would have
//! without.

use std::time::Duration;

use hedgerow_env::Random;

use super::{SETTLED_NS, Scenario, Setting, Work};
use crate::faults::nemesis::{CUT, Draw};
use crate::plan::ground::Ground;
use crate::plan::{OperatorAction, OperatorOp, Tunables};
use crate::world::{Crash, DiskFaults, FaultAction, LinkRules, NodeIndex, Survival};

/// Of so many seeds one tells such a scenario.
const ONE_TELLS_OF: u64 = 11;
/// The shortest safety phase.
const SHORTEST_MS: u64 = 20_000;
/// By how much it may be longer.
const LONGER_MS: u64 = 8_000;
/// A round, at most.
const ROUND_NS: u64 = 5_000_000_000;
/// How many times slower than usual the disk of a store is that catches up.
const SLOW_FACTOR: u32 = 40;
/// And one that takes most of a second for a sync.
const STALLED_FACTOR: u32 = 1_500;
/// Nodes among which three copies can change places: the holder keeps its own, two take turns with two.
const TURN_TAKERS: u16 = 5;
/// How much longer a scenario of turns is: one must come back twice.
const TURNS_MS: u64 = 8_000;

/// Draws such a scenario for some seeds, and gives it the time that it takes.
pub(crate) fn draw(random: &mut Random, ground: &mut Ground) -> Option<Scenario> {
    if !random.chance(1, ONE_TELLS_OF) {
        return None;
    }
    let takes_turns = ground.nodes >= TURN_TAKERS && random.chance(1, 3);
    let shortest_ms = SHORTEST_MS + if takes_turns { TURNS_MS } else { 0 };
    ground.safety = Duration::from_millis(shortest_ms + random.below(LONGER_MS));
    let mut moves = Vec::new();
    let mut draw = Draw::new(random, *ground, &mut moves);
    let (hot_blocks, setting) = match takes_turns {
        // Few, since all are fetched in a part of a turn.
        true => (50, draw.take_turns()),
        false => {
            draw.catch_up();
            (250, Setting::default())
        }
    };
    let work = Work {
        clients: Some(3),
        initiators: Some(0),
        pause: Some(Duration::from_millis(30)),
        hot_blocks: Some(hot_blocks + draw.random.below(hot_blocks / 2)),
        watches_openings: true,
        ..Work::default()
    };
    Some(Scenario::of(draw, work, setting))
}

impl Draw<'_> {
    fn catch_up(&mut self) {
        let holder = self.settle();
        let mut at = SETTLED_NS + self.milliseconds(500, 1_500);
        while at + ROUND_NS < self.end {
            let victim = self.beside(holder);
            let back = at + self.milliseconds(600, 1_200);
            let others = self.all().into_iter().filter(|other| *other != victim);
            let others: Vec<NodeIndex> = others.collect();
            for other in &others {
                self.cut(at, back, victim, *other);
            }
            at = match self.random.index(3) {
                0 => self.without_sources(back, victim, others),
                1 => self.slowly(back, victim, &others),
                _ => self.before_its_sync(back, victim),
            };
            at += self.milliseconds(300, 900);
        }
    }

    /// Operators drain two nodes, then two others, and so on, so that copies have nowhere else to go. Who comes in
    /// fetches slowly, and dies before it has all.
    fn take_turns(&mut self) -> Setting {
        let holder = self.settle();
        let mut nodes = self.all();
        nodes.retain(|node| *node != holder);
        let mut drawn = || nodes.swap_remove(self.random.index(nodes.len()));
        let pairs = [[drawn(), drawn()], [drawn(), drawn()]];
        let spare = nodes;
        let turn_ns = self.milliseconds(3_500, 1_500);
        let twice = LinkRules {
            duplicate_ppm: 700_000,
            // Some of it arrives when they are back.
            duplicate_ns: 2 * turn_ns + SETTLED_NS,
            ..LinkRules::default()
        };
        for from in pairs[0] {
            for to in self.all().into_iter().filter(|to| *to != from) {
                self.link(SETTLED_NS / 2, self.end, from, to, twice);
            }
        }
        let mut operators = Vec::new();
        let mut at = SETTLED_NS;
        let mut turn = 0;
        while at + turn_ns < self.end {
            for node in pairs[1 - turn % 2].into_iter().chain(spare.clone()) {
                let until_ns = at + turn_ns - self.milliseconds(1, 200);
                let op = OperatorOp::Drain { node, until_ns };
                operators.push(OperatorAction {
                    at_ns: at,
                    deed: op,
                });
            }
            if turn % 2 == 0 {
                for node in pairs[0] {
                    self.come_in_slowly(at, node);
                }
            }
            at += turn_ns;
            turn += 1;
        }
        Setting {
            shards: Some(1),
            replication_factor: Some(3),
            containers: Some(1),
            tunables: Some(Tunables::of_hasty_leaders()),
            operators,
            ..Setting::default()
        }
    }

    fn come_in_slowly(&mut self, at: u64, node: NodeIndex) {
        let dies = at + self.milliseconds(500, 1_300);
        let slow = LinkRules {
            delay_ns: self.milliseconds(10, 60),
            ..LinkRules::default()
        };
        for other in self.all().into_iter().filter(|other| *other != node) {
            self.link(at, dies, other, node, slow);
        }
        if self.random.chance(2, 3) {
            let back = dies + self.milliseconds(50, 200);
            self.down(dies, back, node, Crash::KILL);
        }
    }

    /// It reaches one or two of the others.
    fn without_sources(&mut self, at: u64, victim: NodeIndex, mut others: Vec<NodeIndex>) -> u64 {
        let until = at + self.milliseconds(1_500, 1_500);
        for _ in 0..=self.random.below(2) {
            if others.len() > 1 {
                others.swap_remove(self.random.index(others.len()));
            }
        }
        for other in others {
            self.link(at, until, victim, other, CUT);
            self.link(at, until, other, victim, CUT);
        }
        until
    }

    /// All that it asks for takes long, and the power fails before it has it.
    fn slowly(&mut self, at: u64, victim: NodeIndex, others: &[NodeIndex]) -> u64 {
        let dark = at + self.milliseconds(700, 1_800);
        let until = dark + self.milliseconds(50, 300);
        let slow = LinkRules {
            delay_ns: self.milliseconds(50, 250),
            ..LinkRules::default()
        };
        for other in others {
            self.link(at, dark, *other, victim, slow);
        }
        let slow = DiskFaults {
            slow_factor: SLOW_FACTOR,
            ..DiskFaults::default()
        };
        self.stand(at, dark, FaultAction::Disk(victim, slow));
        self.down(dark, until, victim, Crash::POWER);
        until
    }

    /// It has all soon, and its disk takes long to sync it: the power fails meanwhile.
    fn before_its_sync(&mut self, at: u64, victim: NodeIndex) -> u64 {
        let dark = at + self.milliseconds(300, 900);
        let until = dark + self.milliseconds(50, 300);
        let stalled = DiskFaults {
            slow_factor: STALLED_FACTOR,
            survival: Some(Survival::Nothing),
            ..DiskFaults::default()
        };
        self.stand(at, until, FaultAction::Disk(victim, stalled));
        self.down(dark, until, victim, Crash::POWER);
        until
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::faults::scripted::told;

    #[test]
    fn rounds_end_in_time_and_strike_nobody_who_holds_the_disk() {
        let all = told(0..600, draw);
        let count = all.len();
        for (scenario, ground) in all {
            let end = u64::try_from(ground.safety.as_nanos()).expect("short");
            assert!(scenario.faults.iter().all(|fault| fault.at_ns <= end));
            let holder = scenario.moves[0].to;
            for fault in &scenario.faults {
                assert!(!matches!(fault.action, FaultAction::Crash(node, _) if node == holder));
            }
        }
        assert!((20..60).contains(&count), "{count} of 600");
    }
}
