//! Questions about data that is lost, or cannot be read from the stores that are up.
//!
//! Invariant: a page reads a bounded number of rows, and none of a container whose counters show that
//! it is unaffected.

use std::collections::{BTreeMap, BTreeSet};

use hedgerow_env::{BlobName, ContainerId, ContainerIndex, FamilyId, Knob, StoreId};
use hedgerow_protocol::{
    CorruptBlob, DamageAnswer, DamageQuery, DamagedExtent, ExtentDamage, LEVEL_WRITE_LOG,
    LOG_INDEX, LayerView, NAMES_MAX, ShardReply,
};

use super::attempt::malformed;
use super::counters::{self, Counter};
use super::dedup::readers::readers;
use super::dedup::references::Owner;
use super::dedup::rows::{pin_of_key, put_name};
use super::history::chain;
use super::loss::{is_read_quorum, is_readable, is_unavailable};
use super::map::Entry;
use super::moving::Own;
use super::rows::{BlobRow, ContainerRow};
use super::staging::Staging;
use super::{ShardMachine, keys, tables};
use crate::fields::{Put, after_prefix};
use crate::state::{StateError, View};

/// Rows that one page looks at.
const PAGE_ROWS: usize = 4096;

type Down = BTreeSet<StoreId>;
/// A container index, and a block.
type Cursor = (ContainerIndex, u32);

/// Answers `query`.
pub(crate) fn answer(view: &dyn View, query: &DamageQuery) -> Result<ShardReply, StateError> {
    let set = |down: &[StoreId]| Down::from_iter(down.iter().copied());
    Ok(ShardReply::Damage(match query {
        DamageQuery::Extents {
            family,
            chain,
            down,
            from,
        }
        | DamageQuery::ExtentsWithUnrepairable {
            family,
            chain,
            down,
            from,
            ..
        }
        | DamageQuery::ExtentsWithCorrupt {
            family,
            chain,
            down,
            from,
            ..
        } => {
            if let Err(refusal) = chain::check_length(chain) {
                return Ok(ShardReply::Refused(refusal));
            }
            let corrupt = corrupt_in(query);
            let (extents, next) = extents(view, (*family, chain), &set(down), &corrupt, *from)?;
            DamageAnswer::Extents { extents, next }
        }
        DamageQuery::Among { blobs, .. } if blobs.len() > NAMES_MAX => {
            return Ok(ShardReply::Refused(malformed("too many names")));
        }
        DamageQuery::Among { blobs, down } => {
            let (down, mut found) = (set(down), Vec::new());
            for blob in blobs {
                found.extend(is_unavailable(view, *blob, &down)?.then_some(*blob));
            }
            DamageAnswer::Among(found)
        }
        DamageQuery::Containers { down, from } if from.first() == Some(&keys::CONTAINER) => {
            logs(view, &set(down), from)?
        }
        DamageQuery::Containers { down, from } => containers(view, &set(down), from)?,
        DamageQuery::Readers(blobs) if blobs.len() > NAMES_MAX => {
            return Ok(ShardReply::Refused(malformed("too many names")));
        }
        DamageQuery::Readers(blobs) => DamageAnswer::Readers(readers(view, blobs)?),
        DamageQuery::Blob(name) => references(view, *name)?,
        DamageQuery::Log(container) => log_state(view, *container)?,
        DamageQuery::Rewrite(blob) => DamageAnswer::Rewrite(needs_rewrite(view, blob)?),
        DamageQuery::Zeroed(container) => {
            DamageAnswer::Zeroed(tables::container(view, *container)?.and_then(|row| row.zeroed))
        }
    }))
}

fn corrupt_in(query: &DamageQuery) -> Vec<CorruptBlob> {
    let whole = |name: &BlobName| CorruptBlob {
        name: *name,
        units: Vec::new(),
    };
    match query {
        DamageQuery::ExtentsWithUnrepairable { unrepairable, .. } => {
            unrepairable.iter().map(whole).collect()
        }
        DamageQuery::ExtentsWithCorrupt { corrupt, .. } => corrupt.clone(),
        _ => Vec::new(),
    }
}

fn references(view: &dyn View, name: BlobName) -> Result<DamageAnswer, StateError> {
    let live_units = match tables::blob(view, name)? {
        Some(blob) => (blob.grains).map(|it| it.live().units().map(|(unit, _)| unit).collect()),
        None => Some(Vec::new()),
    };
    let pins = pins_of(view, name)?.into_iter();
    let pinned_by = Vec::from_iter(BTreeSet::from_iter(pins.map(|pin| pin.by.container)));
    Ok(DamageAnswer::Blob {
        live_units,
        pinned_by,
    })
}

