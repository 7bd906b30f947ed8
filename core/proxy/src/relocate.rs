//! Relocation: what is left of mostly dead blobs is read, written as one new blob, and moved to it.
//!
//! Invariants: the bytes that are written are those that were read under the digests of the map;
//! the shard moves only entries that still refer to what was read, whatever was written meanwhile;
//! a step moves at most one blob's worth, and one that is cancelled or cannot end soon is made void,
//! so that it does not hold the low-water mark.
//!
//! Does not: choose blobs (the shard does, by its accounts), or decide when a step is taken
//! (`compaction` does for an attached disk, `compactor` for a detached one).

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Mutex;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::future::{Either, select};
use hedgerow_env::mutants::Mutant;
use hedgerow_env::{BLOCK_UNIT_BYTES, BlobName, ContainerId, Phase, event};
use hedgerow_net::GroupClient;
use hedgerow_protocol::{
    BlobHeader, MapTarget, Move, MovedRange, ShardReply, ShardRequest, UNIT_BYTES_MAX, UnitRecord,
    Version,
};

use crate::container::{Container, known_extents};
use crate::disk::{Attachment, IoError};
use crate::fetch::{FetchError, Units, unit_to_copy};
use crate::metacache::KnownExtent;
use crate::metrics::Trace;
use crate::pacer::Outcome;
use crate::unit::encode_units;
use crate::write::{Attempt, Ended, Frame, MapUpdate};

/// A question to the shard.
const ASK_TIMEOUT: Duration = Duration::from_secs(2);
/// A relocation that has not ended by then is made void: nobody waits for it, and while it is open it
/// keeps the low-water mark down.
const MOVE_TIMEOUT: Duration = Duration::from_secs(5);
/// Ranges read at once. Each may need a whole unit, so that 2 MiB are ahead of clients' reads.
const RANGES_AT_ONCE: usize = 32;

/// A new blob put together from pieces of others, under no name yet.
struct Packed {
    units: Vec<UnitRecord>,
    payload: Bytes,
    moved: Vec<MovedRange>,
    moves: Vec<Move>,
}

/// Asks the shard for one page of a container's garbage.
pub(crate) async fn count_garbage(
    groups: &GroupClient,
    container: ContainerId,
    after: Option<BlobName>,
) -> Outcome {
    let Some(group) = groups.directory().shard_of(container) else {
        return Outcome::Failed;
    };
    let request = ShardRequest::Garbage { container, after };
    match groups.shard(group, request, ASK_TIMEOUT).await {
        Ok(ShardReply::Garbage { count, next }) => Outcome::Counted { count, next },
        // The answer to the fallback that an older leader gets.
        Ok(ShardReply::Names(_)) => Outcome::Uncounted,
        Ok(_) | Err(_) => Outcome::Failed,
    }
}

impl Attachment {
    /// Moves what one page of the container's map has in mostly dead blobs. Also returns the bytes
    /// that it read and wrote.
    pub(crate) async fn relocate(
        &self,
        container: &Container,
        first_block: u32,
    ) -> Result<(Outcome, u64), IoError> {
        self.ensure_fenced(container).await?;
        let Some((listed, next)) = self.ask_sparse(container, first_block).await? else {
            return Ok((Outcome::Failed, 0));
        };
        let _phase = (!listed.is_empty()).then(|| self.env.phase(Phase::Relocation));
        let Some((extents, units)) = self.fetch_intact(container, &listed).await else {
            return Ok((Outcome::Failed, 0));
        };
        let blocks: u32 = extents.iter().map(|extent| extent.blocks).sum();
        let moved = Outcome::Moved {
            bytes: u64::from(blocks) * BLOCK_UNIT_BYTES,
            next,
            skipped: extents.len() < listed.len(),
        };
        if extents.is_empty() {
            return Ok((moved, 0));
        }
        let packed = pack(&extents, &units, self.policy().compression);
        let transferred = packed.payload.len() + units.values().map(Bytes::len).sum::<usize>();
        drop(units);
        let unmoved = self.move_to_new(container, packed).await?;
        Ok((unmoved.unwrap_or(moved), transferred as u64))
    }

