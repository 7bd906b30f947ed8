//! Two tenants run fio and boto3 through three nodes, of which one is killed (`tests/s3/billing.py`).

use std::path::Path;

use super::boto3;
use super::site::Site;
use crate::ci::packages::object_clients;
use crate::e2e::step;

pub(in crate::e2e) fn tell(folder: &Path) -> anyhow::Result<String> {
    let python = step("install the clients", object_clients)?;
    let mut site = step("start three nodes", || Site::start(folder))?;
    step("limit, count, and kill a node", || {
        boto3(&site, &python, "tests/s3/billing.py")
    })?;
    site.cluster.kill_all()?;
    let figures = std::fs::read_to_string(folder.join("figures.txt"))?;
    Ok(Vec::from_iter(figures.lines()).join("; "))
}
