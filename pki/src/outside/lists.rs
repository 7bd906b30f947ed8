//! [`RevocationLists`]: the lists in a file of outside authorities.
//!
//! webpki finds a list by its issuer's name alone, which fails once an authority has a second key.
//! Invariant: a list revokes only certificates that were signed with the same key as the list.

use std::collections::BTreeSet;

use rustls::CertificateError;
use webpki::{Cert, CertRevocationList, OwnedCertRevocationList};
use x509_parser::oid_registry as oid;
use x509_parser::parse_x509_crl;
use x509_parser::prelude::X509Certificate;

use super::verify::refusal;

/// The newest first.
#[derive(Debug, PartialEq)]
pub(super) struct RevocationLists(Vec<List>);

#[derive(Debug)]
struct List {
    der: Vec<u8>,
    parsed: CertRevocationList<'static>,
    /// In Unix time.
    issued: i64,
    /// The key that has signed it, unless only hosts send that authority's certificate.
    signer: Option<Vec<u8>>,
}

impl RevocationLists {
    /// Reads `lists` (DER), from a file that has `certificates`.
    pub(super) fn parse(
        lists: &[&[u8]],
        certificates: &[X509Certificate<'_>],
    ) -> Result<Self, String> {
        // Of two from the same second, the one that was appended later is the newer.
        let lists = lists.iter().rev().map(|der| List::parse(der, certificates));
        let mut lists = lists.collect::<Result<Vec<_>, _>>()?;
        lists.sort_by_key(|list| std::cmp::Reverse(list.issued));
        Ok(Self(lists))
    }

    /// Refuses `certificate` if `issuer`, which has signed it, has revoked it.
    pub(super) fn check(
        &self,
        certificate: &Cert<'_>,
        issuer: &X509Certificate<'_>,
    ) -> Result<(), CertificateError> {
        // An authority may split its list (RFC 5280 5.2.5). The newest of each part counts.
        let mut parts = BTreeSet::new();
        for list in &self.0 {
            if list.parsed.issuer() == certificate.issuer()
                && list.is_signed_by(issuer)?
                && parts.insert(list.parsed.issuing_distribution_point())
                && !matches!(list.parsed.find_serial(certificate.serial()), Ok(None))
            {
                return Err(CertificateError::Revoked);
            }
        }
        Ok(())
    }
}

impl List {
    fn parse(der: &[u8], certificates: &[X509Certificate<'_>]) -> Result<Self, String> {
        let (_, list) = parse_x509_crl(der).map_err(|_| "a revocation list is unreadable")?;
        let wrong = |problem: &str| format!("the revocation list of {} {problem}", list.issuer());
        if list.version().is_none() {
            return Err(wrong("has version 1: give `openssl ca` a crlnumber file"));
        }
        let named = (certificates.iter()).filter(|one| one.subject() == list.issuer());
        let mut keys = named.map(|one| one.public_key()).peekable();
        let is_named = keys.peek().is_some();
        let signer = keys.find(|key| list.verify_signature(key).is_ok());
        if is_named && signer.is_none() {
            return Err(wrong(
                "is signed by a key that no certificate here has: add that certificate",
            ));
        }
        let parsed = OwnedCertRevocationList::from_der(der);
        let parsed = parsed.map_err(|error| wrong(&format!("cannot be used ({error:?})")))?;
        Ok(Self {
            der: der.to_vec(),
            parsed: parsed.into(),
            issued: list.last_update().timestamp(),
            signer: signer.map(|key| key.raw.to_vec()),
        })
    }

    /// Fails if that cannot be told, since the list might revoke the host.
    fn is_signed_by(&self, issuer: &X509Certificate<'_>) -> Result<bool, CertificateError> {
        if let Some(signer) = &self.signer {
            return Ok(signer == issuer.public_key().raw);
        }
        let (_, list) = parse_x509_crl(&self.der).expect("it was parsed before");
        let supported = [
            oid::OID_PKCS1_SHA256WITHRSA,
            oid::OID_PKCS1_SHA384WITHRSA,
            oid::OID_PKCS1_SHA512WITHRSA,
            oid::OID_PKCS1_RSASSAPSS,
            oid::OID_SIG_ECDSA_WITH_SHA256,
            oid::OID_SIG_ECDSA_WITH_SHA384,
            oid::OID_SIG_ED25519,
        ];
        match list.verify_signature(issuer.public_key()) {
            Ok(()) => Ok(true),
            Err(_) if supported.contains(&list.signature_algorithm.algorithm) => Ok(false),
            Err(_) => Err(refusal(format!(
                "the revocation list of {} has an unsupported signature: sign it with SHA-256",
                list.issuer()
            ))),
        }
    }
}

impl PartialEq for List {
    fn eq(&self, other: &Self) -> bool {
        self.der == other.der
    }
}
