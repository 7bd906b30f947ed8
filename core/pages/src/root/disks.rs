//! Commands on virtual disks: create, resize, delete, and the shards' word that one is gone.
//!
//! Invariants: a name belongs to one disk that is ready; ids are never reused; a
//! creation repeated with its nonce answers the disk made first; a disk's record stays until
//! every shard has dropped it.

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{FamilyId, Generation, GroupId, LayerId, TenantId, VirtualDiskId};
use hedgerow_protocol::{
    DiskRecord, DiskState, DiskTenancy, NewDisk, Policy, RootOutcome, RootRefusal, TAG_BUCKET,
    TAG_ERASURE, TAG_READ_ONLY, TAG_SHARE, check_disk_name,
};

use super::keys::{self, Counter};
use super::leases::floor_pending;
use super::snapshots::{reclaim, revert};
use super::tables::{self, Stop, invalid};
use super::tenancy::{self, quota};
use super::{buckets, clients, domains, erasure, listing, options, policy, shares, status, trash};
use crate::state::{StateError, Update, View};

/// Longest description, in bytes.
pub const DESCRIPTION_BYTES_MAX: usize = 1024;
/// Containers lie between these sizes; blocks within one are numbered by 32 bits of 512 bytes.
pub const CONTAINER_BYTES: std::ops::RangeInclusive<u64> = (1 << 20)..=(1 << 36);

pub(super) fn check_size(
    size_bytes: u64,
    container_bytes: u64,
    policy: &Policy,
) -> Result<(), RootRefusal> {
    let block = u64::from(policy.block_size);
    if size_bytes == 0 || !size_bytes.is_multiple_of(block) {
        return Err(invalid(format!(
            "size {size_bytes}: use a multiple of the block size, {block} bytes"
        )));
    }
    if u32::try_from(size_bytes.div_ceil(container_bytes)).is_err() {
        return Err(invalid(format!(
            "size {size_bytes}: at most 2^32 containers of {container_bytes} bytes are possible"
        )));
    }
    Ok(())
}

fn check_new(
    new: &NewDisk,
    feature_level: u16,
    is_clone: bool,
    (is_bucket, is_share): (bool, bool),
) -> Result<(), RootRefusal> {
    if is_bucket {
        buckets::check_new(new)?;
    }
    check_disk_name(&new.name).map_err(invalid)?;
    new.policy.check_at(feature_level).map_err(invalid)?;
    erasure::check_new(new, feature_level)?;
    let allowed = [
        (TAG_READ_ONLY, is_clone),
        (TAG_BUCKET, is_bucket),
        (TAG_SHARE, is_share),
        (TAG_ERASURE, new.options.erasure().is_some()),
    ];
    options::check(&new.options, &allowed)?;
    if !CONTAINER_BYTES.contains(&new.container_bytes) || !new.container_bytes.is_power_of_two() {
        return Err(invalid(format!(
            "container size {}: use a power of two from {} to {} bytes",
            new.container_bytes,
            CONTAINER_BYTES.start(),
            CONTAINER_BYTES.end()
        )));
    }
    check_size(new.size_bytes, new.container_bytes, &new.policy)?;
    check_description(&new.description)
}

pub(super) fn check_description(description: &str) -> Result<(), RootRefusal> {
    if description.len() > DESCRIPTION_BYTES_MAX {
        return Err(invalid(format!(
            "the description is longer than {DESCRIPTION_BYTES_MAX} bytes"
        )));
    }
    Ok(())
}

/// `CreateDisk`, `CreateDiskWithOptions`.
pub(super) fn create(
    state: &mut dyn Update,
    index: u64,
    new: &NewDisk,
) -> Result<RootOutcome, Stop> {
    let record = match made_with(state, new.nonce)? {
        Some(record) => record,
        None => tenancy::create_in(state, index, new, &DiskTenancy::default(), None)?,
    };
    Ok(RootOutcome::Disk(record))
}

/// The disk that a creation with this nonce made.
pub(super) fn made_with(view: &dyn View, nonce: u64) -> Result<Option<DiskRecord>, StateError> {
    match tables::read_number(view, &keys::creation(nonce))? {
        Some(made) if !active(Mutant::CreationNotRemembered) => {
            tables::disk(view, VirtualDiskId(made))
        }
        _ => Ok(None),
    }
}

