//! The kernel's ext4 on the disk `demo`, snapshotted while files are created, synced and removed.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};

use super::Site;
use crate::cluster::CONVERGE_TIMEOUT;
use crate::e2e::image;
use crate::e2e::loop_disk::{LoopDisk, need_root};
use crate::run::{Background, collected, expected, limited};

/// Files that are durable before the snapshot is asked for, and that are written after it.
const FILES_BEFORE: u64 = 8;
const FILES_AFTER: u64 = 2;
const FILE_BYTES: usize = 10_000;

/// Returns how many files the snapshot had to hold.
pub(super) fn tell(site: &Site, folder: &Path) -> anyhow::Result<u64> {
    need_root()?;
    let disk = LoopDisk::mount_export(site.nbd_port, "demo", folder, true)?;
    let mut fio = Background::start(
        "fio",
        limited(CONVERGE_TIMEOUT, "fio")
            .args(LOAD)
            .current_dir(&disk.mount),
    )?;
    let (durable, is_done) = (AtomicU64::new(0), AtomicBool::new(false));
    let (during, after) = (folder.join("during"), folder.join("after"));
    let export = |file: &Path| {
        site.dev
            .ask(&["disk", "export", "demo@busy", &file.to_string_lossy()])
    };
    let files = std::thread::scope(|scope| {
        let writer = scope.spawn(|| write_files(&disk.mount, &durable, &is_done));
        let reach = |count| {
            let end = Instant::now() + CONVERGE_TIMEOUT;
            while durable.load(SeqCst) < count && !writer.is_finished() {
                ensure!(Instant::now() < end, "the file system hangs");
                std::thread::sleep(Duration::from_millis(10));
            }
            Ok(durable.load(SeqCst))
        };
        let taken = reach(FILES_BEFORE).and_then(|files| {
            site.run("snapshot create demo busy")?;
            export(&during)?;
            site.refuses("snapshot revert demo busy", "\"in_use\"")?;
            reach(durable.load(SeqCst) + FILES_AFTER).map(|_| files)
        });
        is_done.store(true, SeqCst);
        writer.join().expect("it does not panic").and(taken)
    })?;
    fio.stop("TERM", CONVERGE_TIMEOUT)?;
    disk.unmount()?;

    export(&after)?;
    same(&during, &after).context("the snapshot has changed")?;
    site.run("disk clone demo@busy crashed")?;
    let copy = folder.join("crashed");
    expected(
        limited(CONVERGE_TIMEOUT, "nbdcopy")
            .arg(site.nbd("crashed"))
            .arg(&copy),
    )?;
    same(&during, &copy).context("the clone differs from its snapshot")?;
    recover(&copy, folder, files)?;
    Ok(files)
}

fn same(left: &Path, right: &Path) -> anyhow::Result<()> {
    ensure!(
        fs::read(left)? == fs::read(right)?,
        "{} differs",
        right.display()
    );
    Ok(())
}

/// Creates, writes, syncs and removes files without end.
const LOAD: [&str; 12] = [
    "--name=load",
    "--rw=randwrite",
    "--bs=32k",
    "--size=512k",
    "--nrfiles=8",
    "--create_on_open=1",
    "--unlink_each_loop=1",
    "--fsync=4",
    "--rate=512k",
    "--thread",
    "--time_based",
    "--runtime=120",
];

/// Writes `kept/0`, `kept/1` and so on, and counts those that are durable.
fn write_files(mount: &Path, durable: &AtomicU64, is_done: &AtomicBool) -> anyhow::Result<()> {
    let kept = mount.join("kept");
    fs::create_dir(&kept)?;
    while !is_done.load(SeqCst) {
        let number = durable.load(SeqCst);
        let mut file = File::create(mount.join("new"))?;
        file.write_all(&image::noise(number, FILE_BYTES))?;
        file.sync_all()?;
        fs::rename(mount.join("new"), kept.join(number.to_string()))?;
        File::open(&kept)?.sync_all()?;
        durable.store(number + 1, SeqCst);
    }
    Ok(())
}

/// Replays the journal and nothing else. The file system must then be sound and have the files.
fn recover(copy: &Path, folder: &Path, files: u64) -> anyhow::Result<()> {
    let tool = |program| {
        let mut command = limited(CONVERGE_TIMEOUT, program);
        command
            .env("PATH", image::path_with_sbin())
            .current_dir(folder);
        command
    };
    let replay = collected(tool("e2fsck").args(["-p", "-E", "journal_only"]).arg(copy))?;
    ensure!(
        replay.text.contains("recovering journal"),
        "no replay: {}",
        replay.text
    );
    image::check(copy)?;
    expected(tool("debugfs").args(["-R", "rdump /kept ."]).arg(copy))?;
    for number in 0..files {
        let found = fs::read(folder.join(format!("kept/{number}")));
        let found = found.with_context(|| format!("the synced file {number}"))?;
        ensure!(
            found == image::noise(number, FILE_BYTES),
            "the synced file {number} differs"
        );
    }
    Ok(())
}
