//! `hedgerow dev` under a known load: `/metrics`, `top` and `why` agree with it.

use std::fs::File;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, ensure};
use serde_json::Value;

use super::{monitoring, qemu, step};
use crate::ci::packages::promtool;
use crate::cluster::{start_with_api, wait_for, wait_while_running};
use crate::run::expected;

const WRITES: u32 = 40;
const WRITE_BYTES: u32 = 64 << 10;

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    let (dev, api, token) = step("start dev", || start_with_api(folder))?;
    let hedgerow = |arguments: &[&str]| expected(&mut dev.command(arguments));
    let load = || {
        let writes: Vec<String> = (0..WRITES)
            .map(|at| format!("write -P 7 {at}M {WRITE_BYTES}"))
            .collect();
        let writes: Vec<&str> = writes.iter().map(String::as_str).collect();
        qemu::io(&dev.url, &writes)
    };
    step("write a known amount", load)?;
    let series = step("the page counts it, and promtool finds nothing", || {
        let (path, page) = scrape(folder, &api, &token)?;
        let mut check = Command::new(promtool()?);
        check.args(["check", "metrics"]).stdin(File::open(path)?);
        let checked = check.output().context("promtool cannot be started")?;
        let findings = String::from_utf8_lossy(&checked.stderr);
        ensure!(checked.status.success(), "promtool: {findings}");
        check_page(&page)?;
        monitoring::check(folder, &page)?;
        Ok(page.lines().filter(|line| !line.starts_with('#')).count())
    })?;
    step("top shows the disk, and ends without a terminal", || {
        let writing = |rates: &Value| {
            let disk = &rates["disks"][0];
            (disk["name"] == "demo" && disk["rates"]["write"]["iops"].as_f64()? > 0.0).then_some(())
        };
        wait_while_running(load, || dev.ask(&["top"]), writing)?;
        let text = hedgerow(&["top"])?;
        ensure!(
            text.contains("node-3") && !text.contains('\x1b'),
            "{text:?}"
        );
        Ok(())
    })?;
    step("why names a stage and ends with its verdict", || {
        let why = dev.ask(&["why", "demo"])?;
        ensure!(why["requests"].as_u64() >= Some(WRITES.into()), "{why}");
        ensure!(
            why["stage"].is_string() && why["slowest"][0]["proxy"] == "node-1",
            "{why}"
        );
        let text = hedgerow(&["why", "demo"])?;
        let verdict = text.lines().last().unwrap_or_default();
        ensure!(verdict.contains("slowest requests to demo"), "{text}");
        Ok(())
    })?;
    Ok(format!("{series} series"))
}

/// The page, once it has the cluster's figures, and the file that holds it.
fn scrape(folder: &Path, api: &str, token: &str) -> anyhow::Result<(std::path::PathBuf, String)> {
    let path = folder.join("metrics.txt");
    let header = format!("Authorization: Bearer {token}");
    let url = format!("{api}/metrics");
    let fetch = || {
        let mut curl = Command::new("curl");
        curl.args([
            "--silent",
            "--show-error",
            "--fail",
            "--noproxy",
            "*",
            "--header",
            &header,
            &url,
        ]);
        expected(curl.arg("--output").arg(&path))?;
        Ok(Value::String(std::fs::read_to_string(&path)?))
    };
    let whole = |page: &Value| {
        let page = page.as_str()?;
        (sum(page, "hedgerow_cluster_up", "") == Some(1.0)).then(|| page.to_owned())
    };
    let page = wait_for(fetch, whole)?;
    Ok((path, page))
}

/// The sum of the samples of `name` whose labels contain `labels`.
fn sum(page: &str, name: &str, labels: &str) -> Option<f64> {
    let value = |line: &str| {
        let (series, value) = line.strip_prefix(name)?.rsplit_once(' ')?;
        let is_wanted = (series.is_empty() || series.starts_with('{')) && series.contains(labels);
        value.parse::<f64>().ok().filter(|_| is_wanted)
    };
    page.lines()
        .filter_map(value)
        .reduce(|sum, value| sum + value)
}

fn check_page(page: &str) -> anyhow::Result<()> {
    let writes = r#"disk="demo",op="write""#;
    for (name, labels, value) in [
        ("hedgerow_disk_operations_total", writes, WRITES),
        ("hedgerow_disk_latency_seconds_count", writes, WRITES),
        ("hedgerow_disk_bytes_total", writes, WRITES * WRITE_BYTES),
        ("hedgerow_disk_errors_total", "", 0),
        (
            "hedgerow_proxy_bytes_total",
            r#"op="write""#,
            WRITES * WRITE_BYTES,
        ),
        ("hedgerow_cluster_nodes", r#"state="up""#, 3),
        ("hedgerow_cluster_disks", "", 1),
        ("hedgerow_cluster_damaged_copies", "", 0),
    ] {
        let found = sum(page, name, labels);
        ensure!(
            found == Some(value.into()),
            "{name}{{{labels}}} is {found:?}, not {value}"
        );
    }
    for name in [
        "hedgerow_disk_latency_seconds_sum",
        "hedgerow_pool_used_bytes",
        "hedgerow_raft_commit_index",
        "hedgerow_raft_elections_total",
        "process_cpu_seconds_total",
        "process_resident_memory_bytes",
    ] {
        let found = sum(page, name, "");
        ensure!(found > Some(0.0), "{name} is {found:?}");
    }
    Ok(())
}
