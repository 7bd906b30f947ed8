//! `Create`, holds, and what grants and lists say of snapshots.

use hedgerow_protocol::{HOLDS_MAX, TenancyAnswer, TenancyQuery};

use super::*;
use crate::root::listing::SUMMARY_FROM_DISKS;

#[test]
fn a_snapshot_is_a_writer_id_between_two_grants_and_changes_no_disk() {
    let (mut root, a) = cluster();
    assert_eq!(root.attached(&a).1, None, "no snapshot, no lineage");
    let new = root.paused(&[&a], "one");
    let before = root.named("a");
    let made = root.records(take(new.clone()));
    assert_eq!(root.named("a"), before);
    let (grant, lineage) = root.attached(&a);
    let (watermark, lineage) = (made[0].id.watermark, lineage.unwrap());
    assert!(before.attachments[0].writer < watermark && watermark < grant.writer);
    assert_eq!(lineage.retention.keep_below, watermark);
    assert!(!lineage.retention.keeps_holes && lineage.ancestors.is_empty());
    let again = root.run(attach(&a, HOLDER, grant.disk.attachments[0].nonce));
    let granted = SnapshotOutcome::Granted(Box::new(grant), lineage);
    assert_eq!(again, RootOutcome::Snapshots(granted));

    let retried = root.idle(take(new));
    assert_eq!(
        retried,
        RootOutcome::Snapshots(SnapshotOutcome::Snapshots(made))
    );
    let twin = root.paused(&[&a], "one");
    let refusal = root.refused(take(twin));
    assert_eq!(RefusalKind::from(&refusal), RefusalKind::EXISTS);
    assert_eq!(
        refusal.to_string(),
        "disk a already has a snapshot called \"one\""
    );
}

#[test]
fn a_delayed_snapshot_is_refused_once_any_of_its_disks_is_written_again() {
    let (mut root, a) = cluster();
    let b = root.disk(create(2, "b"));
    let late = root.paused(&[&a, &b], "one");
    root.attached(&b);
    assert_eq!(root.idle(take(late)), NOT_QUIESCENT);
    let new = root.paused(&[&a, &b], "one");
    let made = root.records(take(new.clone()));
    assert_eq!(made[0].id.watermark, made[1].id.watermark);
    // Both are deleted before their holder has resumed, and then a copy of the command arrives.
    root.run(delete(made[0].id));
    assert_eq!(root.kind(take(new.clone())), RefusalKind::INVALID);
    root.run(delete(made[1].id));
    assert_eq!(root.idle(take(new)), NOT_QUIESCENT);
}

#[test]
fn a_snapshot_waits_for_a_holder_for_floors_and_for_the_end_of_a_cut() {
    let (mut root, a) = cluster();
    let floors_applied = |root: &mut Root| {
        let (disk, generation) = (a.disk, root.named("a").generation);
        for group in [GroupId(1), GroupId(2)] {
            root.run(RootCommand::FloorApplied {
                disk,
                generation,
                group,
            });
        }
    };
    let mut new = root.paused(&[&a], "one");
    root.detach(a.disk);
    new.disks[0].1 = root.named("a").generation;
    assert_eq!(root.idle(take(new)), NOT_QUIESCENT, "detached");

    let session = session(2, 1);
    root.granted(attach(&a, session, 1));
    let renewed_at = root.renewed_at(session).unwrap();
    root.run(RootCommand::ExpireLease {
        session,
        renewed_at,
    });
    let new = root.paused(&[&a], "one");
    assert_eq!(root.idle(take(new.clone())), NOT_QUIESCENT, "not fenced");
    floors_applied(&mut root);
    root.records(take(new));

    root.detach(a.disk);
    root.resized(resize(&root.named("a"), GIB));
    floors_applied(&mut root);
    let new = root.paused(&[&a], "two");
    assert_eq!(root.idle(take(new)), NOT_QUIESCENT, "not zeroed");
}

#[test]
fn a_wrong_request_is_refused_with_its_reason() {
    let (mut root, a) = cluster();
    let good = root.paused(&[&a], "one");
    let mut reason = |edit: fn(&mut NewSnapshots)| {
        let mut new = good.clone();
        edit(&mut new);
        root.refused(take(new)).to_string()
    };
    assert!(reason(|new| new.name = "a@b".into()).contains("letters"));
    assert!(reason(|new| new.description = "x".repeat(1025)).contains("1024 bytes"));
    assert!(reason(|new| new.disks.clear()).contains("1 to 64"));
    assert!(reason(|new| new.disks.push(new.disks[0])).contains("twice"));
}

