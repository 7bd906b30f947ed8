//! [`Compactor`]: compacts containers of disks that nobody has attached.
//!
//! A compactor is no attachment: it has no lease and no session, and the root keeps no record of it.
//! It gets a writer id under the generation of the detached disk, and a fence that admits moves
//! alone. Any attach, shrink or delete raises the generation, and so fences it without waiting.
//!
//! Invariant: a container with nothing to free or merge costs no log entry.
//! Does not: choose containers or exclude other compactors; of two, the later one fences the earlier.

mod coding;
mod flatten;
mod keyed;
mod merge;
mod orphaned_log;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join;
use hedgerow_env::{BoxFuture, ContainerId, Env, GroupId, KeyError, VirtualDiskId, event};
use hedgerow_net::{GroupClient, GroupError, Rpc};
use hedgerow_protocol::{
    DiskRecord, Encryption, Grant, LOG_INDEX, Lineage, RootCommand, RootOutcome, RootRefusal,
    ShardCommand, ShardOutcome, ShardRefusal,
};

pub use self::flatten::{FlattenProgress, Flattened};
use crate::cipher::{HeldKeys, Keys};
use crate::compaction::{Budget, Mover, SharedLimit, count_garbage};
use crate::container::Containers;
use crate::error::{AttachError, CompactError, IoError, interrupted};
use crate::lease::{DiskLease, grant_of};
use crate::pacing::{Crowding, Cursor, StepOutcome};
use crate::recovery::Recovery;
use crate::stack::Stack;
use crate::stalls::{Job, Stalls};
use crate::transport::Transport;

/// A command to the root or a shard; an election ends within it.
pub(crate) const COMMAND_TIMEOUT: Duration = Duration::from_secs(5);
/// A step that takes longer is abandoned: its shard does not answer, and other containers wait.
pub(crate) const STEP_TIMEOUT: Duration = Duration::from_secs(15);

/// What became of a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Compacted {
    /// It has no garbage, or no longer.
    Done,
    /// Its disk is attached, and the holder compacts it.
    InUse,
}

fn fence_command(detached: &DetachedDisk, container: ContainerId, admitted: bool) -> ShardCommand {
    ShardCommand::FenceCompactor {
        container,
        generation: detached.lease.generation(),
        writer: detached.lease.writer(),
        admitted,
    }
}

/// Compacts detached disks, and flattens clones. Without a proxy and a key service on its node it
/// has another node move the data of encrypted disks.
pub struct Compactor {
    env: Env,
    groups: GroupClient,
    /// Its own, so that clients' commits never queue behind a relocation.
    transport: Arc<Transport>,
    budget: Arc<Budget>,
    /// Those of the node's proxy, if it has one.
    keys: Option<Arc<HeldKeys>>,
    stalls: Arc<Stalls>,
}

/// The layers of a detached disk under a compactor's grant. They start no task.
struct DetachedDisk {
    containers: Arc<Containers>,
    lease: Arc<DiskLease>,
    recovery: Arc<Recovery>,
    mover: Mover,
}

impl Compactor {
    /// The compactor of a node without a proxy; see [`crate::Proxy::compactor`].
    #[must_use]
    pub fn new(env: Env, rpc: Rpc, groups: GroupClient) -> Self {
        let budget = Budget::new(env.clone(), Arc::clone(groups.directory()));
        Self::with_parts(
            Transport::new(env, rpc, groups),
            budget,
            None,
            Arc::default(),
        )
    }

    pub(crate) fn with_parts(
        transport: Transport,
        budget: Arc<Budget>,
        keys: Option<Arc<HeldKeys>>,
        stalls: Arc<Stalls>,
    ) -> Self {
        Self {
            env: transport.env().clone(),
            groups: transport.groups().clone(),
            transport: Arc::new(transport),
            budget,
            keys,
            stalls,
        }
    }

    fn open(&self, grant: (Grant, Option<Lineage>), keys: Arc<Keys>) -> DetachedDisk {
        let stack = Stack::of_compactor(&self.transport, grant, keys, Arc::clone(&self.stalls));
        DetachedDisk {
            mover: Mover::new(&stack, Arc::clone(&self.budget)),
            containers: stack.containers,
            lease: stack.lease,
            recovery: stack.recovery,
        }
    }

    /// Forgets what it has left undone on the disks that are no longer detached. A holder reports for itself.
    pub fn keep_notes_of(&self, is_detached: impl Fn(VirtualDiskId) -> bool) {
        let jobs = &self.stalls.jobs;
        jobs.forget(|container, job| job == Job::Detached && !is_detached(container.disk));
    }

    /// The recoveries that wait, of the detached disks that it works on.
    #[must_use]
    pub fn stalls(&self) -> Arc<Stalls> {
        Arc::clone(&self.stalls)
    }

