//! [`Hypervisor`]: a host with a libvirt daemon, in namespaces of its own on the lab's bridge.
//!
//! Invariant: it writes only below the lab's folder. Dropping it ends its processes and mounts.

use std::process::Command;
use std::time::Duration;

use anyhow::ensure;

use super::lab::{Lab, SWITCH};
use super::root;
use crate::cluster::ip;
use crate::e2e::step;
use crate::run::{Background, collected, expected, limited};

/// Beside that of process ids, which `unshare` gives only to its child.
const NAMESPACES: [&str; 4] = ["--net", "--mount", "--uts", "--ipc"];
/// Only bounds a hang.
const TIMEOUT: Duration = Duration::from_secs(300);
const PRELUDE: &str = r#"trap 'echo "failed: $BASH_COMMAND" >&2' ERR; cd; . /job/libvirt/steps.sh"#;

pub(super) struct Hypervisor {
    pub(super) name: String,
    unshare: Background,
    /// Of the node that its `hedgerow` connects to.
    admin_address: String,
}

impl Hypervisor {
    /// Starts `hostNUMBER` at `10.0.2.1NUMBER`. What the lab was given is in its `/job`.
    pub(super) fn start(lab: &Lab, number: u8) -> anyhow::Result<Self> {
        let name = format!("host{number}");
        let mut command = Command::new("unshare");
        command.args(NAMESPACES);
        command.args(["--pid", "--kill-child", "bash"]);
        command.arg(root::scripts().join("libvirt/host.sh"));
        command.arg(root::folder()).arg(&lab.folder).arg(&name);
        let mut unshare = Background::start_talking(&name, &mut command)?;
        unshare.wait_line("host: ready", TIMEOUT)?;
        let (pid, bridge) = (unshare.pid(), SWITCH.name);
        ip(&format!(
            "link add host-{pid} master {bridge} up type veth peer name eth0 netns {pid}"
        ))?;
        let host = Self {
            name,
            unshare,
            admin_address: lab.cluster.nodes[2].address.clone(),
        };
        host.run(&format!("start_libvirt 10.0.2.1{number}"))?;
        Ok(host)
    }

    /// Runs a script with the functions of `tests/conformance/libvirt/steps.sh`.
    pub(super) fn run(&self, script: &str) -> anyhow::Result<()> {
        let title = format!("{}: {}", self.name, script.replace('\n', "; "));
        step(&title, || expected(&mut self.shell(script)).map(drop))
    }

    /// The script must fail, and print `cause`.
    pub(super) fn refused(&self, script: &str, cause: &str) -> anyhow::Result<()> {
        step(
            &format!("{}: {script}: fails with {cause:?}", self.name),
            || {
                let finished = collected(&mut self.shell(script))?;
                let is_refused = !finished.status.success() && finished.text.contains(cause);
                ensure!(is_refused, "{}: {}", finished.status, finished.text);
                Ok(())
            },
        )
    }

    fn shell(&self, script: &str) -> Command {
        let pid = self.unshare.pid();
        let mut command = limited(TIMEOUT, "nsenter");
        command.arg(format!("--target={pid}")).args(NAMESPACES);
        command.arg(format!("--pid=/proc/{pid}/ns/pid_for_children"));
        command.args([
            "env",
            "-i",
            "HOME=/root",
            "PATH=/job/bin:/usr/sbin:/usr/bin",
        ]);
        command.arg(format!("HEDGEROW_CONNECT={}", self.admin_address));
        command.args(["bash", "-Eeuo", "pipefail", "-c"]);
        command.arg(format!("{PRELUDE}\n{script}"));
        command
    }
}
