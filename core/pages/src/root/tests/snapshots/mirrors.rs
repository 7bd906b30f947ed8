//! Mirrors: what their steps do to points and disks, and what they forbid.

use hedgerow_protocol::{
    LEVEL_MIRRORS, MemberShape, MirrorCommand, MirrorCursor, MirrorId, MirrorObservation,
    MirrorRecord, MirrorRole, MirrorRound, MirrorStep, MirrorSummary, NewMirror, PointId,
    RecordChange, RecordTable, RoundTotals,
};

use super::*;

fn creation(disks: Vec<VirtualDiskId>) -> RootCommand {
    RootCommand::Mirrors(Box::new(MirrorCommand::Create(NewMirror {
        id: MirrorId(7),
        name: "m".into(),
        peer: "fra".into(),
        every_ms: 1000,
        created: WallTime(0),
        disks,
    })))
}

/// A root whose disks `a` and `b` are in the mirror `m`, with the point 1.
fn mirrored(is_primary: bool) -> (Root, [DiskRecord; 2]) {
    let (mut root, first) = cluster();
    let feature_level = LEVEL_MIRRORS;
    root.run(RootCommand::Finalise { feature_level });
    root.run(RootCommand::ChangeRecord(RecordChange {
        table: RecordTable::PEERS,
        key: "fra".into(),
        seen: 0,
        nonce: 1,
        value: Some(Vec::new()),
    }));
    let disks = [first, root.disk(create(2, "b"))];
    let ids = Vec::from_iter(disks.iter().map(|disk| disk.disk));
    if is_primary {
        root.run(creation(ids));
        root.take_point(&disks, 1);
    } else {
        root.run(creation(Vec::new()));
        root.step(MirrorStep::Adopt(ids));
        root.begin_round(1, 10 * GIB);
        let finish = root.finish_round(&disks);
        root.records(finish);
    }
    (root, disks)
}

impl Root {
    fn mirror(&self) -> MirrorRecord {
        match self.ask(&RootQuery::Mirrors(None)) {
            RootAnswer::Mirrors(mut all) => all.remove(0),
            other => panic!("{other:?}"),
        }
    }

    fn proposal(&self, step: MirrorStep) -> RootCommand {
        RootCommand::Mirrors(Box::new(MirrorCommand::Change {
            id: MirrorId(7),
            revision: self.mirror().revision,
            nonce: None,
            step,
        }))
    }

    fn step(&mut self, step: MirrorStep) {
        assert_eq!(self.run(self.proposal(step)), RootOutcome::Done);
    }

    fn take_point(&mut self, disks: &[DiskRecord; 2], id: u64) {
        let new = self.paused(&disks.each_ref(), &format!("mirror-{id}"));
        self.records(self.proposal(MirrorStep::TakePoint(PointId(id), WallTime(0), new)));
        for disk in disks {
            self.detach(disk.disk);
        }
    }

    fn begin_round(&mut self, point: u64, size_bytes: u64) {
        let shape = MemberShape {
            size_bytes,
            block_size: Policy::default().block_size,
            ..MemberShape::default()
        };
        let round = MirrorRound {
            point: PointId(point),
            base: self.mirror().newest(),
            ..MirrorRound::default()
        };
        let (run, shapes) = (self.mirror().run + 1, vec![shape; 2]);
        self.step(MirrorStep::BeginRound { run, round, shapes });
    }

    fn finish_round(&mut self, disks: &[DiskRecord; 2]) -> RootCommand {
        let end = MirrorCursor {
            member: 2,
            ..MirrorCursor::default()
        };
        let run = self.mirror().run;
        self.step(MirrorStep::Checkpoint(run, end, RoundTotals::default()));
        let new = self.paused(&disks.each_ref(), &format!("mirror-{run}"));
        self.proposal(MirrorStep::FinishRound(run, new))
    }

    fn secondary_has(&mut self, point: u64) {
        self.step(MirrorStep::Observe(MirrorObservation {
            sequence: self.mirror().observed.sequence + 1,
            peer: Some(MirrorSummary {
                role: MirrorRole::Secondary(None),
                points: vec![PointId(point)],
                ..MirrorSummary::default()
            }),
            ..MirrorObservation::default()
        }));
    }

    fn is_standby(&self, name: &str) -> bool {
        self.list(Some(name)).entries[0].options.standby().is_some()
    }
}

