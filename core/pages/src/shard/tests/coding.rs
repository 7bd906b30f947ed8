//! Coded blobs, and the placements of companions.

use hedgerow_env::Scheme;
use hedgerow_protocol::MemberState::{Active, Resting};
use hedgerow_protocol::{CodingJob, HistoryAnswer, LEVEL_ERASURE, NameState, RowPosition};

use super::*;
use crate::shard::{coding, work};

fn companion() -> ContainerId {
    home().companion(Scheme::TwoPlusOne)
}

fn name(sequence: u64) -> BlobName {
    BlobName {
        container: companion(),
        ..blob(1, sequence)
    }
}

/// Each member is a store, its position and its state.
fn stripe(epoch: u64, list: &[(u64, u8, MemberState)]) -> ShardCommand {
    ShardCommand::Place {
        container: companion(),
        generation: Generation(1),
        epoch: PlacementEpoch(epoch),
        members: members(&Vec::from_iter(list.iter().map(|it| (it.0, it.2)))),
        layout: Layout::coded(list.iter().map(|it| it.1)),
        write_quorum: 3,
        lost: Vec::new(),
    }
}

fn coded(sequence: u64, acknowledged: &[u64]) -> Commit {
    Commit {
        container: companion(),
        acknowledged: stores(acknowledged),
        ..write(sequence, 0, 32)
    }
}

/// Its first 32 blocks are coded on the stores 4, 5 and 6.
fn shard() -> Shard {
    let mut shard = Shard::ready();
    shard.run(ShardCommand::Finalise {
        feature_level: LEVEL_ERASURE,
    });
    shard.run(stripe(1, &[(4, 0, Active), (5, 1, Active), (6, 2, Active)]));
    shard.committed(coded(1, &[4, 5, 6]));
    shard
}

#[test]
fn a_stripe_is_committed_only_with_every_fragment() {
    let refusal = shard().refused(ShardCommand::Commit(coded(2, &[4, 5])));
    assert_eq!(
        refusal,
        ShardRefusal::TooFewAcknowledged { got: 2, needed: 3 }
    );
}

#[test]
fn a_member_of_a_companion_keeps_its_position() {
    let mut shard = shard();
    shard.refused(stripe(2, &[(4, 1, Active), (5, 0, Active), (6, 2, Active)]));
    shard.refused(stripe(
        2,
        &[
            (4, 0, Resting),
            (5, 1, Active),
            (6, 2, Active),
            (7, 1, Active),
        ],
    ));
}

#[test]
fn a_fragment_stays_until_its_successor_has_it() {
    let (mut shard, all) = (
        shard(),
        [
            (4, 0, Resting),
            (5, 1, Active),
            (6, 2, Active),
            (7, 0, Active),
        ],
    );
    shard.run(stripe(2, &all));
    shard.refused(stripe(3, &all[1..]));
    shard.refused(stripe(3, &[]));
    assert_eq!(shard.confirm(7, &[name(1)], 2), [true]);
    assert!(matches!(
        shard.run(stripe(3, &all[1..])),
        ShardOutcome::Placed(_)
    ));
}

#[test]
fn dead_grains_of_a_coded_blob_are_garbage_and_never_trimmed() {
    let mut shard = shard();
    shard.committed(unmap(2, 0, 8));
    shard.run(void(&[], 3));
    assert_eq!(
        work::collectable(&shard.state, &mut Vec::new()).unwrap(),
        []
    );
    let listed = [74, 75].map(|live_percent| {
        let job = CodingJob {
            target: companion(),
            live_percent,
            takes_cold: false,
            takes_fresh: false,
            takes_coded: false,
            used_percent: 0,
        };
        match coding::rows(
            &shard.state,
            shard.index,
            (job, &std::collections::BTreeSet::new()),
            LayerId(1),
            RowPosition::default(),
        ) {
            Ok(ShardReply::History(HistoryAnswer::Sparse { view, .. })) => view.extents.len(),
            other => panic!("{other:?}"),
        }
    });
    assert_eq!(listed, [0, 1]);
}

#[test]
fn a_companion_shares_the_sequences_of_its_home() {
    let mut shard = shard();
    shard.run(void(&[2], 1));
    assert_eq!(
        shard.refused(ShardCommand::Commit(coded(2, &[4, 5, 6]))),
        ShardRefusal::Void
    );
    shard.run(void(&[], 3));
    let states = vec![NameState::Live, NameState::Collected, NameState::Pending];
    assert_eq!(
        query::names(&shard.state, &[1, 2, 3].map(name)).unwrap(),
        ShardReply::Names(states)
    );
    shard.entry(work::collectable(&shard.state, &mut Vec::new()).unwrap());
    let told = Change::Collected {
        container: companion(),
        writer: WriterId(1),
        sequences: vec![Sequence(2)],
    };
    assert!(shard.pull(5, 0, 100).changes.contains(&told));
}