    /// Counts all compaction of this node against `limit`, together with other background work.
    pub fn share_limit(&self, limit: SharedLimit) {
        self.budget.share(limit);
    }

    /// Makes one pass over `container`, unless it has nothing to free or merge. With `has_compactor` it
    /// is fenced in any case, which frees what an earlier compactor left uncommitted, and recovers the
    /// staged writes of a holder that died.
    ///
    /// # Errors
    /// [`CompactError`].
    pub async fn compact(
        &self,
        container: ContainerId,
        has_compactor: bool,
    ) -> Result<Compacted, CompactError> {
        self.compact_boxed(container, has_compactor).await
    }

    #[inline(never)]
    fn compact_boxed(
        &self,
        container: ContainerId,
        has_compactor: bool,
    ) -> BoxFuture<'_, Result<Compacted, CompactError>> {
        Box::pin(async move {
            match self.compact_here(container, has_compactor).await {
                Err(CompactError::NoKey(KeyError::NotConfigured)) => {
                    self.compact_elsewhere(container).await
                }
                ended => ended,
            }
        })
    }

    /// The keys for moving the data of the disk `record`.
    async fn keys_for(&self, record: &DiskRecord) -> Result<Arc<Keys>, CompactError> {
        if !record.policy.has_key_ring() {
            return Ok(Arc::new(Keys::none(&record.policy)));
        }
        match &self.keys {
            _ if record.policy.encryption == Encryption::None => {
                let rings = self.key_rings();
                let keys = Box::pin(rings.keys_of(record.disk)).await;
                let keys = keys.map_err(interrupted)?.map(Arc::new);
                keys.ok_or_else(|| interrupted("the disk was deleted"))
            }
            Some(keys) if self.env.key_service().is_ok() => {
                keys.keys_for(record).await.map_err(|error| match error {
                    AttachError::Key(error) => CompactError::NoKey(error),
                    other => interrupted(other),
                })
            }
            _ => Err(CompactError::NoKey(KeyError::NotConfigured)),
        }
    }

    /// Recovers staged writes and frees what was left uncommitted, neither of which needs a key.
    async fn recover_only(
        &self,
        grant: (Grant, Option<Lineage>),
        container: ContainerId,
    ) -> Result<(), CompactError> {
        let keys = Arc::new(Keys::none(&grant.0.disk.policy));
        let detached = self.open(grant, keys);
        self.fence(&detached, container, true).await?;
        self.fence(&detached, container, false).await
    }

    async fn compact_here(
        &self,
        container: ContainerId,
        has_compactor: bool,
    ) -> Result<Compacted, CompactError> {
        let compacted = self.make_pass(container, has_compactor).await?;
        (self.stalls.jobs).forget(|it, job| (it, job) == (container, Job::Detached));
        Ok(compacted)
    }

    async fn make_pass(
        &self,
        container: ContainerId,
        has_compactor: bool,
    ) -> Result<Compacted, CompactError> {
        let scattered = match has_compactor {
            // The fence is due anyway, and a recovery may be waiting for it.
            true => Ok(self.env.tuning().merge_blobs.then_some(0)),
            false => self.find_scattered(container).await,
        };
        let is_due = has_compactor || matches!(scattered, Ok(Some(_)));
        if !is_due && !self.has_garbage(container).await? {
            return scattered.map(|_| Compacted::Done);
        }
        let disk = container.disk;
        let command = RootCommand::GrantCompactor { disk };
        let grant = match self.groups.root_command(command, COMMAND_TIMEOUT).await? {
            outcome if let Some(grant) = grant_of(&outcome) => grant,
            RootOutcome::Refused(RootRefusal::Held { .. }) => return Ok(Compacted::InUse),
            RootOutcome::Refused(RootRefusal::NoSuchDisk { .. }) => return Ok(Compacted::Done),
            other => return Err(interrupted(format!("the root answered {other:?}"))),
        };
        if container.index == LOG_INDEX {
            let keys = Arc::new(Keys::none(&grant.0.disk.policy));
            let detached = self.open(grant, keys);
            return Box::pin(orphaned_log::replay(self, &detached, container)).await;
        }
        let detached = match self.keys_for(&grant.0.disk).await {
            Ok(keys) => self.open(grant, keys),
            Err(error) if has_compactor => {
                Box::pin(self.recover_only(grant, container)).await?;
                return Err(error);
            }
            Err(error) => return Err(error),
        };
        self.fence(&detached, container, true).await?;
        // Merging first: it frees much of the garbage, and leaves some of its own.
        let merged = match scattered {
            Ok(from) => self.merge_all(&detached, container, from).await,
            Err(error) => Err(error),
        };
        let moved = match detached.lease.is_lost() {
            true => Err(interrupted("a later writer took over")),
            false => self.relocate_all(&detached, container).await,
        };
        let released = match detached.lease.is_lost() {
            true => Ok(()),
            false => self.fence(&detached, container, false).await,
        };
        let (name, moved_bytes) = (&detached.lease.record().name, moved?);
        merged.and(released)?;
        let text = format!("{container} of detached disk {name}: moved {moved_bytes} live bytes");
        event!(self.env, Debug, "compactor", "{text}");
        Ok(Compacted::Done)
    }

    async fn has_garbage(&self, container: ContainerId) -> Result<bool, CompactError> {
        let mut after = None;
        loop {
            let began = self.env.now();
            let counted = count_garbage(&self.groups, container, after, Crowding::Roomy).await;
            let StepOutcome::Counted { count, next } = counted else {
                return Err(interrupted("the shard did not count its garbage"));
            };
            self.env.sleep(self.env.now().since(began)).await;
            if count.garbage_bytes > 0 || next.is_none() {
                return Ok(count.garbage_bytes > 0);
            }
            after = next;
        }
    }

    async fn fence(
        &self,
        detached: &DetachedDisk,
        container: ContainerId,
        admitted: bool,
    ) -> Result<(), CompactError> {
        if self
            .is_fenced_or_sealed(detached, container, admitted)
            .await?
        {
            return Ok(());
        }
        self.propose(container, fence_command(detached, container, admitted))
            .await
    }

    /// True if the fence stands. After false an open range was in the way: it is recovered now, or
    /// sealed if it is a write log.
    async fn is_fenced_or_sealed(
        &self,
        detached: &DetachedDisk,
        container: ContainerId,
        admitted: bool,
    ) -> Result<bool, CompactError> {
        let command = fence_command(detached, container, admitted);
        match self.outcome(container, command).await? {
            ShardOutcome::Refused(ShardRefusal::Staged(unrecovered)) => {
                let home = detached.containers.get(container.index);
                let recovery = detached.recovery.recover(&home, &unrecovered);
                match self.env.timeout(STEP_TIMEOUT, recovery).await {
                    Ok(Ok(true)) => Ok(false),
                    _ => Err(interrupted("its staged writes are not recovered yet")),
                }
            }
            outcome => self.check_done(container, outcome).map(|()| true),
        }
    }

    fn shard_of(&self, container: ContainerId) -> Result<GroupId, CompactError> {
        let group = self.groups.directory().shard_of(container);
        group.ok_or_else(|| interrupted("the shard table is not known"))
    }

    async fn propose(
        &self,
        container: ContainerId,
        command: ShardCommand,
    ) -> Result<(), CompactError> {
        let outcome = self.outcome(container, command).await?;
        self.check_done(container, outcome)
    }

    async fn outcome(
        &self,
        container: ContainerId,
        command: ShardCommand,
    ) -> Result<ShardOutcome, CompactError> {
        let group = self.shard_of(container)?;
        let outcomes = self
            .groups
            .shard_commands(group, vec![command], COMMAND_TIMEOUT);
        let outcome = outcomes.await?.pop();
        Ok(outcome.ok_or(GroupError::Unexpected { group })?)
    }

    fn check_done(
        &self,
        container: ContainerId,
        outcome: ShardOutcome,
    ) -> Result<(), CompactError> {
        let group = self.shard_of(container)?;
        match outcome {
            ShardOutcome::Done => Ok(()),
            ShardOutcome::Refused(refusal) => Err(interrupted(refusal)),
            _ => Err(GroupError::Unexpected { group }.into()),
        }
    }

    /// Returns the bytes moved. After each step it pauses for as long as the step took.
    async fn relocate_all(
        &self,
        detached: &DetachedDisk,
        container: ContainerId,
    ) -> Result<u64, CompactError> {
        let container = detached.containers.get(container.index);
        container.with(|state| state.fence = Some(detached.lease.generation()));
        let (mut at, mut moved_bytes, mut is_whole) = (Some(Cursor::FIRST), 0, true);
        while let Some(from) = at {
            let began = self.env.now();
            let step = detached.mover.relocate(&container, from);
            let step = self.env.timeout(STEP_TIMEOUT, step).await;
            let step = step.map_err(interrupted)?;
            let (outcome, transferred_bytes) =
                step.map_err(|_: IoError| interrupted("a later writer took over"))?;
            let StepOutcome::Moved {
                bytes,
                next,
                skipped,
                ..
            } = outcome
            else {
                return Err(interrupted("a move did not succeed"));
            };
            (at, moved_bytes, is_whole) = (next, moved_bytes + bytes, is_whole && !skipped);
            let pause = self.env.sleep(self.env.now().since(began));
            join(pause, self.budget.pay(transferred_bytes)).await;
        }
        detached.lease.note_pass_ended(&container, Job::Detached);
        let whole = is_whole.then_some(moved_bytes);
        whole.ok_or_else(|| interrupted("some blob has no intact copy"))
    }
}
