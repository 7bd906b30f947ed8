//! Marks on a disk that say that a driver has begun to format it.
//!
//! What an interrupted `mkfs` leaves looks like a user's data. The marks tell the two apart, on any
//! host and without the cluster. They are described in `docs/operations/docker.md`.
//!
//! Invariant: the marks are durable before `mkfs` starts, and gone before the first mount.

use std::fs::File;
use std::io::{self, Seek as _, SeekFrom};
use std::os::unix::fs::FileExt as _;

use rustix::fs::{Mode, OFlags};

use crate::error::{Result, on};

/// A multiple of every block size that Linux takes.
const MARK_BYTES: usize = 4096;
/// A mark is this far before a power of two, so that it is found after the disk has grown. `mkfs`
/// wipes up to 128 KiB at each end of a disk.
const MARGIN_BYTES: u64 = 512 << 10;
/// The smallest volume has 1 MiB.
const EXPONENT_MIN: u32 = 20;

/// The offsets of the device's marks.
pub(super) async fn find(device: &str) -> Result<Vec<u64>> {
    with(device, OFlags::RDONLY, |file| {
        let (mut found, mut block) = (Vec::new(), vec![0; MARK_BYTES]);
        for offset in offsets(file)? {
            file.read_exact_at(&mut block, offset)?;
            found.extend((block == mark(offset)).then_some(offset));
        }
        Ok(found)
    })
    .await
}

/// Writes two marks: ext4's group descriptors may overwrite the first, and XFS's log the last.
/// Fails while an earlier `mkfs` still has the device open.
pub(super) async fn set(device: &str) -> Result<()> {
    with(device, OFlags::RDWR | OFlags::EXCL, |file| {
        let offsets = offsets(file)?;
        for offset in offsets.first().into_iter().chain(offsets.last()) {
            file.write_all_at(&mark(*offset), *offset)?;
        }
        file.sync_data()
    })
    .await
}

/// Zeroes the marks that `mkfs` has not overwritten.
pub(super) async fn clear(device: &str) -> Result<()> {
    let offsets = find(device).await?;
    if offsets.is_empty() {
        return Ok(());
    }
    with(device, OFlags::RDWR | OFlags::EXCL, move |file| {
        for offset in offsets {
            file.write_all_at(&[0; MARK_BYTES], offset)?;
        }
        file.sync_data()
    })
    .await
}

fn offsets(mut file: &File) -> io::Result<Vec<u64>> {
    let exponents = EXPONENT_MIN..=file.seek(SeekFrom::End(0))?.max(1).ilog2();
    let offset = |exponent: u32| (1_u64 << exponent) - MARGIN_BYTES;
    Ok(exponents.map(offset).collect())
}

/// It names its own offset, so a copy of it in a file is no mark.
fn mark(offset: u64) -> Vec<u8> {
    let mut block = format!("hedgerow: formatting has not finished ({offset})\n").into_bytes();
    block.resize(MARK_BYTES, 0);
    block
}

async fn with<T: Send + 'static>(
    device: &str,
    flags: OFlags,
    work: impl FnOnce(&File) -> io::Result<T> + Send + 'static,
) -> Result<T> {
    let path = device.to_owned();
    let working = tokio::task::spawn_blocking(move || {
        work(&rustix::fs::open(path, flags | OFlags::CLOEXEC, Mode::empty())?.into())
    });
    working.await.map_err(on(device))?.map_err(on(device))
}
