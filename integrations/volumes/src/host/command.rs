//! Runs the host's tools. No shell is involved, so every argument stays text.

use std::process::{Output, Stdio};
use std::time::Duration;

use tokio::process::Command;

use crate::error::{Kind, Result, on};

/// Formatting or flushing a large disk takes minutes.
const TIMEOUT: Duration = Duration::from_secs(600);

/// Fails unless the command succeeds.
pub(super) async fn run(words: &[&str]) -> Result<()> {
    run_allowing(words, &[]).await.map(drop)
}

/// Its standard output; `None` if it exits with one of `codes`.
pub(super) async fn run_allowing(words: &[&str], codes: &[i32]) -> Result<Option<String>> {
    let mut command = Command::new(words[0]);
    command.args(&words[1..]).env("LC_ALL", "C");
    let running = command.stdin(Stdio::null()).kill_on_drop(true).output();
    let ended = tokio::time::timeout(TIMEOUT, running).await;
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
    let said = String::from_utf8_lossy(&stderr);
    let said: Vec<&str> = said.lines().take(4).collect();
    Err(Kind::Host.because(format!(
        "{} failed ({status}): {}",
        words[0],
        said.join(" ")
    )))
}
