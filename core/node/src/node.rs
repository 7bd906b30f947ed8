//! [`Node`]: one node from its start to its stop.
//!
//! Each public `async fn` only awaits a boxed future from a function that is never inlined.
//! Otherwise rustc would compile its body and drop glue again in every crate that awaits it.

mod process;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock};

use futures_util::future::{Either, select};
use hedgerow_disk::Recovery;
use hedgerow_disk::superblock::SuperblockError;
use hedgerow_env::{
    BoxFuture, ClusterId, Drain, Env, HaltReason, NodeId, Phase, StoreId, VirtualDiskId, event,
};
use hedgerow_net::{GroupClient, Rpc, ServiceId};
use hedgerow_protocol::{
    AdminReply, AdminRequest, NodeRecord, SERVICE_ADMIN, SERVICE_NODE, SecurityReport,
};
use hedgerow_proxy::Proxy;
use tokio::sync::Notify;

use crate::admin::{AdminEndpoint, AdminParts, AdminService, AdminState, Scheduler, ScrubRequests};
use crate::bootstrap;
use crate::compaction;
use crate::conditions::Conditions;
use crate::config::NodeConfig;
use crate::config::options::NodeOptions;
use crate::control::ControlSlot as _;
use crate::drive_watch;
use crate::drives::Drives;
use crate::error::{self, NodeError, RolesError};
use crate::forwarding::Forwarding;
use crate::gateways;
use crate::holding::Visits;
use crate::metrics::{self, StatusCache};
use crate::objects::{self, BucketVisitor, Objects};
use crate::pair::Pair;
use crate::pools;
use crate::recovery::dumps::Dumps;
use crate::recovery::hold;
use crate::recovery::mode::RecoveryMode;
use crate::refresh;
use crate::removal;
use crate::reserve;
use crate::roles::Running;
use crate::rollback::exchange;
use crate::service::{NodeEndpoint, NodeService};
use crate::shares::ShareVisitor;
use crate::start;
use crate::stores::Stores;
use crate::tenants::{self, UsageReports};
use crate::upgrade::gate;
use crate::watch;

/// A running node. Clones share it.
#[derive(Clone)]
pub struct Node(Arc<Inner>);

struct Inner {
    env: Env,
    config: NodeConfig,
    rpc: Rpc,
    groups: GroupClient,
    stores: Arc<Stores>,
    drives: Arc<Drives>,
    running: Arc<Running>,
    objects: Arc<Objects>,
    conditions: Arc<Conditions>,
    scrubs: Arc<ScrubRequests>,
    own: NodeRecord,
    claimed: Arc<Notify>,
    /// What it waits for while it gets into a cluster; none once it serves.
    admin_state: Arc<AdminState>,
    security: Arc<Mutex<Option<SecurityReport>>>,
    scraped_status: Arc<StatusCache>,
    usage: OnceLock<Arc<UsageReports>>,
}

impl Node {
    /// Opens the stores, listens, and begins to get into a cluster; the roles follow by themselves.
    ///
    /// # Errors
    /// [`NodeError`].
    pub async fn start(env: Env, config: NodeConfig) -> Result<Self, NodeError> {
        Self::start_as(env, config, None).await
    }

    /// The id of the node that `config` describes, which is drawn when its first pool is created.
    /// Creates or opens the pools, and closes them.
    ///
    /// # Errors
    /// [`NodeError`].
    pub async fn identify(env: Env, config: &NodeConfig) -> Result<NodeId, NodeError> {
        Self::identify_boxed(env, config).await
    }

