//! Four nodes back a disk, a class and their metadata up by themselves. Then a node is lost with the only
//! copies of a disk, a file and an object.

use std::path::Path;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use super::{image, qemu, step};
use crate::cluster::Gateway::{Api, Iscsi, Nfs, S3};
use crate::cluster::{Cluster, isolated, wait_for, wait_until};
use crate::run::expected;

/// The node in a data centre of its own.
const VICTIM: usize = 3;
/// Keeps the only copy there.
const EXPOSED: &str = "--replication-factor 1 --placement rack-aware --data-centres away";

struct Site {
    cluster: Cluster,
}

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    let mut site = step("start four nodes", || Site::start(folder))?;
    step("write to disks, a share and a bucket", || site.fill())?;
    step("schedules make encrypted backups, and expire them", || {
        site.schedule()
    })?;
    step(
        "a target that has vanished raises an alert and a metric",
        || site.unmount(),
    )?;
    step("a node is lost, and the damage is listed", || site.lose())?;
    step("the loss is accepted, and overwrites heal", || {
        site.accept()
    })?;
    step("the schedules have gone on, and restore", || site.restore())?;
    Ok("4 nodes".into())
}

impl Site {
    fn start(folder: &Path) -> anyhow::Result<Self> {
        let plan = Cluster::plan(folder).nodes(4).key_file();
        let plan = plan
            .serve(0, &[Iscsi, Nfs, S3, Api])
            .configure(.., |config| {
                let name = if config.index == VICTIM {
                    "away"
                } else {
                    "here"
                };
                config.set(json!({ "location": { "data_centre": name } }));
            });
        plan.start().map(|cluster| Self { cluster })
    }

    fn disk(&self, name: &str) -> String {
        self.cluster.nodes[0].iscsi_url(name)
    }

    fn file(&self, name: &str) -> String {
        format!(
            "nfs://127.0.0.1/files/{name}?nfsport={0}&mountport={0}",
            self.cluster.nodes[0].port(Nfs)
        )
    }

    fn fill(&self) -> anyhow::Result<()> {
        std::fs::write(self.cluster.folder.join("noise"), image::noise(69, 2 << 20))?;
        self.cluster
            .ask("class create kept --replication-factor 3")?;
        self.cluster.ask("disk import noise db --class kept")?;
        self.cluster
            .ask(&format!("disk create thin 4MiB {EXPOSED}"))?;
        self.cluster.ask(&format!(
            "disk create files 1GiB --type nfs --export 127.0.0.1,no-root-squash,insecure {EXPOSED}"
        ))?;
        self.cluster
            .ask(&format!("bucket create photos {EXPOSED}"))?;
        qemu::io(&self.disk("thin"), &["write -P 7 1M 2M"])?;
        expected(isolated(&self.cluster.folder, "nfs-cp").args(["noise", &self.file("report")]))?;
        self.cluster.rclone("copyto noise :s3:photos/cats/one")
    }

    /// Waits until `db` and the metadata have other last good backups than `before`.
    fn next_backups(&self, before: &[Value; 2]) -> anyhow::Result<[Value; 2]> {
        self.cluster.wait_for("backup schedule list", |list| {
            let ids = [0, 1].map(|at| list["schedules"][at]["last_good"].clone());
            let is_new =
                |at: usize| list["schedules"][at]["state"] == "ok" && ids[at] != before[at];
            (is_new(0) && is_new(1)).then(|| ids.clone())
        })
    }

    fn schedule(&self) -> anyhow::Result<()> {
        std::fs::create_dir(self.cluster.folder.join("mount"))?;
        self.cluster.ask(&format!(
            "backup target add offsite {}/mount/repository",
            self.cluster.folder.display()
        ))?;
        let rule = "--target offsite --every 10s --keep-last 1";
        self.cluster.ask(&format!(
            "backup schedule set --class kept {rule} --encrypt"
        ))?;
        self.cluster
            .ask(&format!("backup schedule set --metadata {rule}"))?;
        self.cluster
            .refused("backup target remove offsite", "schedule remove --metadata")?;
        let first = self.next_backups(&[Value::Null, Value::Null])?;
        self.next_backups(&first)?;
        for (line, first) in ["backup metadata list offsite", "backup list offsite"]
            .iter()
            .zip(first)
        {
            self.cluster.wait_for(line, |list| {
                let [backup] = &list["backups"].as_array()?[..] else {
                    return None;
                };
                (backup["id"] != first && backup["master_key"].is_string()).then_some(())
            })?;
        }
        let shown = self.cluster.ask("disk show db")?;
        ensure!(shown["backup"]["last_good"].is_string(), "{shown}");
        Ok(())
    }

