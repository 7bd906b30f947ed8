//! Operators' requests: any node answers them, by asking the groups and the other nodes.
//!
//! Invariants: a refused request has changed nothing; a reply of protocol version 4 goes only to a
//! request of that version.

mod access;
mod alerts;
mod backup;
mod buckets;
mod control;
mod copies;
mod disks;
pub(crate) mod drain;
pub(crate) mod endpoint;
mod keys;
pub(crate) mod kms;
mod lifecycle;
mod metrics;
mod naming;
mod objects;
mod pairs;
mod paths;
pub(crate) mod pki;
mod policy;
mod records;
mod report;
pub(crate) mod resize;
mod savings;
mod scope;
mod scrub;
mod settings;
mod shares;
pub(crate) mod snapshots;
pub(crate) mod split;
pub(crate) mod status;
mod tasks;
mod tenancy;
mod upgrade;

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::join_all;
use hedgerow_env::Env;
use hedgerow_net::{GroupClient, GroupError, Peer, Rpc};
use hedgerow_protocol::{
    AdminReply, AdminRequest, DiskRecord, DiskView, Export, Extensions, NodeRecord, NodeReply,
    NodeRequest, NodeState, Principal, RefusalKind, Roles, RootAnswer, RootCommand, RootOutcome,
    RootQuery, RootRefusal, Topology, decode,
};
use hedgerow_proxy::{Proxy, Volumes};

use crate::admin::disks::{check_size, new_disk};
use crate::admin::resize::Clearing;
use crate::control::AdminError;

/// One request to a group on behalf of an operator.
pub(crate) const GROUP_TIMEOUT: Duration = Duration::from_secs(5);
/// A node that does not report its counters or exports in time is left out, and is named.
pub(crate) const HEALTH_TIMEOUT: Duration = Duration::from_millis(500);

/// The text of an error, which must fit in a reply whatever it quotes.
const ERROR_BYTES_MAX: usize = 4096;

/// Serves [`AdminRequest`].
pub(crate) struct AdminService {
    /// The node's surroundings.
    pub(crate) env: Env,
    /// The other nodes.
    rpc: Rpc,
    /// The groups.
    pub(crate) groups: GroupClient,
    /// This node's proxy, if it has one.
    pub(crate) proxy: Option<Proxy>,
    /// What its gateways serve, if it has any.
    pub(crate) catalog: Option<Volumes>,
    /// The buckets, once the node serves.
    pub(crate) objects: Option<hedgerow_namespace::ObjectStore>,
    /// What is being cleared here.
    pub(crate) clearing: Clearing,
    /// Set on a node that has a certificate.
    pub(crate) signer: pki::SignerSlot,
    write_holders: snapshots::WriteHolders,
    recent_usage: snapshots::RecentUsage,
    savings: savings::SavingsCache,
    audited_transfers: access::AuditedTransfers,
}

/// An error may quote a name of any length. Its middle is cut, so that both the cause and the
/// advice after the name remain.
fn shortened(mut text: String) -> String {
    if text.len() > ERROR_BYTES_MAX {
        let start = text.floor_char_boundary(ERROR_BYTES_MAX / 2);
        let end = text.ceil_char_boundary(text.len() - ERROR_BYTES_MAX / 2);
        text.replace_range(start..end, "...");
    }
    text
}

/// An outcome that does not fit the command.
pub(crate) fn unexpected(outcome: &RootOutcome) -> AdminError {
    AdminError::Unknown(format!("unexpected answer of the root: {outcome:?}"))
}

/// An answer that does not fit the query.
fn unexpected_answer() -> AdminError {
    AdminError::TryAgain("unexpected answer of the root".into())
}

/// Refuses a request with a critical field that this release does not know.
fn check_extensions(extensions: &Extensions) -> Result<(), AdminError> {
    let checked = extensions.check(&[]);
    checked.map_err(|error| AdminError::Refused(RefusalKind::NEEDS_UPGRADE, error.to_string()))
}

impl AdminService {
    /// A service without a proxy or a signer.
    pub(crate) fn new(env: Env, rpc: Rpc, groups: GroupClient) -> Self {
        Self {
            env,
            rpc,
            groups,
            proxy: None,
            catalog: None,
            objects: None,
            clearing: Clearing::default(),
            signer: pki::SignerSlot::default(),
            write_holders: snapshots::WriteHolders::default(),
            recent_usage: snapshots::RecentUsage::default(),
            savings: savings::SavingsCache::default(),
            audited_transfers: access::AuditedTransfers::default(),
        }
    }

    /// Answers `request`, if `principal` may make it.
    pub(crate) async fn reply(
        self: &Arc<Self>,
        principal: &Principal,
        request: AdminRequest,
    ) -> AdminReply {
        let (request, with_codes) = match request {
            AdminRequest::WithErrorCodes { request } => {
                (decode(&request).map_err(AdminError::invalid), true)
            }
            request => (Ok(request), false),
        };
        match async { self.answer_authorized(principal, request?).await }.await {
            Ok(reply) => reply,
            Err(AdminError::Refused(kind, text)) if with_codes => {
                let message = shortened(text);
                AdminReply::RefusedWithCode { kind, message }
            }
            Err(AdminError::Refused(_, text)) => AdminReply::Refused(shortened(text)),
            Err(AdminError::TryAgain(text)) => AdminReply::TryAgain(shortened(text)),
            Err(AdminError::Unknown(text)) => AdminReply::Unknown(shortened(text)),
        }
    }

