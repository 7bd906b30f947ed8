//! Ends the lease of this node's former process, so that a restart does not wait for it.
//!
//! A lease lets its holder answer reads from the metacache. A node runs in one process at a time, which holds the
//! lock on its directory, so another session of this node answers nothing any more.
//! Does not: let the root conclude this. A delayed request of a dead process would end the live one's lease.

use hedgerow_env::VirtualDiskId;
use hedgerow_net::GroupError;
use hedgerow_protocol::{ProxySession, RootCommand, RootOutcome, RootRefusal};

use super::Session;

impl Session {
    /// As [`Self::grant`], but takes the disk from a former session of this node.
    pub(crate) async fn grant_reclaiming(
        &self,
        disk: VirtualDiskId,
    ) -> Result<RootOutcome, GroupError> {
        let outcome = self.grant(disk).await?;
        let RootOutcome::Refused(RootRefusal::Held { holder }) = outcome else {
            return Ok(outcome);
        };
        let own = self.id();
        if !self.env.tuning().reclaim_leases || holder.node != own.node || holder == own {
            return Ok(outcome);
        }
        // An expiry must name the newest renewal. One that names none is told which that is.
        if let RootOutcome::Renewed { renewed_at } = self.expire(holder, 0).await? {
            self.expire(holder, renewed_at).await?;
        }
        self.grant(disk).await
    }

    async fn expire(
        &self,
        session: ProxySession,
        renewed_at: u64,
    ) -> Result<RootOutcome, GroupError> {
        let command = RootCommand::ExpireLease {
            session,
            renewed_at,
        };
        self.root(command).await
    }
}
