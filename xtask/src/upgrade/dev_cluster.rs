//! [`DevCluster`]: runs a script's actions on `hedgerow dev`, and compares it with the [`Model`].

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};

use super::cli::Cli;
use super::clients::Clients;
use super::metadata_backup;
use super::model::{Contents, Model};
use super::script::Action::{
    self, AddPools, Await, AwaitFlush, Backup, BackupMetadata, CloneOf, Create, CreateBucket,
    CreateLimitedKey, CreateOpenShare, CreateShare, Delete, DeleteObject, Discard, Duplicate,
    KillDuringWrites, PutFile, PutObject, Rename, Resize, Restart, Restore, SetXattr, Snapshot,
    SplitShard, Write,
};
use super::script::{COMPRESSIBLE, STAGED_WRITE_BYTES};
use crate::cluster::{CONVERGE_TIMEOUT, Dev, DevStart, free_ports, wait_for};
use crate::e2e::qemu;
use crate::run::{Background, collected, expected, limited};

/// From this feature level on, `dev` has both `--nfs` and `--s3`.
const LEVEL_SHARES: u64 = 9;
/// From this feature level on, files have extended attributes.
const LEVEL_XATTRS: u64 = 15;

/// `hedgerow dev` of either build, on `data` below a folder.
pub(crate) struct DevCluster {
    pub(crate) dev: Dev,
    program: PathBuf,
    folder: PathBuf,
    address: String,
    portal: String,
    pub(super) clients: Clients,
    /// The backups made since its start, by disk. `backup restore` cannot find the newest by name
    /// if this machine's clock is behind the one that wrote the fixture.
    backup_ids: BTreeMap<&'static str, String>,
    /// The feature level at which its store was written.
    level: u64,
}

impl DevCluster {
    /// Starts it on ports that are free now. Nodes that moved find each other through their seeds.
    pub(crate) fn start(level: u64, program: &Path, folder: &Path) -> anyhow::Result<Self> {
        let (data, ports) = (folder.join("data"), free_ports(6)?);
        let addresses: Vec<String> = ports
            .iter()
            .map(|port| format!("127.0.0.1:{port}"))
            .collect();
        let (portal, nodes) = (&addresses[0], &addresses[1..4]);
        std::fs::create_dir_all(&data)?;
        std::fs::write(
            data.join("dev.toml"),
            format!("rpc = {nodes:?}\niscsi = {portal:?}\n"),
        )?;
        let mut start = DevStart {
            program: program.to_owned(),
            ..DevStart::new(&data, ports[0])
        };
        if level >= LEVEL_SHARES {
            let gateways = ["--nfs", &addresses[4], "--s3", &addresses[5]];
            start.arguments = gateways.map(str::to_owned).into();
        }
        let cluster = Self {
            dev: start.start()?,
            program: program.to_owned(),
            folder: folder.to_owned(),
            address: nodes[0].clone(),
            portal: portal.clone(),
            clients: Clients {
                folder: folder.to_owned(),
                nfs_port: ports[4],
                s3_port: ports[5],
            },
            backup_ids: BTreeMap::new(),
            level,
        };
        cluster.cli().wait_whole()?;
        Ok(cluster)
    }

