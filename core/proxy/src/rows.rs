//! The rows of an attached disk: transactions, look-ups and scans.

use bytes::Bytes;
use hedgerow_env::ContainerIndex;
use hedgerow_protocol::{RowPage, RowScan, Transaction};

use crate::{IoError, VirtualDisk};

/// How a transaction ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transacted {
    /// It is durable and visible.
    Applied,
    /// A condition did not hold. It had no effect, and never will.
    ConditionFailed,
}

impl VirtualDisk {
    /// Runs a transaction in a task of its own, until its outcome is known or the attachment is
    /// lost. A pause waits for it as for a write.
    ///
    /// # Errors
    /// [`IoError`]; after [`IoError::Fenced`] the outcome is unknown.
    pub async fn transact(
        &self,
        _partition: ContainerIndex,
        _transaction: Transaction,
    ) -> Result<Transacted, IoError> {
        Err(IoError::Fenced) // STUB rows
    }

    /// The values of `keys`; at one instant unless they exceed one answer.
    ///
    /// # Errors
    /// [`IoError`].
    pub async fn get_rows(
        &self,
        _partition: ContainerIndex,
        _keys: Vec<Bytes>,
    ) -> Result<Vec<Option<Bytes>>, IoError> {
        Err(IoError::Fenced) // STUB rows
    }

    /// One page of rows.
    ///
    /// # Errors
    /// [`IoError`].
    pub async fn scan_rows(
        &self,
        _partition: ContainerIndex,
        _scan: RowScan,
    ) -> Result<RowPage, IoError> {
        Err(IoError::Fenced) // STUB rows
    }

    /// As [`VirtualDisk::read`], for a range that was written: a hole is [`IoError::Damaged`].
    ///
    /// # Errors
    /// [`IoError`].
    pub async fn read_data(&self, _offset: u64, _length: u64) -> Result<Bytes, IoError> {
        Err(IoError::Fenced) // STUB rows
    }

    /// Whether nobody else can have changed the disk by now. Ask it after a look into a cache.
    #[must_use]
    pub fn is_exclusive(&self) -> bool {
        self.0.lease_holds() && !self.is_lost()
    }
}
