//! The holders of a clustered disk: each follows the generation as the others come and go.
//!
//! Every attach and release raises the generation, and a fence admits all writers of its generation.
//! A holder that is refused as stale reads the disk's record. If it is still admitted, it goes on
//! under the new generation with the same writer id and names, so no write takes effect twice.
//! Invariants: a holder's generation only rises, and always admits its writer; the map is never
//! cached, and no write is staged or merged, since others change the map too.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::future::{select, try_join_all};
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{Generation, GroupId};
use hedgerow_protocol::{
    Grant, ProxySession, RootAnswer, RootQuery, ShardCommand, ShardOutcome, ShardRefusal,
};
use tokio::sync::Notify;

use crate::attachment::disk::{Attachment, BACKOFF, IoError, VirtualDisk};
use crate::attachment::fence::FENCE_TIMEOUT;
use crate::attachment::term::{Standing, Term};

/// What one holder of a clustered disk knows beside its term.
pub(crate) struct Clustered {
    session: ProxySession,
    /// The highest generation that a shard or a store has shown.
    seen: AtomicU64,
    seen_signal: Notify,
    /// Every shard has a floor of this generation or a later one.
    floored: AtomicU64,
}

impl Clustered {
    /// `None` for an ordinary disk, and for a compactor, which is no holder.
    pub(crate) fn of(grant: &Grant) -> Option<Self> {
        let mut holders = grant.disk.attachments.iter();
        let own = holders.find(|held| held.writer == grant.writer)?;
        grant.disk.policy.clustered.then(|| Self {
            session: own.session,
            seen: AtomicU64::new(0),
            seen_signal: Notify::new(),
            floored: AtomicU64::new(0),
        })
    }
}

impl Attachment {
    pub(crate) fn is_clustered(&self) -> bool {
        self.clustered.is_some()
    }

    /// Whether this attachment sees every change of the map, and so may cache it.
    pub(crate) fn caches_map(&self) -> bool {
        !self.is_clustered() || active(Mutant::ClusteredUsesMetacache)
    }

    /// A shard or a store stands at the newer generation `current`. That ends an exclusive
    /// attachment, unless it is its own. `Ok`: retry after a pause.
    pub(crate) fn overtaken(&self, current: Generation, reason: &str) -> Result<(), IoError> {
        let Some(clustered) = &self.clustered else {
            if self.state.has_asked_for(current) {
                return Ok(());
            }
            self.lose_fenced(reason);
            return Err(IoError::Fenced);
        };
        clustered.seen.fetch_max(current.0, Ordering::SeqCst);
        clustered.seen_signal.notify_one();
        Ok(())
    }

    /// Reads the record whenever the term is behind, until the attachment ends.
    pub(crate) async fn follow_holders(self: Arc<Self>) {
        let Some(clustered) = &self.clustered else {
            return;
        };
        let is_behind = || clustered.seen.load(Ordering::SeqCst) > self.generation().0;
        let following = pin!(async {
            loop {
                clustered.seen_signal.notified().await;
                let mut backoff = BACKOFF;
                while is_behind() {
                    self.read_holders(clustered).await;
                    if is_behind() {
                        self.pause(&mut backoff, None).await;
                    }
                    if self.is_lost() {
                        return;
                    }
                }
            }
        });
        select(pin!(self.state.wait_lost()), following).await;
    }

    /// Asks the root once. True if the term is then at least as new as the root was at the call.
    async fn read_holders(&self, clustered: &Clustered) -> bool {
        let query = RootQuery::DiskByName(self.record.name.clone());
        let Ok(RootAnswer::Disk(record)) = self.groups.root_query(query, FENCE_TIMEOUT).await
        else {
            return false;
        };
        let Some(record) = record.filter(|record| record.disk == self.record.disk) else {
            self.lose("the disk was deleted");
            return false;
        };
        match self.state.follow(&record, clustered.session) {
            Standing::Admitted => true,
            Standing::Renewing => false,
            Standing::Removed => {
                self.lose("it is no longer among the disk's holders");
                false
            }
        }
    }

    /// Gives every shard the floor of the present generation.
    async fn floor_shards(&self, clustered: &Clustered) -> Result<(), IoError> {
        let mut backoff = BACKOFF;
        while !self.read_holders(clustered).await {
            if self.is_lost() {
                return Err(IoError::Fenced);
            }
            self.pause(&mut backoff, None).await;
        }
        let term = self.term();
        let mut done = BTreeSet::new();
        while clustered.floored.load(Ordering::SeqCst) < term.generation.0 {
            // Asked again after each round, for a shard that a split has made meanwhile.
            let mut groups = self.present_shards().await.ok_or(IoError::Fenced)?;
            groups.retain(|group| done.insert(*group));
            if groups.is_empty() {
                (clustered.floored).fetch_max(term.generation.0, Ordering::SeqCst);
            }
            try_join_all(groups.iter().map(|group| self.floor(*group, &term))).await?;
        }
        Ok(())
    }

    async fn floor(&self, group: GroupId, term: &Term) -> Result<(), IoError> {
        let mut backoff = BACKOFF;
        while !self.is_lost() {
            let command = ShardCommand::Floor {
                disk: self.record.disk,
                family: self.record.family,
                generation: term.generation,
                writers: term.writers.clone(),
                layer: self.layer(),
            };
            match self.committers.propose(group, command).await {
                // A higher floor implies this one.
                Ok(
                    ShardOutcome::Done
                    | ShardOutcome::Refused(ShardRefusal::StaleGeneration { .. }),
                ) => return Ok(()),
                Ok(ShardOutcome::Refused(refusal)) => self.refused(&refusal)?,
                Ok(_) | Err(_) => {}
            }
            self.pause(&mut backoff, None).await;
        }
        Err(IoError::Fenced)
    }
}

impl VirtualDisk {
    /// Returns when no writer that has lost or released the disk before this call can commit any
    /// more. For an ordinary disk that is [`VirtualDisk::settled`].
    ///
    /// # Errors
    /// [`IoError::Fenced`].
    pub async fn fence_former_writers(&self) -> Result<(), IoError> {
        match &self.0.clustered {
            Some(clustered) => Box::pin(self.0.floor_shards(clustered)).await,
            None => self.settled().await,
        }
    }
}
