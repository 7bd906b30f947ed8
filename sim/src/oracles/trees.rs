//! A model file system: the [`Tree`] that one client keeps in a share, and its [`History`]. Pure.
//!
//! A client makes one call at a time and repeats it until it is answered, so its tree is known
//! exactly, except for *loose* writes: those that may or may not have happened, byte by byte.
//!
//! Invariant: only the [`WINDOWS`] of a file are written, so a file of a terabyte is small here.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use hedgerow_namespace::files::{FileHandle, FileKind};

/// The start of a file, and three boundaries between chunks.
pub(crate) const WINDOWS: [Range<u64>; 4] = [
    0..12 << 10,
    60 << 10..68 << 10,
    (1 << 40) - (2 << 10)..(1 << 40) + (2 << 10),
    (1 << 41) - (300 << 10)..(1 << 41) + (724 << 10),
];
/// The one that is as long as the largest WRITE. It is the last, so that few files reach it.
pub(crate) const LARGE_WINDOW: usize = 3;
static ZEROS: [u8; 1 << 20] = [0; 1 << 20];

/// How many bytes of `window` lie before `offset`.
fn place(window: &Range<u64>, offset: u64) -> usize {
    let before = offset.clamp(window.start, window.end) - window.start;
    usize::try_from(before).expect("the windows are small")
}

/// The number of the window that has `offset`, and how many of its bytes lie before that.
fn locate(offset: u64) -> (usize, usize) {
    let number = WINDOWS.iter().position(|window| offset < window.end);
    let number = number.expect("only windows are read and written");
    (number, place(&WINDOWS[number], offset))
}

fn zeros(window: &Range<u64>) -> Bytes {
    Bytes::from_static(&ZEROS[..place(window, window.end)])
}

/// The parts of `range` that lie in windows, as writes of zeros.
pub(crate) fn zeros_within(range: Range<u64>) -> Vec<Write> {
    let part = |window: &Range<u64>| {
        let (start, end) = (place(window, range.start), place(window, range.end));
        (start < end).then(|| Write {
            offset: window.start + start as u64,
            data: zeros(window).slice(start..end),
        })
    };
    WINDOWS.iter().filter_map(part).collect()
}

/// Bytes within one window. Without any, it only extends its file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Write {
    pub(crate) offset: u64,
    pub(crate) data: Bytes,
}

impl Write {
    pub(crate) fn end(&self) -> u64 {
        self.offset + self.data.len() as u64
    }

    fn byte(&self, offset: u64) -> Option<u8> {
        let at = usize::try_from(offset.checked_sub(self.offset)?).ok()?;
        self.data.get(at).copied()
    }
}

/// A file of any type.
#[derive(Debug, Clone)]
pub(crate) struct File {
    pub(crate) kind: FileKind,
    pub(crate) mode: u32,
    /// `None` until the server has named it.
    pub(crate) handle: Option<FileHandle>,
    /// Of a symbolic link.
    pub(crate) target: Bytes,
    /// Of a regular file.
    pub(crate) size: u64,
    /// The value of its one extended attribute; empty if it has none.
    pub(crate) xattr: Bytes,
    /// By window; zero beyond the size.
    bytes: [Bytes; WINDOWS.len()],
    /// Writes in flight, and for ever those of which a copy may still run at a node that the client left.
    pub(crate) loose: Vec<Write>,
}

impl File {
    pub(crate) fn new(kind: FileKind, mode: u32) -> Self {
        Self {
            kind,
            mode,
            handle: None,
            target: Bytes::new(),
            size: 0,
            xattr: Bytes::new(),
            bytes: WINDOWS.each_ref().map(zeros),
            loose: Vec::new(),
        }
    }

    pub(crate) fn write(&mut self, write: &Write) {
        let (number, at) = locate(write.offset);
        let mut bytes = self.bytes[number].to_vec();
        bytes[at..][..write.data.len()].copy_from_slice(&write.data);
        self.bytes[number] = bytes.into();
        self.size = self.size.max(write.end());
    }

