//! The alert rules and the Grafana dashboard of `integrations/monitoring`, for the scenario
//! `metrics`: promtool accepts them, and they name only metrics that a node has.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use crate::ci::packages::promtool;
use crate::repository;
use crate::run::expected;

/// Metrics that `hedgerow dev` lacks: it has no certificate, mirror or events, and no S3 or NFS
/// client has called.
const ABSENT: [&str; 14] = [
    "hedgerow_bucket_events_limit",
    "hedgerow_bucket_events_queued",
    "hedgerow_bucket_events_waited_seconds",
    "hedgerow_certificate_expiry_timestamp_seconds",
    "hedgerow_cluster_credential_expiry_timestamp_seconds",
    "hedgerow_cluster_credential_warning_timestamp_seconds",
    "hedgerow_http_requests_total",
    "hedgerow_mirror_failing",
    "hedgerow_mirror_held_bytes",
    "hedgerow_mirror_lag_limit_seconds",
    "hedgerow_mirror_lag_seconds",
    "hedgerow_mirror_peer_up",
    "hedgerow_mirror_state",
    "hedgerow_nfs_requests_total",
];

/// `page` is a node's `/metrics`.
pub(super) fn check(folder: &Path, page: &str) -> anyhow::Result<()> {
    let files = repository::root().join("integrations/monitoring");
    let promtool = |verb: &str, file: &Path| {
        expected(Command::new(promtool()?).args([verb, "rules"]).arg(file))
    };
    promtool("test", &files.join("alerts.test.yml"))?;

    let text = std::fs::read_to_string(files.join("dashboard.json"))?;
    let dashboard: Value = serde_json::from_str(&text)?;
    let panels = dashboard["panels"].as_array().context("no panels")?;
    let targets = panels
        .iter()
        .filter_map(|panel| panel["targets"].as_array());
    let as_rule = |(number, target): (usize, &Value)| {
        let query = target["expr"].as_str().unwrap_or_default();
        let query = query.replace("$__rate_interval", "1m");
        json!({ "record": format!("query_{number}"), "expr": query })
    };
    let rules: Vec<Value> = targets.flatten().enumerate().map(as_rule).collect();
    let queries = folder.join("dashboard-queries.json");
    let groups = json!({ "groups": [{ "name": "dashboard", "rules": rules }] });
    std::fs::write(&queries, groups.to_string())?;
    promtool("check", &queries)?;

    let text = text + &std::fs::read_to_string(files.join("alerts.yml"))?;
    let words = |text| str::split(text, |c: char| !c.is_ascii_alphanumeric() && c != '_');
    let is_metric = |word: &&str| word.starts_with("hedgerow_") || word.starts_with("process_");
    let served: Vec<&str> = words(page).filter(is_metric).chain(ABSENT).collect();
    for name in words(&text).filter(is_metric) {
        ensure!(served.contains(&name), "no node has the metric {name}");
    }
    Ok(())
}
