//! The certificate authority as a service: where its key is, and who may ask for what.
//!
//! The key starts in a file on the node where the authority was made, and only that node can sign.
//! Once every node requires TLS the key is stored in the root, and every node can sign.
//!
//! Invariants: the key enters the root only after every node has reported that it requires TLS; a
//! plaintext caller gets no token and no certificate, since they would outlive the plaintext.

mod credentials;
mod hosts;
mod nodes;
mod rules;
pub(crate) mod signer;

use std::sync::{Arc, OnceLock};

use futures_util::future::join_all;
use hedgerow_env::Env;
use hedgerow_net::GroupClient;
use hedgerow_protocol::{
    AuthorityRecord, Envelope, NodeReply, NodeRequest, PkiReply, PkiRequest, Principal,
    RecordTable, RefusalKind, SecurityReport, TlsMode,
};

use self::signer::Signer;
use crate::admin::cluster::ClusterClient;
use crate::admin::lookup::Lookup;
use crate::control::AdminError;

const AUTHORITY_KEY: &[u8] = b"authority";
const NO_AUTHORITY: &str = "this node has no certificate: set the cluster up with `hedgerow cluster \
    init`, or secure it with `hedgerow cluster secure`";
/// Obsolete records that one creation deletes: more than it adds, and few enough to be quick.
const PURGED_MAX: usize = 4;

/// The cluster's certificate authority.
pub(crate) struct Pki {
    env: Env,
    groups: GroupClient,
    cluster: Arc<ClusterClient>,
    lookup: Arc<Lookup>,
    /// Set on a node that has a certificate.
    signer: SignerSlot,
}

/// The signer of a node, once its process has installed one.
pub(super) type SignerSlot = Arc<OnceLock<Arc<dyn Signer>>>;

fn answer_without_authority(request: &PkiRequest) -> Result<PkiReply, AdminError> {
    match request {
        PkiRequest::ListJoinTokens => Ok(PkiReply::JoinTokens(Vec::new())),
        PkiRequest::ListCredentials => Ok(PkiReply::Credentials(Vec::new())),
        PkiRequest::ListHostCertificates => Ok(PkiReply::HostCertificates(Vec::new())),
        PkiRequest::ShowAuthority
        | PkiRequest::RevokeJoinToken { .. }
        | PkiRequest::RevokeCredential { .. }
        | PkiRequest::RevokeHostCertificate { .. } => Err(AdminError::Refused(
            RefusalKind::NOT_FOUND,
            NO_AUTHORITY.into(),
        )),
        PkiRequest::CreateJoinToken { .. }
        | PkiRequest::Join { .. }
        | PkiRequest::Renew(_)
        | PkiRequest::CreateCredential { .. }
        | PkiRequest::CreateHostCertificate { .. } => Err(AdminError::invalid(NO_AUTHORITY)),
    }
}

impl Pki {
    pub(super) fn new(
        cluster: &Arc<ClusterClient>,
        lookup: &Arc<Lookup>,
        signer: SignerSlot,
    ) -> Arc<Self> {
        Arc::new(Self {
            env: cluster.env().clone(),
            groups: cluster.groups().clone(),
            cluster: Arc::clone(cluster),
            lookup: Arc::clone(lookup),
            signer,
        })
    }

