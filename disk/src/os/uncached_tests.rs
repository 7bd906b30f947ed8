//! Reads past the page cache, on real files: what they return, and what they leave in that cache.

use std::os::fd::AsRawFd;

use bytes::Bytes;

use super::tests::{block_on, root};
use super::*;

const BLOCK: usize = hedgerow_env::DIRECT_ALIGNMENT;
/// The file ends in the middle of a block.
const LENGTH: usize = 64 * BLOCK - 100;

fn content() -> Bytes {
    let byte = |index: usize| u8::try_from(index % 251).unwrap();
    (0..LENGTH).map(byte).collect()
}

/// Gives `story` a file with [`content`], which is cached and not synced.
fn with_file(direct_io: bool, story: impl AsyncFnOnce(&OsDisk, OsFile)) {
    let (_folder, root) = root();
    let options = OsOptions {
        io_uring: true,
        direct_io,
        buffer_bytes: 1 << 20,
    };
    let disk = OsDisk::open_with(&root, options).unwrap();
    block_on(async {
        let file = disk.opener("a/b", OpenMode::Create, Caching::Cached)(&root.join("a/b"));
        let file = file.unwrap();
        File::write_at(&file, 0, vec![content()]).await.unwrap();
        story(&disk, file).await;
    });
}

/// How many pages of the file are in the page cache.
#[expect(unsafe_code, reason = "the standard library has no mincore")]
fn cached_pages(file: &OsFile) -> usize {
    let (descriptor, mut pages) = (file.0.file.as_raw_fd(), [0_u8; LENGTH.div_ceil(BLOCK)]);
    let (null, shared) = (std::ptr::null_mut(), libc::MAP_SHARED);
    // SAFETY: the mapping is never accessed, and `pages` has a byte for each of its pages.
    unsafe {
        let mapping = libc::mmap(null, LENGTH, libc::PROT_READ, shared, descriptor, 0);
        assert_ne!(mapping, libc::MAP_FAILED);
        assert_eq!(libc::mincore(mapping, LENGTH, pages.as_mut_ptr()), 0);
        libc::munmap(mapping, LENGTH);
    }
    pages.iter().filter(|page| **page & 1 == 1).count()
}

/// The bytes that this thread has had read from drives.
#[expect(clippy::disallowed_methods, reason = "it reads no pool")]
fn bytes_from_drives() -> Option<usize> {
    let text = String::from_utf8(std::fs::read("/proc/thread-self/io").ok()?).ok()?;
    let mut lines = text.lines();
    let bytes = lines.find_map(|line| line.strip_prefix("read_bytes: "))?;
    bytes.parse().ok()
}

#[test]
fn an_uncached_read_takes_any_range_of_a_file_that_is_unsynced_or_removed() {
    for direct_io in [true, false] {
        with_file(direct_io, async |disk, file| {
            disk.rename("a/b", "a/c").await.unwrap();
            disk.remove("a/c").await.unwrap();
            let content = content();
            for offset in [0, 1, BLOCK - 1, BLOCK, LENGTH - 1, LENGTH, LENGTH + BLOCK] {
                for length in [0, 1, 2, BLOCK, 2 * LENGTH] {
                    let read = File::read_uncached(&file, offset as u64, length).await;
                    let expected = &content[offset.min(LENGTH)..LENGTH.min(offset + length)];
                    assert!(read.unwrap() == expected, "{length} bytes at {offset}");
                }
            }
            let (mut buffer, last) = ([0; 9], LENGTH - 9);
            BlockingFile::read_uncached(&file, last as u64, &mut buffer).unwrap();
            assert_eq!(buffer, content[last..]);
            assert!(BlockingFile::read_uncached(&file, last as u64 + 1, &mut buffer).is_err());
        });
    }
}

#[test]
fn an_uncached_read_reaches_the_drive_and_does_not_fill_the_page_cache() {
    for direct_io in [true, false] {
        with_file(direct_io, async |_, file| {
            File::sync(&file).await.unwrap();
            file.evict(1, 1).await;
            let (before, mut buffer) = (bytes_from_drives(), vec![0; LENGTH]);
            BlockingFile::read_at(&file, 0, &mut buffer).unwrap();
            let (cached, is_on_drive) = (cached_pages(&file), bytes_from_drives() > before);
            if !is_on_drive {
                // As on tmpfs, where the page cache is all there is.
                return;
            }

            let before = bytes_from_drives().unwrap();
            BlockingFile::read_uncached(&file, 0, &mut buffer).unwrap();
            assert!(bytes_from_drives().unwrap() >= before + LENGTH);
            assert_eq!(cached_pages(&file), if direct_io { cached } else { 0 });

            file.evict(0, LENGTH).await;
            File::read_uncached(&file, 5, 3 * BLOCK).await.unwrap();
            assert_eq!(cached_pages(&file), 0);
        });
    }
}
