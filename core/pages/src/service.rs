//! Serves [`SERVICE_GROUP`](hedgerow_protocol::SERVICE_GROUP): requests to the groups whose leader
//! runs here.
//!
//! `proposals` gathers commands of independent callers into one log entry, `reads` shares one round
//! of the read index among them, `placing` turns *ensure placed* and *substitute* into PLACE.
//!
//! Invariants: only a replica that leads answers; what was proposed is answered with its outcome or
//! as unknown, never as failed; every queue is bounded, and a full one is refused as busy.
//! Does not: look for leaders elsewhere (clients do), or keep state of its own beyond the queues.

mod coding;
mod corrupt;
mod demand;
mod freed;
mod levels;
mod members;
mod merging;
mod placing;
mod policies;
mod proposals;
mod reads;
mod reports;
mod watch_reports;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU16, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

use bytes::Bytes;
use hedgerow_env::{BoxFuture, Env, GroupId, Instant};
use hedgerow_net::{Caller, Directory, Message, Refusal, RefusalCode, Service, VersionRange};
use hedgerow_protocol::{
    CodingQuery, GroupBody, GroupReply, GroupRequest, MemberId, ROOT_GROUP, RootAnswer,
    RootCommand, RootReply, RootRequest, ShardReply, ShardRequest, SnapshotCommand, WatchReport,
    decode, encode,
};
use tokio::sync::Notify;

use crate::replica::{GroupReplica, Leadership, ProposeError};
use crate::root;
use crate::root::RootMachine;
use crate::shard::{ShardMachine, copies, garbage, moving, query, split, usage};
use crate::state::{StateError, View};

use proposals::{Proposals, RootKind, ShardKind};
use reads::Reads;
use watch_reports::WatchReports;

pub use corrupt::CorruptionReports;
pub(crate) use freed::Freed;
pub(crate) use policies::PolicyCache;
pub(crate) use reports::{ReportDesk, Wanted};

/// Finds the replica of a group that runs on this node.
pub trait Replicas: Send + Sync {
    /// The replica, if there is one.
    fn replica(&self, group: GroupId) -> Option<Arc<dyn GroupReplica>>;
    /// The groups that have a replica here, in order.
    fn groups(&self) -> Vec<GroupId>;
    /// The members of this node whose numbers are retired, while no successor is known here.
    fn retired(&self) -> Vec<(GroupId, MemberId)> {
        Vec::new()
    }
    /// Its group counts this retired member no more: what it left may go.
    fn forget(&self, _group: GroupId, _member: MemberId) -> BoxFuture<'static, ()> {
        Box::pin(async {})
    }
    /// Its group has removed this running member: stops it for good and frees what it holds.
    fn leave(&self, _group: GroupId, _member: MemberId) -> BoxFuture<'static, ()> {
        Box::pin(async {})
    }
}

impl Replicas for crate::host::PagesHost {
    fn replica(&self, group: GroupId) -> Option<Arc<dyn GroupReplica>> {
        Self::replica(self, group)
    }

    fn groups(&self) -> Vec<GroupId> {
        Self::groups(self)
    }

    fn retired(&self) -> Vec<(GroupId, MemberId)> {
        Self::retired(self)
    }

    fn forget(&self, group: GroupId, member: MemberId) -> BoxFuture<'static, ()> {
        let forgetting = Self::forget(self, group, member);
        // What a failing disk keeps is tried again later, and belongs to nobody meanwhile.
        Box::pin(async move { drop(forgetting.await) })
    }

    fn leave(&self, group: GroupId, member: MemberId) -> BoxFuture<'static, ()> {
        let leaving = Self::leave(self, group, member);
        // After a failure the replica still runs or counts as retired; either is tried again.
        Box::pin(async move { drop(leaving.await) })
    }
}

/// The queues of one group on this node.
#[derive(Clone)]
struct Front {
    root: Proposals<RootKind>,
    shard: Proposals<ShardKind>,
    reads: Reads,
    /// What lies between log indices and positions, once a pull has seen it: a shard that serves
    /// never changes it.
    base: Arc<OnceLock<u64>>,
    reports: Arc<ReportDesk>,
    /// The highest feature level that a check has found committed.
    level: Arc<AtomicU16>,
    /// The last term in which a placement has waited for the root's view.
    informed_term: Arc<AtomicU64>,
}

