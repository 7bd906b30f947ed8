//! `SetSchedule`, and which schedules are due.
//!
//! Does not: take snapshots. The scheduler in `core/node` does, with `Create`.

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{TenantId, VirtualDiskId, WallTime};
use hedgerow_protocol::{
    KeepTiers, RootOutcome, RootRefusal, Schedule, SnapshotAnswer, TIERED_SNAPSHOTS_MAX, encode,
};

use super::rows::{self, Summary, Timer};
use super::{delete, keys, live_disk};
use crate::root::tables::{self, Stop, invalid};
use crate::root::{self, disks, options, tenancy};
use crate::state::{StateError, Update, View};

/// Disks of one answer: at most 2 MiB.
const DUE_MAX: usize = 1000;
/// If the cluster's time is at most this far behind a timer's last run, the timer does not fire
/// until the time has caught up. Replicas apply this rule, so no release may change the value.
const CLOCK_ERROR_MS_MAX: u64 = 3_600_000;
/// A timer that is at most this far ahead is waited for, so that a leader whose clock lags a little
/// adds no snapshot to an interval that is over.
const CLOCK_LAG_MS_MAX: u64 = 10_000;

/// Names the snapshot of the interval that starts at `start`, such as `auto-20261226T130000Z`.
#[must_use]
pub fn scheduled_name(start: WallTime) -> String {
    let time = start.to_string().replace(['-', ':'], "");
    let seconds = time.split_once('.').map_or(&*time, |(seconds, _)| seconds);
    format!("auto-{seconds}Z")
}

/// `SetSchedule`.
pub(super) fn set(
    state: &mut dyn Update,
    disk: VirtualDiskId,
    owner: Option<TenantId>,
    revision: u64,
    (schedule, tiers): (Option<Schedule>, KeepTiers),
) -> Result<RootOutcome, Stop> {
    if let Some(schedule) = &schedule {
        schedule.check().map_err(invalid)?;
        tiers.check_for_snapshots(schedule).map_err(invalid)?;
    }
    let record = disks::ready(state, disk)?;
    tenancy::check_owner(&record, owner)?;
    let mut row = options::read(state, disk)?;
    let mut summary = Summary::read(state, disk)?;
    let is_unchanged =
        (summary.ancestry.schedule, summary.ancestry.keep_tiers()) == (schedule, tiers);
    if row.revision != revision {
        if is_unchanged && row.revision == revision.saturating_add(1) {
            return Ok(RootOutcome::Disk(record));
        }
        let revision = row.revision;
        return Err(RootRefusal::OptionsChanged { revision }.into());
    }
    let gains_tiers = !tiers.is_empty() && summary.ancestry.keep_tiers().is_empty();
    if gains_tiers && summary.ancestry.snapshots > TIERED_SNAPSHOTS_MAX {
        let text = format!(
            "a disk with more than {TIERED_SNAPSHOTS_MAX} snapshots cannot have tiers: thin them \
             out with `hedgerow snapshot expire` first"
        );
        return Err(invalid(text).into());
    }
    row.revision = revision.saturating_add(1);
    state.put(&root::keys::options(disk), &encode(&row))?;
    if is_unchanged {
        return Ok(RootOutcome::Disk(record));
    }
    summary.ancestry.schedule = schedule;
    summary.ancestry.set_keep_tiers(tiers);
    summary.write(state, &record)?;
    super::tiers::review(state, disk, false)?;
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

/// Whether the time has stepped back from the timer, into an interval that has no snapshot.
/// The timer stays ahead after such a step, so only the snapshot's name shows that it was taken.
fn is_due_after_step_back(
    view: &dyn View,
    disk: VirtualDiskId,
    timer: Timer,
    now: WallTime,
) -> Result<bool, StateError> {
    let ahead_ms = timer.last.map_or(0, |last| last.0.saturating_sub(now.0));
    if ahead_ms <= CLOCK_LAG_MS_MAX || active(Mutant::ScheduleWaitsForClock) {
        return Ok(false);
    }
    let name = scheduled_name(WallTime(now.0 - now.0 % timer.every_ms.max(1)));
    Ok(view.get(&keys::name(disk, &name))?.is_none())
}

/// Answers `Due`.
pub(super) fn due(view: &dyn View, now: WallTime) -> Result<SnapshotAnswer, StateError> {
    let mut due = Vec::new();
    for (key, row) in tables::rows(view, &[keys::SCHEDULE])? {
        let (disk, timer) = (keys::disk_in(&key)?, Timer::decode(&row)?);
        let is_due = is_due(timer, now) || is_due_after_step_back(view, disk, timer, now)?;
        // A schedule rests in the trash, and must not take the place of a live one.
        if is_due && live_disk(view, disk)?.is_some() {
            due.push(disk);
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
