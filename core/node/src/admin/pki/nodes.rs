//! Join tokens, and the certificates of nodes.
//!
//! Invariant: a joining node gets its certificate only after the root has marked its token as used,
//! and a refused request does not use the token up.

use std::time::Duration;

use hedgerow_env::{CertificateSubject, WallTime};
use hedgerow_protocol::{
    AuthorityRecord, Extensions, JOIN_TOKEN_SECONDS_MAX, JoinSecret, JoinTokenRecord,
    JoinTokenView, NodeSigningRequest, NodeState, PkiReply, Principal, RecordTable, RefusalKind,
    TAG_VALID_UNTIL, Topology,
};

use super::signer::{CertificateOrder, Signer};
use super::{Pki, rules};
use crate::admin::cluster::{GROUP_TIMEOUT, check_extensions, id_of};
use crate::control::AdminError;

const TOKENS: RecordTable = RecordTable::JOIN_TOKENS;
/// Unexpired join tokens: one for each node of the largest cluster, several times over.
const JOIN_TOKENS_MAX: usize = 1024;
/// The addresses in a token, and the seeds of a new node: with three, one may be lost.
const CONTACTS_MAX: usize = 3;

/// Addresses of nodes, those that are up first.
fn contacts(topology: &Topology) -> Vec<String> {
    let mut nodes: Vec<_> = topology.nodes.iter().collect();
    nodes.sort_by_key(|node| (node.state != NodeState::Up, &node.address));
    let mut addresses = Vec::new();
    for node in nodes {
        if addresses.len() < CONTACTS_MAX && !addresses.contains(&node.address) {
            addresses.push(node.address.clone());
        }
    }
    addresses
}

impl Pki {
    pub(super) async fn create_join_token(
        &self,
        signer: &dyn Signer,
        principal: &Principal,
        id: u64,
        secret: &JoinSecret,
        lifetime_seconds: u64,
    ) -> Result<PkiReply, AdminError> {
        let lifetime = rules::lifetime(lifetime_seconds, JOIN_TOKEN_SECONDS_MAX)?;
        let authority = self.signing_authority(signer).await?;
        let hash = signer
            .hash(&authority, secret)
            .map_err(AdminError::invalid)?;
        let addresses = match self.stored_authority(signer).await? {
            Some(_) => contacts(&self.cluster.topology().await?),
            None => vec![signer.address()],
        };
        let now = self.env.cluster_time().estimate;
        self.make_room_for_token().await?;
        let new = JoinTokenRecord {
            view: JoinTokenView {
                id,
                created_by: principal.name.clone(),
                created: now,
                expires: WallTime(now.0.saturating_add(lifetime.as_secs() * 1000)),
                used_by: None,
                revoked: false,
                extensions: Extensions::default(),
            },
            hash,
            used_for: None,
            extensions: Extensions::default(),
        };
        let create = |present: Option<JoinTokenRecord>| match present {
            Some(other) if other.hash != hash => Err(AdminError::Refused(
                RefusalKind::EXISTS,
                "another join token has this id".into(),
            )),
            present => Ok(present.or_else(|| Some(new.clone()))),
        };
        let stored = self
            .cluster
            .update_record(TOKENS, &id.to_be_bytes(), create)
            .await?;
        Ok(PkiReply::JoinTokenCreated {
            token: stored.unwrap_or(new).view,
            fingerprint: signer.trusted().fingerprint,
            addresses,
        })
    }

    async fn make_room_for_token(&self) -> Result<(), AdminError> {
        let now = self.env.cluster_time().earliest;
        let all = self.cluster.records::<JoinTokenRecord>(TOKENS, &[]).await?;
        if all
            .iter()
            .filter(|(_, token)| token.view.expires > now)
            .count()
            >= JOIN_TOKENS_MAX
        {
            let text = format!("a cluster has at most {JOIN_TOKENS_MAX} unexpired join tokens");
            return Err(AdminError::Refused(RefusalKind::QUOTA_EXCEEDED, text));
        }
        let obsolete = all
            .into_iter()
            .filter(|(_, token)| rules::is_obsolete(token.view.expires, now));
        self.purge::<JoinTokenRecord>(TOKENS, obsolete.map(|(key, _)| key).collect())
            .await
    }

    pub(super) async fn list_join_tokens(&self) -> Result<PkiReply, AdminError> {
        let all = self.cluster.records::<JoinTokenRecord>(TOKENS, &[]).await?;
        Ok(PkiReply::JoinTokens(
            all.into_iter().map(|(_, token)| token.view).collect(),
        ))
    }

