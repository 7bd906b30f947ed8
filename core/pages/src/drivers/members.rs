//! The driver of a group's membership and leadership: one step after the other, while the group is
//! led here. `growth`, `voters` and `leaders` decide.
//!
//! Invariants: a step is taken only under the term and membership that it was decided for; a group
//! with nothing to do is not woken.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use hedgerow_env::{BoxFuture, GroupId, Instant, MapEpoch, NodeId, StoreId, event};
use hedgerow_net::Peer;
use hedgerow_protocol::{
    GroupMember, GroupRecord, Liveness, MemberId, NodeRequest, ROOT_GROUP, RootAnswer, RootCommand,
    RootOutcome, RootQuery, ShardTable,
};

use super::Drivers;
use super::growth::{self, Step};
use super::voters::Situation;
use crate::placement::hosts::Hosts;
use crate::placement::replica_plan::ReplicaPlan;
use crate::replica::{Follower, GroupReplica, Leadership, ProposeError};
use crate::root;

/// A command to the root within one round.
const ROOT_TIMEOUT: Duration = Duration::from_secs(2);
/// Starting a replica makes files and syncs them.
const START_TIMEOUT: Duration = Duration::from_secs(5);
/// A membership change that is not committed by then is decided again.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(60);
/// A member that is in sync acknowledges a heartbeat within this time, also in a distant site.
const SYNC_TIMEOUT: Duration = Duration::from_secs(2);
/// A learner that has not caught up this long after its transfer last advanced is dropped. The next
/// one gets twice as long.
const CATCH_UP_FIRST: Duration = Duration::from_secs(60);
/// How long other nodes are preferred to one that did not start a replica or catch up.
const AVOID_FOR: Duration = Duration::from_secs(30);
/// The planned leader of a shard must be the same for this long before leadership moves to it.
const BALANCE_SETTLE: Duration = Duration::from_secs(20);
/// A node tries to hand a shard over for balance at most this often.
const BALANCE_PAUSE: Duration = Duration::from_secs(300);
/// After a transfer the term has changed within this time, unless the transfer failed.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(10);

/// What the drivers of all groups on a node share.
#[derive(Default)]
pub(super) struct Shared {
    /// The last plan, with the table's epoch and the view's indices.
    plan: Mutex<Option<(PlanInputs, Arc<ReplicaPlan>)>>,
    /// When each shard may next be handed over for balance; it outlives this node's leadership.
    next_balance: Mutex<BTreeMap<GroupId, Instant>>,
}

type PlanInputs = (MapEpoch, u64, u64);

/// What a leader remembers from round to round.
struct Memory {
    /// Until when.
    avoided: BTreeMap<NodeId, Instant>,
    /// The learner, the most that one transfer has sent it, and when that last rose.
    learner: Option<(MemberId, u64, Instant)>,
    catch_up_limit: Duration,
    /// The planned leader, and since when it is that.
    planned: Option<(NodeId, Instant)>,
}

impl Memory {
    /// The learner, if it has had its time to catch up.
    fn overdue_learner(
        &mut self,
        leadership: &Leadership,
        followers: &[Follower],
        now: Instant,
    ) -> Option<MemberId> {
        let mut members = leadership.members.iter();
        let learner = members.find(|one| !leadership.voters.contains(&one.member));
        let known = self.learner.take();
        let learner = learner?;
        let follower = followers.iter().find(|one| one.member == learner.member);
        let sent_bytes = follower.map_or(0, |one| one.sent_bytes);
        let known =
            known.filter(|(member, most, _)| *member == learner.member && *most >= sent_bytes);
        let (_, most, since) = known.unwrap_or((learner.member, sent_bytes, now));
        if now.since(since) < self.catch_up_limit {
            self.learner = Some((learner.member, most, since));
            return None;
        }
        self.catch_up_limit = self.catch_up_limit.saturating_mul(2);
        self.avoided.insert(learner.node, now + AVOID_FOR);
        Some(learner.member)
    }

    /// Whether `planned` has been the planned leader for long enough.
    fn is_settled(&mut self, planned: Option<NodeId>, now: Instant) -> bool {
        if self.planned.map(|(node, _)| node) != planned {
            self.planned = planned.map(|node| (node, now));
        }
        let since = self.planned.map(|(_, since)| since);
        since.is_some_and(|since| now.since(since) >= BALANCE_SETTLE)
    }
}

impl Drivers {
    /// The rounds of one group, as long as it is led here.
    pub(super) async fn members(self, group: GroupId) {
        let mut memory = Memory {
            avoided: BTreeMap::new(),
            learner: None,
            catch_up_limit: CATCH_UP_FIRST,
            planned: None,
        };
        while let Some((replica, _)) = self.leading(group) {
            let advanced = self.round(&replica, &mut memory).await;
            let divisor = if advanced { 10 } else { 1 };
            self.env.sleep(self.config.round / divisor).await;
        }
    }

