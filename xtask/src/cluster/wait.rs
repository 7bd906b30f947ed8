//! Waiting for a condition, and the time limits of process tests.
//!
//! A limit only ends a test that hangs. Each is many times what a slow, busy machine needs, so no
//! verdict depends on the machine's speed.

use std::time::{Duration, Instant};

use anyhow::bail;
use serde_json::Value;

/// For a process to become ready.
pub(crate) const START_TIMEOUT: Duration = Duration::from_secs(120);
/// For a cluster to reach a state, or a client to get its answer. It is below the five minutes of
/// `rebuild-after`, so a test that expects an immediate rebuild cannot pass on a delayed one.
pub(crate) const CONVERGE_TIMEOUT: Duration = Duration::from_secs(150);
/// For a process to stop on a signal. systemd kills a unit after 90 s.
pub(crate) const STOP_TIMEOUT: Duration = Duration::from_secs(60);

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Repeats `ask` until `wanted` finds something in its answer. Errors of `ask` are retried, because
/// a cluster that forms or elects a leader may refuse to answer for a moment.
pub(crate) fn wait_for<T>(
    mut ask: impl FnMut() -> anyhow::Result<Value>,
    wanted: impl FnMut(&Value) -> Option<T>,
) -> anyhow::Result<T> {
    poll(CONVERGE_TIMEOUT, || Ok(ask()), wanted)
}

/// As [`wait_for`], with a limit for what is slower than a node, such as an emulated guest.
pub(crate) fn wait_within<T>(
    limit: Duration,
    mut ask: impl FnMut() -> anyhow::Result<Value>,
    wanted: impl FnMut(&Value) -> Option<T>,
) -> anyhow::Result<T> {
    poll(limit, || Ok(ask()), wanted)
}

/// As [`wait_for`], and runs `client` before each attempt. An error of the client, which may be
/// wrong data, ends the wait.
pub(crate) fn wait_while_running<T>(
    client: impl Fn() -> anyhow::Result<()>,
    mut ask: impl FnMut() -> anyhow::Result<Value>,
    wanted: impl FnMut(&Value) -> Option<T>,
) -> anyhow::Result<T> {
    poll(CONVERGE_TIMEOUT, || client().map(|()| ask()), wanted)
}

/// Waits until `holds` returns true. Its errors are retried.
pub(crate) fn wait_until(mut holds: impl FnMut() -> anyhow::Result<bool>) -> anyhow::Result<()> {
    let is_true = |answer: &Value| (*answer == true).then_some(());
    wait_for(|| holds().map(Value::from), is_true)
}

/// The inner error of `attempt` is retried, and its outer error ends the wait.
fn poll<T>(
    limit: Duration,
    mut attempt: impl FnMut() -> anyhow::Result<anyhow::Result<Value>>,
    mut wanted: impl FnMut(&Value) -> Option<T>,
) -> anyhow::Result<T> {
    let end = Instant::now() + limit;
    loop {
        let answer = attempt()?;
        if let Some(found) = answer.as_ref().ok().and_then(&mut wanted) {
            return Ok(found);
        }
        if Instant::now() >= end {
            let last = answer.map_or_else(|error| format!("{error:#}"), |value| value.to_string());
            let seconds = limit.as_secs();
            bail!("the condition did not hold within {seconds} s; the last answer: {last}");
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}
