//! A writable overlay on a read-only device, whose changed blocks stay on this host.
//!
//! A snapshot of a mounted file system has its newest commits only in the journal. Linux refuses to
//! mount that from a read-only device, and with `norecovery` would omit files that were synced. So
//! each host replays the journal into an overlay of its own.

use super::command::{Tool, run};
use super::sysfs::{self, Map};
use crate::error::{Kind, Result, on};
use crate::names;

const UUID_PREFIX: &str = "hedgerow-overlay-";
/// The size of its sparse file: twice the largest journal that `mkfs` makes.
const STORE_BYTES: u64 = 4 << 30;
/// A page, and so a multiple of every block size that Linux takes.
const CHUNK_SECTORS: u32 = 8;

pub(super) fn over(device: &str) -> Option<Map> {
    Map::over(device, UUID_PREFIX)
}

/// Returns the overlay's device.
pub(super) async fn create(device: &str) -> Result<String> {
    let name = format!("{UUID_PREFIX}{}", names::hash(device));
    let store = loop_device(&name).await?;
    let sectors = sysfs::sectors(device);
    let table = format!("0 {sectors} snapshot {device} {store} N {CHUNK_SECTORS}");
    // A container cannot wait for the host's udev.
    let create = ["dmsetup", "--noudevsync", "create", &name];
    let created = run(&[&create[..], &["--uuid", &name, "--table", &table]].concat()).await;
    // The kernel defers this until the overlay has closed the loop device.
    run(&["losetup", "--detach", &store]).await?;
    created?;
    let missing = || Kind::Host.because(format!("no overlay appeared on {device}"));
    Ok(over(device).ok_or_else(missing)?.device)
}

pub(super) async fn remove(overlay: &Map) -> Result<()> {
    let name = &overlay.name;
    run(&["dmsetup", "--noudevsync", "remove", "--retry", name]).await
}

/// Its file is unlinked, and so goes with it. Only this user can open the file, which will hold
/// blocks of a volume.
async fn loop_device(name: &str) -> Result<String> {
    let file = tempfile::NamedTempFile::with_prefix(name).map_err(on("the overlay's file"))?;
    let path = file.path().display().to_string();
    file.as_file().set_len(STORE_BYTES).map_err(on(&path))?;
    let losetup = Tool::new("losetup");
    let device = losetup.output(&["--find", "--show", &path]).await?;
    Ok(device.trim().to_owned())
}
