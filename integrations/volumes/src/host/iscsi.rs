//! [`Initiator`]: sessions of open-iscsi, under the drivers' own initiator name.
//!
//! Sessions and their devices are found in sysfs, so nothing depends on udev or on a state file.
//! Invariant: a session is not ended while its device is mounted, in any mount namespace.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;

use super::command::run_allowing;
use super::{Url, reach};
use crate::error::{Kind, Result, on};
use crate::names;
use crate::service::Patience;

const SESSIONS: &str = "/sys/class/iscsi_session";
/// The kernel's scan waits if another node has to release the disk first.
const DEVICE_TIMEOUT: Duration = Duration::from_secs(60);
/// A container's mounts go a moment after its last process.
const UNUSED_TIMEOUT: Duration = Duration::from_secs(10);
/// I/O waits this long for a node that restarts, instead of the default 120 s.
const REPLACEMENT_SECONDS: &str = "600";
const SECTOR_BYTES: u64 = 512;
/// Exit codes of `iscsiadm`.
const EXISTS: i32 = 15;
const NOT_FOUND: i32 = 21;

pub(crate) struct Initiator {
    pub(crate) name: String,
    /// The open-iscsi interface that carries the name.
    interface: String,
    /// The command that runs `iscsiadm`.
    tool: Vec<String>,
    /// Concurrent logins must not write the interface's file while another reads it.
    has_interface: tokio::sync::OnceCell<()>,
}

impl Initiator {
    pub(super) fn new(host: &str, tool: &str) -> Self {
        let name = names::initiator(host);
        Self {
            interface: format!("hedgerow-{}", names::hash(&name)),
            name,
            tool: tool.split_whitespace().map(str::to_owned).collect(),
            has_interface: tokio::sync::OnceCell::new(),
        }
    }

    pub(crate) fn is_connected(&self, disk: &str) -> bool {
        self.session(disk).is_some()
    }

    /// The path of the disk's device, if it is attached.
    pub(crate) fn device(&self, disk: &str) -> Option<String> {
        let targets = children(&self.session(disk)?.0.join("device"));
        let targets = targets.filter(|path| file_name(path).starts_with("target"));
        let units = targets.flat_map(|target| children(&target));
        let block = units
            .flat_map(|unit| children(&unit.join("block")))
            .next()?;
        Some(format!("/dev/{}", file_name(&block)))
    }

    /// Logs in at the first of `urls` that answers, unless it has a session. Returns the device.
    pub(super) async fn attach(&self, disk: &str, urls: &[String]) -> Result<String> {
        if !self.is_connected(disk) {
            let (url, portal) = reach(urls).await?;
            self.log_in(&url, portal).await?;
        }
        let patience = Patience::new(DEVICE_TIMEOUT);
        loop {
            let is_ready = |device: &String| Path::new(device).exists() && size_bytes(device) > 0;
            if let Some(device) = self.device(disk).filter(is_ready) {
                return Ok(device);
            }
            if !patience.wait().await {
                return Err(Kind::Unavailable.because(format!("no device appeared for {disk}")));
            }
        }
    }

    async fn log_in(&self, url: &Url<'_>, portal: SocketAddr) -> Result<()> {
        let interface = ["-m", "iface", "-I", &self.interface, "-o"];
        let making = || async {
            self.run(&interface, &["new"], &[EXISTS]).await?;
            let name = ["update", "-n", "iface.initiatorname", "-v", &self.name];
            self.run(&interface, &name, &[]).await
        };
        self.has_interface.get_or_try_init(making).await?;
        let (target, portal) = (url.name, portal.to_string());
        let node = [
            "-m",
            "node",
            "-T",
            target,
            "-I",
            &self.interface,
            "-p",
            &portal,
        ];
        self.run(&node, &["-o", "new"], &[]).await?;
        let timeout = "node.session.timeo.replacement_timeout";
        let settings = [
            ["-n", "node.startup", "-v", "manual"],
            ["-n", timeout, "-v", REPLACEMENT_SECONDS],
        ];
        let update = [&["-o", "update"], settings.as_flattened()].concat();
        self.run(&node, &update, &[]).await?;
        let logged_in = self.run(&node, &["--login"], &[EXISTS]).await;
        if logged_in.is_err() {
            // The login's error is the one to report, and a record that is left does no harm.
            self.run(&node, &["-o", "delete"], &[]).await.ok();
        }
        logged_in
    }

