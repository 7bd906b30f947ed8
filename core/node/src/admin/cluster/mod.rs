//! [`ClusterClient`]: commands and queries to the root, and requests to other nodes. The lowest
//! layer, with the time-outs and errors that all layers share.

mod errors;
mod levels;
pub(super) mod naming;
mod records;
mod shards;
mod suspension;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use hedgerow_env::Env;
use hedgerow_net::{GroupClient, GroupError, Peer, Rpc};
use hedgerow_protocol::{
    DiskRecord, DiskView, Export, NodeRecord, NodeReply, NodeRequest, NodeState, Roles, RootAnswer,
    RootCommand, RootOutcome, RootQuery, RootRefusal, Topology,
};

pub(super) use self::errors::{
    changed_meanwhile, check_expected, check_extensions, shortened, unexpected,
};
pub(super) use self::naming::{Named, id_of, member, name_of};
use crate::control::{AdminError, HEALTH_TIMEOUT, Pending, unexpected_answer};

/// One request to a group on behalf of an operator.
pub(super) const GROUP_TIMEOUT: Duration = Duration::from_secs(5);

/// This node's client of the root, the shards and the other nodes.
pub(crate) struct ClusterClient {
    env: Env,
    rpc: Rpc,
    groups: GroupClient,
}

impl ClusterClient {
    pub(super) fn new(env: Env, rpc: Rpc, groups: GroupClient) -> Arc<Self> {
        Arc::new(Self { env, rpc, groups })
    }

    pub(super) fn env(&self) -> &Env {
        &self.env
    }

    pub(super) fn rpc(&self) -> &Rpc {
        &self.rpc
    }

    pub(super) fn groups(&self) -> &GroupClient {
        &self.groups
    }

    /// Proposes `command` to the root. Unlike that of a query, its outcome may be unknown.
    #[inline(never)]
    pub(super) fn command(&self, command: RootCommand) -> Pending<'_, RootOutcome> {
        Box::pin(async move {
            let outcome = self.groups.root_command(command, GROUP_TIMEOUT).await;
            outcome.map_err(|error| match error {
                GroupError::Unavailable { .. } => error.into(),
                GroupError::Unknown { .. } | GroupError::Unexpected { .. } => {
                    AdminError::Unknown(error.to_string())
                }
            })
        })
    }

    /// The nodes, as the root lists them now.
    pub(super) async fn topology(&self) -> Result<Topology, AdminError> {
        let query = RootQuery::Topology;
        match self.groups.root_query(query, GROUP_TIMEOUT).await? {
            RootAnswer::Topology(topology) => Ok(topology),
            _ => Err(unexpected_answer()),
        }
    }

    /// The nodes as this node knows them. Just after its start it knows none, and asks the root.
    pub(super) async fn known_topology(&self) -> Arc<Topology> {
        let cached = self.groups.directory().topology();
        if cached.nodes.is_empty() {
            return self.topology().await.map_or(cached, Arc::new);
        }
        cached
    }

    /// `None` if the node does not answer in time, or is too old for the request.
    pub(super) async fn ask_node(
        &self,
        node: &NodeRecord,
        request: &NodeRequest,
    ) -> Option<NodeReply> {
        let peer = Peer::new(node.address.clone(), node.node);
        self.groups
            .node_request(&peer, request, HEALTH_TIMEOUT)
            .await
    }

    /// What the nodes with a proxy export, by disk, as far as they answer in time.
    pub(super) async fn exports(&self) -> Vec<Export> {
        self.ask_exports(&NodeRequest::Exports).await
    }

    /// Those of the disk called `name`. The nodes bring their lists of disks up to date first.
    pub(super) async fn exports_of(&self, name: &str) -> Vec<Export> {
        let request = NodeRequest::ExportsOf(vec![name.to_owned()]);
        self.ask_exports(&request).await
    }

    pub(super) async fn ask_exports(&self, request: &NodeRequest) -> Vec<Export> {
        let topology = self.known_topology().await;
        let nodes = topology.nodes.iter();
        let asked = nodes
            .filter(|node| node.state == NodeState::Up && node.roles.contains(Roles::PROXY))
            .map(|node| async {
                match self.ask_node(node, request).await {
                    Some(NodeReply::Exports(exports)) => exports,
                    _ => Vec::new(),
                }
            });
        let mut exports: Vec<Export> = join_all(asked).await.into_iter().flatten().collect();
        // The members of a pair have the same URLs.
        let mut seen = std::collections::BTreeSet::new();
        exports.retain(|export| seen.insert((export.disk, export.url.clone())));
        exports.sort_by_key(|export| export.disk);
        exports
    }

    /// One reply for each node, in order.
    pub(super) async fn ask_unless_down(
        &self,
        nodes: &[NodeRecord],
        request: &NodeRequest,
    ) -> Vec<Option<NodeReply>> {
        let asked = nodes.iter().map(|node| async {
            match node.state {
                NodeState::Down => None,
                NodeState::Up | NodeState::Draining => self.ask_node(node, request).await,
            }
        });
        join_all(asked).await
    }

    /// Proposes a command whose outcome is the disk's record.
    pub(super) async fn disk_command(
        &self,
        command: RootCommand,
    ) -> Result<DiskRecord, AdminError> {
        match self.command(command).await? {
            RootOutcome::Disk(record) => Ok(record),
            // An attempt whose answer was lost may have been applied before the other change.
            RootOutcome::Refused(refusal @ RootRefusal::OptionsChanged { .. }) => {
                Err(AdminError::TryAgain(refusal.to_string()))
            }
            RootOutcome::Refused(refusal) => Err(refusal.into()),
            other => Err(unexpected(&other)),
        }
    }
}

/// A disk with the URLs at which nodes export it. `exports` is sorted by disk.
pub(super) fn view(record: DiskRecord, exports: &[Export]) -> DiskView {
    let first = exports.partition_point(|export| export.disk < record.disk);
    let mut urls: Vec<String> = exports[first..]
        .iter()
        .take_while(|export| export.disk == record.disk)
        .map(|export| export.url.clone())
        .collect();
    // Scripts pick iSCSI URLs by position, so those of other gateways come after all of them.
    urls.sort_by_key(|url| (!url.starts_with("iscsi://"), url.starts_with("nvme://")));
    DiskView { record, urls }
}
