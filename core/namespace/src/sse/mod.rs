//! Server-side encryption of single objects. docs/format/objects.md has the keys and the notes.
//!
//! The node that has the client encrypts and decrypts, so holders, stores and backups see only
//! ciphertext, which is as long as the plaintext.
//! Invariants: no keystream serves two bodies; a key that does not fit the note's check decrypts
//! nothing; a bucket's key is stored before its first use, and never changes.
//! Does not: authenticate the bytes, or hide names, sizes and metadata. An encrypted bucket does.

mod backup;
mod cipher;
mod keys;
mod missing;
mod saved;

use hedgerow_env::Secret;
use hedgerow_protocol::{Attributes, BucketConfig, ObjectError};

pub use self::backup::{ConfigRow, is_encrypted_row};
pub use self::cipher::part_size_note;
pub(crate) use self::cipher::{Decryptor, Encryptor, without_nonce};
pub use self::missing::{is_key_missing, object_under_key, scan_of_versions};
pub(crate) use self::saved::Sealing;
pub use self::saved::{SavedDecryptor, SavedSeal};

/// The note of an encrypted object or upload.
pub(crate) const NOTE: &str = "sse";
/// The documents with the bucket's wrapped key, and with its default.
pub(crate) const KEY: &str = "sse.key";
const DEFAULT: &str = "sse.default";
/// The empty document of a mirrored bucket whose key could not be stored in this cluster.
pub(crate) const KEY_MISSING: &str = "sse.key-missing";
/// Of every key.
pub const KEY_BYTES: usize = 32;

/// The bucket's key as it is stored, wrapped; `None` if the bucket has never needed one.
#[must_use]
pub fn stored_key(config: &hedgerow_protocol::BucketConfig) -> Option<&str> {
    config.documents.get(KEY).map(String::as_str)
}

/// How an object is encrypted.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Sse {
    /// Under its bucket's key.
    S3,
    /// The same, with the key id that the client gave.
    Kms(Option<String>),
    /// Under a key that comes with each request.
    Customer,
}

/// A client's own key.
pub struct CustomerKey(Secret);

/// How a client wants a new object encrypted.
#[derive(Default)]
#[non_exhaustive]
pub enum SseRequest {
    /// As [`Sse::default_of`] its bucket says, if at all.
    #[default]
    BucketDefault,
    /// As [`Sse::S3`].
    S3,
    /// As [`Sse::Kms`].
    Kms(Option<String>),
    /// As [`Sse::Customer`].
    Customer(CustomerKey),
}

impl CustomerKey {
    /// `None` unless it has [`KEY_BYTES`].
    #[must_use]
    pub fn new(bytes: Vec<u8>) -> Option<Self> {
        (bytes.len() == KEY_BYTES).then(|| Self(Secret::new(bytes)))
    }
}

impl Sse {
    /// What a bucket's new objects get unless their requests choose.
    #[must_use]
    pub fn default_of(config: &BucketConfig) -> Option<Self> {
        Self::parse(config.documents.get(DEFAULT)?)
    }

    /// Changes [`Sse::default_of`].
    pub fn set_default(config: &mut BucketConfig, default: Option<&Self>) {
        match default {
            Some(default) => config.documents.insert(DEFAULT.into(), default.name()),
            None => config.documents.remove(DEFAULT),
        };
    }

    fn name(&self) -> String {
        match self {
            Self::S3 => "s3".into(),
            Self::Kms(None) => "kms".into(),
            Self::Kms(Some(id)) => format!("kms {id}"),
            Self::Customer => "customer".into(),
        }
    }

    fn parse(name: &str) -> Option<Self> {
        Some(match name {
            "s3" => Self::S3,
            "kms" => Self::Kms(None),
            "customer" => Self::Customer,
            _ => Self::Kms(Some(name.strip_prefix("kms ")?.into())),
        })
    }
}

/// What [`NOTE`] says.
struct Note {
    sse: Sse,
    /// The salt and the check of the object's key, in hexadecimal. An encrypted bucket needs no such
    /// key of its own.
    key: Option<(String, String)>,
}

impl Note {
    fn of(attributes: &Attributes) -> Result<Option<Self>, ObjectError> {
        let parse = |text: &String| {
            let (key, name) = text.split_once(' ')?;
            let key = match key {
                "-" => None,
                _ => Some(key.split_once(':')?),
            };
            Some(Self {
                sse: Sse::parse(name)?,
                key: key.map(|(salt, check)| (salt.into(), check.into())),
            })
        };
        let malformed = || ObjectError::Damaged("the note of its encryption is malformed".into());
        let note = attributes.notes.get(NOTE);
        note.map(|text| parse(text).ok_or_else(malformed))
            .transpose()
    }

    fn encode(&self) -> String {
        match &self.key {
            Some((salt, check)) => format!("{salt}:{check} {}", self.sse.name()),
            None => format!("- {}", self.sse.name()),
        }
    }
}