    /// Brings the directory up to date where the root is led: its own replica knows best.
    async fn learn_from_root(&self) {
        let directory = self.client.directory();
        if let Some((replica, _)) = self.leading(ROOT_GROUP)
            && self.learned.load(Ordering::SeqCst) != replica.applied_index()
        {
            let index = replica.applied_index();
            let ask = |view: &dyn crate::state::View, _| {
                let state = root::query::cluster_state(view)?;
                Ok((
                    state,
                    root::query::topology(view)?,
                    root::query::table(view)?,
                ))
            };
            if let Ok((state, topology, table)) = crate::service::read_local(&replica, ask).await {
                directory.learn_state(state);
                directory.learn_topology(topology);
                directory.learn_table(table);
                self.learned.store(index, Ordering::SeqCst);
            }
        }
    }

    fn plan(&self, table: &ShardTable) -> Arc<ReplicaPlan> {
        let view = self.client.directory().view();
        let inputs = (table.epoch, view.topology.index, view.state.index);
        let mut cached = self.shared.plan.lock().expect("no panic under this lock");
        cached.take_if(|(known, _)| *known != inputs);
        let (_, plan) = cached.get_or_insert_with(|| {
            let hosts = Hosts::new(view, self.config.replicas);
            (inputs, Arc::new(ReplicaPlan::new(hosts, table)))
        });
        Arc::clone(plan)
    }

    /// Decides and takes one step. Returns whether it succeeded.
    async fn round(&self, replica: &Arc<dyn GroupReplica>, memory: &mut Memory) -> bool {
        self.learn_from_root().await;
        let (group, leadership, now) = (replica.group(), replica.leadership(), self.env.now());
        let table = self.client.directory().table();
        let plan = self.plan(&table);
        let mut retired = self.service.retired(group);
        retired.extend(memory.overdue_learner(&leadership, &replica.followers(), now));
        memory.avoided.retain(|_, until| now < *until);
        let avoided = memory.avoided.keys().copied().collect();
        let is_settled = memory.is_settled(plan.leaders.get(&group).copied(), now);
        let view = plan.hosts.view();
        if !view.state.is_migrated() {
            // The view lacks the nodes' health, or is still empty: no voter is chosen by it.
            let step = growth::urgent_step(&leadership, &retired)
                .or_else(|| growth::record_step(group, &leadership, &table));
            return self.take(replica, step.unwrap_or(Step::Rest), memory).await;
        }
        // Asking who is in sync wakes the group, so first assume that all are whose nodes are up.
        let is_up = |one: &&GroupMember| {
            let liveness = view.node_liveness(one.node);
            matches!(liveness, Liveness::Up | Liveness::Unknown) || one.member == replica.member()
        };
        let up = leadership.members.iter().filter(is_up);
        let hoped = Situation {
            group,
            leadership: &leadership,
            retired: &retired,
            in_sync: &up.map(|one| one.member).collect(),
            avoided: &avoided,
            table: &table,
            plan: &plan,
        };
        let mut step = hoped.decide();
        if step == Step::Rest {
            if is_settled {
                self.balance(replica, &hoped).await;
            }
            return false;
        }
        if growth::urgent_step(&leadership, &retired).is_none() {
            let in_sync = &replica.in_sync(hoped.in_sync.clone(), SYNC_TIMEOUT).await;
            step = Situation { in_sync, ..hoped }.decide();
        }
        replica.leadership() == leadership && self.take(replica, step, memory).await
    }

    async fn take(&self, replica: &Arc<dyn GroupReplica>, step: Step, memory: &mut Memory) -> bool {
        let group = replica.group();
        match step {
            Step::Rest => false,
            Step::Promote(voters) | Step::Finish(voters) | Step::Remove(voters) => {
                let names: Vec<String> = voters.iter().map(ToString::to_string).collect();
                let what = format!("changing voters to {}", names.join(" "));
                let change = replica.change_voters(Vec::new(), voters);
                self.change(group, &what, change).await
            }
            Step::RemoveLearner(learner) => {
                let what = format!("removing learner {learner}");
                self.change(group, &what, replica.remove_learner(learner))
                    .await
            }
            Step::Add(node, store) => {
                self.service.adding().insert(group);
                let is_added = self.add(replica, node, store, memory).await;
                self.service.adding().remove(&group);
                is_added
            }
            Step::Record(record) => self.record(record).await,
            Step::Transfer(to) => {
                self.transfer(replica, to).await;
                false
            }
        }
    }

    async fn change(
        &self,
        group: GroupId,
        what: &str,
        change: BoxFuture<'static, Result<(), ProposeError>>,
    ) -> bool {
        let failure = match self.env.timeout(CHANGE_TIMEOUT, change).await {
            Ok(changed) => changed.err().map(|error| error.to_string()),
            Err(elapsed) => Some(elapsed.to_string()),
        };
        let outcome = failure.as_deref().unwrap_or("done");
        event!(self.env, Info, "pages", "{group}: {what}: {outcome}");
        failure.is_none()
    }

