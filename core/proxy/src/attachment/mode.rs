//! What an attachment does when one of the other mode takes its place.
//!
//! Invariants: an attachment is replaced only while its writes are paused and no write log is open;
//! it ends only after it has a link to its replacement, so whoever finds it lost can follow that.

use hedgerow_env::Generation;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_protocol::AttachMode;

use super::VirtualDisk;
use crate::error::IoError;

impl VirtualDisk {
    /// Whether other nodes may hold the disk beside this attachment.
    #[must_use]
    pub fn mode(&self) -> AttachMode {
        self.0.lease.mode()
    }

    /// The first generation under which this node has held the disk without a break. Changes of
    /// mode are no break.
    pub(crate) fn held_since(&self) -> Generation {
        self.0.held_since
    }

    /// The attachment of the other mode that has taken its place.
    pub(crate) fn replacement(&self) -> Option<&Self> {
        self.0.replacement.get()
    }

    /// This attachment, or the last of those that have replaced it.
    pub(crate) fn latest(&self) -> &Self {
        self.replacement().map_or(self, Self::latest)
    }

    /// This attachment or its latest replacement, unless that is lost.
    pub(crate) fn live(self) -> Option<Self> {
        match self.is_lost() {
            true => self.replacement()?.clone().live(),
            false => Some(self),
        }
    }

    /// Does the slow part of a change of mode, while clients go on.
    pub(crate) async fn prepare_replacement(&self) -> Result<(), IoError> {
        let attachment = &self.0;
        // A shared attachment would not replay a former holder's log.
        if attachment.log.is_enabled() {
            attachment.log.replayed().await?;
        } else if !attachment.lease.is_shared() {
            self.settled().await?;
        }
        if let Some(dedup) = &attachment.dedup {
            dedup.flush_manifests().await;
        }
        self.close_log_for_replacement().await
    }

    pub(super) async fn close_log_for_replacement(&self) -> Result<(), IoError> {
        match active(Mutant::ShareLeavesLogOpen) {
            true => Ok(()),
            false => self.0.log.close().await,
        }
    }

    /// Ends this attachment in favour of `next`.
    pub(super) fn replace_by(&self, next: &Self) {
        let is_first = self.0.replacement.set(next.clone()).is_ok();
        assert!(is_first, "an attachment is replaced once");
        if self.0.lease.state().is_owned() {
            next.own();
        }
        self.0.lease.end();
    }
}
