//! Whole nodes in one process, on a network and disks in memory.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hedgerow_admin::{AdminClient, LocalNode};
use hedgerow_disk::testing::FaultDisk;
use hedgerow_env::{
    AbortOnDrop, BoxFuture, Clock, Env, EnvParts, HaltReason, Instant, Seeds, TaskHandle, Tasks,
    WallTime,
};
use hedgerow_net::VersionRange;
use hedgerow_net::testing::{MemoryNetwork, TestParts};
use hedgerow_protocol::{AdminReply, AdminRequest, Principal};
use tokio::sync::oneshot;

use super::config;
use crate::Node;
use crate::admin::{AdminParts, AdminService};
use crate::config::{Exports, IscsiConfig, NodeConfig, StoreScale};

/// In virtual time: enough to form a cluster, or to move every replica of a node.
pub(super) const A_WHILE: Duration = Duration::from_secs(30);

/// Tasks that all end when the node halts or is killed.
pub(super) struct Process {
    tasks: Arc<dyn Tasks>,
    /// `None` once it has stopped.
    running: Mutex<Option<Vec<AbortOnDrop>>>,
    pub(super) halted: Mutex<Option<HaltReason>>,
}

impl Process {
    pub(super) fn kill(&self) {
        let tasks = self.running.lock().unwrap().take();
        drop(tasks);
    }
}

/// Lets the caller and the process both abort a task.
struct Shared(Arc<TaskHandle>);

impl hedgerow_env::AbortHandle for Shared {
    fn abort(&self) {
        self.0.abort();
    }
}

impl Tasks for Process {
    fn spawn(&self, name: &'static str, future: BoxFuture<'static, ()>) -> TaskHandle {
        let task = Arc::new(self.tasks.spawn(name, future));
        let handle = || TaskHandle::new(Arc::new(Shared(Arc::clone(&task))));
        match &mut *self.running.lock().unwrap() {
            Some(running) => running.push(handle().abort_on_drop()),
            None => task.abort(),
        }
        handle()
    }

    fn blocking(
        &self,
        name: &'static str,
        job: Box<dyn FnOnce() + Send>,
    ) -> BoxFuture<'static, ()> {
        self.tasks.blocking(name, job)
    }

    fn halt(&self, reason: HaltReason) {
        *self.halted.lock().unwrap() = Some(reason);
        self.kill();
    }
}

pub(super) struct Machine {
    pub(super) node: Node,
    pub(super) process: Arc<Process>,
    pub(super) disk: Arc<FaultDisk>,
}

impl Machine {
    pub(super) fn id(&self) -> String {
        format!("{:016x}", self.node.id().0)
    }

    /// A client that acts as `principal` through this node.
    pub(super) fn client(&self, principal: Principal) -> AdminClient {
        let node = Arc::new(InProcess(self.node.clone()));
        AdminClient::local(self.node.env().clone(), node, principal)
    }

    pub(super) fn admin(&self) -> AdminClient {
        self.client(Principal::local())
    }

    /// Flips a byte of a block full of `fill`, once that is in an extent file. Returns where.
    pub(super) async fn corrupt_block_of(&self, fill: u8) -> (String, u64) {
        for _ in 0..600 {
            for path in (self.disk.paths("").iter()).filter(|path| path.contains("extents/")) {
                let content = self.disk.content(path);
                if let Some(at) = content.chunks(1024).position(|it| it == [fill; 1024]) {
                    self.disk.rot(path, at as u64 * 1024, 1);
                    return (path.clone(), at as u64 * 1024);
                }
            }
            self.node.env().sleep(Duration::from_secs(1)).await;
        }
        panic!("no extent file has the block");
    }

    /// A service of its own on this node's groups.
    /// Lets every host use the disks that a test creates, without an entry in the audit log. An older
    /// cluster does so unasked.
    pub(super) async fn open_new_disks(&self) {
        let groups = self.node.groups();
        let Ok(view) = groups.cluster_view(A_WHILE).await else {
            return;
        };
        let row = &view.state.settings;
        let (revision, mut settings) = (row.revision, row.settings.clone());
        if settings.closes_new_disks(view.state.feature_level) {
            settings.set_closes_new_disks(false);
            let command = hedgerow_protocol::RootCommand::SetSettings { revision, settings };
            groups.root_command(command, A_WHILE).await.unwrap();
        }
    }

