//! The rows that differ between two snapshots.

use super::super::reverts::revert;
use super::*;

fn diff_query(chain: &[LayerView], base: &[LayerView], from: Bytes, page_bytes: u32) -> RowQuery {
    let base = base.to_vec();
    row_query(
        chain,
        RowRead::Diff {
            base,
            from,
            page_bytes,
        },
    )
}

/// Each page as `a=1 -b`.
fn diff_pages(shard: &Shard, chain: &[LayerView], base: &[LayerView], limit: u32) -> Vec<String> {
    let (mut pages, mut next) = (Vec::new(), Some(Bytes::new()));
    while let Some(from) = next {
        let Ok(RowAnswer::Changes(page)) = shard.read(&diff_query(chain, base, from, limit)) else {
            panic!("expected changes");
        };
        let words = page.rows.iter().map(|(key, value)| match value {
            Some(value) => format!("{}={}", key.escape_ascii(), value.escape_ascii()),
            None => format!("-{}", key.escape_ascii()),
        });
        pages.push(Vec::from_iter(words).join(" "));
        next = page.next;
    }
    pages
}

/// In one page, and in pages of one row.
#[track_caller]
fn check_diff(shard: &Shard, chain: &[LayerView], base: &[LayerView], expected: &str) {
    assert_eq!(diff_pages(shard, chain, base, u32::MAX), [expected]);
    let mut single = diff_pages(shard, chain, base, 0);
    single.retain(|page| !page.is_empty());
    assert_eq!(single, Vec::from_iter(expected.split_whitespace()));
}

#[test]
fn a_diff_has_only_changed_values_also_across_a_revert() {
    let mut shard = with_rows("a=1 c=1 d=1 e=1");
    let [first, second, third] = [2, 4, 6].map(|watermark| [snapshot(1, watermark)]);
    shard.changed(&[live(1)], (3, 2), &changes("a=3 -c d=1 f="));
    shard.reverted(&revert(5, 4, &first));
    check_diff(&shard, &second, &first, "a=3 -c f=");
    check_diff(&shard, &second, &[], "a=3 d=1 e=1 f=");
    check_diff(&shard, &third, &second, "a=1 c=1 -f");
    check_diff(&shard, &third, &first, "");
}

#[test]
fn a_diff_of_a_clone_sees_what_it_inherits_and_no_flattening() {
    let (mut shard, chain) = (with_rows("a=1 c=1 d=1"), [live(2), snapshot(1, 2)]);
    let [first, second] = [3, 5].map(|watermark| [snapshot(2, watermark), snapshot(1, 2)]);
    shard.changed(&chain, (4, 3), &changes("-a c=4"));
    check_diff(&shard, &second, &[], "c=4 d=1");
    check_diff(&shard, &second, &first, "-a c=4");
    shard.steps(|from| flatten_step(container(2), &chain, from));
    check_diff(&shard, &[snapshot(2, 6)], &second, "");
}

#[test]
fn a_diff_over_unchanged_rows_takes_bounded_steps() {
    let mut shard = with_rows("z=1");
    shard.changed(&[live(1)], (2, 0), &many(3000, 1));
    shard.changed(&[live(1)], (4, 3), &changes("z=4"));
    let pages = diff_pages(&shard, &[snapshot(1, 5)], &[snapshot(1, 3)], u32::MAX);
    assert_eq!(pages, ["", "z=4"]);
}

#[test]
fn a_diff_needs_a_base_of_the_same_disk() {
    let query = diff_query(&[snapshot(1, 2)], &[snapshot(2, 2)], Bytes::new(), 0);
    let answer = with_rows("a=1").read(&query);
    assert!(matches!(answer, Err(ShardRefusal::Malformed { .. })));
}
