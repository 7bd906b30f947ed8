//! What a shard's leader has to tell or ask other shards: pages of its three queues.
//!
//! Invariant: one call reads a bounded number of rows, leaves out those that a split moves, and
//! says where the next goes on.

use hedgerow_env::{BlobName, Knob};
use hedgerow_protocol::{DEDUP_ITEMS_MAX, GrainSet, HookChange, Pin};

use super::rows::{self, QueuedHooks};
use crate::shard::grains::decode_set;
use crate::shard::keys;
use crate::shard::moving::Own;
use crate::shard::work::{Cursor, page};
use crate::state::{StateError, View};

/// A page of the hook queue ends with the blob at which it has so many hooks: 256 full blobs.
const PAGE_HOOKS: usize = 4096;

/// Whether any queue has a row.
///
/// # Errors
/// [`StateError`].
pub fn is_waiting(view: &dyn View) -> Result<bool, StateError> {
    let rows = view.scan(&[keys::UNCONFIRMED_PIN], &[keys::HOOK_QUEUE + 1], 1)?;
    Ok(!rows.is_empty())
}

/// Pins that no entry uses any more, for the shards of their blobs.
///
/// # Errors
/// [`StateError`].
pub fn unpins(view: &dyn View, cursor: &mut Cursor) -> Result<Vec<Pin>, StateError> {
    let queued = shrunk_pins(view, cursor)?.into_iter();
    let unused = queued.filter(|(_, needed)| needed.is_empty());
    Ok(unused.map(|(pin, _)| pin).collect())
}

/// Pins of which entries use fewer grains than their blobs' shards know, with the grains that are left.
pub(crate) fn shrunk_pins(
    view: &dyn View,
    cursor: &mut Cursor,
) -> Result<Vec<(Pin, GrainSet)>, StateError> {
    let (own, mut pins) = (Own::of(view)?, Vec::new());
    for (key, value) in page(view, keys::UNPIN, cursor, Knob::PinPage.of(DEDUP_ITEMS_MAX))? {
        let pin = rows::pin_of_key(&key)?;
        if own.has(pin.by.container) {
            pins.push((pin, decode_set(&value)?));
        }
    }
    Ok(pins)
}

/// Pins to ask the shards of their writes about, each with the position at which it was made.
///
/// # Errors
/// [`StateError`].
pub fn unconfirmed(view: &dyn View, cursor: &mut Cursor) -> Result<Vec<(Pin, u64)>, StateError> {
    let (own, mut pins) = (Own::of(view)?, Vec::new());
    for (key, value) in page(
        view,
        keys::UNCONFIRMED_PIN,
        cursor,
        Knob::PinPage.of(DEDUP_ITEMS_MAX),
    )? {
        let pin = rows::pin_of_key(&key)?;
        if own.has(pin.blob.container) {
            pins.push((pin, rows::number(&value)?));
        }
    }
    Ok(pins)
}

/// Changes for the shards that keep the hooks. Those of one blob stand together.
///
/// # Errors
/// [`StateError`].
pub fn hooks(view: &dyn View, cursor: &mut Cursor) -> Result<Vec<HookChange>, StateError> {
    let (own, mut changes) = (Own::of(view)?, Vec::new());
    for (key, value) in page(view, keys::HOOK_QUEUE, cursor, DEDUP_ITEMS_MAX)? {
        if changes.len() >= Knob::HookPage.of(PAGE_HOOKS) {
            *cursor = key;
            break;
        }
        let (blob, queued) = (keys::name_of_key(&key)?, QueuedHooks::decode(&value)?);
        if own.has(blob.container) {
            changes.extend(queued.hooks.iter().map(|hook| HookChange {
                domain: queued.domain,
                hook: *hook,
                blob,
                is_live: queued.is_live,
            }));
        }
    }
    Ok(changes)
}

/// What [`hedgerow_protocol::DedupCommand::Hooked`] says of a page of [`hooks`]: the blobs of which
/// every change `is_done`.
#[must_use]
pub fn hooked(
    changes: &[HookChange],
    is_done: impl Fn(&HookChange) -> bool,
) -> Vec<(BlobName, bool)> {
    let blobs = changes.chunk_by(|one, next| one.blob == next.blob);
    let done = blobs.filter(|changes| changes.iter().all(&is_done));
    done.map(|changes| (changes[0].blob, changes[0].is_live))
        .collect()
}
