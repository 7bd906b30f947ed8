//! The four KMIP 1.4 operations that Hedgerow uses, and their responses. Pure.
//!
//! Does not: ask for a key's material, or revoke or destroy a key.

use super::ttlv::{Items, Tag, bytes, enumeration, integer, structure, text};
use crate::Cleared;

// Tags (9.1.3.1).
const ATTRIBUTE: Tag = Tag(0x42_0008);
const ATTRIBUTE_NAME: Tag = Tag(0x42_000A);
const ATTRIBUTE_VALUE: Tag = Tag(0x42_000B);
const BATCH_COUNT: Tag = Tag(0x42_000D);
const BATCH_ITEM: Tag = Tag(0x42_000F);
const BLOCK_CIPHER_MODE: Tag = Tag(0x42_0011);
const CRYPTOGRAPHIC_ALGORITHM: Tag = Tag(0x42_0028);
const CRYPTOGRAPHIC_PARAMETERS: Tag = Tag(0x42_002B);
const IV_COUNTER_NONCE: Tag = Tag(0x42_003D);
const OBJECT_TYPE: Tag = Tag(0x42_0057);
const OPERATION: Tag = Tag(0x42_005C);
const PROTOCOL_VERSION: Tag = Tag(0x42_0069);
const PROTOCOL_VERSION_MAJOR: Tag = Tag(0x42_006A);
const PROTOCOL_VERSION_MINOR: Tag = Tag(0x42_006B);
const REQUEST_HEADER: Tag = Tag(0x42_0077);
const REQUEST_MESSAGE: Tag = Tag(0x42_0078);
const REQUEST_PAYLOAD: Tag = Tag(0x42_0079);
pub(super) const RESPONSE_MESSAGE: Tag = Tag(0x42_007B);
const RESPONSE_PAYLOAD: Tag = Tag(0x42_007C);
const RESULT_MESSAGE: Tag = Tag(0x42_007D);
const RESULT_REASON: Tag = Tag(0x42_007E);
const RESULT_STATUS: Tag = Tag(0x42_007F);
const TEMPLATE_ATTRIBUTE: Tag = Tag(0x42_0091);
pub(super) const UNIQUE_IDENTIFIER: Tag = Tag(0x42_0094);
pub(super) const DATA: Tag = Tag(0x42_00C2);
const IV_LENGTH: Tag = Tag(0x42_00CD);
const TAG_LENGTH: Tag = Tag(0x42_00CE);
const AUTHENTICATED_ENCRYPTION_TAG: Tag = Tag(0x42_00FF);

// Enumerations (9.1.3.2) and bit masks (9.1.3.3).
const CREATE: u32 = 0x01;
const ACTIVATE: u32 = 0x12;
const ENCRYPT: u32 = 0x1F;
const DECRYPT: u32 = 0x20;
const SYMMETRIC_KEY: u32 = 0x02;
const AES: u32 = 0x03;
const GCM: u32 = 0x09;
const MAY_ENCRYPT_AND_DECRYPT: i32 = 0x04 | 0x08;
const SUCCESS: u32 = 0x00;
pub(super) const ITEM_NOT_FOUND: u32 = 0x01;
pub(super) const CRYPTOGRAPHIC_FAILURE: u32 = 0x0A;
pub(super) const GENERAL_FAILURE: u32 = 0x100;

pub(super) const NONCE_BYTES: usize = 12;
const NONCE_BITS: i32 = 96;
const TAG_BYTES: u8 = 16;
/// How much of a server's message an error quotes.
const MESSAGE_CHARS_MAX: usize = 200;

/// A request with one batch item (7.1, 7.2).
fn request(operation: u32, payload: &[Cleared]) -> Cleared {
    let version = [
        integer(PROTOCOL_VERSION_MAJOR, 1),
        integer(PROTOCOL_VERSION_MINOR, 4),
    ];
    let header = [
        structure(PROTOCOL_VERSION, &version),
        integer(BATCH_COUNT, 1),
    ];
    let item = [
        enumeration(OPERATION, operation),
        structure(REQUEST_PAYLOAD, payload),
    ];
    let parts = [
        structure(REQUEST_HEADER, &header),
        structure(BATCH_ITEM, &item),
    ];
    structure(REQUEST_MESSAGE, &parts)
}

/// Create (4.1), of an AES-256 key.
pub(super) fn create() -> Cleared {
    let attribute = |name, value| structure(ATTRIBUTE, &[text(ATTRIBUTE_NAME, name), value]);
    let usage = integer(ATTRIBUTE_VALUE, MAY_ENCRYPT_AND_DECRYPT);
    let attributes = [
        attribute("Cryptographic Algorithm", enumeration(ATTRIBUTE_VALUE, AES)),
        attribute("Cryptographic Length", integer(ATTRIBUTE_VALUE, 256)),
        attribute("Cryptographic Usage Mask", usage),
    ];
    let payload = [
        enumeration(OBJECT_TYPE, SYMMETRIC_KEY),
        structure(TEMPLATE_ATTRIBUTE, &attributes),
    ];
    request(CREATE, &payload)
}

/// Activate (4.19).
pub(super) fn activate(key: &str) -> Cleared {
    request(ACTIVATE, &[text(UNIQUE_IDENTIFIER, key)])
}

