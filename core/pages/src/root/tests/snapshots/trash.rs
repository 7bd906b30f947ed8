//! The trash: what goes there, what rests there, and what an undelete or a purge does.

use hedgerow_protocol::{
    BlockedCommand, ClientReport, DiskDeletion, Extensions, LEVEL_SAFE_DEFAULTS, Schedule,
    Settings, TAG_READ_ONLY, TrashCommand, TrashEntry, TrashFilter, TrashId, TrashQuery,
};

use super::*;

const DAY_MS: u64 = 86_400_000;
pub(super) const UPGRADE: RootCommand = RootCommand::Finalise {
    feature_level: LEVEL_SAFE_DEFAULTS,
};

/// As [`cluster`], at level 25. The disk has been attached, so it may have data.
fn with_trash() -> (Root, DiskRecord) {
    let (mut root, disk) = cluster();
    root.run(UPGRADE);
    let disk = root.used(&disk);
    (root, disk)
}

fn deletion(seen: &DiskRecord, edit: impl FnOnce(&mut DiskDeletion)) -> RootCommand {
    let mut deletion = Box::new(DiskDeletion::of(seen));
    edit(&mut deletion);
    RootCommand::Trash(TrashCommand::Delete {
        deletion,
        owner: None,
        overrides_locks: false,
    })
}

pub(super) fn undelete(id: TrashId, name: &str) -> RootCommand {
    let (owner, name) = (None, name.into());
    RootCommand::Trash(TrashCommand::Undelete { id, owner, name })
}

pub(super) fn purge(id: TrashId) -> RootCommand {
    RootCommand::Trash(TrashCommand::Purge(id))
}

fn stamp(id: TrashId, now: u64) -> RootCommand {
    RootCommand::Trash(TrashCommand::Stamp(vec![id], WallTime(now)))
}

/// Creates a disk of 10 GiB for [`ACME`].
fn owned(root: &Root, name: &str) -> RootCommand {
    let disk = Box::new(NewDisk {
        nonce: 1000 + root.index,
        name: name.into(),
        size_bytes: 10 * GIB,
        container_bytes: DEFAULT_CONTAINER_BYTES,
        policy: Policy::default(),
        description: String::new(),
        options: DiskOptions::default(),
    });
    let tenancy = Box::new(DiskTenancy {
        tenant: ACME,
        ..DiskTenancy::default()
    });
    RootCommand::Tenancy(TenancyCommand::CreateDisk { disk, tenancy })
}

impl Root {
    fn used(&mut self, disk: &DiskRecord) -> DiskRecord {
        self.attached(disk);
        self.detach(disk.disk);
        self.record(disk.disk)
    }

    /// Deletes a disk that must go to the trash.
    pub(super) fn trashed(&mut self, disk: &DiskRecord) -> TrashId {
        let deleted = self.disk(delete_disk(disk));
        assert_eq!(deleted.state, DiskState::Trashed);
        let (disk, generation) = (deleted.disk, deleted.generation);
        TrashId { disk, generation }
    }

    fn trashed_for_acme(&mut self, name: &str) -> TrashId {
        let disk = self.disk(owned(self, name));
        let disk = self.used(&disk);
        self.trashed(&disk)
    }

    pub(super) fn trash_entries(&self, filter: TrashFilter) -> Vec<TrashEntry> {
        let query = TrashQuery {
            filter,
            ..TrashQuery::default()
        };
        match self.ask(&RootQuery::Trash(query)) {
            RootAnswer::Trash(page) => page.entries,
            other => panic!("{other:?}"),
        }
    }

    fn trash_names(&self, filter: TrashFilter) -> String {
        let entries = self.trash_entries(filter).into_iter();
        Vec::from_iter(entries.map(|entry| entry.name)).join(" ")
    }

    fn edit_settings(&mut self, edit: impl FnOnce(&mut Settings)) {
        let row = query::cluster_state(&self.state).unwrap().settings;
        let (revision, mut settings) = (row.revision, row.settings);
        edit(&mut settings);
        let command = RootCommand::SetSettings { revision, settings };
        assert_eq!(self.run(command), RootOutcome::Done);
    }
}

