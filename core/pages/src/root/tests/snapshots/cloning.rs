//! Clones, their chains, and flattening.

use hedgerow_protocol::{CHAIN_LAYERS_MAX, PlacementRule, PolicyChange, SetPolicy, TAG_READ_ONLY};

use super::*;

#[test]
fn a_clone_is_a_disk_of_its_own_in_the_family_of_its_parent() {
    let (mut root, a) = cluster();
    assert_eq!(root.labels(SnapshotQuery::Family(a.disk)), ["a"]);
    let one = root.snapshot(&a, "one");
    let request = clone_with(one, "b", |new, _, _| new.policy.replication_factor = 2);
    let b = root.disk(request.clone());
    assert_eq!((b.family, b.policy.replication_factor), (a.family, 2));
    assert_ne!(b.layers, a.layers);
    let identity = |name| root.list(Some(name)).entries[0].options.identity.unwrap();
    assert_ne!(identity("a"), identity("b"));
    assert_eq!(root.idle(request), RootOutcome::Disk(b.clone()));
    let link = root.ancestry("b").parent.unwrap();
    assert_eq!(
        (link.id, &*link.disk_name, &*link.snapshot_name),
        (one, "a", "one")
    );

    let two = root.snapshot(&b, "two");
    let c = root.disk(clone(two, "c"));
    assert_eq!(root.ancestors("c", None), [two, one]);
    let lineage = root.attached(&c).1.unwrap();
    assert!(lineage.retention.keeps_holes && lineage.retention.revision > 0);
    assert_eq!(lineage.ancestors.len(), 2);
    assert_eq!(root.labels(SnapshotQuery::Family(b.disk)), ["a", "b", "c"]);
}

#[test]
fn a_clone_must_fit_its_snapshot_and_its_quota() {
    let (mut root, a) = cluster();
    let one = root.snapshot(&a, "one");
    let mut reason = |edit: fn(&mut NewDisk)| {
        let request = clone_with(one, "b", |new, tenancy, consumes| {
            (tenancy.tenant, *consumes) = (ACME, true);
            edit(new);
        });
        root.refused(request).to_string()
    };
    assert!(reason(|new| new.size_bytes = GIB).contains("at least as large"));
    assert!(reason(|new| new.size_bytes = 26 * GIB).contains("quota exceeded"));
    assert!(reason(|new| new.container_bytes = 1 << 20).contains("container size"));
    assert!(reason(|new| new.policy.block_size = 65536).contains("block size"));
    assert!(reason(|new| new.name = "a".into()).contains("exists"));
    root.run(delete(one));
    assert_eq!(root.kind(clone(one, "b")), RefusalKind::NOT_FOUND);
    assert_eq!(root.kind(clone(one, "a")), RefusalKind::EXISTS);
}

#[test]
fn a_clone_of_a_live_disk_consumes_its_snapshot_and_that_of_a_retry() {
    let (mut root, a) = cluster();
    let consuming = |id| clone_with(id, "b", |_, _, consumes| *consumes = true);
    let first = root.snapshot(&a, "temporary");
    let b = root.disk(consuming(first));
    assert_eq!(root.idle(consuming(first)), RootOutcome::Disk(b.clone()));
    let second = root.snapshot(&a, "temporary");
    assert_eq!(root.disk(consuming(second)), b);
    root.settle();
    assert_eq!(root.listed(&a), "[temporary]");
    assert_eq!(root.ancestors("b", None), [first]);
    let ancestry = root.ancestry("a");
    assert!(ancestry.snapshots == 0 && ancestry.has_history);
}

#[test]
fn a_full_chain_is_cloned_again_after_flattening() {
    let (mut root, mut disk) = cluster();
    for depth in 1..CHAIN_LAYERS_MAX {
        let id = root.snapshot(&disk, "s");
        disk = root.disk(clone(id, &format!("c{depth}")));
    }
    let deep = root.snapshot(&disk, "deep");
    let refusal = root.refused(clone(deep, "x")).to_string();
    assert!(refusal.contains("hedgerow disk flatten c31"), "{refusal}");
    root.disk(flatten(&disk));
    root.run(flattened(&disk, 0));
    root.refused(clone(deep, "x"));
    let flat = root.snapshot(&disk, "flat");
    root.disk(clone(flat, "x"));
    // A revert brings the ancestors back for the disk, and lengthens no other chain.
    root.disk(root.revert_to(deep));
    assert_eq!(root.ancestors("c31", None).len(), CHAIN_LAYERS_MAX - 1);
    assert_eq!(root.ancestors("x", None), [flat]);
}

#[test]
fn a_clone_near_the_end_of_a_chain_is_flattened_unasked() {
    let (mut root, mut disk) = cluster();
    let feature_level = hedgerow_protocol::LEVEL_COUNTERS;
    root.run(RootCommand::Finalise { feature_level });
    let mut deepest = 0;
    for depth in 1..3 * CHAIN_LAYERS_MAX {
        let id = root.snapshot(&disk, "s");
        disk = root.disk(clone(id, &format!("c{depth}")));
        deepest = deepest.max(root.ancestors(&disk.name, None).len());
        // It is ignored unless the clone is being flattened.
        root.run(flattened(&disk, 0));
    }
    assert_eq!(deepest, 24);
}

