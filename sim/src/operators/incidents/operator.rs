//! [`Operator`]: causes an incident, checks that the cluster reports it, and takes the manual's steps.

use std::sync::Arc;
use std::time::Duration;

use hedgerow_admin::{AdminClient, AlertKind, ClusterStatus, Health, PoolState};
use hedgerow_env::{HaltReason, event};
use hedgerow_node::Takeover;
use hedgerow_protocol::{PoolChange, PoolSettings};

use super::NARROW_SEGMENT_BYTES;
use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::plan::layout::pool_directory;
use crate::plan::{Incident, Move, nanoseconds};
use crate::view::asking::{LOOK_PAUSE, SERVE_TIMEOUT};
use crate::workloads::blocks::Agents;
use crate::world::{DiskIndex, NodeIndex};

const ORACLE: &str = "incidents";
/// For a fault to be reported, a command to be accepted, or copies to be rebuilt.
const TIMEOUT: Duration = Duration::from_secs(150);
/// A cluster that is not ok by then has a lasting warning, such as a policy that it cannot meet.
const CALM_TIMEOUT: Duration = Duration::from_secs(20);

pub(super) struct Operator {
    pub(super) cluster: Cluster,
    pub(super) agents: Arc<Agents>,
    client: AdminClient,
    node: NodeIndex,
    name: String,
}

impl Operator {
    /// Call it in a task of the initiators' machine.
    pub(super) fn new(cluster: Cluster, agents: Arc<Agents>, node: NodeIndex) -> Self {
        let env = cluster
            .world()
            .env(cluster.machine())
            .expect("it never fails");
        let others = cluster.indexes().into_iter().filter(|index| *index != node);
        let addresses = others.map(|index| cluster.address(index)).collect();
        Self {
            client: AdminClient::new(env, addresses).expect("a client does not listen"),
            name: cluster.world().spec(node).name,
            cluster,
            agents,
            node,
        }
    }

    pub(super) fn note(&self, text: &str) {
        if let Some(env) = self.cluster.world().env(self.cluster.machine()) {
            event!(env, Info, "incident", "{text}");
        }
    }

    /// Repeats `attempt` until it succeeds, and plays the service manager meanwhile. The inner
    /// error is that of the last attempt.
    async fn within<T, F: Future<Output = Result<T, String>>>(
        &self,
        limit: Duration,
        attempt: impl Fn() -> F,
    ) -> Result<Result<T, String>, Failure> {
        let world = self.cluster.world();
        let give_up_ns = world.now_ns() + nanoseconds(limit);
        loop {
            if matches!(world.halted(self.node), Some(HaltReason::DiskFailed(_))) {
                world.restart_if_down(self.node);
            }
            self.cluster.no_invariant_broke()?;
            if let Some(reason) = world.halted(self.node) {
                return Err(Failure::crash(
                    "halt",
                    format!("node {} does not run: {reason}", self.node),
                ));
            }
            match attempt().await {
                Err(_) if world.now_ns() < give_up_ns => world.sleep(LOOK_PAUSE).await,
                result => return Ok(result),
            }
        }
    }

    async fn until<T, F: Future<Output = Result<T, String>>>(
        &self,
        what: &str,
        attempt: impl Fn() -> F,
    ) -> Result<T, Failure> {
        let failure = |last| {
            Failure::liveness(
                ORACLE,
                format!(
                    "the operator waited {TIMEOUT:?} in vain until {what}\n  the last answer: {last}"
                ),
            )
        };
        let value = self.within(TIMEOUT, attempt).await?.map_err(failure)?;
        self.note(what);
        Ok(value)
    }

    async fn status_if(
        &self,
        holds: impl Fn(&ClusterStatus) -> bool,
    ) -> Result<ClusterStatus, String> {
        let status = self.client.status().await.map_err(|error| error.message)?;
        let health = format!("health is {:?}", status.health).to_lowercase();
        let text = [&[health], &status.warnings[..]].concat().join("; ");
        holds(&status).then_some(status).ok_or(text)
    }

