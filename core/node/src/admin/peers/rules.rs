//! Who may pair under a name, whom a secret authenticates, and which settings are valid. Pure.
//!
//! Invariants: a token allows only pairing; a name that mirrors use passes to no other cluster.

use hedgerow_env::WallTime;
use hedgerow_protocol::{
    Edit, PEER_ADDRESSES_MAX, PEER_BANDWIDTH, PEER_PREFIX_BYTES_MAX, PeerAction, PeerAdvert,
    PeerCall, PeerEdit, PeerIdentity, PeerLink, PeerOffer, PeerRecord, PeerSecret, PeerTicket,
    RefusalKind, Sha256Hash, check_disk_name,
};

use crate::admin::cluster::check_extensions;
use crate::config::check::check_address;
use crate::control::AdminError;

pub(super) const UNKNOWN_TOKEN: &str =
    "the token was used, replaced or revoked: get another from `hedgerow peer invite`";
const EXPIRED_TOKEN: &str = "the token has expired: get another from `hedgerow peer invite`";
const NOT_PAIRED: &str = "the caller is not a peer, or was removed: pair the clusters again";
const SUSPENDED: &str =
    "a recovery has suspended this pairing: run `hedgerow recover confirm peer NAME` there";

/// The hash under which the cluster with `authority` stores `secret`. An authority is replaced
/// after a compromise, so the secrets that it accepted must end with it.
pub(super) fn hash(authority: [u8; 32], secret: &PeerSecret) -> Sha256Hash {
    Sha256Hash::of(&[authority.as_slice(), secret.0.as_bytes()].concat())
}

/// Whether `record` is paired by the secret with this hash.
pub(super) fn is_linked(record: &PeerRecord, hash: Sha256Hash) -> bool {
    record.link.as_ref().is_some_and(|link| link.hash == hash)
}

/// Whether `record` has an invitation for the secret with this hash.
pub(super) fn is_invited(record: &PeerRecord, hash: Sha256Hash) -> bool {
    (record.invitation.as_ref()).is_some_and(|open| open.hash == hash)
}

/// The peer that may make `call` to the cluster with `authority`.
pub(in crate::admin) fn authenticate(
    records: Vec<PeerRecord>,
    authority: [u8; 32],
    call: &PeerCall,
    now: WallTime,
) -> Result<PeerRecord, &'static str> {
    let given = hash(authority, &call.secret);
    for record in records {
        let invitation = record.invitation.as_ref().filter(|open| open.hash == given);
        let is_allowed = match (&call.action, invitation) {
            (PeerAction::Pair(_), Some(open)) if open.expires <= now => return Err(EXPIRED_TOKEN),
            (PeerAction::Pair(_), Some(open)) => open.inviter.is_none(),
            // Naming the caller keeps a peer from passing our ticket on to a third cluster.
            (PeerAction::Confirm(from), Some(open)) => {
                let inviter = open.inviter.as_ref().map(|offer| offer.identity.authority);
                inviter == Some(*from) && now < open.expires
            }
            // These two repeat a call that has succeeded.
            (PeerAction::Pair(ticket), None) => is_linked(&record, hash(authority, &ticket.secret)),
            (PeerAction::Confirm(from), None) => {
                is_linked(&record, given) && record.identity.map(|it| it.authority) == Some(*from)
            }
            (PeerAction::Ping | PeerAction::PingBack | PeerAction::Pull(_), _) => {
                is_linked(&record, given)
            }
        };
        let is_pairing = matches!(call.action, PeerAction::Pair(_) | PeerAction::Confirm(_));
        if is_allowed && !is_pairing && record.extensions.is_suspended() {
            return Err(SUSPENDED);
        }
        if is_allowed {
            return Ok(record);
        }
    }
    Err(match call.action {
        PeerAction::Pair(_) => UNKNOWN_TOKEN,
        _ => NOT_PAIRED,
    })
}

/// A recovery changes a cluster's id to a successor, and a new authority leaves the id as it is.
fn is_same(one: &PeerIdentity, other: &PeerIdentity) -> bool {
    one.authority == other.authority
        || one.cluster == other.cluster
        || one.cluster.succeeds(other.cluster)
        || other.cluster.succeeds(one.cluster)
}

/// Whether the cluster `own`, which has `records`, may pair with `other` under `name`.
pub(super) fn check_pairing(
    (own, other): (&PeerIdentity, &PeerIdentity),
    records: &[PeerRecord],
    name: &str,
    has_mirrors: bool,
) -> Result<(), AdminError> {
    if is_same(own, other) {
        return Err(AdminError::invalid(
            "a cluster cannot be paired with itself: run `hedgerow peer add` in the other cluster",
        ));
    }
    let is_other = |record: &&PeerRecord| record.identity.is_some_and(|it| is_same(&it, other));
    let is_taken = (records.iter()).any(|record| record.name == name && record.link.is_some());
    let text = match records.iter().find(is_other) {
        Some(known) if known.name == name => return Ok(()),
        Some(known) => format!(
            "the other cluster is already known as peer {:?}: use that name, or remove that peer",
            known.name
        ),
        None if is_taken => format!("peer {name:?} is a different cluster: choose another name"),
        None if has_mirrors => format!(
            "peer {name:?} was a different cluster, and mirrors still name it: delete them, or \
             choose another name"
        ),
        None => return Ok(()),
    };
    Err(AdminError::Refused(RefusalKind::EXISTS, text))
}

