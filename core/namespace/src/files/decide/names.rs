//! Look-ups in directories, and changes of their names.
//!
//! Invariants: a name's cookie never changes while the name exists; every directory is below the
//! root; each change is one decision, and so within one transaction.

use bytes::Bytes;

use super::attributes::{EXECUTE, MODE_BITS, SET_GID, WRITE, check_values, set_times};
use super::edit::{Decided, Edit, ensure};
use super::space;
use crate::files::format::keys::Key;
use crate::files::format::rows::{Inode, NAME_COST_BYTES, Name, Outcome, Row, SLOT_BITS};
use crate::files::{
    Caller, CreateMode, FileError, FileHandle, FileKind, Found, LINKS_MAX, NAME_BYTES_MAX, NewFile,
    Removal, SNAPSHOT_DIRECTORY, SetAttributes, TARGET_BYTES_MAX,
};

/// Ancestors that a rename looks at: twice as many as a path of Linux can have.
const DEPTH_MAX: usize = 4096;

/// A directory, and a name in it.
pub(crate) type Path<'a> = (FileHandle, &'a [u8]);

/// A name in a directory, whether it exists or not.
struct Place<'a> {
    number: u64,
    /// The directory when the decision began.
    directory: Inode,
    key: Key,
    name: &'a [u8],
    entry: Option<Name>,
}

impl<'a> Place<'a> {
    /// Finds it, if `caller` may search the directory.
    fn find(edit: &mut Edit, caller: &Caller, (handle, name): Path<'a>) -> Decided<Self> {
        let number = handle.inode;
        let key = Key::Names(number, edit.format()?.hash(number, name));
        edit.want([Key::Inode(number), key])?;
        let directory = directory(edit, handle)?;
        caller.check(&directory, EXECUTE)?;
        ensure(name.len() <= NAME_BYTES_MAX, FileError::NameTooLong)?;
        let is_bad =
            matches!(name, b"" | b"." | b"..") || name.contains(&b'/') || name.contains(&0);
        ensure(!is_bad, FileError::BadName)?;
        let entry = edit.names(key)?.into_iter().find(|it| it.name == name);
        Ok(Self {
            number,
            directory,
            key,
            name,
            entry,
        })
    }

    fn is_reserved(&self) -> bool {
        self.number == FileHandle::ROOT_INODE && self.name == SNAPSHOT_DIRECTORY
    }

    /// Checks that `caller` may add this name.
    fn check_free(&self, caller: &Caller) -> Decided<()> {
        ensure(
            self.entry.is_none() && !self.is_reserved(),
            FileError::Exists,
        )?;
        caller.check(&self.directory, WRITE)
    }

    /// The number and the inode of the file that it names.
    fn file(&self, edit: &mut Edit) -> Decided<(u64, Inode)> {
        let number = self.entry.as_ref().ok_or(FileError::NotFound)?.inode;
        Ok((number, edit.inode(number)?))
    }

    /// Makes it name `file`, or nothing, and updates the directory.
    fn set(&self, edit: &mut Edit, file: Option<(u64, &Inode)>) -> Decided<()> {
        let (mut names, mut directory) = (edit.names(self.key)?, edit.inode(self.number)?);
        let old = names.extract_if(.., |it| it.name == self.name).next();
        if let Some(old) = &old {
            directory.size -= 1;
            directory.links -= u32::from(old.kind == FileKind::Directory);
            edit.changes.counters.names -= 1;
        }
        if let Some((number, inode)) = file {
            let is_free = |slot: &u8| names.iter().all(|it| it.slot != *slot);
            let free = (0..(1 << SLOT_BITS) - 1).find(is_free);
            names.push(Name {
                slot: old.map(|old| old.slot).or(free).ok_or(FileError::NoSpace)?,
                name: Bytes::copy_from_slice(self.name),
                inode: number,
                generation: inode.generation,
                kind: inode.kind,
            });
            names.sort_by_key(|it| it.slot);
            directory.size += 1;
            let links = directory.links.checked_add(inode.is_directory().into());
            directory.links = links.ok_or(FileError::TooManyLinks)?;
            edit.changes.counters.names += 1;
        }
        edit.put(self.key, (!names.is_empty()).then_some(Row::Names(names)));
        edit.modify(&mut directory);
        edit.put_inode(self.number, &directory);
        Ok(())
    }

    /// The directory before and after the decision.
    fn change(&self, edit: &mut Edit) -> Decided<Vec<(u64, Inode)>> {
        let (before, after) = (self.directory.clone(), edit.inode(self.number)?);
        Ok(vec![(self.number, before), (self.number, after)])
    }

    fn outcome(&self, edit: &mut Edit, file: Option<(u64, Inode)>) -> Decided<Outcome> {
        let mut files = self.change(edit)?;
        files.extend(file);
        let is_new = self.entry.is_none();
        Ok(Outcome { files, is_new })
    }
}

