//! The cluster of a plan: its nodes in the world, each running the production [`Node`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use hedgerow_disk::Store;
use hedgerow_env::{BlobName, Env, GroupId, HaltReason, StoreId, Tuning, event};
use hedgerow_node::{
    Exports, GroupTiming, IscsiConfig, NbdConfig, NfsConfig, Node, NodeConfig, NodeOptions,
    NvmeConfig, PoolConfig, StoreScale, Takeover,
};
use hedgerow_protocol::{Location, Residence};

use crate::oracles::counted::Counted;
use crate::oracles::durability_audit::Incarnations;
use crate::oracles::electorates::Electorates;
use crate::oracles::leaders::Leaders;
use crate::oracles::logs::Logs;
use crate::oracles::openings::{self, Openings};
use crate::oracles::references::References;
use crate::oracles::staging::StagedWrites;
use crate::world::{DiskIndex, FaultAction, NBD_PORT, NodeIndex, NodeSpec, Strike, World};

use super::asked_copies::AskedCopies;
use super::caches;
use super::clients::{Agents, run_agents};
use super::gone::Gone;
use super::healing::Alarm;
use super::hosts::route::CloudRoute;
use super::initiators::{PORTAL_PORT, run_initiators};
use super::key_server::KeyServer;
use super::large_io::with_large_blobs;
use super::other_disks::run_clients;
use super::plan::Plan;
use super::survival::{self, Survival};
use super::upgrades::Release;
use super::webhooks::Webhooks;

/// The RPC port of every node.
const PORT: u16 = 7100;

/// Where the pool of a disk lies.
pub(super) fn pool_directory(disk: DiskIndex) -> String {
    format!("pool-{}", disk.0)
}

/// What the data centre of this number is called.
pub(super) fn data_centre_name(number: u16) -> String {
    format!("dc-{number}")
}

/// The running cluster.
#[derive(Clone)]
pub struct Cluster(Arc<Inner>);

struct Inner {
    world: World,
    plan: Plan,
    manner: Manner,
    indexes: Vec<NodeIndex>,
    /// Where the initiators run; not one of the cluster's nodes.
    machine: NodeIndex,
    live: Mutex<BTreeMap<NodeIndex, Node>>,
    damage: Mutex<Damage>,
    /// What operators have had nodes run as.
    releases: Mutex<BTreeMap<NodeIndex, Release>>,
    incarnations: Incarnations,
    electorates: Electorates,
    leaders: Leaders,
    logs: Logs,
    counted: Counted,
    staged: StagedWrites,
    references: References,
    /// The clients that sit on the nodes, if any do.
    agents: Option<Arc<Agents>>,
    openings: Openings,
    alarm: Alarm,
    asked_copies: AskedCopies,
    key_server: Arc<KeyServer>,
    webhooks: Arc<Webhooks>,
    route: Arc<CloudRoute>,
    gone: Mutex<Gone>,
    rescue: Mutex<Rescue>,
}

/// How an operator starts nodes after a disaster.
#[derive(Debug, Default)]
pub(crate) struct Rescue {
    /// These start in recovery mode.
    pub(crate) in_recovery_mode: BTreeSet<NodeIndex>,
    /// These have that node as their only seed.
    pub(crate) seeds: BTreeMap<NodeIndex, NodeIndex>,
    /// Whether another drive takes over from a lost first pool, as in production.
    pub(crate) takeover: Takeover,
}

/// What was done to disks until now, and which were lost.
#[derive(Debug)]
struct Damage {
    survival: Survival,
    /// How many of the world's actions that has in it.
    known: usize,
    /// One that is lost again is named again: it takes another store along.
    lost: Vec<(NodeIndex, DiskIndex)>,
    /// Blobs of which this store's copy has rotten, while another was whole.
    rotten: BTreeMap<BlobName, StoreId>,
    /// No operator starts this node again.
    kept_down: Option<NodeIndex>,
}

/// The cluster that a node's stores belong to.
pub(super) fn cluster_of(node: &Node) -> Option<hedgerow_env::ClusterId> {
    node.stores().first()?.superblock().content().cluster
}