#[test]
fn points_stay_until_the_secondary_has_a_later_one() {
    let (mut root, disks) = mirrored(true);
    root.take_point(&disks, 2);
    root.secondary_has(1);
    let (id, owner, force) = (
        root.mirror().points[0].snapshot_of(disks[0].disk),
        None,
        true,
    );
    for refused in [
        command(SnapshotCommand::Delete { id, owner, force }),
        delete_disk(&disks[0]),
    ] {
        assert_eq!(root.kind(refused), RefusalKind::PROTECTED);
    }
    root.run(hold(id, "backup", true));
    root.secondary_has(2);
    assert_eq!(
        (root.ancestry("a").snapshots, root.ancestry("b").snapshots),
        (2, 1)
    );
    root.run(hold(id, "backup", false));
    root.run(command(SnapshotCommand::Expire { now: WallTime(1) }));
    assert_eq!(root.listed(&disks[0]), "mirror-2");
}

#[test]
fn a_forced_promotion_fences_the_round_and_opens_all_disks_at_once() {
    let (mut root, disks) = mirrored(false);
    root.begin_round(2, 20 * GIB);
    let grant = root.attached(&disks[0]).1.unwrap().standby().unwrap();
    assert_eq!(grant.run, Some(2));
    let wasted = RoundTotals {
        received_bytes: 9,
        ..RoundTotals::default()
    };
    root.idle(root.proposal(MirrorStep::Checkpoint(2, MirrorCursor::default(), wasted)));
    let of_user = root.paused(&[&disks[0]], "torn");
    assert_eq!(root.kind(take(of_user)), RefusalKind::CHANGED);
    let delayed = root.finish_round(&disks);

    root.step(MirrorStep::Promote);
    assert_eq!(root.kind(delayed), RefusalKind::CHANGED);
    let reverts = root.work().1;
    assert_eq!(reverts.len(), 2);
    for revert in &reverts {
        assert!(root.is_standby("a") && root.is_standby("b"));
        for group in &revert.groups {
            root.run(reverted(revert, group.0));
        }
    }
    assert!(root.mirror().is_serving() && !root.is_standby("a") && !root.is_standby("b"));
    let (grant, lineage) = root.attached(&disks[0]);
    assert_eq!(
        (grant.disk.size_bytes, lineage.unwrap().standby()),
        (10 * GIB, None)
    );
}

#[test]
fn a_resync_keeps_the_diverged_data_beyond_the_mirror() {
    let (mut root, disks) = mirrored(true);
    root.attached(&disks[1]);
    assert_eq!(
        root.kind(root.proposal(MirrorStep::Demote)),
        RefusalKind::IN_USE
    );
    root.detach(disks[1].disk);
    root.step(MirrorStep::Demote);
    let common = Some(PointId(1));
    assert_eq!(
        root.kind(root.proposal(MirrorStep::Resync { common })),
        RefusalKind::CHANGED
    );
    root.take_point(&disks, 2);
    let destruction = root.proposal(MirrorStep::Delete { with_disks: true });
    assert_eq!(root.kind(destruction), RefusalKind::IN_USE);
    root.step(MirrorStep::Resync { common });
    assert_eq!((root.work().1.len(), root.mirror().newest()), (2, common));
    while root.round() {}

    let deletion = || MirrorStep::Delete { with_disks: false };
    assert_eq!(root.kind(root.proposal(deletion())), RefusalKind::IN_USE);
    root.step(MirrorStep::Promote);
    root.step(deletion());
    assert_eq!(root.listed(&disks[0]), "diverged-2");
    assert_eq!(
        root.kind(creation(vec![disks[0].disk])),
        RefusalKind::NOT_FOUND
    );
}

#[test]
fn a_recovery_stops_a_primary_and_disowns_its_points() {
    let (mut root, _) = mirrored(true);
    crate::root::mirrors::note_recovery(&mut root.state, root.index, true).unwrap();
    assert!(root.is_standby("a") && root.mirror().point(PointId(1)).is_none());
    root.step(MirrorStep::Promote);
    assert!(!root.is_standby("a") && root.mirror().points.is_empty());
}

#[test]
fn a_recovery_keeps_a_mirror_that_has_lost_only_some_members() {
    let (mut root, [kept, deleted]) = mirrored(true);
    crate::root::disks::discard(&mut root.state, root.index, deleted).unwrap();
    crate::root::mirrors::note_recovery(&mut root.state, root.index, false).unwrap();
    assert!(root.is_standby("a") && root.mirror().is_recovered);
    assert_eq!(root.mirror().members.len(), 1);

    crate::root::disks::discard(&mut root.state, root.index, kept).unwrap();
    crate::root::mirrors::note_recovery(&mut root.state, root.index, false).unwrap();
    assert_eq!(crate::root::mirrors::list(&root.state, None).unwrap(), []);
}

