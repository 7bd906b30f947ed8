//! Writes the access log of a node's S3 and Swift gateways to its files.
//!
//! Invariants: the files together stay within their size, and hold whole lines only; a file that is
//! slow or fails holds no request up.

use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::PathBuf;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use hedgerow_env::{Env, event};
use hedgerow_http::AccessLog;
use tokio::sync::oneshot;

/// Below the data directory, unless another is configured.
pub(crate) const DIRECTORY_DEFAULT: &str = "access-log";
/// Some 700,000 requests.
pub(crate) const BYTES_DEFAULT: u64 = 256 << 20;
/// Each file must hold all lines that can wait.
pub(crate) const BYTES_MIN: u64 = 32 << 20;
/// The present file, and the former ones.
const FILES: u64 = 4;
/// Lines are written this late at most.
const PERIOD: Duration = Duration::from_millis(200);
/// How long the last lines may hold up a stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// Where the log is, and how large it may get.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LogFiles {
    pub(crate) directory: PathBuf,
    pub(crate) bytes_max: u64,
}

impl LogFiles {
    fn path(&self, age: u64) -> PathBuf {
        match age {
            0 => self.directory.join("access.log"),
            _ => self.directory.join(format!("access.log.{age}")),
        }
    }

    /// The file is opened anew each time, so it may be moved or deleted.
    fn append(&self, lines: &[u8]) -> io::Result<()> {
        let length = fs::metadata(self.path(0)).map_or(0, |file| file.len());
        if length + lines.len() as u64 > self.bytes_max / FILES {
            for age in (1..FILES).rev().filter(|age| self.path(age - 1).exists()) {
                fs::rename(self.path(age - 1), self.path(age))?;
            }
        }
        (fs::DirBuilder::new().recursive(true).mode(0o750)).create(&self.directory)?;
        let mut options = OpenOptions::new();
        let mut file = (options.create(true).append(true).mode(0o640)).open(self.path(0))?;
        let length = file.metadata()?.len();
        // A full file system may have taken a part of a line.
        file.write_all(lines)
            .inspect_err(|_| drop(file.set_len(length)))
    }

    fn keep_written(&self, env: &Env, log: &AccessLog, stop: &mpsc::Receiver<()>) {
        let mut has_failed = false;
        loop {
            let is_last = stop.recv_timeout(PERIOD) != Err(RecvTimeoutError::Timeout);
            let lines = log.take();
            if !lines.text.is_empty() {
                let written = self.append(&lines.text).inspect_err(|_| log.lose(&lines));
                if let Some(error) = written.as_ref().err().filter(|_| !has_failed) {
                    let path = self.path(0);
                    let path = path.display();
                    event!(
                        env,
                        Warn,
                        "access-log",
                        "{path}: {error}; lines are dropped"
                    );
                }
                has_failed = written.is_err();
            }
            if is_last {
                return;
            }
        }
    }
}

/// The thread that writes a log.
pub(crate) struct LogWriter {
    env: Env,
    pub(crate) log: AccessLog,
    stop: mpsc::Sender<()>,
    stopped: oneshot::Receiver<()>,
}

impl LogWriter {
    /// Creates no file before the first line.
    pub(crate) fn start(env: &Env, files: LogFiles) -> io::Result<Self> {
        let ((stop, stopping), (running, stopped)) = (mpsc::channel(), oneshot::channel());
        let writer = Self {
            env: env.clone(),
            log: AccessLog::new(env.clone()),
            stop,
            stopped,
        };
        let (env, log) = (env.clone(), writer.log.clone());
        let thread = std::thread::Builder::new().name("access-log".into());
        thread.spawn(move || {
            let _running = running;
            files.keep_written(&env, &log, &stopping);
        })?;
        Ok(writer)
    }

    /// Writes the lines that wait. Call it once the gateways have stopped.
    pub(crate) async fn stop(self) {
        drop(self.stop);
        let _written_or_hung = self.env.timeout(STOP_TIMEOUT, self.stopped).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_keep_the_newest_whole_lines_within_their_size() {
        let folder = tempfile::tempdir().unwrap();
        let files = LogFiles {
            directory: folder.path().join("log"),
            bytes_max: 100,
        };
        for number in 0..30 {
            files
                .append(format!("line {number:04}\n").as_bytes())
                .unwrap();
        }
        let read = |age| fs::read_to_string(files.path(age)).unwrap();
        let all = String::from_iter((0..FILES).rev().map(read));
        let expected = (22..30).map(|number| format!("line {number:04}\n"));
        assert_eq!(all, String::from_iter(expected));
        assert_eq!(
            fs::read_dir(&files.directory).unwrap().count() as u64,
            FILES
        );
    }
}
