//! The product's features that a plan uses, so that a range of seeds can be checked for gaps.

use hedgerow_protocol::Encryption;

use super::Plan;
use super::release::Release;
use super::tiers::Tiers;

/// Whether a plan has something.
type Test = fn(&Plan) -> bool;

/// What a user chooses.
const FEATURES: [(&str, Test); 12] = [
    ("snapshots", |plan| plan.snapshots),
    ("objects", |plan| plan.objects),
    ("files", |plan| plan.files),
    ("clustered", |plan| plan.clustered),
    ("pair", |plan| plan.pair),
    ("management", |plan| plan.management),
    ("nbd", |plan| plan.nbd),
    ("compression", |plan| plan.policy.compression),
    ("deduplication", |plan| plan.policy.deduplication),
    ("encryption", |plan| {
        plan.policy.encryption != Encryption::None
    }),
    ("client-cache", |plan| plan.policy.client_cache),
    ("tiers", |plan| plan.tiers != Tiers::default()),
];

/// What befalls a cluster that has them.
const CIRCUMSTANCES: [(&str, Test); 5] = [
    ("large-io", |plan| plan.large_io),
    ("small-limits", |plan| !plan.knobs.is_empty()),
    ("bursts", |plan| plan.bursts),
    ("permanent-loss", |plan| !plan.losses.is_empty()),
    ("rolling-upgrade", |plan| plan.release != Release::Newest),
];

/// What excludes some features.
const EXCLUSIVE_CLASSES: [(&str, Test); 6] = [
    ("trash", |plan| plan.trash),
    ("events", |plan| plan.events && plan.disaster.is_none()),
    ("erasure", Plan::has_erasure),
    ("incidents", |plan| plan.incidents.is_some()),
    ("late-writes", |plan| {
        plan.late_writes && plan.disaster.is_none()
    }),
    ("recover", |plan| plan.disaster.is_some()),
];

/// How many of some plans have each feature.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct FeatureCounts {
    /// By name; those that no plan has are listed too.
    pub each: Vec<(&'static str, usize)>,
    /// Plans with two features or more.
    pub combined: usize,
}

impl FeatureCounts {
    /// Counts them.
    #[must_use]
    pub fn of(plans: impl Iterator<Item = Plan>) -> Self {
        let all = || {
            FEATURES
                .iter()
                .chain(&CIRCUMSTANCES)
                .chain(&EXCLUSIVE_CLASSES)
        };
        let mut counts = Self {
            each: all().map(|(name, _)| (*name, 0)).collect(),
            combined: 0,
        };
        for plan in plans {
            for ((_, count), (_, has)) in counts.each.iter_mut().zip(all()) {
                *count += usize::from(has(&plan));
            }
            let features = FEATURES.iter().filter(|(_, has)| has(&plan));
            counts.combined += usize::from(features.count() >= 2);
        }
        counts
    }
}

impl Plan {
    /// Whether its nodes have cache devices.
    pub(crate) fn has_caches(&self) -> bool {
        self.policy.client_cache
    }
}

impl Plan {
    pub(crate) fn has_erasure(&self) -> bool {
        !self.erasure.is_empty()
    }
}

impl Plan {
    /// Whether pools are retired, if the run ends with a healed cluster.
    pub(crate) fn retires_pools(&self) -> bool {
        self.wide_draws && self.pools > 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn most_seeds_combine_features_and_any_two_meet() {
        let plans: Vec<Plan> = crate::run::ordinary().take(1_000).collect();
        let combined = FeatureCounts::of(plans.iter().cloned()).combined;
        assert!(combined > 600, "{combined}");
        for (one, has_one) in FEATURES {
            for (other, has_other) in FEATURES.iter().chain(&CIRCUMSTANCES) {
                let both = plans.iter().filter(|plan| has_one(plan) && has_other(plan));
                assert!(both.count() >= 5, "{one} and {other}");
            }
        }
    }
}
