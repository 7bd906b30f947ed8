//! [`RowCipher`]: seals the values of an encrypted disk's rows.
//!
//! Invariants: a value opens only under its key and in its family; sealing is deterministic, so a
//! transaction's condition can name a stored value's digest.
//! Does not: choose the rows (counters cannot be sealed), or hide their keys, by which shards sort.

use std::sync::Arc;

use bytes::Bytes;
use hedgerow_env::FamilyId;

use super::aead::Payload;
use super::keys::Keys;
use crate::error::IoError;

/// Seals and opens rows' values. Those of an unencrypted disk pass unchanged.
pub struct RowCipher {
    keys: Arc<Keys>,
    family: FamilyId,
}

impl RowCipher {
    pub(crate) fn new(keys: Arc<Keys>, family: FamilyId) -> Self {
        Self { keys, family }
    }

    /// Whether stored values are sealed.
    #[must_use]
    pub fn is_sealing(&self) -> bool {
        self.keys.is_sealing()
    }

    /// What is stored for `value` in the row `key`.
    #[must_use]
    pub fn seal(&self, key: &[u8], value: Bytes) -> Bytes {
        match self.is_sealing() {
            true => self.keys.seal_value(&self.associated(key), &value),
            false => value,
        }
    }

    /// The inverse of [`RowCipher::seal`].
    ///
    /// # Errors
    /// [`IoError::Damaged`]: the value was changed, or is another row's.
    pub fn open(&self, key: &[u8], stored: Bytes) -> Result<Bytes, IoError> {
        if !self.is_sealing() {
            return Ok(stored);
        }
        let opened = self
            .keys
            .unseal(Payload::Row, &self.associated(key), &stored);
        opened.ok_or_else(|| IoError::Damaged("a row, whose seal is not authentic".into()))
    }

    fn associated(&self, key: &[u8]) -> Vec<u8> {
        [&b"r"[..], &self.family.0.to_le_bytes(), key].concat()
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_env::Secret;
    use hedgerow_protocol::Encryption;

    use super::*;

    /// The vectors were computed with ring.
    #[test]
    fn a_stored_row_has_its_golden_bytes_and_opens() {
        let nonce = "9672143a46af117641be0fd5be8afb50bf48e534bab997d0";
        let golden = [
            (
                Encryption::XChaCha20Poly1305,
                "01",
                "0743c02fb31b35d33673d111e84e8836095379ed8931a71520298d76",
            ),
            (
                Encryption::Aes256Gcm,
                "02",
                "e3d3272d32ee768361743c638804f6d34853e46532cf0802d2ba1017",
            ),
        ];
        for (encryption, number, sealed) in golden {
            let keys = Arc::new(Keys::new(encryption, Secret::new(vec![7; 64])));
            let (family, value) = (FamilyId(1), Bytes::from("colour=green"));
            let cipher = RowCipher { keys, family };
            let stored = cipher.seal(b"row", value.clone());
            assert_eq!(
                hex::encode(&stored),
                format!("{number}01000000{nonce}{sealed}")
            );
            assert_eq!(cipher.open(b"row", stored), Ok(value));
        }
    }

    #[test]
    fn a_value_is_sealed_alike_each_time_and_opens_only_in_its_row() {
        let cipher = |family| RowCipher {
            keys: Arc::new(Keys::new(Encryption::Aes256Gcm, Secret::new(vec![7; 64]))),
            family: FamilyId(family),
        };
        let (own, value) = (cipher(1), Bytes::from("colour=green"));
        let stored = own.seal(b"row", value.clone());
        assert_eq!(stored, own.seal(b"row", value.clone()));
        assert_eq!(own.open(b"row", stored.clone()), Ok(value.clone()));
        assert!(own.open(b"other", stored.clone()).is_err());
        assert!(cipher(2).open(b"row", stored.clone()).is_err());
        assert!(own.open(b"row", value.clone()).is_err(), "unsealed");

        let nonce = |stored: Bytes| stored.slice(5..29);
        let others = [
            own.seal(b"row", "colour=brown".into()),
            own.seal(b"other", value),
        ];
        assert!(!others.map(nonce).contains(&nonce(stored)));
    }
}
