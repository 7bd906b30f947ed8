//! Reads the few fields of extent segments that show trimmed grains (`docs/format/extent.md`).
//!
//! Does not: verify checksums, or tell live entries from dead ones.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use anyhow::Context as _;

const DEAD_MAP_OFFSETS: [usize; 2] = [4096, 12_288];
const ENTRIES_OFFSET: usize = 20_480;
const ENTRY_ALIGNMENT: usize = 64;
/// A fixture's entries end well before this offset; the rest of an open segment is preallocated.
const READ_BYTES_MAX: u64 = 8 << 20;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Segment {
    /// The stored bytes of the grains that its dead map marks as dead.
    pub(super) dead_grain_bytes: u32,
    /// The length of each entry's payload.
    pub(super) payload_lengths: Vec<u32>,
}

/// The segments in a pool's folder `extents`.
pub(super) fn read(folder: &Path) -> anyhow::Result<Vec<Segment>> {
    let mut segments = Vec::new();
    for entry in std::fs::read_dir(folder).with_context(|| folder.display().to_string())? {
        let path = entry?.path();
        if path.extension().is_some_and(|ending| ending == "extent") {
            let mut bytes = Vec::new();
            File::open(path)?
                .take(READ_BYTES_MAX)
                .read_to_end(&mut bytes)?;
            segments.push(parse(&bytes));
        }
    }
    Ok(segments)
}

fn parse(bytes: &[u8]) -> Segment {
    let word = |at: usize| Some(u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?));
    let has_magic = |at: usize, magic: &[u8; 4]| word(at) == Some(u32::from_le_bytes(*magic));
    let dead_maps = DEAD_MAP_OFFSETS
        .into_iter()
        .filter(|at| has_magic(*at, b"HGXD"));
    let newest = dead_maps.max_by_key(|at| word(at + 8));
    let dead_grain_bytes = newest.and_then(|at| word(at + 40 + word(at + 32)? as usize));
    let offsets = (ENTRIES_OFFSET..bytes.len()).step_by(ENTRY_ALIGNMENT);
    let entries = offsets.filter(|at| has_magic(*at, b"HGXE"));
    Segment {
        dead_grain_bytes: dead_grain_bytes.unwrap_or(0),
        payload_lengths: entries.filter_map(|at| word(at + 88)).collect(),
    }
}
