//! The mapped bytes of the disks with history or a parent, for their reports.
//!
//! The blobs of such a disk count its history and miss what it inherits, so its map is walked.
//! Invariant: a list takes a bounded time. A disk that did not get its turn has a recent figure, or
//! none, and goes first in the next list.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use futures_util::{FutureExt as _, StreamExt as _, stream};
use hedgerow_env::{Instant, VirtualDiskId};
use hedgerow_protocol::{DiskEntry, DiskRecord};

use super::Surveyor;

/// As long as a report waits for the shards' sums.
const FULL_TIMEOUT: Duration = Duration::from_secs(4);
/// For all disks of a list together, so that a page of clones is not slow.
const BRIEF_TIMEOUT: Duration = Duration::from_secs(1);
/// Disks that are measured at a time; each asks about several containers at once.
const DISKS_AT_ONCE: usize = 4;
/// A list shows an earlier figure for this long.
const RECENT: Duration = Duration::from_secs(600);
/// More than the disks that one list can hold.
const REMEMBERED_MAX: usize = 32_768;

/// How much time reports spend on these disks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::admin) enum Measuring {
    /// For one disk that is asked about.
    Fully,
    /// For a list, or beside a change.
    Briefly,
    /// Not at all.
    Skip,
}

/// What this node has measured of late.
#[derive(Debug, Default)]
pub(super) struct RecentUsage(Mutex<BTreeMap<VirtualDiskId, UsageSample>>);

#[derive(Debug, Clone, Copy, Default)]
struct UsageSample {
    last: Option<Instant>,
    /// The newest figure, and its time.
    measured: Option<(u64, Instant)>,
}

impl RecentUsage {
    fn disks(&self) -> MutexGuard<'_, BTreeMap<VirtualDiskId, UsageSample>> {
        self.0.lock().expect("no panic under this lock")
    }

    fn of(&self, disk: VirtualDiskId) -> UsageSample {
        self.disks().get(&disk).copied().unwrap_or_default()
    }

    fn change(&self, disk: VirtualDiskId, change: impl FnOnce(&mut UsageSample)) {
        let mut disks = self.disks();
        // The lowest id is the oldest disk, and the likeliest to be deleted.
        if disks.len() >= REMEMBERED_MAX && !disks.contains_key(&disk) {
            disks.pop_first();
        }
        change(disks.entry(disk).or_default());
    }
}

fn needs_measuring(entry: &DiskEntry) -> bool {
    let ancestry = entry.ancestry();
    ancestry.has_history || ancestry.parent.is_some()
}

impl Surveyor {
    /// The mapped bytes of those of `entries` whose blobs do not tell them; `None` if not known.
    pub(in crate::admin) async fn mapped_bytes(
        &self,
        entries: &[DiskEntry],
        measuring: Measuring,
    ) -> BTreeMap<VirtualDiskId, Option<u64>> {
        let wanted = entries.iter().filter(|entry| needs_measuring(entry));
        let mut disks: Vec<DiskRecord> = wanted.map(|entry| entry.record.clone()).collect();
        let ids: Vec<VirtualDiskId> = disks.iter().map(|disk| disk.disk).collect();
        let began = self.env.now();
        if !disks.is_empty() && measuring != Measuring::Skip {
            disks.sort_by_cached_key(|disk| self.recent_usage.of(disk.disk).last);
            let all = stream::iter(disks).for_each_concurrent(DISKS_AT_ONCE, |disk| async move {
                self.remember_mapped(&disk).await;
            });
            let timeout = match measuring {
                Measuring::Fully => FULL_TIMEOUT,
                Measuring::Briefly | Measuring::Skip => BRIEF_TIMEOUT,
            };
            self.env.timeout(timeout, all.boxed()).await.ok();
        }
        let age_max = match entries {
            [_] => Duration::ZERO,
            _ => RECENT,
        };
        let figure = |disk| {
            let (bytes, at) = self.recent_usage.of(disk).measured?;
            (at + age_max >= began).then_some(bytes)
        };
        ids.into_iter().map(|disk| (disk, figure(disk))).collect()
    }

    async fn remember_mapped(&self, disk: &DiskRecord) {
        let (recent, began) = (&self.recent_usage, self.env.now());
        recent.change(disk.disk, |attempts| attempts.last = Some(began));
        if let Ok(space) = self.measure_mapped(disk).await {
            let measured = Some((space.mapped_bytes, self.env.now()));
            recent.change(disk.disk, |attempts| attempts.measured = measured);
        }
    }
}
