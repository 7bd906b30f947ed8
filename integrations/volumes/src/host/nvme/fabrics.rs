//! Linux's NVMe/TCP interface: `/dev/nvme-fabrics` creates a controller, and sysfs shows it.
//!
//! Invariant: no look-up sends a command to a controller, so none hangs while a node is down.

use std::io::{ErrorKind, Write as _};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use rustix::io::Errno;

use crate::error::{Kind, Result, on};
use crate::host::command::Tool;
use crate::host::sysfs::{self, attribute, children, file_name};
use crate::names;
use crate::nvme_secrets::Secrets;

const FABRICS: &str = "/dev/nvme-fabrics";
const CONTROLLERS: &str = "/sys/class/nvme";
const MODULE: &str = "/sys/module/nvme_tcp";
const PARAMETERS: &str = "/sys/module/nvme_core/parameters";
const SUBSYSTEM_PREFIX: &str = "nqn.2026-11.io.hedgerow:";
const NGUID_DIGITS: usize = 32;

/// The kernel notices a silent node after 3 s, and reconnects every second without giving up.
/// I/O fails once all controllers have been down for 600 s, as with iSCSI, and they keep
/// reconnecting. Each queue is a connection that counts against its node's memory.
const OPTIONS: &str =
    "reconnect_delay=1,keep_alive_tmo=3,ctrl_loss_tmo=-1,fast_io_fail_tmo=600,nr_io_queues=2";

/// The names under which this host connects. Linux refuses an NQN with two different ids.
pub(super) struct Identity {
    pub(super) nqn: String,
    pub(super) id: [u8; 16],
}

/// The subsystem of one disk. Its NQN is `nqn.2026-11.io.hedgerow:DISK:NGUID`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Subsystem {
    pub(super) nqn: String,
    pub(super) disk: String,
    nguid: String,
}

/// A controller of this host, which is one path to a disk.
pub(super) struct Controller {
    folder: PathBuf,
    pub(super) subsystem: Subsystem,
    pub(super) portal: SocketAddr,
    pub(super) state: State,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum State {
    /// The kernel is reconnecting it, or deleting it.
    Down,
    /// Connected to a node that does not hold the disk.
    Standby,
    /// Connected to the node that holds the disk.
    Optimized,
}

/// Loads `nvme-tcp` if need be. Fails unless the kernel will join a disk's paths into one device.
pub(super) async fn prepare_kernel(modprobe: &Tool) -> Result<()> {
    if !Path::new(MODULE).exists() || !Path::new(FABRICS).exists() {
        let loaded = modprobe.run(&["nvme-tcp"], &[]).await;
        loaded.map_err(on("protocol=nvme needs the kernel module nvme-tcp"))?;
    }
    match has_native_multipath(Path::new(PARAMETERS)) {
        true => Ok(()),
        false => Err(Kind::Host.because(
            "protocol=nvme needs native NVMe multipath: boot with nvme_core.multipath=Y, on a \
             kernel that has CONFIG_NVME_MULTIPATH",
        )),
    }
}

/// A kernel on which multipath is always on, such as RHEL 10's, lacks the parameter `multipath`.
/// The parameter `iopolicy` exists in every kernel that was built with multipath.
fn has_native_multipath(parameters: &Path) -> bool {
    match attribute(&parameters.join("multipath")) {
        Some(value) => value == "Y",
        None => parameters.join("iopolicy").exists(),
    }
}

impl Subsystem {
    /// `None` unless it is a disk's. A parsed NQN has no comma, and so cannot add a kernel option.
    pub(super) fn parse(nqn: &str) -> Option<Self> {
        let (disk, nguid) = nqn.strip_prefix(SUBSYSTEM_PREFIX)?.split_once(':')?;
        let is_nguid = nguid.len() == NGUID_DIGITS && nguid.chars().all(|c| c.is_ascii_hexdigit());
        (is_nguid && names::is_disk(disk)).then(|| Self {
            nqn: nqn.to_owned(),
            disk: disk.to_owned(),
            nguid: nguid.to_ascii_lowercase(),
        })
    }

    /// The multipath device, which appears with the first optimized path.
    pub(super) fn device(&self) -> Option<String> {
        let name = self.device_in(Path::new(sysfs::BLOCK_DEVICES))?;
        Some(format!("/dev/{name}"))
    }

    fn device_in(&self, devices: &Path) -> Option<String> {
        let is_its = |folder: &PathBuf| {
            let nguid = attribute(&folder.join("nguid")).map(|text| text.replace('-', ""));
            // Each path has a hidden device with the same NGUID.
            nguid.as_ref() == Some(&self.nguid)
                && attribute(&folder.join("hidden")).as_deref() != Some("1")
        };
        Some(file_name(&children(devices).find(is_its)?).to_owned())
    }

