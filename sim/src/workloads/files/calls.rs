//! [`Call`] and [`Reply`]: NFS calls as values, so that a session can repeat and compare
//! them.

use std::fmt;
use std::ops::Range;

use bytes::Bytes;
use hedgerow_namespace::files::{CreateMode, FileHandle, NewFile, SetAttributes, Stability};
use hedgerow_nfs::client::{self, Client, ClientError, Stat, Wcc};

use crate::oracles::trees::Write;

/// Of every new file.
pub(super) const MODE: u32 = 0o777;
/// The one extended attribute that the files of the clients' trees have.
pub(super) const XATTR: &str = "tag";

/// A directory, and a name in it.
pub(super) type Entry = (FileHandle, String);

/// One page of a directory.
#[derive(Debug, Clone, Copy)]
pub(super) struct Listing {
    /// It begins after this.
    pub(super) cookie: u64,
    pub(super) bytes_max: u32,
    /// With handles and attributes.
    pub(super) is_plus: bool,
}

#[derive(Debug, Clone)]
pub(super) enum Call {
    Mount(String),
    Stat(FileHandle),
    Lookup(Entry),
    ReadLink(FileHandle),
    Read(FileHandle, Range<u64>),
    List(FileHandle, Listing),
    Write(FileHandle, Write, Stability),
    Commit(FileHandle),
    SetMode(FileHandle, u32),
    SetSize(FileHandle, u64),
    Create(Entry, NewFile),
    Link(FileHandle, Entry),
    Remove(Entry),
    RemoveDirectory(Entry),
    Rename(Entry, Entry),
    /// Only NFSv4.2 has this and the following.
    Allocate(FileHandle, Range<u64>),
    Deallocate(FileHandle, Range<u64>),
    SeekData(FileHandle, u64),
    Xattr(FileHandle, &'static str),
    /// An empty value removes the attribute.
    SetXattr(FileHandle, &'static str, Bytes),
}

pub(super) fn regular() -> NewFile {
    NewFile::Regular(CreateMode::Guarded)
}

impl Call {
    pub(super) fn lookup(directory: FileHandle, name: &str) -> Self {
        Self::Lookup((directory, name.to_owned()))
    }
}

/// Files appear as their inode numbers.
impl fmt::Display for Call {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let at = |(directory, name): &Entry| format!("{}/{name}", directory.inode);
        match self {
            Self::Mount(path) => write!(out, "MNT {path}"),
            Self::Stat(file) => write!(out, "GETATTR {}", file.inode),
            Self::Lookup(entry) => write!(out, "LOOKUP {}", at(entry)),
            Self::ReadLink(file) => write!(out, "READLINK {}", file.inode),
            Self::Read(file, range) => write!(out, "READ {} {range:?}", file.inode),
            Self::List(file, Listing { cookie, .. }) => {
                write!(out, "READDIR {} after {cookie}", file.inode)
            }
            Self::Write(file, write, how) => {
                let range = write.offset..write.end();
                write!(out, "WRITE {} {range:?} {how:?}", file.inode)
            }
            Self::Commit(file) => write!(out, "COMMIT {}", file.inode),
            Self::SetMode(file, mode) => write!(out, "SETATTR {} mode {mode:o}", file.inode),
            Self::SetSize(file, size) => write!(out, "SETATTR {} size {size}", file.inode),
            Self::Create(entry, new) => write!(out, "CREATE {} {new:?}", at(entry)),
            Self::Link(file, entry) => write!(out, "LINK {} {}", file.inode, at(entry)),
            Self::Remove(entry) => write!(out, "REMOVE {}", at(entry)),
            Self::RemoveDirectory(entry) => write!(out, "RMDIR {}", at(entry)),
            Self::Rename(from, to) => write!(out, "RENAME {} {}", at(from), at(to)),
            Self::Allocate(file, range) => write!(out, "ALLOCATE {} {range:?}", file.inode),
            Self::Deallocate(file, range) => write!(out, "DEALLOCATE {} {range:?}", file.inode),
            Self::SeekData(file, offset) => write!(out, "SEEK {} from {offset}", file.inode),
            Self::Xattr(file, name) => write!(out, "GETXATTR {} {name}", file.inode),
            Self::SetXattr(file, name, value) => {
                write!(out, "SETXATTR {} {name}, {} bytes", file.inode, value.len())
            }
        }
    }
}

/// The results of any call; each procedure has some of them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Reply {
    handle: Option<FileHandle>,
    stat: Option<Stat>,
    changes: Vec<Wcc>,
    pub(super) data: Bytes,
    pub(super) entries: Vec<client::Entry>,
    pub(super) is_end: bool,
    pub(super) verifier: Option<[u8; 8]>,
    /// Where the next data is, if any follows.
    pub(super) offset: Option<u64>,
}

