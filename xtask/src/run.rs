//! Running other programs: with their output shown, with it collected, or in the background.
//!
//! Invariant: a program started in the background never outlives its [`Background`]. Its output is
//! always read, so that it never blocks on a full pipe.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{BufRead as _, BufReader, Read, Write as _};
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::{JoinHandle, spawn};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};

/// Lines of a background program's output that are kept for error messages.
const KEPT_LINES: usize = 60;
/// How long the output of a program that has ended is waited for. A child may hold its pipes open.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// Begins the last line of the log of a program that failed while no test was looking.
pub(crate) const UNNOTICED_END: &str = "-- test: it ended unnoticed";
const LOCK: &str = "no panic under this lock";

/// How a command would be typed, for messages.
pub(crate) fn typed(command: &Command) -> String {
    let program = command.get_program().to_string_lossy();
    let mut text = program.rsplit('/').next().unwrap_or_default().to_owned();
    for argument in command.get_args() {
        let argument = argument.to_string_lossy();
        if argument.contains(' ') {
            text.push_str(&format!(" '{argument}'"));
        } else {
            text.push_str(&format!(" {argument}"));
        }
    }
    text
}

/// Runs a command with its output shown; an error if it fails.
pub(crate) fn shown(command: &mut Command) -> anyhow::Result<()> {
    let text = typed(command);
    let status = command
        .status()
        .with_context(|| format!("{text}: cannot be started"))?;
    if !status.success() {
        bail!("{text}: {status}");
    }
    Ok(())
}

/// What a finished command said.
#[derive(Debug)]
pub(crate) struct Finished {
    pub(crate) status: ExitStatus,
    /// Standard output and standard error, one after the other.
    pub(crate) text: String,
}

/// Runs a command and collects what it says, whatever its exit code.
pub(crate) fn collected(command: &mut Command) -> anyhow::Result<Finished> {
    let output = command
        .stdin(Stdio::null())
        .output()
        .with_context(|| format!("{}: cannot be started", typed(command)))?;
    let mut text = String::from_utf8_lossy(&output.stdout).into_owned();
    text.push_str(&String::from_utf8_lossy(&output.stderr));
    Ok(Finished {
        status: output.status,
        text,
    })
}

/// Runs a command that has to succeed, and returns what it said.
pub(crate) fn expected(command: &mut Command) -> anyhow::Result<String> {
    let finished = collected(command)?;
    if !finished.status.success() {
        let text = typed(command);
        bail!("{text}: {}\n{}", finished.status, finished.text.trim_end());
    }
    Ok(finished.text)
}

/// As [`expected`], without what a successful command says on standard error.
pub(crate) fn standard_output(command: &mut Command) -> anyhow::Result<String> {
    let output = (command.stdin(Stdio::null()).output())
        .with_context(|| format!("{}: cannot be started", typed(command)))?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    if !output.status.success() {
        let said = text + &String::from_utf8_lossy(&output.stderr);
        bail!("{}: {}\n{}", typed(command), output.status, said.trim_end());
    }
    Ok(text)
}

/// Runs a command, passes its output on line by line, and returns it too.
pub(crate) fn teed(command: &mut Command) -> anyhow::Result<Finished> {
    let mut child = command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .with_context(|| format!("{}: cannot be started", typed(command)))?;
    let text = Arc::new(Mutex::new(String::new()));
    let stdout = child.stdout.take().expect("it was piped");
    let stderr = child.stderr.take().expect("it was piped");
    std::thread::scope(|scope| {
        scope.spawn(|| pass_on(stdout, &text));
        scope.spawn(|| pass_on(stderr, &text));
    });
    let status = child.wait()?;
    let text = std::mem::take(&mut *text.lock().expect("both readers have ended"));
    Ok(Finished { status, text })
}

fn pass_on(stream: impl Read, text: &Mutex<String>) {
    for line in lines(stream) {
        eprintln!("{line}");
        let mut text = text.lock().expect("no panic under this lock");
        text.push_str(&line);
        text.push('\n');
    }
}

