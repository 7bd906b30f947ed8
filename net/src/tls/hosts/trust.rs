//! [`Trust`]: which certificates of hosts a node accepts, and what they state.
//!
//! Invariants: of the cluster's authority only a host's certificate is accepted, never a node's or a
//! credential; an outside authority names a host, and cannot give it a tenant.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, RwLock};

use hedgerow_env::{Env, HostCertificate, SuspendedCertificates, TenantId, WallTime};
use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, PeerIncompatible,
    RootCertStore, SignatureScheme,
};

use super::super::NO_PANIC;
use super::super::config::{problem, provider};
use super::revocable::Ticket;

type Reader<T> = fn(&[u8]) -> Result<T, String>;

/// How certificates (DER) are read. Each says why if one names no host.
#[derive(Debug, Clone, Copy)]
pub struct HostIdentifiers {
    /// The host and the serial number in a certificate of the cluster's authority.
    pub own: Reader<(HostCertificate, u128)>,
    /// When a certificate was issued, if the cluster's authority issued it, and when it expires.
    pub lifetime: Reader<(WallTime, WallTime)>,
}

/// Authorities other than the cluster's.
pub trait OutsideVerifier: Send + Sync {
    /// The host that `certificate`, which came with `chain`, names at `time`. `is_strict` adds the
    /// checks that begin at feature level 25.
    ///
    /// # Errors
    /// Why the certificate is refused.
    fn verify(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        time: UnixTime,
        is_strict: bool,
    ) -> Result<String, CertificateError>;
}

/// What the node has learnt from the root group. It outlives each [`Trust`].
#[derive(Default)]
pub(super) struct Rules {
    /// The serial numbers that the cluster's authority has revoked.
    pub(super) revoked: RwLock<BTreeSet<u128>>,
    /// Those of its certificates that await a confirmation.
    pub(super) suspended: RwLock<SuspendedCertificates>,
    /// See [`OutsideVerifier::verify`].
    pub(super) is_strict: AtomicBool,
}

pub(super) struct Trust {
    pub(super) env: Env,
    pub(super) identifiers: HostIdentifiers,
    pub(super) own: Arc<dyn ClientCertVerifier>,
    pub(super) outside: Option<Arc<dyn OutsideVerifier>>,
    pub(super) rules: Arc<Rules>,
}

/// A verifier for the cluster's `authorities`.
pub(super) fn verifier(
    authorities: &[CertificateDer<'static>],
) -> Result<Arc<dyn ClientCertVerifier>, String> {
    let mut roots = RootCertStore::empty();
    for authority in authorities {
        (roots.add(authority.clone())).map_err(|_| "an authority's certificate is unreadable")?;
    }
    let builder = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider());
    (builder.build()).map_err(|_| "it has no certificate of an authority".to_owned())
}

fn is_other_authority(error: &Error) -> bool {
    use CertificateError::{BadSignature, UnknownIssuer};
    matches!(
        error,
        Error::InvalidCertificate(UnknownIssuer | BadSignature)
    )
}

fn suspended(host: &str) -> Error {
    let reason = std::io::Error::other(format!(
        "it is suspended since a recovery: run `hedgerow recover confirm host-certificate {host}`, \
         or issue a new one"
    ));
    CertificateError::Other(rustls::OtherError(Arc::new(reason))).into()
}

impl Trust {
    pub(super) fn now(&self) -> UnixTime {
        let since_epoch = std::time::Duration::from_millis(self.env.cluster_time().estimate.0);
        UnixTime::since_unix_epoch(since_epoch)
    }

    /// The host that `certificate` names at `time`, and its serial number if it is the cluster's.
    pub(super) fn admit(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        time: UnixTime,
    ) -> Result<(HostCertificate, Option<u128>), Error> {
        let no_host = |_| Error::from(CertificateError::InvalidPurpose);
        let Err(refusal) = self.own.verify_client_cert(certificate, &[], time) else {
            let (host, serial) = (self.identifiers.own)(certificate).map_err(no_host)?;
            let (issued, _) = (self.identifiers.lifetime)(certificate).map_err(no_host)?;
            if self.rules.revoked.read().expect(NO_PANIC).contains(&serial) {
                return Err(CertificateError::Revoked.into());
            }
            if (self.rules.suspended.read().expect(NO_PANIC)).contains(serial, issued) {
                return Err(suspended(&host.name));
            }
            return Ok((host, Some(serial)));
        };
        let Some(outside) = &self.outside else {
            return Err(refusal);
        };
        let is_strict = self.rules.is_strict.load(Ordering::SeqCst);
        match outside.verify(certificate, chain, time, is_strict) {
            Ok(name) => Ok((HostCertificate::new(&name, TenantId::default()), None)),
            Err(error) if is_other_authority(&refusal) => Err(error.into()),
            Err(_) => Err(refusal),
        }
    }

    /// The earliest expiry in `chain`. The cluster's own authority has no intermediates.
    pub(super) fn expiry(&self, chain: &[CertificateDer<'_>], is_own: bool) -> Option<WallTime> {
        let used = chain.iter().take(if is_own { 1 } else { chain.len() });
        let lifetimes = used.filter_map(|one| (self.identifiers.lifetime)(one).ok());
        lifetimes.map(|(_, expires)| expires).min()
    }

    /// Whether an open stream may stay. An expiry since its handshake does not count, and neither
    /// does the later start of a renewed authority's certificate.
    pub(super) fn keeps(&self, ticket: &Ticket) -> bool {
        let (None, Some((certificate, chain))) = (ticket.serial, ticket.chain.split_first()) else {
            return true;
        };
        let admits = |time| self.admit(certificate, chain, time).is_ok();
        admits(ticket.verified) || admits(self.now())
    }

    /// Why the strict checks would end an open stream, or refuse its host's next connection.
    pub(super) fn objection(&self, ticket: &Ticket) -> Option<String> {
        let outside = self.outside.as_ref().filter(|_| ticket.serial.is_none())?;
        let (certificate, chain) = ticket.chain.split_first()?;
        let verify = |time, is_strict| outside.verify(certificate, chain, time, is_strict);
        let mut times = [self.now(), ticket.verified].into_iter();
        let (time, name) = times.find_map(|time| Some((time, verify(time, false).ok()?)))?;
        let problem = problem(&verify(time, true).err()?.into());
        Some(format!("the certificate of {name:?} {problem}"))
    }
}

impl std::fmt::Debug for Trust {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Trust")
    }
}

impl ClientCertVerifier for Trust {
    /// Each disk and export says whether it needs one.
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.admit(certificate, chain, self.now())?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(PeerIncompatible::Tls12NotOffered.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        (self.own).verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.own.supported_verify_schemes()
    }
}
