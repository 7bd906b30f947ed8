//! Operators at work: each of a plan's actions is asked of some node as the command line asks it, again
//! and again until it is done.
//!
//! Invariants: what concerns one disk or node is done in its order; every action ends within the bound
//! of service after the last fault, or the run fails. A node that is down when it is to drain is left
//! alone; one that drains does so no more in the end.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use hedgerow_env::NodeId;
use hedgerow_jepsen::check::Outcome;
use hedgerow_protocol::{
    AdminReply, AdminRequest, DiskRecord, NodeRecord, NodeState, Policy, RootAnswer, RootCommand,
    RootOutcome, RootQuery,
};

use super::feature_levels::LevelOperator;
use super::upgrades;
use crate::cluster::Cluster;
use crate::cluster::console::Console;
use crate::cluster::deletions::Disposal;
use crate::cluster::requests::ask;
use crate::failure::Failure;
use crate::plan::actions::Subject;
use crate::plan::locations::name;
use crate::plan::streams::identity_seed;
use crate::plan::{DISK, OperatorAction, OperatorOp, Plan, PolicyEdit, nanoseconds};
use crate::view::asking::{ASK_TIMEOUT, LOOK_PAUSE, SERVE_TIMEOUT, on_node};
use crate::workloads::blocks::{Agents, fresh_process};
use crate::workloads::journal::Journal;
use crate::world::{Crash, FaultAction, NodeIndex, World};

const ORACLE: &str = "operators";
/// The stage that begins each time an [`OperatorOp::Empty`] has emptied its node.
pub(crate) const DRAINED: &str = "node drained";

/// The operators of a run.
#[derive(Clone)]
pub(crate) struct Operators(Arc<Inner>);

struct Inner {
    world: World,
    cluster: Cluster,
    agents: Arc<Agents>,
    journal: Journal,
    plan: Plan,
    began_ns: u64,
    /// Subjects that are not through yet.
    at_work: AtomicUsize,
    /// What each is doing, for the failure's text.
    doing: Mutex<BTreeMap<Subject, String>>,
    console: Console,
    /// What an operator found that he had not asked for.
    wrong: Mutex<Option<String>>,
    /// The machine and the node of each drain. After an exchange of disks a node may be drained on two machines.
    drains: Mutex<Vec<(NodeIndex, NodeId)>>,
}

impl Operators {
    /// Has every subject's actions begin at their times from now on.
    pub(crate) fn start(cluster: &Cluster, agents: &Arc<Agents>, journal: &Journal) -> Self {
        let (world, plan) = (cluster.world(), cluster.plan());
        let mut subjects: BTreeMap<Subject, Vec<OperatorAction>> = BTreeMap::new();
        for action in &plan.operators {
            let of_subject = subjects.entry(action.subject()).or_default();
            of_subject.push(action.clone());
        }
        let is_process = |subject: &&Subject| matches!(subject, Subject::Process(_));
        let restarting = Arc::new(AtomicUsize::new(subjects.keys().filter(is_process).count()));
        let operators = Self(Arc::new(Inner {
            world: world.clone(),
            cluster: cluster.clone(),
            agents: Arc::clone(agents),
            journal: journal.clone(),
            plan: plan.clone(),
            drains: Mutex::default(),
            began_ns: world.now_ns(),
            at_work: AtomicUsize::new(subjects.len()),
            doing: Mutex::default(),
            console: Console::new(cluster),
            wrong: Mutex::default(),
        }));
        for (subject, actions) in subjects {
            let (this, restarting) = (operators.clone(), Arc::clone(&restarting));
            cluster.spawn("operator", async move {
                for action in actions {
                    this.perform(subject, &action).await;
                }
                if is_process(&&subject) && restarting.fetch_sub(1, Ordering::Relaxed) == 1 {
                    this.note(subject, "finalising the upgrade".into());
                    this.levels().finalise().await;
                    this.note(subject, String::new());
                }
                this.0.at_work.fetch_sub(1, Ordering::Relaxed);
            });
        }
        operators
    }

    /// Waits until everything is done.
    ///
    /// # Errors
    /// It is not within the bound of service from now on, or something came out otherwise than asked.
    pub(crate) async fn finish(&self) -> Result<(), Failure> {
        let world = &self.0.world;
        let give_up = world.now_ns() + nanoseconds(SERVE_TIMEOUT);
        while self.0.at_work.load(Ordering::Relaxed) > 0 {
            if world.now_ns() >= give_up {
                let doing = self.0.doing.lock().expect("no panic under this lock");
                let last = self.0.console.last();
                let text = format!(
                    "operator commands still hang {SERVE_TIMEOUT:?} after I/O resumed: \
                     {doing:?}; {last}"
                );
                return Err(Failure::liveness(ORACLE, text));
            }
            for index in self.0.cluster.indexes() {
                self.0.cluster.start_again(index);
            }
            world.sleep(LOOK_PAUSE).await;
        }
        let wrong = self.0.wrong.lock().expect("no panic under this lock");
        match &*wrong {
            Some(text) => Err(Failure::correctness(ORACLE, text.clone())),
            None => Ok(()),
        }
    }

