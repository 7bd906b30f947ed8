//! Rows under snapshots and clones, and steps over more rows than one takes.

use hedgerow_protocol::{INHERITED_ROWS_FOLLOW, ShardRequest};

use super::super::reverts::revert;
use super::*;
use crate::shard::moving;
use crate::shard::tests::splits::{both, cleared, copied};

impl Shard {
    fn flattened_rows(&mut self, chain: &[LayerView]) -> Vec<ShardCommand> {
        self.steps(|from| flatten_step(container(chain[0].disk.0), chain, from))
    }
}

#[test]
fn a_snapshot_keeps_only_what_it_saw() {
    let mut shard = with_rows("a=1 b=1 c=1");
    shard.changed(&[live(1)], (3, 2), &changes("a=3 -b d=3"));
    shard.changed(&[live(1)], (4, 2), &changes("a=4 -d"));
    shard.changed(&[live(1)], (6, 5), &changes("a=6 b=6"));
    assert_eq!(shard.rows(&[snapshot(1, 2)]), "a=1 b=1 c=1");
    assert_eq!(shard.rows(&[snapshot(1, 5)]), "a=4 c=1");
    assert_eq!(shard.rows(&[live(1)]), "a=6 b=6 c=1");
    assert_eq!(shard.versions(), 6);
    shard.pruned(&prune(7, 5, &[(0, 5)]));
    assert_eq!(shard.rows(&[snapshot(1, 5)]), "a=4 c=1");
    assert_eq!(shard.versions(), 4);
}

#[test]
fn a_clone_leaves_tombstones_only_over_inherited_rows() {
    let (mut shard, chain) = (with_rows("a=1 b=1"), [live(2), snapshot(1, 2)]);
    shard.changed(&chain, (3, 0), &changes("a=3 -b x=3"));
    shard.changed(&chain, (4, 0), &changes("-a -x -y"));
    assert_eq!(shard.rows(&chain), "");
    assert_eq!(
        shard.versions(),
        4,
        "the parent's two rows, and two tombstones"
    );
}

#[test]
fn a_page_over_tombstones_ends_before_its_first_row() {
    let (mut shard, chain) = (with_rows("z=1"), [live(2), snapshot(1, 3)]);
    shard.changed(&[live(1)], (2, 0), &many(3000, 1));
    shard.changed(&chain, (4, 0), &deletions(&many(3000, 1)));
    assert_eq!(shard.page_lengths(&chain, &scan("", "/", 9)), [0, 1]);
}

#[test]
fn a_flattened_clone_outlives_its_parent_under_its_old_chain() {
    let mut shard = with_rows("a=1 b=1");
    shard.changed(&[live(2), snapshot(1, 2)], (3, 0), &changes("-a c=3"));
    let chain = [live(3), snapshot(2, 4), snapshot(1, 2)];
    let inherited = |index| HistoryQuery::Inherited {
        container: ContainerId {
            index: ContainerIndex(index),
            ..container(3)
        },
        chain: chain.to_vec(),
        first_block: 0,
        end_block: 8,
    };
    for (index, expected) in [(0, Some(INHERITED_ROWS_FOLLOW)), (1, None)] {
        let answer = shard.ask(&inherited(index));
        assert!(matches!(answer, Ok(HistoryAnswer::Inherited { next, .. }) if next == expected));
    }
    shard.flattened_rows(&chain);
    shard.dropped(2);
    assert_eq!(shard.rows(&chain), "b=1 c=3");
    assert_eq!(shard.rows(&[live(3)]), "b=1 c=3");
    shard.dropped(3);
    assert_eq!(
        shard.refused(flatten_step(container(3), &chain, Vec::new())),
        ShardRefusal::Deleted
    );
    assert_eq!(shard.versions(), 2);
}

#[test]
fn a_row_deleted_after_flattening_stays_deleted_when_reverts_bring_the_parent_back() {
    let (mut shard, chain) = (with_rows("a=1"), [live(2), snapshot(1, 2)]);
    let (before, after) = ([snapshot(2, 3), snapshot(1, 2)], [snapshot(2, 5)]);
    shard.flattened_rows(&chain);
    shard.changed(&[live(2)], (4, 3), &changes("-a"));
    shard.reverted(&revert(6, 5, &before));
    assert_eq!(shard.rows(&chain), "a=1");
    shard.flattened_rows(&chain);
    assert_eq!(shard.rows(&after), "");
    shard.reverted(&revert(7, 5, &after));
    assert_eq!(
        (shard.rows(&chain), shard.rows(&before)),
        (String::new(), "a=1".into())
    );
}

