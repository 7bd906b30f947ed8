//! Scenarios of one disk that is damaged or lost, and of what its node must know by itself.
//!
//! Where a mix rots bits, many rot, also the last ones that were written, of which nothing tells. Here single bits
//! rot, each of something that a journal has written much behind and with what tells of it left whole: so the next
//! start has to know of every loss, to the last vote ([`crate::oracles::durability_audit`]). Or many bits rot,
//! and all of them in pages that metadata replicas have written back, so that some of it is read. Or blobs are gone
//! of which nothing that is left in their place tells. And a founder that has lost its disk cannot reach the others:
//! it may not found once more.
//!
//! Drawn from a stream of its own.
//! Invariant: the disk of one node is struck; a seed that tells none of these has the plan that it
//! would have without them.

use std::time::Duration;

use hedgerow_env::Random;

use super::{SETTLED_NS, Scenario, Setting, Work};
use crate::faults::nemesis::Draw;
use crate::plan::Tunables;
use crate::plan::ground::Ground;
use crate::plan::shape::RARE_SWEEPS_S;
use crate::world::{Crash, DiskArea, DiskFaults, FaultAction, NodeIndex};

/// Of so many seeds one tells such a scenario.
const ONE_TELLS_OF: u64 = 16;
/// The shortest safety phase.
const SHORTEST_MS: u64 = 22_000;
/// By how much it may be longer.
const LONGER_MS: u64 = 8_000;
/// The others can do without one.
const FEWEST_NODES: u16 = 4;
/// Bits that rot at a time in the state of Pages, most of which is not read soon.
const SMUDGES: usize = 32;
/// Bits that rot where the vote that matters is one record among a dozen.
const HEARSAY_BITS: usize = 5;
/// Longer than an election takes to begin.
const ABSENCE_NS: u64 = 1_500_000_000;
/// A round of bits that rot, at most.
const ROUND_NS: u64 = 7_300_000_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Theme {
    /// A node is cut off. Before it asks for votes, or when it is back and has heard of another leader, or all have
    /// voted and gone on, bits rot in its journal, and it starts.
    Spotted,
    /// Bits rot in what a node's replicas of Pages have written back, and it starts.
    Smudged,
    /// One bit rots in one of the two copies of a node's superblock, and it starts.
    Misnamed,
    /// The first of the seeds comes back with an empty disk and is cut off from all.
    Refounded,
    /// Nothing that a node moves out of its journal arrives, for longer than that takes to go round; and it starts.
    Unmoved,
}

const ALL: [Theme; 5] = [
    Theme::Spotted,
    Theme::Smudged,
    Theme::Misnamed,
    Theme::Refounded,
    Theme::Unmoved,
];

/// Draws such a scenario for one seed of sixteen, and gives it the time that it takes.
pub(crate) fn draw(random: &mut Random, ground: &mut Ground) -> Option<Scenario> {
    if !random.chance(1, ONE_TELLS_OF) || ground.nodes < FEWEST_NODES {
        return None;
    }
    let theme = ALL[random.index(ALL.len())];
    ground.safety = Duration::from_millis(SHORTEST_MS + random.below(LONGER_MS));
    let mut moves = Vec::new();
    let mut draw = Draw::new(random, *ground, &mut moves);
    let mut work = Work::default();
    let mut setting = Setting {
        replication_factor: Some(3),
        ..Setting::default()
    };
    match theme {
        Theme::Spotted => {
            draw.spot();
            // Few writes: a vote is not long behind when it rots.
            work.clients = Some(1);
            work.initiators = Some(0);
            let pause_ms = [80, 800][draw.random.index(2)];
            work.pause = Some(Duration::from_millis(
                pause_ms + draw.random.below(pause_ms),
            ));
            work.hot_blocks = Some(48 + draw.random.below(40));
        }
        Theme::Smudged => {
            draw.smudge();
            work.initiators = Some(0);
        }
        Theme::Misnamed => {
            draw.misname();
            work.initiators = Some(0);
        }
        Theme::Refounded => draw.found_again(),
        Theme::Unmoved => {
            draw.lose_what_moves();
            // The journal soon goes round, and many blocks are not written again meanwhile.
            work.clients = Some(3);
            work.initiators = Some(0);
            work.pause = Some(Duration::from_millis(20));
            work.block_size = Some(65_536);
            work.hot_blocks = Some(64);
            work.compression = Some(false);
            setting.containers = Some(4);
            // A sweep would find what is missing.
            setting.tunables = Some(Tunables {
                sweep_s: RARE_SWEEPS_S,
                ..Tunables::of_small_journals()
            });
        }
    }
    Some(Scenario::of(draw, work, setting))
}

