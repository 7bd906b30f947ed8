//! Lists what differs between two snapshots of a disk, one page at a time.
//!
//! Invariants: a page is complete up to its `next`; it is returned only if both snapshots still exist
//! after the shards have answered, since a pruned snapshot would look like a change or hide one; from
//! an offset at a block's start on, ranges and pages are whole blocks, so another disk can take them.

use std::ops::Range;
use std::time::Duration;

use futures_util::future::try_join;
use futures_util::{StreamExt as _, stream};
use hedgerow_env::{BLOCK_UNIT_BYTES, ContainerIndex, TenantId};
use hedgerow_protocol::{
    CHANGES_PAGE_MAX, ChangedRange, HistoryAnswer, HistoryQuery, ReadSource, SnapshotRef,
    SnapshotReply,
};

use super::{Reading, Snapshots};
use crate::admin::lookup::refuse_unfinished;
use crate::admin::survey::{CONTAINERS_AT_ONCE, container_of, unexpected_shard_answer};
use crate::control::AdminError;

/// A page ends after this long however short it is, so that the client gets it in time.
const PAGE_TIME: Duration = Duration::from_secs(5);

/// The described snapshot and its base.
struct Compared {
    source: ReadSource,
    base: Option<ReadSource>,
}

fn size_of(source: &ReadSource) -> u64 {
    let snapshot = source.snapshot.as_ref();
    snapshot.map_or(source.disk.size_bytes, |snapshot| snapshot.size_bytes)
}

/// The parts of `within` in the container at `index`, cut at the end of the base: beyond that the
/// base is zeros, whatever its layers hold there.
fn parts(
    index: ContainerIndex,
    container_bytes: u64,
    within: &Range<u64>,
    base_bytes: u64,
) -> impl Iterator<Item = Range<u64>> + use<> {
    let start = u64::from(index.0) * container_bytes;
    let (start, end) = (
        start.max(within.start),
        (start + container_bytes).min(within.end),
    );
    let parts = [start..end.min(base_bytes), start.max(base_bytes)..end];
    parts.into_iter().filter(|part| !part.is_empty())
}

/// Ascending ranges of whole blocks, with neighbours of one kind joined.
#[derive(Debug)]
struct Page {
    ranges: Vec<ChangedRange>,
    limit: usize,
    block_bytes: u64,
    /// The end of the last range, or the start of an empty page.
    end: u64,
}

impl Page {
    fn new(start: u64, limit: usize, block_bytes: u64) -> Self {
        Self {
            ranges: Vec::new(),
            limit,
            block_bytes,
            end: start,
        }
    }

    /// Adds ranges until the page is full, and then returns where the next one begins. A block that
    /// differs in part is listed as data: deduplication maps chunks, which may be smaller than blocks.
    fn extend(&mut self, ranges: Vec<ChangedRange>) -> Option<u64> {
        for range in ranges {
            let (start, end) = (range.offset, range.offset + range.length);
            let first = self.block_start(start);
            let last = end.next_multiple_of(self.block_bytes);
            let zeros = match range.is_zero {
                true => start.next_multiple_of(self.block_bytes)..self.block_start(end),
                false => last..last,
            };
            let parts = [
                (first..zeros.start, false),
                (zeros.clone(), true),
                (zeros.end..last, false),
            ];
            if let Some(next) = parts.into_iter().find_map(|(it, zero)| self.add(it, zero)) {
                return Some(next);
            }
        }
        None
    }

    /// Adds what the page lacks of `bytes`. If it is full, returns where that begins.
    fn add(&mut self, bytes: Range<u64>, is_zero: bool) -> Option<u64> {
        let (offset, is_full) = (bytes.start.max(self.end), self.ranges.len() >= self.limit);
        let length = bytes.end.checked_sub(offset).filter(|length| *length > 0)?;
        match self.ranges.last_mut() {
            Some(last) if self.end == offset && last.is_zero == is_zero => last.length += length,
            _ if is_full => return Some(offset),
            _ => self.ranges.push(ChangedRange {
                offset,
                length,
                is_zero,
            }),
        }
        self.end = bytes.end;
        None
    }

