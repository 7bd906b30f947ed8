//! Shares: their creation, size, quota, reports, restores, clones and reverts.

use hedgerow_protocol::{
    ExportRule, ExportRules, LEVEL_FILES, PolicyChange, SHARE_ADDRESS_BYTES, ShareCommand,
    ShareQuery, ShareReport, ShareShape, ShareStatus, ShareUsage, TenancyAnswer, TenancyQuery,
};

use super::*;

fn at_level(feature_level: u16) -> Root {
    let (mut root, _) = cluster();
    root.run(RootCommand::Finalise { feature_level });
    root
}

fn make_share(disk: &mut NewDisk, gib: u64, is_restoring: bool) {
    disk.size_bytes = SHARE_ADDRESS_BYTES;
    disk.options.set_share(&ShareShape {
        size_bytes: gib * GIB,
        is_restoring,
        ..ShareShape::default()
    });
}

fn exported() -> DiskTenancy {
    let mut tenancy = DiskTenancy::default();
    let exports = ExportRules(vec![ExportRule::new(None)]);
    tenancy.rules.set_exports(&exports);
    tenancy
}

/// Creates `home`, a share of [`ACME`] with an export.
fn home_with(gib: u64, edit: impl FnOnce(&mut NewDisk)) -> RootCommand {
    let mut disk = Box::new(NewDisk {
        nonce: 99,
        name: "home".into(),
        size_bytes: 0,
        container_bytes: DEFAULT_CONTAINER_BYTES,
        policy: Policy::default(),
        description: String::new(),
        options: DiskOptions::default(),
    });
    make_share(&mut disk, gib, false);
    edit(&mut disk);
    let mut tenancy = Box::new(exported());
    tenancy.tenant = ACME;
    RootCommand::Tenancy(TenancyCommand::CreateDisk { disk, tenancy })
}

fn home(gib: u64) -> RootCommand {
    home_with(gib, |_| {})
}

fn resize(disk: &DiskRecord, from_gib: u64, gib: u64) -> RootCommand {
    RootCommand::Resize {
        disk: disk.disk,
        from_bytes: from_gib * GIB,
        generation: Generation(0),
        size_bytes: gib * GIB,
    }
}

fn report(disk: &DiskRecord, sequence: u64, gib: u64, is_settled: bool) -> RootCommand {
    RootCommand::Shares(ShareCommand::Report(ShareReport {
        disk: disk.disk,
        generation: disk.generation,
        sequence,
        usage: ShareUsage {
            used_bytes: gib * GIB,
            files: 1,
        },
        is_settled,
    }))
}

fn change(disk: &DiskRecord, tenancy: DiskTenancy) -> RootCommand {
    RootCommand::Tenancy(TenancyCommand::ChangeDisk {
        disk: disk.disk,
        revision: 0,
        policy: Box::new(PolicyChange::default()),
        tenancy: Box::new(tenancy),
    })
}

impl Root {
    /// Each share's name, and the GiB that it uses and has.
    fn shares(&self, query: ShareQuery) -> String {
        let RootAnswer::Shares(shares) = self.ask(&RootQuery::Shares(query)) else {
            panic!("shares were asked for");
        };
        let text = |one: ShareStatus| {
            let (used, size) = (one.usage.used_bytes / GIB, one.size_bytes / GIB);
            format!("{} {used}/{size}", one.name)
        };
        Vec::from_iter(shares.into_iter().map(text)).join(", ")
    }

