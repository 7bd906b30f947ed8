//! [`DiskIndex`]: the memtable of a pool together with its runs on disk.
//!
//! A run lists the entries of some finished segments. It is derived from their footers and holds no
//! deletions, which are in the dead maps. So a run is valid for as long as its segment is unchanged,
//! whichever build ran meanwhile, and a segment without a valid run is read from its footer.
//!
//! Invariants: a segment belongs to one run at most, which lists all its live entries; the live entries
//! of every other segment are in the memtable or hidden. Locks: memtable, then view, then extents.
//! Does not: search (`lookup`) or write runs (`rewrite`). Layout: `docs/format/index.md`.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use hedgerow_env::{BlobName, ContainerId, DiskError, Env, Sequence, WriterId, event};
use tokio::sync::Notify;

use super::cache::Cache;
use super::format::{run_number, run_path};
use super::rewrite::TEMPORARY_SUFFIX;
use super::run::{PageCache, Run, pages, remove_if_present};
use super::{Budget, Entry, Index};
use crate::extent::{ByStream, Extents, Listing, Progress, Summary};
use crate::journal::Journal;

/// Dead maps read at once at open.
const OPENS_IN_FLIGHT: usize = 16;

/// A run with the segments that belong to it.
#[derive(Clone)]
pub(super) struct Part {
    pub(super) run: Arc<Run>,
    /// Ascending.
    pub(super) segments: Arc<[u64]>,
}

impl Part {
    pub(super) fn has(&self, segment: u64) -> bool {
        self.segments.binary_search(&segment).is_ok()
    }
}

/// All runs at one time. Every change makes a new value.
pub(super) type Parts = Arc<Vec<Part>>;

/// The present runs, and what was learnt by reading them.
pub(super) struct View {
    pub(super) parts: Parts,
    /// The records of names that were looked up lately.
    pub(super) results: Cache<BlobName, Vec<Entry>>,
    /// No run has this or a higher sequence. Sequences rise, so this answers for new blobs.
    pub(super) absent_from: Cache<(ContainerId, WriterId), Sequence>,
}

/// The blob index of one pool.
pub(crate) struct DiskIndex {
    budget: Mutex<Budget>,
    pub(crate) memtable: Arc<Mutex<Index>>,
    pub(super) env: Env,
    pub(super) extents: Arc<Extents>,
    /// Stopped when a run cannot be written.
    pub(super) journal: Journal,
    pub(super) pages: PageCache,
    view: Mutex<View>,
    /// Held while runs are merged or rebuilt.
    pub(super) rewriting: tokio::sync::Mutex<()>,
    /// Wakes the merger.
    pub(super) work: Notify,
    /// Tells a merge to give way.
    pub(super) interrupt: AtomicBool,
    pub(super) next_run: AtomicU64,
    /// Free space that runs leave to the pool's other users.
    pub(crate) spare_bytes: AtomicU64,
    file_bytes: AtomicU64,
}

impl DiskIndex {
    pub(crate) fn budget(&self) -> Budget {
        *self.budget.lock().expect("no panic under this lock")
    }

    /// Keeps within the share of `tuning` from now on, if that is less.
    pub(crate) fn limit_memory(&self, tuning: &hedgerow_env::Tuning) {
        let budget = self.budget().min(Budget::new(tuning));
        *self.budget.lock().expect("no panic under this lock") = budget;
        self.extents.limit_entries(budget.segment_entries());
        let limit = budget.cache_bytes(self.extents.table_bytes());
        pages(&self.pages).set_limit(limit);
        let mut view = self.view();
        view.results.set_limit(budget.results_bytes());
        view.absent_from.set_limit(budget.results_bytes());
    }

    pub(crate) fn new(env: &Env, extents: Arc<Extents>, journal: Journal) -> Self {
        let budget = Budget::new(env.tuning());
        Self {
            budget: Mutex::new(budget),
            memtable: Arc::default(),
            env: env.clone(),
            extents,
            journal,
            pages: Mutex::new(Cache::new(budget.cache_bytes(0))),
            view: Mutex::new(View {
                parts: Parts::default(),
                results: Cache::new(budget.results_bytes()),
                absent_from: Cache::new(budget.results_bytes()),
            }),
            rewriting: tokio::sync::Mutex::default(),
            work: Notify::new(),
            interrupt: AtomicBool::new(false),
            next_run: AtomicU64::new(1),
            spare_bytes: AtomicU64::new(0),
            file_bytes: AtomicU64::new(0),
        }
    }

