//! `Clone`, `Flatten` and `Flattened`, and the chains of views that disks read through.
//!
//! Invariants: a snapshot reads through its disk's parent exactly if the disk did when it was
//! taken, so its chain never changes; no chain is longer than [`CHAIN_LAYERS_MAX`].

use hedgerow_env::{TenantId, VirtualDiskId, WriterId};
use hedgerow_protocol::{
    CHAIN_LAYERS_MAX, Codec, DiskRecord, DiskTenancy, Extensions, Flattening, Grant,
    LEVEL_COUNTERS, LayerView, Lineage, NewDisk, ParentLink, Retention, RootOutcome, SnapshotId,
    SnapshotOutcome, SnapshotRecord,
};

use super::rows::{self, Summary};
use super::{delete, heirs, keys, live_disk, live_snapshot, owned_snapshot, reclaim, recovery};
use crate::root::tables::{self, Stop, invalid};
use crate::root::tenancy::quota;
use crate::root::{RootMachine, buckets, disks, domains, erasure, options, shares, tenancy};
use crate::state::{StateError, Update, View};

/// A new clone with so many ancestors is flattened unasked. That leaves time before the limit, and
/// spares the many clones of an image that is only a few generations old.
const FLATTENED_FROM: usize = CHAIN_LAYERS_MAX / 4 * 3;

/// The snapshot that is to be cloned.
#[derive(Debug, Clone, Copy)]
pub(super) struct Source {
    pub(super) id: SnapshotId,
    pub(super) owner: Option<TenantId>,
    pub(super) is_consumed: bool,
}

/// `Clone`.
pub(super) fn create(
    state: &mut dyn Update,
    index: u64,
    source: Source,
    new: &NewDisk,
    wanted: &DiskTenancy,
) -> Result<RootOutcome, Stop> {
    if let Some(made) = tenancy::made_with(state, new, wanted)? {
        // The retry may have taken another snapshot for itself.
        if source.is_consumed && live_snapshot(state, source.id)?.is_some() {
            delete::delete(state, index, source.id, source.owner, false)?;
        }
        return Ok(RootOutcome::Disk(made));
    }
    disks::check_name_is_free(state, &new.name)?;
    let (parent, mut snapshot) = owned_snapshot(state, source.id, source.owner)?;
    shares::check_clone(state, (&parent, &snapshot), new)?;
    check_fits(state, &parent, &snapshot, new)?;
    erasure::check_clone(state, &parent, new)?;
    if source.is_consumed {
        delete::check_deletable(state, &parent, &snapshot, false)?;
    }
    if let Some(reserved_bytes) = buckets::reserved_by(&snapshot)? {
        quota::check(state, wanted.tenant, reserved_bytes)?;
    }
    let new = &buckets::clone_of(state, (&parent, &snapshot), new)?;
    let clone = tenancy::create_in(state, index, new, wanted, Some(parent.family))?;
    buckets::restore(state, &clone, &snapshot)?;
    shares::start_from(state, &clone, &snapshot)?;
    let mut summary = Summary::default();
    // Above that of a shard which knows nothing of the disk.
    summary.retention.revision = 1;
    summary.retention.keeps_holes = true;
    summary.ancestry.is_read_only = new.options.is_read_only();
    summary.ancestry.parent = Some(ParentLink {
        id: source.id,
        disk_name: parent.name.clone(),
        snapshot_name: snapshot.name.clone(),
    });
    summary.write(state, &clone)?;
    rows::set(state, &keys::link(parent.disk, clone.disk), true)?;
    heirs::announce(state, index, &clone, Some(parent.disk))?;
    snapshot.clones += 1;
    rows::write_snapshot(state, &snapshot)?;
    if RootMachine::feature_level(state)? >= LEVEL_COUNTERS
        && chain(state, &clone, None)?.len() > FLATTENED_FROM
    {
        flatten(state, clone.disk, None)?;
    }
    if source.is_consumed {
        delete::remove(state, &parent, snapshot)?;
        reclaim::advance(state, index, parent.disk)?;
    }
    Ok(RootOutcome::Disk(clone))
}

