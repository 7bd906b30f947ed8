//! `Create`: snapshots of one or several disks at one instant.
//!
//! Invariant: when a watermark is handed out, every writer below it has settled or is fenced.

use std::collections::BTreeSet;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{Generation, WriterId};
use hedgerow_protocol::{
    DiskRecord, Extensions, GROUP_DISKS_MAX, INCOMPLETE_PREFIX, LEVEL_CORRUPTION, NewSnapshots,
    RefusalKind, RootOutcome, RootRefusal, SnapshotId, SnapshotOutcome, SnapshotRecord,
    TAG_INCOMPLETE, TAG_MIRROR_POINT, check_snapshot_name,
};

use super::rows::{self, Summary};
use super::{clones, keys, live_disk, quota, schedule, snapshots_outcome};
use crate::root::keys::{Counter, PENDING_FLOOR, cut};
use crate::root::tables::{self, Stop, invalid, refusal};
use crate::root::{buckets, disks, shares, tenancy};
use crate::state::{StateError, Update, View};

const NOT_QUIESCENT: RootOutcome = RootOutcome::Snapshots(SnapshotOutcome::NotQuiescent);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Taker {
    User,
    /// Its points count against no quota.
    Mirror,
}

pub(super) fn create(
    state: &mut dyn Update,
    new: &NewSnapshots,
    taker: Taker,
) -> Result<RootOutcome, Stop> {
    check(new)?;
    let mut records = Vec::with_capacity(new.disks.len());
    for (disk, _) in &new.disks {
        let Some(record) = live_disk(state, *disk)? else {
            return Ok(NOT_QUIESCENT);
        };
        tenancy::check_owner(&record, new.owner)?;
        shares::check_complete(state, &record)?;
        records.push(record);
    }
    if let Some(made) = made_with(state, new)? {
        for snapshot in made.iter().filter(|_| new.is_scheduled) {
            schedule::note_taken(state, snapshot.id.disk, new.created)?;
        }
        return Ok(snapshots_outcome(made));
    }
    for record in &records {
        if state.get(&keys::name(record.disk, &new.name))?.is_some() {
            let (disk, name) = (&record.name, &new.name);
            let message = format!("disk {disk} already has a snapshot called {name:?}");
            return Err(refusal(RefusalKind::EXISTS, message));
        }
    }
    if taker == Taker::User {
        quota::check_room(state, &records)?;
        for record in &records {
            crate::root::mirrors::check_not_partial(state, record)?;
        }
    }
    for (record, (_, generation)) in records.iter().zip(&new.disks) {
        if !is_quiescent(state, record, *generation, new.nonce)? {
            return Ok(NOT_QUIESCENT);
        }
    }
    // Prunes and reverts end when the last shard reports, so there must be one.
    if tables::table(state)?.shards.is_empty() {
        return Ok(NOT_QUIESCENT);
    }
    let watermark = WriterId(tables::next_number(state, Counter::Writer)?);
    let made = records
        .iter()
        .map(|disk| add(state, disk, watermark, new, taker));
    Ok(snapshots_outcome(made.collect::<Result<_, _>>()?))
}

fn check(new: &NewSnapshots) -> Result<(), RootRefusal> {
    check_snapshot_name("snapshot", &new.name).map_err(invalid)?;
    disks::check_description(&new.description)?;
    if !(1..=GROUP_DISKS_MAX).contains(&new.disks.len()) {
        let reason = format!("name 1 to {GROUP_DISKS_MAX} disks to snapshot at one instant");
        return Err(invalid(reason));
    }
    let distinct: BTreeSet<_> = new.disks.iter().map(|(disk, _)| disk).collect();
    if distinct.len() < new.disks.len() {
        return Err(invalid("a disk is named twice"));
    }
    Ok(())
}