    async fn perform(&self, subject: Subject, action: &OperatorAction) {
        let Inner {
            world, began_ns, ..
        } = &*self.0;
        world.sleep_until_ns(began_ns + action.at_ns).await;
        self.note(subject, format!("{action:?}"));
        match &action.deed {
            OperatorOp::Create {
                disk,
                policy,
                halves,
                ..
            } => self.create(*disk, policy, *halves).await,
            OperatorOp::Resize { disk, halves } => self.resize(*disk, *halves).await,
            OperatorOp::Delete { disk } => self.delete(*disk).await,
            OperatorOp::Restart {
                node,
                release,
                in_order,
            } => upgrades::restart(world, &self.0.cluster, (*node, *release), *in_order).await,
            OperatorOp::Configure(edit) => self.0.console.configure(|all| edit.apply(all)).await,
            OperatorOp::SetPolicy(edit) => self.set_policy(edit).await,
            OperatorOp::Maintenance { node, until_ns } => {
                self.maintain(*node, began_ns + until_ns).await
            }
            OperatorOp::DrainPool {
                node,
                disk,
                until_ns,
            } => {
                let until_ns = began_ns + until_ns;
                let named = self.name_of(*node, until_ns).await;
                if let Some((_, name)) = named.filter(|_| disk.0 < self.0.plan.pools) {
                    super::pool_changes::perform(&self.0.console, &name, *disk, until_ns).await;
                }
            }
            OperatorOp::Empty { node } => self.empty(*node).await,
            OperatorOp::Drain { node, until_ns } => {
                let until_ns = began_ns + until_ns;
                if let Some((id, name)) = self.name_of(*node, until_ns).await {
                    self.drains().push((*node, id));
                    let mut asked = self.set_draining(&name, true).await;
                    while !asked && world.now_ns() < until_ns {
                        world.sleep(LOOK_PAUSE).await;
                        asked = self.set_draining(&name, true).await;
                    }
                    world.sleep_until_ns(until_ns).await;
                    if asked {
                        self.still_drains(*node, id).await;
                    }
                    while !self.take_back(*node, id, &name).await {
                        world.sleep(LOOK_PAUSE).await;
                    }
                }
            }
        }
        self.note(subject, String::new());
    }