    pub(crate) fn memtable(&self) -> MutexGuard<'_, Index> {
        (self.memtable.lock()).expect("nobody panics while holding the index")
    }

    pub(super) fn view(&self) -> MutexGuard<'_, View> {
        (self.view.lock()).expect("nobody panics while holding the runs")
    }

    pub(super) fn parts(&self) -> Parts {
        Arc::clone(&self.view().parts)
    }

    pub(crate) fn has_runs(&self) -> bool {
        !self.view().parts.is_empty()
    }

    /// What the runs take on disk.
    pub(crate) fn file_bytes(&self) -> u64 {
        self.file_bytes.load(Ordering::Relaxed)
    }

    /// What the index holds in memory between calls.
    pub(crate) fn memory_bytes(&self) -> u64 {
        let memtable = self.memtable().memory_bytes();
        let results = {
            let view = self.view();
            view.results.bytes() + view.absent_from.bytes()
        };
        memtable + results + pages(&self.pages).bytes() + self.extents.table_bytes()
    }

    /// Opens the segments that have a valid run, and returns their numbers in ascending order.
    pub(crate) async fn open_runs(
        &self,
        listing: &Listing,
        noted: ByStream<Progress>,
    ) -> Result<Vec<u64>, DiskError> {
        let (runs, newest) = self.read_runs(&listing.other_files).await?;
        let present = newest.into_values();
        let present = present.filter(|(_, summary)| listing.has_segment(summary.number));
        let opening = stream::iter(present.collect::<Vec<_>>()).map(|(run, summary)| async move {
            let number = summary.number;
            let live = self.extents.open_indexed(summary, noted).await?;
            Ok::<_, DiskError>(live.map(|live| (run, number, live)))
        });
        let opened: Vec<_> = opening.buffered(OPENS_IN_FLIGHT).try_collect().await?;
        let mut parts = Vec::new();
        for run in runs {
            let own = opened.iter().flatten().filter(|(of, ..)| *of == run.number);
            let segments: Arc<[u64]> = own.map(|(_, number, _)| *number).collect();
            if segments.is_empty() {
                remove_if_present(&self.env, &run.path).await?;
            } else {
                let run = Arc::new(run);
                parts.push(Part { run, segments });
            }
        }
        let mut indexed = Vec::new();
        for (_, number, (blobs, payload_bytes)) in opened.into_iter().flatten() {
            self.memtable().count_on_disk(blobs, payload_bytes);
            indexed.push(number);
        }
        if !parts.is_empty() {
            self.set_parts(&mut self.view(), parts);
        }
        Ok(indexed)
    }

    /// The runs among `files`, and for each segment the newest that lists it. Removes what is no run.
    async fn read_runs(
        &self,
        files: &[String],
    ) -> Result<(Vec<Run>, BTreeMap<u64, (u64, Summary)>), DiskError> {
        let (directory, store) = (self.extents.directory(), self.extents.store());
        let (mut runs, mut newest) = (Vec::new(), BTreeMap::new());
        for name in files.iter().filter(|name| name.ends_with(TEMPORARY_SUFFIX)) {
            remove_if_present(&self.env, &format!("{directory}/{name}")).await?;
        }
        let mut numbers: Vec<u64> = files.iter().filter_map(|name| run_number(name)).collect();
        numbers.sort_unstable();
        for number in numbers {
            let next = number.saturating_add(1);
            self.next_run.store(next, Ordering::Relaxed);
            let path = run_path(directory, number);
            let Some((run, segments)) = Run::open(&self.env, store, number, path.clone()).await?
            else {
                event!(
                    self.env,
                    Warn,
                    "disk",
                    "{path} is unreadable; rebuilding it"
                );
                remove_if_present(&self.env, &path).await?;
                continue;
            };
            runs.push(run);
            for summary in segments {
                newest.insert(summary.number, (number, summary));
            }
        }
        Ok((runs, newest))
    }

    /// Gives its segments to `new`, and forgets segments that were removed. Returns the runs that are
    /// left with none.
    pub(super) fn install(&self, new: Option<Part>) -> Vec<Arc<Run>> {
        let mut memtable = self.memtable();
        if let Some(new) = &new
            && self.extents.set_indexed(&new.segments)
        {
            memtable.evict_segments(|segment| new.has(segment));
        }
        let mut view = self.view();
        let (mut parts, mut unused, mut is_changed) = (Vec::new(), Vec::new(), new.is_some());
        for part in view.parts.iter() {
            let mut segments = self.extents.existing(&part.segments);
            segments.retain(|segment| !new.as_ref().is_some_and(|new| new.has(*segment)));
            is_changed |= segments.len() != part.segments.len() || segments.is_empty();
            let run = Arc::clone(&part.run);
            if segments.is_empty() {
                unused.push(run);
            } else {
                let segments = segments.into();
                parts.push(Part { run, segments });
            }
        }
        if is_changed {
            parts.extend(new);
            self.set_parts(&mut view, parts);
        }
        unused
    }

    fn set_parts(&self, view: &mut View, parts: Vec<Part>) {
        let file_bytes = parts.iter().map(|part| part.run.file_bytes).sum();
        self.file_bytes.store(file_bytes, Ordering::Relaxed);
        view.parts = Arc::new(parts);
        view.results.clear();
        view.absent_from.clear();
        let limit = self.budget().cache_bytes(self.extents.table_bytes());
        pages(&self.pages).set_limit(limit);
    }
}
