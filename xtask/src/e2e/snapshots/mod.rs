//! Snapshots, clones, import and export on `hedgerow dev`, as qemu, libnbd and libiscsi see them.

mod file_system;
mod images;

use std::path::Path;

use anyhow::{Context as _, bail, ensure};
use serde_json::{Value, json};

use super::{qemu, step};
use crate::cluster::{CONVERGE_TIMEOUT, Dev, DevStart, free_ports, program, wait_for};
use crate::run::{collected, expected, limited};

const MIB: u64 = 1 << 20;

/// The cluster, and where it serves NBD.
struct Site {
    dev: Dev,
    nbd_port: u16,
}

impl Site {
    /// What `hedgerow LINE --json` says.
    fn run(&self, line: &str) -> anyhow::Result<Value> {
        self.dev.ask(&line.split(' ').collect::<Vec<_>>())
    }

    /// Checks that `hedgerow LINE` fails, and says `cause`.
    fn refuses(&self, line: &str, cause: &str) -> anyhow::Result<()> {
        match self.run(line) {
            Ok(answer) => bail!("{line}: not refused: {answer}"),
            Err(error) if format!("{error:#}").contains(cause) => Ok(()),
            Err(error) => Err(error.context(format!("{cause} was expected"))),
        }
    }

    fn nbd(&self, disk: &str) -> String {
        format!("nbd://127.0.0.1:{}/{disk}", self.nbd_port)
    }

    fn iscsi(&self, disk: &str) -> String {
        self.dev.url.replace(":demo/", &format!(":{disk}/"))
    }

    /// Checks that each MiB from the disk's start is filled with its byte of `expected`.
    fn holds(&self, disk: &str, expected: &[u8]) -> anyhow::Result<()> {
        let mut command = limited(CONVERGE_TIMEOUT, "qemu-io");
        command.args(["-r", "-f", "raw"]);
        for (at, byte) in expected.iter().enumerate() {
            command.args(["-c", &format!("read -P {byte} {at}M 1M")]);
        }
        let text = crate::run::expected(command.arg(self.nbd(disk)))?;
        ensure!(!text.contains("failed"), "{disk}: {text}");
        Ok(())
    }
}

/// Retries, because a completion gives up on a slow cluster.
fn completes(data: &Path) -> anyhow::Result<()> {
    let script = r#"source <("$0" completions bash)
        COMP_LINE="hedgerow snapshot --dir '$1' list de"; COMP_POINT=${#COMP_LINE}
        _hedgerow "$0" de list; printf %s "${COMPREPLY[*]}""#;
    let offered = || {
        let mut bash = limited(CONVERGE_TIMEOUT, "bash");
        expected(bash.args(["-c", script]).arg(program()).arg(data)).map(Value::from)
    };
    wait_for(offered, |names| (names == "demo").then_some(()))
}

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    let (data, ports) = (folder.join("data"), free_ports(2)?);
    let mut start = DevStart::new(&data, ports[0]);
    start.arguments = vec![
        "--disk-size=32M".into(),
        format!("--nbd=127.0.0.1:{}", ports[1]),
    ];
    let mut site = Site {
        dev: step("start hedgerow dev", || start.start())?,
        nbd_port: ports[1],
    };
    let files = step("snapshot ext4 under load; its clone passes e2fsck", || {
        file_system::tell(&site, folder)
    })?;
    step("bash completes a disk's name", || completes(&data))?;
    step("snapshots show their changes and their space", || {
        changes(&site)
    })?;
    step("a revert keeps later snapshots, and is undone", || {
        revert(&site)
    })?;
    step("an export refuses writes over NBD and iSCSI", || {
        read_only(&site)
    })?;
    step("a clone is another disk, and outlives its parent", || {
        clones(&site)
    })?;
    step("flatten", || flatten(&site))?;
    step("import and export are equal and sparse", || {
        images::tell(&site, folder)
    })?;
    step("delete everything; the pools are empty", || empty(&site))?;
    site.dev.interrupt().context("Ctrl-C")?;
    Ok(format!(
        "{files} files in the snapshot of a busy file system"
    ))
}

