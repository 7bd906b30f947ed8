//! Two tenants run fio and boto3 through three nodes, of which one is killed (`tests/s3/billing.py`).

use std::path::Path;
use std::time::Duration;

use super::pytest;
use super::site::Site;
use crate::ci::packages::object_clients;
use crate::e2e::step;
use crate::run::Background;

/// Only bounds a hang.
const TIMEOUT: Duration = Duration::from_secs(400);

pub(in crate::e2e) fn tell(folder: &Path) -> anyhow::Result<String> {
    let python = step("install the clients", object_clients)?;
    let mut site = step("start three nodes", || Site::start(folder))?;
    let mut command = pytest(&site, &python, "tests/s3/billing.py")?;
    let mut tests = Background::start("pytest", command.arg("--capture=no"))?;
    step("limit and count", || {
        tests.wait_line("kill node-3", TIMEOUT)
    })?;
    step("kill a node under load", || site.cluster.nodes[2].kill())?;
    step("count again", || tests.finish(TIMEOUT))?;
    step("stop", || site.cluster.stop())?;
    let figures = std::fs::read_to_string(folder.join("figures.txt"))?;
    Ok(Vec::from_iter(figures.lines()).join("; "))
}
