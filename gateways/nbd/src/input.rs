//! [`Input`]: reads messages of a known length from a stream.

use bytes::{Bytes, BytesMut};
use hedgerow_env::{Account, Direction, NetworkError, StreamReader, aligned_buffer};

/// The least that is asked of the stream: a queue of small requests in one call.
const READ_BYTES_MIN: usize = 64 << 10;
/// The most that is asked of the stream.
const READ_BYTES_MAX: usize = 1 << 20;
/// From this length on, the rest of a payload is worth a call of its own that saves its copy.
const IN_PLACE_BYTES_MIN: usize = 16 << 10;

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

    /// The stream's half, unless bytes were read ahead.
    pub(crate) fn into_reader(self) -> Option<Box<dyn StreamReader>> {
        self.ahead.is_empty().then_some(self.reader)
    }

    /// Exactly `length` bytes. Memory grows with what arrives. Not cancel-safe.
    pub(crate) async fn take(&mut self, length: usize) -> Result<Bytes, NetworkError> {
        self.gather(BytesMut::new(), length, |_| {}).await
    }

    /// As [`Input::take`], for a payload that `account` has paid for. With `in_place`, a large one is
    /// read straight into its buffer.
    pub(crate) async fn take_payload(
        &mut self,
        length: usize,
        account: &Account,
        in_place: bool,
    ) -> Result<Bytes, NetworkError> {
        if length <= self.ahead.len() {
            return Ok(self.ahead.split_to(length));
        }
        account.set_awaited(Direction::Receive, true);
        let mut gathered = aligned_buffer(length);
        gathered.extend_from_slice(&std::mem::take(&mut self.ahead));
        while in_place && length - gathered.len() >= IN_PLACE_BYTES_MIN {
            let missing = length - gathered.len();
            match self.reader.read_into(&mut gathered, missing).await? {
                0 => return Err(ended()),
                read => account.transferred(read),
            }
        }
        let payload = self
            .gather(gathered, length, |read| account.transferred(read))
            .await;
        account.set_awaited(Direction::Receive, false);
        payload
    }

    async fn gather(
        &mut self,
        mut gathered: BytesMut,
        length: usize,
        on_read: impl Fn(usize),
    ) -> Result<Bytes, NetworkError> {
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
                return Err(ended());
            }
            on_read(self.ahead.len());
        }
    }
}

fn ended() -> NetworkError {
    let reason = "end of stream".to_owned();
    NetworkError::Closed { reason }
}
