//! [`Bodies`]: the bytes of every object that was offered, by its tag. Pure.
//!
//! Invariant: a body that is not empty has its tag in some block, so no two have the same ETag.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::plan::contents::Contents;
use bytes::Bytes;
use hedgerow_env::Random;
use hedgerow_protocol::{Attributes, OBJECT_PIECE_BYTES, ObjectHead, ObjectRange};

/// The note that has an object's tag. Listings have notes, too.
const TAG_NOTE: &str = "sim.tag";
const BLOCK_BYTES: usize = 4096;
const TAG_BYTES: u64 = 8;
/// The tags of the blocks that bodies share, which no object has.
const FIRST_KIND: u64 = 1 << 32;
const KINDS: u64 = 3;
/// Staged bodies of one run: each costs as much as a hundred small ones.
const STAGED_MAX: u32 = 4;

#[derive(Debug, Clone)]
pub(super) struct Body {
    pub(super) bytes: Bytes,
    pub(super) etag: String,
}

#[derive(Default)]
pub(super) struct Bodies {
    by_tag: BTreeMap<u64, Body>,
    /// The sizes of the parts of each completed upload.
    parts: BTreeMap<u64, Vec<u64>>,
    staged: u32,
}

/// The attributes of the object with this tag.
pub(super) fn attributes(tag: u64) -> Attributes {
    Attributes {
        notes: [(TAG_NOTE.to_owned(), tag.to_string())].into(),
        ..Attributes::default()
    }
}

/// With `has_duplicates`, bodies are of a few kinds, and those of a kind differ only at their ends.
pub(super) fn bytes(tag: u64, size: u64, has_duplicates: bool) -> Bytes {
    let leaves_tag = |block: u64| (block + 1) * BLOCK_BYTES as u64 + TAG_BYTES <= size;
    let tag_of = |block| match has_duplicates && leaves_tag(block) {
        true => FIRST_KIND + tag % KINDS,
        false => tag,
    };
    let blocks = 0..size.div_ceil(BLOCK_BYTES as u64);
    let blocks = blocks.map(|block| Contents::Mixed.block(tag_of(block), block, BLOCK_BYTES));
    slice(&blocks.collect::<Vec<_>>().concat().into(), 0..size)
}

fn slice(bytes: &Bytes, range: Range<u64>) -> Bytes {
    let place = |offset| usize::try_from(offset).expect("a few megabytes");
    bytes.slice(place(range.start)..place(range.end))
}

/// The size of a body that travels with its request: mostly a few blocks, and never empty.
pub(super) fn small_size(random: &mut Random) -> u64 {
    match random.below(8) {
        0 => 512 * (1 + random.below(16)),
        1 => 8 + random.below(80_000),
        _ => 8 + random.below(6_000),
    }
}

impl Bodies {
    /// The size of a body of two pieces, unless the run has had enough of those. If `is_wide`, it
    /// may also be a part of a piece, exactly one, or more than are read ahead.
    pub(super) fn staged_size(&mut self, is_wide: bool, random: &mut Random) -> Option<u64> {
        const PIECE: u64 = OBJECT_PIECE_BYTES as u64;
        self.staged += 1;
        (self.staged <= STAGED_MAX).then_some(())?;
        Some(match is_wide.then(|| random.below(8)) {
            Some(0..3) => 100_000 + random.below(PIECE - 100_000),
            Some(3) => PIECE,
            Some(4) if self.staged < STAGED_MAX => {
                self.staged = STAGED_MAX;
                2 * PIECE + random.below(2 * PIECE + 100_000)
            }
            _ => PIECE + 1 + random.below(100_000),
        })
    }

    /// The bytes of the body `tag` that `range` means.
    pub(super) fn within(&self, tag: u64, range: ObjectRange) -> Bytes {
        let bytes = &self.by_tag[&tag].bytes;
        let size = bytes.len() as u64;
        let range = match range {
            ObjectRange::Between(from, to) => from.min(size)..to.min(size),
            ObjectRange::Suffix(length) => size.saturating_sub(length)..size,
            ObjectRange::All => 0..size,
            ObjectRange::Part(nth) => {
                let sizes = self.parts.get(&tag).cloned().unwrap_or_else(|| vec![size]);
                let end_of = |count: u32| sizes.iter().take(count as usize).sum::<u64>();
                end_of(nth - 1)..end_of(nth)
            }
        };
        slice(bytes, range)
    }

    /// Adds the body that is made of `parts`.
    pub(super) fn add_joined(&mut self, tag: u64, parts: &[Bytes], etag: String) {
        let bytes = parts.concat().into();
        self.add(tag, Body { bytes, etag });
        let sizes = parts.iter().map(|part| part.len() as u64);
        self.parts.insert(tag, sizes.collect());
    }

    pub(super) fn add(&mut self, tag: u64, body: Body) {
        self.by_tag.insert(tag, body);
    }

    pub(super) fn get(&self, tag: u64) -> Body {
        self.by_tag[&tag].clone()
    }

    /// The tag of a version, if its size and ETag are those of that body.
    pub(super) fn identify(&self, head: &ObjectHead) -> Result<u64, String> {
        let tag = head.attributes.notes.get(TAG_NOTE);
        let is_its = |tag: &u64| {
            let body = self.by_tag.get(tag);
            body.is_some_and(|body| body.bytes.len() as u64 == head.size && body.etag == head.etag)
        };
        let tag = tag.and_then(|tag| tag.parse().ok()).filter(is_its);
        tag.ok_or_else(|| format!("an object's tag, size or ETag matches no PUT: {head:?}"))
    }
}
