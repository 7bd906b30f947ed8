//! Every guard through every path (the table in `tests/guards`), with a client of each protocol.
//!
//! Two clusters of one node each: the second is where backups are restored among strangers.

use std::path::Path;
use std::process::Command;

use anyhow::Context as _;
use serde_json::{Map, Value};

use super::cluster::{Node, READY_TIMEOUT, ask_node, free_ports, program, wait_until, whole};
use super::s3::site::isolated;
use super::step;
use crate::ci::packages::object_clients;
use crate::repository;
use crate::run::expected;

const GATEWAYS: [&str; 6] = ["iscsi", "nbd", "nfs", "s3", "swift", "api"];

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    let python = step("install the clients", object_clients)?;
    let keys = folder.join("master.keys");
    expected(Command::new(program()).args(["kms", "keygen"]).arg(&keys))?;
    let (mut nodes, mut clusters) = (Vec::new(), Vec::new());
    for name in ["home", "away"] {
        let (node, addresses) = step("start a cluster", || start(&folder.join(name), &keys))?;
        nodes.push(node);
        clusters.push(addresses);
    }
    let mut pytest = isolated(folder, &python);
    pytest.args(["-m", "pytest", "-q", "--tb=short", "-p", "no:cacheprovider"]);
    pytest.arg(repository::root().join("tests/guards"));
    pytest.env("HEDGEROW", program());
    pytest.env("CLUSTERS", Value::Array(clusters).to_string());
    let output = step("the table", || expected(&mut pytest));
    let logs = || nodes.iter().map(Node::tail).collect::<Vec<_>>().join("\n");
    let output = output.with_context(logs)?;
    step("stop", || nodes.iter_mut().try_for_each(Node::terminate))?;
    let summary = output.lines().rfind(|line| line.contains(" passed"));
    Ok(summary.with_context(|| output.clone())?.to_owned())
}

/// A node with every gateway, and its addresses as `tests/guards/cluster.py` reads them.
fn start(folder: &Path, keys: &Path) -> anyhow::Result<(Node, Value)> {
    std::fs::create_dir(folder)?;
    let ports = free_ports(1 + GATEWAYS.len())?.into_iter();
    let addresses: Vec<String> = ports.map(|port| format!("127.0.0.1:{port}")).collect();
    let mut node = Node::configure(folder, 1, &addresses[..1], None)?;
    let mut described = Map::new();
    described.insert("rpc".into(), node.address.clone().into());
    for (gateway, listen) in GATEWAYS.into_iter().zip(&addresses[1..]) {
        node.append(&format!("[{gateway}]\nlisten = {listen:?}\n"))?;
        described.insert(gateway.into(), listen.clone().into());
    }
    node.append(&format!("[kms]\nfile = \"{}\"\n", keys.display()))?;
    node.start()?;
    let status = || ask_node(&node.address, &["status"]);
    wait_until(READY_TIMEOUT, status, |status| whole(status, 1))?;
    Ok((node, described.into()))
}
