//! Operators who look after nodes: they start one that stopped itself, over a disk as a rule, and start one
//! anew that runs without one of its stores, once that store's disk answers again. If a damaged pool is
//! still refused after that, they empty it, as the node's log says.
//!
//! Does not: replace disks that died; plans say when ([`several_disks`](crate::faults::several_disks)).
//! Invariant: when an operator comes hangs on the node and on its incarnation alone.

use std::collections::{BTreeMap, BTreeSet};

use hedgerow_env::Random;
use hedgerow_node::Node;

use super::Cluster;
use crate::plan::ground::{QUIET_NS, may_lose_writes};
use crate::plan::layout::pool_directory;
use crate::plan::streams::identity_seed;
use crate::world::{Crash, DiskIndex, NodeIndex, NodeStatus, World};

/// An operator comes so long after he could have seen it, at most.
const WAIT_MS_MAX: u64 = 4_000;

/// When somebody comes to which incarnation of which node.
type Visits = BTreeMap<(NodeIndex, u32), u64>;

/// The operators of a phase of a run.
#[derive(Debug, Default)]
pub(crate) struct Attendance {
    stopped: Visits,
    without_store: Visits,
    /// The nodes that were started anew for this disk after the faults.
    retried: BTreeSet<(NodeIndex, DiskIndex)>,
}

/// The disks of a node that runs without the stores on them.
pub(super) fn disks_without_store(cluster: &Cluster, node: &Node) -> Vec<DiskIndex> {
    let stores = node.stores();
    let serves = |disk: &DiskIndex| {
        let directory = pool_directory(*disk);
        let store = stores.iter().find(|store| store.directory() == directory);
        store.is_some_and(|store| {
            let stopped = store.journal().is_stopped();
            stopped.is_none_or(|stopped| stopped.is_clean)
        })
    };
    let disks = cluster.plan().disks();
    disks.filter(|disk| !serves(disk)).collect()
}

impl Attendance {
    /// Does what is due, while faults strike or when they have ended.
    pub(crate) fn look(&mut self, world: &World, cluster: &Cluster, faults_strike: bool) {
        for index in cluster.indexes() {
            let stopped = matches!(
                world.status(index),
                NodeStatus::Halted(_) | NodeStatus::Exited
            );
            if faults_strike && stopped && is_due(&mut self.stopped, world, index, 0) {
                cluster.start_again(index);
            }
        }
        for (index, node) in cluster.nodes() {
            let disks = disks_without_store(cluster, &node);
            let answers = |disk: &DiskIndex| !world.is_disk_lost(index.disk(*disk));
            // A node that may have lost the last that it said is left alone until it has said more.
            let left_alone = faults_strike && may_lose_writes(&cluster.plan().faults, index);
            if !disks.is_empty()
                && disks.iter().all(answers)
                && !left_alone
                && is_due(&mut self.without_store, world, index, QUIET_NS)
            {
                let stores = node.stores();
                let is_open = |disk| {
                    stores
                        .iter()
                        .any(|it| it.directory() == pool_directory(disk))
                };
                world.crash(index, Crash::KILL);
                for disk in disks.into_iter().filter(|_| !faults_strike) {
                    if !self.retried.insert((index, disk)) && !is_open(disk) {
                        cluster.empty_if_damaged(index, disk);
                    }
                }
                cluster.start_again(index);
            }
        }
    }
}

/// Whether somebody is there by now, at least `after_ns` after this was asked first of this incarnation.
fn is_due(visits: &mut Visits, world: &World, index: NodeIndex, after_ns: u64) -> bool {
    let incarnation = world.incarnation(index);
    let at_ns = visits.entry((index, incarnation)).or_insert_with(|| {
        let identity = [u64::from(index.0), u64::from(incarnation)];
        let seed = identity_seed(world.seed(), "operator", identity);
        let wait_ms = Random::from_seed(seed).below(WAIT_MS_MAX);
        world.now_ns() + after_ns + wait_ms * 1_000_000
    });
    *at_ns <= world.now_ns()
}
