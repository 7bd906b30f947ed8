//! Backups to a directory and to S3, restored into a second cluster; one is killed, some are
//! damaged, and one is made through the REST API.

mod parts;
mod rest;
pub(super) mod s3;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use serde_json::Value;

use self::s3::{ACCESS_KEY, S3, SECRET_KEY};
use super::{image, qemu, step};
use crate::cluster::{CONVERGE_TIMEOUT, DevStart, free_ports, program, start_with_api};
use crate::repository;
use crate::run::{Background, collected, expected, limited};

/// Three times what a backup copies between two checkpoints, so that it is killed long before its
/// end.
const WRITTEN_MEBIBYTES: u64 = 96;
const MEBIBYTE: u64 = 1 << 20;

/// Runs commands in the scenario's folder, where `data` and `second` are the two clusters.
struct Operator {
    folder: PathBuf,
}

impl Operator {
    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(program());
        command.args(line.split(' ')).current_dir(&self.folder);
        // The user's own AWS variables must not apply.
        command.env_clear().env("HOME", &self.folder);
        command.env("AWS_ACCESS_KEY_ID", ACCESS_KEY);
        command.env("AWS_SECRET_ACCESS_KEY", SECRET_KEY);
        command
    }

    fn ask(&self, line: &str) -> anyhow::Result<Value> {
        let text = expected(self.command(line).arg("--json"))?;
        serde_json::from_str(&text).context(text)
    }

    /// The command fails, says `cause`, and shows no secret.
    fn refused(&self, command: &mut Command, cause: &str) -> anyhow::Result<()> {
        let finished = collected(command)?;
        let (code, text) = (finished.status.code(), finished.text);
        ensure!(code == Some(1) && text.contains(cause), "{code:?}: {text}");
        ensure!(!text.contains(SECRET_KEY), "{text}");
        Ok(())
    }

    fn url(&self, disk: &str, cluster: &str) -> anyhow::Result<String> {
        let shown = self.ask(&format!("disk show {disk} --dir {cluster}"))?;
        text(&shown["disk"]["urls"][0])
    }

    /// The disk or the file `copy` has the contents of `db`.
    fn compare(&self, copy: &str) -> anyhow::Result<()> {
        self.compare_as("raw", copy)
    }

    fn compare_as(&self, format: &str, copy: &str) -> anyhow::Result<()> {
        let mut command = limited(CONVERGE_TIMEOUT, "qemu-img");
        command.args(["compare", "-f", "raw", "-F", format]);
        command.args([&self.url("db", "data")?, copy]);
        expected(command.current_dir(&self.folder)).map(drop)
    }

    /// Restores the newest backup of `db` into the second cluster, and compares the two.
    fn restore(&self, target: &str, name: &str) -> anyhow::Result<()> {
        let restored = self.ask(&format!("backup restore {target} db {name} --dir second"))?;
        let disk = &restored["disk"];
        let is_alike = disk["replication_factor"] == 1 && disk["description"] == "original";
        ensure!(is_alike && disk["size_bytes"] == 2048 * MEBIBYTE, "{disk}");
        self.compare(&self.url(name, "second")?)
    }
}

