//! The duties of the root's leader: leases, pending floors and drops, the first shards.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use hedgerow_env::{GroupId, Knob, NodeId, Phase, VirtualDiskId, event};
use hedgerow_net::Peer;
use hedgerow_protocol::{
    DiskRecord, GroupBody, GroupRecord, MemberId, NodeReply, NodeRequest, PendingShardWork,
    ROOT_GROUP, RootAnswer, RootCommand, RootQuery, RootRequest, ShardCommand, ShardOutcome,
    ShardRefusal, ShardRequest, ShardTable, Topology,
};

use super::Drivers;
use super::growth::plan_shards;
use super::history::Lanes;
use super::leases::LeaseWatch;
use crate::replica::GroupReplica;
use crate::root;
use crate::root::RootMachine;
use crate::root::snapshots::work;
use crate::service::read_local;

/// Leases are looked at this often; it adds to the wait and never shortens it.
const LEASE_ROUND: Duration = Duration::from_millis(250);
/// One command to a shard; a shard that does not answer is tried again in the next round.
const SHARD_TIMEOUT: Duration = Duration::from_secs(2);
/// Starting a replica makes files and syncs them.
const START_TIMEOUT: Duration = Duration::from_secs(5);
/// Steps of one drop in one round, so that other duties have their turn.
const DROP_STEPS: usize = 64;

/// An answer of the root's state with the index that was applied before it was read.
type Kept = Option<(u64, RootAnswer)>;

impl Drivers {
    pub(super) async fn propose_root(&self, commands: Vec<RootCommand>) {
        if !commands.is_empty() {
            let _phase = self.env.phase(Phase::RootWork);
            let body = GroupBody::Root(RootRequest::Propose(commands));
            // Whatever was lost is seen to be pending in the next round.
            self.ask(ROOT_GROUP, body).await;
        }
    }

    /// As [`Drivers::root_answer`], from `kept` while nothing was applied since.
    async fn kept_answer(
        &self,
        replica: &Arc<dyn GroupReplica>,
        query: RootQuery,
        kept: &mut Kept,
    ) -> Option<RootAnswer> {
        // Taken before the state is read: an entry applied in between is looked at again.
        let index = replica.applied_index();
        if let Some((known, answer)) = kept
            && *known == index
        {
            return Some(answer.clone());
        }
        let answer = self.root_answer(replica, query).await?;
        *kept = Some((index, answer.clone()));
        Some(answer)
    }

    pub(super) async fn root_answer(
        &self,
        replica: &Arc<dyn GroupReplica>,
        query: RootQuery,
    ) -> Option<RootAnswer> {
        let ask = move |view: &dyn crate::state::View, _| root::query::answer(view, &query);
        match read_local(replica, ask).await {
            Ok(answer) => Some(answer),
            Err(reason) => {
                event!(self.env, Warn, "pages", "root: {reason}");
                None
            }
        }
    }

    /// Ends leases that were not renewed.
    pub(super) async fn leases(self) {
        let mut watch = LeaseWatch::default();
        let mut kept = None;
        loop {
            self.env.sleep(LEASE_ROUND).await;
            let Some((replica, term)) = self.leading_root() else {
                continue;
            };
            let answer = self.kept_answer(&replica, RootQuery::Leases, &mut kept);
            let Some(RootAnswer::Leases(leases)) = answer.await else {
                continue;
            };
            let ended = watch.ended(self.env.now(), term, &leases);
            let expire = ended.into_iter().map(|(session, renewed_at)| {
                event!(self.env, Info, "pages", "lease of {session:?} is overdue");
                RootCommand::ExpireLease {
                    session,
                    renewed_at,
                }
            });
            self.propose_root(expire.collect()).await;
        }
    }

    pub(super) async fn topology(&self, replica: &Arc<dyn GroupReplica>) -> Option<Topology> {
        match self.root_answer(replica, RootQuery::Topology).await {
            Some(RootAnswer::Topology(topology)) => Some(topology),
            _ => None,
        }
    }

    pub(super) fn own_node(&self, replica: &Arc<dyn GroupReplica>) -> NodeId {
        let own = replica.member();
        let members = replica.leadership().members;
        let own = members.iter().find(|member| member.member == own);
        own.map(|member| member.node).unwrap_or_default()
    }

