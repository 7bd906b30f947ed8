//! The Proxmox VE plug-in, as its package installs it, against three nodes with TLS.
//!
//! The tests are in `tests/proxmox`, with stand-ins for the few parts of Proxmox that it calls.
//! They run in taint mode, as Proxmox's daemons do.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use super::step;
use crate::cluster::Gateway::{Api, Iscsi};
use crate::cluster::{Cluster, Node, list, make_certificate, text};
use crate::run::{expected, limited};
use crate::{dist, repository};

/// Each wait of a test has a limit of its own; this one ends a test that hangs.
const TEST_TIMEOUT: Duration = Duration::from_secs(300);
/// Each has storages of its own, so they run side by side.
const INDEPENDENT_TESTS: [&str; 6] = [
    "volumes.t",
    "snapshots.t",
    "exports.t",
    "streams.t",
    "settings.t",
    "lost-answers.t",
];

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    step("make and unpack the package", || {
        let package = dist::proxmox::make(folder)?;
        let mut unpack = Command::new("dpkg-deb");
        expected(unpack.arg("-x").args([package, folder.join("package")]))
    })?;
    let plan = Cluster::plan(folder).nodes(3).secured();
    let cluster = plan.serve(.., &[Api, Iscsi]).start()?;
    let variables = variables(folder, &cluster)?;
    step(
        "volumes, snapshots, streams, settings and lost answers",
        || prove(folder, &variables, &INDEPENDENT_TESTS),
    )?;
    step("one node hangs, and then all", || {
        // A warning says so while a group could not do without one of the nodes.
        cluster.wait_until("status", |status| list(status, "warnings").is_empty())?;
        prove(folder, &variables, &["outage.t"])
    })?;
    Ok(format!("{} test files", INDEPENDENT_TESTS.len() + 1))
}

/// Creates the tokens, and returns what the tests must know of the cluster.
fn variables(folder: &Path, cluster: &Cluster) -> anyhow::Result<Vec<(&'static str, String)>> {
    cluster.ask("tenant create acme --quota 32MiB")?;
    let tenant = cluster.ask("token create acme --tenant acme")?;
    make_certificate(folder, "other", "-addext subjectAltName=DNS:other")?;
    let file = |name: &str| folder.join(name).display().to_string();
    let of_nodes =
        |value: &dyn Fn(&Node) -> String| Vec::from_iter(cluster.nodes.iter().map(value)).join(",");
    let pids = cluster.nodes.iter().map(|node| Ok(node.pid()?.to_string()));
    let pids: Vec<String> = pids.collect::<anyhow::Result<_>>()?;
    Ok(vec![
        ("HEDGEROW_API", of_nodes(&|node| node.endpoint(Api))),
        ("HEDGEROW_CA_FILE", file("ca.pem")),
        ("HEDGEROW_TOKEN", cluster.token("proxmox", "operator")?),
        ("HEDGEROW_VIEWER_TOKEN", cluster.token("viewer", "viewer")?),
        ("HEDGEROW_TENANT_TOKEN", text(&tenant, "/secret")?),
        ("NODE_PIDS", pids.join(",")),
        ("NODE_PORTALS", of_nodes(&|node| node.endpoint(Iscsi))),
        ("OTHER_CA_FILE", file("other.crt")),
    ])
}

fn prove(folder: &Path, variables: &[(&str, String)], tests: &[&str]) -> anyhow::Result<()> {
    let sources = repository::root().join("tests/proxmox");
    let mut prove = limited(TEST_TIMEOUT, "prove");
    prove.current_dir(folder).envs(variables.iter().cloned());
    prove.args([
        "--norc",
        "-T",
        "--timer",
        "--jobs",
        &tests.len().to_string(),
    ]);
    prove.arg("-I").arg(folder.join("package/usr/share/perl5"));
    prove.arg("-I").arg(sources.join("lib"));
    prove.args(tests.iter().map(|test| sources.join(test)));
    expected(&mut prove).map(drop)
}