    fn block_start(&self, offset: u64) -> u64 {
        offset - offset % self.block_bytes
    }

    /// Where the next page begins if the comparison ends at `offset`.
    fn next_after(&self, offset: u64) -> u64 {
        self.block_start(offset).max(self.end)
    }
}

impl Snapshots {
    pub(in crate::admin) async fn diff(
        &self,
        owner: Option<TenantId>,
        snapshots: (&SnapshotRef, Option<&SnapshotRef>),
        (offset, limit): (u64, u32),
        reading: Reading,
    ) -> Result<SnapshotReply, AdminError> {
        if !(1..=CHANGES_PAGE_MAX).contains(&limit) {
            let text = format!("limit {limit}: use 1 to {CHANGES_PAGE_MAX}");
            return Err(AdminError::invalid(text));
        }
        let compared = self.look_up_compared(owner, snapshots).await?;
        if let (snapshot, Some(base)) = snapshots
            && snapshot.id.disk != base.id.disk
        {
            return Err(AdminError::invalid(format!(
                "{:?} and {:?} are of different disks: only snapshots of one disk can be compared",
                base.label, snapshot.label
            )));
        }
        let size_bytes = size_of(&compared.source);
        if reading == Reading::Image {
            super::refuse_share(&compared.source, "be compared or exported as an image")?;
            let what =
                "be compared or exported as an image: clone the snapshot, and use an S3 client";
            self.lookup
                .refuse_bucket((snapshots.0.id.disk, size_bytes), what)
                .await?;
        }
        if offset > size_bytes || !offset.is_multiple_of(BLOCK_UNIT_BYTES) {
            return Err(AdminError::invalid(format!(
                "offset {offset}: use a multiple of {BLOCK_UNIT_BYTES} within the snapshot's \
                 {size_bytes} bytes"
            )));
        }
        let block_bytes = compared.source.disk.policy.block_size.into();
        let mut page = Page::new(offset, limit as usize, block_bytes);
        let next = self.fill_page(&compared, offset..size_bytes, &mut page);
        let next = next.await;
        // Whatever the revisions in the answers: a list of container indices carries none.
        self.look_up_compared(owner, snapshots).await?;
        Ok(SnapshotReply::Changes {
            next: next?.filter(|next| *next < size_bytes),
            ranges: page.ranges,
        })
    }

    async fn look_up_compared(
        &self,
        owner: Option<TenantId>,
        (snapshot, base): (&SnapshotRef, Option<&SnapshotRef>),
    ) -> Result<Compared, AdminError> {
        let base = async {
            match base {
                Some(base) => self.lookup.snapshot_source(owner, base).await.map(Some),
                None => Ok(None),
            }
        };
        let (source, base) = try_join(self.lookup.snapshot_source(owner, snapshot), base).await?;
        refuse_unfinished(&source.disk, source.snapshot.as_ref())?;
        Ok(Compared { source, base })
    }

    /// Returns where the next page begins.
    async fn fill_page(
        &self,
        compared: &Compared,
        within: Range<u64>,
        page: &mut Page,
    ) -> Result<Option<u64>, AdminError> {
        if within.is_empty() {
            return Ok(None);
        }
        let end_at = self.env.now() + PAGE_TIME;
        let Compared { source, base } = compared;
        let container_bytes = source.disk.container_bytes;
        let mut views = source.chain.clone();
        views.extend(base.iter().flat_map(|base| base.chain.clone()));
        let from = u32::try_from(within.start / container_bytes).expect("the root checks sizes");
        let indices = self
            .surveyor
            .indices(&source.disk, &views, ContainerIndex(from));
        let indices = indices.await?;
        let base_bytes = base.as_ref().map_or(0, size_of);
        let cut = |index: &ContainerIndex| parts(*index, container_bytes, &within, base_bytes);
        let parts: Vec<Range<u64>> = indices.found.iter().flat_map(cut).collect();
        // Only the first answer for each part is fetched ahead: the page may be full before it.
        let asked = stream::iter(parts).map(|part| self.diff_part(compared, part));
        let mut firsts = asked.buffered(CONTAINERS_AT_ONCE).boxed();
        while let Some(first) = firsts.next().await {
            let (mut ranges, mut rest) = first?;
            loop {
                if let Some(next) = page.extend(ranges) {
                    return Ok(Some(next));
                }
                let next = page.next_after(rest.start);
                if self.env.now() >= end_at && next > within.start {
                    return Ok(Some(next));
                }
                if rest.is_empty() {
                    break;
                }
                (ranges, rest) = self.diff_part(compared, rest).await?;
            }
        }
        Ok((indices.next).map(|next| u64::from(next.0) * container_bytes))
    }

