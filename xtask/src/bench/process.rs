//! The benchmark's directory and the programs that run in it.
//!
//! Invariant: a program dies with its [`Background`], and a directory with its [`Folder`]. Every wait
//! ends with an error at Ctrl-C, so both are dropped then too.

use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};

use super::os;
use crate::run::{Background, typed};

/// Short enough for timing a start, and long enough to cost nothing.
const POLL: Duration = Duration::from_millis(20);
/// An administrative command takes a second or two; beyond this it hangs.
pub(super) const COMMAND_TIMEOUT: Duration = Duration::from_secs(120);

/// Sleeps, and fails at Ctrl-C.
pub(super) fn sleep(time: Duration) -> anyhow::Result<()> {
    let end = Instant::now() + time;
    loop {
        ensure!(!os::is_interrupted(), "interrupted");
        match end.checked_duration_since(Instant::now()) {
            Some(left) => std::thread::sleep(left.min(POLL * 5)),
            None => return Ok(()),
        }
    }
}

/// Polls `check` until it returns something.
pub(super) fn wait_for<T>(
    what: &str,
    limit: Duration,
    mut check: impl FnMut() -> anyhow::Result<Option<T>>,
) -> anyhow::Result<T> {
    let began = Instant::now();
    loop {
        if let Some(found) = check()? {
            return Ok(found);
        }
        let seconds = limit.as_secs();
        ensure!(began.elapsed() < limit, "waited {seconds} s for {what}");
        sleep(POLL)?;
    }
}

/// Waits for a successful end of `process`, and returns its standard output.
pub(super) fn finish(process: Background, limit: Duration) -> anyhow::Result<String> {
    wait_for("its end", limit, || Ok(process.has_ended()?.then_some(())))?;
    Ok(process.output())
}

/// Sends SIGINT and waits for the end, also after Ctrl-C, so that `process` can complete its files.
/// Returns its standard output.
pub(super) fn interrupt(mut process: Background) -> anyhow::Result<String> {
    process.stop("INT", COMMAND_TIMEOUT)?;
    Ok(process.output())
}

/// Keeps the terminal's Ctrl-C from the program, because the benchmark stops everything in order.
/// The kernel kills the program if the benchmark dies first.
pub(super) fn supervise(command: &mut Command) {
    os::die_with_parent(command.process_group(0));
}

/// A new directory. Dropping it removes it.
pub(super) struct Folder(PathBuf);

impl Folder {
    /// Fails if `path` exists, so that only the benchmark's own files are ever removed.
    pub(super) fn create(path: PathBuf) -> anyhow::Result<Folder> {
        std::fs::create_dir(&path).with_context(|| format!("cannot create {}", path.display()))?;
        Ok(Folder(std::path::absolute(path)?))
    }

    pub(super) fn path(&self) -> &Path {
        &self.0
    }

    pub(super) fn write(&self, name: &str, content: impl AsRef<[u8]>) -> anyhow::Result<()> {
        std::fs::write(self.0.join(name), content).with_context(|| format!("cannot write {name}"))
    }

    pub(super) fn read(&self, name: &str) -> anyhow::Result<String> {
        std::fs::read_to_string(self.0.join(name)).with_context(|| format!("cannot read {name}"))
    }

    /// Starts `command` in this directory; `name` stands for it in messages.
    pub(super) fn spawn(&self, name: &str, command: &mut Command) -> anyhow::Result<Background> {
        supervise(command.current_dir(&self.0));
        Background::start(name, command)
    }

    /// Runs a short command that has to succeed, and returns its standard output.
    pub(super) fn run(&self, command: &mut Command) -> anyhow::Result<String> {
        self.run_within(command, COMMAND_TIMEOUT)
    }

    /// As [`Folder::run`], for a command that may take up to `limit`.
    pub(super) fn run_within(
        &self,
        command: &mut Command,
        limit: Duration,
    ) -> anyhow::Result<String> {
        finish(self.spawn("command", command)?, limit).with_context(|| typed(command))
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_dir_all(&self.0) {
            eprintln!("cannot remove {}: {error}", self.0.display());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_and_files_go_with_their_owners_and_a_failure_shows_its_output() {
        let temporary = tempfile::tempdir().unwrap();
        let path = temporary.path().join("bench");
        let folder = Folder::create(path.clone()).unwrap();
        assert!(Folder::create(path.clone()).is_err());

        let failed = folder.run(Command::new("sh").args(["-c", "echo no $((6*7)) >&2; exit 3"]));
        let message = format!("{:#}", failed.unwrap_err());
        assert!(message.contains("status: 3") && message.contains("no 42"));

        let printed = folder.run(Command::new("sh").args(["-c", "echo a; echo b >&2; echo c"]));
        assert_eq!(printed.unwrap(), "a\nc\n");

        let sleeper = folder.spawn("sleep", Command::new("sleep").arg("60"));
        let pid = sleeper.as_ref().unwrap().pid();
        let late = finish(sleeper.unwrap(), Duration::ZERO).unwrap_err();
        assert_eq!(late.to_string(), "waited 0 s for its end");
        assert!(!Path::new(&format!("/proc/{pid}")).exists());
        drop(folder);
        assert!(!path.exists());
    }
}
