//! [`Removed`]: the placeholder for a variant of a message that no supported release sends.
//!
//! Variants are encoded by position, so a deleted one becomes `RemovedN(Removed)`, where `N` is its
//! position. Tools that list variants skip those by name.
//!
//! Invariant: a message with such a variant fails to decode, so no handler ever sees one.

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A type without values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Removed {}

impl Serialize for Removed {
    fn serialize<S: Serializer>(&self, _to: S) -> Result<S::Ok, S::Error> {
        match *self {}
    }
}

impl<'de> Deserialize<'de> for Removed {
    fn deserialize<D: Deserializer<'de>>(_from: D) -> Result<Self, D::Error> {
        Err(D::Error::custom(
            "this message is no longer supported: use a program of this release",
        ))
    }
}
