//! [`Catalogue`]: the volumes' disks as this host last saw them, for when the cluster cannot answer.
//!
//! Docker reads every error of `Get` as "no such volume", and then starts the container on a new
//! local one (moby `volume/service/store.go`, `lookupVolume`). So `Get` must not fail for a volume
//! that exists. Nor may it claim every name, since Docker then skips `Create` and reports success.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard};

use super::users::replace;

pub(super) struct Catalogue {
    file: PathBuf,
    disks: Mutex<BTreeSet<String>>,
}

impl Catalogue {
    pub(super) fn open(file: PathBuf) -> anyhow::Result<Self> {
        let disks = match std::fs::read_to_string(&file) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => BTreeSet::new(),
            text => text?.lines().map(str::to_owned).collect(),
        };
        let disks = Mutex::new(disks);
        Ok(Self { file, disks })
    }

    pub(super) fn contains(&self, disk: &str) -> bool {
        self.lock().contains(disk)
    }

    pub(super) fn all(&self) -> BTreeSet<String> {
        self.lock().clone()
    }

    pub(super) fn insert(&self, disk: &str) {
        self.update(&BTreeSet::new(), &[disk.to_owned()].into());
    }

    pub(super) fn remove(&self, disk: &str) {
        self.update(&[disk.to_owned()].into(), &BTreeSet::new());
    }

    /// Records that of the disks that were `asked` about, and of any others, `found` exist.
    pub(super) fn update(&self, asked: &BTreeSet<String>, found: &BTreeSet<String>) {
        let mut disks = self.lock();
        let mut is_changed = false;
        for disk in asked.difference(found) {
            is_changed |= disks.remove(disk);
        }
        for disk in found {
            is_changed |= disks.insert(disk.clone());
        }
        if is_changed {
            let lines = Vec::from_iter(disks.iter().map(String::as_str)).join("\n");
            // A failure must not fail `Get`. The next change writes the whole file again.
            if let Err(error) = replace(&self.file, lines.as_bytes()) {
                eprintln!("{}: {error}", self.file.display());
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.disks.lock().expect("no panic under this lock")
    }
}
