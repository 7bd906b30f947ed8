//! [`Device`]: the file below the sorted runs, with its free space and its block cache.
//!
//! Invariants: pages change only between their allocation and their first use; they are free again
//! when their [`Allocation`] is dropped; after a failed fsync every write returns that failure.
//! Does not: know what the pages hold.

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};

use hedgerow_env::{BlockingFile, DiskError};

use super::space::Space;
use crate::codec::{narrow, wide, word};
use crate::file_check::FromDrive;
use crate::read_around::fill_around;
use crate::{FileError, MemoryCache, PAGE_BYTES, Reserve};

/// A device may return wrong bytes once, so data is damaged only after this many bad reads.
pub(super) const READ_ATTEMPTS: usize = 3;
/// The file grows by multiples of this.
pub(super) const GROWTH_BYTES: u64 = 64 << 10;

/// Verified parts of tables, by the table's seed and the part's offset.
type Cache = MemoryCache<(u64, usize), Arc<[u8]>>;

pub(super) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no panic under this lock")
}

pub(super) fn bytes_of(pages: u32) -> u64 {
    u64::from(pages) * wide(PAGE_BYTES)
}

/// [`Device::read_at`] or [`Device::read_uncached`].
pub(super) type Read = fn(&Device, u64, &mut [u8]) -> Result<(), DiskError>;

pub(super) struct Device {
    path: String,
    file: Arc<dyn BlockingFile>,
    length: AtomicU64,
    /// Held while the length changes, and locked before `space`.
    resizing: Mutex<()>,
    space: Mutex<Space>,
    pub(super) cache: Mutex<Cache>,
    pub(super) reserve: OnceLock<Reserve>,
    failure: OnceLock<DiskError>,
}

impl Device {
    pub(super) fn new(
        path: String,
        file: Arc<dyn BlockingFile>,
        cache_bytes: usize,
    ) -> Result<Arc<Self>, DiskError> {
        Ok(Arc::new(Self {
            path,
            length: file.length()?.into(),
            resizing: Mutex::default(),
            file,
            space: Mutex::new(Space::new()),
            cache: Mutex::new(Cache::new(wide(cache_bytes))),
            reserve: OnceLock::new(),
            failure: OnceLock::new(),
        }))
    }

    pub(super) fn damaged(&self, what: &'static str) -> FileError {
        let path = self.path.clone();
        FileError::Damaged { path, what }
    }

    pub(super) fn length(&self) -> u64 {
        self.length.load(Ordering::Acquire)
    }

    /// The bytes of all allocations that exist.
    pub(super) fn allocated_bytes(&self) -> u64 {
        bytes_of(locked(&self.space).used_pages())
    }

    /// Runs `change`, and once more without the reserve if it finds no space.
    fn with_room(&self, change: impl Fn() -> Result<(), DiskError>) -> Result<(), DiskError> {
        if let Some(failure) = self.failure.get() {
            return Err(failure.clone());
        }
        match (change(), self.reserve.get()) {
            (Err(DiskError::NoSpace { .. }), Some(reserve)) => {
                reserve.release();
                change()
            }
            (outcome, _) => outcome,
        }
    }

    pub(super) fn write_at(&self, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
        self.with_room(|| self.file.write_at(offset, bytes))
    }

    /// Unreadable sectors come back as bytes that fail every checksum.
    pub(super) fn read_at(&self, offset: u64, buffer: &mut [u8]) -> Result<(), DiskError> {
        fill_around(&*self.file, &[], offset, buffer)
    }

    /// As [`Device::read_at`], from the drive.
    pub(super) fn read_uncached(&self, offset: u64, buffer: &mut [u8]) -> Result<(), DiskError> {
        fill_around(&FromDrive(&*self.file), &[], offset, buffer)
    }

    pub(super) fn sync(&self) -> Result<(), DiskError> {
        if let Some(failure) = self.failure.get() {
            return Err(failure.clone());
        }
        self.file.sync().map_err(|error| self.stop(error))
    }

    /// Refuses all later writes, since what is on the device is unknown.
    pub(super) fn stop(&self, error: DiskError) -> DiskError {
        self.failure.get_or_init(|| error).clone()
    }

