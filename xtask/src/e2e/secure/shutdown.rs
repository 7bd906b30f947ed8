//! A whole cluster is shut down and started, by the manual.
//!
//! Three nodes have no spare one for a third copy, so a disk with two copies shows whether anything
//! is rebuilt. The last step has it rebuilt, which proves that the checks would have noticed.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use serde_json::Value;

use super::manual::{SERVERS, Servers};
use super::networks::Host;
use super::rejoin::POSTDATE;
use super::{KEY_FILE, NODE_CREDENTIAL, share_authority};
use crate::cluster::{User, list, wait_for, wait_until};
use crate::e2e::step;

/// The setting before the runbook raises it, so that a node need not be minutes late.
const SHORT_DELAY: &str = "cluster set rebuild-after 5s";
/// How long the late node stays down: three times that setting.
const LATENESS: Duration = Duration::from_secs(15);
/// What the host writes meanwhile. The late node's share of the disk with two copies is about 5 MiB.
const MISSED_BYTES: u64 = 1 << 20;

pub(super) fn tell(servers: &mut Servers, host: &Host) -> anyhow::Result<()> {
    servers.ask("disk create twice 32GiB --replication-factor 2 --allow-ip any")?;
    use_every_gibibyte(host, "write")?;
    servers.ask(SHORT_DELAY)?;
    step("the runbook names a host that is still connected", || {
        find_connected(servers, host)
    })?;
    let placed = step("the cluster is shut down", || power_down(servers))?;
    step("two nodes start and serve, and the third is late", || {
        start_without_third(servers, host)
    })?;
    step("all data is equal, and nothing was rebuilt", || {
        start(servers, 3)?;
        servers.wait_until_whole()?;
        servers.wait_until_healthy()?;
        servers.follow("Allow rebuilds again", 2)?;
        SERVERS.into_iter().try_for_each(|it| host.compare(it))?;
        use_every_gibibyte(host, "read")?;
        let now = placement(servers)?;
        ensure!(now == placed, "copies have moved: {placed:?}, {now:?}");
        let fetched = [fetched(host, 1)?, fetched(host, 2)?, fetched(host, 3)?];
        let is_catch_up = fetched[..2] == [0, 0] && fetched[2] <= 2 * MISSED_BYTES;
        ensure!(is_catch_up, "the nodes have fetched {fetched:?} bytes");
        Ok(())
    })?;
    step("it starts with expired certificates and late keys", || {
        long_outage(servers, host)
    })?;
    step("a node that does not return is rebuilt and removed", || {
        lose_third(servers, host)
    })
}

/// Writes or verifies a pattern in each GiB of the disk with two copies, so in many containers.
fn use_every_gibibyte(host: &Host, verb: &str) -> anyhow::Result<()> {
    let commands = (0..32).map(|gib| format!(" -c '{verb} -P {} {gib}G 256k'", gib + 1));
    let (commands, url) = (String::from_iter(commands), Host::url(1, "twice"));
    host.run(&format!("qemu-io -f raw {commands} {url}"))
        .map(drop)
}

/// How many containers of the disk with two copies each node has.
fn placement(servers: &Servers) -> anyhow::Result<Vec<(String, u64)>> {
    let shown = servers.ask("disk show twice")?;
    let copies = list(&shown["copies"], "nodes");
    let count = |it: &Value| Some((it["name"].to_string(), it["containers"].as_u64()?));
    let counts = Vec::from_iter(copies.iter().filter_map(count));
    ensure!(counts.len() == SERVERS.len(), "{shown}");
    Ok(counts)
}

/// The bytes that `server` has fetched for rebuilds and catch-up since it started.
fn fetched(host: &Host, server: usize) -> anyhow::Result<u64> {
    let metrics = host.get(server, "/metrics")?;
    let is_it = |line: &&str| line.starts_with("hedgerow_rebuild_fetched_bytes_total");
    let line = metrics.lines().find(is_it).context("no such metric")?;
    Ok(line.rsplit(' ').next().unwrap_or_default().parse()?)
}

fn third_node(servers: &Servers) -> anyhow::Result<Value> {
    let status = servers.ask("status")?;
    let found = list(&status, "nodes")
        .iter()
        .find(|it| it["name"] == "node-3");
    found.cloned().context("node-3 is not listed")
}

