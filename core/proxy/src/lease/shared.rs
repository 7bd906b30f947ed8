//! The shared attachments of a clustered disk: each follows the generation as the others come and go.
//!
//! Every attach and release raises the generation, and a fence admits all writers of its generation.
//! A holder that is refused as stale reads the disk's record. If it is still admitted, it goes on
//! under the new generation with the same writer id and names, so no write takes effect twice.
//! Invariants: a holder's generation only rises, and always admits its writer; the map is never
//! cached, and no write is logged or merged, since others change the map too.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::future::select;
use hedgerow_env::Generation;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_protocol::{AttachMode, Grant, Lineage, ProxySession, RootAnswer, RootQuery};
use tokio::sync::Notify;

use super::DiskLease;
use super::term::Standing;
use crate::error::IoError;
use crate::timeouts::{BACKOFF, FENCE_TIMEOUT};

/// What a shared attachment knows of the others, beside its term.
pub(crate) struct Sharers {
    session: ProxySession,
    /// The highest generation that a shard or a store has shown.
    seen: AtomicU64,
    seen_signal: Notify,
}

impl Sharers {
    /// `None` for an exclusive attachment, and for a compactor, which is no holder.
    pub(crate) fn of(grant: &Grant, lineage: Option<&Lineage>) -> Option<Self> {
        let mut holders = grant.disk.attachments.iter();
        let own = holders.find(|held| held.writer == grant.writer)?;
        (AttachMode::of_grant(&grant.disk, lineage) == AttachMode::Shared).then(|| Self {
            session: own.session,
            seen: AtomicU64::new(0),
            seen_signal: Notify::new(),
        })
    }
}

impl DiskLease {
    /// Whether other nodes may hold the disk beside this attachment.
    pub(crate) fn is_shared(&self) -> bool {
        self.sharers.is_some()
    }

    pub(crate) fn mode(&self) -> AttachMode {
        match self.is_shared() {
            true => AttachMode::Shared,
            false => AttachMode::Exclusive,
        }
    }

    /// Whether this attachment sees every change of the map, and so may cache it.
    pub(crate) fn caches_map(&self) -> bool {
        (!self.is_shared() && !self.is_surrendered()) || active(Mutant::ClusteredUsesMetacache)
    }

    /// Stops relying on being alone, for good. Call it before the root is asked to share the disk:
    /// other nodes may write before its answer arrives.
    pub(crate) fn surrender(&self) {
        self.is_surrendered.store(true, Ordering::SeqCst);
    }

    pub(super) fn is_surrendered(&self) -> bool {
        self.is_surrendered.load(Ordering::SeqCst) && !active(Mutant::SharingHolderUsesMetacache)
    }

    /// A shard or a store stands at the newer generation `current`. That ends an exclusive
    /// attachment, unless it is its own. `Ok`: retry after a pause.
    pub(crate) fn overtaken(&self, current: Generation, reason: &str) -> Result<(), IoError> {
        let Some(sharers) = &self.sharers else {
            if self.state.has_asked_for(current) || self.is_surrendered() {
                return Ok(());
            }
            self.lose_fenced(reason);
            return Err(IoError::Fenced);
        };
        sharers.seen.fetch_max(current.0, Ordering::SeqCst);
        sharers.seen_signal.notify_one();
        Ok(())
    }

    /// Reads the record whenever the term is behind, until the attachment ends.
    pub(crate) async fn follow_holders(self: Arc<Self>) {
        let Some(sharers) = &self.sharers else {
            return;
        };
        let is_behind = || sharers.seen.load(Ordering::SeqCst) > self.generation().0;
        let following = pin!(async {
            loop {
                sharers.seen_signal.notified().await;
                let mut backoff = BACKOFF;
                while is_behind() {
                    self.read_holders().await;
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
    pub(crate) async fn read_holders(&self) -> bool {
        let sharers = self
            .sharers
            .as_ref()
            .expect("only a shared attachment has others beside it");
        let query = RootQuery::DiskByName(self.record.name.clone());
        let Ok(RootAnswer::Disk(record)) = self.groups.root_query(query, FENCE_TIMEOUT).await
        else {
            return false;
        };
        let Some(record) = record.filter(|record| record.disk == self.record.disk) else {
            self.lose("the disk was deleted");
            return false;
        };
        match self.state.follow(&record, sharers.session) {
            Standing::Admitted => true,
            Standing::Renewing => false,
            Standing::Removed => {
                self.lose("it is no longer among the disk's holders");
                false
            }
        }
    }
}
