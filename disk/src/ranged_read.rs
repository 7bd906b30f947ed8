//! [`HeldBlob`]: reads exactly the bytes that are asked for, and leaves their check to the caller.
//!
//! [`Store::read_blob`] reads and verifies whole chunks, or a whole journal record. A caller with
//! checksums of its own needs neither.
//! Does not: follow a blob that moves, or report damage. Whatever is unusual is left to `read_blob`.

use std::ops::Range;

use bytes::Bytes;
use hedgerow_env::BlobName;

use crate::blob_record::put_header_bytes;
use crate::codec::narrow;
use crate::index::{Entry, Location};
use crate::store::Store;

/// A blob as one look-up in the index found it.
pub struct HeldBlob<'a> {
    store: &'a Store,
    entry: Entry,
}

impl Store {
    /// Looks a blob up, to read parts of it.
    pub async fn held_blob(&self, name: BlobName) -> Option<HeldBlob<'_>> {
        let entry = self.inner.entry(name).await.ok()?;
        Some(HeldBlob { store: self, entry })
    }
}

impl HeldBlob<'_> {
    /// The owner's header, which is verified.
    #[must_use]
    pub fn header(&self) -> &[u8] {
        &self.entry.meta.header
    }

    /// Whether the payload is in the journal, and not yet in an extent.
    #[must_use]
    pub fn is_in_journal(&self) -> bool {
        self.entry.location == Location::Journal
    }

    /// `range` of the payload, **not verified**. A copy that is known to be damaged is read too, since
    /// this part of it may be intact. `None` if the range is wrong, the blob has moved or has no bytes
    /// here, or the device fails: [`Store::read_blob`] then has the bytes or the reason.
    pub async fn read_unverified(&self, range: Range<usize>) -> Option<Bytes> {
        let (inner, meta) = (&self.store.inner, &*self.entry.meta);
        let (length, payload_bytes) = (range.len(), narrow(u64::from(meta.payload_bytes)));
        if range.is_empty() || range.end > payload_bytes {
            return None;
        }
        let bytes = match self.entry.location {
            Location::Lost(None) => None,
            Location::Extent(place) | Location::Lost(Some(place)) => {
                inner.extents.read_unverified(place, meta, range).await
            }
            Location::Journal => {
                let lengths = (put_header_bytes(meta), payload_bytes);
                let read = inner.journal.read_unverified(meta.origin, lengths, range);
                read.await
            }
        };
        bytes.filter(|bytes| bytes.len() == length)
    }
}
