//! What a node answers as such: who it is, claims, the table, replicas, heartbeats.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use hedgerow_env::{BoxFuture, Env, Instant, Phase};
use hedgerow_net::{Caller, Directory, GroupClient, Message, Refusal, RefusalCode, Service};
use hedgerow_protocol::{
    ClockReport, DiskRecord, Encryption, Expectation, Export, FEATURE_LEVEL, HeldKind, NodeRecord,
    NodeReply, NodeRequest, PoolChange, PoolReport, PoolScrub, RecoveryAnswer, RecoveryCall, Roles,
    ScrubAction, SecretsKeyReply, SecretsKeyRequest, SecurityReport, ShardTable, decode, encode,
    protocol_version_of,
};
use tokio::sync::Notify;

use crate::admin::ScrubRequests;
use crate::bootstrap::accept_claim;
use crate::conditions::Conditions;
use crate::drives::Drives;
use crate::error;
use crate::objects::Objects;
use crate::pools;
use crate::recovery::dumps::Dumps;
use crate::recovery::mode::RecoveryMode;
use crate::roles::Running;
use crate::stores::Stores;
use crate::tenants::Arbiter;

/// Serves [`NodeRequest`].
pub(crate) struct NodeService {
    pub(crate) env: Env,
    pub(crate) record: NodeRecord,
    /// The newest protocol version that the node speaks.
    pub(crate) version: u16,
    /// [`NodeOptions::feature_level`](crate::NodeOptions::feature_level).
    pub(crate) claimed_level: Option<u16>,
    pub(crate) stores: Arc<Stores>,
    pub(crate) drives: Arc<Drives>,
    pub(crate) directory: Arc<Directory>,
    pub(crate) groups: GroupClient,
    pub(crate) running: Arc<Running>,
    pub(crate) objects: Arc<Objects>,
    pub(crate) conditions: Arc<Conditions>,
    pub(crate) scrubs: Arc<ScrubRequests>,
    /// Rung when the node was claimed.
    pub(crate) claimed: Arc<Notify>,
    /// `None` until the process that runs the node sets it.
    pub(crate) security: Arc<Mutex<Option<SecurityReport>>>,
    pub(crate) inspector: crate::inspector::InspectorSlot,
    /// Set on a node that was started with `--recovery`.
    pub(crate) recovery: Option<Arc<RecoveryMode>>,
    pub(crate) dumps: Dumps,
    pub(crate) arbiter: Mutex<Arbiter>,
}

/// The RPC service around it.
pub(crate) struct NodeEndpoint(pub(crate) Arc<NodeService>);

impl Service for NodeEndpoint {
    fn call(
        &self,
        caller: Caller,
        request: Message,
        _deadline: Instant,
    ) -> BoxFuture<'static, Result<Message, Refusal>> {
        let this = Arc::clone(&self.0);
        Box::pin(async move {
            let request = decode::<NodeRequest>(&request.head)
                .map_err(|error| Refusal::new(RefusalCode::Malformed, error.to_string()))?;
            if request.since_version() > caller.version {
                // As whoever speaks that version refuses it: it does not know the request at all.
                let text = format!("not a request of protocol version {}", caller.version);
                return Err(Refusal::new(RefusalCode::Malformed, text));
            }
            if caller.cluster.is_none() && !is_for_blanks(&request) {
                return Err(Refusal::new(
                    RefusalCode::NotMember,
                    "only nodes of this cluster may ask for this",
                ));
            }
            let reply = this.answer(request).await;
            Ok(Message::new(encode(&reply), Bytes::new()))
        })
    }

    fn open_to_blank(&self) -> bool {
        true
    }
}

/// Whether a node without a cluster, or a tool, may ask: it forms a cluster by this, or looks.
fn is_for_blanks(request: &NodeRequest) -> bool {
    !matches!(
        request,
        NodeRequest::StartReplica { .. }
            | NodeRequest::Relay { .. }
            | NodeRequest::Metrics(_)
            | NodeRequest::Holder(_)
            | NodeRequest::Kms(_)
            | NodeRequest::Keyed(_)
            | NodeRequest::SecretsKey(_)
            | NodeRequest::Share(_)
            | NodeRequest::Path(_)
            | NodeRequest::Conditions
            | NodeRequest::Drives
            | NodeRequest::Replicas
            | NodeRequest::RefusedHosts
            | NodeRequest::Room(_)
            | NodeRequest::ClientsOf(_)
            | NodeRequest::Allot(_)
            | NodeRequest::Recovery(_)
            | NodeRequest::ChangePool { .. }
            | NodeRequest::ChangeExpectedPool { .. }
    )
}

