//! The target `sim`: the program `hedgerow-sim`, which stands beside this one, runs the test.
//!
//! It is another program because the simulator replaces parts of the C library (see
//! ARCHITECTURE.md); what it is given is a folder with a plan, what it leaves there is what a test
//! of processes leaves.

use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context as _, bail};
use futures_util::future::{Either, select};
use hedgerow_jepsen::history::History;
use hedgerow_jepsen::run::{
    FAULTS_FILE, HISTORY_FILE, INTERRUPTED, Incident, PLAN_FILE, RESULTS_FILE, Results, TestPlan,
    VerdictName, cut_short,
};

use crate::{Host, os};

/// The program's name.
const PROGRAM: &str = "hedgerow-sim";
/// Its exit codes after which there are results.
const WITH_RESULTS: [i32; 3] = [0, 1, 3];
/// Its standard error, in the run's folder while it runs.
const ERRORS_FILE: &str = "simulator.stderr";
const EXIT_POLL: Duration = Duration::from_millis(20);

/// Runs `plan` in `folder`.
#[expect(
    clippy::disallowed_methods,
    reason = "a test's folder belongs to no node"
)]
pub(crate) async fn run(
    host: &dyn Host,
    plan: &TestPlan,
    folder: &Path,
    program: Option<&Path>,
    mutant: Option<&str>,
) -> anyhow::Result<Results> {
    let program = named(program)?;
    let path = folder.join(PLAN_FILE);
    std::fs::write(&path, serde_json::to_vec_pretty(plan)?)
        .with_context(|| path.display().to_string())?;
    let mut command = Command::new(&program);
    command.arg("test").arg(folder);
    if let Some(mutant) = mutant {
        command.args(["--mutant", mutant]);
    }
    let errors = folder.join(ERRORS_FILE);
    command.stderr(std::fs::File::create(&errors)?);
    let status = wait(host, folder, command).await;
    let said = std::fs::read(&errors)?;
    std::fs::remove_file(&errors)?;
    let Some(status) = status.with_context(|| program.display().to_string())? else {
        return interrupted(host, plan, folder);
    };
    let has_results = |code: i32| WITH_RESULTS.contains(&code);
    if !status.code().is_some_and(has_results) {
        let said = String::from_utf8_lossy(&said);
        bail!("{}: {status}: {}", program.display(), said.trim());
    }
    let path = folder.join(RESULTS_FILE);
    if !path.exists() {
        bail!(
            "{} ended, and left no results in {}: --program has to name a {PROGRAM}",
            program.display(),
            folder.display()
        );
    }
    let text = std::fs::read(&path).with_context(|| path.display().to_string())?;
    serde_json::from_slice(&text).with_context(|| path.display().to_string())
}

/// Runs `command` to its end. Returns `None`, and kills it, if the test is interrupted first.
async fn wait(
    host: &dyn Host,
    folder: &Path,
    mut command: Command,
) -> anyhow::Result<Option<ExitStatus>> {
    let env = host.env(folder)?;
    command.stdin(Stdio::null()).stdout(Stdio::null());
    command.process_group(0);
    let (mut child, mut signal) = (os::spawn_tied(command)?, host.interrupted());
    loop {
        if let Either::Left(_) = select(&mut signal, Box::pin(env.sleep(EXIT_POLL))).await {
            os::kill_group(child.id())?;
            child.wait()?;
            return Ok(None);
        }
        if let Some(status) = child.try_wait()? {
            return Ok(Some(status));
        }
    }
}

/// The simulator keeps its history in memory until its end, so an interrupted run has an empty one.
#[expect(clippy::disallowed_methods, reason = "a test's folder is no node's")]
fn interrupted(host: &dyn Host, plan: &TestPlan, folder: &Path) -> anyhow::Result<Results> {
    let history = History::default().to_binary();
    std::fs::write(folder.join(HISTORY_FILE), &history)?;
    std::fs::write(folder.join(FAULTS_FILE), "[]\n")?;
    let why = Incident {
        node: PROGRAM.to_owned(),
        text: "killed before it wrote its history".to_owned(),
        defect: false,
    };
    let mut results = cut_short(plan, "sim", why, &history);
    (results.verdict, results.reason) = (VerdictName::Unknown, INTERRUPTED.to_owned());
    results.interrupted = true;
    results.started = host.wall().to_string();
    crate::run::write_results(folder, &results)?;
    Ok(results)
}

/// Whether the program holds the bug.
pub(crate) fn check_mutant(program: Option<&Path>, name: &str) -> anyhow::Result<()> {
    let program = named(program)?;
    let listed = Command::new(&program).arg("mutants").output();
    let listed = listed.with_context(|| program.display().to_string())?;
    let listed = String::from_utf8_lossy(&listed.stdout);
    // What the bug does stands behind its name.
    let mut names = listed
        .lines()
        .filter_map(|line| line.split_whitespace().next());
    if !names.any(|listed| listed == name) {
        bail!("--mutant {name}: no such bug; `{PROGRAM} mutants` lists them");
    }
    Ok(())
}

fn named(program: Option<&Path>) -> anyhow::Result<PathBuf> {
    // A path without a slash would be looked for among the system's programs.
    program.map_or_else(sibling, |program| Ok(std::path::absolute(program)?))
}

/// The simulator's program beside this one.
fn sibling() -> anyhow::Result<PathBuf> {
    let own = std::env::current_exe()?;
    let path = own.with_file_name(PROGRAM);
    if !path.is_file() {
        bail!(
            "the target sim needs the program {PROGRAM} beside this one, and there is no {}: build \
             it with `cargo build --release -p {PROGRAM}`, or name it with --program",
            path.display()
        );
    }
    Ok(path)
}
