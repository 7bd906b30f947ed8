//! Tests of the class: how often it is drawn, and a run with permanent losses.

use std::time::Duration;

use super::*;
use crate::plan::{Loss, Repair, Scope};
use crate::run::run_plan;
use crate::world::Recording;

#[test]
fn about_one_seed_in_four_codes_and_the_first_twenty_have_every_scheme() {
    let plans = Vec::from_iter((0..500).map(crate::run::draw));
    let drawn = plans.iter().filter(|plan| plan.has_erasure()).count();
    assert!((80..=160).contains(&drawn), "{drawn}");
    let first = Vec::from_iter(plans[..20].iter().filter(|plan| plan.has_erasure()));
    assert!(first.len() >= 3, "{}", first.len());
    for scheme in Scheme::ALL {
        assert!(
            first.iter().any(|it| it.erasure.contains(scheme)),
            "{scheme}"
        );
    }
    assert!((0..20).all(|seed| crate::run::draw_with(seed, &[Class::Erasure]).has_erasure()));
}

/// Seven nodes have 4+2, and a bucket codes its writes as they arrive. The drain is of a node that the
/// scheme needs, so the operator has to turn it off.
#[test]
fn coded_disks_and_buckets_outlive_a_lost_node_and_become_copies_for_a_drain() {
    let loss = |after_ns, repair| Loss {
        after_ns,
        scope: Scope::Node,
        choice: 0,
        repair,
        removes: true,
    };
    let rebuild = Repair::Rebuild {
        rebuild_after_ms: 1_000,
    };
    let mut plan = Plan {
        nodes: 7,
        racks: 7,
        hot_blocks: 64,
        pause: Duration::from_millis(200),
        safety: Duration::from_secs(15),
        objects: true,
        erasure: vec![Scheme::FourPlusTwo],
        losses: vec![loss(10_000_000_000, rebuild), loss(0, Repair::Drain)],
        ..Plan::plain()
    };
    plan.knobs.insert(Knob::CodedWriteBytes, 512);
    let report = run_plan(&plan, Recording::HashOnly, false);
    assert_eq!((report.verdict, report.excused), (Ok(()), None));
}
