//! A [`Store`] in a directory of this machine.
//!
//! Invariants: a file gets its name only after fsync; only the owner may read what is created; what
//! root creates belongs to the repository's owner, whose later backups must read and delete it; every
//! read comes from the drive, so no verification trusts the page cache, and none fills it.
//! Does not: create the directory's parent, so that it never fills a missing mount's place.

#![expect(
    clippy::disallowed_methods,
    reason = "a repository is outside the node's pools, and is not simulated"
)]

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{
    DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, fchown, lchown,
};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use hedgerow_env::{BoxFuture, Env};

use super::{Listed, Store, TEMPORARY_SUFFIX};
use crate::lock::LOCKS;
use crate::repository::{GONE, MARKER};
use crate::{BackupError, Result};

pub(super) struct Directory {
    env: Env,
    root: PathBuf,
}

impl Directory {
    pub(super) fn new(env: Env, root: PathBuf) -> Self {
        Self { env, root }
    }

    fn run<T: Send + 'static>(
        &self,
        verb: &'static str,
        key: &str,
        job: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> BoxFuture<'_, Result<T>> {
        let path = self.root.join(key);
        Box::pin(self.env.blocking("backup-file", move || {
            let failed = |error| format!("cannot {verb} {}: {error}", path.display());
            job(&path).map_err(|error| BackupError::Store(failed(error)))
        }))
    }
}

fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

fn sync_parent(path: &Path) -> io::Result<()> {
    (path.parent()).map_or(Ok(()), |parent| File::open(parent)?.sync_all())
}

/// The user who owns the marker, or else the directory `root`.
fn owner(root: &Path) -> Option<u32> {
    let found = fs::symlink_metadata(root.join(MARKER)).or_else(|_| fs::metadata(root));
    found.ok().map(|metadata| metadata.uid())
}

/// Creates `folder`, and those above it up to `root`.
fn create_folder(folder: &Path, root: &Path) -> io::Result<()> {
    if folder.is_dir() {
        return Ok(());
    }
    if let Some(parent) = folder.parent().filter(|_| folder != root) {
        create_folder(parent, root)?;
    }
    match DirBuilder::new().mode(0o700).create(folder) {
        Err(error) if error.kind() == ErrorKind::NotFound => Err(io::Error::other(format!(
            "the parent of {} does not exist",
            folder.display()
        ))),
        Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
        Err(_) => sync_parent(folder),
        Ok(()) => {
            // Only root can give a file away, and only root needs to.
            lchown(folder, owner(root), None).ok();
            sync_parent(folder)
        }
    }
}

fn write(path: &Path, temporary: &Path, contents: &[u8], owner: Option<u32>) -> io::Result<()> {
    let mut options = OpenOptions::new();
    let mut file = (options.write(true).create_new(true).mode(0o600)).open(temporary)?;
    fchown(&file, owner, None).ok();
    let written = (file.write_all(contents))
        .and_then(|()| file.sync_all())
        .and_then(|()| fs::rename(temporary, path));
    if written.is_err() {
        // Otherwise the next collection removes it.
        fs::remove_file(temporary).ok();
    }
    written.and_then(|()| sync_parent(path))
}

fn read(path: &Path, bytes_max: usize) -> io::Result<Bytes> {
    let metadata = fs::metadata(path)?;
    // Opening a FIFO would wait for ever.
    if !metadata.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    hedgerow_disk::os::read_uncached(&File::open(path)?, 0, bytes_max)
}

fn list(folder: &Path) -> io::Result<Vec<Listed>> {
    let mut files = Vec::new();
    for entry in if_found(fs::read_dir(folder))?.into_iter().flatten() {
        let entry = entry?;
        let metadata = if_found(entry.metadata())?.filter(|found| !found.is_dir());
        if let (Some(metadata), Ok(name)) = (metadata, entry.file_name().into_string()) {
            let bytes = metadata.len();
            files.push(Listed { name, bytes });
        }
    }
    Ok(files)
}

impl Store for Directory {
    fn get<'a>(&'a self, key: &'a str, bytes_max: usize) -> BoxFuture<'a, Result<Option<Bytes>>> {
        self.run("read", key, move |path| if_found(read(path, bytes_max)))
    }

    fn put<'a>(&'a self, key: &'a str, contents: Bytes) -> BoxFuture<'a, Result<()>> {
        let unique = self.env.random("backup-file").bits();
        let root = self.root.clone();
        let temporary = root.join(format!("{key}.{unique:016x}{TEMPORARY_SUFFIX}"));
        // The first backup takes a lock before it writes the marker.
        let needs_marker = key != MARKER && !key.starts_with(LOCKS);
        self.run("write", key, move |path| {
            if needs_marker && !root.join(MARKER).try_exists()? {
                return Err(io::Error::other(format!("the repository {GONE}")));
            }
            create_folder(path.parent().unwrap_or(&root), &root)?;
            write(path, &temporary, &contents, owner(&root))
        })
    }

    fn exists<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<bool>> {
        self.run("read", key, Path::try_exists)
    }

    fn delete<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<()>> {
        self.run("delete", key, |path| {
            if_found(fs::remove_file(path))?.map_or(Ok(()), |()| sync_parent(path))
        })
    }

    fn list<'a>(&'a self, folder: &'a str) -> BoxFuture<'a, Result<Vec<Listed>>> {
        self.run("list", folder, list)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The bytes that this thread has had read from drives.
    fn bytes_from_drives() -> usize {
        let text = fs::read_to_string("/proc/thread-self/io").unwrap_or_default();
        let mut lines = text.lines();
        let bytes = lines.find_map(|line| line.strip_prefix("read_bytes: "));
        bytes.map_or(0, |bytes| bytes.parse().unwrap())
    }

    #[test]
    fn every_read_of_a_file_comes_from_the_drive() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/tmp/backup");
        fs::create_dir_all(&root).unwrap();
        let folder = tempfile::tempdir_in(root).unwrap();
        let path = folder.path().join("file");
        let contents = Vec::from_iter((0..=u8::MAX).cycle().take(100_001));
        write(&path, &path.with_extension("new"), &contents, None).unwrap();
        let before = bytes_from_drives();
        hedgerow_disk::os::read_uncached(&File::open(&path).unwrap(), 0, 1).unwrap();
        // On tmpfs, for one, the page cache is all there is.
        let is_on_drive = bytes_from_drives() > before;
        for _ in 0..2 {
            let before = bytes_from_drives();
            assert_eq!(read(&path, 1 << 20).unwrap(), contents);
            assert!(!is_on_drive || bytes_from_drives() >= before + contents.len());
        }
        assert_eq!(read(&path, 10).unwrap(), contents[..10]);
    }

    #[test]
    fn what_root_writes_belongs_to_the_owner_of_the_repository() {
        let temporary = tempfile::tempdir().unwrap();
        let root = temporary.path().to_owned();
        // Any other user keeps the directory, and owns the new files anyway.
        lchown(&root, Some(4321), None).ok();
        let (folder, file) = (root.join("chunks/ab"), root.join("chunks/ab/file"));
        create_folder(&folder, &root).unwrap();
        write(&file, &folder.join("temporary"), b"data", owner(&root)).unwrap();
        let paths = [&root, &root.join("chunks"), &folder, &file];
        let owners = paths.map(|path| path.metadata().unwrap().uid());
        assert_eq!(owners, [owners[0]; 4]);
    }
}
