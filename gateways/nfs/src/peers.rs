//! [`Peers`]: the open connections of a server, and the shares that each has used lately.
//!
//! Invariant: a call takes no shared lock.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use hedgerow_env::{HostSecurity, Instant, VirtualDiskId};
use hedgerow_namespace::files::Share;

use crate::rpc::Peer;

/// NFSv3 has no sessions, so a client counts as a share's user for this long after a call.
pub(crate) const USE_LIFETIME: Duration = Duration::from_secs(30);

/// Addresses that are remembered. Beyond that, every address counts as seen.
const SEEN_MAX: usize = 16_384;

/// When one connection last used each share. Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Uses(Arc<Mutex<BTreeMap<VirtualDiskId, Instant>>>);

impl Uses {
    /// Records a call that an export of `share` has admitted.
    pub(crate) fn record(&self, share: VirtualDiskId, now: Instant) {
        let mut uses = locked(&self.0);
        if uses.insert(share, now).is_none() {
            uses.retain(|_, at| now < *at + USE_LIFETIME);
        }
    }
}

/// What one connection has used, and how it is protected.
type Connection = (Uses, HostSecurity);

#[derive(Default)]
pub(crate) struct Peers {
    /// By source address and connection number.
    connections: Mutex<BTreeMap<(IpAddr, u64), Connection>>,
    /// Every address that has ever connected.
    seen: Mutex<BTreeSet<IpAddr>>,
}

impl Peers {
    pub(crate) fn add(&self, peer: &Peer) {
        let address = peer.address;
        let connection = (peer.uses.clone(), peer.security.clone());
        locked(&self.connections).insert((address, peer.connection), connection);
        let mut seen = locked(&self.seen);
        if seen.len() < SEEN_MAX {
            seen.insert(address);
        }
    }

    /// Takes in how the connection of `peer` is protected, once its handshake has ended.
    pub(crate) fn opened(&self, peer: &Peer) {
        let key = (peer.address, peer.connection);
        if let Some((_, security)) = locked(&self.connections).get_mut(&key) {
            security.clone_from(&peer.security);
        }
    }

    /// Whether the present exports of `share` refuse the client at `address`. Only its connections
    /// that have used the share count, since it may also reach the share through another node.
    pub(crate) fn is_refused(&self, share: &Share, address: IpAddr) -> bool {
        let all = locked(&self.connections);
        let own = all.range((address, 0)..=(address, u64::MAX));
        let is_admitted = (own.map(|(_, connection)| connection))
            .filter(|(uses, _)| locked(&uses.0).contains_key(&share.id))
            .map(|(_, security)| share.export_over(address, security).is_some())
            .max();
        !is_admitted.unwrap_or_else(|| share.exports.iter().any(|it| it.covers(address)))
    }

    /// Whether `address` may have connected since the server started.
    pub(crate) fn has_seen(&self, address: IpAddr) -> bool {
        let seen = locked(&self.seen);
        seen.len() >= SEEN_MAX || seen.contains(&address)
    }

    pub(crate) fn remove(&self, peer: &Peer) {
        locked(&self.connections).remove(&(peer.address, peer.connection));
    }

    /// The client at `address` has unmounted `share`, or with `None` all shares.
    pub(crate) fn unmounted(&self, address: IpAddr, share: Option<VirtualDiskId>) {
        for (_, (uses, _)) in locked(&self.connections).range((address, 0)..=(address, u64::MAX)) {
            locked(&uses.0).retain(|used, _| share.is_some_and(|share| share != *used));
        }
    }

    /// Each share with each address that uses it.
    pub(crate) fn users(&self, now: Instant) -> BTreeSet<(VirtualDiskId, IpAddr)> {
        let mut users = BTreeSet::new();
        for ((address, _), (uses, _)) in &*locked(&self.connections) {
            let uses = locked(&uses.0);
            let recent = uses.iter().filter(|(_, at)| now < **at + USE_LIFETIME);
            users.extend(recent.map(|(share, _)| (*share, *address)));
        }
        users
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no panic under this lock")
}
