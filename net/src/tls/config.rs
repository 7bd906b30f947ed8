//! The rustls configurations of a credential.
//!
//! A server's chain is verified but not its host name: the certificate names a node, and RPC checks
//! that node against the one it expects. Sessions are never resumed, so every connection verifies
//! the peer's certificate.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, WantsClientCert, verify_server_cert_signed_by_trust_anchor};
use rustls::crypto::{CryptoProvider, ring, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier};
use rustls::version::TLS13;
use rustls::{
    CertificateError, ClientConfig, ConfigBuilder, DigitallySignedStruct, DistinguishedName, Error,
    PeerIncompatible, RootCertStore, ServerConfig, SignatureScheme,
};

use super::validity::Validity;
use super::{Credential, CredentialError};

/// Recognises the authority's certificate (DER).
type Pin = Box<dyn Fn(&[u8]) -> bool + Send + Sync>;

const HAS_TLS13: &str = "the provider has suites of TLS 1.3";

pub(super) struct Configs {
    pub(super) client: Arc<ClientConfig>,
    /// `None` unless the certificate is good for a server.
    pub(super) server: Option<Arc<ServerConfig>>,
}

impl Configs {
    /// Checks `credential` as a peer would, so that a bad one fails here with its cause.
    pub(super) fn of(
        credential: &Credential,
        validity: &Validity,
    ) -> Result<Self, CredentialError> {
        let provider = provider();
        let invalid = |error: Error| CredentialError::Invalid(problem(&error));
        let unreadable = CredentialError::Malformed("the authority's certificate is unreadable");
        let mut roots = RootCertStore::empty();
        for authority in credential.authorities() {
            (roots.add(authority.clone())).map_err(|_| unreadable.clone())?;
        }
        let roots = Arc::new(roots);
        let clients =
            WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&provider));
        // A node that joins has no certificate yet.
        let clients = clients.allow_unauthenticated().build();
        let clients = clients.map_err(|_| unreadable)?;
        let own = credential.certificate();
        let verify_own = |time| clients.verify_client_cert(own, &[], time);
        let validity = validity.for_holder(verify_own);
        validity.check(own, verify_own).map_err(invalid)?;

        let servers = NodeVerifier::new(Anchor::Known(roots), validity.clone());
        let is_server = servers.verify(own, &[]).is_ok();
        let client = client_builder(servers)
            .with_client_auth_cert(vec![own.clone()], credential.key().clone_key())
            .map_err(invalid)?;
        let mut server = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])
            .expect(HAS_TLS13)
            .with_client_cert_verifier(Arc::new(CallerVerifier { clients, validity }))
            .with_single_cert(credential.chain(), credential.key().clone_key())
            .map_err(invalid)?;
        server.session_storage = Arc::new(NoServerSessionStorage {});
        server.send_tls13_tickets = 0;
        Ok(Self {
            client: finish(client),
            server: is_server.then(|| Arc::new(server)),
        })
    }

    pub(super) fn pinned(is_authority: Pin, validity: Validity) -> Self {
        let servers = NodeVerifier::new(Anchor::Pinned(is_authority), validity);
        Self {
            client: finish(client_builder(servers).with_no_client_auth()),
            server: None,
        }
    }
}

#[expect(
    deprecated,
    reason = "ring lacks post-quantum key exchange, but needs only `cc` to build"
)]
pub(super) fn provider() -> Arc<CryptoProvider> {
    use ring::cipher_suite as suite;
    Arc::new(CryptoProvider {
        // In both lists the fastest comes first.
        cipher_suites: vec![
            suite::TLS13_AES_128_GCM_SHA256,
            suite::TLS13_AES_256_GCM_SHA384,
            suite::TLS13_CHACHA20_POLY1305_SHA256,
        ],
        kx_groups: vec![
            ring::kx_group::X25519,
            ring::kx_group::SECP256R1,
            ring::kx_group::SECP384R1,
        ],
        ..ring::default_provider()
    })
}

fn client_builder(servers: NodeVerifier) -> ConfigBuilder<ClientConfig, WantsClientCert> {
    ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])
        .expect(HAS_TLS13)
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(servers))
}

fn finish(mut client: ClientConfig) -> Arc<ClientConfig> {
    client.resumption = Resumption::disabled();
    client.enable_sni = false;
    Arc::new(client)
}

/// What is wrong with a certificate, to follow the words "the certificate".
pub(super) fn problem(error: &Error) -> String {
    use CertificateError as Bad;
    match error {
        Error::InvalidCertificate(Bad::Expired | Bad::ExpiredContext { .. }) => "has expired",
        Error::InvalidCertificate(Bad::NotValidYet | Bad::NotValidYetContext { .. }) => {
            "is not valid yet: check the clocks"
        }
        Error::InvalidCertificate(Bad::UnknownIssuer | Bad::BadSignature) => {
            "is signed by another authority"
        }
        Error::InvalidCertificate(Bad::InvalidPurpose | Bad::InvalidPurposeContext { .. }) => {
            "was issued for another purpose"
        }
        Error::InvalidCertificate(Bad::Revoked) => "was revoked",
        Error::InvalidCertificate(Bad::Other(other))
            if matches!(
                other.0.downcast_ref::<webpki::Error>(),
                Some(webpki::Error::UnsupportedCertVersion)
            ) =>
        {
            "is not of X.509 version 3"
        }
        Error::InvalidCertificate(Bad::Other(other)) => return format!("cannot be used: {other}"),
        Error::InconsistentKeys(_) => "does not match the private key",
        other => return format!("cannot be used: {other}"),
    }
    .to_owned()
}

enum Anchor {
    Known(Arc<RootCertStore>),
    /// The authority is in the server's chain.
    Pinned(Pin),
}

/// Accepts a server whose certificate the cluster's authority signed, under any host name.
struct NodeVerifier {
    anchor: Anchor,
    validity: Validity,
    provider: Arc<CryptoProvider>,
}

impl NodeVerifier {
    fn new(anchor: Anchor, validity: Validity) -> Self {
        let provider = provider();
        Self {
            anchor,
            validity,
            provider,
        }
    }

    fn verify(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
    ) -> Result<(), Error> {
        let roots = match &self.anchor {
            Anchor::Known(roots) => Arc::clone(roots),
            Anchor::Pinned(is_authority) => {
                let authority = chain.iter().find(|offered| is_authority(offered));
                let mut roots = RootCertStore::empty();
                roots.add(authority.ok_or(CertificateError::UnknownIssuer)?.clone())?;
                Arc::new(roots)
            }
        };
        let parsed = ParsedCertificate::try_from(certificate)?;
        let algorithms = self.provider.signature_verification_algorithms.all;
        self.validity.check(certificate, |time| {
            verify_server_cert_signed_by_trust_anchor(&parsed, &roots, &[], time, algorithms)
        })
    }
}

impl std::fmt::Debug for NodeVerifier {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("NodeVerifier")
    }
}

impl ServerCertVerifier for NodeVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify(certificate, chain)?;
        Ok(ServerCertVerified::assertion())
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
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        (self.provider.signature_verification_algorithms).supported_schemes()
    }
}

/// Checks callers as `clients` does, at the time that `validity` gives.
struct CallerVerifier {
    clients: Arc<dyn ClientCertVerifier>,
    validity: Validity,
}

impl std::fmt::Debug for CallerVerifier {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("CallerVerifier")
    }
}

impl ClientCertVerifier for CallerVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.clients.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.clients.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verify = |time| self.clients.verify_client_cert(certificate, chain, time);
        self.validity.check(certificate, verify)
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
        (self.clients).verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.clients.supported_verify_schemes()
    }
}
