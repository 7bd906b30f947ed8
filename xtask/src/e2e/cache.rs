//! A client cache is warm after kill -9, and damage to it or its loss costs only speed.

use std::path::{Path, PathBuf};

use anyhow::ensure;
use serde_json::{Value, json};

use super::{qemu, step};
use crate::cluster::Cluster;
use crate::cluster::Gateway::Iscsi;

const MEBIBYTES: u64 = 4;
const BYTES: u64 = MEBIBYTES << 20;
const FOREIGN: &str = "not the cache's";

/// One node, with a cache in `device/cache`.
struct Site {
    cluster: Cluster,
    device: PathBuf,
}

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    let mut site = step("start a node with a cache", || Site::start(folder))?;
    let files = site.device.join("cache/hedgerow-cache");
    step("write a cached disk", || {
        site.cluster.ask(
            "disk create cached 64MiB --block-size 512 --replication-factor 1 --client-cache",
        )?;
        site.run("write")?;
        site.until(|cache| cache["used_bytes"].as_u64() > Some(BYTES))?;
        Ok(std::fs::write(files.join("notes.txt"), FOREIGN)?)
    })?;
    step("kill -9: every read is a hit", || {
        site.cluster.nodes[0].kill()?;
        site.cluster.nodes[0].start()?;
        site.until(|cache| cache["up"] == true)?;
        site.run("read")?;
        let cache = site.until(|cache| cache["hit_bytes"].as_u64() >= Some(BYTES))?;
        let is_clean = cache["miss_bytes"] == 0 && cache["problem"].is_null();
        ensure!(is_clean, "{cache}");
        Ok(())
    })?;
    step("damaged files: the same data, and a warning", || {
        damage(&files)?;
        site.run("read")?;
        site.warns("is degraded")
    })?;
    step("the device is gone: the same data, and a warning", || {
        site.cluster.nodes[0].kill()?;
        let aside = folder.join("unplugged");
        std::fs::rename(&site.device, &aside)?;
        site.cluster.nodes[0].start()?;
        site.run("read")?;
        site.warns("is not in use")?;
        Ok(std::fs::rename(&aside, &site.device)?)
    })?;
    step("it is back, with the file that is not its own", || {
        site.until(|cache| cache["up"] == true)?;
        ensure!(std::fs::read_to_string(files.join("notes.txt"))? == FOREIGN);
        site.cluster.nodes[0].terminate()
    })?;
    Ok(format!("{MEBIBYTES} MiB of hits after kill -9"))
}

/// Flips a bit in every 4 KiB of the data files.
fn damage(files: &Path) -> anyhow::Result<()> {
    for entry in std::fs::read_dir(files)? {
        let path = entry?.path();
        if path.extension().is_some_and(|kind| kind == "data") {
            let mut bytes = std::fs::read(&path)?;
            bytes.iter_mut().step_by(4096).for_each(|byte| *byte ^= 1);
            std::fs::write(&path, bytes)?;
        }
    }
    Ok(())
}

impl Site {
    fn start(folder: &Path) -> anyhow::Result<Self> {
        let device = folder.join("device");
        std::fs::create_dir(&device)?;
        let cache = json!({ "cache": { "directory": device.join("cache"), "size": "64MiB" } });
        let plan = Cluster::plan(folder).nodes(1).serve(0, &[Iscsi]);
        let cluster = plan.configure(0, |it| it.set(cache.clone())).start()?;
        Ok(Self { cluster, device })
    }

    /// Writes or reads a pattern in each MiB.
    fn run(&self, verb: &str) -> anyhow::Result<()> {
        let url = self.cluster.url("cached")?;
        let command = |at| format!("{verb} -P {} {at}M 1M", at + 1);
        let commands = Vec::from_iter((0..MEBIBYTES).map(command));
        let commands = Vec::from_iter(commands.iter().map(String::as_str));
        qemu::io(&url, &commands)
    }

    /// The cache in `status`, once it is as `accepts` wants.
    fn until(&self, accepts: impl Fn(&Value) -> bool) -> anyhow::Result<Value> {
        let cache = |status: &Value| Some(status["nodes"][0]["client_cache"].clone());
        self.cluster
            .wait_for("status", |all| cache(all).filter(&accepts))
    }

    fn warns(&self, text: &str) -> anyhow::Result<()> {
        self.until(|cache| cache["problem"].is_string())?;
        let status = self.cluster.ask("status")?;
        let has_warning = status["warnings"].to_string().contains(text);
        ensure!(has_warning && status["health"] == "ok", "{status}");
        Ok(())
    }
}
