//! Four nodes back a disk, a class and their metadata up by themselves. Then a node is lost with the only
//! copies of a disk, a file and an object.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use super::cluster::{Node, free_ports, program, wait_until, whole};
use super::s3::site::isolated;
use super::{image, qemu, step};
use crate::run::{collected, expected};

const LIMIT: Duration = Duration::from_secs(90);
/// The node in a data centre of its own.
const VICTIM: usize = 3;
/// Keeps the only copy there.
const EXPOSED: &str = "--replication-factor 1 --placement rack-aware --data-centres away";

struct Site {
    folder: PathBuf,
    nodes: Vec<Node>,
    /// The ports of the first node's iSCSI, NFS, S3 and API.
    ports: Vec<u16>,
    key: Value,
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
        let mut ports = free_ports(8)?;
        let address = |port: &u16| format!("127.0.0.1:{port}");
        let rpc = Vec::from_iter(ports.split_off(4).iter().map(address));
        let (keys, mut nodes) = (folder.join("master.keys"), Vec::new());
        expected(Command::new(program()).args(["kms", "keygen"]).arg(&keys))?;
        for number in 1..=4 {
            let portal = (number == 1).then(|| address(&ports[0]));
            let mut node = Node::configure(folder, number, &rpc, portal.as_deref())?;
            node.set_seeds(&rpc[..3])?;
            node.set_data_centre(if number == VICTIM + 1 { "away" } else { "here" })?;
            node.append(&format!("[kms]\nfile = {keys:?}\n"))?;
            if number == 1 {
                let [nfs, s3, api] = [1, 2, 3].map(|at| address(&ports[at]));
                node.append(&format!(
                    "[nfs]\nlisten = {nfs:?}\n[s3]\nlisten = {s3:?}\n\
                     [api]\nlisten = {api:?}\n"
                ))?;
            }
            node.start()?;
            nodes.push(node);
        }
        let (folder, key) = (folder.to_owned(), Value::Null);
        let mut site = Self {
            folder,
            nodes,
            ports,
            key,
        };
        wait_until(LIMIT, || site.ask("status"), |status| whole(status, 4))?;
        site.key = site.ask("key create test")?;
        Ok(site)
    }

    fn command(&self, line: &str) -> Command {
        let mut command = isolated(&self.folder, program());
        command
            .args(line.split(' '))
            .args(["--connect", &self.nodes[0].address]);
        command
    }

    fn ask(&self, line: &str) -> anyhow::Result<Value> {
        let text = expected(self.command(line).args(["--json", "--log", "error"]))?;
        serde_json::from_str(&text).context(text)
    }

    fn refused(&self, line: &str, cause: &str) -> anyhow::Result<()> {
        let ended = collected(&mut self.command(line))?;
        ensure!(
            !ended.status.success() && ended.text.contains(cause),
            "{line}: {}",
            ended.text
        );
        Ok(())
    }

    fn disk(&self, name: &str) -> String {
        format!(
            "iscsi://127.0.0.1:{}/iqn.2026-11.io.hedgerow:{name}/0",
            self.ports[0]
        )
    }

    fn file(&self, name: &str) -> String {
        format!(
            "nfs://127.0.0.1/files/{name}?nfsport={0}&mountport={0}",
            self.ports[1]
        )
    }

    fn rclone(&self, arguments: &str) -> anyhow::Result<String> {
        let mut command = isolated(&self.folder, "rclone");
        command.env(
            "AWS_ACCESS_KEY_ID",
            self.key["id"].as_str().context("no id")?,
        );
        command.env(
            "AWS_SECRET_ACCESS_KEY",
            self.key["secret"].as_str().context("no secret")?,
        );
        command.args(["--s3-provider=Other", "--s3-env-auth", "--s3-endpoint"]);
        expected(
            command
                .arg(format!("http://127.0.0.1:{}", self.ports[2]))
                .args(arguments.split(' ')),
        )
    }

    fn fill(&self) -> anyhow::Result<()> {
        std::fs::write(self.folder.join("noise"), image::noise(69, 2 << 20))?;
        self.ask("class create kept --replication-factor 3")?;
        self.ask("disk import noise db --class kept")?;
        self.ask(&format!("disk create thin 4MiB {EXPOSED}"))?;
        self.ask(&format!(
            "disk create files 1GiB --type nfs --export 127.0.0.1,no-root-squash {EXPOSED}"
        ))?;
        self.ask(&format!("bucket create photos {EXPOSED}"))?;
        qemu::io(&self.disk("thin"), &["write -P 7 1M 2M"])?;
        expected(isolated(&self.folder, "nfs-cp").args(["noise", &self.file("report")]))?;
        self.rclone("copyto noise :s3:photos/cats/one").map(drop)
    }

    /// Waits until `db` and the metadata have other last good backups than `before`.
    fn next_backups(&self, before: &[Value; 2]) -> anyhow::Result<[Value; 2]> {
        wait_until(
            LIMIT,
            || self.ask("backup schedule list"),
            |list| {
                let ids = [0, 1].map(|at| list["schedules"][at]["last_good"].clone());
                let is_new =
                    |at: usize| list["schedules"][at]["state"] == "ok" && ids[at] != before[at];
                (is_new(0) && is_new(1)).then(|| ids.clone())
            },
        )
    }

    fn schedule(&self) -> anyhow::Result<()> {
        std::fs::create_dir(self.folder.join("mount"))?;
        self.ask(&format!(
            "backup target add offsite {}/mount/repository",
            self.folder.display()
        ))?;
        let rule = "--target offsite --every 10s --keep-last 1";
        self.ask(&format!(
            "backup schedule set --class kept {rule} --encrypt"
        ))?;
        self.ask(&format!("backup schedule set --metadata {rule}"))?;
        self.refused("backup target remove offsite", "schedule remove")?;
        let first = self.next_backups(&[Value::Null, Value::Null])?;
        self.next_backups(&first)?;
        for (line, first) in ["backup metadata list offsite", "backup list offsite"]
            .iter()
            .zip(first)
        {
            wait_until(
                LIMIT,
                || self.ask(line),
                |list| {
                    let [backup] = &list["backups"].as_array()?[..] else {
                        return None;
                    };
                    (backup["id"] != first && backup["master_key"].is_string()).then_some(())
                },
            )?;
        }
        let shown = self.ask("disk show db")?;
        ensure!(shown["backup"]["last_good"].is_string(), "{shown}");
        Ok(())
    }

    fn unmount(&self) -> anyhow::Result<()> {
        let [mount, aside] = ["mount", "aside"].map(|name| self.folder.join(name));
        std::fs::rename(&mount, &aside)?;
        let has_alert = |status: &Value| {
            let mut alerts = status["alerts"].as_array()?.iter();
            alerts
                .any(|alert| alert["id"] == "backup_failed:db")
                .then_some(())
        };
        wait_until(LIMIT, || self.ask("status"), has_alert)?;
        let token = self.ask("token create metrics --role viewer")?;
        let scrape = || {
            let mut curl = isolated(&self.folder, "curl");
            curl.args([
                "--silent",
                "--oauth2-bearer",
                token["secret"].as_str().unwrap_or_default(),
            ]);
            expected(curl.arg(format!("http://127.0.0.1:{}/metrics", self.ports[3])))
                .map(Value::from)
        };
        let sample = "hedgerow_cluster_scheduled_backups{state=\"failed\"} 2";
        wait_until(LIMIT, scrape, |page| {
            page.as_str()?.contains(sample).then_some(())
        })?;
        Ok(std::fs::rename(aside, mount)?)
    }

    /// The name, the bytes under `key`, and the files or objects of each disk with damage.
    fn damage(&self, key: &str) -> anyhow::Result<Value> {
        let listed = self.ask("disk damage")?;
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
        self.nodes[VICTIM].kill()?;
        let is_all = |found: &Value| (*found == Self::all_damage()).then_some(());
        wait_until(LIMIT, || self.damage("unavailable_bytes"), is_all)?;
        self.refused("cluster remove node-4", "--accept-loss")?;
        self.refused("cluster remove node-4 --accept-loss", "--yes")?;
        self.refused("cluster remove node-2 --accept-loss --yes", "drain")?;
        self.refused("disk damage --accept-loss --nodes node-2 --yes", "is up")?;
        self.ask("cluster set rebuild-after 1s")?;
        let has_failed = |status: &Value| {
            let mut nodes = status["nodes"].as_array()?.iter();
            nodes.any(|node| node["failed"] == true).then_some(())
        };
        wait_until(LIMIT, || self.ask("status"), has_failed)?;
        // A node that is not named may only be switched off.
        self.ask("disk damage --accept-loss --yes")?;
        let found = self.damage("unavailable_bytes")?;
        ensure!(found == Self::all_damage(), "{found}");
        Ok(())
    }

    fn accept(&self) -> anyhow::Result<()> {
        for name in ["thin", "files", "photos"] {
            self.ask(&format!("disk set {name} --data-centres here"))?;
        }
        self.ask("cluster remove node-4 --accept-loss --yes")?;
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
        self.refused("backup create thin ./manual", "--skip-lost")?;
        self.refused("backup create thin ./retried", "--skip-lost")?;
        self.ask("backup create thin ./manual --skip-lost")?;
        let restored = self.ask("backup restore ./manual thin copy")?;
        ensure!(restored["backup"]["lost_bytes"] == 1 << 20, "{restored}");
        qemu::io(&self.disk("copy"), &["read -P 8 1M 1M", "read -P 0 2M 1M"])?;
        self.ask("disk export thin thin.raw --skip-lost")?;
        qemu::compare(&self.folder.join("thin.raw"), &self.disk("copy"), 4 << 20)?;
        qemu::io(&thin, &["write -P 9 2M 1M"])?;
        self.ask("backup create thin ./retried")?;
        self.rclone("copyto --ignore-times noise :s3:photos/cats/one")?;
        self.ask("disk delete files")?;
        let is_none = |found: &Value| found.as_array()?.is_empty().then_some(());
        wait_until(LIMIT, || self.damage("lost_bytes"), is_none)
    }

    fn restore(&self) -> anyhow::Result<()> {
        self.next_backups(&self.next_backups(&[Value::Null, Value::Null])?)?;
        self.ask("backup schedule remove --class kept")?;
        self.ask("backup schedule remove --metadata")?;
        self.ask("backup metadata verify offsite")?;
        self.ask("backup restore offsite db restored")?;
        qemu::compare(&self.folder.join("noise"), &self.disk("restored"), 2 << 20)
    }
}
