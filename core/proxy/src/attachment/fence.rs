//! Fencing an attachment's containers: each on first use, and all that exist in the background.
//!
//! Invariants: a container is read only behind a fence of this attachment, of any term, and written
//! only behind one of the current term. A snapshot therefore costs a fence only where the disk is
//! written, and leaves the attachment settled. An earlier holder's staged writes are recovered first.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::try_join_all;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BoxFuture, ContainerIndex, GroupId, Knob, Phase, event};
use hedgerow_protocol::{
    HistoryAnswer, HistoryCommand, HistoryQuery, RootAnswer, RootQuery, ShardCommand, ShardOutcome,
    ShardRefusal, ShardReply, ShardRequest,
};

use crate::attachment::container::Container;
use crate::attachment::disk::{Attachment, BACKOFF, IoError};
use crate::attachment::term::Term;
use crate::stalls::Step;

/// How long a request of the background fencing is tried before it is made again.
pub(crate) const FENCE_TIMEOUT: Duration = Duration::from_secs(5);
/// Containers fenced at once in the background: they share entries of a shard's log.
pub(crate) const FENCES_AT_ONCE: usize = 64;

impl Attachment {
    /// Makes sure that no earlier holder can change `container` any more.
    pub(crate) async fn ensure_readable(&self, container: &Container) -> Result<(), IoError> {
        if container.with(|state| state.fence.is_some()) {
            return Ok(());
        }
        self.ensure_fenced(container).await
    }

    /// Whether the current term's fence stands on `container`.
    pub(crate) fn is_fenced(&self, container: &Container) -> bool {
        let generation = self.generation();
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
        Box::pin(async move {
            let _phase = self.env.phase(Phase::Fence);
            let _one = container.fencing.lock().await;
            let mut backoff = BACKOFF;
            while !self.is_fenced(container) {
                if self.is_lost() {
                    return Err(IoError::Fenced);
                }
                let Some(group) = self.group_of(container) else {
                    self.refresh_directory().await;
                    self.pause(&mut backoff, None).await;
                    continue;
                };
                let term = self.term();
                let command = self.fence_command(container, &term);
                let outcome = self.committers.propose(group, command).await;
                self.note_outcome(Step::Fence(container.id.index), &outcome);
                match outcome {
                    Ok(ShardOutcome::Fenced {
                        placement,
                        last_change,
                    }) => {
                        self.note_fence(container, group, last_change);
                        if let Some(placement) = placement {
                            container.learn(container.id, placement);
                        }
                        container.with(|state| state.fenced(term.generation));
                        continue;
                    }
                    Ok(ShardOutcome::Refused(ShardRefusal::Staged(unrecovered))) => {
                        if self.recover(container, &unrecovered).await? {
                            continue;
                        }
                    }
                    Ok(ShardOutcome::Refused(refusal)) => {
                        self.refused(&refusal)?;
                        self.follow(&refusal).await;
                    }
                    Ok(_) | Err(_) => {}
                }
                self.pause(&mut backoff, None).await;
            }
            Ok(())
        })
    }

    pub(crate) fn fence_command(&self, container: &Container, term: &Term) -> ShardCommand {
        let (container, layer) = (container.id, self.layer());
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

    /// Replays an earlier write log, and fences every container of the disk that exists, also those
    /// with holes only, in the background.
    pub(crate) async fn fence_existing(&self) {
        if self.log.take_over(self).await.is_err() {
            return;
        }
        if active(Mutant::FenceSkippedOnRead) {
            self.state.mark_settled();
            return;
        }
        let mut backoff = BACKOFF;
        while self.groups.directory().shards().is_empty() && !self.is_lost() {
            self.refresh_directory().await;
            self.pause(&mut backoff, None).await;
        }
        let mut walked = BTreeSet::new();
        let mut groups = self.groups.directory().shards();
        while !groups.is_empty() {
            for group in groups {
                if self.fence_existing_in(group).await.is_err() {
                    return;
                }
                walked.insert(group);
            }
            let Some(shards) = self.present_shards().await else {
                return;
            };
            groups = shards;
            groups.retain(|group| !walked.contains(group));
        }
        self.state.mark_settled();
        event!(
            self.env,
            Debug,
            "proxy",
            "{}: every container fenced",
            self.record.name
        );
    }

    /// The shards by the root's own word. A container that a walk over an old shard did not find
    /// because it was moved and cleared is in a shard that the root has shown since before that.
    /// None: the attachment is lost.
    pub(crate) async fn present_shards(&self) -> Option<Vec<GroupId>> {
        let mut backoff = BACKOFF;
        while !self.is_lost() {
            let asked = self
                .groups
                .root_query(RootQuery::Table, FENCE_TIMEOUT)
                .await;
            if let Ok(RootAnswer::Table(table)) = asked {
                let shards = table.distinct().into_iter();
                let shards = shards.map(|shard| shard.group).collect();
                self.groups.directory().learn_table(table);
                return Some(shards);
            }
            self.pause(&mut backoff, None).await;
        }
        None
    }

    async fn fence_existing_in(&self, group: GroupId) -> Result<(), IoError> {
        self.list_inherited_in(group).await?;
        let mut backoff = BACKOFF;
        let mut after = None;
        while !self.is_lost() {
            let request = ShardRequest::ContainersAfter {
                family: self.record.family,
                disk: self.record.disk,
                after,
            };
            let Ok(ShardReply::ContainersAfter { found, more }) =
                self.groups.shard(group, request, FENCE_TIMEOUT).await
            else {
                self.pause(&mut backoff, None).await;
                continue;
            };
            after = found.last().map(|(id, _)| id.index);
            for chunk in found.chunks(Knob::Fences.of(FENCES_AT_ONCE)) {
                let fences = chunk.iter().map(|(id, placement)| async move {
                    let container = self.container(id.index);
                    if let Some(placement) = placement {
                        container.learn(*id, placement.clone());
                    }
                    self.ensure_readable(&container).await
                });
                try_join_all(fences).await?;
            }
            if !more {
                return Ok(());
            }
        }
        Err(IoError::Fenced)
    }

    /// Notes where a clone's ancestors have containers in this shard. It costs no log entry.
    async fn list_inherited_in(&self, group: GroupId) -> Result<(), IoError> {
        let chain = self.chain();
        let disks: Vec<_> = chain[1..].iter().map(|view| view.disk).collect();
        let mut backoff = BACKOFF;
        let mut next_page = (!disks.is_empty()).then_some(ContainerIndex(0));
        while let Some(from) = next_page {
            if self.is_lost() {
                return Err(IoError::Fenced);
            }
            let request = ShardRequest::History(HistoryQuery::Indices {
                family: self.record.family,
                disks: disks.clone(),
                from,
            });
            match self.groups.shard(group, request, FENCE_TIMEOUT).await {
                Ok(ShardReply::History(HistoryAnswer::Indices { found, next })) => {
                    self.inherited_indices().extend(found);
                    next_page = next;
                }
                Ok(_) | Err(_) => self.pause(&mut backoff, None).await,
            }
        }
        Ok(())
    }
}
