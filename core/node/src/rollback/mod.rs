//! Rollback detection: a store that was restored from an old image never serves.

pub(crate) mod exchange;
pub(crate) mod judge;
pub(crate) mod peers;
