//! The cluster's certificate authority, and the files that hold its certificates and keys.
//!
//! Invariants: time is an argument; no error and no `Debug` shows a key; of a signing request only
//! the public key is used, so a requester cannot choose its identity.
//! Does not: decide who gets a certificate (`hedgerow-node` does), or speak TLS (`hedgerow-net`).

mod authority;
mod certificate;
mod error;
mod file;
mod host;
mod identity;
mod key;
mod outside;
mod pem;
#[cfg(test)]
mod tests;

pub use self::pem::normalize_pem;
pub use authority::{Authority, Order, is_host};
pub use certificate::{Certificate, pem_expiry};
pub use error::PkiError;
pub use file::{MODE_PUBLIC, MODE_SECRET, create_file, read_pem, replace_entry, replace_file};
pub use host::{identify_host, outside_host_name};
pub use identity::{expiry, identify, lifetime, subject_uri};
pub use key::{PrivateKey, PublicKey};
pub use outside::{HostAuthorities, read_authorities};
