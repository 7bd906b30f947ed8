//! What replicas did with the entries of their groups, left to whoever judges them from outside.
//!
//! Invariant: nothing is kept where nobody judges, as in production
//! ([`Events::is_judged`](hedgerow_env::Events::is_judged)).

use std::sync::Arc;

use hedgerow_env::{Env, GroupId};
use hedgerow_protocol::MemberId;
use openraft::EntryPayload;
use xxhash_rust::xxh3::xxh3_64;

use super::record::Body;
use crate::raft_types::{Entry, term_of};

/// An entry. Equal ones are the same in every replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SeenEntry {
    /// Of the leader that made it.
    pub term: u64,
    /// Its place in the log.
    pub index: u64,
    /// XXH3-64 of what it says.
    pub checksum: u64,
}

impl SeenEntry {
    fn of(entry: &Entry) -> Self {
        let checksum = match &entry.payload {
            EntryPayload::Blank => 0,
            EntryPayload::Normal(batch) => xxh3_64(&batch.0),
            EntryPayload::Membership(_) => Body::entry_payload(entry).1,
        };
        Self {
            term: term_of(&entry.log_id),
            index: entry.log_id.index,
            checksum,
        }
    }
}

/// Entries that one replica appended to its log, or applied to its state.
#[derive(Debug)]
pub struct Steps {
    /// The group.
    pub group: GroupId,
    /// Applied, and so committed; else appended.
    pub are_applied: bool,
    /// Which, in order.
    pub entries: Vec<SeenEntry>,
}

/// Leaves them to a judge, if there is one.
pub(crate) fn leave(env: &Env, group: GroupId, are_applied: bool, entries: &[Entry]) {
    if env.events().is_judged() {
        env.events().leave(Arc::new(Steps {
            group,
            are_applied,
            entries: entries.iter().map(SeenEntry::of).collect(),
        }));
    }
}

/// A replica begins to install a snapshot, which takes the place of entries.
#[derive(Debug)]
#[non_exhaustive]
pub struct SnapshotInstall {
    /// The group.
    pub group: GroupId,
    /// The last entry that the snapshot covers.
    pub index: u64,
}

impl SnapshotInstall {
    pub(crate) fn leave(env: &Env, group: GroupId, index: u64) {
        if env.events().is_judged() {
            env.events().leave(Arc::new(Self { group, index }));
        }
    }
}

/// A leader is about to make a learner a voter.
#[derive(Debug)]
#[non_exhaustive]
pub struct Promotion {
    /// The group.
    pub group: GroupId,
    /// The learner.
    pub learner: MemberId,
    /// The entry of the membership in which it is a learner.
    pub membership_index: u64,
}

impl Promotion {
    pub(crate) fn leave(env: &Env, group: GroupId, learner: MemberId, membership_index: u64) {
        if env.events().is_judged() {
            env.events().leave(Arc::new(Self {
                group,
                learner,
                membership_index,
            }));
        }
    }
}