    /// Opens the shards. In a migrated cluster it also applies floors and drops, and starts the tasks
    /// for prunes and reverts.
    pub(super) async fn root_work(self) {
        // The shards that were seen alive and at the root's level, under this term and level.
        let mut alive = ((0, 0), BTreeSet::new());
        // The term and the applied index at which there was last nothing to do.
        let mut at_rest = None;
        let mut lanes = Lanes::new();
        loop {
            let asked = self.service.history_asked();
            self.env.timeout(self.config.round / 2, asked).await.ok();
            let Some((replica, term)) = self.leading(ROOT_GROUP) else {
                continue;
            };
            let now = (term, replica.applied_index());
            if at_rest == Some(now) {
                continue;
            }
            let read = |view: &dyn crate::state::View, _| {
                Ok((RootMachine::feature_level(view)?, work::lanes(view)?))
            };
            let (level, wanted) = match read_local(&replica, read).await {
                Ok(found) => found,
                Err(reason) => {
                    event!(self.env, Warn, "pages", "root: {reason}");
                    continue;
                }
            };
            let mut rests = wanted.is_empty();
            let is_migrated = self.is_migrated();
            if is_migrated {
                self.start_lanes(wanted, &mut lanes);
            }
            if alive.0 != (term, level) {
                alive = ((term, level), BTreeSet::new());
            }
            rests &= self.shards(&replica, level, &mut alive.1).await;
            if !is_migrated {
                continue;
            }
            let floors = self.root_answer(&replica, RootQuery::PendingFloors).await;
            rests &= floors == Some(RootAnswer::Pending(Vec::new()));
            if let Some(RootAnswer::Pending(work)) = floors {
                let work = self.opened(&replica, work).await;
                join_all(pairs(&work).map(|(disk, group)| self.floor(disk, group))).await;
            }
            let drops = self.root_answer(&replica, RootQuery::PendingDrops).await;
            rests &= drops == Some(RootAnswer::Pending(Vec::new()));
            if let Some(RootAnswer::Pending(work)) = drops {
                let work = self.opened(&replica, work).await;
                join_all(pairs(&work).map(|(disk, group)| self.drop_disk(disk, group))).await;
            }
            at_rest = rests.then_some(now);
        }
    }

    /// Fences a disk's containers in one shard.
    async fn floor(&self, disk: &DiskRecord, group: GroupId) {
        let Some(layer) = disk.layers.first() else {
            return;
        };
        let held = disk.attachments.iter();
        let command = ShardCommand::Floor {
            disk: disk.disk,
            family: disk.family,
            generation: disk.generation,
            writers: held.map(|attachment| attachment.writer).collect(),
            layer: *layer,
        };
        match self.shard_command(group, command).await {
            // A higher floor stands: this one is implied.
            Some(
                ShardOutcome::Done
                | ShardOutcome::Refused(ShardRefusal::StaleGeneration { .. })
                | ShardOutcome::Refused(ShardRefusal::Deleted),
            ) => {
                let applied = RootCommand::FloorApplied {
                    disk: disk.disk,
                    generation: disk.generation,
                    group,
                };
                self.propose_root(vec![applied]).await;
            }
            other => {
                let answer = other.map_or("no answer".into(), |outcome| format!("{outcome:?}"));
                let (env, name) = (&self.env, &disk.name);
                let text = "is not fenced against its former holder yet";
                event!(env, Warn, "pages", "{group}: disk {name} {text}: {answer}");
            }
        }
    }

    /// Drops a disk in one shard, some steps at a time.
    async fn drop_disk(&self, disk: &DiskRecord, group: GroupId) {
        for _ in 0..Knob::RoundSteps.of(DROP_STEPS) {
            let command = ShardCommand::Drop {
                disk: disk.disk,
                family: disk.family,
                layers: disk.layers.clone(),
            };
            match self.shard_command(group, command).await {
                Some(ShardOutcome::Dropped { finished: true }) => {
                    return self.dropped(disk.disk, group).await;
                }
                Some(ShardOutcome::Dropped { finished: false }) => {}
                _ => return,
            }
        }
    }

    async fn dropped(&self, disk: VirtualDiskId, group: GroupId) {
        self.propose_root(vec![RootCommand::DiskDropped { disk, group }])
            .await;
    }

    pub(super) async fn shard_command(
        &self,
        group: GroupId,
        command: ShardCommand,
    ) -> Option<ShardOutcome> {
        let asked = self
            .client
            .shard_commands(group, vec![command], SHARD_TIMEOUT);
        match asked.await {
            Ok(mut outcomes) => outcomes.pop(),
            Err(error) => {
                event!(self.env, Info, "pages", "{error}");
                None
            }
        }
    }

