//! Look-ups and listings, also of `.snapshot`, a directory that has no rows.
//!
//! Invariant: a snapshot's rows are used only while the node still lists that snapshot.

use std::sync::Arc;

use bytes::Bytes;
use hedgerow_env::mutants::{Mutant, active};

use super::decide::attributes::{EXECUTE, READ};
use super::decide::edit::{Decided, Edit};
use super::decide::names::{self, Path};
use super::format::keys::Key;
use super::format::rows::{Inode, Row, SLOT_BITS};
use super::holder::{Holder, LIVE, View};
use super::{
    Attributes, Caller, DirectoryEntry, FileError, FileHandle, FileKind, Found, Listing, RequestId,
    SNAPSHOT_DIRECTORY, ShareReader, SnapshotEntry,
};

/// Snapshots whose readers are kept.
const READERS_MAX: usize = 16;
/// Snapshots in one listing with attributes, each of which takes look-ups of its own.
const SNAPSHOTS_AT_ONCE: usize = 32;
/// The lowest cookie of an entry.
const FIRST_COOKIE: u64 = 1 << SLOT_BITS;

impl FileHandle {
    /// Whether it names `.snapshot`.
    pub(super) fn is_snapshots(self) -> bool {
        (self.view, self.inode) == (0, Self::SNAPSHOTS_INODE) && self.has_generation(0)
    }
}

impl Holder {
    fn root_of(&self, view: u64) -> FileHandle {
        let epoch = if view == 0 { self.setup.epoch } else { 0 };
        let root = FileHandle::root_in(self.setup.share, epoch);
        FileHandle { view, ..root }
    }

    /// Refuses a handle of another share, or from before a revert of this one.
    pub(super) fn check_current(&self, handle: FileHandle) -> Result<(), FileError> {
        let root = self.root_of(handle.view);
        let is_of_epoch = handle.epoch() == root.epoch() || active(Mutant::RevertKeepsHandles);
        let is_current = handle.share == root.share && is_of_epoch;
        is_current.then_some(()).ok_or(FileError::Stale)
    }

    fn snapshots_handle(&self) -> FileHandle {
        self.root_of(0).sibling((FileHandle::SNAPSHOTS_INODE, 0))
    }

    /// The snapshot that `is_it`, however new it is.
    async fn find_snapshot(
        &self,
        is_it: impl Fn(&SnapshotEntry) -> bool,
    ) -> Result<Option<u64>, FileError> {
        for fresh in [false, true] {
            let snapshots = self.host.snapshots(fresh).await?;
            if let Some(snapshot) = snapshots.iter().find(|snapshot| is_it(snapshot)) {
                return Ok(Some(snapshot.id));
            }
        }
        Ok(None)
    }

    /// What `handle` is in.
    pub(super) async fn view(&self, handle: FileHandle) -> Result<View, FileError> {
        let id = handle.view;
        self.check_current(handle)?;
        if id == 0 {
            return Ok(View::default());
        }
        let found = self.find_snapshot(|snapshot| snapshot.id == id).await?;
        found.ok_or(FileError::Stale)?;
        let snapshot = Some(self.snapshot_reader(id).await?);
        Ok(View { id, snapshot })
    }

    async fn snapshot_reader(&self, id: u64) -> Result<Arc<dyn ShareReader>, FileError> {
        let readers = || self.readers.lock().expect("no panic under this lock");
        if let Some(reader) = readers().get(&id) {
            return Ok(Arc::clone(reader));
        }
        let reader = self.host.open_snapshot(id).await?;
        let mut readers = readers();
        if readers.len() >= READERS_MAX {
            readers.pop_first();
        }
        readers.insert(id, Arc::clone(&reader));
        Ok(reader)
    }

    /// The inode of any handle.
    pub(super) async fn inode(&self, file: FileHandle) -> Result<Inode, FileError> {
        let view = self.view(file).await?;
        match file.is_snapshots() {
            true => Ok(snapshots_inode(&self.host.snapshots(false).await?)),
            false => self.decide(&view, |edit| edit.file(file)).await,
        }
    }

    pub(super) async fn attributes(&self, file: FileHandle) -> Result<Attributes, FileError> {
        Ok(self.inode(file).await?.attributes(file, file.inode))
    }

    pub(super) async fn lookup(&self, caller: &Caller, path: Path<'_>) -> Result<Found, FileError> {
        let (directory, name) = path;
        let view = self.view(directory).await?;
        let file = match name {
            b"." if directory.is_snapshots() => directory,
            b".." if directory.is_snapshots() => self.root_of(0),
            _ if directory.is_snapshots() => {
                let found = self.find_snapshot(|it| it.name.as_bytes() == name).await?;
                self.root_of(found.ok_or(FileError::NotFound)?)
            }
            b".." if view.id != 0 && directory == self.root_of(view.id) => self.snapshots_handle(),
            SNAPSHOT_DIRECTORY if directory == self.root_of(0) => {
                let check = |edit: &mut Edit| caller.check(&edit.file(directory)?, EXECUTE);
                self.decide(LIVE, check).await?;
                self.snapshots_handle()
            }
            _ => return (self.decide(&view, |edit| names::lookup(edit, caller, path))).await,
        };
        Ok(Found {
            directory: self.attributes(directory).await?,
            file: self.attributes(file).await?,
        })
    }

