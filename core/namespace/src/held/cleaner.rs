//! Giving space back: garbage, discarded bodies, and the arenas that earlier holders left open.
//!
//! Invariants: a row goes only after its ranges read as zeros; an extent keeps its `Used` row until
//! then, so a sweep takes nothing from a reader; every step may be repeated.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{ContainerIndex, Knob};
use hedgerow_protocol::{ObjectError, RowChange, SCAN_ROWS_MAX, Stamp, TRANSACTION_ROWS_MAX};

use super::Holder;
use super::io::run_all;
use super::life::BACKOFF;
use crate::format::keys::{self, FIRST_PARTITION, Table};
use crate::format::records::{Extent, Freed, Garbage, Manifest, PartRecord, read};

/// Garbage collects for this long, so that neighbours are zeroed together.
const GATHER_PAUSE: Duration = Duration::from_millis(500);
/// Partitions whose garbage one round frees.
const PARTITIONS_AT_ONCE: usize = 16;
/// Uploads whose parts one round frees at a time.
const UPLOADS_AT_ONCE: usize = 8;
/// Rows of one page of garbage or of parts.
const PAGE_ROWS: usize = SCAN_ROWS_MAX as usize;
/// Rows of one page of a sweep, which reads one page beyond its arena.
const SWEEP_ROWS: usize = 256;

/// A row that goes once its extents are zeroed.
struct Doomed {
    partition: ContainerIndex,
    row: Bytes,
    extents: Vec<Extent>,
}

/// The same addresses in as few ranges as possible, ascending.
fn coalesced(mut ranges: Vec<Range<u64>>) -> Vec<Range<u64>> {
    ranges.sort_by_key(|range| range.start);
    ranges.dedup_by(|next, kept| {
        let touches = next.start <= kept.end;
        if touches {
            kept.end = kept.end.max(next.end);
        }
        touches
    });
    ranges
}

/// What `used` leaves of `arena`.
fn gaps(arena: &Range<u64>, used: Vec<Range<u64>>) -> Vec<Range<u64>> {
    let (mut gaps, mut start) = (Vec::new(), arena.start);
    for range in coalesced(used) {
        gaps.push(start..range.start);
        start = range.end;
    }
    gaps.push(start..arena.end);
    gaps.retain(|gap| !gap.is_empty());
    gaps
}

impl Holder {
    pub(super) fn note_garbage(&self, partition: ContainerIndex) {
        self.pins.signal(|pins| pins.dirty.insert(partition));
    }

    pub(super) fn has_garbage(&self) -> bool {
        self.pins.with(|pins| !pins.dirty.is_empty()) || self.space.with(|space| space.has_work())
    }

    pub(super) async fn keep_cleaning(&self) {
        let mut backoff = BACKOFF;
        while self.is_serving() {
            let cleaning = async {
                // In this order, as expiry takes them.
                let _round = self.round().await;
                let _entered = self.enter().await?;
                self.clean().await
            };
            self.step("free space", &mut backoff, cleaning).await;
            // A backlog is worked off without a pause.
            if self.pins.with(|pins| pins.dirty.len())
                <= Knob::CleanerPartitions.of(PARTITIONS_AT_ONCE)
            {
                self.wait_until(|| self.has_garbage() || !self.is_serving())
                    .await;
                self.pause(GATHER_PAUSE).await;
            }
        }
    }

    /// One round. Only one runs at a time. A failure of one kind of work does not hold up the others.
    pub(super) async fn clean(&self) -> Result<(), ObjectError> {
        let garbage = self.free_garbage().await;
        let discarded = self.free_discarded().await;
        let swept = self.sweep_abandoned().await;
        garbage.and(discarded).and(swept)
    }

    async fn free_discarded(&self) -> Result<(), ObjectError> {
        let discarded = self.space.with(|space| space.discarded.clone());
        let count = discarded.len();
        self.zero(discarded.into_iter().map(|one| one.range).collect())
            .await?;
        let finished: Vec<u64> = self.space.with(|space| {
            space.zeroed(count);
            space.finished().take(TRANSACTION_ROWS_MAX).collect()
        });
        if !finished.is_empty() {
            self.close_arenas(&finished).await?;
            (self.space).with(|space| finished.iter().for_each(|arena| space.closed(*arena)));
        }
        Ok(())
    }

