//! What thin provisioning, deduplication and compression save, for one disk and for the cluster.
//!
//! The cluster's figure asks about every container, so it is measured only when asked for, in a task of
//! its own, and for at most a twentieth of the time. Callers get the newest figure with its age.
//!
//! Invariant: a figure covers every disk and every shard, or is not given.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use hedgerow_env::{Instant, TenantId};
use hedgerow_protocol::{
    AdminReply, DiskEntry, DiskState, DiskUsage, SavingsReport, Space, TAG_SHARING,
};
use tokio::sync::Notify;

use super::Surveyor;
use crate::admin::cluster::GROUP_TIMEOUT;
use crate::admin::lookup::{no_such_disk, owns, shown_disk_size};
use crate::control::AdminError;

/// How long a caller waits for a new figure before it takes the last one.
const WAIT: Duration = Duration::from_secs(1);
/// The same while there is none to take, and no measurement has failed.
const WAIT_FIRST: Duration = Duration::from_secs(3);
/// The least pause between measurements.
const PAUSE_MIN: Duration = Duration::from_secs(2);
/// The pause after a measurement, in multiples of the time that it took.
const PAUSE_FACTOR: u32 = 20;
/// For one disk that is asked about: below the client's time-out of 20 s.
const DISK_TIMEOUT: Duration = Duration::from_secs(10);
/// For each disk in the background: enough for tens of millions of blobs that have no counters yet.
const BACKGROUND_TIMEOUT: Duration = Duration::from_secs(60);
/// Each disk takes a request to every shard.
pub(super) const DISKS_AT_ONCE: usize = 4;

/// The cluster's space, as this node measured it last.
#[derive(Default)]
pub(super) struct SavingsCache {
    state: Mutex<SavingsState>,
    measured: Notify,
}

#[derive(Default)]
struct SavingsState {
    is_measuring: bool,
    next_at: Option<Instant>,
    /// The figure, and when its measurement began.
    last: Option<(Space, Instant)>,
    /// The part of its logical bytes that only snapshots keep.
    snapshot_bytes: Option<u64>,
}

impl SavingsCache {
    fn state(&self) -> MutexGuard<'_, SavingsState> {
        self.state.lock().expect("no panic under this lock")
    }
}

impl SavingsState {
    /// Whether the caller is to start a measurement.
    fn begin(&mut self, now: Instant) -> bool {
        let is_due = !self.is_measuring && self.next_at.is_none_or(|next| next <= now);
        self.is_measuring |= is_due;
        is_due
    }

    fn end(&mut self, space: Option<Space>, began: Instant, now: Instant) {
        // A failure has mostly waited for a shard, which loads nobody.
        let busy = space.map_or(Duration::ZERO, |_| now.since(began));
        self.is_measuring = false;
        self.next_at = Some(now + PAUSE_MIN.max(busy * PAUSE_FACTOR));
        self.last = space.map(|space| (space, began)).or(self.last);
    }
}

/// After a revert, the map and the history both count a block that is stored once. Takes what
/// exceeds `own_bytes` out of `usage`. A deduplicating disk has counted that as references first.
fn count_once(usage: &mut DiskUsage, own_bytes: u64) {
    let excess = usage.logical_bytes().saturating_sub(own_bytes);
    let mut sharing = usage.sharing();
    let of_references = excess.min(sharing.referenced_bytes);
    sharing.referenced_bytes -= of_references;
    usage.used_bytes -= excess - of_references;
    usage.extensions.remove(TAG_SHARING);
    usage.set_sharing(sharing);
}

/// The space of a disk whose blobs sum up to `usage`.
fn space_of(entry: &DiskEntry, mut usage: DiskUsage) -> Space {
    let (record, policy) = (&entry.record, &entry.record.policy);
    let has_size = record.state == DiskState::Ready && !entry.options.is_bucket();
    if !policy.compression && !policy.deduplication && record.state == DiskState::Deleting {
        // A deleted disk that clones keep has no map by which to count its blocks once.
        usage.used_bytes = usage.used_bytes.min(usage.stored_bytes);
    }
    let size_bytes = shown_disk_size(entry);
    let mut space = Space::of(if has_size { size_bytes } else { 0 }, &usage);
    if policy.deduplication && !policy.compression {
        // Equal blocks within one write are stored once without a reference.
        space.unique_bytes -= std::mem::take(&mut space.compression_saved_bytes);
    }
    space
}

impl Surveyor {
    /// Reports the savings of one disk, or else of the cluster.
    pub(in crate::admin) async fn report_savings(
        self: &Arc<Self>,
        owner: Option<TenantId>,
        disk: Option<&str>,
    ) -> Result<AdminReply, AdminError> {
        Ok(AdminReply::Savings(match disk {
            Some(name) => self.disk_savings(owner, name).await?,
            None => self.cluster_savings().await,
        }))
    }

    /// The space of the disk `name`, measured now; with an `owner`, only if it is that tenant's.
    async fn disk_savings(
        &self,
        owner: Option<TenantId>,
        name: &str,
    ) -> Result<SavingsReport, AdminError> {
        let listed = self.groups.disk_entries(Some(name), GROUP_TIMEOUT).await?;
        let mut entries = listed.entries.into_iter();
        let entry = entries.find(|entry| owns(owner, &entry.record));
        let entry = entry.ok_or_else(|| no_such_disk(name))?;
        Ok(SavingsReport {
            space: Some(self.measure_space(&entry, DISK_TIMEOUT).await?.0),
            ..SavingsReport::default()
        })
    }

