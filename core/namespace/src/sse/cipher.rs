//! AES-256 in counter mode, over a body or over a range of an object's parts.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::{Bytes, BytesMut};
use ctr::cipher::{KeyIvInit as _, StreamCipher as _, StreamCipherSeek as _};
use hedgerow_env::Secret;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_protocol::{Attributes, LISTED_MAX, ObjectError, ObjectHead, ObjectPart, PartsOf};

use super::{CustomerKey, NOTE, Sse};
use crate::Bucket;

/// The note of an object whose parts are numbered from 1, and all but the last of this size.
const PART_SIZE_NOTE: &str = "sse.part-size";
/// What a part's nonce follows in its note.
const NONCE_PREFIX: &str = "sse=";

type Keystream = ctr::Ctr128BE<aes::Aes256>;

/// The key of one object or upload.
pub(super) struct ObjectKey(Secret);

impl ObjectKey {
    pub(super) fn new(parent: &Secret, salt: &str, sse: &Sse) -> Self {
        let mut hasher = blake3::Hasher::new_derive_key("hedgerow object key");
        hasher.update(parent.expose()).update(salt.as_bytes());
        let key = hasher.update(sse.name().as_bytes()).finalize();
        Self(Secret::new(key.as_bytes().to_vec()))
    }

    fn derive(&self, purpose: &str, input: &[u8]) -> [u8; 32] {
        let mut hasher = blake3::Hasher::new_derive_key(purpose);
        hasher
            .update(self.0.expose())
            .update(input)
            .finalize()
            .into()
    }

    pub(super) fn check(&self) -> String {
        hex::encode(&self.derive("hedgerow object check", &[])[..16])
    }

    /// An object without parts has the empty nonce.
    fn keystream(&self, nonce: &str) -> Box<Keystream> {
        let key = self.derive("hedgerow object bytes", nonce.as_bytes());
        Box::new(Keystream::new(&key.into(), &[0; 16].into()))
    }
}

fn apply(keystream: &mut Keystream, bytes: &mut [u8]) {
    if !active(Mutant::ObjectStoredInClear) {
        keystream.apply_keystream(bytes);
    }
}

/// Encrypts one body from its start.
pub(crate) struct Encryptor {
    keystream: Box<Keystream>,
    /// With a client's key the entity tag must not confirm a guess of the plaintext.
    tag_key: Option<ObjectKey>,
}

impl Encryptor {
    pub(super) fn new(key: ObjectKey, nonce: &str, sse: &Sse) -> Self {
        Self {
            keystream: key.keystream(nonce),
            tag_key: (*sse == Sse::Customer).then_some(key),
        }
    }

    pub(crate) fn encrypt(&mut self, bytes: &mut [u8]) {
        apply(&mut self.keystream, bytes);
    }

    /// The entity tag of a body whose plaintext has this MD5.
    pub(crate) fn tag(&self, md5: [u8; 16]) -> [u8; 16] {
        let keyed = (self.tag_key.as_ref()).map(|key| key.derive("hedgerow object tag", &md5));
        keyed
            .and_then(|hash| hash.first_chunk().copied())
            .unwrap_or(md5)
    }

    /// A part's `note` with its nonce.
    pub(crate) fn add_nonce(note: &str, nonce: &str) -> String {
        format!("{note} {NONCE_PREFIX}{nonce}")
    }
}

/// The note that lets a read of an encrypted object of these parts find its own without a scan.
#[must_use]
pub fn part_size_note(upload: &Attributes, parts: &[ObjectPart]) -> Option<(String, String)> {
    let (last, others) = parts
        .split_last()
        .filter(|_| upload.notes.contains_key(NOTE))?;
    let size = others
        .first()
        .map(|first| first.size)
        .filter(|size| *size > 0)?;
    let is_even = last.number as usize == parts.len() && others.iter().all(|it| it.size == size);
    is_even.then(|| (PART_SIZE_NOTE.into(), size.to_string()))
}