    pub(crate) fn resize(&mut self, size: u64) {
        for (window, bytes) in WINDOWS.iter().zip(&mut self.bytes) {
            if size <= window.start {
                *bytes = zeros(window);
            } else if size < window.end {
                let mut cut = bytes.to_vec();
                cut[place(window, size)..].fill(0);
                *bytes = cut.into();
            }
        }
        self.size = size;
    }

    /// Whether a read at `offset` may return `data`.
    pub(crate) fn admits_bytes(&self, offset: u64, data: &[u8]) -> Result<(), String> {
        let (number, at) = locate(offset);
        let own = &self.bytes[number][at..][..data.len()];
        if std::ptr::eq(own, data) || own == data {
            return Ok(());
        }
        for (offset, (own, found)) in (offset..).zip(own.iter().zip(data)) {
            if own != found
                && !self
                    .loose
                    .iter()
                    .any(|one| one.byte(offset) == Some(*found))
            {
                return Err(format!(
                    "byte {offset} reads {found:#04x}, but should be {own:#04x}"
                ));
            }
        }
        Ok(())
    }

    /// Whether the file may be as `seen`.
    pub(crate) fn admits(&self, seen: &Self) -> Result<(), String> {
        let describe = |file: &Self| (file.kind, file.mode, file.target.clone());
        let (own, found) = (describe(self), describe(seen));
        if own != found {
            return Err(format!(
                "its type, mode and link target are {found:?}, but should be {own:?}"
            ));
        }
        if self.xattr != seen.xattr {
            let (own, found) = (&self.xattr, &seen.xattr);
            return Err(format!("its extended attribute is {found:?}, not {own:?}"));
        }
        let largest = self.loose.iter().map(Write::end).fold(self.size, u64::max);
        if !(self.size..=largest).contains(&seen.size) {
            let (size, least) = (seen.size, self.size);
            return Err(format!(
                "its size is {size} bytes, but should be between {least} and {largest}"
            ));
        }
        (WINDOWS.iter().zip(&seen.bytes))
            .try_for_each(|(window, data)| self.admits_bytes(window.start, data))
    }
}

/// Files by path. A client's own directory is `""`, and its entries are `/NAME`.
#[derive(Debug, Clone, Default)]
pub(crate) struct Tree {
    names: BTreeMap<String, u64>,
    /// By a number that means nothing outside this tree.
    files: BTreeMap<u64, File>,
}

