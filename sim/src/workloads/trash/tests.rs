//! Tests of the class: how often it is drawn, and that every step takes place.

use std::time::Duration;

use hedgerow_env::Knob;

use crate::plan::{Class, Plan};
use crate::run::run_plan;
use crate::workloads::step_tests;
use crate::world::Recording;

#[test]
fn about_one_seed_in_four_has_the_trash_and_any_can() {
    let drawn = (0..500)
        .filter(|seed| crate::run::draw(*seed).trash)
        .count();
    assert!((90..=170).contains(&drawn), "{drawn}");
    assert!((0..50).all(|seed| crate::run::draw_with(seed, &[Class::Trash]).trash));
}

#[test]
fn the_default_seeds_have_it_with_full_pools_clones_and_tenants() {
    let plans = Vec::from_iter((0..500).map(crate::run::draw).filter(|plan| plan.trash));
    assert!(plans.iter().any(|plan| plan.aged.is_some()));
    assert!(plans.iter().any(|plan| plan.snapshots));
    assert!(plans.iter().any(|plan| plan.management));
}

fn faultless() -> Plan {
    Plan {
        seed: 1,
        nodes: 3,
        shards: 2,
        pause: Duration::from_millis(500),
        safety: Duration::from_secs(60),
        trash: true,
        ..Plan::plain()
    }
}

#[test]
fn entries_beyond_the_first_page_are_not_taken_for_purged() {
    let mut plan = faultless();
    for knob in [Knob::RootAnswer, Knob::AuditPage] {
        plan.knobs.insert(knob, knob.least());
    }
    assert_eq!(run_plan(&plan, Recording::HashOnly, false).verdict, Ok(()));
}

#[test]
fn without_faults_every_kind_of_step_succeeds() {
    let steps = "delete-disk delete-share delete-bucket force undelete undelete-as undelete-clone \
                 read-clone read-snapshot skip-trash purge leave bar-host undelete-at-rest \
                 trash.expire";
    step_tests::check(faultless(), "trash workload", steps);
}
