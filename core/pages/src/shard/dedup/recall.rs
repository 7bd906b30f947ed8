//! Recalls: how a pinned blob that is mostly dead is freed, where stores cannot drop its dead parts.
//!
//! The blob's shard lists the pins of such blobs. Their writes' shards mark them, and compaction there copies
//! the bytes. The pins then go as after an overwrite, and the blob is compacted like any other.
//!
//! Invariants: a blob is recalled only if all those copies take less space than it does; a mark exists only
//! while its pin is in use; a recall that is repeated, late or lost harms no data.

use hedgerow_env::{BlobName, ContainerId, Knob, StoreId};
use hedgerow_protocol::{DEDUP_ITEMS_MAX, Pin, Recall};

use super::references::ReferenceRow;
use super::rows::{self, key_at_write, key_of_name};
use crate::fields::{Put, after_prefix};
use crate::shard::apply::Apply;
use crate::shard::garbage::{GARBAGE_PAGE_ROWS, is_clean, threshold};
use crate::shard::moving::Own;
use crate::shard::rows::{BlobRow, ContainerRow};
use crate::shard::{keys, tables};
use crate::state::{StateError, View};

/// RECALL.
pub(super) fn mark(apply: &mut Apply<'_>, recalls: &[Recall]) -> Result<(), StateError> {
    for recall in recalls {
        let used = ReferenceRow::read(apply.view(), recall.pin)?;
        let is_worth = used.is_some_and(|row| row.blocks <= recall.blocks_max.into());
        if is_worth && !is_marked(apply.view(), recall.pin)? {
            let garbage = Put::value().u64(recall.garbage_bytes.max(1).into()).done();
            apply.put(&key_at_write(keys::RECALLED, recall.pin), &garbage)?;
            apply.note_change(recall.pin.by.container)?;
        }
    }
    Ok(())
}

pub(in crate::shard) fn is_marked(view: &dyn View, pin: Pin) -> Result<bool, StateError> {
    Ok(view.get(&key_at_write(keys::RECALLED, pin))?.is_some())
}

/// The last reference through `pin` is gone.
pub(super) fn unmark(apply: &mut Apply<'_>, pin: Pin) -> Result<(), StateError> {
    match is_marked(apply.view(), pin)? {
        true => apply.delete(&key_at_write(keys::RECALLED, pin)),
        false => Ok(()),
    }
}

/// What copying the recalled references of `container` frees, as far as one page of them goes.
pub(in crate::shard) fn garbage_bytes(
    view: &dyn View,
    container: ContainerId,
) -> Result<u64, StateError> {
    let prefix = Put::new(keys::RECALLED).container(container).done();
    let marks = view.scan(&prefix, &after_prefix(&prefix), GARBAGE_PAGE_ROWS)?;
    marks.iter().map(|(_, value)| rows::number(value)).sum()
}

/// The limit on each pin's blocks and its share of the garbage, if the pins of `blob` are to be recalled.
fn terms(blob: &BlobRow, live_percent: u8) -> Option<(u32, u32)> {
    let indexed = blob.indexed.filter(|indexed| indexed.pins > 0)?;
    let kept = u64::from(indexed.plain_blocks);
    let affordable = kept * u64::from(threshold(blob, live_percent)) / 100;
    let (needed, blocks_max) = match &blob.grains {
        Some(grains) => (grains.all().map(|it| it.count).sum(), u64::MAX),
        // Only the writes' shards know how much of it they use, so each gets an equal share.
        None => {
            let own = u64::from(blob.live_blocks);
            (affordable, affordable.checked_sub(own)? / indexed.pins)
        }
    };
    (needed <= affordable && blocks_max > 0).then(|| {
        let garbage = u64::from(blob.stored_bytes) * (kept - needed) / kept.max(1);
        let short = |number: u64| u32::try_from(number).unwrap_or(u32::MAX);
        (short(blocks_max), short(garbage / indexed.pins))
    })
}

/// A search for pins to recall, one bounded page at a time. It begins at the default.
#[derive(Debug, Clone, Default)]
pub(crate) struct Search {
    /// The last blob that was looked at.
    after: Option<BlobName>,
    pub(crate) is_finished: bool,
}

impl Search {
    /// The recalls of the next page. `live_percent` is the threshold for a container on these stores.
    pub(crate) fn next_page(
        &mut self,
        view: &dyn View,
        live_percent: impl Fn(&[StoreId]) -> u8,
    ) -> Result<Vec<Recall>, StateError> {
        let from = (self.after).map_or(vec![keys::PIN], |it| {
            after_prefix(&key_of_name(keys::PIN, it))
        });
        let Some((first, _)) = view.scan(&from, &[keys::PIN + 1], 1)?.pop() else {
            self.is_finished = true;
            return Ok(Vec::new());
        };
        let first = rows::pin_of_key(&first)?.blob;
        let mut end = first;
        (end.writer.0, end.sequence.0) = (u64::MAX, u64::MAX);
        self.after = Some(end);
        let row = tables::container(view, first.container)?.unwrap_or_default();
        if is_clean(&row) || !Own::of(view)?.has(first.container) {
            return Ok(Vec::new());
        }
        let (percent, mut recalls) = (live_percent(&stores_of(&row)), Vec::new());
        let limit = Knob::GarbagePage.of(GARBAGE_PAGE_ROWS);
        let blobs = view.scan(&keys::blob(first), &keys::blob(end), limit)?;
        for (number, (key, value)) in blobs.iter().enumerate() {
            let name = keys::name_of_key(key)?;
            if let Some((blocks_max, garbage_bytes)) = terms(&BlobRow::decode(value)?, percent) {
                let prefix = key_of_name(keys::PIN, name);
                for (key, _) in view.scan(&prefix, &after_prefix(&prefix), DEDUP_ITEMS_MAX)? {
                    recalls.push(Recall {
                        pin: rows::pin_of_key(&key)?,
                        blocks_max,
                        garbage_bytes,
                    });
                }
            }
            if number + 1 == limit || recalls.len() >= DEDUP_ITEMS_MAX {
                self.after = Some(name);
                break;
            }
        }
        Ok(recalls)
    }
}

fn stores_of(row: &ContainerRow) -> Vec<StoreId> {
    let members = row.placement.iter().flat_map(|it| &it.members);
    let writable = members.filter(|member| member.is_writable());
    writable.map(|member| member.store).collect()
}
