//! [`Changes`]: the rows that one commit writes.

use hedgerow_disk::sorted::Change;

/// In the place of a value's length.
const DELETED: u32 = u32::MAX;

/// Rows in the order of their keys: each has the lengths of its key and value, and then those.
#[derive(Default)]
pub(crate) struct Changes {
    bytes: Vec<u8>,
}

impl Changes {
    /// Adds a row whose key `append_key` appends. One without a value is deleted.
    pub(crate) fn push(
        &mut self,
        append_key: impl FnOnce(&mut Vec<u8>) -> usize,
        value: Option<&[u8]>,
    ) {
        let length = |bytes: usize| u32::try_from(bytes).expect("a row is short");
        let start = self.bytes.len();
        self.bytes.extend([0; 4]);
        (self.bytes).extend(
            value
                .map_or(DELETED, |value| length(value.len()))
                .to_be_bytes(),
        );
        let key_bytes = length(append_key(&mut self.bytes));
        self.bytes[start..start + 4].copy_from_slice(&key_bytes.to_be_bytes());
        self.bytes.extend_from_slice(value.unwrap_or_default());
    }

    pub(crate) fn rows(&self) -> impl Iterator<Item = Change<'_>> {
        let mut rest = &self.bytes[..];
        std::iter::from_fn(move || take_row(&mut rest))
    }
}

/// Takes one row off `rows`. The table `redo` of older releases has this layout too.
pub(crate) fn take_row<'a>(rows: &mut &'a [u8]) -> Option<Change<'a>> {
    let mut length = || Some(u32::from_be_bytes(rows.split_off(..4)?.try_into().ok()?));
    let (key_bytes, value_bytes) = (length()?, length()?);
    let mut bytes = |length: u32| rows.split_off(..usize::try_from(length).ok()?);
    let key = bytes(key_bytes)?;
    match value_bytes {
        DELETED => Some((key, None)),
        _ => Some((key, Some(bytes(value_bytes)?))),
    }
}
