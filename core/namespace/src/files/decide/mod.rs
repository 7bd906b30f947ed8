//! The decisions of a file system, as synchronous functions of an [`edit::Edit`].
//!
//! Invariant: a decision that returns an error has no effect, so it can be made again once the rows
//! that it lacks have been read.

pub(super) mod attributes;
pub(super) mod contents;
pub(super) mod edit;
pub(super) mod names;
mod replies;
pub(super) mod space;
pub(super) mod sparse;
pub(super) mod state;
pub(super) mod xattrs;