    pub(super) async fn list(
        &self,
        caller: &Caller,
        directory: FileHandle,
        (mut after, limit): (u64, usize),
        with_attributes: bool,
    ) -> Result<Listing, FileError> {
        let view = self.view(directory).await?;
        if directory.is_snapshots() {
            return self.list_snapshots(after, limit, with_attributes).await;
        }
        let finding = self.decide(&view, |edit| {
            let inode = names::directory(edit, directory)?;
            caller.check(&inode, READ).map(|()| inode)
        });
        let inode = finding.await?;
        // Attributes and handles are what a look-up gives, which needs the right to search.
        let with_attributes = with_attributes && caller.may(&inode, EXECUTE);
        let mut listing = Listing {
            entries: Vec::new(),
            is_end: false,
            directory: inode.attributes(directory, directory.inode),
            parent: match view.id != 0 && directory == self.root_of(view.id) {
                true => self.snapshots_handle(),
                false => directory.sibling(inode.parent),
            },
        };
        // All files of a page may be removed before their attributes are read.
        while listing.entries.is_empty() && !listing.is_end {
            // The first row may have only earlier names, and one more row tells whether any follow.
            let from = Key::Names(directory.inode, after >> SLOT_BITS);
            let rows = self.scan_inode(&view, from, limit + 2).await?;
            let mut entries = entries_of(directory, rows, after);
            listing.is_end = entries.len() <= limit;
            entries.truncate(limit);
            after = entries.last().map_or(after, |last| last.cookie);
            listing.entries = match with_attributes {
                true => (self.decide(&view, |edit| add_attributes(edit, &entries))).await?,
                false => entries,
            };
        }
        Ok(listing)
    }

    async fn list_snapshots(
        &self,
        after: u64,
        limit: usize,
        with_attributes: bool,
    ) -> Result<Listing, FileError> {
        let all = self.host.snapshots(after < FIRST_COOKIE).await?;
        let mut later = Vec::clone(&all);
        later.retain(|snapshot| snapshot.id + FIRST_COOKIE > after);
        later.sort_by_key(|snapshot| snapshot.id);
        let limit = if with_attributes {
            limit.min(SNAPSHOTS_AT_ONCE)
        } else {
            limit
        };
        let (mut later, mut entries) = (later.into_iter(), Vec::new());
        while entries.len() < limit
            && let Some(snapshot) = later.next()
        {
            let (handle, mut attributes) = (self.root_of(snapshot.id), None);
            if with_attributes {
                attributes = match self.attributes(handle).await {
                    Err(FileError::Stale) => continue,
                    other => Some(other?),
                };
            }
            entries.push(DirectoryEntry {
                name: Bytes::from(snapshot.name),
                cookie: snapshot.id + FIRST_COOKIE,
                handle,
                kind: FileKind::Directory,
                attributes,
            });
        }
        let handle = self.snapshots_handle();
        Ok(Listing {
            entries,
            is_end: later.len() == 0,
            directory: snapshots_inode(&all).attributes(handle, handle.inode),
            parent: self.root_of(0),
        })
    }
}

/// Its times are those of the newest snapshot. Their nanoseconds are a hash of all snapshots, so
/// that clients also notice a deletion.
fn snapshots_inode(snapshots: &[SnapshotEntry]) -> Inode {
    let hash = |snapshot: &SnapshotEntry| {
        let id = RequestId::of(&[&snapshot.id.to_be_bytes(), snapshot.name.as_bytes()]);
        u128::from_be_bytes(id.0)
    };
    let all = snapshots.iter().map(hash).fold(0, |all, one| all ^ one);
    let newest = snapshots.iter().map(|it| it.created.0 / 1000).max();
    let stamp = newest.unwrap_or(0) * 1_000_000_000 + (all % 1_000_000_000) as u64;
    Inode {
        links: 2 + u32::try_from(snapshots.len()).unwrap_or(0),
        ..Inode::new(FileKind::Directory, 0o555, stamp)
    }
}

fn entries_of(directory: FileHandle, rows: Vec<(Key, Row)>, after: u64) -> Vec<DirectoryEntry> {
    let mut entries = Vec::new();
    for row in rows {
        if let (Key::Names(_, hash), Row::Names(names)) = row {
            entries.extend(names.into_iter().map(|name| DirectoryEntry {
                cookie: hash << SLOT_BITS | u64::from(name.slot),
                handle: directory.sibling((name.inode, name.generation)),
                kind: name.kind,
                name: name.name,
                attributes: None,
            }));
        }
    }
    entries.retain(|entry| entry.cookie > after);
    entries
}

/// Those of `entries` whose files still have a name, with their attributes.
fn add_attributes(edit: &mut Edit, entries: &[DirectoryEntry]) -> Decided<Vec<DirectoryEntry>> {
    edit.want(entries.iter().map(|entry| Key::Inode(entry.handle.inode)))?;
    let mut kept = Vec::with_capacity(entries.len());
    for entry in entries {
        let handle = entry.handle;
        if let Some(inode) = edit.find_inode(handle.inode)?.filter(|it| it.links > 0) {
            kept.push(DirectoryEntry {
                attributes: Some(inode.attributes(handle, handle.inode)),
                ..entry.clone()
            });
        }
    }
    Ok(kept)
}
