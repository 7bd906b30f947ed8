//! `hedgerow doctor` and `hedgerow support-bundle`.
//!
//! Each node checks itself (`inspector`, `server`, `targets`), and the command compares their
//! answers (`cluster`).
//! Invariant: both work with whatever answers, down to no node at all.

mod access;
mod bundle;
mod cluster;
mod delivery;
mod expiry;
mod hosts;
mod inspector;
mod ownership;
mod redact;
mod server;
mod survey;
mod targets;

use anyhow::bail;
use futures_util::future::LocalBoxFuture;
use hedgerow_protocol::InspectionFinding as Finding;
use serde_json::{Value, json};

pub(crate) use self::bundle::run as bundle;
pub(crate) use self::inspector::install as install_inspector;
pub(crate) use self::redact::HIDDEN;
use self::survey::Survey;
use crate::client::Session;
use crate::out::say;
use crate::render::{self, printable};

/// The checks, in the order in which they are shown.
const CHECKS: [&str; 12] = [
    "reachability",
    "configuration",
    "clocks",
    "seeds",
    "certificates",
    "keys",
    "file_systems",
    "exports",
    "backups",
    "mirrors",
    "data",
    "alerts",
];

fn broken(check: &str, message: impl Into<String>, cure: impl Into<String>) -> Finding {
    Finding {
        check: check.into(),
        is_broken: true,
        message: message.into(),
        cure: cure.into(),
    }
}

fn warning(check: &str, message: impl Into<String>, cure: impl Into<String>) -> Finding {
    Finding {
        is_broken: false,
        ..broken(check, message, cure)
    }
}

/// Runs `hedgerow doctor`.
#[inline(never)]
pub(crate) fn run(session: &Session) -> LocalBoxFuture<'_, anyhow::Result<()>> {
    Box::pin(async move {
        let survey = Survey::take(session, false).await;
        match session.options.json {
            true => say!("{}", render::json(&to_json(&survey))),
            false => say!("{}", text(&survey)),
        }
        match survey.findings.iter().filter(|it| it.is_broken).count() {
            0 => Ok(()),
            count => bail!("{} found", render::count(count as u64, "fault")),
        }
    })
}

/// `ok`, `warning`, `broken`, or `unknown` if it could not be done in full.
fn verdict(survey: &Survey, check: &str) -> &'static str {
    let findings = survey.findings.iter().filter(|it| it.check == check);
    match findings.map(|it| it.is_broken).max() {
        Some(true) => "broken",
        Some(false) => "warning",
        None if is_whole(survey, check) => "ok",
        None => "unknown",
    }
}

fn is_whole(survey: &Survey, check: &str) -> bool {
    let Some(status) = &survey.status else {
        return false;
    };
    // A node that is down is a finding of its own, and says nothing against the nodes that run.
    let is_down = |name: &&str| status.silent_nodes.iter().any(|silent| silent == name);
    let has_all = survey.unchecked_nodes().iter().all(is_down);
    match check {
        "backups" | "mirrors" | "data" | "alerts" => true,
        "keys" => has_all && survey.has_checked_keys,
        _ => has_all,
    }
}

fn to_json(survey: &Survey) -> Value {
    let finding = |it: &Finding| {
        let severity = if it.is_broken { "broken" } else { "warning" };
        json!({ "check": it.check, "severity": severity, "message": it.message, "cure": it.cure })
    };
    json!({
        "ok": survey.findings.iter().all(|it| !it.is_broken),
        "checks": Value::from_iter(CHECKS.map(|check| (check, verdict(survey, check)))),
        "unchecked_nodes": survey.unchecked_nodes(),
        "findings": Vec::from_iter(survey.findings.iter().map(finding)),
    })
}

fn text(survey: &Survey) -> String {
    let mut lines = Vec::new();
    for check in CHECKS {
        lines.push(format!(
            "{:<8} {}",
            verdict(survey, check),
            check.replace('_', " ")
        ));
        for finding in survey.findings.iter().filter(|it| it.check == check) {
            lines.push(format!("         - {}", printable(&finding.message)));
            lines.push(format!("           cure: {}", printable(&finding.cure)));
        }
    }
    let unchecked = survey.unchecked_nodes().join(", ");
    if !unchecked.is_empty() {
        lines.push(format!("\nNot checked: {}", printable(&unchecked)));
    }
    lines.join("\n")
}