/// `record` after pairing with the cluster that made `offer`.
pub(super) fn paired(mut record: PeerRecord, offer: &PeerOffer, link: PeerLink) -> PeerRecord {
    if !offer.fixed_addresses.is_empty() {
        record.fixed_addresses.clone_from(&offer.fixed_addresses);
    }
    record.extensions.set_suspended(false);
    PeerRecord {
        identity: Some(offer.identity),
        link: Some(link),
        invitation: None,
        ..record
    }
}

fn check_secret(secret: &PeerSecret) -> Result<(), AdminError> {
    match u128::from_str_radix(&secret.0, 16) {
        Ok(bits) if PeerSecret::new(bits) == *secret => Ok(()),
        _ => Err(AdminError::invalid("a secret has 32 hexadecimal digits")),
    }
}

fn check_addresses(addresses: &[String]) -> Result<(), AdminError> {
    if addresses.len() > PEER_ADDRESSES_MAX {
        let text = format!("a peer has at most {PEER_ADDRESSES_MAX} addresses");
        return Err(AdminError::invalid(text));
    }
    for address in addresses {
        check_address(address, false).map_err(AdminError::invalid)?;
        if address.contains(char::is_control) {
            return Err(AdminError::invalid("an address has no control characters"));
        }
    }
    Ok(())
}

fn check_bandwidth(bytes_per_second: u64) -> Result<(), AdminError> {
    match PEER_BANDWIDTH.contains(&bytes_per_second) {
        true => Ok(()),
        false => Err(AdminError::invalid(
            "a bandwidth limit is 64 KiB/s to 1 TiB/s, or none",
        )),
    }
}

pub(super) fn check_advert(advert: &PeerAdvert) -> Result<(), AdminError> {
    if advert.addresses.is_empty() {
        return Err(AdminError::invalid(
            "a peer needs a node with the role proxy",
        ));
    }
    check_extensions(&advert.extensions)?;
    advert.bandwidth.map_or(Ok(()), check_bandwidth)?;
    check_addresses(&advert.addresses)
}

pub(super) fn check_ticket(ticket: &PeerTicket) -> Result<(), AdminError> {
    check_secret(&ticket.secret)?;
    check_advert(&ticket.offer.advert)?;
    check_addresses(&ticket.offer.fixed_addresses)
}

/// `record` after `edit`.
pub(super) fn edited(record: PeerRecord, edit: &PeerEdit) -> Result<PeerRecord, AdminError> {
    check_extensions(&edit.extensions)?;
    if let Edit::Set(bandwidth) = edit.bandwidth {
        check_bandwidth(bandwidth)?;
    }
    let prefix = edit.prefix.clone().unwrap_or(record.prefix);
    let is_plain = check_disk_name(&prefix).is_ok() && !prefix.starts_with(['-', '.']);
    if prefix.len() > PEER_PREFIX_BYTES_MAX || !(is_plain || prefix.is_empty()) {
        return Err(AdminError::invalid(format!(
            "a prefix has at most {PEER_PREFIX_BYTES_MAX} lower-case letters (a-z), digits, '-' \
             and '.', and starts with a letter or digit"
        )));
    }
    let fixed_addresses = edit.addresses.clone().unwrap_or(record.fixed_addresses);
    check_addresses(&fixed_addresses)?;
    Ok(PeerRecord {
        bandwidth: edit.bandwidth.applied_to(record.bandwidth),
        class: edit.class.applied_to(record.class),
        tenant: edit.tenant.applied_to(record.tenant),
        prefix,
        fixed_addresses,
        ..record
    })
}

#[cfg(test)]
mod tests {
    use hedgerow_env::ClusterId;
    use hedgerow_protocol::{MirrorPull, PeerInvitation};

    use super::*;

    const OWN: [u8; 32] = [1; 32];

    fn identity(number: u8) -> PeerIdentity {
        PeerIdentity {
            authority: [number; 32],
            cluster: ClusterId(u128::from(number) << 64),
        }
    }

    fn offer(number: u8) -> PeerOffer {
        PeerOffer {
            identity: identity(number),
            advert: PeerAdvert::default(),
            fixed_addresses: Vec::new(),
        }
    }