pub(super) fn check_name_is_free(view: &dyn View, name: &str) -> Result<(), Stop> {
    match view.get(&keys::name(name))? {
        Some(_) => Err(RootRefusal::NameTaken { name: name.into() }.into()),
        None => Ok(()),
    }
}

/// Creates a disk that `tenant` owns, for a nonce that has made none; a clone names its `family`.
pub(super) fn create_for(
    state: &mut dyn Update,
    index: u64,
    new: &NewDisk,
    tenant: TenantId,
    family: Option<FamilyId>,
) -> Result<DiskRecord, Stop> {
    let is_bucket = buckets::is_wanted(state, new)?;
    let feature_level = tables::feature_level(state)?;
    let is_share = shares::is_wanted(state, new)?;
    let counted_bytes = match (is_share, is_bucket) {
        (true, _) => shares::check_new(new)?,
        (false, true) => 0,
        (false, false) => new.size_bytes,
    };
    check_new(new, feature_level, family.is_some(), (is_bucket, is_share))?;
    check_name_is_free(state, &new.name)?;
    listing::check_room(state, 1)?;
    quota::check(state, tenant, counted_bytes)?;
    let mut options = policy::options_of_new(state, new)?;
    options.extensions.remove(hedgerow_protocol::TAG_MIRRORED);
    if family.is_none() {
        erasure::check_placeable(state, &new.policy, &options)?;
    }
    let concerns_shards = !options.data_centres().is_empty() || options.erasure().is_some();
    if concerns_shards && status::is_enabled(state)? {
        status::touch_policies(state, index)?;
    }
    let disk = tables::next_number(state, Counter::Disk)?;
    let record = DiskRecord {
        disk: VirtualDiskId(disk),
        family: match family {
            Some(family) => family,
            None => FamilyId(tables::next_number(state, Counter::Family)?),
        },
        name: new.name.clone(),
        size_bytes: new.size_bytes,
        container_bytes: new.container_bytes,
        policy: new.policy.clone(),
        layers: vec![LayerId(tables::next_number(state, Counter::Layer)?)],
        generation: Generation(1),
        attachments: Vec::new(),
        state: DiskState::Ready,
        tenant,
        qos_class: 0,
        description: new.description.clone(),
    };
    tables::write_disk(state, &record)?;
    super::key_rings::join(state, &record)?;
    domains::choose(state, &record, &mut options)?;
    options::create(state, record.disk, &options)?;
    domains::add(state, index, &record)?;
    tables::write_number(state, &keys::name(&new.name), disk)?;
    tables::write_number(state, &keys::creation(new.nonce), disk)?;
    tables::write_number(state, &keys::nonce_of(record.disk), new.nonce)?;
    if is_bucket {
        buckets::add(state, &record)?;
    }
    if is_share {
        shares::add(state, &record)?;
    }
    quota::add_disk(state, &record)?;
    Ok(record)
}

/// The record of a disk that can be used.
pub(super) fn ready(state: &dyn Update, disk: VirtualDiskId) -> Result<DiskRecord, Stop> {
    in_state(state, disk, DiskState::Ready)
}

/// The record of a disk that is in the state `wanted`.
pub(super) fn in_state(
    state: &dyn Update,
    disk: VirtualDiskId,
    wanted: DiskState,
) -> Result<DiskRecord, Stop> {
    match tables::disk(state, disk)? {
        Some(record) if record.state == wanted => Ok(record),
        _ => Err(RootRefusal::NoSuchDisk {
            disk: disk.to_string(),
        }
        .into()),
    }
}

fn check_resizable(view: &dyn View, record: &DiskRecord, size_bytes: u64) -> Result<(), Stop> {
    check_size(size_bytes, record.container_bytes, &record.policy)?;
    if size_bytes == record.size_bytes {
        return Ok(());
    }
    let (name, options) = (&record.name, options::read(view, record.disk)?.options);
    if options.is_bucket() {
        return Err(invalid(format!("{name} is a bucket, and cannot be resized")).into());
    }
    if options.is_share() {
        return Err(invalid(format!(
            "{name} is a share, whose addresses cannot be resized"
        ))
        .into());
    }
    if options.is_read_only() {
        return Err(invalid(format!("disk {name} is read-only, and cannot be resized")).into());
    }
    revert::check_not_reverting(view, record)
}

