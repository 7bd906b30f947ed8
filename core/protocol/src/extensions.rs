//! [`Extensions`]: room for fields that a later release adds to a record.
//!
//! Bincode encodes by position, so a released struct cannot gain a field. Every record of feature
//! level 2 and later therefore ends in a list of tagged values (docs/format/levels.md).
//!
//! Invariant: a reader keeps and ignores a tag that it does not know, unless the tag is critical.

use serde::{Deserialize, Serialize};

/// Set in the tag of a field that a reader must understand before it uses the record.
pub const CRITICAL_TAG: u16 = 0x8000;

/// Limit on the encoded fields of one record, so that rows stay small.
pub const EXTENSIONS_BYTES_MAX: usize = 4096;

/// The tagged fields at the end of a record, in ascending order of tags.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Extensions(Vec<(u16, Vec<u8>)>);

/// Why a record must not be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ExtensionError {
    /// Upgrade this node.
    #[error("field {tag:#06x} is critical and unknown to this release")]
    UnknownCritical {
        /// The field's tag.
        tag: u16,
    },
    /// The writer is at fault.
    #[error("extension fields are out of order or exceed {EXTENSIONS_BYTES_MAX} bytes")]
    Malformed,
}

impl Extensions {
    /// The value of the field `tag`, if the record has it.
    #[must_use]
    pub fn get(&self, tag: u16) -> Option<&[u8]> {
        let field = self.0.iter().find(|(known, _)| *known == tag);
        field.map(|(_, value)| value.as_slice())
    }

    /// The field `tag` as a little-endian number, if the record has it with 8 bytes.
    #[must_use]
    pub fn number(&self, tag: u16) -> Option<u64> {
        self.get(tag)?.try_into().ok().map(u64::from_le_bytes)
    }

    /// Sets [`Extensions::number`].
    pub fn set_number(&mut self, tag: u16, number: u64) {
        self.set(tag, number.to_le_bytes().to_vec());
    }

    /// Adds or replaces the field `tag`.
    pub fn set(&mut self, tag: u16, value: Vec<u8>) {
        match self.0.binary_search_by_key(&tag, |(known, _)| *known) {
            Ok(position) => self.0[position].1 = value,
            Err(position) => self.0.insert(position, (tag, value)),
        }
    }

    /// Removes the field `tag`, if the record has it.
    pub fn remove(&mut self, tag: u16) {
        self.0.retain(|(known, _)| *known != tag);
    }

    /// Checks that a reader which understands the tags `known` may use the record.
    ///
    /// # Errors
    /// [`ExtensionError`].
    pub fn check(&self, known: &[u16]) -> Result<(), ExtensionError> {
        // Four bytes a field stand for its tag and length.
        let bytes: usize = self.0.iter().map(|(_, value)| 4 + value.len()).sum();
        if bytes > EXTENSIONS_BYTES_MAX || !self.0.is_sorted_by(|a, b| a.0 < b.0) {
            return Err(ExtensionError::Malformed);
        }
        let mut tags = self.0.iter().map(|(tag, _)| *tag);
        match tags.find(|tag| tag & CRITICAL_TAG != 0 && !known.contains(tag)) {
            Some(tag) => Err(ExtensionError::UnknownCritical { tag }),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unknown_critical_field_makes_a_record_unusable() {
        let mut fields = Extensions::default();
        fields.set(7, vec![1]);
        fields.set(3, vec![2]);
        fields.set(7, vec![3]);
        assert_eq!((fields.get(7), fields.get(4)), (Some(&[3][..]), None));
        assert_eq!(fields.check(&[]), Ok(()));

        let tag = CRITICAL_TAG | 1;
        fields.set(tag, Vec::new());
        assert_eq!(
            fields.check(&[]),
            Err(ExtensionError::UnknownCritical { tag })
        );
        assert_eq!(fields.check(&[tag]), Ok(()));
    }

    #[test]
    fn repeated_and_oversized_fields_are_malformed() {
        let repeated = Extensions(vec![(1, Vec::new()), (1, Vec::new())]);
        let oversized = Extensions(vec![(1, vec![0; EXTENSIONS_BYTES_MAX])]);
        for fields in [repeated, oversized] {
            assert_eq!(fields.check(&[]), Err(ExtensionError::Malformed));
        }
    }
}
