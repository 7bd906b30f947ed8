//! XDR (RFC 4506): [`Decoder`] and [`Encoder`].
//!
//! Invariants: the decoder never allocates. Every length is checked against the caller's limit and
//! against the bytes that are left. Neither side copies a payload.

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};

/// Everything is padded to a multiple of this.
const UNIT_BYTES: usize = 4;
/// A shorter payload is copied, which is cheaper than another part in the write.
const SPLICE_BYTES_MIN: usize = 1 << 10;

/// Why bytes do not decode.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum XdrError {
    /// The message ends within a value.
    #[error("the message is truncated")]
    Truncated,
    /// A length or count exceeds its limit.
    #[error("a length exceeds its limit")]
    TooLong,
    /// A boolean, enumeration or union has a value that is not defined.
    #[error("an enumeration has an undefined value")]
    Undefined,
}

/// The encoded size of variable-length opaque data of `length` bytes.
#[must_use]
pub const fn opaque_bytes(length: usize) -> usize {
    UNIT_BYTES + length + padding(length)
}

const fn padding(length: usize) -> usize {
    length.wrapping_neg() % UNIT_BYTES
}

/// Reads values from the front of a message. Every method fails with an [`XdrError`].
#[derive(Debug, Clone)]
pub struct Decoder(Bytes);

impl Decoder {
    /// Starts at the first byte of `message`.
    #[must_use]
    pub fn new(message: Bytes) -> Self {
        Self(message)
    }

    /// The number of bytes that are left.
    #[must_use]
    pub fn remaining(&self) -> usize {
        self.0.len()
    }

    /// The bytes that are left.
    #[must_use]
    pub fn rest(&self) -> Bytes {
        self.0.clone()
    }

    /// An unsigned integer or an enumeration.
    pub fn u32(&mut self) -> Result<u32, XdrError> {
        self.fixed().map(u32::from_be_bytes)
    }

    /// An unsigned hyper integer.
    pub fn u64(&mut self) -> Result<u64, XdrError> {
        self.fixed().map(u64::from_be_bytes)
    }

    /// A hyper integer.
    pub fn i64(&mut self) -> Result<i64, XdrError> {
        self.fixed().map(i64::from_be_bytes)
    }

    /// A boolean.
    pub fn bool(&mut self) -> Result<bool, XdrError> {
        match self.u32()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(XdrError::Undefined),
        }
    }

    /// Fixed-length opaque data.
    pub fn fixed<const N: usize>(&mut self) -> Result<[u8; N], XdrError> {
        if self.0.len() < N + padding(N) {
            return Err(XdrError::Truncated);
        }
        let mut value = [0; N];
        self.0.copy_to_slice(&mut value);
        self.0.advance(padding(N));
        Ok(value)
    }

    /// Variable-length opaque data or a string of at most `bytes_max`. The result keeps the
    /// message's buffer alive: copy what outlives the call.
    pub fn opaque(&mut self, bytes_max: usize) -> Result<Bytes, XdrError> {
        let length = self.length(bytes_max)?;
        if self.0.len() < length.saturating_add(padding(length)) {
            return Err(XdrError::Truncated);
        }
        let value = self.0.split_to(length);
        self.0.advance(padding(length));
        Ok(value)
    }

    /// The number of elements of an array: at most `count_max`, and no more than can follow.
    pub fn count(&mut self, count_max: usize) -> Result<usize, XdrError> {
        let count = self.length(count_max)?;
        match count <= self.0.len() / UNIT_BYTES {
            true => Ok(count),
            false => Err(XdrError::Truncated),
        }
    }

    /// An array of at most `count_max` elements. The vector grows with what is decoded.
    pub fn array<T>(
        &mut self,
        count_max: usize,
        mut element: impl FnMut(&mut Self) -> Result<T, XdrError>,
    ) -> Result<Vec<T>, XdrError> {
        (0..self.count(count_max)?).map(|_| element(self)).collect()
    }

    /// A boolean, and a value if it is true.
    pub fn optional<T>(
        &mut self,
        value: impl FnOnce(&mut Self) -> Result<T, XdrError>,
    ) -> Result<Option<T>, XdrError> {
        self.bool()?.then(|| value(self)).transpose()
    }

    fn length(&mut self, maximum: usize) -> Result<usize, XdrError> {
        let length = usize::try_from(self.u32()?).ok();
        (length.filter(|length| *length <= maximum)).ok_or(XdrError::TooLong)
    }
}

/// Builds a message.
#[derive(Debug, Default, Clone)]
pub struct Encoder {
    inline: BytesMut,
    /// Payloads, each with the position in `inline` that it precedes.
    splices: Vec<(usize, Bytes)>,
    spliced_bytes: usize,
}

/// A position in an [`Encoder`].
#[derive(Debug, Clone, Copy)]
pub struct Mark {
    inline: usize,
    splices: usize,
    spliced_bytes: usize,
}

impl Mark {
    /// The length of the message up to here.
    #[must_use]
    pub fn offset(self) -> usize {
        self.inline + self.spliced_bytes
    }
}

impl Encoder {
    /// An empty message, with room for a reply that holds attributes.
    #[must_use]
    pub fn new() -> Self {
        Self {
            inline: BytesMut::with_capacity(320),
            ..Self::default()
        }
    }

