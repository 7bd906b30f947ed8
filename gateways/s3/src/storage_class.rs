//! The storage class that an upload names. It is only reported: the bucket's policy decides how the
//! bytes are stored.

use hedgerow_protocol::Attributes;

use crate::error::Result;
use crate::request::Request;

pub(crate) const HEADER: &str = "x-amz-storage-class";
/// The note that holds it, unless it is the default.
const NOTE: &str = "s3.storage-class";
const DEFAULT: &str = "STANDARD";
/// The classes whose objects Amazon serves without a restore.
const READABLE_AT_ONCE: [&str; 6] = [
    DEFAULT,
    "REDUCED_REDUNDANCY",
    "STANDARD_IA",
    "ONEZONE_IA",
    "INTELLIGENT_TIERING",
    "GLACIER_IR",
];

/// Refuses a class whose clients would wait for a restore, and an unknown one.
pub(crate) fn check(name: &str) -> Result {
    if !READABLE_AT_ONCE.contains(&name) {
        refuse!(
            InvalidStorageClass,
            "the storage class {name:?} is not supported: use one of {}",
            READABLE_AT_ONCE.join(", ")
        );
    }
    Ok(())
}

/// Notes the class of a request that has been checked.
pub(crate) fn store(request: &Request, attributes: &mut Attributes) {
    if let Some(name) = request.header(HEADER).filter(|name| *name != DEFAULT) {
        attributes.notes.insert(NOTE.into(), name.into());
    }
}

/// As a listing reports it.
pub(crate) fn of(attributes: &Attributes) -> &str {
    unless_default(attributes).unwrap_or(DEFAULT)
}

/// As a header reports it.
pub(crate) fn unless_default(attributes: &Attributes) -> Option<&str> {
    attributes.notes.get(NOTE).map(String::as_str)
}
