//! [`RouteCommand`]: moves a pair's address through a program of the operator's.
//!
//! Invariants: no shell interprets the command; its output cannot fill memory; a call that is
//! dropped kills the program and all that it started.

use std::net::IpAddr;
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use futures_util::future::{Either, join, select};
use hedgerow_env::BoxFuture;
use hedgerow_node::AddressRouter;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::process::{Child, Command};

/// How much of the end of each of its outputs is kept.
const OUTPUT_BYTES_MAX: usize = 4096;
/// How much of a line of output goes into a message.
const LINE_CHARS_MAX: usize = 300;
/// A daemon that the program leaves behind may hold its pipes open. Their end is awaited this long.
const PIPE_GRACE: Duration = Duration::from_millis(500);

/// A program that gets `move ADDRESS` or `check ADDRESS` as its last arguments.
#[derive(Debug)]
pub(crate) struct RouteCommand {
    /// A name without a slash is looked up in `PATH`.
    pub(crate) program: PathBuf,
    pub(crate) arguments: Vec<String>,
    /// Its working directory.
    pub(crate) directory: PathBuf,
    pub(crate) address: IpAddr,
}

/// The leader of a process group.
struct Group(Child);

impl Drop for Group {
    #[expect(unsafe_code, reason = "std cannot signal a process group")]
    fn drop(&mut self) {
        if let Some(group) = self.0.id().and_then(|id| libc::pid_t::try_from(id).ok()) {
            // SAFETY: it takes no pointer. The child is not reaped, so the group's id is its own.
            unsafe { libc::killpg(group, libc::SIGKILL) };
        }
    }
}

async fn keep_end(mut pipe: impl AsyncRead + Unpin, kept: &mut Vec<u8>) {
    let mut buffer = vec![0; OUTPUT_BYTES_MAX];
    while let Ok(length @ 1..) = pipe.read(&mut buffer).await {
        kept.extend_from_slice(&buffer[..length]);
        kept.drain(..kept.len().saturating_sub(OUTPUT_BYTES_MAX));
    }
}

fn last_line(output: &[u8]) -> String {
    let text = String::from_utf8_lossy(output);
    let line = text.trim().lines().next_back().unwrap_or_default();
    line.trim().chars().take(LINE_CHARS_MAX).collect()
}

fn complaint(operation: &str, problem: &str) -> String {
    format!("the route command's `{operation}` {problem}")
}

impl RouteCommand {
    /// Returns the last line of its standard output.
    async fn run(&self, operation: &str) -> Result<String, String> {
        let (status, output, errors) = self.output(operation).await.map_err(|error| {
            let hint = match self.program.to_string_lossy().contains(' ') {
                true => "; there is no shell, so give each argument as its own element of the list",
                false => "",
            };
            let program = self.program.display();
            complaint(operation, &format!("cannot run {program}: {error}{hint}"))
        })?;
        let problem = match last_line(&errors) {
            _ if status.success() => return Ok(last_line(&output)),
            line if line.is_empty() => format!("failed ({status})"),
            line => format!("failed ({status}): {line:?}"),
        };
        Err(complaint(operation, &problem))
    }

    async fn output(&self, operation: &str) -> std::io::Result<(ExitStatus, Vec<u8>, Vec<u8>)> {
        let mut command = Command::new(&self.program);
        (command.args(&self.arguments).arg(operation)).arg(self.address.to_string());
        command.current_dir(&self.directory).process_group(0);
        command.stdin(Stdio::null()).stdout(Stdio::piped());
        let mut group = Group(command.stderr(Stdio::piped()).spawn()?);
        let (mut output, mut errors) = (Vec::new(), Vec::new());
        let reading = Box::pin(join(
            keep_end(group.0.stdout.take().expect("it is piped"), &mut output),
            keep_end(group.0.stderr.take().expect("it is piped"), &mut errors),
        ));
        let status = match select(reading, Box::pin(group.0.wait())).await {
            Either::Left((_, ending)) => ending.await?,
            Either::Right((status, reading)) => {
                let _read_or_held_open = tokio::time::timeout(PIPE_GRACE, reading).await;
                status?
            }
        };
        Ok((status, output, errors))
    }
}

impl AddressRouter for RouteCommand {
    fn move_here(&self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async { self.run("move").await.map(drop) })
    }

    fn is_here(&self) -> BoxFuture<'_, Result<bool, String>> {
        Box::pin(async {
            match self.run("check").await?.as_str() {
                "here" => Ok(true),
                "elsewhere" => Ok(false),
                other => {
                    let problem = format!("printed {other:?} instead of `here` or `elsewhere`");
                    Err(complaint("check", &problem))
                }
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn script(text: &str, directory: impl Into<PathBuf>) -> RouteCommand {
        RouteCommand {
            program: "sh".into(),
            arguments: ["-c", text, "route"].map(String::from).into(),
            directory: directory.into(),
            address: [10, 0, 0, 50].into(),
        }
    }

    #[tokio::test]
    async fn a_check_answers_with_its_last_line_and_a_failure_names_its_cause() {
        for (text, wanted) in [
            ("[ \"$*\" = 'check 10.0.0.50' ] && echo here", Ok(true)),
            ("seq 100000; printf 'elsewhere \\r\\n\\n'", Ok(false)),
            ("sleep 3 & echo here", Ok(true)),
            ("true", Err("printed \"\" instead")),
            ("echo here; exit 1", Err("failed (exit status: 1)")),
            ("printf 'a\\n\\033no' >&2; exit 9", Err("\"\\u{1b}no\"")),
        ] {
            match (script(text, "/").is_here().await, wanted) {
                (Err(error), Err(part)) => assert!(error.contains(part), "{error}"),
                (found, _) => assert_eq!(found.ok(), wanted.ok(), "{text}"),
            }
        }
        let mut missing = script("", "/");
        missing.program = "aws ec2".into();
        assert!(missing.move_here().await.unwrap_err().contains("no shell"));
    }

    #[tokio::test]
    async fn a_dropped_move_kills_what_the_command_has_started() {
        let temporary = tempfile::tempdir().unwrap();
        let folder = temporary.path().to_owned();
        let command = script("sleep 600 & echo $! > new; mv new pid; wait", &folder);
        let started = async {
            loop {
                match std::fs::read_to_string(folder.join("pid")) {
                    Ok(pid) => return PathBuf::from(format!("/proc/{}/exe", pid.trim())),
                    Err(_) => tokio::time::sleep(Duration::from_millis(10)).await,
                }
            }
        };
        let Either::Right((child, moving)) = select(command.move_here(), Box::pin(started)).await
        else {
            panic!("the command has ended");
        };
        assert!(child.exists());
        drop(moving);
        let ended = async {
            while child.exists() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        let ended = tokio::time::timeout(Duration::from_secs(60), ended).await;
        assert!(ended.is_ok(), "{} still runs", child.display());
    }
}
