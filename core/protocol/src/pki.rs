//! Certificates, credentials and join tokens: requests, replies and stored records. Level 4.
//!
//! Invariants: no request or reply carries a private key; `Debug` shows no secret.
//! Does not: parse or sign a certificate (`hedgerow-pki` does). Certificates and signing requests
//! are PEM text here.

use std::fmt;

use hedgerow_env::{NodeId, WallTime};
use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{Extensions, Role};

/// The lifetime of a join token unless another is asked for: enough to log in to a server.
pub const JOIN_TOKEN_SECONDS_DEFAULT: u64 = 3600;
/// The longest lifetime of a join token. Whoever holds one can become a node.
pub const JOIN_TOKEN_SECONDS_MAX: u64 = 7 * 86_400;
/// The lifetime of a credential unless another is asked for.
pub const CREDENTIAL_SECONDS_DEFAULT: u64 = 365 * 86_400;
/// The longest lifetime of a credential.
pub const CREDENTIAL_SECONDS_MAX: u64 = 3650 * 86_400;
/// Most unexpired credentials, so that all of them fit one [`RevocationList`] record.
pub const CREDENTIALS_MAX: usize = 512;
/// Longest name of a credential, in bytes: the limit of a common name (RFC 5280 A.1).
pub const CREDENTIAL_NAME_BYTES_MAX: usize = 64;
/// Longest signing request, in bytes; one for an RSA key of 8192 bits has about 3,000.
pub const SIGNING_REQUEST_BYTES_MAX: usize = 8192;
/// Most host names and addresses in a node's certificate.
pub const CERTIFICATE_HOSTS_MAX: usize = 16;

/// The secret part of a join token.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinSecret(pub [u8; 16]);

impl fmt::Debug for JoinSecret {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("JoinSecret(..)")
    }
}

/// What a node asks to have certified.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeSigningRequest {
    /// The node's id.
    pub node: NodeId,
    /// The node's name.
    pub name: String,
    /// The host names and IP addresses at which it is reached.
    pub hosts: Vec<String>,
    /// A PKCS #10 request. Only its public key is used.
    pub signing_request: String,
    /// Later additions.
    pub extensions: Extensions,
}

/// A request to the cluster's certificate authority.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PkiRequest {
    /// Creates a join token. Idempotent by `id`.
    CreateJoinToken {
        /// Drawn by the requester; not secret.
        id: u64,
        /// Drawn by the requester; stored only as a hash.
        secret: JoinSecret,
        /// From now on.
        lifetime_seconds: u64,
    },
    /// Lists the join tokens.
    ListJoinTokens,
    /// Makes a join token unusable. Idempotent.
    RevokeJoinToken {
        /// The token.
        id: u64,
    },
    /// Exchanges a join token for a node's certificate. The token is the only authentication.
    /// A retry with the same key and node succeeds.
    Join {
        /// The token.
        id: u64,
        /// Its secret.
        secret: JoinSecret,
        /// What to certify.
        request: NodeSigningRequest,
    },
    /// Issues a new certificate to the calling node.
    Renew(NodeSigningRequest),
    /// Issues the certificate of a credential. A retry with the same key returns the same one.
    CreateCredential {
        /// Who it is for; the audit log shows it.
        name: String,
        /// What it may do.
        role: Role,
        /// From now on.
        lifetime_seconds: u64,
        /// A PKCS #10 request. Only its public key is used.
        signing_request: String,
    },
    /// Lists the credentials.
    ListCredentials,
    /// Revokes credentials. Idempotent.
    RevokeCredential {
        /// A serial number, or a name for all credentials of that name.
        credential: String,
    },
    /// Returns the authority's certificate.
    ShowAuthority,
    /// Issues a host's certificate. A retry with the same key succeeds.
    CreateHostCertificate {
        /// The host's name.
        name: String,
        /// The tenant whose disks it is for.
        tenant: Option<String>,
        /// From now on.
        lifetime_seconds: u64,
        /// A PKCS #10 request. Only its public key is used.
        signing_request: String,
    },
    /// Lists the hosts' certificates.
    ListHostCertificates,
    /// Revokes certificates of hosts. Idempotent.
    RevokeHostCertificate {
        /// A serial number, or a host's name for all its certificates.
        certificate: String,
    },
}

impl PkiRequest {
    /// Whether it certainly changes nothing.
    #[must_use]
    pub const fn is_read_only(&self) -> bool {
        matches!(
            self,
            Self::ListJoinTokens
                | Self::ListCredentials
                | Self::ShowAuthority
                | Self::ListHostCertificates
        )
    }

