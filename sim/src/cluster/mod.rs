//! The running cluster of a plan: production [`Node`]s in the world, the outside services that they
//! call, and the console through which workloads and operators reach them.

pub(crate) mod attendance;
mod caches;
pub(crate) mod console;
pub(crate) mod convergence;
pub(crate) mod copies;
pub(crate) mod deletions;
pub(crate) mod healing;
pub(crate) mod key_server;
pub(crate) mod opening;
pub(crate) mod pair;
mod peers;
pub(crate) mod requests;
mod route;
mod start;
pub(crate) mod webhooks;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::sync::{Arc, Mutex, MutexGuard};

use hedgerow_env::{BlobName, HaltReason, StoreId};
use hedgerow_node::{NfsConfig, NvmeConfig, Takeover};

use self::key_server::KeyServer;
use self::route::CloudRoute;
pub(crate) use self::start::Clients;
use self::start::Manner;
use self::webhooks::Webhooks;
use crate::failure::Failure;
use crate::oracles::watch::{Alarm, Watch};
use crate::plan::{Release, survival};
use crate::view::{AskedCopies, Gone, ReadOnlyCluster, Records};
use crate::world::{DiskIndex, FaultAction, NodeIndex, Strike};

/// The running cluster. It dereferences to the view that oracles have of it.
#[derive(Clone)]
pub struct Cluster(Arc<Inner>);

struct Inner {
    records: Records,
    watch: Watch,
    manner: Manner,
    /// What operators have had nodes run as.
    releases: Mutex<BTreeMap<NodeIndex, Release>>,
    clients: Option<Arc<dyn Clients>>,
    key_server: Arc<KeyServer>,
    webhooks: Arc<Webhooks>,
    route: Arc<CloudRoute>,
    /// No operator starts this node again.
    kept_down: Mutex<Option<NodeIndex>>,
    rescue: Mutex<Rescue>,
}

impl Deref for Cluster {
    type Target = ReadOnlyCluster;

    fn deref(&self) -> &ReadOnlyCluster {
        self.0.records.view()
    }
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

impl Cluster {
    /// It applies from each node's next start on.
    pub(crate) fn rescue(&self) -> MutexGuard<'_, Rescue> {
        self.0.rescue.lock().expect("no panic under this lock")
    }

    /// Has a node run as `release` from its next start on.
    pub(crate) fn give_release(&self, index: NodeIndex, release: Release) {
        let mut releases = self.0.releases.lock().expect("no panic under this lock");
        releases.insert(index, release);
    }

    /// What a node runs as, or will from its next start on.
    pub(crate) fn release(&self, index: NodeIndex) -> Release {
        let releases = self.0.releases.lock().expect("no panic under this lock");
        releases.get(&index).copied().unwrap_or(self.plan().release)
    }

    /// Whether every node runs as the newest release, or will from its next start on.
    pub(crate) fn is_upgraded(&self) -> bool {
        (self.indexes().iter()).all(|index| self.release(*index) == Release::Newest)
    }

    /// Single calls of disks are struck, at any time, and the disks of the plan's faults that are lost with all
    /// that they held.
    pub(crate) fn expect_damage(&self, strikes: &[Strike]) {
        let mut damage = self.0.records.damage();
        damage.survival.strike_calls(strikes);
        damage.lost = survival::lost_disks(self.plan());
    }

    /// A copy of a blob rots, while another is whole.
    pub(crate) fn note_rotten(&self, name: BlobName, store: StoreId) {
        self.0.records.damage().rotten.insert(name, store);
    }

    /// A permanent loss takes these disks.
    pub(crate) fn note_loss(&self, disks: Vec<(NodeIndex, DiskIndex)>) {
        let mut damage = self.0.records.damage();
        damage.survival.lose();
        damage.lost.extend(disks);
    }

    /// A drive of a running node is lost with all that it held.
    pub(crate) fn note_pulled(&self, node: NodeIndex, disk: DiskIndex) {
        let mut damage = self.0.records.damage();
        damage.survival.strikes(&FaultAction::WipeDisk(node));
        damage.lost.push((node, disk));
    }

    /// Keeps [`Self::start_again`] from starting this node, or none.
    pub(crate) fn keep_down(&self, node: Option<NodeIndex>) {
        *self.kept_down() = node;
    }

    /// Every copy that permanent losses took has been made again.
    pub(crate) fn note_repair(&self) {
        self.0.records.damage().survival.repair();
    }

    /// Starts a node that is down. One that refused a damaged store gets empty disks before, as its
    /// message advises.
    pub(crate) fn start_again(&self, index: NodeIndex) {
        if *self.kept_down() == Some(index) {
            return;
        }
        let world = self.world();
        let refused = matches!(
            world.halted(index),
            Some(HaltReason::CannotServe(_) | HaltReason::RolledBack(_))
        );
        if refused && self.is_deeply_damaged(index) && world.wipe_disk(index) {
            let all = self.plan().disks().map(|disk| (index, disk));
            self.0.records.damage().lost.extend(all);
        }
        world.restart_if_down(index);
    }

    /// Empties a disk of a node that is down, if faults may have ruined its pool.
    fn empty_if_damaged(&self, index: NodeIndex, disk: DiskIndex) {
        if self.is_deeply_damaged(index) && self.world().wipe_disk(index.disk(disk)) {
            self.0.records.damage().lost.push((index, disk));
        }
    }

    fn kept_down(&self) -> MutexGuard<'_, Option<NodeIndex>> {
        self.0.kept_down.lock().expect("no panic under this lock")
    }

    /// What is lost for good, or removed.
    pub(crate) fn gone(&self) -> MutexGuard<'_, Gone> {
        self.0.records.gone()
    }

    /// What policies have been asked for.
    pub(crate) fn asked_copies(&self) -> &AskedCopies {
        self.0.records.asked_copies()
    }

    /// The oracles that remember what they have seen of this cluster.
    pub(crate) fn watch(&self) -> &Watch {
        &self.0.watch
    }

    /// What tasks in the background have found wrong.
    pub(crate) fn alarm(&self) -> &Alarm {
        &self.0.watch.alarm
    }

    /// Has the watching oracles judge what the nodes have left and logged since the last time.
    pub(crate) fn no_invariant_broke(&self) -> Result<(), Failure> {
        let world = self.world();
        (self.0.watch).look(self, &world.take_left(), &world.take_errors())
    }

    /// The key service of all nodes.
    pub(crate) fn key_server(&self) -> &KeyServer {
        &self.0.key_server
    }

    /// Where a node's portal answers.
    #[must_use]
    pub fn portal(&self, index: NodeIndex) -> String {
        format!("{}:{PORTAL_PORT}", self.world().spec(index).name)
    }

    /// Where a node serves NFS, if the plan has shares.
    pub(crate) fn nfs_address(&self, index: NodeIndex) -> String {
        let port = NfsConfig::DEFAULT_PORT;
        format!("{}:{port}", self.world().spec(index).name)
    }

    /// The cloud's route to a pair.
    pub(crate) fn route(&self) -> &CloudRoute {
        &self.0.route
    }

    /// The receivers of buckets' events.
    pub(crate) fn webhooks(&self) -> &Webhooks {
        &self.0.webhooks
    }

    /// Where a node serves NVMe/TCP, if the plan has that class.
    pub(crate) fn nvme_address(&self, index: NodeIndex) -> String {
        let port = NvmeConfig::DEFAULT_PORT;
        format!("{}:{port}", self.world().spec(index).name)
    }
}

/// The portal of every node.
pub(crate) const PORTAL_PORT: u16 = 3260;