    /// Creates a controller. The kernel creates one at a time, so check first that `portal` is up.
    pub(super) async fn connect(
        &self,
        host: &Identity,
        portal: SocketAddr,
        secrets: &Secrets,
    ) -> Result<()> {
        let request = self.request(host, portal) + &secrets.options();
        write(FABRICS.into(), request).await.map_err(|error| {
            let advice = match Errno::from_io_error(&error) {
                Some(Errno::NOKEY | Errno::KEYREJECTED) => "check --nvme-secret-file",
                // A node's refusal of the host's secret arrives as EIO.
                Some(Errno::IO) if secrets.named().next().is_some() => {
                    "check --nvme-secret-file, and see the kernel's log"
                }
                _ => "see the kernel's log",
            };
            on(format!("{portal} ({advice})"))(error)
        })
    }

    fn request(&self, host: &Identity, portal: SocketAddr) -> String {
        let (address, port) = (portal.ip(), portal.port());
        let digits = format!("{:032x}", u128::from_be_bytes(host.id));
        let id = [0..8, 8..12, 12..16, 16..20, 20..32].map(|part| &digits[part]);
        format!(
            "transport=tcp,traddr={address},trsvcid={port},nqn={},hostnqn={},hostid={},{OPTIONS}",
            self.nqn,
            host.nqn,
            id.join("-"),
        )
    }
}

impl Controller {
    pub(super) fn all_of(host: &Identity) -> Vec<Self> {
        let folders = children(Path::new(CONTROLLERS));
        folders.filter_map(|one| Self::read(one, host)).collect()
    }

    fn read(folder: PathBuf, host: &Identity) -> Option<Self> {
        let read = |name: &str| attribute(&folder.join(name));
        read("hostnqn").filter(|name| *name == host.nqn)?;
        let address = read("address")?;
        let field = |key: &str| address.split(',').find_map(|one| one.strip_prefix(key));
        let (address, port) = (field("traddr=")?, field("trsvcid=")?);
        let state = match (&*read("state")?, path_attribute(&folder, "ana_state")) {
            ("live", Some(access)) if access == "optimized" => State::Optimized,
            ("live", _) => State::Standby,
            _ => State::Down,
        };
        Some(Self {
            subsystem: Subsystem::parse(&read("subsysnqn")?)?,
            portal: SocketAddr::new(address.parse().ok()?, port.parse().ok()?),
            state,
            folder,
        })
    }

    /// The disk's size as this path last read it; `None` before its first scan.
    pub(super) fn size_bytes(&self) -> Option<u64> {
        let sectors: u64 = path_attribute(&self.folder, "size")?.parse().ok()?;
        Some(sectors * sysfs::SECTOR_BYTES)
    }

    /// Whether it is reconnecting with another host secret than that of `secrets`.
    pub(super) fn retries_other_secret(&self, secrets: &Secrets) -> bool {
        let differs =
            |(name, secret): (&str, &String)| self.secret(name).is_some_and(|own| own != *secret);
        self.state == State::Down && secrets.named().next().is_some_and(differs)
    }

    /// Replaces the secrets that it has; Linux cannot add one. The host's goes last: until then the
    /// node refuses the host, which would give the path up if it rejected the node's proof.
    pub(super) async fn replace_secrets(&self, secrets: &Secrets) -> Result<()> {
        let replaced = Vec::from_iter(secrets.named().rev());
        for (name, secret) in replaced {
            if self.secret(name).is_some() {
                let file = self.folder.join(name);
                (write(file.clone(), secret.clone()).await).map_err(on(file.display()))?;
            }
        }
        Ok(())
    }

    fn secret(&self, name: &str) -> Option<String> {
        attribute(&self.folder.join(name)).filter(|text| text != "none")
    }

    /// Starts a scan, and does not wait for it.
    pub(super) async fn rescan(&self) -> Result<()> {
        self.trigger("rescan_controller").await
    }

    /// Shuts the controller down, so that its node knows that this host has left.
    pub(super) async fn delete(&self) -> Result<()> {
        self.trigger("delete_controller").await
    }

    async fn trigger(&self, name: &str) -> Result<()> {
        let file = self.folder.join(name);
        match write(file.clone(), "1".into()).await {
            // The kernel deletes a controller by itself when its node refuses this host.
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            written => written.map_err(on(file.display())),
        }
    }
}

/// An attribute of the hidden device below a controller, such as `nvme0c1n1`.
fn path_attribute(controller: &Path, name: &str) -> Option<String> {
    let mut paths = children(controller).filter(|path| file_name(path).starts_with("nvme"));
    paths.find_map(|path| attribute(&path.join(name)))
}

/// Never creates the file. The kernel does the whole operation within the `write`.
async fn write(file: PathBuf, text: String) -> std::io::Result<()> {
    let writing = move || {
        let mut file = std::fs::File::options().write(true).open(file)?;
        file.write_all(text.as_bytes())
    };
    tokio::task::spawn_blocking(writing).await?
}

#[cfg(test)]
mod tests {
    use super::*;

