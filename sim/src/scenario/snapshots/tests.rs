//! Tests of the class: how often it is drawn, that every step takes place, and the check of diffs.

use std::time::Duration;

use hedgerow_protocol::ChangedRange;

use super::{layout, readers};
use crate::scenario::{Class, Plan, step_coverage};

#[test]
fn about_one_seed_in_three_has_snapshots_and_any_can() {
    let drawn = (0..500).filter(|seed| Plan::draw(*seed).snapshots).count();
    assert!((115..=180).contains(&drawn), "{drawn}");
    assert!((0..50).all(|seed| Plan::draw_with(seed, &[Class::Snapshots]).snapshots));
}

#[test]
fn without_faults_every_kind_of_step_succeeds() {
    let plan = Plan {
        seed: 1,
        nodes: 3,
        shards: 2,
        pause: Duration::from_millis(500),
        safety: Duration::from_secs(45),
        snapshots: true,
        ..Plan::plain()
    };
    let steps = "snapshot snapshot-group snapshot-first-disk clone clone-of-clone write import \
                 read read-snapshot diff flatten revert resize schedule delete-snapshot delete-disk \
                 change-policy backup restore";
    step_coverage::check(plan, "snapshot workload", steps);
}

#[test]
fn a_diff_may_list_too_much_but_not_too_little() {
    let range = |block, is_zero| ChangedRange {
        offset: layout::offset(block),
        length: layout::BLOCK_BYTES,
        is_zero,
    };
    let is_right =
        |ranges: &[ChangedRange]| readers::judge_diff(ranges, &[1, 2], &[1, 0, 3]).is_ok();
    assert!(is_right(&[range(1, true), range(2, false)]));
    assert!(is_right(&[
        range(0, false),
        range(1, false),
        range(2, false)
    ]));
    assert!(!is_right(&[range(1, true)]));
    assert!(!is_right(&[range(1, true), range(2, true)]));
    assert!(!is_right(&[range(2, false), range(1, true)]));
    assert!(!is_right(&[
        range(1, true),
        range(2, false),
        range(3, true)
    ]));
}