fn check_fits(
    view: &dyn View,
    parent: &DiskRecord,
    snapshot: &SnapshotRecord,
    new: &NewDisk,
) -> Result<(), Stop> {
    let name = &parent.name;
    let reason = if new.container_bytes != parent.container_bytes {
        let bytes = parent.container_bytes;
        format!("a clone must have the container size of disk {name}, {bytes} bytes")
    } else if new.policy.block_size != parent.policy.block_size {
        let bytes = parent.policy.block_size;
        format!("a clone must have the block size of disk {name}, {bytes} bytes")
    } else if new.policy.deduplication != parent.policy.deduplication
        || new.policy.encryption != parent.policy.encryption
    {
        format!("a clone must have the deduplication and the encryption of disk {name}")
    } else if new.size_bytes < snapshot.size_bytes {
        let (size, least) = (new.size_bytes, snapshot.size_bytes);
        format!("size {size}: a clone must be at least as large as its snapshot, {least} bytes")
    } else if chain(view, parent, Some(snapshot.id.watermark))?.len() >= CHAIN_LAYERS_MAX {
        format!(
            "a clone has at most {} ancestors: flatten {name} (CLI: `hedgerow disk flatten \
             {name}`), and clone a snapshot that is taken after that has finished",
            CHAIN_LAYERS_MAX - 1
        )
    } else {
        return Ok(());
    };
    Err(invalid(reason).into())
}

/// The snapshot that the disk reads through as it is now.
pub(super) fn live_parent(summary: &Summary) -> Option<SnapshotId> {
    let parent = summary.ancestry.parent.as_ref().map(|link| link.id);
    parent.filter(|_| summary.ancestry.flattening != Flattening::Done)
}

/// Whether the disk was cloned from a snapshot that is neither deleted nor in the trash.
pub(in crate::root) fn has_live_parent(
    view: &dyn View,
    disk: VirtualDiskId,
) -> Result<bool, StateError> {
    match Summary::read(view, disk)?.ancestry.parent {
        Some(link) => Ok(live_snapshot(view, link.id)?.is_some()),
        None => Ok(false),
    }
}

/// The snapshot that the snapshot `id` reads through.
pub(super) fn parent_of(view: &dyn View, id: SnapshotId) -> Result<Option<SnapshotId>, StateError> {
    if view.get(&keys::of_snapshot(keys::DEPENDENT, id))?.is_none() {
        return Ok(None);
    }
    let parent = Summary::read(view, id.disk)?.ancestry.parent;
    Ok(parent.map(|link| link.id))
}

/// The views of a snapshot of `record`, or of the disk as it is now; its own layer first.
pub(in crate::root) fn chain(
    view: &dyn View,
    record: &DiskRecord,
    watermark: Option<WriterId>,
) -> Result<Vec<LayerView>, StateError> {
    let disk = record.disk;
    let parent = match watermark {
        Some(watermark) => parent_of(view, SnapshotId { disk, watermark })?,
        None => live_parent(&Summary::read(view, disk)?),
    };
    let mut chain = vec![layer_view(record, watermark)?];
    chain.extend(views_from(view, parent)?);
    Ok(chain)
}

fn views_from(view: &dyn View, mut next: Option<SnapshotId>) -> Result<Vec<LayerView>, StateError> {
    let mut views = Vec::new();
    while let Some(id) = next {
        let record = tables::disk(view, id.disk)?.filter(|_| views.len() < CHAIN_LAYERS_MAX);
        let broken = || StateError::Damaged(format!("a chain of clones is broken at {}", id.disk));
        views.push(layer_view(&record.ok_or_else(broken)?, Some(id.watermark))?);
        next = parent_of(view, id)?;
    }
    Ok(views)
}

fn layer_view(record: &DiskRecord, watermark: Option<WriterId>) -> Result<LayerView, StateError> {
    let disk = record.disk;
    let missing = || StateError::Damaged(format!("{disk} has no layer"));
    Ok(LayerView {
        disk,
        layer: *record.layers.first().ok_or_else(missing)?,
        watermark,
    })
}

