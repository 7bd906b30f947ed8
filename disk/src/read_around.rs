//! Reading around what a device cannot read: a bad sector costs what stood in it, and nothing else.
//!
//! Invariants: a page counts as lost only when it fails every try while another place of the disk can be
//! read much more often in a row; where that fails, too, it is the device that fails, which is an error, and what it
//! holds may be read another time. Lost pages read as [`LOST`] bytes, which no checksum fits.
//! Does not: judge what is missing (whoever reads does, as after rot), or write.

use std::future::{Future, ready};
use std::ops::Range;

use bytes::{Bytes, BytesMut};
use futures_util::FutureExt as _;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BlockingFile, DiskError, File};

use crate::codec::{narrow, wide};

/// What a page that cannot be read reads as.
const LOST: u8 = 0xff;

/// What is given up as a whole: sectors have 512 bytes or this many.
const PAGE_BYTES: u64 = 4096;

/// How often a page is read before it counts as lost.
const TRIES: usize = 8;

/// How often in a row another page is read that shows the device to work. Where any read fails by chance, however often,
/// a page passes for lost less than once in 80,000,000 times.
const PROOFS: usize = 32;

/// A file, and what shows the device to work where the file cannot.
#[derive(Clone, Copy)]
pub(crate) struct Around<'a> {
    file: &'a dyn File,
    witness: &'a dyn File,
}

impl<'a> Around<'a> {
    /// Of a file that is larger than what a device loses at a time.
    pub(crate) fn alone(file: &'a dyn File) -> Self {
        Self::with(file, file)
    }

    /// Of a file that may be lost as a whole, with a larger one of the same disk.
    pub(crate) fn with(file: &'a dyn File, witness: &'a dyn File) -> Self {
        Self { file, witness }
    }

    /// Reads `length` bytes at `offset`, fewer where the file ends.
    ///
    /// # Errors
    /// The device fails, here and elsewhere.
    pub(crate) async fn read(self, offset: u64, length: usize) -> Result<Bytes, DiskError> {
        self.read_telling(offset, length)
            .await
            .map(|(bytes, _)| bytes)
    }

    /// The same, and what of the file is lost.
    ///
    /// # Errors
    /// As of [`Around::read`].
    pub(crate) async fn read_telling(
        self,
        offset: u64,
        length: usize,
    ) -> Result<(Bytes, Vec<Range<u64>>), DiskError> {
        let failure = match self.file.read_at(offset, length).await {
            Err(failure @ DiskError::Device { .. }) => failure,
            outcome => return outcome.map(|bytes| (bytes, Vec::new())),
        };
        let files = [self.file, self.witness];
        let ends = [files[0].length().await?, files[1].length().await?];
        let read = |file: usize, offset, length| files[file].read_at(offset, length);
        by_pages(&ends, offset, length, failure, read).await
    }
}

/// Fills `buffer` from `offset` of `file`. The device is known to work by that file or by `others`, which may be
/// as short as one page.
///
/// # Errors
/// The device fails, here and elsewhere.
pub(crate) fn fill_around(
    file: &dyn BlockingFile,
    others: &[&dyn BlockingFile],
    offset: u64,
    buffer: &mut [u8],
) -> Result<(), DiskError> {
    let failure = match file.read_at(offset, buffer) {
        Err(failure @ DiskError::Device { .. }) => failure,
        outcome => return outcome,
    };
    let files: Vec<&dyn BlockingFile> = std::iter::once(file)
        .chain(others.iter().copied())
        .collect();
    let ends = files.iter().map(|file| file.length());
    let ends = ends.collect::<Result<Vec<u64>, DiskError>>()?;
    let read = |file: usize, offset, length| {
        let mut bytes = vec![0; length];
        let read = files[file].read_at(offset, &mut bytes);
        ready(read.map(|()| Bytes::from(bytes)))
    };
    let around = by_pages(&ends, offset, buffer.len(), failure, read).now_or_never();
    let (around, _) = around.expect("blocking files do not wait")?;
    if around.len() < buffer.len() {
        // It ends before: that is no matter of sectors.
        return file.read_at(offset, buffer);
    }
    buffer.copy_from_slice(&around);
    Ok(())
}

/// Reads the first of several files, which end at `ends`, page by page; and what of it is lost.
async fn by_pages<F>(
    ends: &[u64],
    offset: u64,
    length: usize,
    failure: DiskError,
    read: impl Fn(usize, u64, usize) -> F,
) -> Result<(Bytes, Vec<Range<u64>>), DiskError>
where
    F: Future<Output = Result<Bytes, DiskError>>,
{
    let end = ends[0].min(offset + wide(length)).max(offset);
    let mut bytes = BytesMut::with_capacity(length);
    let mut lost: Vec<Range<u64>> = Vec::new();
    let mut at = offset;
    while at < end {
        let next = ((at / PAGE_BYTES + 1) * PAGE_BYTES).min(end);
        let count = narrow(next - at);
        let mut page = None;
        for _ in 0..TRIES {
            page = read(0, at, count).await.ok();
            if page.is_some() {
                break;
            }
        }
        if let Some(page) = page {
            bytes.extend_from_slice(&page);
        } else {
            bytes.resize(bytes.len() + count, LOST);
            lost.push(at..next);
            // Asked at the first one, so that a disk that is gone is not asked for every page.
            let fails_all = active(Mutant::LostPageFailsAll);
            if fails_all || lost.len() == 1 && !works_elsewhere(ends, &lost, &read).await {
                return Err(failure);
            }
        }
        at = next;
    }
    // It may have begun to fail meanwhile.
    if lost.len() > 1 && !works_elsewhere(ends, &lost, &read).await {
        return Err(failure);
    }
    Ok((bytes.freeze(), lost))
}

/// Whether some page that is not lost can be read [`PROOFS`] times in a row.
async fn works_elsewhere<F>(
    ends: &[u64],
    lost: &[Range<u64>],
    read: &impl Fn(usize, u64, usize) -> F,
) -> bool
where
    F: Future<Output = Result<Bytes, DiskError>>,
{
    for (file, end) in ends.iter().enumerate().filter(|(_, end)| **end > 0) {
        for place in [0, end / 2, end - 1] {
            let place = place / PAGE_BYTES * PAGE_BYTES;
            if file == 0 && lost.iter().any(|lost| lost.contains(&place)) {
                continue;
            }
            let count = narrow(PAGE_BYTES.min(end - place));
            let mut works = true;
            for _ in 0..PROOFS {
                works = works && read(file, place, count).await.is_ok();
            }
            if works {
                return true;
            }
        }
    }
    false
}
