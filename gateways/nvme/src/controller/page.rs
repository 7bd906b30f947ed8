//! [`Page`]: a data structure for the host, filled in by offset. Unset fields are zero.

use std::ops::Range;

/// Numbers are little-endian.
pub(crate) struct Page(pub(crate) Vec<u8>);

impl Page {
    pub(crate) fn new(length: usize) -> Self {
        Self(vec![0; length])
    }

    pub(crate) fn bytes(&mut self, at: usize, value: &[u8]) {
        self.0[at..at + value.len()].copy_from_slice(value);
    }

    pub(crate) fn u8(&mut self, at: usize, value: u8) {
        self.0[at] = value;
    }

    pub(crate) fn u16(&mut self, at: usize, value: u16) {
        self.bytes(at, &value.to_le_bytes());
    }

    pub(crate) fn u32(&mut self, at: usize, value: u32) {
        self.bytes(at, &value.to_le_bytes());
    }

    pub(crate) fn u64(&mut self, at: usize, value: u64) {
        self.bytes(at, &value.to_le_bytes());
    }

    /// An ASCII field, which is padded with spaces.
    pub(crate) fn text(&mut self, field: Range<usize>, value: &str) {
        let padded = value.bytes().chain(std::iter::repeat(b' '));
        for (byte, value) in self.0[field].iter_mut().zip(padded) {
            *byte = value;
        }
    }
}
