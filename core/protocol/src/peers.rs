//! Paired clusters: their records, operators' requests, and the calls between them. Feature level
//! 20; docs/protocol/mirroring.md has the protocol.
//!
//! Invariant: `Debug` shows no secret, and no reply holds the secret of a pair.

use std::fmt;
use std::ops::RangeInclusive;

use hedgerow_env::{ClusterId, WallTime};
use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{Edit, Extensions, HasSecrets, MirrorPull, MirrorPulled, RefusalKind, Sha256Hash};

/// Most peers of a cluster, with those that are only invited. Each call of a peer reads them all.
pub const PEERS_MAX: usize = 32;
/// Most addresses of a peer. All of them can be tried while an operator waits.
pub const PEER_ADDRESSES_MAX: usize = 8;
/// The bandwidth limits, in bytes a second. The least passes a round's smallest batch in a second.
pub const PEER_BANDWIDTH: RangeInclusive<u64> = (64 << 10)..=(1 << 40);
/// Longest prefix of standby disks' names, in bytes: half of a bucket's longest name.
pub const PEER_PREFIX_BYTES_MAX: usize = 31;

/// The secret of a token or of a pair: 32 hexadecimal digits, unless it is wrapped.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerSecret(pub String);

impl PeerSecret {
    /// The secret with these random bits.
    #[must_use]
    pub fn new(bits: u128) -> Self {
        Self(format!("{bits:032x}"))
    }
}

impl fmt::Debug for PeerSecret {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("(secret)")
    }
}

/// Which cluster a peer is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerIdentity {
    /// SHA-256 of its authority's certificate. A secret goes only to nodes of that authority.
    pub authority: [u8; 32],
    /// Its id when it was paired.
    pub cluster: ClusterId,
}

/// What a cluster keeps telling its peer.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerAdvert {
    /// The RPC addresses of its proxy nodes.
    pub addresses: Vec<String>,
    /// Its limit for this pair, in bytes a second.
    pub bandwidth: Option<u64>,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

/// How a cluster introduces itself for pairing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerOffer {
    /// Who it is.
    pub identity: PeerIdentity,
    /// Its nodes.
    pub advert: PeerAdvert,
    /// The addresses that its operator gave in place of the nodes' own, if any.
    pub fixed_addresses: Vec<String>,
}

/// An offer, and the secret with which to answer it. A token is the text form of this.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerTicket {
    /// The secret.
    pub secret: PeerSecret,
    /// The cluster that accepts the secret.
    pub offer: PeerOffer,
}

/// A ticket that this cluster has issued, and that nobody has used.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerInvitation {
    /// The hash of its secret.
    pub hash: Sha256Hash,
    /// It is refused from then on.
    pub expires: WallTime,
    /// `None` for a token. During `peer add`: the cluster that is to call back.
    pub inviter: Option<PeerOffer>,
}

/// The credential of a pair.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerLink {
    /// Authenticates the calls in both directions.
    pub secret: PeerSecret,
    /// Its hash, so that answering needs no key service.
    pub hash: Sha256Hash,
    /// The hash of the invitation that was used, so that a delayed request cannot issue it again.
    pub invitation: Sha256Hash,
    /// What the peer said last.
    pub advert: PeerAdvert,
}

/// A peer, as [`crate::RecordTable::PEERS`] stores it under its name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerRecord {
    /// This cluster's name for it.
    pub name: String,
    /// This cluster's limit for each direction, in bytes a second.
    pub bandwidth: Option<u64>,
    /// The class of the standby disks that are created here.
    pub class: Option<String>,
    /// Their tenant.
    pub tenant: Option<String>,
    /// The start of their names.
    pub prefix: String,
    /// Set while the clusters are paired.
    pub link: Option<PeerLink>,
    /// If not empty, the peer is called here instead of at the addresses that it advertises.
    pub fixed_addresses: Vec<String>,
    /// Set by pairing. A removal keeps it if mirrors name the peer.
    pub identity: Option<PeerIdentity>,
    /// The open invitation.
    pub invitation: Option<PeerInvitation>,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

impl PeerRecord {
    /// The lower of both clusters' limits, in bytes a second.
    #[must_use]
    pub fn bandwidth_limit(&self) -> Option<u64> {
        let theirs = self.link.as_ref().and_then(|link| link.advert.bandwidth);
        self.bandwidth.into_iter().chain(theirs).min()
    }

    /// Where the peer is called.
    #[must_use]
    pub fn addresses(&self) -> &[String] {
        match &self.link {
            Some(link) if self.fixed_addresses.is_empty() => &link.advert.addresses,
            _ => &self.fixed_addresses,
        }
    }
}