    #[inline(never)]
    fn identify_boxed(env: Env, config: &NodeConfig) -> BoxFuture<'_, Result<NodeId, NodeError>> {
        Box::pin(async move {
            config.check()?;
            let (stores, _) = Stores::open(&env, config).await?;
            stores.close().await;
            Ok(stores.node)
        })
    }

    /// As [`Node::start`], for a process whose certificate names the node `certified`.
    ///
    /// # Errors
    /// [`NodeError`], also if the pools are another node's.
    pub async fn start_as(
        env: Env,
        config: NodeConfig,
        certified: Option<NodeId>,
    ) -> Result<Self, NodeError> {
        let options = NodeOptions {
            certified,
            ..NodeOptions::default()
        };
        Self::start_with(env, config, options).await
    }

    /// As [`Node::start`], with `options`.
    ///
    /// # Errors
    /// [`NodeError`].
    pub async fn start_with(
        env: Env,
        config: NodeConfig,
        options: NodeOptions,
    ) -> Result<Self, NodeError> {
        Self::start_boxed(env, config, options).await
    }

    #[inline(never)]
    fn start_boxed(
        env: Env,
        config: NodeConfig,
        options: NodeOptions,
    ) -> BoxFuture<'static, Result<Self, NodeError>> {
        Box::pin(Self::open(env, config, options))
    }

    async fn open(
        env: Env,
        mut config: NodeConfig,
        options: NodeOptions,
    ) -> Result<Self, NodeError> {
        config.check()?;
        options.check(&config)?;
        env.set_clock_readings(None);
        let _phase = env.phase(Phase::Recovery);
        let (stores, mut recoveries) = start::open_stores(&env, &config, &options).await?;
        start::add_contacts_to_seeds(&mut config, &stores);
        let limits = config.scale.rpc(config.versions);
        let (rpc, groups) = start::listen(&env, &config, &stores, options.recovery).await?;
        let directory = Arc::clone(groups.directory());
        let own = start::own_record(&config, &stores);
        let mut admin_state = AdminState::new(env.clone(), config.name.clone(), groups.clone());
        if options.recovery {
            let (found, seeds) = ((&stores, recoveries.remove(0)), config.seeds.clone());
            let mode = Box::pin(RecoveryMode::open(
                (&env, &groups),
                found,
                own.clone(),
                seeds,
            ));
            admin_state.enter_recovery_mode(mode.await);
        }
        let admin_state = Arc::new(admin_state);
        let forwarding = Forwarding::new(&rpc, &limits, stores.system().session());
        let running = Running::new(env.clone(), forwarding, groups.clone());
        running.set_client_cache(options.client_cache.clone());
        let exports = gateways::configured_exports(&config, options.nfs.as_ref());
        running.set_nfs(options.nfs.clone());
        running.set_nvme(options.nvme.clone());
        let route = options.route;
        running.set_pair(options.pair.map(|pair| Pair::new(&env, pair, route)));
        let objects = Arc::new(Objects::new(&objects::Parts {
            env: &env,
            rpc: &rpc,
            groups: &groups,
            running: &running,
            control: Arc::<AdminState>::downgrade(&admin_state),
            node: stores.node,
        }));
        let node = Self(Arc::new(Inner {
            drives: Drives::new(&env, &config, (&rpc, &directory), &stores, &running),
            conditions: Conditions::new(&running, &objects, &stores, own.clone(), exports),
            scrubs: Arc::default(),
            running,
            objects,
            env,
            config,
            rpc,
            groups,
            stores,
            own,
            claimed: Arc::default(),
            scraped_status: Arc::default(),
            usage: OnceLock::new(),
            admin_state,
            security: Arc::default(),
        }));
        node.serve(options.feature_level);
        if !options.recovery {
            node.spawn_main(recoveries);
        }
        Ok(node)
    }

    fn serve(&self, feature_level: Option<u16>) {
        let inner = &self.0;
        let service = Arc::new(NodeService {
            env: inner.env.clone(),
            record: inner.own.clone(),
            version: inner.config.versions.newest,
            claimed_level: feature_level,
            stores: Arc::clone(&inner.stores),
            drives: Arc::clone(&inner.drives),
            directory: Arc::clone(inner.groups.directory()),
            groups: inner.groups.clone(),
            running: Arc::clone(&inner.running),
            objects: Arc::clone(&inner.objects),
            conditions: Arc::clone(&inner.conditions),
            scrubs: Arc::clone(&inner.scrubs),
            claimed: Arc::clone(&inner.claimed),
            security: Arc::clone(&inner.security),
            inspector: Arc::clone(&inner.admin_state.inspector),
            recovery: inner.admin_state.recovery.clone(),
            dumps: Dumps::default(),
            arbiter: Mutex::default(),
        });
        inner
            .rpc
            .serve(ServiceId(SERVICE_NODE), Arc::new(NodeEndpoint(service)));
        let admin_state = AdminEndpoint(Arc::clone(&inner.admin_state));
        inner
            .rpc
            .serve(ServiceId(SERVICE_ADMIN), Arc::new(admin_state));
        let waiting = Arc::clone(&inner.admin_state).warn_while_closed();
        inner.env.spawn("waiting", waiting);
        let check = pools::warn_if_oversized(inner.env.clone(), inner.config.pools.clone());
        inner.env.spawn("pool-sizes", check);
    }

    fn spawn_main(&self, recoveries: Vec<Recovery>) {
        let node = self.clone();
        self.0.env.spawn("node-main", async move {
            if let Err(error) = node.main(recoveries).await {
                node.halt_over(&error);
            }
        });
        let system = self.0.stores.system().clone();
        let stores = &self.0.stores;
        let pages = (stores.has_metadata_in_pool()).then(|| stores.metadata_directory());
        for store in [system].into_iter().chain(stores.host_of_first_pool()) {
            let room = reserve::keep(self.0.env.clone(), store, pages.clone());
            self.0.env.spawn("room", room);
        }
        // From the start on: its replicas may lead before the node serves.
        let probing = drive_watch::probe(self.0.env.clone(), Arc::clone(stores));
        self.0.env.spawn("drive-watch", probing);
        let (env, running) = (self.0.env.clone(), Arc::clone(&self.0.running));
        let stepping_down = drive_watch::step_down_while_hung(env, Arc::clone(stores), running);
        self.0.env.spawn("step-down", stepping_down);
        for store in self.0.stores.all() {
            crate::stores::watch(&self.0.env, &store);
        }
    }

    fn spawn_refreshers(&self) {
        let inner = &self.0;
        let (admin_state, root) = (Arc::clone(&inner.admin_state), inner.running.root_finder());
        let buckets = BucketVisitor::new(&inner.objects, inner.groups.clone());
        let visits = Arc::new(Visits::new(&inner.env, Arc::clone(&root), buckets));
        let admin = Arc::clone(&admin_state);
        let shares = ShareVisitor::new(admin);
        let shares = Arc::new(Visits::new(&inner.env, Arc::clone(&root), shares));
        let scheduler = Scheduler::new(inner.env.clone(), admin_state, root);
        let fresh = refresh::keep_fresh(
            inner.env.clone(),
            inner.groups.clone(),
            inner.own.node,
            inner.running.root_finder(),
            (scheduler, visits, shares),
        );
        inner.env.spawn("directory", fresh);
        let replicas = refresh::keep_replicas(
            inner.env.clone(),
            Arc::clone(inner.groups.directory()),
            Arc::clone(&inner.running),
        );
        inner.env.spawn("replicas", replicas);
        let directory = Arc::clone(inner.groups.directory());
        let removal = removal::halt_when_removed(inner.env.clone(), directory, inner.own.node);
        inner.env.spawn("removal", removal);
        let admin_state = Arc::clone(&inner.admin_state);
        let contacts = bootstrap::contacts::keep(
            inner.env.clone(),
            Arc::clone(&inner.stores),
            inner.groups.clone(),
            inner.config.seeds.clone(),
            move || admin_state.waits_for().is_some(),
        );
        inner.env.spawn("contacts", contacts);
        let watching = watch::watch_peers(
            inner.env.clone(),
            inner.groups.clone(),
            Arc::clone(&inner.stores),
            Arc::clone(&inner.conditions),
            inner.config.scale.drivers(1).down_after,
        );
        inner.env.spawn("watch-peers", watching);
        let (env, admin_state) = (inner.env.clone(), Arc::clone(&inner.admin_state));
        let driver = move || Some(Arc::clone(admin_state.service()?.mirror_driver()));
        let driving = crate::mirroring::drive_mirrors(env, driver);
        inner.env.spawn("mirrors", driving);
    }

    fn spawn_store_reports(&self) {
        let inner = &self.0;
        let reporting = watch::stores::keep_reported(
            inner.env.clone(),
            inner.groups.clone(),
            Arc::clone(&inner.stores),
            inner.own.clone(),
        );
        inner.env.spawn("store-reports", reporting);
    }

    async fn main(&self, mut recoveries: Vec<Recovery>) -> Result<(), RolesError> {
        let inner = &self.0;
        let stores = inner.stores.all().into_iter().zip(&mut recoveries);
        let pools =
            stores.map(|(store, found)| (store.id(), inner.stores.for_hblock(&store, found)));
        let mut pools = Vec::from_iter(pools);
        let system = recoveries.remove(0);
        let recovery = inner.env.phase(Phase::Recovery);
        inner
            .running
            .open_pages(&inner.config, &inner.stores, system)
            .await?;
        drop(recovery);
        let cluster = self.enter_or_be_claimed().await?;
        inner
            .admin_state
            .wait_for("waiting for the cluster's majority");
        self.show_identity();
        if let Some(nodes) = bootstrap::founding_nodes(&inner.stores) {
            bootstrap::claim_seeds(&inner.env, &inner.groups, &inner.own, cluster, &nodes).await;
        }
        inner.stores.record_membership(cluster).await;
        if bootstrap::kept_root(&inner.stores).is_some() {
            self.run_root().await?;
        } else {
            self.await_late_claim();
        }
        self.spawn_refreshers();
        if let Some(nodes) = bootstrap::founding_nodes(&inner.stores) {
            start::initialise_cluster(&inner.running, cluster, nodes).await;
            inner.stores.forget_value(bootstrap::FOUNDING_KEY).await?;
        }
        if let Err(reason) = start::join(&inner.env, &inner.groups, &inner.own, &inner.stores).await
        {
            inner.env.halt(reason);
            return Ok(());
        }
        gate::pass(&inner.env, &inner.groups, &inner.admin_state).await;
        self.spawn_store_reports();
        watch::read_clocks(&inner.env, &inner.groups, inner.own.node).await;
        pools.retain(|(id, _)| inner.stores.all().iter().any(|store| store.id() == *id));
        self.start_data(pools.into_iter().map(|(_, pool)| pool).collect())
            .await?;
        let (env, name) = (&inner.env, &inner.config.name);
        event!(env, Info, "node", "{name} serves in cluster {cluster}");
        exchange::keep_known(
            inner.env.clone(),
            inner.rpc.clone(),
            inner.own.node,
            Arc::clone(inner.groups.directory()),
            || self.show_identity(),
        )
        .await;
        Ok(())
    }

    /// Starts the roles that serve data, and then answers operators.
    async fn start_data(&self, pools: Vec<hedgerow_hblock::DiskStore>) -> Result<(), RolesError> {
        let inner = &self.0;
        let running = &inner.running;
        (running.start_data(&inner.config, &inner.stores, pools)).await?;
        let mut parts = AdminParts::new(inner.env.clone(), inner.rpc.clone(), inner.groups.clone());
        if let Some(proxy) = running.proxy() {
            parts.secret_keys = proxy.secret_keys().clone();
            parts.tenants = proxy.tenants().clone();
            parts.proxy = Some(proxy);
        }
        let (env, groups, own) = (&inner.env, &inner.groups, inner.own.node);
        (inner.usage)
            .get_or_init(|| UsageReports::start(env, groups, &inner.stores, parts.tenants.clone()));
        let asking =
            tenants::keep_allotted(env.clone(), groups.clone(), own, parts.tenants.clone());
        env.spawn("allotments", asking);
        parts.catalog = running.volumes();
        parts.signer = Arc::clone(&inner.admin_state.signer);
        parts.dialer = Arc::clone(&inner.admin_state.peer_dialer);
        parts.inspector = Arc::clone(&inner.admin_state.inspector);
        parts.webhooks = inner.objects.webhooks().clone();
        parts.objects = Some(inner.objects.store());
        parts.metadata_directory = inner.stores.metadata_directory();
        hold::start(&inner.env, &inner.stores, &inner.groups, running.hblock());
        let recoveries = compaction::start(running);
        inner.conditions.start(recoveries);
        running.start_pair();
        inner.drives.begin().await;
        if inner.conditions.has_untried_keys() {
            // Otherwise its first status would call a node without the master key healthy.
            inner.admin_state.wait_for("trying its key service");
            inner.conditions.until_keys_tried().await;
        }
        let admin = Arc::new(AdminService::new(parts));
        inner.admin_state.open(Arc::clone(&admin));
        if inner.stores.has_taken_over() {
            let (env, former) = (inner.env.clone(), inner.stores.former_ids());
            let removing = removal::remove_former_ids(env, Arc::clone(admin.nodes()), former);
            inner.env.spawn("former-ids", removing);
        }
        let emptying = Arc::clone(admin.trash()).keep_emptied(running.root_finder());
        inner.env.spawn("trash", emptying);
        env.spawn("usage-samples", admin.keep_sampled(running.root_finder()));
        let (tasks, scrubs) = (Arc::clone(admin.tasks()), Arc::clone(&inner.scrubs));
        (inner.env).spawn("scrubs", tasks.follow_scrubs(inner.own.node, scrubs));
        let kms = Arc::clone(admin.kms());
        let conditions = Arc::clone(&inner.conditions);
        let watching = Arc::clone(&kms).watch_bucket_keys(running.root_finder(), conditions);
        inner.env.spawn("bucket-keys", watching);
        inner.env.spawn("secrets-sweep", kms.sweep_secrets());
        Ok(())
    }

    /// Gets into a cluster, by asking seeds or by being claimed.
    async fn enter_or_be_claimed(&self) -> Result<ClusterId, SuperblockError> {
        let _phase = self.0.env.phase(Phase::Formation);
        let inner = &self.0;
        let tell = |reason: &str| self.0.admin_state.wait_for(reason);
        let entering = bootstrap::enter_cluster(
            &inner.env,
            &inner.stores,
            &inner.groups,
            &inner.own,
            &inner.config.seeds,
            &tell,
        );
        let entering = std::pin::pin!(entering);
        // A claim may come while seeds are being asked. What waits for it here must end with this
        // function: it would swallow the news of a late claim.
        let claimed = std::pin::pin!(inner.claimed.notified());
        match select(entering, claimed).await {
            Either::Left((cluster, _)) => cluster,
            Either::Right(((), _)) => Ok(inner
                .stores
                .cluster()
                .expect("a claim is durable before it is told")),
        }
    }

    /// Stops the node over a role that cannot start.
    fn halt_over(&self, error: &RolesError) {
        let env = &self.0.env;
        event!(env, Error, "node", "{error}");
        env.halt(match self.0.stores.system().journal().is_stopped() {
            // Whatever the role says of it: it is the consequence of a store that stopped.
            Some(stopped) if !stopped.is_clean => {
                HaltReason::DiskFailed(format!("{stopped}; {error}"))
            }
            _ => error::of_roles(error),
        });
    }

    /// Starts this node's replica of the root, if it is one of the root's first members.
    async fn run_root(&self) -> Result<(), RolesError> {
        let inner = &self.0;
        if let Some(root) = bootstrap::kept_root(&inner.stores) {
            let newest = bootstrap::contacts::known_root(&inner.stores);
            let newest = newest.unwrap_or_else(|| root.clone());
            inner.groups.directory().bootstrap_root(newest);
            inner.running.start_root(&inner.stores, &root).await?;
        }
        Ok(())
    }

    /// A seed that heard of the cluster from another before the founder's claim reached it has
    /// joined without knowing the root. The claim still comes, and the root may need this very
    /// member for its majority.
    fn await_late_claim(&self) {
        let node = self.clone();
        self.0.env.spawn("late-claim", async move {
            node.0.claimed.notified().await;
            if let Err(error) = node.run_root().await {
                node.halt_over(&error);
            }
        });
    }

    /// Shows the cluster and the newest stamps in handshakes.
    fn show_identity(&self) {
        self.0.stores.show_in(&self.0.rpc);
    }

    /// The node's seams.
    #[must_use]
    pub fn env(&self) -> &Env {
        &self.0.env
    }

    /// The node's identity.
    #[must_use]
    pub fn id(&self) -> NodeId {
        self.0.own.node
    }

    /// What it waits for before it can serve, for people; none once it serves.
    #[must_use]
    pub fn waits_for(&self) -> Option<String> {
        self.0.admin_state.waits_for()
    }

    /// Whether another drive could take over from its first pool at the next start.
    #[must_use]
    pub fn has_spare_drive(&self) -> bool {
        self.0.stores.has_spare_drive()
    }

    /// Completes when an operator has removed the drive of its first pool. The caller then stops the
    /// node and starts it again, with a [`Takeover`](crate::Takeover) other than `Never`.
    pub fn first_drive_removed(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.0.stores.first_drive_removed())
    }

    /// Where its RPC server really listens.
    #[must_use]
    pub fn rpc_address(&self) -> String {
        self.0.rpc.local_address().to_owned()
    }

    /// Where its iSCSI portal listens, once it does.
    #[must_use]
    pub fn portal_address(&self) -> Option<String> {
        let mut all = self.0.running.gateways().into_iter();
        let portal = all.find(|gateway| gateway.service() == gateways::iscsi::SERVICE)?;
        Some(portal.address().to_owned())
    }

    /// The URL of each gateway that listens, by its service: `iscsi`, `nbd`, `nvme` or `nfs`.
    #[must_use]
    pub fn endpoints(&self) -> BTreeMap<&'static str, String> {
        let all = self.0.running.gateways().into_iter();
        all.map(|one| {
            (
                one.service(),
                format!("{}://{}", one.service(), one.address()),
            )
        })
        .collect()
    }

    /// Whether its roles run and its gateways, if it has any, know the cluster's disks.
    #[must_use]
    pub fn is_serving(&self) -> bool {
        let running = &self.0.running;
        self.waits_for().is_none() && running.volumes().is_none_or(|all| all.is_loaded())
    }

    /// The clients that have a session at any of its gateways, by disk.
    #[must_use]
    pub fn clients(&self) -> Vec<(VirtualDiskId, String)> {
        self.0.running.clients()
    }

    /// Its proxy, once it runs.
    #[must_use]
    pub fn proxy(&self) -> Option<Proxy> {
        self.0.running.proxy()
    }

    #[cfg(test)]
    pub(crate) fn volumes(&self) -> Option<hedgerow_proxy::Volumes> {
        self.0.running.volumes()
    }

    /// What it knows of the cluster.
    #[must_use]
    pub fn groups(&self) -> &GroupClient {
        &self.0.groups
    }

    /// The cluster's buckets, for gateways. Requests wait until the node serves.
    #[must_use]
    pub fn objects(&self) -> hedgerow_namespace::ObjectStore {
        self.0.objects.store_for_clients()
    }

    /// The seams for a gateway that the caller starts. In a pair, their listeners serve only while
    /// this node is the active one.
    #[must_use]
    pub fn client_env(&self) -> Env {
        self.0.running.client_env()
    }

    /// In a pair, where such a gateway counts its requests, so that a handover lets them end.
    #[must_use]
    pub fn drain(&self) -> Option<Drain> {
        self.0.running.pair().map(|pair| pair.drain.clone())
    }

    /// False on a node of a pair, unless it is the active one and its lease holds.
    #[must_use]
    pub fn is_active(&self) -> bool {
        (self.0.running.pair()).is_none_or(|pair| pair.gate.is_open())
    }

    /// Hands its clients over to the other node of its pair, for good. Call it before stopping a
    /// gateway, whose clients would otherwise find a closed port.
    pub async fn leave_pair(&self) {
        self.leave_pair_boxed().await
    }

    #[inline(never)]
    fn leave_pair_boxed(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if let Some(pair) = self.0.running.pair() {
                pair.leave().await;
            }
        })
    }

    /// The shares that it offers, for gateways; once its proxy runs.
    #[must_use]
    pub fn shares(&self) -> Option<Arc<dyn hedgerow_namespace::files::ShareService>> {
        Some(Arc::new(self.0.running.shares()?))
    }

    /// Releases a share now, even if clients are using it; their next request attaches it again.
    /// Returns whether it is no longer held here.
    pub async fn release_share(&self, disk: VirtualDiskId) -> bool {
        self.release_share_boxed(disk).await
    }

    #[inline(never)]
    fn release_share_boxed(&self, disk: VirtualDiskId) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            match self.0.running.shares() {
                Some(shares) => shares.release(disk).await,
                None => true,
            }
        })
    }

    #[cfg(test)]
    pub(crate) fn rpc(&self) -> &Rpc {
        &self.0.rpc
    }

    /// Its stores, for oracles and status.
    #[must_use]
    pub fn stores(&self) -> Vec<hedgerow_disk::Store> {
        self.0.stores.all()
    }

    /// What its stores promise in this life, for oracles.
    #[must_use]
    pub fn promises(&self) -> Vec<(StoreId, Arc<hedgerow_hblock::StorePromises>)> {
        self.0.running.promises()
    }

    #[cfg(test)]
    pub(crate) fn pages(&self) -> Option<Arc<hedgerow_pages::host::PagesHost>> {
        self.0.running.pages()
    }

    /// Its replicas, for oracles and status.
    #[must_use]
    pub fn replicas(&self) -> Vec<Arc<dyn hedgerow_pages::GroupReplica>> {
        self.0.running.replicas()
    }

    /// Its metrics and the cluster's, in Prometheus's text format. Takes two seconds at most.
    pub async fn metrics_text(&self) -> String {
        self.metrics_text_boxed().await
    }

    #[inline(never)]
    fn metrics_text_boxed(&self) -> BoxFuture<'_, String> {
        Box::pin(async move {
            let inner = &self.0;
            let security = inner
                .security
                .lock()
                .expect("no panic under this lock")
                .clone();
            let sources = metrics::Sources {
                env: &inner.env,
                own: &inner.own,
                stores: &inner.stores,
                running: &inner.running,
                objects: &inner.objects,
                conditions: &inner.conditions,
                control: inner.admin_state.control(),
                status: &inner.scraped_status,
                security,
            };
            metrics::text(sources).await
        })
    }

    /// Turns the metrics of single disks on, which is the default, or off.
    pub fn set_disk_metrics(&self, enabled: bool) {
        self.0.running.set_disk_metrics(enabled);
    }

    /// Answers an operator's request as the RPC service would.
    pub async fn admin(&self, request: AdminRequest) -> AdminReply {
        self.admin_as(&hedgerow_protocol::Principal::local(), request)
            .await
    }

    /// As [`Node::admin`], for a caller that a front end in this process has authenticated.
    pub async fn admin_as(
        &self,
        principal: &hedgerow_protocol::Principal,
        request: AdminRequest,
    ) -> AdminReply {
        self.0.admin_state.reply(principal, None, request).await
    }

    /// Stops in order: clients first, then the data service, then the groups, then the stores.
    pub async fn shutdown(&self) {
        self.shutdown_boxed().await
    }

    #[inline(never)]
    fn shutdown_boxed(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.leave_pair().await;
            self.0.objects.shutdown().await;
            let usage = self.0.usage.get().map(Arc::as_ref);
            self.0.running.shutdown(usage).await;
            self.0.rpc.shutdown().await;
            self.0.stores.close().await;
        })
    }
}