/// The snapshots that an earlier attempt made.
pub(super) fn made_with(
    view: &dyn View,
    new: &NewSnapshots,
) -> Result<Option<Vec<SnapshotRecord>>, Stop> {
    let mut made = Vec::new();
    for (disk, _) in &new.disks {
        let key = keys::nonce(*disk, new.nonce);
        made.extend(rows::snapshot_at(view, *disk, &key)?);
    }
    let Some(first) = made.first() else {
        return Ok(None);
    };
    let is_one_instant = made
        .iter()
        .all(|one| one.id.watermark == first.id.watermark);
    if made.len() < new.disks.len() || !is_one_instant {
        let reason = "this request's nonce was used for other snapshots, or some of its snapshots \
                      have been deleted";
        return Err(invalid(reason).into());
    }
    Ok(Some(made))
}

/// Whether the holders that paused under `generation` are the only writers that are not fenced.
fn is_quiescent(
    view: &dyn View,
    disk: &DiskRecord,
    generation: Generation,
    nonce: u64,
) -> Result<bool, StateError> {
    let summary = Summary::read(view, disk.disk)?;
    // A delayed copy of a command whose snapshot has been deleted must not bring it back.
    let is_spent = summary.last_create == (nonce, generation);
    let is_paused = disk.generation == generation || active(Mutant::SnapshotIgnoresGeneration);
    Ok(is_paused
        && !is_spent
        && (disk.attachments.len() == 1 || disk.policy.clustered && !disk.attachments.is_empty())
        && !summary.ancestry.is_reverting
        && !rows::has(view, PENDING_FLOOR, disk.disk)?
        && view.get(&cut(disk.disk))?.is_none())
}

fn add(
    state: &mut dyn Update,
    record: &DiskRecord,
    watermark: WriterId,
    new: &NewSnapshots,
    taker: Taker,
) -> Result<SnapshotRecord, StateError> {
    let disk = record.disk;
    let id = SnapshotId { disk, watermark };
    let mut snapshot = SnapshotRecord {
        id,
        name: new.name.clone(),
        nonce: new.nonce,
        size_bytes: record.size_bytes,
        created: new.created,
        expires: new.expires,
        is_scheduled: new.is_scheduled,
        description: new.description.clone(),
        holds: Vec::new(),
        clones: 0,
        is_deleted: false,
        extensions: Extensions::default(),
    };
    if taker == Taker::Mirror {
        snapshot.extensions.set(TAG_MIRROR_POINT, Vec::new());
    }
    if record.description.starts_with(INCOMPLETE_PREFIX)
        && tables::feature_level(state)? >= LEVEL_CORRUPTION
    {
        snapshot.extensions.set(TAG_INCOMPLETE, Vec::new());
    }
    buckets::note_totals(state, record, &mut snapshot)?;
    shares::note_totals(state, record, &mut snapshot)?;
    quota::add(state, record, &snapshot)?;
    let mut summary = Summary::read(state, disk)?;
    if new.is_scheduled {
        let superseded = rows::newest(state, keys::SCHEDULED, disk)?;
        rows::set(state, &keys::of_snapshot(keys::SCHEDULED, id), true)?;
        rows::review_expiry(state, superseded)?;
        schedule::note_taken(state, disk, new.created)?;
    }
    if clones::live_parent(&summary).is_some() {
        rows::set(state, &keys::of_snapshot(keys::DEPENDENT, id), true)?;
    }
    rows::write_snapshot(state, &snapshot)?;
    tables::write_number(state, &keys::name(disk, &new.name), watermark.0)?;
    tables::write_number(state, &keys::nonce(disk, new.nonce), watermark.0)?;
    summary.revise(state, disk)?;
    summary.ancestry.snapshots += 1;
    summary.last_create = (new.nonce, record.generation);
    summary.write(state, record)?;
    if new.is_scheduled {
        super::tiers::review(state, disk, true)?;
        snapshot = rows::snapshot(state, id)?.unwrap_or(snapshot);
    }
    Ok(snapshot)
}
