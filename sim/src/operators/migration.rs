//! The cluster forms below feature level 24. An operator restarts its nodes as the plan's release,
//! and they migrate it while the formation's faults strike and nodes crash between disk calls.
//!
//! Oracle `gate`: no node runs a data role below level 24; the level rises only once every node
//! knows level 24; the nodes raise it by themselves, to exactly 24, and then serve.
//! Does not: migrate any disk, since no node of this build writes below the gate. The stores in
//! `tests/fixtures` are the evidence for old data.

use std::collections::BTreeSet;
use std::time::Duration;

use hedgerow_env::Random;
use hedgerow_node::Node;
use hedgerow_protocol::{FEATURE_LEVEL, OLDEST_SERVING_LEVEL};

use super::upgrades;
use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::plan::{Release, nanoseconds};
use crate::view::asking::{ASK_TIMEOUT, LOOK_PAUSE, on_node};
use crate::world::{Crash, FaultAction, NodeIndex};

const ORACLE: &str = "gate";
/// For each step. Faults may strike in the first twelve seconds of a run.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The operator waits for so many looks at most before a restart.
const RESTART_LOOKS_MAX: u64 = 4;
/// A node that is down is started at one look of so many, so that others find it silent.
const ONE_LOOK_STARTS_OF: u64 = 8;
/// A gated node uses its disk only for Raft, so a crash within so many calls hits the migration.
const CRASH_CALLS_MAX: u64 = 16;

/// Takes a cluster that forms at `level` to the level of the plan's release.
///
/// # Errors
/// The oracle has fired.
pub(crate) async fn run(cluster: &Cluster, level: u16) -> Result<(), Failure> {
    let (world, plan) = (cluster.world(), cluster.plan());
    let mut founders = cluster.indexes();
    founders.retain(|index| plan.is_founder(*index));
    let mut migration = Migration {
        cluster,
        founders,
        random: world.random(ORACLE),
        highest_level: level,
    };
    let gated = format!("from feature level {level} to");
    let is_gated = |node: &Node| node.waits_for().is_some_and(|it| it.contains(&gated));
    migration.await_each("wait at the gate", is_gated).await?;
    migration.restart_all().await?;
    let serves = |node: &Node| node.waits_for().is_none();
    migration.await_each("pass the gate", serves).await?;
    if plan.release == Release::Newest {
        migration.finalise().await?;
    }
    for index in migration.founders {
        world.disarm_crash(index);
        cluster.start_again(index);
    }
    Ok(())
}

struct Migration<'a> {
    cluster: &'a Cluster,
    founders: Vec<NodeIndex>,
    random: Random,
    /// The highest feature level that the cluster may have by now.
    highest_level: u16,
}

impl Migration<'_> {
    /// Restarts the nodes in a random order. The last restart lets the migration begin.
    async fn restart_all(&mut self) -> Result<(), Failure> {
        let (world, release) = (self.cluster.world(), self.cluster.plan().release);
        let mut left = self.founders.clone();
        while !left.is_empty() {
            for _ in 0..self.random.below(RESTART_LOOKS_MAX + 1) {
                self.look().await?;
            }
            let node = left.swap_remove(self.random.index(left.len()));
            let in_order = self.random.chance(1, 2);
            upgrades::restart(world, self.cluster, (node, release), in_order).await;
        }
        self.highest_level = OLDEST_SERVING_LEVEL;
        for node in &self.founders {
            let crash = [Crash::KILL, Crash::POWER][self.random.index(2)];
            let calls = 1 + self.random.below(CRASH_CALLS_MAX);
            if self.random.chance(1, 3) {
                world.apply(&FaultAction::CrashAfterCalls(*node, calls, crash));
            }
        }
        Ok(())
    }

    /// Raises the level as `cluster upgrade` does, since the workloads expect the newest.
    async fn finalise(&mut self) -> Result<(), Failure> {
        let world = self.cluster.world();
        let give_up_ns = world.now_ns() + nanoseconds(TIMEOUT);
        self.highest_level = FEATURE_LEVEL;
        while world.now_ns() < give_up_ns {
            for (_, node) in self.cluster.nodes() {
                let groups = node.groups().clone();
                let raising = async move { groups.finalise(FEATURE_LEVEL, ASK_TIMEOUT).await.ok() };
                if on_node(world, &node, raising).await.flatten().is_some() {
                    let knows = |node: &Node| level_at(node) == FEATURE_LEVEL;
                    return self.await_each("learn of the newest level", knows).await;
                }
            }
            self.look().await?;
        }
        let text =
            format!("the migrated cluster did not take level {FEATURE_LEVEL} in {TIMEOUT:?}");
        Err(Failure::liveness(ORACLE, text))
    }

    /// Waits until each founder has been seen to do `what`.
    async fn await_each(
        &mut self,
        what: &str,
        is_done: impl Fn(&Node) -> bool,
    ) -> Result<(), Failure> {
        let cluster = self.cluster;
        let give_up_ns = cluster.world().now_ns() + nanoseconds(TIMEOUT);
        let mut left = BTreeSet::from_iter(self.founders.iter().copied());
        while let Some(index) = left.first().copied() {
            if cluster.world().now_ns() >= give_up_ns {
                let state = cluster.node(index).map(|node| node.waits_for());
                let state =
                    state.map_or("it is down".into(), |it| it.unwrap_or("it serves".into()));
                let text = format!("node {index} did not {what} in {TIMEOUT:?}: {state}");
                return Err(Failure::liveness(ORACLE, text));
            }
            self.look().await?;
            left.retain(|index| !cluster.node(*index).is_some_and(|node| is_done(&node)));
        }
        Ok(())
    }

    /// Pauses, starts some nodes that are down, and judges those that run.
    async fn look(&mut self) -> Result<(), Failure> {
        let (cluster, world) = (self.cluster, self.cluster.world());
        world.sleep(LOOK_PAUSE).await;
        cluster.no_invariant_broke()?;
        for index in &self.founders {
            if self.random.chance(1, ONE_LOOK_STARTS_OF) {
                cluster.start_again(*index);
            }
        }
        for (index, node) in cluster.nodes() {
            judge(index, &node, self.highest_level)?;
        }
        Ok(())
    }
}

fn level_at(node: &Node) -> u16 {
    node.groups().directory().view().state.feature_level
}

fn judge(index: NodeIndex, node: &Node, highest_level: u16) -> Result<(), Failure> {
    let level = level_at(node);
    let has_roles = node.waits_for().is_none()
        || node.proxy().is_some()
        || !node.endpoints().is_empty()
        || !node.promises().is_empty();
    let text = if level > highest_level {
        format!("node {index} sees feature level {level}, and only {highest_level} is allowed yet")
    } else if has_roles && level < OLDEST_SERVING_LEVEL {
        format!("node {index} serves at feature level {level}")
    } else {
        return Ok(());
    };
    Err(Failure::correctness(ORACLE, text))
}
