//! [`Iscsi`]: sessions of open-iscsi, under the drivers' own initiator name.
//!
//! Sessions and their devices are found in sysfs, so nothing depends on a state file.
//! Invariant: a disk has one session, or is used only through its multipath map; its sessions'
//! interface says which.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use super::command::Tool;
use super::initiator::{DEVICE_TIMEOUT, Initiator};
use super::multipath::Multipath;
use super::reach;
use super::sysfs::{self, Map, Session};
use crate::error::{Kind, Result};
use crate::names;
use crate::service::Patience;

/// I/O waits this long for a node that restarts, instead of the default 120 s. For the paths of a
/// map, multipathd lowers it.
const REPLACEMENT_SECONDS: &str = "600";
/// The paths that a disk should have: as many as a disk has copies by default.
const PATHS: usize = 3;
/// With those to nodes that are down, which may never return.
const SESSIONS_MAX: usize = 2 * PATHS;
/// What the name of the interface for multipath sessions ends with.
const MULTIPATH_SUFFIX: &str = "-multipath";
/// Exit codes of `iscsiadm`.
const EXISTS: i32 = 15;
const NOT_FOUND: i32 = 21;

pub(super) struct Iscsi {
    name: String,
    single: Interface,
    multiple: Interface,
    iscsiadm: Tool,
    multipath: Multipath,
}

/// An open-iscsi interface, which carries the initiator's name.
struct Interface {
    name: String,
    /// Concurrent logins must not write the interface's file while another reads it.
    exists: tokio::sync::OnceCell<()>,
}

#[tonic::async_trait]
impl Initiator for Iscsi {
    fn is_connected(&self, disk: &str) -> bool {
        !self.sessions(disk).is_empty()
    }

    fn device(&self, disk: &str) -> Option<String> {
        match self.is_multipath(disk) {
            true => self.map(disk).map(|map| map.device),
            false => self.paths(disk).pop(),
        }
    }

    /// Logs in at the first of `urls` that answers, unless it has a session, and with multipath at
    /// further ones. Returns the device.
    async fn attach(&self, disk: &str, urls: &[String]) -> Result<String> {
        if !self.is_connected(disk) {
            let (url, portal) = reach(urls).await?;
            let interface = match self.multipath.check_configured().await {
                Ok(()) => &self.multiple,
                Err(error) => {
                    eprintln!("{disk} gets a single path: {:?}", error.message);
                    &self.single
                }
            };
            self.log_in(interface, url.name, portal).await?;
        }
        // The first portal to get a command takes the disk, so the others follow its scan.
        let patience = Patience::new(DEVICE_TIMEOUT);
        let path = loop {
            let mut paths = self.paths(disk).into_iter();
            if let Some(path) = paths.find(|path| sysfs::is_ready(path)) {
                break path;
            }
            if !patience.wait().await {
                return Err(Kind::Unavailable.because(format!("no device appeared for {disk}")));
            }
        };
        if !self.is_multipath(disk) {
            return Ok(path);
        }
        self.add_paths(disk, urls).await;
        self.assemble(disk).await
    }

    async fn rescan(&self, disk: &str) -> Result<u64> {
        let (map, mut sessions) = (self.map(disk), self.sessions(disk));
        sessions.retain(|one| map.is_none() || one.is_logged_in());
        let mut sizes = Vec::new();
        for path in sessions.iter().filter_map(Session::device) {
            sysfs::rescan(&path).await?;
            sizes.push(sysfs::size_bytes(&path));
        }
        let bytes = sizes.into_iter().min().unwrap_or(0);
        let Some(map) = map else {
            return Ok(bytes);
        };
        if bytes > sysfs::size_bytes(&map.device) {
            // A path that is down keeps the old size, and no map is larger than one of its paths.
            self.drop_failed_paths(disk).await?;
            self.multipath.resize(&map).await?;
        }
        Ok(sysfs::size_bytes(&map.device))
    }

    async fn detach(&self, disk: &str) -> Result<()> {
        let Some(session) = self.sessions(disk).pop() else {
            return Ok(());
        };
        if let Some(map) = self.map(disk) {
            self.multipath.remove(&map).await?;
        }
        let target = &session.target;
        let node = ["-m", "node", "-T", target, "-I", &session.interface];
        self.run(&node, &["--logout"], &[NOT_FOUND]).await?;
        if self.is_connected(disk) {
            return Err(Kind::Host.because(format!("iscsiadm did not log out of {target}")));
        }
        self.run(&node, &["-o", "delete"], &[NOT_FOUND]).await
    }

    /// The multipath disks that have too few paths that are up.
    fn disks_to_update(&self) -> BTreeSet<String> {
        let sessions = Session::all_of(&self.name).into_iter();
        let multipath = sessions.filter(|one| one.interface == self.multiple.name);
        let mut disks: BTreeSet<String> = multipath.map(|one| one.disk().to_owned()).collect();
        disks.retain(|disk| lacks_paths(&self.sessions(disk)));
        disks
    }

    /// multipathd adds the devices of new paths to the map by itself.
    async fn update_paths(&self, disk: &str) -> Result<()> {
        let session = self.sessions(disk).into_iter().find(Session::is_logged_in);
        let portal = session.as_ref().and_then(Session::portal);
        let (Some(session), Some(portal), Some(_)) = (session, portal, self.map(disk)) else {
            return Ok(());
        };
        let portal = portal.to_string();
        let discovery = ["-m", "discovery", "-t", "sendtargets", "-p", &portal];
        let options = ["-I", &self.multiple.name, "-o", "nonpersistent"];
        let listing = (self.iscsiadm.output(&[&discovery[..], &options].concat())).await?;
        self.add_paths(disk, &urls_of(&session.target, &listing))
            .await;
        Ok(())
    }
}

