//! The certificate authority as a service: where its key is, and who may ask for what.
//!
//! The key starts in a file on the node where the authority was made, and only that node can sign.
//! Once every node requires TLS the key is stored in the root, and every node can sign.
//!
//! Invariants: the key enters the root only after every node has reported that it requires TLS; a
//! plaintext caller gets no token and no certificate, since they would outlive the plaintext; with a
//! key service, from feature level 25 on, the key enters the root only wrapped, and only signing
//! needs it unwrapped.

mod credentials;
mod hosts;
mod nodes;
mod rules;
pub(crate) mod signer;
mod suspension;

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

use futures_util::future::join_all;
use hedgerow_env::Env;
use hedgerow_net::GroupClient;
use hedgerow_protocol::{
    AuthorityRecord, Envelope, LEVEL_SAFE_DEFAULTS, NodeReply, NodeRequest, PkiReply, PkiRequest,
    Principal, RecordTable, RefusalKind, SecurityReport, TlsMode,
};

use self::signer::Signer;
use crate::admin::cluster::{ClusterClient, GROUP_TIMEOUT};
use crate::admin::lookup::Lookup;
use crate::admin::secrets::Secrets;
use crate::control::AdminError;

/// It gives no cause, since the caller of a join is not authenticated yet.
const NO_KEY: &str = "the authority's key is stored wrapped, and this node cannot unwrap it: see \
    `hedgerow kms status`, or sign with `hedgerow cluster reissue`";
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
    secrets: Arc<Secrets>,
    /// Set on a node that has a certificate.
    signer: SignerSlot,
    /// Whether this process has given a recovered root the revocations that the signer knows.
    has_restored_revocations: AtomicBool,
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
        secrets: &Arc<Secrets>,
        signer: SignerSlot,
    ) -> Arc<Self> {
        Arc::new(Self {
            env: cluster.env().clone(),
            groups: cluster.groups().clone(),
            cluster: Arc::clone(cluster),
            lookup: Arc::clone(lookup),
            secrets: Arc::clone(secrets),
            signer,
            has_restored_revocations: AtomicBool::new(false),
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
                Ok(PkiReply::Credentials(self.list_credentials().await?))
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
            PkiRequest::ListHostCertificates => {
                Ok(PkiReply::HostCertificates(self.list_hosts().await?))
            }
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

    async fn authority_record(&self) -> Result<Option<AuthorityRecord>, AdminError> {
        let reading = self.cluster.record(RecordTable::PKI, AuthorityRecord::ROW);
        Ok(reading.await?.0)
    }

    /// The root's record, if it is of the authority that this node trusts. Its key may be wrapped.
    async fn stored_authority(
        &self,
        signer: &dyn Signer,
    ) -> Result<Option<AuthorityRecord>, AdminError> {
        let stored = self.authority_record().await?;
        Ok(stored.filter(|stored| stored.certificate == signer.trusted().certificate))
    }

    /// The authority with its key, to sign with.
    async fn signing_authority(&self, signer: &dyn Signer) -> Result<AuthorityRecord, AdminError> {
        if let Some(local) = signer.local() {
            return Ok(local.authority.clone());
        }
        let mut stored = self.stored_authority(signer).await?.ok_or_else(|| {
            let text = "until every node requires TLS, only the node on which the authority was \
                made can sign: connect to that one";
            AdminError::TryAgain(text.into())
        })?;
        let unwrapped = self.secrets.unwrap_secrets(&mut stored).await;
        unwrapped.map_err(|_| AdminError::TryAgain(NO_KEY.into()))?;
        Ok(stored)
    }

    /// `authority` as the root is to store it.
    async fn stored_form(
        &self,
        authority: &AuthorityRecord,
    ) -> Result<AuthorityRecord, AdminError> {
        let mut stored = authority.clone();
        if self.groups.feature_level(GROUP_TIMEOUT).await? >= LEVEL_SAFE_DEFAULTS {
            self.secrets.wrap_secrets(&mut stored).await?;
        }
        Ok(stored)
    }

    /// Wraps the key in the root's record, and returns whether that changed the record. A node that
    /// has the key's file wraps it from there, which also replaces a record whose master key is lost.
    pub(super) async fn wrap_authority(&self) -> Result<bool, AdminError> {
        let Some(seen) = self.authority_record().await? else {
            return Ok(false);
        };
        let local = self.signer.get().and_then(|signer| signer.local());
        let local = local.map(|local| &local.authority);
        let local = local.filter(|local| local.certificate == seen.certificate);
        let wrapped = self.stored_form(local.unwrap_or(&seen)).await?;
        if wrapped == seen {
            return Ok(false);
        }
        let replace = |present: Option<AuthorityRecord>| match present {
            Some(present) if present == seen => Ok(Some(wrapped.clone())),
            changed => Ok(changed),
        };
        let storing = (self.cluster).update_record(RecordTable::PKI, AuthorityRecord::ROW, replace);
        Ok(storing.await?.as_ref() == Some(&wrapped))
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
        let stored = self.stored_form(&local.authority).await?;
        let store = |_| Ok(Some(stored.clone()));
        self.cluster
            .update_record(RecordTable::PKI, AuthorityRecord::ROW, store)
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
