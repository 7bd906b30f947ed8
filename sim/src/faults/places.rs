//! Faults of places: racks and data centres lose power or are cut off, and what connects them clogs, slows down or gets
//! narrow. In some seeds, drawn from a stream of their own; and how far apart places are, in some.

use hedgerow_env::Random;

use super::nemesis::Numbers;
use crate::plan::Class;
use crate::plan::ground::Ground;
use crate::world::{
    Crash, FaultAction, Latency, LatencyMatrix, LinkRules, LinkState, NodeIndex, TimedFault,
};

/// Of so many seeds one has such faults.
const ONE_STRUCK_OF: u64 = 3;
/// Of so many seeds one has other distances than usual.
const ONE_DISTANT_OF: u64 = 4;
/// How many faults there are, at most.
const FAULTS_MAX: u64 = 4;
/// The scales of their lengths.
const LENGTHS_MS: [u64; 3] = [300, 3_000, 9_000];
/// Of a narrow link.
const BYTES_PER_SECOND: [u64; 2] = [1 << 20, 8 << 20];
/// One way between data centres: across a street, a region, a continent.
const BETWEEN_CENTRES_US: [u64; 3] = [250, 8_000, 25_000];
/// One way between racks.
const BETWEEN_RACKS_US: [u64; 3] = [30, 120, 1_000];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// Everything in the place loses power.
    Power,
    /// Nothing leaves the place or gets in.
    Cut,
    /// What would leave it, or get in, waits.
    Clogged,
    /// It takes long.
    Slow,
    /// Little gets through at a time.
    Narrow,
}

const KINDS: [Kind; 5] = [
    Kind::Power,
    Kind::Cut,
    Kind::Clogged,
    Kind::Slow,
    Kind::Narrow,
];

/// Draws the faults of a safety phase.
pub(crate) fn draw(random: &mut Random, ground: Ground, wanted: &[Class]) -> Vec<TimedFault> {
    let mut faults = Vec::new();
    if !Class::Places.is_due(random, ONE_STRUCK_OF, wanted) {
        return faults;
    }
    let end_ns = u64::try_from(ground.safety.as_nanos()).expect("a run is short");
    let mut numbers = Numbers::PLACES;
    for _ in 0..=random.below(FAULTS_MAX) {
        let node = NodeIndex(u16::try_from(random.below(u64::from(ground.nodes))).expect("few"));
        let is_centre = random.chance(1, 2);
        let is_inside = |other: &NodeIndex| match is_centre {
            true => ground.data_centre(*other) == ground.data_centre(node),
            false => ground.rack(*other) == ground.rack(node),
        };
        let (inside, outside): (Vec<_>, Vec<_>) =
            (0..ground.nodes).map(NodeIndex).partition(is_inside);
        let kind = KINDS[random.index(KINDS.len())];
        let at_ns = random.below(end_ns);
        let scale = LENGTHS_MS[random.index(LENGTHS_MS.len())];
        let until_ns = at_ns + 1_000_000 * (scale / 2 + random.below(scale));
        let rules = match kind {
            Kind::Power => {
                for node in inside {
                    let timed = |at_ns, action| TimedFault { at_ns, action };
                    faults.push(timed(at_ns, FaultAction::Crash(node, Crash::POWER)));
                    // Not every machine boots as quickly.
                    let boots_ns = until_ns + 1_000_000 * random.below(1_000);
                    faults.push(timed(boots_ns, FaultAction::Restart(node)));
                }
                continue;
            }
            Kind::Cut => {
                let op = FaultAction::Partition(vec![inside, outside]);
                faults.extend(numbers.standing(at_ns, until_ns, op));
                continue;
            }
            Kind::Clogged => LinkRules {
                state: LinkState::Clogged,
                ..LinkRules::default()
            },
            Kind::Slow => LinkRules {
                delay_ns: 1_000_000 * (10 + random.below(400)),
                jitter_ns: 1_000_000 * random.below(100),
                ..LinkRules::default()
            },
            Kind::Narrow => LinkRules {
                bytes_per_second: BYTES_PER_SECOND[random.index(2)],
                ..LinkRules::default()
            },
        };
        // Out of it, into it, or both.
        let ways = 1 + random.below(3);
        for one in &inside {
            for other in &outside {
                for (way, (from, to)) in [(1, (one, other)), (2, (other, one))] {
                    if ways & way != 0 {
                        let op = FaultAction::Link(*from, *to, rules);
                        faults.extend(numbers.standing(at_ns, until_ns, op));
                    }
                }
            }
        }
    }
    faults
}

/// Draws how far apart places are, where it is not as usual.
pub(crate) fn draw_latency(random: &mut Random) -> Option<LatencyMatrix> {
    if !random.chance(1, ONE_DISTANT_OF) {
        return None;
    }
    let mut latency = |choices: [u64; 3]| {
        let minimum_us = choices[random.index(3)];
        Latency::microseconds(minimum_us, minimum_us / 4)
    };
    let (cross_dc, same_dc) = (latency(BETWEEN_CENTRES_US), latency(BETWEEN_RACKS_US));
    let far_dc = latency(BETWEEN_CENTRES_US);
    Some(LatencyMatrix {
        same_dc,
        cross_dc,
        far_dc: (far_dc != cross_dc).then_some(far_dc),
        ..LatencyMatrix::default()
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn whatever_begins_ends_and_a_place_loses_power_as_a_whole() {
        let ground = Ground {
            nodes: 7,
            racks: 3,
            data_centres: 2,
            safety: Duration::from_secs(30),
        };
        let mut crashes = 0;
        for seed in 0..200 {
            let faults = draw(&mut Random::from_seed(seed), ground, &[Class::Places]);
            assert!(!faults.is_empty() || ground.data_centres == 1);
            let count = |is: fn(&FaultAction) -> bool| {
                faults.iter().filter(|fault| is(&fault.action)).count()
            };
            let begun = count(|action| matches!(action, FaultAction::Begin(..)));
            let ended = count(|action| matches!(action, FaultAction::End(_)));
            assert_eq!(begun, ended);
            let died = count(|action| matches!(action, FaultAction::Crash(..)));
            let back = count(|action| matches!(action, FaultAction::Restart(_)));
            assert_eq!(died, back);
            assert_ne!(died, 1, "no place has one node alone");
            crashes += died;
        }
        assert!(crashes > 0);
    }
}
