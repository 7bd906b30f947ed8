//! Objects and files over the rows and ranges of a virtual disk. The module [`files`] has the
//! files; the rest is about objects, and docs/protocol/objects.md has their protocol.
//!
//! [`ObjectStore`] is what gateways use. It sends requests through an [`ObjectService`], which gets
//! each to the bucket's holder, where a [`HeldBucket`] serves it.
//! Does not: speak HTTP, authenticate, or decide who may do what. [`grants`] only narrows what a
//! bucket's copies inherit.

mod bucket;
mod bucket_list;
mod damage;
mod download;
pub mod events;
pub mod files;
mod format;
pub mod grants;
mod held;
mod history;
pub mod mirrored;
mod revocation;
pub mod saved;
mod service;
mod settings;
pub mod sse;
mod store;
mod upload;

pub use bucket::Bucket;
pub use bucket_list::BucketRange;
pub use damage::NameSearch;
pub use download::Download;
pub use format::audit::{Audit, audit};
pub use format::sealing::open_row;
pub use held::{HeadCaches, HeldBucket, Ledger};
pub use history::KeyHistory;
pub use revocation::OWNER_CACHE_TIME;
pub use service::{Account, ObjectService};
pub use settings::{LIFECYCLE, SetPolicyError};
pub use store::CALL_BYTES;
pub use store::ObjectStore;
pub use upload::{Staged, Staging};