    /// The space of the cluster, after a new measurement if one is due and ends within [`WAIT`].
    pub(in crate::admin) async fn cluster_savings(self: &Arc<Self>) -> SavingsReport {
        let measured = self.savings.measured.notified();
        let (is_first, begins) = {
            let mut state = self.savings.state();
            (state.next_at.is_none(), state.begin(self.env.now()))
        };
        if begins {
            let this = Arc::clone(self);
            self.env.spawn("measure-savings", async move {
                let began = this.env.now();
                let found = this.measure_cluster().await.ok();
                let mut state = this.savings.state();
                state.snapshot_bytes = found.map(|(_, bytes)| bytes).or(state.snapshot_bytes);
                state.end(found.map(|(space, _)| space), began, this.env.now());
                drop(state);
                this.savings.measured.notify_waiters();
            });
        }
        if begins || is_first {
            let wait = if is_first { WAIT_FIRST } else { WAIT };
            self.env.timeout(wait, measured).await.ok();
        }
        let last = self.savings.state().last;
        let age = last.map_or(Duration::ZERO, |(_, began)| self.env.now().since(began));
        let mut report = SavingsReport {
            space: last.map(|(space, _)| space),
            age_ms: u64::try_from(age.as_millis()).unwrap_or(u64::MAX),
            ..SavingsReport::default()
        };
        if let Some(bytes) = self.savings.state().snapshot_bytes {
            report.set_snapshot_bytes(bytes);
        }
        report
    }

    /// Every disk, with the deleted ones that the trash or clones keep.
    pub(super) async fn stored_disks(&self) -> Result<Vec<DiskEntry>, AdminError> {
        let mut entries = self.groups.disk_entries(None, GROUP_TIMEOUT).await?.entries;
        let view = self.groups.cluster_view(GROUP_TIMEOUT).await?;
        if view.state.has_retained() {
            entries.extend(self.groups.retained_disks(GROUP_TIMEOUT).await?);
            // A disk that was deleted between the two queries is in both lists.
            entries.sort_by_key(|entry| entry.record.disk);
            entries.dedup_by_key(|entry| entry.record.disk);
        }
        Ok(entries)
    }

    /// Also returns what only snapshots keep.
    async fn measure_cluster(&self) -> Result<(Space, u64), AdminError> {
        let entries = self.stored_disks().await?;
        let orphans = self.groups.orphan_usage(BACKGROUND_TIMEOUT).await?;
        let sum = Space {
            unique_bytes: orphans.plain_bytes,
            compression_saved_bytes: orphans.plain_bytes.saturating_sub(orphans.stored_bytes),
            stored_bytes: orphans.stored_bytes,
            ..Space::default()
        };
        let spaces = stream::iter(entries)
            .map(|entry| async move { self.measure_space(&entry, BACKGROUND_TIMEOUT).await })
            .buffer_unordered(DISKS_AT_ONCE);
        let add = |(mut sum, kept): (Space, u64), (space, own): (Space, u64)| async move {
            sum += space;
            Ok((sum, kept + own))
        };
        spaces.try_fold((sum, 0), add).await
    }

    /// Also returns what only the disk's snapshots keep.
    pub(super) async fn measure_space(
        &self,
        entry: &DiskEntry,
        timeout: Duration,
    ) -> Result<(Space, u64), AdminError> {
        let (record, began) = (&entry.record, self.env.now());
        let mut usage = self.groups.disk_usage(record, timeout).await?;
        let snapshot_bytes = match (entry.ancestry().has_history, record.state) {
            (false, _) => Some(0),
            (true, DiskState::Ready | DiskState::Trashed) => {
                let measured = Box::pin(self.measure_history(record));
                let left = timeout.saturating_sub(self.env.now().since(began));
                let tally = self.env.timeout(left, measured).await.map_err(|_| {
                    let name = record.label();
                    AdminError::TryAgain(format!("measuring the snapshots of {name} timed out"))
                })??;
                count_once(&mut usage, tally.own_bytes);
                Some(tally.space.snapshot_bytes)
            }
            // A deleted disk is kept for the snapshots that have clones.
            (true, DiskState::Deleting) => None,
        };
        let space = space_of(entry, usage);
        Ok((space, snapshot_bytes.unwrap_or(space.logical_bytes)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Instant {
        Instant::default() + Duration::from_secs(seconds)
    }

    #[test]
    fn a_slow_measurement_is_repeated_rarely_and_a_failure_keeps_its_figure() {
        let (mut state, space) = (SavingsState::default(), Space::default());
        assert!(state.begin(at(0)));
        assert!(!state.begin(at(1)), "one runs at a time");
        state.end(Some(space), at(0), at(10));
        assert!(!state.begin(at(209)));
        assert!(state.begin(at(210)));
        state.end(None, at(210), at(270));
        assert_eq!(state.last, Some((space, at(0))));
        assert!(state.begin(at(272)));
    }
}
