//! The operator asks again and again to remove a node or a pool, from the moment at which it dies
//! or begins to drain. As soon as the cluster agrees, its drives are destroyed.
//!
//! Does not: undo a drain that has not ended in time, since a removal is the last trial of a run.

use std::time::Duration;

use hedgerow_env::StoreId;
use hedgerow_protocol::{AdminReply, AdminRequest, PoolChange};

use super::{Member, ORACLE, Operator, broken};
use crate::failure::Failure;
use crate::plan::layout::pool_directory;
use crate::plan::outage::names;
use crate::plan::streams::any;
use crate::plan::{DISK, Tiers, nanoseconds};
use crate::view::asking::LOOK_PAUSE;
use crate::world::{DiskFaults, FaultNumber, LinkRules};

/// A drain that takes longer probably lacks a place for some copy.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(25);
/// Clients work, and links are slow, for so long while a drain goes on.
const DRAIN_LOAD: Duration = Duration::from_secs(6);
/// The root marks a dead node as down after 5 s, later if that node has led it.
const DEAD_TIMEOUT: Duration = Duration::from_secs(12);
/// Clients write for so long without a member, and the member is not substituted yet.
const MISSED_WRITES: Duration = Duration::from_secs(2);
/// For the holder to empty its write log.
const RELEASE: Duration = Duration::from_secs(1);
/// A replica that moves over such a link takes longer than its leader waits in one round.
const SLOW_LINK_DELAY: Duration = Duration::from_millis(600);
const SLOW_LINK: FaultNumber = FaultNumber(u32::MAX - 2);
const DESTROYED_DISK: FaultNumber = FaultNumber(u32::MAX - 3);

