//! Starts a plan's nodes: their configuration, and the program that each machine runs.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use hedgerow_env::{BoxFuture, Env, OpenMode, Tuning, event};
use hedgerow_node::{
    Exports, GroupTiming, IscsiConfig, MARKER_FILE, NbdConfig, NfsConfig, Node, NodeConfig,
    NodeError, NodeOptions, NvmeConfig, PoolConfig, StoreScale,
};
use hedgerow_protocol::Location;

use super::{Cluster, Inner, caches, pair, peers};
use crate::oracles::openings;
use crate::oracles::watch::Watch;
use crate::plan::large_io::with_large_blobs;
use crate::plan::layout::pool_directory;
use crate::plan::{FullRebuild, Plan};
use crate::view::Records;
use crate::world::{NBD_PORT, NodeIndex, NodeSpec, World};

/// The clients of the first disk, which run on the cluster's machines.
pub(crate) trait Clients: Send + Sync {
    /// What the machine of the initiators runs.
    fn on_machine(self: Arc<Self>, env: Env) -> BoxFuture<'static, ()>;

    /// What runs beside a node for as long as the node lives.
    fn beside(self: Arc<Self>, index: NodeIndex, node: Node) -> BoxFuture<'static, ()>;
}

/// In what scenarios differ from tests that processes run, too.
pub(super) struct Manner {
    /// The number in the first node's name.
    first_number: u16,
    /// Nodes that are not started with the others.
    spares: u16,
    pool_bytes: u64,
    timing: GroupTiming,
    scale: StoreScale,
}

impl Manner {
    /// Small and quick, so that rare things happen within half a minute.
    fn scenario(plan: &Plan) -> Self {
        let journal_bytes = plan.tunables.map_or(0, |tunables| tunables.journal_bytes());
        let roomy_bytes = (2 * journal_bytes).max(256 << 20);
        let small_bytes = (plan.full_rebuild).map(|_| FullRebuild::POOL_BYTES);
        let small_bytes = small_bytes.or(plan.aged.map(|aged| aged.pool_bytes));
        let plain = Self {
            first_number: 0,
            spares: 0,
            pool_bytes: small_bytes.unwrap_or(roomy_bytes),
            // As many heartbeats to an election as by default.
            timing: GroupTiming {
                heartbeat: Duration::from_millis(333),
                election: Duration::from_millis(1_000),
            },
            scale: StoreScale::Simulation,
        };
        let has_large_blobs = plan.has_rows() || plan.has_erasure();
        let for_pieces = has_large_blobs.then(|| with_large_blobs(plan.tunables));
        let Some(tunables) = for_pieces.or(plan.tunables) else {
            return plain;
        };
        Self {
            timing: tunables.timing(),
            scale: StoreScale::Extreme(tunables.extremes()),
            ..plain
        }
    }

    /// As processes under test are configured.
    pub(crate) fn test(spares: u16, small_stores: bool) -> Self {
        Self {
            first_number: 1,
            spares,
            pool_bytes: 20 << 30,
            timing: GroupTiming::default(),
            scale: if small_stores {
                StoreScale::Trial
            } else {
                StoreScale::Workstation
            },
        }
    }
}

impl Cluster {
    /// Adds the plan's nodes to the world and starts them, with clients beside them.
    pub(crate) fn start(world: &World, plan: &Plan, clients: Arc<dyn Clients>) -> Self {
        Self::start_all(world, plan, Manner::scenario(plan), Some(clients))
    }

    /// Adds the plan's nodes to the world and starts them, and nothing else but a machine for
    /// whoever uses them. The last `spares` of them are not started yet.
    #[must_use]
    pub fn start_alone(world: &World, plan: &Plan, spares: u16, small_stores: bool) -> Self {
        let mut manner = Manner::test(spares, small_stores);
        manner.pool_bytes = plan.aged.map_or(manner.pool_bytes, |aged| aged.pool_bytes);
        Self::start_all(world, plan, manner, None)
    }

