//! [`Bays`]: drives that are pulled out of a running machine, and others that are mounted in their place.
//!
//! A drive here is one directory of a disk, so that the first pool can be lost while the data
//! directory stays.
//! Invariants: a file that was open on a pulled drive fails for good. A process takes the pulled
//! drive's directories for existing until it has told its disk to forget them, as `OsDisk` does.

use std::collections::BTreeSet;

use hedgerow_env::mutants::{Mutant, active};

use super::World;
use super::file_system::{FileId, is_below, parent};
use super::topology::NodeIndex;
use super::trace::EventKind;

#[derive(Debug, Default)]
pub(super) struct Bays {
    /// Mount points without a drive.
    empty: BTreeSet<String>,
    pulled_files: BTreeSet<FileId>,
    remembered_directories: BTreeSet<String>,
}

impl Bays {
    pub(super) fn is_empty_at(&self, path: &str) -> bool {
        self.empty.iter().any(|bay| is_below(path, bay))
    }

    pub(super) fn has_pulled(&self, file: FileId) -> bool {
        self.pulled_files.contains(&file)
    }

    /// Whether the process would not create the missing directory of `path`.
    pub(super) fn misleads(&self, path: &str) -> bool {
        self.remembered_directories.contains(parent(path))
    }

    pub(super) fn forget(&mut self, directory: &str) {
        let is_kept =
            |known: &String| !is_below(known, directory) || active(Mutant::DirectoriesRemembered);
        self.remembered_directories.retain(is_kept);
    }

    pub(super) fn process_ended(&mut self) {
        self.pulled_files.clear();
        self.remembered_directories.clear();
    }
}

impl World {
    /// Pulls the drive that is mounted at `directory`, for good. Calls there fail until [`World::plug_drive`].
    pub fn pull_drive(&self, node: NodeIndex, directory: &str) {
        self.record_text(
            EventKind::Fault,
            Some(node),
            [0; 3],
            format!("the drive of {directory} is pulled"),
        );
        let machine = self.node(node);
        let state = &mut *machine.disks.holding(directory).lock();
        state.bays.empty.insert(directory.to_owned());
        for (path, file) in state.files.take_out(directory) {
            state.bays.pulled_files.insert(file);
            let own = Some(parent(&path))
                .filter(|it| *it != directory && machine.incarnation().is_some());
            state
                .bays
                .remembered_directories
                .extend(own.map(str::to_owned));
        }
    }

    /// Mounts a drive where one was pulled: an empty one, or a copy of the one that `source` has there.
    pub fn plug_drive(&self, node: NodeIndex, directory: &str, source: Option<NodeIndex>) {
        self.record_text(
            EventKind::Fault,
            Some(node),
            [1, 0, 0],
            format!("a drive is mounted at {directory}"),
        );
        let copy = |source| {
            self.node(source)
                .disks
                .holding(directory)
                .lock()
                .files
                .copy_out(directory)
        };
        let (files, machine) = (source.map(copy).unwrap_or_default(), self.node(node));
        let mut state = machine.disks.holding(directory).lock();
        state.bays.empty.remove(directory);
        state.files.put_in(files);
    }
}
