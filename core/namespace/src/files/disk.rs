//! [`ShareDisk`]: what a file system needs of an attachment, so that tests can run without one.
//!
//! Invariant: every value that reaches a shard is sealed if the disk is encrypted.

use std::ops::Range;

use bytes::Bytes;
use hedgerow_env::{BoxFuture, ContainerIndex};
use hedgerow_protocol::{RowChange, RowCondition, RowPage, RowScan, Transaction, digest};
use hedgerow_proxy::{IoError, OperationTag, RowCipher, Transacted, VirtualDisk};

use super::{FileError, Reply, ShareReader};

/// All rows of a share are here, so that any change of names is one transaction.
const PARTITION: ContainerIndex = ContainerIndex(0);
/// A share never cancels an operation, so all of them have one tag.
const TAG: OperationTag = OperationTag(0);

/// The value of a share's row, from what its shard stores. Every row is sealed.
///
/// # Errors
/// [`IoError::Damaged`].
pub fn open_row(cipher: &RowCipher, row: &[u8], stored: Bytes) -> Result<Bytes, IoError> {
    cipher.open(row, stored)
}

/// A row's key and value.
pub(super) type After = Option<(Bytes, Bytes)>;

/// The methods are those of [`VirtualDisk`]. A change that returns is settled, unless it is lost.
pub(super) trait ShareDisk: ShareReader {
    /// False, and without effect, unless the row `after` has that value.
    fn transact(&self, changes: Vec<(Bytes, RowChange)>, after: After) -> Reply<'_, bool>;
    fn write(&self, address: u64, data: Bytes) -> Reply<'_, ()>;
    fn clear(&self, range: Range<u64>) -> Reply<'_, ()>;
    /// The parts of `range` that are written, once earlier holders can write no more.
    fn written(&self, range: Range<u64>) -> Reply<'_, Vec<Range<u64>>>;
    fn writer(&self) -> u64;
    fn is_exclusive(&self) -> bool;
    fn is_lost(&self) -> bool;
    fn lost(&self) -> BoxFuture<'_, ()>;
    fn lose(&self, reason: &str);
}

pub(super) fn holder_gone() -> FileError {
    FileError::Unavailable("the share's holder is changing".into())
}

pub(super) struct Attached(pub(super) VirtualDisk);

impl Attached {
    fn failed(&self, error: IoError) -> FileError {
        match error {
            IoError::Fenced => {
                self.0.lose("an operation of the share was fenced");
                holder_gone()
            }
            IoError::NoRoom { .. } => FileError::NoSpace,
            // The next holder may have freed it.
            IoError::Damaged(_) if !self.0.is_exclusive() => holder_gone(),
            IoError::Damaged(what) => FileError::Damaged(format!("no intact copy of {what}")),
            IoError::Unavailable(why) => FileError::Unavailable(why),
            IoError::Cancelled => FileError::Unavailable(error.to_string()),
            IoError::OutOfRange | IoError::Misaligned { .. } => {
                FileError::Damaged(error.to_string())
            }
        }
    }

    fn reply<'a, T>(
        &'a self,
        work: impl Future<Output = Result<T, IoError>> + Send + 'a,
    ) -> Reply<'a, T> {
        Box::pin(async move { work.await.map_err(|error| self.failed(error)) })
    }
}

impl ShareReader for Attached {
    fn get_rows(&self, keys: Vec<Bytes>) -> Reply<'_, Vec<Option<Bytes>>> {
        self.reply(async move {
            let values = self.0.get_rows(PARTITION, keys.clone()).await?;
            let cipher = self.0.row_cipher();
            let open = |(row, value): (Bytes, Option<Bytes>)| {
                (value.map(|value| open_row(&cipher, &row, value))).transpose()
            };
            keys.into_iter().zip(values).map(open).collect()
        })
    }

    fn scan_rows(&self, scan: RowScan) -> Reply<'_, RowPage> {
        self.reply(async move {
            let mut page = self.0.scan_rows(PARTITION, scan).await?;
            let cipher = self.0.row_cipher();
            for (row, value) in &mut page.rows {
                *value = open_row(&cipher, row, std::mem::take(value))?;
            }
            Ok(page)
        })
    }

    /// Only blocks that were written are read, so a hole means that data was lost.
    fn read(&self, range: Range<u64>) -> Reply<'_, Bytes> {
        self.reply(self.0.read_data(range.start, range.end - range.start))
    }

    fn read_sparse(&self, range: Range<u64>) -> Reply<'_, Bytes> {
        self.reply(self.0.read(range.start, range.end - range.start))
    }
}

impl ShareDisk for Attached {
    fn transact(&self, mut changes: Vec<(Bytes, RowChange)>, after: After) -> Reply<'_, bool> {
        let cipher = self.0.row_cipher();
        for (row, change) in &mut changes {
            if let RowChange::Put(value) = change {
                *value = cipher.seal(row, std::mem::take(value));
            }
        }
        let condition = |(key, value): (Bytes, Bytes)| RowCondition {
            value: Some(digest(&cipher.seal(&key, value))),
            key,
        };
        let transaction = Transaction {
            conditions: Vec::from_iter(after.map(condition)),
            changes,
        };
        self.reply(async move {
            Ok(self.0.transact(PARTITION, transaction).await? == Transacted::Applied)
        })
    }

    fn write(&self, address: u64, data: Bytes) -> Reply<'_, ()> {
        self.reply(self.0.write(address, data, TAG))
    }

    fn clear(&self, range: Range<u64>) -> Reply<'_, ()> {
        self.reply(self.0.clear(range, TAG))
    }

    fn written(&self, range: Range<u64>) -> Reply<'_, Vec<Range<u64>>> {
        self.reply(async move {
            self.0.settled().await?;
            let (mut at, mut written) = (range.start, Vec::new());
            while at < range.end {
                for run in self.0.allocation(at, range.end - at).await? {
                    written.extend(run.allocated.then_some(at..at + run.length_bytes));
                    at += run.length_bytes;
                }
            }
            Ok(written)
        })
    }

    fn writer(&self) -> u64 {
        self.0.writer().0
    }

    fn is_exclusive(&self) -> bool {
        self.0.is_exclusive()
    }

    fn is_lost(&self) -> bool {
        self.0.is_lost()
    }

    fn lost(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.0.lost())
    }

    fn lose(&self, reason: &str) {
        self.0.lose(reason);
    }
}
