//! The four steps of pairing: invite, add, pair and confirm.
//!
//! Invariants: the inviter believes the other cluster's authority only after a node of that
//! authority has confirmed the secret; the token is used up last, so any failure can be retried.

use hedgerow_env::WallTime;
use hedgerow_protocol::{
    JOIN_TOKEN_SECONDS_MAX, PEERS_MAX, PeerAction, PeerAnswer, PeerIdentity, PeerInvitation,
    PeerLink, PeerOffer, PeerRecord, PeerReply, PeerSecret, PeerTicket, RefusalKind, Sha256Hash,
    check_label,
};

use super::{Peers, calls, needs_tls, no_such_peer, rules};
use crate::control::AdminError;

/// How long `peer add` accepts the call back: far longer than it waits, since clocks differ.
const CALL_BACK_SECONDS: u64 = 600;

impl Peers {
    fn own_identity(&self) -> Result<PeerIdentity, AdminError> {
        let cluster = self.rpc.identity().cluster;
        Ok(PeerIdentity {
            authority: self.dialer()?.authority(),
            cluster: cluster.ok_or_else(|| AdminError::TryAgain("the node is starting".into()))?,
        })
    }

    fn peer_hash(&self, secret: &PeerSecret) -> Result<Sha256Hash, AdminError> {
        Ok(rules::hash(self.dialer()?.authority(), secret))
    }

    /// The link for calls with `ticket`. Its secret is in the clear.
    fn peer_link(&self, ticket: &PeerTicket) -> Result<PeerLink, AdminError> {
        let hash = self.peer_hash(&ticket.secret)?;
        Ok(PeerLink {
            secret: ticket.secret.clone(),
            hash,
            invitation: hash,
            advert: ticket.offer.advert.clone(),
        })
    }

    /// Whether the issuer of `ticket` may become the peer `name`.
    async fn check_pairing(&self, name: &str, ticket: &PeerTicket) -> Result<(), AdminError> {
        rules::check_ticket(ticket)?;
        let own = self.own_identity()?;
        let has_mirrors = !self.mirrors_naming(name).await?.is_empty();
        let records = self.lookup.peer_records().await?;
        rules::check_pairing((&own, &ticket.offer.identity), &records, name, has_mirrors)
    }

    /// This cluster's ticket for the peer `name`, if this cluster can have that peer.
    pub(super) async fn own_ticket(
        &self,
        name: &str,
        secret: PeerSecret,
        fixed_addresses: Vec<String>,
    ) -> Result<PeerTicket, AdminError> {
        check_label("peer", name, "").map_err(AdminError::invalid)?;
        let identity = self.own_identity()?;
        if self.pki.is_being_secured().await? {
            return Err(needs_tls());
        }
        let records = self.lookup.peer_records().await?;
        let known = records.iter().find(|record| record.name == name);
        if known.is_none() && records.len() >= PEERS_MAX {
            let text = format!("a cluster has at most {PEERS_MAX} peers: remove some");
            return Err(AdminError::Refused(RefusalKind::QUOTA_EXCEEDED, text));
        }
        let bandwidth = known.and_then(|record| record.bandwidth);
        let offer = PeerOffer {
            identity,
            advert: self.advert(bandwidth).await,
            fixed_addresses,
        };
        let ticket = PeerTicket { secret, offer };
        rules::check_ticket(&ticket)?;
        Ok(ticket)
    }

    /// Accepts `own` for so many seconds, unless it has been used. Returns until when.
    async fn store_invitation(
        &self,
        name: &str,
        (own, seconds): (&PeerTicket, u64),
        inviter: Option<&PeerOffer>,
    ) -> Result<WallTime, AdminError> {
        let hash = self.peer_hash(&own.secret)?;
        let expires = WallTime((self.env.cluster_time().estimate.0).saturating_add(seconds * 1000));
        let invite = |present: Option<PeerRecord>| {
            let mut record = present.unwrap_or_default();
            name.clone_into(&mut record.name);
            if (record.link.as_ref()).is_none_or(|link| link.invitation != hash) {
                record.invitation = Some(PeerInvitation {
                    hash,
                    expires,
                    inviter: inviter.cloned(),
                });
            }
            Ok(Some(record))
        };
        self.update_peer(name, &invite).await?;
        Ok(expires)
    }

