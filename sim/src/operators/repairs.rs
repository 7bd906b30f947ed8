//! Carries out a plan's [`losses`](crate::faults::losses), and the operator's repair of each.
//!
//! Oracle `removal`: a drain ends, a dead or drained node can be removed, and a removed node halts
//! with that reason, also after a restart, and never joins again.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use hedgerow_env::{HaltReason, NodeId, StoreId, event};

use crate::cluster::Cluster;
use crate::cluster::attendance::Attendance;
use crate::cluster::console::Console;
use crate::cluster::healing::{TIMEOUT, attend};
use crate::failure::Failure;
use crate::faults::victims::{Choice, Victims};
use crate::oracles::census::{Census, root_view};
use crate::plan::{Loss, Move, Repair, Scope, nanoseconds};
use crate::view::asking::LOOK_PAUSE;
use crate::workloads::blocks::Agents;
use crate::world::{Crash, DiskFaults, FaultNumber, NodeIndex, World};

const ORACLE: &str = "removal";
/// Under this number a dead disk fails every call. The world does not count it among the standing
/// faults, so it outlasts their end.
const DEAD_DISK: FaultNumber = FaultNumber(u32::MAX);
/// A census that took longer met faults, and may be out of date.
const CENSUS_TIMEOUT: Duration = Duration::from_secs(1);
/// When a drain or removal has waited so long, the operator turns off the schemes that block it.
const GIVE_WAY_AFTER: Duration = Duration::from_secs(16);
/// Between two attempts to find survivable victims.
const PAUSE: Duration = Duration::from_secs(1);

/// The losses of a run.
#[derive(Clone)]
pub(crate) struct Repairs {
    cluster: Cluster,
    agents: Arc<Agents>,
    console: Console,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    /// How many losses have struck or were given up.
    done: usize,
    /// Whether a loss is being attempted or repaired.
    is_at_work: bool,
    /// The stores that shared a container or a group with the last victims. Without the repair,
    /// losing one of them would cost a quorum.
    exposed: Option<BTreeSet<StoreId>>,
}

impl Repairs {
    /// Has the first loss strike during the safety phase, which begins now, if it is survivable.
    pub(crate) fn start(cluster: &Cluster, agents: &Arc<Agents>) -> Self {
        let repairs = Self {
            cluster: cluster.clone(),
            agents: Arc::clone(agents),
            console: Console::new(cluster),
            state: Arc::default(),
        };
        if let Some(loss) = repairs.next() {
            let end_ns = cluster.world().now_ns() + nanoseconds(cluster.plan().safety);
            repairs.begin(loss, end_ns, false);
        }
        repairs
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic under this lock")
    }

    fn world(&self) -> &World {
        self.cluster.world()
    }

    /// The loss that is due next, if one more is survivable.
    pub(crate) fn next(&self) -> Option<Loss> {
        let next = self.cluster.plan().losses.get(self.state().done);
        next.copied()
            .filter(|_| self.cluster.survival().bears_a_loss())
    }

    /// Has `loss` strike the healed cluster, and waits until it has, or no victim was found.
    pub(crate) async fn strike_healed(&self, loss: Loss) {
        let (done, now_ns) = (self.state().done, self.world().now_ns());
        // A first loss that found no victim under the faults has waited long enough.
        let after_ns = if done == 0 { 0 } else { loss.after_ns };
        let end_ns = now_ns + after_ns + 3 * nanoseconds(PAUSE);
        self.begin(Loss { after_ns, ..loss }, end_ns, true);
        while self.state().done == done {
            self.world().sleep(LOOK_PAUSE).await;
        }
    }

    /// Waits until the operator has done all that the last loss needs.
    ///
    /// # Errors
    /// That takes longer than [`TIMEOUT`].
    pub(crate) async fn finish(&self) -> Result<(), Failure> {
        let give_up_ns = self.world().now_ns() + nanoseconds(TIMEOUT);
        let mut attendance = Attendance::default();
        let mut gives_way_ns = self.world().now_ns() + nanoseconds(GIVE_WAY_AFTER);
        while self.state().is_at_work {
            if self.cluster.plan().has_erasure() && self.world().now_ns() >= gives_way_ns {
                let _tried_again = super::erasure::give_way(&self.console).await;
                gives_way_ns = self.world().now_ns() + nanoseconds(GIVE_WAY_AFTER);
            }
            if self.world().now_ns() >= give_up_ns {
                let text = format!(
                    "the operator's repair of a permanent loss has not finished in {TIMEOUT:?}: \
                     {}",
                    self.console.last()
                );
                return Err(Failure::liveness(ORACLE, text));
            }
            attend(&self.cluster, &mut attendance).await?;
            self.world().sleep(LOOK_PAUSE).await;
        }
        Ok(())
    }

    fn begin(&self, loss: Loss, end_ns: u64, is_healed: bool) {
        self.state().is_at_work = true;
        let (this, due_ns) = (self.clone(), self.world().now_ns() + loss.after_ns);
        self.cluster.spawn("loss", async move {
            this.world().sleep_until_ns(due_ns.min(end_ns)).await;
            let mut found = None;
            while found.is_none() && this.world().now_ns() < end_ns {
                found = this.find(&loss, is_healed).await;
                if found.is_none() {
                    this.world().sleep(PAUSE).await;
                }
            }
            this.state().done += usize::from(is_healed || found.is_some());
            if let Some((victims, can_rebuild)) = found {
                this.carry_out(&loss, &victims, can_rebuild).await;
            }
            this.state().is_at_work = false;
        });
    }

