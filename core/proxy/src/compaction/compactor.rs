//! [`Compactor`]: compacts containers of disks that nobody has attached.
//!
//! A compactor is no attachment: it has no lease and no session, and the root keeps no record of it.
//! It gets a writer id under the generation of the detached disk, and a fence that admits moves
//! alone. Any attach, shrink or delete raises the generation, and so fences it without waiting.
//!
//! Invariant: a container with nothing to free or merge costs no log entry.
//! Does not: choose containers or exclude other compactors; of two, the later one fences the earlier.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join;
use hedgerow_env::{BoxFuture, ContainerId, Env, GroupId, KeyError, event};
use hedgerow_net::{GroupClient, GroupError, Rpc};
use hedgerow_protocol::{
    DiskRecord, Encryption, Grant, LOG_INDEX, Lineage, RootCommand, RootOutcome, RootRefusal,
    ShardCommand, ShardOutcome, ShardRefusal,
};

use crate::attachment::disk::{Attachment, IoError, VirtualDisk};
use crate::attachment::term::grant_of;
use crate::cipher::{KeyRings, Keys};
use crate::compaction::budget::{Budget, SharedLimit};
use crate::compaction::crowding::Crowding;
use crate::compaction::cursor::Cursor;
use crate::compaction::merge::can_merge;
use crate::compaction::pacer::Outcome;
use crate::compaction::relocate::count_garbage;
use crate::dedup::DedupPool;
use crate::stalls::jobs::Job;
use crate::write::commit::Committers;
use crate::{AttachError, Proxy, Stalls};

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

/// Why garbage may be left in a container. Try again later in every case.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CompactError {
    /// The root or the shard did not answer.
    #[error(transparent)]
    Group(#[from] GroupError),
    /// A client or a later compactor took over, or a step did not succeed.
    #[error("{0}")]
    Interrupted(String),
    /// The disk is encrypted, and its keys are not available.
    #[error(transparent)]
    NoKey(KeyError),
}

pub(crate) fn interrupted(reason: impl ToString) -> CompactError {
    CompactError::Interrupted(reason.to_string())
}

fn fence_command(attachment: &Attachment, container: ContainerId, admitted: bool) -> ShardCommand {
    ShardCommand::FenceCompactor {
        container,
        generation: attachment.generation(),
        writer: attachment.writer(),
        admitted,
    }
}

/// Compacts detached disks, and flattens clones. Without a proxy and a key service on its node it
/// has another node move the data of encrypted disks.
pub struct Compactor {
    pub(crate) env: Env,
    rpc: Rpc,
    pub(crate) groups: GroupClient,
    /// Its own, so that clients' commits never queue behind a relocation.
    committers: Arc<Committers>,
    pub(crate) budget: Arc<Budget>,
    /// Unwraps keys for it.
    pub(crate) proxy: Option<Proxy>,
    pub(crate) stalls: Arc<Stalls>,
}

impl Compactor {
    /// The compactor of a node without a proxy; see [`crate::Proxy::compactor`].
    #[must_use]
    pub fn new(env: Env, rpc: Rpc, groups: GroupClient) -> Self {
        let budget = Budget::new(env.clone(), Arc::clone(groups.directory()));
        Self::with_budget(env, rpc, groups, budget)
    }

