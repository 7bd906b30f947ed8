//! [`ReadOnlyCluster`]: what oracles know of a cluster. It cannot start a node or excuse a loss.
//!
//! The running cluster keeps the view current through [`Records`], which no oracle is given.

mod asked_copies;
pub(crate) mod asking;
mod damage;
pub(crate) mod electorates;
mod gone;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use hedgerow_disk::Store;
use hedgerow_env::{FamilyId, GroupId};
use hedgerow_node::Node;
use hedgerow_protocol::Residence;

pub(crate) use self::asked_copies::AskedCopies;
use self::damage::Damage;
use self::electorates::Electorates;
pub(crate) use self::gone::Gone;
use crate::plan::Plan;
use crate::plan::layout::pool_directory;
use crate::world::{DiskIndex, NodeIndex, World};

/// The RPC port of every node.
const PORT: u16 = 7100;

/// The nodes of a cluster, its plan, and what faults have cost it.
#[derive(Clone)]
pub struct ReadOnlyCluster(Arc<Shared>);

struct Shared {
    world: World,
    plan: Plan,
    indexes: Vec<NodeIndex>,
    /// Where the initiators run; not one of the cluster's nodes.
    machine: NodeIndex,
    group_replicas: usize,
    live: Mutex<BTreeMap<NodeIndex, Node>>,
    damage: Mutex<Damage>,
    gone: Mutex<Gone>,
    asked_copies: AskedCopies,
    electorates: Electorates,
}

/// The side of a [`ReadOnlyCluster`] that changes it.
pub(crate) struct Records(ReadOnlyCluster);

impl Records {
    /// Of a cluster whose nodes have not been started.
    pub(crate) fn new(
        world: &World,
        plan: &Plan,
        (indexes, machine): (Vec<NodeIndex>, NodeIndex),
        group_replicas: usize,
    ) -> Self {
        Self(ReadOnlyCluster(Arc::new(Shared {
            world: world.clone(),
            plan: plan.clone(),
            indexes,
            machine,
            group_replicas,
            live: Mutex::default(),
            damage: Mutex::new(Damage::new(plan)),
            gone: Mutex::default(),
            asked_copies: AskedCopies::default(),
            electorates: Electorates::default(),
        })))
    }

    pub(crate) fn view(&self) -> &ReadOnlyCluster {
        &self.0
    }

    pub(crate) fn live(&self) -> MutexGuard<'_, BTreeMap<NodeIndex, Node>> {
        self.0.live()
    }

    pub(crate) fn damage(&self) -> MutexGuard<'_, Damage> {
        self.0.damage()
    }

    pub(crate) fn gone(&self) -> MutexGuard<'_, Gone> {
        self.0.gone()
    }

    pub(crate) fn asked_copies(&self) -> &AskedCopies {
        &self.0.0.asked_copies
    }
}

impl ReadOnlyCluster {
    /// Whether a node has ever been started.
    #[must_use]
    pub fn has_appeared(&self, index: NodeIndex) -> bool {
        self.0.world.incarnation(index) > 0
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

    pub(crate) fn world(&self) -> &World {
        &self.0.world
    }

    /// The machine of the initiators.
    #[must_use]
    pub fn machine(&self) -> NodeIndex {
        self.0.machine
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

    /// The fill level of the fullest running pool, rounded down. It asks the stores, as an early
    /// purge does: the level in the cluster's state may be off by two points.
    pub(crate) fn fullest_pool_percent(&self) -> u64 {
        let nodes = self.nodes().into_iter();
        let stores = nodes.flat_map(|(index, node)| self.stores_of(index, &node));
        let running = stores.filter(|store| store.journal().is_stopped().is_none());
        let levels = running.map(|store| u64::from(store.space().used_percent()));
        levels.max().unwrap_or(0)
    }

    /// Whether any node has been told of a disk in the trash, or of one that clones keep.
    pub(crate) fn has_retained(&self) -> bool {
        let nodes = self.nodes();
        (nodes.iter()).any(|(_, node)| node.groups().directory().view().state.has_retained())
    }

    /// Runs `task` on the machine of the initiators, which never fails.
    pub(crate) fn spawn(
        &self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        let machine = self.world().env(self.machine());
        let machine = machine.expect("the machine of the initiators runs as long as the world");
        machine.spawn(name, task);
    }

    /// Where a node's RPC answers.
    #[must_use]
    pub fn address(&self, index: NodeIndex) -> String {
        format!("{}:{PORT}", self.world().spec(index).name)
    }

    /// How many replicas a group has at most.
    pub(crate) fn group_replicas(&self) -> usize {
        self.0.group_replicas
    }

    /// The fewest copies that were asked for a family; see [`AskedCopies::of`].
    pub(crate) fn fewest_asked_copies(&self, family: FamilyId, is_shared: bool) -> Option<u8> {
        self.0.asked_copies.of(family, is_shared)
    }

    fn live(&self) -> MutexGuard<'_, BTreeMap<NodeIndex, Node>> {
        self.0.live.lock().expect("no panic under this lock")
    }

    fn gone(&self) -> MutexGuard<'_, Gone> {
        self.0.gone.lock().expect("no panic under this lock")
    }
}