/// The stream's lines; bytes that are no UTF-8 are replaced.
fn lines(stream: impl Read) -> impl Iterator<Item = String> {
    let mut reader = BufReader::new(stream);
    std::iter::from_fn(move || {
        let mut bytes = Vec::new();
        match reader.read_until(b'\n', &mut bytes) {
            Ok(1..) => Some(String::from_utf8_lossy(&bytes).trim_end().to_owned()),
            Ok(0) | Err(_) => None,
        }
    })
}

/// A program in the background. Dropping it kills it.
pub(crate) struct Background {
    name: String,
    child: Mutex<Child>,
    lines: Mutex<Receiver<String>>,
    seen: Arc<Mutex<Output>>,
    /// The threads that read its two streams.
    readers: [JoinHandle<()>; 2],
    /// Whether a caller has learnt that it has ended.
    is_end_seen: AtomicBool,
}

/// What is kept of both streams of a program.
struct Output {
    newest: VecDeque<String>,
    log: Option<File>,
}

impl Output {
    fn keep(output: &Mutex<Self>, line: &str) {
        let mut output = output.lock().expect(LOCK);
        if output.newest.len() == KEPT_LINES {
            output.newest.pop_front();
        }
        output.newest.push_back(line.to_owned());
        if let Some(log) = &mut output.log {
            // A full drive fails the test by other means.
            drop(log.write_all(format!("{line}\n").as_bytes()));
        }
    }
}

impl Background {
    /// Starts `command`; `name` stands for it in messages.
    pub(crate) fn start(name: &str, command: &mut Command) -> anyhow::Result<Background> {
        Background::start_with(name, command.stdin(Stdio::null()), None)
    }

    /// Starts `command`, and also appends both streams of its output to `log`.
    pub(crate) fn start_logging(
        name: &str,
        command: &mut Command,
        log: File,
    ) -> anyhow::Result<Background> {
        Background::start_with(name, command.stdin(Stdio::null()), Some(log))
    }

    /// Starts `command` with commands of its own to read from [`Background::say`].
    pub(crate) fn start_talking(name: &str, command: &mut Command) -> anyhow::Result<Background> {
        Background::start_with(name, command.stdin(Stdio::piped()), None)
    }

    fn start_with(
        name: &str,
        command: &mut Command,
        log: Option<File>,
    ) -> anyhow::Result<Background> {
        let mut child = command
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .with_context(|| format!("{}: cannot be started", typed(command)))?;
        let seen = Arc::new(Mutex::new(Output {
            newest: VecDeque::new(),
            log,
        }));
        let (sender, lines_out) = channel();
        let stdout = child.stdout.take().expect("it was piped");
        let stderr = child.stderr.take().expect("it was piped");
        let (seen_out, seen_err) = (Arc::clone(&seen), Arc::clone(&seen));
        let read_stdout = move || {
            for line in lines(stdout) {
                Output::keep(&seen_out, &line);
                // When nobody waits for lines any more they are read all the same.
                drop(sender.send(line));
            }
        };
        let read_stderr = move || lines(stderr).for_each(|line| Output::keep(&seen_err, &line));
        Ok(Background {
            name: name.to_owned(),
            child: Mutex::new(child),
            lines: Mutex::new(lines_out),
            seen,
            readers: [spawn(read_stdout), spawn(read_stderr)],
            is_end_seen: AtomicBool::new(false),
        })
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child().id()
    }

    /// Writes a line to its standard input.
    pub(crate) fn say(&mut self, line: &str) -> anyhow::Result<()> {
        let mut child = self.child();
        let input = child
            .stdin
            .as_mut()
            .context("it was not started to be talked to")?;
        writeln!(input, "{line}").with_context(|| format!("{}: {line}", self.name))
    }

