//! Peers: the other clusters with which this one mirrors.
//!
//! Invariant: the text of a token is returned once, and `Debug` never shows it.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hedgerow_protocol::{
    AdminReply, AdminRequest, JOIN_TOKEN_SECONDS_DEFAULT, PeerEdit, PeerReach, PeerReply,
    PeerReport, PeerRequest, PeerSecret, PeerTicket, decode, encode,
};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::tenancy::nullable;
use crate::{AdminClient, AdminError, ErrorCode};

/// Marks the text of a peer's token, with the version of its format.
pub const PEER_TOKEN_PREFIX: &str = "hrp1_";

/// How far a pairing is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum PeerState {
    /// Its token has not been used yet.
    Invited,
    /// Its token has expired unused.
    Expired,
    /// The clusters are paired.
    Paired,
    /// It was removed while mirrors named it. Only the same cluster can resume them.
    Removed,
}

/// Another cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct Peer {
    /// This cluster's name for it.
    pub name: String,
    /// How far the pairing is.
    pub state: PeerState,
    /// Whether this cluster reaches it now; `None` unless it is paired.
    pub outgoing: Option<bool>,
    /// Whether it reaches this cluster now; `None` if it could not be asked.
    pub incoming: Option<bool>,
    /// The direction and the addresses that fail.
    pub error: Option<String>,
    /// Where this cluster calls it.
    pub addresses: Vec<String>,
    /// An operator gave the addresses. Otherwise they follow its proxy nodes.
    pub fixed_addresses: bool,
    /// SHA-256 of its authority's certificate, in hexadecimal.
    pub fingerprint: Option<String>,
    /// When its unused token expires (RFC 3339).
    pub token_expires: Option<String>,
    /// This cluster's limit for each direction, in bytes a second.
    pub bandwidth: Option<u64>,
    /// The limit that applies: the lower of both clusters'.
    pub effective_bandwidth: Option<u64>,
    /// The class of the standby disks that are created here.
    pub class: Option<String>,
    /// Their tenant.
    pub tenant: Option<String>,
    /// The start of their names.
    pub prefix: String,
    /// Its entity tag, for `If-Match`.
    pub etag: String,
}

impl Peer {
    fn of(report: PeerReport) -> Self {
        let record = report.record;
        let state = match (&report.reach, report.invited_until, record.identity) {
            (Some(_), _, _) => PeerState::Paired,
            (None, Some(_), _) => PeerState::Invited,
            (None, None, Some(_)) => PeerState::Removed,
            (None, None, None) => PeerState::Expired,
        };
        let (outgoing, incoming, error) = match report.reach {
            None => (None, None, None),
            Some(PeerReach::Both) => (Some(true), Some(true), None),
            Some(PeerReach::OutgoingFails(text)) => (Some(false), None, Some(text)),
            Some(PeerReach::IncomingFails(text)) => (Some(true), Some(false), Some(text)),
        };
        Self {
            etag: crate::etag::peer(&record),
            name: record.name,
            state,
            outgoing,
            incoming,
            error,
            addresses: report.addresses,
            fixed_addresses: !record.fixed_addresses.is_empty(),
            fingerprint: record.identity.map(|it| hex::encode(it.authority)),
            token_expires: report.invited_until.map(|time| time.to_string()),
            bandwidth: record.bandwidth,
            effective_bandwidth: report.bandwidth_limit,
            class: record.class,
            tenant: record.tenant,
            prefix: record.prefix,
        }
    }
}

/// A token with which one other cluster can pair with this one.
#[derive(Clone, Serialize, ToSchema)]
#[non_exhaustive]
pub struct PeerToken {
    /// This cluster's name for the other one.
    pub name: String,
    /// The token.
    pub token: String,
    /// When it expires (RFC 3339).
    pub expires: String,
}

/// The settings of a peer that are to be changed; `null` unsets one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct PeerChange {
    /// The limit for each direction, in bytes a second: 64 KiB to 1 TiB.
    #[serde(default, deserialize_with = "nullable")]
    #[schema(value_type = Option<u64>, minimum = 65536, maximum = 1099511627776_u64)]
    pub bandwidth: Option<Option<u64>>,
    /// The class of the standby disks that are created here from now on.
    #[serde(default, deserialize_with = "nullable")]
    #[schema(value_type = Option<String>)]
    pub class: Option<Option<String>>,
    /// Their tenant. Existing standbys of the former tenant follow, without their access rules.
    #[serde(default, deserialize_with = "nullable")]
    #[schema(value_type = Option<String>)]
    pub tenant: Option<Option<String>>,
    /// The start of their names.
    #[serde(default, deserialize_with = "nullable")]
    #[schema(value_type = Option<String>)]
    pub prefix: Option<Option<String>>,
    /// Where this cluster calls the peer, as `HOST:PORT`. Without any, at its proxy nodes.
    #[serde(default, deserialize_with = "nullable")]
    #[schema(value_type = Option<Vec<String>>)]
    pub addresses: Option<Option<Vec<String>>>,
}

