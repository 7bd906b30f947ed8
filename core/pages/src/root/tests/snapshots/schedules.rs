//! Schedules and expiry.

use hedgerow_protocol::Schedule;

use super::*;

const SECOND: Schedule = Schedule {
    every_ms: 1000,
    keep_ms: 2000,
};

fn set(disk: &DiskRecord, revision: u64, schedule: Option<Schedule>) -> RootCommand {
    let (disk, owner) = (disk.disk, None);
    command(SnapshotCommand::SetSchedule {
        disk,
        owner,
        revision,
        schedule,
    })
}

impl Root {
    /// Takes the snapshot of [`SECOND`] at `now`.
    pub(super) fn scheduled(&mut self, disk: &DiskRecord, now: u64) -> SnapshotId {
        let new = NewSnapshots {
            created: WallTime(now),
            expires: Some(WallTime(now + SECOND.keep_ms)),
            is_scheduled: true,
            ..self.paused(&[disk], &format!("at{now}"))
        };
        let id = self.records(take(new))[0].id;
        self.detach(disk.disk);
        id
    }

    /// The disks that are due, and whether something has expired.
    fn due(&self, now: u64) -> (Vec<VirtualDiskId>, bool) {
        let SnapshotAnswer::Due { disks, has_expired } =
            self.snapshots(SnapshotQuery::Due(WallTime(now)))
        else {
            panic!("what is due was asked for");
        };
        (disks.iter().map(|(one, _)| one.disk).collect(), has_expired)
    }

    pub(super) fn expire(&mut self, now: u64) -> Vec<SnapshotId> {
        let now = WallTime(now);
        let deleted = self.records(command(SnapshotCommand::Expire { now }));
        deleted.iter().map(|one| one.id).collect()
    }
}

#[test]
fn a_schedule_is_checked_and_set_by_compare_and_set() {
    let (mut root, a) = cluster();
    for (every_ms, keep_ms) in [(0, 1000), (999, 1000), (2000, 1999)] {
        let wrong = set(&a, 0, Some(Schedule { every_ms, keep_ms }));
        assert_eq!(root.kind(wrong), RefusalKind::INVALID);
    }
    root.disk(set(&a, 0, Some(SECOND)));
    assert_eq!(
        root.idle(set(&a, 0, Some(SECOND))),
        RootOutcome::Disk(a.clone())
    );
    assert_eq!(root.ancestry("a").schedule, Some(SECOND));
    root.disk(set(&a, 1, None));
    let late = root.refused(set(&a, 0, Some(SECOND)));
    assert_eq!(late, RootRefusal::OptionsChanged { revision: 2 });
    assert_eq!(root.due(u64::MAX), (Vec::new(), false));
}

#[test]
fn a_disk_is_due_once_in_each_interval() {
    const DAY: u64 = 86_400_000;
    let (mut root, a) = cluster();
    root.disk(set(&a, 0, Some(SECOND)));
    let is_due = |root: &Root, now| root.due(now).0 == [a.disk];
    root.snapshot(&a, "manual");
    assert!(is_due(&root, 0));
    let id = root.scheduled(&a, DAY + 500);
    root.disk(set(
        &a,
        1,
        Some(Schedule {
            keep_ms: DAY,
            ..SECOND
        }),
    ));
    root.run(delete(id));
    assert!(!is_due(&root, DAY + 999) && is_due(&root, DAY + 1000));
    assert!(
        !is_due(&root, DAY - 5000),
        "a clock that is a little behind"
    );
    assert!(is_due(&root, 0), "the last one was taken by a wrong clock");
    root.disk(delete_disk(&a));
    assert!(!is_due(&root, u64::MAX));
}

