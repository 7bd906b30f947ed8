//! Extended attributes, with the rules of Linux's namespace `user`.
//!
//! Invariant: those of one file are in one row, whose size its inode has.

use bytes::Bytes;

use super::attributes::{READ, STICKY, WRITE};
use super::edit::{Decided, Edit, ensure};
use crate::files::format::keys::Key;
use crate::files::format::rows::{Outcome, Row, xattr_bytes};
use crate::files::{
    Caller, FileError, FileHandle, FileKind, NAME_BYTES_MAX, XATTR_BYTES_MAX, XATTRS_BYTES_MAX,
    XattrChange,
};

/// The names and values of `file`, by ascending name.
pub(crate) fn read(
    edit: &mut Edit,
    caller: &Caller,
    file: FileHandle,
) -> Decided<Vec<(Bytes, Bytes)>> {
    let inode = edit.file(file)?;
    caller.check(&inode, READ)?;
    edit.xattrs(file.inode, &inode)
}

pub(crate) fn change(
    edit: &mut Edit,
    caller: &Caller,
    (file, name): (FileHandle, &[u8]),
    change: &XattrChange,
    capacity_bytes: u64,
) -> Decided<Outcome> {
    ensure(!name.is_empty() && !name.contains(&0), FileError::BadName)?;
    ensure(name.len() <= NAME_BYTES_MAX, FileError::NameTooLong)?;
    let before = edit.file(file)?;
    let may = match before.kind {
        FileKind::Regular => true,
        FileKind::Directory => before.mode & STICKY == 0 || caller.owns(&before),
        _ => false,
    };
    ensure(may, FileError::NotPermitted)?;
    caller.check(&before, WRITE)?;
    let mut xattrs = edit.xattrs(file.inode, &before)?;
    let place = xattrs.binary_search_by(|(other, _)| other[..].cmp(name));
    // Copies, so that the cache does not keep a whole request alive.
    let own = |value: &Bytes| -> Decided<_> {
        ensure(value.len() <= XATTR_BYTES_MAX, FileError::TooLarge)?;
        Ok((Bytes::copy_from_slice(name), Bytes::copy_from_slice(value)))
    };
    match (change, place) {
        (XattrChange::Create(_), Ok(_)) => return Err(FileError::Exists.into()),
        (XattrChange::Replace(_) | XattrChange::Remove, Err(_)) => {
            return Err(FileError::NotFound.into());
        }
        (XattrChange::Set(value) | XattrChange::Replace(value), Ok(at)) => xattrs[at] = own(value)?,
        (XattrChange::Set(value) | XattrChange::Create(value), Err(at)) => {
            xattrs.insert(at, own(value)?);
        }
        (XattrChange::Remove, Ok(at)) => drop(xattrs.remove(at)),
    }
    ensure(xattr_bytes(&xattrs) <= XATTRS_BYTES_MAX, FileError::NoSpace)?;
    let (old, new) = (before.xattr_bytes(), xattr_bytes(&xattrs) as u64);
    edit.check_space(new.saturating_sub(old), capacity_bytes)?;
    edit.changes.counters.data_bytes = edit.changes.counters.data_bytes - old + new;
    let row = (new > 0).then_some(Row::Xattrs(xattrs));
    edit.put(Key::Xattrs(file.inode), row);
    let mut inode = before.clone();
    inode.set_xattr_bytes(new);
    edit.touch(&mut inode);
    edit.put_inode(file.inode, &inode);
    Ok(Outcome {
        files: vec![(file.inode, before), (file.inode, inode)],
        is_new: false,
    })
}
