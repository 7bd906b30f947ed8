//! What proxies tell the simulator of staged writes, so that it can follow each one to its commit.
//!
//! Does not: cost anything in production, where nobody judges the process.

use std::sync::Arc;

use hedgerow_env::{BlobName, ContainerId, Env};
use hedgerow_protocol::Unrecovered;

/// A step in the life of staged writes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StagingStep {
    /// The write may have been acknowledged. No proxy of this build stages a write.
    Staged(BlobName),
    /// A recovery saw its commit applied.
    Committed(BlobName),
    /// A shard refused a fence, and said which sequences had ended.
    Refused(ContainerId, Unrecovered),
    /// A holder has asked to free the blobs of its write log below this name.
    Trim(BlobName),
}

pub(crate) fn leave(env: &Env, step: impl FnOnce() -> StagingStep) {
    if env.events().is_judged() {
        env.events().leave(Arc::new(step()));
    }
}
