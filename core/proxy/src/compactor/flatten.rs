//! Flattening a whole clone: passes over the containers of its chain, until one finds nothing.
//!
//! A few containers are worked on at once. One that inherits something is copied by the disk's holder, or under a compactor's grant
//! if there is none. Either way no client waits for it. A partition's rows are copied by its shard.
//!
//! Invariants: `Flattened` is proposed only after a whole pass in which the shards listed nothing,
//! so a copy that failed or was skipped cannot go unnoticed; a container that inherits no block,
//! and whose ancestors have no rows, costs no log entry.
//! Does not: keep anything durable. After a restart the finished containers list no blocks.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::{join, join_all};
use hedgerow_env::{
    BoxFuture, ContainerId, ContainerIndex, GroupId, Instant, KeyError, NodeId, event,
};
use hedgerow_net::{GroupError, Peer};
use hedgerow_protocol::{
    DiskRecord, DiskState, FlattenStep, HistoryAnswer, HistoryCommand, HistoryOutcome,
    HistoryQuery, HolderAction, HolderReply, HolderRequest, INHERITED_ROWS_FOLLOW, NodeReply,
    NodeRequest, PendingFlatten, ROOT_GROUP, RootAnswer, RootCommand, RootOutcome, RootQuery,
    RootRefusal, RowCommand, ShardCommand, ShardOutcome, ShardReply, ShardRequest, SnapshotCommand,
};

use super::{COMMAND_TIMEOUT, Compactor, DetachedDisk, STEP_TIMEOUT};
use crate::compaction::{ASK_TIMEOUT, chain_of, inherited};
use crate::error::{CompactError, interrupted};
use crate::lease::grant_of;
use crate::stalls::Job;

/// A node that flattens for another begins no step after this long.
const PEER_TURN: Duration = Duration::from_secs(2);

/// Containers of one clone that are worked on at once. Each has up to two blobs in memory.
const LANES: usize = 4;

/// How far the flattening of one clone has come, under one epoch.
#[derive(Debug, Default)]
pub struct FlattenProgress {
    /// The lanes have the containers of a pass.
    is_begun: bool,
    lanes: [Lane; LANES],
}

/// The work on every [`LANES`]th container.
#[derive(Debug, Default)]
struct Lane {
    pass: FlattenPass,
    /// For each partition that was begun, the key at which its rows go on; `None` when all are
    /// copied. It outlasts a pass: a step skips nothing, and only a revert undoes it.
    rows: BTreeMap<ContainerIndex, Option<Vec<u8>>>,
    /// Steps that succeeded before their pass had skipped something. The later ones may list nothing,
    /// and would then count again in every pass.
    steps: u64,
}

impl FlattenProgress {
    /// Rises whenever something was copied.
    #[must_use]
    pub fn steps(&self) -> u64 {
        self.lanes.iter().map(|lane| lane.steps).sum()
    }

    fn begin(&mut self, indices: BTreeSet<ContainerIndex>) {
        (self.lanes.iter_mut()).for_each(|lane| lane.pass = FlattenPass::default());
        for index in indices {
            let lane = &mut self.lanes[index.0 as usize % LANES];
            lane.pass.indices.insert(index);
        }
        self.is_begun = true;
    }

    fn any(&self, holds: impl Fn(&FlattenPass) -> bool) -> bool {
        self.lanes.iter().any(|lane| holds(&lane.pass))
    }
}

/// A pass in progress.
#[derive(Debug, Default)]
struct FlattenPass {
    /// The containers that are left; the first is being worked on.
    indices: BTreeSet<ContainerIndex>,
    /// Where in the first the next step begins.
    first_block: u32,
    /// Something was still inherited.
    has_found: bool,
    /// Some blob had no intact copy.
    has_skipped: bool,
}

impl FlattenPass {
    fn advance(&mut self, next: Option<u32>) {
        self.first_block = next.unwrap_or(0);
        if next.is_none() {
            self.indices.pop_first();
        }
    }
}

/// How a turn at flattening a clone ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flattened {
    /// The clone inherits nothing, and the root was told.
    Done,
    /// The turn is over, and work is left.
    NotYet,
}

/// Who takes the steps in one container.
enum Copier {
    Holder(NodeId),
    Compactor(Box<DetachedDisk>),
    /// The disk is encrypted, and this node has no keys.
    AnyProxy,
}

