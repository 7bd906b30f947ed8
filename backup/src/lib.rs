//! Backups of snapshots in a directory or an S3 bucket; docs/format/backup.md has the format.
//!
//! A [`Repository`] stores chunks under their SHA-256, and for each backup a manifest that leads to
//! all of its chunks. An incremental backup reads and sends less, but is like any other afterwards.
//!
//! An [`ImportSource`] shares the client of S3, and copies another service's bucket into the cluster.
//!
//! Invariants: a manifest is written only after all that it refers to is durable; whatever is read
//! is checked against its hash before it is used; chunks are deleted only under the exclusive lock;
//! a backup of an encrypted disk is encrypted, under a key that it carries wrapped.
//! Does not: print.

mod access;
mod bucket;
mod cache;
mod catalog;
mod changes;
mod cipher;
mod collect;
mod copy;
mod create;
mod error;
mod expire;
mod extract;
mod forecast;
mod image;
mod import;
mod keys;
mod lock;
mod manifest;
mod metadata;
mod object;
mod owner;
mod presence;
mod progress;
mod repository;
mod restore;
mod scheduled;
mod settings;
mod store;
mod target;
#[cfg(test)]
mod tests;
mod tree;
mod verify;
mod watch;

pub use catalog::{Backup, BackupState};
pub use create::{BackupOptions, CreatedBackup, NewBackup};
pub use error::BackupError;
pub use expire::{ExpiryRule, Removal};
pub use extract::{Extraction, LeftEntry, ListedEntry};
pub use forecast::Forecast;
pub use image::{Image, ImageRequest};
pub use import::{ImportOptions, ImportReport, ImportSource, LeftVersion, Locks, Survey};
pub use metadata::MetadataBackup;
pub use object::is_zero;
pub use progress::{Progress, ProgressView};
pub use repository::Repository;
pub use restore::{RestoreRequest, RestoredBackup, SkippedRange};
pub use scheduled::run_scheduled;
pub use store::{BearerClient, S3Client, S3ClientError};
pub use target::{S3_REGION_DEFAULT, Target};
pub use verify::{Verification, VerifiedBackup};
pub use watch::check_schedules;

/// Objects that one job transfers at once. Each takes up to about 3 MiB of memory.
const IN_FLIGHT: usize = 8;

type Result<T> = std::result::Result<T, BackupError>;