impl Reply {
    pub(super) fn handle(&self) -> FileHandle {
        self.handle.expect("the procedure returns a handle")
    }

    pub(super) fn stat(&self) -> Stat {
        self.stat.expect("the procedure returns attributes")
    }
}

impl fmt::Display for Reply {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "ok")?;
        if let Some(stat) = self.stat {
            write!(out, ", file {} of {} bytes", stat.file_id, stat.size)?;
        }
        if let Some(verifier) = self.verifier {
            write!(out, ", verifier {:x}", u64::from_be_bytes(verifier))?;
        }
        Ok(())
    }
}

/// Sends `call` once, in NFSv3.
pub(super) async fn perform(client: &mut Client, call: &Call) -> Result<Reply, ClientError> {
    let mut reply = Reply::default();
    match call {
        Call::Mount(path) => reply.handle = Some(client.mount(path).await?),
        Call::Stat(file) => reply.stat = Some(client.attributes(*file).await?),
        Call::Lookup((directory, name)) => {
            let found = client.lookup(*directory, name.as_bytes()).await?;
            (reply.handle, reply.stat) = (Some(found.handle), Some(found.file));
        }
        Call::ReadLink(file) => reply.data = client.read_link(*file).await?,
        Call::Read(file, range) => {
            let length = u32::try_from(range.end - range.start).expect("a window");
            let read = client.read(*file, range.start, length).await?;
            (reply.data, reply.is_end, reply.stat) = (read.bytes, read.is_end, Some(read.file));
        }
        Call::List(directory, page) => {
            let listing = client.list(*directory, page.cookie, page.bytes_max, page.is_plus);
            let page = listing.await?;
            (reply.entries, reply.is_end) = (page.entries, page.is_end);
        }
        Call::Write(file, Write { offset, data }, how) => {
            let written = client.write(*file, *offset, data.clone(), *how).await?;
            (reply.verifier, reply.stat) = (Some(written.verifier), written.file.after);
        }
        Call::Commit(file) => {
            let (stat, verifier) = client.commit(*file).await?;
            (reply.verifier, reply.stat) = (Some(verifier), Some(stat));
        }
        Call::SetMode(file, mode) => {
            let changing = client.set_attributes(*file, set(Some(*mode), None), None);
            reply.changes.push(changing.await?);
        }
        Call::SetSize(file, size) => {
            let changing = client.set_attributes(*file, set(None, Some(*size)), None);
            reply.changes.push(changing.await?);
        }
        Call::Create((directory, name), new) => {
            let (name, set) = (name.as_bytes(), set(Some(MODE), None));
            let created = client.create(*directory, name, new.clone(), set).await?;
            (reply.handle, reply.stat) = (Some(created.handle), Some(created.file));
            reply.changes.push(created.directory);
        }
        Call::Link(file, (directory, name)) => {
            let (stat, changed) = client.link(*file, *directory, name.as_bytes()).await?;
            (reply.stat, reply.changes) = (Some(stat), vec![changed]);
        }
        Call::Remove((directory, name)) => {
            let removing = client.remove(*directory, name.as_bytes());
            reply.changes.push(removing.await?);
        }
        Call::RemoveDirectory((directory, name)) => {
            let removing = client.remove_directory(*directory, name.as_bytes());
            reply.changes.push(removing.await?);
        }
        Call::Rename(from, to) => {
            let renaming = client.rename((from.0, from.1.as_bytes()), (to.0, to.1.as_bytes()));
            reply.changes = <[Wcc; 2]>::from(renaming.await?).into();
        }
        _ => unreachable!("{call} is sent only in version 4"),
    }
    Ok(reply)
}

fn set(mode: Option<u32>, size: Option<u64>) -> SetAttributes {
    SetAttributes {
        mode,
        size,
        ..SetAttributes::default()
    }
}
