//! Buckets: their creation, reports, quota, deletion, clones and reverts.

mod locks;

use hedgerow_protocol::{
    BUCKET_ADDRESS_BYTES, BucketCommand, BucketEntry, BucketPage, BucketQuery, BucketReport,
    BucketShape, BucketUsage, Extensions, LEVEL_OBJECTS, PolicyChange, TenancyAnswer, TenancyQuery,
};

use super::*;
use crate::root::listing::{self, SUMMARY_FROM_DISKS};

fn at_level_6() -> Root {
    let (mut root, _) = cluster();
    let feature_level = LEVEL_OBJECTS;
    root.run(RootCommand::Finalise { feature_level });
    root
}

fn shape() -> BucketShape {
    BucketShape {
        partitions: 4,
        created: WallTime(5),
        container: Some("My Files".into()),
        extensions: Extensions::default(),
    }
}

fn owned_by(tenant: TenantId) -> Box<DiskTenancy> {
    Box::new(DiskTenancy {
        tenant,
        ..DiskTenancy::default()
    })
}

fn bucket_with(name: &str, tenant: TenantId, edit: impl FnOnce(&mut NewDisk)) -> RootCommand {
    let mut disk = Box::new(NewDisk {
        nonce: (name.bytes()).fold(9, |nonce, byte| nonce * 31 + u64::from(byte)),
        name: name.into(),
        size_bytes: BUCKET_ADDRESS_BYTES,
        container_bytes: DEFAULT_CONTAINER_BYTES,
        policy: Policy::default(),
        description: String::new(),
        options: DiskOptions::default(),
    });
    disk.options.set_bucket(&shape());
    edit(&mut disk);
    let tenancy = owned_by(tenant);
    RootCommand::Tenancy(TenancyCommand::CreateDisk { disk, tenancy })
}

fn bucket(name: &str, tenant: TenantId) -> RootCommand {
    bucket_with(name, tenant, |_| {})
}

/// A report of `held` GiB stored and `reserved` GiB reserved.
fn reporting(disk: &DiskRecord, sequence: u64, held: u64, reserved: u64) -> BucketReport {
    BucketReport {
        disk: disk.disk,
        generation: disk.generation,
        sequence,
        usage: BucketUsage {
            objects: held,
            bytes: held * GIB,
            total_bytes: held * GIB,
        },
        reserved_bytes: reserved * GIB,
        is_settled: false,
        due: None,
        extensions: Extensions::default(),
    }
}

fn report(disk: &DiskRecord, sequence: u64, held: u64, reserved: u64) -> RootCommand {
    RootCommand::Buckets(BucketCommand::Report(reporting(
        disk, sequence, held, reserved,
    )))
}

fn settled(disk: &DiskRecord, sequence: u64, held: u64, due: Option<u64>) -> RootCommand {
    RootCommand::Buckets(BucketCommand::Report(BucketReport {
        is_settled: true,
        due: due.map(WallTime),
        ..reporting(disk, sequence, held, held)
    }))
}

fn delete_empty(disk: &DiskRecord, sequence: u64) -> RootCommand {
    RootCommand::Buckets(BucketCommand::Delete {
        disk: disk.disk,
        generation: disk.generation,
        sequence,
    })
}

fn change(disk: &DiskRecord, revision: u64, tenant: TenantId, protected: bool) -> RootCommand {
    RootCommand::Tenancy(TenancyCommand::ChangeDisk {
        disk: disk.disk,
        revision,
        policy: Box::new(PolicyChange {
            protected: Some(protected),
            ..PolicyChange::default()
        }),
        tenancy: owned_by(tenant),
    })
}

fn clone_bucket(id: SnapshotId, name: &str) -> RootCommand {
    clone_with(id, name, |disk, tenancy, _| {
        (disk.size_bytes, tenancy.tenant) = (BUCKET_ADDRESS_BYTES, ACME);
    })
}

