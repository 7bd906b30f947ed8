//! [`Folder`]: the new local folder that an extraction fills. Every call blocks.
//!
//! Invariants: nothing is created or changed outside it, because no other user can enter it, each
//! name is one plain component, and a path leads only through folders that were created here; a
//! file gets its name when it is complete; no name replaces another.

#![expect(
    clippy::disallowed_methods,
    reason = "a user's files are outside the node's pools, and are not simulated"
)]

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _, fchown, lchown, symlink};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use hedgerow_namespace::files::Timestamp;
use hedgerow_namespace::saved::SavedInode;
use tempfile::NamedTempFile;

use crate::object::Hash;

/// What Linux file systems allow.
const NAME_BYTES_MAX: usize = 255;
/// Of a name that is replaced, so many bytes stay.
const NAME_BYTES_KEPT: usize = 200;
const SET_ID_BITS: u32 = 0o6000;

/// The time, owner, mode and extended attributes that a file is to get.
pub(super) type Attributes = (Timestamp, Option<SavedInode>);

pub(super) struct Folder {
    root: PathBuf,
    /// By their paths in the backup.
    folders: BTreeMap<Vec<Bytes>, PathBuf>,
    /// Folders get their attributes last, since their entries would change or defy those.
    unfinished: Vec<(PathBuf, Attributes)>,
    /// The first name of each file that has several.
    linked: BTreeMap<u64, PathBuf>,
    /// Paths in the backup whose last name was replaced, and their paths within the folder.
    pub(super) renamed: Vec<(Vec<Bytes>, PathBuf)>,
    /// The first failure to set an attribute.
    pub(super) warning: Option<String>,
}

impl Folder {
    pub(super) fn create(root: PathBuf) -> io::Result<Self> {
        DirBuilder::new().mode(0o700).create(&root)?;
        Ok(Self {
            root,
            folders: BTreeMap::new(),
            unfinished: Vec::new(),
            linked: BTreeMap::new(),
            renamed: Vec::new(),
            warning: None,
        })
    }

    /// A file of `size` zeros that is deleted unless it is [kept](Self::keep).
    pub(super) fn begin(root: &Path, size: u64) -> io::Result<NamedTempFile> {
        let mut builder = tempfile::Builder::new();
        let builder = builder.prefix(".incomplete-");
        let file = (builder.permissions(Permissions::from_mode(0o666))).tempfile_in(root)?;
        file.as_file().set_len(size)?;
        Ok(file)
    }

    pub(super) fn keep(
        &mut self,
        file: NamedTempFile,
        path: &[Bytes],
        attributes: &Attributes,
    ) -> io::Result<()> {
        let place = self.vacant(path)?;
        self.apply(file.as_file(), &place, attributes);
        file.persist(&place)?;
        self.note_name(attributes, place);
        Ok(())
    }

    pub(super) fn add_folder(&mut self, path: &[Bytes], attributes: Attributes) -> io::Result<()> {
        let place = self.folder(path)?;
        self.unfinished.push((place, attributes));
        Ok(())
    }

    pub(super) fn add_symlink(
        &mut self,
        path: &[Bytes],
        target: &[u8],
        attributes: &Attributes,
    ) -> io::Result<()> {
        let place = self.vacant(path)?;
        symlink(OsStr::from_bytes(target), &place)?;
        if let Some((user, group)) = attributes.1.as_ref().map(|inode| inode.owner) {
            // Only root may give files away.
            lchown(&place, Some(user), Some(group)).ok();
        }
        self.note_name(attributes, place);
        Ok(())
    }

    /// Gives the file `inode` a further name.
    pub(super) fn add_name(&mut self, path: &[Bytes], inode: u64) -> io::Result<()> {
        let left = || io::Error::other("it is another name of a file that was left out");
        let first = self.linked.get(&inode).cloned().ok_or_else(left)?;
        fs::hard_link(first, self.vacant(path)?)
    }

    /// The local folder for `path`, which is created with its parents.
    pub(super) fn folder(&mut self, path: &[Bytes]) -> io::Result<PathBuf> {
        if path.is_empty() {
            return Ok(self.root.clone());
        }
        if let Some(known) = self.folders.get(path) {
            return Ok(known.clone());
        }
        let place = self.vacant(path)?;
        fs::create_dir(&place)?;
        self.folders.insert(path.to_vec(), place.clone());
        Ok(place)
    }

    /// Gives the folders their attributes, inner ones first.
    pub(super) fn finish(&mut self) -> io::Result<()> {
        self.unfinished.sort_by(|a, b| a.0.cmp(&b.0));
        while let Some((place, attributes)) = self.unfinished.pop() {
            self.apply(&File::open(&place)?, &place, &attributes);
        }
        Ok(())
    }

    fn note_name(&mut self, (_, inode): &Attributes, place: PathBuf) {
        let number = inode.as_ref().and_then(|inode| inode.linked_as);
        self.linked.extend(number.map(|number| (number, place)));
    }

