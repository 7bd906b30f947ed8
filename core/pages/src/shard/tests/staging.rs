//! Open ranges: what they hold back, and how they are recovered and closed.

use hedgerow_protocol::{
    DiskRecord, HistoryCommand, LOG_INDEX, LayerView, LogScope, NameState, Prune, RangeId,
    RangeMember, Retention, Revert, StagingCommand, Unrecovered,
};

use super::*;
use crate::shard::{garbage, inspect, recovery};

fn id(number: u64) -> RangeId {
    let writer = WriterId(1);
    RangeId { writer, number }
}

fn open_on(number: u64, epoch: u64, members: &[u64]) -> ShardCommand {
    let member = |store| RangeMember { store, domain: 0 };
    ShardCommand::Staging(StagingCommand::Open {
        container: home(),
        id: id(number),
        generation: Generation(1),
        epoch: PlacementEpoch(epoch),
        members: stores(members).into_iter().map(member).collect(),
    })
}

fn open(number: u64) -> ShardCommand {
    open_on(number, 1, &[1, 2, 3])
}

fn close(number: u64) -> ShardCommand {
    ShardCommand::Staging(StagingCommand::Close {
        container: home(),
        id: id(number),
    })
}

fn recover(number: u64, commit: Commit) -> ShardCommand {
    let commit = Box::new(commit);
    ShardCommand::Staging(StagingCommand::Recover { number, commit })
}

impl Shard {
    /// As [`Shard::ready`], with range 1 of writer 1 open.
    fn staged() -> Self {
        let mut shard = Self::ready();
        assert_eq!(shard.run(open(1)), ShardOutcome::Done);
        shard
    }

    fn open_range(&self) -> Option<u64> {
        let ranges = inspect::open_ranges(&self.state).unwrap();
        ranges.first().map(|(_, range)| range.id.number)
    }

    fn unrecovered(&mut self, command: ShardCommand) -> Unrecovered {
        match self.refused(command) {
            ShardRefusal::Staged(unrecovered) => *unrecovered,
            other => panic!("expected an open range, got {other:?}"),
        }
    }

    fn recovered(&mut self, commit: Commit) {
        let outcome = self.run(recover(1, commit));
        assert!(
            matches!(outcome, ShardOutcome::Committed { .. }),
            "{outcome:?}"
        );
    }
}

#[test]
fn a_range_opens_for_the_fenced_writer_on_writable_members_of_the_current_epoch() {
    let mut shard = Shard::ready();
    let refusal = shard.refused(open_on(1, 2, &[1, 2, 3]));
    assert!(matches!(refusal, ShardRefusal::StaleEpoch { .. }));
    for members in [&[1, 4][..], &[1], &[1, 1], &[]] {
        let refusal = shard.refused(open_on(1, 1, members));
        assert!(
            matches!(refusal, ShardRefusal::Malformed { .. }),
            "{members:?}"
        );
    }
    shard.run(floor(2, &[]));
    let refusal = shard.refused(open(1));
    assert!(matches!(refusal, ShardRefusal::StaleGeneration { .. }));
}

#[test]
fn delayed_opens_and_closes_change_nothing() {
    let mut shard = Shard::staged();
    assert_eq!(shard.run(open(1)), ShardOutcome::Done);
    shard.unrecovered(open(2));
    shard.run(close(1));
    shard.run(close(2));
    assert_eq!(shard.refused(open(1)), ShardRefusal::RangeClosed);
    assert_eq!(shard.refused(open(2)), ShardRefusal::RangeClosed);
    shard.run(open(3));
    shard.run(close(1));
    assert_eq!(shard.open_range(), Some(3));
    assert_eq!(
        shard.refused(recover(1, write(1, 0, 8))),
        ShardRefusal::RangeClosed
    );
}