    fn provisioned_gib(&self) -> u64 {
        match self.ask(&RootQuery::Tenancy(TenancyQuery::TenantById(ACME))) {
            RootAnswer::Tenancy(TenancyAnswer::Tenants { tenants, .. }) => {
                tenants[0].provisioned_bytes / GIB
            }
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn below_level_9_the_tags_are_as_unknown_as_they_are_to_an_older_build() {
    let mut root = at_level(LEVEL_FILES - 1);
    let rules = "the access rules have fields that this release does not know";
    assert_eq!(root.refused(home(1)).to_string(), rules);
    let RootCommand::Tenancy(TenancyCommand::CreateDisk { disk, .. }) = home(1) else {
        unreachable!("it creates a disk");
    };
    let options = "disk options: field 0x8046 is critical and unknown to this release";
    let refusal = root.refused(RootCommand::CreateDiskWithOptions(*disk));
    assert_eq!(refusal.to_string(), options);
}

#[test]
fn a_disk_is_a_share_from_its_creation_on_or_never() {
    let mut root = at_level(LEVEL_FILES);
    let a = root.named("a");
    let block = root.snapshot(&a, "s");
    let mut options = DiskOptions::default();
    options.set_share(&ShareShape::default());
    let set = |disk: &DiskRecord, options| RootCommand::SetDiskOptions {
        disk: disk.disk,
        revision: 0,
        options,
    };
    for command in [
        home(0),
        home_with(1, |new| new.size_bytes = GIB),
        home_with(1, |new| new.policy.clustered = true),
        set(&a, options.clone()),
        change(&a, exported()),
        clone_with(block, "copy", |disk, _, _| make_share(disk, 10, false)),
    ] {
        assert_eq!(root.kind(command), RefusalKind::INVALID);
    }
    let share = root.disk(home(2));
    root.disk(set(&share, options));
    assert_eq!(root.shares(ShareQuery::All), "home 0/2");
    let id = root.snapshot(&share, "s");
    let as_block = clone_with(id, "copy", |disk, _, _| {
        disk.size_bytes = SHARE_ADDRESS_BYTES;
    });
    assert_eq!(root.kind(as_block), RefusalKind::INVALID);
}

#[test]
fn a_share_counts_with_its_size_which_changes_while_it_is_attached() {
    let mut root = at_level(LEVEL_FILES);
    assert_eq!(root.kind(home(26)), RefusalKind::QUOTA_EXCEEDED);
    let made = root.disk(home(10));
    let held = root.attached(&made).0.disk;
    root.run(report(&held, 2, 8, false));
    assert_eq!(root.idle(report(&held, 1, 0, true)), RootOutcome::Done);
    assert_eq!(
        root.kind(resize(&held, 10, 26)),
        RefusalKind::QUOTA_EXCEEDED
    );
    assert_eq!(root.kind(resize(&held, 10, 7)), RefusalKind::INVALID);
    root.run(resize(&held, 10, 20));
    root.idle(resize(&held, 10, 20));
    root.run(resize(&held, 20, 9));
    root.refused(resize(&held, 10, 20));
    assert_eq!(root.record(held.disk), held);
    assert_eq!(root.shares(ShareQuery::All), "home 8/9");
    assert_eq!(root.provisioned_gib(), 9);

    assert_eq!(root.disk(delete_disk(&held)).size_bytes, 9 * GIB);
    assert_eq!(root.provisioned_gib(), 0);
    root.settle();
    assert!(!crate::root::has_shares(&root.state).unwrap());
}

#[test]
fn clones_and_reverts_get_the_size_and_usage_of_the_snapshot_and_a_visit() {
    let mut root = at_level(LEVEL_FILES);
    let made = root.disk(home(10));
    let held = root.attached(&made).0.disk;
    root.run(report(&held, 1, 3, false));
    assert_eq!(root.shares(ShareQuery::Unsettled), "");
    root.detach(held.disk);
    assert_eq!(root.shares(ShareQuery::Unsettled), "home 3/10");
    let id = root.snapshot(&made, "s");
    assert_eq!(root.kind(report(&held, 2, 0, true)), RefusalKind::CHANGED);
    let held = root.attached(&made).0.disk;
    root.run(report(&held, 1, 4, true));
    root.detach(held.disk);
    root.run(resize(&made, 10, 5));

    let clone = |gib| {
        clone_with(id, "copy", |disk, tenancy, _| {
            make_share(disk, gib, false);
            tenancy.tenant = ACME;
        })
    };
    assert_eq!(root.kind(clone(9)), RefusalKind::INVALID);
    assert_eq!(root.kind(clone(21)), RefusalKind::QUOTA_EXCEEDED);
    let copy = root.disk(clone(20));
    assert_eq!(root.shares(ShareQuery::Unsettled), "copy 3/20");
    assert_eq!(root.kind(root.revert_to(id)), RefusalKind::QUOTA_EXCEEDED);
    root.disk(change(&copy, DiskTenancy::default()));
    root.disk(root.revert_to(id));
    assert_eq!(root.shares(ShareQuery::Unsettled), "home 3/10, copy 3/20");
    assert_eq!(root.provisioned_gib(), 10);
}

#[test]
fn a_share_has_no_snapshot_before_its_restore_has_finished() {
    let mut root = at_level(LEVEL_FILES);
    let made = root.disk(home_with(1, |new| make_share(new, 1, true)));
    let early = root.paused(&[&made], "early");
    assert_eq!(root.kind(take(early)), RefusalKind::IN_USE);
    root.detach(made.disk);
    assert_eq!(root.shares(ShareQuery::Unsettled), "");
    let restored = RootCommand::Shares(ShareCommand::Restored { disk: made.disk });
    root.run(restored.clone());
    assert_eq!(root.idle(restored), RootOutcome::Done);
    assert_eq!(root.shares(ShareQuery::Unsettled), "home 0/1");
    root.snapshot(&made, "s");
}

#[test]
fn a_mirrored_share_follows_its_peers_size_and_is_promoted_above_its_epoch() {
    let mut root = at_level(LEVEL_FILES);
    let made = root.disk(home(1));
    // The second point has an impossible size and an older epoch.
    for (gib, epoch) in [(30, 1000), (0, 10)] {
        let mut point = hedgerow_protocol::Extensions::default();
        let totals = hedgerow_protocol::encode(&hedgerow_protocol::ShareTotals {
            size_bytes: gib * GIB,
            usage: ShareUsage::default(),
        });
        point.set(hedgerow_protocol::TAG_SHARE_TOTALS, totals.to_vec());
        point.set_number(hedgerow_protocol::TAG_SHARE_EPOCH, epoch);
        crate::root::shares::follow(&mut root.state, &made, &point).unwrap();
    }
    assert_eq!(root.provisioned_gib(), 30, "beyond the quota of 25");
    crate::root::shares::promote(&mut root.state, &made).unwrap();
    assert_eq!(root.shares(ShareQuery::Unsettled), "home 0/30");
    let stored = crate::root::options::read(&root.state, made.disk).unwrap();
    assert!(stored.options.share().unwrap().epoch() > 1001);
}
