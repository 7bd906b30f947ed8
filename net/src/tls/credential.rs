//! [`Credential`]: a private key, its certificate, and the authorities to trust.
//!
//! Invariant: neither `Debug` nor an error shows any of the file's content.

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// Why a credential cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CredentialError {
    /// The file is something else, or incomplete.
    #[error(
        "not a credential: {0}. A credential is a PEM file with a private key, its certificate \
         and the authority's certificate"
    )]
    Malformed(&'static str),
    /// Have a new one issued.
    #[error("its certificate {0}")]
    Invalid(String),
}

/// What a node or a client needs for mutual TLS.
pub struct Credential {
    key: PrivateKeyDer<'static>,
    certificate: CertificateDer<'static>,
    authorities: Vec<CertificateDer<'static>>,
}

impl Credential {
    /// Reads a private key, its certificate, and then one or more authorities' certificates.
    ///
    /// # Errors
    /// [`CredentialError::Malformed`].
    pub fn from_pem(pem: &[u8]) -> Result<Self, CredentialError> {
        use CredentialError::Malformed;
        // The parser's errors quote lines, which may be the key's.
        let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
        let mut certificates = certificates.map_err(|_| Malformed("its PEM is damaged"))?;
        let key =
            PrivateKeyDer::from_pem_slice(pem).map_err(|_| Malformed("it has no private key"))?;
        match certificates.len() {
            0 => Err(Malformed("it has no certificate")),
            1 => Err(Malformed("it has only one certificate")),
            _ => Ok(Self {
                key,
                certificate: certificates.remove(0),
                authorities: certificates,
            }),
        }
    }

    /// The private key.
    #[must_use]
    pub fn key(&self) -> &PrivateKeyDer<'static> {
        &self.key
    }

    /// The holder's certificate.
    #[must_use]
    pub fn certificate(&self) -> &CertificateDer<'static> {
        &self.certificate
    }

    /// The certificates of the authorities; at least one.
    #[must_use]
    pub fn authorities(&self) -> &[CertificateDer<'static>] {
        &self.authorities
    }

    /// The holder's certificate followed by the authorities', as a server presents them.
    #[must_use]
    pub fn chain(&self) -> Vec<CertificateDer<'static>> {
        let all = std::iter::once(&self.certificate).chain(&self.authorities);
        all.cloned().collect()
    }
}

impl std::fmt::Debug for Credential {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Credential").finish_non_exhaustive()
    }
}