fn log_state(view: &dyn View, container: ContainerId) -> Result<DamageAnswer, StateError> {
    let staging = tables::container(view, container)?.and_then(|row| row.staging);
    let (opened_under, is_given_up) = match staging {
        Some(Staging::Open(range, log)) => (Some(range.generation), log.is_corruption_accepted),
        Some(Staging::Closed(_)) | None => (None, false),
    };
    Ok(DamageAnswer::Log {
        opened_under,
        is_given_up,
    })
}

/// Stores drop the dead units of copies by themselves, but only if the shard counts their grains.
fn needs_rewrite(view: &dyn View, corrupt: &CorruptBlob) -> Result<bool, StateError> {
    // A pinned blob cannot move.
    let Some(blob) = tables::blob(view, corrupt.name)?.filter(|it| !it.is_pinned()) else {
        return Ok(false);
    };
    Ok(blob.grains.is_none_or(|counts| {
        let is_needed = counts.live().units().any(|(unit, _)| corrupt.covers(unit));
        corrupt.name.container.scheme().is_some() && !is_needed
    }))
}

/// False if the members outside `down` that hold every blob are enough for a read.
fn may_be_unreadable(container: ContainerId, row: &ContainerRow, down: &Down) -> bool {
    let members = row.placement.iter().flat_map(|one| &one.members);
    let whole = members.filter(|one| one.missing == 0 && !down.contains(&one.store));
    row.live_blobs > 0 && !is_read_quorum(container, whole)
}

/// One page of the damaged extents that `chain` sees, and where the next begins. An extent at [`LOG_INDEX`]
/// stands for a write log that cannot be replayed.
pub(crate) fn extents(
    view: &dyn View,
    (family, chain): (FamilyId, &[LayerView]),
    down: &Down,
    unrepairable: &[CorruptBlob],
    (first_index, first_block): (ContainerIndex, u32),
) -> Result<(Vec<DamagedExtent>, Option<Cursor>), StateError> {
    let (own, is_counted) = (Own::of(view)?, counters::is_complete(view)?);
    let corrupt = BTreeSet::from_iter(unrepairable.iter().map(|it| it.name.container));
    let unrepairable = BTreeMap::from_iter(unrepairable.iter().map(|it| (it.name, it)));
    let has_faults = !down.is_empty() || !unrepairable.is_empty();
    let from = Put::new(keys::CONTAINER).u64(family.0).u32(first_index.0);
    let (mut looked_at, mut stop) = (0, None);
    let prefix = keys::containers_of(family);
    tables::walk(view, &prefix, Some(from.done()), |(key, value)| {
        let (container, row) = (keys::container_of_key(key)?, ContainerRow::decode(value)?);
        looked_at += 1;
        if looked_at > Knob::ContainersPage.of(PAGE_ROWS) && container.index > first_index {
            stop = Some((container, false));
        } else if container.index == LOG_INDEX {
            let is_seen = |it: &LayerView| it.disk == container.disk && it.watermark.is_none();
            if own.has(container) && chain.iter().any(is_seen) && row.lacks_quorum(down) {
                stop = Some((container, true));
            }
        } else if own.has(container)
            && (may_be_unreadable(container, &row, down)
                || corrupt.contains(&container)
                || has_faults && row.sharing.referenced_blocks > 0
                || !is_counted
                || Counter::Lost(container.disk).read(view, container)? > 0)
        {
            stop = Some((container, true));
        }
        Ok(stop.is_none())
    })?;
    let Some((container, true)) = stop else {
        return Ok((Vec::new(), stop.map(|(next, _)| (next.index, 0))));
    };
    let index = container.index;
    if index == LOG_INDEX {
        let log = DamagedExtent {
            index,
            first_block: 0,
            blocks: 0,
            damage: ExtentDamage::Unavailable,
        };
        return Ok((vec![log], None));
    }
    let first = if index == first_index { first_block } else { 0 };
    let range = (first.min(u32::MAX - 1), u32::MAX);
    let limit = Knob::SparsePage.of(PAGE_ROWS);
    let seen = chain::resolve(view, container, chain, range, limit)?;
    let mut found = Vec::new();
    for entry in seen.parts.iter().map(|part| part.entry) {
        let Some(damage) = damage_of(view, &entry, down, &unrepairable)? else {
            continue;
        };
        found.push(DamagedExtent {
            index,
            first_block: entry.first_block,
            blocks: entry.blocks,
            damage,
        });
    }
    let next = match seen.end {
        u32::MAX => index.0.checked_add(1).map(|next| (ContainerIndex(next), 0)),
        end => Some((index, end)),
    };
    Ok((found, next))
}

