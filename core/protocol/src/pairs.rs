//! Active/passive pairs of proxies: the root's record, the members' heartbeats and operators'
//! requests. Level 10; docs/protocol/clustered.md has the protocol.

use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;

use hedgerow_env::NodeId;
use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{Extensions, LEASE_MS, ProxySession};

/// Most pairs of a cluster. Each costs the root's log about ten commands a second.
pub const PAIRS_MAX: usize = 64;
/// Most client connections that the root keeps for a pair; a full list takes 40 KiB.
pub const PAIR_CONNECTIONS_MAX: usize = 1024;
/// The lease of a paired proxy, in milliseconds. The root ends any lease in its own time, so it
/// cannot be longer than the ordinary one.
pub const PAIR_LEASE_MS: RangeInclusive<u64> = 200..=LEASE_MS;

/// One proxy of a pair.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PairMember {
    /// Its session.
    pub session: ProxySession,
    /// How long it trusts a renewal of that session, in milliseconds.
    pub lease_ms: u64,
    /// Why it cannot serve now.
    pub problem: Option<String>,
}

/// How far a planned failover is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Handover {
    /// There is none.
    #[default]
    None,
    /// An operator wants one.
    Requested,
    /// The standby has answered since, so the active proxy resigns.
    Accepted,
}

/// What the root keeps of a pair.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PairRecord {
    /// Its name.
    pub name: String,
    /// Its virtual address.
    pub address: IpAddr,
    /// The log index of the last change of `active`.
    pub epoch: u64,
    /// The session that owns the address. Its node may have another session by now.
    pub active: Option<PairMember>,
    /// The last heartbeat of each node; at most two.
    pub members: Vec<PairMember>,
    /// The planned failover of this epoch.
    pub handover: Handover,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

/// A pair with the leases of its sessions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PairStatus {
    /// The pair.
    pub record: PairRecord,
    /// Its sessions that have a lease, each with the log index of its newest renewal.
    pub leases: Vec<(ProxySession, u64)>,
}

impl PairStatus {
    /// The log index of the newest renewal of `session`; `None` if it has no lease.
    #[must_use]
    pub fn renewed_at(&self, session: ProxySession) -> Option<u64> {
        let lease = self.leases.iter().find(|(own, _)| *own == session);
        lease.map(|(_, renewed_at)| *renewed_at)
    }

    /// Whether `session` owns the address.
    #[must_use]
    pub fn is_active(&self, session: ProxySession) -> bool {
        (self.record.active.as_ref()).is_some_and(|active| active.session == session)
    }

    /// The member that could take over from `node`.
    #[must_use]
    pub fn successor_of(&self, node: NodeId) -> Option<&PairMember> {
        self.record.members.iter().find(|member| {
            let is_alive = self.renewed_at(member.session).is_some();
            member.session.node != node && is_alive && member.problem.is_none()
        })
    }
}

/// TCP connections to a virtual address: the local and the remote end of each.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PairConnections(pub Vec<(SocketAddr, SocketAddr)>);

/// What a member does with a heartbeat.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PairIntent {
    /// It does not serve, and takes the address only if nobody has it.
    StandBy,
    /// It has waited out the active session's lease, and ends that unless it was renewed since.
    TakeOver {
        /// The epoch in which it waited.
        epoch: u64,
        /// The renewal at which its wait began.
        renewed_at: Option<u64>,
    },
    /// It serves; with its connections, if they have changed.
    Serve(Option<PairConnections>),
}

/// A member's heartbeat, which also renews its session's lease.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PairHeartbeat {
    /// The pair's name.
    pub pair: String,
    /// Its virtual address.
    pub address: IpAddr,
    /// The sender.
    pub member: PairMember,
    /// What it does.
    pub intent: PairIntent,
}

/// A command of the root's log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PairCommand {
    /// Answered [`crate::RootOutcome::Pair`]. The first one creates the pair.
    Heartbeat(Box<PairHeartbeat>),
    /// Ends a session that its proxy has given up. If it is active, the standby takes its place.
    Resign {
        /// The pair's name.
        pair: String,
        /// The session.
        session: ProxySession,
    },
    /// Requests a planned failover, or withdraws one that the standby has not accepted. Does
    /// nothing in another epoch.
    Failover {
        /// The pair's name.
        pair: String,
        /// The epoch that the requester saw.
        epoch: u64,
        /// False withdraws it.
        is_wanted: bool,
    },
    /// Forgets a pair none of whose members runs. Idempotent.
    Remove {
        /// The pair's name.
        pair: String,
    },
}

/// An operator's request; answered [`crate::AdminReply::Pairs`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PairRequest {
    /// Every pair, by name.
    List,
    /// Makes the standby active, and waits for that. A repeat in a later epoch moves nothing.
    Failover {
        /// The pair's name.
        pair: String,
        /// The epoch that the requester saw.
        epoch: u64,
    },
    /// As [`PairCommand::Remove`].
    Remove {
        /// The pair's name.
        pair: String,
    },
}

envelope! { PairRecord = 150 v 1, PairConnections = 151 v 1 }
