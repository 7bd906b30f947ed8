//! A cluster with a client network and a replication network, by the manual. The test goes on with
//! the runbook of [`super::shutdown`], on the same servers.

use std::path::Path;

use anyhow::{Context as _, ensure};
use serde_json::Value;

use super::manual::{SERVERS, SWITCH, Servers};
use super::{shutdown, wait_for_key};
use crate::cluster::{SHARED, Server, Switch, User, list};
use crate::e2e::step;

const CLIENTS: Switch = Switch {
    name: "clients",
    network: [10, 0, 1],
};
/// The last byte of the host's only address.
const HOST: usize = 9;
/// The size of the file that the host writes with each protocol.
const NOISE_BYTES: u64 = 8 << 20;
/// Counts what a server receives from the other servers, ahead of the manual's firewall.
const COUNTERS: &str = "nft 'add table inet test
    add counter inet test clients; add counter inet test storage
    add chain inet test input { type filter hook input priority -10; }
    add rule inet test input iifname clients ip saddr != 10.0.1.9 counter name clients
    add rule inet test input iifname storage counter name storage'";

pub(in crate::e2e) fn tell(folder: &Path) -> anyhow::Result<String> {
    let servers = &mut step("three servers get the package", || {
        Servers::on_switches(folder, vec![SWITCH, CLIENTS])
    })?;
    let host = Host(Server::boot(folder, HOST, CLIENTS)?);
    step("the cluster forms on two networks", || form(servers, &host))?;
    step("clients are told only their own network", || {
        check_addresses(servers, &host)
    })?;
    step("a host uses iSCSI, NFS and S3 at every node", || {
        host.write()?;
        SERVERS.into_iter().try_for_each(|it| host.compare(it))
    })?;
    step("the firewall closes the RPC port to the host", || {
        close_ports(servers, &host)
    })?;
    shutdown::tell(servers, &host)?;
    let bytes = step("no server has used the client network for another", || {
        replicated_bytes(servers)
    })?;
    servers.check_all_followed("networks")?;
    Ok(format!(
        "3 nodes; {} MiB between them, none on the client network",
        bytes >> 20
    ))
}

/// A machine that is only on the client network.
pub(super) struct Host(Server);

impl Host {
    pub(super) fn run(&self, script: &str) -> anyhow::Result<String> {
        self.0.run(User::Root, script)
    }

    pub(super) fn url(server: usize, disk: &str) -> String {
        format!("iscsi://10.0.1.{server}:3260/iqn.2026-11.io.hedgerow:{disk}/0")
    }

    fn rclone(server: usize) -> String {
        format!(
            "rclone -q --ca-cert {SHARED}/ca.pem --s3-provider Other --s3-env-auth \
             --s3-no-check-bucket --s3-endpoint https://10.0.1.{server}:7900"
        )
    }

    /// Writes the file `noise` with each protocol, each through another node.
    fn write(&self) -> anyhow::Result<()> {
        let (disk, rclone) = (Self::url(1, "db"), Self::rclone(3));
        let script = format!(
            "head -c {NOISE_BYTES} /dev/urandom > noise; cp noise db
            qemu-img convert -n -f raw -O raw db {disk}
            nfs-cp noise nfs://10.0.1.2/files/noise
            {rclone} copyto noise :s3:photos/noise"
        );
        self.run(&script).map(drop)
    }

    /// Compares the disk, the share and the bucket at `server` with the host's own files.
    pub(super) fn compare(&self, server: usize) -> anyhow::Result<()> {
        let (disk, rclone) = (Self::url(server, "db"), Self::rclone(server));
        let script = format!(
            "qemu-img dd -f raw -O raw bs=1M count={} if={disk} of=back; cmp back db
            nfs-cat nfs://10.0.1.{server}/files/noise | cmp - noise
            {rclone} cat :s3:photos/noise | cmp - noise",
            NOISE_BYTES >> 20
        );
        self.run(&script).map(drop)
    }

