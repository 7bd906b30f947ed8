//! [`BucketDisk`]: what a held bucket needs of an attachment, so that tests can run without one.

use std::ops::Range;

use bytes::Bytes;
use hedgerow_env::{BoxFuture, ContainerIndex, VirtualDiskId, WriterId};
use hedgerow_protocol::{Digest, RowPage, RowScan, Transaction, digest, encode};
use hedgerow_proxy::{Borrower, IoError, OperationTag, Transacted, VirtualDisk};

use crate::format::records::Newest;
use crate::format::sealing::{open_row, seal_rows};

pub(super) type Io<'a, T> = BoxFuture<'a, Result<T, IoError>>;

/// A bucket never cancels an operation, so all of them share one tag.
const TAG: OperationTag = OperationTag(0);

/// The methods are those of [`VirtualDisk`], with rows' values as they are without their seals. A
/// change that returns is settled, unless it was fenced.
pub(super) trait BucketDisk: Send + Sync {
    fn transact(&self, partition: ContainerIndex, transaction: Transaction) -> Io<'_, Transacted>;
    fn get_rows(&self, partition: ContainerIndex, keys: Vec<Bytes>) -> Io<'_, Vec<Option<Bytes>>>;
    fn scan_rows(&self, partition: ContainerIndex, scan: RowScan) -> Io<'_, RowPage>;
    fn read_data(&self, range: Range<u64>) -> Io<'_, Bytes>;
    fn write(&self, offset: u64, data: Bytes) -> Io<'_, ()>;
    fn write_lent(&self, _offset_and_length: (u64, u64), _borrower: Borrower) -> Io<'_, bool> {
        Box::pin(std::future::ready(Ok(false)))
    }
    fn zero(&self, range: Range<u64>) -> Io<'_, ()>;
    /// As `zero`, but creates no container.
    fn clear(&self, range: Range<u64>) -> Io<'_, ()>;
    fn settled(&self) -> Io<'_, ()>;
    fn writer(&self) -> WriterId;
    fn is_exclusive(&self) -> bool;
    fn is_lost(&self) -> bool;
    fn lost(&self) -> BoxFuture<'_, ()>;
    fn lose(&self, reason: &str);
    fn set_read_only(&self) {}
    /// The digest of `row` as it is stored with this value, if that is sealed.
    fn sealed_digest(&self, _row: &[u8], _value: &Newest) -> Option<Digest> {
        None
    }
}

/// What is fixed about a bucket for the length of an attachment.
#[derive(Debug, Clone, Copy)]
pub(super) struct Geometry {
    pub(super) partitions: u16,
    pub(super) block_bytes: u64,
    pub(super) container_bytes: u64,
    pub(super) size_bytes: u64,
    pub(super) is_read_only: bool,
    /// Set if it comes from a backup.
    pub(super) stamp_base: Option<u64>,
    /// Added to the writer id in its stamps.
    pub(super) stamp_offset: u64,
    /// Its id, if it is a clone that serves only once it has been given its access configuration.
    pub(super) guarded_clone: Option<VirtualDiskId>,
    /// Its id and the generation at which it was undeleted under another name, if it was.
    pub(super) rename: Option<(VirtualDiskId, hedgerow_env::Generation)>,
}

impl Geometry {
    pub(super) fn all_partitions(self) -> impl Iterator<Item = ContainerIndex> {
        (0..u32::from(self.partitions)).map(ContainerIndex)
    }

    /// `bytes` rounded up to whole blocks.
    pub(super) fn padded(self, bytes: u64) -> u64 {
        bytes.next_multiple_of(self.block_bytes)
    }
}

impl BucketDisk for VirtualDisk {
    fn transact(
        &self,
        partition: ContainerIndex,
        mut transaction: Transaction,
    ) -> Io<'_, Transacted> {
        seal_rows(&self.row_cipher(), &mut transaction);
        Box::pin(self.transact(partition, transaction))
    }

    fn get_rows(&self, partition: ContainerIndex, keys: Vec<Bytes>) -> Io<'_, Vec<Option<Bytes>>> {
        let cipher = self.row_cipher();
        if !cipher.is_sealing() {
            return Box::pin(self.get_rows(partition, keys));
        }
        Box::pin(async move {
            let values = self.get_rows(partition, keys.clone()).await?;
            let open = |(row, value): (Bytes, Option<Bytes>)| {
                value
                    .map(|value| open_row(&cipher, &row, value))
                    .transpose()
            };
            keys.into_iter().zip(values).map(open).collect()
        })
    }

    fn scan_rows(&self, partition: ContainerIndex, scan: RowScan) -> Io<'_, RowPage> {
        Box::pin(async move {
            let (mut page, cipher) = (self.scan_rows(partition, scan).await?, self.row_cipher());
            for (row, value) in &mut page.rows {
                *value = open_row(&cipher, row, std::mem::take(value))?;
            }
            Ok(page)
        })
    }

    fn sealed_digest(&self, row: &[u8], value: &Newest) -> Option<Digest> {
        let cipher = self.row_cipher();
        (cipher.is_sealing()).then(|| digest(&cipher.seal(row, encode(value))))
    }

    fn read_data(&self, range: Range<u64>) -> Io<'_, Bytes> {
        Box::pin(self.read_data(range.start, range.end - range.start))
    }

    fn write(&self, offset: u64, data: Bytes) -> Io<'_, ()> {
        Box::pin(self.write(offset, data, TAG))
    }

    fn write_lent(&self, offset_and_length: (u64, u64), borrower: Borrower) -> Io<'_, bool> {
        Box::pin(self.write_lent(offset_and_length, borrower, TAG))
    }

    fn zero(&self, range: Range<u64>) -> Io<'_, ()> {
        Box::pin(self.zero(range.start, range.end - range.start, TAG))
    }

    fn clear(&self, range: Range<u64>) -> Io<'_, ()> {
        Box::pin(self.clear(range, TAG))
    }

    fn settled(&self) -> Io<'_, ()> {
        Box::pin(self.settled())
    }

    fn writer(&self) -> WriterId {
        self.writer()
    }

    fn is_exclusive(&self) -> bool {
        self.is_exclusive()
    }

    fn is_lost(&self) -> bool {
        self.is_lost()
    }

    fn lost(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.lost())
    }

    fn lose(&self, reason: &str) {
        self.lose(reason);
    }

    fn set_read_only(&self) {
        self.set_read_only();
    }
}
