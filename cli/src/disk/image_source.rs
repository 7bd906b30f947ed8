//! [`ImageSource`]: the file or block device that an import reads.
//!
//! Invariant: only what the file system reports as a hole is skipped. Where it cannot tell,
//! everything is read.

use std::ffi::CString;
use std::fs::File;
use std::io::{self, Seek as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::FileExt as _;

use anyhow::ensure;
use hedgerow_admin::Extent;
use hedgerow_protocol::TRANSFER_BYTES_MAX;
use rustix::fd::OwnedFd;
use rustix::fs::{Mode, OFlags, SeekFrom};
use rustix::io::Errno;

/// The largest block size. Extents begin at multiples of it.
const ALIGNMENT_BYTES: u64 = 64 << 10;

/// A raw image, open for reading.
pub(super) struct ImageSource {
    file: File,
    /// The same file for `SEEK_DATA`, which `std` lacks.
    seeker: Option<OwnedFd>,
    pub(super) size_bytes: u64,
}

impl ImageSource {
    /// The raw image in `file`.
    pub(super) fn new(mut file: File) -> anyhow::Result<Self> {
        // The metadata of a block device has no length.
        let size_bytes = file.seek(io::SeekFrom::End(0))?;
        ensure!(size_bytes > 0, "it is empty");
        let kind = file.metadata()?.file_type();
        // Not by its path, which may name another file by now.
        let same = CString::new(format!("/proc/self/fd/{}", file.as_raw_fd()))?;
        let flags = OFlags::RDONLY | OFlags::CLOEXEC;
        let seeker = kind
            .is_file()
            .then(|| rustix::fs::open(&*same, flags, Mode::empty()));
        Ok(Self {
            file,
            seeker: seeker.and_then(Result::ok),
            size_bytes,
        })
    }

    /// The next run that may hold data, as its start and end.
    fn next_data(&self, offset: u64) -> io::Result<Option<(u64, u64)>> {
        let Some(seeker) = &self.seeker else {
            return Ok(Some((offset, self.size_bytes)));
        };
        match rustix::fs::seek(seeker, SeekFrom::Data(offset)) {
            Ok(start) => {
                let end = rustix::fs::seek(seeker, SeekFrom::Hole(start));
                Ok(Some((start, end.unwrap_or(self.size_bytes).max(start + 1))))
            }
            Err(Errno::NXIO) if self.file.metadata()?.len() < self.size_bytes => {
                Err(io::Error::other("the file has shrunk"))
            }
            Err(Errno::NXIO) => Ok(None),
            Err(_) => Ok(Some((offset, self.size_bytes))),
        }
    }

    /// Up to 4 MiB at or after `offset`, which is 0 or the end of the extent before. The last one
    /// is filled with zeros up to `disk_bytes`.
    pub(super) fn next_extent(&self, offset: u64, disk_bytes: u64) -> io::Result<Option<Extent>> {
        if offset >= self.size_bytes {
            return Ok(None);
        }
        let Some((start, end)) = self
            .next_data(offset)?
            .filter(|run| run.0 < self.size_bytes)
        else {
            return Ok(None);
        };
        let offset = start - start % ALIGNMENT_BYTES;
        let end = end.next_multiple_of(ALIGNMENT_BYTES).min(disk_bytes);
        let end = end.min(offset + u64::from(TRANSFER_BYTES_MAX));
        let length = |end: u64| usize::try_from(end - offset).expect("one transfer");
        let mut data = vec![0; length(end)];
        self.file
            .read_exact_at(&mut data[..length(end.min(self.size_bytes))], offset)?;
        let data = data.into();
        Ok(Some(Extent { offset, data }))
    }

    /// The bytes in sectors that are not all zeros. Stops reading once they exceed `bytes_max`.
    pub(super) fn count_data(&self, bytes_max: u64) -> io::Result<u64> {
        let (mut offset, mut data_bytes) = (0, 0);
        while data_bytes <= bytes_max
            && let Some(extent) = self.next_extent(offset, self.size_bytes)?
        {
            let sectors = extent.data.chunks(512);
            let filled = sectors.filter(|sector| !hedgerow_backup::is_zero(sector));
            data_bytes += filled.map(|sector| sector.len() as u64).sum::<u64>();
            offset = extent.end();
        }
        Ok(data_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn holes_are_skipped_and_the_last_block_is_filled_with_zeros() {
        let (file, far) = (tempfile::tempfile().unwrap(), 1 << 36);
        file.write_all_at(b"first", 70_000).unwrap();
        file.write_all_at(b"last", far).unwrap();
        let source = ImageSource::new(file).unwrap();
        let next = |offset| source.next_extent(offset, far + 4096).unwrap();
        let first = next(0).unwrap();
        let at = usize::try_from(70_000 - first.offset).unwrap();
        assert_eq!(&first.data[at..at + 5], b"first");
        let last = next(first.end()).unwrap();
        assert_eq!((last.offset, last.data.len()), (far, 4096));
        assert_eq!(last.data, [&b"last"[..], &[0; 4092]].concat());
        assert_eq!(next(last.end()), None);
        assert_eq!(source.count_data(u64::MAX).unwrap(), 512 + 4);
        assert_eq!(source.count_data(1).unwrap(), 512);
    }

    #[test]
    fn an_empty_file_is_refused() {
        let opened = ImageSource::new(tempfile::tempfile().unwrap());
        assert_eq!(opened.err().unwrap().to_string(), "it is empty");
    }
}
