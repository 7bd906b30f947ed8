//! Who gets a certificate. Pure: time is an argument.
//!
//! Invariants: a join token certifies one key of one node; a caller without a token's secret learns
//! nothing about the token; a removed node gets no certificate.

use std::time::Duration;

use hedgerow_env::{ClientRole, NodeId, WallTime};
use hedgerow_protocol::{
    CERTIFICATE_HOSTS_MAX, CREDENTIAL_NAME_BYTES_MAX, ClusterView, JoinTokenRecord,
    NodeSigningRequest, RefusalKind, Role, SIGNING_REQUEST_BYTES_MAX, Topology,
};

use crate::control::AdminError;

/// Expired tokens and credentials stay listed for a day. That also outlasts any delayed request,
/// and any error of a clock that TLS tolerates.
const RETENTION_MS: u64 = 86_400_000;
/// How long a request for a certificate may be repeated. Clients give up much sooner.
const RETRY_MS: u64 = 3_600_000;
/// As in a node's configuration.
const NODE_NAME_CHARACTERS_MAX: usize = 64;
/// RFC 1035 2.3.4.
const HOST_BYTES_MAX: usize = 253;

pub(super) fn forbidden(text: impl Into<String>) -> AdminError {
    AdminError::Refused(RefusalKind::FORBIDDEN, text.into())
}

/// Whether the record of something that expired at `expires` may be deleted.
pub(super) fn is_obsolete(expires: WallTime, now: WallTime) -> bool {
    expires.0.saturating_add(RETENTION_MS) < now.0
}

/// Whether a request at `now` for a key's certificate repeats the one that made the certificate with
/// these times. Any other is an attempt to renew, which must not get the former expiry.
pub(super) fn is_retry(
    (created, expires): (WallTime, WallTime),
    lifetime: Duration,
    now: WallTime,
) -> bool {
    let has_lifetime = expires.0 / 1000 == created.0 / 1000 + lifetime.as_secs();
    has_lifetime && now < expires && now.0.saturating_sub(created.0) < RETRY_MS
}

pub(super) fn lifetime(seconds: u64, seconds_max: u64) -> Result<Duration, AdminError> {
    if (1..=seconds_max).contains(&seconds) {
        return Ok(Duration::from_secs(seconds));
    }
    let days = seconds_max / 86_400;
    Err(AdminError::invalid(format!(
        "the lifetime must be from 1 second to {days} days"
    )))
}

/// A positive serial number of at most 16 bytes (RFC 5280 4.1.2.2) from random `bytes`.
pub(super) fn serial(bytes: &[u8]) -> u128 {
    let number = bytes
        .iter()
        .take(16)
        .fold(0, |sum, byte| sum << 8 | u128::from(*byte));
    (number >> 1).max(1)
}

pub(super) fn check_signing_request(text: &str) -> Result<(), AdminError> {
    if text.len() > SIGNING_REQUEST_BYTES_MAX {
        let text = format!("a signing request has at most {SIGNING_REQUEST_BYTES_MAX} bytes");
        return Err(AdminError::invalid(text));
    }
    Ok(())
}

/// The role that a credential of this name and role states.
pub(super) fn client_role(name: &str, role: Role) -> Result<ClientRole, AdminError> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._@-".contains(c);
    let starts_well = name.starts_with(|c: char| c.is_ascii_alphanumeric());
    if !starts_well || name.len() > CREDENTIAL_NAME_BYTES_MAX || !name.chars().all(is_allowed) {
        return Err(AdminError::invalid(format!(
            "a credential's name has 1 to {CREDENTIAL_NAME_BYTES_MAX} letters, digits and `._@-`, \
             and starts with a letter or digit"
        )));
    }
    match role {
        Role::Admin => Ok(ClientRole::Admin),
        Role::Operator => Ok(ClientRole::Operator),
        Role::Viewer => Ok(ClientRole::Viewer),
        Role::Tenant(_) => Err(AdminError::invalid(
            "a tenant uses a token, not a credential",
        )),
    }
}

pub(super) fn is_member(topology: &Topology, node: NodeId) -> bool {
    topology.nodes.iter().any(|member| member.node == node)
}

/// Checks what a node asks for, at a join or a renewal.
pub(super) fn check_node(
    view: &ClusterView,
    request: &NodeSigningRequest,
) -> Result<(), AdminError> {
    if let Some(tombstone) = view.state.removed_node(request.node) {
        return Err(forbidden(format!(
            "node {:?} was removed from the cluster: empty its pools to join as a new node",
            tombstone.name
        )));
    }
    let (name, hosts) = (&request.name, &request.hosts);
    if !(1..=NODE_NAME_CHARACTERS_MAX).contains(&name.chars().count())
        || name.contains(char::is_control)
    {
        return Err(AdminError::invalid(format!(
            "a node's name has 1 to {NODE_NAME_CHARACTERS_MAX} characters, and no control character"
        )));
    }
    if hosts.len() > CERTIFICATE_HOSTS_MAX || hosts.iter().any(|host| host.len() > HOST_BYTES_MAX) {
        return Err(AdminError::invalid(format!(
            "a certificate has at most {CERTIFICATE_HOSTS_MAX} hosts of {HOST_BYTES_MAX} bytes each"
        )));
    }
    check_signing_request(&request.signing_request)
}

fn refused_token(problem: &str) -> AdminError {
    let text =
        format!("the join token {problem}: make a new one with `hedgerow cluster join-token`");
    AdminError::Refused(RefusalKind::UNAUTHENTICATED, text)
}