#[test]
fn a_revert_keeps_a_buckets_configuration_from_level_11_on() {
    let level = hedgerow_protocol::LEVEL_GUARDS;
    for (feature_level, expected) in [(level - 1, "a=1 b=open"), (level, "a=1 b=closed k=log")] {
        let mut shard = with_rows("a=1 b=open");
        shard.accepted(vec![ShardCommand::Finalise { feature_level }]);
        shard.changed(&[live(1)], (3, 2), &changes("a=2 b=closed bb=2 k=log"));
        shard.reverted(&revert(4, 2, &[snapshot(1, 2)]));
        assert_eq!(shard.rows(&[live(1)]), expected);
        assert_eq!(shard.rows(&[snapshot(1, 2)]), "a=1 b=open");
    }
}

#[test]
fn flatten_revert_prune_and_drop_take_bounded_steps() {
    for (count, length) in [(1500, 1), (40, ROW_VALUE_BYTES_MAX)] {
        let (mut shard, rows) = (Shard::empty(), many(count, length));
        let total = |shard: &Shard, chain: &[LayerView]| -> usize {
            shard
                .page_lengths(chain, &scan("", "", u32::MAX))
                .iter()
                .sum()
        };
        shard.changed(&[live(1)], (1, 0), &rows);
        shard.changed(&[live(1)], (3, 2), &deletions(&rows));
        assert!(shard.flattened_rows(&[live(2), snapshot(1, 2)]).len() > 2);
        assert_eq!(
            (total(&shard, &[live(1)]), total(&shard, &[live(2)])),
            (0, count)
        );

        let steps = shard.reverted(&revert(4, 2, &[snapshot(1, 2)]));
        assert!(steps.len() > 2);
        let pruned = shard.pruned(&prune(5, 0, &[(0, 5)]));
        assert!(pruned.len() > 1 || length > 1);
        shard.accepted(steps);
        assert_eq!(
            (total(&shard, &[live(1)]), shard.versions()),
            (count, 2 * count)
        );

        let step = ShardCommand::Drop {
            disk: VirtualDiskId(2),
            family: FamilyId(1),
            layers: vec![LayerId(2)],
        };
        assert_eq!(shard.run(step), ShardOutcome::Dropped { finished: false });
        shard.dropped(2);
        shard.dropped(1);
        assert_eq!(shard.versions(), 0);
    }
}

#[test]
fn a_split_moves_long_rows_with_their_marks() {
    let (mut old, container, chain) = (Shard::empty(), both().0, [live(1)]);
    let put = |(sequence, change)| {
        command(Transact {
            container,
            ..attempt(&chain, 1, sequence, vec![change])
        })
    };
    let puts: Vec<_> = (1..)
        .zip(many(70, ROW_VALUE_BYTES_MAX / 2))
        .map(put)
        .collect();
    old.accepted([vec![fence_keeping(container, 1, 0)], puts.clone()].concat());
    let before = old.pages_in(container, &chain, &scan("", "", 99));

    let mut new = copied(&mut old);
    let query = RowQuery {
        container,
        ..row_query(&chain, RowRead::Get(Vec::new()))
    };
    let refusal = moving::refusal_of(&old.state, &ShardRequest::Rows(Box::new(query)));
    assert!(matches!(refusal, Ok(Some(ShardRefusal::Moved { .. }))));
    assert!(matches!(
        old.refused(puts[0].clone()),
        ShardRefusal::Moved { .. }
    ));
    new.run(ShardCommand::Open);
    cleared(&mut old);
    assert!(old.state.0.keys().all(|key| key[0] < keys::ROW));
    assert!(
        is_applied(&new.run(put((1, changes("z=1").remove(0))))),
        "as a duplicate"
    );
    assert!(new.pages_in(container, &chain, &scan("", "", 99)) == before);
}
