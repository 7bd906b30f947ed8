//! [`HostStalls`]: notes why hosts wait for a disk that is not attached at this node.

use std::sync::Arc;

use hedgerow_env::{Env, NodeId, VirtualDiskId};
use hedgerow_net::GroupClient;
use hedgerow_ports::Peer;
use hedgerow_protocol::ConditionCause;

use super::{Failure, Stalls, Step};
use crate::error::AttachError;

/// Writes to the [`Stalls`] of one proxy.
pub(crate) struct HostStalls {
    env: Env,
    groups: GroupClient,
    stalls: Arc<Stalls>,
}

impl HostStalls {
    pub(crate) fn new(env: Env, groups: GroupClient, stalls: Arc<Stalls>) -> Self {
        Self {
            env,
            groups,
            stalls,
        }
    }

    /// Notes that a host wants the disk `name` here while `holder` has it.
    pub(crate) fn note_held(&self, disk: (VirtualDiskId, &str), holder: NodeId) {
        let name = self.node_name(holder);
        self.note_unattached(disk, ConditionCause::HELD, format!("{name} holds it"));
    }

    /// Notes that hosts are served, here or by the holder that they were sent to.
    pub(crate) fn note_attached(&self, disk: VirtualDiskId) {
        self.stalls.succeeded((disk, Step::Attach));
    }

    /// Notes that a host could not have the disk `name` attached here.
    pub(crate) fn note_unattached(
        &self,
        (disk, name): (VirtualDiskId, &str),
        cause: ConditionCause,
        detail: String,
    ) {
        let since = self.env.now();
        let failure = Failure {
            name,
            cause,
            detail,
            since,
        };
        self.stalls.failed((disk, Step::Attach), failure, since);
    }

    /// Notes that `host` has no path to `holder`, which keeps the disk for other clients. `None` notes
    /// that the host has a usable path.
    pub(crate) fn note_path(
        &self,
        disk: (VirtualDiskId, &str),
        host: &str,
        holder: Option<NodeId>,
    ) {
        let detail = holder.map(|holder| {
            let holder = self.node_name(holder);
            format!("{holder} holds it for other clients, and {host} has no path there")
        });
        self.note_host(disk, host, detail);
    }

    /// Notes that `host` waits behind `namesake`, another machine with the same name. `None` notes
    /// that it no longer does.
    pub(crate) fn note_namesake(
        &self,
        disk: (VirtualDiskId, &str),
        host: &Peer,
        namesake: Option<&Peer>,
    ) {
        let at = |peer: &Peer| (peer.address.map(|ip| format!(" at {ip}"))).unwrap_or_default();
        let who = format!("{}{}", host.initiator.as_deref().unwrap_or(""), at(host));
        let detail = namesake.map(|other| {
            let other = at(other);
            format!("{who} gets no path, since another machine{other} has the same host NQN")
        });
        self.note_host(disk, &format!("namesake of {who}"), detail);
    }

    /// Notes why the host that `key` stands for waits, or that it does not.
    fn note_host(&self, (disk, name): (VirtualDiskId, &str), key: &str, detail: Option<String>) {
        let mix = |hash: u64, byte| hash.wrapping_mul(31).wrapping_add(u64::from(byte));
        let key = (disk, Step::Path(key.bytes().fold(0, mix)));
        let Some(detail) = detail else {
            return self.stalls.succeeded(key);
        };
        let since = self.env.now();
        let failure = Failure {
            name,
            cause: ConditionCause::HELD,
            detail,
            since,
        };
        self.stalls.failed(key, failure, since);
    }

    fn node_name(&self, node: NodeId) -> String {
        self.groups.directory().node_name(node)
    }

    pub(crate) fn note_attach_error(&self, disk: (VirtualDiskId, &str), error: &AttachError) {
        let cause = match error {
            AttachError::NoSuchDisk(_) => return self.note_attached(disk.0),
            AttachError::Held { holder } => return self.note_held(disk, holder.node),
            AttachError::TryAgain(_) => ConditionCause::ATTACH,
            AttachError::Key(_) => ConditionCause::KEY,
        };
        self.note_unattached(disk, cause, error.to_string());
    }
}