    pub(crate) fn with_budget(
        env: Env,
        rpc: Rpc,
        groups: GroupClient,
        budget: Arc<Budget>,
    ) -> Self {
        Self {
            committers: Arc::new(Committers::new(env.clone(), rpc.clone(), groups.clone())),
            env,
            rpc,
            groups,
            budget,
            proxy: None,
            stalls: Arc::default(),
        }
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
    pub(crate) async fn keys_for(&self, record: &DiskRecord) -> Result<Arc<Keys>, CompactError> {
        if !record.policy.has_key_ring() {
            return Ok(Arc::new(Keys::none(&record.policy)));
        }
        match &self.proxy {
            _ if record.policy.encryption == Encryption::None => {
                let rings = KeyRings::new(self.env.clone(), self.groups.clone());
                let keys = Box::pin(rings.keys_of(record.disk)).await;
                let keys = keys.map_err(interrupted)?.map(Arc::new);
                keys.ok_or_else(|| interrupted("the disk was deleted"))
            }
            Some(proxy) if self.env.key_service().is_ok() => {
                proxy.keys_for(record).await.map_err(|error| match error {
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
        let attachment = self.attachment(grant, keys);
        self.fence(&attachment, container, true).await?;
        self.fence(&attachment, container, false).await
    }

    pub(crate) async fn compact_here(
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
            true => Ok(can_merge(&self.env, &self.groups).then_some(0)),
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
            let attachment = self.attachment(grant, keys);
            return Box::pin(super::orphaned_log::replay(self, &attachment, container)).await;
        }
        let attachment = match self.keys_for(&grant.0.disk).await {
            Ok(keys) => self.attachment(grant, keys),
            Err(error) if has_compactor => {
                Box::pin(self.recover_only(grant, container)).await?;
                return Err(error);
            }
            Err(error) => return Err(error),
        };
        self.fence(&attachment, container, true).await?;
        // Merging first: it frees much of the garbage, and leaves some of its own.
        let merged = match scattered {
            Ok(from) => self.merge_all(&attachment, container, from).await,
            Err(error) => Err(error),
        };
        let moved = match attachment.is_lost() {
            true => Err(interrupted("a later writer took over")),
            false => self.relocate_all(&attachment, container).await,
        };
        let released = match attachment.is_lost() {
            true => Ok(()),
            false => self.fence(&attachment, container, false).await,
        };
        let (name, moved_bytes) = (&attachment.record.name, moved?);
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
            let Outcome::Counted { count, next } = counted else {
                return Err(interrupted("the shard did not count its garbage"));
            };
            self.env.sleep(self.env.now().since(began)).await;
            if count.garbage_bytes > 0 || next.is_none() {
                return Ok(count.garbage_bytes > 0);
            }
            after = next;
        }
    }

    /// The write path under `grant`, with a lease that never holds and no tasks of its own.
    pub(crate) fn attachment(
        &self,
        grant: (Grant, Option<Lineage>),
        keys: Arc<Keys>,
    ) -> Arc<Attachment> {
        let VirtualDisk(attachment) = VirtualDisk::new(
            self.env.clone(),
            self.rpc.clone(),
            self.groups.clone(),
            Arc::clone(&self.committers),
            Arc::default(),
            Arc::default(),
            (grant, keys),
        );
        attachment.compaction.set_background();
        attachment.stalls.get_or_init(|| Arc::clone(&self.stalls));
        attachment.start_dedup(|| Arc::new(DedupPool::without_cache(&self.env)));
        attachment
    }

    pub(crate) async fn fence(
        &self,
        attachment: &Attachment,
        container: ContainerId,
        admitted: bool,
    ) -> Result<(), CompactError> {
        if self
            .is_fenced_or_sealed(attachment, container, admitted)
            .await?
        {
            return Ok(());
        }
        self.propose(container, fence_command(attachment, container, admitted))
            .await
    }

    /// True if the fence stands. After false an open range was in the way: it is recovered now, or
    /// sealed if it is a write log.
    pub(super) async fn is_fenced_or_sealed(
        &self,
        attachment: &Attachment,
        container: ContainerId,
        admitted: bool,
    ) -> Result<bool, CompactError> {
        let command = fence_command(attachment, container, admitted);
        match self.outcome(container, command).await? {
            ShardOutcome::Refused(ShardRefusal::Staged(unrecovered)) => {
                let home = attachment.container(container.index);
                let recovery = attachment.recover(&home, &unrecovered);
                match self.env.timeout(STEP_TIMEOUT, recovery).await {
                    Ok(Ok(true)) => Ok(false),
                    _ => Err(interrupted("its staged writes are not recovered yet")),
                }
            }
            outcome => self.check_done(container, outcome).map(|()| true),
        }
    }

    pub(crate) fn shard_of(&self, container: ContainerId) -> Result<GroupId, CompactError> {
        let group = self.groups.directory().shard_of(container);
        group.ok_or_else(|| interrupted("the shard table is not known"))
    }

    pub(crate) async fn propose(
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
        attachment: &Attachment,
        container: ContainerId,
    ) -> Result<u64, CompactError> {
        let container = attachment.container(container.index);
        container.with(|state| state.fence = Some(attachment.generation()));
        let (mut at, mut moved_bytes, mut is_whole) = (Some(Cursor::FIRST), 0, true);
        while let Some(from) = at {
            let began = self.env.now();
            let step = attachment.relocate(&container, from);
            let step = self.env.timeout(STEP_TIMEOUT, step).await;
            let step = step.map_err(interrupted)?;
            let (outcome, transferred_bytes) =
                step.map_err(|_: IoError| interrupted("a later writer took over"))?;
            let Outcome::Moved {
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
        attachment.note_pass_ended(&container, Job::Detached);
        let whole = is_whole.then_some(moved_bytes);
        whole.ok_or_else(|| interrupted("some blob has no intact copy"))
    }
}
