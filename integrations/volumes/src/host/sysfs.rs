//! What sysfs says of iSCSI sessions and block devices. A device is named by its path in `/dev`.
//!
//! Invariant: no look-up sends a command to a device, so none hangs while a node is down.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use crate::error::{Result, on};

const SESSIONS: &str = "/sys/class/iscsi_session";
const CONNECTIONS: &str = "/sys/class/iscsi_connection";
pub(super) const BLOCK_DEVICES: &str = "/sys/block";
pub(super) const SECTOR_BYTES: u64 = 512;

/// An iSCSI session, which is one path to a disk.
pub(super) struct Session {
    folder: PathBuf,
    pub(super) target: String,
    /// The open-iscsi interface that it was opened through.
    pub(super) interface: String,
}

impl Session {
    pub(super) fn all_of(initiator: &str) -> Vec<Self> {
        let read = |folder: PathBuf| {
            attribute(&folder.join("initiatorname")).filter(|name| name == initiator)?;
            Some(Self {
                target: attribute(&folder.join("targetname"))?,
                interface: attribute(&folder.join("ifacename"))?,
                folder,
            })
        };
        children(Path::new(SESSIONS)).filter_map(read).collect()
    }

    pub(super) fn disk(&self) -> &str {
        self.target.rsplit(':').next().unwrap_or_default()
    }

    pub(super) fn id(&self) -> &str {
        file_name(&self.folder).trim_start_matches("session")
    }

    pub(super) fn is_logged_in(&self) -> bool {
        attribute(&self.folder.join("state")).is_some_and(|state| state == "LOGGED_IN")
    }

    pub(super) fn portal(&self) -> Option<SocketAddr> {
        let connection = Path::new(CONNECTIONS).join(format!("connection{}:0", self.id()));
        let address = attribute(&connection.join("persistent_address"))?;
        let port = attribute(&connection.join("persistent_port"))?;
        Some(SocketAddr::new(address.parse().ok()?, port.parse().ok()?))
    }

    pub(super) fn device(&self) -> Option<String> {
        let targets = children(&self.folder.join("device"));
        let targets = targets.filter(|path| file_name(path).starts_with("target"));
        let units = targets.flat_map(|target| children(&target));
        let mut blocks = units.flat_map(|unit| children(&unit.join("block")));
        Some(format!("/dev/{}", file_name(&blocks.next()?)))
    }
}

/// A device of the device mapper.
pub(super) struct Map {
    pub(super) device: String,
    pub(super) name: String,
    /// Its UUID, without the prefix that says who made it.
    pub(super) id: String,
}

impl Map {
    /// The map on top of `device` whose UUID begins with `prefix`.
    pub(super) fn over(device: &str, prefix: &str) -> Option<Self> {
        children(&folder_of(device).join("holders")).find_map(|holder| {
            let uuid = attribute(&holder.join("dm/uuid"))?;
            Some(Self {
                device: format!("/dev/{}", file_name(&holder)),
                name: attribute(&holder.join("dm/name"))?,
                id: uuid.strip_prefix(prefix)?.to_owned(),
            })
        })
    }
}

/// 0 if it is unknown.
pub(crate) fn size_bytes(device: &str) -> u64 {
    sectors(device) * SECTOR_BYTES
}

/// Its size in the kernel's unit; 0 if it is unknown.
pub(super) fn sectors(device: &str) -> u64 {
    let sectors = attribute(&folder_of(device).join("size"));
    sectors.and_then(|text| text.parse().ok()).unwrap_or(0)
}

pub(super) fn is_ready(device: &str) -> bool {
    Path::new(device).exists() && sectors(device) > 0
}

pub(crate) fn is_read_only(device: &str) -> bool {
    attribute(&folder_of(device).join("ro")).is_some_and(|flag| flag == "1")
}

/// `MAJOR:MINOR`.
pub(super) fn number(device: &str) -> Option<String> {
    attribute(&folder_of(device).join("dev"))
}

/// Has the kernel read the size of a SCSI device again. Unlike a look-up, this waits for the disk.
pub(super) async fn rescan(device: &str) -> Result<()> {
    let written = tokio::fs::write(folder_of(device).join("device/rescan"), "1").await;
    written.map_err(on(device))
}

fn folder_of(device: &str) -> PathBuf {
    Path::new(BLOCK_DEVICES).join(file_name(Path::new(device)))
}

pub(super) fn attribute(path: &Path) -> Option<String> {
    Some(std::fs::read_to_string(path).ok()?.trim().to_owned())
}

pub(super) fn children(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = std::fs::read_dir(folder).into_iter().flatten();
    entries.flatten().map(|entry| entry.path())
}

pub(super) fn file_name(path: &Path) -> &str {
    let name = path.file_name().and_then(|name| name.to_str());
    name.unwrap_or_default()
}