    /// Waits for a line of standard output that has `mark` in it, and returns what follows it.
    pub(crate) fn wait_line(&mut self, mark: &str, limit: Duration) -> anyhow::Result<String> {
        let end = Instant::now() + limit;
        loop {
            let left = end.saturating_duration_since(Instant::now());
            let line = self.lines.get_mut().expect(LOCK).recv_timeout(left);
            match line {
                Ok(line) => {
                    if let Some((_, rest)) = line.split_once(mark) {
                        return Ok(rest.trim().to_owned());
                    }
                }
                Err(RecvTimeoutError::Timeout) => {
                    let limit = limit.as_secs();
                    bail!(
                        "{}: no line with {mark:?} within {limit} s{}",
                        self.name,
                        self.tail()
                    );
                }
                Err(RecvTimeoutError::Disconnected) => {
                    let status = self.wait(limit)?;
                    bail!("{}: ended early: {status}{}", self.name, self.tail());
                }
            }
        }
    }

    /// The newest lines of its output, as the tail of a message.
    pub(crate) fn tail(&self) -> String {
        let seen = self.seen.lock().expect("no panic under this lock");
        let mut text = String::new();
        for line in &seen.newest {
            text.push_str("\n    | ");
            text.push_str(line);
        }
        text
    }

    /// An error if the program is not running any more.
    pub(crate) fn must_run(&self) -> anyhow::Result<()> {
        if let Some(status) = self.exit_status()? {
            bail!("{}: ended by itself: {status}{}", self.name, self.tail());
        }
        Ok(())
    }

    /// Its process id; an error if it has ended.
    pub(crate) fn running(&self) -> anyhow::Result<u32> {
        self.must_run().map(|()| self.pid())
    }

    /// Whether it has ended; an error, with its last output, if it failed.
    pub(crate) fn has_ended(&self) -> anyhow::Result<bool> {
        match self.exit_status()? {
            Some(status) if !status.success() => bail!("{}: {status}{}", self.name, self.tail()),
            status => Ok(status.is_some()),
        }
    }

    /// Takes the lines of standard output that no caller has read yet.
    pub(crate) fn output(&self) -> String {
        let lines = self.lines.lock().expect(LOCK);
        lines.try_iter().map(|line| line + "\n").collect()
    }

    /// Unlike [`Background::must_run`], this does not count as having seen its end.
    pub(crate) fn is_running(&self) -> bool {
        self.child().try_wait().is_ok_and(|status| status.is_none())
    }

    /// None while it runs. Once it has ended, all its output has been read.
    fn exit_status(&self) -> anyhow::Result<Option<ExitStatus>> {
        let status = self.child().try_wait()?;
        self.is_end_seen.store(status.is_some(), Relaxed);
        let end = Instant::now() + DRAIN_TIMEOUT;
        let is_read = || self.readers.iter().all(JoinHandle::is_finished);
        while status.is_some() && !is_read() && Instant::now() < end {
            std::thread::sleep(Duration::from_millis(1));
        }
        Ok(status)
    }

