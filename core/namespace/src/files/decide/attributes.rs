//! Permissions, and changes of a file's attributes, as POSIX has them and Linux reads it.

use super::edit::{Decided, Edit, Stop, ensure};
use super::space;
use crate::files::format::rows::{Inode, Outcome, timestamp};
use crate::files::{
    Caller, FILE_BYTES_MAX, FileError, FileHandle, FileKind, SetAttributes, SetTime, Timestamp,
};

pub(crate) const READ: u32 = 4;
pub(crate) const WRITE: u32 = 2;
pub(crate) const EXECUTE: u32 = 1;
pub(super) const SET_GID: u32 = 0o2000;
const SET_UID: u32 = 0o4000;
pub(super) const STICKY: u32 = 0o1000;
pub(super) const MODE_BITS: u32 = 0o7777;

impl Caller {
    pub(super) fn is_superuser(&self) -> bool {
        self.uid == 0
    }

    /// Whether it has the rights of the file's owner.
    pub(super) fn owns(&self, inode: &Inode) -> bool {
        self.is_superuser() || self.uid == inode.uid
    }

    /// Whether it may give a file to this group, or a file of this group the set-group-ID bit.
    pub(super) fn may_use_group(&self, gid: u32) -> bool {
        self.is_superuser() || self.gid == gid || self.groups.contains(&gid)
    }

    /// Whether the mode grants all of `rights`.
    pub(crate) fn may(&self, inode: &Inode, rights: u32) -> bool {
        let granted = match self.is_superuser() {
            true if inode.is_directory() || inode.mode & 0o111 != 0 => READ | WRITE | EXECUTE,
            true => READ | WRITE,
            false if self.uid == inode.uid => inode.mode >> 6,
            false if self.may_use_group(inode.gid) => inode.mode >> 3,
            false => inode.mode,
        };
        granted & rights == rights
    }

    pub(crate) fn check(&self, inode: &Inode, rights: u32) -> Decided<()> {
        ensure(self.may(inode, rights), FileError::AccessDenied)
    }

    /// Checks access to a regular file's bytes, by any of `rights`. The owner always has it, since
    /// it may have opened the file before the mode changed (RFC 1813 4.4).
    pub(crate) fn check_contents(&self, inode: &Inode, rights: &[u32]) -> Decided<()> {
        match inode.kind {
            FileKind::Regular => {}
            FileKind::Directory => return Err(FileError::IsDirectory.into()),
            other => return Err(FileError::WrongKind(other).into()),
        }
        let has_right = rights.iter().any(|right| self.may(inode, *right));
        let may = self.has_opened || self.owns(inode) || has_right;
        ensure(may, FileError::AccessDenied)
    }

    /// Checks that it may remove a name of `file` from `directory`.
    pub(super) fn check_removal(&self, directory: &Inode, file: &Inode) -> Decided<()> {
        self.check(directory, WRITE | EXECUTE)?;
        let may = directory.mode & STICKY == 0 || self.owns(directory) || self.owns(file);
        ensure(may, FileError::NotPermitted)
    }

    /// The mode of a file whose owner it has changed, or which it has written without privilege.
    pub(super) fn unprivileged_mode(&self, inode: &Inode) -> u32 {
        match inode.mode & 0o010 != 0 || !self.may_use_group(inode.gid) {
            true => inode.mode & !(SET_UID | SET_GID),
            false => inode.mode & !SET_UID,
        }
    }
}

/// Checks a change of attributes, and returns the file as it is.
pub(crate) fn check_set(
    edit: &mut Edit,
    caller: &Caller,
    file: FileHandle,
    (set, guard): (&SetAttributes, Option<Timestamp>),
) -> Decided<Inode> {
    let inode = edit.file(file)?;
    let is_unchanged = guard.is_none_or(|guard| guard == timestamp(inode.ctime));
    ensure(is_unchanged, FileError::GuardMismatch)?;
    if set.size.is_some() {
        caller.check_contents(&inode, &[WRITE])?;
    }
    check_values(set)?;
    let times = [set.atime, set.mtime];
    let names_time = times.iter().any(|it| matches!(it, Some(SetTime::To(_))));
    let needs_owner = names_time || set.mode.or(set.uid).or(set.gid).is_some();
    let may = (!needs_owner || caller.owns(&inode))
        && (set.uid).is_none_or(|uid| uid == inode.uid || caller.is_superuser())
        && (set.gid).is_none_or(|gid| gid == inode.gid || caller.may_use_group(gid));
    ensure(may, FileError::NotPermitted)?;
    if times.contains(&Some(SetTime::Now)) && set.size.is_none() && !caller.owns(&inode) {
        caller.check(&inode, WRITE)?;
    }
    if set.size.is_some_and(|size| size > inode.size) {
        check_growth(edit, file.inode)?;
    }
    Ok(inode)
}

pub(super) fn check_values(set: &SetAttributes) -> Decided<()> {
    let is_bad = |time| matches!(time, Some(SetTime::To(it)) if it.nanoseconds >= 1_000_000_000);
    let are_good = !is_bad(set.atime) && !is_bad(set.mtime);
    ensure(
        are_good,
        FileError::Invalid("a time has too many nanoseconds"),
    )?;
    ensure(set.size.unwrap_or(0) <= FILE_BYTES_MAX, FileError::TooLarge)
}

/// A file grows only once it has no blocks beyond its size.
pub(super) fn check_growth(edit: &Edit, number: u64) -> Decided<()> {
    match edit.orphan(number).trim_from {
        None => Ok(()),
        Some(_) => Err(Stop::Blocked("the file is still being truncated")),
    }
}

/// Sets attributes. No write to the file may be under way, and no read if the size is set. Before a
/// growth the caller has zeroed the last block beyond the size.
pub(crate) fn set(
    edit: &mut Edit,
    caller: &Caller,
    file: FileHandle,
    (set, guard): (&SetAttributes, Option<Timestamp>),
) -> Decided<Outcome> {
    let before = check_set(edit, caller, file, (set, guard))?;
    let mut inode = before.clone();
    if *set != SetAttributes::default() {
        edit.touch(&mut inode);
        inode.verifier = None;
        if let Some(size) = set.size {
            space::resize(edit, file.inode, &mut inode, size)?;
            inode.mtime = timestamp(inode.ctime);
        }
        let loses_privilege =
            set.uid.or(set.gid).is_some() || set.size.is_some() && !caller.is_superuser();
        if loses_privilege && !inode.is_directory() {
            inode.mode = caller.unprivileged_mode(&inode);
        }
        inode.uid = set.uid.unwrap_or(inode.uid);
        inode.gid = set.gid.unwrap_or(inode.gid);
        match set.mode {
            Some(mode) if caller.may_use_group(inode.gid) => inode.mode = mode & MODE_BITS,
            Some(mode) => inode.mode = mode & MODE_BITS & !SET_GID,
            None => {}
        }
        set_times(&mut inode, set);
        edit.put_exact_inode(file.inode, &inode);
    }
    Ok(Outcome {
        files: vec![(file.inode, before), (file.inode, inode)],
        is_new: false,
    })
}

/// Sets the times of an inode whose `ctime` is now.
pub(super) fn set_times(inode: &mut Inode, set: &SetAttributes) {
    let now = timestamp(inode.ctime);
    for (time, new) in [(&mut inode.atime, set.atime), (&mut inode.mtime, set.mtime)] {
        match new {
            Some(SetTime::Now) => *time = now,
            Some(SetTime::To(new)) => *time = new,
            None => {}
        }
    }
}
