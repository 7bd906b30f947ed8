//! [`Host`]: attaches and mounts volumes on this machine. It needs no token.
//!
//! Invariant: the kernel has all of its state, and each operation can be repeated after a crash.

mod command;
mod file_system;
mod format_mark;
mod iscsi;
pub(crate) mod mounts;
mod multipath;
mod multipath_config;
mod overlay;
pub(crate) mod sysfs;

use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::TcpStream;

use self::command::Tool;
pub(crate) use self::file_system::FileSystem;
use self::iscsi::Initiator;
use self::mounts::Mount;
use self::multipath::Multipath;
use crate::disk::Shape;
use crate::error::{Kind, Result};
use crate::locks::Locks;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// How often missing paths are looked for. A node takes longer than that to restart and catch up.
const PATH_INTERVAL: Duration = Duration::from_secs(15);

/// What a host needs to know of a volume.
pub(crate) struct Attachment {
    /// To be tried in this order.
    pub(crate) urls: Vec<String>,
    /// Whether the disk had no data when it was reserved.
    pub(crate) is_empty: bool,
    pub(crate) shape: Shape,
}

pub(crate) struct Host {
    pub(crate) initiator: Initiator,
}

impl Host {
    /// `iscsiadm` is the command that runs that tool, and `multipath_prefix` what comes before
    /// the names of multipath's tools.
    pub(crate) fn new(name: &str, iscsiadm: &str, multipath_prefix: &str) -> anyhow::Result<Self> {
        anyhow::ensure!(!name.is_empty(), "the name of this host is empty");
        anyhow::ensure!(!iscsiadm.trim().is_empty(), "--iscsiadm is empty");
        let initiator = Initiator::new(name, Tool::new(iscsiadm), Multipath::new(multipath_prefix));
        Ok(Self { initiator })
    }

    /// Attaches a block volume, and returns its device.
    pub(crate) async fn attach(&self, disk: &str, attachment: &Attachment) -> Result<String> {
        self.initiator.attach(disk, &attachment.urls).await
    }

    /// Mounts the volume at `path`, formatted if it is empty, and grown to its disk's size.
    pub(crate) async fn mount(
        &self,
        (disk, attachment): (&str, &Attachment),
        path: &str,
        wanted: Option<FileSystem>,
        flags: &[&str],
    ) -> Result<()> {
        let is_mounted = self.mount_of(disk, path)?.is_some();
        if attachment.shape.is_share {
            if !is_mounted {
                mount_share(&attachment.urls, path, flags).await?;
            }
            return Ok(());
        }
        if !is_mounted {
            let device = self.attach(disk, attachment).await?;
            mount_block((disk, attachment), (&device, path), wanted, flags).await?;
        }
        if self
            .mount_of(disk, path)?
            .is_none_or(|mount| mount.is_read_only)
        {
            return Ok(());
        }
        // A clone can be larger than its source, and a disk can grow while it is detached.
        let Err(error) = self.grow(disk, path, 0).await else {
            return Ok(());
        };
        match self.initiator.device(disk) {
            Some(device) if FileSystem::has_errors(&device).await => {
                eprintln!("{disk} keeps its size until its file system's errors are repaired");
                Ok(())
            }
            _ => Err(error),
        }
    }

    /// Makes the block volume at `path` take all of its disk, which has at least `wanted_bytes`.
    pub(crate) async fn grow(&self, disk: &str, path: &str, wanted_bytes: u64) -> Result<u64> {
        let (mount, device) = (self.mount_of(disk, path)?, self.initiator.device(disk));
        let (Some(mount), Some(device)) = (mount, device) else {
            return Err(Kind::NotFound.because(format!("{disk} is not mounted at {path}")));
        };
        let bytes = self.initiator.rescan(disk, wanted_bytes).await?;
        if let Ok(Some(file_system)) = FileSystem::parse(&mount.file_system) {
            file_system.grow(&device, path).await?;
        }
        Ok(bytes)
    }