impl Front {
    /// Whether `after` is the position of the entry that was applied last.
    fn stands_at(&self, applied: u64, after: u64) -> bool {
        let base = self.base.get();
        base.is_some_and(|base| applied + base == after)
    }

    /// Remembers what a pull saw, if it was of a shard that serves.
    fn note(&self, index: u64, position: u64, reply: &ShardReply) {
        if matches!(reply, ShardReply::Changes { .. }) {
            self.base.get_or_init(|| position - index);
        }
    }
}

/// Serves groups. Clones share everything.
#[derive(Clone)]
pub struct GroupService(Arc<Inner>);

struct Inner {
    env: Env,
    replicas: Arc<dyn Replicas>,
    directory: Arc<Directory>,
    fronts: Mutex<BTreeMap<GroupId, Front>>,
    policies: PolicyCache,
    /// Members of groups led here whose numbers are retired, by their nodes' word.
    retired: Mutex<BTreeMap<GroupId, BTreeSet<MemberId>>>,
    /// Groups to which this node is adding a learner.
    adding: Mutex<BTreeSet<GroupId>>,
    watch_reports: WatchReports,
    corrupt: CorruptionReports,
    /// Wakes the root's leader when a command may have left prunes or reverts.
    history: Notify,
}

/// How a request ended without an answer of the state machine.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Failure {
    /// By Raft.
    Propose(ProposeError),
    /// Refused before it was proposed: try later.
    Busy(String),
    /// The local state failed: this replica answers no more.
    State(StateError),
}

impl From<ProposeError> for Failure {
    fn from(error: ProposeError) -> Self {
        Self::Propose(error)
    }
}

impl From<Failure> for GroupReply {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Propose(ProposeError::NotLeader { leader }) => Self::NotLeader { leader },
            Failure::Propose(ProposeError::Unknown { reason }) => Self::Unknown { reason },
            Failure::Propose(ProposeError::Stopped { reason }) | Failure::Busy(reason) => {
                Self::Busy { reason }
            }
            Failure::State(error) => Self::Busy {
                reason: error.to_string(),
            },
        }
    }
}

impl GroupService {
    /// Serves the groups that `replicas` finds; places by the topology of `directory`.
    #[must_use]
    pub fn new(env: Env, replicas: Arc<dyn Replicas>, directory: Arc<Directory>) -> Self {
        Self(Arc::new(Inner {
            env,
            replicas,
            directory,
            fronts: Mutex::default(),
            policies: PolicyCache::default(),
            retired: Mutex::default(),
            adding: Mutex::default(),
            watch_reports: WatchReports::default(),
            corrupt: CorruptionReports::default(),
            history: Notify::new(),
        }))
    }

    /// What stores have reported to the shards that are led here.
    #[must_use]
    pub fn corruption_reports(&self) -> CorruptionReports {
        self.0.corrupt.clone()
    }

    fn front(&self, group: GroupId) -> Front {
        let mut fronts = self.0.fronts.lock().expect("no panic under this lock");
        let front = fronts.entry(group).or_insert_with(|| Front {
            root: Proposals::new(self.0.env.clone()),
            shard: Proposals::new(self.0.env.clone()),
            reads: Reads::new(self.0.env.clone()),
            base: Arc::default(),
            reports: Arc::default(),
            level: Arc::default(),
            informed_term: Arc::default(),
        });
        front.clone()
    }

    /// The disks' policies as this node knows them.
    pub(crate) fn policies(&self) -> &PolicyCache {
        &self.0.policies
    }

    /// Completes after a snapshot was deleted or reverted to through this node.
    pub(crate) async fn history_asked(&self) {
        self.0.history.notified().await;
    }

    /// Where requests for the report of `group` wait for its reconciler.
    pub(crate) fn reports(&self, group: GroupId) -> Arc<ReportDesk> {
        self.front(group).reports
    }

    /// What the entries that this node has proposed to `group` have freed.
    pub(crate) fn freed(&self, group: GroupId) -> Arc<Freed> {
        self.front(group).shard.freed
    }