#[test]
fn a_deleted_disk_is_found_by_nothing_and_comes_back_with_its_snapshots() {
    let (mut root, a) = with_trash();
    let monday = root.snapshot(&a, "monday");
    let id = root.trashed(&a);
    assert!(root.names().is_empty() && !root.round());
    assert_eq!(root.labels(SnapshotQuery::Retained), ["a (in the trash)"]);
    assert!(root.list(None).has_retained());
    for command in [attach(&a, HOLDER, 900), clone(monday, "c"), flatten(&a)] {
        assert_eq!(root.kind(command), RefusalKind::NOT_FOUND);
    }
    root.idle(delete_disk(&a));

    root.disk(create(2, "a"));
    assert_eq!(root.kind(undelete(id, "a")), RefusalKind::EXISTS);
    assert_eq!(root.disk(undelete(id, "old")).disk, a.disk);
    root.idle(undelete(id, "old"));
    assert_eq!(root.names(), ["a", "old"]);
    assert_eq!(root.listed(&a), "monday");
    assert!(!root.list(None).has_retained());
}

#[test]
fn only_what_holds_no_data_of_its_own_skips_the_trash() {
    let (mut root, a) = with_trash();
    let unused = root.disk(create(2, "unused"));
    let monday = root.snapshot(&a, "monday");
    let mut view = |name| {
        root.disk(clone_with(monday, name, |disk, _, _| {
            disk.options.extensions.set(TAG_READ_ONLY, Vec::new());
        }))
    };
    let (view, last_view) = (view("view"), view("last"));
    let flat = root.disk(clone(monday, "flat"));
    root.run(flatten(&flat));
    root.run(flattened(&flat, 0));
    for disk in [&unused, &view] {
        assert_eq!(root.disk(delete_disk(disk)).state, DiskState::Deleting);
    }
    root.run(delete(monday));
    for disk in [&flat, &last_view, &a] {
        root.trashed(disk);
    }
}

#[test]
fn a_delayed_deletion_or_purge_leaves_an_undeleted_disk_alone() {
    let (mut root, a) = with_trash();
    let first = root.trashed(&a);
    let back = root.disk(undelete(first, "a"));
    for late in [deletion(&a, |it| it.purge = true), purge(first)] {
        assert_eq!(root.kind(late), RefusalKind::CHANGED);
    }
    let second = root.trashed(&back);
    for late in [purge(first), undelete(first, "a")] {
        assert_eq!(root.kind(late), RefusalKind::CHANGED);
    }
    root.idle(stamp(first, 1));
    assert_eq!(root.run(purge(second)), RootOutcome::Done);
    root.settle();
    root.idle(purge(second));
    assert_eq!(root.kind(undelete(second, "a")), RefusalKind::NOT_FOUND);
    assert!(
        root.state
            .0
            .keys()
            .all(|key| !(180..=184).contains(&key[0]))
    );
}

#[test]
fn a_deletion_applies_only_to_what_its_requester_saw() {
    let (mut root, a) = with_trash();
    let stale = deletion(&a, |it| it.revision = Some(7));
    assert_eq!(root.kind(stale), RefusalKind::CHANGED);
    root.disk(rename(&a, 0, "b"));
    assert_eq!(root.kind(deletion(&a, |_| {})), RefusalKind::CHANGED);
}

#[test]
fn a_forced_deletion_fences_the_holder_and_its_hosts_stay_barred() {
    let (mut root, a) = with_trash();
    let a = root.attached(&a).0.disk;
    root.run(RootCommand::ReportClients(ClientReport {
        disk: a.disk,
        name: a.name.clone(),
        session: HOLDER,
        sequence: 1,
        clients: vec!["host".into()],
        extensions: Extensions::default(),
    }));
    assert_eq!(root.kind(deletion(&a, |_| {})), RefusalKind::IN_USE);
    root.disk(deletion(&a, |it| it.force = true));
    let floors = root.pending(&RootQuery::PendingFloors);
    assert_eq!(floors, [(a.disk.0, vec![1, 2])]);
    let entry = root.trash_entries(TrashFilter::All).remove(0).record;
    assert!(entry.was_attached);
    let compactor = root.run(RootCommand::GrantCompactor { disk: a.disk });
    assert!(!matches!(compactor, RootOutcome::Refused(_)));
    root.disk(undelete(entry.id, "a"));
    assert_eq!(root.list(Some("a")).entries[0].barred, ["host"]);
}

