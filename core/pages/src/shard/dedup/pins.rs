//! PIN, NARROW, UNPIN and CONFIRM PINS, in the shard that has the blob.
//!
//! Invariants: only live blobs and grains are pinned, and they stay live; every pin is unconfirmed until
//! its write's shard has said, after the pin was made, that it will send the unpin.
//! Does not: know whether a pin is still needed. The write's shard does.

use hedgerow_env::BlobName;
use hedgerow_protocol::{BlobGrains, GrainSet, Pin, PinBlobs, ShardOutcome};

use super::query::locate;
use super::rows::{self, key_at_blob};
use crate::fields::Put;
use crate::shard::apply::{Apply, Stop};
use crate::shard::attempt::{check_sequence, malformed};
use crate::shard::counting::Tally;
use crate::shard::grains::{GrainCounts, decode_set, encode_set};
use crate::shard::{drop, keys, tables};
use crate::state::StateError;

/// PIN, of whole blobs or of these `grains` of each.
pub(in crate::shard) fn pin(
    apply: &mut Apply<'_>,
    wanted: &PinBlobs,
    grains: Option<&[GrainSet]>,
) -> Result<ShardOutcome, Stop> {
    check_sequence(wanted.by.sequence)?;
    if grains.is_some_and(|grains| grains.len() != wanted.blobs.len()) {
        return Err(malformed("each blob needs its grains").into());
    }
    let (mut pinned, mut missing) = (Vec::new(), Vec::new());
    for (at, blob) in wanted.blobs.iter().copied().enumerate() {
        match pin_one(apply, wanted, blob, grains.map(|all| &all[at]))? {
            Some(grains) => pinned.push(BlobGrains { blob, grains }),
            None => missing.push(blob),
        }
    }
    apply.write_back()?;
    let names: Vec<BlobName> = pinned.iter().map(|one| one.blob).collect();
    let mut located = Box::new(locate(apply.view(), &names)?);
    located.missing = missing;
    Ok(match grains {
        Some(_) => ShardOutcome::PinnedGrains(located, pinned),
        None => ShardOutcome::Pinned(located),
    })
}

/// Adds to the grains that a pin `has`. `None` if it would have none, or a whole blob is `wanted` of
/// which some are dead.
fn pin_grains(
    counts: &mut GrainCounts,
    mut has: GrainSet,
    wanted: Option<&GrainSet>,
) -> Option<GrainSet> {
    let wanted = match wanted {
        Some(wanted) => wanted.without(&has),
        None if counts.is_trimmed => return None,
        None => counts.live().without(&has),
    };
    has.add_all(&counts.pin(&wanted));
    (!has.is_empty()).then_some(has)
}

/// Returns the grains that the pin keeps, at least; `None` if it is refused.
fn pin_one(
    apply: &mut Apply<'_>,
    wanted: &PinBlobs,
    name: BlobName,
    grains: Option<&GrainSet>,
) -> Result<Option<GrainSet>, StateError> {
    let (blob, row) = (
        tables::blob(apply.view(), name)?,
        apply.container(name.container)?,
    );
    let (Some(mut blob), Some(mut row)) = (blob, row) else {
        return Ok(None);
    };
    let before = Tally::of(&blob);
    let copies = row.placement.as_ref().map_or(0, |placed| placed.copies);
    let is_suitable = row.sharing.domain == Some(wanted.domain) && copies >= wanted.copies;
    // The drop of a container without pins frees its blobs without telling the members.
    let floor = apply.floor(name.container.disk)?;
    let is_leaving = floor.is_some_and(|floor| floor.deleted) && !row.sharing.has_pins();
    let Some(indexed) = blob.indexed.as_mut().filter(|_| is_suitable && !is_leaving) else {
        return Ok(None);
    };
    let pin = Pin {
        blob: name,
        by: wanted.by,
    };
    let key = key_at_blob(keys::PIN, pin);
    let value = apply.view().get(&key)?;
    let has = decode_set(value.as_deref().unwrap_or_default())?;
    let (kept, encoded) = match &mut blob.grains {
        None => (grains.cloned().unwrap_or_default(), Vec::new()),
        Some(counts) => {
            let Some(kept) = pin_grains(counts, has, grains) else {
                return Ok(None);
            };
            let encoded = encode_set(&kept);
            (kept, encoded)
        }
    };
    if value.as_deref() == Some(&encoded[..]) {
        return Ok(Some(kept));
    }
    apply.put(&key, &encoded)?;
    if value.is_none() {
        let position = Put::value().u64(apply.index()).done();
        apply.put(&key_at_blob(keys::UNCONFIRMED_PIN, pin), &position)?;
        indexed.pins += 1;
        if indexed.pins == 1 {
            row.sharing.pinned_blobs += 1;
            row.sharing.pinned_blocks += u64::from(indexed.plain_blocks);
            apply.set_container(name.container, Some(row));
        }
    }
    apply.keep(name, blob, before, true)?;
    Ok(Some(kept))
}