    pub(crate) async fn detach(&self, disk: &str) -> Result<()> {
        let Some((_, target)) = self.session(disk) else {
            return Ok(());
        };
        if let Some(device) = self.device(disk) {
            let patience = Patience::new(UNUSED_TIMEOUT);
            while is_mounted(&device).await? {
                if !patience.wait().await {
                    return Err(Kind::InUse.because(format!("{disk} ({device}) is still mounted")));
                }
            }
        }
        let node = ["-m", "node", "-T", &target, "-I", &self.interface];
        self.run(&node, &["--logout"], &[NOT_FOUND]).await?;
        if self.is_connected(disk) {
            return Err(Kind::Host.because(format!("iscsiadm did not log out of {target}")));
        }
        self.run(&node, &["-o", "delete"], &[NOT_FOUND]).await
    }

    /// Its folder in sysfs, and its target's name.
    fn session(&self, disk: &str) -> Option<(PathBuf, String)> {
        children(Path::new(SESSIONS)).find_map(|folder| {
            let target = attribute(&folder.join("targetname"))?;
            let is_ours = attribute(&folder.join("initiatorname"))? == self.name;
            (is_ours && target.rsplit(':').next() == Some(disk)).then_some((folder, target))
        })
    }

    async fn run(&self, record: &[&str], operation: &[&str], allowed: &[i32]) -> Result<()> {
        let tool: Vec<&str> = self.tool.iter().map(String::as_str).collect();
        let words = [&tool[..], record, operation].concat();
        run_allowing(&words, allowed).await.map(drop)
    }
}

/// 0 if it is unknown.
pub(crate) fn size_bytes(device: &str) -> u64 {
    let sectors = attribute(&in_sysfs(device).join("size"));
    sectors.and_then(|text| text.parse().ok()).unwrap_or(0) * SECTOR_BYTES
}

/// Has the kernel read the device's size again, until it is at least `wanted_bytes`.
pub(super) async fn rescan(device: &str, wanted_bytes: u64) -> Result<u64> {
    let patience = Patience::new(DEVICE_TIMEOUT);
    loop {
        let rescanned = tokio::fs::write(in_sysfs(device).join("device/rescan"), "1").await;
        rescanned.map_err(on(device))?;
        let bytes = size_bytes(device);
        if bytes >= wanted_bytes {
            return Ok(bytes);
        }
        if !patience.wait().await {
            let message = format!("{device} has {bytes} bytes, not yet {wanted_bytes}");
            return Err(Kind::Unavailable.because(message));
        }
    }
}

/// A mounted file system holds its device exclusively (open(2), `O_EXCL`).
async fn is_mounted(device: &str) -> Result<bool> {
    let (path, flags) = (
        device.to_owned(),
        OFlags::EXCL | OFlags::NONBLOCK | OFlags::CLOEXEC,
    );
    let open = move || rustix::fs::open(path, flags, Mode::empty()).err();
    let error = tokio::task::spawn_blocking(open).await;
    Ok(error.map_err(on(device))? == Some(Errno::BUSY))
}

fn in_sysfs(device: &str) -> PathBuf {
    Path::new("/sys/block").join(file_name(Path::new(device)))
}

fn attribute(path: &Path) -> Option<String> {
    Some(std::fs::read_to_string(path).ok()?.trim().to_owned())
}

fn children(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = std::fs::read_dir(folder).into_iter().flatten();
    entries.flatten().map(|entry| entry.path())
}

fn file_name(path: &Path) -> &str {
    let name = path.file_name().and_then(|name| name.to_str());
    name.unwrap_or_default()
}
