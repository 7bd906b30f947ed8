//! Three processes; a disk in use, a share and a bucket are deleted with their snapshots, every
//! node is killed, and all three are undeleted and read back by real clients.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use super::{image, qemu, step};
use crate::cluster::Gateway::{Iscsi, Nfs, S3};
use crate::cluster::{Cluster, Node, isolated, list, same_trees, text, wait_until};
use crate::run::{Background, expected};

const IMAGE_BYTES: u64 = 48 << 20;
/// What the disk has in its snapshots `first` and `second`, and at its deletion.
const EDITIONS: [u64; 3] = [0, 1, 2];

struct Site {
    cluster: Cluster,
    /// One for each of [`EDITIONS`].
    images: Vec<PathBuf>,
}

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    let mut site = step("start three nodes", || Site::start(folder))?;
    step("write ext4, a file and objects, with snapshots", || {
        site.fill()
    })?;
    step("a hold and a host each need --force", || site.delete_disk())?;
    step("no client reaches what is in the trash", || {
        site.delete_rest()
    })?;
    step("kill -9 every node", || site.crash())?;
    step("the disk and its snapshots are equal", || {
        site.undelete_disk()
    })?;
    step("so are the share and the bucket", || site.undelete_rest())?;
    step("a purge needs a word, and frees the pools", || site.purge())?;
    Ok("3 nodes".into())
}

fn names(listed: &Value, key: &str) -> Vec<String> {
    let name = |item: &Value| Some(item["name"].as_str()?.to_owned());
    let mut names = Vec::from_iter(list(listed, key).iter().filter_map(name));
    names.sort();
    names
}

impl Site {
    fn start(folder: &Path) -> anyhow::Result<Self> {
        let cluster = Cluster::plan(folder).serve(0, &[Iscsi, Nfs, S3]).start()?;
        let make = |edition| image::make_with(&cluster.folder, edition, IMAGE_BYTES, 1);
        let images = EDITIONS.map(make).into_iter().collect::<Result<_, _>>()?;
        Ok(Self { cluster, images })
    }

    fn disk(&self, name: &str) -> String {
        self.cluster.nodes[0].iscsi_url(name)
    }

    fn file(&self, path: &str) -> String {
        let port = self.cluster.nodes[0].port(Nfs);
        format!("nfs://127.0.0.1/{path}?nfsport={port}&mountport={port}")
    }

    fn nfs_copy(&self, from: &str, to: &str) -> anyhow::Result<()> {
        expected(isolated(&self.cluster.folder, "nfs-cp").args([from, to])).map(drop)
    }

    fn fill(&self) -> anyhow::Result<()> {
        let (cluster, folder) = (&self.cluster, &self.cluster.folder);
        cluster.ask("disk create db 48MiB")?;
        for (image, snapshot) in self.images.iter().zip(["first", "second"]) {
            qemu::copy(image, &self.disk("db"))?;
            cluster.ask(&format!("snapshot create db {snapshot}"))?;
        }
        qemu::copy(&self.images[2], &self.disk("db"))?;

        std::fs::write(folder.join("noise"), image::noise(7, 3 << 20))?;
        cluster.ask("share create files 1GiB --export 127.0.0.1,no-root-squash,insecure")?;
        self.nfs_copy("noise", &self.file("files/report"))?;
        cluster.ask("snapshot create files first")?;

        image::copy_sources(&folder.join("objects"), "docs/decisions/")?;
        cluster.ask("bucket create photos --partitions 2")?;
        cluster.rclone("sync objects :s3:photos")?;
        cluster.ask("snapshot create photos first")?;
        cluster.rclone("copyto noise :s3:photos/later")
    }

    fn delete_disk(&self) -> anyhow::Result<()> {
        let cluster = &self.cluster;
        cluster.ask("snapshot hold db first --by legal")?;
        cluster.refused("disk delete db --yes", "legal")?;
        cluster.ask("snapshot release db first --by legal")?;

        let mut command = Command::new("qemu-io");
        command.args(["-f", "raw", &self.disk("db")]);
        let mut host = Background::start_talking("qemu-io", &mut command)?;
        host.say("read 0 4k")?;
        cluster.wait_until("disk show db", |shown| {
            !list(&shown["disk"], "clients").is_empty()
        })?;
        cluster.refused("disk delete db --yes", "--force")?;
        let said = expected(&mut cluster.command("disk delete db --force"))?;
        ensure!(said.contains("hedgerow disk undelete db --id "), "{said}");
        host.kill()
    }