/// The directory that a client names.
pub(crate) fn directory(edit: &mut Edit, handle: FileHandle) -> Decided<Inode> {
    let inode = edit.file(handle)?;
    ensure(inode.is_directory(), FileError::NotDirectory)?;
    Ok(inode)
}

pub(crate) fn lookup(edit: &mut Edit, caller: &Caller, path: Path) -> Decided<Found> {
    let (handle, name) = path;
    let (within, (number, file)) = if let b"." | b".." = name {
        let within = directory(edit, handle)?;
        caller.check(&within, EXECUTE)?;
        let number = if name == b"." {
            handle.inode
        } else {
            within.parent.0
        };
        (within, (number, edit.inode(number)?))
    } else {
        let place = Place::find(edit, caller, path)?;
        let file = place.file(edit)?;
        (place.directory, file)
    };
    Ok(Found {
        file: file.attributes(handle, number),
        directory: within.attributes(handle, handle.inode),
    })
}

/// Creates a file, or finds one that `new` accepts and leaves it as it is.
pub(crate) fn create(
    edit: &mut Edit,
    caller: &Caller,
    path: Path,
    (new, set): (&NewFile, &SetAttributes),
    capacity_bytes: u64,
) -> Decided<Outcome> {
    let place = Place::find(edit, caller, path)?;
    if place.entry.is_some() {
        let (number, file) = place.file(edit)?;
        let is_accepted = match new {
            NewFile::Regular(CreateMode::Unchecked) => file.kind == FileKind::Regular,
            NewFile::Regular(CreateMode::Exclusive(own)) => file.verifier == Some(*own),
            _ => false,
        };
        ensure(is_accepted, FileError::Exists)?;
        let outcome = place.outcome(edit, Some((number, file)))?;
        let is_new = *new != NewFile::Regular(CreateMode::Unchecked);
        return Ok(Outcome { is_new, ..outcome });
    }
    place.check_free(caller)?;
    check_values(set)?;
    let mut inode = new_inode(caller, new, edit.stamp(0))?;
    inode.generation = edit.moment.writer;
    set_initial(caller, &place, &mut inode, set);
    edit.check_space(NAME_COST_BYTES + inode.used_bytes, capacity_bytes)?;
    let counters = &mut edit.changes.counters;
    let number = counters.next_inode;
    counters.next_inode += 1;
    counters.files += 1;
    counters.data_bytes += inode.used_bytes;
    match new {
        NewFile::Regular(_) => space::open_first_chunk(edit, number)?,
        NewFile::Symlink(target) => {
            let target = Row::Target(Bytes::copy_from_slice(target));
            edit.put(Key::Target(number), Some(target));
        }
        _ => {}
    }
    edit.put_inode(number, &inode);
    place.set(edit, Some((number, &inode)))?;
    place.outcome(edit, Some((number, inode)))
}

fn new_inode(caller: &Caller, new: &NewFile, stamp: u64) -> Decided<Inode> {
    let of = |kind, mode| Inode::new(kind, mode, stamp);
    let device = |kind, device| -> Decided<Inode> {
        ensure(caller.is_superuser(), FileError::NotPermitted)?;
        Ok(Inode {
            device,
            ..of(kind, 0o600)
        })
    };
    Ok(match new {
        // The client sets the mode next; until then the file is private.
        NewFile::Regular(CreateMode::Exclusive(verifier)) => Inode {
            verifier: Some(*verifier),
            ..of(FileKind::Regular, 0o600)
        },
        NewFile::Regular(_) => of(FileKind::Regular, 0o644),
        NewFile::Directory => of(FileKind::Directory, 0o755),
        NewFile::Symlink(target) => {
            ensure(
                !target.is_empty(),
                FileError::Invalid("the target is empty"),
            )?;
            ensure(target.len() <= TARGET_BYTES_MAX, FileError::NameTooLong)?;
            Inode {
                size: target.len() as u64,
                used_bytes: target.len() as u64,
                ..of(FileKind::Symlink, 0o777)
            }
        }
        NewFile::Block(major, minor) => device(FileKind::Block, (*major, *minor))?,
        NewFile::Character(major, minor) => device(FileKind::Character, (*major, *minor))?,
        NewFile::Socket => of(FileKind::Socket, 0o644),
        NewFile::Fifo => of(FileKind::Fifo, 0o644),
    })
}

