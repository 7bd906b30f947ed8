//! Reads the blobs of a former holder's write log, for `log` to replay.
//!
//! Invariant: a blob that may have been acknowledged is left out only with an operator's consent.

use bytes::Bytes;
use futures_util::future::try_join_all;
use hedgerow_env::{Knob, Sequence};
use hedgerow_protocol::BlobHeader;

use super::seals::{Copies, Seals};
use super::{RangeRecovery, Unfinished, Unread};

/// The blobs of a write log are smaller, and are only read.
const LOG_BLOBS_AT_ONCE: usize = 32;

impl RangeRecovery<'_> {
    /// Seals the range and reads it. Returns its blobs, and whether they are known to be all that
    /// were acknowledged.
    pub(crate) async fn read_log(&self) -> Result<(Vec<(BlobHeader, Bytes)>, bool), Unfinished> {
        let (seals, accepts_loss) = self.seal_enough().await?;
        let mut read = self.read_sealed(&seals, accepts_loss).await;
        if read.is_err() && !accepts_loss && self.is_given_up(&seals).await {
            read = self.read_sealed(&seals, true).await;
        }
        let read = read?;
        self.record_loss().await?;
        Ok(read)
    }

    async fn read_sealed(
        &self,
        seals: &Seals<'_>,
        accepts_loss: bool,
    ) -> Result<(Vec<(BlobHeader, Bytes)>, bool), Unfinished> {
        let (listed, mut blobs) = (Vec::from_iter(seals.blobs()), Vec::new());
        for some in listed.chunks(Knob::SealPage.of(LOG_BLOBS_AT_ONCE)) {
            let reads = some.iter().map(|(sequence, copies)| {
                let is_needed = seals.may_be_acknowledged(copies);
                self.read_log_blob(*sequence, copies, is_needed, accepts_loss)
            });
            blobs.extend(try_join_all(reads).await?.into_iter().flatten());
        }
        // Positions may be lost with the other writes.
        let is_whole = seals.is_conclusive() && (!accepts_loss || blobs.len() == listed.len());
        Ok((blobs, is_whole))
    }

    /// It is left out as in [`Self::recover_blob`].
    async fn read_log_blob(
        &self,
        sequence: Sequence,
        copies: &Copies,
        is_needed: bool,
        accepts_loss: bool,
    ) -> Result<Option<(BlobHeader, Bytes)>, Unfinished> {
        let unread = match &copies.header {
            Some(header) => match self.fetch(header, &copies.holders).await {
                Ok(payload) => return Ok(Some((header.clone(), payload))),
                Err(unread) => unread,
            },
            None => Unread::NoIntactCopy,
        };
        let reason = match unread {
            Unread::NoAnswer => format!("no holder of log blob {sequence} answers"),
            _ => format!("no copy of log blob {sequence} is intact"),
        };
        if is_needed && accepts_loss && !matches!(unread, Unread::NoAnswer) {
            self.report_loss(&reason);
        } else if is_needed {
            return Err(Unfinished::Waits(reason));
        }
        Ok(None)
    }
}
