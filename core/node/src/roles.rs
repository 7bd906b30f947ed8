//! The roles of a node as they start and stop: Pages' replicas and services, HBlock, the proxy and
//! its gateways.
//!
//! Does not: know the modules that use the roles, such as objects, conditions and the admin service.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::{join, join_all};
use hedgerow_disk::Recovery;
use hedgerow_env::{Env, GroupId, StoreId, VirtualDiskId, event};
use hedgerow_hblock::{DiskStore, HBlock, StorePromises};
use hedgerow_net::{GroupClient, Rpc, ServiceId};
use hedgerow_pages::drivers::Drivers;
use hedgerow_pages::host::PagesHost;
use hedgerow_pages::raft::{HostConfig, HostError};
use hedgerow_pages::root::RootMachine;
use hedgerow_pages::service::{CorruptionReports, GroupService, Replicas};
use hedgerow_pages::shard::ShardMachine;
use hedgerow_pages::{GroupReplica, Machine};
use hedgerow_protocol::{
    DiskRecord, GroupMember, GroupRecord, LEVEL_SAFE_DEFAULTS, MemberId, NodeReply,
    REFUSED_HOSTS_MAX, ROOT_GROUP, RefusedHost, Roles, SERVICE_GROUP,
};
use hedgerow_proxy::{ClientCacheConfig, Proxy, Volumes};

use crate::config::nfs::NfsConfig;
use crate::config::nvme::NvmeConfig;
use crate::config::{Exports, NodeConfig};
use crate::control::RootReplica;
use crate::error::RolesError;
use crate::forwarding::Forwarding;
use crate::gateways::{self, Gateway};
use crate::pair::{Pair, Served};
use crate::shares::Shares;
use crate::stores::Stores;
use crate::tenants::UsageReports;

/// Pause before the root's replica is tried again that found no room: room comes back by deletions.
const ROOM_PAUSE: Duration = Duration::from_secs(2);

/// How long a question about exports waits for a fresh disk list: less than its asker waits.
const EXPORTS_TIMEOUT: Duration = Duration::from_millis(300);

#[derive(Default)]
struct Parts {
    pages: Option<Arc<PagesHost>>,
    corrupt: CorruptionReports,
    hblock: Option<HBlock>,
    proxy: Option<Proxy>,
    /// None on a node without gateways of block disks.
    volumes: Option<Volumes>,
    shares: Option<Shares>,
    gateways: Vec<Arc<dyn Gateway>>,
    disk_metrics_off: bool,
    /// Until the proxy starts.
    client_cache: Option<ClientCacheConfig>,
    nfs: Option<NfsConfig>,
    nvme: Option<NvmeConfig>,
    pair: Option<Arc<Pair>>,
}

/// What runs at this node now.
pub(crate) struct Running {
    env: Env,
    rpc: Rpc,
    groups: GroupClient,
    parts: Mutex<Parts>,
    forwarding: Arc<Forwarding>,
}

impl Running {
    pub(crate) fn new(env: Env, forwarding: Arc<Forwarding>, groups: GroupClient) -> Arc<Self> {
        Arc::new(Self {
            env,
            rpc: forwarding.rpc.clone(),
            forwarding,
            groups,
            parts: Mutex::default(),
        })
    }

    pub(crate) fn env(&self) -> &Env {
        &self.env
    }

    pub(crate) fn groups(&self) -> &GroupClient {
        &self.groups
    }

    pub(crate) fn forwarding(&self) -> &Arc<Forwarding> {
        &self.forwarding
    }

    fn with<T>(&self, act: impl FnOnce(&mut Parts) -> T) -> T {
        act(&mut self.parts.lock().expect("no panic under this lock"))
    }

    pub(crate) fn pages(&self) -> Option<Arc<PagesHost>> {
        self.with(|parts| parts.pages.clone())
    }

    /// Whether a shard that is led here has been asked to rewrite a damaged blob.
    pub(crate) fn has_rewrites(&self) -> bool {
        !self.with(|parts| parts.corrupt.rewrites(self.env.now()).is_empty())
    }

