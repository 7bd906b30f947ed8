//! What applications need of S3, on three nodes: temporary credentials, imported keys and events.
//!
//! The tests in `tests/applications` run their own OpenID Connect issuer and webhooks.

use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use serde_json::{Value, json};

use super::step;
use crate::ci::packages::virtual_environment;
use crate::cluster::Gateway::{Api, S3};
use crate::cluster::{Cluster, free_ports, isolated, program};
use crate::repository;
use crate::run::expected;

/// Between two looks for a request to kill a node. Uploads go on meanwhile.
const POLL_PAUSE: Duration = Duration::from_millis(20);

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    let python = step("install the clients", || {
        virtual_environment("applications")
    })?;
    let issuer_port = free_ports(1)?[0];
    let issuer =
        json!({ "url": format!("http://127.0.0.1:{issuer_port}"), "audience": "hedgerow" });
    let plan = Cluster::plan(folder).key_file().serve(.., &[S3, Api]);
    let plan = plan.configure(.., |it| it.set(json!({ "s3": { "issuers": [issuer] } })));
    let mut cluster = step("start three nodes", || plan.start())?;
    let mut pytest = isolated(folder, &python);
    pytest.args(["-m", "pytest", "-q", "--tb=short", "-p", "no:cacheprovider"]);
    pytest.arg(repository::root().join("tests/applications"));
    pytest.envs([
        ("HEDGEROW", program().display().to_string()),
        ("NODES", describe(&cluster).to_string()),
        ("ISSUER_PORT", issuer_port.to_string()),
        // Also for the clients that an SDK creates by itself, which would otherwise call Amazon.
        ("AWS_ENDPOINT_URL", cluster.nodes[0].http_url(S3)),
    ]);
    let output = step("boto3, pyiceberg and webhooks", || {
        std::thread::scope(|scope| {
            let tests = scope.spawn(|| expected(&mut pytest));
            let killed = kill_on_request(folder, &mut cluster, || tests.is_finished());
            let output = tests.join().expect("it does not panic");
            killed.and(output)
        })
    })?;
    step("stop", || cluster.stop())?;
    let summary = output.lines().rfind(|line| line.contains(" passed"));
    Ok(summary.with_context(|| output.clone())?.to_owned())
}

/// Kills the node whose name the tests write to the file `kill`, and then removes that file.
fn kill_on_request(
    folder: &Path,
    cluster: &mut Cluster,
    is_over: impl Fn() -> bool,
) -> anyhow::Result<()> {
    let request = folder.join("kill");
    while !request.exists() {
        if is_over() {
            return Ok(());
        }
        std::thread::sleep(POLL_PAUSE);
    }
    let index = cluster.index_of(&std::fs::read_to_string(&request)?)?;
    cluster.nodes[index].kill()?;
    Ok(std::fs::remove_file(request)?)
}

/// The nodes, as `tests/applications/nodes.py` reads them.
fn describe(cluster: &Cluster) -> Value {
    Value::from_iter(cluster.nodes.iter().map(|node| {
        let (s3, api) = (node.endpoint(S3), node.endpoint(Api));
        json!({ "name": node.name, "rpc": node.address, "s3": s3, "api": api })
    }))
}