/// Leaves `db@a` as 1 1 1 0, `db@b` as 1 2 0 0, and `db` as 3 2 0 3.
fn changes(site: &Site) -> anyhow::Result<()> {
    site.run("disk create db 16MiB")?;
    let db = site.nbd("db");
    qemu::io(
        &db,
        &["write -P 1 0 1M", "write -P 1 1M 1M", "write -P 1 2M 1M"],
    )?;
    site.run("snapshot create db a")?;
    qemu::io(&db, &["write -P 2 1M 1M", "discard 2M 1M"])?;
    let group = site.run("snapshot create db demo b")?;
    let (first, second) = (&group["snapshots"][0], &group["snapshots"][1]);
    ensure!(first["group"] == second["group"], "{group}");
    qemu::io(&db, &["write -P 3 0 1M", "write -P 3 3M 1M"])?;
    site.refuses("snapshot create db a", "\"exists\"")?;

    let diff = site.run("snapshot diff db a b")?;
    let ranges = json!([
        { "offset": MIB, "length": MIB, "zero": false },
        { "offset": 2 * MIB, "length": MIB, "zero": true },
    ]);
    ensure!(diff["ranges"] == ranges, "{diff}");
    let list = site.run("snapshot list db")?;
    let alone = [0, 1].map(|index| &list["snapshots"][index]["exclusive_bytes"]);
    ensure!(alone == [2 * MIB, 0], "{list}");
    let space = &site.run("disk show db")?["space"];
    let figures = [&space["exclusive_bytes"], &space["snapshot_bytes"]];
    ensure!(figures == [2 * MIB, 3 * MIB], "{space}");
    Ok(())
}

fn revert(site: &Site) -> anyhow::Result<()> {
    let reverted = site.run("snapshot revert db a")?;
    site.holds("db", &[1, 1, 1, 0])?;
    let undo = reverted["disk"]["undo_snapshot"].as_str();
    let undo = undo.with_context(|| format!("no undo snapshot: {reverted}"))?;
    site.run(&format!("snapshot revert db {undo} --no-undo"))?;
    site.holds("db", &[3, 2, 0, 3])?;
    site.run(&format!("snapshot delete db {undo}"))?;
    site.run("snapshot revert db@b --no-undo")?;
    site.holds("db", &[1, 2, 0, 0])
}

fn read_only(site: &Site) -> anyhow::Result<()> {
    site.run("snapshot export db a")?;
    expected(limited(CONVERGE_TIMEOUT, "nbdinfo").args(["--is", "read-only", &site.nbd("db-a")]))?;
    for (url, cause) in [
        (site.nbd("db-a"), "Permission denied"),
        (site.iscsi("db-a"), "write protected"),
    ] {
        let mut command = limited(CONVERGE_TIMEOUT, "qemu-io");
        let write = collected(command.args(["-f", "raw", "-c", "write -P 9 0 1M", &url]))?;
        ensure!(
            !write.status.success() && write.text.contains(cause),
            "{url}: {}",
            write.text
        );
    }
    site.holds("db-a", &[1, 1, 1, 0])
}

fn clones(site: &Site) -> anyhow::Result<()> {
    site.run("disk clone db@a child --replication-factor 2")?;
    qemu::io(&site.iscsi("child"), &["write -P 4 0 1M", "discard 1M 1M"])?;
    site.run("disk clone child grandchild --size 32MiB")?;
    qemu::io(
        &site.nbd("grandchild"),
        &["write -P 5 3M 1M", "read -P 0 31M 1M"],
    )?;
    // The pages of the unit serial number and of the device's identifiers.
    for page in ["128", "131"] {
        let identity = |disk| {
            let mut command = limited(CONVERGE_TIMEOUT, "iscsi-inq");
            expected(command.args(["-e", "1", "-c", page, &site.iscsi(disk)]))
        };
        ensure!(
            identity("db")? != identity("child")?,
            "page {page} is the parent's"
        );
    }
    site.holds("db", &[1, 2, 0, 0])?;
    site.run("snapshot hold db a")?;
    site.refuses("snapshot delete db a", "--force")?;
    site.run("snapshot delete db a --force")?;
    site.run("disk delete db --purge")?;
    site.holds("child", &[4, 0, 1, 0])?;
    site.run("disk delete child --purge")?;
    site.holds("grandchild", &[4, 0, 1, 5])
}

fn flatten(site: &Site) -> anyhow::Result<()> {
    let before = site.run("disk show grandchild")?;
    ensure!(before["space"]["inherited_bytes"] == 2 * MIB, "{before}");
    site.run("disk flatten grandchild --wait")?;
    let after = site.run("disk show grandchild")?;
    let is_alone = after["space"]["inherited_bytes"] == 0 && after["disk"]["parent"].is_null();
    ensure!(is_alone, "{after}");
    site.run("disk delete db-a --purge")?;
    site.holds("grandchild", &[4, 0, 1, 5])
}

/// A scrub counts the blobs of every pool.
fn empty(site: &Site) -> anyhow::Result<()> {
    let list = site.run("disk list")?;
    for disk in list["disks"].as_array().context("no list")? {
        site.run(&format!(
            "disk delete {} --purge",
            disk["name"].as_str().context("no name")?
        ))?;
    }
    let is_empty = |scrub: &Value| (scrub["blobs_total"] == 0).then_some(());
    wait_for(|| site.run("scrub"), is_empty)
}