    /// Remembers that `member` is retired, and so is every lower number of its store, as long as the
    /// group counts them. Answers whether it counts none.
    fn note_retired(&self, group: GroupId, member: MemberId, leadership: &Leadership) -> bool {
        let is_member = |id: &MemberId| leadership.members.iter().any(|known| known.member == *id);
        let mut retired = self.0.retired.lock().expect("no panic under this lock");
        let known = retired.entry(group).or_default();
        let is_meant = |id: &MemberId| id.store == member.store && id.replica <= member.replica;
        let members = leadership.members.iter().map(|known| known.member);
        known.extend(members.filter(is_meant));
        known.retain(is_member);
        !known.iter().any(is_meant)
    }

    /// Members of `group` that its leader is to let go.
    pub(crate) fn retired(&self, group: GroupId) -> BTreeSet<MemberId> {
        let retired = self.0.retired.lock().expect("no panic under this lock");
        retired.get(&group).cloned().unwrap_or_default()
    }

    /// The watchers' reports that have arrived since the last call, with their times of arrival.
    pub(crate) fn take_watch_reports(&self) -> Vec<(Instant, WatchReport)> {
        self.0.watch_reports.take()
    }

    /// The groups whose members are not told, because a learner is on its way in.
    pub(crate) fn adding(&self) -> std::sync::MutexGuard<'_, BTreeSet<GroupId>> {
        self.0.adding.lock().expect("no panic under this lock")
    }

    /// Answers a request to a group; also for callers within the process.
    pub async fn answer(&self, request: GroupRequest) -> GroupReply {
        self.answer_boxed(request).await
    }

    #[inline(never)]
    fn answer_boxed(&self, request: GroupRequest) -> BoxFuture<'_, GroupReply> {
        Box::pin(async move {
            self.answer_caller(request, VersionRange::SPOKEN.newest)
                .await
        })
    }

    /// Answers a caller that speaks the protocol `version`.
    async fn answer_caller(&self, request: GroupRequest, version: u16) -> GroupReply {
        let GroupRequest { group, body } = request;
        let Some(replica) = self.0.replicas.replica(group) else {
            return GroupReply::NoSuchGroup {
                epoch: self.0.directory.epoch(),
            };
        };
        if body == GroupBody::Members && self.adding().contains(&group) {
            let reason = "a learner is being added".into();
            return GroupReply::Busy { reason };
        }
        if let Some(reply) = members::answer(&*replica, &body).await {
            return reply;
        }
        let leadership = replica.leadership();
        if !leadership.is_leader {
            return GroupReply::NotLeader {
                leader: leadership.leader,
            };
        }
        if let GroupBody::Retired(member) = body {
            let is_gone = self.note_retired(group, member, &leadership);
            return GroupReply::Retired { is_gone };
        }
        let front = self.front(group);
        if levels::needs_check(&body, version, front.level.load(Ordering::Relaxed)) {
            let read = move |view: &dyn View, _index| match group {
                ROOT_GROUP => RootMachine::feature_level(view),
                _ => ShardMachine::feature_level(view),
            };
            match front.reads.linearizable(Arc::clone(&replica), read).await {
                Ok(committed) => {
                    front.level.fetch_max(committed, Ordering::Relaxed);
                    if let Some(refusal) = levels::refusal(&body, version, committed) {
                        return refusal;
                    }
                }
                Err(failure) => return failure.into(),
            }
        }
        let answered = match body {
            GroupBody::Root(request) if group == ROOT_GROUP => {
                let answered = answer_root(&front, replica, request, &self.0.history).await;
                answered.map(GroupReply::Root)
            }
            GroupBody::Shard(request) if group != ROOT_GROUP => {
                let asked = Asked {
                    front,
                    replica,
                    service: self,
                };
                asked.answer_shard(request).await.map(GroupReply::Shard)
            }
            GroupBody::Watched(report) if group == ROOT_GROUP => {
                self.0.watch_reports.put(self.0.env.now(), report);
                Ok(GroupReply::Noted)
            }
            _ => Err(Failure::Busy(format!("{group} is of the other kind"))),
        };
        answered.unwrap_or_else(GroupReply::from)
    }
}

