//! [`Stream`]: which of a pool's open segments takes an entry. A segment's file name says whose it is.
//!
//! Invariant: the segments of all streams are numbered together, and no number comes twice.
//! Layout: `docs/format/extent.md`.

use std::ops::{Index, IndexMut};

use super::format::PAGE_BYTES;
use crate::codec::wide;
use crate::journal::Notes;

/// The entries that share an open segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stream {
    /// What the flush and direct writes bring.
    Fresh,
    /// The cleaner's copies. They have outlived their neighbours, and will probably live on.
    Cold,
    /// Entries whose payload is in a page file.
    Paged,
}

impl Stream {
    pub(crate) const ALL: [Self; 3] = [Self::Fresh, Self::Cold, Self::Paged];
}

/// One value for each stream.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct ByStream<T>(pub(super) [T; 3]);

impl<T> Index<Stream> for ByStream<T> {
    type Output = T;

    fn index(&self, stream: Stream) -> &T {
        &self.0[stream as usize]
    }
}

impl<T> IndexMut<Stream> for ByStream<T> {
    fn index_mut(&mut self, stream: Stream) -> &mut T {
        &mut self.0[stream as usize]
    }
}

/// How far a stream's entries were appended: what the journal notes before it lets their first copies go.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) struct Progress {
    pub(crate) segment: u64,
    /// Of that segment.
    pub(crate) entries: u64,
}

impl ByStream<Progress> {
    const SEGMENT: u64 = 1 << 20;

    pub(crate) fn encode(self) -> Notes {
        (self.0).map(|it| it.segment * Self::SEGMENT + it.entries)
    }

    pub(crate) fn decode(notes: Notes) -> Self {
        Self(notes.map(|note| Progress {
            segment: note / Self::SEGMENT,
            entries: note % Self::SEGMENT,
        }))
    }

    /// Whether any stream has gone further than in `other`.
    pub(crate) fn is_beyond(self, other: Self) -> bool {
        (Stream::ALL.into_iter()).any(|stream| self[stream] > other[stream])
    }

    pub(crate) fn newest_segment(self) -> u64 {
        self.0.iter().fold(0, |newest, it| newest.max(it.segment))
    }
}

/// A file of pages, which passes from one segment to its successor.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PageFile {
    /// The number of its first segment.
    pub(super) born: u64,
    pub(super) pages: u16,
}

impl PageFile {
    pub(super) fn bytes(self) -> u64 {
        u64::from(self.pages) * wide(PAGE_BYTES)
    }

    /// What stands for it among the numbers of open files.
    pub(super) fn key(self) -> u64 {
        self.born | 1 << 63
    }

    fn stem(self) -> String {
        format!("{:x}-{:x}", self.born, self.pages)
    }

    fn of_stem(stem: &str) -> Option<Self> {
        let (born, pages) = stem.split_once('-')?;
        Some(Self {
            born: u64::from_str_radix(born, 16).ok()?,
            pages: u16::from_str_radix(pages, 16).ok()?,
        })
    }

    pub(super) fn path(self, directory: &str) -> String {
        format!("{directory}/{}.pages", self.stem())
    }

    pub(super) fn of_name(name: &str) -> Option<Self> {
        Self::of_stem(name.strip_suffix(".pages")?)
    }
}

/// What a segment's name says besides its number.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Kind {
    #[default]
    Fresh,
    Cold,
    Paged(PageFile),
}

impl Kind {
    pub(super) fn stream(self) -> Stream {
        match self {
            Self::Fresh => Stream::Fresh,
            Self::Cold => Stream::Cold,
            Self::Paged(_) => Stream::Paged,
        }
    }

    pub(super) fn page_file(self) -> Option<PageFile> {
        match self {
            Self::Paged(file) => Some(file),
            Self::Fresh | Self::Cold => None,
        }
    }

    /// The number of the segment that first had the payloads of segment `number`.
    pub(super) fn birth(self, number: u64) -> u64 {
        self.page_file().map_or(number, |file| file.born)
    }

    pub(super) fn path(self, directory: &str, number: u64) -> String {
        match self {
            Self::Fresh => format!("{directory}/{number:016x}.extent"),
            Self::Cold => format!("{directory}/{number:016x}.cold.extent"),
            Self::Paged(file) => format!("{directory}/{number:016x}.{}.extent", file.stem()),
        }
    }

    /// The number and the kind of the segment with this file name.
    pub(super) fn of_name(name: &str) -> Option<(u64, Self)> {
        let name = name.strip_suffix(".extent")?;
        let (number, kind) = match name.split_once('.') {
            None => (name, Self::Fresh),
            Some((number, "cold")) => (number, Self::Cold),
            Some((number, stem)) => (number, Self::Paged(PageFile::of_stem(stem)?)),
        };
        Some((u64::from_str_radix(number, 16).ok()?, kind))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_tells_a_segments_number_and_kind() {
        let file = PageFile {
            born: 26,
            pages: 16_384,
        };
        for (kind, name) in [
            (Kind::Fresh, "00000000000000ff.extent"),
            (Kind::Cold, "00000000000000ff.cold.extent"),
            (Kind::Paged(file), "00000000000000ff.1a-4000.extent"),
        ] {
            assert_eq!(kind.path("d", 255), format!("d/{name}"));
            assert_eq!(Kind::of_name(name), Some((255, kind)));
        }
        assert_eq!(file.path("d"), "d/1a-4000.pages");
        assert_eq!(PageFile::of_name("1a-4000.pages"), Some(file));
        assert_eq!(Kind::of_name("00000000000000ff.copy.extent"), None);
    }
}