    /// Creates the shards once, starts those that are not in `alive`, and raises them to the root's
    /// feature `level`. Returns whether all are done.
    async fn shards(
        &self,
        replica: &Arc<dyn GroupReplica>,
        level: u16,
        alive: &mut BTreeSet<GroupId>,
    ) -> bool {
        let Some(RootAnswer::Table(table)) = self.root_answer(replica, RootQuery::Table).await
        else {
            return false;
        };
        let Some(topology) = self.topology(replica).await else {
            return false;
        };
        let directory = self.client.directory();
        directory.learn_table(table.clone());
        directory.learn_topology(topology.clone());
        if table.shards.is_empty() {
            let (count, most) = (self.config.shards, self.config.replicas);
            if let Some(shards) = plan_shards(&topology, &table, count, most) {
                self.propose_root(vec![RootCommand::CreateShards { shards }])
                    .await;
            }
            return false;
        }
        let shards = table.distinct().into_iter();
        let unseen = shards.filter(|shard| !alive.contains(&shard.group));
        let started = join_all(unseen.map(|shard| async {
            // A new shard serves as soon as it has a leader, and is to have its level by then.
            let raise = || self.raise_level(shard.group, level);
            let starting = self.start_shard(shard, &topology, &table);
            let (group, is_raised) = join(starting, raise()).await;
            let is_raised = is_raised || raise().await;
            group.filter(|_| is_raised)
        }));
        alive.extend(started.await.into_iter().flatten());
        table
            .shards
            .iter()
            .all(|shard| alive.contains(&shard.group))
    }

    /// Commits the root's level in a shard: a new cluster's shards begin at level 1, and a split may
    /// have made one while the cluster was upgraded.
    async fn raise_level(&self, group: GroupId, feature_level: u16) -> bool {
        let command = ShardCommand::Finalise { feature_level };
        self.shard_command(group, command).await == Some(ShardOutcome::Done)
    }

    /// Answers the shard when it answers; else has its members started, and one of them begin the
    /// group: the first, or else the first that runs, since the first may have lost its disk before.
    ///
    /// Several may begin one after the other, and one may be asked when the group has long begun: who has
    /// a log takes no notice. Whoever is recorded as a member later than that is one by a change that a
    /// majority of the recorded ones has in its log, so those that are blank are too few to elect
    /// anybody. Until the first change all begin with the same members, that is, with the same entry.
    pub(super) async fn start_shard(
        &self,
        shard: &GroupRecord,
        topology: &Topology,
        table: &ShardTable,
    ) -> Option<GroupId> {
        let group = shard.group;
        if self.answers(group).await {
            return Some(group);
        }
        event!(
            self.env,
            Info,
            "pages",
            "starting {group} of map {}",
            table.epoch
        );
        // First members are numbered from 1 on. Any other record is of a group that has begun.
        let numbers = shard.members.iter().map(|member| member.member.replica.0);
        let may_begin = numbers.max() <= u32::try_from(shard.members.len()).ok();
        let starts = shard.members.iter().map(|member| {
            let mut nodes = topology.nodes.iter();
            let record = nodes.find(|record| record.node == member.node);
            let address = record.map_or(&member.address, |record| &record.address);
            let peer = Peer::new(address.clone(), member.node);
            let is_first = shard.members.first().map(|first| first.member) == Some(member.member);
            let is_first = is_first && may_begin;
            async move {
                let started = self.start_member(shard, member.member, &peer, is_first);
                (member.member, peer.clone(), started.await)
            }
        });
        let started = join_all(starts).await;
        let begun = !may_begin || matches!(started.first(), Some((_, _, Ok(()))));
        let other = started.iter().find(|(_, _, started)| started.is_ok());
        if let (false, Some((member, peer, _))) = (begun, other)
            && let Err(reason) = self.start_member(shard, *member, peer, true).await
        {
            event!(self.env, Info, "pages", "{group}: {reason}");
        }
        let reason = started
            .into_iter()
            .find_map(|(_, _, started)| started.err())?;
        event!(self.env, Info, "pages", "{group}: {reason}");
        None
    }

    async fn start_member(
        &self,
        shard: &GroupRecord,
        member: MemberId,
        peer: &Peer,
        initialise: bool,
    ) -> Result<(), String> {
        let request = NodeRequest::StartReplica {
            group: shard.group,
            member,
            members: shard.members.clone(),
            initialise,
        };
        match self
            .client
            .node_request(peer, &request, START_TIMEOUT)
            .await
        {
            Some(NodeReply::Started) => Ok(()),
            other => Err(format!(
                "{} did not start {member}: {other:?}",
                peer.address
            )),
        }
    }

    /// Whether the shard has a leader that answers.
    async fn answers(&self, group: GroupId) -> bool {
        let names = ShardRequest::Names {
            store: hedgerow_env::StoreId(0),
            names: Vec::new(),
        };
        self.client.shard(group, names, SHARD_TIMEOUT).await.is_ok()
    }
}

/// Every (disk, shard) of the pending work.
fn pairs(work: &[PendingShardWork]) -> impl Iterator<Item = (&DiskRecord, GroupId)> {
    work.iter().flat_map(|item| {
        let groups = item.groups.iter();
        groups.map(|group| (&item.disk, *group))
    })
}
