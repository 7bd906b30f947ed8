//! [`Nvme`]: controllers of the kernel's NVMe/TCP host, under the drivers' own host NQN.
//!
//! The kernel joins a disk's controllers into one device, and reconnects them. This module only
//! creates and deletes them and renews their secrets, and needs neither nvme-cli nor a daemon.

mod discovery;
mod fabrics;
mod paths;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::Instant;

use self::discovery::{Entry, discover};
use self::fabrics::{Controller, Identity, State, Subsystem};
use super::command::Tool;
use super::initiator::{DEVICE_TIMEOUT, Initiator};
use super::{Url, reach, sysfs};
use crate::error::{Kind, Result};
use crate::names;
use crate::nvme_secrets::SecretFile;
use crate::service::Patience;

/// One discovery log serves all disks in a round of updates, and is too old for the next round.
const LOG_LIFETIME: Duration = Duration::from_secs(10);
/// A controller retries every second, so one that a running node accepts is connected by then.
const RECONNECT_TIME: Duration = Duration::from_secs(3);

pub(super) struct Nvme {
    host: Identity,
    modprobe: Tool,
    secrets: SecretFile,
    /// The last discovery log, and when it was read.
    log: Mutex<Option<(Instant, Vec<Entry>)>>,
}

#[tonic::async_trait]
impl Initiator for Nvme {
    fn is_connected(&self, disk: &str) -> bool {
        !self.controllers(disk).is_empty()
    }

    fn device(&self, disk: &str) -> Option<String> {
        self.controllers(disk).first()?.subsystem.device()
    }

    async fn attach(&self, disk: &str, urls: &[String]) -> Result<String> {
        let nqn = Url::parse(urls.first().map_or("", String::as_str))?.name;
        let Some(subsystem) = Subsystem::parse(nqn).filter(|one| one.disk == disk) else {
            return Err(Kind::Invalid.because(format!("{nqn:?} is not the NQN of {disk}")));
        };
        fabrics::prepare_kernel(&self.modprobe).await?;
        // Controllers of a deleted disk of this name would never connect again.
        if (self.controllers(disk).iter()).any(|one| one.subsystem != subsystem) {
            self.detach(disk).await?;
        }
        let patience = Patience::new(DEVICE_TIMEOUT);
        loop {
            let causes = self.add_paths(&subsystem, urls).await;
            if let Some(device) = self.device(disk).filter(|one| sysfs::is_ready(one)) {
                for cause in causes {
                    eprintln!("{disk} lacks a path: {cause:?}");
                }
                return Ok(device);
            }
            if !self.is_connected(disk) || !patience.wait().await {
                let summary = vec![format!("no NVMe device appeared for {disk}")];
                return Err(Kind::Unavailable.because([summary, causes].concat().join("; ")));
            }
        }
    }

    /// The smallest size of the device and its connected paths, because Linux does not use a path
    /// that disagrees with the device. A path that is down reads the size when it reconnects.
    async fn rescan(&self, disk: &str) -> Result<u64> {
        let mut bytes = self.device(disk).map_or(0, |one| sysfs::size_bytes(&one));
        for controller in self.controllers(disk) {
            if controller.state != State::Down {
                controller.rescan().await?;
                bytes = bytes.min(controller.size_bytes().unwrap_or(bytes));
            }
        }
        Ok(bytes)
    }

    async fn detach(&self, disk: &str) -> Result<()> {
        // The optimized one goes last, or another node would take the disk over in between.
        for controller in self.controllers(disk) {
            controller.delete().await?;
        }
        let patience = Patience::new(DEVICE_TIMEOUT);
        while self.is_connected(disk) {
            if !patience.wait().await {
                return Err(Kind::Host.because(format!("{disk} still has an NVMe controller")));
            }
        }
        Ok(())
    }

    /// All of them, since only the discovery log shows a new or a removed portal.
    fn disks_to_update(&self) -> BTreeSet<String> {
        let controllers = Controller::all_of(&self.host).into_iter();
        controllers.map(|one| one.subsystem.disk).collect()
    }

    /// Also deletes the controllers of removed portals, which the kernel would retry for ever.
    async fn update_paths(&self, disk: &str) -> Result<()> {
        let Some(Controller { subsystem, .. }) = self.controllers(disk).pop() else {
            return Ok(());
        };
        let renewed = self.renew_secrets(&subsystem).await;
        let mut urls = self.discover_urls(&subsystem).await?;
        // The order in which all hosts try them.
        urls.sort_by_cached_key(|url| names::hash(url));
        let causes = self.add_paths(&subsystem, &urls).await;
        // A name that does not resolve may be that of any controller, so it stops all deletions.
        let mut listed = Vec::new();
        for url in &urls {
            listed.extend(resolve(url).await?);
        }
        let controllers = self.controllers(disk);
        let unwanted = paths::unwanted(&paths_of(&controllers), &listed);
        for controller in controllers {
            if unwanted.contains(&controller.portal) {
                eprintln!("{disk} drops its path at {}", controller.portal);
                controller.delete().await?;
            }
        }
        match causes.is_empty() {
            true => renewed,
            false => Err(Kind::Unavailable.because(causes.join("; "))),
        }
    }
}