impl Operator<'_> {
    /// Drains a node while the links to the likeliest heir of its replicas are slow. The node goes
    /// when it is reported as drained, or when its removal is accepted.
    pub(super) async fn remove_drained_node(&mut self) -> Result<Option<String>, Failure> {
        let (cluster, mut members) = (self.cluster, self.members());
        members.sort_by_key(|member| cluster.node(member.index).map(|it| it.replicas().len()));
        let [heir, .., node] = &members[..] else {
            return Ok(None);
        };
        let slow = LinkRules {
            delay_ns: nanoseconds(SLOW_LINK_DELAY),
            ..LinkRules::default()
        };
        let senders = Vec::from_iter(members[1..].iter().map(|member| member.index));
        for from in &senders {
            (cluster.world()).begin_link(*from, heir.index, SLOW_LINK, slow);
        }
        let (world, to) = (cluster.world().clone(), heir.index);
        cluster.spawn("slow-links", async move {
            world.sleep(DRAIN_LOAD).await;
            for from in senders {
                world.end_link(from, to, SLOW_LINK);
            }
        });
        self.run_clients_at(node);
        let drain = AdminRequest::SetDraining {
            node: id_of(node),
            draining: true,
        };
        let asks_removal = self.random.chance(1, 2);
        let may_go = async || match asks_removal {
            true => self.is_removed(node).await,
            false => (self.console.report(node.id).await).is_some_and(|it| it.status.drained),
        };
        if !self.drain(drain, may_go).await {
            return Ok(None);
        }
        let promise = match asks_removal {
            true => format!(
                "the removal of the draining node {} was accepted",
                node.index
            ),
            false => format!("node {} was reported as drained", node.index),
        };
        self.destroy(node);
        let unused = self.check_unused(&node.stores).await;
        unused.map_err(|failure| broken(&promise, failure))?;
        Ok(Some(promise))
    }

    /// Kills two members of one of the first disk's containers, after a third has missed some writes.
    /// Those whose removal is refused are started again.
    pub(super) async fn remove_dead_nodes(&mut self) -> Result<Option<String>, Failure> {
        let (mut members, census) = (self.members(), self.census().await?);
        let first = census.entries.iter().find(|it| it.record.name == DISK);
        let own = (census.containers.iter())
            .filter(|it| first.is_some_and(|first| it.container.disk == first.record.disk));
        let Some(placed) = own.max_by_key(|it| it.stored_bytes) else {
            return Ok(None);
        };
        let has_copy = |member: &Member| placed.placement.writable().any(|it| it.node == member.id);
        members.retain(has_copy);
        let dead = Vec::from_iter(members.drain(..members.len().min(2)));
        let holder = dead.iter().find(|it| self.serves_clients(it));
        if let Some((stale, holder)) = members.first().zip(holder) {
            self.run_clients_at(holder);
            self.world().sleep(RELEASE).await;
            self.stop(stale.index);
            self.world().sleep(MISSED_WRITES).await;
            self.agents.run(false);
            self.world().sleep(RELEASE).await;
            self.start_stopped();
        }
        for node in &dead {
            self.stop(node.index);
        }
        let give_up_ns = self.world().now_ns() + nanoseconds(DEAD_TIMEOUT);
        let mut removed = Vec::new();
        while removed.len() < dead.len() && self.world().now_ns() < give_up_ns {
            for node in &dead {
                if !removed.contains(&node.index) && self.is_removed(node).await {
                    self.destroy(node);
                    removed.push(node.index);
                }
            }
            self.world().sleep(2 * LOOK_PAUSE).await;
        }
        self.start_stopped();
        let names = names(&removed);
        let promise = format!("the removal of these dead nodes was accepted: {names}");
        Ok((!removed.is_empty()).then_some(promise))
    }

    /// Drains a pool that has data and is not its node's first.
    pub(super) async fn remove_drained_pool(&mut self) -> Result<Option<String>, Failure> {
        let (cluster, census) = (self.cluster, self.census().await?);
        let mut pools = Vec::new();
        for (index, node) in cluster.nodes() {
            for store in cluster.stores_of(index, &node) {
                let mut disks = cluster.plan().disks().skip(1);
                let disk = disks.find(|disk| store.directory() == pool_directory(*disk));
                let has_data = census.memberships().any(|all| all.contains(&store.id()));
                let disk = disk.filter(|_| has_data && !cluster.is_gone(index));
                pools.extend(disk.map(|disk| (index, node.id(), disk, store.id())));
            }
        }
        // With tiers, the disk may also have another pool's journal.
        let pool = any(&mut self.random, pools.iter());
        let pool = pool.filter(|_| cluster.plan().tiers == Tiers::default());
        let Some((index, id, disk, store)) = pool else {
            return self.remove_dead_nodes().await;
        };
        let change = |change| AdminRequest::ChangePool {
            node: format!("{:016x}", id.0),
            directory: pool_directory(disk),
            change,
        };
        self.agents.run(true);
        let may_go = async || {
            self.console.request(change(PoolChange::Remove)).await == Some(AdminReply::Done)
        };
        if !self.drain(change(PoolChange::Drain), may_go).await {
            return Ok(None);
        }
        let dead = DiskFaults {
            lost: true,
            ..DiskFaults::default()
        };
        (self.world()).begin_disk_faults(index.disk(disk), DESTROYED_DISK, dead);
        cluster.gone().disks.insert((index, disk));
        cluster.gone().stores.insert(store);
        let promise = format!("the removal of the pool on {disk} of node {index} was accepted");
        let unused = self.check_unused(&[store]).await;
        unused.map_err(|failure| broken(&promise, failure))?;
        Ok(Some(promise))
    }

    /// Begins a drain with `request`. Returns whether `may_go` has said yes in time.
    async fn drain(&self, request: AdminRequest, may_go: impl AsyncFn() -> bool) -> bool {
        let (world, began_ns) = (self.world(), self.world().now_ns());
        let mut is_draining = false;
        while world.now_ns() < began_ns + nanoseconds(DRAIN_TIMEOUT) {
            is_draining = is_draining
                || self.console.request(request.clone()).await == Some(AdminReply::Done);
            if may_go().await {
                return true;
            }
            if world.now_ns() >= began_ns + nanoseconds(DRAIN_LOAD) {
                self.agents.run(false);
            }
            world.sleep(2 * LOOK_PAUSE).await;
        }
        self.note(&format!("the drain has not ended: {}", self.console.last()));
        false
    }

    /// Asks once.
    async fn is_removed(&self, member: &Member) -> bool {
        self.cluster.gone().removed.insert(member.index);
        let (node, check_only) = (id_of(member), false);
        let request = AdminRequest::RemoveNode { node, check_only };
        let reply = self.console.request(request).await;
        matches!(reply, Some(AdminReply::Node(report)) if report.record.is_none())
    }

    /// Stops a node for good, and wipes its drives.
    fn destroy(&mut self, member: &Member) {
        self.abandon(member.index);
        assert!(self.world().wipe_disk(member.index), "the node is down");
        self.cluster.gone().stores.extend(&member.stores);
    }

    /// Reads alone would not miss one copy of several.
    async fn check_unused(&self, stores: &[StoreId]) -> Result<(), Failure> {
        let census = self.census().await?;
        let mut members = census.memberships().flatten();
        match members.find(|store| stores.contains(store)) {
            Some(store) => {
                let text = format!("its store {store} is still a member of a container or a group");
                Err(Failure::correctness(ORACLE, text))
            }
            None => Ok(()),
        }
    }
}

/// A name may be ambiguous; an id is not.
fn id_of(member: &Member) -> String {
    format!("{:016x}", member.id.0)
}