    /// As [`Cluster::start_alone`], with the small stores and quick timers of a scenario.
    pub(crate) fn start_small(world: &World, plan: &Plan, spares: u16) -> Self {
        let manner = Manner {
            spares,
            ..Manner::scenario(plan)
        };
        Self::start_all(world, plan, manner, None)
    }

    fn start_all(
        world: &World,
        plan: &Plan,
        manner: Manner,
        clients: Option<Arc<dyn Clients>>,
    ) -> Self {
        let machines = Self::add_machines(world, plan, &manner, clients.as_ref());
        Self::start_on(world, plan, manner, clients, machines)
    }

    /// As [`Cluster::start_small`], but the `first` nodes form one cluster and the rest another.
    pub(crate) fn start_two(world: &World, plan: &Plan, first: u16) -> [Self; 2] {
        let (mut indexes, machine) = Self::add_machines(world, plan, &Manner::scenario(plan), None);
        let rest = indexes.split_off(first.into());
        [indexes, rest]
            .map(|own| Self::start_on(world, plan, Manner::scenario(plan), None, (own, machine)))
    }

    /// Adds the plan's nodes to the world, and starts the machine of the initiators.
    fn add_machines(
        world: &World,
        plan: &Plan,
        manner: &Manner,
        clients: Option<&Arc<dyn Clients>>,
    ) -> (Vec<NodeIndex>, NodeIndex) {
        plan.knobs.apply();
        let spec_at = |name: &str, number| {
            let place = plan.place(NodeIndex(number));
            NodeSpec::new(name, &place.rack, &place.site)
        };
        let mut indexes = Vec::new();
        for number in 0..plan.nodes {
            let spec = spec_at(&format!("node-{}", number + manner.first_number), number);
            let mounts = plan.disks().skip(1).map(pool_directory);
            let mounts = mounts.chain(plan.has_caches().then(|| caches::MOUNT.to_owned()));
            let index = world.add_node(spec.with_disks_at(mounts.collect()));
            world.set_drift(index, plan.drift(index));
            indexes.push(index);
        }
        let machine = world.add_node(spec_at("initiators", 0));
        match clients {
            Some(clients) => {
                let clients = Arc::clone(clients);
                drop(world.start(machine, move |env| Arc::clone(&clients).on_machine(env)));
            }
            None => drop(world.start_idle(machine)),
        }
        (indexes, machine)
    }

    fn start_on(
        world: &World,
        plan: &Plan,
        manner: Manner,
        clients: Option<Arc<dyn Clients>>,
        machines: (Vec<NodeIndex>, NodeIndex),
    ) -> Self {
        let group_replicas = match manner.scale {
            StoreScale::Extreme(extremes) => extremes.group_replicas,
            _ => hedgerow_pages::drivers::DriverConfig::default().replicas,
        };
        let cluster = Self(Arc::new(Inner {
            records: Records::new(world, plan, machines, group_replicas),
            watch: Watch::default(),
            manner,
            releases: Mutex::default(),
            clients,
            key_server: Arc::default(),
            webhooks: Arc::default(),
            route: Arc::default(),
            kept_down: Mutex::default(),
            rescue: Mutex::default(),
        }));
        let begin = plan.nodes.saturating_sub(cluster.0.manner.spares);
        let first = cluster.indexes().into_iter().take(usize::from(begin));
        for index in first.filter(|index| plan.is_founder(*index)) {
            cluster.start_one(index);
        }
        cluster
    }

    /// Starts a node that was not started with the others.
    pub fn start_one(&self, index: NodeIndex) {
        let running = self.clone();
        drop(self.world().start(index, move |env| {
            let running = running.clone();
            Box::pin(async move { running.program(index, env).await })
        }));
    }

    /// The feature level that a founder reports until an operator restarts it for the migration.
    fn claimed_level(&self, index: NodeIndex) -> Option<u16> {
        let releases = self.0.releases.lock().expect("no panic under this lock");
        let is_old = self.plan().is_founder(index) && !releases.contains_key(&index);
        self.plan().formed_at_level.filter(|_| is_old)
    }

