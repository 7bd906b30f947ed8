//! A node that may not open a part of its first pool, as after a run as root, exits and names the
//! cure. No other drive takes over, so a disk of one copy is whole after `chown -R`.

use std::path::Path;
use std::process::Command;

use anyhow::ensure;

use super::{qemu, step};
use crate::cluster::Gateway::Nbd;
use crate::cluster::{Account, Cluster, Pool, list};
use crate::run::{collected, expected};

/// The node with two pools.
const VICTIM: usize = 2;
/// The disk has a block in so many containers, so that the victim's first pool has some.
const CONTAINERS: u64 = 24;

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    let plan = Cluster::plan(folder).accounts().serve(0, &[Nbd]);
    let plan = plan.configure(VICTIM, |config| {
        config.pools = ["pool-0", "pool-1"].map(|it| Pool::new(it, "2GiB")).into();
    });
    let mut cluster = plan.prepare()?;
    step("write a disk of one copy", || {
        cluster.nodes.iter_mut().try_for_each(|node| node.start())?;
        cluster.wait_until("status", |status| status["health"] == "ok")?;
        cluster.open_new_disks()?;
        cluster.ask(&format!(
            "disk create lone {CONTAINERS}GiB --replication-factor 1"
        ))?;
        cluster.url("lone")?;
        each_container(&cluster, "write")?;
        cluster.nodes[VICTIM].terminate()
    })?;
    let pool = cluster.nodes[VICTIM].data_directory.join("pool-0");
    let mut count = 0;
    for entry in pool.read_dir()? {
        let entry = entry?;
        let name = format!("{} belongs to root", entry.file_name().display());
        step(&name, || refuses(&mut cluster, &entry.path()))?;
        count += 1;
    }
    step("the node returns with its id and its data", || {
        cluster.nodes[VICTIM].start()?;
        let status = cluster.wait_until("status", |status| status["health"] == "ok")?;
        ensure!(list(&status, "nodes").len() == 3, "{status}");
        each_container(&cluster, "read")
    })?;
    cluster.stop()?;
    Ok(format!("{count} refused starts, and no takeover"))
}

/// Gives `path` to root for one start of the victim.
fn refuses(cluster: &mut Cluster, path: &Path) -> anyhow::Result<()> {
    let give = |user: u32| {
        expected(
            Command::new("chown")
                .arg("-R")
                .arg(user.to_string())
                .arg(path),
        )
    };
    give(0)?;
    let node = &mut cluster.nodes[VICTIM];
    let end = node.run_to_end()?;
    let is_refused = !end.status.success() && end.text.contains("`chown -R`");
    ensure!(is_refused, "{}: {}", end.status, end.text);
    let nested = node.data_directory.join("pool-1/system-1");
    ensure!(!nested.exists(), "another drive took over: {}", end.text);
    let config = cluster.nodes[VICTIM].config_file.clone();
    let mut doctor = Command::new(&cluster.nodes[VICTIM].program);
    doctor.arg("doctor").env("HOME", &cluster.folder);
    let found = collected(doctor.env("HEDGEROW_CONFIG", config))?.text;
    ensure!(found.contains("the node's user cannot open"), "{found}");
    give(Account::SERVICE.0).map(drop)
}

fn each_container(cluster: &Cluster, verb: &str) -> anyhow::Result<()> {
    let commands = (0..CONTAINERS).map(|index| format!("{verb} -P {} {index}G 1M", index + 1));
    let commands = Vec::from_iter(commands);
    let url = cluster.nodes[0].nbd_url("lone");
    qemu::io(&url, &Vec::from_iter(commands.iter().map(String::as_str)))
}
