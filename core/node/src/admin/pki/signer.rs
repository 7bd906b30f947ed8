//! [`Signer`]: the cryptography that a node with a certificate is given. The node decides who gets
//! a certificate; the signer makes it. The simulator has none.

use std::time::Duration;

use hedgerow_env::{CertificateSubject, HostCertificate, SuspendedCertificates, WallTime};
use hedgerow_protocol::{AuthorityRecord, CredentialRecord, JoinSecret, RevocationList};

/// The authority that a node trusts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TrustedAuthority {
    /// Its certificate, in PEM.
    pub certificate: String,
    /// SHA-256 of the certificate, in DER.
    pub fingerprint: [u8; 32],
    /// When the certificate expires.
    pub expires: WallTime,
}

/// What the command that made the authority left on its node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalAuthority {
    /// The authority with its key.
    pub authority: AuthorityRecord,
    /// The first credential, which was issued before the cluster could record it.
    pub first_credential: Option<CredentialRecord>,
}

/// What to certify.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateOrder<'a> {
    /// The holder.
    pub subject: CertificateSubject,
    /// The holder's name, for people.
    pub name: &'a str,
    /// A node's host names and IP addresses.
    pub hosts: &'a [String],
    /// The holder's signing request, in PEM.
    pub signing_request: &'a str,
    /// The serial number, below 2^127.
    pub serial: u128,
    /// The time of issue.
    pub now: WallTime,
    /// How long it is valid.
    pub lifetime: Duration,
}

/// A host to certify.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct HostOrder<'a> {
    /// The holder.
    pub host: &'a HostCertificate,
    /// The holder's signing request, in PEM.
    pub signing_request: &'a str,
    /// The serial number, below 2^127.
    pub serial: u128,
    /// The time of issue.
    pub now: WallTime,
    /// How long it is valid.
    pub lifetime: Duration,
}

/// Signs certificates for a node. Errors are texts for the requester, and hold no secret.
pub trait Signer: Send + Sync {
    /// The authority that this node trusts.
    fn trusted(&self) -> TrustedAuthority;

    /// Whether that authority signed `certificate`, which is in PEM.
    fn trusts(&self, certificate: &str) -> bool;

    /// The key of that authority, if it was made on this node.
    fn local(&self) -> Option<&LocalAuthority>;

    /// The RPC address at which this node signs.
    fn address(&self) -> String;

    /// How long a node's certificate is valid.
    fn node_lifetime(&self) -> Duration;

    /// SHA-256 of the public key in a signing request.
    ///
    /// # Errors
    /// The request is damaged, or not signed with that key.
    fn key_digest(&self, signing_request: &str) -> Result<[u8; 32], String>;

    /// The hash under which a join token's secret is stored.
    ///
    /// # Errors
    /// `authority` is damaged.
    fn hash(&self, authority: &AuthorityRecord, secret: &JoinSecret) -> Result<[u8; 32], String>;

    /// Returns the certificate in PEM, and when it expires.
    ///
    /// # Errors
    /// The order cannot be put into a certificate.
    fn sign(
        &self,
        authority: &AuthorityRecord,
        order: &CertificateOrder<'_>,
    ) -> Result<(String, WallTime), String>;

    /// Returns a host's certificate in PEM.
    ///
    /// # Errors
    /// The order cannot be put into a certificate.
    fn sign_host(
        &self,
        _authority: &AuthorityRecord,
        _order: &HostOrder<'_>,
    ) -> Result<String, String> {
        Err("this node certifies no hosts".into())
    }

    /// Refuses these certificates on this node from now on.
    fn refuse(&self, revoked: &RevocationList);

    /// Whether this node has ever learned that the certificate with this serial number is revoked.
    fn knows_revoked(&self, _serial: u128) -> bool {
        false
    }

    /// Refuses these certificates on this node, until a later call confirms them.
    fn suspend(&self, suspended: &SuspendedCertificates);
}