fn damage_of(
    view: &dyn View,
    entry: &Entry,
    down: &Down,
    unrepairable: &BTreeMap<BlobName, &CorruptBlob>,
) -> Result<Option<ExtentDamage>, StateError> {
    let is_corrupt = |name: BlobName| {
        let found = unrepairable.get(&name).zip(entry.span());
        found.is_some_and(|(blob, span)| blob.covers(span.unit))
    };
    Ok(match entry.owner() {
        None if entry.target.is_lost() => Some(ExtentDamage::Lost),
        Some(Owner::Pin(pin)) if is_corrupt(pin.blob) => Some(ExtentDamage::Unavailable),
        Some(Owner::Pin(pin)) if !down.is_empty() => Some(ExtentDamage::Elsewhere(pin.blob)),
        Some(Owner::Blob(name)) if is_corrupt(name) || is_unavailable(view, name, down)? => {
            Some(ExtentDamage::Unavailable)
        }
        _ => None,
    })
}

/// One page of the write logs without a quorum whose loss is not accepted yet. The cursor is a key of the
/// table of containers.
fn logs(view: &dyn View, down: &Down, from: &[u8]) -> Result<DamageAnswer, StateError> {
    let (own, end) = (Own::of(view)?, after_prefix(&keys::kind(keys::CONTAINER)));
    let page = view.scan(from, &end, Knob::ContainersPage.of(PAGE_ROWS))?;
    let mut containers = Vec::new();
    for (key, value) in &page {
        let container = keys::container_of_key(key)?;
        if container.index == LOG_INDEX && own.has(container) {
            let row = ContainerRow::decode(value)?;
            let is_accepted = row
                .open_quorum()
                .is_some_and(|(_, is_accepted)| is_accepted);
            containers.extend((row.lacks_quorum(down) && !is_accepted).then_some(container));
        }
    }
    Ok(DamageAnswer::Containers {
        containers,
        pins: Vec::new(),
        next: page.last().map(|(key, _)| after_prefix(key)),
    })
}

/// The cursor is a key of the table of blobs. The last page goes on to the [`logs`].
fn containers(view: &dyn View, down: &Down, from: &[u8]) -> Result<DamageAnswer, StateError> {
    let own = Own::of(view)?;
    let mut from = from.max(&keys::blobs()).to_vec();
    let (mut containers, mut pins) = (Vec::<ContainerId>::new(), Vec::new());
    for _ in 0..Knob::ContainersPage.of(PAGE_ROWS) {
        let Some((key, value)) = view.scan(&from, &keys::after_blobs(), 1)?.pop() else {
            return Ok(DamageAnswer::Containers {
                containers,
                pins,
                next: (ShardMachine::feature_level(view)? >= LEVEL_WRITE_LOG)
                    .then(|| keys::kind(keys::CONTAINER)),
            });
        };
        let name = keys::name_of_key(&key)?;
        let row = tables::container(view, name.container)?.unwrap_or_default();
        from = after_prefix(&keys::blobs_of(name.container));
        let affected = own.has(name.container) && may_be_unreadable(name.container, &row, down);
        let Some(placement) = row.placement.as_ref().filter(|_| affected) else {
            continue;
        };
        let blob = BlobRow::decode_head(&value)?;
        let is_unavailable = !is_readable((name.container, placement), &blob, down);
        if is_unavailable && containers.last() != Some(&name.container) {
            containers.push(name.container);
        }
        if is_unavailable && blob.is_pinned() {
            pins.extend(pins_of(view, name)?);
        }
        if !is_unavailable || row.sharing.has_pins() {
            from = after_prefix(&key);
        }
        if pins.len() >= PAGE_ROWS {
            break;
        }
    }
    Ok(DamageAnswer::Containers {
        containers,
        pins,
        next: Some(from),
    })
}

/// The pins on the blob `name`.
pub(super) fn pins_of(
    view: &dyn View,
    name: BlobName,
) -> Result<Vec<hedgerow_protocol::Pin>, StateError> {
    let (prefix, mut pins) = (put_name(Put::new(keys::PIN), name).done(), Vec::new());
    tables::walk(view, &prefix, None, |(key, _)| {
        pins.push(pin_of_key(key)?);
        Ok(true)
    })?;
    Ok(pins)
}
