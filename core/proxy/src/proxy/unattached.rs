//! What a proxy does with a disk's keys without attaching the disk.

use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::{BLOCK_UNIT_BYTES, BoxFuture};
use hedgerow_protocol::{
    BLOB_BYTES_MAX, DiskRecord, KeyedReply, KeyedRequest, Loan, ReadSource, Receipt,
};

use super::Proxy;
use crate::cipher::{KeyRings, RowCipher};
use crate::error::AttachError;
use crate::read::{SnapshotReadError, SnapshotReader};
use crate::stack::Stack;

/// A proxy works this long on one request, which is enough for the slowest step.
const KEYED_TURN: Duration = Duration::from_secs(20);

impl Proxy {
    /// Answers another node's request for work with keys. The future may be dropped at any point.
    pub async fn answer_keyed(&self, request: KeyedRequest) -> KeyedReply {
        self.answer_keyed_boxed(request).await
    }

    #[inline(never)]
    fn answer_keyed_boxed(&self, request: KeyedRequest) -> BoxFuture<'_, KeyedReply> {
        Box::pin(async move {
            if let Err(error) = self.env().key_service() {
                return KeyedReply::NoKey(error);
            }
            let compactor = self.compactor();
            let work = Box::pin(compactor.work_keyed(request));
            match self.env().timeout(KEYED_TURN, work).await {
                Ok(reply) => reply.unwrap_or_else(|failure| failure),
                Err(_) => KeyedReply::NotYet,
            }
        })
    }

    /// The cluster's key rings.
    #[must_use]
    pub fn key_rings(&self) -> KeyRings {
        KeyRings::new(self.env().clone(), self.groups().clone())
    }

    /// The cipher of the rows of the disk `record`, for a reader that does not attach it.
    ///
    /// # Errors
    /// [`AttachError`].
    pub async fn row_cipher(&self, record: &DiskRecord) -> Result<RowCipher, AttachError> {
        self.row_cipher_boxed(record).await
    }

    #[inline(never)]
    fn row_cipher_boxed<'a>(
        &'a self,
        record: &'a DiskRecord,
    ) -> BoxFuture<'a, Result<RowCipher, AttachError>> {
        Box::pin(async move {
            let (keys, family) = (self.0.keys.keys_for(record).await?, record.family);
            Ok(RowCipher::new(keys, family))
        })
    }

    /// A reader of `source` that has the disk's keys.
    ///
    /// # Errors
    /// [`SnapshotReadError`].
    pub async fn snapshot_reader(
        &self,
        source: ReadSource,
    ) -> Result<SnapshotReader, SnapshotReadError> {
        self.snapshot_reader_boxed(source).await
    }

    #[inline(never)]
    fn snapshot_reader_boxed(
        &self,
        source: ReadSource,
    ) -> BoxFuture<'_, Result<SnapshotReader, SnapshotReadError>> {
        Box::pin(async move {
            let keys = self.0.keys.keys_for(&source.disk).await;
            let keys = keys.map_err(|error| match error {
                AttachError::Key(error) => SnapshotReadError::Key(error),
                AttachError::NoSuchDisk(_) => SnapshotReadError::Deleted,
                other => SnapshotReadError::Unavailable(other.to_string()),
            })?;
            let (env, rpc, groups) = (
                self.env().clone(),
                self.0.transport.rpc().clone(),
                self.groups().clone(),
            );
            Ok(SnapshotReader::with_keys(env, rpc, groups, source, keys))
        })
    }

    /// Stores `data` on a write quorum under a name that the disk's holder has lent. `None`: it did
    /// not, or not at the first attempt.
    pub async fn store_lent(&self, loan: Loan, data: Bytes) -> Option<Receipt> {
        self.store_lent_boxed(loan, data).await
    }

    #[inline(never)]
    fn store_lent_boxed(&self, loan: Loan, data: Bytes) -> BoxFuture<'_, Option<Receipt>> {
        Box::pin(async move {
            let length = usize::try_from(u64::from(loan.blocks) * BLOCK_UNIT_BYTES).ok()?;
            if !(data.len().max(1)..=BLOB_BYTES_MAX as usize).contains(&length) {
                return None;
            }
            let data = if data.len() == length {
                data
            } else {
                let mut padded = data.to_vec();
                padded.resize(length, 0);
                padded.into()
            };
            let keys = self.0.keys.keys_for(&loan.grant.disk).await.ok()?;
            let stack = Stack::of_borrower(&self.0.transport, loan.grant.clone(), keys);
            let container = stack.containers.get(loan.name.container.index);
            stack.writer.store_lent(&container, loan, data).await
        })
    }
}