impl Draw<'_> {
    fn cut_off(&mut self, at: u64, until: u64, node: NodeIndex) {
        let others = self.all().into_iter().filter(|other| *other != node);
        let parts = vec![vec![node], others.collect()];
        self.stand(at, until, FaultAction::Partition(parts));
    }

    fn spot(&mut self) {
        let holder = self.settle();
        let victim = self.beside(holder);
        let mut at = SETTLED_NS + self.milliseconds(0, 1_000);
        while at + ROUND_NS < self.end {
            let mut bits = 1;
            let (back, dies) = match self.random.index(4) {
                // The others elect somebody without it: it hears of that once, when it is back.
                0 | 1 => {
                    bits = HEARSAY_BITS;
                    // The first leader of the root, as long as that leads.
                    let mut leader = NodeIndex(0);
                    while [holder, victim].contains(&leader) || self.random.chance(1, 3) {
                        leader = self.beside(leader);
                    }
                    let dies = at + self.milliseconds(50, 150);
                    self.down(dies, dies + ABSENCE_NS, leader, Crash::KILL);
                    let back = at + self.milliseconds(2_600, 900);
                    (back, back + self.milliseconds(600, 900))
                }
                // Time to ask for votes, for an election, and for what is written behind it.
                2 => {
                    let back = at + self.milliseconds(2_200, 1_300);
                    (back, back + self.milliseconds(900, 1_500))
                }
                // Time for nothing but the mark of a journal that is at rest.
                _ => {
                    let back = at + self.milliseconds(900, 1_500);
                    (back, at + self.milliseconds(450, 400))
                }
            };
            self.cut_off(at, back, victim);
            for _ in 0..bits {
                let choice = self.random.bits();
                self.push(dies, FaultAction::RotSettled(victim, choice));
            }
            let starts = dies + self.milliseconds(20, 200);
            self.down(dies + 1, starts, victim, Crash::KILL);
            at = starts.max(back) + self.milliseconds(500, 700);
        }
    }

    fn smudge(&mut self) {
        let holder = self.settle();
        let victim = self.beside(holder);
        let mut at = SETTLED_NS + self.milliseconds(0, 1_000);
        while at + ROUND_NS < self.end {
            self.push(at, FaultAction::Crash(victim, Crash::KILL));
            for _ in 0..SMUDGES {
                let choice = self.random.bits();
                self.push(
                    at + 1,
                    FaultAction::RotIn(victim, DiskArea::PageState, choice),
                );
            }
            let starts = at + self.milliseconds(20, 200);
            self.push(starts, FaultAction::Restart(victim));
            at = starts + self.milliseconds(2_000, 2_000);
        }
    }

    /// Once: what rots next may be in the other copy.
    fn misname(&mut self) {
        let holder = self.settle();
        let victim = self.beside(holder);
        let at = SETTLED_NS + self.milliseconds(0, 8_000);
        self.push(at, FaultAction::Crash(victim, Crash::KILL));
        let choice = self.random.bits();
        let rots = FaultAction::RotIn(victim, DiskArea::Superblock, choice);
        self.push(at + 1, rots);
        let starts = at + self.milliseconds(20, 2_000);
        self.push(starts, FaultAction::Restart(victim));
    }

    fn lose_what_moves(&mut self) {
        let holder = self.settle();
        let victim = self.beside(holder);
        // At the end of the phase: what is written after it starts takes the place of what is missing. And not for
        // so long that a scrub comes round.
        let until = self.end - self.milliseconds(30, 500);
        let at = until - self.milliseconds(2_500, 2_500);
        let unwritten = DiskFaults {
            phantom_write_ppm: 1_000_000,
            area: DiskArea::Extents,
            ..DiskFaults::default()
        };
        self.stand(at, until, FaultAction::Disk(victim, unwritten));
        // Before anything arrives again: that would tell of what is missing before it.
        self.down(until - 1, until + 1, victim, Crash::KILL);
    }

    fn found_again(&mut self) {
        let founder = NodeIndex(0);
        let at = SETTLED_NS + self.milliseconds(0, 6_000);
        self.push(at, FaultAction::Crash(founder, Crash::KILL));
        self.push(at + 1, FaultAction::WipeDisk(founder));
        let starts = at + self.milliseconds(50, 1_000);
        self.push(starts, FaultAction::Restart(founder));
        let until = starts + self.milliseconds(1_500, 4_000);
        self.cut_off(at, until, founder);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::faults::scripted::told;
    use crate::plan::survival::Survival;
    use crate::plan::{Plan, Script};

    #[test]
    fn one_node_is_struck_and_knows_what_settled_in_its_journal() {
        let all = told(0..600, draw);
        let count = all.len();
        for (scenario, ground) in all {
            let end = u64::try_from(ground.safety.as_nanos()).expect("short");
            assert!(scenario.faults.iter().all(|fault| fault.at_ns <= end));
            let rots = |fault: &&crate::world::TimedFault| {
                matches!(
                    fault.action.innermost(),
                    FaultAction::RotSettled(..)
                        | FaultAction::RotIn(_, DiskArea::Superblock | DiskArea::PageState, _)
                        | FaultAction::Disk(..)
                )
            };
            let rotten = scenario.faults.iter().filter(rots).count();
            let mut plan = Plan::plain();
            plan.faults = scenario.faults;
            let script = Script::from(plan);
            let survival = Survival::of(&script);
            assert_eq!(survival.damaged().len(), 1);
            assert_eq!(survival.forgetful().is_empty(), rotten > 0);
        }
        assert!((15..60).contains(&count), "{count} of 600");
    }
}