/// UNPIN.
pub(super) fn unpin(apply: &mut Apply<'_>, released: &[Pin]) -> Result<(), Stop> {
    for pin in released {
        let key = key_at_blob(keys::PIN, *pin);
        if let Some(value) = apply.view().get(&key)? {
            apply.delete(&key)?;
            apply.delete(&key_at_blob(keys::UNCONFIRMED_PIN, *pin))?;
            lose_pin(apply, pin.blob, &decode_set(&value)?)?;
        }
    }
    Ok(())
}

/// NARROW. A pin of a blob whose grains are not counted has none to lose.
pub(super) fn narrow(apply: &mut Apply<'_>, needed: &[(Pin, GrainSet)]) -> Result<(), StateError> {
    for (pin, needed) in needed {
        let (name, key) = (pin.blob, key_at_blob(keys::PIN, *pin));
        let has = decode_set(apply.view().get(&key)?.as_deref().unwrap_or_default())?;
        let lost = has.without(needed);
        if lost.is_empty() {
            continue;
        }
        let damaged = || StateError::Damaged(format!("{name} has a pin that no row counts"));
        let mut blob = tables::blob(apply.view(), name)?.ok_or_else(damaged)?;
        let before = Tally::of(&blob);
        let unpinned = blob.grains.as_mut().and_then(|counts| counts.unpin(&lost));
        unpinned.ok_or_else(damaged)?;
        apply.put(&key, &encode_set(&has.without(&lost)))?;
        apply.keep(name, blob, before, true)?;
    }
    Ok(())
}

/// Frees the blob if that was the last thing to keep it, and an orphan with its last blob.
fn lose_pin(apply: &mut Apply<'_>, name: BlobName, grains: &GrainSet) -> Result<(), Stop> {
    let damaged = || StateError::Damaged(format!("{name} has a pin that no row counts"));
    let mut blob = tables::blob(apply.view(), name)?.ok_or_else(damaged)?;
    let before = Tally::of(&blob);
    if let Some(counts) = &mut blob.grains {
        counts.unpin(grains).ok_or_else(damaged)?;
    }
    let indexed = blob.indexed.as_mut().ok_or_else(damaged)?;
    indexed.pins = indexed.pins.checked_sub(1).ok_or_else(damaged)?;
    if indexed.pins == 0 {
        let mut row = apply.container(name.container)?.ok_or_else(damaged)?;
        row.sharing.pinned_blobs -= 1;
        row.sharing.pinned_blocks -= u64::from(indexed.plain_blocks);
        // What is left of the blob may now be worth compacting.
        row.last_change = apply.index();
        apply.set_container(name.container, Some(row));
    }
    apply.keep_or_free(name, blob, before, true)?;
    if let Some(row) = apply.container(name.container)?
        && row.sharing.is_orphan
        && row.is_unused()
    {
        drop::remove_container(apply, name.container, &row)?;
    }
    Ok(())
}

/// CONFIRM PINS. A pin that was removed and made again by a delayed PIN has a later position, and
/// stays unconfirmed: no second unpin is queued for it.
pub(super) fn confirm(apply: &mut Apply<'_>, referenced: &[(Pin, u64)]) -> Result<(), StateError> {
    for (pin, position) in referenced {
        let key = key_at_blob(keys::UNCONFIRMED_PIN, *pin);
        if let Some(value) = apply.view().get(&key)?
            && rows::number(&value)? == *position
        {
            apply.delete(&key)?;
        }
    }
    Ok(())
}