    async fn record(&self, record: GroupRecord) -> bool {
        let (group, command) = (record.group, RootCommand::SetGroupMembers(record));
        if group == ROOT_GROUP {
            // Not through the table, which is what is out of date.
            let epoch = self.client.directory().epoch();
            self.propose_root(vec![command]).await;
            self.learn_from_root().await;
            return self.client.directory().epoch() != epoch;
        }
        let outcome = self.client.root_command(command, ROOT_TIMEOUT).await;
        if outcome != Ok(RootOutcome::Done) {
            event!(
                self.env,
                Info,
                "pages",
                "{group}: recording members: {outcome:?}"
            );
            return false;
        }
        match self.client.root_query(RootQuery::Table, ROOT_TIMEOUT).await {
            Ok(RootAnswer::Table(table)) => self.client.directory().learn_table(table),
            _ => false,
        }
    }

    /// Starts a replica on `node` and adds it as a learner.
    async fn add(
        &self,
        replica: &Arc<dyn GroupReplica>,
        node: NodeId,
        store: StoreId,
        memory: &mut Memory,
    ) -> bool {
        let (group, leadership) = (replica.group(), replica.leadership());
        let command = RootCommand::NextReplica { group, store };
        let number = match self.client.root_command(command, ROOT_TIMEOUT).await {
            Ok(RootOutcome::Replica(number)) => number,
            other => {
                event!(
                    self.env,
                    Info,
                    "pages",
                    "{group}: no replica number: {other:?}"
                );
                return false;
            }
        };
        let new = growth::member(&self.client.directory().topology(), node, store, number);
        let mut members = leadership.members.clone();
        members.push(new.clone());
        let request = NodeRequest::StartReplica {
            group,
            member: new.member,
            members,
            initialise: false,
        };
        let peer = Peer::new(new.address.clone(), node);
        let reply = self.client.node_request(&peer, &request, START_TIMEOUT);
        let reply = reply.await;
        let needs_new_number = growth::needs_new_number(group, new.member, reply.as_ref());
        let Some(new) = growth::joining(new, reply.as_ref()) else {
            event!(
                self.env,
                Info,
                "pages",
                "{group}: {node} did not start: {reply:?}"
            );
            if !needs_new_number {
                memory.avoided.insert(node, self.env.now() + AVOID_FOR);
            }
            return false;
        };
        if replica.leadership() != leadership {
            return false;
        }
        let what = format!("adding learner {} on {node}", new.member);
        let change = replica.change_voters(vec![new], leadership.voters);
        self.change(group, &what, change).await
    }

    async fn transfer(&self, replica: &Arc<dyn GroupReplica>, to: MemberId) {
        let (group, leadership) = (replica.group(), replica.leadership());
        event!(
            self.env,
            Info,
            "pages",
            "{group}: transferring leadership to {to}"
        );
        replica.transfer_leadership(to).await;
        let changed = replica.leadership_changed(leadership);
        if self.env.timeout(TRANSFER_TIMEOUT, changed).await.is_err() {
            event!(self.env, Warn, "pages", "{group}: {to} did not take over");
        }
    }

    /// Hands a shard to a better leader, if there is one.
    async fn balance(&self, replica: &Arc<dyn GroupReplica>, hoped: &Situation<'_>) {
        let (group, voters) = (hoped.group, hoped.voters());
        let spans_sites = hoped.plan.hosts.span_sites(&voters);
        let is_whole = hoped.in_sync.len() == voters.len();
        let may_move = spans_sites || hoped.better_leader(None).is_some();
        if !is_whole || !may_move || !self.claim_balance(group) {
            return;
        }
        let mut latencies = None;
        if spans_sites {
            let asked = voters.iter().map(|one| async {
                let latency = self.client.quorum_latency(group, one, SYNC_TIMEOUT);
                Some((one.node, latency.await?))
            });
            latencies = Some(join_all(asked).await.into_iter().flatten().collect());
        }
        if hoped.better_leader(latencies.as_ref()).is_none() {
            return;
        }
        let in_sync: &BTreeSet<_> = &replica.in_sync(hoped.in_sync.clone(), SYNC_TIMEOUT).await;
        if let Some(to) = (Situation { in_sync, ..*hoped }).better_leader(latencies.as_ref())
            && let Some(next) = voters.iter().find(|one| one.member == to)
            && self.client.can_lead(group, next, SYNC_TIMEOUT).await
            && replica.leadership() == *hoped.leadership
        {
            self.transfer(replica, to).await;
        }
    }

    fn claim_balance(&self, group: GroupId) -> bool {
        let (all, now) = (&self.shared.next_balance, self.env.now());
        let mut all = all.lock().expect("no panic under this lock");
        let is_due = all.get(&group).is_none_or(|next| *next <= now);
        if is_due {
            all.insert(group, now + BALANCE_PAUSE);
        }
        is_due
    }
}