    /// The action and its target, for the audit log. Neither holds a secret.
    #[must_use]
    pub fn describe(&self) -> (&'static str, String) {
        match self {
            Self::CreateJoinToken { id, .. } => ("join-token.create", format!("{id:016x}")),
            Self::ListJoinTokens => ("join-token.list", String::new()),
            Self::RevokeJoinToken { id } => ("join-token.revoke", format!("{id:016x}")),
            Self::Join { request, .. } => ("node.join", request.name.clone()),
            Self::Renew(request) => ("certificate.renew", request.name.clone()),
            Self::CreateCredential { name, .. } => ("credential.create", name.clone()),
            Self::ListCredentials => ("credential.list", String::new()),
            Self::RevokeCredential { credential } => ("credential.revoke", credential.clone()),
            Self::ShowAuthority => ("authority.show", String::new()),
            Self::CreateHostCertificate { name, .. } => ("host-certificate.create", name.clone()),
            Self::ListHostCertificates => ("host-certificate.list", String::new()),
            Self::RevokeHostCertificate { certificate } => {
                ("host-certificate.revoke", certificate.clone())
            }
        }
    }
}

/// The reply to a [`PkiRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PkiReply {
    /// To `CreateJoinToken`.
    JoinTokenCreated {
        /// The token.
        token: JoinTokenView,
        /// SHA-256 of the authority's certificate, in DER.
        fingerprint: [u8; 32],
        /// RPC addresses of nodes that can accept the token.
        addresses: Vec<String>,
    },
    /// To `ListJoinTokens`, and to `RevokeJoinToken` with that one token.
    JoinTokens(Vec<JoinTokenView>),
    /// To `Join` and `Renew`.
    NodeCertificate {
        /// The node's certificate.
        certificate: String,
        /// The authority's certificate.
        authority: String,
        /// RPC addresses of nodes of the cluster.
        seeds: Vec<String>,
    },
    /// To `CreateCredential`.
    CredentialCreated {
        /// The credential, with its certificate.
        record: CredentialRecord,
        /// The authority's certificate.
        authority: String,
    },
    /// To `ListCredentials`, and to `RevokeCredential` with those that it named.
    Credentials(Vec<CredentialRecord>),
    /// To `ShowAuthority`.
    Authority {
        /// Its certificate.
        certificate: String,
        /// SHA-256 of the certificate, in DER.
        fingerprint: [u8; 32],
        /// When the certificate expires.
        expires: WallTime,
        /// Whether the root holds its key, so that every node can sign.
        replicated: bool,
    },
    /// To `CreateHostCertificate`.
    HostCertificateCreated {
        /// What is recorded of it.
        record: crate::HostCertificateRecord,
        /// The certificate.
        certificate: String,
        /// The authority's certificate.
        authority: String,
    },
    /// To `ListHostCertificates`, and to `RevokeHostCertificate` with those that it named.
    HostCertificates(Vec<crate::HostCertificateRecord>),
}

/// What is reported of a join token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinTokenView {
    /// Its id.
    pub id: u64,
    /// The principal that created it.
    pub created_by: String,
    /// When.
    pub created: WallTime,
    /// It is refused from then on.
    pub expires: WallTime,
    /// The name of the node that used it.
    pub used_by: Option<String>,
    /// An operator revoked it.
    pub revoked: bool,
    /// Later additions.
    pub extensions: Extensions,
}

/// A join token in the table `JOIN_TOKENS`, under its id in big-endian order.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinTokenRecord {
    /// What is reported of it.
    pub view: JoinTokenView,
    /// A hash of the secret, keyed with the authority's key: whoever could write records while the
    /// cluster still accepted plaintext cannot have planted a token.
    pub hash: [u8; 32],
    /// The node that used it, and SHA-256 of that node's public key.
    pub used_for: Option<(NodeId, [u8; 32])>,
    /// Later additions.
    pub extensions: Extensions,
}

impl fmt::Debug for JoinTokenRecord {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        (formatter.debug_struct("JoinTokenRecord"))
            .field("view", &self.view)
            .finish_non_exhaustive()
    }
}

/// A credential in the table `PKI`, under `credential/` and its serial number.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CredentialRecord {
    /// The serial number of its certificate, in hexadecimal.
    pub serial: String,
    /// Who it is for.
    pub name: String,
    /// What it may do.
    pub role: Role,
    /// When it was issued.
    pub created: WallTime,
    /// When its certificate expires.
    pub expires: WallTime,
    /// An operator revoked it. Set in replies, from the [`RevocationList`].
    pub revoked: bool,
    /// Its certificate, which is public.
    pub certificate: String,
    /// Later additions.
    pub extensions: Extensions,
}

/// The certificate authority, in the table `PKI` under `authority`. It is stored only once every
/// node requires TLS.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuthorityRecord {
    /// Its certificate.
    pub certificate: String,
    /// Its private key, which the root may hold wrapped.
    pub key: String,
    /// Later additions.
    pub extensions: Extensions,
}

impl AuthorityRecord {
    /// The record's key in its table.
    pub const ROW: &[u8] = b"authority";
}

impl fmt::Debug for AuthorityRecord {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        (formatter.debug_struct("AuthorityRecord")).finish_non_exhaustive()
    }
}

/// The revoked credentials, in the table `PKI` under `revoked`. Every node with TLS polls it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevocationList {
    /// The serial number and expiry of each certificate.
    pub certificates: Vec<(u128, WallTime)>,
    /// Later additions.
    pub extensions: Extensions,
}

envelope! {
    AuthorityRecord = 102 v 1,
    JoinTokenRecord = 103 v 1,
    CredentialRecord = 104 v 1,
    RevocationList = 105 v 1,
}