#[test]
fn nobody_else_is_fenced_in_while_a_range_is_open() {
    let mut shard = Shard::staged();
    shard.committed(write(1, 0, 8));
    shard.run(void(&[4, 5], 2));
    assert!(matches!(shard.fence(1, &[1]), ShardOutcome::Fenced { .. }));
    let told = shard.unrecovered(fence(2, &[2]));
    let open = (1..8).filter(|sequence| !told.has_ended(Sequence(*sequence)));
    assert_eq!(Vec::from_iter(open), [2, 3, 6, 7]);
    shard.unrecovered(ShardCommand::FenceCompactor {
        container: home(),
        generation: Generation(2),
        writer: WriterId(2),
        admitted: true,
    });
    // A floor may admit a writer without a fence.
    shard.run(floor(2, &[2]));
    shard.unrecovered(ShardCommand::Commit(Commit {
        generation: Generation(2),
        writer: WriterId(2),
        ..write(1, 0, 8)
    }));
    shard.run(close(1));
    assert!(matches!(shard.fence(2, &[2]), ShardOutcome::Fenced { .. }));
}

#[test]
fn a_floor_frees_no_name_of_an_open_range() {
    let mut shard = Shard::staged();
    shard.run(floor(2, &[]));
    let state = |shard: &Shard| query::names(&shard.state, &[blob(1, 1)]).unwrap();
    assert_eq!(state(&shard), ShardReply::Names(vec![NameState::Pending]));
    assert_eq!(
        shard.run(collect(1, &[1])),
        ShardOutcome::Collected(Vec::new())
    );
    let found = garbage::candidates_and_staged(&shard.state, shard.index, u64::MAX, None);
    assert_eq!(found.unwrap().unwrap().1, [home()]);
    shard.run(close(1));
    assert_eq!(state(&shard), ShardReply::Names(vec![NameState::Collected]));
}

#[test]
fn a_recovered_write_passes_the_floor_and_no_other_rule() {
    let mut shard = Shard::staged();
    shard.committed(unmap(4, 0, 4));
    shard.run(void(&[3], 0));
    shard.run(floor(2, &[2]));
    let alone = Commit {
        acknowledged: stores(&[1]),
        ..write(1, 0, 8)
    };
    let refusal = shard.refused(recover(1, alone));
    assert!(matches!(refusal, ShardRefusal::TooFewAcknowledged { .. }));
    assert_eq!(
        shard.refused(recover(1, write(3, 0, 8))),
        ShardRefusal::Void
    );
    for commit in [write(2, 6, 2), write(1, 0, 8), write(1, 0, 8)] {
        shard.recovered(commit);
    }
    assert_eq!(shard.map(8), "hole(w1:4)x4 w1:1+4x2 w1:2+0x2");
    assert_eq!(shard.lacks(3), [1, 2]);
}

#[test]
fn a_member_of_an_open_range_may_rest_but_not_leave() {
    use MemberState::{Active, Resting};
    let mut shard = Shard::staged();
    let rested = members(&[(1, Active), (2, Active), (3, Resting), (4, Active)]);
    assert!(matches!(shard.place(2, rested), ShardOutcome::Placed(_)));
    let mut without = place(3, writable(&[1, 2, 4]));
    if let ShardCommand::Place { lost, .. } = &mut without {
        *lost = stores(&[3]);
    }
    let refusal = shard.refused(without.clone());
    assert!(matches!(refusal, ShardRefusal::BadPlacement { .. }));
    shard.run(close(1));
    assert!(matches!(shard.run(without), ShardOutcome::Placed(_)));
}

#[test]
fn only_a_revert_or_a_deletion_discards_a_range() {
    let (family, disk, layer) = (FamilyId(1), VirtualDiskId(1), LayerId(1));
    let revert = Revert {
        family,
        generation: Generation(3),
        writer: WriterId(3),
        retention: Retention::default(),
        source: vec![LayerView {
            disk,
            layer,
            watermark: Some(WriterId(1)),
        }],
        from: Vec::new(),
    };
    let prune = |deleted_at| {
        ShardCommand::History(HistoryCommand::Prune(Box::new(Prune {
            family,
            disk,
            layer,
            retention: Retention::default(),
            gaps: Vec::new(),
            deleted_at,
            from: Vec::new(),
        })))
    };
    let layers = vec![layer];
    for (command, left) in [
        (
            ShardCommand::History(HistoryCommand::Revert(Box::new(revert))),
            None,
        ),
        (
            ShardCommand::Drop {
                disk,
                family,
                layers,
            },
            None,
        ),
        (prune(Some(Generation(3))), None),
        (prune(None), Some(1)),
    ] {
        let mut shard = Shard::staged();
        shard.run(command.clone());
        assert_eq!(shard.open_range(), left, "{command:?}");
    }
}