#[test]
fn an_outdated_root_neither_reverts_to_its_point_nor_reports_a_lag() {
    let (mut root, disks) = mirrored(false);
    root.begin_round(5, 10 * GIB);
    crate::root::mirrors::note_recovery(&mut root.state, root.index, false).unwrap();
    for (disk, group) in disks
        .iter()
        .flat_map(|it| (1..=4).map(|group| (it.disk, GroupId(group))))
    {
        let generation = root.record(disk).generation;
        root.run(RootCommand::FloorApplied {
            disk,
            generation,
            group,
        });
    }
    root.take_point(&disks, 9);
    root.step(MirrorStep::Resync { common: None });
    assert_eq!(root.mirror().lag_ms(WallTime(1000)), None);
    root.step(MirrorStep::Promote);
    assert!(root.work().1.is_empty() && root.mirror().is_serving());
    assert_eq!(root.listed(&disks[0]), "diverged-9");
}

#[test]
fn a_member_does_not_become_clustered_on_either_side() {
    for is_primary in [true, false] {
        let (mut root, [disk, _]) = mirrored(is_primary);
        let feature_level = hedgerow_protocol::LEVEL_SOLE_HOLDER;
        root.run(RootCommand::Finalise { feature_level });
        let options = crate::root::options::read(&root.state, disk.disk).unwrap();
        let mut change = hedgerow_protocol::PolicyChange::default();
        change.make_clustered();
        let command = RootCommand::SetPolicy(hedgerow_protocol::SetPolicy {
            disk: disk.disk,
            revision: options.revision,
            change,
        });
        let refusal = root.refused(command).to_string();
        assert!(refusal.contains("member of a mirror"), "{refusal}");
    }
}

#[test]
fn standbys_go_to_the_trash_as_of_their_last_point() {
    let (mut root, disks) = mirrored(false);
    root.run(trash::UPGRADE);
    root.begin_round(2, 12 * GIB);
    root.step(MirrorStep::Delete { with_disks: true });
    assert_eq!(root.work().1.len(), 2, "the open round is undone");
    root.settle();
    let entry = root
        .trash_entries(hedgerow_protocol::TrashFilter::All)
        .remove(0);
    let back = root.disk(trash::undelete(entry.record.id, "a"));
    assert_eq!((back.disk, back.size_bytes), (disks[0].disk, 10 * GIB));
    assert!(!root.is_standby("a"));
}

#[test]
fn a_primary_leaves_out_only_a_member_of_which_the_secondary_has_no_copy() {
    use hedgerow_protocol::{LEVEL_SAFE_DEFAULTS, LeftOut, LeftOutMember, TAG_FOLLOWS_MEMBERS};
    let (mut root, [a, b]) = mirrored(true);
    let feature_level = LEVEL_SAFE_DEFAULTS;
    root.run(RootCommand::Finalise { feature_level });
    root.secondary_has(1);
    let identity = root.mirror().entries()[1].identity;
    let member = LeftOutMember {
        identity,
        name: b.name,
        cause: "no key".into(),
        retry_at: WallTime(0),
        lacks_room: false,
    };
    let leave_out = MirrorStep::LeaveOut(LeftOut::new(vec![member]), None);
    let new = root.paused(&[&a], "mirror-2");
    let take = MirrorStep::TakePoint(PointId(2), WallTime(0), new);
    for step in [&leave_out, &take] {
        assert_eq!(root.kind(root.proposal(step.clone())), RefusalKind::CHANGED);
    }

    let lacks_b = |root: &mut Root, round| {
        let mut observed = root.mirror().observed;
        let peer = observed.peer.as_mut().unwrap();
        peer.extensions.set(TAG_FOLLOWS_MEMBERS, vec![0, 0]);
        (peer.round, observed.sequence) = (round, observed.sequence + 1);
        root.step(MirrorStep::Observe(observed));
    };
    lacks_b(&mut root, Some(RoundTotals::default()));
    let while_copying = root.proposal(leave_out.clone());
    assert_eq!(root.kind(while_copying), RefusalKind::CHANGED);
    lacks_b(&mut root, None);
    root.step(leave_out);
    root.records(root.proposal(take));
    let mirror = root.mirror();
    assert_ne!(mirror.entries()[1].identity, identity);
    assert_eq!(mirror.left_out_names(), ["b"]);
    assert!((mirror.points.iter()).all(|it| mirror.members_in(it).len() == 1));
    assert!(!mirror.has_changed_since(&mirror.points[1]));
}
