//! States in redb, which is their format below feature level 18, and their conversion to sorted runs.
//!
//! `engine` chooses between the two formats.

pub(crate) mod backend;
pub(crate) mod changes;
pub(crate) mod conversion;
pub(crate) mod engine;
pub(crate) mod tree;
