//! Tests of the class: that it is drawn, and that its incidents take place.

use std::time::Duration;

use super::*;
use crate::run::run_plan;
use crate::world::Recording;

#[test]
fn every_seed_that_asks_for_incidents_has_them() {
    let has_them = |seed: &u64| {
        crate::run::draw_with(*seed, &[Class::Incidents])
            .incidents
            .is_some()
    };
    let drawn = (0..100).filter(has_them).count();
    assert_eq!(drawn, 100);
}

#[test]
fn a_drive_is_replaced_and_then_a_node_is_killed() {
    let mut plan = Plan::plain();
    (plan.nodes, plan.pools, plan.safety) = (4, 2, Duration::from_secs(2));
    plan.incidents = Some(Incidents {
        node: NodeIndex(1),
        list: vec![Incident::DriveDies(DiskIndex(1))],
        stopped: NodeIndex(2),
    });
    let report = run_plan(&plan, Recording::Logs, false);
    assert_eq!(report.verdict, Ok(()));
    let mut lines = report.recorded.iter().map(|event| &event.text);
    for step in ["dies and is replaced", "health is ok", "is killed"] {
        assert!(lines.any(|text| text.contains(step)), "{step}");
    }
}