    async fn dispatch(
        self: &Arc<Self>,
        principal: &Principal,
        request: AdminRequest,
    ) -> Result<AdminReply, AdminError> {
        Ok(match request {
            AdminRequest::Access(request) => {
                AdminReply::Access(Box::new(self.answer_access(principal, request).await?))
            }
            AdminRequest::Tenancy(request) => {
                AdminReply::Tenancy(Box::new(self.answer_tenancy(principal, request).await?))
            }
            AdminRequest::Pki(request) => {
                AdminReply::Pki(Box::new(self.answer_pki(principal, request).await?))
            }
            AdminRequest::Metrics(request) => {
                AdminReply::Metrics(Box::new(self.answer_metrics(principal, request).await?))
            }
            AdminRequest::Snapshots(request) => {
                let reply = self
                    .answer_snapshots(principal.tenant(), request)
                    .boxed()
                    .await?;
                AdminReply::Snapshots(Box::new(reply))
            }
            AdminRequest::Backup(request) => {
                let reply = Box::pin(self.answer_backup(principal, request)).await?;
                AdminReply::Backup(Box::new(reply))
            }
            AdminRequest::Buckets(request) => {
                let reply = self.answer_buckets(principal, request).boxed().await?;
                AdminReply::Buckets(Box::new(reply))
            }
            AdminRequest::Paths(request) => {
                let reply = self
                    .answer_paths(principal.tenant(), request)
                    .boxed()
                    .await?;
                AdminReply::Paths(Box::new(reply))
            }
            AdminRequest::Pairs(request) => {
                AdminReply::Pairs(self.answer_pairs(request).boxed().await?)
            }
            AdminRequest::Alerts(request) => {
                AdminReply::Alerts(Box::new(self.answer_alerts(principal, request).await?))
            }
            AdminRequest::ReportSavings { disk } => AdminReply::Savings(match disk {
                Some(name) => self.disk_savings(principal.tenant(), &name).boxed().await?,
                None => self.cluster_savings().boxed().await,
            }),
            AdminRequest::Kms(request) => {
                AdminReply::Kms(Box::new(self.answer_kms(request).boxed().await?))
            }
            older => Box::pin(self.answer(older)).await?,
        })
    }

    async fn answer(self: &Arc<Self>, request: AdminRequest) -> Result<AdminReply, AdminError> {
        match request {
            AdminRequest::CreateDisk {
                nonce,
                name,
                size_bytes,
                policy,
                description,
            } => {
                let new = new_disk(nonce, name, size_bytes, policy, description);
                let record = self.create(new).await?;
                Ok(AdminReply::Disk(view(record, &self.exports().await)))
            }
            AdminRequest::ListDisks => self.list(self.disks().await?).await,
            AdminRequest::ShowDisk { name } => {
                let record = self.find(&name).await?;
                Ok(AdminReply::Disk(view(record, &self.exports().await)))
            }
            AdminRequest::ResizeDisk { name, size_bytes } => {
                let record = self.find(&name).await?;
                check_size(size_bytes, record.policy.block_size)?;
                let seen = (self.shown_size(&record).await?, record.generation);
                self.resize(record.disk, seen, size_bytes).await
            }
            AdminRequest::ResizeSeenDisk {
                disk,
                from_bytes,
                generation,
                size_bytes,
            } => {
                // The root checks the size against the disk's block size.
                check_size(size_bytes, 1)?;
                let seen = (from_bytes, generation);
                self.resize(disk, seen, size_bytes).await
            }
            AdminRequest::DeleteDisk { name } => {
                self.delete(None, self.find(&name).await?.disk).await
            }
            AdminRequest::DeleteDiskById { disk } => self.delete(None, disk).await,
            AdminRequest::Status => Ok(AdminReply::Status(self.status().await?.status.view)),
            AdminRequest::SetDraining { node, draining } => {
                self.set_draining(&node, draining).await
            }
            AdminRequest::Scrub { action, node } => self.scrub(action, node.as_deref()).await,
            AdminRequest::ShowSplit => Ok(AdminReply::Split(self.split_under_way().await?)),
            AdminRequest::ListShards => self.list_shards().await,
            AdminRequest::SplitShard { group, epoch } => self.split_shard(group, epoch).await,
            AdminRequest::StatusInFull => Ok(AdminReply::StatusInFull(self.status().await?.status)),
            newer => self.answer_version_4(newer).await,
        }
    }

