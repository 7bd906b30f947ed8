//! The cluster's certificate authority, and the files that hold its certificates and keys.

mod identity;

pub use identity::{expiry, identify, subject_uri};