    const NQN: &str = "nqn.2026-11.io.hedgerow:db:000102030405060708090a0b0c0d0e0f";

    fn host(nqn: &str) -> Identity {
        Identity {
            nqn: nqn.into(),
            id: [0x0a; 16],
        }
    }

    /// A folder in place of sysfs.
    struct Tree(tempfile::TempDir);

    impl Tree {
        fn new() -> Self {
            Self(tempfile::tempdir().unwrap())
        }

        fn set(&self, file: &str, text: &str) {
            let file = self.0.path().join(file);
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, format!("{text}\n")).unwrap();
        }
    }

    #[test]
    fn a_request_has_the_portal_both_host_names_and_no_further_option() {
        let portal = "[fd00::2]:4420".parse().unwrap();
        let request = Subsystem::parse(NQN).unwrap().request(&host("me"), portal);
        let wanted = format!(
            "transport=tcp,traddr=fd00::2,trsvcid=4420,nqn={NQN},hostnqn=me,\
             hostid=0a0a0a0a-0a0a-0a0a-0a0a-0a0a0a0a0a0a,{OPTIONS}"
        );
        assert_eq!(request, wanted);
        for nqn in [NQN.replace("db", "db,tls"), format!("{NQN},tls")] {
            assert_eq!(Subsystem::parse(&nqn), None);
        }
    }

    #[test]
    fn multipath_is_on_if_the_kernel_has_it_and_cannot_turn_it_off() {
        let tree = Tree::new();
        for (parameter, value, is_on) in [
            ("io_timeout", "30", false),
            ("iopolicy", "numa", true),
            ("multipath", "N", false),
            ("multipath", "Y", true),
        ] {
            tree.set(parameter, value);
            assert_eq!(
                has_native_multipath(tree.0.path()),
                is_on,
                "{parameter}={value}"
            );
        }
    }

    #[test]
    fn a_controller_is_optimized_only_while_it_is_live() {
        let tree = Tree::new();
        tree.set("hostnqn", "me");
        tree.set("subsysnqn", NQN);
        tree.set("address", "traddr=10.0.0.1,trsvcid=4420,src_addr=10.0.0.9");
        tree.set("nvme0c1n1/size", "8");
        for (state, access, wanted) in [
            ("live", "optimized", State::Optimized),
            ("live", "inaccessible", State::Standby),
            ("connecting", "optimized", State::Down),
        ] {
            tree.set("state", state);
            tree.set("nvme0c1n1/ana_state", access);
            let found = Controller::read(tree.0.path().into(), &host("me")).unwrap();
            assert_eq!((found.state, found.size_bytes()), (wanted, Some(4096)));
            assert_eq!(found.portal.to_string(), "10.0.0.1:4420");
        }
        assert!(Controller::read(tree.0.path().into(), &host("other")).is_none());
    }

    #[tokio::test]
    async fn a_reconnecting_controller_takes_the_secrets_of_a_changed_file() {
        let tree = Tree::new();
        tree.set("hostnqn", "me");
        tree.set("subsysnqn", NQN);
        tree.set("address", "traddr=10.0.0.1,trsvcid=4420");
        let secrets = Secrets::parse(b"DHHC-1:00:c: DHHC-1:00:d:").unwrap();
        let controller = || Controller::read(tree.0.path().into(), &host("me")).unwrap();
        for (state, secret, wanted) in [
            ("live", "DHHC-1:00:a:", false),
            ("connecting", "none", false),
            ("connecting", "DHHC-1:00:c:", false),
            ("connecting", "DHHC-1:00:a:", true),
        ] {
            tree.set("state", state);
            tree.set("dhchap_secret", secret);
            assert_eq!(controller().retries_other_secret(&secrets), wanted);
        }
        assert!(!controller().retries_other_secret(&Secrets::default()));
        for (former, wanted) in [("none", "none"), ("DHHC-1:00:b:", "DHHC-1:00:d:")] {
            tree.set("dhchap_ctrl_secret", former);
            controller().replace_secrets(&secrets).await.unwrap();
            assert!(!controller().retries_other_secret(&secrets));
            let stored = attribute(&tree.0.path().join("dhchap_ctrl_secret"));
            assert_eq!(stored.unwrap(), wanted);
        }
    }

    #[test]
    fn the_device_is_the_visible_one_with_the_nguid() {
        let (tree, subsystem) = (Tree::new(), Subsystem::parse(NQN).unwrap());
        let nguid = "00010203-0405-0607-0809-0a0b0c0d0e0f";
        tree.set("nvme0n1/nguid", &nguid.replace('f', "0"));
        tree.set("nvme1c1n1/nguid", nguid);
        tree.set("nvme1c1n1/hidden", "1");
        assert_eq!(subsystem.device_in(tree.0.path()), None);
        tree.set("nvme1n1/nguid", nguid);
        assert_eq!(subsystem.device_in(tree.0.path()).unwrap(), "nvme1n1");
    }
}