    /// The length so far.
    #[must_use]
    pub fn len(&self) -> usize {
        self.mark().offset()
    }

    /// Whether nothing has been encoded.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// An unsigned integer or an enumeration.
    pub fn u32(&mut self, value: u32) -> &mut Self {
        self.inline.put_u32(value);
        self
    }

    /// An unsigned hyper integer.
    pub fn u64(&mut self, value: u64) -> &mut Self {
        self.inline.put_u64(value);
        self
    }

    /// A hyper integer.
    pub fn i64(&mut self, value: i64) -> &mut Self {
        self.inline.put_i64(value);
        self
    }

    /// A boolean.
    pub fn bool(&mut self, value: bool) -> &mut Self {
        self.u32(value.into())
    }

    /// A length or the number of elements of an array.
    pub fn count(&mut self, count: usize) -> &mut Self {
        self.u32(u32::try_from(count).expect("a message is shorter than 4 GiB"))
    }

    /// Fixed-length opaque data, or bytes that are already encoded.
    pub fn fixed(&mut self, value: &[u8]) -> &mut Self {
        self.inline.put_slice(value);
        self.inline.put_bytes(0, padding(value.len()));
        self
    }

    /// Variable-length opaque data or a string.
    pub fn opaque(&mut self, value: &[u8]) -> &mut Self {
        self.count(value.len()).fixed(value)
    }

    /// Variable-length opaque data made of `parts`, without a copy.
    pub fn payload(&mut self, parts: impl IntoIterator<Item = Bytes>) -> &mut Self {
        let mark = self.placeholder();
        parts.into_iter().for_each(|part| self.splice(part));
        let length = self.patch_length(mark);
        self.inline.put_bytes(0, padding(length));
        self
    }

    /// A boolean, and the value if there is one.
    pub fn optional<T>(
        &mut self,
        value: Option<T>,
        encode: impl FnOnce(&mut Self, T),
    ) -> &mut Self {
        self.bool(value.is_some());
        if let Some(value) = value {
            encode(self, value);
        }
        self
    }

    /// Everything in `other`, without a copy of its payloads.
    pub fn append(&mut self, other: Self) -> &mut Self {
        other
            .finish()
            .into_iter()
            .for_each(|part| self.splice(part));
        self
    }

    /// The present position.
    #[must_use]
    pub fn mark(&self) -> Mark {
        Mark {
            inline: self.inline.len(),
            splices: self.splices.len(),
            spliced_bytes: self.spliced_bytes,
        }
    }

    /// An unsigned integer that [`Encoder::patch`] sets later.
    pub fn placeholder(&mut self) -> Mark {
        let mark = self.mark();
        self.u32(0);
        mark
    }

    /// Sets the unsigned integer at `mark`.
    pub fn patch(&mut self, mark: Mark, value: u32) {
        self.inline[mark.inline..][..UNIT_BYTES].copy_from_slice(&value.to_be_bytes());
    }

    /// Sets the unsigned integer at `mark` to the number of bytes after it, and returns that.
    pub fn patch_length(&mut self, mark: Mark) -> usize {
        let length = self.len() - mark.offset() - UNIT_BYTES;
        let value = u32::try_from(length).expect("a message is shorter than 4 GiB");
        self.patch(mark, value);
        length
    }

    /// Removes everything after `mark`.
    pub fn truncate(&mut self, mark: Mark) {
        self.inline.truncate(mark.inline);
        self.splices.truncate(mark.splices);
        self.spliced_bytes = mark.spliced_bytes;
    }

    /// A copy of everything after `mark`, in a buffer of its exact size: for a cache.
    #[must_use]
    pub fn copy_from(&self, mark: Mark) -> Bytes {
        let mut copy = Vec::with_capacity(self.len() - mark.offset());
        let mut copied = mark.inline;
        for (position, payload) in &self.splices[mark.splices..] {
            copy.extend_from_slice(&self.inline[copied..*position]);
            copy.extend_from_slice(payload);
            copied = *position;
        }
        copy.extend_from_slice(&self.inline[copied..]);
        copy.into()
    }

    /// The message, as the parts of one write.
    #[must_use]
    pub fn finish(self) -> Vec<Bytes> {
        let (mut inline, mut taken) = (self.inline.freeze(), 0);
        let mut parts = Vec::with_capacity(2 * self.splices.len() + 1);
        for (position, payload) in self.splices {
            parts.extend([inline.split_to(position - taken), payload]);
            taken = position;
        }
        parts.push(inline);
        parts.retain(|part| !part.is_empty());
        parts
    }

    /// The message in one buffer. Payloads are copied.
    #[must_use]
    pub fn into_bytes(self) -> Bytes {
        match self.splices.is_empty() {
            true => self.inline.freeze(),
            false => self.finish().concat().into(),
        }
    }

    /// Bytes that are already encoded, without a copy or padding.
    pub(crate) fn splice(&mut self, part: Bytes) {
        if part.len() < SPLICE_BYTES_MIN {
            return self.inline.put_slice(&part);
        }
        self.spliced_bytes += part.len();
        self.splices.push((self.inline.len(), part));
    }
}