    /// An unused place for `path`, in a folder that exists.
    fn vacant(&mut self, path: &[Bytes]) -> io::Result<PathBuf> {
        let (name, parents) = path.split_last().expect("an entry has a name");
        let mut parent = self.root.clone();
        for depth in 1..=parents.len() {
            parent = match self.folders.get(&path[..depth]) {
                Some(known) => known.clone(),
                None => self.folder(&path[..depth])?,
            };
        }
        let is_free = |place: &Path| match fs::symlink_metadata(place) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(true),
            found => found.map(|_| false),
        };
        let own = parent.join(OsStr::from_bytes(name));
        if is_plain(name) && is_free(&own)? {
            return Ok(own);
        }
        let place = parent.join(substitute(name));
        if !is_free(&place)? {
            return Err(ErrorKind::AlreadyExists.into());
        }
        let within = place.strip_prefix(&self.root).expect("it was joined to it");
        self.renamed.push((path.to_vec(), within.to_owned()));
        Ok(place)
    }

    /// The contents matter most, so a file system that lacks an attribute causes only a warning.
    fn apply(&mut self, file: &File, place: &Path, attributes: &Attributes) {
        if let Err(error) = set_attributes(file, attributes) {
            let text = || {
                format!(
                    "{} and maybe others lack attributes: {error}",
                    place.display()
                )
            };
            self.warning.get_or_insert_with(text);
        }
    }
}

fn set_attributes(file: &File, (modified, inode): &Attributes) -> io::Result<()> {
    let seconds = Duration::from_secs(modified.seconds.unsigned_abs());
    let time = match modified.seconds {
        ..0 => UNIX_EPOCH.checked_sub(seconds),
        _ => UNIX_EPOCH.checked_add(seconds),
    };
    let time =
        time.and_then(|it| it.checked_add(Duration::from_nanos(modified.nanoseconds.into())));
    let mut result = time.map_or(Ok(()), |time| file.set_modified(time));
    let Some(inode) = inode else {
        return result;
    };
    for (name, value) in &inode.xattrs {
        let (name, flags) = (
            [b"user.", &name[..]].concat(),
            rustix::fs::XattrFlags::empty(),
        );
        result = result.and(rustix::fs::fsetxattr(file, name, value, flags).map_err(Into::into));
    }
    // Only root may give files away. A program must not then run as whoever extracted it.
    let mode = match fchown(file, Some(inode.owner.0), Some(inode.owner.1)) {
        Ok(()) => inode.mode,
        Err(_) => inode.mode & !SET_ID_BITS,
    };
    result.and(file.set_permissions(Permissions::from_mode(mode & 0o7777)))
}

fn is_plain(name: &[u8]) -> bool {
    !matches!(name, b"" | b"." | b"..")
        && name.len() <= NAME_BYTES_MAX
        && !name.iter().any(|byte| matches!(byte, b'/' | 0))
}

/// The start of `name`, a tilde, and digits that tell it from any other name.
fn substitute(name: &[u8]) -> String {
    let text = String::from_utf8_lossy(name).replace(['/', '\0'], "_");
    let start = &text[..text.floor_char_boundary(NAME_BYTES_KEPT)];
    format!("{start}~{}", hex::encode(&Hash::of(name).0[..6]))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLAIN: Attributes = (
        Timestamp {
            seconds: 1,
            nanoseconds: 0,
        },
        None,
    );

    fn path(text: &str) -> Vec<Bytes> {
        text.split('|').map(|name| name.to_owned().into()).collect()
    }

    #[test]
    fn no_name_leads_out_of_the_folder_or_replaces_another() {
        let outer = tempfile::tempdir().unwrap();
        let root = outer.path().join("new");
        let mut folder = Folder::create(root.clone()).unwrap();
        let outside = outer.path().as_os_str().as_bytes();
        folder.add_symlink(&path("link"), outside, &PLAIN).unwrap();
        let (absolute, long) = (format!("{}/x", outer.path().display()), "é".repeat(200));
        let names = [
            "..|x",
            "a|..|..|x",
            &absolute,
            "../x",
            "|x",
            "link|x",
            "link",
            "a",
            &long,
        ];
        for name in names {
            let file = Folder::begin(&root, 3).unwrap();
            folder.keep(file, &path(name), &PLAIN).ok();
        }
        assert_eq!(fs::read_dir(outer.path()).unwrap().count(), 1);
        assert!(root.join("link").is_symlink() && root.join("a").is_dir());
        let a = folder.renamed.iter().find(|it| it.0 == path("a")).unwrap();
        assert_eq!(fs::read(root.join(&a.1)).unwrap(), [0; 3]);
        assert!(root.join(substitute(long.as_bytes())).is_file());
        assert!(root.join(substitute(b"link")).join("x").is_file());
        assert!(Folder::create(root).is_err(), "it must be new");
    }
}