    async fn answer_version_4(&self, request: AdminRequest) -> Result<AdminReply, AdminError> {
        match request {
            AdminRequest::CreateDiskWithOptions {
                nonce,
                name,
                size_bytes,
                policy,
                description,
                protected,
                extensions,
            } => {
                check_extensions(&extensions)?;
                let mut new = new_disk(nonce, name, size_bytes, policy, description);
                new.options.protected = protected;
                let record = self.create(new).await?;
                self.wait_for_old_portals().await;
                Ok(self.report_changed(record, protected).await)
            }
            AdminRequest::SetPolicy(request) => self.set_policy(request).await,
            create @ AdminRequest::CreateDiskInDataCentres { .. } => {
                self.create_in_data_centres(create).await
            }
            AdminRequest::ReportDisk { name } => self.report_disk(None, &name).await,
            AdminRequest::ReportDisks => self.report_disks().await,
            AdminRequest::ReportCluster => {
                Ok(AdminReply::ClusterReport(self.health().await?.cluster))
            }
            AdminRequest::ReportHealth => {
                Ok(AdminReply::HealthReport(Box::new(self.health().await?)))
            }
            AdminRequest::SetDiskOptions {
                disk,
                revision,
                protected,
                extensions,
            } => {
                check_extensions(&extensions)?;
                self.set_options(disk, revision, protected).await
            }
            AdminRequest::AdmitClients { disk, clients } => self.admit(disk, clients).await,
            AdminRequest::ReportLevels => Ok(AdminReply::LevelReport(self.levels().await?)),
            AdminRequest::Finalise { level, ignore_down } => {
                self.finalise(level, ignore_down).await
            }
            newer => self.answer_lifecycle(newer).await,
        }
    }

    /// The requests on settings and on the life of a node.
    async fn answer_lifecycle(&self, request: AdminRequest) -> Result<AdminReply, AdminError> {
        match request {
            AdminRequest::ReportSettings => self.report_settings().await,
            AdminRequest::SetSettings { revision, settings } => {
                self.set_settings(revision, settings).await
            }
            AdminRequest::ReportNode { node } => self.report_node(&node).await,
            AdminRequest::SetMaintenance {
                node,
                duration_ms,
                force,
            } => self.set_maintenance(&node, duration_ms, force).await,
            AdminRequest::RemoveNode { node, check_only } => {
                self.remove_node(&node, check_only).await
            }
            _ => Err(AdminError::invalid("WithErrorCodes cannot be nested")),
        }
    }

    /// Proposes `command` to the root. Unlike that of a query, its outcome may be unknown.
    pub(crate) async fn command(&self, command: RootCommand) -> Result<RootOutcome, AdminError> {
        let outcome = self.groups.root_command(command, GROUP_TIMEOUT).await;
        outcome.map_err(|error| match error {
            GroupError::Unavailable { .. } => error.into(),
            GroupError::Unknown { .. } | GroupError::Unexpected { .. } => {
                AdminError::Unknown(error.to_string())
            }
        })
    }

    /// A level is never lowered, so only a cached one that is too low needs the root.
    pub(crate) async fn check_level(&self, needed: u16) -> Result<(), AdminError> {
        if self.groups.directory().view().state.feature_level >= needed {
            return Ok(());
        }
        match self.groups.feature_level(GROUP_TIMEOUT).await? {
            committed if committed >= needed => Ok(()),
            committed => Err(RootRefusal::FeatureLevel { needed, committed }.into()),
        }
    }

    /// The nodes, as the root lists them now.
    async fn topology(&self) -> Result<Topology, AdminError> {
        let query = RootQuery::Topology;
        match self.groups.root_query(query, GROUP_TIMEOUT).await? {
            RootAnswer::Topology(topology) => Ok(topology),
            _ => Err(unexpected_answer()),
        }
    }

    /// The nodes as this node knows them. Just after its start it knows none, and asks the root.
    async fn known_topology(&self) -> Arc<Topology> {
        let cached = self.groups.directory().topology();
        if cached.nodes.is_empty() {
            return self.topology().await.map_or(cached, Arc::new);
        }
        cached
    }

    /// `None` if the node does not answer in time, or is too old for the request.
    async fn ask_node(&self, node: &NodeRecord, request: &NodeRequest) -> Option<NodeReply> {
        let peer = Peer::new(node.address.clone(), node.node);
        self.groups
            .node_request(&peer, request, HEALTH_TIMEOUT)
            .await
    }

    /// What the nodes with a proxy export, by disk, as far as they answer in time.
    pub(crate) async fn exports(&self) -> Vec<Export> {
        self.ask_exports(&NodeRequest::Exports).await
    }

    async fn ask_exports(&self, request: &NodeRequest) -> Vec<Export> {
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
}

/// A disk with the URLs at which nodes export it. `exports` is sorted by disk.
pub(crate) fn view(record: DiskRecord, exports: &[Export]) -> DiskView {
    let first = exports.partition_point(|export| export.disk < record.disk);
    let mut urls: Vec<String> = exports[first..]
        .iter()
        .take_while(|export| export.disk == record.disk)
        .map(|export| export.url.clone())
        .collect();
    // Scripts pick iSCSI URLs by position, so those of other gateways come after all of them.
    urls.sort_by_key(|url| !url.starts_with("iscsi://"));
    DiskView { record, urls }
}
