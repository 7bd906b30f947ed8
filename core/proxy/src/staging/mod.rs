//! Staged writes: acknowledged at their data quorum, under a range that the shard knows to be open.
//!
//! `ranges` decides when a writer opens and closes a range, and `writer` proposes that. `seals` decides
//! what the answers of a dead writer's members prove, and `recovery` commits what they hold.
//!
//! Invariants: docs/protocol/staging.md.
//! Does not: answer the client, or keep reads behind a staged write; the write path does.

mod audit;
mod ranges;
mod recovery;
mod seals;
mod writer;

pub use audit::StagingStep;
pub(crate) use recovery::Unfinished;
pub(crate) use writer::{DiskStaging, StagedWrite, Staging};