/// The fields that Encrypt and Decrypt share. GCM requires both lengths, of which that of the IV is
/// in bits and that of the tag in bytes (3.6).
fn with_gcm(key: &str, data: &[u8], nonce: &[u8]) -> Vec<Cleared> {
    let parameters = [
        enumeration(BLOCK_CIPHER_MODE, GCM),
        enumeration(CRYPTOGRAPHIC_ALGORITHM, AES),
        integer(IV_LENGTH, NONCE_BITS),
        integer(TAG_LENGTH, TAG_BYTES.into()),
    ];
    vec![
        text(UNIQUE_IDENTIFIER, key),
        structure(CRYPTOGRAPHIC_PARAMETERS, &parameters),
        bytes(DATA, data),
        bytes(IV_COUNTER_NONCE, nonce),
    ]
}

/// Encrypt (4.29).
pub(super) fn encrypt(key: &str, plain: &[u8], nonce: &[u8]) -> Cleared {
    request(ENCRYPT, &with_gcm(key, plain, nonce))
}

/// The nonce, the ciphertext and the tag in the response to [`encrypt`].
pub(super) fn wrapped(payload: Items<'_>, nonce: &[u8]) -> Option<Vec<u8>> {
    // A server may insist on a nonce of its own.
    let nonce = payload.bytes(IV_COUNTER_NONCE).unwrap_or(nonce);
    let (data, tag) = (
        payload.bytes(DATA)?,
        payload.bytes(AUTHENTICATED_ENCRYPTION_TAG)?,
    );
    let is_as_asked = nonce.len() == NONCE_BYTES && tag.len() == usize::from(TAG_BYTES);
    is_as_asked.then(|| [nonce, data, tag].concat())
}

/// Decrypt (4.30), of what [`wrapped`] returned. `None` if that is too short.
pub(super) fn decrypt(key: &str, wrapped: &[u8]) -> Option<Cleared> {
    let (nonce, rest) = wrapped.split_at_checked(NONCE_BYTES)?;
    let (data, tag) = rest.split_at(rest.len().checked_sub(TAG_BYTES.into())?);
    let mut payload = with_gcm(key, data, nonce);
    payload.push(bytes(AUTHENTICATED_ENCRYPTION_TAG, tag));
    Some(request(DECRYPT, &payload))
}

/// Why a response has no result.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Refusal {
    /// The Result Reason; 0 if there is none.
    pub(super) reason: u32,
    pub(super) text: String,
}

/// The payload in the value of a response message.
pub(super) fn payload(message: Items<'_>) -> Result<Items<'_>, Refusal> {
    let item = message.structure(BATCH_ITEM).unwrap_or(Items(&[]));
    let Some(status) = item.enumeration(RESULT_STATUS) else {
        let (reason, text) = (0, "its response has no result".into());
        return Err(Refusal { reason, text });
    };
    if status == SUCCESS {
        return Ok(item.structure(RESPONSE_PAYLOAD).unwrap_or(Items(&[])));
    }
    let reason = item.enumeration(RESULT_REASON).unwrap_or(0);
    let name = match reason {
        ITEM_NOT_FOUND => "Item Not Found",
        0x03 => "Authentication Not Successful",
        0x04 => "Invalid Message",
        0x05 => "Operation Not Supported",
        0x07 => "Invalid Field",
        0x08 => "Feature Not Supported",
        CRYPTOGRAPHIC_FAILURE => "Cryptographic Failure",
        0x0C => "Permission Denied",
        0x0D => "Object Archived",
        GENERAL_FAILURE => "General Failure",
        _ => &format!("result reason {reason:#x}"),
    };
    let said = item.text(RESULT_MESSAGE).unwrap_or_default();
    let said: String = said.chars().take(MESSAGE_CHARS_MAX).collect();
    let text = format!("{name}: {said:?}");
    Err(Refusal { reason, text })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_names_its_reason_and_quotes_the_server() {
        let item = [
            enumeration(RESULT_STATUS, 1),
            enumeration(RESULT_REASON, 0x0C),
            text(RESULT_MESSAGE, "not\nyours"),
        ];
        let refusal = payload(Items(&structure(BATCH_ITEM, &item))).err().unwrap();
        assert_eq!(refusal.text, r#"Permission Denied: "not\nyours""#);
        assert!(payload(Items(&structure(BATCH_ITEM, &[]))).is_err());
    }

    #[test]
    fn both_directions_state_the_length_of_the_iv_in_bits() {
        let lengths = [
            integer(Tag(0x42_00CD), (NONCE_BYTES * 8).try_into().unwrap()).to_vec(),
            integer(Tag(0x42_00CE), 16).to_vec(),
        ];
        let lengths = lengths.concat();
        for request in [
            encrypt("1", b"data", &[1; 12]),
            decrypt("1", &[1; 32]).unwrap(),
        ] {
            assert!(request.windows(lengths.len()).any(|part| part == lengths));
        }
    }

    #[test]
    fn an_encryption_without_its_tag_is_no_result() {
        let (data, tag) = (
            bytes(DATA, b"data"),
            bytes(AUTHENTICATED_ENCRYPTION_TAG, &[7; 16]),
        );
        assert_eq!(wrapped(Items(&data), &[1; 12]), None);
        let whole = wrapped(Items(&[&data[..], &tag].concat()), &[1; 12]).unwrap();
        assert_eq!(whole, [&[1; 12][..], b"data", &[7; 16]].concat());
        assert!(decrypt("1", &whole).is_some() && decrypt("1", &whole[..27]).is_none());
    }
}
