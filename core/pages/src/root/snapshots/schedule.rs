//! `SetSchedule`, and which schedules are due.
//!
//! Does not: take snapshots. The scheduler in `core/node` does, with `Create`.

use hedgerow_env::{TenantId, VirtualDiskId, WallTime};
use hedgerow_protocol::{RootOutcome, RootRefusal, Schedule, SnapshotAnswer, encode};

use super::rows::{self, Summary, Timer};
use super::{delete, keys, live_disk};
use crate::root::tables::{self, Stop, invalid};
use crate::root::{self, disks, options, tenancy};
use crate::{StateError, Update, View};

/// Disks of one answer: at most 2 MiB.
const DUE_MAX: usize = 1000;
/// A snapshot from further in the future was taken by a wrong clock, and must not stop its schedule
/// until then. A nearer one is waited for, so that clocks which differ do not repeat an interval.
const CLOCK_ERROR_MS_MAX: u64 = 3_600_000;

/// `SetSchedule`.
pub(super) fn set(
    state: &mut dyn Update,
    disk: VirtualDiskId,
    owner: Option<TenantId>,
    revision: u64,
    schedule: Option<Schedule>,
) -> Result<RootOutcome, Stop> {
    if let Some(schedule) = &schedule {
        schedule.check().map_err(invalid)?;
    }
    let record = disks::ready(state, disk)?;
    tenancy::check_owner(&record, owner)?;
    let mut row = options::read(state, disk)?;
    let mut summary = Summary::read(state, disk)?;
    let is_unchanged = summary.ancestry.schedule == schedule;
    if row.revision != revision {
        if is_unchanged && row.revision == revision.saturating_add(1) {
            return Ok(RootOutcome::Disk(record));
        }
        let revision = row.revision;
        return Err(RootRefusal::OptionsChanged { revision }.into());
    }
    row.revision = revision.saturating_add(1);
    state.put(&root::keys::options(disk), &encode(&row))?;
    if is_unchanged {
        return Ok(RootOutcome::Disk(record));
    }
    summary.ancestry.schedule = schedule;
    summary.write(state, &record)?;
    if let Some(Schedule { every_ms, .. }) = schedule {
        let newest = rows::newest(state, keys::SCHEDULED, disk)?;
        let newest = newest.map(|id| rows::snapshot(state, id)).transpose()?;
        let last = newest.flatten().map(|snapshot| snapshot.created);
        Timer { every_ms, last }.write(state, disk)?;
    } else {
        state.delete(&keys::of_disk(keys::SCHEDULE, disk))?;
    }
    Ok(RootOutcome::Disk(record))
}

/// The disk's schedule has its snapshot for the interval of `time`.
pub(super) fn note_taken(
    state: &mut dyn Update,
    disk: VirtualDiskId,
    time: WallTime,
) -> Result<(), StateError> {
    let row = state.get(&keys::of_disk(keys::SCHEDULE, disk))?;
    match row.as_deref().map(Timer::decode).transpose()? {
        Some(timer) if is_due(timer, time) => Timer {
            last: Some(time),
            ..timer
        }
        .write(state, disk),
        _ => Ok(()),
    }
}

fn is_due(timer: Timer, now: WallTime) -> bool {
    let interval = |time: WallTime| time.0 / timer.every_ms.max(1);
    timer.last.is_none_or(|last| {
        let is_near = last >= now && last.0 - now.0 <= CLOCK_ERROR_MS_MAX;
        interval(last) != interval(now) && !is_near
    })
}

/// Answers `Due`.
pub(super) fn due(view: &dyn View, now: WallTime) -> Result<SnapshotAnswer, StateError> {
    let mut due = Vec::new();
    for (key, row) in tables::rows(view, &[keys::SCHEDULE])? {
        if is_due(Timer::decode(&row)?, now) {
            due.push(keys::disk_in(&key)?);
        }
    }
    if due.len() > DUE_MAX {
        // Other ones each second, so that disks whose snapshots fail do not hide the rest.
        let first = now.0 / 1000 * DUE_MAX as u64 % due.len() as u64;
        due.rotate_left(usize::try_from(first).expect("below a length"));
        due.truncate(DUE_MAX);
    }
    let mut disks = Vec::with_capacity(due.len());
    for disk in due {
        let schedule = Summary::read(view, disk)?.ancestry.schedule;
        disks.extend(live_disk(view, disk)?.zip(schedule));
    }
    let has_expired = !delete::expired(view, now, 1)?.is_empty();
    Ok(SnapshotAnswer::Due { disks, has_expired })
}
