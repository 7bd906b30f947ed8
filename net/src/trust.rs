//! How far a peer is believed, given how it was authenticated and what its hello claims.
//!
//! Invariant: only a [`Trust::Node`] has its stores, its address or its judgement recorded.
//! Does not: verify certificates (`tls` does), or check cluster and stores (`handshake.rs` does).

use hedgerow_env::{Authentication, CertificateSubject, Denial, Env};

use crate::hello::{Introduction, Judgement, Verdict};
use crate::{Identity, RoleSet};

/// The first protocol version that can decode [`Verdict::Unauthenticated`].
const VERSION_WITH_TLS: u16 = 6;

/// What an accepted caller may do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Trust {
    /// Everything: it is a node, or plaintext is allowed here.
    Node,
    /// Call the services that are open to clients.
    Client,
    /// The same, within tight limits: it has no certificate.
    Anonymous,
}

/// Why this process refuses the peer's certificate now, if it does.
pub(crate) fn denial(env: &Env, peer: &Authentication) -> Option<Denial> {
    match peer {
        Authentication::Certificate(certificate) => env.network().denial(certificate),
        Authentication::Plaintext | Authentication::TlsRequired | Authentication::Anonymous => None,
    }
}

/// Judges the caller that introduced itself as `claimed`.
pub(crate) fn of_caller(
    authentication: &Authentication,
    denial: Option<Denial>,
    claimed: &Introduction,
) -> Result<Trust, Judgement> {
    let refuse = |verdict, text: &str| {
        Err(Judgement {
            verdict,
            text: text.to_owned(),
            known: Vec::new(),
        })
    };
    let is_client = is_client(&claimed.identity);
    let subject = match authentication {
        Authentication::Plaintext => return Ok(Trust::Node),
        Authentication::TlsRequired if claimed.versions.newest < VERSION_WITH_TLS => {
            let text = "this node requires TLS: use a newer version, with --credential or [tls]";
            return refuse(Verdict::Version, text);
        }
        Authentication::TlsRequired if is_client => {
            let text = "this node requires TLS: pass --credential FILE";
            return refuse(Verdict::Unauthenticated, text);
        }
        Authentication::TlsRequired => {
            let text = "this node requires TLS: the caller's configuration needs [tls]";
            return refuse(Verdict::Unauthenticated, text);
        }
        Authentication::Anonymous => None,
        Authentication::Certificate(certificate) => Some(&certificate.subject),
    };
    match (denial, subject) {
        (Some(denial @ Denial::Removed), _) => refuse(Verdict::Removed, denial.reason()),
        (Some(denial), _) => refuse(Verdict::Unauthenticated, denial.reason()),
        (None, None) if is_client => Ok(Trust::Anonymous),
        // A node's certificate also serves as a credential for commands on its host.
        (None, Some(_)) if is_client => Ok(Trust::Client),
        (None, Some(CertificateSubject::Node(node))) if *node == claimed.identity.node => {
            Ok(Trust::Node)
        }
        (None, _) => {
            let text = format!("the caller has no certificate of {}", claimed.identity.node);
            refuse(Verdict::Unauthenticated, &text)
        }
    }
}

/// Checks that a server's certificate names the node that its reply does.
pub(crate) fn check_server(
    authentication: &Authentication,
    claimed: &Identity,
) -> Result<(), String> {
    match authentication {
        Authentication::Plaintext => Ok(()),
        Authentication::Certificate(certificate)
            if certificate.subject == CertificateSubject::Node(claimed.node) =>
        {
            Ok(())
        }
        _ => Err(format!("the peer has no certificate of {}", claimed.node)),
    }
}

/// Whether `identity` claims nothing that only a node has.
pub(crate) fn is_client(identity: &Identity) -> bool {
    identity.roles == RoleSet::CLIENT
        && identity.cluster.is_none()
        && identity.stores.is_empty()
        && identity.address.is_empty()
}