#[test]
fn a_tenant_finds_nothing_of_another() {
    let (mut root, a) = cluster();
    let id = root.snapshot(&a, "one");
    let (disk, owner) = (a.disk, Some(ACME));
    let new = root.paused(&[&a], "two");
    let mut commands = vec![
        take(NewSnapshots { owner, ..new }),
        command(SnapshotCommand::SetSchedule {
            disk,
            owner,
            revision: 0,
            schedule: None,
        }),
    ];
    for mut one in [
        delete(id),
        hold(id, "h", true),
        clone(id, "b"),
        flatten(&a),
        root.revert_to(id),
    ] {
        use SnapshotCommand::{Clone, Delete, Flatten, Hold, Revert};
        if let RootCommand::Snapshots(
            Delete { owner, .. }
            | Hold { owner, .. }
            | Clone { owner, .. }
            | Flatten { owner, .. }
            | Revert { owner, .. },
        ) = &mut one
        {
            *owner = Some(ACME);
        }
        commands.push(one);
    }
    for one in commands {
        assert_eq!(root.kind(one.clone()), RefusalKind::NOT_FOUND, "{one:?}");
    }
}

#[test]
fn a_hold_stops_a_deletion_unless_it_is_forced() {
    let (mut root, a) = cluster();
    let id = root.snapshot(&a, "one");
    for name in ["y", "x", "y"] {
        root.records(hold(id, name, true));
    }
    assert!(
        root.refused(delete(id))
            .to_string()
            .contains("holds (x, y)")
    );
    assert_eq!(root.records(hold(id, "y", false))[0].holds, ["x"]);
    for number in 1..HOLDS_MAX {
        root.records(hold(id, &format!("h{number}"), true));
    }
    assert_eq!(root.kind(hold(id, "z", true)), RefusalKind::QUOTA_EXCEEDED);
    let (owner, force) = (None, true);
    root.run(command(SnapshotCommand::Delete { id, owner, force }));
    assert_eq!(root.kind(hold(id, "x", true)), RefusalKind::NOT_FOUND);
    assert_eq!(root.idle(delete(id)), RootOutcome::Done);
}

#[test]
fn pages_skip_deleted_snapshots_that_clones_keep() {
    let (mut root, a) = cluster();
    let ids = ["s0", "s1", "s2", "s3", "s4", "s5"].map(|name| root.snapshot(&a, name));
    for (id, name) in ids[1..4].iter().zip(["b", "c", "d"]) {
        root.disk(clone(*id, name));
        root.run(delete(*id));
    }
    let page = |after| {
        let (disk, limit, with_deleted) = (a.disk, 2, false);
        match root.snapshots(SnapshotQuery::Page {
            disk,
            after,
            limit,
            with_deleted,
        }) {
            SnapshotAnswer::Page {
                snapshots,
                has_more,
            } => (Vec::from_iter(snapshots.iter().map(|one| one.id)), has_more),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(page(WriterId(0)), (vec![ids[0], ids[4]], true));
    assert_eq!(page(ids[4].watermark), (vec![ids[5]], false));
    assert_eq!(page(WriterId(u64::MAX)), (Vec::new(), false));
    assert_eq!(root.listed(&a), "s0 [s1] [s2] [s3] s4 s5");
    assert_eq!(
        root.snapshots(SnapshotQuery::ById(ids[1])),
        SnapshotAnswer::Source(None)
    );
    assert_eq!(root.ancestry("a").snapshots, 3);
}

#[test]
fn a_snapshot_leaves_the_polled_list_unchanged() {
    let (mut root, a) = cluster();
    for number in 0..SUMMARY_FROM_DISKS {
        root.disk(create(100 + number, &format!("d{number}")));
    }
    let new = root.paused(&[&a], "one");
    let known = root.list(None).revision().unwrap();
    root.records(take(new));
    let poll = |known| root.ask(&RootQuery::Tenancy(TenancyQuery::EntriesUnless(known)));
    assert_eq!(poll(known), RootAnswer::Tenancy(TenancyAnswer::Unchanged));
    let RootAnswer::Tenancy(TenancyAnswer::Page { entries, .. }) = poll(0) else {
        panic!("the list is of another revision");
    };
    assert_eq!(entries.entries[0].ancestry(), DiskAncestry::default());
    assert_eq!(root.list(None).entries[0].ancestry().snapshots, 1);
}