impl HasSecrets for PeerRecord {
    fn secret_kind(&self) -> &'static str {
        "peer"
    }

    fn secrets_mut(&mut self) -> Vec<&mut String> {
        Vec::from_iter(self.link.as_mut().map(|link| &mut link.secret.0))
    }
}

/// A change of a peer's settings; see [`PeerRecord`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerEdit {
    /// The bandwidth limit.
    pub bandwidth: Edit<u64>,
    /// The class.
    pub class: Edit<String>,
    /// The tenant.
    pub tenant: Edit<String>,
    /// The prefix.
    pub prefix: Option<String>,
    /// The fixed addresses.
    pub addresses: Option<Vec<String>>,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

/// An operator's request on peers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeerRequest {
    /// Tries both directions of the peer of this name, or of all peers.
    List(Option<String>),
    /// Issues a token, in place of any earlier one for this name.
    Invite {
        /// This cluster's name for the other one.
        name: String,
        /// The token's secret. Drawn by the requester, which makes a retry idempotent.
        secret: PeerSecret,
        /// From now on.
        lifetime_seconds: u64,
        /// Where the other cluster reaches this one; empty for the proxy nodes' own addresses.
        addresses: Vec<String>,
    },
    /// Pairs this cluster with the one that issued a token.
    Add {
        /// This cluster's name for the other one.
        name: String,
        /// The token.
        ticket: Box<PeerTicket>,
        /// The pair's secret. Drawn by the requester, which makes a retry idempotent.
        secret: PeerSecret,
        /// Where the other cluster reaches this one; empty for the proxy nodes' own addresses.
        addresses: Vec<String>,
    },
    /// Changes settings.
    Set {
        /// The peer's name.
        name: String,
        /// The change.
        edit: PeerEdit,
    },
    /// Revokes a peer's access, and its token.
    Remove {
        /// The peer's name.
        name: String,
        /// Even if mirrors name it.
        force: bool,
    },
}

impl PeerRequest {
    /// Whether it certainly changes nothing.
    #[must_use]
    pub const fn is_read_only(&self) -> bool {
        matches!(self, Self::List(_))
    }
}

/// Whether two clusters reach each other.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeerReach {
    /// Both directions work.
    Both,
    /// This cluster's call failed, so the other direction is not known.
    OutgoingFails(String),
    /// The peer's call to this cluster failed.
    IncomingFails(String),
}

/// A peer as operators see it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerReport {
    /// Its record, without the link and the invitation.
    pub record: PeerRecord,
    /// See [`PeerRecord::addresses`].
    pub addresses: Vec<String>,
    /// See [`PeerRecord::bandwidth_limit`].
    pub bandwidth_limit: Option<u64>,
    /// When its open invitation expires, unless it has.
    pub invited_until: Option<WallTime>,
    /// `None` unless it is paired.
    pub reach: Option<PeerReach>,
}

/// The answer to a [`PeerRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeerReply {
    /// The peers that were listed, added or changed, by name. None after a removal.
    Peers(Vec<PeerReport>),
    /// To `Invite`: the token, and when it expires.
    Invited(Box<PeerTicket>, WallTime),
}

/// What one cluster asks of another.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeerAction {
    /// Uses a token. The ticket has the secret of the new pair.
    Pair(Box<PeerTicket>),
    /// The call back during `Pair`, from the cluster with this authority.
    Confirm([u8; 32]),
    /// Does nothing.
    Ping,
    /// Pings the caller's cluster.
    PingBack,
    /// Reads from the mirrors that name the caller.
    Pull(MirrorPull),
}

/// A request of [`crate::SERVICE_PEERS`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerCall {
    /// The token's secret for [`PeerAction::Pair`], and otherwise the pair's.
    pub secret: PeerSecret,
    /// Replaces what the receiver has of the caller.
    pub advert: Option<PeerAdvert>,
    /// What to do.
    pub action: PeerAction,
}

/// The answer to an authenticated [`PeerCall`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeerAnswer {
    /// Done.
    Done,
    /// To `Pull`.
    Pulled(MirrorPulled),
    /// To `Pair` and `PingBack`: why the call to the caller's cluster failed.
    CallBackFailed(String),
    /// Nothing was changed.
    Refused(RefusalKind, String),
    /// Not possible at this node now.
    TryAgain(String),
}

envelope! { PeerRecord = 410 v 1, PeerTicket = 411 v 1, PeerCall = 412 v 1, PeerAnswer = 413 v 1 }