#[test]
fn an_entry_expires_by_the_longer_of_the_trash_times_and_never_while_the_cluster_is_held() {
    let (mut root, a) = with_trash();
    let id = root.trashed(&a);
    let due = |root: &Root, now| root.trash_names(TrashFilter::Due(WallTime(now)));
    assert_eq!(due(&root, 0), "a", "it needs a time");
    root.run(stamp(id, 1000));
    root.idle(stamp(id, 5));
    root.edit_settings(|all| all.set_trash_time(std::time::Duration::ZERO));
    assert_eq!(
        [DAY_MS, DAY_MS + 1000].map(|now| due(&root, now)),
        ["", "a"]
    );
    root.edit_settings(|all| all.set_trash_time(std::time::Duration::from_hours(48)));
    assert_eq!(due(&root, DAY_MS + 1000), "");

    root.edit_settings(|all| all.set_held(true));
    assert_eq!(root.kind(purge(id)), RefusalKind::PROTECTED);
}

#[test]
fn schedules_and_expiry_rest_and_a_revert_goes_on() {
    let (mut root, a) = with_trash();
    let schedule = Some(Schedule {
        every_ms: 1000,
        keep_ms: 1000,
    });
    root.disk(command(SnapshotCommand::SetSchedule {
        disk: a.disk,
        owner: None,
        revision: 0,
        schedule,
    }));
    let new = NewSnapshots {
        expires: Some(WallTime(10)),
        ..root.paused(&[&a], "brief")
    };
    root.records(take(new));
    let kept = root.snapshot(&a, "kept");
    root.disk(root.revert_to(kept));
    let id = root.trashed(&a);
    root.settle();

    let (now, idle) = (WallTime(5000), (Vec::new(), false));
    let expire = || command(SnapshotCommand::Expire { now });
    assert!(root.records(expire()).is_empty());
    let due = |root: &Root| match root.snapshots(SnapshotQuery::Due(now)) {
        SnapshotAnswer::Due { disks, has_expired } => (disks, has_expired),
        other => panic!("{other:?}"),
    };
    assert_eq!(due(&root), idle);
    root.disk(undelete(id, "a"));
    assert!(!root.ancestry("a").is_reverting);
    assert_eq!(due(&root).0.len(), 1);
    assert!(root.records(expire()).is_empty());
    let now = WallTime(10 + hedgerow_protocol::Settings::default().trash_time_ms());
    let expired = root.records(command(SnapshotCommand::Expire { now }));
    assert_eq!(expired[0].name, "brief");
}

#[test]
fn the_newest_scheduled_snapshot_gets_its_time_in_the_trash_back() {
    let (mut root, a) = with_trash();
    let first = root.scheduled(&a, 1000);
    let id = root.trashed(&a);
    root.disk(undelete(id, "a"));
    assert_eq!(root.expire(5000), [], "it is the newest again");

    let id = root.trashed(&root.named("a"));
    assert_eq!(root.expire(5000), []);
    root.disk(undelete(id, "a"));
    root.scheduled(&a, 6000);
    assert_eq!(root.expire(DAY_MS + 2999), []);
    assert_eq!(root.expire(DAY_MS + 3000), [first]);
}

#[test]
fn a_purged_parent_is_kept_for_its_clone() {
    let (mut root, a) = with_trash();
    let monday = root.snapshot(&a, "monday");
    root.disk(clone(monday, "c"));
    let id = root.trashed(&a);
    assert_eq!(root.ancestors("c", None), [monday]);
    root.run(purge(id));
    root.settle();
    assert_eq!(root.ancestors("c", None), [monday]);
    let kept = root.labels(SnapshotQuery::Retained);
    assert_eq!(kept, ["a (deleted, kept for its clones)"]);
}

#[test]
fn the_quota_is_free_at_once_up_to_twice_its_size_and_an_undelete_checks_it() {
    let (mut root, _) = with_trash();
    let ids = ["p", "q", "r", "s"].map(|name| root.trashed_for_acme(name));
    root.disk(owned(&root, "t"));
    root.disk(owned(&root, "u"));
    assert_eq!(
        root.kind(undelete(ids[0], "p")),
        RefusalKind::QUOTA_EXCEEDED
    );
    let last = root.used(&root.named("u"));
    root.trashed(&last);

    let refusal = root.refused(owned(&root, "v")).to_string();
    assert!(refusal.contains("twice its quota by 10 GiB"), "{refusal}");
    root.disk(undelete(ids[1], "q"));
    let provision = TrashFilter::Blocking(BlockedCommand::Provision("acme".into()));
    assert_eq!(root.trash_names(provision), "p");
    root.run(purge(ids[0]));
    root.disk(delete_disk(&root.named("t")));
    root.disk(owned(&root, "v"));
}