    fn delete_rest(&self) -> anyhow::Result<()> {
        let cluster = &self.cluster;
        cluster.ask("share delete files --force")?;
        cluster.refused("bucket delete photos", "--force")?;
        let deleted = cluster.ask("bucket delete photos --force")?;
        ensure!(deleted["trash"]["expires_at"].is_string(), "{deleted}");
        let listed = cluster.ask("disk list")?;
        ensure!(listed["disks"] == json!([]), "{listed}");
        wait_until(|| Ok(qemu::io(&self.disk("db"), &["read 0 4k"]).is_err()))?;
        wait_until(|| Ok(cluster.rclone("lsf :s3:photos").is_err()))?;
        let status = expected(&mut cluster.command("status"))?;
        ensure!(status.contains("in the trash"), "{status}");
        Ok(())
    }

    fn crash(&mut self) -> anyhow::Result<()> {
        let nodes = &mut self.cluster.nodes;
        nodes.iter_mut().try_for_each(Node::kill)?;
        nodes.iter_mut().try_for_each(Node::spawn)?;
        (nodes.iter_mut()).try_for_each(|node| node.wait_line("ready").map(drop))?;
        self.cluster.wait_until_whole()?;
        let listed = self.cluster.ask("trash list")?;
        let kept = names(&listed, "trash");
        ensure!(kept == ["db", "files", "photos"], "{listed}");
        let read = self.nfs_copy(&self.file("files/report"), "deleted");
        ensure!(read.is_err(), "a share in the trash is served");
        Ok(())
    }

    fn undelete_disk(&self) -> anyhow::Result<()> {
        let cluster = &self.cluster;
        cluster.ask("disk undelete db")?;
        let shown = cluster.ask("disk show db")?;
        let barred = text(&shown, "/disk/refused_clients/0").context("its host is barred")?;
        cluster.ask(&format!("disk admit db {barred}"))?;
        qemu::compare(&self.images[2], &self.disk("db"), IMAGE_BYTES)?;
        for (image, source) in self.images.iter().zip(["db@first", "db@second", "db"]) {
            cluster.ask(&format!("disk export {source} back.raw"))?;
            let back = cluster.folder.join("back.raw");
            image::check(&back)?;
            qemu::same(image, &back).context(source)?;
            std::fs::remove_file(back)?;
        }
        Ok(())
    }

    fn undelete_rest(&self) -> anyhow::Result<()> {
        let (cluster, folder) = (&self.cluster, &self.cluster.folder);
        cluster.refused("share undelete photos", "bucket undelete")?;
        cluster.ask("share create files 1GiB")?;
        cluster.refused("share undelete files", "--as")?;
        cluster.ask("share undelete files --as kept")?;
        cluster.ask("disk clone kept@first earlier")?;
        for share in ["kept", "earlier"] {
            self.nfs_copy(&self.file(&format!("{share}/report")), share)?;
            qemu::same(&folder.join("noise"), &folder.join(share))?;
        }

        cluster.ask("bucket undelete photos")?;
        cluster.ask("disk clone photos@first album")?;
        cluster.rclone("copy :s3:album album")?;
        same_trees(&folder.join("objects"), &folder.join("album"))?;
        std::fs::copy(folder.join("noise"), folder.join("objects/later"))?;
        cluster.rclone("copy :s3:photos photos")?;
        same_trees(&folder.join("objects"), &folder.join("photos"))
    }

    fn purge(&self) -> anyhow::Result<()> {
        let cluster = &self.cluster;
        // Its last host has only just logged out.
        qemu::io(&self.disk("db"), &["read 0 4k"])?;
        cluster.ask("disk delete db --purge")?;
        cluster.refused("disk undelete db", "trash")?;
        for name in names(&cluster.ask("disk list")?, "disks") {
            cluster.ask(&format!("disk delete {name} --force"))?;
        }
        cluster.refused("trash purge --all", "--yes")?;
        cluster.ask("trash purge --all --yes")?;
        let listed = cluster.ask("trash list")?;
        ensure!(listed["trash"] == json!([]), "{listed}");
        (cluster.wait_until("scrub", |scrub| scrub["blobs_total"] == 0)).map(drop)
    }
}
