//! openraft's type configuration, and the few names of it that the modules above use.
//!
//! Invariants: one leader a term (the standard leader id), so that a term names a leadership; a
//! member is (store, replica number), never an address.
//! Does not: hold logic.

mod channels;
pub(crate) mod runtime;
mod watch;
mod wire;

use std::fmt;

use bytes::Bytes;
use hedgerow_env::GroupId;
use hedgerow_protocol::{Envelope, GroupMember, MemberId};
use openraft::RaftTypeConfig;
use serde::{Deserialize, Serialize};

use self::runtime::EnvRuntime;
pub(crate) use self::wire::{Appended, Candidacy};

/// The type configuration.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Types;

/// A proposed batch, encoded by the group's machine's own protocol.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Batch(pub(crate) Bytes);

impl fmt::Display for Batch {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} bytes", self.0.len())
    }
}

/// The encoded outcomes of a batch; empty for entries of openraft's own.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Outcomes(pub(crate) Bytes);

impl RaftTypeConfig for Types {
    type D = Batch;
    type R = Outcomes;
    type NodeId = MemberId;
    type Node = GroupMember;
    type Term = u64;
    type LeaderId = openraft::impls::leader_id_std::LeaderId<u64, MemberId>;
    type Vote = openraft::impls::Vote<Self::LeaderId>;
    type Membership = Membership;
    type MembershipEdit = openraft::ChangeMembers<MemberId, GroupMember>;
    type Payload = openraft::EntryPayload<Batch, Membership>;
    type Entry = openraft::impls::Entry<
        <Self::LeaderId as openraft::vote::RaftLeaderId>::Committed,
        Self::Payload,
    >;
    type AsyncRuntime = EnvRuntime;
    type Responder<T>
        = openraft::impls::OneshotResponder<Self, T>
    where
        T: Send + 'static;
    type Batch<T>
        = openraft::impls::InlineBatch<T>
    where
        T: Send + 'static;
    type ErrorSource = openraft::impls::BoxedErrorSource;
}

pub(crate) type LeaderId = openraft::alias::LeaderIdOf<Types>;
pub(crate) type LogId = openraft::alias::LogIdOf<Types>;
pub(crate) type Vote = openraft::alias::VoteOf<Types>;
pub(crate) type Entry = openraft::alias::EntryOf<Types>;
pub(crate) type Membership = openraft::Membership<MemberId, GroupMember>;
pub(crate) type StoredMembership = openraft::alias::StoredMembershipOf<Types>;
pub(crate) type SnapshotMeta = openraft::alias::SnapshotMetaOf<Types>;

/// The term of `log_id`.
pub(crate) fn term_of(log_id: &LogId) -> u64 {
    *log_id.leader_id
}

