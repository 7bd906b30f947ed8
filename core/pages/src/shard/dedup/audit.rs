//! Checks and listings of a replica's pins and index, for whoever judges it from outside.
//!
//! Does not: bound its work, look at containers that the shard does not serve, or compare shards.

use std::collections::{BTreeMap, BTreeSet};

use hedgerow_env::{BlobName, ContainerId};
use hedgerow_protocol::{DomainId, Pin};

use super::references::ReferenceRow;
use super::rows::{self, HookRow, SharingRow};
use crate::shard::keys;
use crate::shard::moving::{Own, home_of};
use crate::shard::rows::{BlobRow, ContainerRow};
use crate::shard::tables::walk;
use crate::state::{Pair, StateError, View};

/// What one or more shards keep for deduplication.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Shared {
    /// The pins on its blobs.
    pub pins: BTreeSet<Pin>,
    /// Those of them that the sweep has yet to settle.
    pub unconfirmed: BTreeSet<Pin>,
    /// The pins that its entries and history rows use, each with how many blocks.
    pub references: BTreeMap<Pin, u64>,
    /// The unpins that it has yet to deliver.
    pub unpins: BTreeSet<Pin>,
    /// Its blobs that have a manifest.
    pub manifests: BTreeSet<BlobName>,
    /// The blobs that its hooks lead to.
    pub hooked: BTreeSet<BlobName>,
    /// The blobs whose hooks it has yet to add or remove.
    pub queued: BTreeSet<BlobName>,
    /// Its containers that have had a manifest.
    pub domains: BTreeMap<ContainerId, DomainId>,
    /// Its containers of dropped disks.
    pub orphans: BTreeSet<ContainerId>,
}

impl Shared {
    /// Adds what another shard keeps.
    pub fn add(&mut self, other: Self) {
        self.pins.extend(other.pins);
        self.unconfirmed.extend(other.unconfirmed);
        self.references.extend(other.references);
        self.unpins.extend(other.unpins);
        self.manifests.extend(other.manifests);
        self.hooked.extend(other.hooked);
        self.queued.extend(other.queued);
        self.domains.extend(other.domains);
        self.orphans.extend(other.orphans);
    }
}

fn own_rows(view: &dyn View, kind: u8) -> Result<Vec<Pair>, StateError> {
    let (own, mut rows) = (Own::of(view)?, Vec::new());
    walk(view, &keys::kind(kind), None, |(key, value)| {
        if home_of(key, value)?.is_some_and(|(family, index)| own.has_index(family, index)) {
            rows.push((key.clone(), value.clone()));
        }
        Ok(true)
    })?;
    Ok(rows)
}

fn keys_of<T: Ord>(
    view: &dyn View,
    kind: u8,
    read: fn(&[u8]) -> Result<T, StateError>,
) -> Result<BTreeSet<T>, StateError> {
    let rows = own_rows(view, kind)?;
    rows.iter().map(|(key, _)| read(key)).collect()
}

/// Whether no row has to do with deduplication, as in most states that are audited.
fn is_unused(view: &dyn View) -> Result<bool, StateError> {
    let rows = view.scan(&[keys::MANIFEST], &[keys::HOOK_QUEUE + 1], 1)?;
    let mut is_unused = rows.is_empty();
    walk(view, &keys::kind(keys::CONTAINER), None, |(_, value)| {
        is_unused &= ContainerRow::decode(value)?.sharing == SharingRow::default();
        Ok(is_unused)
    })?;
    Ok(is_unused)
}

