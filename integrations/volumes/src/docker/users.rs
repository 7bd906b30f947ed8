//! [`Users`]: for each volume that this host may hold, a file with the ids of its mounts.
//!
//! Invariant: the file exists from before the volume is reserved until after it is released, so
//! neither a crash nor a reboot leaks a reservation.

use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use crate::error::{Result, on};
use crate::names;

pub(super) struct Users {
    folder: PathBuf,
    /// Keeps a second plugin out of the folder.
    _lock: File,
}

impl Users {
    pub(super) fn open(folder: PathBuf) -> anyhow::Result<Self> {
        std::fs::create_dir_all(&folder)?;
        let lock = File::open(&folder)?;
        anyhow::ensure!(lock.try_lock().is_ok(), "another plugin uses it");
        Ok(Self {
            folder,
            _lock: lock,
        })
    }

    /// The disks that have a file.
    pub(super) fn disks(&self) -> Vec<String> {
        let entries = std::fs::read_dir(&self.folder).into_iter().flatten();
        let names = entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
        names.filter(|name| names::is_disk(name)).collect()
    }

    /// An id is listed once for each mount: `docker cp` mounts again with the container's id.
    pub(super) fn read(&self, disk: &str) -> Result<Option<Vec<String>>> {
        let path = self.folder.join(disk);
        match std::fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            bytes => serde_json::from_slice(&bytes.map_err(on(path.display()))?)
                .map_err(on(path.display())),
        }
    }

    pub(super) fn write(&self, disk: &str, ids: &[String]) -> Result<()> {
        let path = self.folder.join(disk);
        let bytes = serde_json::to_vec(ids).map_err(on(path.display()))?;
        replace(&path, &bytes).map_err(on(path.display()))
    }

    pub(super) fn remove(&self, disk: &str) -> Result<()> {
        let path = self.folder.join(disk);
        std::fs::remove_file(&path).map_err(on(path.display()))
    }
}

/// Replaces a file's contents, atomically and durably.
pub(super) fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut new = path.as_os_str().to_owned();
    new.push("~");
    let mut file = File::create(&new)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    std::fs::rename(&new, path)?;
    File::open(path.parent().unwrap_or(path))?.sync_all()
}
