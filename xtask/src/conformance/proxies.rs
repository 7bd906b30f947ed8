//! [`Proxies`]: a pair that joins a lab's cluster. Each has a network namespace on the lab's bridge.

use std::fs::File;
use std::os::fd::AsRawFd as _;
use std::process::Command;
use std::time::Duration;

use serde_json::Value;

use super::lab::{BRIDGE, HOSTS, Lab};
use crate::e2e::cluster::{Node, ask_node, program, wait_until};
use crate::e2e::step;
use crate::namespace;
use crate::run::expected;

/// The pair's virtual address.
pub(super) const ADDRESS: &str = "10.0.2.50";
const MEMBERS: [&str; 2] = ["10.0.2.4", "10.0.2.5"];
/// Generous, since the emulator takes a core.
const TIMEOUT: Duration = Duration::from_secs(120);

pub(super) struct Proxies(Vec<(Node, File)>);

impl Proxies {
    pub(super) fn start(lab: &Lab) -> anyhow::Result<Self> {
        let hosts = HOSTS.iter().chain(&MEMBERS);
        let addresses: Vec<String> = hosts.map(|host| format!("{host}:7100")).collect();
        let mut proxies = Self(Vec::new());
        for (index, host) in MEMBERS.iter().enumerate() {
            let node = Node::configure(&lab.folder, HOSTS.len() + index + 1, &addresses, None)?;
            node.set_seeds(&addresses[..HOSTS.len()])?;
            node.prepend("roles = ['proxy']\n")?;
            node.append(&format!(
                "[pair]\nname = 'front'\naddress = '{ADDRESS}/24'\ninterface = 'front'\n\
                 lease_ms = 2000\n[iscsi]\nlisten = '0.0.0.0:3260'\n[nfs]\nlisten = '0.0.0.0:2049'\n"
            ))?;
            proxies.0.push((node, cabled(index, host)?));
            proxies.start_one(index)?;
        }
        proxies.active()?;
        Ok(proxies)
    }

    pub(super) fn start_one(&mut self, index: usize) -> anyhow::Result<()> {
        let (node, host) = &mut self.0[index];
        step(&format!("{} starts", node.name), || {
            namespace::within(host, || node.start_program(&program(), TIMEOUT))
        })
    }

    /// `kill -9`, once the standby is ready. Returns its index.
    pub(super) fn kill_active(&mut self) -> anyhow::Result<usize> {
        let index = self.active()?;
        let node = &mut self.0[index].0;
        step(&format!("kill -9 {}", node.name), || node.kill())?;
        Ok(index)
    }

    fn active(&self) -> anyhow::Result<usize> {
        let active = |list: &Value| {
            let members = list["pairs"][0]["members"].as_array()?;
            let with_role = |role: &str| members.iter().find(|member| member["role"] == role);
            let member = with_role("standby").and(with_role("active"))?;
            (self.0.iter()).position(|(node, _)| member["name"] == *node.name)
        };
        let list = || ask_node(&format!("{}:7100", HOSTS[0]), &["proxy", "list"]);
        wait_until(TIMEOUT, list, active)
    }
}

/// A new namespace, whose interface `front` has the address `host`.
fn cabled(index: usize, host: &str) -> anyhow::Result<File> {
    let ip = |line: &str| expected(Command::new("ip").args(line.split(' '))).map(drop);
    let own = namespace::isolated(|| Ok(File::open("/proc/thread-self/ns/net")?))?;
    let path = format!("/proc/{}/fd/{}", std::process::id(), own.as_raw_fd());
    ip(&format!(
        "link add proxy-{index} type veth peer name front netns {path}"
    ))?;
    ip(&format!("link set proxy-{index} master {BRIDGE} up"))?;
    namespace::within(&own, || {
        ip(&format!("address add {host}/24 dev front"))?;
        ip("link set front up")
    })?;
    Ok(own)
}
