//! [`Trust`]: which certificates of hosts a node accepts, and what they state.
//!
//! Invariants: of the cluster's authority only a host's certificate is accepted, never a node's or a
//! credential; an outside authority names a host, and cannot give it a tenant.

use std::collections::BTreeSet;
use std::sync::{Arc, RwLock};

use hedgerow_env::{Env, HostCertificate, TenantId};
use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, PeerIncompatible,
    RootCertStore, SignatureScheme,
};

use super::super::NO_PANIC;
use super::super::config::provider;

type Reader<T> = fn(&[u8]) -> Result<T, String>;

/// How certificates (DER) are read. Each says why if one names no host.
#[derive(Debug, Clone, Copy)]
pub struct HostIdentifiers {
    /// The host and the serial number in a certificate of the cluster's authority.
    pub own: Reader<(HostCertificate, u128)>,
    /// The host's name in a certificate of another authority.
    pub outside: Reader<String>,
}

/// The serial numbers that the cluster's authority has revoked.
pub(super) type Revoked = Arc<RwLock<BTreeSet<u128>>>;

pub(super) struct Trust {
    pub(super) env: Env,
    pub(super) identifiers: HostIdentifiers,
    pub(super) own: Arc<dyn ClientCertVerifier>,
    pub(super) outside: Vec<OutsideVerifier>,
    pub(super) revoked: Revoked,
}

/// A verifier for these authorities. One without a revocation list has revoked nothing.
pub(super) fn verifier(
    authorities: &[CertificateDer<'static>],
    lists: Vec<CertificateRevocationListDer<'static>>,
) -> Result<Arc<dyn ClientCertVerifier>, String> {
    let mut roots = RootCertStore::empty();
    for authority in authorities {
        (roots.add(authority.clone())).map_err(|_| "an authority's certificate is unreadable")?;
    }
    let builder = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider());
    let builder = builder.with_crls(lists).allow_unknown_revocation_status();
    builder.build().map_err(|error| match error {
        rustls::server::VerifierBuilderError::InvalidCrl(problem) => {
            format!("a revocation list cannot be used ({problem:?})")
        }
        _ => "it has no certificate of an authority".to_owned(),
    })
}

/// A root of another infrastructure than the cluster's. Everything is DER.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct OutsideAuthority {
    /// The certificate that is trusted.
    pub root: Vec<u8>,
    /// Those that hosts need not send.
    pub intermediates: Vec<Vec<u8>>,
    /// Only the first of each issuer counts.
    pub revocation_lists: Vec<Vec<u8>>,
}

/// Each root has its own, because rustls finds a revocation list by its issuer's name alone.
pub(super) struct OutsideVerifier {
    verifier: Arc<dyn ClientCertVerifier>,
    intermediates: Vec<CertificateDer<'static>>,
}

impl OutsideVerifier {
    pub(super) fn new(authority: &OutsideAuthority) -> Result<Self, String> {
        let authority = authority.clone();
        let lists = authority.revocation_lists.into_iter().map(Into::into);
        Ok(Self {
            verifier: verifier(&[authority.root.into()], lists.collect())?,
            intermediates: authority
                .intermediates
                .into_iter()
                .map(Into::into)
                .collect(),
        })
    }
}

fn is_other_authority(error: &Error) -> bool {
    use CertificateError::{BadSignature, UnknownIssuer};
    matches!(
        error,
        Error::InvalidCertificate(UnknownIssuer | BadSignature)
    )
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
        let Err(mut refusal) = self.own.verify_client_cert(certificate, &[], time) else {
            let (host, serial) = (self.identifiers.own)(certificate).map_err(no_host)?;
            return match self.revoked.read().expect(NO_PANIC).contains(&serial) {
                true => Err(CertificateError::Revoked.into()),
                false => Ok((host, Some(serial))),
            };
        };
        for outside in &self.outside {
            let chain = [chain, &outside.intermediates].concat();
            match (outside.verifier).verify_client_cert(certificate, &chain, time) {
                Ok(_) => {
                    let name = (self.identifiers.outside)(certificate).map_err(no_host)?;
                    return Ok((HostCertificate::new(&name, TenantId::default()), None));
                }
                Err(error) if is_other_authority(&refusal) => refusal = error,
                Err(_) => {}
            }
        }
        Err(refusal)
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
