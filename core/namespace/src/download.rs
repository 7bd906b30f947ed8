//! [`Download`]: the bytes of one version, in bounded memory.
//!
//! Invariant: all of them are of that version, also when the holder changes meanwhile.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use hedgerow_env::{BoxFuture, Grant};
use hedgerow_protocol::{
    OBJECT_PIECE_BYTES, ObjectAction, ObjectError, ObjectHead, ObjectRange, ObjectReply,
    TransferId, VersionChoice,
};
use tokio::sync::oneshot;

use crate::Bucket;
use crate::bucket::unexpected;
use crate::sse::{self, CustomerKey, Decryptor};

/// Pieces that are read ahead of the client, if the node has memory to spare.
const PIECES_AHEAD: usize = 3;

/// A piece, with its memory unless it is the one that the caller has paid for.
type Piece = (Result<Bytes, ObjectError>, Option<Grant>);

/// A range of one version of an object.
pub struct Download {
    bucket: Bucket,
    head: ObjectHead,
    range: Range<u64>,
    reader: Option<TransferId>,
    /// What came with the head.
    first: Bytes,
    /// The end of what was returned, and of what was asked for.
    returned: u64,
    requested: u64,
    reading: VecDeque<oneshot::Receiver<Piece>>,
    decryptor: Option<Decryptor>,
}

impl Drop for Download {
    fn drop(&mut self) {
        if let Some(reader) = self.reader {
            self.bucket.close(reader);
        }
    }
}

impl Download {
    #[inline(never)]
    pub(crate) fn open(
        bucket: Bucket,
        key: &str,
        version: VersionChoice,
        range: ObjectRange,
    ) -> BoxFuture<'_, Result<Self, ObjectError>> {
        Box::pin(async move {
            let action = ObjectAction::Open {
                key: key.into(),
                version,
                range,
            };
            let (reply, first) = bucket.call(action, Bytes::new()).await?;
            let ObjectReply::Opened {
                head,
                range,
                reader,
            } = reply
            else {
                return Err(unexpected());
            };
            Ok(Self {
                bucket,
                head: *head,
                reader,
                returned: range.start,
                requested: range.start + first.len() as u64,
                range,
                first,
                reading: VecDeque::new(),
                decryptor: None,
            })
        })
    }

    /// Gets the key of an encrypted version.
    pub(crate) async fn unlock(
        &mut self,
        customer: Option<&CustomerKey>,
    ) -> Result<(), ObjectError> {
        if self.head.attributes.notes.contains_key(sse::NOTE) {
            let decryptor = Decryptor::new(&self.bucket, &self.head, self.range(), customer);
            self.decryptor = Box::pin(decryptor).await?;
        }
        Ok(())
    }

    /// The version.
    #[must_use]
    pub fn head(&self) -> &ObjectHead {
        &self.head
    }

    /// Which of its bytes come; empty if it has none of those that were asked for.
    #[must_use]
    pub fn range(&self) -> Range<u64> {
        self.range.clone()
    }

    /// The next bytes; `None` at the end.
    ///
    /// # Errors
    /// [`ObjectError`]: the response must be broken off.
    pub async fn next(&mut self) -> Result<Option<Bytes>, ObjectError> {
        if self.returned >= self.range.end {
            return Ok(None);
        }
        self.read_ahead();
        let data = if self.first.is_empty() {
            let oldest = self.reading.pop_front().ok_or_else(unexpected)?;
            match oldest
                .await
                .map_or(Err(ObjectError::Interrupted), |piece| piece.0)
            {
                Err(ObjectError::Interrupted) => self.reopen().await?,
                read => read?,
            }
        } else {
            std::mem::take(&mut self.first)
        };
        if data.is_empty() {
            return Err(unexpected());
        }
        let data = match &mut self.decryptor {
            Some(decryptor) => decryptor.decrypt(self.returned, data)?,
            None => data,
        };
        self.returned += data.len() as u64;
        Ok(Some(data))
    }

    /// The rest, as a stream that ends after an error.
    pub fn into_stream(
        self,
    ) -> impl futures_util::Stream<Item = Result<Bytes, ObjectError>> + Send {
        futures_util::stream::try_unfold(self, |mut download| async move {
            Ok(download.next().await?.map(|data| (data, download)))
        })
    }

    fn read_ahead(&mut self) {
        let Some(reader) = self.reader else { return };
        while self.reading.len() < PIECES_AHEAD && self.requested < self.range.end {
            let (offset, piece) = (self.requested, OBJECT_PIECE_BYTES as u64);
            let is_due = self.reading.is_empty() && self.first.is_empty();
            let spare = (!is_due).then(|| self.bucket.spare_piece(self.reading.len().max(1)));
            if matches!(spare, Some(None)) {
                return;
            }
            self.requested = (offset - offset % piece + piece).min(self.range.end);
            let length = u32::try_from(self.requested - offset).expect("within a piece");
            let action = ObjectAction::Read {
                reader,
                offset,
                length,
            };
            let (read, (done, reading)) =
                (self.bucket.call(action, Bytes::new()), oneshot::channel());
            self.bucket.store().env().spawn("object-read", async move {
                let _unless_abandoned =
                    done.send((read.await.map(|(_, data)| data), spare.flatten()));
            });
            self.reading.push_back(reading);
        }
    }

    /// Goes on under a new reader, and returns its first bytes.
    #[inline(never)]
    fn reopen(&mut self) -> BoxFuture<'_, Result<Bytes, ObjectError>> {
        Box::pin(async move {
            let version = VersionChoice::Exactly(self.head.stamp);
            let rest = ObjectRange::Between(self.returned, self.range.end);
            let mut again =
                Self::open(self.bucket.clone().begun(), &self.head.key, version, rest).await?;
            self.reader = again.reader.take();
            self.requested = again.requested;
            self.reading.clear();
            Ok(std::mem::take(&mut again.first))
        })
    }
}
