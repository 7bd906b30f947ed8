//! What the transport has verified about the peer of a stream.
//!
//! Invariant: these values come from a verified certificate, never from what a peer says of itself.
//! Does not: parse or verify certificates.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::{NodeId, WallTime};

/// The role that a client's credential grants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClientRole {
    /// Everything.
    Admin,
    /// Disks and the daily running of nodes.
    Operator,
    /// Reads only.
    Viewer,
}

/// Whom a certificate was issued to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CertificateSubject {
    /// A node of the cluster.
    Node(NodeId),
    /// A person or a tool.
    Client {
        /// The credential's name.
        name: String,
        /// What it may do.
        role: ClientRole,
    },
}

/// What a certificate of the cluster's authority states.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateInfo {
    /// Its holder.
    pub subject: CertificateSubject,
    /// Its serial number, by which it is revoked.
    pub serial: u128,
    /// When it was issued, in whole seconds.
    pub issued: WallTime,
    /// The end of its validity.
    pub expires: WallTime,
}

/// How the peer of a stream was authenticated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Authentication {
    /// Plaintext, which this process allows: the peer is believed.
    Plaintext,
    /// Plaintext, although this process requires TLS: the peer is only told so.
    TlsRequired,
    /// TLS without a certificate: the peer may only ask to join.
    Anonymous,
    /// TLS with a certificate of the cluster's authority.
    Certificate(Arc<CertificateInfo>),
}

/// Why a valid certificate is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Denial {
    /// Its node was removed from the cluster.
    Removed,
    /// It was revoked.
    Revoked,
    /// It is one of the [`SuspendedCertificates`].
    Suspended,
}

impl Denial {
    /// The denial, for people.
    #[must_use]
    pub const fn reason(self) -> &'static str {
        match self {
            Self::Removed => "the certificate's node was removed from the cluster",
            Self::Revoked => "the certificate was revoked",
            Self::Suspended => {
                "the credential is suspended, because a recovery may have undone its revocation: \
                 an admin can run `hedgerow recover confirm`, or create a new one"
            }
        }
    }
}

/// The credentials and hosts' certificates that a recovery from a stale root has suspended. The
/// default suspends none.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SuspendedCertificates {
    /// Those issued before this time are suspended, also if the root has no record of them.
    pub before: WallTime,
    /// The serial numbers of the exceptions.
    pub confirmed: BTreeSet<u128>,
}

impl SuspendedCertificates {
    /// Whether the certificate with this serial number and time of issue is suspended.
    #[must_use]
    pub fn contains(&self, serial: u128, issued: WallTime) -> bool {
        issued < self.before && !self.confirmed.contains(&serial)
    }

    /// Adds what `other` knows. An outdated `other` undoes no suspension and no confirmation.
    pub fn merge(&mut self, other: &Self) {
        if self.before < other.before {
            self.clone_from(other);
        } else if self.before == other.before {
            self.confirmed.extend(&other.confirmed);
        }
    }
}
