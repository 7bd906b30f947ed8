//! [`Site`]: one secured cluster with a master key of its own, and the clients of its first node.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use crate::ci::packages::object_clients;
use crate::cluster::Gateway::{Api, Iscsi, Nbd, Nfs, S3};
use crate::cluster::{
    CONVERGE_TIMEOUT, Cluster, Node, isolated, list, text, wait_until, wait_while_running,
};
use crate::e2e::loop_disk::LoopDisk;
use crate::repository;
use crate::run::{Background, collected, expected, limited, signal_group};

/// A refusal takes milliseconds. A gateway that waited for the disk would take longer than this.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(20);

pub(super) struct Site {
    pub(super) cluster: Cluster,
    python: PathBuf,
}

impl Site {
    /// Its class `local` has these flags.
    pub(super) fn start(folder: &Path, nodes: usize, class: &str) -> anyhow::Result<Self> {
        let python = object_clients()?;
        let plan = Cluster::plan(folder).nodes(nodes).secured().key_file();
        let cluster = plan.serve(0, &[Iscsi, Nbd, Nfs, S3, Api]).start()?;
        cluster.ask(&format!("class create local {class}"))?;
        Ok(Self { cluster, python })
    }

    pub(super) fn node(&self) -> &Node {
        &self.cluster.nodes[0]
    }

    pub(super) fn kill(&mut self) -> anyhow::Result<()> {
        self.cluster.nodes.iter_mut().try_for_each(Node::kill)
    }

    pub(super) fn restart(&mut self) -> anyhow::Result<()> {
        self.cluster.nodes.iter_mut().try_for_each(Node::start)?;
        self.cluster.wait_until_whole()
    }

    /// Waits until `holds` for the mirror, and returns the mirror.
    pub(super) fn await_mirror(&self, holds: impl Fn(&Value) -> bool) -> anyhow::Result<Value> {
        let shown = self
            .cluster
            .wait_until("mirror show shop", |it| holds(&it["mirror"]));
        Ok(shown?["mirror"].take())
    }

    pub(super) fn await_state(&self, role: &str, state: &str) -> anyhow::Result<Value> {
        self.await_mirror(|mirror| mirror["role"] == role && mirror["state"] == state)
    }

    /// The body of a page of the API server.
    pub(super) fn get(&self, path: &str, token: &str) -> anyhow::Result<String> {
        let mut curl = isolated(&self.cluster.folder, "curl");
        curl.args(["-fsS", "--cacert", "ca.pem", "--oauth2-bearer", token]);
        expected(curl.arg(format!("https://{}{path}", self.node().endpoint(Api))))
    }

    fn nfs_url(&self, share: &str) -> String {
        let port = self.node().port(Nfs);
        format!("nfs://127.0.0.1/{share}?nfsport={port}&mountport={port}")
    }

    /// Mounts the ext4 of `disk`, once the gateway has learnt that it may serve the disk.
    pub(super) fn mount(&self, disk: &str, is_new: bool) -> anyhow::Result<LoopDisk> {
        await_success("nbdinfo", &self.node().nbd_url(disk))?;
        LoopDisk::mount_export(self.node().port(Nbd), disk, &self.cluster.folder, is_new)
    }

    /// Mounts the disk whose name ends in `suffix`, once the share and the bucket are served too.
    pub(super) fn open(&self, suffix: &str) -> anyhow::Result<LoopDisk> {
        self.await_share(suffix)?;
        wait_until(|| Ok(self.run(suffix, "probe")?["owner"] == 200))?;
        self.mount(&format!("db{suffix}"), false)
    }

    pub(super) fn await_share(&self, suffix: &str) -> anyhow::Result<()> {
        await_success("nfs-ls", &self.nfs_url(&format!("files{suffix}")))
    }

    /// A demotion bars a host whose session had not ended in order.
    pub(super) fn admit_barred(&self) -> anyhow::Result<()> {
        let shown = self.cluster.ask("disk show db")?;
        for client in list(&shown["disk"], "refused_clients") {
            self.cluster
                .ask(&format!("disk admit db {}", text(client, "")?))?;
        }
        Ok(())
    }

    /// Verifies all records, and returns the description of each batch.
    pub(super) fn read(&self, suffix: &str) -> anyhow::Result<Value> {
        let disk = self.open(suffix)?;
        let found = self.run(suffix, "read")?;
        disk.unmount().map(|()| found)
    }

    /// libiscsi, libnbd and libnfs must fail, and not hang.
    pub(super) fn check_hosts_refused(&self) -> anyhow::Result<()> {
        for (client, url) in [
            ("iscsi-readcapacity16", self.node().iscsi_url("db")),
            ("nbdinfo", self.node().nbd_url("db")),
            ("nfs-ls", self.nfs_url("files")),
        ] {
            let finished = collected(limited(REFUSAL_TIMEOUT, client).arg(url))?;
            // The codes between are those of `timeout` and of signals. libnfs exits with -errno.
            let is_refused = matches!(finished.status.code(), Some(1..124 | 193..));
            ensure!(is_refused, "{client} was not refused: {finished:?}");
        }
        Ok(())
    }

    pub(super) fn check_all_refused(&self) -> anyhow::Result<()> {
        self.check_hosts_refused()?;
        let statuses = self.run("", "probe")?;
        let is_refused = |who| statuses[who].as_u64() >= Some(400);
        ensure!(is_refused("owner") && is_refused("anybody"), "{statuses}");
        Ok(())
    }

    fn application(&self, suffix: &str, line: &str) -> anyhow::Result<Command> {
        let mut command = self.cluster.s3_client(&self.python)?;
        command.arg(repository::root().join("tests/mirror/clients.py"));
        command.env("S3", format!("https://{}", self.node().endpoint(S3)));
        command.env("NFS_PORT", self.node().port(Nfs).to_string());
        command.env("SUFFIX", suffix).args(line.split(' '));
        Ok(command)
    }

    /// Runs `clients.py LINE` on the share and the bucket whose names end in `suffix`.
    pub(super) fn run(&self, suffix: &str, line: &str) -> anyhow::Result<Value> {
        let text = expected(&mut self.application(suffix, line)?)?;
        serde_json::from_str(text.lines().next().unwrap_or_default()).context(text)
    }

    pub(super) fn start_load(&self) -> anyhow::Result<Load> {
        let mut command = self.application("", "write load 1000000")?;
        Ok(Load {
            writer: Background::start("the load", &mut command)?,
            done: self.cluster.folder.join("load.done"),
        })
    }
}

fn await_success(client: &str, url: &str) -> anyhow::Result<()> {
    wait_until(|| expected(limited(CONVERGE_TIMEOUT, client).arg(url)).map(|_| true))
}

/// Writes the batch `load` until it is dropped.
pub(super) struct Load {
    writer: Background,
    done: PathBuf,
}

impl Load {
    /// Waits for three more acknowledged records, and returns the count of all.
    pub(super) fn advance(&self) -> anyhow::Result<u64> {
        let count = || self.done.metadata().map_or(0, |file| file.len());
        let wanted = count() + 3;
        wait_while_running(
            || self.writer.must_run(),
            || Ok(json!(count())),
            |count| count.as_u64().filter(|count| *count >= wanted),
        )
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        // Its nfs-cp would reconnect for ever.
        drop(signal_group(self.writer.pid(), "KILL"));
    }
}
