//! Writes runs: from the footers of newly finished segments, by merging, and in place of damaged ones.
//!
//! Invariants: a run lists every entry that is live in the dead map that it records, and is used only
//! with a dead map that includes that one; without free space nothing is written, and nothing fails;
//! any other failed write stops the pool.
//! Does not: change a segment, or the answer to any look-up.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use hedgerow_env::{BlobName, DiskError, event};

use super::budget::ENTRY_OVERHEAD_BYTES;
use super::disk_index::{DiskIndex, Part};
use super::format::{Head, encode_record, run_path};
use super::run::{Cursor, Run, RunWriter, remove_if_present};
use crate::blocking_file::Io;
use crate::codec::Writer;
use crate::extent::{FetchError, SegmentLoad, Stream, Summary};
use crate::progress_log::ProgressLog;
use crate::room::CLEANER_SEGMENTS;

/// Ends the name of a run that is being written.
pub(crate) const TEMPORARY_SUFFIX: &str = ".index-tmp";

/// What a run is made from.
#[derive(Clone, Copy)]
enum Source<'a> {
    /// Segments whose entries are in the memtable.
    Finished(&'a [u64]),
    /// Segments of a damaged run.
    Rebuilt(&'a [u64]),
    Merged(&'a [Part]),
}

/// Why no run was written.
enum NotWritten {
    /// Not now: something could not be read, or more urgent work came.
    Later,
    Disk(DiskError),
}

impl From<DiskError> for NotWritten {
    fn from(error: DiskError) -> Self {
        Self::Disk(error)
    }
}

/// Records of a run: those that still count, and all.
#[derive(Debug, Clone, Copy)]
struct Fill {
    live: u64,
    records: u64,
}

/// Which runs to merge next. Each run stays larger than all smaller ones together, so there are at most
/// log2 of them; one that is mostly dead is rewritten alone.
fn plan_merge(runs: &[Fill]) -> Vec<usize> {
    let mut by_size: Vec<usize> = (0..runs.len()).collect();
    by_size.sort_by_key(|at| runs[*at].live);
    let (mut smaller, mut count) = (0, 0);
    for (rank, at) in by_size.iter().enumerate() {
        if rank > 0 && smaller >= runs[*at].live {
            count = rank + 1;
        }
        smaller += runs[*at].live;
    }
    if count == 0 {
        let mostly_dead = runs.iter().position(|run| run.live * 2 < run.records);
        return Vec::from_iter(mostly_dead);
    }
    by_size.truncate(count);
    by_size
}

impl DiskIndex {
    /// The first of `segments` that are worth a run together, and whether they are.
    fn first_batch(&self, segments: Vec<SegmentLoad>) -> (Vec<u64>, bool) {
        let (mut batch, mut entries, mut bytes) = (Vec::new(), 0, 0);
        for segment in segments {
            batch.push(segment.number);
            entries += segment.live_entries;
            bytes += segment.footer_bytes + segment.entries * ENTRY_OVERHEAD_BYTES;
            if self.budget().is_run_due(entries, bytes) {
                return (batch, true);
            }
        }
        (batch, false)
    }

    /// Whether the memtable has enough entries of finished segments for a run.
    pub(crate) fn is_run_due(&self) -> bool {
        self.first_batch(self.extents.unindexed()).1
    }

    /// Moves such entries to runs. No flush or compaction may be under way.
    pub(crate) async fn write_due_runs(&self) -> Result<(), DiskError> {
        while self.is_run_due() {
            // A direct write enters its blobs in the memtable before its turn ends.
            let fresh = self.extents.turn(Stream::Fresh).await;
            let paged = self.extents.turn(Stream::Paged).await;
            let (segments, _) = self.first_batch(self.extents.unindexed());
            drop((fresh, paged));
            if !self.write(Source::Finished(&segments)).await? {
                break;
            }
            self.work.notify_one();
        }
        Ok(())
    }

    /// Rebuilds damaged runs and merges what is due. The caller holds `rewriting`.
    pub(super) async fn rewrite(&self) -> Result<(), DiskError> {
        let unused = self.install(None);
        self.remove(unused).await?;
        let mut log = None;
        loop {
            self.interrupt.store(false, Ordering::Relaxed);
            let parts = self.parts();
            let Some(damaged) = parts.iter().find(|part| part.run.is_damaged()) else {
                if self.merge_next().await? || self.interrupt.load(Ordering::Relaxed) {
                    continue;
                }
                return Ok(());
            };
            let (segments, _) = self.first_batch(self.extents.loads(&damaged.segments));
            if !self.write(Source::Rebuilt(&segments)).await? {
                return Ok(());
            }
            let left = damaged.segments.len() - segments.len();
            log.get_or_insert_with(|| ProgressLog::new(&self.env))
                .step(format_args!("{}: {left} segments to go", damaged.run.path));
            while self.merge_next().await? {}
        }
    }

    /// True if it merged.
    async fn merge_next(&self) -> Result<bool, DiskError> {
        let mut parts = Vec::clone(&self.parts());
        parts.retain(|part| !part.run.is_damaged());
        let fill = |part: &Part| Fill {
            live: (self.extents.loads(&part.segments).iter())
                .map(|segment| segment.live_entries)
                .sum(),
            records: part.run.root.records,
        };
        let plan = plan_merge(&parts.iter().map(fill).collect::<Vec<_>>());
        let inputs: Vec<Part> = plan.into_iter().map(|at| parts[at].clone()).collect();
        Ok(!inputs.is_empty() && self.write(Source::Merged(&inputs)).await?)
    }

    /// Writes and installs one run. False if that has to wait.
    async fn write(&self, source: Source<'_>) -> Result<bool, DiskError> {
        let (directory, store) = (self.extents.directory(), self.extents.store());
        let (name, mut numbers) = match source {
            Source::Finished(segments) => ("flush", segments.to_vec()),
            Source::Rebuilt(segments) => ("rewrite", segments.to_vec()),
            Source::Merged(parts) => {
                let segments = parts.iter().flat_map(|part| part.segments.iter());
                ("rewrite", segments.copied().collect())
            }
        };
        numbers.sort_unstable();
        if self.journal.is_stopped().is_some() || !self.has_room(source, &numbers).await? {
            return Ok(false);
        }
        // The next open would take an estimate in a summary for exact. A read error only skews a count.
        for number in &numbers {
            self.recount(*number).await.ok();
        }
        let temporary = format!("{directory}/{name}{TEMPORARY_SUFFIX}");
        let written = async {
            let mut segments = self.extents.summaries(&numbers);
            let page_bytes = self.budget().page_bytes();
            let mut writer = RunWriter::create(&self.env, &temporary, page_bytes).await?;
            match source {
                Source::Merged(parts) => self.merge(parts, &segments, &mut writer).await?,
                _ => self.sort(source, &mut segments, &mut writer).await?,
            }
            let number = self.next_run.fetch_add(1, Ordering::Relaxed);
            let named = (number, run_path(directory, number));
            Ok(Part {
                run: Arc::new(writer.finish(store, &segments, named).await?),
                segments: segments.iter().map(|segment| segment.number).collect(),
            })
        };
        match written.await {
            Ok(part) => self.remove(self.install(Some(part))).await.map(|()| true),
            Err(NotWritten::Later | NotWritten::Disk(DiskError::NoSpace { .. })) => {
                let removed = remove_if_present(&self.env, &temporary).await;
                removed.map(|()| false)
            }
            Err(NotWritten::Disk(error)) => Err(error),
        }
    }

    async fn has_room(&self, source: Source<'_>, segments: &[u64]) -> Result<bool, DiskError> {
        let live_bytes = |load: &SegmentLoad| {
            (load.footer_bytes / load.entries.max(1)) * load.live_entries + load.entries / 8
        };
        let bytes: u64 = self.extents.loads(segments).iter().map(live_bytes).sum();
        // A merge only saves time, so it leaves compaction its room.
        let is_optional = matches!(source, Source::Merged(_));
        let reserve = u64::from(is_optional) * CLEANER_SEGMENTS * self.extents.segment_bytes();
        let free = self.env.disk().free_bytes(self.extents.directory()).await?;
        Ok(free >= bytes + reserve + self.spare_bytes.load(Ordering::Relaxed))
    }

    /// Writes the live entries in the footers of `segments`, and drops those that have no sound footer.
    async fn sort(
        &self,
        source: Source<'_>,
        segments: &mut Vec<Summary>,
        writer: &mut RunWriter<'_>,
    ) -> Result<(), NotWritten> {
        let is_rebuild = matches!(source, Source::Rebuilt(_));
        let mut records = Writer::default();
        let mut order: Vec<(BlobName, Range<usize>)> = Vec::new();
        for segment in std::mem::take(segments) {
            let footer = match is_rebuild {
                true => self.footer_or_scan(segment.number, Io::Async).await,
                false => self.extents.footer(segment.number, Io::Async).await,
            };
            let footer = match footer {
                Ok(footer) => footer,
                Err(FetchError::Damaged) if is_rebuild => {
                    return Err(self.give_up(segment.number).await.into());
                }
                Err(FetchError::Moved | FetchError::Damaged) => continue,
                Err(FetchError::Disk(_)) => return Err(NotWritten::Later),
            };
            let entries = footer.entries();
            for found in entries.filter(|found| segment.is_live(found.place.ordinal)) {
                let start = records.0.len();
                encode_record(&mut records, &found);
                order.push((found.meta.name, start..records.0.len()));
            }
            segments.push(segment);
        }
        order.sort_unstable_by_key(|(name, range)| (*name, range.start));
        for (name, range) in order {
            writer.push(name, &records.0[range]).await?;
        }
        Ok(())
    }

    /// Only an open can tell the pool's owner that names are lost. Without its run, the next open scans
    /// the segment.
    async fn give_up(&self, segment: u64) -> DiskError {
        for part in self.parts().iter().filter(|part| part.has(segment)) {
            if let Err(error) = remove_if_present(&self.env, &part.run.path).await {
                return error;
            }
        }
        self.names_lost(segment)
    }

    async fn merge(
        &self,
        parts: &[Part],
        segments: &[Summary],
        writer: &mut RunWriter<'_>,
    ) -> Result<(), NotWritten> {
        let segments: BTreeMap<u64, &Summary> =
            (segments.iter().map(|segment| (segment.number, segment))).collect();
        let mut inputs: Vec<(&Part, Cursor<'_>, Option<Head>)> = Vec::new();
        for part in parts {
            let mut cursor = Cursor::new(&part.run, BlobName::default(), Io::Async, None);
            let head = self.next_of(part, &mut cursor).await?;
            inputs.push((part, cursor, head));
        }
        loop {
            let heads = inputs.iter().enumerate();
            let heads = heads.filter_map(|(at, (_, _, head))| Some((at, (*head)?)));
            let Some((at, lowest)) = heads.min_by_key(|(_, head)| head.name) else {
                return Ok(());
            };
            let (part, cursor, head) = &mut inputs[at];
            let record = cursor.take(lowest);
            let segment = segments.get(&lowest.segment);
            if part.has(lowest.segment) && segment.is_some_and(|it| it.is_live(lowest.ordinal)) {
                writer.push(lowest.name, &record).await?;
            }
            *head = self.next_of(part, cursor).await?;
        }
    }

    async fn next_of(
        &self,
        part: &Part,
        cursor: &mut Cursor<'_>,
    ) -> Result<Option<Head>, NotWritten> {
        if self.interrupt.load(Ordering::Relaxed) {
            return Err(NotWritten::Later);
        }
        cursor.peek().await.map_err(|_| {
            self.found_damaged(&part.run);
            NotWritten::Later
        })
    }

    /// Removes runs that were replaced, once the name of their replacement is durable.
    async fn remove(&self, unused: Vec<Arc<Run>>) -> Result<(), DiskError> {
        if !unused.is_empty() {
            self.extents.sync_directory().await?;
        }
        for run in unused {
            remove_if_present(&self.env, &run.path).await?;
        }
        Ok(())
    }

    /// Has `run` rebuilt.
    pub(super) fn found_damaged(&self, run: &Run) {
        if run.mark_damaged() {
            let (path, records) = (&run.path, run.root.records);
            event!(
                self.env,
                Warn,
                "disk",
                "{path} is unreadable; rebuilding its {records} entries from the segments"
            );
            self.interrupt.store(true, Ordering::Relaxed);
            self.work.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(runs: &[(u64, u64)]) -> Vec<usize> {
        let fill = |&(live, records): &(u64, u64)| Fill { live, records };
        plan_merge(&runs.iter().map(fill).collect::<Vec<_>>())
    }

    #[test]
    fn runs_are_merged_until_each_exceeds_all_smaller_ones() {
        assert_eq!(plan(&[]), [0; 0]);
        assert_eq!(plan(&[(80, 80), (40, 40), (10, 10)]), [0; 0]);
        assert_eq!(plan(&[(80, 80), (10, 10), (10, 10)]), [1, 2]);
        assert_eq!(plan(&[(90, 90), (20, 20), (11, 11), (10, 10)]), [3, 2, 1]);
        assert_eq!(plan(&[(80, 161), (10, 10)]), [0], "mostly dead");
    }
}
