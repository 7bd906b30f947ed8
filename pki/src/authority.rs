//! [`Authority`]: a cluster's self-signed certificate authority, which signs every certificate
//! directly.
//!
//! Invariants: what it issues cannot sign in turn; only a node's certificate is valid for a server.

use std::net::IpAddr;
use std::time::Duration;

use hedgerow_env::{CertificateSubject, HostCertificate, WallTime};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyUsagePurpose, SanType, SerialNumber,
};
use rustls::pki_types::DnsName;
use sha2::{Digest as _, Sha256};

use crate::host::host_uri;
use crate::{Certificate, PkiError, PrivateKey, PublicKey, subject_uri};

/// Validity starts this long before a certificate is issued, for peers whose clocks are behind.
pub(crate) const BACKDATE: Duration = Duration::from_hours(1);
/// Longer than a cluster's life, because replacing the authority takes a restart of every node.
const AUTHORITY_LIFETIME: Duration = Duration::from_hours(30 * 365 * 24);
/// The last second of the year 9999, the latest that X.509 can state.
const SECONDS_MAX: u64 = 253_402_300_799;

/// What to certify.
#[derive(Debug, Clone)]
pub struct Order<'a> {
    /// The holder.
    pub subject: CertificateSubject,
    /// The holder's name, for people.
    pub name: &'a str,
    /// The holder's key.
    pub key: &'a PublicKey,
    /// The host names and IP addresses for which it is valid as an HTTPS certificate.
    pub hosts: &'a [String],
    /// Its serial number, unique and below 2^127.
    pub serial: u128,
    /// How long it is valid.
    pub lifetime: Duration,
}

/// An authority's certificate with its key.
#[derive(Debug)]
pub struct Authority {
    key: PrivateKey,
    certificate: Certificate,
}

/// Whether a certificate can name `host`: an IP address, or a DNS name without a wildcard.
#[must_use]
pub fn is_host(host: &str) -> bool {
    host.parse::<IpAddr>().is_ok() || DnsName::try_from(host).is_ok()
}

fn alternative_name(host: &str) -> Result<SanType, PkiError> {
    if let Ok(address) = host.parse() {
        return Ok(SanType::IpAddress(address));
    }
    match host.try_into() {
        Ok(name) if is_host(host) => Ok(SanType::DnsName(name)),
        _ => Err(PkiError::Invalid(format!(
            "{host:?} is neither a host name nor an IP address"
        ))),
    }
}

fn parameters(name: &str, now: WallTime, lifetime: Duration) -> CertificateParams {
    let at = |seconds: u64| {
        rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(seconds.min(SECONDS_MAX))
    };
    let mut parameters = CertificateParams::default();
    parameters.not_before = at((now.0 / 1000).saturating_sub(BACKDATE.as_secs()));
    parameters.not_after = at((now.0 / 1000).saturating_add(lifetime.as_secs()));
    parameters.distinguished_name = DistinguishedName::new();
    parameters.distinguished_name.push(DnType::CommonName, name);
    parameters
}

impl Authority {
    /// A new authority with a new key.
    ///
    /// # Errors
    /// The system gives no randomness.
    pub fn generate(now: WallTime) -> Result<Self, PkiError> {
        let key = PrivateKey::generate()?;
        // Browsers tell authorities apart by their names.
        let [a, b, c, d, ..] = key.public_key().digest();
        let name = format!(
            "Hedgerow cluster authority {:08x}",
            u32::from_be_bytes([a, b, c, d])
        );
        let mut parameters = parameters(&name, now, AUTHORITY_LIFETIME);
        parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let signed = parameters.self_signed(&key.0).map_err(PkiError::invalid)?;
        let certificate = Certificate::from_der(signed.der())?;
        Ok(Self { key, certificate })
    }

    /// Reads an authority's key and its certificate.
    ///
    /// # Errors
    /// `text` lacks either.
    pub fn from_pem(text: &str) -> Result<Self, PkiError> {
        let key = PrivateKey::from_pem(text)?;
        let mut all = Certificate::all_from_pem(text)?.into_iter();
        let certificate = all.find(|one| one.is_authority && one.public_key == key.public_key());
        let certificate = certificate
            .ok_or_else(|| PkiError::invalid("the key is not that of a certificate authority"))?;
        Ok(Self { key, certificate })
    }

    /// Its key.
    #[must_use]
    pub fn key(&self) -> &PrivateKey {
        &self.key
    }

    /// Its certificate.
    #[must_use]
    pub fn certificate(&self) -> &Certificate {
        &self.certificate
    }

    /// A hash of a join token's secret that only a holder of the authority's key can compute.
    #[must_use]
    pub fn keyed_hash(&self, secret: &[u8; 16]) -> [u8; 32] {
        // The message has a fixed length, so length extension does not apply.
        let hash = Sha256::new_with_prefix("hedgerow join token")
            .chain_update(self.key.0.serialized_der());
        hash.chain_update(secret).finalize().into()
    }

    /// Issues a certificate.
    ///
    /// # Errors
    /// A host or the key is not allowed in a certificate.
    pub fn issue(&self, order: &Order<'_>, now: WallTime) -> Result<Certificate, PkiError> {
        let mut parameters = parameters(order.name, now, order.lifetime);
        parameters.serial_number = Some(SerialNumber::from_slice(&order.serial.to_be_bytes()));
        parameters.is_ca = IsCa::ExplicitNoCa;
        parameters.use_authority_key_identifier_extension = true;
        parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        let uri = subject_uri(&order.subject)
            .try_into()
            .map_err(PkiError::invalid)?;
        parameters.subject_alt_names = vec![SanType::URI(uri)];
        if let CertificateSubject::Node(_) = order.subject {
            parameters
                .extended_key_usages
                .push(ExtendedKeyUsagePurpose::ServerAuth);
            for host in order.hosts {
                parameters.subject_alt_names.push(alternative_name(host)?);
            }
        }
        self.sign(&parameters, order.key)
    }

    /// Issues a host's certificate at the time `now`.
    ///
    /// # Errors
    /// The name or the key is not allowed in a certificate.
    pub fn issue_to_host(
        &self,
        host: &HostCertificate,
        key: &PublicKey,
        serial: u128,
        (now, lifetime): (WallTime, Duration),
    ) -> Result<Certificate, PkiError> {
        // With a space, so that no client takes it for a server's name. It has 64 characters at most.
        let common_name = String::from_iter(format!("host {}", host.name).chars().take(64));
        let mut parameters = parameters(&common_name, now, lifetime);
        parameters.serial_number = Some(SerialNumber::from_slice(&serial.to_be_bytes()));
        parameters.is_ca = IsCa::ExplicitNoCa;
        parameters.use_authority_key_identifier_extension = true;
        // No key usage: qemu refuses one that lacks key encipherment, which ECDSA cannot have.
        parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        let uri = host_uri(host).try_into().map_err(PkiError::invalid)?;
        parameters.subject_alt_names = vec![SanType::URI(uri)];
        self.sign(&parameters, key)
    }

    fn sign(
        &self,
        parameters: &CertificateParams,
        key: &PublicKey,
    ) -> Result<Certificate, PkiError> {
        let issuer = Issuer::from_ca_cert_der(&self.certificate.der.as_slice().into(), &self.key.0);
        let signed = parameters.signed_by(&key.parsed()?, &issuer.map_err(PkiError::invalid)?);
        Certificate::from_der(signed.map_err(PkiError::invalid)?.der())
    }
}