    fn levels(&self) -> LevelOperator<'_> {
        LevelOperator {
            world: &self.0.world,
            cluster: &self.0.cluster,
            plan: &self.0.plan,
        }
    }

    fn note(&self, subject: Subject, text: String) {
        let mut doing = self.0.doing.lock().expect("no panic under this lock");
        if text.is_empty() {
            doing.remove(&subject);
        } else {
            doing.insert(subject, text);
        }
    }

    /// A node's id: its name alone may be that of an earlier node as well, whose disk was wiped. None
    /// if it does not run until then.
    async fn name_of(&self, index: NodeIndex, until_ns: u64) -> Option<(NodeId, String)> {
        loop {
            if let Some(node) = self.0.cluster.node(index) {
                return Some((node.id(), format!("{:016x}", node.id().0)));
            }
            if self.0.world.now_ns() >= until_ns {
                return None;
            }
            self.0.world.sleep(LOOK_PAUSE).await;
        }
    }

    /// The nodes as the root has them, once somebody answers; none when nobody does within the bound of service.
    async fn nodes(&self) -> Option<Vec<NodeRecord>> {
        let give_up = self.0.world.now_ns() + nanoseconds(SERVE_TIMEOUT);
        while self.0.world.now_ns() < give_up {
            if let Some(node) = self.0.console.any_node() {
                let groups = node.groups().clone();
                let asking = async move {
                    let asked = groups.root_query(RootQuery::Topology, ASK_TIMEOUT).await;
                    asked.ok()
                };
                let answer = on_node(&self.0.world, &node, asking).await.flatten();
                if let Some(RootAnswer::Topology(topology)) = answer {
                    return Some(topology.nodes);
                }
            }
            self.0.world.sleep(LOOK_PAUSE).await;
        }
        None
    }

    /// No node drains in the end: operators have taken back whatever they asked for, and what comes of it later
    /// than that is not to be obeyed.
    ///
    /// # Errors
    /// Some node does, or the root does not answer.
    pub(crate) async fn check_taken_back(&self) -> Result<(), Failure> {
        let drains = |action: &OperatorAction| matches!(action.deed, OperatorOp::Drain { .. });
        if !self.0.plan.operators.iter().any(drains) {
            return Ok(());
        }
        let Some(nodes) = self.nodes().await else {
            return Err(Failure::liveness(
                ORACLE,
                "the root does not list its nodes",
            ));
        };
        match nodes
            .into_iter()
            .find(|node| node.state == NodeState::Draining)
        {
            Some(node) => {
                let text =
                    format!("a node is still draining, though its drain was cancelled: {node:?}");
                Err(Failure::correctness(ORACLE, text))
            }
            None => Ok(()),
        }
    }

    /// What an operator asked for outlives whatever became of the node since, unless an empty node has replaced it.
    async fn still_drains(&self, index: NodeIndex, id: NodeId) {
        // During faults the root may be silent for longer than that.
        let nodes = loop {
            if let Some(nodes) = self.nodes().await {
                break nodes;
            }
        };
        let record = nodes.into_iter().find(|one| one.node == id);
        let is_replaced =
            |one: &NodeRecord| one.state == NodeState::Down && self.0.cluster.has_lost_disks(index);
        // Another machine's operator may have cancelled it.
        let is_shared = (self.drains().iter()).any(|drain| drain.1 == id && drain.0 != index);
        if let Some(record) =
            record.filter(|one| one.state != NodeState::Draining && !is_replaced(one) && !is_shared)
        {
            let text =
                format!("a node stopped draining, though its drain was not cancelled: {record:?}");
            self.complain(text);
        }
    }

    fn drains(&self) -> MutexGuard<'_, Vec<(NodeIndex, NodeId)>> {
        self.0.drains.lock().expect("no panic under this lock")
    }

    /// Notes that something came out otherwise than asked.
    fn complain(&self, text: String) {
        let mut wrong = self.0.wrong.lock().expect("no panic under this lock");
        wrong.get_or_insert(text);
    }

    /// Drains a node until it is empty, and takes that back once the faults have ended.
    async fn empty(&self, index: NodeIndex) {
        let Inner { world, plan, .. } = &*self.0;
        let Some((id, name)) = self.name_of(index, u64::MAX).await else {
            return;
        };
        self.0.console.drain(id).await;
        self.0.journal.begins(world, DRAINED);
        world
            .sleep_until_ns(self.0.began_ns + nanoseconds(plan.safety))
            .await;
        while !self.take_back(index, id, &name).await {
            world.sleep(LOOK_PAUSE).await;
        }
    }

    /// Reboots a node under maintenance, during which it must not be marked failed.
    async fn maintain(&self, index: NodeIndex, until_ns: u64) {
        let Inner { world, console, .. } = &*self.0;
        let Some((id, _)) = self.name_of(index, until_ns).await else {
            return;
        };
        while world.now_ns() < until_ns {
            let reply = console.set_maintenance(id, true).await;
            if matches!(reply, Some(AdminReply::Node(report)) if !report.status.failed) {
                if world.now_ns() < until_ns {
                    world.apply(&FaultAction::Crash(index, Crash::KILL));
                    world.sleep_until_ns(until_ns).await;
                    world.apply(&FaultAction::Restart(index));
                }
                let report = console.report(id).await;
                let status = report
                    .filter(|one| one.record.is_some())
                    .map(|one| one.status);
                if let Some(status) = status.filter(|one| one.failed && one.replaced_by.is_none()) {
                    self.complain(format!(
                        "a node was marked as failed during its maintenance: {status:?}"
                    ));
                }
                break;
            }
            world.sleep(LOOK_PAUSE).await;
        }
        // Refused: the root has no such node.
        while !matches!(
            console.set_maintenance(id, false).await,
            Some(AdminReply::Node(_) | AdminReply::Refused(_))
        ) {
            world.sleep(LOOK_PAUSE).await;
        }
    }

    async fn set_policy(&self, edit: &PolicyEdit) {
        let refusal = self.0.console.set_policy(DISK, &edit.change()).await;
        if let Some(refusal) = refusal.filter(|_| !edit.may_be_refused()) {
            self.complain(format!(
                "the valid policy change {edit:?} was refused: {refusal}"
            ));
        }
    }

    async fn set_draining(&self, node: &str, draining: bool) -> bool {
        let reply = self.ask_to_drain(node, draining).await;
        matches!(reply, Some(AdminReply::Done))
    }

    async fn ask_to_drain(&self, node: &str, draining: bool) -> Option<AdminReply> {
        let node = node.to_owned();
        self.0
            .console
            .request(AdminRequest::SetDraining { node, draining })
            .await
    }

    /// Has a node drain no more. One that lost its disks never comes back: another is in its place, and the root
    /// never knew the first, or knows that it is down.
    async fn take_back(&self, index: NodeIndex, id: NodeId, name: &str) -> bool {
        match self.ask_to_drain(name, false).await {
            Some(AdminReply::Done) => true,
            Some(AdminReply::Refused(_)) => {
                let Some(nodes) = self.nodes().await else {
                    return false;
                };
                let present = self.0.cluster.node(index);
                let is_replaced =
                    present.is_some_and(|node| node.id() != id) || self.0.cluster.is_gone(index);
                match nodes.iter().find(|node| node.node == id) {
                    Some(record) => is_replaced && record.state == NodeState::Down,
                    None => true,
                }
            }
            _ => false,
        }
    }

    async fn create(&self, disk: u32, policy: &Policy, halves: u32) {
        let plan = &self.0.plan;
        let command = RootCommand::CreateDisk {
            nonce: identity_seed(plan.seed, "create", [u64::from(disk)]),
            name: name(disk),
            size_bytes: u64::from(halves) * (plan.container_bytes / 2),
            container_bytes: plan.container_bytes,
            policy: policy.clone(),
            description: String::new(),
        };
        loop {
            if let Some(node) = self.0.console.any_node()
                && let Some(RootOutcome::Disk(_)) = ask(&self.0.world, &node, command.clone()).await
            {
                break;
            }
            self.0.world.sleep(LOOK_PAUSE).await;
        }
        self.0.agents.with_others(|others| {
            if let Some(one) = others.get_mut(&disk) {
                (one.is_offered, one.stays) = (true, true);
            }
        });
    }

    /// The disk as it is; none once nobody has such a disk.
    async fn show(&self, disk: u32) -> Option<DiskRecord> {
        let name = if disk == 0 {
            DISK.to_owned()
        } else {
            name(disk)
        };
        loop {
            match self
                .0
                .console
                .request(AdminRequest::ShowDisk { name: name.clone() })
                .await
            {
                Some(AdminReply::Disk(view)) => return Some(view.record),
                Some(AdminReply::Refused(_)) => return None,
                _ => self.0.world.sleep(LOOK_PAUSE).await,
            }
        }
    }

    async fn resize(&self, disk: u32, halves: u32) {
        let wanted = u64::from(halves) * (self.0.plan.container_bytes / 2);
        let agents = &self.0.agents;
        let Some(mut record) = self.show(disk).await else {
            return;
        };
        let before = record.size_bytes;
        let cut = agents.with_others(|others| {
            let Some(one) = others.get_mut(&disk).filter(|_| wanted < before) else {
                return Vec::new();
            };
            one.is_offered = false;
            one.cut(wanted, before)
        });
        let began = |op| agents.begin(fresh_process(agents), op);
        let cut: Vec<_> = cut.into_iter().map(began).collect();
        loop {
            let request = AdminRequest::ResizeSeenDisk {
                disk: record.disk,
                from_bytes: record.size_bytes,
                generation: record.generation,
                size_bytes: wanted,
            };
            match self.0.console.request(request).await {
                Some(AdminReply::Disk(_) | AdminReply::Done) => break,
                // Held, or not as it was seen any more: looked at again, as an operator would. What
                // was begun is the same then, and goes on.
                Some(AdminReply::Refused(_) | AdminReply::TryAgain(_)) => {
                    match self.show(disk).await {
                        Some(seen) => record = seen,
                        None => break,
                    }
                }
                _ => {}
            }
            self.0.world.sleep(LOOK_PAUSE).await;
        }
        for op in cut {
            agents.finish_aside(op, Outcome::Ok(None));
        }
        agents.with_others(|others| {
            if let Some(one) = others.get_mut(&disk) {
                one.is_offered = true;
            }
        });
    }

    async fn delete(&self, disk: u32) {
        let Some(record) = self.show(disk).await else {
            return;
        };
        self.0.agents.with_others(|others| {
            if let Some(one) = others.get_mut(&disk) {
                one.stays = false;
            }
        });
        if let Err(text) = self.levels().try_protection(&record).await {
            self.complain(text);
            return;
        }
        let console = &self.0.console;
        while (console.delete_disk(record.disk, Disposal::Purge).await).is_none() {
            self.0.world.sleep(LOOK_PAUSE).await;
        }
        self.0.agents.with_others(|others| {
            if let Some(one) = others.get_mut(&disk) {
                one.is_offered = false;
            }
        });
    }
}
