//! [`Attempt`]: drives one blob name to its end, by rounds of storing and committing.
//!
//! Invariant: nothing is reported as failed that may yet appear. A write for which there is no room is
//! answered so only after the shard has called its name void.

use std::collections::BTreeSet;
use std::pin::pin;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{Backoff, PlacementEpoch, Sequence, StoreId};
use hedgerow_protocol::IoStage;

use super::BlobWriter;
use super::fan_out::Outstanding;
use super::map_update::{MapUpdate, moves_of};
use crate::blob::Frame;
use crate::container::Container;
use crate::error::IoError;
use crate::operation::Operation;
use crate::timeouts::BACKOFF;
use crate::transport::Shortfall;

/// How an attempt under one name ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ended {
    Applied,
    Void,
    /// Void, since no stores had room for it.
    NoSpace,
}

impl Ended {
    /// The end of an attempt that was withdrawn for lack of room.
    fn or_no_space(self) -> Self {
        match self {
            Self::Applied => Self::Applied,
            Self::Void | Self::NoSpace => Self::NoSpace,
        }
    }
}

/// What an attempt at storing a blob came to.
pub(super) enum Stored {
    /// On a quorum, under this epoch.
    Enough(hedgerow_env::PlacementEpoch, BTreeSet<StoreId>),
    /// Try again after a pause.
    NotYet(Shortfall),
}

/// One change of one container under one name.
pub(super) struct Attempt<'a> {
    pub(super) container: &'a Container,
    pub(super) operation: &'a Operation,
    pub(super) change: MapUpdate,
    pub(super) sequence: Sequence,
    /// The blob; none for zeros.
    pub(super) frame: Option<Frame>,
}

impl Attempt<'_> {
    /// The container whose members store its blob.
    pub(super) fn target(&self) -> hedgerow_env::ContainerId {
        self.frame
            .as_ref()
            .map_or(self.container.id, |it| it.header.name.container)
    }

    pub(super) fn is_coded(&self) -> bool {
        self.target().scheme().is_some()
    }
}

/// What an attempt keeps from one round to the next.
pub(super) struct Rounds {
    pub(super) backoff: Backoff,
    /// The newest epoch under which a member said that it holds the blob.
    pub(super) held_under: Option<PlacementEpoch>,
    /// The result of a round that has not been acted on.
    pub(super) stored: Option<Stored>,
    /// The members that had not answered when that round had its quorum.
    pub(super) outstanding: Outstanding,
    /// No round has sent the blob yet.
    pub(super) is_first: bool,
    /// The client has its answer, so the next commit may wait for others to share its log entry.
    pub(super) commit_may_wait: bool,
}

impl Default for Rounds {
    fn default() -> Self {
        Self {
            backoff: BACKOFF,
            held_under: None,
            stored: None,
            outstanding: Outstanding::default(),
            is_first: true,
            commit_may_wait: false,
        }
    }
}

impl Rounds {
    /// For a blob that somebody else has stored on a quorum.
    pub(super) fn stored(epoch: PlacementEpoch, acknowledged: BTreeSet<StoreId>) -> Self {
        Self {
            stored: Some(Stored::Enough(epoch, acknowledged)),
            ..Self::default()
        }
    }
}

