//! `hedgerow jepsen` on what it did not start: histories, devices, buckets and running clusters.

pub(super) mod cluster;
mod job;
pub(super) mod servers;
pub(super) mod share;

use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, ensure};
use serde_json::Value;

use super::step;
use crate::cluster::{free_ports, program, start_with_api, wait_until};
use crate::run::{Background, collected, expected};

/// A test is valid only if a tenth of this rate succeeds, which a loaded machine manages.
const RATE: &str = "40";

const WRITE_SKEW: &str = r#"{"type":"invoke","process":0,"value":[["r",1,null],["w",2,1]]}
{"type":"invoke","process":1,"value":[["r",2,null],["w",1,1]]}
{"type":"ok","process":0,"value":[["r",1,null],["w",2,1]]}
{"type":"ok","process":1,"value":[["r",2,null],["w",1,1]]}
"#;

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    step("judge JSON Lines from gzip, on standard input", || {
        histories(folder)
    })?;
    let export = |options: &str| -> anyhow::Result<(Background, String)> {
        let port = free_ports(1)?[0];
        let mut command = Command::new("qemu-nbd");
        command.args(["--bind=127.0.0.1", "--persistent", "--shared=0"]);
        command.args(["--port", &port.to_string(), "--image-opts", options]);
        let server = Background::start("qemu-nbd", command.current_dir(folder))?;
        await_port(port)?;
        Ok((server, format!("--time 5 --target nbd://127.0.0.1:{port}")))
    };
    let sound = step(
        "qemu-nbd is valid, and is written only with --destroy-data",
        || {
            let image = vec![0xa5; 16 << 20];
            std::fs::write(folder.join("disk.img"), &image)?;
            let (_server, target) = export("driver=file,filename=disk.img")?;
            ends(&mut run(folder, &target), 2, "add --destroy-data")?;
            ensure!(
                std::fs::read(folder.join("disk.img"))? == image,
                "it was written"
            );
            ends(run(folder, &target).arg("--destroy-data"), 0, "valid: ")
        },
    )?;
    step("SIGTERM leaves a verdict, and no process or fault", || {
        job::started_cluster(folder)?;
        let (_server, target) = export("driver=file,filename=disk.img")?;
        job::device(folder, target.trim_start_matches("--time 5 "))
    })?;
    step("a server that drops acknowledged writes is invalid", || {
        let (_server, target) = export("driver=null-co,size=16M,read-zeroes=on")?;
        ends(
            run(folder, &target).arg("--destroy-data"),
            1,
            "invalid: block ",
        )
    })?;
    step(
        "a running cluster is valid, and has the same disks afterwards",
        || {
            let (mut dev, url, token) = start_with_api(folder)?;
            let disks = || anyhow::Ok(names(&dev.ask(&["disk", "list"])?));
            let before = disks()?;
            let mut command = run(folder, &format!("--time 5 --target cluster --api {url}"));
            ends(command.env("HEDGEROW_TOKEN", "wrong"), 2, "status 401")?;
            ends(command.env("HEDGEROW_TOKEN", &token), 0, "valid: ")?;
            job::panic_in_log(folder, &format!("--target cluster --api {url}"), &token)?;
            let after = disks()?;
            ensure!(
                after == before && !before.is_empty(),
                "{before:?} before, {after:?} after"
            );
            dev.interrupt()
        },
    )?;
    Ok(format!("qemu-nbd: {sound}"))
}

fn histories(folder: &Path) -> anyhow::Result<()> {
    std::fs::write(folder.join("skew.jsonl"), WRITE_SKEW)?;
    std::fs::write(folder.join("empty.edn"), "[]")?;
    expected(Command::new("gzip").arg("skew.jsonl").current_dir(folder))?;
    for (rest, code, said) in [
        (
            "--consistency-model serializable - < skew.jsonl.gz",
            1,
            "G2: ",
        ),
        (
            "--consistency-model snapshot-isolation - < skew.jsonl.gz",
            0,
            "valid: 2 operations",
        ),
        (
            "--json empty.edn > /dev/null",
            3,
            "warning: empty.edn: the history is empty",
        ),
    ] {
        let script = format!("\"$0\" jepsen check --model rw-register {rest}");
        let mut shell = Command::new("sh");
        shell.args(["-c", &script]).arg(program());
        ends(shell.current_dir(folder), code, said)?;
    }
    Ok(())
}

/// `hedgerow jepsen run ARGUMENTS` in `folder`, without the user's keys and addresses.
fn run(folder: &Path, arguments: &str) -> Command {
    let mut command = Command::new(program());
    command.args(["jepsen", "run", "--rate", RATE, "--scan", "1"]);
    command.args(arguments.split(' ')).current_dir(folder);
    command
        .env_clear()
        .env("PATH", std::env::var_os("PATH").unwrap_or_default());
    command
}

/// Runs `command`, which must exit with `code`. Returns the line that has `said`.
fn ends(command: &mut Command, code: i32, said: &str) -> anyhow::Result<String> {
    let finished = collected(command)?;
    let (status, text) = (finished.status, &finished.text);
    let line = text.lines().find(|line| line.contains(said));
    let line = line.filter(|_| status.code() == Some(code));
    let line = line.with_context(|| format!("expected {code} and {said:?}: {status}\n{text}"))?;
    if let Some(run) = text.lines().find_map(|line| line.strip_prefix("folder ")) {
        ensure!(
            Path::new(run.trim()).join("index.html").is_file(),
            "no page in {run}"
        );
    }
    Ok(line.to_owned())
}

fn await_that(mut holds: impl FnMut() -> bool) -> anyhow::Result<()> {
    wait_until(|| Ok(holds()))
}

fn await_port(port: u16) -> anyhow::Result<()> {
    await_that(|| TcpStream::connect(("127.0.0.1", port)).is_ok())
}

/// The disks and buckets in the answer of `disk list` that are not being deleted.
fn names(list: &Value) -> Vec<Value> {
    let disks = list["disks"].as_array().into_iter().flatten();
    let present = disks.filter(|disk| disk["state"] != "deleting");
    present.map(|disk| disk["name"].clone()).collect()
}

/// Servers that shell commands start and kill, each with a file `NAME.pid`. Dropping it kills them.
struct Daemons<'a>(&'a Path);

impl Daemons<'_> {
    /// The commands `kill`, `pause` and `resume` of a fault file.
    const SIGNALS: &'static str = "[commands]\n\
        kill = 'kill -9 $(cat $NODE.pid) && rm $NODE.pid'\n\
        pause = 'kill -STOP $(cat $NODE.pid) && touch $NODE.paused'\n\
        resume = 'kill -CONT $(cat $NODE.pid) && rm $NODE.paused'\n";

    /// Runs `start.sh`, as the fault file's command `start` does.
    fn start(&self, name: &str) -> anyhow::Result<()> {
        let mut shell = Command::new("sh");
        expected(shell.arg("start.sh").env("NODE", name).current_dir(self.0)).map(drop)
    }
}

impl Drop for Daemons<'_> {
    fn drop(&mut self) {
        let mut shell = Command::new("sh");
        shell.args(["-c", "kill -9 $(cat ./*.pid); rm ./*.pid"]);
        drop(collected(shell.current_dir(self.0)));
    }
}