    fn child(&self) -> MutexGuard<'_, Child> {
        self.child.lock().expect(LOCK)
    }

    /// `kill -9`, and waits until it is gone.
    pub(crate) fn kill(&mut self) -> anyhow::Result<()> {
        self.kill_without_waiting()?;
        self.child().wait()?;
        self.exit_status().map(drop)
    }

    /// `kill -9`; an error if it has ended by itself.
    pub(crate) fn kill_without_waiting(&mut self) -> anyhow::Result<()> {
        self.must_run()?;
        Ok(self.child().kill()?)
    }

    /// Sends a signal such as `INT` and waits for the end; an error if it takes longer than `limit`.
    pub(crate) fn stop(&mut self, signal: &str, limit: Duration) -> anyhow::Result<ExitStatus> {
        self.must_run()?;
        send_signal(self.pid(), signal)?;
        self.wait(limit)
            .with_context(|| format!("after SIG{signal}"))
    }

    /// Waits for the end; an error if it takes longer than `limit`.
    pub(crate) fn wait(&mut self, limit: Duration) -> anyhow::Result<ExitStatus> {
        let end = Instant::now() + limit;
        loop {
            if let Some(status) = self.exit_status()? {
                return Ok(status);
            }
            if Instant::now() >= end {
                let (name, seconds) = (&self.name, limit.as_secs());
                bail!("{name}: still runs after {seconds} s{}", self.tail());
            }
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Waits for the end; an error if it takes longer than `limit` or the exit code is not 0.
    pub(crate) fn finish(&mut self, limit: Duration) -> anyhow::Result<()> {
        self.wait(limit)?;
        self.has_ended().map(drop)
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        let (was_running, is_end_seen) = (self.is_running(), self.is_end_seen.load(Relaxed));
        // It may have ended already; then there is nothing to kill.
        drop(self.child().kill());
        drop(self.child().wait());
        if let Ok(Some(status)) = self.exit_status() {
            let was_killed_here = was_running && status.signal() == Some(libc::SIGKILL);
            if !(is_end_seen || was_killed_here || status.success()) {
                Output::keep(&self.seen, &format!("{UNNOTICED_END}: {status}"));
            }
        }
    }
}

/// Sends a signal to one process.
pub(crate) fn send_signal(pid: u32, signal: &str) -> anyhow::Result<()> {
    kill(&pid.to_string(), signal)
}

/// Sends a signal to a process that `timeout` runs, and to `timeout`, which leads their group.
pub(crate) fn signal_group(leader: u32, signal: &str) -> anyhow::Result<()> {
    kill(&format!("-{leader}"), signal)
}

/// The shell's own `kill` is there on every machine.
fn kill(target: &str, signal: &str) -> anyhow::Result<()> {
    let mut command = Command::new("sh");
    command.args(["-c", "kill -s \"$0\" -- \"$1\"", signal, target]);
    expected(&mut command).map(drop)
}

/// Marks an error as a failure of a test's set-up, which says nothing about the product.
#[derive(Debug)]
pub(crate) struct SetUpFailed(&'static str);

impl std::fmt::Display for SetUpFailed {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{} failed", self.0)
    }
}

/// Runs a part of a test's set-up. If it fails, the runner may repeat the test once.
pub(crate) fn set_up<T>(
    what: &'static str,
    work: impl FnOnce() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    work().context(SetUpFailed(what))
}

/// Whether this process may do what root may.
pub(crate) fn is_root() -> anyhow::Result<bool> {
    Ok(expected(Command::new("id").arg("-u"))?.trim() == "0")
}

/// A command that is ended after `limit`.
pub(crate) fn limited(limit: Duration, program: &str) -> Command {
    let mut command = Command::new("timeout");
    command.args(["--kill-after=5", &limit.as_secs().to_string(), program]);
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_background_program_is_waited_for_by_line_and_stopped_by_signal() {
        let script =
            "echo starting; trap 'exit 0' INT; echo ready at 7; while :; do sleep 0.05; done";
        let mut program =
            Background::start("script", Command::new("sh").args(["-c", script])).unwrap();
        let rest = program
            .wait_line("ready ", Duration::from_secs(10))
            .unwrap();
        assert_eq!(rest, "at 7");
        let status = program.stop("INT", Duration::from_secs(10)).unwrap();
        assert!(status.success());
    }

    #[test]
    fn a_program_that_ends_early_is_told_with_its_output() {
        let script = "echo it broke >&2; sleep 0.2; exit 3";
        let mut program =
            Background::start("script", Command::new("sh").args(["-c", script])).unwrap();
        let error = program
            .wait_line("ready ", Duration::from_secs(10))
            .unwrap_err();
        let text = format!("{error:#}");
        assert!(
            text.contains("exit status: 3") && text.contains("it broke"),
            "{text}"
        );
    }

    #[test]
    fn failures_name_the_command_and_what_it_said() {
        let error = expected(Command::new("sh").args(["-c", "echo why; exit 4"])).unwrap_err();
        let text = format!("{error:#}");
        assert!(
            text.contains("sh -c 'echo why; exit 4'") && text.contains("why"),
            "{text}"
        );
    }
}