/// An owner or group that `caller` may not choose is ignored: a client whose root is squashed sends
/// them all the same.
fn set_initial(caller: &Caller, place: &Place, inode: &mut Inode, set: &SetAttributes) {
    let inherited = place.directory.mode & SET_GID;
    let gid = if inherited == 0 {
        caller.gid
    } else {
        place.directory.gid
    };
    inode.uid = set
        .uid
        .filter(|_| caller.is_superuser())
        .unwrap_or(caller.uid);
    inode.gid = set
        .gid
        .filter(|gid| caller.may_use_group(*gid))
        .unwrap_or(gid);
    if inode.kind != FileKind::Symlink {
        inode.mode = set.mode.unwrap_or(inode.mode) & MODE_BITS;
    }
    if inode.is_directory() {
        inode.mode |= inherited;
        inode.parent = (place.number, place.directory.generation);
    } else if !caller.may_use_group(inode.gid) {
        inode.mode &= !SET_GID;
    }
    if inode.kind == FileKind::Regular {
        inode.size = set.size.unwrap_or(0);
    }
    set_times(inode, set);
}

pub(crate) fn link(
    edit: &mut Edit,
    caller: &Caller,
    file: FileHandle,
    path: Path,
    capacity_bytes: u64,
) -> Decided<Outcome> {
    let mut inode = edit.file(file)?;
    let place = Place::find(edit, caller, path)?;
    place.check_free(caller)?;
    ensure(!inode.is_directory(), FileError::IsDirectory)?;
    ensure(inode.links > 0, FileError::NotFound)?;
    ensure(inode.links < LINKS_MAX, FileError::TooManyLinks)?;
    edit.check_space(NAME_COST_BYTES, capacity_bytes)?;
    inode.links += 1;
    edit.touch(&mut inode);
    edit.put_inode(file.inode, &inode);
    place.set(edit, Some((file.inode, &inode)))?;
    place.outcome(edit, Some((file.inode, inode)))
}

pub(crate) fn remove(
    edit: &mut Edit,
    caller: &Caller,
    path: Path,
    removal: Removal,
) -> Decided<Outcome> {
    let place = Place::find(edit, caller, path)?;
    ensure(!place.is_reserved(), FileError::ReadOnly)?;
    unlink(edit, caller, &place, removal)?;
    place.set(edit, None)?;
    place.outcome(edit, None)
}

/// Takes a link from the file at `place`, whose name the caller then removes or replaces.
fn unlink(edit: &mut Edit, caller: &Caller, place: &Place, removal: Removal) -> Decided<()> {
    let (number, mut inode) = place.file(edit)?;
    caller.check_removal(&place.directory, &inode)?;
    if inode.is_directory() {
        ensure(removal != Removal::File, FileError::IsDirectory)?;
        ensure(inode.size == 0, FileError::NotEmpty)?;
        edit.delete_inode(number, &inode);
        return Ok(());
    }
    ensure(removal != Removal::Directory, FileError::NotDirectory)?;
    inode.links -= 1;
    edit.touch(&mut inode);
    if inode.links == 0 {
        return space::release(edit, number, inode);
    }
    edit.put_inode(number, &inode);
    Ok(())
}

pub(crate) fn rename(edit: &mut Edit, caller: &Caller, from: Path, to: Path) -> Decided<Outcome> {
    let (from, to) = (
        Place::find(edit, caller, from)?,
        Place::find(edit, caller, to)?,
    );
    ensure(
        !from.is_reserved() && !to.is_reserved(),
        FileError::ReadOnly,
    )?;
    let (number, mut inode) = from.file(edit)?;
    if to.entry.as_ref().is_none_or(|it| it.inode != number) {
        let changes_parent = inode.is_directory() && from.number != to.number;
        if changes_parent {
            check_not_below(edit, to.number, number)?;
        }
        caller.check_removal(&from.directory, &inode)?;
        caller.check(&to.directory, WRITE)?;
        match &to.entry {
            Some(_) if inode.is_directory() => unlink(edit, caller, &to, Removal::Directory)?,
            Some(_) => unlink(edit, caller, &to, Removal::File)?,
            None => {}
        }
        if changes_parent {
            caller.check(&inode, WRITE)?;
            inode.parent = (to.number, to.directory.generation);
        }
        edit.touch(&mut inode);
        edit.put_inode(number, &inode);
        from.set(edit, None)?;
        to.set(edit, Some((number, &inode)))?;
    }
    Ok(Outcome {
        files: [from.change(edit)?, to.change(edit)?].concat(),
        is_new: false,
    })
}

fn check_not_below(edit: &mut Edit, mut directory: u64, moved: u64) -> Decided<()> {
    for _ in 0..DEPTH_MAX {
        let error = FileError::Invalid("a directory cannot be moved into itself");
        ensure(directory != moved, error)?;
        if directory == FileHandle::ROOT_INODE {
            return Ok(());
        }
        directory = edit.inode(directory)?.parent.0;
    }
    Err(FileError::Invalid("the directory is nested too deeply").into())
}
