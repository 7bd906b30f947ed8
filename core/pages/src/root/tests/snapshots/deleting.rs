//! Prunes, retained disks, and families that are deleted in any order.

use super::*;

#[test]
fn gaps_lie_between_survivors_and_one_prune_follows_another() {
    let (mut root, a) = cluster();
    let ids = ["s0", "s1", "s2", "s3", "s4", "s5"].map(|name| root.snapshot(&a, name));
    let marks = ids.map(|id| id.watermark.0);
    root.run(delete(ids[2]));
    let first = root.work().0.remove(0);
    assert_eq!(gaps(&first), [(marks[1], marks[3])]);
    for at in [5, 0, 3] {
        root.run(delete(ids[at]));
    }
    let lineage = root.attached(&a).1.unwrap();
    assert_eq!(lineage.retention.keep_below, ids[4].watermark);
    assert!(lineage.retention.revision > first.retention.revision);
    root.run(pruned(&first, 1));
    assert_eq!(gaps(&root.work().0[0]), gaps(&first));
    root.run(pruned(&first, 2));
    let second = root.work().0.remove(0);
    let unused = root.attached(&a).0.writer.0;
    assert_eq!(
        gaps(&second),
        [(0, marks[1]), (marks[1], marks[4]), (marks[4], unused)]
    );
    assert_eq!(second.deleted_at, None);
    root.idle(pruned(&first, 1));

    root.run(delete(ids[1]));
    root.run(delete(ids[4]));
    assert!(root.ancestry("a").has_history);
    root.settle();
    assert_eq!(root.ancestry("a"), DiskAncestry::default());
    assert_eq!(
        root.attached(&a).1.unwrap().retention.keep_below,
        WriterId(0)
    );
}

#[test]
fn a_deleted_snapshot_is_pruned_only_after_its_last_clone_is_dropped() {
    let (mut root, a) = cluster();
    let one = root.snapshot(&a, "one");
    let clones = ["b", "c"].map(|name| root.disk(clone(one, name)));
    root.run(delete(one));
    root.snapshot(&a, "one");
    for disk in &clones {
        root.disk(delete_disk(disk));
        assert_eq!(
            (root.listed(&a), root.work().0),
            ("[one] one".into(), Vec::new())
        );
        root.round();
    }
    assert_eq!((root.listed(&a), root.work().0.len()), ("one".into(), 1));
    assert_eq!(
        root.ancestors("a", Some("one")),
        [],
        "the name is the newer one's"
    );
}

