//! What a scrub of a file finds, and how it reads past the page cache.

use hedgerow_env::{BlockingFile, DiskError};

/// What a check has found on the drive. The worst sorts last.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Finding {
    /// No damage.
    #[default]
    Intact,
    /// There was damage, and it was repaired from memory or from the page cache.
    Rewritten,
    /// There is damage, which a restart would meet.
    Damaged,
}

/// The outcome of one step of a scrub.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Checked {
    /// The bytes that were verified.
    pub bytes: u64,
    /// What was found in them.
    pub finding: Finding,
}

/// A file whose reads all come from the drive.
#[derive(Debug)]
pub(crate) struct FromDrive<'a>(pub(crate) &'a dyn BlockingFile);

impl BlockingFile for FromDrive<'_> {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> Result<(), DiskError> {
        self.0.read_uncached(offset, buffer)
    }

    fn write_at(&self, offset: u64, data: &[u8]) -> Result<(), DiskError> {
        self.0.write_at(offset, data)
    }

    fn sync(&self) -> Result<(), DiskError> {
        self.0.sync()
    }

    fn resize(&self, length: u64) -> Result<(), DiskError> {
        self.0.resize(length)
    }

    fn length(&self) -> Result<u64, DiskError> {
        self.0.length()
    }
}