#[test]
fn only_a_clone_is_read_only_and_it_stays_so() {
    let (mut root, a) = cluster();
    let one = root.snapshot(&a, "one");
    let mut read_only = DiskOptions::default();
    read_only.extensions.set(TAG_READ_ONLY, Vec::new());
    let request = clone_with(one, "b", |new, _, _| new.options = read_only.clone());
    let RootCommand::Snapshots(SnapshotCommand::Clone { disk: new, .. }) = request.clone() else {
        panic!("a clone was asked for");
    };
    let set = |disk: &DiskRecord, options| RootCommand::SetDiskOptions {
        disk: disk.disk,
        revision: 0,
        options,
    };
    assert_eq!(
        root.kind(RootCommand::CreateDiskWithOptions(*new)),
        RefusalKind::INVALID
    );
    assert_eq!(root.kind(set(&a, read_only)), RefusalKind::INVALID);

    let b = root.disk(request);
    root.disk(set(&b, DiskOptions::default()));
    for mut record in [4, 5, 6].map(node) {
        record.location.data_centre = "east".into();
        root.run(joining(record));
    }
    let change = PolicyChange {
        placement: Some(PlacementRule::RackAware),
        data_centres: Some(vec!["east".into()]),
        ..PolicyChange::default()
    };
    root.disk(RootCommand::SetPolicy(SetPolicy {
        disk: b.disk,
        revision: 1,
        change,
    }));
    let entry = root.list(Some("b")).entries.remove(0);
    assert!(entry.options.is_read_only() && entry.ancestry().is_read_only);
    let two = root.snapshot(&b, "two");
    for refused in [resize(&root.named("b"), 20 * GIB), root.revert_to(two)] {
        assert!(root.refused(refused).to_string().contains("read-only"));
    }
}

#[test]
fn a_flattened_clone_keeps_its_parent_until_its_earlier_snapshots_are_pruned() {
    let (mut root, a) = cluster();
    assert_eq!(root.kind(flatten(&a)), RefusalKind::INVALID);
    let one = root.snapshot(&a, "one");
    let b = root.disk(clone(one, "b"));
    root.run(delete(one));
    let early = root.snapshot(&b, "early");
    root.idle(flattened(&b, 0));
    root.disk(flatten(&b));
    let pending = crate::root::flattens(&root.state).unwrap();
    assert_eq!((pending.len(), pending[0].lineage.ancestors.len()), (1, 1));
    root.run(flattened(&b, pending[0].epoch));
    root.idle(flatten(&b));
    assert_eq!(
        root.snapshots(SnapshotQuery::Flattens),
        SnapshotAnswer::Flattens(Vec::new())
    );
    root.snapshot(&b, "late");
    assert_eq!(root.ancestors("b", None), []);
    assert_eq!(root.ancestors("b", Some("late")), []);
    assert_eq!(root.ancestors("b", Some("early")), [one]);

    root.run(delete(early));
    let prune = root.work().0.remove(0);
    root.run(pruned(&prune, 1));
    assert_eq!(
        root.listed(&a),
        "[one]",
        "a shard may still refer to its blobs"
    );
    root.run(pruned(&prune, 2));
    assert_eq!(
        (root.listed(&a), root.ancestry("b").parent),
        (String::new(), None)
    );
    assert!(root.attached(&b).1.unwrap().retention.keeps_holes);
}

#[test]
fn a_deleted_disk_that_a_clone_reads_keeps_its_deduplication_domain_with_its_tenant() {
    let (mut root, _) = cluster();
    let feature_level = hedgerow_protocol::LEVEL_SERVICES;
    root.run(RootCommand::Finalise { feature_level });
    let [staying, deleted] = [(2, "x"), (3, "y")].map(|(nonce, name)| {
        let mut command = create(nonce, name);
        if let RootCommand::CreateDisk { policy, .. } = &mut command {
            policy.deduplication = true;
        }
        root.disk(command)
    });
    let id = root.snapshot(&deleted, "s");
    let clone = root.disk(clone_with(id, "z", |disk, _, _| {
        (disk.policy.deduplication, disk.policy.replication_factor) = (true, 2);
    }));
    root.disk(delete_disk(&deleted));
    root.settle();
    let hand_over = RootCommand::Tenancy(TenancyCommand::ChangeDisk {
        disk: staying.disk,
        revision: root.list(Some("x")).entries[0].revision,
        policy: Box::default(),
        tenancy: Box::new(DiskTenancy {
            tenant: ACME,
            ..DiskTenancy::default()
        }),
    });
    assert_eq!(root.kind(hand_over.clone()), RefusalKind::IN_USE);

    root.disk(delete_disk(&clone));
    root.settle();
    assert_eq!(root.disk(hand_over).tenant, ACME);
}