impl Service for GroupService {
    fn call(
        &self,
        caller: Caller,
        request: Message,
        _deadline: Instant,
    ) -> BoxFuture<'static, Result<Message, Refusal>> {
        let service = self.clone();
        Box::pin(async move {
            let request: GroupRequest = decode(&request.head)
                .map_err(|error| Refusal::new(RefusalCode::Malformed, error.to_string()))?;
            let reply = service.answer_caller(request, caller.version).await;
            Ok(Message::new(encode(&reply), Bytes::new()))
        })
    }
}

async fn answer_root(
    front: &Front,
    replica: Arc<dyn GroupReplica>,
    request: RootRequest,
    history: &Notify,
) -> Result<RootReply, Failure> {
    match request {
        RootRequest::Propose(commands) => {
            let leaves_work = commands.iter().any(|command| {
                use SnapshotCommand::{Delete, Revert};
                matches!(
                    command,
                    RootCommand::Snapshots(Delete { .. } | Revert { .. })
                )
            });
            let applied = front.root.propose(replica, commands).await?;
            if leaves_work {
                history.notify_one();
            }
            Ok(RootReply::Outcomes(applied))
        }
        RootRequest::Query(query) => {
            let ask = move |view: &dyn View, _index| root::query::answer(view, &query);
            let answer: RootAnswer = front.reads.linearizable(replica, ask).await?;
            Ok(RootReply::Answer(answer))
        }
    }
}

/// One request to a shard.
struct Asked<'a> {
    front: Front,
    replica: Arc<dyn GroupReplica>,
    service: &'a GroupService,
}

impl Asked<'_> {
    /// Answers from a state that holds all that was acknowledged before.
    async fn read<T, F>(&self, ask: F) -> Result<T, Failure>
    where
        T: Send + 'static,
        F: FnOnce(&dyn View, u64) -> Result<T, StateError> + Send + 'static,
    {
        let replica = Arc::clone(&self.replica);
        self.front.reads.linearizable(replica, ask).await
    }

    async fn pull(
        &self,
        store: hedgerow_env::StoreId,
        after: u64,
        limit: u32,
    ) -> Result<ShardReply, Failure> {
        if self.front.stands_at(self.replica.applied_index(), after) {
            // Most pulls of an idle shard: answered without a look at the state.
            return Ok(query::no_changes(after));
        }
        let request = ShardRequest::Pull {
            store,
            after,
            limit,
        };
        // A feed is a prefix of the log: one that is not the newest misleads nobody.
        let ask = move |view: &dyn View, index| {
            if let Some(refusal) = moving::refusal_of(view, &request)? {
                return Ok((index, index, ShardReply::Refused(refusal)));
            }
            let position = split::position(view, index)?;
            let reply = query::pull(view, position, store, after, limit)?;
            Ok((index, position, reply))
        };
        let (index, position, reply) = reads::local(&self.replica, ask).await?;
        self.front.note(index, position, &reply);
        Ok(reply)
    }

    async fn answer_shard(&self, request: ShardRequest) -> Result<ShardReply, Failure> {
        match request {
            ShardRequest::Propose(mut commands) => {
                let (service, replica) = (&self.service.0, Arc::clone(&self.replica));
                (commands.iter_mut())
                    .for_each(|it| service.corrupt.withhold(it, service.env.now()));
                let applied = self.front.shard.propose(replica, commands).await?;
                Ok(ShardReply::Outcomes(applied))
            }
            ShardRequest::EnsurePlaced {
                container,
                generation,
                policy,
            } => self.ensure_placed(container, generation, &policy).await,
            ShardRequest::Substitute {
                container,
                generation,
                policy,
                epoch,
                unavailable,
            } => {
                let wish = placing::Substitution {
                    container,
                    generation,
                    policy: &policy,
                    known: epoch,
                    unavailable: &unavailable,
                };
                self.substitute(&wish).await
            }
            ShardRequest::Pull {
                store,
                after,
                limit,
            } => self.pull(store, after, limit).await,
            ShardRequest::Replication {
                topology_index,
                state_index,
            } => self.replication((topology_index, state_index), None).await,
            ShardRequest::ReplicationOf(view, disks) => {
                self.replication((view.topology, view.state), Some(disks))
                    .await
            }
            ShardRequest::Coding(CodingQuery::Jobs { after }) => {
                Box::pin(self.coding_jobs(after)).await
            }
            ShardRequest::Coding(CodingQuery::Rows { job, layer, from }) => {
                Box::pin(self.coding_rows(job, layer, from)).await
            }
            request @ ShardRequest::Scattered { .. } => Box::pin(self.scattered(request)).await,
            ShardRequest::Damage(query) => Box::pin(self.damage(query)).await,
            ShardRequest::Heat(report) => Ok(self.note_heat(&report)),
            ShardRequest::Dedup(ref query) if query.is_hint() => {
                let ask = move |view: &dyn View, index| ask_shard(view, index, request);
                reads::local(&self.replica, ask).await
            }
            other => (self.read(move |view, index| ask_shard(view, index, other))).await,
        }
    }
}