    async fn close_arenas(&self, arenas: &[u64]) -> Result<(), ObjectError> {
        let deletion = |arena: &u64| (Table::Arena.at(*arena), RowChange::Delete);
        let changes = arenas.iter().map(deletion).collect();
        self.change_rows(FIRST_PARTITION, changes).await
    }

    async fn zero(&self, ranges: Vec<Range<u64>>) -> Result<(), ObjectError> {
        let mut zeroings = Vec::new();
        for range in coalesced(ranges) {
            zeroings.push(async move {
                let zeroed = self.disk.zero(range).await;
                zeroed.map_err(|error| self.failed(error))
            });
        }
        run_all(zeroings).await.map(drop)
    }

    async fn free_garbage(&self) -> Result<(), ObjectError> {
        let partitions: Vec<ContainerIndex> = self.pins.with(|pins| {
            // Taking turns keeps busy partitions from starving the others.
            let later = pins.dirty.range(pins.next_dirty..);
            let turn = later.chain(pins.dirty.range(..pins.next_dirty));
            let turn: Vec<_> = turn
                .copied()
                .take(Knob::CleanerPartitions.of(PARTITIONS_AT_ONCE))
                .collect();
            pins.dirty.retain(|partition| !turn.contains(partition));
            pins.next_dirty = ContainerIndex(turn.last().map_or(0, |last| last.0 + 1));
            turn
        });
        let freed = self.free_partitions(&partitions).await;
        if freed.is_err() {
            self.pins.with(|pins| pins.dirty.extend(partitions));
        }
        freed
    }

    async fn free_partitions(&self, partitions: &[ContainerIndex]) -> Result<(), ObjectError> {
        if partitions.is_empty() {
            return Ok(());
        }
        let scans = partitions.iter().map(|one| self.unpinned_garbage(*one));
        let found = run_all(scans.collect()).await?;
        let (mut doomed, mut uploads) = (Vec::new(), Vec::new());
        for (partition, garbage) in partitions.iter().copied().zip(found) {
            for (row, freed) in garbage {
                match freed {
                    Freed::Extents(extents) => doomed.push(Doomed {
                        partition,
                        row,
                        extents,
                    }),
                    Freed::UnusedParts(id) => uploads.push(self.free_parts(partition, id, false)),
                    Freed::AllParts(id) => uploads.push(self.free_parts(partition, id, true)),
                }
            }
        }
        self.free(doomed).await?;
        // Each reads pages of parts, so only a few run at once.
        let freed = stream::iter(uploads).buffered(UPLOADS_AT_ONCE);
        freed.collect::<Vec<_>>().await.into_iter().collect()
    }

    /// About a page of the garbage that no reader needs. The partition is dirty if there is more.
    async fn unpinned_garbage(
        &self,
        partition: ContainerIndex,
    ) -> Result<Vec<(Bytes, Freed)>, ObjectError> {
        let (prefix, mut found) = (Table::Garbage.prefix(), Vec::new());
        let mut next = Some(Bytes::new());
        while let Some(from) = next.take_if(|_| found.len() < Knob::CleanerPage.of(PAGE_ROWS) / 2) {
            let page = self
                .rows(partition, &prefix, from, Knob::CleanerPage.of(PAGE_ROWS))
                .await?;
            next = page.next;
            if !page.rows.is_empty() {
                let mark = self.pins.with(|pins| pins.await_look_ups());
                self.wait_until(|| self.pins.with(|pins| pins.have_look_ups_ended(mark)))
                    .await;
            }
            for (row, value) in page.rows {
                let garbage: Garbage = read(&value)?;
                let is_pinned =
                    |version| self.pins.with(|pins| pins.holds_back(version, partition));
                if !garbage.version.is_some_and(is_pinned) {
                    found.push((row, garbage.freed));
                }
            }
        }
        if next.is_some() {
            self.note_garbage(partition);
        }
        Ok(found)
    }

