//! The benchmark's directory and the programs that run in it.
//!
//! Invariant: a program dies with its [`Process`], and a directory with its [`Folder`]. Every wait
//! ends with an error at Ctrl-C, so both are dropped then too. Output goes to files, because a
//! thread that reads a pipe would compete with what is measured.

use std::fs::File;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};

use super::os;
use crate::run::{send_signal, typed};

/// Short enough for timing a start, and long enough to cost nothing.
const POLL: Duration = Duration::from_millis(20);
/// An administrative command takes a second or two; beyond this it hangs.
pub(super) const COMMAND_TIMEOUT: Duration = Duration::from_secs(120);
/// Lines of a program's output that go into an error message.
const TAIL_LINES: usize = 12;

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

    /// Starts `command` in this directory. Its output goes to `NAME.out` and `NAME.err`.
    pub(super) fn spawn(&self, name: &str, command: &mut Command) -> anyhow::Result<Process> {
        let [out, err] = ["out", "err"].map(|end| self.0.join(format!("{name}.{end}")));
        command.current_dir(&self.0).stdin(Stdio::null());
        command.stdout(File::create(&out)?);
        command.stderr(File::create(&err)?);
        // The terminal's Ctrl-C then reaches the benchmark alone, which stops everything in order.
        command.process_group(0);
        os::die_with_parent(command);
        let child = command.spawn();
        Ok(Process {
            name: name.to_owned(),
            child: child.with_context(|| format!("{}: cannot be started", typed(command)))?,
            out,
            err,
        })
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
        let output = self.spawn("command", command)?.finish(limit);
        output.with_context(|| typed(command))
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_dir_all(&self.0) {
            eprintln!("cannot remove {}: {error}", self.0.display());
        }
    }
}

/// A running program. Dropping it kills it.
pub(super) struct Process {
    name: String,
    child: Child,
    out: PathBuf,
    err: PathBuf,
}

impl Process {
    pub(super) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Whether it has ended; an error, with its last output, if it failed.
    pub(super) fn has_ended(&mut self) -> anyhow::Result<bool> {
        match self.child.try_wait()? {
            Some(status) if !status.success() => bail!("{}: {status}{}", self.name, self.tail()),
            status => Ok(status.is_some()),
        }
    }

    /// Its process id; an error if it has ended.
    pub(super) fn running(&mut self) -> anyhow::Result<u32> {
        ensure!(!self.has_ended()?, "{} ended{}", self.name, self.tail());
        Ok(self.pid())
    }

    /// Waits for a successful end, and returns its standard output.
    pub(super) fn finish(mut self, limit: Duration) -> anyhow::Result<String> {
        let what = format!("{} to end", self.name);
        wait_for(&what, limit, || Ok(self.has_ended()?.then_some(())))?;
        Ok(self.output())
    }

    /// Sends SIGINT and waits for the end, also after Ctrl-C, so that it can complete its files.
    pub(super) fn interrupt(mut self) -> anyhow::Result<()> {
        send_signal(self.running()?, "INT")?;
        let began = Instant::now();
        while self.child.try_wait()?.is_none() {
            let is_in_time = began.elapsed() < COMMAND_TIMEOUT;
            ensure!(is_in_time, "{} ignores SIGINT", self.name);
            std::thread::sleep(POLL);
        }
        Ok(())
    }

    /// Sends SIGKILL without waiting.
    pub(super) fn kill(&mut self) {
        // It may have ended already.
        drop(self.child.kill());
    }

    /// Its standard output so far.
    pub(super) fn output(&self) -> String {
        text(&self.out)
    }

    fn tail(&self) -> String {
        let all = text(&self.out) + &text(&self.err);
        let lines: Vec<&str> = all.lines().collect();
        // The backtrace of a panic is longer than the tail.
        let panic = lines.iter().position(|line| line.contains("panicked at"));
        let first = panic.unwrap_or(lines.len().saturating_sub(TAIL_LINES));
        let shown = lines[first..].iter().take(TAIL_LINES);
        shown.flat_map(|line| ["\n    | ", line]).collect()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
        drop(self.child.wait());
    }
}

fn text(path: &Path) -> String {
    String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_and_files_go_with_their_owners_and_a_failure_shows_its_output() {
        let path = std::env::temp_dir().join(format!("bench-test-{}", std::process::id()));
        let folder = Folder::create(path.clone()).unwrap();
        assert!(Folder::create(path.clone()).is_err());

        let failed = folder.run(Command::new("sh").args(["-c", "echo no $((6*7)) >&2; exit 3"]));
        let message = format!("{:#}", failed.unwrap_err());
        assert!(message.contains("status: 3") && message.contains("no 42"));

        let sleeper = folder.spawn("sleep", Command::new("sleep").arg("60"));
        let pid = sleeper.as_ref().unwrap().pid();
        let late = sleeper.unwrap().finish(Duration::ZERO).unwrap_err();
        assert_eq!(late.to_string(), "waited 0 s for sleep to end");
        assert!(!Path::new(&format!("/proc/{pid}")).exists());
        drop(folder);
        assert!(!path.exists());
    }
}
