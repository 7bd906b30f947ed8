//! Lulls: in the midst of the faults everything stays as it is for a while, what is broken broken, and clients go on.
//! That shows whether the cluster gets along with what has struck it, without the next fault or a healing that helps it
//! ([`service_watch`](crate::run::service_watch)).
//!
//! Invariant: what comes later comes as much later as the lull is long; nothing is left out.

use std::time::Duration;

use hedgerow_env::Random;

use crate::oracles::availability::TIMEOUT;
use crate::plan::{Class, Plan, nanoseconds};

/// Of so many seeds without a scenario one has a lull.
const ONE_OUT_OF: u64 = 8;
/// Runs of larger clusters are costly enough.
const NODES_MAX: u16 = 8;
/// Longer than clients may have to wait, and than it takes to ask why.
const LENGTH: Duration = Duration::from_secs(TIMEOUT.as_secs() + 10);

/// Gives some plans a lull.
pub(crate) fn draw(random: &mut Random, plan: &mut Plan, wanted: &[Class]) {
    if !Class::Lulls.is_due(random, ONE_OUT_OF, wanted) || plan.nodes > NODES_MAX {
        return;
    }
    let begins_ns = random.below(nanoseconds(plan.safety));
    let length_ns = nanoseconds(LENGTH);
    let delay = |at_ns: &mut u64| *at_ns += length_ns * u64::from(*at_ns > begins_ns);
    plan.faults
        .iter_mut()
        .for_each(|fault| delay(&mut fault.at_ns));
    plan.moves.iter_mut().for_each(|one| delay(&mut one.at_ns));
    plan.operators
        .iter_mut()
        .for_each(|one| delay(&mut one.at_ns));
    plan.splits
        .iter_mut()
        .for_each(|split| delay(&mut split.at_ns));
    plan.additions
        .iter_mut()
        .for_each(|one| delay(&mut one.at_ns));
    if let Some(restoration) = &mut plan.restoration {
        delay(&mut restoration.image_at_ns);
    }
    plan.safety += LENGTH;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_strikes_in_a_lull_and_nothing_is_left_out() {
        for seed in 0..50 {
            let usual = crate::run::draw(seed);
            if usual.nodes > NODES_MAX {
                continue;
            }
            let mut plan = usual.clone();
            draw(&mut Random::from_seed(seed), &mut plan, &[Class::Lulls]);
            assert_eq!(plan.faults.len(), usual.faults.len());
            assert_eq!(plan.safety, usual.safety + LENGTH);
            let delays = plan
                .faults
                .iter()
                .zip(&usual.faults)
                .map(|(now, before)| now.at_ns - before.at_ns);
            let delays: Vec<u64> = delays.collect();
            assert!(delays.is_sorted(), "seed {seed}: {delays:?}");
            assert!(
                delays
                    .iter()
                    .all(|delay| [0, nanoseconds(LENGTH)].contains(delay))
            );
        }
    }
}
