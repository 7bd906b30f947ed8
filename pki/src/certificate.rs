//! [`Certificate`]: what an X.509 certificate states.
//!
//! Does not: verify a chain (rustls does, in each handshake).

use std::net::IpAddr;

use hedgerow_env::{CertificateInfo, HostCertificate, WallTime};
use sha2::{Digest as _, Sha256};
use x509_parser::extensions::GeneralName;
use x509_parser::time::ASN1Time;

use crate::authority::BACKDATE;
use crate::{PkiError, PublicKey, identify, pem};

const LABEL: &str = "CERTIFICATE";

/// A certificate of any issuer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Certificate {
    pub(crate) der: Vec<u8>,
    pub(crate) is_authority: bool,
    /// The key that it certifies.
    pub public_key: PublicKey,
    /// The start of its validity.
    pub valid_from: WallTime,
    /// The end of its validity.
    pub expires: WallTime,
    /// Its host names and IP addresses.
    pub hosts: Vec<String>,
}

/// The earliest expiry among the certificates in `pem`, which is that of the whole chain.
///
/// # Errors
/// There is none.
pub fn pem_expiry(pem: &str) -> Result<WallTime, PkiError> {
    let all = Certificate::all_from_pem(pem)?;
    Ok((all.iter()).fold(WallTime(u64::MAX), |first, one| first.min(one.expires)))
}

fn wall(time: ASN1Time) -> WallTime {
    WallTime(
        u64::try_from(time.timestamp())
            .unwrap_or(0)
            .saturating_mul(1000),
    )
}

fn host(name: &GeneralName<'_>) -> Option<String> {
    match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(bytes) => (<[u8; 4]>::try_from(*bytes).map(IpAddr::from))
            .or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from))
            .map(|address| address.to_string())
            .ok(),
        _ => None,
    }
}

impl Certificate {
    /// Reads a certificate in DER.
    ///
    /// # Errors
    /// It is damaged.
    pub fn from_der(der: &[u8]) -> Result<Self, PkiError> {
        let (_, parsed) = x509_parser::parse_x509_certificate(der)
            .map_err(|_| PkiError::invalid("a certificate is damaged"))?;
        let names = parsed.subject_alternative_name().ok().flatten();
        let names = names.iter().flat_map(|names| &names.value.general_names);
        Ok(Self {
            der: der.to_vec(),
            is_authority: parsed.is_ca(),
            public_key: PublicKey(parsed.public_key().raw.to_vec()),
            valid_from: wall(parsed.validity().not_before),
            expires: wall(parsed.validity().not_after),
            hosts: names.filter_map(host).collect(),
        })
    }

    /// The first certificate in `text`.
    ///
    /// # Errors
    /// As [`Certificate::all_from_pem`].
    pub fn from_pem(text: &str) -> Result<Self, PkiError> {
        Ok(Self::all_from_pem(text)?.swap_remove(0))
    }

    /// The host that it is for and its serial number, if a cluster's authority has issued it to one.
    #[must_use]
    pub fn host(&self) -> Option<(HostCertificate, u128)> {
        crate::identify_host(&self.der).ok()
    }

    /// Every certificate in `text`, in order.
    ///
    /// # Errors
    /// There is none, or one is damaged.
    pub fn all_from_pem(text: &str) -> Result<Vec<Self>, PkiError> {
        let all = pem::labelled(text, LABEL)?;
        all.iter().map(|der| Self::from_der(der)).collect()
    }

    /// The certificate in PEM.
    #[must_use]
    pub fn to_pem(&self) -> String {
        pem::encode(LABEL, &self.der)
    }

    /// SHA-256 of the certificate in DER, as `openssl x509 -fingerprint -sha256` computes it.
    #[must_use]
    pub fn fingerprint(&self) -> [u8; 32] {
        Sha256::digest(&self.der).into()
    }

    /// When it was issued, if a cluster's authority issued it.
    #[must_use]
    pub fn issued(&self) -> WallTime {
        WallTime(self.valid_from.0.saturating_add(BACKDATE.as_secs() * 1000))
    }

    /// Whom a cluster's authority issued it to.
    ///
    /// # Errors
    /// It names no node or client.
    pub fn info(&self) -> Result<CertificateInfo, PkiError> {
        identify(&self.der).map_err(PkiError::Invalid)
    }

    /// Whether it is signed with the key of `authority`.
    #[must_use]
    pub fn is_signed_by(&self, authority: &Self) -> bool {
        let parse = x509_parser::parse_x509_certificate;
        match (parse(&self.der), parse(&authority.der)) {
            (Ok((_, own)), Ok((_, issuer))) => {
                own.verify_signature(Some(issuer.public_key())).is_ok()
            }
            _ => false,
        }
    }
}
