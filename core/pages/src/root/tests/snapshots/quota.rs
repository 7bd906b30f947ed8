//! Quotas that count snapshots.

use hedgerow_protocol::{LEVEL_GUARDS, TenancyAnswer, TenancyQuery, TenantReport};

use super::*;

impl Root {
    fn acme(&self) -> TenantReport {
        match self.ask(&RootQuery::Tenancy(TenancyQuery::TenantById(ACME))) {
            RootAnswer::Tenancy(TenancyAnswer::Tenants { mut tenants, .. }) => tenants.remove(0),
            other => panic!("{other:?}"),
        }
    }

    /// The GiB that [`ACME`] has provisioned, and those of its snapshots.
    fn counted_gib(&self) -> (u64, Option<u64>) {
        let report = self.acme();
        let snapshots = report.snapshot_bytes().map(|bytes| bytes / GIB);
        (report.provisioned_bytes / GIB, snapshots)
    }

    fn counting(&self, counts: bool, quota_gib: u64) -> RootCommand {
        let mut record = self.acme().record;
        (record.revision, record.quota_bytes) = (record.revision + 1, Some(quota_gib * GIB));
        record.set_counts_snapshots(counts);
        RootCommand::Tenancy(TenancyCommand::PutTenant(Box::new(record)))
    }

    fn giving(&self, disk: &DiskRecord, tenant: TenantId) -> RootCommand {
        RootCommand::Tenancy(TenancyCommand::ChangeDisk {
            disk: disk.disk,
            revision: self.list(Some(&disk.name)).entries[0].revision,
            policy: Box::default(),
            tenancy: Box::new(DiskTenancy {
                tenant,
                ..DiskTenancy::default()
            }),
        })
    }
}

/// As [`cluster`] at level 11, where [`ACME`] owns `a`.
fn owned() -> (Root, DiskRecord) {
    let (mut root, a) = cluster();
    assert_eq!(
        root.kind(root.counting(true, 25)),
        RefusalKind::NEEDS_UPGRADE
    );
    let feature_level = LEVEL_GUARDS;
    root.run(RootCommand::Finalise { feature_level });
    root.disk(root.giving(&a, ACME));
    (root, a)
}

#[test]
fn a_snapshot_counts_with_its_size_until_its_data_can_be_freed() {
    let (mut root, a) = owned();
    root.run(root.counting(true, 35));
    let (first, second) = (root.snapshot(&a, "first"), root.snapshot(&a, "second"));
    assert_eq!(root.counted_gib(), (30, Some(20)));
    let third = root.paused(&[&a], "third");
    assert_eq!(root.kind(take(third)), RefusalKind::QUOTA_EXCEEDED);
    root.detach(a.disk);
    let own_clone = || clone_with(first, "copy", |_, tenancy, _| tenancy.tenant = ACME);
    assert_eq!(root.kind(own_clone()), RefusalKind::QUOTA_EXCEEDED);

    root.run(delete(second));
    let copy = root.disk(own_clone());
    root.run(delete(first));
    assert_eq!(root.counted_gib(), (30, Some(10)));
    root.run(delete_disk(&a));
    root.settle();
    assert_eq!(root.counted_gib(), (20, Some(10)));
    root.run(root.counting(false, 35));
    assert_eq!(root.counted_gib(), (10, None));
    root.run(root.counting(true, 35));
    assert_eq!(root.counted_gib(), (20, Some(10)));

    root.run(delete_disk(&copy));
    root.settle();
    assert_eq!(root.counted_gib(), (0, Some(0)));
    root.run(RootCommand::Tenancy(TenancyCommand::DeleteTenant(ACME)));
    assert!(root.tables_in_use().iter().all(|kind| *kind < 165));
}

#[test]
fn existing_snapshots_count_beyond_the_quota_and_change_owner_with_their_disk() {
    let (mut root, a) = owned();
    let (first, _) = (root.snapshot(&a, "first"), root.snapshot(&a, "second"));
    assert_eq!(root.counted_gib(), (10, None));
    root.run(root.counting(true, 25));
    assert_eq!(root.counted_gib(), (30, Some(20)));

    root.disk(root.giving(&a, TenantId(0)));
    assert_eq!(root.counted_gib(), (0, Some(0)));
    assert_eq!(
        root.kind(root.giving(&a, ACME)),
        RefusalKind::QUOTA_EXCEEDED
    );
    root.run(delete(first));
    root.disk(root.giving(&a, ACME));
    assert_eq!(root.counted_gib(), (20, Some(10)));
}