    /// Reads `listed`, less the ranges of blobs without an intact copy: they were overwritten and freed
    /// meanwhile, or are damaged. None: a member did not answer.
    async fn fetch_intact(
        &self,
        container: &Container,
        listed: &[KnownExtent],
    ) -> Option<(Vec<KnownExtent>, Units)> {
        let (mut extents, mut units) = (Vec::new(), Units::new());
        let (lacking, trace) = (Mutex::default(), Trace::default());
        for some in listed.chunks(RANGES_AT_ONCE) {
            let mut some = some.to_vec();
            let fetched = loop {
                match self.fetcher.fetch_units(container, &some, &lacking, &trace).await {
                    Ok(fetched) => break fetched,
                    Err(FetchError::Unreachable) => return None,
                    Err(FetchError::NoIntactCopy(gone)) => some.retain(|extent| {
                        !matches!(extent.target, MapTarget::Data { blob, .. } if blob == gone)
                    }),
                }
            };
            units.extend(fetched);
            extents.extend(some);
        }
        Some((extents, units))
    }

    /// Asks what refers to mostly dead blobs. None: not now.
    async fn ask_sparse(
        &self,
        container: &Container,
        first_block: u32,
    ) -> Result<Option<(Vec<KnownExtent>, Option<u32>)>, IoError> {
        let Some(group) = self.group_of(container) else {
            return Ok(None);
        };
        let request = ShardRequest::Sparse {
            container: container.id,
            layer: self.layer(),
            first_block,
        };
        match self.groups.shard(group, request, ASK_TIMEOUT).await {
            Ok(ShardReply::Sparse { view, .. }) if view.generation > Some(self.generation()) => {
                self.lose_fenced("the container is fenced under a newer generation");
                Err(IoError::Fenced)
            }
            Ok(ShardReply::Sparse { view, next }) => {
                for (id, placement) in &view.placements {
                    container.learn(*id, placement.clone());
                }
                Ok(Some((known_extents(&view), next)))
            }
            Ok(ShardReply::Refused(refusal)) => {
                self.refused(&refusal)?;
                self.follow(&refusal).await;
                Ok(None)
            }
            Ok(_) | Err(_) => Ok(None),
        }
    }

    /// Stores the new blob and proposes the moves, under one name. Returns why not, if nothing moved.
    async fn move_to_new(
        &self,
        container: &Container,
        packed: Packed,
    ) -> Result<Option<Outcome>, IoError> {
        let Some((sequence, operation)) = self.open_move(container).await? else {
            return Ok(Some(Outcome::Failed));
        };
        let name = BlobName {
            container: container.id,
            writer: self.writer(),
            sequence,
        };
        let moves = packed.moves;
        let header = BlobHeader {
            name,
            layer: self.layer(),
            first_block: moves.first().map_or(0, |first| first.first_block),
            version: Version {
                writer: self.writer(),
                sequence,
            },
            units: packed.units,
            key: 0,
            moved: packed.moved,
        };
        let attempt = Attempt {
            container,
            operation: &operation,
            change: MapUpdate::Relocate(moves.clone()),
            sequence,
            frame: Some(Frame {
                header,
                payload: packed.payload,
            }),
        };
        // What the cache knows of these ranges is dropped, and nothing older fills them.
        let tokens: Vec<_> = container.with(|state| {
            let ranges = moves.iter();
            let ranges = ranges.map(|one| one.first_block..one.first_block + one.blocks);
            ranges
                .map(|range| state.cache.begin_commit(range))
                .collect()
        });
        let ended = self.run_or_void(&attempt).await;
        container.with(|state| {
            for token in tokens {
                state.cache.end_commit(token, Vec::new());
            }
            if ended.is_ok() {
                state.sequences.settle(sequence);
            }
        });
        self.compaction.close_move();
        let unmoved = ended?;
        if unmoved.is_none() {
            let blobs: BTreeSet<BlobName> = moves.iter().map(|one| one.from).collect();
            let blocks: u32 = moves.iter().map(|one| one.blocks).sum();
            let text = format!("{blocks} blocks of {} blobs move to {name}", blobs.len());
            event!(self.env, Debug, "proxy", "{text}");
        }
        Ok(unmoved)
    }

