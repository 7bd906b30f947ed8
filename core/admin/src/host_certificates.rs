//! The certificates with which hosts use NBD and NFS over TLS.
//!
//! Does not: make keys. The caller makes one, and sends a signing request.

use hedgerow_env::WallTime;
use hedgerow_protocol::{CREDENTIAL_SECONDS_DEFAULT, HostCertificateRecord, PkiReply, PkiRequest};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::pki::unexpected;
use crate::{AdminClient, AdminError, Validity};

/// A host's certificate to create, for a key that the requester keeps.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct NewHostCertificate {
    /// The host's name, as the rules of disks and shares give it.
    #[schema(
        min_length = 1,
        max_length = 253,
        pattern = "^[A-Za-z0-9][A-Za-z0-9._-]*$"
    )]
    pub name: String,
    /// It is only for this tenant's disks and shares. Without one, it is for those without a tenant
    /// and those that name the host.
    #[serde(default)]
    pub tenant: Option<String>,
    /// How long it is valid; a year by default.
    #[serde(default)]
    #[schema(minimum = 1, maximum = 315_360_000)]
    pub lifetime_seconds: Option<u64>,
    /// A certificate signing request (PKCS #10) in PEM. Only its public key is used.
    #[schema(max_length = 8192)]
    pub signing_request: String,
}

impl NewHostCertificate {
    /// For a host without a tenant, and for a year.
    #[must_use]
    pub const fn new(name: String, signing_request: String) -> Self {
        Self {
            name,
            tenant: None,
            lifetime_seconds: None,
            signing_request,
        }
    }
}

/// A host's certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct HostCertificate {
    /// Its serial number, in hexadecimal.
    pub serial: String,
    /// The host's name.
    pub name: String,
    /// The tenant whose disks and shares it is for.
    pub tenant: Option<String>,
    /// Whether it opens new connections. Only a revocation ends those that are open.
    pub state: Validity,
    /// When it was issued.
    pub created: String,
    /// When it expires.
    pub expires: String,
}

impl HostCertificate {
    fn of(record: HostCertificateRecord, now: WallTime) -> Self {
        Self {
            serial: format!("{:032x}", record.serial),
            state: Validity::of(record.revoked, record.expires, now)
                .unless_suspended(&record.extensions),
            created: record.created.to_string(),
            expires: record.expires.to_string(),
            name: record.name,
            tenant: record.tenant_name,
        }
    }
}

/// A new certificate of a host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct CreatedHostCertificate {
    /// What is listed of it.
    pub host_certificate: HostCertificate,
    /// The certificate in PEM, for `client-cert.pem`.
    pub certificate: String,
    /// The authority's certificate in PEM, for `ca-cert.pem`.
    pub authority: String,
}

impl AdminClient {
    /// Issues a host's certificate.
    ///
    /// # Errors
    /// `Invalid` if the cluster has no authority, or a field is wrong.
    pub async fn create_host_certificate(
        &self,
        new: NewHostCertificate,
    ) -> Result<CreatedHostCertificate, AdminError> {
        let request = PkiRequest::CreateHostCertificate {
            name: new.name,
            tenant: new.tenant,
            lifetime_seconds: new.lifetime_seconds.unwrap_or(CREDENTIAL_SECONDS_DEFAULT),
            signing_request: new.signing_request,
        };
        match self.call_pki(request).await? {
            PkiReply::HostCertificateCreated {
                record,
                certificate,
                authority,
            } => Ok(CreatedHostCertificate {
                host_certificate: HostCertificate::of(record, self.env.wall()),
                certificate,
                authority,
            }),
            other => Err(unexpected(other)),
        }
    }

    async fn call_for_hosts(
        &self,
        request: PkiRequest,
    ) -> Result<Vec<HostCertificate>, AdminError> {
        match self.call_pki(request).await? {
            PkiReply::HostCertificates(records) => {
                let view = |record| HostCertificate::of(record, self.env.wall());
                Ok(records.into_iter().map(view).collect())
            }
            other => Err(unexpected(other)),
        }
    }

    /// The hosts' certificates, by serial number.
    ///
    /// # Errors
    /// The caller is neither admin nor operator, or no answer.
    pub async fn host_certificates(&self) -> Result<Vec<HostCertificate>, AdminError> {
        self.call_for_hosts(PkiRequest::ListHostCertificates).await
    }

    /// Revokes the certificate with this serial number, or all of the host of this name. Idempotent.
    ///
    /// # Errors
    /// `NotFound`, or no answer.
    pub async fn revoke_host_certificate(
        &self,
        certificate: &str,
    ) -> Result<Vec<HostCertificate>, AdminError> {
        let certificate = certificate.to_owned();
        (self.call_for_hosts(PkiRequest::RevokeHostCertificate { certificate })).await
    }
}