    pub(crate) fn config(&self, index: NodeIndex) -> NodeConfig {
        let spec = self.world().spec(index);
        let indexes = self.indexes();
        let seeds = indexes
            .iter()
            .filter(|seed| self.plan().is_founder(**seed))
            .take(3)
            .map(|seed| self.address(*seed))
            .collect();
        let own = self.rescue().seeds.get(&index).copied();
        let seeds = own.map_or(seeds, |seed| vec![self.address(seed)]);
        let pool = |disk| PoolConfig {
            directory: pool_directory(disk),
            residence: self.plan().residence(index, disk),
            capacity_bytes: self.0.manner.pool_bytes,
        };
        NodeConfig {
            name: spec.name,
            listen: self.address(index),
            advertise: self.address(index),
            seeds,
            roles: self.plan().roles(index),
            location: Location {
                data_centre: spec.dc,
                rack: spec.rack,
            },
            pools: self.plan().disks().map(pool).collect(),
            iscsi: Some(IscsiConfig {
                listen: self.portal(index),
                exports: Exports::All,
                chap: None,
                advertise: None,
            }),
            nbd: (self.plan().nbd || self.plan().late_writes).then(|| NbdConfig {
                listen: format!("{}:{NBD_PORT}", self.world().spec(index).name),
                exports: Exports::All,
                advertise: None,
            }),
            shards: self.plan().shards,
            timing: self.0.manner.timing,
            scale: self.0.manner.scale,
            versions: self.release(index).versions(),
        }
    }

    /// What a simulated machine runs: the production node, and the clients that sit on it.
    pub(crate) async fn program(&self, index: NodeIndex, env: Env) {
        let env = env.with_tuning(self.plan().tuning.unwrap_or(Tuning::PLAIN));
        let env = self.0.key_server.connect(self.world(), &env);
        self.0.records.live().remove(&index);
        let watches = self.plan().watches_openings;
        let before = match watches {
            true => openings::held(self.world(), self).await,
            false => Vec::new(),
        };
        let mut options = NodeOptions::default();
        options.recovery = self.rescue().in_recovery_mode.contains(&index);
        options.feature_level = self.claimed_level(index);
        options.takeover = self.rescue().takeover;
        options.client_cache = caches::config(&env, self.plan(), self.0.clients.is_some());
        options.nfs = (self.plan().files).then(|| NfsConfig::new(self.nfs_address(index)));
        options.nvme = (self.plan().nvme || self.plan().late_writes)
            .then(|| NvmeConfig::new(self.nvme_address(index)));
        options.pair = pair::pair_of(self.plan(), index);
        options.route = self.0.route.config((self.world(), self.plan()), index);
        options.pool_flash = self
            .plan()
            .pool_flash(index, self.world().incarnation(index));
        let node = match start(&env, self.config(index), options).await {
            Ok(node) => node,
            Err(error) => {
                event!(env, Error, "sim", "node did not start: {error}");
                env.halt(error.halt_reason());
                return;
            }
        };
        if let Some(mirror) = &self.plan().mirror {
            peers::install_dialer(mirror, index, &node);
        }
        self.0.webhooks.connect(self.world(), &node);
        self.0.records.live().insert(index, node.clone());
        self.0.watch.openings.compare(self, index, &before);
        match &self.0.clients {
            Some(clients) => {
                caches::watch(self, index, &node);
                Arc::clone(clients).beside(index, node).await;
            }
            None => std::future::pending().await,
        }
    }
}

/// Starts a node. Where its first disk alone was wiped, and the marker with it, the operator creates an
/// empty marker as the refusal advises.
pub(crate) async fn start(
    env: &Env,
    config: NodeConfig,
    options: NodeOptions,
) -> Result<Node, NodeError> {
    let advice = format!("create an empty {MARKER_FILE}");
    match Node::start_with(env.clone(), config.clone(), options.clone()).await {
        Err(NodeError::PoolMissing(reason)) if reason.contains(&advice) => {
            // If that fails, the node is refused again.
            drop(env.disk().open(MARKER_FILE, OpenMode::Create).await);
            Node::start_with(env.clone(), config, options).await
        }
        started => started,
    }
}