/// Answers the questions that take nothing but the state.
fn ask_shard(view: &dyn View, index: u64, request: ShardRequest) -> Result<ShardReply, StateError> {
    if let Some(refusal) = moving::refusal_of(view, &request)? {
        return Ok(ShardReply::Refused(refusal));
    }
    let index = split::position(view, index)?;
    match request {
        ShardRequest::Lookup {
            container,
            layers,
            first_block,
            blocks,
        } => query::look_up(view, index, container, &layers, first_block, blocks),
        ShardRequest::Names { store: _, names } => query::names(view, &names),
        ShardRequest::LiveGrains(names) => query::trimmed(view, &names),
        ShardRequest::ContainersAfter {
            family,
            disk,
            after,
        } => query::containers(view, family, disk, after),
        ShardRequest::Sparse {
            container,
            layer,
            first_block,
        } => query::sparse(view, index, container, layer, first_block),
        ShardRequest::SparseBelow {
            container,
            layer,
            first_block: from,
            live_percent,
        } => query::sparse_below(view, index, (container, layer), from, live_percent),
        ShardRequest::Holdings { store, after } => query::holdings(view, store, after),
        ShardRequest::Statistics => Ok(ShardReply::Statistics(query::statistics(view)?)),
        ShardRequest::Usage {
            family,
            disk,
            after,
        } => usage::page(view, family, disk, after),
        ShardRequest::Garbage { container, after } => garbage::count(view, container, after),
        ShardRequest::GarbageBelow {
            container,
            after,
            live_percent,
        } => garbage::count_below(view, container, after, live_percent),
        ShardRequest::Copies {
            family,
            disk,
            after,
        } => copies::page(view, family, disk, after),
        ShardRequest::StoreCopies(family, disk, at) => copies::by_store(view, family, disk, at),
        ShardRequest::History(query) => crate::shard::history::answer(view, index, &query),
        ShardRequest::Rows(query) => crate::shard::partition::answer(view, &query),
        ShardRequest::Dedup(query) => crate::shard::dedup::answer(view, &query),
        ShardRequest::Coding(query) => coding::answer(view, query),
        ShardRequest::Size => crate::shard::counters::size(view),
        ShardRequest::Damage(query) => crate::shard::damage::answer(view, &query),
        ShardRequest::Moving { to, from } => moving::page(view, to, &from),
        ShardRequest::Propose(_)
        | ShardRequest::Scattered { .. }
        | ShardRequest::EnsurePlaced { .. }
        | ShardRequest::Substitute { .. }
        | ShardRequest::Replication { .. }
        | ShardRequest::ReplicationOf(..)
        | ShardRequest::Heat(_)
        | ShardRequest::Pull { .. } => unreachable!("answered before"),
    }
}

/// Runs `ask` on the local state as it is: for the drivers of a leader, whose proposals are
/// conditional.
pub(crate) async fn read_local<T, F>(replica: &Arc<dyn GroupReplica>, ask: F) -> Result<T, String>
where
    T: Send + 'static,
    F: FnOnce(&dyn View, u64) -> Result<T, StateError> + Send + 'static,
{
    let read = reads::local(replica, ask).await;
    read.map_err(|failure| match failure {
        Failure::State(error) => error.to_string(),
        Failure::Busy(reason) => reason,
        Failure::Propose(error) => error.to_string(),
    })
}

#[cfg(test)]
pub(crate) mod fake;
#[cfg(test)]
mod tests;