fn log() -> ContainerId {
    let index = LOG_INDEX;
    ContainerId { index, ..home() }
}

impl Shard {
    /// Range 1 of writer 1 is open in the disk's write log.
    fn logging() -> Self {
        let fence = ShardCommand::Fence {
            container: log(),
            generation: Generation(1),
            writers: vec![WriterId(1)],
            layer: LayerId(1),
        };
        let (mut place, mut open) = (place(1, writable(&[1, 2, 3])), open(1));
        if let (
            ShardCommand::Place { container, .. },
            ShardCommand::Staging(StagingCommand::Open {
                container: opened, ..
            }),
        ) = (&mut place, &mut open)
        {
            (*container, *opened) = (log(), log());
        }
        let mut shard = Self::empty();
        assert_eq!(shard.entry(vec![fence, place, open])[2], ShardOutcome::Done);
        shard
    }
}

#[test]
fn a_log_that_a_recovery_has_opened_again_keeps_a_compactor_out() {
    let (mut shard, generation) = (Shard::logging(), Generation(9));
    let record = DiskRecord {
        disk: log().disk,
        family: log().family,
        generation,
        layers: vec![LayerId(1)],
        name: "db".into(),
        size_bytes: 1 << 30,
        container_bytes: 1 << 30,
        policy: hedgerow_protocol::Policy::default(),
        attachments: Vec::new(),
        state: hedgerow_protocol::DiskState::Ready,
        tenant: hedgerow_env::TenantId(0),
        qos_class: 0,
        description: String::new(),
    };
    let disk = recovery::DiskRules {
        record,
        retention: Retention::default(),
        is_reverting: false,
        inherited_below: WriterId(0),
        watermarks: Vec::new(),
        flattened: Vec::new(),
        reverts: Vec::new(),
    };
    let former = recovery::FormerLog::read(&shard.state, log(), true).unwrap();
    let unseen = [BlobName {
        container: log(),
        writer: WriterId(1),
        sequence: Sequence(4),
    }];
    let opened = recovery::reopen_log(&mut shard.state, 1, (log(), &disk), (former, &unseen));
    assert_eq!(opened, Ok(true));
    let unrecovered = shard.unrecovered(ShardCommand::FenceCompactor {
        container: log(),
        generation,
        writer: WriterId(2),
        admitted: false,
    });
    assert_eq!(unrecovered.range.id, id(u64::MAX));
}

#[test]
fn a_log_keeps_only_the_containers_that_every_trim_has_kept() {
    let mut shard = Shard::logging();
    let indices = |all: &[u32]| Vec::from_iter(all.iter().copied().map(ContainerIndex));
    let mut trim = |below, keeps: Option<&[u32]>, closes| {
        shard.run(ShardCommand::Staging(StagingCommand::TrimLog {
            container: log(),
            id: id(1),
            from: Sequence(1),
            below: Sequence(below),
            closes,
            keeps: keeps.map(indices),
        }))
    };
    let left = |low_water, keeps: Option<&[u32]>| {
        let (low_water, keeps) = (Sequence(low_water), keeps.map(indices));
        ShardOutcome::LogTrimmed(Some(LogScope { low_water, keeps }))
    };
    assert_eq!(trim(3, None, false), left(3, None));
    assert_eq!(trim(5, Some(&[2, 7]), false), left(5, Some(&[2, 7])));
    assert_eq!(trim(4, Some(&[1, 7]), false), left(5, Some(&[7])));
    assert_eq!(trim(0, None, false), left(5, Some(&[7])));
    assert_eq!(trim(5, None, true), ShardOutcome::LogTrimmed(None));
    assert_eq!(trim(0, None, false), ShardOutcome::LogTrimmed(None));
}
