//! Reading a range of one version, through a [`Reader`] if it has more than one piece.
//!
//! Invariant: the version is pinned from before its look-up until its last read has returned.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use hedgerow_protocol::{
    OBJECT_PIECE_BYTES, ObjectError, ObjectRange, ObjectReply, Stamp, TransferId, VersionChoice,
};

use super::io::run_all;
use super::pins::Pin;
use super::transfers::Transfer;
use super::{Holder, Served};
use crate::format::records::{Body, Extent, Manifest, Version, damaged};

const PIECE_BYTES: u64 = OBJECT_PIECE_BYTES as u64;

/// Bytes of an object that are adjacent on the disk.
struct Run {
    /// Within the object.
    range: Range<u64>,
    address: u64,
}

/// An open range of one version.
pub(super) struct Reader {
    _pin: Pin,
    range: Range<u64>,
    /// Ascending; they cover the range.
    runs: Vec<Run>,
    returned_bytes: AtomicU64,
}

impl Reader {
    pub(super) fn is_finished(&self) -> bool {
        self.returned_bytes.load(Ordering::SeqCst) >= self.range.end - self.range.start
    }
}

/// The runs of a body that is `range` of its object.
fn runs_of(extents: &[Extent], range: Range<u64>) -> impl Iterator<Item = Run> {
    extents.iter().scan(range.start, move |offset, extent| {
        let start = *offset;
        *offset = range.end.min(start + extent.bytes);
        Some(Run {
            range: start..*offset,
            address: extent.address,
        })
    })
}

/// Each part's number, and its range of the object.
fn part_ranges(manifest: &Manifest) -> impl Iterator<Item = (u32, Range<u64>)> {
    manifest.0.iter().scan(0, |offset, (number, size)| {
        *offset += size;
        Some((*number, *offset - size..*offset))
    })
}

/// The bytes that `wanted` means, of an object that has `manifest` if it has parts.
fn resolve(wanted: ObjectRange, size: u64, manifest: Option<&Manifest>) -> Range<u64> {
    match (wanted, manifest) {
        (ObjectRange::All, _) | (ObjectRange::Part(1), None) => 0..size,
        (ObjectRange::Between(start, end), _) => start.min(size)..end.max(start).min(size),
        (ObjectRange::Suffix(bytes), _) => size.saturating_sub(bytes)..size,
        (ObjectRange::Part(nth @ 1..), Some(manifest)) => {
            let part = part_ranges(manifest).nth(nth as usize - 1);
            part.map_or(size..size, |(_, range)| range)
        }
        (ObjectRange::Part(_), _) => size..size,
    }
}

impl Holder {
    pub(super) async fn find_pinned(
        &self,
        key: &str,
        choice: VersionChoice,
    ) -> Result<(Version, Pin), ObjectError> {
        let mut pin = Pin::new(&self.pins);
        let version = self.find_object(key, choice).await?;
        pin.found(version.stamp);
        Ok((version, pin))
    }

    pub(super) async fn open(
        &self,
        key: String,
        choice: VersionChoice,
        wanted: ObjectRange,
    ) -> Served {
        let (version, pin) = self.find_pinned(&key, choice).await?;
        let (range, runs) = match &version.body {
            Body::Marker => unreachable!("an object was found"),
            Body::Extents(extents) => {
                let runs = runs_of(extents, 0..version.size).collect();
                (resolve(wanted, version.size, None), runs)
            }
            Body::Parts { upload, .. } => {
                let manifest = self.manifest(&key, *upload).await?;
                let range = resolve(wanted, version.size, Some(&manifest));
                let runs = self.runs_of_parts(&key, *upload, &manifest, &range).await?;
                (range, runs)
            }
        };
        let reader = Reader {
            _pin: pin,
            range: range.clone(),
            runs,
            returned_bytes: AtomicU64::new(0),
        };
        // Later reads then begin where the object's pieces do.
        let first_end = match range.end - range.start {
            ..=PIECE_BYTES => range.end,
            _ => (range.start + 1).next_multiple_of(PIECE_BYTES),
        };
        let first = self.read_range(&reader, range.start..first_end).await?;
        let begin = || self.begin_transfer(Transfer::Reader(Arc::new(reader)));
        let opened = ObjectReply::Opened {
            reader: (first_end < range.end).then(begin).transpose()?,
            head: Box::new(version.into_head(key)),
            range,
        };
        Ok((opened, first))
    }

    async fn runs_of_parts(
        &self,
        key: &str,
        upload: Stamp,
        manifest: &Manifest,
        range: &Range<u64>,
    ) -> Result<Vec<Run>, ObjectError> {
        let (numbers, ranges): (Vec<u32>, Vec<Range<u64>>) = part_ranges(manifest)
            .filter(|(_, part)| part.start.max(range.start) < part.end.min(range.end))
            .unzip();
        let (mut runs, mut ranges) = (Vec::new(), ranges.into_iter());
        // A part's record is many times as large as its runs.
        for some in numbers.chunks(4 * super::multipart::PAGE_PARTS) {
            let parts = self.named_parts(key, upload, some).await?;
            let placed = parts.iter().zip(ranges.by_ref());
            runs.extend(placed.flat_map(|(part, range)| runs_of(&part.extents, range)));
        }
        Ok(runs)
    }

    pub(super) async fn read(
        &self,
        id: TransferId,
        offset: u64,
        length: u32,
    ) -> Result<Bytes, ObjectError> {
        let Transfer::Reader(reader) = self.use_transfer(id)? else {
            return Err(ObjectError::Interrupted);
        };
        let end = offset.saturating_add(length.into());
        if offset < reader.range.start || end > reader.range.end || end - offset > PIECE_BYTES {
            return Err(ObjectError::Invalid(
                "the read is too long, or outside the range that was opened".into(),
            ));
        }
        self.read_range(&reader, offset..end).await
    }

    async fn read_range(&self, reader: &Reader, range: Range<u64>) -> Result<Bytes, ObjectError> {
        let first = (reader.runs).partition_point(|run| run.range.end <= range.start);
        let mut reads = Vec::new();
        for run in &reader.runs[first..] {
            let (start, end) = (
                run.range.start.max(range.start),
                run.range.end.min(range.end),
            );
            if start >= end {
                break;
            }
            let address = run.address + (start - run.range.start);
            reads.push(self.read_bytes(address..address + (end - start)));
        }
        let mut pieces = run_all(reads).await?;
        let data = match pieces.len() {
            1 => pieces.remove(0),
            _ => pieces.concat().into(),
        };
        if data.len() as u64 != range.end - range.start {
            return Err(damaged("the object's extents are shorter than its size"));
        }
        (reader.returned_bytes).fetch_add(data.len() as u64, Ordering::SeqCst);
        Ok(data)
    }

    async fn read_bytes(&self, range: Range<u64>) -> Result<Bytes, ObjectError> {
        let start = range.start - range.start % self.geometry.block_bytes;
        let blocks = start..self.geometry.padded(range.end);
        let data = self.disk.read_data(blocks).await;
        let data = data.map_err(|error| self.failed(error))?;
        let within = |address| usize::try_from(address - start).expect("within a piece");
        Ok(data.slice(within(range.start)..within(range.end)))
    }
}
