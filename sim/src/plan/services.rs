//! Gives a plan's disks and buckets deduplication, encryption and client-side caching.
//!
//! The first disk's policy decides for all that hold data, so a tape needs no field for this. With
//! deduplication the clients write duplicates: see `contents`, `snapshots/duplicates` and
//! `objects/bodies`.
//!
//! Invariant: a plan whose first disk has none of the three keeps its trace.

use hedgerow_env::Random;
use hedgerow_protocol::{Encryption, Policy, Residence};

use super::actions::{OperatorAction, OperatorOp, PolicyEdit};
use super::classes::Class;
use super::{Plan, nanoseconds};

/// Of so many mixed seeds one has a service. Each is drawn by itself.
const ONE_SEED_OF: u64 = 3;

/// Draws the services. Who asks for the class gets deduplication, and disks that share data.
pub(crate) fn draw(random: &mut Random, plan: &mut Plan, wanted: &[Class]) {
    let is_wanted = wanted.contains(&Class::Services);
    let cipher = [Encryption::XChaCha20Poly1305, Encryption::Aes256Gcm][random.index(2)];
    let [deduplicates, encrypts, caches] = [(); 3].map(|()| random.chance(1, ONE_SEED_OF));
    let drawn = Policy {
        deduplication: deduplicates || is_wanted,
        encryption: if encrypts { cipher } else { Encryption::None },
        client_cache: caches,
        ..Policy::default()
    };
    for policy in plan.policies_mut() {
        *policy = with_those_of(&drawn, policy.clone());
    }
    if is_wanted && !plan.has_clones() {
        plan.objects = random.chance(1, 3);
        plan.snapshots = !plan.objects;
    }
    if caches && random.chance(1, 3) {
        switch_cache_off_and_on(random, plan);
    }
}

/// What is cached before the first change must not be served stale after the second.
fn switch_cache_off_and_on(random: &mut Random, plan: &mut Plan) {
    let half_ns = nanoseconds(plan.safety) / 2;
    for (from_ns, is_on) in [(0, false), (half_ns, true)] {
        let deed = OperatorOp::SetPolicy(PolicyEdit {
            client_cache: Some(is_on),
            ..PolicyEdit::default()
        });
        let at_ns = from_ns + random.below(half_ns);
        plan.operators.push(OperatorAction { at_ns, deed });
    }
    plan.operators.sort_by_key(|action| action.at_ns);
}

/// `policy` with the services of `model`.
pub(crate) fn with_those_of(model: &Policy, policy: Policy) -> Policy {
    Policy {
        deduplication: model.deduplication,
        encryption: model.encryption,
        client_cache: model.client_cache,
        residence: match model.residence {
            Residence::Auto => Residence::Auto,
            Residence::Hdd | Residence::Flash => policy.residence,
        },
        ..policy
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn services(plan: &Plan) -> (bool, Encryption, bool) {
        let policy = &plan.policy;
        (policy.deduplication, policy.encryption, policy.client_cache)
    }

    #[test]
    fn every_combination_is_drawn_and_half_of_the_seeds_have_some() {
        let drawn: Vec<_> = crate::run::ordinary()
            .take(1_500)
            .map(|plan| services(&plan))
            .collect();
        let none = services(&Plan::plain());
        let some = drawn.iter().filter(|one| **one != none).count();
        assert!((650..=850).contains(&some), "{some}");
        assert_eq!(drawn.iter().collect::<BTreeSet<_>>().len(), 12);
    }

    #[test]
    fn the_class_brings_disks_that_share_data() {
        for seed in 0..50 {
            let plan = crate::run::draw_with(seed, &[Class::Services]);
            assert!(plan.policy.deduplication && plan.has_clones(), "{seed}");
        }
    }
}
