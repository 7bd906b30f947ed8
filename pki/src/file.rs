//! Reads PEM files, and writes files atomically.
//!
//! Invariants: a file appears whole or not at all, and is durable when the call returns; it has its
//! mode before its first byte.

use std::fs::{OpenOptions, Permissions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::Path;

use crate::{PkiError, normalize_pem};

/// The mode of a file that holds a key.
pub const MODE_SECRET: u32 = 0o600;
/// The mode of a file that anyone may read.
pub const MODE_PUBLIC: u32 = 0o644;
/// Several times a bundle of all public authorities.
const PEM_BYTES_MAX: u64 = 1 << 20;

pub(crate) fn failure(path: &Path, problem: impl ToString) -> PkiError {
    let (path, problem) = (path.to_owned(), problem.to_string());
    PkiError::File { path, problem }
}

/// The PEM blocks of the file at `path`, as [`normalize_pem`] returns them.
///
/// # Errors
/// The file cannot be read, is larger than 1 MiB, or is not PEM.
pub fn read_pem(path: &Path) -> Result<String, PkiError> {
    normalize_pem(&read_limited(path)?).map_err(|error| failure(path, error))
}

pub(crate) fn read_limited(path: &Path) -> Result<Vec<u8>, PkiError> {
    let mut bytes = Vec::new();
    let file = OpenOptions::new().read(true).open(path);
    let read = file.and_then(|file| file.take(PEM_BYTES_MAX + 1).read_to_end(&mut bytes));
    if read.map_err(|error| failure(path, error))? as u64 > PEM_BYTES_MAX {
        return Err(failure(path, "a PEM file has at most 1 MiB"));
    }
    Ok(bytes)
}

/// Writes a new file, and creates its directory if need be.
///
/// # Errors
/// [`PkiError::Exists`], or it cannot be written.
pub fn create_file(path: &Path, text: &str, mode: u32) -> Result<(), PkiError> {
    // Unlike a rename, a link never replaces its target.
    let link = |temporary: &Path| std::fs::hard_link(temporary, path);
    write(path, text, mode, link).map_err(|error| match path.symlink_metadata() {
        Ok(_) if error.kind() == io::ErrorKind::AlreadyExists => PkiError::Exists(path.to_owned()),
        _ => failure(path, error),
    })
}

/// Writes a file, in place of any that exists. A symbolic link is followed.
///
/// # Errors
/// It cannot be written.
pub fn replace_file(path: &Path, text: &str, mode: u32) -> Result<(), PkiError> {
    let target = path.canonicalize().unwrap_or_else(|_| path.to_owned());
    let rename = |temporary: &Path| std::fs::rename(temporary, &target);
    write(&target, text, mode, rename).map_err(|error| failure(path, error))
}

/// Writes a file, in place of any file or symbolic link at `path`. `prepare` gets the new file, which
/// only its owner can read, before it appears there.
///
/// # Errors
/// It cannot be written, or `prepare` has failed.
pub fn replace_entry(
    path: &Path,
    text: &str,
    prepare: impl FnOnce(&Path) -> io::Result<()>,
) -> Result<(), PkiError> {
    let rename = |new: &Path| prepare(new).and_then(|()| std::fs::rename(new, path));
    write(path, text, MODE_SECRET, rename).map_err(|error| failure(path, error))
}

fn write(
    path: &Path,
    text: &str,
    mode: u32,
    publish: impl FnOnce(&Path) -> io::Result<()>,
) -> io::Result<()> {
    let absolute = std::path::absolute(path)?;
    let directory = absolute.parent().unwrap_or(&absolute);
    let existing = directory.ancestors().position(Path::exists).unwrap_or(0);
    std::fs::create_dir_all(directory).map_err(|error| match error.kind() {
        io::ErrorKind::AlreadyExists => io::ErrorKind::NotADirectory.into(),
        _ => error,
    })?;
    let mut options = OpenOptions::new();
    options.write(true).create_new(true).mode(mode);
    let temporary = tempfile::Builder::new().make_in(directory, |new| options.open(new))?;
    let (mut file, temporary) = temporary.into_parts();
    file.set_permissions(Permissions::from_mode(mode))?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    publish(&temporary)?;
    // Removed before the directory is synced, so that a crash leaves no second name of a key.
    drop(temporary);
    for changed in directory.ancestors().take(existing + 1) {
        OpenOptions::new().read(true).open(changed)?.sync_all()?;
    }
    Ok(())
}
