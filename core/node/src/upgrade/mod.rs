//! The only part of a node that knows of clusters below [`OLDEST_SERVING_LEVEL`]: `gate` holds the
//! node's roles back, and `finalise` raises the level (`docs/operations/upgrading.md`).
//!
//! Does not: raise the level any further. Only `cluster upgrade` does.
//!
//! [`OLDEST_SERVING_LEVEL`]: hedgerow_protocol::OLDEST_SERVING_LEVEL

mod finalise;
pub(crate) mod gate;
