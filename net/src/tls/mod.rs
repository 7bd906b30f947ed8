//! Mutual TLS 1.3 for RPC streams, as a wrapper around another [`Network`].
//!
//! Invariants: a stream's [`Authentication`](hedgerow_env::Authentication) comes from a certificate
//! that the cluster's authority signed; only a node's certificate is accepted from a server; with
//! [`Plaintext::Refused`] no connection falls back to plaintext.
//! Does not: decide what a peer may do (`trust.rs` does), or run in the simulator, whose RPC streams
//! lose writes. Gateways start TLS on their own streams, through [`HostAcceptor`].

mod config;
mod credential;
mod handshake;
mod hosts;
mod listener;
mod stream;
mod validity;

use std::collections::BTreeSet;
use std::sync::{Arc, RwLock};

use hedgerow_env::{
    AddressAction, BoxFuture, CertificateInfo, CertificateSubject, Denial, Env, Listener, Network,
    NetworkError, NodeId, Stream, StreamKind, SuspendedCertificates, VirtualAddress, event,
};

use self::config::Configs;
pub use self::credential::{Credential, CredentialError};
use self::handshake::Failure;
pub use self::hosts::{HostAcceptor, HostIdentifiers, OutsidePki, OutsideVerifier};
use self::listener::TlsListener;
use self::validity::Validity;

/// The first byte that a TLS client sends (RFC 8446 5.1).
pub(crate) const HANDSHAKE_RECORD: u8 = 22;

/// Reads the identity in a certificate (DER), or says why it has none.
pub type Identify = fn(&[u8]) -> Result<CertificateInfo, String>;

/// What happens with a peer that has no TLS.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Plaintext {
    /// It is accepted, and is called in plaintext.
    Allowed,
    /// It is refused, and is not called.
    Refused,
}

/// The certificates that are refused although they are valid.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DenyList {
    /// Nodes that were removed from the cluster.
    pub removed: BTreeSet<NodeId>,
    /// The serial numbers of revoked certificates.
    pub revoked: BTreeSet<u128>,
    /// The credentials that await a confirmation. No node's certificate is suspended.
    pub suspended: SuspendedCertificates,
}

/// The TLS settings of one process, which can change while it runs. Clones share them.
#[derive(Clone)]
pub struct Tls(Arc<Shared>);

struct Shared {
    identify: Identify,
    plaintext: Plaintext,
    validity: Validity,
    configs: RwLock<Arc<Configs>>,
    denied: RwLock<DenyList>,
}

const NO_PANIC: &str = "no panic under this lock";

impl Tls {
    /// For the holder of `credential`.
    ///
    /// # Errors
    /// [`CredentialError`]: peers would not accept it.
    pub fn new(
        credential: &Credential,
        identify: Identify,
        plaintext: Plaintext,
    ) -> Result<Self, CredentialError> {
        let validity = Validity::of_machine(identify);
        let configs = Configs::of(credential, &validity)?;
        Ok(Self::with(configs, identify, plaintext, validity))
    }

    /// As [`Tls::new`], for a node: certificates are checked against [`Env::cluster_time`], not the
    /// machine's clock.
    ///
    /// # Errors
    /// [`CredentialError`]: peers would not accept it.
    pub fn for_node(
        env: &Env,
        credential: &Credential,
        identify: Identify,
        plaintext: Plaintext,
    ) -> Result<Self, CredentialError> {
        let validity = Validity::of_cluster(env.clone(), identify);
        let configs = Configs::of(credential, &validity)?;
        Ok(Self::with(configs, identify, plaintext, validity))
    }

    /// For a client without a certificate. It trusts the certificate (DER) in a server's chain for
    /// which `is_authority` holds.
    #[must_use]
    pub fn pinned(
        is_authority: impl Fn(&[u8]) -> bool + Send + Sync + 'static,
        identify: Identify,
    ) -> Self {
        let validity = Validity::of_machine(identify);
        let configs = Configs::pinned(Box::new(is_authority), validity.clone());
        Self::with(configs, identify, Plaintext::Refused, validity)
    }

