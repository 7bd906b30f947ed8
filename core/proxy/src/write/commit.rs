//! Ends a blob name at its shard: by the commit that enters it into the map, or by a void.
//!
//! Invariant: an outcome that is unknown stays so until the shard tells it.

use hedgerow_env::{Phase, Sequence, event};
use hedgerow_protocol::{AttemptEnd, IoStage, ShardCommand, ShardOutcome, ShardRefusal};

use super::BlobWriter;
use super::attempt::{Attempt, Ended};
use crate::error::IoError;
use crate::stalls::Step;
use crate::timeouts::BACKOFF;

/// How the answer to a VOID says that `sequence` has ended.
fn end_of(ends: &[(Sequence, AttemptEnd)], sequence: Sequence) -> Option<Ended> {
    match ends.iter().find(|(ended, _)| *ended == sequence)? {
        (_, AttemptEnd::Applied) => Some(Ended::Applied),
        (_, AttemptEnd::Void) => Some(Ended::Void),
    }
}

impl BlobWriter {
    /// Proposes the map commit. None: the outcome is open, or more acknowledgements are needed.
    pub(super) async fn commit(
        &self,
        attempt: &Attempt<'_>,
        command: ShardCommand,
        low_water: Sequence,
        may_wait: bool,
    ) -> Result<Option<Ended>, IoError> {
        let _phase = self.env.phase(Phase::Commit);
        let Some(group) = self.lease.group_of(attempt.container) else {
            return Ok(None);
        };
        let outcome = if may_wait {
            let wanted = self.inflight.has_waiter();
            self.transport.propose_later(group, command, wanted).await
        } else {
            self.transport.propose(group, command).await
        };
        self.lease
            .note_outcome(Step::Commit(attempt.container.id.index), &outcome);
        let refusal = match outcome {
            Ok(ShardOutcome::Committed { .. }) => {
                attempt.container.with(|state| {
                    state.told_low_water = state.told_low_water.max(low_water);
                });
                return Ok(Some(Ended::Applied));
            }
            // The condition of a commit has failed.
            Ok(ShardOutcome::Ended(ends)) => return Ok(end_of(&ends, attempt.sequence)),
            Ok(ShardOutcome::Refused(refusal)) => refusal,
            Ok(_) | Err(_) => return Ok(None),
        };
        self.lease.refused(&refusal)?;
        self.lease.follow(&refusal).await;
        match refusal {
            ShardRefusal::StaleEpoch { current } => {
                attempt.container.learn(attempt.target(), current.clone());
                self.placer.know_members(&current).await;
            }
            ShardRefusal::NotFenced => {
                attempt.container.with(|state| state.fence = None);
                self.fences.ensure_fenced(attempt.container).await?;
            }
            ShardRefusal::NotPlaced => attempt.container.forget_placement(),
            ShardRefusal::Void => return Ok(Some(Ended::Void)),
            ShardRefusal::Collected
            | ShardRefusal::BelowLowWater
            | ShardRefusal::Malformed { .. } => {
                let text = format!("{} {}: {refusal}", attempt.container.id, attempt.sequence);
                event!(self.env, Error, "proxy", "broken invariant: {text}");
                self.lease.lose(&text);
                return Err(IoError::Fenced);
            }
            _ => {}
        }
        Ok(None)
    }

    /// Ends the attempt: the shard says whether it was applied, else it never will be.
    pub(super) async fn void(&self, attempt: &Attempt<'_>) -> Result<Ended, IoError> {
        let _phase = self.env.phase(Phase::Void);
        let _wait = attempt.operation.trace.wait(IoStage::Commit, || None);
        let mut backoff = BACKOFF;
        loop {
            if self.lease.is_lost() {
                return Err(IoError::Fenced);
            }
            if let Some(group) = self.lease.group_of(attempt.container) {
                let command = ShardCommand::Void {
                    container: attempt.container.id,
                    writer: self.lease.writer(),
                    sequences: vec![attempt.sequence],
                    low_water: attempt.container.with(|state| state.sequences.low_water()),
                };
                let outcome = self.transport.propose(group, command).await;
                self.lease
                    .note_outcome(Step::Commit(attempt.container.id.index), &outcome);
                match outcome {
                    Ok(ShardOutcome::Ended(ends)) => {
                        if let Some(ended) = end_of(&ends, attempt.sequence) {
                            return Ok(ended);
                        }
                    }
                    Ok(ShardOutcome::Refused(refusal)) => {
                        self.lease.refused(&refusal)?;
                        self.lease.follow(&refusal).await;
                    }
                    Ok(_) | Err(_) => {}
                }
            }
            self.lease.pause(&mut backoff, None).await;
        }
    }
}
