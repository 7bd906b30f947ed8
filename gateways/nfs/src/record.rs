//! [`Input`]: reads the records of RPC over TCP (RFC 5531 11).
//!
//! Invariant: no record is longer than [`RECORD_BYTES_MAX`], however many fragments it has. The
//! caller learns a record's size before anything is allocated for it.

use bytes::{Buf as _, Bytes, BytesMut};
use hedgerow_env::{NetworkError, StreamReader};

use crate::rpc::{LAST_FRAGMENT, RECORD_BYTES_MAX};

/// What is asked of the stream at once: a queue of small calls.
const READ_BYTES: usize = 64 << 10;
/// From this length on, the rest of a record is worth a read of its own that saves its copy.
const IN_PLACE_BYTES_MIN: usize = 16 << 10;
/// A record up to this length is copied, so that it does not keep a whole read buffer alive.
const COPY_BYTES_MAX: usize = 1 << 10;

/// Why no record was read. Close the connection.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RecordError {
    #[error("the peer closed the connection")]
    Closed,
    #[error("a record is longer than {RECORD_BYTES_MAX} bytes")]
    TooLong,
    #[error(transparent)]
    Network(#[from] NetworkError),
}

/// A record mark.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Fragment {
    pub(crate) length: usize,
    pub(crate) is_last: bool,
}

/// The receiving half of a stream, with what was read ahead. No method is cancel-safe.
pub(crate) struct Input {
    reader: Box<dyn StreamReader>,
    ahead: Bytes,
}

impl Input {
    pub(crate) fn new(reader: Box<dyn StreamReader>) -> Self {
        Self::after(Bytes::new(), reader)
    }

    /// For a stream of which `ahead` has been read.
    pub(crate) fn after(ahead: Bytes, reader: Box<dyn StreamReader>) -> Self {
        Self { reader, ahead }
    }

    /// The next record mark.
    pub(crate) async fn fragment(&mut self) -> Result<Fragment, RecordError> {
        let mut mark = 0;
        for _ in 0..size_of::<u32>() {
            self.fill().await?;
            mark = (mark << 8) | u32::from(self.ahead.get_u8());
        }
        match usize::try_from(mark & !LAST_FRAGMENT) {
            Ok(length) if length <= RECORD_BYTES_MAX => Ok(Fragment {
                length,
                is_last: mark & LAST_FRAGMENT != 0,
            }),
            _ => Err(RecordError::TooLong),
        }
    }

    /// The record that starts with `fragment`. `progress` is told of the bytes that arrive.
    pub(crate) async fn record(
        &mut self,
        mut fragment: Fragment,
        progress: impl Fn(usize),
    ) -> Result<Bytes, RecordError> {
        if fragment.is_last && (COPY_BYTES_MAX..=self.ahead.len()).contains(&fragment.length) {
            return Ok(self.ahead.split_to(fragment.length));
        }
        let mut record = BytesMut::with_capacity(match fragment.is_last {
            true => fragment.length,
            false => RECORD_BYTES_MAX,
        });
        loop {
            self.append(&mut record, fragment.length, &progress).await?;
            if fragment.is_last {
                return Ok(record.freeze());
            }
            fragment = self.fragment().await?;
            if record.len() + fragment.length > RECORD_BYTES_MAX {
                return Err(RecordError::TooLong);
            }
        }
    }

    async fn append(
        &mut self,
        record: &mut BytesMut,
        mut missing: usize,
        progress: &impl Fn(usize),
    ) -> Result<(), RecordError> {
        while missing > 0 {
            let read = if self.ahead.is_empty() && missing >= IN_PLACE_BYTES_MIN {
                self.reader.read_into(record, missing).await?
            } else {
                self.fill().await?;
                let part = self.ahead.split_to(missing.min(self.ahead.len()));
                record.extend_from_slice(&part);
                part.len()
            };
            if read == 0 {
                return Err(RecordError::Closed);
            }
            progress(read);
            missing -= read;
        }
        Ok(())
    }

    /// Waits until at least one byte has been read ahead.
    async fn fill(&mut self) -> Result<(), RecordError> {
        if self.ahead.is_empty() {
            self.ahead = self.reader.read(READ_BYTES).await?;
        }
        match self.ahead.is_empty() {
            true => Err(RecordError::Closed),
            false => Ok(()),
        }
    }
}