    /// Writes `bytes` to free pages.
    pub(super) fn store(self: &Arc<Self>, mut bytes: Vec<u8>) -> Result<Allocation, DiskError> {
        let pages = bytes.len().div_ceil(PAGE_BYTES).max(1);
        bytes.resize(pages * PAGE_BYTES, 0);
        let allocation = Allocation {
            extents: locked(&self.space).allocate(word(pages)),
            device: Arc::clone(self),
        };
        self.grow(allocation.end_bytes())?;
        let mut rest = &bytes[..];
        for extent in &allocation.extents {
            let (part, later) = rest.split_at(narrow(bytes_of(extent.end - extent.start)));
            self.write_at(bytes_of(extent.start), part)?;
            rest = later;
        }
        Ok(allocation)
    }

    /// Marks the `extents` of a manifest as used. `None` if they overlap others or pass the file's end.
    pub(super) fn claim(self: &Arc<Self>, extents: Vec<Range<u32>>) -> Option<Allocation> {
        let length = self.length();
        let mut space = locked(&self.space);
        for extent in &extents {
            (bytes_of(extent.end) <= length).then_some(())?;
            space.claim(extent)?;
        }
        let device = Arc::clone(self);
        Some(Allocation { device, extents })
    }

    fn resize(&self, length: u64) -> Result<(), DiskError> {
        self.with_room(|| self.file.resize(length))?;
        self.length.store(length, Ordering::Release);
        Ok(())
    }

    fn grow(&self, end: u64) -> Result<(), DiskError> {
        let _resizing = locked(&self.resizing);
        match self.length() < end {
            true => self.resize(end.next_multiple_of(GROWTH_BYTES)),
            false => Ok(()),
        }
    }

    /// Cuts the free pages off the end of the file.
    pub(super) fn truncate(&self) -> Result<(), DiskError> {
        let _resizing = locked(&self.resizing);
        let wanted = bytes_of(locked(&self.space).end()).next_multiple_of(GROWTH_BYTES);
        match wanted < self.length() {
            true => self.resize(wanted),
            false => Ok(()),
        }
    }
}

/// Pages that hold one table or manifest.
pub(super) struct Allocation {
    pub(super) device: Arc<Device>,
    /// Ascending.
    pub(super) extents: Vec<Range<u32>>,
}

impl Allocation {
    pub(super) fn bytes(&self) -> u64 {
        bytes_of(self.extents.iter().map(|one| one.end - one.start).sum())
    }

    /// The offset in the file behind its last page.
    pub(super) fn end_bytes(&self) -> u64 {
        bytes_of(self.extents.last().map_or(0, |last| last.end))
    }

    /// Reads `range` of its bytes, unverified.
    pub(super) fn read(&self, range: Range<usize>) -> Result<Vec<u8>, FileError> {
        self.read_with(Device::read_at, range)
    }

    /// Writes the pages in which `intact` differs from `stored`, durably. Both are all of its bytes.
    pub(super) fn restore(&self, stored: &[u8], intact: &[u8]) -> Result<(), DiskError> {
        let pages = self.extents.iter().cloned().flatten();
        let contents = stored.chunks(PAGE_BYTES).zip(intact.chunks(PAGE_BYTES));
        for (page, (stored, intact)) in pages.zip(contents) {
            if stored != intact {
                self.device.write_at(bytes_of(page), intact)?;
            }
        }
        self.device.sync()
    }

    pub(super) fn read_with(&self, read: Read, range: Range<usize>) -> Result<Vec<u8>, FileError> {
        if range.start > range.end || wide(range.end) > self.bytes() {
            return Err(self.device.damaged("an offset"));
        }
        let (mut bytes, mut position) = (vec![0; range.len()], 0);
        for extent in &self.extents {
            let end = position + narrow(bytes_of(extent.end - extent.start));
            let (from, to) = (range.start.max(position), range.end.min(end));
            if from < to {
                let offset = bytes_of(extent.start) + wide(from - position);
                let part = &mut bytes[from - range.start..to - range.start];
                read(&self.device, offset, part)?;
            }
            position = end;
        }
        Ok(bytes)
    }
}

impl Drop for Allocation {
    fn drop(&mut self) {
        let mut space = locked(&self.device.space);
        self.extents.iter().for_each(|one| space.release(one));
    }
}