    /// The mount of the volume at `path`. Fails if something else is mounted there.
    pub(crate) fn mount_of(&self, disk: &str, path: &str) -> Result<Option<Mount>> {
        let Some(mount) = Mount::at(path)? else {
            return Ok(None);
        };
        let is_its = match self.initiator.device(disk) {
            Some(device) if mount.is_raw() && format!("/dev{}", mount.root) == device => true,
            Some(device) => {
                let top = overlay::over(&device).map_or(device, |overlay| overlay.device);
                sysfs::number(&top).as_ref() == Some(&mount.number)
            }
            None => mount.is_share() && mount.source.ends_with(&format!(":/{disk}")),
        };
        if !is_its {
            let message = format!("{path} has {} mounted, which is not {disk}", mount.source);
            return Err(Kind::Exists.because(message));
        }
        Ok(Some(mount))
    }

    /// Undoes [`Self::mount`] or [`Self::attach`], however far they got.
    pub(crate) async fn unmount(&self, disk: &str, path: &str) -> Result<()> {
        mounts::unmount(path).await?;
        self.initiator.detach(disk).await
    }

    /// Keeps adding the paths that attached disks lack. `locks` are those of the volumes.
    pub(crate) async fn maintain_paths(&self, locks: &Locks) {
        loop {
            for disk in self.initiator.disks_lacking_paths() {
                let restoring = async {
                    let _lock = locks.lock(&disk).await?;
                    self.initiator.restore_paths(&disk).await
                };
                if let Err(error) = restoring.await {
                    eprintln!("looking for paths to {disk}: {:?}", error.message);
                }
            }
            tokio::time::sleep(PATH_INTERVAL).await;
        }
    }
}

async fn mount_block(
    (disk, attachment): (&str, &Attachment),
    (device, path): (&str, &str),
    wanted: Option<FileSystem>,
    flags: &[&str],
) -> Result<()> {
    if sysfs::is_read_only(device) {
        let overlay = match overlay::over(device) {
            Some(overlay) => overlay.device,
            None => overlay::create(device).await?,
        };
        let file_system = FileSystem::prepare(&overlay, wanted, false).await?;
        return (file_system.mount(&overlay, path, &[flags, &["ro"]].concat())).await;
    }
    let file_system = FileSystem::prepare(device, wanted, attachment.is_empty).await?;
    if !flags.contains(&"ro") {
        file_system.check(disk, device).await;
    }
    file_system.mount(device, path, flags).await
}

async fn mount_share(urls: &[String], path: &str, flags: &[&str]) -> Result<()> {
    let (url, server) = reach(urls).await?;
    let source = match server {
        SocketAddr::V4(server) => format!("{}:/{}", server.ip(), url.name),
        SocketAddr::V6(server) => format!("[{}]:/{}", server.ip(), url.name),
    };
    let port = format!("port={}", server.port());
    // `mount.nfs` finds the newest minor version that the node has, and refuses two versions.
    let has_version = flags.iter().any(|flag| flag.contains("vers="));
    let version: &[&str] = if has_version { &[] } else { &["vers=4"] };
    let options = [version, &["retry=0", port.as_str()], flags].concat();
    mounts::mount("nfs", &source, path, &options).await
}

/// `iscsi://ADDRESS/NAME/0` or `nfs://ADDRESS/NAME`.
struct Url<'a> {
    address: &'a str,
    name: &'a str,
}

/// The first of `urls` that takes connections. Its host is resolved here, because the kernel and
/// the host's tools may not know the names of a Kubernetes cluster.
async fn reach(urls: &[String]) -> Result<(Url<'_>, SocketAddr)> {
    let mut causes = Vec::new();
    for text in urls {
        let mut parts = text.split('/').skip(2);
        let (Some(address), Some(name)) = (parts.next(), parts.next()) else {
            return Err(Kind::Invalid.because(format!("{text:?} is not the URL of a disk")));
        };
        let url = Url { address, name };
        let stream = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(url.address)).await;
        let stream = stream.unwrap_or_else(|late| Err(late.into()));
        match stream.and_then(|stream| stream.peer_addr()) {
            Ok(peer) => return Ok((url, peer)),
            Err(error) => causes.push(format!("{address}: {error}")),
        }
    }
    let causes = causes.join("; ");
    Err(Kind::Unavailable.because(format!("the Hedgerow cluster is unreachable: {causes}")))
}
