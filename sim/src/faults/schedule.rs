//! [`Struck`]: the faults of a seed's safety phase, each kind drawn from a stream of its own.

use super::phases::{self, Waiting};
use super::scripted::{
    self, Scenario, ballots, catch_up, damage, groups, late_answers, leases, power,
};
use super::{
    client_links, crash_loops, deep_damage, disks, nemesis, phase_aims, places, unsurvivable,
};
use crate::plan::ground::Ground;
use crate::plan::streams::stream;
use crate::plan::{Class, Move, OperatorAction, Split, survival};
use crate::world::{FaultAction, NodeIndex, TimedFault};

/// Of so many seeds that might tell a scenario one does; the others have the mix.
const ONE_IS_SCRIPTED_OF: u64 = 3;

/// What strikes in the safety phase.
pub(crate) struct Struck {
    pub(crate) faults: Vec<TimedFault>,
    /// Takes the place of all others.
    pub(crate) scenario: Option<Scenario>,
    pub(crate) moves_or_loses_disks: bool,
    /// What brings about the phases that faults are aimed at.
    pub(crate) operators: Vec<OperatorAction>,
    pub(crate) splits: Vec<Split>,
}

impl Struck {
    pub(crate) fn draw(
        seed: u64,
        ground: &mut Ground,
        replication_factor: u8,
        moves: &mut Vec<Move>,
        wanted: &[Class],
    ) -> Self {
        let mut faults = nemesis::draw(&mut stream(seed, 5), *ground, moves);
        // Whoever asks for damage is not told a scenario instead. (It would set the length of the run, too.)
        let is_told_all_the_same =
            |class: &Class| matches!(class, Class::SeveralDisks | Class::BackgroundKnobs);
        let is_mixed = !stream(seed, 106).chance(1, ONE_IS_SCRIPTED_OF);
        let scenario = match wanted.iter().all(is_told_all_the_same) && !is_mixed {
            true => draw_scenario(seed, ground),
            false => None,
        };
        let of_disks = disks::draw(&mut stream(seed, 9), *ground, replication_factor);
        let deep = draw_deep(seed, *ground, replication_factor, &of_disks.victims, wanted);
        faults.extend(of_disks.faults);
        faults.extend(disks::draw_full(&mut stream(seed, 12), *ground));
        let waiting = Waiting {
            ground: *ground,
            victims: &of_disks.victims,
            goes_deep: !deep.is_empty(),
            wanted,
        };
        faults.extend(phases::draw(&mut stream(seed, 17), &waiting));
        let mut aims = phase_aims::draw(&mut stream(seed, 24), &waiting);
        faults.append(&mut aims.faults);
        faults.extend(crash_loops::draw(&mut stream(seed, 25), *ground, wanted));
        faults.extend(places::draw(&mut stream(seed, 101), *ground, wanted));
        faults.extend(client_links::draw(&mut stream(seed, 104), *ground, wanted));
        let beyond =
            unsurvivable::draw(&mut stream(seed, 107), *ground, replication_factor, wanted);
        deep_damage::keep_quiet(&deep, &mut faults);
        aims.keep_quiet(&mut faults);
        let moves_or_loses = |fault: &TimedFault| {
            matches!(
                fault.action,
                FaultAction::SwapDisks(..)
                    | FaultAction::WipeDisk(_)
                    | FaultAction::RestoreImage(_)
            )
        };
        let moves_or_loses_disks = scenario.is_none()
            && (aims.wipes_disk || !beyond.is_empty() || deep.iter().any(moves_or_loses));
        faults.extend(deep);
        faults.extend(beyond);
        faults.sort_by_key(|fault| fault.at_ns);
        Self {
            faults,
            scenario,
            moves_or_loses_disks,
            operators: aims.operators,
            splits: aims.splits,
        }
    }
}

/// One scenario at most, each kind from a stream of its own.
fn draw_scenario(seed: u64, ground: &mut Ground) -> Option<Scenario> {
    damage::draw(&mut stream(seed, 61), ground)
        .or_else(|| power::draw(&mut stream(seed, 51), ground))
        .or_else(|| power::draw_torn(&mut stream(seed, 57), ground))
        .or_else(|| catch_up::draw(&mut stream(seed, 53), ground))
        .or_else(|| leases::draw(&mut stream(seed, 59), ground))
        .or_else(|| late_answers::draw(&mut stream(seed, 36), ground))
        .or_else(|| scripted::draw(&mut stream(seed, 8), ground))
        .or_else(|| groups::draw(&mut stream(seed, 41), ground))
        .or_else(|| scripted::draw_moved(&mut stream(seed, 121), ground))
        .or_else(|| groups::draw_interrupted(&mut stream(seed, 122), ground))
        .or_else(|| ballots::draw(&mut stream(seed, 126), ground))
}

/// Damage below the blobs to a node that is damaged already, or to one if that is survivable.
fn draw_deep(
    seed: u64,
    ground: Ground,
    replication_factor: u8,
    victims: &[NodeIndex],
    wanted: &[Class],
) -> Vec<TimedFault> {
    let mut random = stream(seed, 14);
    let any = random.below(u64::from(ground.nodes));
    let any = NodeIndex(u16::try_from(any).expect("few nodes"));
    let bearable = survival::budget(replication_factor, ground.nodes) > 0;
    let victim = victims.first().copied().or(bearable.then_some(any));
    let deep = deep_damage::draw(&mut random, ground, victim, wanted);
    if deep.is_empty() && wanted.is_empty() {
        let apart =
            |label, class| deep_damage::draw_apart(&mut stream(seed, label), ground, victim, class);
        let drawn = [
            apart(26, Class::MisplacedWrites),
            apart(97, Class::OldState),
            apart(124, Class::LyingSyncs),
            apart(413, Class::LostSuperblock),
            apart(414, Class::RottenSuperblock),
            apart(415, Class::LostPages),
        ];
        let first = drawn.into_iter().find(|faults| !faults.is_empty());
        return first.unwrap_or_default();
    }
    deep
}
