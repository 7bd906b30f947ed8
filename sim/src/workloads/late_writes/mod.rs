//! The class `late-writes`: a host gives up hundreds of writes, and its successor uses another node.
//!
//! The trials run last, on the healed cluster, each with a new disk and faults of its own.
//!
//! | oracle | trial | demands |
//! | --- | --- | --- |
//! | `late-writes` | `takeover` | once the successor's writes are acknowledged, the old ones never take effect |
//! | `migration` | `migration` | a live migration without faults closes no connection |
//! | `cut-off` | `cut_off` | a node that cannot reach the root closes a connection whose write waits |
//!
//! Invariant: a plan without this class keeps its trace.

mod cut_off;
mod host;
mod migration;
mod takeover;
mod trial;

use std::collections::BTreeSet;

use hedgerow_env::Random;

use self::trial::Trial;
use super::journal::Journal;
use crate::cluster::Cluster;
use crate::cluster::console::Console;
use crate::failure::Failure;
use crate::plan::streams::identity_seed;
use crate::plan::{Class, Plan, Release};

/// Of so many seeds that can have the class, one has it.
const ONE_SEED_OF: u64 = 4;
const TAKEOVERS: u64 = 3;
/// Of so many seeds with the class, one has the long trial of a node that is cut off.
const ONE_IS_CUT_OFF_OF: u64 = 3;

/// Incidents and an old image may leave a node out of service, and the trials need every node.
pub(crate) fn draw(random: &mut Random, plan: &mut Plan, wanted: &[Class]) {
    if wanted.contains(&Class::LateWrites) {
        plan.restoration = None;
    }
    plan.late_writes = Class::LateWrites.is_due(random, ONE_SEED_OF, wanted)
        && plan.release == Release::Newest
        && plan.incidents.is_none()
        && plan.restoration.is_none();
}

/// Runs the trials, if the plan has the class.
///
/// # Errors
/// An oracle has fired.
pub(crate) async fn run(cluster: &Cluster, journal: &Journal) -> Result<(), Failure> {
    if !cluster.plan().late_writes {
        return Ok(());
    }
    journal.begins(cluster.world(), "late writes");
    let seed = identity_seed(cluster.plan().seed, "late writes", [0]);
    let mut random = Random::from_seed(seed);
    let mut steps = BTreeSet::new();
    let is_cut_off = random.chance(1, ONE_IS_CUT_OFF_OF);
    for number in 0..=TAKEOVERS + u64::from(is_cut_off) {
        let Some(trial) = Trial::draw(cluster, number, &mut random) else {
            return Ok(());
        };
        steps.extend(match number {
            0 => trial.run(migration::ORACLE, migration::run).await?,
            1..=TAKEOVERS => trial.run(takeover::ORACLE, takeover::run).await?,
            _ => trial.run(cut_off::ORACLE, cut_off::run).await?,
        });
    }
    Console::new(cluster).note(format!("late-writes workload: {steps:?}"));
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::workloads::step_tests;

    #[test]
    fn default_seeds_draw_the_class() {
        let drawn = (0..1_000).filter(|seed| crate::run::draw(*seed).late_writes);
        let drawn = drawn.count();
        assert!((80..=250).contains(&drawn), "{drawn}");
        assert!((0..30).all(|seed| crate::run::draw_with(seed, &[Class::LateWrites]).late_writes));
    }

    #[test]
    fn hosts_of_every_protocol_give_up_writes_and_migrate() {
        let plan = Plan {
            seed: 1,
            nodes: 3,
            late_writes: true,
            safety: Duration::from_secs(1),
            ..Plan::plain()
        };
        let steps =
            "Nbd Iscsi Nvme Isolated Paused LeavesOpen early-read cancelled switched closed";
        step_tests::check(plan, "late-writes workload", steps);
    }
}