    /// Opens Pages with every replica that the system store holds.
    pub(crate) async fn open_pages(
        &self,
        config: &NodeConfig,
        stores: &Stores,
        recovery: Recovery,
    ) -> Result<(), RolesError> {
        let directory = Arc::clone(self.groups.directory());
        let system = stores.system();
        let host = PagesHost::start(HostConfig {
            env: self.env.clone(),
            rpc: self.rpc.clone(),
            store: system.id(),
            node: stores.node,
            journal: system.journal().clone(),
            recovered: recovery.control,
            damaged: recovery.damaged,
            directory: stores.metadata_directory(),
            timing: config.scale.raft(config.timing),
            reserve_bytes: config.scale.state_reserve_bytes(),
            machines: Arc::new(machine_of),
            addresses: Arc::new(move |member| directory.address_of(member.node)),
        })
        .await?;
        let directory = Arc::clone(self.groups.directory());
        host.find_voters_with(Arc::new(move |group| {
            let table = directory.table();
            (table.group(group).map(|it| it.members.clone())).unwrap_or_default()
        }));
        if !config.roles.contains(Roles::HBLOCK) {
            host.scrub_pool_too(system.clone());
        }
        let host = Arc::new(host);
        self.with(|parts| parts.pages = Some(Arc::clone(&host)));
        let replicas: Arc<dyn Replicas> = host;
        let directory = Arc::clone(self.groups.directory());
        let service = GroupService::new(self.env.clone(), Arc::clone(&replicas), directory);
        self.with(|parts| parts.corrupt = service.corruption_reports());
        self.rpc
            .serve(ServiceId(SERVICE_GROUP), Arc::new(service.clone()));
        let shards = usize::try_from(config.shards).expect("checked: at most 1024");
        let drivers = config.scale.drivers(shards);
        Drivers::start(
            self.env.clone(),
            replicas,
            service,
            self.groups.clone(),
            drivers,
        );
        Ok(())
    }

    /// Runs the root's replica of this node, if it is one of the first members. Where there is no
    /// room for one, the node starts without, and goes on trying.
    pub(crate) async fn start_root(
        &self,
        stores: &Stores,
        root: &GroupRecord,
    ) -> Result<(), RolesError> {
        let own = root
            .members
            .iter()
            .find(|member| member.node == stores.node);
        let (Some(own), Some(host)) = (own, self.pages()) else {
            return Ok(());
        };
        if host.replica(ROOT_GROUP).is_some() {
            return Ok(());
        }
        match started_root(&host, own).await {
            Err(error) if error.may_pass() => {
                event!(self.env, Warn, "node", "the root's replica: {error}");
                let (env, own) = (self.env.clone(), own.clone());
                self.env.spawn("start-root", async move {
                    loop {
                        env.sleep(ROOM_PAUSE).await;
                        match started_root(&host, &own).await {
                            Ok(_) => return,
                            Err(error) if error.may_pass() => {}
                            Err(error) => {
                                event!(env, Warn, "node", "the root's replica: {error}");
                                return;
                            }
                        }
                    }
                });
                Ok(())
            }
            started => Ok(started?),
        }
    }

    /// Initialises the root group with its first `members`, at the node of the first of them.
    pub(crate) async fn initialise_root_replica(&self, members: &[GroupMember]) {
        if let Some(host) = self.pages()
            && let Some(own) = members.first()
        {
            let (machine, first) = (machine_of(ROOT_GROUP), Some(members.to_vec()));
            let starting = host.start_replica(ROOT_GROUP, own.clone(), machine, first);
            if let Err(error) = starting.await {
                event!(self.env, Info, "node", "initialising the root: {error}");
            }
        }
    }

    /// Starts the data service, the proxy and the gateways, as far as the roles ask for them.
    pub(crate) async fn start_data(
        &self,
        config: &NodeConfig,
        stores: &Stores,
        pools: Vec<DiskStore>,
    ) -> Result<(), RolesError> {
        if config.roles.contains(Roles::HBLOCK) {
            let hblock = HBlock::start(
                self.env.clone(),
                self.rpc.clone(),
                pools,
                self.groups.clone(),
                config.scale.hblock(),
            )
            .await?;
            self.with(|parts| parts.hblock = Some(hblock));
        }
        if config.roles.contains(Roles::PROXY) {
            let proxy = Proxy::start(
                self.env.clone(),
                self.rpc.clone(),
                self.groups.clone(),
                stores.node,
                config.scale.proxy(),
            );
            if let Some(pair) = self.pair() {
                proxy.join_pair(pair.gate.clone(), pair.config.lease);
            }
            if let Some(cache) = self.with(|parts| parts.client_cache.take()) {
                proxy.start_cache(cache);
            }
            self.with(|parts| {
                proxy.metrics().set_per_disk(!parts.disk_metrics_off);
                parts.proxy = Some(proxy.clone());
            });
            (self.env).spawn("secrets-key", proxy.secret_keys().clone().follow());
            let volumes = Volumes::new(proxy.clone());
            let (env, nvme) = (self.client_env(), self.with(|parts| parts.nvme.take()));
            let disks = (&volumes, proxy.groups());
            let gateways = gateways::start_all(&env, (config, nvme.as_ref()), disks).await?;
            if !gateways.is_empty() {
                volumes.start();
                self.with(|parts| {
                    parts.volumes = Some(volumes);
                    parts.gateways = gateways;
                });
            }
            self.start_shares(config, &proxy).await?;
        }
        Ok(())
    }