/// Gives wrappers of openraft's types their place among the envelopes of `core/protocol`.
/// Kinds 70 to 89 are this module's.
macro_rules! enveloped {
    ($($(#[$doc:meta])* $name:ident($inner:ty) = $kind:literal v $version:literal;)+) => {
        $(
            $(#[$doc])*
            #[derive(Debug, Clone, Serialize, Deserialize)]
            #[serde(bound = "")]
            pub(crate) struct $name(pub(crate) $inner);

            impl Envelope for $name {
                const KIND: u16 = $kind;
                const VERSION: u16 = $version;
            }
        )+
    };
}

enveloped! {
    /// A log entry, as the journal holds it.
    StoredEntry(Entry) = 70 v 1;
    /// A vote, as the journal holds it.
    StoredVote(Vote) = 71 v 1;
    /// A purge mark, as the journal holds it.
    StoredPurge(LogId) = 72 v 1;
    /// A truncation, as the journal holds it: entries after this one are gone.
    StoredTruncation(Option<LogId>) = 73 v 1;
    /// The last applied log id and membership, as the state's own table holds them.
    StoredApplied((Option<LogId>, StoredMembership)) = 74 v 1;
    /// Log entries in a temporary file.
    SpooledEntries(Vec<Entry>) = 88 v 1;
    /// A chunk of a snapshot in a temporary file.
    SpooledPairs(Vec<(Bytes, Bytes)>) = 89 v 1;
}

/// A message to a replica of a group.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(bound = "")]
pub(crate) struct RaftMessage {
    /// The group.
    pub(crate) group: GroupId,
    /// The replica that speaks.
    pub(crate) from: MemberId,
    /// The replica spoken to; any other refuses it.
    pub(crate) to: MemberId,
    /// What it says.
    pub(crate) request: RaftRequest,
}

/// What one replica says to another.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(bound = "")]
pub(crate) enum RaftRequest {
    /// Entries, or a heartbeat.
    Append(openraft::raft::AppendEntriesRequest<Types>),
    /// A request for a vote.
    Vote(Candidacy),
    /// Whether a vote would be given.
    PreVote(Candidacy),
    /// The leader hands over.
    TransferLeader(openraft::raft::TransferLeaderRequest<Types>),
    /// A snapshot follows.
    SnapshotBegin {
        /// Its last log id, which names it.
        snapshot: LogId,
    },
    /// Some of a snapshot's pairs.
    SnapshotChunk {
        /// Which snapshot.
        snapshot: LogId,
        /// The key before the first pair.
        after: Option<Vec<u8>>,
        /// The pairs, in key order.
        pairs: Vec<(Vec<u8>, Vec<u8>)>,
    },
    /// All pairs were sent: install it.
    SnapshotEnd {
        /// The sender's vote.
        vote: Vote,
        /// Its description.
        meta: Box<SnapshotMeta>,
        /// How many pairs it has.
        length: u64,
    },
}

/// The answer to a [`RaftRequest`].
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(bound = "")]
pub(crate) enum RaftReply {
    /// To `Append`.
    Append(Appended),
    /// To `Vote` and `PreVote`.
    Vote(openraft::raft::VoteResponse<Types>),
    /// To `TransferLeader`.
    Transferred(openraft::raft::TransferLeaderResponse<Types>),
    /// To `SnapshotBegin` and `SnapshotChunk`: the last key held.
    SnapshotHeld(Option<Vec<u8>>),
    /// To parts of a snapshot: begin again.
    SnapshotOutOfStep,
    /// To parts of a snapshot: another is being installed; ask later.
    SnapshotBusy,
    /// To `SnapshotEnd`: installed, or refused for a higher vote.
    SnapshotEnded(openraft::raft::SnapshotResponse<Types>),
}

impl Envelope for RaftMessage {
    const KIND: u16 = 76;
    const VERSION: u16 = 1;
}

impl Envelope for RaftReply {
    const KIND: u16 = 77;
    const VERSION: u16 = 1;
}

/// A request of a replica whose state is damaged, to any replica of its group that runs.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(bound = "")]
pub(crate) struct StateFetch {
    pub(crate) group: GroupId,
    /// The replica that asks.
    pub(crate) from: MemberId,
    pub(crate) step: FetchStep,
}

/// What a [`StateFetch`] asks for.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(bound = "")]
pub(crate) enum FetchStep {
    /// Keep a view of the state, if state and log together reach the asker's purge mark.
    Open { purged: LogId },
    /// The next pairs of the view at `snapshot`.
    Rows {
        snapshot: LogId,
        after: Option<Vec<u8>>,
    },
    /// The first entries of `from..to`.
    Entries { from: u64, to: u64 },
    /// Would `Open` succeed, with a state in which no scrub has found damage?
    Probe { purged: LogId },
}

/// The answer to a [`StateFetch`].
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(bound = "")]
pub(crate) enum StateFetched {
    /// To `Open`: what the view reflects, and the peer's vote.
    Opened(Box<SnapshotMeta>, Option<Vote>),
    /// To `Open` and `Probe`: the peer lacks entries that the asker has purged.
    Behind,
    /// To `Rows`; none after the last.
    Rows(Vec<(Vec<u8>, Vec<u8>)>),
    /// To `Entries`.
    Entries(Vec<Entry>),
    /// To `Probe`: yes.
    Intact,
}

impl Envelope for StateFetch {
    const KIND: u16 = 86;
    const VERSION: u16 = 1;
}

impl Envelope for StateFetched {
    const KIND: u16 = 87;
    const VERSION: u16 = 1;
}