impl Compactor {
    /// Goes on flattening `clone`, and begins no step after `until`.
    ///
    /// # Errors
    /// [`CompactError`]. Try again with the same `progress`.
    pub async fn flatten(
        &self,
        clone: &PendingFlatten,
        progress: &mut FlattenProgress,
        until: Instant,
    ) -> Result<Flattened, CompactError> {
        let steps = progress.steps();
        let ended = self.flatten_boxed(clone, progress, until).await;
        let first = ContainerId {
            family: clone.disk.family,
            disk: clone.disk.disk,
            index: ContainerIndex(0),
        };
        let jobs = &self.stalls.jobs;
        if progress.steps() > steps || ended == Ok(Flattened::Done) {
            jobs.advanced(first, Job::Flattening);
        }
        if let Err(error) = &ended {
            jobs.failed(first, Job::Flattening, &error.to_string(), self.env.now());
        }
        ended
    }

    #[inline(never)]
    fn flatten_boxed<'a>(
        &'a self,
        clone: &'a PendingFlatten,
        progress: &'a mut FlattenProgress,
        until: Instant,
    ) -> BoxFuture<'a, Result<Flattened, CompactError>> {
        Box::pin(async move {
            while self.env.now() < until {
                if !progress.is_begun {
                    progress.begin(self.indices(clone).await?);
                }
                let lanes = progress.lanes.iter_mut();
                let lanes = lanes.map(|lane| self.flatten_lane(clone, lane, until));
                let ended = join_all(lanes.collect::<Vec<_>>()).await;
                ended.into_iter().collect::<Result<(), _>>()?;
                if progress.any(|pass| !pass.indices.is_empty()) {
                    break;
                }
                progress.is_begun = false;
                if progress.any(|pass| pass.has_skipped) {
                    return Err(interrupted("some blob has no intact copy"));
                }
                if !progress.any(|pass| pass.has_found) {
                    return self.report(clone).await;
                }
            }
            Ok(Flattened::NotYet)
        })
    }

    /// Works through the containers of one lane, and begins no step after `until`.
    async fn flatten_lane(
        &self,
        clone: &PendingFlatten,
        Lane { pass, rows, steps }: &mut Lane,
        until: Instant,
    ) -> Result<(), CompactError> {
        let disk = &clone.disk;
        while let Some(index) = pass.indices.first().copied()
            && self.env.now() < until
        {
            let container = ContainerId {
                family: disk.family,
                disk: disk.disk,
                index,
            };
            if pass.first_block == INHERITED_ROWS_FOLLOW {
                match rows.entry(index).or_insert(Some(Vec::new())) {
                    None => pass.advance(None),
                    at @ Some(_) => {
                        let from = at.clone().unwrap_or_default();
                        *at = self.copy_rows(clone, container, from).await?;
                        *steps += 1;
                    }
                }
            } else if self.inherits(clone, container, pass).await? {
                let copier = self.copier(container).await?;
                self.copy((copier, disk), container, pass, steps, until)
                    .await?;
            }
        }
        Ok(())
    }

    /// Whether the pass's page lists something; if not, the pass moves on.
    async fn inherits(
        &self,
        clone: &PendingFlatten,
        container: ContainerId,
        pass: &mut FlattenPass,
    ) -> Result<bool, CompactError> {
        let (group, began) = (self.shard_of(container)?, self.env.now());
        let request = inherited(&clone.disk, &clone.lineage, container, pass.first_block);
        let HistoryAnswer::Inherited { view, next } = self.ask(group, request).await? else {
            return Err(GroupError::Unexpected { group }.into());
        };
        if !view.extents.is_empty() {
            pass.has_found = true;
            return Ok(true);
        }
        pass.advance(next);
        self.env.sleep(self.env.now().since(began)).await;
        Ok(false)
    }

    /// Has the shard copy one page of a partition's rows; returns the key of the next. That changes
    /// no view, so it needs neither the holder nor a grant.
    async fn copy_rows(
        &self,
        clone: &PendingFlatten,
        container: ContainerId,
        from: Vec<u8>,
    ) -> Result<Option<Vec<u8>>, CompactError> {
        let (group, began) = (self.shard_of(container)?, self.env.now());
        let step = vec![ShardCommand::Rows(RowCommand::Flatten {
            container,
            chain: chain_of(&clone.disk, &clone.lineage),
            from,
        })];
        let outcomes = self.groups.shard_commands(group, step, COMMAND_TIMEOUT);
        match outcomes.await?.pop() {
            Some(ShardOutcome::History(HistoryOutcome::Step { next })) => {
                self.env.sleep(self.env.now().since(began)).await;
                Ok(next)
            }
            Some(ShardOutcome::Refused(refusal)) => {
                // The partition may have moved to another shard.
                self.groups.refresh_within(ASK_TIMEOUT).await;
                Err(interrupted(refusal))
            }
            _ => Err(GroupError::Unexpected { group }.into()),
        }
    }

    async fn ask(
        &self,
        group: GroupId,
        request: ShardRequest,
    ) -> Result<HistoryAnswer, CompactError> {
        match self.groups.shard(group, request, ASK_TIMEOUT).await? {
            ShardReply::History(answer) => Ok(answer),
            ShardReply::Refused(refusal) => {
                // The container may have moved to another shard.
                self.groups.refresh_within(ASK_TIMEOUT).await;
                Err(interrupted(refusal))
            }
            _ => Err(GroupError::Unexpected { group }.into()),
        }
    }

    /// Copies for a node without keys, for one turn. `None`: the disk is attached.
    pub(super) async fn flatten_here(
        &self,
        container: ContainerId,
        first_block: u32,
    ) -> Result<Option<FlattenStep>, CompactError> {
        let copier = self.copier(container).await?;
        let disk = match &copier {
            Copier::Compactor(detached) => detached.lease.record().clone(),
            Copier::Holder(_) => return Ok(None),
            Copier::AnyProxy => return Err(CompactError::NoKey(KeyError::NotConfigured)),
        };
        let mut pass = FlattenPass {
            indices: BTreeSet::from([container.index]),
            first_block,
            ..FlattenPass::default()
        };
        let (mut steps, until) = (0, self.env.now() + PEER_TURN);
        self.copy((copier, &disk), container, &mut pass, &mut steps, until)
            .await?;
        Ok(Some(FlattenStep {
            next: pass.indices.first().map(|_| pass.first_block),
            // They were counted against this node's limit.
            transferred_bytes: 0,
            skipped: pass.has_skipped,
        }))
    }

    /// Copies the rest of `container`, or as much as fits the turn.
    async fn copy(
        &self,
        (copier, disk): (Copier, &DiskRecord),
        container: ContainerId,
        pass: &mut FlattenPass,
        steps: &mut u64,
        until: Instant,
    ) -> Result<(), CompactError> {
        let copied = loop {
            let began = self.env.now();
            let step = self.step(&copier, disk, container, pass.first_block);
            let step = match step.await {
                Ok(step) => step,
                Err(error) => break Err(error),
            };
            pass.advance(step.next);
            pass.has_skipped |= step.skipped;
            *steps += u64::from(!pass.has_skipped);
            let pause = self.env.sleep(self.env.now().since(began));
            join(pause, self.budget.pay(step.transferred_bytes)).await;
            let is_last = step.next.is_none_or(|next| next == INHERITED_ROWS_FOLLOW);
            if is_last || self.env.now() >= until {
                break Ok(());
            }
        };
        let released = match copier {
            Copier::Compactor(detached) if !detached.lease.is_lost() => {
                self.fence(&detached, container, false).await
            }
            Copier::Compactor(_) | Copier::Holder(_) | Copier::AnyProxy => Ok(()),
        };
        copied.and(released)
    }

    async fn copier(&self, container: ContainerId) -> Result<Copier, CompactError> {
        let disk = container.disk;
        let command = RootCommand::GrantCompactor { disk };
        let outcome = self.groups.root_command(command, COMMAND_TIMEOUT).await?;
        if let RootOutcome::Refused(RootRefusal::Held { holder }) = outcome {
            return Ok(Copier::Holder(holder.node));
        }
        let granted = grant_of(&outcome);
        let granted =
            granted.ok_or_else(|| interrupted(format!("the root answered {outcome:?}")))?;
        // The gaps of a deleted disk are pruned entries: its snapshots would see what fills them.
        if granted.0.disk.state != DiskState::Ready {
            return Err(interrupted("the disk was deleted"));
        }
        let detached = match self.keys_for(&granted.0.disk).await {
            Err(CompactError::NoKey(KeyError::NotConfigured)) => return Ok(Copier::AnyProxy),
            keys => self.open(granted, keys?),
        };
        let fence = HistoryCommand::FenceCompactor {
            container,
            generation: detached.lease.generation(),
            writer: detached.lease.writer(),
        };
        self.propose(container, ShardCommand::History(fence))
            .await?;
        let fenced = Some(detached.lease.generation());
        let container = detached.containers.get(container.index);
        container.with(|state| state.fence = fenced);
        Ok(Copier::Compactor(Box::new(detached)))
    }

    async fn step(
        &self,
        copier: &Copier,
        disk: &DiskRecord,
        container: ContainerId,
        first_block: u32,
    ) -> Result<FlattenStep, CompactError> {
        let index = container.index;
        match copier {
            Copier::AnyProxy => self.flatten_elsewhere(container, first_block).await,
            Copier::Compactor(detached) => {
                let container = detached.containers.get(index);
                let step = detached.mover.flatten(&container, first_block);
                let step = self.env.timeout(STEP_TIMEOUT, step).await;
                let step = step.map_err(interrupted)?;
                let step = step.map_err(|_| interrupted("a later writer took over"))?;
                step.ok_or_else(|| interrupted("a copy did not succeed"))
            }
            Copier::Holder(node) => {
                let address = self.groups.directory().address_of(*node);
                let address = address.ok_or_else(|| interrupted("its holder is not known"))?;
                let request = NodeRequest::Holder(HolderRequest {
                    disk: disk.disk,
                    name: disk.name.clone(),
                    action: HolderAction::Flatten { index, first_block },
                });
                let peer = Peer::new(address, *node);
                let node = self.groups.directory().node_name(*node);
                let reply = self.groups.node_request(&peer, &request, STEP_TIMEOUT);
                match reply.await {
                    Some(NodeReply::Holder(HolderReply::Flattened(step))) => Ok(step),
                    Some(NodeReply::Holder(HolderReply::TryAgain(reason))) => {
                        Err(interrupted(format!("its holder {node}: {reason}")))
                    }
                    Some(other) => Err(interrupted(format!("its holder answered {other:?}"))),
                    None => Err(interrupted(format!("its holder {node} did not answer"))),
                }
            }
        }
    }

    /// Every index at which the clone or an ancestor has a container. The root's table is read
    /// again after each round: what a split has cleared from one shard is in one that it shows.
    async fn indices(
        &self,
        clone: &PendingFlatten,
    ) -> Result<BTreeSet<ContainerIndex>, CompactError> {
        let ancestors = clone.lineage.ancestors.iter().map(|view| view.disk);
        let disks: Vec<_> = ancestors.chain([clone.disk.disk]).collect();
        let (mut indices, mut walked) = (BTreeSet::new(), BTreeSet::new());
        loop {
            let answer = self.groups.root_query(RootQuery::Table, COMMAND_TIMEOUT);
            let RootAnswer::Table(table) = answer.await? else {
                return Err(GroupError::Unexpected { group: ROOT_GROUP }.into());
            };
            let shards = table.distinct().into_iter().map(|shard| shard.group);
            let shards: Vec<_> = shards.filter(|group| walked.insert(*group)).collect();
            self.groups.directory().learn_table(table);
            if shards.is_empty() {
                return Ok(indices);
            }
            for group in shards {
                let mut at = Some(ContainerIndex(0));
                while let Some(from) = at {
                    let (family, disks) = (clone.disk.family, disks.clone());
                    let query = HistoryQuery::Indices {
                        family,
                        disks,
                        from,
                    };
                    let answer = self.ask(group, ShardRequest::History(query)).await?;
                    let HistoryAnswer::Indices { found, next } = answer else {
                        return Err(GroupError::Unexpected { group }.into());
                    };
                    indices.extend(found);
                    at = next;
                }
            }
        }
    }

    async fn report(&self, clone: &PendingFlatten) -> Result<Flattened, CompactError> {
        let (disk, epoch, name) = (clone.disk.disk, clone.epoch, &clone.disk.name);
        let command = RootCommand::Snapshots(SnapshotCommand::Flattened { disk, epoch });
        let outcome = self.groups.root_command(command, COMMAND_TIMEOUT).await?;
        if let RootOutcome::Refused(refusal) = outcome {
            return Err(interrupted(refusal));
        }
        let text = format!("clone {name} has a copy of all that it inherited");
        event!(self.env, Info, "compactor", "{text}");
        Ok(Flattened::Done)
    }
}