    /// Every proxy can hold shares, for their restores and to settle them. Clients need `[nfs]`.
    async fn start_shares(&self, config: &NodeConfig, proxy: &Proxy) -> Result<(), RolesError> {
        let nfs = self.with(|parts| parts.nfs.take());
        let exported = nfs.as_ref().map_or(&Exports::All, |nfs| &nfs.exports);
        let pair = self.pair().map(|pair| pair.config.name.clone());
        let shares = Shares::new(proxy, exported, &self.forwarding, pair.as_deref());
        self.with(|parts| parts.shares = Some(shares.clone()));
        if let Some(nfs) = &nfs {
            let env = self.client_env();
            let gateway = Box::pin(gateways::nfs::start(&env, config, nfs, &shares)).await?;
            self.with(|parts| parts.gateways.push(gateway));
        }
        Ok(())
    }

    /// The store whose replicas run here; none before Pages is open.
    pub(crate) fn pages_store(&self) -> Option<StoreId> {
        self.pages().map(|host| host.store())
    }

    /// Whether a replica of `group` runs here.
    pub(crate) fn runs(&self, group: GroupId) -> bool {
        self.pages()
            .is_some_and(|host| host.replica(group).is_some())
    }

    pub(crate) async fn start_replica(
        &self,
        group: GroupId,
        member: MemberId,
        members: Vec<GroupMember>,
        initialise: bool,
    ) -> NodeReply {
        let Some(host) = self.pages() else {
            return NodeReply::Refused("the node is starting".into());
        };
        let Some(own) = members.iter().find(|known| known.member == member).cloned() else {
            return NodeReply::Refused(format!("{member} is not among the members"));
        };
        let first = initialise.then_some(members);
        // A task of its own: the asker's deadline drops the request, never a start half-way.
        let (answer, result) = tokio::sync::oneshot::channel();
        self.env.spawn("start-replica", async move {
            let started = host
                .start_replica(group, own, machine_of(group), first)
                .await;
            drop(answer.send(started.map(|_| ())));
        });
        match result.await {
            Ok(Ok(())) => NodeReply::Started,
            Ok(Err(HostError::Exists { running, .. })) if self.runs_as(group, running) => {
                NodeReply::RunsAs(running)
            }
            Ok(Err(error)) => NodeReply::Refused(error.to_string()),
            Err(_) => NodeReply::Refused("the node is stopping".into()),
        }
    }

    /// Whether that replica runs whole, not damaged and waiting for entries.
    fn runs_as(&self, group: GroupId, member: MemberId) -> bool {
        let replica = self.pages().and_then(|host| host.replica(group));
        replica.is_some_and(|replica| replica.member() == member)
    }

    /// Finds this node's root replica.
    pub(crate) fn root_finder(self: &Arc<Self>) -> RootReplica {
        let this = Arc::clone(self);
        Arc::new(move || this.pages()?.replica(ROOT_GROUP))
    }

    pub(crate) fn replicas(&self) -> Vec<Arc<dyn GroupReplica>> {
        let Some(host) = self.pages() else {
            return Vec::new();
        };
        host.groups()
            .into_iter()
            .filter_map(|group| host.replica(group))
            .collect()
    }

    pub(crate) fn promises(&self) -> Vec<(StoreId, Arc<StorePromises>)> {
        self.with(|parts| {
            parts
                .hblock
                .as_ref()
                .map_or_else(Vec::new, HBlock::promises)
        })
    }

    pub(crate) fn hblock(&self) -> Option<HBlock> {
        self.with(|parts| parts.hblock.clone())
    }

    /// The connected hosts that the next feature level would refuse; none once it is in force.
    pub(crate) fn refused_hosts(&self) -> Vec<RefusedHost> {
        if self.groups.directory().view().state.feature_level >= LEVEL_SAFE_DEFAULTS {
            return Vec::new();
        }
        let gateways = self.gateways();
        let mut hosts = Vec::from_iter(gateways.iter().flat_map(|it| it.refused_hosts()));
        hosts.extend(crate::gateways::refused_certificates(&self.env));
        hosts.sort();
        hosts.dedup();
        hosts.truncate(REFUSED_HOSTS_MAX);
        hosts
    }

    pub(crate) fn damaged(&self) -> u64 {
        self.with(|parts| parts.hblock.as_ref().map_or(0, HBlock::damaged))
    }

    pub(crate) fn proxy(&self) -> Option<Proxy> {
        self.with(|parts| parts.proxy.clone())
    }

