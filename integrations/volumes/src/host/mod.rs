//! [`Host`]: attaches and mounts volumes on this machine. It needs no token.
//!
//! Invariant: the kernel has all of its state, and each operation can be repeated after a crash.

mod command;
mod file_system;
pub(crate) mod iscsi;
pub(crate) mod mounts;

use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::TcpStream;

pub(crate) use self::file_system::FileSystem;
use self::iscsi::Initiator;
use self::mounts::Mount;
use crate::error::{Kind, Result};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// What a host needs to know of a volume.
pub(crate) struct Attachment {
    /// To be tried in this order.
    pub(crate) urls: Vec<String>,
    /// Whether the disk had no data when it was reserved.
    pub(crate) is_empty: bool,
}

impl Attachment {
    pub(crate) fn is_share(&self) -> bool {
        self.urls.iter().any(|url| url.starts_with("nfs:"))
    }
}

pub(crate) struct Host {
    pub(crate) initiator: Initiator,
}

impl Host {
    /// `iscsiadm` is the command that runs that tool.
    pub(crate) fn new(name: &str, iscsiadm: &str) -> anyhow::Result<Self> {
        anyhow::ensure!(!name.is_empty(), "the name of this host is empty");
        anyhow::ensure!(!iscsiadm.trim().is_empty(), "--iscsiadm is empty");
        let initiator = Initiator::new(name, iscsiadm);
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
        if attachment.is_share() {
            if !is_mounted {
                mount_share(&attachment.urls, path, flags).await?;
            }
            return Ok(());
        }
        if !is_mounted {
            let device = self.attach(disk, attachment).await?;
            let file_system = FileSystem::prepare(&device, wanted, attachment.is_empty).await?;
            file_system.mount(&device, path, flags).await?;
        }
        // A clone can be larger than its source, and a disk can grow while it is detached.
        match self.mount_of(disk, path)? {
            Some(mount) if !mount.is_read_only => self.grow(disk, path, 0).await.map(drop),
            _ => Ok(()),
        }
    }

    /// Makes the block volume at `path` take all of its disk, which has at least `wanted_bytes`.
    pub(crate) async fn grow(&self, disk: &str, path: &str, wanted_bytes: u64) -> Result<u64> {
        let (mount, device) = (self.mount_of(disk, path)?, self.initiator.device(disk));
        let (Some(mount), Some(device)) = (mount, device) else {
            return Err(Kind::NotFound.because(format!("{disk} is not mounted at {path}")));
        };
        let bytes = iscsi::rescan(&device, wanted_bytes).await?;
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
            Some(device) => mount.source == device || format!("/dev{}", mount.root) == device,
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
}

async fn mount_share(urls: &[String], path: &str, flags: &[&str]) -> Result<()> {
    let (url, server) = reach(urls).await?;
    let source = match server {
        SocketAddr::V4(server) => format!("{}:/{}", server.ip(), url.name),
        SocketAddr::V6(server) => format!("[{}]:/{}", server.ip(), url.name),
    };
    let port = format!("port={}", server.port());
    let options = [&["vers=4.1", "retry=0", port.as_str()], flags].concat();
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
