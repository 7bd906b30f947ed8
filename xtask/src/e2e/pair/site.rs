//! [`Site`]: three storage nodes, and a pair of proxies that have a network namespace each.
//!
//! The caller's namespace has the storage nodes, the clients and two bridges: `back` joins the
//! nodes, and `front` the proxies and the clients. A proxy's cable to `front` is `front-N`.

use std::fs::File;
use std::net::IpAddr;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::Context as _;
use serde_json::Value;

use crate::e2e::cluster::{Node, ask_node, program, wait_until, whole};
use crate::e2e::image::path_with_sbin;
use crate::namespace;
use crate::run::expected;

/// Only bounds a hang.
pub(super) const TIMEOUT: Duration = Duration::from_secs(120);
/// The proxies' places among the nodes.
const PROXIES: [usize; 2] = [3, 4];

pub(super) struct Site {
    pub(super) nodes: Vec<Node>,
    pub(super) address: IpAddr,
    namespaces: Vec<Option<File>>,
}

/// Runs `ip` with the words of `line`.
pub(super) fn ip(line: &str) -> anyhow::Result<String> {
    let mut command = Command::new("ip");
    expected(command.env("PATH", path_with_sbin()).args(line.split(' ')))
}

/// The Ethernet address of a proxy on the bridge `front`.
pub(super) fn mac(proxy: usize) -> String {
    format!("02:00:00:00:00:0{proxy}")
}

/// The other proxy.
pub(super) fn partner(proxy: usize) -> usize {
    PROXIES[0] + PROXIES[1] - proxy
}

/// A new namespace with a cable to each bridge.
fn cabled(proxy: usize) -> anyhow::Result<File> {
    let host = namespace::isolated(|| Ok(File::open("/proc/thread-self/ns/net")?))?;
    let path = format!("/proc/{}/fd/{}", std::process::id(), host.as_raw_fd());
    for bridge in ["back", "front"] {
        let cable = format!("{bridge}-{proxy}");
        ip(&format!(
            "link add {cable} type veth peer name {bridge} netns {path}"
        ))?;
        ip(&format!("link set {cable} master {bridge} up"))?;
    }
    namespace::within(&host, || {
        ip(&format!("address add 10.50.0.{proxy}/24 dev back"))?;
        ip(&format!("address add 10.60.0.{proxy}/24 dev front"))?;
        ip("link set back up")?;
        ip(&format!("link set front address {} up", mac(proxy)))
    })?;
    Ok(host)
}

fn proxy_sections(address: IpAddr) -> String {
    let (all, bits) = match address {
        IpAddr::V4(_) => ("0.0.0.0", 24),
        IpAddr::V6(_) => ("[::]", 64),
    };
    format!(
        "[pair]\nname = 'front'\naddress = '{address}/{bits}'\ninterface = 'front'\n\
         [iscsi]\nlisten = '{all}:3260'\n[nbd]\nlisten = '{all}:10809'\n\
         [nfs]\nlisten = '{all}:2049'\n[s3]\nlisten = '{all}:9000'\n"
    )
}

impl Site {
    /// Starts the cluster, whose pair gets `address` in 10.60.0.0/24 or fd00:60::/64.
    pub(super) fn start(folder: &Path, address: IpAddr) -> anyhow::Result<Self> {
        for (bridge, net) in [("back", 50), ("front", 60)] {
            // With an address of its own, or it would change it with its ports.
            ip(&format!(
                "link add {bridge} address 02:00:00:00:{net}:01 up type bridge"
            ))?;
            ip(&format!("address add 10.{net}.0.1/24 dev {bridge}"))?;
        }
        if address.is_ipv6() {
            ip("address add fd00:60::1/64 dev front nodad")?;
        }
        let storage = (1..=3).map(|number| format!("10.50.0.1:710{number}"));
        let proxies = PROXIES.map(|proxy| format!("10.50.0.{proxy}:7100"));
        let addresses: Vec<String> = storage.chain(proxies).collect();
        let mut site = Self {
            nodes: Vec::new(),
            address,
            namespaces: Vec::new(),
        };
        for index in 0..addresses.len() {
            let node = Node::configure(folder, index + 1, &addresses, None)?;
            let host = PROXIES.contains(&index).then(|| cabled(index));
            if host.is_some() {
                node.prepend("roles = ['proxy']\n")?;
                node.append(&proxy_sections(address))?;
            } else {
                node.prepend("roles = ['pages', 'hblock']\n")?;
            }
            site.nodes.push(node);
            site.namespaces.push(host.transpose()?);
            site.start_node(index)?;
        }
        let status = || site.ask("status");
        wait_until(TIMEOUT, status, |status| whole(status, addresses.len()))?;
        Ok(site)
    }

    pub(super) fn start_node(&mut self, index: usize) -> anyhow::Result<()> {
        let node = &mut self.nodes[index];
        let mut start = || node.start_program(&program(), TIMEOUT);
        match &self.namespaces[index] {
            Some(host) => namespace::within(host, start),
            None => start(),
        }
    }

    /// What `hedgerow LINE --json` says.
    pub(super) fn ask(&self, line: &str) -> anyhow::Result<Value> {
        ask_node(&self.nodes[0].address, &line.split(' ').collect::<Vec<_>>())
    }

    /// The proxy that has `role` in the answer of `proxy list`.
    fn proxy_in(&self, list: &Value, role: &str) -> Option<usize> {
        let members = list["pairs"][0]["members"].as_array()?;
        let member = members.iter().find(|member| member["role"] == role)?;
        (self.nodes.iter()).position(|node| member["name"] == *node.name)
    }

    /// Waits until one proxy is active and the other ready, and returns the active one.
    pub(super) fn settled(&self) -> anyhow::Result<usize> {
        let both =
            |list: &Value| (self.proxy_in(list, "standby")).and(self.proxy_in(list, "active"));
        wait_until(TIMEOUT, || self.ask("proxy list"), both)
    }

    /// Waits until `proxy` has `role`.
    pub(super) fn wait_for(&self, proxy: usize, role: &str) -> anyhow::Result<()> {
        let has_it = |list: &Value| (self.proxy_in(list, role) == Some(proxy)).then_some(());
        wait_until(TIMEOUT, || self.ask("proxy list"), has_it)
    }

    /// Waits until the host of `proxy` no longer has the virtual address.
    pub(super) fn wait_until_released(&self, proxy: usize) -> anyhow::Result<()> {
        let host = self.namespaces[proxy].as_ref().context("it is no proxy")?;
        let line = format!("address show to {}", self.address);
        let look = || Ok(Value::from(namespace::within(host, || ip(&line))?));
        wait_until(TIMEOUT, look, |shown| (shown == "").then_some(()))
    }

    /// The newest lines of each node's log.
    pub(super) fn logs(&self) -> String {
        let log = |node: &Node| format!("\n{}:{}", node.name, node.tail());
        self.nodes.iter().map(log).collect()
    }
}
