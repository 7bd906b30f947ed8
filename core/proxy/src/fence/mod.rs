//! [`Fences`]: shuts former holders out of an attachment's containers, each on first use.
//!
//! Invariants: a container is read only behind a fence of this attachment, of any term, and written
//! only behind one of the current term. A snapshot therefore costs a fence only where the disk is
//! written, and leaves the attachment settled. A former holder's open range is recovered first.
//! Does not: replay a write log. `log` fences that container itself, through [`Fencing`].

mod existing;
mod floor;
mod low_water;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use hedgerow_env::{Backoff, BoxFuture, Env, InPhase, Phase};
use hedgerow_net::GroupClient;
use hedgerow_protocol::{
    HistoryCommand, LOG_INDEX, ShardCommand, ShardOutcome, ShardRefusal, Unrecovered,
};

use crate::cache::DiskCache;
use crate::container::{Container, Containers};
use crate::error::IoError;
use crate::lease::{DiskLease, Term};
use crate::recovery::Recovery;
use crate::stalls::Step;
use crate::timeouts::BACKOFF;
use crate::transport::Transport;

/// Containers fenced at once in the background: they share entries of a shard's log.
pub(crate) const FENCES_AT_ONCE: usize = 64;

/// The fences of one attachment.
pub(crate) struct Fences {
    env: Env,
    groups: GroupClient,
    transport: Arc<Transport>,
    lease: Arc<DiskLease>,
    containers: Arc<Containers>,
    recovery: Arc<Recovery>,
    cache: Option<Arc<DiskCache>>,
    /// On a clustered disk, every shard has a floor of this generation or a later one.
    floored: AtomicU64,
}

/// The fencing of one container. Other tasks that need the fence wait until this is dropped.
pub(crate) struct Fencing<'a> {
    fences: &'a Fences,
    container: &'a Container,
    backoff: Backoff,
    _lock: tokio::sync::MutexGuard<'a, ()>,
    _phase: InPhase,
}

impl Fences {
    pub(crate) fn new(
        transport: &Arc<Transport>,
        lease: &Arc<DiskLease>,
        containers: &Arc<Containers>,
        recovery: &Arc<Recovery>,
        cache: Option<Arc<DiskCache>>,
    ) -> Self {
        Self {
            env: transport.env().clone(),
            groups: transport.groups().clone(),
            transport: Arc::clone(transport),
            lease: Arc::clone(lease),
            containers: Arc::clone(containers),
            recovery: Arc::clone(recovery),
            cache,
            floored: AtomicU64::new(0),
        }
    }

    /// Makes sure that no earlier holder can change `container` any more.
    pub(crate) async fn ensure_readable(&self, container: &Container) -> Result<(), IoError> {
        if container.with(|state| state.fence.is_some()) {
            return Ok(());
        }
        self.ensure_fenced(container).await
    }

    /// Whether the current term's fence stands on `container`.
    pub(crate) fn is_fenced(&self, container: &Container) -> bool {
        let generation = self.lease.generation();
        container.with(|state| state.fence == Some(generation))
    }

    /// Makes sure that the current term's fence stands on `container`.
    pub(crate) async fn ensure_fenced(&self, container: &Container) -> Result<(), IoError> {
        if self.is_fenced(container) {
            return Ok(());
        }
        self.fence(container).await
    }

    /// Boxed, so that the future of each read and write does not carry this slow path.
    #[inline(never)]
    fn fence<'a>(&'a self, container: &'a Container) -> BoxFuture<'a, Result<(), IoError>> {
        assert_ne!(
            container.id.index, LOG_INDEX,
            "the log fences its own container"
        );
        Box::pin(async move {
            let mut fencing = self.begin_fencing(container).await;
            while let Some(open) = fencing.try_fence().await? {
                if !self.recovery.recover(container, &open).await? {
                    fencing.back_off().await;
                }
            }
            Ok(())
        })
    }

    /// Waits until no other task fences `container`.
    pub(crate) async fn begin_fencing<'a>(&'a self, container: &'a Container) -> Fencing<'a> {
        let _phase = self.env.phase(Phase::Fence);
        Fencing {
            fences: self,
            container,
            backoff: BACKOFF,
            _lock: container.fencing.lock().await,
            _phase,
        }
    }

    fn fence_command(&self, container: &Container, term: &Term) -> ShardCommand {
        let (container, layer) = (container.id, self.lease.layer());
        let (generation, writers) = (term.generation, term.writers.clone());
        match &term.lineage {
            None => ShardCommand::Fence {
                container,
                generation,
                writers,
                layer,
            },
            Some(lineage) => ShardCommand::History(HistoryCommand::Fence {
                container,
                generation,
                writers,
                layer,
                retention: lineage.retention,
            }),
        }
    }
}

impl Fencing<'_> {
    /// Proposes the fence until it stands, or a former holder's open range is in the way. The caller
    /// has that range closed, and calls this again.
    pub(crate) async fn try_fence(&mut self) -> Result<Option<Unrecovered>, IoError> {
        let (fences, container) = (self.fences, self.container);
        let lease = &fences.lease;
        while !fences.is_fenced(container) {
            if lease.is_lost() {
                return Err(IoError::Fenced);
            }
            let Some(group) = lease.group_of(container) else {
                lease.refresh_directory().await;
                self.back_off().await;
                continue;
            };
            let term = lease.term();
            let command = fences.fence_command(container, &term);
            let outcome = fences.transport.propose(group, command).await;
            lease.note_outcome(Step::Fence(container.id.index), &outcome);
            match outcome {
                Ok(ShardOutcome::Fenced {
                    placement,
                    last_change,
                }) => {
                    if let Some(cache) = &fences.cache {
                        cache.note_fence(container, group, last_change);
                    }
                    if let Some(placement) = placement {
                        container.learn(container.id, placement);
                    }
                    container.with(|state| state.fenced(term.generation));
                    continue;
                }
                Ok(ShardOutcome::Refused(ShardRefusal::Staged(open))) => return Ok(Some(*open)),
                Ok(ShardOutcome::Refused(refusal)) => {
                    lease.refused(&refusal)?;
                    lease.follow(&refusal).await;
                }
                Ok(_) | Err(_) => {}
            }
            self.back_off().await;
        }
        Ok(None)
    }

    /// Pauses before the next try.
    pub(crate) async fn back_off(&mut self) {
        self.fences.lease.pause(&mut self.backoff, None).await;
    }
}