    pub(crate) fn set_client_cache(&self, cache: Option<ClientCacheConfig>) {
        self.with(|parts| parts.client_cache = cache);
    }

    pub(crate) fn set_nfs(&self, nfs: Option<NfsConfig>) {
        self.with(|parts| parts.nfs = nfs);
    }

    pub(crate) fn set_nvme(&self, nvme: Option<NvmeConfig>) {
        self.with(|parts| parts.nvme = nvme);
    }

    pub(crate) fn set_pair(&self, pair: Option<Arc<Pair>>) {
        self.with(|parts| parts.pair = pair);
    }

    pub(crate) fn pair(&self) -> Option<Arc<Pair>> {
        self.with(|parts| parts.pair.clone())
    }

    /// The seams for the gateways, whose clients only the active proxy of a pair serves.
    pub(crate) fn client_env(&self) -> Env {
        (self.pair()).map_or_else(|| self.env.clone(), |pair| pair.client_env.clone())
    }

    /// Begins to take part in the node's pair, if it has one.
    pub(crate) fn start_pair(&self) {
        if let (Some(pair), Some(proxy)) = (self.pair(), self.proxy()) {
            let served = Served {
                volumes: self.volumes(),
                shares: self.shares(),
            };
            self.env.spawn("pair", pair.run(proxy, served));
        }
    }

    pub(crate) fn shares(&self) -> Option<Shares> {
        self.with(|parts| parts.shares.clone())
    }

    pub(crate) fn set_disk_metrics(&self, enabled: bool) {
        self.with(|parts| {
            parts.disk_metrics_off = !enabled;
            if let Some(proxy) = &parts.proxy {
                proxy.metrics().set_per_disk(enabled);
            }
        });
    }

    pub(crate) fn gateways(&self) -> Vec<Arc<dyn Gateway>> {
        self.with(|parts| parts.gateways.clone())
    }

    pub(crate) fn volumes(&self) -> Option<Volumes> {
        self.with(|parts| parts.volumes.clone())
    }

    /// The disks that this node exports, with one URL for each gateway; only those of `names`.
    pub(crate) fn exports(&self, names: Option<&[String]>) -> Vec<(DiskRecord, String)> {
        let gateways = self.gateways();
        gateways.iter().flat_map(|one| one.exports(names)).collect()
    }

    /// Waits briefly until [`Running::exports`] has every disk that exists now.
    pub(crate) async fn refresh_exports(&self) {
        let volumes = async {
            if let Some(volumes) = self.volumes() {
                volumes.refresh(EXPORTS_TIMEOUT).await;
            }
        };
        let gateways = self.gateways();
        let others = gateways.iter().map(|one| one.refresh(EXPORTS_TIMEOUT));
        let others = join_all(others.collect::<Vec<_>>());
        join(volumes, others).await;
    }

    /// The clients that have a session at any gateway, by disk.
    pub(crate) fn clients(&self) -> Vec<(VirtualDiskId, String)> {
        let mut clients = self.volumes().map_or_else(Vec::new, |all| all.clients());
        clients.extend(self.gateways().iter().flat_map(|one| one.clients()));
        clients
    }

    /// Stops what runs, clients first.
    pub(crate) async fn shutdown(&self, usage: Option<&UsageReports>) {
        if let Some(volumes) = self.volumes() {
            volumes.stop();
        }
        let gateways = self.with(|parts| std::mem::take(&mut parts.gateways));
        join_all(gateways.iter().map(|gateway| gateway.stop())).await;
        if let Some(shares) = self.shares() {
            shares.shutdown().await;
        }
        if let Some(usage) = usage {
            usage.finish().await;
        }
        if let Some(proxy) = self.proxy() {
            proxy.shutdown().await;
        }
        let hblock = self.with(|parts| parts.hblock.take());
        if let Some(hblock) = hblock {
            hblock.shutdown().await;
        }
        if let Some(host) = self.pages() {
            host.shutdown().await;
        }
    }
}

/// Has the root's replica `own` run, unless it runs, waits, or is retired since: the group has handed
/// out another number then, or none.
async fn started_root(host: &PagesHost, own: &GroupMember) -> Result<(), HostError> {
    let machine = machine_of(ROOT_GROUP);
    match host
        .start_replica(ROOT_GROUP, own.clone(), machine, None)
        .await
    {
        Ok(_) | Err(HostError::Retired { .. } | HostError::Exists { .. }) => Ok(()),
        Err(error) => Err(error),
    }
}

/// The machine of a group: the root's, or a shard's.
fn machine_of(group: GroupId) -> Arc<dyn Machine> {
    if group == ROOT_GROUP {
        Arc::new(RootMachine)
    } else {
        Arc::new(ShardMachine)
    }
}
