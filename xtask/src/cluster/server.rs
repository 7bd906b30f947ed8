//! [`Server`]: a container with systemd, accounts and drives, in which the package is installed.
//!
//! It needs root. `tests/runbooks/container.sh` boots it; the test's folder is [`SHARED`] in it.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::Context as _;

use super::drive::Drive;
use super::logs::Log;
use super::network::{Host, Switch};
use super::{CONVERGE_TIMEOUT, STOP_TIMEOUT, wait_until};
use crate::e2e::image::path_with_sbin;
use crate::repository;
use crate::run::{Background, expected, limited, send_signal};

/// Where every server sees the test's folder.
pub(crate) const SHARED: &str = "/srv/test";
/// Room for the pools of 100 GiB that the manual has.
const DRIVE_BYTES: u64 = 120 << 30;

/// Who runs a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum User {
    Root,
    /// `hedgerow`, whom the package creates.
    Service,
    /// `ann`, who follows the manual.
    Administrator,
}

pub(crate) struct Server {
    folder: PathBuf,
    name: String,
    /// Its systemd, as this machine numbers it.
    pid: u32,
    container: Background,
    drives: Vec<Drive>,
    _host: Host,
}

/// The only child of the process `pid`.
fn child_of(pid: u32) -> anyhow::Result<u32> {
    let found = expected(Command::new("pgrep").args(["-P", &pid.to_string()]))?;
    Ok(found.trim().parse()?)
}

impl Server {
    /// Boots `node-NUMBER`, whose address on `switch` ends in that number.
    pub(crate) fn boot(folder: &Path, number: usize, switch: Switch) -> anyhow::Result<Self> {
        Self::boot_on(folder, number, &[switch])
    }

    /// As [`Server::boot`], with a cable to each of `switches`.
    pub(crate) fn boot_on(
        folder: &Path,
        number: usize,
        switches: &[Switch],
    ) -> anyhow::Result<Self> {
        let (name, scripts) = (
            format!("node-{number}"),
            repository::root().join("tests/runbooks"),
        );
        let host = Host::connect(number - 1, switches)?;
        let mut boot = Command::new(scripts.join("container.sh"));
        boot.arg(folder).arg(&name).env("PATH", path_with_sbin());
        let mut log = Log::new(folder, &format!("{name}-container"))?;
        let container = host.run(|| log.start(&name, &mut boot))?;
        let mut pid = 0;
        wait_until(|| {
            pid = child_of(child_of(container.pid())?).unwrap_or(pid);
            let socket = PathBuf::from(format!("/proc/{pid}/root/run/systemd/private"));
            let program = std::fs::read_to_string(format!("/proc/{pid}/comm"))?;
            Ok(program == "systemd\n" && socket.exists())
        })
        .with_context(|| format!("{name} does not boot{}", container.tail()))?;
        let server = Self {
            folder: folder.to_owned(),
            name,
            pid,
            container,
            drives: Vec::new(),
            _host: host,
        };
        let key = folder.join("ssh-key");
        if !key.exists() {
            expected(
                Command::new("ssh-keygen")
                    .args(["-q", "-t", "ed25519", "-N", "", "-f"])
                    .arg(key),
            )?;
            std::fs::copy(scripts.join("accounts.sh"), folder.join("accounts.sh"))?;
        }
        server.run(
            User::Root,
            &format!("{SHARED}/accounts.sh {SHARED}/ssh-key"),
        )?;
        Ok(server)
    }

    /// A shell that runs `script` in the user's home. Exported variables last from one to the next.
    pub(crate) fn shell(&self, user: User, script: &str) -> Command {
        self.shell_within(CONVERGE_TIMEOUT, user, script)
    }

    /// As [`Server::shell`], for a script that may take as long as `limit`.
    pub(crate) fn shell_within(&self, limit: Duration, user: User, script: &str) -> Command {
        let (account, home) = match user {
            User::Root => ("root", "/root"),
            User::Service => ("hedgerow", "/var/tmp"),
            User::Administrator => ("ann", "/home/ann"),
        };
        let script =
            format!("cd; [ ! -f exported ] || . ./exported\n{script}\nexport -p > ~/exported");
        let mut command = limited(limit, "nsenter");
        command.env_clear().env("HOME", home);
        command.env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin");
        command.args(["-m", "-u", "-i", "-n", "-p", "-t", &self.pid.to_string()]);
        command.args([
            "setpriv",
            "--reuid",
            account,
            "--regid",
            account,
            "--init-groups",
        ]);
        command.args(["bash", "-eo", "pipefail", "-c", &script]);
        command
    }

    /// Runs `script`, which must succeed.
    pub(crate) fn run(&self, user: User, script: &str) -> anyhow::Result<String> {
        expected(&mut self.shell(user, script))
    }

    /// Plugs a new drive with an empty file system in as `device`, such as `/dev/sdb1`.
    pub(crate) fn plug_in(&mut self, device: &str) -> anyhow::Result<()> {
        let place = self
            .folder
            .join(format!("{}/drive-{}", self.name, self.drives.len()));
        // The test's own mount keeps the loop device, which the server then mounts too.
        (self.drives).push(Drive::mount_sized(
            &place.with_extension("img"),
            &place,
            DRIVE_BYTES,
        )?);
        let number = place.metadata()?.dev();
        let (major, minor) = (libc::major(number), libc::minor(number));
        self.run(
            User::Root,
            &format!("rm -f {device}; mknod {device} b {major} {minor}"),
        )
        .map(drop)
    }

    /// All that its node has printed under systemd.
    pub(crate) fn node_log(&self) -> String {
        let log = std::fs::read(self.folder.join(format!("logs/{}.log", self.name)));
        String::from_utf8_lossy(&log.unwrap_or_default()).into_owned()
    }
}

impl Drop for Server {
    /// Cuts its power. The script then removes its cgroup.
    fn drop(&mut self) {
        drop(send_signal(self.pid, "KILL"));
        drop(self.container.wait(STOP_TIMEOUT));
    }
}