impl NodeService {
    /// The highest level that the node's protocol version can carry.
    fn feature_level(&self) -> u16 {
        let is_spoken = |level: &u16| protocol_version_of(*level) <= self.version;
        (1..=FEATURE_LEVEL).rfind(is_spoken).unwrap_or(1)
    }

    async fn answer(&self, request: NodeRequest) -> NodeReply {
        match request {
            // Not described as blank, or the first seed would found a new cluster with it.
            NodeRequest::Describe if let Some(reason) = self.stores.why_not_founding() => {
                NodeReply::Refused(reason)
            }
            NodeRequest::Describe => self.describe(),
            NodeRequest::Claim { cluster, root, .. } => self.claim(cluster, root).await,
            NodeRequest::Updates {
                table,
                topology,
                state,
            } => NodeReply::Updates {
                table: self.directory.newer_table(table),
                topology: self.directory.newer_topology(topology),
                state: self.directory.newer_state(state),
            },
            NodeRequest::StartReplica {
                group,
                member,
                members,
                initialise,
            } => {
                let _phase = self.env.phase(Phase::Membership);
                self.running
                    .start_replica(group, member, members, initialise)
                    .await
            }
            NodeRequest::Metrics(query) => self.metrics(&query),
            NodeRequest::Holder(request) => self.hold(request).await,
            NodeRequest::Share(call) => self.share(*call).await,
            NodeRequest::Path(call) => self.path(*call).await,
            NodeRequest::Keyed(request) => self.keyed(request).await,
            NodeRequest::SecretsKey(request) => self.secrets_key(request).await,
            NodeRequest::Kms(call) => Box::pin(self.kms(*call)).await,
            NodeRequest::Heartbeat { .. } => NodeReply::Alive,
            NodeRequest::Vitals => self.vitals(),
            NodeRequest::Health => self.healthy(),
            NodeRequest::FeatureLevel => {
                NodeReply::FeatureLevel(self.claimed_level.unwrap_or_else(|| self.feature_level()))
            }
            NodeRequest::Exports => self.exports(None).await,
            NodeRequest::ExportsOf(names) => self.exports(Some(&names)).await,
            NodeRequest::Conditions => self.conditions(),
            NodeRequest::Drives => self.report_drives(),
            NodeRequest::Replicas => self.replicas(),
            NodeRequest::Pools => self.report_pools().await,
            NodeRequest::ChangePool { directory, change } => {
                self.change(directory, change, Expectation::default()).await
            }
            NodeRequest::ChangeExpectedPool {
                directory,
                change,
                expected,
            } => self.change(directory, change, expected).await,
            NodeRequest::Scrub(action) => self.scrub(action).await,
            NodeRequest::ObjectEndpoints => NodeReply::ObjectEndpoints(self.object_endpoints()),
            NodeRequest::Clients => NodeReply::Clients(self.running.clients()),
            NodeRequest::ClientsOf(disks) => self.clients_of(disks),
            NodeRequest::Allot(demands) => self.allot(&demands),
            NodeRequest::RefusedHosts => self.refused_hosts().await,
            NodeRequest::Room(kind) => NodeReply::Room(self.room(kind)),
            NodeRequest::Relay { to, request } => self.groups.pass_on(&to, request).await,
            NodeRequest::ProbeTarget { target, step } => self.probe(*target, step).await,
            NodeRequest::Recovery(call) => Box::pin(self.recovery(*call)).await,
        }
    }

    fn clients_of(&self, mut disks: Vec<hedgerow_env::VirtualDiskId>) -> NodeReply {
        let mut clients = self.running.clients();
        disks.sort_unstable();
        clients.retain(|(disk, _)| disks.binary_search(disk).is_ok());
        NodeReply::Clients(clients)
    }

    fn allot(&self, demands: &hedgerow_protocol::SpeedDemands) -> NodeReply {
        let mut arbiter = self.arbiter.lock().expect("no panic under this lock");
        NodeReply::Allotted(arbiter.answer(demands, self.env.now()))
    }

    fn room(&self, kind: HeldKind) -> u32 {
        match kind {
            _ if self.conditions.lacks_master_key() => 0,
            HeldKind::Buckets => self.running.proxy().map_or(0, |_| self.objects.room()),
            HeldKind::Shares => self.running.shares().map_or(0, |shares| shares.room()),
        }
    }

    async fn kms(&self, call: hedgerow_protocol::KmsCall) -> NodeReply {
        NodeReply::Kms(crate::admin::answer_call(&self.env, self.running.proxy(), call).await)
    }