/// `ResizeDisk`: whoever proposes it has written holes beyond a smaller end before.
pub(super) fn resize_unseen(
    state: &mut dyn Update,
    disk: VirtualDiskId,
    size_bytes: u64,
) -> Result<RootOutcome, Stop> {
    let mut record = ready(state, disk)?;
    super::mirrors::check_not_standby(state, &record)?;
    check_resizable(state, &record, size_bytes)?;
    if size_bytes > record.size_bytes {
        grow(&record, tables::read_number(state, &keys::cut(disk))?)?;
    }
    if size_bytes < record.size_bytes {
        super::guards::check_shrinkable(state, &record)?;
        record.generation.0 += 1;
    }
    if size_bytes != record.size_bytes {
        quota::resize(state, record.tenant, record.size_bytes, size_bytes)?;
        record.size_bytes = size_bytes;
        tables::write_disk(state, &record)?;
    }
    Ok(RootOutcome::Disk(record))
}

/// `Resize`. `seen` is the size and generation that the requester saw.
pub(super) fn resize(
    state: &mut dyn Update,
    disk: VirtualDiskId,
    seen: (u64, Generation),
    size_bytes: u64,
) -> Result<RootOutcome, Stop> {
    let mut record = ready(state, disk)?;
    super::mirrors::check_not_standby(state, &record)?;
    if shares::size_of(state, &record)?.is_some() {
        shares::resize(state, &record, seen.0, size_bytes)?;
        return Ok(RootOutcome::Resized {
            disk: record,
            cut_from_bytes: None,
        });
    }
    check_resizable(state, &record, size_bytes)?;
    let mut cut = tables::read_number(state, &keys::cut(disk))?;
    if size_bytes != record.size_bytes {
        if seen != (record.size_bytes, record.generation) {
            return Err(changed(&record).into());
        }
        if size_bytes > record.size_bytes {
            grow(&record, cut)?;
            quota::resize(state, record.tenant, seen.0, size_bytes)?;
            record.size_bytes = size_bytes;
        } else {
            super::guards::check_shrinkable(state, &record)?;
            // Of two cuts the farther end counts: nothing between them was zeroed.
            cut = cut.max(Some(record.size_bytes));
            cut_to(state, &mut record, size_bytes, cut)?;
            quota::resize(state, record.tenant, seen.0, size_bytes)?;
        }
        tables::write_disk(state, &record)?;
    }
    Ok(RootOutcome::Resized {
        disk: record,
        cut_from_bytes: cut,
    })
}

fn changed(record: &DiskRecord) -> RootRefusal {
    RootRefusal::Changed {
        size_bytes: record.size_bytes,
        generation: record.generation,
    }
}

/// What was beyond the end must be gone before it is within the disk again.
fn grow(record: &DiskRecord, cut: Option<u64>) -> Result<(), RootRefusal> {
    match cut {
        None => Ok(()),
        Some(_) => Err(RootRefusal::Cutting {
            size_bytes: record.size_bytes,
        }),
    }
}

/// From here on nobody can attach the former size, and what is still under way under it is fenced
/// everywhere.
fn cut_to(
    state: &mut dyn Update,
    record: &mut DiskRecord,
    size_bytes: u64,
    cut: Option<u64>,
) -> Result<(), Stop> {
    if let Some(held) = record.attachments.first() {
        return Err(RootRefusal::Held {
            holder: held.session,
        }
        .into());
    }
    record.size_bytes = size_bytes;
    if !active(Mutant::ShrinkKeepsGeneration) {
        record.generation.0 += 1;
    }
    let end = cut.expect("a cut has an end");
    tables::write_number(state, &keys::cut(record.disk), end)?;
    floor_pending(state, record)?;
    Ok(())
}

/// `CutDone`.
pub(super) fn cut_done(
    state: &mut dyn Update,
    disk: VirtualDiskId,
    generation: Generation,
    end_bytes: u64,
) -> Result<RootOutcome, Stop> {
    let record = ready(state, disk)?;
    let cut = tables::read_number(state, &keys::cut(disk))?;
    if record.generation != generation || cut.is_some_and(|end| end > end_bytes) {
        return Err(changed(&record).into());
    }
    state.delete(&keys::cut(disk))?;
    Ok(RootOutcome::Disk(record))
}

/// The record of a disk in any state.
pub(super) fn existing(view: &dyn View, disk: VirtualDiskId) -> Result<DiskRecord, Stop> {
    let record = tables::disk(view, disk)?;
    let disk = disk.to_string();
    record.ok_or_else(|| RootRefusal::NoSuchDisk { disk }.into())
}

