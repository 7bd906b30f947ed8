//! [`Ages`]: which of a container's copies are cold. Blob rows have a log position and no time.
//!
//! Invariant: each count is that of the live blobs before its position.

use hedgerow_protocol::{Age, ShardOutcome};

use crate::fields::{Put, Take};
use crate::shard::apply::{Apply, Stop};
use crate::shard::keys::Position;
use crate::state::StateError;

/// The last two AGE commands of a container. In its row the default takes no bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(in crate::shard) struct Ages {
    /// The cluster's time at the last one.
    pub(super) noted_ms: u64,
    noted: Position,
    /// The position of the one before.
    pub(super) cold: Position,
    noted_blobs: u64,
    pub(super) cold_blobs: u64,
}

impl Ages {
    /// The blob that was `committed` there has died.
    pub(in crate::shard) fn forget(&mut self, committed: Position) {
        self.noted_blobs = self
            .noted_blobs
            .saturating_sub((committed < self.noted).into());
        self.cold_blobs = self
            .cold_blobs
            .saturating_sub((committed < self.cold).into());
    }

    pub(in crate::shard) fn put(&self, put: Put) -> Put {
        let position = |put: Put, it: Position| put.u64(it.index).u32(it.sub);
        let put = position(position(put.u64(self.noted_ms), self.noted), self.cold);
        put.u64(self.noted_blobs).u64(self.cold_blobs)
    }

    pub(in crate::shard) fn take(take: &mut Take<'_>) -> Result<Self, StateError> {
        let position = |take: &mut Take<'_>| {
            let (index, sub) = (take.u64()?, take.u32()?);
            Ok::<_, StateError>(Position { index, sub })
        };
        Ok(Self {
            noted_ms: take.u64()?,
            noted: position(take)?,
            cold: position(take)?,
            noted_blobs: take.u64()?,
            cold_blobs: take.u64()?,
        })
    }
}

/// AGE.
pub(in crate::shard) fn age(apply: &mut Apply<'_>, command: &Age) -> Result<ShardOutcome, Stop> {
    let row = apply.container(command.container)?;
    if let Some(mut row) = row.filter(|row| row.ages.noted_ms == command.noted_ms) {
        row.ages = Ages {
            noted_ms: command.now_ms,
            noted: apply.position(),
            noted_blobs: row.live_blobs,
            cold: row.ages.noted,
            cold_blobs: row.ages.noted_blobs,
        };
        apply.set_container(command.container, Some(row));
    }
    Ok(ShardOutcome::Done)
}