/// The stored token, if the caller's secret has its `hash` and it is still valid.
pub(super) fn authenticate(
    stored: Option<JoinTokenRecord>,
    hash: &[u8; 32],
    now: WallTime,
) -> Result<JoinTokenRecord, AdminError> {
    // The hash is keyed, so the time that this comparison takes tells nothing about the secret.
    match stored.filter(|token| token.hash == *hash) {
        None => Err(refused_token("is not known")),
        Some(token) if token.view.revoked => Err(refused_token("was revoked")),
        Some(token) if token.view.expires <= now => {
            Err(refused_token(&format!("expired at {}", token.view.expires)))
        }
        Some(token) => Ok(token),
    }
}

/// The token after the node `name` has used it for `holder`: its id and the digest of its key.
pub(super) fn redeem(
    mut token: JoinTokenRecord,
    name: &str,
    holder: (NodeId, [u8; 32]),
) -> Result<JoinTokenRecord, AdminError> {
    if *token.used_for.get_or_insert(holder) != holder {
        let user = token.view.used_by.unwrap_or_default();
        return Err(refused_token(&format!("was used already, by {user:?}")));
    }
    token.view.used_by.get_or_insert_with(|| name.to_owned());
    Ok(token)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use hedgerow_protocol::{ClusterState, Extensions, JoinTokenView, RemovedNode};

    use super::*;

    const HASH: [u8; 32] = [1; 32];

    #[test]
    fn only_a_prompt_request_for_the_same_lifetime_is_a_retry() {
        let (day, times) = (
            Duration::from_hours(24),
            (WallTime(1500), WallTime(86_401_000)),
        );
        assert!(is_retry(times, day, WallTime(60_000)));
        assert!(!is_retry(times, 2 * day, WallTime(60_000)));
        assert!(!is_retry(times, day, WallTime(80_000_000)));
    }

    fn token() -> JoinTokenRecord {
        let view = JoinTokenView {
            id: 1,
            created_by: "credential:admin".into(),
            created: WallTime(0),
            expires: WallTime(1000),
            used_by: None,
            revoked: false,
            extensions: Extensions::default(),
        };
        JoinTokenRecord {
            view,
            hash: HASH,
            used_for: None,
            extensions: Extensions::default(),
        }
    }

    #[track_caller]
    fn assert_refused<T: std::fmt::Debug>(result: Result<T, AdminError>, cause: &str) {
        let is_right = matches!(&result, Err(AdminError::Refused(_, text)) if text.contains(cause));
        assert!(is_right, "{result:?}");
    }

    #[test]
    fn a_token_needs_its_secret_and_ends_at_expiry_or_revocation() {
        let mut revoked = token();
        revoked.view.revoked = true;
        assert!(authenticate(Some(token()), &HASH, WallTime(999)).is_ok());
        assert_refused(
            authenticate(Some(token()), &HASH, WallTime(1000)),
            "expired",
        );
        assert_refused(
            authenticate(Some(revoked.clone()), &HASH, WallTime(0)),
            "revoked",
        );
        for stored in [None, Some(token()), Some(revoked)] {
            assert_refused(authenticate(stored, &[2; 32], WallTime(2000)), "not known");
        }
    }

    #[test]
    fn a_token_certifies_one_key_of_one_node_and_allows_a_retry() {
        let holder = (NodeId(1), [1; 32]);
        let used = redeem(token(), "a", holder).unwrap();
        assert_eq!(redeem(used.clone(), "b", holder).unwrap(), used);
        for other in [(NodeId(2), [1; 32]), (NodeId(1), [2; 32])] {
            assert_refused(redeem(used.clone(), "b", other), "used already, by \"a\"");
        }
    }

    #[test]
    fn a_removed_node_and_an_oversized_request_are_refused() {
        let removed = vec![RemovedNode {
            node: NodeId(2),
            ..RemovedNode::default()
        }];
        let view = ClusterView {
            topology: Arc::new(Topology {
                index: 1,
                nodes: Vec::new(),
            }),
            state: Arc::new(ClusterState {
                removed,
                ..ClusterState::default()
            }),
        };
        let check = |node, name: &str, hosts, bytes| {
            let request = NodeSigningRequest {
                node: NodeId(node),
                name: name.into(),
                hosts: vec!["a".into(); hosts],
                signing_request: "x".repeat(bytes),
                extensions: Extensions::default(),
            };
            check_node(&view, &request)
        };
        assert!(check(1, "a", 16, 8192).is_ok());
        assert_refused(check(2, "a", 1, 1), "removed");
        assert_refused(check(1, "a\n", 1, 1), "control character");
        assert_refused(check(1, "a", 17, 1), "16 hosts");
        assert_refused(check(1, "a", 1, 8193), "8192 bytes");
    }

    #[test]
    fn a_credential_has_a_plain_name_and_a_bounded_lifetime() {
        assert!(client_role("ann@example.org", Role::Viewer).is_ok());
        for name in ["", "-a", "a/b", "a b", &"a".repeat(65)] {
            assert_refused(client_role(name, Role::Admin), "1 to 64");
        }
        for seconds in [0, 86_401, u64::MAX] {
            assert_refused(lifetime(seconds, 86_400), "1 second");
        }
        assert_eq!([serial(&[0; 32]), serial(&[255; 32])], [1, u128::MAX >> 1]);
    }
}
