//! A node's part in a recovery from a lost majority (docs/protocol/recovery.md).
//!
//! `mode` is a node that was started with `--recovery`, and `copies` lists its blobs. `record` is what an
//! apply leaves in its superblock, by which the next start enters the new cluster, and `hold` ends the time
//! in which it deletes nothing. `dumps` serves backups of the metadata, and `quorum` tells an operator
//! when a recovery is called for.

mod copies;
pub(crate) mod dumps;
pub(crate) mod hold;
pub(crate) mod mode;
pub(crate) mod quorum;
pub(crate) mod record;
pub(crate) mod stopped_groups;
