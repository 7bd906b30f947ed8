//! Which objects get server-side encryption, and the mark that no disk and no link may show of them.

use bytes::Bytes;
use hedgerow_namespace::Bucket;
use hedgerow_namespace::sse::{CustomerKey, KEY_BYTES, SseRequest};
use hedgerow_protocol::{Attributes, Encryption};

use crate::world::SECRET_BYTES;

pub(super) const MARK: &[u8; SECRET_BYTES] = b"s5E:Pl41n/0bj3ct#by7e5+n3v3r~5En";

/// All clients have the same.
pub(super) fn customer_key() -> CustomerKey {
    CustomerKey::new(vec![7; KEY_BYTES]).expect("it has that size")
}

/// That key, if the upload is under it.
pub(super) fn customer_key_of(bucket: &Bucket, upload: &Attributes) -> Option<CustomerKey> {
    (bucket.check_customer_key(upload, None).is_err()).then(customer_key)
}

/// What the object or the upload with this tag asks for.
pub(super) fn request(tag: u64) -> SseRequest {
    match tag / 2 % 4 {
        0 => SseRequest::BucketDefault,
        1 => SseRequest::S3,
        2 => SseRequest::Kms(Some(format!("key {}", tag % 3))),
        _ => SseRequest::Customer(customer_key()),
    }
}

/// `bytes` with [`MARK`] at their end, if they are encrypted before they leave their node. The first
/// bytes have their tag.
pub(super) fn marked(bucket: &Bucket, tag: u64, bytes: Bytes) -> Bytes {
    let is_hidden = match request(tag) {
        SseRequest::BucketDefault => false,
        SseRequest::Customer(_) => true,
        _ => bucket.entry().disk.record.policy.encryption == Encryption::None,
    };
    // Within the last block, which is the body's own also where others are duplicates.
    match is_hidden && bytes.len() % 4096 >= 2 * SECRET_BYTES {
        true => [&bytes[..bytes.len() - SECRET_BYTES], MARK].concat().into(),
        false => bytes,
    }
}
