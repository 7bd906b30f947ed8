//! Buckets with locked versions: their deletion, their revert, and the override.

use hedgerow_protocol::{LEVEL_GUARDS, LEVEL_SAFE_DEFAULTS, Settings, TAG_UNLOCKED};

use super::*;

const GUARDS: RootCommand = RootCommand::Finalise {
    feature_level: LEVEL_GUARDS,
};

fn says_unlocked(disk: &DiskRecord, sequence: u64, is_unlocked: bool) -> RootCommand {
    let mut report = reporting(disk, sequence, 0, 0);
    (report.extensions).set(TAG_UNLOCKED, vec![is_unlocked.into()]);
    RootCommand::Buckets(BucketCommand::Report(report))
}

fn delete_locked(disk: &DiskRecord) -> RootCommand {
    RootCommand::Buckets(BucketCommand::DeleteLocked { disk: disk.disk })
}

fn revert_locked(root: &Root, id: SnapshotId) -> RootCommand {
    RootCommand::Buckets(BucketCommand::RevertLocked {
        id,
        generation: root.record(id.disk).generation,
        nonce: root.index,
    })
}

fn lock_override(revision: u64, chosen: Option<bool>) -> RootCommand {
    let mut settings = Settings::default();
    settings.set_lock_override(chosen);
    RootCommand::SetSettings { revision, settings }
}

/// A locked bucket with a snapshot from before its first lock, and one from after it.
fn locked() -> (Root, DiskRecord, [SnapshotId; 2]) {
    let mut root = at_level_6();
    root.run(GUARDS);
    let made = root.held_bucket("worm", ACME);
    let before = root.snapshot(&made, "before");
    let held = root.attached(&made).0.disk;
    root.run(says_unlocked(&held, 2, false));
    // Its holder sent this one earlier.
    root.run(says_unlocked(&held, 1, true));
    let after = root.snapshot(&made, "after");
    (root, made, [before, after])
}

#[test]
fn only_an_override_deletes_or_reverts_a_locked_bucket() {
    let (mut root, worm, [before, after]) = locked();
    let by_tenant = RootCommand::Tenancy(TenancyCommand::DeleteDisk {
        disk: worm.disk,
        owner: Some(ACME),
        unless_attached: false,
    });
    for command in [by_tenant, delete_disk(&worm), root.revert_to(before)] {
        assert_eq!(root.kind(command), RefusalKind::PROTECTED);
    }
    let plain = root.disk(clone_bucket(before, "plain"));
    root.disk(delete_disk(&plain));
    let copy = root.disk(clone_bucket(after, "copy"));
    assert_eq!(root.kind(delete_disk(&copy)), RefusalKind::PROTECTED);
    root.disk(delete_locked(&copy));

    root.attached(&worm);
    assert_eq!(root.kind(revert_locked(&root, after)), RefusalKind::IN_USE);
    root.detach(worm.disk);
    root.disk(revert_locked(&root, after));
    root.settle();
    assert_eq!(root.kind(delete_disk(&worm)), RefusalKind::PROTECTED);
    root.disk(delete_locked(&worm));
    assert!(!root.tables_in_use().contains(&146));
}

#[test]
fn from_level_25_the_root_itself_refuses_an_override_that_no_admin_has_allowed() {
    let (mut root, worm, [before, _]) = locked();
    root.run(RootCommand::Finalise {
        feature_level: LEVEL_SAFE_DEFAULTS,
    });
    for command in [delete_locked(&worm), revert_locked(&root, before)] {
        assert_eq!(root.kind(command), RefusalKind::PROTECTED);
    }
    assert_eq!(root.run(lock_override(0, Some(true))), RootOutcome::Done);
    root.disk(delete_locked(&worm));
}

#[test]
fn without_the_override_a_bucket_stays_until_its_holder_finds_no_lock() {
    let (mut root, worm, [before, _]) = locked();
    assert_eq!(root.run(lock_override(0, Some(false))), RootOutcome::Done);
    for command in [delete_locked(&worm), revert_locked(&root, before)] {
        assert_eq!(root.kind(command), RefusalKind::PROTECTED);
    }
    for chosen in [None, Some(true)] {
        assert_eq!(root.kind(lock_override(1, chosen)), RefusalKind::INVALID);
    }

    let held = root.attached(&worm).0.disk;
    root.run(says_unlocked(&held, 1, true));
    root.disk(delete_disk(&worm));
}

#[test]
fn a_bucket_of_an_earlier_level_counts_as_locked_until_its_holder_has_looked() {
    let mut root = at_level_6();
    let (old, empty) = (
        root.held_bucket("old", ACME),
        root.held_bucket("empty", ACME),
    );
    root.run(says_unlocked(&old, 1, true));
    let early = root.kind(lock_override(0, Some(false)));
    assert_eq!(early, RefusalKind::NEEDS_UPGRADE);
    root.run(GUARDS);
    assert_eq!(root.kind(delete_disk(&old)), RefusalKind::PROTECTED);
    root.disk(delete_empty(&empty, 1));
    root.run(says_unlocked(&old, 2, true));
    assert!(root.bucket_entry("old").is_unlocked());
    root.disk(delete_disk(&old));
}
