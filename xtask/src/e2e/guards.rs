//! Every guard through every path (the table in `tests/guards`), with a client of each protocol.
//!
//! Two secured clusters of one node each: the second is where backups are restored among strangers.

use std::path::Path;
use std::process::Command;

use anyhow::Context as _;
use serde_json::{Value, json};

use super::step;
use crate::ci::packages::object_clients;
use crate::cluster::Gateway::{Api, Iscsi, Nbd, Nfs, Nvme, S3, Swift};
use crate::cluster::{Cluster, Gateway, isolated, program};
use crate::repository;
use crate::run::expected;

const GATEWAYS: [Gateway; 7] = [Iscsi, Nvme, Nbd, Nfs, S3, Swift, Api];

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    let python = step("install the clients", object_clients)?;
    let keys = folder.join("master.keys");
    expected(Command::new(program()).args(["kms", "keygen"]).arg(&keys))?;
    let mut clusters = Vec::new();
    for name in ["home", "away"] {
        let plan = Cluster::plan(&folder.join(name))
            .nodes(1)
            .serve(0, &GATEWAYS);
        let http = json!({ "https": false });
        let keys = json!({ "kms": { "file": keys }, "api": http, "s3": http, "swift": http });
        let mut plan = plan.secured().configure(0, |it| it.set(keys.clone()));
        if name == "away" {
            // A test replaces it with that of an outside authority.
            let file = folder.join("host-authorities.pem");
            std::fs::copy(folder.join("home/ca.pem"), &file)?;
            plan = plan.configure(0, |it| {
                it.set(json!({ "tls": { "host_authorities": file } }))
            });
        }
        clusters.push(step("start a cluster", || plan.start())?);
    }
    let mut pytest = isolated(folder, &python);
    pytest.args(["-m", "pytest", "-q", "--tb=short", "-p", "no:cacheprovider"]);
    pytest.arg(repository::root().join("tests/guards"));
    let modules = ["tests/nvme", "tests/applications"].map(|path| repository::root().join(path));
    pytest.env("PYTHONPATH", std::env::join_paths(modules)?);
    pytest.env("HEDGEROW", program());
    let described = clusters.iter().map(describe);
    pytest.env("CLUSTERS", Value::from_iter(described).to_string());
    let output = step("the table", || {
        std::thread::scope(|scope| {
            let table = scope.spawn(|| expected(&mut pytest));
            let recovered = recover_on_request(folder, &mut clusters[0], || table.is_finished());
            let output = table.join().expect("it does not panic");
            recovered.and(output)
        })
    })?;
    step("stop", || clusters.iter_mut().try_for_each(Cluster::stop))?;
    let summary = output.lines().rfind(|line| line.contains(" passed"));
    Ok(summary.with_context(|| output.clone())?.to_owned())
}

/// Recovers `cluster` when the table creates the file `recover`, and then removes that.
fn recover_on_request(
    folder: &Path,
    cluster: &mut Cluster,
    is_over: impl Fn() -> bool,
) -> anyhow::Result<()> {
    let request = folder.join("recover");
    while !request.exists() {
        if is_over() {
            return Ok(());
        }
        std::thread::sleep(std::time::Duration::from_millis(100));
    }
    let backups = folder.join("metadata-backups");
    cluster.ask(&format!("backup metadata create {}", backups.display()))?;
    cluster.nodes[0].terminate()?;
    cluster.nodes[0].arguments = &["--recovery"];
    cluster.nodes[0].start()?;
    cluster.ask(&format!(
        "recover apply --yes --metadata-backup {}",
        backups.display()
    ))?;
    cluster.nodes[0].terminate()?;
    cluster.nodes[0].arguments = &[];
    cluster.nodes[0].start()?;
    cluster.wait_until("recover finish --yes", |_| true)?;
    Ok(std::fs::remove_file(request)?)
}

/// The node's addresses, as `tests/guards/cluster.py` reads them.
fn describe(cluster: &Cluster) -> Value {
    let (node, credential) = (&cluster.nodes[0], cluster.folder.join("credential.pem"));
    let credential = ("credential", credential.display().to_string());
    let gateways = GATEWAYS.map(|gateway| (gateway.table(), node.endpoint(gateway)));
    Value::from_iter(
        gateways
            .into_iter()
            .chain([("rpc", node.address.clone()), credential]),
    )
}
