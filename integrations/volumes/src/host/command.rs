//! Runs the host's tools. No shell is involved, so every argument stays text.

use std::process::{Output, Stdio};
use std::time::Duration;

use tokio::process::Command;

use crate::error::{Kind, Result, on};

/// Formatting or flushing a large disk takes minutes.
const TIMEOUT: Duration = Duration::from_secs(600);

/// A command, to which each call adds its arguments.
pub(super) struct Tool(Vec<String>);

impl Tool {
    pub(super) fn new(line: &str) -> Self {
        Self(line.split_whitespace().map(str::to_owned).collect())
    }

    /// Fails unless it succeeds, or exits with one of `codes`.
    pub(super) async fn run(&self, arguments: &[&str], codes: &[i32]) -> Result<()> {
        run_allowing(&self.with(arguments), codes).await.map(drop)
    }

    pub(super) async fn output(&self, arguments: &[&str]) -> Result<String> {
        let output = run_allowing(&self.with(arguments), &[]).await?;
        Ok(output.unwrap_or_default())
    }

    fn with<'a>(&'a self, arguments: &[&'a str]) -> Vec<&'a str> {
        let own = self.0.iter().map(String::as_str);
        own.chain(arguments.iter().copied()).collect()
    }
}

/// Fails unless the command succeeds.
pub(super) async fn run(words: &[&str]) -> Result<()> {
    run_allowing(words, &[]).await.map(drop)
}

/// Its standard output; `None` if it exits with one of `codes`.
pub(super) async fn run_allowing(words: &[&str], codes: &[i32]) -> Result<Option<String>> {
    run_within(TIMEOUT, words, codes).await
}

/// Like [`run_allowing`]. After `limit` the command is killed, and not waited for.
pub(super) async fn run_within(
    limit: Duration,
    words: &[&str],
    codes: &[i32],
) -> Result<Option<String>> {
    let mut command = Command::new(words[0]);
    command.args(&words[1..]).env("LC_ALL", "C");
    // The tools are in folders that only root has in its `PATH`, and the unit tests run them too.
    let path = std::env::var("PATH").unwrap_or_else(|_| "/usr/bin:/bin".into());
    command.env("PATH", format!("{path}:/usr/sbin:/sbin"));
    let running = command.stdin(Stdio::null()).kill_on_drop(true).output();
    let ended = tokio::time::timeout(limit, running).await;
    let Output {
        status,
        stdout,
        stderr,
    } = (ended.map_err(on(words[0]))?).map_err(on(format!("cannot run {}", words[0])))?;
    if status.success() {
        return Ok(Some(String::from_utf8_lossy(&stdout).into_owned()));
    }
    if status.code().is_some_and(|code| codes.contains(&code)) {
        return Ok(None);
    }
    // The arguments are left out, since mount flags can hold secrets.
    let said = String::from_utf8_lossy(if stderr.is_empty() { &stdout } else { &stderr });
    let said: Vec<&str> = said.lines().take(4).collect();
    Err(Kind::Host.because(format!(
        "{} failed ({status}): {}",
        words[0],
        said.join(" ")
    )))
}
