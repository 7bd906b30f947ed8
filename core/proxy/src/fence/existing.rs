//! Fences every container that existed at the attach, in the background.
//!
//! Invariant: a container that a split moves meanwhile is found in its new shard.

use std::collections::BTreeSet;

use futures_util::future::try_join_all;
use hedgerow_env::{ContainerIndex, GroupId, Knob};
use hedgerow_protocol::{
    HistoryAnswer, HistoryQuery, LOG_INDEX, RootAnswer, RootQuery, ShardReply, ShardRequest,
};

use super::{FENCES_AT_ONCE, Fences};
use crate::error::IoError;
use crate::timeouts::{BACKOFF, FENCE_TIMEOUT};

impl Fences {
    /// Fences every container of the disk that exists, also those with holes only. Returns whether
    /// the write log has one, which the caller has to fence.
    pub(crate) async fn fence_existing(&self) -> Result<bool, IoError> {
        let mut backoff = BACKOFF;
        while self.groups.directory().shards().is_empty() && !self.lease.is_lost() {
            self.lease.refresh_directory().await;
            self.lease.pause(&mut backoff, None).await;
        }
        let (mut walked, mut has_log) = (BTreeSet::new(), false);
        let mut groups = self.groups.directory().shards();
        while !groups.is_empty() {
            for group in groups {
                has_log |= self.fence_existing_in(group).await?;
                walked.insert(group);
            }
            groups = self.present_shards().await.ok_or(IoError::Fenced)?;
            groups.retain(|group| !walked.contains(group));
        }
        Ok(has_log)
    }

    /// The shards by the root's own word. A container that a walk over an old shard did not find
    /// because it was moved and cleared is in a shard that the root has shown since before that.
    /// None: the attachment is lost.
    pub(super) async fn present_shards(&self) -> Option<Vec<GroupId>> {
        let mut backoff = BACKOFF;
        while !self.lease.is_lost() {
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
            self.lease.pause(&mut backoff, None).await;
        }
        None
    }

    /// Returns whether the shard has the log's container.
    async fn fence_existing_in(&self, group: GroupId) -> Result<bool, IoError> {
        self.list_inherited_in(group).await?;
        let mut backoff = BACKOFF;
        let (mut after, mut has_log) = (None, false);
        while !self.lease.is_lost() {
            let request = ShardRequest::ContainersAfter {
                family: self.lease.record().family,
                disk: self.lease.record().disk,
                after,
            };
            let Ok(ShardReply::ContainersAfter { found, more }) =
                self.groups.shard(group, request, FENCE_TIMEOUT).await
            else {
                self.lease.pause(&mut backoff, None).await;
                continue;
            };
            after = found.last().map(|(id, _)| id.index);
            has_log |= found.iter().any(|(id, _)| id.index == LOG_INDEX);
            for chunk in found.chunks(Knob::Fences.of(FENCES_AT_ONCE)) {
                let fences = chunk.iter().map(|(id, placement)| async move {
                    let container = self.containers.get(id.index);
                    if let Some(placement) = placement {
                        container.learn(*id, placement.clone());
                    }
                    match id.index == LOG_INDEX {
                        true => Ok(()),
                        false => self.ensure_readable(&container).await,
                    }
                });
                try_join_all(fences).await?;
            }
            if !more {
                return Ok(has_log);
            }
        }
        Err(IoError::Fenced)
    }

    /// Notes where a clone's ancestors have containers in this shard. It costs no log entry.
    async fn list_inherited_in(&self, group: GroupId) -> Result<(), IoError> {
        let chain = self.lease.chain();
        let disks: Vec<_> = chain[1..].iter().map(|view| view.disk).collect();
        let mut backoff = BACKOFF;
        let mut next_page = (!disks.is_empty()).then_some(ContainerIndex(0));
        while let Some(from) = next_page {
            if self.lease.is_lost() {
                return Err(IoError::Fenced);
            }
            let request = ShardRequest::History(HistoryQuery::Indices {
                family: self.lease.record().family,
                disks: disks.clone(),
                from,
            });
            match self.groups.shard(group, request, FENCE_TIMEOUT).await {
                Ok(ShardReply::History(HistoryAnswer::Indices { found, next })) => {
                    self.containers.inherited().extend(found);
                    next_page = next;
                }
                Ok(_) | Err(_) => self.lease.pause(&mut backoff, None).await,
            }
        }
        Ok(())
    }

    /// The end of the containers from byte `offset` on that are known never to have been used;
    /// `offset` or less when there are none.
    ///
    /// Once all containers are fenced this attachment knows each one that exists, and while its
    /// lease holds nobody else can add one. A clone's ancestors count as using theirs.
    pub(crate) fn unused_until(&self, offset: u64) -> u64 {
        let knows_all = self.lease.state().is_settled() && !self.lease.is_shared();
        if !knows_all || self.lease.record().layers.len() > 1 {
            return offset;
        }
        let container_bytes = self.lease.record().container_bytes;
        let index = u32::try_from(offset / container_bytes).expect("sizes keep indices within u32");
        let next = self.containers.first_from(ContainerIndex(index));
        if self.lease.is_lost() || !self.lease.holds() {
            return offset;
        }
        next.map_or(u64::MAX, |index| u64::from(index.0) * container_bytes)
    }
}