    /// Frees all parts of an upload, or those that its manifest does not name.
    async fn free_parts(
        &self,
        partition: ContainerIndex,
        upload: Stamp,
        all: bool,
    ) -> Result<(), ObjectError> {
        let (kept, rows) = if all {
            let rows = vec![keys::all_parts(upload), keys::manifest(upload)];
            (Manifest::default(), rows)
        } else {
            let [manifest] = self.values(partition, [keys::manifest(upload)]).await?;
            let kept = Manifest::decode(&manifest.unwrap_or_default())?;
            (kept, vec![keys::unused_parts(upload)])
        };
        let (prefix, mut next) = (keys::parts_of(upload), Some(Bytes::new()));
        while let Some(from) = next {
            let page = self
                .rows(partition, &prefix, from, Knob::CleanerPage.of(PAGE_ROWS))
                .await?;
            next = page.next;
            let mut doomed = Vec::new();
            for (row, value) in page.rows {
                let PartRecord { part, extents, .. } = read(&value)?;
                if !kept.names(part.number) {
                    doomed.push(Doomed {
                        partition,
                        row,
                        extents,
                    });
                }
            }
            self.free(doomed).await?;
        }
        let changes = rows.into_iter().map(|row| (row, RowChange::Delete));
        self.change_rows(partition, changes.collect()).await
    }

    async fn free(&self, doomed: Vec<Doomed>) -> Result<(), ObjectError> {
        let mut ranges = Vec::new();
        let mut batches: BTreeMap<ContainerIndex, Vec<Vec<(Bytes, RowChange)>>> = BTreeMap::new();
        for one in doomed {
            ranges.extend(one.extents.iter().map(|extent| extent.range()));
            let used = (one.extents.iter()).map(|extent| Table::Used.at(extent.address));
            let rows: Vec<_> =
                (used.chain([one.row]).map(|row| (row, RowChange::Delete))).collect();
            let batches = batches.entry(one.partition).or_default();
            match batches.last_mut() {
                Some(last) if last.len() + rows.len() <= TRANSACTION_ROWS_MAX => last.extend(rows),
                _ => batches.push(rows),
            }
        }
        self.zero(ranges).await?;
        let mut deletions = Vec::new();
        for (partition, batches) in batches {
            for changes in batches {
                deletions.push(self.change_rows(partition, changes));
            }
        }
        run_all(deletions).await.map(drop)
    }

    async fn sweep_abandoned(&self) -> Result<(), ObjectError> {
        while let Some(arena) = self.space.with(|space| space.abandoned.last().cloned()) {
            (self.disk.settled().await).map_err(|error| self.failed(error))?;
            let partitions = self.geometry.all_partitions();
            let scans = partitions.map(|partition| self.used_within(partition, arena.clone()));
            let mut used = run_all(scans.collect()).await?.concat();
            if active(Mutant::SweepTakesNamedRanges) {
                used.clear();
            }
            let mut clearings = Vec::new();
            for gap in gaps(&arena, used) {
                clearings.push(async move {
                    let cleared = self.disk.clear(gap).await;
                    cleared.map_err(|error| self.failed(error))
                });
            }
            if active(Mutant::ArenaNotSwept) {
                clearings.clear();
            }
            run_all(clearings).await?;
            self.close_arenas(&[arena.start]).await?;
            self.space.with(|space| space.abandoned.pop());
        }
        Ok(())
    }

    async fn used_within(
        &self,
        partition: ContainerIndex,
        arena: Range<u64>,
    ) -> Result<Vec<Range<u64>>, ObjectError> {
        let (prefix, end) = (Table::Used.prefix(), Table::Used.at(arena.end));
        let (mut used, mut next) = (Vec::new(), Some(Table::Used.at(arena.start)));
        while let Some(from) = next.take_if(|from| *from < end) {
            let page = self
                .rows(partition, &prefix, from, Knob::CleanerPage.of(SWEEP_ROWS))
                .await?;
            next = page.next;
            for (row, value) in page.rows {
                if row < end {
                    used.push(Extent::of_row(&row, &value)?.range());
                }
            }
        }
        Ok(used)
    }
}