#[test]
fn another_tenants_entry_is_not_found() {
    let (mut root, a) = with_trash();
    let (id, owner) = (root.trashed(&a), Some(ACME));
    let name = String::from("a");
    let foreign = RootCommand::Trash(TrashCommand::Undelete { id, owner, name });
    assert_eq!(root.kind(foreign), RefusalKind::NOT_FOUND);
    let query = TrashQuery {
        owner,
        ..TrashQuery::default()
    };
    let page = root.ask(&RootQuery::Trash(query));
    assert_eq!(page, RootAnswer::Trash(Default::default()));
}

#[test]
fn a_command_that_the_trash_blocks_goes_through_once_its_blockers_are_purged() {
    let (mut root, a) = with_trash();
    let mut thin = create(2, "thin");
    if let RootCommand::CreateDisk { policy, .. } = &mut thin {
        policy.replication_factor = 1;
    }
    let thin = root.disk(thin);
    let thin = root.used(&thin);
    root.trashed(&thin);
    let ids = [root.trashed(&a), root.trashed_for_acme("theirs")];
    let drain = RootCommand::SetNodeState {
        node: NodeId(3),
        state: NodeState::Draining,
        reason: String::new(),
    };
    let blocked = [
        drain,
        RootCommand::Tenancy(TenancyCommand::DeleteTenant(ACME)),
    ];
    for command in blocked.clone() {
        assert_eq!(root.kind(command), RefusalKind::BLOCKED_BY_TRASH);
    }
    let commands = [
        BlockedCommand::DrainNode("node3".into()),
        BlockedCommand::DeleteTenant("acme".into()),
    ];
    let blockers = commands.map(|it| root.trash_names(TrashFilter::Blocking(it)));
    assert_eq!(blockers, ["a theirs", "theirs"]);
    for command in ids.map(purge).into_iter().chain(blocked) {
        assert_eq!(root.run(command), RootOutcome::Done);
    }
}

#[test]
fn the_trash_takes_no_room_from_live_disks_and_overflows_at_its_own_limit() {
    let (mut root, _) = with_trash();
    // Together more than the list of disks may take.
    for number in 0..4200 {
        let mut creation = create(100 + number, "d");
        if let RootCommand::CreateDisk { description, .. } = &mut creation {
            *description = "x".repeat(1024);
        }
        let disk = root.disk(creation);
        let disk = root.used(&disk);
        root.trashed(&disk);
        if number == 1000 {
            assert!(root.trash_entries(TrashFilter::Overflow).is_empty());
        }
    }
    let overflow = root.trash_entries(TrashFilter::Overflow);
    assert_eq!(overflow[0].record.id.disk, VirtualDiskId(2));
}

#[test]
fn an_attachment_in_the_trash_ends_with_a_later_attach_an_undelete_or_a_purge() {
    for end in ["attach", "undelete", "purge"] {
        let (mut root, disk) = with_trash();
        let for_replay = |nonce| {
            let (disk, session) = (disk.disk, HOLDER);
            RootCommand::Trash(TrashCommand::Attach {
                disk,
                session,
                nonce,
            })
        };
        assert!(matches!(
            root.run(for_replay(1000)),
            RootOutcome::Refused(_)
        ));
        let id = root.trashed(&disk);
        let RootOutcome::Granted(grant) = root.run(for_replay(1002)) else {
            panic!("a disk in the trash is attached for a replay");
        };
        let late = root.run(attach(&disk, HOLDER, 1001));
        assert!(matches!(late, RootOutcome::Refused(_)));
        assert_eq!(root.record(disk.disk).attachments.len(), 1);

        root.run(match end {
            "attach" => attach(&disk, HOLDER, 1003),
            "undelete" => undelete(id, "back"),
            _ => purge(id),
        });
        let record = root.record(disk.disk);
        assert_eq!(record.attachments, [], "{end}");
        assert!(record.generation > grant.disk.generation, "{end}");
    }
}