    pub(super) async fn until_ok(&self) -> Result<(), Failure> {
        let attempt = async || self.status_if(|status| status.health == Health::Ok).await;
        self.until("health is ok", attempt).await.map(drop)
    }

    /// Starts the clients. False if the cluster is not ok to begin with.
    pub(super) async fn begin(&self) -> Result<bool, Failure> {
        let attempt = async || self.status_if(|status| status.health == Health::Ok).await;
        if let Err(why) = self.within(CALM_TIMEOUT, attempt).await? {
            self.note(&format!("no incident strikes, since {why}"));
            return Ok(false);
        }
        self.cluster.rescue().takeover = Takeover::IfLost;
        self.agents.go_on_after_list();
        (self.agents)
            .with_others(|others| others.values_mut().for_each(|one| one.end_if_fragile()));
        self.agents.run(true);
        Ok(true)
    }

    /// Waits until clients at a node other than those `away` have read and written.
    pub(super) async fn expect_service(
        &self,
        oracle: &'static str,
        away: &[NodeIndex],
    ) -> Result<(), Failure> {
        let present = self
            .cluster
            .indexes()
            .into_iter()
            .find(|index| !away.contains(index));
        self.agents.designate(&Move::of_released(
            0,
            present.expect("a cluster has four nodes or more"),
        ));
        let (before, begun) = (self.agents.changed_and_read(), self.agents.begun());
        // Operations that were under way prove nothing.
        let has_served = async || {
            let mut counts = self.agents.changed_and_read().into_iter().zip(before);
            let is_served = counts.all(|(now, before)| now > before + 20);
            is_served
                .then_some(())
                .ok_or_else(|| self.agents.waits(begun))
        };
        let failure = |waits| {
            Failure::liveness(
                oracle,
                format!("clients were not served for {SERVE_TIMEOUT:?}; {waits}"),
            )
        };
        self.within(SERVE_TIMEOUT, has_served)
            .await?
            .map_err(failure)
    }

    /// `other` lends its drive.
    pub(super) async fn handle(&self, incident: Incident, other: NodeIndex) -> Result<(), Failure> {
        self.note(&incident.text(self.node));
        match incident {
            Incident::WrongMtu => self.narrow_links().await,
            Incident::DriveDies(disk) => {
                self.pull(disk);
                self.until_failed(disk).await?;
                self.replace(disk).await
            }
            Incident::DriveEmptied(disk) => self.empty(disk).await,
            Incident::ForeignDrive(disk) => {
                self.pull(disk);
                self.plug(disk, Some(other));
                self.until_failed(disk).await?;
                if self.change(disk, add()).await.is_ok() {
                    return Err(Failure::correctness(
                        ORACLE,
                        "`pool add` has accepted that drive",
                    ));
                }
                self.replace(disk).await
            }
            Incident::DriveRetired(disk) => {
                for change in [PoolChange::Drain, PoolChange::Remove] {
                    self.until_changed(disk, change).await?;
                }
                self.pull(disk);
                Ok(())
            }
        }
    }

    async fn narrow_links(&self) -> Result<(), Failure> {
        let (world, node) = (self.cluster.world(), self.node);
        let others = self
            .cluster
            .indexes()
            .into_iter()
            .filter(|index| *index != node);
        let links = Vec::from_iter(others.flat_map(|other| [(node, other), (other, node)]));
        for (from, to) in &links {
            world.limit_packets(*from, *to, Some(NARROW_SEGMENT_BYTES));
        }
        let blamed = |status: &ClusterStatus| {
            let alerts = status
                .alerts
                .iter()
                .filter(|it| it.kind == AlertKind::MtuMismatch);
            Vec::from_iter(alerts.map(|alert| alert.subject.clone()))
        };
        let names_it = async || {
            self.status_if(|status| blamed(status) == [self.name.clone()])
                .await
        };
        self.until("the alert mtu_mismatch names only that node", names_it)
            .await?;
        self.expect_service(ORACLE, &[node]).await?;
        for (from, to) in links {
            world.limit_packets(from, to, None);
        }
        Ok(())
    }