/// `DeleteDisk`.
pub(super) fn delete(
    state: &mut dyn Update,
    index: u64,
    disk: VirtualDiskId,
) -> Result<RootOutcome, Stop> {
    let record = existing(state, disk)?;
    if record.state != DiskState::Ready {
        return Ok(RootOutcome::Disk(shares::as_deleted(state, record)?));
    }
    check_deletable(state, &record)?;
    trash::put(state, index, record)
}

/// The guards that no force passes.
pub(super) fn check_deletable(state: &dyn Update, record: &DiskRecord) -> Result<(), Stop> {
    super::mirrors::check_not_member(state, record)?;
    options::check_unprotected(state, record)?;
    buckets::check_unlocked(state, record)
}

/// Frees the name and the quota of a disk that is ready, and ends its attachments. The caller
/// writes the record.
pub(super) fn withdraw(state: &mut dyn Update, record: &mut DiskRecord) -> Result<(), StateError> {
    state.delete(&keys::name(&record.name))?;
    quota::remove_disk(state, record)?;
    super::leases::end_attachments(state, record).map(drop)
}

/// Destroys a disk that is ready or in the trash, whatever protects it.
pub(super) fn discard(
    state: &mut dyn Update,
    index: u64,
    mut record: DiskRecord,
) -> Result<RootOutcome, Stop> {
    let disk = record.disk;
    match record.state {
        DiskState::Ready => withdraw(state, &mut record)?,
        DiskState::Trashed => trash::release(state, index, &mut record)?,
        DiskState::Deleting => unreachable!("a disk is destroyed once"),
    }
    buckets::remove(state, &record)?;
    shares::remove(state, &record)?;
    super::paths::remove_disk(state, disk)?;
    domains::remove(state, index, &record)?;
    state.delete(&keys::disk_access(disk))?;
    record.state = DiskState::Deleting;
    record.generation.0 += 1;
    tables::write_disk(state, &record)?;
    let deleted = shares::as_deleted(state, record.clone())?;
    if reclaim::delete_disk(state, index, &record)? {
        domains::retain(state, &record)?;
    } else {
        drop_pending(state, index, disk)?;
    }
    Ok(RootOutcome::Disk(deleted))
}

/// Has every shard drop a deleted disk.
pub(super) fn drop_pending(
    state: &mut dyn Update,
    index: u64,
    disk: VirtualDiskId,
) -> Result<(), Stop> {
    // The drop raises the floor to the highest: what was pending is overtaken.
    for (key, _) in tables::rows(state, &keys::pending_of(keys::PENDING_FLOOR, disk))? {
        state.delete(&key)?;
    }
    let shards = tables::every_shard(state)?;
    for group in &shards {
        state.put(&keys::pending(keys::PENDING_DROP, disk, *group), &[])?;
    }
    if shards.is_empty() {
        forget(state, index, disk)?;
    }
    Ok(())
}

/// `DiskDropped`.
pub(super) fn dropped(
    state: &mut dyn Update,
    index: u64,
    disk: VirtualDiskId,
    group: GroupId,
) -> Result<RootOutcome, Stop> {
    let key = keys::pending(keys::PENDING_DROP, disk, group);
    if state.get(&key)?.is_some() {
        state.delete(&key)?;
        if tables::rows(state, &keys::pending_of(keys::PENDING_DROP, disk))?.is_empty() {
            forget(state, index, disk)?;
        }
    }
    Ok(RootOutcome::Done)
}

/// Nothing of the disk is left anywhere.
fn forget(state: &mut dyn Update, index: u64, disk: VirtualDiskId) -> Result<(), Stop> {
    let nonce_key = keys::nonce_of(disk);
    if let Some(nonce) = tables::read_number(state, &nonce_key)? {
        state.delete(&keys::creation(nonce))?;
        state.delete(&nonce_key)?;
    }
    for (key, _) in tables::rows(state, &keys::newest_attaches(disk))? {
        state.delete(&key)?;
    }
    state.delete(&keys::cut(disk))?;
    trash::rows::forget(state, disk)?;
    if let Some(record) = tables::disk(state, disk)? {
        clients::forget(state, &record)?;
        domains::forget(state, &record)?;
        super::key_rings::leave(state, &record)?;
        reclaim::forget_disk(state, index, &record)?;
    }
    state.delete(&keys::options(disk))?;
    state.delete(&keys::disk(disk))?;
    Ok(())
}