    /// Keeps the record, so that a delayed creation does not bring the token back. A certificate that
    /// it has earned is revoked too, unless its node has become a member: that one can be removed.
    pub(super) async fn revoke_join_token(
        &self,
        signer: &dyn Signer,
        id: u64,
    ) -> Result<PkiReply, AdminError> {
        let revoke = |present: Option<JoinTokenRecord>| {
            let not_found =
                || AdminError::Refused(RefusalKind::NOT_FOUND, "no join token has this id".into());
            let mut token = present.ok_or_else(not_found)?;
            token.view.revoked = true;
            Ok(Some(token))
        };
        let revoked = self
            .cluster
            .update_record(TOKENS, &id.to_be_bytes(), revoke)
            .await?;
        if let Some((node, digest)) = revoked.as_ref().and_then(|token| token.used_for)
            && !rules::is_member(&self.cluster.topology().await?, node)
        {
            let lifetime_ms = signer.node_lifetime().as_secs().saturating_mul(1000);
            let expires = WallTime(self.env.cluster_time().latest.0.saturating_add(lifetime_ms));
            let certificate = (rules::serial(&digest), expires);
            self.revoke_certificates(signer, &[certificate]).await?;
        }
        Ok(PkiReply::JoinTokens(
            revoked.into_iter().map(|token| token.view).collect(),
        ))
    }

    pub(super) async fn join(
        &self,
        signer: &dyn Signer,
        id: u64,
        secret: &JoinSecret,
        request: &NodeSigningRequest,
    ) -> Result<PkiReply, AdminError> {
        let authority = self.signing_authority(signer).await?;
        let hash = signer
            .hash(&authority, secret)
            .map_err(AdminError::invalid)?;
        let (key, now) = (id.to_be_bytes(), self.env.cluster_time().estimate);
        rules::authenticate(self.cluster.record(TOKENS, &key).await?.0, &hash, now)?;
        rules::check_signing_request(&request.signing_request)?;
        let digest = signer
            .key_digest(&request.signing_request)
            .map_err(AdminError::invalid)?;
        // From the key, so that the token's record is enough to revoke the certificate.
        let serial = rules::serial(&digest);
        let reply = self
            .certify_node(signer, &authority, request, serial, None)
            .await?;
        let redeem = |stored| {
            let token = rules::authenticate(stored, &hash, now)?;
            rules::redeem(token, &request.name, (request.node, digest)).map(Some)
        };
        self.cluster.update_record(TOKENS, &key, redeem).await?;
        Ok(reply)
    }

    pub(super) async fn renew(
        &self,
        signer: &dyn Signer,
        principal: &Principal,
        request: &NodeSigningRequest,
    ) -> Result<PkiReply, AdminError> {
        if principal.name != format!("node:{}", id_of(request.node)) {
            return Err(rules::forbidden(
                "only a node itself can renew its certificate",
            ));
        }
        if !rules::is_member(&self.cluster.topology().await?, request.node) {
            return Err(rules::forbidden(
                "only a member of the cluster can renew its certificate",
            ));
        }
        let authority = self.signing_authority(signer).await?;
        let serial = rules::serial(&self.env.secret(16));
        // A member can read the authority's key, so the choice of an expiry gives it nothing.
        let valid_until = request.extensions.time(TAG_VALID_UNTIL);
        self.certify_node(signer, &authority, request, serial, valid_until)
            .await
    }

    async fn certify_node(
        &self,
        signer: &dyn Signer,
        authority: &AuthorityRecord,
        request: &NodeSigningRequest,
        serial: u128,
        valid_until: Option<WallTime>,
    ) -> Result<PkiReply, AdminError> {
        check_extensions(&request.extensions)?;
        let view = self.groups.cluster_view(GROUP_TIMEOUT).await?;
        rules::check_node(&view, request)?;
        let now = self.env.cluster_time().estimate;
        // Certificates count whole seconds.
        let left = valid_until.map_or(0, |until| (until.0 / 1000).saturating_sub(now.0 / 1000));
        let order = CertificateOrder {
            subject: CertificateSubject::Node(request.node),
            name: &request.name,
            hosts: &request.hosts,
            signing_request: &request.signing_request,
            serial,
            now,
            lifetime: signer.node_lifetime().max(Duration::from_secs(left)),
        };
        let (certificate, _) = signer
            .sign(authority, &order)
            .map_err(AdminError::invalid)?;
        Ok(PkiReply::NodeCertificate {
            certificate,
            authority: authority.certificate.clone(),
            seeds: contacts(&view.topology),
        })
    }
}