    /// The first changes in `part`, which is one of [`parts`], and what is left of it.
    async fn diff_part(
        &self,
        Compared { source, base }: &Compared,
        part: Range<u64>,
    ) -> Result<(Vec<ChangedRange>, Range<u64>), AdminError> {
        let container_bytes = source.disk.container_bytes;
        let index = u32::try_from(part.start / container_bytes).expect("the root checks sizes");
        let start = u64::from(index) * container_bytes;
        let block_at = |offset: u64| {
            u32::try_from((offset - start) / BLOCK_UNIT_BYTES).expect("within a container")
        };
        let offset_of = |block: u32| start + u64::from(block) * BLOCK_UNIT_BYTES;
        let base = base.as_ref().filter(|base| part.start < size_of(base));
        let query = HistoryQuery::Diff {
            container: container_of(&source.disk, ContainerIndex(index)),
            base: base.map(|base| base.chain.clone()).unwrap_or_default(),
            chain: source.chain.clone(),
            first_block: block_at(part.start),
            end_block: block_at(part.end),
        };
        let answer = self
            .surveyor
            .ask_history(&source.disk, None, &query)
            .await?;
        let HistoryAnswer::Diff { changed, next, .. } = answer else {
            return Err(unexpected_shard_answer());
        };
        let ranges = changed.iter().map(|one| ChangedRange {
            offset: offset_of(one.first_block),
            length: u64::from(one.blocks) * BLOCK_UNIT_BYTES,
            is_zero: one.is_zero,
        });
        Ok((ranges.collect(), next.map_or(part.end, offset_of)..part.end))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(offset: u64, length: u64, is_zero: bool) -> ChangedRange {
        ChangedRange {
            offset,
            length,
            is_zero,
        }
    }

    #[test]
    fn a_full_page_still_joins_its_last_range() {
        let mut page = Page::new(0, 2, 1);
        let first = vec![range(0, 1, false), range(1, 1, true)];
        assert_eq!(page.extend(first), None);
        let second = vec![range(2, 3, true), range(6, 1, true)];
        assert_eq!(page.extend(second), Some(6));
        assert_eq!(page.ranges, [range(0, 1, false), range(1, 4, true)]);
    }

    #[test]
    fn a_block_that_differs_in_part_is_listed_whole_and_as_data() {
        let mut page = Page::new(0, 4, 16);
        let chunks = vec![range(0, 2, false), range(8, 10, false), range(50, 2, true)];
        assert_eq!(page.extend(chunks), None);
        assert_eq!((page.next_after(52), page.next_after(70)), (64, 64));
        let rest = vec![range(60, 40, true), range(130, 1, false)];
        assert_eq!(page.extend(rest), Some(128));
        let blocks = [
            (0, 32, false),
            (48, 16, false),
            (64, 32, true),
            (96, 16, false),
        ];
        assert_eq!(page.ranges, blocks.map(|it| range(it.0, it.1, it.2)));
    }

    #[test]
    fn a_container_is_cut_at_the_offset_and_at_the_end_of_either_snapshot() {
        let check = |within: Range<u64>, base_bytes| -> Vec<(u64, u64)> {
            let parts = parts(ContainerIndex(1), 100, &within, base_bytes);
            parts.map(|part| (part.start, part.end)).collect()
        };
        assert_eq!(check(0..900, 900), [(100, 200)]);
        assert_eq!(check(0..900, 0), [(100, 200)]);
        assert_eq!(check(110..190, 150), [(110, 150), (150, 190)]);
        assert_eq!(check(160..190, 150), [(160, 190)]);
        assert_eq!(check(0..100, 900), []);
    }
}