/// Whether `path` is `directory`, or below it.
pub(crate) fn is_within(path: &str, directory: &str) -> bool {
    (path.strip_prefix(directory)).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

impl Tree {
    /// By ascending path, so a directory comes before its entries.
    pub(crate) fn entries(&self) -> impl DoubleEndedIterator<Item = (&String, &File)> {
        (self.names.iter()).map(|(path, number)| (path, &self.files[number]))
    }

    pub(crate) fn has(&self, path: &str) -> bool {
        self.names.contains_key(path)
    }

    pub(crate) fn file(&self, path: &str) -> &File {
        &self.files[&self.names[path]]
    }

    pub(crate) fn file_mut(&mut self, path: &str) -> &mut File {
        let file = self.files.get_mut(&self.names[path]);
        file.expect("every name has its file")
    }

    /// Of a file whose creation was answered.
    pub(crate) fn handle(&self, path: &str) -> FileHandle {
        self.file(path).handle.expect("the server has named it")
    }

    /// All names of the file at `path`.
    pub(crate) fn names_of(&self, path: &str) -> Vec<&String> {
        let own = (self.names.iter()).filter(|(_, number)| **number == self.names[path]);
        own.map(|(path, _)| path).collect()
    }

    /// The paths directly in `directory`.
    pub(crate) fn children(&self, directory: &str) -> Vec<&String> {
        let is_in = |path: &&String| path.rsplit_once('/').is_some_and(|(of, _)| of == directory);
        self.names.keys().filter(is_in).collect()
    }

    /// What `stat` must show.
    pub(crate) fn links(&self, path: &str) -> usize {
        let is_directory = |path: &str| self.file(path).kind == FileKind::Directory;
        match is_directory(path) {
            true => 2 + (self.children(path).iter().filter(|one| is_directory(one))).count(),
            false => self.names_of(path).len(),
        }
    }

    pub(crate) fn create(&mut self, path: &str, file: File) {
        let number = self.files.last_key_value().map_or(0, |(last, _)| last + 1);
        self.files.insert(number, file);
        self.names.insert(path.to_owned(), number);
    }

    pub(crate) fn link(&mut self, path: &str, new: &str) {
        self.names.insert(new.to_owned(), self.names[path]);
    }

    pub(crate) fn remove(&mut self, path: &str) {
        if let Some(number) = self.names.remove(path)
            && !self.names.values().any(|other| *other == number)
        {
            self.files.remove(&number);
        }
    }

    /// As POSIX has it, two names of one file both stay.
    pub(crate) fn rename(&mut self, from: &str, to: &str) {
        if self.names.get(from) == self.names.get(to) {
            return;
        }
        self.remove(to);
        let moved = |(path, number): (String, u64)| match is_within(&path, from) {
            true => (format!("{to}{}", &path[from.len()..]), number),
            false => (path, number),
        };
        let names = std::mem::take(&mut self.names);
        self.names = names.into_iter().map(moved).collect();
    }

    /// Whether the tree may be as `seen`. Handles are not compared.
    pub(crate) fn admits(&self, seen: &Self) -> Result<(), String> {
        if !self.names.keys().eq(seen.names.keys()) {
            let (own, found) = (self.names.keys(), seen.names.keys());
            return Err(format!(
                "the tree has the paths {found:?}, but should have {own:?}"
            ));
        }
        for (path, file) in self.entries() {
            if self.names_of(path) != seen.names_of(path) {
                return Err(format!(
                    "{path} has the wrong hard links: {:?}",
                    seen.names_of(path)
                ));
            }
            (file.admits(seen.file(path))).map_err(|wrong| format!("{path}: {wrong}"))?;
        }
        Ok(())
    }
}

/// Every state that a tree has had, or may have had.
#[derive(Debug, Clone)]
pub(crate) struct History {
    states: Vec<Tree>,
    /// The oldest that it can still have.
    floor: usize,
    /// The tree has been read since it was created, cloned or reverted, so its handles are known.
    is_read: bool,
}

impl History {
    /// A tree that is in one of these states.
    pub(crate) fn of(states: Vec<Tree>) -> Self {
        Self {
            states,
            floor: 0,
            is_read: false,
        }
    }

    /// The newest state, once the tree has been read.
    pub(crate) fn present(&self) -> Option<&Tree> {
        self.states.last().filter(|_| self.is_read)
    }

    /// A call is about to be sent that leads to `tree`.
    pub(crate) fn begin(&mut self, tree: Tree) {
        self.states.push(tree);
    }

    /// The tree is in no earlier state any more.
    pub(crate) fn settle(&mut self, tree: Tree) {
        (self.floor, self.is_read) = (self.states.len(), true);
        self.states.push(tree);
    }

    /// To be taken before a snapshot is requested.
    pub(crate) fn mark(&self) -> usize {
        self.floor
    }

    /// A copy that was made at some instant since `mark`.
    pub(crate) fn since(&self, mark: usize) -> Self {
        Self::of(self.states[mark..].to_vec())
    }

    /// Judges a reading of the whole tree. The first one decides all that was open.
    pub(crate) fn observe(&mut self, seen: Tree) -> Result<(), String> {
        let possible = &self.states[self.floor..];
        let wrongs = possible.iter().map(|state| state.admits(&seen).err());
        if let Some(wrongs) = wrongs.collect::<Option<Vec<String>>>() {
            return Err(wrongs.join("; or "));
        }
        let Some(present) = self.present() else {
            self.settle(seen);
            return Ok(());
        };
        let mut entries = present.entries();
        match entries.find(|(path, file)| file.handle != seen.file(path).handle) {
            Some((path, _)) => Err(format!("the file handle of {path} has changed")),
            None => Ok(()),
        }
    }
}
