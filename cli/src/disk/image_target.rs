//! [`ImageTarget`]: the file, device or pipe that an export writes.
//!
//! Invariants: a file appears under its name only when it is complete and durable; a device or a
//! pipe is written in place, and never replaced by a file.

use std::fs::{self, File, OpenOptions};
use std::io::{self, IsTerminal as _, Seek as _, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::{FileExt as _, FileTypeExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use hedgerow_admin::Extent;
use tempfile::TempPath;

use crate::client::Session;

/// Holes are written to a device or a pipe in pieces of this size.
const ZERO_BYTES: usize = 1 << 20;
const EXISTS: &str = "it exists: add --force to overwrite it";

/// Where an image goes.
pub(crate) struct ImageTarget {
    file: File,
    kind: Kind,
    /// Where the next byte goes, in a device or a pipe.
    position: u64,
}

enum Kind {
    File(Rename),
    BlockDevice,
    Stream,
}

/// A temporary file, which is removed when this is dropped, and the name that it is to have.
struct Rename {
    temporary: TempPath,
    path: PathBuf,
    may_replace: bool,
}

impl Rename {
    #[expect(
        clippy::disallowed_methods,
        reason = "the user's file is no part of a node's disk"
    )]
    fn finish(&self) -> io::Result<()> {
        // Unlike a rename, a link never replaces a file that has appeared meanwhile.
        if self.may_replace || fs::hard_link(&self.temporary, &self.path).is_err() {
            if !self.may_replace && self.path.symlink_metadata().is_ok() {
                return Err(io::Error::other(EXISTS));
            }
            fs::rename(&self.temporary, &self.path)?;
        }
        fs::remove_file(&self.temporary).ok();
        File::open(self.path.parent().expect("the path is absolute"))?.sync_all()
    }
}

impl ImageTarget {
    /// `-` is standard output. A file or a block device that exists needs `force`.
    pub(crate) fn open(path: &Path, force: bool) -> anyhow::Result<Self> {
        if path == Path::new("-") {
            let stdout = io::stdout();
            ensure!(
                !stdout.is_terminal(),
                "it is a terminal: redirect it, or name a file"
            );
            return Ok(Self::of(
                stdout.as_fd().try_clone_to_owned()?.into(),
                Kind::Stream,
            ));
        }
        let in_place = |flags| {
            OpenOptions::new()
                .write(true)
                .custom_flags(flags)
                .open(path)
        };
        match fs::metadata(path) {
            Ok(old) if old.is_dir() => bail!("it is a directory: name a file"),
            Ok(old) if old.file_type().is_block_device() => {
                ensure!(force, "it is a block device: add --force to overwrite it");
                // With this flag, Linux refuses a device that is mounted.
                return Ok(Self::of(in_place(libc::O_EXCL)?, Kind::BlockDevice));
            }
            Ok(old) if !old.is_file() => return Ok(Self::of(in_place(0)?, Kind::Stream)),
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error.into()),
            _ => {}
        }
        ensure!(force || path.symlink_metadata().is_err(), EXISTS);
        let names_directory = path.as_os_str().as_encoded_bytes().ends_with(b"/");
        ensure!(!names_directory, "there is no such directory");
        // A symbolic link stays, and its target is replaced.
        let path = fs::canonicalize(path).or_else(|_| std::path::absolute(path))?;
        let folder = path.parent().context("there is no such directory")?;
        let create = |new: &Path| {
            crate::secret_file::open(File::options().write(true).create_new(true), new)
        };
        let (file, temporary) = tempfile::Builder::new()
            .prefix("hedgerow-export-")
            .suffix(".partial")
            .make_in(folder, create)
            .with_context(|| format!("creating a temporary file in {}", folder.display()))?
            .into_parts();
        let rename = Rename {
            temporary,
            path,
            may_replace: force,
        };
        Ok(Self::of(file, Kind::File(rename)))
    }

    fn of(file: File, kind: Kind) -> Self {
        Self {
            file,
            kind,
            position: 0,
        }
    }

    /// The file to remove if the export is abandoned during a write.
    pub(crate) fn temporary(&self) -> Option<PathBuf> {
        match &self.kind {
            Kind::File(rename) => Some(rename.temporary.to_path_buf()),
            Kind::BlockDevice | Kind::Stream => None,
        }
    }

    /// Fails if an image of this size does not fit.
    pub(crate) fn begin(&mut self, size_bytes: u64) -> io::Result<()> {
        match self.kind {
            Kind::File(_) => self.file.set_len(size_bytes),
            Kind::BlockDevice => match self.file.seek(io::SeekFrom::End(0))? {
                room if room >= size_bytes => self.file.rewind(),
                room => Err(io::Error::other(format!(
                    "the device has {room} bytes, and the image {size_bytes}"
                ))),
            },
            Kind::Stream => Ok(()),
        }
    }

    /// Writes up to `limit` bytes of the hole before `offset`, and returns how far the image is
    /// complete. A file gets a real hole at once.
    pub(crate) fn fill(&mut self, offset: u64, limit: u64) -> io::Result<u64> {
        if let Kind::File(_) = self.kind {
            return Ok(offset);
        }
        let (zeros, end) = (vec![0; ZERO_BYTES], offset.min(self.position + limit));
        while self.position < end {
            let length =
                usize::try_from(end - self.position).map_or(ZERO_BYTES, |n| n.min(ZERO_BYTES));
            self.file.write_all(&zeros[..length])?;
            self.position += length as u64;
        }
        Ok(self.position)
    }

    /// Writes the extent up to which the image is complete. Returns how much of it is not zeros.
    pub(crate) fn write(&mut self, extent: &Extent) -> io::Result<u64> {
        let runs = extent.without_zeros(0);
        if let Kind::File(_) = self.kind {
            for run in &runs {
                self.file.write_all_at(&run.data, run.offset)?;
            }
        } else {
            assert_eq!(
                self.position, extent.offset,
                "extents ascend, and holes are filled"
            );
            self.file.write_all(&extent.data)?;
            self.position = extent.end();
        }
        Ok(runs.iter().map(|run| run.data.len() as u64).sum())
    }

    /// Makes the image durable, and gives a file its name.
    pub(crate) fn finish(&mut self) -> io::Result<()> {
        match &self.kind {
            Kind::File(rename) => self.file.sync_all().and_then(|()| rename.finish()),
            Kind::BlockDevice => self.file.sync_all(),
            Kind::Stream => Ok(()),
        }
    }
}

