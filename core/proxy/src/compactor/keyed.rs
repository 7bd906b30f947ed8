//! A compactor without keys hands its work on an encrypted disk to a node that has a proxy and a key
//! service. This file has both sides.
//!
//! Invariant: work that was handed over is not handed on.

use std::time::Duration;

use hedgerow_env::{ContainerId, VirtualDiskId};
use hedgerow_protocol::{
    CodingCursor, CodingJob, CodingTurn, FlattenStep, KeyedReply, KeyedRequest,
};

use super::{Compacted, Compactor};
use crate::cipher::{KeyRings, RingError, ask_proxies};
use crate::error::{CompactError, interrupted};

/// Its reply is waited for this long.
const REPLY_TIMEOUT: Duration = Duration::from_secs(25);

/// Turns for one container before the others get theirs.
const TURNS_MAX: usize = 4;

fn failure(reply: KeyedReply) -> CompactError {
    match reply {
        KeyedReply::NoKey(error) => CompactError::NoKey(error),
        KeyedReply::TryAgain(reason) => interrupted(reason),
        KeyedReply::InUse => interrupted("the disk was attached"),
        KeyedReply::NotYet => interrupted("a proxy's turn ended before its work"),
        other => interrupted(format!("a proxy answered {other:?}")),
    }
}

impl Compactor {
    async fn delegate(&self, request: KeyedRequest) -> KeyedReply {
        ask_proxies(&self.env, &self.groups, request, REPLY_TIMEOUT).await
    }

    /// Has a proxy compact a container of an encrypted disk.
    pub(super) async fn compact_elsewhere(
        &self,
        container: ContainerId,
    ) -> Result<Compacted, CompactError> {
        for _ in 0..TURNS_MAX {
            match self.delegate(KeyedRequest::Compact(container)).await {
                KeyedReply::Done => return Ok(Compacted::Done),
                KeyedReply::InUse => return Ok(Compacted::InUse),
                KeyedReply::NotYet => {}
                other => return Err(failure(other)),
            }
        }
        Err(failure(KeyedReply::NotYet))
    }

    /// Has a proxy take a turn at coding an encrypted disk.
    pub(super) async fn code_elsewhere(
        &self,
        job: CodingJob,
        from: CodingCursor,
    ) -> Result<CodingTurn, CompactError> {
        match self.delegate(KeyedRequest::Code(job, from)).await {
            KeyedReply::Coded(turn) => Ok(turn),
            other => Err(failure(other)),
        }
    }

    /// Has a proxy take some steps of flattening an encrypted clone.
    pub(super) async fn flatten_elsewhere(
        &self,
        container: ContainerId,
        first_block: u32,
    ) -> Result<FlattenStep, CompactError> {
        let request = KeyedRequest::Flatten {
            container,
            first_block,
        };
        match self.delegate(request).await {
            KeyedReply::Flattened(step) => Ok(step),
            other => Err(failure(other)),
        }
    }

    /// Does what another node has handed over.
    pub(crate) async fn work_keyed(&self, request: KeyedRequest) -> Result<KeyedReply, KeyedReply> {
        Ok(match request {
            KeyedRequest::Code(job, from) => KeyedReply::Coded(self.code_here(job, from).await?),
            KeyedRequest::Check => self.check_keys().await?,
            KeyedRequest::Prepare(disk) => self.prepare_keys(disk).await?,
            // An earlier turn may have ended with the container fenced.
            KeyedRequest::Compact(container) => match self.compact_here(container, true).await? {
                Compacted::Done => KeyedReply::Done,
                Compacted::InUse => KeyedReply::InUse,
            },
            KeyedRequest::Flatten {
                container,
                first_block,
            } => {
                let step = self.flatten_here(container, first_block).await?;
                step.map_or(KeyedReply::InUse, KeyedReply::Flattened)
            }
        })
    }

    async fn check_keys(&self) -> Result<KeyedReply, RingError> {
        let rings = self.key_rings();
        rings.check(&rings.master().await?).await?;
        Ok(KeyedReply::Done)
    }

    async fn prepare_keys(&self, disk: VirtualDiskId) -> Result<KeyedReply, RingError> {
        self.key_rings().keys_of(disk).await?;
        Ok(KeyedReply::Done)
    }

    pub(super) fn key_rings(&self) -> KeyRings {
        KeyRings::new(self.env.clone(), self.groups.clone())
    }
}