impl Iscsi {
    pub(super) fn new(name: String, iscsiadm: Tool, multipath: Multipath) -> Self {
        let interface = |suffix: &str| Interface {
            name: format!("hedgerow-{}{suffix}", names::hash(&name)),
            exists: tokio::sync::OnceCell::new(),
        };
        Self {
            single: interface(""),
            multiple: interface(MULTIPATH_SUFFIX),
            name,
            iscsiadm,
            multipath,
        }
    }

    /// Logs in at those of `urls` that answer, until the disk has enough paths.
    async fn add_paths(&self, disk: &str, urls: &[String]) {
        for url in urls.chunks(1) {
            let sessions = self.sessions(disk);
            if !lacks_paths(&sessions) {
                return;
            }
            let Ok((url, portal)) = reach(url).await else {
                continue;
            };
            if sessions.iter().any(|one| one.portal() == Some(portal)) {
                continue;
            }
            let adding = async {
                if sessions.len() >= SESSIONS_MAX {
                    self.drop_failed_paths(disk).await?;
                }
                self.log_in(&self.multiple, url.name, portal).await
            };
            if let Err(error) = adding.await {
                eprintln!("{disk} gets no path at {portal}: {:?}", error.message);
            }
        }
    }

    /// Waits until the disk's map has every path that is up, and returns its device.
    async fn assemble(&self, disk: &str) -> Result<String> {
        let (patience, mut cause) = (Patience::new(DEVICE_TIMEOUT), String::new());
        loop {
            let mut is_whole = true;
            for session in self.sessions(disk).iter().filter(|one| one.is_logged_in()) {
                match session.device() {
                    Some(path) if Multipath::map_over(&path).is_some() => continue,
                    Some(path) if sysfs::is_ready(&path) => {
                        if let Err(error) = self.multipath.add(&path).await {
                            cause = format!(": {error}");
                        }
                    }
                    _ => {}
                }
                is_whole = false;
            }
            let device = self.device(disk).filter(|map| sysfs::is_ready(map));
            if is_whole && device.is_some() || !patience.wait().await {
                let message = format!("multipathd made no device for {disk}{cause}");
                return device.ok_or_else(|| Kind::Host.because(message));
            }
        }
    }

    async fn drop_failed_paths(&self, disk: &str) -> Result<()> {
        for session in self.sessions(disk).iter().filter(|one| !one.is_logged_in()) {
            let logout = ["-m", "session", "-r", session.id(), "--logout"];
            self.iscsiadm.run(&logout, &[NOT_FOUND]).await?;
        }
        Ok(())
    }

    async fn log_in(&self, interface: &Interface, target: &str, portal: SocketAddr) -> Result<()> {
        let record = ["-m", "iface", "-I", &interface.name, "-o"];
        let making = || async {
            self.run(&record, &["new"], &[EXISTS]).await?;
            let name = ["update", "-n", "iface.initiatorname", "-v", &self.name];
            self.run(&record, &name, &[]).await
        };
        interface.exists.get_or_try_init(making).await?;
        let (name, portal) = (&interface.name, portal.to_string());
        let node = ["-m", "node", "-T", target, "-I", name, "-p", &portal];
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

    fn sessions(&self, disk: &str) -> Vec<Session> {
        let mut sessions = Session::all_of(&self.name);
        sessions.retain(|session| session.disk() == disk);
        sessions
    }

    /// The SCSI devices of its sessions.
    fn paths(&self, disk: &str) -> Vec<String> {
        let sessions = self.sessions(disk);
        sessions.iter().filter_map(Session::device).collect()
    }

    fn is_multipath(&self, disk: &str) -> bool {
        let sessions = self.sessions(disk);
        (sessions.iter()).any(|one| one.interface == self.multiple.name)
    }

    fn map(&self, disk: &str) -> Option<Map> {
        let paths = self.is_multipath(disk).then(|| self.paths(disk))?;
        paths.iter().find_map(|path| Multipath::map_over(path))
    }

    async fn run(&self, record: &[&str], operation: &[&str], allowed: &[i32]) -> Result<()> {
        let arguments = [record, operation].concat();
        self.iscsiadm.run(&arguments, allowed).await
    }
}

fn lacks_paths(sessions: &[Session]) -> bool {
    sessions.iter().filter(|one| one.is_logged_in()).count() < PATHS
}

/// The URLs of `target` in the output of a discovery, in the order in which all hosts try them.
fn urls_of(target: &str, listing: &str) -> Vec<String> {
    let url = |line: &str| {
        let (portal, _) = line
            .split_once(' ')
            .filter(|(_, name)| name.trim() == target)?;
        Some(format!("iscsi://{}/{target}/0", portal.split(',').next()?))
    };
    let mut urls: Vec<String> = listing.lines().filter_map(url).collect();
    urls.sort_by_cached_key(|url| names::hash(url));
    urls
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_discovery_gives_the_portals_of_one_target() {
        let listing =
            "10.0.0.1:3260,1 iqn.a:db\n10.0.0.1:3260,1 iqn.a:db2\n[fd00::2]:3260,2 iqn.a:db\n";
        let mut urls = urls_of("iqn.a:db", listing);
        urls.sort();
        let wanted =
            ["10.0.0.1", "[fd00::2]"].map(|host| format!("iscsi://{host}:3260/iqn.a:db/0"));
        assert_eq!(urls, wanted);
    }
}