pub(crate) fn cannot_write(path: &Path) -> String {
    match path == Path::new("-") {
        true => "cannot write to standard output".into(),
        false => format!("cannot write {}", path.display()),
    }
}

/// Runs `job` on the target, away from the async threads.
pub(crate) async fn on_target(
    session: &Session,
    (mut target, path): (ImageTarget, &Path),
    job: impl FnOnce(&mut ImageTarget) -> io::Result<u64> + Send + 'static,
) -> anyhow::Result<(ImageTarget, u64)> {
    let work = move || job(&mut target).map(|number| (target, number));
    let result = session.env.blocking("export", work).await;
    result.with_context(|| cannot_write(path))
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "it writes real files")]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn a_file_appears_complete_or_not_at_all_and_replaces_none_unasked() {
        let temporary = tempfile::tempdir().unwrap();
        let folder = temporary.path().to_owned();
        let (path, files) = (folder.join("image"), || {
            fs::read_dir(&folder).unwrap().count()
        });
        let written = |force| {
            let mut target = ImageTarget::open(&path, force).unwrap();
            target.begin(4).unwrap();
            let data = vec![7].into();
            assert_eq!(target.write(&Extent { offset: 2, data }).unwrap(), 1);
            target
        };
        drop(written(false));
        assert_eq!(files(), 0);

        let mut overtaken = written(false);
        fs::write(&path, "other").unwrap();
        assert_eq!(overtaken.finish().unwrap_err().to_string(), EXISTS);
        drop(overtaken);
        assert!(ImageTarget::open(&path, false).is_err());
        assert_eq!(fs::read(&path).unwrap(), b"other");

        fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).unwrap();
        written(true).finish().unwrap();
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!((fs::read(&path).unwrap(), files()), (vec![0, 0, 7, 0], 1));
    }
}
