//! The files in `logs/` of a test's folder, and the report that a failed test prints from them.
//!
//! A process has one file, `NAME.log`, through all its restarts. Lines that begin with [`NOTE`]
//! say what the test did to the process. `NAME.status` has a cluster's last status.

use std::fmt::Write as _;
use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime};

use anyhow::Context as _;

use crate::run::{Background, UNNOTICED_END, collected, limited, typed};

const DIRECTORY: &str = "logs";
const NOTE: &str = "-- test";
/// Lines of each log in a report. The whole of it stays in the folder.
const REPORTED_LINES: usize = 25;
/// A cluster without a quorum gives no status, and the test should not wait long for one.
const STATUS_TIMEOUT: Duration = Duration::from_secs(10);
/// Lines that show a crash.
const CRASH_MARKS: [&str; 3] = ["panicked at", "stack overflow", UNNOTICED_END];

/// The log of one process.
pub(crate) struct Log {
    path: PathBuf,
    file: File,
    /// Where the output of the newest start begins.
    start_offset: usize,
}

impl Log {
    pub(crate) fn new(folder: &Path, name: &str) -> anyhow::Result<Self> {
        std::fs::create_dir_all(folder.join(DIRECTORY))?;
        let path = folder.join(DIRECTORY).join(format!("{name}.log"));
        let file = File::options().create(true).append(true).open(&path);
        Ok(Self {
            file: file.with_context(|| path.display().to_string())?,
            path,
            start_offset: 0,
        })
    }

    /// Starts `command` with its output in this log.
    pub(crate) fn start(
        &mut self,
        name: &str,
        command: &mut Command,
    ) -> anyhow::Result<Background> {
        self.note(&typed(command))?;
        self.start_offset = usize::try_from(self.file.metadata()?.len())?;
        Background::start_logging(name, command, self.file.try_clone()?)
    }

    /// Records what the test does to the process, with the time of day in UTC.
    pub(super) fn note(&self, text: &str) -> anyhow::Result<()> {
        let now = SystemTime::UNIX_EPOCH.elapsed()?;
        let (seconds, millis) = (now.as_secs(), now.subsec_millis());
        let (hour, minute, second) = (seconds / 3600 % 24, seconds / 60 % 60, seconds % 60);
        let line = format!("{NOTE} at {hour:02}:{minute:02}:{second:02}.{millis:03}: {text}\n");
        Ok((&self.file).write_all(line.as_bytes())?)
    }

    /// The output of the newest start.
    pub(super) fn since_start(&self) -> anyhow::Result<String> {
        let bytes = std::fs::read(&self.path)?;
        let text = String::from_utf8_lossy(&bytes[self.start_offset..]);
        let lines = text.split_inclusive('\n');
        Ok(lines.filter(|line| !line.starts_with(NOTE)).collect())
    }
}

/// Saves what the command `status` prints. It is only an aid, so its failure is ignored.
pub(super) fn save_status(folder: &Path, name: &str, status: &Command) {
    let mut command = limited(STATUS_TIMEOUT, &status.get_program().to_string_lossy());
    if let Ok(finished) = collected(command.args(status.get_args())) {
        let text = format!("{}({})\n", finished.text, finished.status);
        let path = folder.join(DIRECTORY).join(format!("{name}.status"));
        drop(std::fs::write(path, text));
    }
}

/// Each cluster's last status, and the end of each log.
pub(crate) fn report(folder: &Path) -> String {
    let mut report = String::new();
    for (path, text) in read_all(folder) {
        let lines = Vec::from_iter(text.lines());
        let is_status = path.extension().is_some_and(|kind| kind == "status");
        let (title, skipped) = match is_status {
            true => ("the last status", 0),
            false => ("the end", lines.len().saturating_sub(REPORTED_LINES)),
        };
        write!(report, "\n   {title} in {}:", path.display()).expect("a string takes any text");
        for line in &lines[skipped..] {
            write!(report, "\n    | {line}").expect("a string takes any text");
        }
    }
    report
}

/// The first crash in any log, with its message.
pub(crate) fn find_crash(folder: &Path) -> Option<String> {
    read_all(folder).find_map(|(path, text)| {
        let is_crash = |line: &&str| CRASH_MARKS.iter().any(|mark| line.contains(mark));
        let from_crash = text.lines().skip_while(|line| !is_crash(line));
        let lines = Vec::from_iter(from_crash.take(2));
        (!lines.is_empty()).then(|| format!("{}: {}", path.display(), lines.join(" ")))
    })
}

/// Whether a node has stopped itself, as it does when an invariant is broken.
pub(crate) fn has_halted(folder: &Path) -> bool {
    read_all(folder).any(|(_, text)| text.contains(": stopped itself: "))
}

/// The files in `logs/` of `folder` and two levels below it, by their paths relative to `folder`.
fn read_all(folder: &Path) -> impl Iterator<Item = (PathBuf, String)> {
    let entries = |directory: PathBuf| {
        let entries = std::fs::read_dir(directory).into_iter().flatten();
        entries.flatten().map(|entry| entry.path())
    };
    let below = || entries(folder.to_owned());
    let clusters = below()
        .flat_map(entries)
        .chain(below())
        .chain([folder.to_owned()]);
    let mut files = Vec::from_iter(clusters.flat_map(|one| entries(one.join(DIRECTORY))));
    files.sort();
    files.into_iter().filter_map(move |path| {
        let text = String::from_utf8_lossy(&std::fs::read(&path).ok()?).into_owned();
        Some((path.strip_prefix(folder).ok()?.to_owned(), text))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::e2e::empty_folder;

    #[test]
    fn a_report_has_every_process_and_a_panic_is_found_after_a_restart() {
        let folder = empty_folder("unit-tests/logs").unwrap();
        let mut log = Log::new(&folder.join("test/run"), "node-1").unwrap();
        let mut run = |script: &str| {
            let mut shell = Command::new("sh");
            let mut process = log.start("sh", shell.args(["-c", script])).unwrap();
            process.wait(Duration::from_secs(60)).unwrap();
            log.since_start().unwrap()
        };
        assert_eq!(run("echo fine"), "fine\n");
        assert_eq!(find_crash(&folder), None);
        run("printf 'thread panicked %s a.rs:1:\\nthe cause\\n' at >&2");
        assert_eq!(run("seq 100").lines().count(), 100);
        let crash = "test/run/logs/node-1.log: thread panicked at a.rs:1: the cause";
        assert_eq!(find_crash(&folder).as_deref(), Some(crash));
        let report = report(&folder);
        assert!(report.contains("node-1.log:\n    | 76\n") && report.ends_with("| 100"));
    }

    #[test]
    fn a_death_that_no_test_noticed_is_a_crash() {
        let folder = empty_folder("unit-tests/unnoticed").unwrap();
        let mut log = Log::new(&folder, "node-1").unwrap();
        let mut start = || {
            log.start("sleep", Command::new("sleep").arg("600"))
                .unwrap()
        };
        drop(start());
        start().kill().unwrap();
        assert_eq!(find_crash(&folder), None);
        let process = start();
        crate::run::send_signal(process.pid(), "KILL").unwrap();
        crate::cluster::wait_until(|| Ok(!process.is_running())).unwrap();
        drop(process);
        let crash = find_crash(&folder).unwrap();
        assert!(crash.contains("unnoticed: signal: 9"), "{crash}");
    }
}