impl Root {
    fn held_bucket(&mut self, name: &str, tenant: TenantId) -> DiskRecord {
        let made = self.disk(bucket(name, tenant));
        self.attached(&made).0.disk
    }

    fn buckets(&self, query: BucketQuery) -> BucketPage {
        match self.ask(&RootQuery::Buckets(query)) {
            RootAnswer::Buckets(page) => page,
            other => panic!("{other:?}"),
        }
    }

    fn bucket_entry(&self, name: &str) -> BucketEntry {
        (self.buckets(BucketQuery::Named(name.into())).buckets).remove(0)
    }

    fn bucket_names(&self, query: BucketQuery) -> (String, Option<String>) {
        let page = self.buckets(query);
        let names = page.buckets.into_iter().map(|one| one.disk.record.name);
        (Vec::from_iter(names).join(" "), page.next)
    }

    fn due_buckets(&self, now: u64) -> String {
        let (now, after) = (WallTime(now), String::new());
        self.bucket_names(BucketQuery::Due { now, after }).0
    }

    fn acme_gib(&self) -> u64 {
        match self.ask(&RootQuery::Tenancy(TenancyQuery::TenantById(ACME))) {
            RootAnswer::Tenancy(TenancyAnswer::Tenants { tenants, .. }) => {
                tenants[0].provisioned_bytes / GIB
            }
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn below_level_6_the_tag_is_as_unknown_as_it_is_to_an_older_build() {
    let (mut root, a) = cluster();
    let id = root.snapshot(&a, "s");
    let reason = "disk options: field 0x8003 is critical and unknown to this release";
    let cloned = clone_with(id, "copy", |disk, _, _| disk.options.set_bucket(&shape()));
    for command in [bucket("photos", ACME), bucket("b", ACME), cloned] {
        assert_eq!(root.refused(command).to_string(), reason);
    }
}

#[test]
fn a_bucket_has_a_valid_shape_and_keeps_it_and_its_size() {
    let mut root = at_level_6();
    let no_partitions = |new: &mut NewDisk| new.options.set_bucket(&BucketShape::default());
    for command in [
        bucket("ab", ACME),
        bucket_with("photos", ACME, no_partitions),
        bucket_with("photos", ACME, |new| new.size_bytes = GIB),
        bucket_with("photos", ACME, |new| new.policy.clustered = true),
    ] {
        assert_eq!(root.kind(command), RefusalKind::INVALID);
    }
    let (disk, size_bytes) = (root.disk(bucket("photos", ACME)).disk, GIB);
    let resize = RootCommand::ResizeDisk { disk, size_bytes };
    assert_eq!(root.kind(resize), RefusalKind::INVALID);

    let set = |disk, revision, options| RootCommand::SetDiskOptions {
        disk,
        revision,
        options,
    };
    let mut other = DiskOptions::default();
    other.set_bucket(&BucketShape::default());
    root.disk(set(disk, 0, DiskOptions::default()));
    root.disk(set(disk, 1, other.clone()));
    assert_eq!(root.bucket_entry("photos").shape, shape());

    let a = root.named("a");
    assert_eq!(root.kind(set(a.disk, 0, other)), RefusalKind::INVALID);
    let id = root.snapshot(&a, "s");
    let cloned = clone_with(id, "copy", |disk, _, _| {
        disk.size_bytes = BUCKET_ADDRESS_BYTES;
        disk.options.set_bucket(&shape());
    });
    assert_eq!(root.kind(cloned), RefusalKind::INVALID);
    assert_eq!(root.bucket_names(BucketQuery::Named("a".into())).0, "");
}

#[test]
fn a_bucket_counts_with_its_reservation() {
    let mut root = at_level_6();
    for number in 0..20 {
        root.disk(bucket(&format!("empty-{number}"), ACME));
    }
    let held = root.held_bucket("photos", ACME);
    assert_eq!(root.run(report(&held, 2, 1, 20)), RootOutcome::Done);
    let beyond = report(&held, 3, 1, 26);
    assert_eq!(root.kind(beyond), RefusalKind::QUOTA_EXCEEDED);
    assert_eq!(root.idle(report(&held, 1, 0, 0)), RootOutcome::Done);
    assert_eq!(root.acme_gib(), 20);

    root.disk(change(&held, 0, TenantId(0), false));
    assert_eq!(root.acme_gib(), 0);
    root.run(report(&held, 4, 26, 26));
    let back = change(&held, 1, ACME, false);
    assert_eq!(root.kind(back.clone()), RefusalKind::QUOTA_EXCEEDED);
    root.run(report(&held, 5, 24, 24));
    root.disk(back);
    // What is stored counts, even beyond the quota.
    assert_eq!(root.run(report(&held, 6, 27, 27)), RootOutcome::Done);
    assert_eq!(root.acme_gib(), 27);

    root.detach(held.disk);
    assert_eq!(root.kind(report(&held, 7, 0, 0)), RefusalKind::CHANGED);
    root.disk(delete_disk(&held));
    assert_eq!(root.acme_gib(), 0);
}

#[test]
fn buckets_are_listed_by_tenant_and_in_pages_and_reports_leave_the_disk_list_alone() {
    let mut root = at_level_6();
    let moved = root.held_bucket("aaa", TenantId(0));
    for name in ["bbb", "ccc"] {
        root.disk(bucket(name, ACME));
    }
    for number in 0..SUMMARY_FROM_DISKS {
        root.disk(bucket(&format!("bb-{number}"), TenantId(0)));
    }
    root.disk(change(&moved, 0, ACME, false));
    let page = |after: &str| BucketQuery::Page {
        tenant: Some(ACME),
        after: after.into(),
        limit: 2,
    };
    let first = ("aaa bbb".into(), Some("bbb".into()));
    assert_eq!(root.bucket_names(page("")), first);
    assert_eq!(root.bucket_names(page("aaa")), ("bbb ccc".into(), None));

    let before = listing::summary(&root.state).unwrap().unwrap();
    root.run(report(&moved, 1, 2, 3));
    assert_eq!(root.bucket_entry("aaa").usage.objects, 2);
    assert_eq!(listing::summary(&root.state).unwrap(), Some(before));
}

#[test]
fn a_detached_bucket_is_due_until_it_is_settled_and_when_something_expires() {
    let mut root = at_level_6();
    let made = root.disk(bucket("photos", ACME));
    assert_eq!(root.due_buckets(u64::MAX), "");
    let held = root.attached(&made).0.disk;
    root.run(report(&held, 1, 0, 0));
    assert_eq!(root.due_buckets(0), "");
    root.detach(made.disk);
    assert_eq!(root.due_buckets(0), "photos");

    let held = root.attached(&made).0.disk;
    root.run(settled(&held, 1, 0, Some(70)));
    root.detach(made.disk);
    assert_eq!(root.due_buckets(69), "");
    assert_eq!(root.due_buckets(70), "photos");
}

#[test]
fn a_refused_deletion_stays_refused_after_the_next_report() {
    let mut root = at_level_6();
    let old = root.held_bucket("photos", ACME);
    let id = root.snapshot(&old, "s");
    let held = root.attached(&old).0.disk;
    assert_eq!(root.kind(delete_empty(&old, 9)), RefusalKind::CHANGED);
    assert_eq!(root.kind(delete_empty(&held, 1)), RefusalKind::IN_USE);
    root.run(report(&held, 2, 0, 1));
    root.run(delete(id));
    assert_eq!(root.kind(delete_empty(&held, 1)), RefusalKind::CHANGED);

    root.disk(change(&held, 0, ACME, true));
    assert_eq!(root.kind(delete_empty(&held, 3)), RefusalKind::PROTECTED);
    root.disk(change(&held, 1, ACME, false));
    root.disk(delete_empty(&held, 4));
    assert_eq!(root.kind(delete_empty(&held, 4)), RefusalKind::NOT_FOUND);
    root.settle();
    assert_eq!(root.acme_gib(), 0);
    assert!(!root.tables_in_use().contains(&80));
}

#[test]
fn clones_and_reverts_have_the_totals_of_their_snapshot_and_are_not_settled() {
    let mut root = at_level_6();
    let held = root.held_bucket("photos", ACME);
    root.run(settled(&held, 1, 10, None));
    let id = root.snapshot(&held, "s");
    let held = root.attached(&held).0.disk;
    root.run(settled(&held, 1, 1, None));
    root.detach(held.disk);

    assert_eq!(root.kind(clone_bucket(id, "c")), RefusalKind::INVALID);
    root.disk(clone_bucket(id, "one"));
    let two = root.disk(clone_bucket(id, "two"));
    let entry = root.bucket_entry("one");
    assert_eq!((entry.shape.partitions, entry.shape.container), (4, None));
    assert_eq!((entry.usage.objects, root.acme_gib()), (10, 21));
    assert_eq!(root.due_buckets(0), "one two");
    for command in [clone_bucket(id, "three"), root.revert_to(id)] {
        assert_eq!(root.kind(command), RefusalKind::QUOTA_EXCEEDED);
    }

    root.disk(delete_disk(&two));
    root.disk(root.revert_to(id));
    root.settle();
    assert_eq!(root.acme_gib(), 20);
    assert_eq!(root.due_buckets(0), "one photos");
}

#[test]
fn a_mirrored_buckets_stamps_rise_above_its_peers_and_it_awaits_no_restore() {
    let mut root = at_level_6();
    let made = root.disk(bucket("files", ACME));
    for bound in [1000, 10] {
        let (mut point, totals) = (Extensions::default(), (30 * GIB).to_be_bytes().repeat(4));
        point.set_number(hedgerow_protocol::TAG_STAMP_BOUND, bound);
        point.set(hedgerow_protocol::TAG_BUCKET_TOTALS, totals);
        crate::root::buckets::follow(&mut root.state, &made, &point).unwrap();
    }
    assert_eq!(root.acme_gib(), 30, "beyond the quota of 25");
    crate::root::buckets::unsettle(&mut root.state, &made).unwrap();
    assert_eq!(root.due_buckets(0), "files");
    let (shape, writer) = (
        root.bucket_entry("files").shape,
        root.attached(&made).0.writer,
    );
    assert_eq!(shape.stamp_base(), None);
    assert_eq!(shape.stamp_offset().unwrap() + writer.0, 1001);
}

#[test]
fn a_bucket_in_the_trash_keeps_its_totals_beside_a_successor_and_an_empty_one_skips_it() {
    let mut root = at_level_6();
    root.run(trash::UPGRADE);
    let first = root.held_bucket("logs", ACME);
    root.run(report(&first, 1, 2, 3));
    let id = root.trashed(&first);
    let (now, after) = (WallTime(0), String::new());
    let due = root.buckets(BucketQuery::Due { now, after });
    assert!(due.buckets.is_empty(), "nobody visits it");

    let second = root.disk(bucket_with("logs", ACME, |new| new.nonce += 1));
    let second = root.attached(&second).0.disk;
    let entries = root.trash_entries(hedgerow_protocol::TrashFilter::All);
    assert_eq!(entries[0].size_bytes, 2 * GIB);
    assert_eq!(root.kind(trash::undelete(id, "x")), RefusalKind::INVALID);
    root.disk(trash::undelete(id, "former"));
    let former = root.bucket_entry("former");
    assert_eq!((former.usage.objects, former.shape.container), (2, None));
    assert!(former.disk.options.renamed_at().is_some());

    let id = root.trashed(&first);
    assert_eq!(root.run(trash::purge(id)), RootOutcome::Done);
    assert_eq!(root.bucket_entry("logs").disk.record.disk, second.disk);
    assert_eq!(
        root.disk(delete_empty(&second, 1)).state,
        DiskState::Deleting
    );
}
