//! Golden vectors of what replicas store and say: forms of openraft's types, which another
//! version of it must read as they are, or under a new version of their envelopes.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use bytes::Bytes;
use hedgerow_env::{GroupId, NodeId, ReplicaNumber, StoreId};
use hedgerow_protocol::{Envelope, GroupMember, MemberId, decode, encode};
use openraft::EntryPayload;
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, TransferLeaderRequest, VoteRequest, VoteResponse,
};
use openraft::vote::RaftLeaderId as _;

use crate::raft::registry::ReplicaRecord;
use crate::raft_types::{
    Appended, Batch, Entry, FetchStep, LeaderId, LogId, Membership, RaftMessage, RaftReply,
    RaftRequest, SnapshotMeta, StateFetch, StateFetched, StoredApplied, StoredEntry,
    StoredMembership, StoredPurge, StoredTruncation, StoredVote, Vote,
};

fn member(store: u64) -> MemberId {
    MemberId {
        store: StoreId(store),
        replica: ReplicaNumber(2),
    }
}

fn group_member(store: u64) -> GroupMember {
    GroupMember {
        member: member(store),
        node: NodeId(store + 1),
        address: "a:1".into(),
    }
}

fn log_id(index: u64) -> LogId {
    LogId::new(LeaderId::new(5, member(3)).to_committed(), index)
}

fn membership() -> Membership {
    let voters = BTreeSet::from([member(3), member(4)]);
    let nodes: BTreeMap<_, _> = [3, 4]
        .map(|store| (member(store), group_member(store)))
        .into();
    Membership::new(vec![voters], nodes).expect("every voter is a node")
}

fn entry(index: u64, payload: EntryPayload<Batch, Membership>) -> StoredEntry {
    StoredEntry(Entry {
        log_id: log_id(index),
        payload,
    })
}

/// The value is written as `golden`, and read back as the same.
fn check<T: Envelope + Debug>(value: &T, golden: &str) {
    let bytes = encode(value);
    assert_eq!(hex::encode(&bytes), golden, "{value:?}");
    let read = decode::<T>(&bytes).expect("what was written is read");
    assert_eq!(format!("{read:?}"), format!("{value:?}"));
}

#[test]
fn what_is_stored_has_the_bytes_that_it_always_had() {
    let batch = Batch(Bytes::from_static(b"xyz"));
    check(
        &entry(7, EntryPayload::Normal(batch)),
        "460001000507010378797a",
    );
    check(&entry(8, EntryPayload::Blank), "46000100050800");
    check(
        &entry(9, EntryPayload::Membership(membership())),
        "4600010005090201020302040202030203020403613a31040204020503613a31",
    );
    check(&StoredVote(Vote::new(5, member(3))), "470001000501030200");
    check(
        &StoredVote(Vote::new_committed(300, member(4))),
        "47000100fb2c0101040201",
    );
    check(&StoredPurge(log_id(11)), "48000100050b");
    check(&StoredTruncation(None), "4900010000");
    check(&StoredTruncation(Some(log_id(12))), "4900010001050c");
    let stored = StoredMembership::new(Some(log_id(9)), membership());
    check(
        &StoredApplied((Some(log_id(13)), stored)),
        "4a00010001050d01050901020302040202030203020403613a31040204020503613a31",
    );
    let record = ReplicaRecord {
        group: GroupId(1),
        member: group_member(3),
        retired: true,
    };
    check(&record, "4b0001000103020403613a3101");
}

#[test]
fn requests_have_the_bytes_that_they_always_had() {
    let sent = |request: RaftRequest, golden: &str| {
        let message = RaftMessage {
            group: GroupId(1),
            from: member(3),
            to: member(4),
            request,
        };
        check(&message, &format!("4c0001000103020402{golden}"));
    };
    let (vote, last_log_id) = (Vote::new_committed(5, member(3)), Some(log_id(14)));
    let mut request = VoteRequest::new(Vote::new(6, member(3)), last_log_id);
    sent(
        RaftRequest::Vote(request.clone().into()),
        "01060103020001050e00",
    );
    sent(
        RaftRequest::PreVote(request.clone().into()),
        "02060103020001050e00",
    );
    request.leadership_transfer_from = Some(vote);
    sent(RaftRequest::Vote(request.into()), "01060103020001050e01");
    let append = AppendEntriesRequest {
        vote,
        prev_log_id: last_log_id,
        entries: vec![entry(15, EntryPayload::Blank).0],
        leader_commit: None,
    };
    sent(RaftRequest::Append(append), "00050103020101050e01050f0000");
    let transfer = TransferLeaderRequest::new(vote, member(4), last_log_id);
    sent(
        RaftRequest::TransferLeader(transfer),
        "030501030201040201050e",
    );
    let meta = Box::new(SnapshotMeta {
        last_log_id,
        last_membership: StoredMembership::default(),
    });
    let length = 9;
    sent(
        RaftRequest::SnapshotEnd { vote, meta, length },
        "06050103020101050e0000000009",
    );
}

#[test]
fn what_is_said_has_the_bytes_that_it_always_had() {
    let vote = Vote::new(6, member(3));
    let appended = |reply: Appended, golden: &str| check(&RaftReply::Append(reply), golden);
    appended(Appended::Success, "4d0001000000");
    appended(Appended::Conflict, "4d0001000002");
    appended(Appended::HigherVote(vote), "4d00010000030601030200");
    let granted = VoteResponse::new(vote, Some(log_id(14)), true);
    check(&RaftReply::Vote(granted), "4d0001000106010302000101050e");
    check(&RaftReply::Transferred(Ok(())), "4d0001000200");
    let ended = RaftReply::SnapshotEnded(SnapshotResponse::new(vote));
    check(&ended, "4d000100060601030200");
    check(&RaftReply::SnapshotBusy, "4d00010005");
    let fetch = StateFetch {
        group: GroupId(1),
        from: member(3),
        step: FetchStep::Open { purged: log_id(14) },
    };
    check(&fetch, "5600010001030200050e");
    check(
        &StateFetched::Rows(vec![(vec![7], vec![8])]),
        "57000100020101070108",
    );
}