/// In what scenarios differ from tests that processes run, too.
struct Manner {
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
        let small_bytes = (plan.full_rebuild).map(|_| crate::full_rebuild::FullRebuild::POOL_BYTES);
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
    fn test(spares: u16, small_stores: bool) -> Self {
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
    #[must_use]
    pub fn start(world: &World, plan: &Plan, agents: Arc<Agents>) -> Self {
        Self::start_all(world, plan, Manner::scenario(plan), Some(agents))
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

    /// It applies from each node's next start on.
    pub(crate) fn rescue(&self) -> MutexGuard<'_, Rescue> {
        self.0.rescue.lock().expect("no panic under this lock")
    }

    fn start_all(world: &World, plan: &Plan, manner: Manner, agents: Option<Arc<Agents>>) -> Self {
        let machines = Self::add_machines(world, plan, &manner, agents.as_ref());
        Self::start_on(world, plan, manner, agents, machines)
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
        agents: Option<&Arc<Agents>>,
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
        match agents {
            Some(agents) => {
                let agents = Arc::clone(agents);
                drop(world.start(machine, move |env| {
                    Box::pin(run_initiators(Arc::clone(&agents), env))
                }));
            }
            None => drop(world.start_idle(machine)),
        }
        (indexes, machine)
    }

    fn start_on(
        world: &World,
        plan: &Plan,
        manner: Manner,
        agents: Option<Arc<Agents>>,
        (indexes, machine): (Vec<NodeIndex>, NodeIndex),
    ) -> Self {
        let cluster = Self(Arc::new(Inner {
            world: world.clone(),
            plan: plan.clone(),
            manner,
            indexes,
            machine,
            live: Mutex::default(),
            damage: Mutex::new(Damage {
                survival: Survival::new(plan),
                known: 0,
                lost: Vec::new(),
                rotten: BTreeMap::new(),
                kept_down: None,
            }),
            releases: Mutex::default(),
            incarnations: Incarnations::default(),
            electorates: Electorates::default(),
            leaders: Leaders::default(),
            logs: Logs::default(),
            counted: Counted::default(),
            staged: StagedWrites::default(),
            references: References::default(),
            agents,
            openings: Openings::default(),
            alarm: Alarm::default(),
            asked_copies: AskedCopies::default(),
            key_server: Arc::default(),
            webhooks: Arc::default(),
            route: Arc::default(),
            gone: Mutex::default(),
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
        drop(self.0.world.start(index, move |env| {
            let running = running.clone();
            Box::pin(async move { running.program(index, env).await })
        }));
    }

    /// Whether a node has ever been started.
    #[must_use]
    pub fn has_appeared(&self, index: NodeIndex) -> bool {
        self.0.world.incarnation(index) > 0
    }

    /// Has a node run as `release` from its next start on.
    pub(super) fn give_release(&self, index: NodeIndex, release: Release) {
        let mut releases = self.0.releases.lock().expect("no panic under this lock");
        releases.insert(index, release);
    }

    /// What a node runs as, or will from its next start on.
    pub(super) fn release(&self, index: NodeIndex) -> Release {
        let releases = self.0.releases.lock().expect("no panic under this lock");
        releases.get(&index).copied().unwrap_or(self.0.plan.release)
    }

    /// The feature level that a founder reports until an operator restarts it for the migration.
    fn claimed_level(&self, index: NodeIndex) -> Option<u16> {
        let releases = self.0.releases.lock().expect("no panic under this lock");
        let is_old = self.0.plan.is_founder(index) && !releases.contains_key(&index);
        self.0.plan.formed_at_level.filter(|_| is_old)
    }

    /// Whether every node runs as the newest release, or will from its next start on.
    pub(super) fn is_upgraded(&self) -> bool {
        (self.0.indexes.iter()).all(|index| self.release(*index) == Release::Newest)
    }

    /// Single calls of disks are struck, at any time, and the disks of the plan's faults that are lost with all
    /// that they held.
    pub(super) fn expect_damage(&self, strikes: &[Strike]) {
        let mut damage = self.damage();
        damage.survival.strike_calls(strikes);
        damage.lost = survival::lost_disks(&self.0.plan);
    }

    /// As of now.
    fn damage(&self) -> MutexGuard<'_, Damage> {
        let mut damage = self.0.damage.lock().expect("no panic under this lock");
        for op in self.0.world.done_to_disks(damage.known) {
            damage.survival.strikes(&op);
            damage.known += 1;
        }
        damage
    }

    /// What all that was done to disks until now comes to.
    pub(crate) fn survival(&self) -> Survival {
        self.damage().survival.clone()
    }

    /// Whether the node's disk may be damaged.
    pub(crate) fn is_damaged(&self, index: NodeIndex) -> bool {
        self.damage().survival.damaged().contains(&index)
    }

    /// Whether the node may have lost more than blobs: what its stores and metadata replicas know.
    pub(crate) fn is_deeply_damaged(&self, index: NodeIndex) -> bool {
        self.damage().survival.deeply_damaged().contains(&index)
    }

    /// Whether the node's disk may be damaged, or look so when it is read.
    pub(crate) fn may_look_damaged(&self, index: NodeIndex) -> bool {
        let damage = self.damage();
        damage.survival.damaged().contains(&index) || damage.survival.misread().contains(&index)
    }

    /// A copy of a blob rots, while another is whole.
    pub(super) fn note_rotten(&self, name: BlobName, store: StoreId) {
        self.damage().rotten.insert(name, store);
    }

    /// Whether one copy of the blob has rotten so.
    pub(super) fn has_rotten(&self, name: BlobName) -> bool {
        self.damage().rotten.contains_key(&name)
    }

    /// Whether that is the copy of this store, perhaps repaired since.
    pub(crate) fn is_rotten(&self, name: BlobName, store: StoreId) -> bool {
        self.damage().rotten.get(&name) == Some(&store)
    }

    /// Whether the node's disk may be damaged so that nothing tells what it lost.
    pub(crate) fn is_forgetful(&self, index: NodeIndex) -> bool {
        self.damage().survival.forgetful().contains(&index)
    }

    /// Whether the node's superblock may be lost, or say what it said before.
    pub(crate) fn may_be_misnamed(&self, index: NodeIndex) -> bool {
        self.damage().survival.misnamed().contains(&index)
    }

    /// A permanent loss takes these disks.
    pub(super) fn note_loss(&self, disks: Vec<(NodeIndex, DiskIndex)>) {
        let mut damage = self.damage();
        damage.survival.lose();
        damage.lost.extend(disks);
    }

    /// A drive of a running node is lost with all that it held.
    pub(super) fn note_pulled(&self, node: NodeIndex, disk: DiskIndex) {
        let mut damage = self.damage();
        damage.survival.strikes(&FaultAction::WipeDisk(node));
        damage.lost.push((node, disk));
    }

    /// Whether nothing may have damaged any copy.
    pub(super) fn is_unharmed(&self) -> bool {
        let damage = self.damage();
        damage.survival.damaged().is_empty() && damage.lost.is_empty()
    }

    /// Whether scattered rot has struck any copy.
    pub(super) fn has_rot(&self) -> bool {
        !self.damage().rotten.is_empty()
    }

    /// Keeps [`Self::start_again`] from starting this node, or none.
    pub(super) fn keep_down(&self, node: Option<NodeIndex>) {
        self.damage().kept_down = node;
    }

    /// Every copy that permanent losses took has been made again.
    pub(super) fn note_repair(&self) {
        self.damage().survival.repair();
    }

    /// How many times a disk was lost with all that it held.
    pub(super) fn lost_disks(&self) -> usize {
        self.damage().lost.len()
    }

    /// Whether a disk of the node was lost with all that it held.
    pub(super) fn has_lost_disks(&self, index: NodeIndex) -> bool {
        self.damage().lost.iter().any(|(node, _)| *node == index)
    }

    /// Whether everything goes on without this node's stores as well, even if nothing took the place of those
    /// that other nodes have lost.
    pub(super) fn can_do_without(&self, index: NodeIndex) -> bool {
        let damage = self.damage();
        let lost = damage.lost.iter().map(|(node, _)| *node);
        let lost: BTreeSet<NodeIndex> = lost.chain([index]).collect();
        let plan = &self.0.plan;
        // An operator may have lowered the first disk's copies.
        (plan.first_policies().iter())
            .all(|policy| lost.len() <= survival::budget(policy.replication_factor, plan.nodes))
    }

    /// Starts a node that is down. One that refused a damaged store gets empty disks before, as its
    /// message advises.
    pub(crate) fn start_again(&self, index: NodeIndex) {
        if self.damage().kept_down == Some(index) {
            return;
        }
        let world = &self.0.world;
        let refused = matches!(
            world.halted(index),
            Some(HaltReason::CannotServe(_) | HaltReason::RolledBack(_))
        );
        if refused && self.is_deeply_damaged(index) && world.wipe_disk(index) {
            let all = self.0.plan.disks().map(|disk| (index, disk));
            self.damage().lost.extend(all);
        }
        world.restart_if_down(index);
    }

    /// Empties a disk of a node that is down, if faults may have ruined its pool.
    pub(super) fn empty_if_damaged(&self, index: NodeIndex, disk: DiskIndex) {
        if self.is_deeply_damaged(index) && self.0.world.wipe_disk(index.disk(disk)) {
            self.damage().lost.push((index, disk));
        }
    }

    pub(crate) fn plan(&self) -> &Plan {
        &self.0.plan
    }

    /// What a store of a node is on.
    pub(crate) fn residence(&self, index: NodeIndex, store: &Store) -> Residence {
        let holds = |disk: &DiskIndex| store.directory() == pool_directory(*disk);
        let disk = self.plan().disks().find(holds);
        let disk = disk.expect("the pools of a node are those of the plan");
        self.plan().residence(index, disk)
    }

    /// What tasks in the background have found wrong.
    pub(super) fn alarm(&self) -> &Alarm {
        &self.0.alarm
    }

    /// What policies have been asked for.
    pub(crate) fn asked_copies(&self) -> &AskedCopies {
        &self.0.asked_copies
    }

    /// The key service of all nodes.
    pub(super) fn key_server(&self) -> &KeyServer {
        &self.0.key_server
    }

    /// What is lost for good, or removed.
    pub(super) fn gone(&self) -> MutexGuard<'_, Gone> {
        self.0.gone.lock().expect("no panic under this lock")
    }

    /// Runs `task` on the machine of the initiators, which never fails.
    pub(super) fn spawn(
        &self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        let machine = self.0.world.env(self.0.machine);
        let machine = machine.expect("the machine of the initiators runs as long as the world");
        machine.spawn(name, task);
    }

    /// What opened stores lacked.
    pub(super) fn openings(&self) -> &Openings {
        &self.0.openings
    }

    /// How many replicas a group has at most.
    pub(crate) fn group_replicas(&self) -> usize {
        match self.0.manner.scale {
            StoreScale::Extreme(extremes) => extremes.group_replicas,
            _ => hedgerow_pages::drivers::DriverConfig::default().replicas,
        }
    }

    /// The replicas' lives that were seen.
    pub(crate) fn incarnations(&self) -> &Incarnations {
        &self.0.incarnations
    }

    /// Who was seen in which group.
    pub(crate) fn electorates(&self) -> &Electorates {
        &self.0.electorates
    }

    /// Whether nobody who has had a say in a group can have forgotten what it said.
    pub(crate) fn remembers(&self, group: GroupId) -> bool {
        let damage = self.damage();
        let forgetful = damage.survival.forgetful();
        let electorates = &self.0.electorates;
        forgetful.is_empty() || electorates.remember(group, |node| forgetful.contains(&node))
    }

    /// The leaders that were seen.
    pub(crate) fn leaders(&self) -> &Leaders {
        &self.0.leaders
    }

    /// The entries of groups that were seen.
    pub(crate) fn logs(&self) -> &Logs {
        &self.0.logs
    }

    /// How far the replicas were seen to get.
    pub(crate) fn counted(&self) -> &Counted {
        &self.0.counted
    }

    /// The references that were seen.
    pub(crate) fn references(&self) -> &References {
        &self.0.references
    }

    /// The staged writes that were seen.
    pub(crate) fn staged(&self) -> &StagedWrites {
        &self.0.staged
    }

    pub(crate) fn world(&self) -> &World {
        &self.0.world
    }

    /// The machine of the initiators.
    #[must_use]
    pub fn machine(&self) -> NodeIndex {
        self.0.machine
    }

    /// Where a node's RPC answers.
    #[must_use]
    pub fn address(&self, index: NodeIndex) -> String {
        format!("{}:{PORT}", self.0.world.spec(index).name)
    }

    /// Where a node's portal answers.
    #[must_use]
    pub fn portal(&self, index: NodeIndex) -> String {
        format!("{}:{PORTAL_PORT}", self.0.world.spec(index).name)
    }

    /// Where a node serves NFS, if the plan has shares.
    pub(crate) fn nfs_address(&self, index: NodeIndex) -> String {
        let port = NfsConfig::DEFAULT_PORT;
        format!("{}:{port}", self.0.world.spec(index).name)
    }

    /// The receivers of buckets' events.
    pub(super) fn route(&self) -> &CloudRoute {
        &self.0.route
    }

    pub(super) fn webhooks(&self) -> &Webhooks {
        &self.0.webhooks
    }

    /// Where a node serves NVMe/TCP, if the plan has that class.
    pub(super) fn nvme_address(&self, index: NodeIndex) -> String {
        let port = NvmeConfig::DEFAULT_PORT;
        format!("{}:{port}", self.0.world.spec(index).name)
    }

    /// The nodes.
    #[must_use]
    pub fn indexes(&self) -> Vec<NodeIndex> {
        self.0.indexes.clone()
    }

    /// The production node that runs at `index` now.
    #[must_use]
    pub fn node(&self, index: NodeIndex) -> Option<Node> {
        self.0.world.env(index)?;
        self.live().get(&index).cloned()
    }

    /// Every production node that runs now.
    #[must_use]
    pub fn nodes(&self) -> Vec<(NodeIndex, Node)> {
        let nodes = self.indexes().into_iter();
        nodes
            .filter_map(|index| Some((index, self.node(index)?)))
            .collect()
    }

    fn live(&self) -> std::sync::MutexGuard<'_, BTreeMap<NodeIndex, Node>> {
        self.0.live.lock().expect("no panic under this lock")
    }

    fn config(&self, index: NodeIndex) -> NodeConfig {
        let spec = self.0.world.spec(index);
        let seeds = self
            .0
            .indexes
            .iter()
            .filter(|seed| self.0.plan.is_founder(**seed))
            .take(3)
            .map(|seed| self.address(*seed))
            .collect();
        let own = self.rescue().seeds.get(&index).copied();
        let seeds = own.map_or(seeds, |seed| vec![self.address(seed)]);
        let pool = |disk| PoolConfig {
            directory: pool_directory(disk),
            residence: self.0.plan.residence(index, disk),
            capacity_bytes: self.0.manner.pool_bytes,
        };
        NodeConfig {
            name: spec.name,
            listen: self.address(index),
            advertise: self.address(index),
            seeds,
            roles: self.0.plan.roles(index),
            location: Location {
                data_centre: spec.dc,
                rack: spec.rack,
            },
            pools: self.0.plan.disks().map(pool).collect(),
            iscsi: Some(IscsiConfig {
                listen: self.portal(index),
                exports: Exports::All,
                chap: None,
                advertise: None,
            }),
            nbd: (self.0.plan.nbd || self.0.plan.late_writes).then(|| NbdConfig {
                listen: format!("{}:{NBD_PORT}", self.0.world.spec(index).name),
                exports: Exports::All,
                advertise: None,
            }),
            shards: self.0.plan.shards,
            timing: self.0.manner.timing,
            scale: self.0.manner.scale,
            versions: self.release(index).versions(),
        }
    }

    /// What a simulated machine runs: the production node, and the clients that sit on it.
    async fn program(&self, index: NodeIndex, env: Env) {
        let env = env.with_tuning(self.0.plan.tuning.unwrap_or(Tuning::PLAIN));
        let env = self.0.key_server.connect(&self.0.world, &env);
        self.live().remove(&index);
        let watches = self.0.plan.watches_openings;
        let before = match watches {
            true => openings::held(&self.0.world, self).await,
            false => Vec::new(),
        };
        let mut options = NodeOptions::default();
        options.recovery = self.rescue().in_recovery_mode.contains(&index);
        options.feature_level = self.claimed_level(index);
        options.takeover = self.rescue().takeover;
        options.client_cache = caches::config(&env, &self.0.plan, self.0.agents.is_some());
        options.nfs = (self.0.plan.files).then(|| NfsConfig::new(self.nfs_address(index)));
        options.nvme = (self.0.plan.nvme || self.0.plan.late_writes)
            .then(|| NvmeConfig::new(self.nvme_address(index)));
        options.pair = super::hosts::pair_of(&self.0.plan, index);
        options.route = self.0.route.config((&self.0.world, &self.0.plan), index);
        options.pool_flash = self
            .0
            .plan
            .pool_flash(index, self.0.world.incarnation(index));
        let node = match super::several_disks::start(&env, self.config(index), options).await {
            Ok(node) => node,
            Err(error) => {
                event!(env, Error, "sim", "node did not start: {error}");
                env.halt(error.halt_reason());
                return;
            }
        };
        if let Some(mirror) = &self.0.plan.mirror {
            mirror.install_dialer(index, &node);
        }
        self.0.webhooks.connect(&self.0.world, &node);
        self.live().insert(index, node.clone());
        self.0.openings.compare(self, index, &before);
        match &self.0.agents {
            Some(agents) => {
                caches::watch(self, index, &node);
                let others = run_clients(agents, index, &node);
                futures_util::future::join(run_agents(agents, index, node.clone()), others).await;
            }
            None => std::future::pending().await,
        }
    }
}
