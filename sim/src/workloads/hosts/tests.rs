//! Tests of the classes: how often they are drawn, and that every step takes place.

use std::time::Duration;

use hedgerow_env::{Knob, Tuning};

use super::gatherings;
use crate::faults::nemesis::Numbers;
use crate::plan::{Class, Plan};
use crate::workloads::step_tests;
use crate::world::{Crash, FaultAction};

#[test]
fn about_one_seed_in_seven_has_each_class() {
    let plans: Vec<Plan> = (0..1_000).map(crate::run::draw).collect();
    let clustered = plans.iter().filter(|plan| plan.clustered).count();
    let paired = plans.iter().filter(|plan| plan.pair).count();
    let drawn = [clustered, paired];
    assert!(drawn.iter().all(|n| (100..=190).contains(n)), "{drawn:?}");
    for seed in 0..30 {
        assert!(crate::run::draw_with(seed, &[Class::Clustered]).clustered);
        assert!(crate::run::draw_with(seed, &[Class::Pair]).pair);
    }
}

/// Without faults the run passes, and has all these steps.
fn check(plan: Plan, steps: &str) {
    step_tests::check(without_faults(plan), "host workload", steps);
}

fn without_faults(plan: Plan) -> Plan {
    Plan {
        seed: 5,
        nodes: 3,
        shards: 2,
        pause: Duration::from_millis(500),
        safety: Duration::from_secs(25),
        wide_draws: true,
        ..plan
    }
}

#[test]
fn hosts_share_a_clustered_disk_through_every_portal() {
    let plan = Plan {
        clustered: true,
        ..Plan::plain()
    };
    let steps = "read write unmap swap miscompare preempt conflict snapshot copier-write \
                 copier-unmap extended-copy clone revert several-blocks unmap-ranges \
                 copy-segments write-same or-write write-and-verify";
    check(plan, steps);
}

/// Hosts that gather and scatter, for a holder that takes the disk back quickly.
fn coming_and_going() -> Plan {
    let mut plan = Plan {
        clustered: true,
        tuning: Some(Tuning::default()),
        ..without_faults(Plan::plain())
    };
    plan.knobs.insert(Knob::AloneMs, 100);
    plan
}

#[test]
fn a_clustered_disk_is_shared_and_taken_back_as_its_hosts_come_and_go() {
    check(coming_and_going(), "shared taken-back read write swap");
}

#[test]
fn a_sole_holder_may_be_killed_or_paused_at_each_step_of_sharing() {
    for (number, delay_us) in (0..).zip([0, 2_000, 5_000, 15_000]) {
        let mut plan = Plan {
            safety: Duration::from_secs(16),
            ..coming_and_going()
        };
        let (node, _) = gatherings::gathering(&plan, 0);
        let fault = [
            FaultAction::Down(node, Crash::KILL),
            FaultAction::Pause(node),
        ];
        let (from_ns, mut numbers) = (delay_us * 1_000, Numbers::GATHERINGS);
        let faults = numbers.standing(from_ns, from_ns + 7_000_000_000, fault[number % 2].clone());
        (plan.faults).push(gatherings::at_change(
            gatherings::GATHERING_NS,
            node,
            faults,
        ));
        check(plan, "read write swap");
    }
}

#[test]
fn hosts_follow_a_pair_through_planned_failovers() {
    let plan = Plan {
        pair: true,
        routed: true,
        ..Plan::plain()
    };
    let steps = "read write swap preempt conflict snapshot failover rerouted";
    check(plan, steps);
}

#[test]
fn nvme_hosts_resend_writes_whose_first_attempts_arrive_late() {
    let drawn = (0..1_000)
        .filter(|seed| crate::run::draw(*seed).nvme)
        .count();
    assert!((70..=150).contains(&drawn), "{drawn}");
    assert!((0..30).all(|seed| crate::run::draw_with(seed, &[Class::Nvme]).nvme));
    let plan = Plan {
        nvme: true,
        ..Plan::plain()
    };
    let steps = "read write write-zeroes deallocate flush resend reset stall takeover shutdown \
                 snapshot resize second-address several-blocks long-transfer mask";
    step_tests::check(without_faults(plan), "NVMe workload", steps);
}

#[test]
fn imports_end_without_their_first_node() {
    assert!((0..20).any(|seed| crate::run::draw(seed).imports));
    assert!((0..30).all(|seed| crate::run::draw_with(seed, &[Class::Imports]).imports));
    let plan = Plan {
        imports: true,
        safety: Duration::from_secs(1),
        ..without_faults(Plan::plain())
    };
    step_tests::check(
        plan,
        "import workload",
        "completed retried replaced cut-off paused",
    );
}
