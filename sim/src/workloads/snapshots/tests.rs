//! Tests of the class: how often it is drawn, that every step takes place, and the check of diffs.

use std::time::Duration;

use hedgerow_protocol::ChangedRange;

use super::layout::{self, Layout};
use super::readers;
use crate::plan::{Class, Plan};
use crate::workloads::step_tests;

#[test]
fn about_one_seed_in_three_has_snapshots_and_any_can() {
    let drawn = (0..500)
        .filter(|seed| crate::run::draw(*seed).snapshots)
        .count();
    assert!((115..=180).contains(&drawn), "{drawn}");
    assert!((0..50).all(|seed| crate::run::draw_with(seed, &[Class::Snapshots]).snapshots));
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
    step_tests::check(plan, "snapshot workload", steps);
}

#[test]
fn a_long_range_covers_a_whole_container_and_ends_within_its_disk() {
    let mut random = hedgerow_env::Random::from_seed(1);
    for layout in [Layout::SMALL, Layout::LARGE] {
        for blocks in 5..=layout.blocks_max() {
            let size_bytes = layout.size_bytes(blocks);
            let (offset, length) = layout.span(&layout.any_long_range(&mut random, size_bytes));
            assert!(length > 0 && offset + length <= size_bytes);
            let covers = offset < layout::CONTAINER_BYTES && offset + length > 2 << 20;
            assert!(covers || blocks < layout.first_blocks());
        }
    }
}

#[test]
fn a_diff_may_list_too_much_but_not_too_little() {
    let range = |block, is_zero| ChangedRange {
        offset: Layout::SMALL.offset(block),
        length: layout::BLOCK_BYTES,
        is_zero,
    };
    let is_right = |ranges: &[ChangedRange]| {
        readers::judge_diff(Layout::SMALL, ranges, &[1, 2], &[1, 0, 3]).is_ok()
    };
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