    /// The victims, and whether enough nodes stay for a rebuild.
    async fn find(&self, loss: &Loss, is_healed: bool) -> Option<(Victims, bool)> {
        let began_ns = self.world().now_ns();
        let census = Census::take(&self.cluster).await.ok()?;
        if self.world().now_ns() > began_ns + nanoseconds(CENSUS_TIMEOUT) {
            return None;
        }
        let mut state = self.state();
        let in_use = || census.memberships().flatten().collect();
        let choice = Choice {
            cluster: &self.cluster,
            census: &census,
            preferred: &state.exposed.clone().unwrap_or_else(in_use),
            may_block: state.done + 1 == self.cluster.plan().losses.len() && is_healed,
        };
        let one_node = Loss {
            scope: Scope::Node,
            ..*loss
        };
        let victims = choice.pick(loss);
        let victims = victims.or_else(|| choice.pick(&one_node).filter(|_| is_healed))?;
        let shared = (census.memberships()).filter(|all| !all.is_disjoint(&victims.stores));
        state.exposed = Some(shared.flatten().collect());
        let can_rebuild = choice.can_rebuild(&victims);
        Some((victims, can_rebuild))
    }

    async fn carry_out(&self, loss: &Loss, victims: &Victims, can_rebuild: bool) {
        if let Some(env) = self.world().env(self.cluster.machine()) {
            event!(env, Info, "sim", "{}: {victims:?}", loss.text());
        }
        self.cluster.gone().losses += 1;
        let removes = match loss.repair {
            Repair::Rebuild { rebuild_after_ms } => {
                self.lose(victims, loss.choice);
                self.console.set_rebuild_after(rebuild_after_ms).await;
                loss.removes && can_rebuild
            }
            Repair::Replace { after_ns } => {
                self.lose(victims, loss.choice);
                self.world().sleep(Duration::from_nanos(after_ns)).await;
                self.replace(victims);
                loss.removes
            }
            Repair::Drain => {
                for node in victims.nodes.values() {
                    self.cluster.gone().leaving.insert(*node);
                    self.console.drain(*node).await;
                }
                self.abandon(victims);
                true
            }
        };
        for (index, node) in victims.nodes.iter().filter(|_| removes) {
            self.remove(*index, *node).await;
        }
    }

    /// Nobody starts or uses these nodes any more.
    fn abandon(&self, victims: &Victims) {
        for index in victims.nodes.keys() {
            self.cluster.gone().nodes.insert(*index);
            self.world().keep_down(*index, true);
        }
        self.cluster.gone().stores.extend(&victims.stores);
        let holder = self.agents.designated();
        if holder.is_some_and(|holder| self.cluster.is_gone(holder)) {
            let mut others = self.cluster.indexes().into_iter();
            let other = others.find(|index| !self.cluster.is_gone(*index));
            let other = other.expect("a loss leaves a majority");
            self.agents.designate(&Move::of_released(0, other));
        }
    }

    fn lose(&self, victims: &Victims, choice: u32) {
        self.abandon(victims);
        let crash = [Crash::KILL, Crash::POWER][usize::from(choice.count_ones() % 2 == 1)];
        let mut disks = Vec::from_iter(victims.disk);
        for index in victims.nodes.keys() {
            self.world().crash(*index, crash);
            disks.extend(self.cluster.plan().disks().map(|disk| (*index, disk)));
        }
        if let Some((index, disk)) = victims.disk {
            self.cluster.gone().disks.insert((index, disk));
            let dead = DiskFaults {
                lost: true,
                ..DiskFaults::default()
            };
            (self.world()).begin_disk_faults(index.disk(disk), DEAD_DISK, dead);
        }
        self.cluster.note_loss(disks);
    }

    fn replace(&self, victims: &Victims) {
        let world = self.world();
        if let Some((index, disk)) = victims.disk {
            world.crash(index, Crash::KILL);
            assert!(world.wipe_disk(index.disk(disk)), "the node is down");
            world.end_disk_faults(index.disk(disk), DEAD_DISK);
            self.cluster.gone().disks.remove(&(index, disk));
            world.restart_if_down(index);
        }
        for index in victims.nodes.keys().copied() {
            assert!(world.wipe_disk(index), "a lost node is kept down");
            let mut gone = self.cluster.gone();
            gone.nodes.remove(&index);
            gone.disks.retain(|(of, _)| *of != index);
            drop(gone);
            world.end_disk_faults(index, DEAD_DISK);
            world.keep_down(index, false);
            world.restart_if_down(index);
        }
    }

    /// Removes `node`. Unless another has its place, it is then started until it has refused twice.
    async fn remove(&self, index: NodeIndex, node: NodeId) {
        let (world, returns) = (self.world(), self.cluster.is_gone(index));
        if returns {
            self.cluster.gone().removed.insert(index);
        }
        self.console.remove(node).await;
        for _ in (0..2).filter(|_| returns) {
            self.console
                .note(format!("node {index} is removed, and does not halt"));
            loop {
                if world.env(index).is_none() {
                    drop(world.restart(index));
                }
                world.sleep(LOOK_PAUSE).await;
                if matches!(world.halted(index), Some(HaltReason::Removed(_))) {
                    break;
                }
            }
        }
        let view = loop {
            match root_view(&self.cluster).await {
                Some(view) => break view,
                None => world.sleep(PAUSE).await,
            }
        };
        if let Some(record) = view.record(node) {
            let text = format!("a removed node has joined the cluster again: {record:?}");
            (self.cluster.alarm()).raise(Failure::correctness(ORACLE, text));
        }
    }
}