fn text(value: &Value) -> anyhow::Result<String> {
    Ok(value.as_str().context("a string is missing")?.to_owned())
}

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    let mut s3 = step("start SeaweedFS", || S3::start(folder))?;
    let (_first, api, token) = step("start hedgerow dev", || start_with_api(folder))?;
    let second = folder.join("second");
    let start = DevStart::new(&second, free_ports(1)?[0]);
    let _second = step("start a second cluster", || start.start())?;
    let operator = Operator {
        folder: folder.to_owned(),
    };
    let url = step("create a disk and write to it", || fill(&operator))?;
    let resumed = step("kill a backup, and resume it", || resume(&operator))?;
    step("discard most of it, and back it up again", || {
        qemu::io(&url, &["discard 8M 88M"])?;
        let created = operator.ask("backup create db repository --dir data")?;
        ensure!(created["backup"]["data_bytes"] == 8 * MEBIBYTE, "{created}");
        Ok(())
    })?;
    step("a disk that demands a login", || keeps_login(&operator))?;
    step("create a bucket", || s3.create_bucket("backups"))?;
    let bucket = format!("s3://backups/site/a --s3-endpoint {}", s3.http);
    let secure = format!("s3://backups/site/a --s3-endpoint {}", s3.https);
    let trusted = format!("{secure} --s3-ca-file s3/s3.crt");
    step("a full backup to S3", || {
        operator.ask(&format!("backup create db {bucket} --dir data"))?;
        let mut wrong_key = operator.command(&format!("backup list {bucket}"));
        operator.refused(wrong_key.env("AWS_SECRET_ACCESS_KEY", "wrong"), "403")?;
        let mut untrusted = operator.command(&format!("backup list {secure}"));
        operator.refused(&mut untrusted, "TLS")
    })?;
    step("an incremental backup to each", || {
        incremental(&operator, &url, &trusted)
    })?;
    step(
        "expire the full ones, restore into the second cluster",
        || {
            for (target, name) in [("repository", "from-directory"), (&*trusted, "from-s3")] {
                let expired = operator.ask(&format!("backup expire {target} --keep-last 1"))?;
                ensure!(expired["freed_bytes"].as_u64() > Some(0), "{expired}");
                operator.ask(&format!("backup verify {target}"))?;
                operator.restore(target, name)?;
            }
            Ok(())
        },
    )?;
    step("restore with the manual's script", || by_script(&operator))?;
    step("serve a backup over NBD", || parts::serve(&operator))?;
    step("export other formats", || parts::export(&operator))?;
    step("import a bucket", || parts::import(&operator, &mut s3))?;
    step("damage is reported", || damage(&operator, &s3, &bucket))?;
    step("the REST API", || rest::tell(&operator, &s3, &api, &token))?;
    Ok(format!(
        "the resumed backup read {} of {WRITTEN_MEBIBYTES} MiB",
        resumed / MEBIBYTE
    ))
}

/// Returns the URL of the new disk `db`. Its first 2 MiB cannot be compressed.
fn fill(operator: &Operator) -> anyhow::Result<String> {
    operator.ask("disk create db 2GiB --replication-factor 1 --description original --dir data")?;
    let (url, noise) = (operator.url("db", "data")?, operator.folder.join("noise"));
    std::fs::write(&noise, image::noise(1, 2 << 20))?;
    qemu::copy(&noise, &url)?;
    let writes = (2..WRITTEN_MEBIBYTES).map(|at| format!("write -P {at} {at}M 256k"));
    let writes: Vec<String> = writes.collect();
    qemu::io(&url, &writes.iter().map(String::as_str).collect::<Vec<_>>())?;
    Ok(url)
}

/// How far the checkpoint in the directory is, if there is one.
fn checkpoint(operator: &Operator) -> Option<u64> {
    let files = std::fs::read_dir(operator.folder.join("repository/unfinished")).ok()?;
    let mut paths = files.flatten().map(|file| file.path());
    let text = std::fs::read_to_string(paths.find(|path| path.extension().is_none())?).ok()?;
    let checkpoint: Value = serde_json::from_str(text.lines().next()?).ok()?;
    checkpoint["unfinished"]["offset"].as_u64()
}

/// Returns the bytes that the second run read.
fn resume(operator: &Operator) -> anyhow::Result<u64> {
    let line = "backup create db repository --dir data";
    let mut killed = Background::start("hedgerow backup", &mut operator.command(line))?;
    let end = Instant::now() + CONVERGE_TIMEOUT;
    while checkpoint(operator).unwrap_or(0) == 0 {
        killed.must_run()?;
        ensure!(Instant::now() < end, "no checkpoint{}", killed.tail());
        std::thread::sleep(Duration::from_millis(2));
    }
    killed.kill()?;
    let done = checkpoint(operator).context("it was killed too late")?;
    let unfinished = &operator.ask("backup list repository")?["backups"][0];
    ensure!(unfinished["state"] == "unfinished", "{unfinished}");
    let created = operator.ask(line)?;
    let left = WRITTEN_MEBIBYTES * MEBIBYTE - done;
    let is_same = created["backup"]["id"] == unfinished["id"];
    ensure!(is_same && created["read_bytes"] == left, "{created}");
    Ok(left)
}