impl Nvme {
    /// `node` is the host's id, and `modprobe` loads a module into its kernel.
    pub(super) fn new(node: &str, modprobe: Tool, secrets: SecretFile) -> Self {
        let nqn = names::host_nqn(node);
        let id = names::host_id(&nqn);
        Self {
            host: Identity { nqn, id },
            modprobe,
            secrets,
            log: Mutex::default(),
        }
    }

    /// Connects to those of `urls` that answer, until the disk has enough paths. Returns why the
    /// others failed.
    async fn add_paths(&self, subsystem: &Subsystem, urls: &[String]) -> Vec<String> {
        let mut causes = Vec::new();
        for url in urls {
            let paths = paths_of(&self.controllers(&subsystem.disk));
            if !paths::is_lacking(&paths) {
                break;
            }
            let is_known = |portal: SocketAddr| paths.iter().any(|path| path.0 == portal);
            let adding = async {
                if resolve(url).await?.into_iter().any(is_known) {
                    return Ok(());
                }
                let (_, portal) = reach(std::slice::from_ref(url)).await?;
                (subsystem.connect(&self.host, portal, &self.secrets.read().await?)).await
            };
            causes.extend(adding.await.err().map(|error| error.message));
        }
        causes
    }

    /// Gives the file's secrets to the controllers that their nodes refuse. The others keep theirs,
    /// since the file may change long before the disk does.
    async fn renew_secrets(&self, subsystem: &Subsystem) -> Result<()> {
        let secrets = self.secrets.read().await?;
        let outdated = || {
            let mut controllers = self.controllers(&subsystem.disk);
            controllers.retain(|one| one.retries_other_secret(&secrets));
            controllers
        };
        let mut serving = Vec::new();
        for controller in outdated() {
            let entries = discover(&self.host, controller.portal).await;
            if entries.is_ok_and(|all| all.iter().any(|entry| entry.nqn == subsystem.nqn)) {
                serving.push(controller.portal);
            }
        }
        if serving.is_empty() {
            return Ok(());
        }
        tokio::time::sleep(RECONNECT_TIME).await;
        for controller in outdated() {
            if serving.contains(&controller.portal) {
                let (disk, portal) = (&subsystem.disk, controller.portal);
                eprintln!("{disk} gets the new NVMe secret for its path at {portal}");
                controller.replace_secrets(&secrets).await?;
            }
        }
        Ok(())
    }

    /// The URLs of its portals, also of those that are down. Empty if no path is connected.
    async fn discover_urls(&self, subsystem: &Subsystem) -> Result<Vec<String>> {
        let urls_in = |entries: &[Entry]| {
            let own = entries.iter().filter(|entry| entry.nqn == subsystem.nqn);
            Vec::from_iter(own.map(|entry| format!("nvme://{}/{}", entry.address, entry.nqn)))
        };
        let mut log = self.log.lock().await;
        let fresh = log.as_ref().filter(|log| log.0.elapsed() < LOG_LIFETIME);
        if let Some((_, entries)) = fresh {
            return Ok(urls_in(entries));
        }
        let (mut controllers, mut urls) = (self.controllers(&subsystem.disk), Ok(Vec::new()));
        controllers.retain(|one| one.state != State::Down);
        for controller in controllers.iter().rev() {
            match discover(&self.host, controller.portal).await {
                Ok(entries) => return Ok(urls_in(&log.insert((Instant::now(), entries)).1)),
                Err(error) => urls = Err(error),
            }
        }
        urls
    }

    /// In the order of their states, so the optimized one is last.
    fn controllers(&self, disk: &str) -> Vec<Controller> {
        let mut controllers = Controller::all_of(&self.host);
        controllers.retain(|one| one.subsystem.disk == disk);
        controllers.sort_by_key(|one| one.state);
        controllers
    }
}

/// The addresses of a URL's portal. The kernel takes no host names.
async fn resolve(url: &str) -> Result<Vec<SocketAddr>> {
    let address = Url::parse(url)?.address;
    match tokio::net::lookup_host(address).await {
        Ok(portals) => Ok(portals.collect()),
        Err(error) => Err(Kind::Unavailable.because(format!("{address}: {error}"))),
    }
}

fn paths_of(controllers: &[Controller]) -> Vec<paths::Path> {
    let paths = controllers.iter().map(|one| (one.portal, one.state));
    paths.collect()
}