    pub(crate) fn cli(&self) -> Cli<'_> {
        Cli {
            program: &self.program,
            address: &self.address,
        }
    }

    pub(crate) fn url(&self, disk: &str) -> anyhow::Result<String> {
        self.cli().url(disk, &self.portal)
    }

    /// Does `action` to the cluster and to the model.
    pub(crate) fn perform(&mut self, action: Action, model: &mut Model) -> anyhow::Result<()> {
        model.apply(action)?;
        let ask = |words: &[&str]| self.cli().ask(words).map(drop);
        let backups = self.dev.directory.join("backups").display().to_string();
        match action {
            Create(disk, size, options) => {
                ask(&[&["disk", "create", disk, &size.to_string()], options].concat())
            }
            Write(disk, offset, length, period) => {
                self.write(disk, offset, length, &model.pattern(period))
            }
            Duplicate(disk, offset, length, period) => {
                self.write(disk, offset, length, &model.pattern(period))?;
                let shown = self.cli().ask(&["disk", "show", disk])?;
                let saved = shown["savings"]["deduplication_bytes"].as_u64();
                ensure!(saved > Some(0), "nothing was deduplicated: {shown}");
                Ok(())
            }
            Discard(disk, offset, length) => {
                qemu::io(&self.url(disk)?, &[&format!("discard {offset} {length}")])
            }
            Resize(disk, size) => {
                ask(&["disk", "resize", disk, &size.to_string(), "--yes"])?;
                self.await_size(disk, size)
            }
            Delete(disk) => ask(&["disk", "delete", disk]),
            Rename(disk, new) => ask(&["disk", "rename", disk, new]),
            CreateShare(name, options) => {
                let share = ["--type=nfs", "--export=127.0.0.1,no-root-squash"];
                ask(&[&["disk", "create", name, "1GiB"], &share[..], options].concat())
            }
            CreateOpenShare(name) => ask(&["share", "create", name, "1GiB"]),
            Action::TrustRoot(name) => {
                ask(&["disk", "set", name, "--export=127.0.0.1,no-root-squash"])
            }
            PutFile(share, name, length) => self.clients.put_file(share, name, &model.body(length)),
            SetXattr(share, file, name, length) => {
                self.clients
                    .xattrs(share)?
                    .set(file, name, &model.body(length))
            }
            CreateBucket(name, options) => self.create_bucket(name, options),
            CreateLimitedKey(bucket) => self.create_limited_key(bucket),
            PutObject(name, key, length) => self.put_object(name, key, length, model),
            DeleteObject(bucket, key) => self.clients.s3(&["delete", bucket, key]),
            Snapshot(snapshot) => ask(&["snapshot", "create", snapshot]),
            CloneOf(snapshot, new) => ask(&["disk", "clone", snapshot, new]),
            Backup(name) => self.back_up(name, &backups),
            Restore(name, new) => {
                let backup = self.backup_ids.get(name).map_or(name, String::as_str);
                ask(&["backup", "restore", &backups, backup, new])
            }
            BackupMetadata => self.back_up_metadata(),
            SplitShard => ask(&["shard", "split", "1"]),
            AddPools => self.add_pools(),
            Restart => {
                self.dev.interrupt()?;
                *self = Self::start(self.level, &self.program, &self.folder)?;
                Ok(())
            }
            AwaitFlush => self.await_flush(&model.label()),
            Await(state) => state.wait(self),
            KillDuringWrites(disk, offset, count) => {
                self.kill_during_writes(disk, offset, count, &model.pattern(COMPRESSIBLE))
            }
            Action::KillDuringSplit(shard) => self.kill_during_split(shard),
        }
    }

    fn back_up(&mut self, name: &'static str, repository: &str) -> anyhow::Result<()> {
        let created = self.cli().ask(&["backup", "create", name, repository])?;
        let id = created["backup"]["id"].as_str().context("no backup.id")?;
        self.backup_ids.insert(name, id.into());
        Ok(())
    }

    /// Adds a metadata backup, and verifies all in the repository.
    fn back_up_metadata(&self) -> anyhow::Result<()> {
        let repository = self.dev.directory.join(metadata_backup::REPOSITORY);
        for command in ["create", "verify"] {
            self.cli()
                .ask(&["backup", "metadata", command, &repository.to_string_lossy()])?;
        }
        Ok(())
    }

    fn add_pools(&self) -> anyhow::Result<()> {
        for node in ["node-1", "node-2", "node-3"] {
            std::fs::create_dir(self.dev.directory.join(node).join("pool-1"))?;
            let options = ["--capacity=1GiB", "--residence=flash"];
            self.cli()
                .ask(&[&["pool", "add", node, "pool-1"], &options[..]].concat())?;
        }
        Ok(())
    }

    fn await_flush(&self, label: &str) -> anyhow::Result<()> {
        let end = Instant::now() + CONVERGE_TIMEOUT;
        while !self.all_hold("extents", label)? {
            ensure!(Instant::now() < end, "the write is in no extent segment");
            std::thread::sleep(Duration::from_millis(200));
        }
        Ok(())
    }

    fn kill_during_writes(
        &mut self,
        disk: &str,
        offset: u64,
        count: u64,
        pattern: &[u8],
    ) -> anyhow::Result<()> {
        std::fs::write(self.folder.join("pattern"), pattern)?;
        // Line buffering shows each acknowledgement at once.
        let mut qemu = Command::new("stdbuf");
        qemu.args(["-oL", "qemu-io", "-f", "raw", "-t", "unsafe"]);
        let offsets = (0..count).map(|index| offset + index * STAGED_WRITE_BYTES);
        for at in offsets.clone() {
            qemu.args(["-c", &format!("write -s pattern {at} {STAGED_WRITE_BYTES}")]);
        }
        qemu.arg(self.url(disk)?).current_dir(&self.folder);
        let mut qemu = Background::start("qemu-io", &mut qemu)?;
        for at in offsets {
            let acknowledged = format!("/{STAGED_WRITE_BYTES} bytes at offset {at}");
            qemu.wait_line(&acknowledged, qemu::COPY_TIMEOUT)?;
        }
        self.dev.process.kill()
    }

    /// The root's leader logs each step of a split before it proposes that step.
    fn kill_during_split(&mut self, shard: &str) -> anyhow::Result<()> {
        let mut split = Command::new(&self.program);
        split.args(["shard", "split", shard, "--connect", &self.address]);
        let split = Background::start("shard split", &mut split)?;
        let end = Instant::now() + CONVERGE_TIMEOUT;
        while !self.dev.process.tail().contains(": SplitCopied") {
            ensure!(Instant::now() < end, "nothing was copied{}", split.tail());
            std::thread::sleep(Duration::from_millis(1));
        }
        self.dev.process.kill()?;
        ensure!(
            !self.has_opened_shard()?,
            "the new shard opened before the kill; run this again"
        );
        Ok(())
    }

    /// Whether any start in this folder has logged that the new shard of a split opens.
    pub(super) fn has_opened_shard(&self) -> anyhow::Result<bool> {
        holds(&self.folder.join("logs"), ": ShardOpened")
    }

    /// If the object gets server-side encryption, this checks that no file has its plaintext.
    fn put_object(
        &self,
        bucket: &str,
        key: &str,
        length: usize,
        model: &Model,
    ) -> anyhow::Result<()> {
        self.clients.put_object(bucket, key, &model.body(length))?;
        if key.starts_with("sse-") {
            let is_readable = holds(&self.dev.directory, &model.label())?;
            ensure!(!is_readable, "{key} is stored in plaintext");
        }
        Ok(())
    }

    fn write(&self, disk: &str, offset: u64, length: u64, pattern: &[u8]) -> anyhow::Result<()> {
        // qemu-io splits its commands at spaces, so the file's name must not have any.
        std::fs::write(self.folder.join("pattern"), pattern)?;
        let mut qemu = limited(qemu::COPY_TIMEOUT, "qemu-io");
        qemu.args([
            "-f",
            "raw",
            "-c",
            &format!("write -s pattern {offset} {length}"),
        ]);
        let said = expected(qemu.arg(self.url(disk)?).current_dir(&self.folder))?;
        ensure!(
            said.contains(&format!("wrote {length}/{length} ")),
            "qemu-io: {said}"
        );
        Ok(())
    }

    fn create_bucket(&self, name: &str, options: &[&str]) -> anyhow::Result<()> {
        if !self.clients.access_key().exists() {
            let key = self.cli().ask(&["key", "create", "fixture"])?;
            std::fs::write(self.clients.access_key(), key.to_string())?;
        }
        let create = ["bucket", "create", name, "--partitions=2"];
        self.cli().ask(&[&create, options].concat())?;
        self.clients.s3(&["enable", name])
    }

    fn create_limited_key(&self, bucket: &str) -> anyhow::Result<()> {
        let limit = format!("--bucket={bucket}/shared/");
        let key = self.cli().ask(&["key", "create", "limited", &limit])?;
        Ok(std::fs::write(self.clients.limited_key(), key.to_string())?)
    }

    /// The portal may report the former size for a moment after `disk resize` has returned.
    fn await_size(&self, disk: &str, size: u64) -> anyhow::Result<()> {
        let mut qemu = limited(CONVERGE_TIMEOUT, "qemu-img");
        qemu.args(["info", "-f", "raw", "--output=json", &self.url(disk)?]);
        let info = || Ok(serde_json::from_str(&expected(&mut qemu)?)?);
        wait_for(info, |info| (info["virtual-size"] == size).then_some(()))
    }

    /// Whether every node has `text` in a file of its pool's folder `kind`.
    pub(super) fn all_hold(&self, kind: &str, text: &str) -> anyhow::Result<bool> {
        for node in 1..=3 {
            let files = self
                .dev
                .directory
                .join(format!("node-{node}/pool-0/{kind}"));
            if !holds(&files, text)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The cluster has exactly the model's disks, shares and buckets, and every byte of them.
    pub(crate) fn compare(&self, model: &Model) -> anyhow::Result<()> {
        let mut listed: BTreeMap<_, _> = self.cli().disks()?.into_iter().collect();
        let mut buckets = BTreeMap::new();
        if self.clients.access_key().exists() {
            buckets = self.clients.buckets()?;
        }
        for (name, contents) in model.live() {
            let listed_size = listed.remove(name);
            match contents {
                Contents::Disk(size) => {
                    ensure!(
                        listed_size == Some(*size),
                        "{name} has {listed_size:?} bytes instead of {size}"
                    );
                    let mut qemu = limited(qemu::COPY_TIMEOUT, "qemu-img");
                    qemu.args(["compare", "-f", "raw", "-F", "raw"]);
                    expected(qemu.arg(model.image(name)).arg(self.url(name)?))?;
                }
                Contents::Share(files) => {
                    let found = self.clients.files(name, self.level >= LEVEL_XATTRS)?;
                    ensure!(found == *files, "{name} differs; it has {:?}", found.keys());
                }
                Contents::Bucket(objects) => {
                    let found = buckets.remove(name).with_context(|| format!("no {name}"))?;
                    ensure!(
                        found == *objects,
                        "{name} differs; it has {:?}",
                        found.keys()
                    );
                }
            }
        }
        let surplus: Vec<_> = listed.keys().chain(buckets.keys()).collect();
        ensure!(surplus.is_empty(), "{surplus:?} should not exist");
        Ok(())
    }
}

/// Whether a file below `folder` contains `text`.
pub(super) fn holds(folder: &Path, text: &str) -> anyhow::Result<bool> {
    let mut grep = Command::new("grep");
    grep.env("LC_ALL", "C").args(["-rqF", text]).arg(folder);
    Ok(collected(&mut grep)?.status.success())
}