    fn healthy(&self) -> NodeReply {
        NodeReply::Healthy {
            damaged: self.running.damaged(),
        }
    }

    fn describe(&self) -> NodeReply {
        NodeReply::Described {
            record: self.record.clone(),
            cluster: self.stores.cluster(),
            table: Some(self.directory.table()).filter(|table| *table != ShardTable::default()),
        }
    }

    fn object_endpoints(&self) -> Vec<hedgerow_protocol::ObjectEndpoint> {
        self.objects.endpoints()
    }

    async fn refused_hosts(&self) -> NodeReply {
        self.running.refresh_exports().await;
        NodeReply::RefusedHosts(self.running.refused_hosts())
    }

    fn vitals(&self) -> NodeReply {
        NodeReply::Vitals(crate::watch::vitals(
            &self.env,
            &self.stores,
            &self.directory,
        ))
    }

    async fn recovery(&self, call: RecoveryCall) -> NodeReply {
        let running = self.running.pages().zip(self.stores.cluster());
        let answer = match (&self.recovery, call, running) {
            (Some(mode), call, _) => mode.answer_node(call).await,
            (None, RecoveryCall::Inventory, _) => Ok(RecoveryAnswer::Inventory(None)),
            (None, RecoveryCall::Dump(cursor), Some((host, cluster))) => {
                let page = self.dumps.page((&self.env, cluster), host, cursor);
                page.await.map(RecoveryAnswer::Dump)
            }
            (None, RecoveryCall::Dump(_), None) => Err("it is starting".into()),
            (None, ..) => Err("it is not in recovery mode".into()),
        };
        answer.map_or_else(NodeReply::Refused, |it| NodeReply::Recovery(it.into()))
    }

    async fn probe(
        &self,
        target: hedgerow_protocol::BackupTargetRecord,
        step: hedgerow_protocol::ProbeStep,
    ) -> NodeReply {
        let probing = self
            .inspector
            .get()
            .and_then(|it| it.probe_target(target, step));
        match probing {
            Some(probing) => NodeReply::Target(probing.await),
            None => NodeReply::Refused("it is starting".into()),
        }
    }

    async fn change(
        &self,
        directory: String,
        change: PoolChange,
        expected: Expectation,
    ) -> NodeReply {
        let in_file = match (&change, self.inspector.get()) {
            (PoolChange::Add(_), Some(process)) => process.configured_capacity(&directory).await,
            _ => None,
        };
        let changed = self
            .drives
            .change(directory, (change, expected), in_file)
            .await;
        changed.map_or_else(NodeReply::Refused, |()| NodeReply::Started)
    }

    fn report_drives(&self) -> NodeReply {
        let report = self.conditions.drives();
        NodeReply::Drives(Box::new(report))
    }

    async fn report_pools(&self) -> NodeReply {
        let mut pools = pools::report(&self.env, &self.stores).await;
        if let Some(security) = &*self.security.lock().expect("no panic under this lock") {
            security.attach_to(&mut pools);
        }
        if let Some(cache) = self.running.proxy().and_then(|one| one.cache_report()) {
            cache.attach_to(&mut pools);
        }
        if let Some(inspector) = self.inspector.get() {
            inspector.host().attach_to(&mut pools);
        }
        ClockReport::new(self.env.wall(), self.env.cluster_time()).attach_to(&mut pools);
        NodeReply::Pools(pools)
    }

    fn metrics(&self, query: &hedgerow_protocol::MetricsQuery) -> NodeReply {
        let of_proxy = (self.running.proxy()).map(|proxy| proxy.metrics().answer(query));
        let is_off = of_proxy.as_ref().is_some_and(|it| it.disk_metrics_off);
        match (query, of_proxy) {
            (hedgerow_protocol::MetricsQuery::GatewayRequests { disk }, _) if !is_off => {
                NodeReply::Metrics(Box::new(self.objects.slow_requests(*disk)))
            }
            (_, Some(answer)) => NodeReply::Metrics(Box::new(answer)),
            (_, None) => NodeReply::Refused("the proxy is not running".into()),
        }
    }

    async fn hold(&self, request: hedgerow_protocol::HolderRequest) -> NodeReply {
        match self.running.proxy() {
            Some(proxy) => NodeReply::Holder(proxy.hold(request).await),
            None => NodeReply::Refused("the proxy is not running".into()),
        }
    }

    fn conditions(&self) -> NodeReply {
        NodeReply::Conditions(Box::new(self.conditions.report()))
    }

