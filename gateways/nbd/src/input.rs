//! [`Input`]: reads messages of a known length from a stream.

use bytes::{Bytes, BytesMut};
use hedgerow_env::{NetworkError, StreamReader};

/// The least that is asked of the stream: a queue of small requests in one call.
const READ_BYTES_MIN: usize = 64 << 10;
/// The most that is asked of the stream. Memory grows with what arrives, not with what is announced.
const READ_BYTES_MAX: usize = 1 << 20;

/// The receiving half of a stream, with what was read ahead.
pub(crate) struct Input {
    reader: Box<dyn StreamReader>,
    ahead: Bytes,
}

impl Input {
    pub(crate) fn new(reader: Box<dyn StreamReader>) -> Self {
        let ahead = Bytes::new();
        Self { reader, ahead }
    }

    /// Exactly `length` bytes. Not cancel-safe.
    pub(crate) async fn take(&mut self, length: usize) -> Result<Bytes, NetworkError> {
        let mut gathered = BytesMut::new();
        loop {
            let missing = length - gathered.len();
            let part = self.ahead.split_to(missing.min(self.ahead.len()));
            if part.len() == length {
                return Ok(part);
            }
            gathered.extend_from_slice(&part);
            if gathered.len() == length {
                return Ok(gathered.freeze());
            }
            let wanted = (length - gathered.len()).clamp(READ_BYTES_MIN, READ_BYTES_MAX);
            self.ahead = self.reader.read(wanted).await?;
            if self.ahead.is_empty() {
                let reason = "end of stream".to_owned();
                return Err(NetworkError::Closed { reason });
            }
        }
    }
}
