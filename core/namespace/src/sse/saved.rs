//! Decrypts an object in a backup, with its bucket's key and without its bucket.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use hedgerow_env::Secret;
use hedgerow_protocol::{Attributes, ObjectError};

use super::cipher::{Decryptor, nonce_of};
use super::keys::derive;
use super::{Note, Sse};

/// Which key the stored bytes of an object need.
pub(crate) enum Sealing {
    Clear,
    BucketKey(SavedSeal),
    CustomerKey,
}

/// What decrypts one object, together with its bucket's key.
pub struct SavedSeal {
    note: Note,
    /// Their bytes in the object, and their nonces.
    parts: VecDeque<(Range<u64>, String)>,
}

/// Decrypts the bytes of one object, in ascending order.
pub struct SavedDecryptor(Decryptor);

impl SavedSeal {
    pub(crate) fn of(attributes: &Attributes) -> Result<Sealing, ObjectError> {
        let parts = VecDeque::new();
        Ok(match Note::of(attributes)?.filter(|it| it.key.is_some()) {
            None => Sealing::Clear,
            Some(note) if note.sse == Sse::Customer => Sealing::CustomerKey,
            Some(note) => Sealing::BucketKey(Self { note, parts }),
        })
    }

    /// Adds the next part. An object without parts is one, without a `note`.
    pub(crate) fn add_part(
        &mut self,
        range: Range<u64>,
        note: Option<&str>,
    ) -> Result<(), ObjectError> {
        let nonce = note.map(nonce_of).transpose()?.unwrap_or_default();
        self.parts.push_back((range, nonce.to_owned()));
        Ok(())
    }

    /// `None` unless the object was encrypted under `bucket_key`.
    #[must_use]
    pub fn open(&self, bucket_key: &Secret) -> Option<SavedDecryptor> {
        let (key, parts) = (derive(bucket_key, &self.note)?, self.parts.clone());
        Some(SavedDecryptor(Decryptor { key, parts }))
    }
}

impl SavedDecryptor {
    /// The plaintext of the bytes at `offset`, which are within the object.
    pub fn decrypt(&mut self, offset: u64, data: Bytes) -> Bytes {
        (self.0.decrypt(offset, data)).expect("the parts cover the object")
    }
}
