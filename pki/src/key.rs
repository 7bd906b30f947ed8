//! Private keys, and the signing requests (RFC 2986) that carry their public halves.

use std::fmt;

use rcgen::{CertificateParams, KeyPair, PublicKeyData as _, SubjectPublicKeyInfo};
use sha2::{Digest as _, Sha256};
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::prelude::FromDer as _;

use crate::{PkiError, pem};

const KEY_LABEL: &str = "PRIVATE KEY";
const REQUEST_LABEL: &str = "CERTIFICATE REQUEST";

/// A private key.
pub struct PrivateKey(pub(crate) KeyPair);

impl PrivateKey {
    /// A new ECDSA P-256 key, which every browser accepts, from the system's randomness.
    ///
    /// # Errors
    /// The system gives no randomness.
    pub fn generate() -> Result<Self, PkiError> {
        KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
            .map(Self)
            .map_err(PkiError::invalid)
    }

    /// The first key in `text`.
    ///
    /// # Errors
    /// There is none in PKCS #8.
    pub fn from_pem(text: &str) -> Result<Self, PkiError> {
        let key = KeyPair::try_from(pem::labelled(text, KEY_LABEL)?.swap_remove(0));
        key.map(Self)
            .map_err(|_| PkiError::invalid("the private key is damaged, or not in PKCS #8"))
    }

    /// The key in PEM.
    #[must_use]
    pub fn to_pem(&self) -> String {
        pem::encode(KEY_LABEL, self.0.serialized_der())
    }

    /// Its public half.
    #[must_use]
    pub fn public_key(&self) -> PublicKey {
        PublicKey(self.0.subject_public_key_info())
    }

    /// A signing request for this key, in PEM.
    ///
    /// # Errors
    /// The system gives no randomness.
    pub fn signing_request(&self) -> Result<String, PkiError> {
        let request = CertificateParams::default().serialize_request(&self.0);
        Ok(pem::encode(
            REQUEST_LABEL,
            request.map_err(PkiError::invalid)?.der(),
        ))
    }
}

impl fmt::Debug for PrivateKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("PrivateKey(..)")
    }
}

/// A public key, as a `SubjectPublicKeyInfo` in DER.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PublicKey(pub(crate) Vec<u8>);

impl PublicKey {
    /// The key of a signing request in PEM.
    ///
    /// # Errors
    /// It is no signing request, or is not signed with its own key.
    pub fn from_signing_request(text: &str) -> Result<Self, PkiError> {
        let der = pem::labelled(text, REQUEST_LABEL)?.swap_remove(0);
        let (_, request) = X509CertificationRequest::from_der(&der)
            .map_err(|_| PkiError::invalid("the signing request is damaged"))?;
        request.verify_signature().map_err(|_| unsupported())?;
        let key = Self(request.certification_request_info.subject_pki.raw.to_vec());
        key.parsed().map(|_| key)
    }

    /// SHA-256 of the key.
    #[must_use]
    pub fn digest(&self) -> [u8; 32] {
        Sha256::digest(&self.0).into()
    }

    pub(crate) fn parsed(&self) -> Result<SubjectPublicKeyInfo, PkiError> {
        SubjectPublicKeyInfo::from_der(&self.0).map_err(|_| unsupported())
    }
}

fn unsupported() -> PkiError {
    PkiError::invalid(
        "the signing request must be signed with its own key: P-256, P-384, Ed25519, or RSA of \
         2048 to 8192 bits",
    )
}
