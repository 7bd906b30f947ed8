//! `hedgerow jepsen run` as a CI job: its JUnit report, and what SIGTERM leaves of a test.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, ensure};

use super::{await_that, ends, run};
use crate::cluster::CONVERGE_TIMEOUT;
use crate::run::{Background, collected, expected};

const JUNIT: &str = "--junit reports/jepsen.xml";
/// Prints the element, type and message of the report's problem, as Python's parser reads them.
const READ_JUNIT: &str = "import xml.etree.ElementTree as E\n\
    for it in E.parse('reports/jepsen.xml').find('testsuite/testcase'):\n  \
    print(it.tag, it.get('type'), it.get('message'))";

/// Each fault leaves a file while it is on, and the skew writes to the node's log, and then hangs.
const FAULTS: &str = r#"[commands]
slow = 'test "$DELAY_MS" -gt 0 && touch $NODE.slow'
delayed = 'true'
unslow = 'rm -f $NODE.slow'
skew = 'echo "skewed by $OFFSET_MS" >> server.log && touch skewed && sleep 100'
unskew = 'rm -f skewed'
logs = 'cat server.log'
[[node]]
name = "a"
[[node]]
name = "b"
"#;

/// The report must begin with `problem`.
fn reports(folder: &Path, problem: &str) -> anyhow::Result<()> {
    let mut python = Command::new("python3");
    let read = expected(python.args(["-c", READ_JUNIT]).current_dir(folder))?;
    ensure!(read.starts_with(problem), "the JUnit report has {read:?}");
    Ok(())
}

/// Starts a long test with a store of its own, and returns when its clients have begun.
fn start(folder: &Path, command: &mut Command, store: &str) -> anyhow::Result<Background> {
    command.args(["--time", "600", "--store", store]);
    let test = Background::start("jepsen run", command.args(JUNIT.split(' ')))?;
    await_that(|| test.tail().contains("clients begin")).with_context(|| test.tail())?;
    reports(folder, "error unfinished")?;
    Ok(test)
}

/// Sends SIGTERM, after which the test must exit with `code`. Returns its folder, which has a page.
fn terminate(mut test: Background, code: i32) -> anyhow::Result<PathBuf> {
    let status = test.stop("TERM", CONVERGE_TIMEOUT)?;
    ensure!(status.code() == Some(code), "{status}{}", test.tail());
    let run = PathBuf::from(test.wait_line("folder ", CONVERGE_TIMEOUT)?);
    ensure!(run.join("index.html").is_file(), "no page{}", test.tail());
    Ok(run)
}

pub(super) fn started_cluster(folder: &Path) -> anyhow::Result<()> {
    let unusable = format!("{JUNIT} --nemesis <&\u{1}");
    ends(&mut run(folder, &unusable), 2, "no nemesis is called")?;
    reports(folder, "error not run not run: no nemesis is called \"<&")?;
    let test = start(folder, &mut run(folder, "--nodes 1"), "started")?;
    let data = terminate(test, 2)?.join("data");
    let left = collected(Command::new("pgrep").arg("-af").arg(data))?;
    ensure!(left.text.is_empty(), "a node is left: {}", left.text);
    reports(folder, "error unknown the test was interrupted")
}

/// `target` has the options that name a sound device.
pub(super) fn device(folder: &Path, target: &str) -> anyhow::Result<()> {
    std::fs::write(folder.join("job.toml"), FAULTS)?;
    std::fs::write(folder.join("server.log"), "before the test\n")?;
    let faults = "--destroy-data --nemesis clock,slow --faults job.toml --allow-faults";
    let mut command = run(folder, &format!("{target} {faults}"));
    let test = start(folder, &mut command, "device")?;
    let on = || ["skewed", "a.slow", "b.slow"].map(|name| folder.join(name).exists());
    await_that(|| on() == [true; 3]).with_context(|| test.tail())?;
    let log = std::fs::read_to_string(terminate(test, 2)?.join("logs/b.log"))?;
    ensure!(on() == [false; 3], "a fault is still on: {:?}", on());
    let report = std::fs::read_to_string(folder.join("reports/jepsen.xml"))?;
    ensure!(report.contains("was killed at the interrupt"), "{report}");
    ensure!(log.starts_with("skewed by "), "the log has {log:?}");
    reports(folder, "error unknown the test was interrupted")
}

/// `target` has the options that name a running cluster.
pub(super) fn panic_in_log(folder: &Path, target: &str, token: &str) -> anyhow::Result<()> {
    let file = "commands.logs = 'cat node.log'\n[[node]]\nname = 'node-1'\n";
    std::fs::write(folder.join("logs.toml"), file)?;
    let old = "thread 'main' panicked at a.rs:1:1:\nlast week\n";
    std::fs::write(folder.join("node.log"), old)?;
    let arguments = format!("{target} --faults logs.toml --allow-faults");
    let mut command = run(folder, &arguments);
    let test = start(folder, command.env("HEDGEROW_TOKEN", token), "panic")?;
    let new = "thread 'main' panicked at b.rs:2:2:\n1 < 2\n";
    std::fs::write(folder.join("node.log"), format!("{old}{new}"))?;
    terminate(test, 1)?;
    let said = "node-1: crashed, as its log says: thread 'main' panicked at b.rs:2:2: | 1 < 2";
    reports(folder, &format!("failure invalid {said}"))
}