    /// Cluster 2, paired by the secret 20 after the token 10.
    fn fra() -> PeerRecord {
        let link = PeerLink {
            secret: PeerSecret::new(20),
            hash: hash(OWN, &PeerSecret::new(20)),
            invitation: hash(OWN, &PeerSecret::new(10)),
            advert: PeerAdvert::default(),
        };
        PeerRecord {
            name: "fra".into(),
            ..paired(PeerRecord::default(), &offer(2), link)
        }
    }

    fn invited(secret: u128, inviter: Option<PeerOffer>) -> PeerRecord {
        PeerRecord {
            name: secret.to_string(),
            invitation: Some(PeerInvitation {
                hash: hash(OWN, &PeerSecret::new(secret)),
                expires: WallTime(100),
                inviter,
            }),
            ..PeerRecord::default()
        }
    }

    #[test]
    fn each_secret_allows_only_its_own_calls() {
        let records = vec![invited(30, None), invited(40, Some(offer(4))), fra()];
        let pull = || PeerAction::Pull(MirrorPull::List(None));
        let confirm = |number| PeerAction::Confirm([number; 32]);
        let pair = |secret| {
            let (secret, offer) = (PeerSecret::new(secret), offer(3));
            PeerAction::Pair(Box::new(PeerTicket { secret, offer }))
        };
        for (secret, action, now, expected) in [
            (20, pull(), 500, Ok("fra")),
            (20, confirm(2), 0, Ok("fra")),
            (20, confirm(3), 0, Err(NOT_PAIRED)),
            (20, pair(21), 0, Err(UNKNOWN_TOKEN)),
            (21, pull(), 0, Err(NOT_PAIRED)),
            (10, pair(20), 0, Ok("fra")),
            (10, pair(21), 0, Err(UNKNOWN_TOKEN)),
            (10, pull(), 0, Err(NOT_PAIRED)),
            (30, pair(31), 99, Ok("30")),
            (30, pair(31), 100, Err(EXPIRED_TOKEN)),
            (30, pull(), 0, Err(NOT_PAIRED)),
            (30, confirm(3), 0, Err(NOT_PAIRED)),
            (40, confirm(4), 99, Ok("40")),
            (40, confirm(4), 100, Err(NOT_PAIRED)),
            (40, confirm(3), 0, Err(NOT_PAIRED)),
            (40, pair(41), 0, Err(UNKNOWN_TOKEN)),
            (40, pull(), 0, Err(NOT_PAIRED)),
        ] {
            let call = PeerCall {
                secret: PeerSecret::new(secret),
                advert: None,
                action,
            };
            let at = |authority| authenticate(records.clone(), authority, &call, WallTime(now));
            let found = at(OWN).map(|record| record.name);
            assert_eq!(found, expected.map(str::to_owned), "{secret} {call:?}");
            assert!(at([9; 32]).is_err(), "under a new authority: {call:?}");
        }
    }

    #[test]
    fn a_name_with_mirrors_passes_only_to_the_same_cluster() {
        let (mut removed, mut recovered, mut resecured) = (fra(), identity(2), identity(2));
        removed.link = None;
        recovered.cluster = recovered.cluster.successor(7);
        resecured.authority = [9; 32];
        for (record, other, name, has_mirrors, expected) in [
            (fra(), identity(1), "lon", false, "itself"),
            (fra(), identity(2), "lon", false, "already known"),
            (fra(), identity(3), "fra", false, "is a different"),
            (fra(), identity(3), "lon", false, "allowed"),
            (fra(), identity(3), "lon", true, "was a different"),
            (fra(), recovered, "fra", true, "allowed"),
            (fra(), resecured, "fra", true, "allowed"),
            (removed.clone(), identity(2), "fra", true, "allowed"),
            (removed.clone(), identity(3), "fra", true, "was a different"),
            (removed, identity(3), "fra", false, "allowed"),
        ] {
            let error = check_pairing((&identity(1), &other), &[record], name, has_mirrors).err();
            let found = error.as_ref().map_or("allowed", AdminError::text);
            assert!(found.contains(expected), "{expected:?} in {found:?}");
        }
    }

    #[test]
    fn bad_settings_and_secrets_are_refused() {
        let is_valid = |change: fn(&mut PeerEdit)| {
            let mut edit = PeerEdit::default();
            change(&mut edit);
            edited(fra(), &edit).is_ok()
        };
        assert!(is_valid(|edit| edit.prefix = Some("fra-".into())));
        assert!(is_valid(|edit| edit.prefix = Some(String::new())));
        assert!(!is_valid(|edit| edit.prefix = Some("Fra/".into())));
        assert!(!is_valid(|edit| edit.bandwidth = Edit::Set(0)));
        assert!(!is_valid(|edit| edit.addresses = Some(vec!["n1".into()])));
        assert!(check_addresses(&["n\u{1b}:1".into()]).is_err());
        assert!(check_secret(&PeerSecret("\0wrapped".into())).is_err());
    }
}