pub(super) fn lineage(view: &dyn View, summary: &Summary) -> Result<Lineage, StateError> {
    Ok(Lineage {
        retention: summary.retention,
        ancestors: views_from(view, live_parent(summary))?,
        extensions: Extensions::default(),
    })
}

/// The answer to `Attach` and `GrantCompactor`.
pub(in crate::root) fn granted(
    view: &dyn View,
    disk: DiskRecord,
    writer: WriterId,
) -> Result<RootOutcome, Stop> {
    let summary = Summary::read(view, disk.disk)?;
    let domain = domains::of(view, &disk)?;
    let options = options::read(view, disk.disk)?.options;
    let (codec, erasure) = (options.codec(), options.erasure());
    let is_plain = domain.is_none() && codec == Codec::Snappy && erasure.is_none();
    let standby = crate::root::mirrors::standby_grant(view, disk.disk)?;
    let is_sole = crate::root::sole_holder::of(view, &disk)?.is_some();
    let grant = Grant { disk, writer };
    if summary.retention == Retention::default() && is_plain && standby.is_none() && !is_sole {
        return Ok(RootOutcome::Granted(grant));
    }
    let mut lineage = lineage(view, &summary)?;
    codec.store_in(&mut lineage.extensions);
    lineage.set_erasure(erasure);
    if is_sole {
        lineage.set_exclusive();
    }
    if let Some(standby) = standby {
        standby.store_in(&mut lineage.extensions);
    }
    if let Some(domain) = domain {
        lineage.set_dedup_domain(domain);
    }
    let outcome = SnapshotOutcome::Granted(Box::new(grant), lineage);
    Ok(RootOutcome::Snapshots(outcome))
}

/// `Flatten`.
pub(super) fn flatten(
    state: &mut dyn Update,
    disk: VirtualDiskId,
    owner: Option<TenantId>,
) -> Result<RootOutcome, Stop> {
    let record = disks::ready(state, disk)?;
    tenancy::check_owner(&record, owner)?;
    let mut summary = Summary::read(state, disk)?;
    if summary.ancestry.flattening == Flattening::NotAsked {
        if summary.ancestry.parent.is_none() {
            let reason = format!("disk {} is not a clone: nothing to flatten", record.name);
            return Err(invalid(reason).into());
        }
        summary.ancestry.flattening = Flattening::Running;
        summary.write(state, &record)?;
        rows::set(state, &keys::of_disk(keys::FLATTEN, disk), true)?;
    }
    Ok(RootOutcome::Disk(record))
}

/// `Flattened`.
pub(super) fn flattened(
    state: &mut dyn Update,
    index: u64,
    disk: VirtualDiskId,
    epoch: u64,
) -> Result<RootOutcome, Stop> {
    let mut summary = Summary::read(state, disk)?;
    let is_current = summary.ancestry.flattening == Flattening::Running
        && summary.flatten_epoch == epoch
        && !summary.ancestry.is_reverting;
    if let Some(record) = live_disk(state, disk)?.filter(|_| is_current) {
        let ancestors = views_from(state, live_parent(&summary))?;
        recovery::note_flattening(state, disk, &ancestors)?;
        summary.ancestry.flattening = Flattening::Done;
        summary.write(state, &record)?;
        state.delete(&keys::of_disk(keys::FLATTEN, disk))?;
        reclaim::advance(state, index, disk)?;
    }
    Ok(RootOutcome::Done)
}

/// Gives the clones of a renamed disk its new name.
pub(in crate::root) fn rename_parent(
    state: &mut dyn Update,
    parent: &DiskRecord,
) -> Result<(), StateError> {
    for (key, _) in tables::rows(state, &keys::of_disk(keys::LINK, parent.disk))? {
        let Some(clone) = tables::disk(state, keys::disk_in(&key)?)? else {
            continue;
        };
        let mut summary = Summary::read(state, clone.disk)?;
        if let Some(link) = &mut summary.ancestry.parent {
            link.disk_name.clone_from(&parent.name);
            summary.write(state, &clone)?;
        }
    }
    Ok(())
}