    fn with(
        configs: Configs,
        identify: Identify,
        plaintext: Plaintext,
        validity: Validity,
    ) -> Self {
        Self(Arc::new(Shared {
            identify,
            plaintext,
            validity,
            configs: RwLock::new(Arc::new(configs)),
            denied: RwLock::default(),
        }))
    }

    /// `env`, with its RPC streams secured.
    #[must_use]
    pub fn secure(&self, env: &Env) -> Env {
        env.with_network(Arc::new(TlsNetwork {
            plain: env.clone(),
            tls: self.clone(),
        }))
    }

    /// Uses `credential` for new connections. Open ones stay.
    ///
    /// # Errors
    /// [`CredentialError`]: the former credential stays in use.
    pub fn replace(&self, credential: &Credential) -> Result<(), CredentialError> {
        let configs = Arc::new(Configs::of(credential, &self.0.validity)?);
        *self.0.configs.write().expect(NO_PANIC) = configs;
        Ok(())
    }

    /// Refuses these certificates from now on, also on open connections.
    pub fn set_deny_list(&self, list: DenyList) {
        *self.0.denied.write().expect(NO_PANIC) = list;
    }

    fn configs(&self) -> Arc<Configs> {
        Arc::clone(&self.0.configs.read().expect(NO_PANIC))
    }
}

struct TlsNetwork {
    /// Has the network that is wrapped.
    plain: Env,
    tls: Tls,
}

impl Network for TlsNetwork {
    fn listen(
        &self,
        address: &str,
        kind: StreamKind,
    ) -> BoxFuture<'static, Result<Box<dyn Listener>, NetworkError>> {
        let listening = self.plain.network().listen(address, kind);
        if kind != StreamKind::Rpc {
            return listening;
        }
        let (env, tls) = (self.plain.clone(), self.tls.clone());
        Box::pin(async move {
            Ok(Box::new(TlsListener::new(env, tls, listening.await?)) as Box<dyn Listener>)
        })
    }

    fn look_up(&self, address: &str) -> BoxFuture<'static, Result<(), NetworkError>> {
        self.plain.network().look_up(address)
    }

    fn connect(
        &self,
        address: &str,
        kind: StreamKind,
    ) -> BoxFuture<'static, Result<Stream, NetworkError>> {
        if kind != StreamKind::Rpc {
            return self.plain.network().connect(address, kind);
        }
        Box::pin(dial(
            self.plain.clone(),
            self.tls.clone(),
            address.to_owned(),
        ))
    }

    fn virtual_address(
        &self,
        address: &VirtualAddress,
        action: AddressAction,
    ) -> BoxFuture<'static, Result<(), NetworkError>> {
        self.plain.network().virtual_address(address, action)
    }

    fn denial(&self, certificate: &CertificateInfo) -> Option<Denial> {
        let denied = self.tls.0.denied.read().expect(NO_PANIC);
        match certificate.subject {
            CertificateSubject::Node(node) if denied.removed.contains(&node) => {
                Some(Denial::Removed)
            }
            _ if denied.revoked.contains(&certificate.serial) => Some(Denial::Revoked),
            CertificateSubject::Node(_) => None,
            CertificateSubject::Client { .. } => {
                let is_suspended = denied
                    .suspended
                    .contains(certificate.serial, certificate.issued);
                is_suspended.then_some(Denial::Suspended)
            }
        }
    }
}

async fn dial(env: Env, tls: Tls, address: String) -> Result<Stream, NetworkError> {
    let stream = env.network().connect(&address, StreamKind::Rpc).await?;
    match handshake::connect(&tls, stream).await {
        Err(Failure::NoTls) if tls.0.plaintext == Plaintext::Allowed => {
            // A node warns once of its mode; a command has no other occasion.
            if tls.configs().server.is_none() {
                event!(env, Warn, "net", "{address} has no TLS: using plaintext");
            }
            env.network().connect(&address, StreamKind::Rpc).await
        }
        result => result.map_err(Into::into),
    }
}