fn find_connected(servers: &mut Servers, host: &Host) -> anyhow::Result<()> {
    let url = Host::url(2, "db");
    host.run(&format!(
        "qemu-io -f raw -c 'read 0 4k' -c 'sleep 150000' {url} &> /dev/null & export SESSION=$!"
    ))?;
    wait_until(|| Ok(servers.follow("Stop the hosts", 2)?.contains("db iqn.")))?;
    host.run("kill $SESSION")?;
    wait_until(|| Ok(!servers.follow("Stop the hosts", 2)?.contains("db iqn.")))
}

/// Returns the [`placement`] before the shutdown.
fn power_down(servers: &mut Servers) -> anyhow::Result<Vec<(String, u64)>> {
    let is_quiet = |status: &Value| {
        let is_placed = status["under_replicated_bytes"] == 0 && status["misplaced_bytes"] == 0;
        (is_placed && status["health"] == "ok" && list(status, "activities").is_empty())
            .then_some(())
    };
    wait_for(|| servers.ask("status"), is_quiet)?;
    servers.follow("Check the cluster", 2)?;
    let placed = placement(servers)?;
    servers.follow("Suspend rebuilds", 2)?;
    for server in SERVERS {
        servers.follow_on("Stop each server", server)?;
        // This checks that the node has stopped cleanly, also without a quorum.
        servers.stop(server)?;
    }
    Ok(placed)
}

/// Does not wait until the node serves, since the first one cannot.
fn start(servers: &mut Servers, server: usize) -> anyhow::Result<()> {
    for line in servers.lines("Start each server")? {
        servers.run_as(User::Administrator, server, &line.text)?;
        servers.note_followed(&line);
    }
    Ok(())
}

fn start_without_third(servers: &mut Servers, host: &Host) -> anyhow::Result<()> {
    start(servers, 2)?;
    start(servers, 1)?;
    servers.follow("Wait for the cluster", 2)?;
    wait_until(|| Ok(third_node(servers)?["state"] == "down"))?;
    let down_since = Instant::now();
    host.compare(1)?;
    let url = Host::url(1, "db");
    host.run(&format!(
        "qemu-io -f raw -c 'write -s noise 1M {MISSED_BYTES}' {url}
        qemu-io -f raw -c 'write -s noise 1M {MISSED_BYTES}' db"
    ))?;
    wait_until(|| Ok(down_since.elapsed() >= LATENESS))?;
    let late = third_node(servers)?;
    ensure!(late["state"] == "down" && late["failed"] == false, "{late}");
    Ok(())
}

fn long_outage(servers: &mut Servers, host: &Host) -> anyhow::Result<()> {
    let authority = share_authority(servers)?;
    power_down(servers)?;
    let backdate = POSTDATE.replace("date 2099", "date 2020");
    for server in SERVERS {
        let files = format!("NODE={NODE_CREDENTIAL} AUTHORITY='{authority}'");
        servers.run(server, &format!("{files}\n{backdate}"))?;
        let node = "hedgerow node --config /etc/hedgerow/node.toml";
        servers.refused(server, node, "expired")?;
    }
    for server in [1, 2] {
        servers.run(server, &format!("mv {KEY_FILE} {KEY_FILE}.away"))?;
        let bring = format!("sudo install -m 600 -o ann {authority} authority.pem");
        servers.run_as(User::Administrator, server, &bring)?;
        servers.follow_on("Certificates without a majority", server)?;
        start(servers, server)?;
    }
    let lacks_keys = |status: &Value| {
        let mut alerts = list(status, "alerts").iter();
        alerts
            .any(|it| it["kind"] == "key_unavailable")
            .then_some(())
    };
    wait_for(|| servers.ask("status"), lacks_keys)?;
    for server in [1, 2] {
        servers.run(server, &format!("mv {KEY_FILE}.away {KEY_FILE}"))?;
    }
    wait_for(|| host.compare(1).map(|()| Value::Null), |_| Some(()))?;
    servers.follow("The certificate of a late node", 3)?;
    servers.wait_until_whole()?;
    servers.wait_until_healthy()?;
    host.compare(3)
}

fn lose_third(servers: &mut Servers, host: &Host) -> anyhow::Result<()> {
    let fetched_by_both = || anyhow::Ok(fetched(host, 1)? + fetched(host, 2)?);
    let before = fetched_by_both()?;
    servers.ask(SHORT_DELAY)?;
    servers.stop(3)?;
    wait_until(|| Ok(third_node(servers)?["failed"] == true))?;
    wait_until(|| Ok(fetched_by_both()? > before + 2 * MISSED_BYTES))?;
    servers.follow("A node does not return", 2)?;
    use_every_gibibyte(host, "read")?;
    host.compare(2)
}
