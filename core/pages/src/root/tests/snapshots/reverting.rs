//! Reverts: what refuses them, what they refuse, and what they undo.

use hedgerow_env::MapEpoch;

use super::*;

#[test]
fn a_disk_has_no_writer_until_every_shard_has_reverted() {
    let (mut root, a) = cluster();
    let (one, two) = (root.snapshot(&a, "one"), root.snapshot(&a, "two"));
    let (grown, _) = root.resized(resize(&root.named("a"), 20 * GIB));
    let request = root.revert_to(one);
    let begun = root.disk(request.clone());
    assert_eq!(begun.size_bytes, 10 * GIB);
    assert_eq!(begun.generation.0, grown.generation.0 + 2);
    assert_eq!(root.idle(request.clone()), RootOutcome::Disk(begun.clone()));
    let revert = root.work().1.remove(0);
    assert_eq!(revert.generation, begun.generation);
    assert_eq!(revert.source[0].watermark, Some(one.watermark));
    assert_eq!(revert.retention.keep_below, two.watermark);
    assert!(revert.writer > two.watermark);
    for group in [2, 1] {
        assert!(root.ancestry("a").is_reverting);
        for refused in [
            attach(&a, HOLDER, root.index),
            RootCommand::GrantCompactor { disk: a.disk },
            resize(&begun, 20 * GIB),
            root.revert_to(two),
            delete(one),
        ] {
            assert_eq!(root.kind(refused), RefusalKind::IN_USE);
        }
        root.run(reverted(&revert, group));
        root.idle(reverted(&revert, group));
    }
    assert!(root.attached(&a).0.writer > revert.writer);
    root.idle(request.clone());
    assert_eq!(root.listed(&a), "one two");

    // What is delayed of the first revert neither repeats it nor ends the second.
    root.detach(a.disk);
    root.disk(root.revert_to(two));
    root.idle(reverted(&revert, 1));
    root.settle();
    assert_eq!(root.kind(request), RefusalKind::CHANGED);
}

#[test]
fn a_disk_that_is_attached_protected_being_cut_or_over_quota_is_not_reverted() {
    let (mut root, a) = cluster();
    let one = root.snapshot(&a, "one");
    let owned = |name, gib: u64| {
        clone_with(one, name, |new, tenancy, _| {
            (new.size_bytes, tenancy.tenant) = (gib * GIB, ACME)
        })
    };
    let b = root.disk(owned("b", 20));
    let large = root.snapshot(&b, "large");
    root.attached(&b);
    assert!(
        root.refused(root.revert_to(large))
            .to_string()
            .contains("disconnect its hosts")
    );
    root.detach(b.disk);
    let (cut, _) = root.resized(resize(&root.named("b"), GIB));
    assert!(matches!(
        root.refused(root.revert_to(large)),
        RootRefusal::Cutting { .. }
    ));
    root.disk(RootCommand::CutDone {
        disk: b.disk,
        generation: cut.generation,
        end_bytes: 20 * GIB,
    });
    let c = root.disk(owned("c", 10));
    assert_eq!(
        root.kind(root.revert_to(large)),
        RefusalKind::QUOTA_EXCEEDED
    );
    root.disk(delete_disk(&c));
    root.disk(root.revert_to(large));
    assert_eq!(root.kind(owned("d", 10)), RefusalKind::QUOTA_EXCEEDED);
    assert_eq!(root.pending(&RootQuery::PendingFloors), [], "overtaken");

    let options = DiskOptions {
        protected: true,
        ..DiskOptions::default()
    };
    root.disk(RootCommand::SetDiskOptions {
        disk: a.disk,
        revision: 0,
        options,
    });
    assert_eq!(root.kind(root.revert_to(one)), RefusalKind::PROTECTED);
}

#[test]
fn deleting_the_disk_overtakes_its_revert() {
    for has_clone in [false, true] {
        let (mut root, a) = cluster();
        let one = root.snapshot(&a, "one");
        if has_clone {
            root.disk(clone(one, "b"));
        }
        root.disk(root.revert_to(one));
        let revert = root.work().1.remove(0);
        assert!(root.disk(delete_disk(&a)).generation > revert.generation);
        assert_eq!(root.work().1, []);
        assert_eq!(root.idle(reverted(&revert, 1)), RootOutcome::Done);
    }
}

#[test]
fn a_revert_undoes_flattening_only_if_its_snapshot_needs_the_parent() {
    let (mut root, a) = cluster();
    let one = root.snapshot(&a, "one");
    let b = root.disk(clone(one, "b"));
    let early = root.snapshot(&b, "early");
    root.disk(flatten(&b));
    root.disk(root.revert_to(early));
    assert_eq!(root.work().1[0].source.len(), 2);
    assert_eq!(crate::root::flattens(&root.state), Ok(Vec::new()));
    root.idle(flattened(&b, 1));
    root.settle();
    root.idle(flattened(&b, 0));
    root.run(flattened(&b, 1));
    let late = root.snapshot(&b, "late");
    for (id, flattening) in [(late, Flattening::Done), (early, Flattening::NotAsked)] {
        root.disk(root.revert_to(id));
        root.settle();
        assert_eq!(root.ancestry("b").flattening, flattening);
    }
    root.run(delete(early));
    root.settle();
    assert_eq!(root.ancestors("b", None), [one]);
}

#[test]
fn prunes_and_reverts_wait_for_the_new_shard_of_a_split() {
    use crate::root::snapshots::work::{Lane, lanes};
    let (mut root, a) = cluster();
    let ids = ["one", "two", "three"].map(|name| root.snapshot(&a, name));
    root.run(delete(ids[0]));
    root.disk(root.revert_to(ids[1]));
    let (group, epoch) = (GroupId(1), MapEpoch(2));
    root.run(RootCommand::SplitShard { group, epoch });
    root.run(delete(ids[2]));
    let (prunes, reverts) = root.work();
    let all = [1, 2, 3].map(GroupId);
    assert!(prunes[0].groups == all && reverts[0].groups == all);
    assert_eq!(
        lanes(&root.state).unwrap().len(),
        4,
        "it does not serve yet"
    );
    root.round();
    assert_eq!(root.work().0[0].groups, all, "begun during the split");
    root.run(RootCommand::ShardOpened { group: all[2] });
    assert_eq!(
        Vec::from_iter(lanes(&root.state).unwrap()),
        all.map(Lane::Prunes)
    );
}