    /// The body at `path` of the API of `server`.
    pub(super) fn get(&self, server: usize, path: &str) -> anyhow::Result<String> {
        self.run(&format!(
            "curl -fsS --cacert {SHARED}/ca.pem -H \"Authorization: Bearer $SECRET\" \
             https://10.0.1.{server}:7480{path}"
        ))
    }
}

fn form(servers: &mut Servers, host: &Host) -> anyhow::Result<()> {
    for server in SERVERS {
        servers.run_as(User::Root, server, COUNTERS)?;
    }
    servers.follow("The first node on two networks", 2)?;
    servers.follow("Further nodes on two networks", 2)?;
    servers.follow("Further nodes on two networks", 3)?;
    servers.wait_until_whole()?;
    wait_for_key(servers)?;
    servers.run(1, &format!("cp /etc/hedgerow/ca.pem {SHARED}"))?;
    let key = servers.ask("key create host")?;
    let token = servers.run(1, "hedgerow token create host --role viewer 2> /dev/null")?;
    let (id, secret, token) = (&key["id"], &key["secret"], token.trim());
    host.run(&format!(
        "export AWS_ACCESS_KEY_ID={id} AWS_SECRET_ACCESS_KEY={secret} SECRET={token}"
    ))?;
    servers.wait_until_healthy()
}

/// Fails unless `text` has each server's client address with `port`, and no replication address.
fn check_told(text: &str, port: &str) -> anyhow::Result<()> {
    let has = |server| text.contains(&format!("10.0.1.{server}{port}"));
    ensure!(SERVERS.into_iter().all(has), "a node is missing: {text}");
    ensure!(!text.contains("10.0.0."), "a replication address: {text}");
    Ok(())
}

fn check_addresses(servers: &mut Servers, host: &Host) -> anyhow::Result<()> {
    let printed = servers.follow("Which addresses clients are told", 2)?;
    check_told(&printed, ":3260")?;
    for (command, port) in [
        ("disk show db", ":3260"),
        ("disk show files", ""),
        ("bucket show photos", ":7900"),
    ] {
        check_told(&servers.ask(command)?.to_string(), port)?;
    }
    for server in SERVERS {
        let discovered = host.run(&format!("iscsi-ls iscsi://10.0.1.{server}"))?;
        check_told(&discovered, ":3260")?;
        check_told(&host.get(server, "/api/v1/disks/db")?, ":3260")?;
    }
    Ok(())
}

fn close_ports(servers: &mut Servers, host: &Host) -> anyhow::Result<()> {
    let reaches = |address: &str| {
        let connect = format!("timeout 2 bash -c ': < /dev/tcp/{address}/7100'");
        host.run(&connect).is_ok()
    };
    ensure!(!reaches("10.0.0.1") && !reaches("10.0.1.1"));
    host.run("ip route add 10.0.0.1 via 10.0.1.1")?;
    ensure!(reaches("10.0.0.1"), "the manual's warning is not true");
    for server in SERVERS {
        servers.follow_on("Close the ports", server)?;
    }
    ensure!(!reaches("10.0.0.1"), "the firewall lets the host through");
    host.run("ip route delete 10.0.0.1").map(drop)
}

/// What the servers have received on the replication network. Fails if one has received anything
/// from another on the client network.
fn replicated_bytes(servers: &Servers) -> anyhow::Result<u64> {
    let mut total = 0;
    for server in SERVERS {
        let listed = servers.run_as(User::Root, server, "nft --json list counters")?;
        let listed: Value = serde_json::from_str(&listed)?;
        let bytes = |name: &str| {
            let mut counters = list(&listed, "nftables").iter().map(|it| &it["counter"]);
            let found = counters.find(|counter| counter["name"] == name);
            found
                .and_then(|it| it["bytes"].as_u64())
                .context("no count")
        };
        ensure!(bytes("clients")? == 0, "node-{server}: {listed}");
        total += bytes("storage")?;
    }
    // Three protocols have written the file, and two of its three copies are on other nodes.
    ensure!(total >= 3 * 2 * NOISE_BYTES, "only {total} bytes");
    Ok(total)
}
