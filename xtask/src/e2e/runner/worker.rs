//! Runs one scenario in a process of its own, and classifies how it ended.
//!
//! A separate process has its own count of CPU time. As root the scenario also gets its own
//! network and mount namespaces: a port that it has found free stays free, and no other scenario
//! sees its mounts.

use std::fs::File;
use std::os::unix::process::parent_id;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use serde::{Deserialize, Serialize};

use crate::cluster::{PROGRAMS_VARIABLE, logs};
use crate::e2e::{Scenario, empty_folder};
use crate::run::SetUpFailed;
use crate::{namespace, process_tree, repository, usage};

/// How often a worker checks that its runner is alive.
const PARENT_INTERVAL: Duration = Duration::from_millis(100);

/// How a scenario ended.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Verdict {
    /// With the scenario's figures.
    Passed(String),
    /// A download or a first start failed, or a fault test proved nothing. No node crashed.
    SetUpFailed(Failure),
    Failed(Failure),
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Failure {
    pub(super) cause: String,
    /// The last status, and the end of each log.
    pub(super) details: String,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Outcome {
    pub(super) verdict: Verdict,
    /// Of all its processes.
    pub(super) cpu_seconds: f64,
}

/// Starts a worker for the scenario `name` in `target/e2e/LABEL`, and waits for it.
pub(super) fn run(name: &str, label: &str, programs: &Path) -> Outcome {
    let run = || {
        // This name stays valid when cargo replaces the program.
        let mut worker = Command::new("/proc/self/exe");
        worker.args(["e2e", name, "--worker", label]);
        worker.env(PROGRAMS_VARIABLE, programs).stdin(Stdio::null());
        let status = worker.status()?;
        anyhow::ensure!(status.success(), "its worker: {status}");
        let outcome = serde_json::from_slice(&std::fs::read(outcome_file(label))?)?;
        std::fs::remove_file(outcome_file(label))?;
        Ok(outcome)
    };
    run().unwrap_or_else(|error| Outcome {
        verdict: Verdict::Failed(Failure {
            cause: format!("{error:#}"),
            details: String::new(),
        }),
        cpu_seconds: 0.0,
    })
}

/// The worker's side of [`run`].
pub(in crate::e2e) fn work(scenario: &Scenario, label: &str) -> anyhow::Result<()> {
    end_with_parent();
    let _lock = lock(label)?;
    let folder = empty_folder(&format!("e2e/{label}"))?;
    let tell = || match namespace::is_allowed() {
        true => namespace::isolated_with_mounts(|| (scenario.tell)(&folder)),
        false => (scenario.tell)(&folder),
    };
    // `step` prints the thread's name.
    let thread = std::thread::Builder::new().name(label.to_owned());
    let result = std::thread::scope(|scope| {
        let ended = thread.spawn_scoped(scope, tell)?.join();
        ended.map_err(|panic| {
            let text = panic.downcast_ref::<String>().map(String::as_str);
            let text = text.or(panic.downcast_ref::<&str>().copied());
            anyhow!("the test panicked: {}", text.unwrap_or_default())
        })?
    });
    let outcome = Outcome {
        verdict: judge(result, &folder),
        cpu_seconds: usage::own_cpu_seconds()?,
    };
    if let Verdict::Passed(_) = outcome.verdict {
        std::fs::remove_dir_all(&folder).context("the scenario's folder")?;
    }
    let json = serde_json::to_vec(&outcome)?;
    Ok(std::fs::write(outcome_file(label), json)?)
}

/// Keeps another run of the same scenario from emptying its folder.
fn lock(label: &str) -> anyhow::Result<File> {
    let file = File::create(repository::target().join(format!("e2e/{label}.lock")))?;
    if file.try_lock().is_err() {
        eprintln!("-- {label}: waiting for another run of this scenario");
        file.lock()?;
    }
    Ok(file)
}

/// Kills the scenario's processes when the runner has ended. A node survives SIGHUP, and a signal
/// to the runner alone reaches no node.
#[expect(unsafe_code, reason = "the standard library lacks signal(2)")]
fn end_with_parent() {
    // A handler instead of `SIG_IGN`, which the scenario's programs would inherit.
    extern "C" fn outlive(_: libc::c_int) {}
    for signal in [libc::SIGHUP, libc::SIGINT, libc::SIGTERM] {
        // SAFETY: the handler does nothing, which is safe at any point of any thread.
        unsafe { libc::signal(signal, outlive as *const () as libc::sighandler_t) };
    }
    let parent = parent_id();
    std::thread::spawn(move || {
        while parent_id() == parent {
            std::thread::sleep(PARENT_INTERVAL);
        }
        // The scenario may start a process during the first round.
        process_tree::kill_children(|_| true);
        process_tree::kill_children(|_| true);
        std::process::exit(1);
    });
}

fn outcome_file(label: &str) -> PathBuf {
    repository::target().join(format!("e2e/{label}.json"))
}

/// A crash in a log fails the scenario, even one that noticed nothing.
fn judge(result: anyhow::Result<String>, folder: &Path) -> Verdict {
    let failure = |cause| Failure {
        cause,
        details: format!(
            "{}\n   its folder is kept: {}",
            logs::report(folder),
            folder.display()
        ),
    };
    match (result, logs::find_crash(folder)) {
        (Ok(figures), None) => Verdict::Passed(figures),
        (Ok(_), Some(crash)) => Verdict::Failed(failure(crash)),
        (Err(error), Some(crash)) => Verdict::Failed(failure(format!("{crash}; then: {error:#}"))),
        (Err(error), None) if may_repeat(&error, folder) => {
            Verdict::SetUpFailed(failure(format!("{error:#}")))
        }
        (Err(error), None) => Verdict::Failed(failure(format!("{error:#}"))),
    }
}

fn may_repeat(error: &anyhow::Error, folder: &Path) -> bool {
    // This is how an `ExitStatus` shows a death by SIGSEGV or SIGABRT.
    let has_crashed = format!("{error:#}").contains("signal: ");
    error.is::<SetUpFailed>() && !has_crashed && !logs::has_halted(folder)
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;

    use super::*;
    use crate::e2e::step;
    use crate::run::set_up;

    fn check(log: &str, result: anyhow::Result<String>) -> &'static str {
        let folder = empty_folder("unit-tests/worker").unwrap();
        std::fs::create_dir(folder.join("logs")).unwrap();
        std::fs::write(folder.join("logs/node-1.log"), log).unwrap();
        match judge(result, &folder) {
            Verdict::Passed(_) => "passed",
            Verdict::SetUpFailed(_) => "may be repeated",
            Verdict::Failed(failure) => {
                assert!(failure.details.contains(log), "{failure:?}");
                "failed"
            }
        }
    }

    #[test]
    fn only_a_failed_set_up_without_a_crash_may_be_repeated() {
        let no_start = || step("start", || set_up("the start", || Err(anyhow!("no port"))));
        let (calm, panic) = ("info ready", "thread 'main' panicked at a.rs");
        assert_eq!(check(calm, Ok(String::new())), "passed");
        assert_eq!(check(calm, no_start()), "may be repeated");
        assert_eq!(check(calm, Err(anyhow!("wrong data"))), "failed");
        assert_eq!(check(panic, no_start()), "failed");
        let segfault: std::process::ExitStatus = ExitStatusExt::from_raw(libc::SIGSEGV);
        let crash = set_up("the start", || Err(anyhow!("ended early: {segfault}")));
        assert_eq!(check(calm, crash), "failed");
        assert_eq!(check(panic, Ok(String::new())), "failed");
        assert_eq!(check("node-1: stopped itself: why", no_start()), "failed");
    }
}
