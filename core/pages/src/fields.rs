//! Fixed-width, big-endian fields: the keys and the hot values of the machines' tables.
//!
//! Invariants: keys of one table sort as their fields do; a value that does not read to its last
//! byte is [`StateError::Damaged`], never a panic.
//! Does not: know any table (they stand in `root/` and `shard/`).

use hedgerow_env::{ContainerId, ContainerIndex, FamilyId, VirtualDiskId};

use crate::state::StateError;

/// Writes fields one after another.
#[derive(Debug, Clone)]
pub(crate) struct Put(Vec<u8>);

impl Put {
    /// A key of the table `kind`, or a value that begins with the tag `kind`.
    pub(crate) fn new(kind: u8) -> Self {
        let mut bytes = Vec::with_capacity(64);
        bytes.push(kind);
        Self(bytes)
    }

    /// A value without a tag.
    pub(crate) fn value() -> Self {
        Self(Vec::with_capacity(64))
    }

    #[inline]
    pub(crate) fn u8(mut self, field: u8) -> Self {
        self.0.push(field);
        self
    }

    #[inline]
    pub(crate) fn u16(mut self, field: u16) -> Self {
        self.0.extend_from_slice(&field.to_be_bytes());
        self
    }

    #[inline]
    pub(crate) fn u32(mut self, field: u32) -> Self {
        self.0.extend_from_slice(&field.to_be_bytes());
        self
    }

    #[inline]
    pub(crate) fn u64(mut self, field: u64) -> Self {
        self.0.extend_from_slice(&field.to_be_bytes());
        self
    }

    #[inline]
    pub(crate) fn u128(mut self, field: u128) -> Self {
        self.0.extend_from_slice(&field.to_be_bytes());
        self
    }

    /// Seven bits to a byte, lowest first (LEB128). It does not sort, so it is for values only.
    #[inline]
    pub(crate) fn varint(mut self, mut field: u64) -> Self {
        while field >= 0x80 {
            self.0.push(field.to_le_bytes()[0] | 0x80);
            field >>= 7;
        }
        self.u8(field.to_le_bytes()[0])
    }

    /// Three of them. A blob's row has hundreds, nearly all of one byte.
    #[inline]
    pub(crate) fn varints(mut self, [first, second, third]: [u64; 3]) -> Self {
        if first | second | third >= 0x80 {
            return self.varint(first).varint(second).varint(third);
        }
        let byte = |field: u64| field.to_le_bytes()[0];
        (self.0).extend_from_slice(&[byte(first), byte(second), byte(third)]);
        self
    }

    /// Makes room for so many more bytes at once.
    pub(crate) fn reserve(mut self, bytes: usize) -> Self {
        self.0.reserve(bytes);
        self
    }

    pub(crate) fn bytes(mut self, field: &[u8]) -> Self {
        self.0.extend_from_slice(field);
        self
    }

    /// Family, index, disk: the containers of a family at one index stand together.
    pub(crate) fn container(self, container: ContainerId) -> Self {
        self.u64(container.family.0)
            .u32(container.index.0)
            .u64(container.disk.0)
    }

    #[inline]
    pub(crate) fn done(self) -> Vec<u8> {
        self.0
    }
}

/// As [`Put`], without an allocation, for the rows that every write changes. It holds up to `N` bytes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Short<const N: usize> {
    bytes: [u8; N],
    length: usize,
}

impl<const N: usize> Short<N> {
    #[inline]
    pub(crate) fn new(kind: u8) -> Self {
        let mut bytes = [0; N];
        bytes[0] = kind;
        Self { bytes, length: 1 }
    }

    /// Adds the big-endian bytes of a field.
    #[inline]
    pub(crate) fn push<const M: usize>(&mut self, field: [u8; M]) -> &mut Self {
        self.bytes[self.length..self.length + M].copy_from_slice(&field);
        self.length += M;
        self
    }
}

impl<const N: usize> std::ops::Deref for Short<N> {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        &self.bytes[..self.length]
    }
}

/// The least key above every key that begins with `prefix`.
pub(crate) fn after_prefix(prefix: &[u8]) -> Vec<u8> {
    let mut bound = prefix.to_vec();
    while let Some(last) = bound.pop() {
        if last < u8::MAX {
            bound.push(last + 1);
            return bound;
        }
    }
    unreachable!("every prefix begins with a table kind, and no kind is 255")
}

/// Reads fields one after another.
#[derive(Debug, Clone)]
pub(crate) struct Take<'a> {
    bytes: &'a [u8],
    what: &'static str,
}