#[test]
fn a_deleted_parent_is_retained_fenced_and_pruned_down_to_what_clones_see() {
    let (mut root, a) = cluster();
    let ids = ["s0", "s1", "s2", "s3"].map(|name| root.snapshot(&a, name));
    let (one, two) = (ids[1].watermark.0, ids[2].watermark.0);
    let single = |id, name| clone_with(id, name, |new, _, _| new.policy.replication_factor = 1);
    let (b, c) = (
        root.disk(single(ids[1], "b")),
        root.disk(single(ids[2], "c")),
    );
    root.run(hold(ids[3], "held", true));
    root.attached(&a);
    let known = query::cluster_state(&root.state).unwrap();
    assert!(!known.has_retained() && !root.list(None).has_retained());
    let deleted = root.disk(delete_disk(&a));
    assert_eq!(
        root.idle(delete_disk(&a)),
        RootOutcome::Disk(deleted.clone())
    );
    let state = query::cluster_state(&root.state).unwrap();
    assert!(state.has_retained() && state.index > known.index && root.list(None).has_retained());
    assert_eq!(
        root.labels(SnapshotQuery::Retained),
        ["a (deleted, kept for its clones)"]
    );
    assert_eq!(root.pending(&RootQuery::PendingDrops), []);
    assert_eq!(root.pending(&RootQuery::PendingFloors), [(1, vec![1, 2])]);
    let prune = root.work().0.remove(0);
    assert_eq!(gaps(&prune), [(0, one), (one, two), (two, u64::MAX)]);
    assert_eq!(prune.deleted_at, Some(deleted.generation));
    assert_eq!(prune.retention.keep_below, ids[2].watermark);
    root.settle();

    assert_eq!(root.listed(&a), "[s1] [s2]");
    assert_eq!(
        root.kind(attach(&a, HOLDER, root.index)),
        RefusalKind::NOT_FOUND
    );
    assert_eq!(root.kind(clone(ids[1], "d")), RefusalKind::NOT_FOUND);
    let compactor = RootCommand::GrantCompactor { disk: a.disk };
    let granted = root.run(compactor.clone());
    assert!(matches!(
        granted,
        RootOutcome::Snapshots(SnapshotOutcome::Granted(..))
    ));
    let drain = RootCommand::SetNodeState {
        node: NodeId(3),
        state: NodeState::Draining,
        reason: String::new(),
    };
    assert!(
        root.refused(drain)
            .to_string()
            .contains("3 copies of disk a (deleted")
    );

    root.disk(delete_disk(&c));
    root.round();
    assert_eq!(gaps(&root.work().0[0]), [(one, u64::MAX)]);
    root.disk(flatten(&b));
    root.run(flattened(&b, 0));
    assert_eq!(root.work().0, [], "the drop overtakes it");
    assert_eq!(root.pending(&RootQuery::PendingDrops), [(1, vec![1, 2])]);
    assert_eq!(root.kind(compactor), RefusalKind::NOT_FOUND);
    assert!(!root.list(None).has_retained());
    assert_eq!(root.labels(SnapshotQuery::Family(b.disk)), ["b"]);
}

/// Fails if a prune or a drop concerns something that a disk or its snapshot `s` reads through.
fn check_nothing_needed_goes(root: &Root) {
    let (prunes, _) = root.work();
    let drops = root.pending(&RootQuery::PendingDrops);
    for name in root.names() {
        let mut needed = root.ancestors(&name, None);
        if root.listed(&root.named(&name)) == "s" {
            needed.extend(root.ancestors(&name, Some("s")));
        }
        for id in needed {
            assert!(
                drops.iter().all(|(disk, _)| *disk != id.disk.0),
                "{id:?} of {name}"
            );
            let own = prunes.iter().filter(|prune| prune.disk.disk == id.disk);
            for prune in own {
                let covers = |gap: &(u64, u64)| gap.0 < id.watermark.0 && id.watermark.0 < gap.1;
                assert!(!gaps(prune).iter().any(covers), "{id:?} of {name}");
                assert!(prune.retention.keep_below >= id.watermark);
            }
        }
    }
}

/// Three disks, two snapshots and a flattening in all 720 orders, with prompt and with slow shards.
#[test]
fn a_family_is_deleted_in_any_order_and_leaves_no_row() {
    let (mut start, a) = cluster();
    let of_a = start.snapshot(&a, "s");
    let b = start.disk(clone(of_a, "b"));
    let of_b = start.snapshot(&b, "s");
    let c = start.disk(clone(of_b, "c"));
    start.disk(flatten(&b));
    let steps = [
        delete_disk(&a),
        delete_disk(&b),
        delete_disk(&c),
        delete(of_a),
        delete(of_b),
        flattened(&b, 0),
    ];
    for (order, is_prompt) in (0..720).flat_map(|order| [(order, true), (order, false)]) {
        let mut root = Root {
            state: start.state.clone(),
            index: start.index,
        };
        let (mut left, mut order) = (steps.to_vec(), order);
        while !left.is_empty() {
            let at = order % left.len();
            order /= left.len();
            let outcome = root.run(left.remove(at));
            assert!(!matches!(outcome, RootOutcome::Refused(_)), "{outcome:?}");
            check_nothing_needed_goes(&root);
            while is_prompt && root.round() {
                check_nothing_needed_goes(&root);
            }
        }
        root.settle();
        assert_eq!(root.tables_in_use(), Vec::<u8>::new());
    }
}