    fn pull(&self, disk: DiskIndex) {
        self.cluster.note_pulled(self.node, disk);
        self.cluster
            .world()
            .pull_drive(self.node, &pool_directory(disk));
    }

    fn plug(&self, disk: DiskIndex, source: Option<NodeIndex>) {
        self.cluster
            .world()
            .plug_drive(self.node, &pool_directory(disk), source);
    }

    async fn change(&self, disk: DiskIndex, change: PoolChange) -> Result<(), String> {
        let changed = self
            .client
            .change_pool(&self.name, &pool_directory(disk), change)
            .await;
        changed.map_err(|error| error.message)
    }

    async fn until_changed(&self, disk: DiskIndex, change: PoolChange) -> Result<(), Failure> {
        let command = match change {
            PoolChange::Add(_) => "add",
            PoolChange::Remove => "remove",
            _ => "drain",
        };
        let what = format!("`pool {command}` is accepted");
        self.until(&what, async || self.change(disk, change.clone()).await)
            .await
    }

    async fn state_of(&self, disk: DiskIndex) -> Result<PoolState, String> {
        let pool = self.client.pool(&self.name, &pool_directory(disk)).await;
        pool.map(|pool| pool.state).map_err(|error| error.message)
    }

    async fn until_failed(&self, disk: DiskIndex) -> Result<(), Failure> {
        let is_failed = async || match self.state_of(disk).await? {
            PoolState::Failed => Ok(()),
            state => Err(format!("it is {state:?}")),
        };
        self.until("the pool shows as failed", is_failed).await?;
        self.expect_service(ORACLE, &[]).await
    }

    async fn replace(&self, disk: DiskIndex) -> Result<(), Failure> {
        self.until_changed(disk, PoolChange::Remove).await?;
        self.cluster
            .world()
            .pull_drive(self.node, &pool_directory(disk));
        self.plug(disk, None);
        let incarnation = self.cluster.world().incarnation(self.node);
        self.until_changed(disk, add()).await?;
        match self.cluster.world().incarnation(self.node) == incarnation {
            true => Ok(()),
            false => Err(Failure::liveness(
                ORACLE,
                "the node has restarted for the new drive",
            )),
        }
    }

    /// A node that finds its first pool empty restarts as a new one, and fills the drive by itself.
    async fn empty(&self, disk: DiskIndex) -> Result<(), Failure> {
        let (world, node) = (self.cluster.world(), self.node);
        let before = (
            world.incarnation(node),
            self.cluster.node(node).map(|it| it.id()),
        );
        self.pull(disk);
        self.plug(disk, None);
        let is_noticed = async || {
            let id = self.cluster.node(node).map(|it| it.id());
            match world.incarnation(node) != before.0 && id.is_some() && id != before.1 {
                true => Ok(before.1),
                false if self.state_of(disk).await? == PoolState::Failed => Ok(None),
                false => Err("the pool shows as working".to_owned()),
            }
        };
        if let Some(former) = self.until("the swap is noticed", is_noticed).await? {
            let id = format!("{:016x}", former.0);
            let is_removed = async || match self.client.node(&id).await {
                Ok(node) if node.removed => Ok(()),
                _ => (self.client.remove_node(&id).await)
                    .map(drop)
                    .map_err(|error| error.message),
            };
            self.until("the node's former id is removed", is_removed)
                .await?;
        }
        match self
            .until("the pool is listed", async || self.state_of(disk).await)
            .await?
        {
            PoolState::Failed => self.replace(disk).await,
            _ => Ok(()),
        }
    }
}

fn add() -> PoolChange {
    PoolChange::Add(PoolSettings::default())
}
