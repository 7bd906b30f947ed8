//! Staged writes: acknowledged at their data quorum, under a range that the shard knows to be open.
//! Only clusters below feature level 17 stage writes. The write log replaces this folder.
//!
//! `ranges` decides when a writer opens and closes a range, and `writer` proposes that. `early_reply`
//! commits an acknowledged write, and keeps reads behind it.
//!
//! To delete staging, remove this folder, the fields of its types, and the calls of `allow_early_reply`,
//! `wait_for_commits` and `close_staged`. `recovery` stays, since old stores may have open ranges.
//!
//! Invariants: docs/protocol/staging.md.

mod early_reply;
mod ranges;
mod writer;

pub(crate) use early_reply::EarlyReplies;
pub(crate) use writer::{DiskStaging, Staging};