#[test]
fn after_a_step_back_an_interval_is_due_until_it_has_its_snapshot() {
    const MINUTE: u64 = 60_000;
    let (mut root, a) = cluster();
    root.disk(set(&a, 0, Some(SECOND)));
    let is_due = |root: &Root, now| root.due(now).0 == [a.disk];
    root.scheduled(&a, 35 * MINUTE);
    assert!(is_due(&root, MINUTE + 500));
    let name = crate::root::scheduled_name(WallTime(MINUTE));
    let new = NewSnapshots {
        created: WallTime(MINUTE + 500),
        is_scheduled: true,
        ..root.paused(&[&a], &name)
    };
    root.records(take(new));
    assert!(!is_due(&root, MINUTE + 999) && is_due(&root, MINUTE + 1000));
}

#[test]
fn disks_that_stay_due_hide_no_others() {
    let (mut root, _) = cluster();
    for number in 0..1100 {
        let disk = root.disk(create(100 + number, &format!("d{number}")));
        root.disk(set(&disk, 0, Some(SECOND)));
    }
    let mut seen = [root.due(0).0, root.due(1000).0].concat();
    assert_eq!(seen.len(), 2000);
    seen.sort();
    seen.dedup();
    assert_eq!(seen.len(), 1100);
}

#[test]
fn expiry_spares_holds_the_newest_scheduled_snapshot_and_the_source_of_a_revert() {
    let (mut root, a) = cluster();
    let ids = [0, 1000, 2000, 3000, 4000].map(|now| root.scheduled(&a, now));
    root.run(hold(ids[1], "backup", true));
    root.disk(root.revert_to(ids[2]));
    root.run(delete(ids[4]));
    assert_eq!((root.due(1999).1, root.due(2000).1), (false, true));
    assert_eq!(root.expire(9000), [ids[0]]);
    assert!(!root.due(u64::MAX).1);
    root.settle();
    root.run(hold(ids[1], "backup", false));
    root.scheduled(&a, 9000);
    assert_eq!(root.expire(20_000), ids[1..4]);
    assert_eq!(
        (root.listed(&a), root.due(u64::MAX).1),
        ("at9000".into(), false)
    );
}

#[test]
fn expiry_goes_in_steps_and_passes_over_a_deleted_disk() {
    let (mut root, a) = cluster();
    for second in 0..300 {
        root.scheduled(&a, second * 1000);
    }
    assert_eq!(root.expire(u64::MAX).len(), 64);
    assert_eq!(root.work().0[0].gaps.len(), 1);
    root.disk(delete_disk(&a));
    for _ in 0..2 {
        assert_eq!(root.expire(u64::MAX), []);
    }
    assert!(!root.due(u64::MAX).1);
    root.settle();
    assert_eq!(root.tables_in_use(), Vec::<u8>::new());
}

#[test]
fn a_tier_keeps_a_snapshot_beyond_its_time_until_a_later_one_takes_its_place() {
    const DAY: u64 = 86_400_000;
    let (mut root, a) = cluster();
    let daily = |revision, count| {
        command(SnapshotCommand::SetTieredSchedule {
            disk: a.disk,
            owner: None,
            revision,
            schedule: SECOND,
            tiers: hedgerow_protocol::KeepTiers([0, count, 0, 0, 0]),
        })
    };
    assert_eq!(root.kind(daily(0, 5000)), RefusalKind::INVALID);
    let [early, late] = [DAY, DAY + 1000].map(|time| root.scheduled(&a, time));
    let [second, evening] = [2 * DAY, 2 * DAY + 1000].map(|time| root.scheduled(&a, time));
    root.disk(daily(0, 3));
    let third = root.scheduled(&a, 3 * DAY);
    root.run(delete(evening));
    assert_eq!(root.expire(9 * DAY), [early], "tiers count earlier ones");

    root.disk(daily(1, 2));
    assert_eq!(root.expire(9 * DAY), [], "not before the next snapshot");
    root.scheduled(&a, 4 * DAY);
    assert_eq!(root.expire(9 * DAY), [late, second]);

    root.disk(set(&a, 2, Some(SECOND)));
    let plain = root.scheduled(&a, 5 * DAY);
    root.scheduled(&a, 6 * DAY);
    assert_eq!(root.expire(9 * DAY), [plain], "{third:?} stays");
}