impl BlobWriter {
    /// The first round of storing the blob, for [`Self::resume_attempt`] to go on from. Returns the
    /// epoch and the members if they are a quorum; each has then checked the generation.
    pub(super) async fn store_round<'r>(
        &self,
        attempt: &Attempt<'_>,
        rounds: &'r mut Rounds,
    ) -> Option<(PlacementEpoch, &'r BTreeSet<StoreId>)> {
        // After an error the attachment is lost, which the next round sees.
        rounds.stored = self.store(attempt, rounds).await.ok();
        match &rounds.stored {
            Some(Stored::Enough(epoch, acknowledged)) => Some((*epoch, acknowledged)),
            _ => None,
        }
    }

    /// As [`Self::store_round`], for a blob that another proxy commits.
    pub(super) async fn store_once(
        &self,
        attempt: &Attempt<'_>,
    ) -> Option<(PlacementEpoch, BTreeSet<StoreId>)> {
        let mut rounds = Rounds::default();
        let (epoch, acknowledged) = self.store_round(attempt, &mut rounds).await?;
        let mut acknowledged = acknowledged.clone();
        (self.hear_outstanding(rounds.outstanding, &mut acknowledged, false)).await;
        Some((epoch, acknowledged))
    }

    /// Drives one name from `rounds` to its end.
    pub(super) async fn resume_attempt(
        &self,
        attempt: &Attempt<'_>,
        rounds: Rounds,
    ) -> Result<(Ended, BTreeSet<StoreId>), IoError> {
        let ended = self.store_and_commit(attempt, rounds).await;
        if let (Ok((Ended::Applied, _)), Some(cache), Some(frame)) =
            (&ended, &self.cache, &attempt.frame)
        {
            cache.cache_written(frame, moves_of(&attempt.change));
        }
        ended
    }

    /// As [`Self::resume_attempt`], but caches nothing.
    pub(super) async fn store_and_commit(
        &self,
        attempt: &Attempt<'_>,
        mut rounds: Rounds,
    ) -> Result<(Ended, BTreeSet<StoreId>), IoError> {
        // Whose acknowledgements were of no use, for a mutant.
        let mut former = BTreeSet::new();
        // Since when lack of room is all that is in the way.
        let mut full_since = None;
        let (lease, operation, trace) = (&self.lease, attempt.operation, &attempt.operation.trace);
        loop {
            if lease.is_lost() {
                return Err(IoError::Fenced);
            }
            if attempt.operation.is_cancelled() && rounds.stored.is_none() {
                if active(Mutant::CancelAnsweredBeforeVoid) {
                    return Ok((Ended::Void, BTreeSet::new()));
                }
                let ended = self.void(attempt).await?;
                return Ok((ended, BTreeSet::new()));
            }
            let stored = match rounds.stored.take() {
                Some(stored) => stored,
                None => self.store(attempt, &mut rounds).await?,
            };
            let (epoch, mut acknowledged) = match stored {
                Stored::Enough(epoch, acknowledged) => (epoch, acknowledged),
                Stored::NotYet(_) if attempt.is_coded() => {
                    return Ok((self.void(attempt).await?, BTreeSet::new()));
                }
                Stored::NotYet(lack) => {
                    let now = self.env.now();
                    full_since = (lack == Shortfall::Room).then(|| full_since.unwrap_or(now));
                    let timeout = attempt.operation.space_timeout();
                    if full_since.is_some_and(|since| now.since(since) >= timeout) {
                        return Ok((self.void(attempt).await?.or_no_space(), BTreeSet::new()));
                    }
                    let _wait = match lack {
                        Shortfall::Room => trace.wait(IoStage::Space, || None),
                        Shortfall::RoomAndOther | Shortfall::Other => trace.backoff(),
                    };
                    lease.pause(&mut rounds.backoff, Some(operation)).await;
                    continue;
                }
            };
            let may_wait = std::mem::take(&mut rounds.commit_may_wait);
            let outstanding = std::mem::take(&mut rounds.outstanding);
            (self.hear_outstanding(outstanding, &mut acknowledged, may_wait)).await;
            let is_more = former.difference(&acknowledged).next().is_some();
            let counted = match is_more && active(Mutant::StaleAcknowledgementsCount) {
                true => former.union(&acknowledged).copied().collect(),
                false => acknowledged.clone(),
            };
            let low_water = attempt.container.with(|state| state.sequences.low_water());
            let command = self.command_of(attempt, epoch, &counted, low_water);
            let commit = pin!(self.commit(attempt, command, low_water, may_wait));
            match lease
                .at_shard(trace, IoStage::Commit, attempt.container, commit)
                .await?
            {
                Some(ended) => return Ok((ended, acknowledged)),
                None if active(Mutant::UnknownTakenForApplied) => {
                    return Ok((Ended::Applied, acknowledged));
                }
                None if active(Mutant::RetryWithoutVoid) => {
                    return Ok((Ended::Void, acknowledged));
                }
                None => former.extend(acknowledged),
            }
            let _wait = trace.backoff();
            lease.pause(&mut rounds.backoff, Some(operation)).await;
        }
    }
}