/// Everything that the shard keeps for deduplication.
///
/// # Errors
/// [`StateError`].
pub fn shared(view: &dyn View) -> Result<Shared, StateError> {
    if is_unused(view)? {
        return Ok(Shared::default());
    }
    let mut shared = Shared {
        pins: keys_of(view, keys::PIN, rows::pin_of_key)?,
        unconfirmed: keys_of(view, keys::UNCONFIRMED_PIN, rows::pin_of_key)?,
        manifests: keys_of(view, keys::MANIFEST, keys::name_of_key)?,
        queued: keys_of(view, keys::HOOK_QUEUE, keys::name_of_key)?,
        ..Shared::default()
    };
    for (key, value) in own_rows(view, keys::REFERENCE)? {
        let pin = rows::pin_of_key(&key)?;
        shared
            .references
            .insert(pin, ReferenceRow::decode(&value)?.blocks);
    }
    for (key, value) in own_rows(view, keys::UNPIN)? {
        if value.is_empty() {
            shared.unpins.insert(rows::pin_of_key(&key)?);
        }
    }
    for (_, value) in own_rows(view, keys::HOOK)? {
        shared.hooked.insert(HookRow::decode(&value)?.blob);
    }
    for (key, value) in own_rows(view, keys::CONTAINER)? {
        let container = keys::container_of_key(&key)?;
        let row = ContainerRow::decode(&value)?.sharing;
        (shared.domains).extend(row.domain.map(|domain| (container, domain)));
        shared.orphans.extend(row.is_orphan.then_some(container));
    }
    Ok(shared)
}

/// One sentence for each counter or row that contradicts the others. `referred` has the blocks of the
/// entries and history rows that use each pin.
pub(in crate::shard) fn violations(
    view: &dyn View,
    referred: &BTreeMap<Pin, u64>,
) -> Result<Vec<String>, StateError> {
    if referred.is_empty() && is_unused(view)? {
        return Ok(Vec::new());
    }
    let (shared, mut found) = (shared(view)?, Vec::new());
    for pin in BTreeSet::from_iter(referred.keys().chain(shared.references.keys())) {
        let (counted, blocks) = (shared.references.get(pin), referred.get(pin));
        if counted != blocks {
            found.push(format!(
                "{pin:?} counts {counted:?} blocks, and rows refer to {blocks:?}"
            ));
        }
        if shared.unpins.contains(pin) {
            found.push(format!("{pin:?} is in use, and its unpin is queued"));
        }
    }
    for pin in shared.unconfirmed.difference(&shared.pins) {
        found.push(format!("{pin:?} is unconfirmed, and does not exist"));
    }
    let mut expected = check_blobs(view, &shared, &mut found)?;
    for (pin, blocks) in &shared.references {
        let row = expected.entry(pin.by.container).or_default();
        row.referenced_blocks += blocks;
    }
    for (key, value) in own_rows(view, keys::CONTAINER)? {
        let container = keys::container_of_key(&key)?;
        let row = ContainerRow::decode(&value)?;
        let counted = SharingRow {
            domain: row.sharing.domain,
            is_orphan: row.sharing.is_orphan,
            ..expected.remove(&container).unwrap_or_default()
        };
        if row.sharing != counted || counted.is_orphan && row.is_unused() {
            let has = row.sharing;
            found.push(format!("{container} has {has:?}, and rows for {counted:?}"));
        }
    }
    for container in expected.keys() {
        found.push(format!("{container} has pins or references, and no row"));
    }
    Ok(found)
}

/// Compares blobs with pins and manifests; returns what each container must count of its pins.
fn check_blobs(
    view: &dyn View,
    shared: &Shared,
    found: &mut Vec<String>,
) -> Result<BTreeMap<ContainerId, SharingRow>, StateError> {
    let mut pins = BTreeMap::<BlobName, u64>::new();
    for pin in &shared.pins {
        *pins.entry(pin.blob).or_default() += 1;
    }
    let mut manifests = shared.manifests.clone();
    let mut expected = BTreeMap::<ContainerId, SharingRow>::new();
    for (key, value) in own_rows(view, keys::BLOB)? {
        let (name, indexed) = (keys::name_of_key(&key)?, BlobRow::decode(&value)?.indexed);
        let (count, has_manifest) = (pins.remove(&name).unwrap_or(0), manifests.remove(&name));
        if indexed.map_or(0, |row| row.pins) != count || indexed.is_some() != has_manifest {
            found.push(format!(
                "{name} counts {indexed:?}, and has {count} pins (manifest: {has_manifest})"
            ));
        }
        if let Some(indexed) = indexed.filter(|row| row.pins > 0) {
            let row = expected.entry(name.container).or_default();
            row.pinned_blobs += 1;
            row.pinned_blocks += u64::from(indexed.plain_blocks);
        }
    }
    for name in pins.keys().chain(&manifests) {
        found.push(format!("{name} has a pin or a manifest, and no blob row"));
    }
    Ok(expected)
}