impl<'a> Take<'a> {
    /// Reads `bytes`, a row of the table called `what`.
    pub(crate) fn new(bytes: &'a [u8], what: &'static str) -> Self {
        Self { bytes, what }
    }

    #[inline]
    fn array<const N: usize>(&mut self) -> Result<[u8; N], StateError> {
        let Some((field, rest)) = self.bytes.split_first_chunk::<N>() else {
            return Err(self.damaged("ends too early"));
        };
        self.bytes = rest;
        Ok(*field)
    }

    /// The row's table kind or tag, and every other single byte.
    #[inline]
    pub(crate) fn u8(&mut self) -> Result<u8, StateError> {
        Ok(self.array::<1>()?[0])
    }

    #[inline]
    pub(crate) fn u16(&mut self) -> Result<u16, StateError> {
        Ok(u16::from_be_bytes(self.array()?))
    }

    #[inline]
    pub(crate) fn u32(&mut self) -> Result<u32, StateError> {
        Ok(u32::from_be_bytes(self.array()?))
    }

    #[inline]
    pub(crate) fn u64(&mut self) -> Result<u64, StateError> {
        Ok(u64::from_be_bytes(self.array()?))
    }

    #[inline]
    pub(crate) fn u128(&mut self) -> Result<u128, StateError> {
        Ok(u128::from_be_bytes(self.array()?))
    }

    #[inline]
    pub(crate) fn varint(&mut self) -> Result<u64, StateError> {
        if let [small @ ..0x80, rest @ ..] = self.bytes {
            self.bytes = rest;
            return Ok((*small).into());
        }
        self.long_varint()
    }

    /// What [`Put::varints`] wrote.
    #[inline]
    pub(crate) fn varints(&mut self) -> Result<[u64; 3], StateError> {
        if let [first @ ..0x80, second @ ..0x80, third @ ..0x80, rest @ ..] = self.bytes {
            self.bytes = rest;
            return Ok([(*first).into(), (*second).into(), (*third).into()]);
        }
        Ok([self.varint()?, self.varint()?, self.varint()?])
    }

    fn long_varint(&mut self) -> Result<u64, StateError> {
        let mut field = 0;
        for shift in (0..u64::BITS).step_by(7) {
            let byte = self.u8()?;
            field |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(field);
            }
        }
        Err(self.damaged("has too long a number"))
    }

    /// The next `length` bytes, as they stand.
    pub(crate) fn bytes(&mut self, length: usize) -> Result<&'a [u8], StateError> {
        let field = self.bytes.split_off(..length);
        field.ok_or_else(|| self.damaged("ends too early"))
    }

    pub(crate) fn container(&mut self) -> Result<ContainerId, StateError> {
        Ok(ContainerId {
            family: FamilyId(self.u64()?),
            index: ContainerIndex(self.u32()?),
            disk: VirtualDiskId(self.u64()?),
        })
    }

    /// What is left, as it stands.
    pub(crate) fn rest(self) -> &'a [u8] {
        self.bytes
    }

    /// The row must end here.
    pub(crate) fn end(self) -> Result<(), StateError> {
        if self.bytes.is_empty() {
            Ok(())
        } else {
            Err(self.damaged("goes on after its last field"))
        }
    }

    pub(crate) fn damaged(&self, how: &str) -> StateError {
        StateError::Damaged(format!("{} row {how}", self.what))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_sort_as_their_fields_and_prefixes_end_where_the_next_begins() {
        let key = |index, disk| {
            Put::new(7)
                .container(ContainerId {
                    family: FamilyId(3),
                    disk: VirtualDiskId(disk),
                    index: ContainerIndex(index),
                })
                .done()
        };
        assert!(key(1, 9) < key(2, 1) && key(2, 1) < key(2, 2));
        assert_eq!(after_prefix(&[1, 255, 255]), vec![2]);
        assert_eq!(after_prefix(&[1, 4]), vec![1, 5]);
        assert!(key(u32::MAX, u64::MAX) < after_prefix(&Put::new(7).u64(3).done()));
    }

    #[test]
    fn a_short_or_long_row_is_damaged() {
        let row = Put::value().u16(1).u64(2).done();
        let mut short = Take::new(&row[..5], "test");
        assert_eq!(short.u16(), Ok(1));
        assert!(matches!(short.u64(), Err(StateError::Damaged(_))));
        let mut long = Take::new(&row, "test");
        assert_eq!(long.u16(), Ok(1));
        assert!(matches!(long.end(), Err(StateError::Damaged(_))));
    }
}