/// A terminal or a mail may have wrapped the text.
fn ticket_of(token: &str) -> Option<PeerTicket> {
    let word: String = token.chars().filter(char::is_ascii_graphic).collect();
    let (_, encoded) = word.split_once(PEER_TOKEN_PREFIX)?;
    decode(&URL_SAFE_NO_PAD.decode(encoded).ok()?).ok()
}

fn unexpected(reply: PeerReply) -> AdminError {
    AdminError::unexpected(&AdminReply::Peers(Box::new(reply)))
}

impl AdminClient {
    async fn call_peers(&self, request: PeerRequest) -> Result<PeerReply, AdminError> {
        match self.call(AdminRequest::Peers(Box::new(request))).await? {
            AdminReply::Peers(reply) => Ok(*reply),
            other => Err(AdminError::unexpected(&other)),
        }
    }

    async fn call_for_peer(&self, request: PeerRequest) -> Result<Peer, AdminError> {
        match self.call_peers(request).await? {
            PeerReply::Peers(mut reports) if reports.len() == 1 => Ok(Peer::of(reports.remove(0))),
            other => Err(unexpected(other)),
        }
    }

    fn peer_secret(&self) -> PeerSecret {
        PeerSecret(hex::encode(self.env.secret(16)))
    }

    /// The peers, by name. Tries both directions of each, which takes seconds if one fails.
    ///
    /// # Errors
    /// See [`ErrorCode`].
    pub async fn peers(&self) -> Result<Vec<Peer>, AdminError> {
        match self.call_peers(PeerRequest::List(None)).await? {
            PeerReply::Peers(reports) => Ok(reports.into_iter().map(Peer::of).collect()),
            other @ PeerReply::Invited(..) => Err(unexpected(other)),
        }
    }

    /// As [`AdminClient::peers`], for one.
    ///
    /// # Errors
    /// [`ErrorCode::NotFound`], among others.
    pub async fn show_peer(&self, name: &str) -> Result<Peer, AdminError> {
        self.call_for_peer(PeerRequest::List(Some(name.into())))
            .await
    }

    /// Issues a token for the cluster that is to be the peer `name`, valid for an hour by default.
    /// That cluster will call this one at `addresses`, or else at its proxy nodes.
    ///
    /// # Errors
    /// [`ErrorCode::Invalid`] unless the cluster requires TLS, among others.
    pub async fn invite_peer(
        &self,
        name: &str,
        addresses: Vec<String>,
        lifetime_seconds: Option<u64>,
    ) -> Result<PeerToken, AdminError> {
        let request = PeerRequest::Invite {
            name: name.into(),
            secret: self.peer_secret(),
            lifetime_seconds: lifetime_seconds.unwrap_or(JOIN_TOKEN_SECONDS_DEFAULT),
            addresses,
        };
        match self.call_peers(request).await? {
            PeerReply::Invited(ticket, expires) => {
                let encoded = URL_SAFE_NO_PAD.encode(encode(&*ticket));
                Ok(PeerToken {
                    name: name.into(),
                    token: format!("{PEER_TOKEN_PREFIX}{encoded}"),
                    expires: expires.to_string(),
                })
            }
            other @ PeerReply::Peers(_) => Err(unexpected(other)),
        }
    }

    /// Pairs with the cluster that issued `token`. That cluster will call this one at `addresses`,
    /// or else at its proxy nodes.
    ///
    /// # Errors
    /// [`ErrorCode::Unavailable`] names the direction and the addresses that fail.
    pub async fn add_peer(
        &self,
        name: &str,
        token: &str,
        addresses: Vec<String>,
    ) -> Result<Peer, AdminError> {
        let Some(ticket) = ticket_of(token) else {
            let text = "this is not a whole token: copy it again from `hedgerow peer invite`";
            return Err(AdminError::new(ErrorCode::Invalid, text));
        };
        let request = PeerRequest::Add {
            name: name.into(),
            ticket: Box::new(ticket),
            secret: self.peer_secret(),
            addresses,
        };
        self.call_for_peer(request).await
    }

    /// Changes a peer's settings.
    ///
    /// # Errors
    /// [`ErrorCode::NotFound`] for the peer, the class or the tenant, among others.
    pub async fn change_peer(&self, name: &str, change: PeerChange) -> Result<Peer, AdminError> {
        let edit = PeerEdit {
            bandwidth: change.bandwidth.into(),
            class: change.class.into(),
            tenant: change.tenant.into(),
            prefix: change.prefix.map(Option::unwrap_or_default),
            addresses: change.addresses.map(Option::unwrap_or_default),
            ..PeerEdit::default()
        };
        let name = name.into();
        self.call_for_peer(PeerRequest::Set { name, edit }).await
    }

    /// Revokes a peer's access, and its token.
    ///
    /// # Errors
    /// [`ErrorCode::InUse`] if mirrors name it and `force` is not set, among others.
    pub async fn remove_peer(&self, name: &str, force: bool) -> Result<(), AdminError> {
        let name = name.into();
        self.call_peers(PeerRequest::Remove { name, force }).await?;
        Ok(())
    }
}
