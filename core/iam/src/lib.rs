//! Who may do what with objects: S3's policy language, the limits of access keys, and temporary
//! credentials. Both object gateways decide with it, and a node checks documents with it.
//!
//! Invariant: a document is accepted only if all that could restrict is understood.
//! Does not: do I/O, verify a request's signature, or know ACLs.

#[macro_use]
mod error;

mod action;
mod bucket_policy;
mod caller;
mod condition;
mod limits;
mod pattern;
mod query;
mod scope;
mod session;
mod statement;
#[cfg(test)]
mod tests;

pub use action::Action;
pub use bucket_policy::{BucketPolicy, POLICY_BYTES_MAX, account_name, key_path};
pub use caller::{Caller, CredentialError};
pub use error::PolicyError;
pub use limits::{KEY_POLICY_BYTES_MAX, checked_limits};
pub use pattern::is_like;
pub use query::{Fact, FactValue, Facts, HEADERS, Query, Verdict};
pub use session::{SessionRequest, TemporaryCredentials, is_session_token, key_of_session};
