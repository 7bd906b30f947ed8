//! What comes between initiators and portals: their connections are slow, stall, are cut, reset or lost to one side
//! alone, as TCP allows it. In some seeds, drawn from a stream of their own.
//!
//! Does not: lose, double, reorder or change what TCP delivers.

use hedgerow_env::Random;

use super::nemesis::{CUT, Numbers};
use crate::plan::Class;
use crate::plan::ground::Ground;
use crate::world::{FaultAction, LinkRules, LinkState, NodeIndex, TimedFault};

/// Of so many seeds one has such faults.
const ONE_STRUCK_OF: u64 = 2;
/// How many there are, at most.
const FAULTS_MAX: u64 = 12;
/// The scales of their lengths. Initiators wait 20 s for an answer, and connections 15 s for theirs.
const LENGTHS_MS: [u64; 4] = [20, 400, 4_000, 16_000];

/// Draws the faults of a safety phase.
pub(crate) fn draw(random: &mut Random, ground: Ground, wanted: &[Class]) -> Vec<TimedFault> {
    let mut faults = Vec::new();
    if !Class::ClientLinks.is_due(random, ONE_STRUCK_OF, wanted) {
        return faults;
    }
    let end_ns = u64::try_from(ground.safety.as_nanos()).expect("a run is short");
    let mut numbers = Numbers::CLIENT_LINKS;
    for _ in 0..=random.below(FAULTS_MAX) {
        let at_ns = random.below(end_ns);
        let scale = LENGTHS_MS[random.index(LENGTHS_MS.len())];
        let until_ns = at_ns + 1_000_000 * (scale / 2 + random.below(scale));
        let (kind, from_initiators) = (random.below(5), random.chance(1, 2));
        // The disk moves about: a fault of one portal alone would seldom meet anybody.
        for node in (0..ground.nodes).map(NodeIndex) {
            let ends = match from_initiators {
                true => (NodeIndex::INITIATORS, node),
                false => (node, NodeIndex::INITIATORS),
            };
            let rules = match kind {
                0 => LinkRules {
                    delay_ns: 1_000_000 * (1 + random.below(900)),
                    jitter_ns: 1_000_000 * random.below(200),
                    ..LinkRules::default()
                },
                1 => LinkRules {
                    state: LinkState::Clogged,
                    ..LinkRules::default()
                },
                2 => CUT,
                _ => {
                    let action = match kind {
                        3 => FaultAction::BreakConnections(ends.0, ends.1),
                        _ => FaultAction::HalfOpen(ends.0, ends.1),
                    };
                    faults.push(TimedFault { at_ns, action });
                    continue;
                }
            };
            let op = FaultAction::Link(ends.0, ends.1, rules);
            faults.extend(numbers.standing(at_ns, until_ns, op));
        }
    }
    faults
}
