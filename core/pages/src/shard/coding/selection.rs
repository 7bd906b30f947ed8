//! Lists the rows that a job of erasure coding moves.

use std::collections::{BTreeMap, BTreeSet};

use hedgerow_env::{BlobName, LayerId};
use hedgerow_protocol::{CodingJob, HistoryAnswer, RowPosition, ShardReply};

use crate::shard::dedup::references::Owner;
use crate::shard::garbage::garbage_bytes;
use crate::shard::history::relocate::list;
use crate::shard::keys::Position;
use crate::shard::map::Entry;
use crate::shard::rows::BlobRow;
use crate::shard::tables;
use crate::state::{StateError, View};

/// A coded blob below 128 KiB has much padding and many headers for its size.
const SMALL_BLOCKS: u32 = 256;

/// Why a blob is rewritten.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reason {
    WrongForm,
    Garbage,
    Small,
    Damaged,
}

fn reason(job: CodingJob, cold: Position, name: BlobName, blob: &BlobRow) -> Option<Reason> {
    match (name.container.scheme(), name.container == job.target) {
        (None, true) => None,
        (None, false) => (job.takes_fresh || job.takes_cold && blob.committed < cold)
            .then_some(Reason::WrongForm),
        (Some(_), false) => job.takes_coded.then_some(Reason::WrongForm),
        (Some(_), true) if garbage_bytes(blob, job.live_percent).is_some() => Some(Reason::Garbage),
        (Some(_), true) => (blob.live_blocks < SMALL_BLOCKS).then_some(Reason::Small),
    }
}

/// Answers the next rows of `layer` that `job` moves, as many as one relocation can. It also moves the
/// target's blobs that are `damaged`.
pub(crate) fn rows(
    view: &dyn View,
    index: u64,
    (job, damaged): (CodingJob, &BTreeSet<BlobName>),
    layer: LayerId,
    from: RowPosition,
) -> Result<ShardReply, StateError> {
    let home = job.target.home();
    let cold = tables::container(view, home)?.unwrap_or_default().ages.cold;
    let mut known = BTreeMap::<BlobName, Option<Reason>>::new();
    let mut page = |takes_small: bool| -> Result<(HistoryAnswer, bool), StateError> {
        let mut is_to_move = |entry: &Entry| -> Result<bool, StateError> {
            let Some(Owner::Blob(name)) = entry.owner().filter(|it| it.container().home() == home)
            else {
                return Ok(false);
            };
            let found = match known.get(&name) {
                Some(found) => *found,
                None if name.container == job.target && damaged.contains(&name) => {
                    Some(Reason::Damaged)
                }
                None => tables::blob(view, name)?.and_then(|blob| reason(job, cold, name, &blob)),
            };
            known.insert(name, found);
            Ok(found.is_some_and(|it| takes_small || it != Reason::Small))
        };
        let answer = list(view, index, (home, layer), from, &mut is_to_move)?;
        let has = |reason| known.values().any(|it| *it == Some(reason));
        Ok((answer, has(Reason::Small) && !has(Reason::WrongForm)))
    };
    // Small blobs move only beside new data, or they would be rewritten for ever.
    Ok(ShardReply::History(match page(true)? {
        (answer, false) => answer,
        (_, true) => page(false)?.0,
    }))
}
