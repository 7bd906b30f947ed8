//! What a recovered root knows of reverts and prunes.

use hedgerow_protocol::WriterGap;

use super::*;
use crate::root::recovery::{Founding, Refounded, outline, refound};
use crate::shard::recovery::{FinishedRevert, Traces};

fn recover(root: &mut Root, traces: &Traces) -> Refounded {
    let former = outline(&root.state).unwrap().unwrap();
    let founding = Founding {
        cluster: ClusterId(2),
        table: former.table,
        survivors: former.nodes,
        is_complete: false,
        feature_level: former.least_level,
    };
    root.index += 1;
    refound(&mut root.state, root.index, &founding, traces).unwrap()
}

#[test]
fn a_recovery_keeps_the_level() {
    let (mut root, _) = cluster();
    for feature_level in [24, 25] {
        root.run(RootCommand::Finalise { feature_level });
        recover(&mut root, &Traces::default());
        let again = recover(&mut root, &Traces::default());
        assert_eq!(again.former_level, feature_level);
    }
}

#[test]
fn a_finished_revert_is_remembered_from_level_25_on() {
    let (mut root, a) = cluster();
    let one = root.snapshot(&a, "one");
    root.disk(root.revert_to(one));
    root.settle();
    root.run(trash::UPGRADE);
    root.disk(root.revert_to(one));
    let revert = root.work().1.remove(0);
    root.settle();

    let expected = FinishedRevert {
        watermark: one.watermark,
        writer: revert.writer,
        generation: revert.generation,
    };
    let done = recover(&mut root, &Traces::default());
    assert_eq!(done.disks[&a.disk].rules.reverts, [expected]);
}

#[test]
fn a_snapshot_that_a_shard_has_pruned_does_not_come_back() {
    let (mut root, a) = cluster();
    root.snapshot(&a, "one");
    let two = root.snapshot(&a, "two");
    let gap = WriterGap {
        previous: WriterId(0),
        next: two.watermark,
    };
    let mut traces = Traces::default();
    traces.pruned.insert(a.disk, vec![gap]);

    assert_eq!(recover(&mut root, &traces).deleted, ["a@one"]);
    assert_eq!(root.listed(&a), "two");
}

#[test]
fn a_flattened_clone_remembers_the_views_that_it_has_copied() {
    let (mut root, a) = cluster();
    root.run(trash::UPGRADE);
    let one = root.snapshot(&a, "one");
    let b = root.disk(clone(one, "b"));
    root.run(flatten(&b));
    root.run(flattened(&b, 0));

    let expected = LayerView {
        disk: a.disk,
        layer: a.layers[0],
        watermark: Some(one.watermark),
    };
    let done = recover(&mut root, &Traces::default());
    assert_eq!(done.disks[&b.disk].rules.flattened, [expected]);
}