    async fn keyed(&self, request: hedgerow_protocol::KeyedRequest) -> NodeReply {
        match self.running.proxy() {
            Some(proxy) => NodeReply::Keyed(proxy.answer_keyed(request).await),
            None => NodeReply::Refused("the proxy is not running".into()),
        }
    }

    async fn secrets_key(&self, request: SecretsKeyRequest) -> NodeReply {
        NodeReply::SecretsKey(match (self.running.proxy(), self.env.key_service().err()) {
            (Some(proxy), _) => proxy.secret_keys().answer(request).await,
            (None, Some(error)) => SecretsKeyReply::NoKey(error),
            (None, None) => SecretsKeyReply::TryAgain("a node with [kms] is starting".into()),
        })
    }

    async fn share(&self, call: hedgerow_protocol::ShareCall) -> NodeReply {
        match self.running.shares() {
            Some(shares) => NodeReply::Holder(Box::pin(shares.answer(call)).await),
            None => NodeReply::Refused("the proxy is not running".into()),
        }
    }

    async fn path(&self, call: hedgerow_protocol::PathCall) -> NodeReply {
        match self.running.volumes() {
            Some(volumes) => NodeReply::Path(Box::pin(volumes.answer(call)).await),
            None => NodeReply::Refused("no gateway of block disks is running".into()),
        }
    }

    async fn exports(&self, names: Option<&[String]>) -> NodeReply {
        self.running.refresh_exports().await;
        let has_service = self.env.key_service().is_ok();
        let has_keys = has_service && !self.conditions.lacks_master_key();
        // An attached disk keeps its keys through an outage of the key service.
        let is_readable = |disk: &DiskRecord| {
            let is_here = disk
                .attachments
                .iter()
                .any(|it| it.session.node == self.record.node);
            disk.policy.encryption == Encryption::None || has_keys || (has_service && is_here)
        };
        let exports = self.running.exports(names).into_iter();
        let readable = exports.filter(|(disk, _)| is_readable(disk));
        let export = |(DiskRecord { disk, .. }, url)| Export { disk, url };
        NodeReply::Exports(readable.map(export).collect())
    }

    async fn scrub(&self, action: ScrubAction) -> NodeReply {
        let hblock = self.running.hblock();
        let is_ready = hblock.is_some() || !self.record.roles.contains(Roles::HBLOCK);
        let Some(pages) = self.running.pages().filter(|_| is_ready) else {
            return NodeReply::Refused("it is starting".into());
        };
        let pools = pools::report(&self.env, &self.stores).await;
        let scrub = |pool: PoolReport| PoolScrub {
            progress: (pool.store).and_then(|store| hblock.as_ref()?.scrub(store, action)),
            directory: pool.directory,
            store: pool.store,
            failure: pool.failure,
            ..PoolScrub::default()
        };
        let mut pools = Vec::from_iter(pools.into_iter().map(scrub));
        let has_metadata = |pool: &PoolScrub| pool.store == Some(pages.store());
        pools.retain(|pool| hblock.is_some() || has_metadata(pool));
        if let Some(system) = pools.iter_mut().find(|pool| has_metadata(pool)) {
            system.add_metadata(&pages.scrub(action));
        }
        self.scrubs.note(action);
        NodeReply::Scrub(pools)
    }

    fn replicas(&self) -> NodeReply {
        match self.running.pages() {
            Some(pages) => NodeReply::Replicas {
                name: self.record.name.clone(),
                replicas: pages.statuses(),
            },
            None => NodeReply::Refused("it is starting".into()),
        }
    }

    async fn claim(
        &self,
        cluster: hedgerow_env::ClusterId,
        root: Vec<hedgerow_protocol::GroupMember>,
    ) -> NodeReply {
        match accept_claim(&self.stores, cluster, root).await {
            Ok(own) if own != cluster => NodeReply::ClaimedElsewhere { cluster: own },
            Ok(_) => {
                self.claimed.notify_one();
                NodeReply::Claimed
            }
            Err(error) => {
                self.env.halt(error::of_superblock(&error));
                NodeReply::Refused(error.to_string())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_env::{GroupId, NodeId};
    use hedgerow_protocol::{MemberId, NodeRequest};

    use super::is_for_blanks;

    #[test]
    fn a_stranger_starts_no_replica() {
        let start = NodeRequest::StartReplica {
            group: GroupId(1),
            member: MemberId::default(),
            members: Vec::new(),
            initialise: true,
        };
        assert!(!is_for_blanks(&start));
        assert!(is_for_blanks(&NodeRequest::Describe));
        assert!(is_for_blanks(&NodeRequest::Heartbeat { from: NodeId(3) }));
    }
}
