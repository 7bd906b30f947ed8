//! A disk over NVMe/TCP through three nodes, with the host in `tests/nvme`.
//!
//! Does not: run Linux's host, which `cargo xtask conformance nvme` does.

use std::path::Path;

use super::step;
use crate::cluster::Gateway::{Iscsi, Nbd, Nvme};
use crate::cluster::{CONVERGE_TIMEOUT, Cluster, isolated, program};
use crate::repository;
use crate::run::Background;

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    let plan = Cluster::plan(folder).serve(.., &[Iscsi, Nvme]);
    let mut cluster = step("start three nodes", || plan.serve(0, &[Nbd]).start())?;
    cluster.ask("disk create db 16MiB --block-size 512")?;
    let holder = &cluster.nodes[0];
    let mut python = isolated(folder, "python3");
    python.arg(repository::root().join("tests/nvme/paths.py"));
    python.args(cluster.nodes.iter().map(|node| node.endpoint(Nvme)));
    python.env("HEDGEROW", program());
    python.env("HEDGEROW_CONNECT", &holder.address);
    let other_urls = [holder.iscsi_url("db"), holder.nbd_url("db")];
    python.env("OTHER_URLS", other_urls.join(" "));
    let mut host = Background::start_talking("the host", &mut python)?;
    step(
        "discovery, I/O, reservations, resize, snapshot, bad PDUs",
        || host.wait_line("kill", CONVERGE_TIMEOUT),
    )?;
    let resumed = step("kill -9 the holder", || {
        cluster.nodes[0].kill()?;
        host.say("killed")?;
        host.wait_line("resumed ", CONVERGE_TIMEOUT)
    })?;
    host.finish(CONVERGE_TIMEOUT)?;
    step("stop", || cluster.stop())?;
    Ok(format!("I/O resumed {resumed}"))
}
