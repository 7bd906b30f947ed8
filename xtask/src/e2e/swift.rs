//! Swift with python-swiftclient (the tests in `tests/swift`), through two of three nodes.
//!
//! The tests run their own small Keystone, over HTTPS.

use std::path::Path;

use anyhow::Context as _;
use serde_json::json;

use super::step;
use crate::ci::packages::object_clients;
use crate::cluster::Gateway::Swift;
use crate::cluster::{Cluster, free_ports, isolated, make_certificate, program};
use crate::repository;
use crate::run::expected;

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    let python = step("install the clients", object_clients)?;
    let keystone_port = free_ports(1)?[0];
    let mut cluster = step("start three nodes", || start(folder, keystone_port))?;
    let urls = [0, 1].map(|index| cluster.nodes[index].http_url(Swift));
    let mut pytest = isolated(folder, &python);
    pytest.args(["-m", "pytest", "-q", "--tb=short", "-p", "no:cacheprovider"]);
    pytest.arg(repository::root().join("tests/swift"));
    pytest.envs([
        ("HEDGEROW", program().display().to_string()),
        ("HEDGEROW_CONNECT", cluster.nodes[0].address.clone()),
        ("SWIFT_URLS", urls.join(" ")),
        ("KEYSTONE_PORT", keystone_port.to_string()),
    ]);
    let output = step("python-swiftclient", || expected(&mut pytest))?;
    step("stop", || cluster.stop())?;
    let summary = output.lines().rfind(|line| line.contains(" passed"));
    Ok(summary.with_context(|| output.clone())?.to_owned())
}

fn start(folder: &Path, keystone_port: u16) -> anyhow::Result<Cluster> {
    let options = "-addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE";
    make_certificate(folder, "keystone", options)?;
    let plan = Cluster::plan(folder).configure(0..2, |config| {
        config.serve(&[Swift]);
        config.set(json!({ "swift": { "keystone": {
            "url": format!("https://127.0.0.1:{keystone_port}/v3"),
            "user": "swift",
            "password": "service-secret",
            "ca_file": "keystone.crt",
            "reader_roles": ["reader"],
            "tenants": { "MAPPED": "acme" },
        } } }));
    });
    plan.start()
}