    /// Replaces the invitation of `seen` by a link with the issuer of `ticket`.
    async fn store_link(&self, seen: &PeerRecord, ticket: &PeerTicket) -> Result<(), AdminError> {
        let unknown = || AdminError::invalid(rules::UNKNOWN_TOKEN);
        let link = PeerLink {
            invitation: seen.invitation.as_ref().ok_or_else(unknown)?.hash,
            ..self.peer_link(ticket)?
        };
        let mut wrapped = rules::paired(PeerRecord::default(), &ticket.offer, link);
        self.secrets.wrap_given(&mut wrapped).await?;
        let link = wrapped.link.expect("a paired record has a link");
        let pair = |present: Option<PeerRecord>| match present {
            Some(record) if rules::is_linked(&record, link.hash) => Ok(Some(record)),
            Some(record)
                if rules::is_invited(&record, link.invitation)
                    && record.identity == seen.identity =>
            {
                Ok(Some(rules::paired(record, &ticket.offer, link.clone())))
            }
            _ => Err(unknown()),
        };
        self.update_peer(&seen.name, &pair).await
    }

    /// Step 1, at the inviter.
    pub(super) async fn invite_peer(
        &self,
        name: &str,
        own: PeerTicket,
        seconds: u64,
    ) -> Result<PeerReply, AdminError> {
        if !(1..=JOIN_TOKEN_SECONDS_MAX).contains(&seconds) {
            return Err(AdminError::invalid(
                "a token expires after 1 second to 7 days",
            ));
        }
        let expires = self.store_invitation(name, (&own, seconds), None).await?;
        Ok(PeerReply::Invited(Box::new(own), expires))
    }

    /// Step 2, at the cluster that was given `token`. It lasts until the others have ended.
    pub(super) async fn add_peer(
        &self,
        name: &str,
        own: PeerTicket,
        token: &PeerTicket,
    ) -> Result<(), AdminError> {
        self.check_pairing(name, token).await?;
        let (hash, link) = (self.peer_hash(&own.secret)?, self.peer_link(token)?);
        let known = self.peer_record(name).await?.unwrap_or_default();
        let inviter = rules::paired(known, &token.offer, link);
        (self.store_invitation(name, (&own, CALL_BACK_SECONDS), Some(&token.offer))).await?;
        let error = match self
            .ask_peer(&inviter, PeerAction::Pair(Box::new(own)))
            .await
        {
            Ok(None) => return Ok(()),
            Ok(Some(text)) => AdminError::TryAgain(format!(
                "{}. If it must use other addresses, repeat this with those (CLI: --address \
                 HOST:PORT)",
                calls::incoming(name, &text)
            )),
            Err(error) => match calls::outgoing(name, error) {
                AdminError::TryAgain(text) => AdminError::TryAgain(format!(
                    "{text}. For other addresses, name them in a new invitation there (CLI: \
                     `hedgerow peer invite` with --address HOST:PORT)"
                )),
                refused => refused,
            },
        };
        let withdraw = |present: Option<PeerRecord>| match present {
            Some(mut record) if rules::is_invited(&record, hash) => {
                record.invitation = None;
                Ok(record.identity.is_some().then_some(record))
            }
            other => Ok(other),
        };
        // If this fails too, the invitation expires.
        self.update_peer(name, &withdraw).await.ok();
        Err(error)
    }

    /// Step 3, at the inviter, whose token for `peer` came from the address `source`.
    pub(in crate::admin) async fn answer_pair(
        &self,
        peer: &PeerRecord,
        ticket: &PeerTicket,
        source: String,
    ) -> Result<PeerAnswer, AdminError> {
        let link = self.peer_link(ticket)?;
        if rules::is_linked(peer, link.hash) {
            return Ok(PeerAnswer::Done);
        }
        self.check_pairing(&peer.name, ticket).await?;
        let caller = rules::paired(peer.clone(), &ticket.offer, link);
        let confirm = PeerAction::Confirm(self.dialer()?.authority());
        if let Err(error) = self.ask_peer(&caller, confirm).await {
            return Ok(PeerAnswer::CallBackFailed(error.text().into()));
        }
        self.store_link(peer, ticket).await?;
        self.access
            .audit_pairing(&peer.name, source, ticket.offer.identity.authority)
            .await;
        Ok(PeerAnswer::Done)
    }

    /// Step 4, at the cluster that is adding `peer`.
    pub(in crate::admin) async fn answer_confirm(
        &self,
        peer: &PeerRecord,
        secret: PeerSecret,
    ) -> Result<(), AdminError> {
        if rules::is_linked(peer, self.peer_hash(&secret)?) {
            return Ok(());
        }
        let offer = peer.invitation.clone().and_then(|open| open.inviter);
        let offer = offer.ok_or_else(|| no_such_peer(&peer.name))?;
        let ticket = PeerTicket { secret, offer };
        self.check_pairing(&peer.name, &ticket).await?;
        self.store_link(peer, &ticket).await
    }
}
