//! What the index does by itself: merges, rebuilds, and a check of the footers that an open skipped.
//!
//! Invariants: a pool without runs sets no timer and makes no file call here; a segment whose footer is
//! damaged is compacted, which verifies each of its blobs.
//! Does not: write runs for newly finished segments; the flush does, so that no merge delays it.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join;
use hedgerow_env::{BlobName, DiskError, event};

use super::disk_index::DiskIndex;
use super::run::Cursor;
use crate::blocking_file::Io;
use crate::extent::{FetchError, Footer};

/// Between two footers: 1 TiB is checked in about three minutes, with the disk mostly left to clients.
const CHECK_PAUSE: Duration = Duration::from_millis(10);
/// After the device failed a read.
const FAULT_PAUSE: Duration = Duration::from_secs(1);

impl DiskIndex {
    /// Runs for as long as the pool is open. `unchecked` are the segments that were opened from runs.
    pub(crate) async fn run(&self, unchecked: Vec<u64>) {
        let merge = async {
            loop {
                self.work.notified().await;
                drop(self.rebuild_now().await);
            }
        };
        let estimated = unchecked.into_iter();
        let estimated = estimated.filter(|segment| self.extents.is_estimated(*segment));
        join(self.check(estimated.collect()), merge).await;
    }

    /// Has the runs looked at soon, after entries have died.
    pub(crate) fn merge_soon(&self) {
        if self.has_runs() {
            self.work.notify_one();
        }
    }

    /// Rebuilds and merges what is due, and keeps others from it until the result is dropped.
    pub(crate) async fn rebuild_now(&self) -> tokio::sync::MutexGuard<'_, ()> {
        let rewriting = self.rewriting.lock().await;
        if self.journal.is_stopped().is_none()
            && let Err(error) = self.rewrite().await
        {
            event!(self.env, Error, "disk", "{error}");
            self.journal.stop(&error.to_string());
        }
        rewriting
    }

    /// Returns when nothing is written any more. The journal has stopped.
    pub(crate) async fn close(&self) {
        if self.has_runs() {
            self.interrupt.store(true, Ordering::Relaxed);
            drop(self.rewriting.lock().await);
        }
    }

    /// Reads each footer, to correct the estimate of how many bytes are dead. The scrub checks the others.
    async fn check(&self, mut segments: VecDeque<u64>) {
        while let Some(segment) = segments.pop_front() {
            self.env.sleep(CHECK_PAUSE).await;
            if self.journal.is_stopped().is_some() {
                return;
            }
            if self.recount(segment).await.is_err() {
                segments.push_back(segment);
                self.env.sleep(FAULT_PAUSE).await;
            }
        }
    }

    /// Replaces the estimate of a segment's dead bytes, if it has one and its footer is sound.
    pub(super) async fn recount(&self, segment: u64) -> Result<(), DiskError> {
        if !self.extents.is_estimated(segment) {
            return Ok(());
        }
        match self.extents.footer(segment, Io::Async).await {
            Ok(footer) => {
                let more_live = self.extents.recount(&footer);
                self.memtable().count_on_disk(0, more_live);
                Ok(())
            }
            Err(FetchError::Moved | FetchError::Damaged) => Ok(()),
            Err(FetchError::Disk(error)) => Err(error),
        }
    }

    /// A segment's footer, or what a scan finds in its place. Damaged if that lacks a live entry.
    pub(super) async fn footer_or_scan(&self, segment: u64, io: Io) -> Result<Footer, FetchError> {
        match self.extents.footer(segment, io).await {
            Err(FetchError::Damaged) => self.extents.scan_for_footer(segment, io).await,
            footer => footer,
        }
    }

    pub(super) fn names_lost(&self, segment: u64) -> DiskError {
        DiskError::Device {
            path: self.extents.path(segment),
            operation: "index",
            reason: "its entries, its footer and its index are all damaged. Restart the node: it \
                     then fetches the lost blobs from other members"
                .to_owned(),
        }
    }

    /// Ordinals and names of a segment's live entries; `None` if they cannot be read now.
    pub(crate) async fn live_entries(&self, segment: u64) -> Option<Vec<(u32, BlobName)>> {
        if let Some(live) = self.extents.live_entries(segment) {
            return Some(live);
        }
        match self.extents.footer(segment, Io::Async).await {
            Ok(footer) => {
                let all = footer.entries();
                let live = all.filter(|found| self.extents.is_live(segment, found.place.ordinal));
                let live = live.map(|found| (found.place.ordinal, found.meta.name));
                Some(live.collect())
            }
            Err(FetchError::Moved) => Some(Vec::new()),
            Err(FetchError::Disk(_)) => None,
            Err(FetchError::Damaged) => {
                // This reads a whole run, so the names are kept until the segment is gone.
                self.extents
                    .set_names(segment, self.names_in_run(segment).await?);
                self.extents.live_entries(segment)
            }
        }
    }

    async fn names_in_run(&self, segment: u64) -> Option<Vec<(u32, BlobName)>> {
        let parts = self.parts();
        let run = &parts.iter().find(|part| part.has(segment))?.run;
        let mut cursor = Cursor::new(run, BlobName::default(), Io::Async, None);
        let mut names = Vec::new();
        loop {
            let head = cursor.peek().await.map_err(|_| self.found_damaged(run));
            let Some(head) = head.ok()? else {
                return Some(names);
            };
            cursor.take(head);
            if head.segment == segment {
                names.push((head.ordinal, head.name));
            }
        }
    }
}