    pub(super) fn service(&self) -> AdminService {
        let (env, groups) = (self.node.env().clone(), self.node.groups().clone());
        AdminService::new(AdminParts::new(env, self.node.rpc().clone(), groups))
    }
}

/// Answers in a task of the node, which ends when the node is killed.
struct InProcess(Node);

impl LocalNode for InProcess {
    fn admin(&self, principal: Principal, request: AdminRequest) -> BoxFuture<'static, AdminReply> {
        let (node, (answer, answered)) = (self.0.clone(), oneshot::channel());
        self.0.env().spawn("admin-request", async move {
            answer.send(node.admin_as(&principal, request).await).ok();
        });
        let died = |_| AdminReply::Unknown("the node has stopped".into());
        Box::pin(async move { answered.await.unwrap_or_else(died) })
    }
}

/// A clock whose wall time advances with virtual time, alike on every node but for the offset of
/// the node with this number.
struct WithWallTime(Arc<dyn Clock>, Env, ClockOffsets, u64);

/// Milliseconds, by the node's number.
type ClockOffsets = Arc<Mutex<BTreeMap<u64, i64>>>;

impl Clock for WithWallTime {
    fn now(&self) -> Instant {
        self.0.now()
    }

    fn wall(&self) -> WallTime {
        let offset_ms = self.2.lock().unwrap().get(&self.3).copied().unwrap_or(0);
        WallTime((self.1.now().as_nanoseconds() / 1_000_000).saturating_add_signed(offset_ms))
    }

    fn sleep_until(&self, deadline: Instant) -> BoxFuture<'static, ()> {
        self.0.sleep_until(deadline)
    }
}

pub(super) struct Cluster {
    pub(super) network: MemoryNetwork,
    pub(super) env: Env,
    /// Shared, so that no two nodes draw the same id.
    seeds: Arc<dyn Seeds>,
    clock_offsets: ClockOffsets,
    /// What the nodes speak that are started from now on.
    pub(super) versions: VersionRange,
    /// The feature level that they report instead of their own.
    pub(super) feature_level: Option<u16>,
    /// The numbers of their seeds.
    pub(super) seed_nodes: std::ops::RangeInclusive<u64>,
    /// Their journals take the largest blob.
    is_large: bool,
    /// The capacity of such a node's only pool.
    pub(super) large_pool_bytes: u64,
    pub(super) roles: hedgerow_protocol::Roles,
    pub(super) location: hedgerow_protocol::Location,
    pub(super) key_service: Option<Arc<dyn hedgerow_env::KeyService>>,
    pub(super) nfs: Option<crate::NfsConfig>,
    pub(super) has_portals: bool,
    /// Has the last word on each configuration.
    pub(super) configure: fn(&mut NodeConfig),
    pub(super) takeover: crate::Takeover,
    /// They start in recovery mode.
    pub(super) recovery: bool,
    pub(super) write_log_bytes: Option<u32>,
}

impl Cluster {
    pub(super) fn empty() -> Self {
        let network = MemoryNetwork::new(1);
        Self {
            env: network.env(),
            seeds: TestParts::with_network(Arc::new(network.clone())).seeds,
            network,
            clock_offsets: Arc::default(),
            versions: VersionRange::SPOKEN,
            feature_level: None,
            seed_nodes: 1..=3,
            is_large: false,
            large_pool_bytes: 512 << 20,
            roles: hedgerow_protocol::Roles::ALL,
            location: config().location,
            key_service: None,
            nfs: None,
            has_portals: false,
            configure: |_| {},
            takeover: crate::Takeover::Never,
            recovery: false,
            write_log_bytes: hedgerow_env::Tuning::default().write_log_bytes,
        }
    }

