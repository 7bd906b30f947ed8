//! Decides from a disk list whether this node serves a disk, and to whom.
//!
//! Invariant: it fails closed. Rules that cannot be read in full leave the disk unserved.

use std::net::Ipv4Addr;

use hedgerow_env::{HostSecurity, NodeId, TenantId};
use hedgerow_ports::Peer;
use hedgerow_protocol::{AccessRules, DedicatedProxies, DiskChap, DiskEntry};
use thiserror::Error;

/// The volume drivers mask a volume to this name while no host has it, so no host may use the name.
pub const NOBODY: &str = "iqn.2026-11.io.hedgerow:nobody";

/// Why this node exports a disk to nobody.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub(super) enum Unserved {
    #[error("its tenant or this node has dedicated proxies")]
    Dedicated,
    #[error("this release cannot read its access rules")]
    Unreadable,
    #[error("it is a standby copy in a mirror")]
    Standby,
    #[error("another node demands CHAP for it, and this node has no iscsi.chap_secret")]
    NoChap,
    #[error("its import or restore has not finished")]
    Unfinished,
    #[error("its tenant is suspended")]
    Suspended,
}

/// The rules under which this node serves a disk, and the disk's tenant.
pub(super) type Access = Result<(AccessRules, TenantId), Unserved>;

/// A client, and how its connection is protected. Only NBD's clients have TLS, and no name.
pub(super) type Client = (Peer, HostSecurity);

/// `proxies` is `None` if that part of the list could not be read.
pub(super) fn of(entry: &DiskEntry, proxies: Option<&DedicatedProxies>, node: NodeId) -> Access {
    if entry.options.standby().is_some() {
        return Err(Unserved::Standby);
    }
    if entry.owner_terms().is_suspended {
        return Err(Unserved::Suspended);
    }
    if !proxies
        .ok_or(Unserved::Unreadable)?
        .serves(node, entry.record.tenant)
    {
        return Err(Unserved::Dedicated);
    }
    let rules = entry.access_rules().ok();
    let known = rules.filter(|rules| !rules.has_unknown_fields());
    Ok((known.ok_or(Unserved::Unreadable)?, entry.record.tenant))
}

/// `access` for a disk that relies on a node's CHAP. It is served as if this node's `account` were
/// its own, so only over iSCSI.
pub(super) fn with_node_chap(access: Access, account: Option<&DiskChap>) -> Access {
    let (mut rules, tenant) = access?;
    rules.chap = Some(account.ok_or(Unserved::NoChap)?.clone());
    Ok((rules, tenant))
}

/// Whether `peer` may see and open the disk; a named host still has to pass its protocol's login.
pub(super) fn allows(access: &Access, peer: &Peer, security: &HostSecurity) -> bool {
    access.as_ref().is_ok_and(|(rules, owner)| {
        let is_decidable = peer.address.is_some() || rules.ip_ranges.is_empty();
        let address = peer.address.unwrap_or(Ipv4Addr::UNSPECIFIED.into());
        is_decidable
            && match &peer.initiator {
                Some(name) => {
                    !name.eq_ignore_ascii_case(NOBODY) && rules.allows(Some(name), address)
                }
                None => rules.allows_nbd(address, security, *owner),
            }
    })
}