    /// Drives a move to its end. When it is cancelled or overdue, the calls in flight are not waited
    /// for: the shard's answer to VOID decides.
    async fn run_or_void(&self, attempt: &Attempt<'_>) -> Result<Option<Outcome>, IoError> {
        let otherwise = {
            let cancelled = pin!(attempt.operation.cancelled());
            let racing = pin!(self.run_attempt(attempt));
            let raced = self.env.timeout(MOVE_TIMEOUT, select(cancelled, racing));
            match raced.await {
                Ok(Either::Right((ended, _))) => {
                    let is_applied = matches!(ended?.0, Ended::Applied);
                    return Ok((!is_applied).then_some(Outcome::Failed));
                }
                Ok(Either::Left(_)) => Outcome::Yielded,
                Err(_) => Outcome::Failed,
            }
        };
        attempt.operation.cancel();
        let is_applied = matches!(self.run_attempt(attempt).await?.0, Ended::Applied);
        Ok((!is_applied).then_some(otherwise))
    }
}

/// Puts the ranges of `extents` together, each within one unit.
fn pack(extents: &[KnownExtent], units: &Units, compression: bool) -> Packed {
    let unit_bytes = usize::try_from(UNIT_BYTES_MAX).expect("64 KiB");
    let bytes_of =
        |blocks: u64| usize::try_from(blocks * BLOCK_UNIT_BYTES).expect("a blob is at most 1 MiB");
    let mut plain: Vec<BytesMut> = Vec::new();
    let mut moves = Vec::new();
    let mut moved = Vec::new();
    for extent in extents {
        let (
            MapTarget::Data {
                blob,
                unit: from_unit,
                unit_offset_blocks: from_offset_blocks,
                digest: from_digest,
            },
            Some(version),
        ) = (extent.target, extent.version)
        else {
            continue;
        };
        let start = bytes_of(from_offset_blocks.into());
        let length = bytes_of(extent.blocks.into());
        let copied = unit_to_copy(units, blob, from_unit, Mutant::MoveCopiesFirstUnit);
        let bytes = &units[&(blob, copied)][start..start + length];
        if plain
            .last()
            .is_none_or(|unit| unit.len() + length > unit_bytes)
        {
            plain.push(BytesMut::new());
        }
        let last = plain.len() - 1;
        let unit = u16::try_from(last).expect("a blob has few units");
        let offset = plain[last].len() / bytes_of(1);
        let unit_offset_blocks = u16::try_from(offset).expect("a unit is at most 64 KiB");
        plain[last].extend_from_slice(bytes);
        moved.push(MovedRange {
            first_block: extent.first_block,
            blocks: extent.blocks,
            unit,
            unit_offset_blocks,
            version,
        });
        moves.push(Move {
            first_block: extent.first_block,
            blocks: extent.blocks,
            from: blob,
            from_unit,
            from_offset_blocks,
            from_digest,
            unit,
            unit_offset_blocks,
            // Known when the unit is complete.
            digest: from_digest,
        });
    }
    let mut records = Vec::with_capacity(plain.len());
    let mut payload = BytesMut::new();
    for unit in plain {
        let (record, stored) = encode_units(&unit.freeze(), compression);
        records.extend(record);
        payload.extend_from_slice(&stored);
    }
    for one in &mut moves {
        one.digest = records[usize::from(one.unit)].digest;
    }
    Packed {
        units: records,
        payload: payload.freeze(),
        moved,
        moves,
    }
}
