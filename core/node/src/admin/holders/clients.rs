//! Lists the hosts that use a disk, and waits until they have left and the disk is released.

use std::time::Duration;

use futures_util::future::join_all;
use hedgerow_env::{BoxFuture, Generation, VirtualDiskId};
use hedgerow_protocol::{
    DiskEntry, DiskRecord, LEVEL_SAFE_DEFAULTS, Liveness, NodeReply, NodeRequest, NodeState,
    RefusalKind, Roles, Topology,
};

use super::Holders;
use crate::control::AdminError;

/// A node releases a disk within three seconds of its last session.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(4);
/// Pause between looks at whether it has.
const RELEASE_PAUSE: Duration = Duration::from_millis(100);

/// The open sessions of the cluster.
#[derive(Default)]
pub(in crate::admin) struct Sessions {
    /// The disk, the node's name and the client's name.
    pub(in crate::admin) open: Vec<(VirtualDiskId, String, String)>,
    /// The names of the nodes that did not report theirs.
    pub(in crate::admin) silent: Vec<String>,
}

/// `change` is what was to be done to the disk, such as "reverted".
pub(in crate::admin) fn in_use(name: &str, how: &str, change: &str) -> AdminError {
    let text = format!("disk {name} is {how}: disconnect its hosts before it is {change}");
    AdminError::Refused(RefusalKind::IN_USE, text)
}

/// Each holder's release raises the generation; a clustered disk has several.
pub(in crate::admin) fn after_release(disk: &DiskRecord) -> Generation {
    Generation(disk.generation.0 + disk.attachments.len() as u64)
}

impl Holders {
    /// Those of `disks`, and perhaps others. Asks the nodes and not the root, whose lists lag.
    pub(in crate::admin) async fn sessions(
        &self,
        topology: &Topology,
        disks: Vec<VirtualDiskId>,
    ) -> Sessions {
        let request = &match self.groups.directory().view().state.feature_level {
            LEVEL_SAFE_DEFAULTS.. => NodeRequest::ClientsOf(disks),
            _ => NodeRequest::Clients,
        };
        let nodes = topology.nodes.iter();
        let asked = nodes
            .filter(|node| node.state != NodeState::Down && node.roles.contains(Roles::PROXY))
            .map(|node| async move { (node, self.cluster.ask_node(node, request).await) });
        let mut sessions = Sessions::default();
        for (node, reply) in join_all(asked).await {
            match reply {
                Some(NodeReply::Clients(clients)) => {
                    let named = |(disk, client)| (disk, node.name.clone(), client);
                    sessions.open.extend(clients.into_iter().map(named));
                }
                _ => sessions.silent.push(node.name.clone()),
            }
        }
        // A client with several connections is listed once.
        sessions.open.sort();
        sessions.open.dedup();
        sessions
    }

    /// The names of the clients that have a session on `disk`, at the nodes that answer.
    pub(in crate::admin) async fn clients_of(&self, disk: VirtualDiskId) -> Vec<String> {
        let topology = self.cluster.known_topology().await;
        let sessions = self.sessions(&topology, vec![disk]).await;
        let open = sessions.open.into_iter().filter(|open| open.0 == disk);
        open.map(|(_, _, client)| client).collect()
    }

    /// A host that the root lists for `disk` at a node that does not answer, and that node's name.
    /// The host resumes when the node does, so it counts as connected until the node has failed.
    pub(in crate::admin) async fn stalled_client(&self, disk: &DiskEntry) -> Option<String> {
        let cluster = self.groups.directory().view();
        for node in &cluster.topology.nodes {
            let Some((_, client)) = disk.clients.iter().find(|(at, _)| *at == node.node) else {
                continue;
            };
            if cluster.liveness_of(node) != Liveness::Failed
                && (self.cluster.ask_node(node, &NodeRequest::Clients).await).is_none()
            {
                let node = &node.name;
                return Some(format!("{client} at node {node}, which does not answer"));
            }
        }
        None
    }

    /// Refuses `change` while a host has a session with the disk.
    pub(in crate::admin) async fn refuse_clients(
        &self,
        disk: &DiskRecord,
        change: &str,
    ) -> Result<(), AdminError> {
        match self.clients_of(disk.disk).await.first() {
            Some(client) => Err(in_use(&disk.name, &format!("in use by {client}"), change)),
            None => Ok(()),
        }
    }

    /// Waits until the attachments that `disk` shows have ended, if no host uses the disk.
    pub(in crate::admin) async fn await_release(
        &self,
        disk: &DiskRecord,
        change: &str,
    ) -> Result<(), AdminError> {
        let give_up = self.env.now() + RELEASE_TIMEOUT;
        // A host that has logged in has not attached the disk before its first command.
        self.refuse_clients(disk, change).await?;
        if disk.attachments.is_empty() {
            return Ok(());
        }
        self.release_at(&self.holder_of(disk).await?).await;
        while self.lookup.entry(disk.disk).await?.record.generation < after_release(disk) {
            if self.env.now() >= give_up {
                return Err(in_use(&disk.name, "attached", change));
            }
            self.env.sleep(RELEASE_PAUSE).await;
        }
        Ok(())
    }

    /// Runs `attempt`, which waits for the disk's release and then changes it. The cluster's own
    /// work, such as a scheduled snapshot, may attach the disk in between. Then it runs again.
    pub(in crate::admin) async fn between_attachments<'a, T>(
        &self,
        mut entry: DiskEntry,
        attempt: impl Fn(DiskEntry) -> BoxFuture<'a, Result<T, AdminError>>,
    ) -> Result<T, AdminError> {
        let give_up = self.env.now() + RELEASE_TIMEOUT;
        while self.env.now() < give_up {
            let (disk, generation) = (entry.record.disk, entry.record.generation);
            let refusal = match attempt(entry).await {
                Err(refusal @ AdminError::Refused(RefusalKind::IN_USE, _)) => refusal,
                ended => return ended,
            };
            let Some(now) = self.lookup.entries_by_id(disk).await?.entries.pop() else {
                return Err(refusal);
            };
            if now.record.generation == generation || !self.clients_of(disk).await.is_empty() {
                return Err(refusal);
            }
            entry = now;
        }
        attempt(entry).await
    }

    /// The revert bars the clients that the root knows of, so this waits for the reports of those
    /// that have just logged out.
    pub(in crate::admin) async fn await_logouts(&self, seen: &DiskEntry) -> Result<(), AdminError> {
        let give_up = self.env.now() + RELEASE_TIMEOUT;
        let mut has_clients = !seen.clients.is_empty();
        while has_clients && self.env.now() < give_up {
            self.env.sleep(RELEASE_PAUSE).await;
            has_clients = !self
                .lookup
                .entry(seen.record.disk)
                .await?
                .clients
                .is_empty();
        }
        Ok(())
    }
}
