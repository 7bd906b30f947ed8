//! Tests of the class: how often it is drawn, and that every step takes place.

use std::time::Duration;

use crate::plan::{Class, Plan};
use crate::workloads::step_tests;

#[test]
fn about_one_seed_in_five_has_shares_and_any_can() {
    let drawn = crate::run::ordinary()
        .take(1_500)
        .filter(|plan| plan.files)
        .count();
    assert!((220..=340).contains(&drawn), "{drawn}");
    assert!((0..50).all(|seed| crate::run::draw_with(seed, &[Class::Files]).files));
}

#[test]
fn without_faults_every_kind_of_step_succeeds() {
    let plan = Plan {
        seed: 5,
        nodes: 3,
        shards: 2,
        pause: Duration::from_millis(500),
        safety: Duration::from_secs(60),
        files: true,
        wide_draws: true,
        ..Plan::plain()
    };
    let steps = "create link remove rename replace chmod shrink grow write-stable commit read \
                 read-tree read-snapshot refused repeat move new-verifier snapshot clone write-v4 \
                 allocate deallocate seek set-xattr remove-xattr overtake-write lock nlm-lock \
                 lock-denied downgrade backup restore locks-after-failover healed-lock-trial \
                 unlock-shared long-directory several-xattrs read-removed";
    step_tests::check(plan, "file workload", steps);
}