/// Decrypts a range of an object, in order.
pub(crate) struct Decryptor {
    pub(super) key: ObjectKey,
    /// The parts that are still to come: their bytes in the object, and their nonces.
    pub(super) parts: VecDeque<(Range<u64>, String)>,
}

impl Decryptor {
    /// `None` if the bytes need no decryption.
    pub(crate) async fn new(
        bucket: &Bucket,
        head: &ObjectHead,
        range: Range<u64>,
        customer: Option<&CustomerKey>,
    ) -> Result<Option<Self>, ObjectError> {
        let Some((_, key)) = bucket.key_of(&head.attributes, customer).await? else {
            return Ok(None);
        };
        let mut parts = match head.parts {
            0 => [(0..head.size, String::new())].into(),
            _ => parts_of(bucket, head, range).await?,
        };
        if active(Mutant::PartNonceReused) {
            let first = parts.front().map(|part| part.1.clone()).unwrap_or_default();
            parts.iter_mut().for_each(|part| part.1.clone_from(&first));
        }
        Ok(Some(Self { key, parts }))
    }

    /// The plaintext of the bytes at `offset`.
    pub(crate) fn decrypt(&mut self, mut offset: u64, data: Bytes) -> Result<Bytes, ObjectError> {
        let mut bytes = BytesMut::from(data);
        let mut rest = &mut bytes[..];
        while !rest.is_empty() {
            while self
                .parts
                .pop_front_if(|part| part.0.end <= offset)
                .is_some()
            {}
            let (part, nonce) = self.parts.front().ok_or_else(malformed)?;
            let length = usize::try_from(part.end - offset).unwrap_or(usize::MAX);
            let (now, later) = rest.split_at_mut(length.min(rest.len()));
            let mut keystream = self.key.keystream(nonce);
            if !active(Mutant::KeystreamNotSought) {
                keystream.seek(offset - part.start);
            }
            apply(&mut keystream, now);
            (offset, rest) = (offset + now.len() as u64, later);
        }
        Ok(bytes.freeze())
    }
}

/// The rest of a part's note.
pub(crate) fn without_nonce(note: &str) -> String {
    let words = note.split(' ').filter(|it| !it.starts_with(NONCE_PREFIX));
    Vec::from_iter(words).join(" ")
}

/// The nonce in a part's note.
pub(super) fn nonce_of(note: &str) -> Result<&str, ObjectError> {
    let nonce = (note.split(' ')).find_map(|word| word.strip_prefix(NONCE_PREFIX));
    nonce.ok_or_else(malformed)
}

fn malformed() -> ObjectError {
    ObjectError::Damaged("a part of the encrypted object has no nonce".into())
}

/// All that `range` touches. They are read now, since they go when the object is replaced.
async fn parts_of(
    bucket: &Bucket,
    head: &ObjectHead,
    range: Range<u64>,
) -> Result<VecDeque<(Range<u64>, String)>, ObjectError> {
    let (mut after, mut start, mut limit) = (0, 0, LISTED_MAX);
    let part_size = head.attributes.notes.get(PART_SIZE_NOTE);
    if let Some(size @ 1..) = part_size.and_then(|size| size.parse::<u64>().ok()) {
        let index = |offset: u64| {
            u32::try_from(offset / size)
                .unwrap_or(u32::MAX)
                .min(head.parts - 1)
        };
        after = index(range.start);
        start = u64::from(after) * size;
        limit = limit.min(index(range.end) - after + 1);
    }
    let mut found = VecDeque::new();
    while !range.is_empty() && start < range.end {
        let of = PartsOf::Object(head.stamp);
        let (page, _) = bucket.parts(&head.key, of, after, limit).await?;
        after = page.last().ok_or_else(malformed)?.number;
        for part in page {
            let (bytes, nonce) = (start..start + part.size, nonce_of(&part.note)?);
            start = bytes.end;
            if bytes.end > range.start && bytes.start < range.end {
                found.push_back((bytes, nonce.to_owned()));
            }
        }
    }
    Ok(found)
}
