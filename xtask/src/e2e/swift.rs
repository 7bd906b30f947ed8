//! Swift with python-swiftclient (the tests in `tests/swift`), through two of three nodes.
//!
//! The tests run their own small Keystone, over HTTPS.

use std::path::Path;
use std::process::Command;

use anyhow::Context as _;

use super::cluster::{Node, READY_TIMEOUT, ask_node, free_ports, program, wait_until, whole};
use super::s3::site::isolated;
use super::step;
use crate::ci::packages::object_clients;
use crate::repository;
use crate::run::expected;

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    let python = step("install the clients", object_clients)?;
    let ports = free_ports(6)?;
    let addresses = ports.iter().map(|port| format!("127.0.0.1:{port}"));
    let addresses: Vec<String> = addresses.collect();
    let (rpc, swift, keystone) = (&addresses[..3], &addresses[3..5], &addresses[5]);
    let mut nodes = step("start three nodes", || start(folder, rpc, swift, keystone))?;
    let mut pytest = isolated(folder, &python);
    pytest.args(["-m", "pytest", "-q", "--tb=short", "-p", "no:cacheprovider"]);
    pytest.arg(repository::root().join("tests/swift"));
    pytest.envs([
        ("HEDGEROW", program().display().to_string()),
        ("HEDGEROW_CONNECT", rpc[0].clone()),
        (
            "SWIFT_URLS",
            format!("http://{} http://{}", swift[0], swift[1]),
        ),
        ("KEYSTONE_PORT", ports[5].to_string()),
    ]);
    let output = step("python-swiftclient", || expected(&mut pytest));
    let logs = || nodes.iter().map(Node::tail).collect::<Vec<_>>().join("\n");
    let output = output.with_context(logs)?;
    step("stop", || nodes.iter_mut().try_for_each(Node::terminate))?;
    let summary = output.lines().rfind(|line| line.contains(" passed"));
    Ok(summary.with_context(|| output.clone())?.to_owned())
}

fn start(
    folder: &Path,
    rpc: &[String],
    swift: &[String],
    keystone: &str,
) -> anyhow::Result<Vec<Node>> {
    let arguments = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 \
                     -keyout keystone.key -out keystone.crt -subj /CN=keystone \
                     -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE";
    let mut openssl = Command::new("openssl");
    expected(openssl.args(arguments.split(' ')).current_dir(folder))?;
    let mut nodes = Vec::new();
    for index in 0..rpc.len() {
        let mut node = Node::configure(folder, index + 1, rpc, None)?;
        if let Some(listen) = swift.get(index) {
            node.append(&format!(
                "[swift]\n\
                 listen = {listen:?}\n\
                 [swift.keystone]\n\
                 url = \"https://{keystone}/v3\"\n\
                 user = \"swift\"\n\
                 password = \"service-secret\"\n\
                 ca_file = \"keystone.crt\"\n\
                 reader_roles = [\"reader\"]\n\
                 tenants = {{ MAPPED = \"acme\" }}\n"
            ))?;
        }
        node.start()?;
        nodes.push(node);
    }
    let status = || ask_node(&rpc[0], &["status"]);
    wait_until(READY_TIMEOUT, status, |status| whole(status, rpc.len()))?;
    Ok(nodes)
}