    /// No node yet. The journals of those that are added take the largest blob.
    pub(super) fn large() -> Self {
        Self {
            is_large: true,
            ..Self::empty()
        }
    }

    /// Nodes `n1` to `n3`, which are the seeds.
    pub(super) async fn of_three() -> (Self, [Machine; 3]) {
        Self::empty().with_three().await
    }

    /// As [`Cluster::of_three`], with journals that take the largest blob.
    pub(super) async fn of_three_large() -> (Self, [Machine; 3]) {
        Self::large().with_three().await
    }

    pub(super) async fn with_three(self) -> (Self, [Machine; 3]) {
        let machines = [self.add(1).await, self.add(2).await, self.add(3).await];
        machines[0].open_new_disks().await;
        (self, machines)
    }

    /// Sets a node's wall clock this far from the true time, also for its later starts.
    pub(super) fn set_clock(&self, number: u64, offset_ms: i64) {
        self.clock_offsets.lock().unwrap().insert(number, offset_ms);
    }

    pub(super) async fn add(&self, number: u64) -> Machine {
        self.start(number, Arc::new(FaultDisk::new(number))).await
    }

    pub(super) async fn restart(&self, number: u64, machine: Machine) -> Machine {
        machine.node.shutdown().await;
        machine.process.kill();
        self.network.unlisten(&format!("n{number}:1"));
        self.start(number, machine.disk).await
    }

    pub(super) async fn start(&self, number: u64, disk: Arc<FaultDisk>) -> Machine {
        let machine = self.try_start(number, disk).await.unwrap();
        self.env.sleep(A_WHILE).await;
        machine
    }

    /// Kills the node, and returns its disk.
    pub(super) fn kill(&self, number: u64, machine: Machine) -> Arc<FaultDisk> {
        machine.process.kill();
        self.network.unlisten(&format!("n{number}:1"));
        machine.disk
    }

    /// Returns as soon as the node listens.
    pub(super) async fn try_start(
        &self,
        number: u64,
        disk: Arc<FaultDisk>,
    ) -> Result<Machine, crate::NodeError> {
        let parts = TestParts::with_network(Arc::new(self.network.clone()));
        let process = Arc::new(Process {
            tasks: Arc::clone(&parts.tasks),
            running: Mutex::new(Some(Vec::new())),
            halted: Mutex::default(),
        });
        let env = Env::new(EnvParts {
            clock: Arc::new(WithWallTime(
                Arc::clone(&parts.clock),
                self.env.clone(),
                Arc::clone(&self.clock_offsets),
                number,
            )),
            disk: disk.clone(),
            tasks: process.clone(),
            seeds: Arc::clone(&self.seeds),
            ..parts
        });
        let mut tuning = *env.tuning();
        tuning.write_log_bytes = self.write_log_bytes;
        let env = env.with_tuning(tuning);
        let env = match &self.key_service {
            Some(service) => env.with_key_service(Arc::clone(service)),
            None => env,
        };
        let address = |number| format!("n{number}:1");
        let mut config = NodeConfig {
            name: format!("n{number}"),
            listen: address(number),
            advertise: address(number),
            seeds: self.seed_nodes.clone().map(address).collect(),
            versions: self.versions,
            roles: self.roles,
            location: self.location.clone(),
            iscsi: self.has_portals.then(|| IscsiConfig {
                listen: format!("n{number}:3260"),
                exports: Exports::All,
                chap: None,
                advertise: None,
            }),
            ..config()
        };
        if self.is_large {
            config.scale = StoreScale::Trial;
            config.pools.truncate(1);
            config.pools[0].capacity_bytes = self.large_pool_bytes;
        }
        (self.configure)(&mut config);
        let options = crate::NodeOptions {
            nfs: self.nfs.clone(),
            takeover: self.takeover,
            recovery: self.recovery,
            feature_level: self.feature_level,
            ..crate::NodeOptions::default()
        };
        let node = Node::start_with(env, config, options).await?;
        Ok(Machine {
            node,
            process,
            disk,
        })
    }
}
