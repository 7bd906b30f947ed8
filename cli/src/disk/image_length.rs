//! Detects a virtual disk's file that ends before the data which its tables refer to.
//!
//! qemu reads what lies beyond the end of a file as zeros, so such an image converts without an
//! error. `qemu-img check` misses a cut within the last cluster, and any cut of a VDI.
//! Does not: check anything else in the tables.

use std::fs::File;
use std::io::{self, BufRead, ErrorKind};
use std::os::unix::fs::FileExt as _;

use anyhow::{Context as _, ensure};
use serde::Deserialize;

pub(super) const CUT: &str = "it is damaged or cut short";
/// Bits 9 to 55 of an entry in a qcow2's L1 table.
const TABLE_OFFSET_MASK: u64 = 0x00ff_ffff_ffff_fe00;
const COMPRESSED: u64 = 1 << 62;
/// The feature bit of L2 entries that are followed by a bitmap of subclusters.
const EXTENDED_L2: u64 = 1 << 4;
/// qemu opens no image with a larger L1 table.
const L1_BYTES_MAX: u64 = 32 << 20;
const SECTOR_BYTES: u64 = 512;

/// A line of `qemu-img map --output=json`.
#[derive(Deserialize)]
struct Mapping {
    length: u64,
    data: bool,
    /// In the image's file. Compressed data has none, and neither has a VHDX.
    offset: Option<u64>,
}

/// Checks that all data in `map`, the output of `qemu-img map`, lies within `file_bytes`.
pub(super) fn check_map(map: impl BufRead, file_bytes: u64) -> anyhow::Result<()> {
    for line in map.lines() {
        let line = line?;
        let entry = line.trim_matches(['[', ']', ',', ' ']);
        if entry.is_empty() {
            continue;
        }
        let mapping: Mapping = serde_json::from_str(entry).context("qemu-img's map is unknown")?;
        let offset = mapping.offset.filter(|_| mapping.data);
        let end = offset.map_or(0, |offset| offset.saturating_add(mapping.length));
        ensure!(
            end <= file_bytes,
            "{CUT}: it has {file_bytes} bytes, and refers to data up to byte {end}"
        );
    }
    Ok(())
}

/// Checks what `qemu-img map` omits of a qcow2: that the file holds its tables and its compressed
/// clusters. The layout is in qemu's `docs/interop/qcow2.rst`.
pub(super) fn check_qcow2(file: &File) -> anyhow::Result<()> {
    let file_bytes = file.metadata()?.len();
    let header = words(file, 0, 80)?;
    let (version, cluster_bits) = (header[0] & 0xffff_ffff, header[2] & 0xffff_ffff);
    let (l1_bytes, l1_offset) = ((header[4] & 0xffff_ffff) * 8, header[5]);
    let is_valid = (9..=21).contains(&cluster_bits) && l1_bytes <= L1_BYTES_MAX;
    ensure!(is_valid, "{CUT}: its header is invalid");
    let is_extended = version >= 3 && header[9] & EXTENDED_L2 != 0;
    let offset_bits = 62 - (cluster_bits - 8);
    let l1 = words(file, l1_offset, l1_bytes)?.into_iter();
    let tables = l1.map(|entry| entry & TABLE_OFFSET_MASK);
    for table in tables.filter(|offset| *offset != 0) {
        let l2 = words(file, table, 1 << cluster_bits)?.into_iter();
        let entries = l2.step_by(if is_extended { 2 } else { 1 });
        for entry in entries.filter(|entry| entry & COMPRESSED != 0) {
            let offset = entry & ((1 << offset_bits) - 1);
            let further_sectors = (entry & (COMPRESSED - 1)) >> offset_bits;
            // The data need not fill its last sector.
            let last_sector = (offset / SECTOR_BYTES + further_sectors) * SECTOR_BYTES;
            ensure!(
                last_sector.max(offset) < file_bytes,
                "{CUT}: it ends within a compressed cluster"
            );
        }
    }
    Ok(())
}

/// The big-endian 64-bit words in a range of `file`.
fn words(file: &File, offset: u64, length_bytes: u64) -> anyhow::Result<Vec<u64>> {
    let mut bytes = vec![0; usize::try_from(length_bytes)?];
    let read = file.read_exact_at(&mut bytes, offset);
    let is_cut = |error: &io::Error| error.kind() == ErrorKind::UnexpectedEof;
    ensure!(
        !read.as_ref().is_err_and(is_cut),
        "{CUT}: it ends within a table"
    );
    read?;
    let (words, _) = bytes.as_chunks::<8>();
    Ok(words.iter().copied().map(u64::from_be_bytes).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mapped_data_must_end_within_the_file() {
        let map = r#"[{ "start": 0, "length": 900, "data": false, "offset": 5000},
{ "start": 900, "length": 100, "data": true, "offset": 1024},
{ "start": 1000, "length": 9000, "data": true, "compressed": true}]
"#;
        check_map(map.as_bytes(), 1124).unwrap();
        let refusal = check_map(map.as_bytes(), 1123).unwrap_err().to_string();
        assert!(refusal.contains("up to byte 1124"), "{refusal}");
    }

    #[test]
    #[expect(clippy::disallowed_methods, reason = "it reads a real file")]
    fn a_qcow2_must_hold_its_tables_and_compressed_clusters() {
        // Clusters of 512 bytes: the header, L1, L2, and compressed data that spans two sectors.
        let mut image = vec![0; 2100];
        let compressed = COMPRESSED | (1 << 61) | 1600;
        for (at, word) in [(16, 9), (32, 1), (40, 512), (512, 1024), (1024, compressed)] {
            image[at..at + 8].copy_from_slice(&u64::to_be_bytes(word));
        }
        let temporary = tempfile::tempdir().unwrap();
        let path = temporary.path().join("image");
        let verdicts = [2100, 2048, 1500, 515].map(|length| {
            std::fs::write(&path, &image[..length]).unwrap();
            check_qcow2(&File::open(&path).unwrap()).is_ok()
        });
        assert_eq!(verdicts, [true, false, false, false]);
    }
}