fn incremental(operator: &Operator, url: &str, bucket: &str) -> anyhow::Result<()> {
    let changes = [
        "write -P 200 5M 4k",
        "discard 1M 1M",
        "write -P 7 1500M 512",
    ];
    qemu::io(url, &changes)?;
    for target in ["repository", bucket] {
        let created = operator.ask(&format!("backup create db {target} --dir data"))?;
        let is_incremental = created["backup"]["base"].is_string();
        ensure!(
            is_incremental && created["read_bytes"] == 2 * MEBIBYTE,
            "{created}"
        );
    }
    let snapshots = operator.ask("snapshot list db --dir data")?;
    ensure!(
        snapshots["snapshots"].as_array().map(Vec::len) == Some(2),
        "{snapshots}"
    );
    Ok(())
}

fn by_script(operator: &Operator) -> anyhow::Result<()> {
    let page = std::fs::read_to_string(repository::root().join("docs/format/backup.md"))?;
    let script = (page.split("```bash\n").nth(1)).and_then(|rest| rest.split("```").next());
    let id = text(&operator.ask("backup list repository")?["backups"][0]["id"])?;
    let mut bash = limited(CONVERGE_TIMEOUT, "bash");
    bash.args(["-c", script.context("the page has no script")?]);
    bash.args(["restore", "repository", &id, "db.raw"]);
    expected(bash.current_dir(&operator.folder))?;
    operator.compare("db.raw")
}

fn damage(operator: &Operator, s3: &S3, bucket: &str) -> anyhow::Result<()> {
    let first = operator.folder.join("first-chunk");
    std::fs::write(&first, &image::noise(1, 2 << 20)[..1 << 20])?;
    let sum = expected(Command::new("sha256sum").arg(first))?;
    let key = format!("chunks/{}/{}", &sum[..2], &sum[..64]);
    let file = operator.folder.join("repository").join(&key);
    let mut bytes = std::fs::read(&file)?;
    bytes[1000] ^= 1;
    std::fs::write(&file, bytes)?;
    s3.request("DELETE", &format!("backups/site/a/{key}"), "")?;
    for target in ["repository", bucket] {
        let restore = format!("backup restore {target} db broken --dir second");
        for line in [format!("backup verify {target}"), restore] {
            operator.refused(&mut operator.command(&line), &key)?;
        }
        let mut show = operator.command("disk show broken --dir second");
        operator.refused(&mut show, "broken")?;
        let listed = operator.ask(&format!("backup list {target}"))?;
        ensure!(listed["backups"][0]["state"] == "damaged", "{listed}");
        operator.ask(&format!("backup create db {target} --dir data"))?;
        operator.ask(&format!("backup verify {target}"))?;
    }
    Ok(())
}

/// Earlier releases would restore such a disk without its login, so they must not read its manifest.
fn keeps_login(operator: &Operator) -> anyhow::Result<()> {
    let secret = "DHHC-1:00:AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQHMnzFi:";
    std::fs::write(operator.folder.join("nvme.key"), secret)?;
    expected(
        &mut operator.command("disk create locked 8MiB --nvme-secret-file nvme.key --dir data"),
    )?;
    operator.ask("backup create locked logins --dir data")?;
    let mut versions = Command::new("grep");
    versions.args(["-rhoE", "^[{].version.:[0-9]+,.id|DHHC", "logins/backups"]);
    let found = expected(versions.current_dir(&operator.folder))?;
    ensure!(found.trim() == r#"{"version":6,"id"#, "{found}");
    let restored = expected(&mut operator.command("backup restore logins locked copy --dir data"))?;
    let access = &operator.ask("disk show copy --dir data")?["disk"]["access"];
    ensure!(
        access["has_nvme_secret"] == true,
        "{access} after {restored}"
    );
    operator.ask("disk delete copy --dir data")?;
    operator.ask("disk delete locked --dir data").map(drop)
}
