//! Turns the changed ranges of a snapshot into work on whole chunks.

use std::ops::Range;

use bytes::Bytes;
use hedgerow_admin::{AdminClient, ChangePage, ChangedRange, Snapshot};
use hedgerow_protocol::CHANGES_PAGE_MAX;
use hedgerow_protocol::DamagedBytes;

use crate::Result;
use crate::manifest::image_bytes;
use crate::object::CHUNK_BYTES;

/// Whole chunks; the disk's last one may be short.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Step {
    /// Read them from the snapshot.
    Read(Range<u64>),
    /// They are holes now.
    Clear(Range<u64>),
}

/// Below this offset a base's chunks can be kept. After a resize the rest is read anew, since the
/// last chunk changes its length and nothing is known of what lay beyond it.
pub(crate) fn shared_bytes(base_bytes: u64, size_bytes: u64) -> u64 {
    match base_bytes == size_bytes {
        true => size_bytes,
        false => base_bytes.min(size_bytes) / CHUNK_BYTES * CHUNK_BYTES,
    }
}

/// The steps for ascending `ranges` within `span`.
fn steps(ranges: &[ChangedRange], span: Range<u64>) -> Vec<Step> {
    let down = |offset: u64| offset - offset % CHUNK_BYTES;
    let up = |offset: u64| offset.next_multiple_of(CHUNK_BYTES).min(span.end);
    let (mut steps, mut done) = (Vec::new(), span.start);
    for range in ranges {
        let start = range.offset.max(done);
        let end = range.offset.saturating_add(range.length).min(span.end);
        if start >= end {
            continue;
        }
        if range.zero && up(start) < down(end) {
            steps.push(Step::Read(down(start)..up(start)));
            steps.push(Step::Clear(up(start)..down(end)));
            steps.push(Step::Read(down(end)..up(end)));
        } else {
            steps.push(Step::Read(down(start)..up(end)));
        }
        done = up(end);
    }
    steps.retain(|(Step::Read(range) | Step::Clear(range))| !range.is_empty());
    steps
}

/// The steps that turn the image of `base`, or an empty one, into that of `snapshot`.
#[derive(Clone)]
pub(crate) struct Changes<'a> {
    pub(crate) client: &'a AdminClient,
    pub(crate) snapshot: &'a Snapshot,
    pub(crate) base: Option<&'a Snapshot>,
    /// It is a bucket's or a share's, which cannot be read as an image.
    pub(crate) has_rows: bool,
    /// What is not read, and taken for zeros.
    pub(crate) lost: &'a [DamagedBytes],
    /// Units that turn out to be corrupt are taken for zeros too.
    pub(crate) skips_corrupt: bool,
    /// Where the next page begins.
    pub(crate) offset: u64,
}

impl Changes<'_> {
    /// One page of the ranges in which the snapshot differs from `base`.
    pub(crate) async fn page(&self, base: Option<&Snapshot>, offset: u64) -> Result<ChangePage> {
        let (client, snapshot) = (self.client, self.snapshot);
        let ask = || async move {
            match self.has_rows {
                true => client.page_bucket_changes(snapshot, base, offset).await,
                false => (client.page_changes(snapshot, base, offset, CHANGES_PAGE_MAX)).await,
            }
        };
        Ok(client.with_retries(ask).await?)
    }

    /// The bytes of one chunk of the snapshot, and the ranges that are zeros for corrupt units.
    pub(crate) async fn read(&self, range: &Range<u64>) -> Result<(Bytes, Vec<Range<u64>>)> {
        let parts = DamagedBytes::around(self.lost, range.clone());
        if parts.first() == Some(range) {
            return self.read_part(range.clone()).await;
        }
        let within = |offset: u64| usize::try_from(offset - range.start).expect("one chunk");
        let (mut data, mut zeroed) = (vec![0; within(range.end)], Vec::new());
        for part in parts {
            let (read, corrupt) = self.read_part(part.clone()).await?;
            data[within(part.start)..within(part.end)].copy_from_slice(&read);
            zeroed.extend(corrupt);
        }
        Ok((data.into(), zeroed))
    }

    async fn read_part(&self, range: Range<u64>) -> Result<(Bytes, Vec<Range<u64>>)> {
        let (client, snapshot, has_rows) = (self.client, self.snapshot, self.has_rows);
        Ok(match self.skips_corrupt {
            true => client.salvage_range(snapshot, range, has_rows).await?,
            false => (
                client.read_range(snapshot, range, has_rows).await?,
                Vec::new(),
            ),
        })
    }

    /// The next steps, which may be none; `None` at the end.
    pub(crate) async fn next(&mut self) -> Result<Option<Vec<Step>>> {
        let (offset, size) = (self.offset, image_bytes(self.snapshot));
        if offset >= size {
            return Ok(None);
        }
        let shared = (self.base).map_or(0, |base| shared_bytes(image_bytes(base), size));
        let (base, end) = match offset < shared {
            true => (self.base, shared),
            false => (None, size),
        };
        let mut page = self.page(base, offset).await?;
        page.ranges.retain(|range| base.is_some() || !range.zero);
        let steps = steps(&page.ranges, offset..end);
        let last = steps.last();
        let done = last.map_or(0, |(Step::Read(range) | Step::Clear(range))| range.end);
        self.offset = page.next_offset.unwrap_or(end).max(done).min(end);
        Ok(Some(steps))
    }
}

#[cfg(test)]
mod tests {
    use super::Step::{Clear, Read};
    use super::*;

    const M: u64 = CHUNK_BYTES;

    fn check(ranges: &[(u64, u64, bool)], span: Range<u64>, expected: &[Step]) {
        let range = |&(offset, end, zero): &(u64, u64, bool)| ChangedRange {
            offset,
            length: end - offset,
            zero,
        };
        let ranges: Vec<_> = ranges.iter().map(range).collect();
        assert_eq!(steps(&ranges, span), expected);
    }

    #[test]
    fn a_chunk_is_read_once_unless_all_of_it_is_a_hole() {
        let small = [(0, 512, false), (4096, M + 512, true)];
        check(&small, 0..9 * M, &[Read(0..M), Read(M..2 * M)]);
        let parts = [Read(0..M), Clear(M..3 * M), Read(3 * M..4 * M)];
        check(&[(512, 3 * M + 512, true)], 0..9 * M, &parts);
        check(&[(M, 2 * M, true)], 0..9 * M, &[Clear(M..2 * M)]);
        check(&[(0, 5 * M, false)], M..M + 512, &[Read(M..M + 512)]);
    }
}
