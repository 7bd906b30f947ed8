//! What the transport has verified about the peer of a stream.
//!
//! Invariant: these values come from a verified certificate, never from what a peer says of itself.
//! Does not: parse or verify certificates.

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
}
