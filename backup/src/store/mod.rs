//! [`Store`]: files or objects under keys such as `backups/ID`.
//!
//! Invariant: "there is none" is reported only on the store's own word, never after a failure.

mod bearer;
mod directory;
mod http;
mod memory;
mod s3;
mod signature;

use std::sync::Arc;

use bytes::Bytes;
use hedgerow_env::{BoxFuture, Env};

pub use self::bearer::BearerClient;
pub(crate) use self::memory::Memory;
pub use self::s3::once::{S3Client, S3ClientError};
pub(crate) use self::s3::{Answer, Read, S3, element, elements};
use crate::target::Place;
use crate::{Result, Target};

/// The end of the name of a file that is still being written, or whose writer was killed.
pub(crate) const TEMPORARY_SUFFIX: &str = ".tmp";

/// A file in a folder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Listed {
    pub(crate) name: String,
    pub(crate) bytes: u64,
}

pub(crate) trait Store: Send + Sync {
    /// The contents of `key`. Of a longer one than `bytes_max`, at least that much.
    fn get<'a>(&'a self, key: &'a str, bytes_max: usize) -> BoxFuture<'a, Result<Option<Bytes>>>;
    /// Creates or replaces `key`, atomically and durably.
    fn put<'a>(&'a self, key: &'a str, contents: Bytes) -> BoxFuture<'a, Result<()>>;
    fn exists<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<bool>>;
    /// Removes `key` durably, if it exists.
    fn delete<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<()>>;
    /// The files directly in `folder`, in any order.
    fn list<'a>(&'a self, folder: &'a str) -> BoxFuture<'a, Result<Vec<Listed>>>;
}

pub(crate) fn open(env: &Env, target: &Target) -> Arc<dyn Store> {
    match &target.0 {
        Place::Directory(root) => Arc::new(directory::Directory::new(env.clone(), root.clone())),
        Place::Bucket(bucket) => Arc::new(s3::S3::new(env.clone(), (**bucket).clone())),
    }
}
