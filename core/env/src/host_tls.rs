//! The seam through which a gateway puts TLS on a host's connection, and what it learns of the host.
//!
//! Invariant: a [`HostCertificate`] comes from a verified certificate, never from what a host says.
//! Does not: decide what a host may use.

use std::sync::Arc;

use crate::{BoxFuture, Env, NetworkError, Stream, TenantId};

/// Longest name of a host, in bytes: that of a DNS name (RFC 1035 2.3.4).
pub const HOST_NAME_BYTES_MAX: usize = 253;

/// What a host's certificate states.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct HostCertificate {
    /// The host's name, in lower case.
    pub name: String,
    /// The tenant that it belongs to, or the default id for none.
    pub tenant: TenantId,
}

impl HostCertificate {
    /// That of the host `name`.
    #[must_use]
    pub fn new(name: &str, tenant: TenantId) -> Self {
        let name = name.to_ascii_lowercase();
        Self { name, tenant }
    }
}

/// How a host's connection is protected.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum HostSecurity {
    /// Not at all.
    #[default]
    Plaintext,
    /// By TLS, without a certificate of the host.
    Encrypted,
    /// By mutual TLS.
    Certified(Arc<HostCertificate>),
}

/// The protocol that runs within TLS.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum HostProtocol {
    /// NBD, after `NBD_OPT_STARTTLS`.
    Nbd,
    /// ONC RPC, after the probe of RFC 9289.
    Nfs,
}

impl HostProtocol {
    /// Its name in the configuration and in JSON.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Nbd => "nbd",
            Self::Nfs => "nfs",
        }
    }
}

/// A connected host whose certificate the next feature level would refuse.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RefusedCertificate {
    /// The host's address, with its port.
    pub address: String,
    /// What it uses.
    pub protocol: HostProtocol,
    /// The name in the certificate, why it would be refused, and what prevents that.
    pub reason: String,
}

/// The server's side of TLS with hosts.
pub trait HostTls: Send + Sync {
    /// Runs the handshake on `stream`, within limits on its time, its size and the number of
    /// handshakes. The stream that it returns fails once the host's certificate is revoked.
    fn accept(
        &self,
        env: &Env,
        stream: Stream,
        protocol: HostProtocol,
    ) -> BoxFuture<'static, Result<(Stream, HostSecurity), NetworkError>>;

    /// The connected hosts whose certificates the next feature level would refuse.
    fn refused_certificates(&self) -> Vec<RefusedCertificate> {
        Vec::new()
    }
}
