//! A real file-system image to copy: ext4, made from the project's own tree.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context as _;

use crate::repository;
use crate::run::expected;

/// Size of the image.
pub(crate) const IMAGE_BYTES: u64 = 320 << 20;
/// Beside the tree: files whose contents nobody could make up, so that most of the image is data.
const FILLER_FILES: u64 = 24;
const FILLER_FILE_BYTES: usize = 8 << 20;
/// The largest block of ext4.
const BLOCK_BYTES: u64 = 4096;

/// Makes the image in `folder`. Another edition has the same tree and other filler.
pub(crate) fn make(folder: &Path, edition: u64) -> anyhow::Result<PathBuf> {
    make_with(folder, edition, IMAGE_BYTES, FILLER_FILES)
}

/// Makes an image of `bytes`, at least 32 MiB, with the tree and one filler file.
pub(crate) fn make_small(folder: &Path, bytes: u64) -> anyhow::Result<PathBuf> {
    make_with(folder, 0, bytes, 1)
}

/// Copies the repository's files whose paths begin with `prefix` below `tree`, and counts them.
pub(crate) fn copy_sources(tree: &Path, prefix: &str) -> anyhow::Result<usize> {
    copy_within(tree, prefix, u64::MAX)
}

/// As [`copy_sources`], but only the first files, which fit into `room` bytes of whole blocks.
fn copy_within(tree: &Path, prefix: &str, room: u64) -> anyhow::Result<usize> {
    let (root, mut taken) = (repository::root(), 0);
    let mut names = repository::files(&root)?;
    names.retain(|name| name.starts_with(prefix));
    names.retain(|name| {
        let bytes = root.join(name).metadata().map_or(0, |file| file.len());
        taken += bytes.next_multiple_of(BLOCK_BYTES);
        taken <= room
    });
    for name in &names {
        let copy = tree.join(name);
        let parent = copy.parent().expect("it has the tree above it");
        std::fs::create_dir_all(parent)?;
        std::fs::copy(root.join(name), &copy).with_context(|| name.clone())?;
    }
    Ok(names.len())
}

/// Makes an image of `bytes` with the tree and so many filler files.
pub(crate) fn make_with(
    folder: &Path,
    edition: u64,
    bytes: u64,
    fillers: u64,
) -> anyhow::Result<PathBuf> {
    let tree = folder.join("tree");
    // The repository grows, and the journal and the inode tables need room too.
    let room = (bytes - fillers * FILLER_FILE_BYTES as u64) / 4 * 3;
    copy_within(&tree.join("source"), "", room)?;
    let filler = tree.join("filler");
    std::fs::create_dir_all(&filler)?;
    for number in 0..fillers {
        std::fs::write(
            filler.join(number.to_string()),
            noise(edition * FILLER_FILES + number, FILLER_FILE_BYTES),
        )?;
    }
    let image = folder.join(format!("image-{edition}"));
    let size = format!("{}M", bytes >> 20);
    let mut mke2fs = Command::new("mke2fs");
    mke2fs.env("PATH", path_with_sbin());
    expected(
        mke2fs
            .args(["-q", "-F", "-t", "ext4", "-d"])
            .arg(&tree)
            .arg(&image)
            .arg(&size),
    )?;
    std::fs::remove_dir_all(&tree)?;
    Ok(image)
}

/// Whether the image is a file system without errors.
pub(crate) fn check(image: &Path) -> anyhow::Result<()> {
    let mut e2fsck = Command::new("e2fsck");
    expected(
        e2fsck
            .env("PATH", path_with_sbin())
            .args(["-f", "-n"])
            .arg(image),
    )?;
    Ok(())
}

/// Users that are not root often lack the folders where these programs are.
pub(crate) fn path_with_sbin() -> String {
    let path = std::env::var("PATH").unwrap_or_default();
    format!("{path}:/usr/sbin:/sbin")
}

/// Bytes that look random and are the same for the same seed (xorshift64*).
pub(crate) fn noise(seed: u64, length: usize) -> Vec<u8> {
    let mut state = seed.wrapping_mul(2).wrapping_add(0x9e37_79b9_7f4a_7c15) | 1;
    let mut bytes = Vec::with_capacity(length + 8);
    while bytes.len() < length {
        state ^= state >> 12;
        state ^= state << 25;
        state ^= state >> 27;
        bytes.extend_from_slice(&state.wrapping_mul(0x2545_f491_4f6c_dd1d).to_le_bytes());
    }
    bytes.truncate(length);
    bytes
}

#[cfg(test)]
mod tests {
    use super::noise;

    #[test]
    fn filler_differs_from_file_to_file_and_not_from_run_to_run() {
        assert_eq!(noise(1, 1000), noise(1, 1000));
        assert_ne!(noise(1, 1000), noise(2, 1000));
        assert_eq!(noise(3, 13).len(), 13);
    }
}
