//! Tests of the class: how often it is drawn, and that every step takes place.

use std::time::Duration;

use crate::oracles::events::{COMPLETE, DELETE, EXPIRY, MARKER, PUT};
use crate::plan::{Class, Plan};
use crate::run::run_plan;
use crate::workloads::step_tests;
use crate::world::Recording;

#[test]
fn about_one_seed_in_five_has_buckets_and_any_can() {
    let has_workload = |plan: &Plan| plan.objects && plan.disaster.is_none();
    let drawn = (0..500).map(crate::run::draw).filter(has_workload).count();
    assert!((70..=120).contains(&drawn), "{drawn}");
    assert!((0..50).all(|seed| crate::run::draw_with(seed, &[Class::Objects]).objects));
}

#[test]
fn without_faults_every_kind_of_step_succeeds() {
    let plan = Plan {
        seed: 5,
        nodes: 3,
        shards: 2,
        pause: Duration::from_millis(500),
        safety: Duration::from_secs(60),
        objects: true,
        wide_draws: true,
        ..Plan::plain()
    };
    let steps = "put put-if precondition-failed get get-range slow-read list delete put-expiring \
                 replace-part complete-upload abort-upload abandon-upload get-version \
                 remove-versions list-versions snapshot clone flatten revert delete-snapshot \
                 delete-bucket clock-jump lock-object delete-refused shortening-refused lift-lock \
                 cover-locked retain-briefly bucket-deletion-refused backup restore many-parts \
                 get-part many-versions list-folders";
    step_tests::check(plan, "object workload", steps);
}

#[test]
fn encrypted_objects_are_read_back_and_no_disk_or_link_shows_their_plaintext() {
    let plan = Plan {
        seed: 5,
        nodes: 3,
        pause: Duration::from_millis(500),
        safety: Duration::from_secs(30),
        objects: true,
        encrypted_objects: true,
        ..Plan::plain()
    };
    assert_eq!(run_plan(&plan, Recording::Logs, false).verdict, Ok(()));
}

#[test]
fn a_third_of_the_seeds_with_buckets_have_events_and_any_can() {
    let has_workload = |plan: &Plan| plan.events && plan.objects && plan.disaster.is_none();
    let drawn = (0..500).map(crate::run::draw).filter(has_workload).count();
    assert!((15..=45).contains(&drawn), "{drawn}");
    assert!((0..50).all(|seed| has_workload(&crate::run::draw_with(seed, &[Class::Events]))));
}

#[test]
fn every_kind_of_event_arrives_and_a_full_queue_refuses_changes() {
    let plan = Plan {
        seed: 5,
        nodes: 3,
        pause: Duration::from_millis(500),
        safety: Duration::from_secs(30),
        objects: true,
        events: true,
        ..Plan::plain()
    };
    let steps = [PUT, COMPLETE, DELETE, MARKER, EXPIRY, "queue-full"];
    step_tests::check(plan, "event workload", &steps.join(" "));
}
