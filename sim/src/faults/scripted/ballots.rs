//! Scenarios of one election after the other, and of what replicas may not forget of them.
//!
//! A vote is followed by another of the same term within milliseconds, and entries take the places of those that were cut
//! off as soon: unless a fault waits for that very moment, nothing shows that either was forgotten.
//!
//! Drawn from a stream of its own.
//! Invariant: the disk of one node at most is damaged, and it can know of all that it has lost.

use std::time::Duration;

use hedgerow_env::{Phase, Random};

use super::{SETTLED_NS, Scenario, Setting, Work};
use crate::faults::nemesis::Draw;
use crate::plan::Tunables;
use crate::plan::ground::Ground;
use crate::world::{Crash, DiskFaults, FaultAction, NodeIndex, Survival, TimedFault};

/// Of so many seeds that tell no other scenario one tells such a one.
const ONE_TELLS_OF: u64 = 6;
/// The shortest safety phase.
const SHORTEST_MS: u64 = 28_000;
/// By how much it may be longer.
const LONGER_MS: u64 = 8_000;
/// Every group has as many members, so that any two can be done without.
const REPLICAS: u8 = 5;
/// Two nodes are away, the others elect, and all are together again, within this time.
const ROUND_NS: u64 = 5_000_000_000;
/// Bits that rot among the last writes of a journal.
const ROTTEN_BITS: usize = 4;

/// Draws such a scenario, and gives it the time that it takes.
pub(crate) fn draw(random: &mut Random, ground: &mut Ground) -> Option<Scenario> {
    if !random.chance(1, ONE_TELLS_OF) || ground.nodes < u16::from(REPLICAS) {
        return None;
    }
    ground.safety = Duration::from_millis(SHORTEST_MS + random.below(LONGER_MS));
    let mut moves = Vec::new();
    let mut draw = Draw::new(random, *ground, &mut moves);
    let pause_ms = match draw.random.chance(2, 3) {
        true => {
            draw.spoil_votes();
            400
        }
        false => {
            draw.outvote();
            60
        }
    };
    let work = Work {
        clients: Some(3),
        initiators: Some(0),
        pause: Some(Duration::from_millis(pause_ms)),
        ..Work::default()
    };
    let setting = Setting {
        shards: Some(2),
        containers: Some(4),
        replication_factor: Some(3),
        tunables: Some(Tunables {
            group_replicas: REPLICAS.into(),
            ..Tunables::USUAL
        }),
        ..Setting::default()
    };
    Some(Scenario::of(draw, work, setting))
}

fn timed(at_ns: u64, action: FaultAction) -> TimedFault {
    TimedFault { at_ns, action }
}

impl Draw<'_> {
    /// When the rounds begin.
    fn rounds(&self) -> impl Iterator<Item = u64> + use<> {
        (0..(self.end - SETTLED_NS) / ROUND_NS).map(|round| SETTLED_NS + round * ROUND_NS)
    }

    fn apart(&self, nodes: &[NodeIndex]) -> FaultAction {
        FaultAction::Partition(vec![nodes.to_vec(), self.others(nodes)])
    }

    /// Two nodes after the other two are cut off. So is a voter, as it votes; that rots, or cannot be read any more, and
    /// it starts.
    fn spoil_votes(&mut self) {
        let holder = self.settle();
        let victim = self.beside(holder);
        let rots = self.random.chance(3, 5);
        let mut others = self.others(&[victim]);
        for at in self.rounds() {
            let until = at + self.milliseconds(2_800, 700);
            self.stand(at, until, self.apart(&others[..2]));
            others.rotate_left(2);
            // Time for the mark of a journal that is at rest, which vouches for the vote.
            let dies = self.milliseconds(270, 150);
            let cut_off = self.apart(&[victim]);
            let mut then = Vec::from(self.numbers.standing(1, dies, cut_off));
            then.push(timed(dies + 1, FaultAction::Crash(victim, Crash::KILL)));
            match rots {
                true => then.extend(
                    (0..ROTTEN_BITS)
                        .map(|_| timed(dies, FaultAction::RotSettled(victim, self.random.bits()))),
                ),
                false => then.push(timed(dies + 2, FaultAction::UnreadableEnd(victim))),
            }
            let starts = dies + self.milliseconds(20, 200);
            then.push(timed(starts, FaultAction::Restart(victim)));
            then.sort_by_key(|fault| fault.at_ns);
            let votes = Phase::Vote.name().to_owned();
            self.push(at, FaultAction::AtPhase(victim, votes, then));
        }
    }

    /// The holder and one node after the other are cut off, and go on. Who has to take back what it has logged meanwhile
    /// loses power as it does, or just after.
    fn outvote(&mut self) {
        let holder = self.settle();
        for node in self.all() {
            let keeps_nothing = DiskFaults {
                survival: Some(Survival::Nothing),
                ..DiskFaults::default()
            };
            self.stand(0, self.end, FaultAction::Disk(node, keeps_nothing));
        }
        let mates = self.others(&[holder]).into_iter().cycle();
        for (at, mate) in self.rounds().zip(mates) {
            let until = at + self.milliseconds(2_800, 700);
            self.stand(at, until, self.apart(&[holder, mate]));
            let dies = 10_000 + self.random.below(800_000);
            let starts = dies + self.milliseconds(20, 200);
            let then = vec![
                timed(dies, FaultAction::Crash(mate, Crash::POWER)),
                timed(starts, FaultAction::Restart(mate)),
            ];
            let cuts = Phase::Truncation.name().to_owned();
            self.push(until, FaultAction::AtPhase(mate, cuts, then));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::faults::scripted::told;
    use crate::plan::survival::Survival;
    use crate::plan::{Plan, Script};

    #[test]
    fn nobody_is_excused_for_what_it_forgets() {
        let mut damaged = [0, 0];
        for (scenario, _) in told(0..600, draw) {
            let mut plan = Plan::plain();
            plan.faults = scenario.faults;
            let survival = Survival::of(&Script::from(plan));
            assert!(survival.forgetful().is_empty());
            damaged[survival.damaged().len()] += 1;
        }
        assert!(damaged.iter().all(|count| *count > 10), "{damaged:?}");
    }
}