    fn unmount(&self) -> anyhow::Result<()> {
        let [mount, aside] = ["mount", "aside"].map(|name| self.cluster.folder.join(name));
        std::fs::rename(&mount, &aside)?;
        let has_alert = |status: &Value| {
            let mut alerts = status["alerts"].as_array()?.iter();
            alerts
                .any(|alert| alert["id"] == "backup_failed:db")
                .then_some(())
        };
        self.cluster.wait_for("status", has_alert)?;
        let token = self.cluster.token("metrics", "viewer")?;
        let sample = "hedgerow_cluster_scheduled_backups{state=\"failed\"} 2";
        wait_until(|| Ok(self.cluster.metrics(0, &token)?.contains(sample))).context(sample)?;
        Ok(std::fs::rename(aside, mount)?)
    }

    /// The name, the bytes under `key`, and the files or objects of each disk with damage.
    fn damage(&self, key: &str) -> anyhow::Result<Value> {
        let listed = self.cluster.ask("disk damage")?;
        let all = listed["damage"].as_array().context("no damage")?.iter();
        Ok(all
            .map(|one| json!([one["name"], one[key], one["names"]]))
            .collect())
    }

    fn all_damage() -> Value {
        json!([
            ["files", 2 << 20, ["/report"]],
            ["photos", 2 << 20, ["cats/one"]],
            ["thin", 2 << 20, null]
        ])
    }

    fn lose(&mut self) -> anyhow::Result<()> {
        self.cluster.nodes[VICTIM].kill()?;
        let is_all = |found: &Value| (*found == Self::all_damage()).then_some(());
        wait_for(|| self.damage("unavailable_bytes"), is_all)?;
        self.cluster
            .refused("cluster remove node-4", "--accept-loss")?;
        self.cluster
            .refused("cluster remove node-4 --accept-loss", "--yes")?;
        self.cluster
            .refused("cluster remove node-2 --accept-loss --yes", "drain")?;
        self.cluster
            .refused("disk damage --accept-loss --nodes node-2 --yes", "is up")?;
        self.cluster.ask("cluster set rebuild-after 1s")?;
        let has_failed = |status: &Value| {
            let mut nodes = status["nodes"].as_array()?.iter();
            nodes.any(|node| node["failed"] == true).then_some(())
        };
        self.cluster.wait_for("status", has_failed)?;
        // A node that is not named may only be switched off.
        self.cluster.ask("disk damage --accept-loss --yes")?;
        let found = self.damage("unavailable_bytes")?;
        ensure!(found == Self::all_damage(), "{found}");
        Ok(())
    }

    fn accept(&self) -> anyhow::Result<()> {
        for name in ["thin", "files", "photos"] {
            self.cluster
                .ask(&format!("disk set {name} --data-centres here"))?;
        }
        self.cluster
            .ask("cluster remove node-4 --accept-loss --yes")?;
        let found = self.damage("lost_bytes")?;
        ensure!(found == Self::all_damage(), "{found}");
        let thin = self.disk("thin");
        ensure!(
            qemu::io(&thin, &["read 1M 4k"]).is_err(),
            "a lost block was read"
        );
        qemu::io(
            &thin,
            &["read -P 0 0 1M", "write -P 8 1M 1M", "read -P 8 1M 1M"],
        )?;
        self.cluster
            .refused("backup create thin ./manual", "--skip-lost")?;
        self.cluster
            .refused("backup create thin ./retried", "--skip-lost")?;
        self.cluster
            .ask("backup create thin ./manual --skip-lost")?;
        let restore = "backup restore ./manual thin copy";
        self.cluster.refused(restore, "--skip-damaged")?;
        let restored = self.cluster.ask(&format!("{restore} --skip-damaged"))?;
        ensure!(restored["backup"]["lost_bytes"] == 1 << 20, "{restored}");
        qemu::io(&self.disk("copy"), &["read -P 8 1M 1M", "read -P 0 2M 1M"])?;
        self.cluster.ask("disk export thin thin.raw --skip-lost")?;
        qemu::compare(
            &self.cluster.folder.join("thin.raw"),
            &self.disk("copy"),
            4 << 20,
        )?;
        qemu::io(&thin, &["write -P 9 2M 1M"])?;
        self.cluster.ask("backup create thin ./retried")?;
        self.cluster
            .rclone("copyto --ignore-times noise :s3:photos/cats/one")?;
        self.cluster.ask("disk delete files --force --purge")?;
        // The snapshot of the backup with zeros has the loss until the next backup replaces it.
        let found = self.damage("lost_bytes")?;
        ensure!(found.to_string().contains("thin@backup-"), "{found}");
        self.cluster.ask("backup create thin ./manual")?;
        let is_none = |found: &Value| found.as_array()?.is_empty().then_some(());
        wait_for(|| self.damage("lost_bytes"), is_none)
    }

    fn restore(&self) -> anyhow::Result<()> {
        self.next_backups(&self.next_backups(&[Value::Null, Value::Null])?)?;
        self.cluster.ask("backup schedule remove --class kept")?;
        self.cluster.ask("backup schedule remove --metadata")?;
        self.cluster.ask("backup metadata verify offsite")?;
        self.cluster.ask("backup restore offsite db restored")?;
        qemu::compare(
            &self.cluster.folder.join("noise"),
            &self.disk("restored"),
            2 << 20,
        )
    }
}