    pub(super) async fn answer_pki(
        &self,
        principal: &Principal,
        request: PkiRequest,
    ) -> Result<PkiReply, AdminError> {
        let Some(signer) = self.signer.get().map(Arc::as_ref) else {
            return answer_without_authority(&request);
        };
        if !request.is_read_only() && principal.name == Principal::anonymous(String::new()).name {
            return Err(rules::forbidden(
                "this needs TLS: name a credential with --credential FILE",
            ));
        }
        match request {
            PkiRequest::CreateJoinToken {
                id,
                secret,
                lifetime_seconds,
            } => {
                self.create_join_token(signer, principal, id, &secret, lifetime_seconds)
                    .await
            }
            PkiRequest::ListJoinTokens => self.list_join_tokens().await,
            PkiRequest::RevokeJoinToken { id } => self.revoke_join_token(signer, id).await,
            PkiRequest::Join {
                id,
                secret,
                request,
            } => self.join(signer, id, &secret, &request).await,
            PkiRequest::Renew(request) => self.renew(signer, principal, &request).await,
            PkiRequest::CreateCredential {
                name,
                role,
                lifetime_seconds,
                signing_request,
            } => {
                self.create_credential(signer, &name, role, lifetime_seconds, &signing_request)
                    .await
            }
            PkiRequest::ListCredentials => {
                Ok(PkiReply::Credentials(self.credentials(signer).await?))
            }
            PkiRequest::RevokeCredential { credential } => {
                self.revoke_credential(signer, &credential).await
            }
            PkiRequest::CreateHostCertificate {
                name,
                tenant,
                lifetime_seconds,
                signing_request,
            } => {
                let order = (lifetime_seconds, signing_request.as_str());
                self.certify_host(signer, (&name, tenant), order).await
            }
            PkiRequest::ListHostCertificates => Ok(PkiReply::HostCertificates(
                self.host_certificates(signer).await?,
            )),
            PkiRequest::RevokeHostCertificate { certificate } => {
                self.revoke_host(signer, &certificate).await
            }
            PkiRequest::ShowAuthority => {
                let trusted = signer.trusted();
                Ok(PkiReply::Authority {
                    certificate: trusted.certificate,
                    fingerprint: trusted.fingerprint,
                    expires: trusted.expires,
                    replicated: self.stored_authority(signer).await?.is_some(),
                })
            }
        }
    }

    /// The root's record, if it is of the authority that this node trusts.
    async fn stored_authority(
        &self,
        signer: &dyn Signer,
    ) -> Result<Option<AuthorityRecord>, AdminError> {
        let (stored, _) = self
            .cluster
            .record::<AuthorityRecord>(RecordTable::PKI, AUTHORITY_KEY)
            .await?;
        Ok(stored.filter(|stored| stored.certificate == signer.trusted().certificate))
    }

    /// The authority with its key, to sign with.
    async fn signing_authority(&self, signer: &dyn Signer) -> Result<AuthorityRecord, AdminError> {
        if let Some(local) = signer.local() {
            return Ok(local.authority.clone());
        }
        self.stored_authority(signer).await?.ok_or_else(|| {
            let text = "until every node requires TLS, only the node on which the authority was \
                made can sign: connect to that one";
            AdminError::TryAgain(text.into())
        })
    }

    /// Stores the authority's key in the root, if this node has it and every node requires TLS.
    /// Returns whether the root holds it.
    pub(crate) async fn replicate_authority(
        &self,
        signer: &dyn Signer,
    ) -> Result<bool, AdminError> {
        if self.stored_authority(signer).await?.is_some() {
            return Ok(true);
        }
        let Some(local) = signer.local() else {
            return Ok(false);
        };
        self.record_first_credential(signer).await?;
        if !self.all_require_tls().await? {
            return Ok(false);
        }
        let store = |_| Ok(Some(local.authority.clone()));
        self.cluster
            .update_record(RecordTable::PKI, AUTHORITY_KEY, store)
            .await?;
        Ok(true)
    }

    /// Whether this node has a certificate, but some node may still accept plaintext.
    pub(super) async fn is_being_secured(&self) -> Result<bool, AdminError> {
        let Some(signer) = self.signer.get() else {
            return Ok(false);
        };
        let is_replicated = self.stored_authority(signer.as_ref()).await?.is_some();
        Ok(!is_replicated && !self.all_require_tls().await?)
    }

    /// A node that does not answer may accept plaintext.
    async fn all_require_tls(&self) -> Result<bool, AdminError> {
        let nodes = self.cluster.topology().await?.nodes;
        let asked = nodes
            .iter()
            .map(|node| self.cluster.ask_node(node, &NodeRequest::Pools));
        Ok(join_all(asked).await.into_iter().all(|reply| match reply {
            Some(NodeReply::Pools(pools)) => SecurityReport::attached_to(&pools)
                .is_some_and(|report| report.mode == TlsMode::Required),
            _ => false,
        }))
    }

    /// Deletes a few of the records under `keys`.
    async fn purge<T: Envelope + Clone + PartialEq>(
        &self,
        table: RecordTable,
        keys: Vec<Vec<u8>>,
    ) -> Result<(), AdminError> {
        for key in keys.iter().take(PURGED_MAX) {
            self.cluster
                .update_record::<T>(table, key, |_| Ok(None))
                .await?;
        }
        Ok(())
    }
}
