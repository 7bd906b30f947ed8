//! Fences the former holders of a clustered disk in all its containers at once.
//!
//! Invariant: a shard that a split makes meanwhile gets the floor too.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use futures_util::future::try_join_all;
use hedgerow_env::GroupId;
use hedgerow_protocol::{ShardCommand, ShardOutcome, ShardRefusal};

use super::Fences;
use crate::error::IoError;
use crate::lease::Term;
use crate::timeouts::BACKOFF;

impl Fences {
    /// Gives every shard the floor of the present generation.
    pub(crate) async fn floor_shards(&self) -> Result<(), IoError> {
        let mut backoff = BACKOFF;
        while !self.lease.read_holders().await {
            if self.lease.is_lost() {
                return Err(IoError::Fenced);
            }
            self.lease.pause(&mut backoff, None).await;
        }
        let term = self.lease.term();
        let mut done = BTreeSet::new();
        while self.floored.load(Ordering::SeqCst) < term.generation.0 {
            // Asked again after each round, for a shard that a split has made meanwhile.
            let mut groups = self.present_shards().await.ok_or(IoError::Fenced)?;
            groups.retain(|group| done.insert(*group));
            if groups.is_empty() {
                self.floored.fetch_max(term.generation.0, Ordering::SeqCst);
            }
            try_join_all(groups.iter().map(|group| self.floor(*group, &term))).await?;
        }
        Ok(())
    }

    async fn floor(&self, group: GroupId, term: &Term) -> Result<(), IoError> {
        let mut backoff = BACKOFF;
        while !self.lease.is_lost() {
            let command = ShardCommand::Floor {
                disk: self.lease.record().disk,
                family: self.lease.record().family,
                generation: term.generation,
                writers: term.writers.clone(),
                layer: self.lease.layer(),
            };
            match self.transport.propose(group, command).await {
                // A higher floor implies this one.
                Ok(
                    ShardOutcome::Done
                    | ShardOutcome::Refused(ShardRefusal::StaleGeneration { .. }),
                ) => return Ok(()),
                Ok(ShardOutcome::Refused(refusal)) => self.lease.refused(&refusal)?,
                Ok(_) | Err(_) => {}
            }
            self.lease.pause(&mut backoff, None).await;
        }
        Err(IoError::Fenced)
    }
}
