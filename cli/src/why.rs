//! The command `hedgerow why`. Its last line is the verdict.

use futures_util::future::LocalBoxFuture;
use hedgerow_admin::{Diagnosis, SlowDiskRequest, StageShare};
use hedgerow_env::ByteCount;

use crate::client::Session;
use crate::out::say;
use crate::render::Column::{Left, Right};
use crate::render::{self, latency, printable};

#[inline(never)]
pub(crate) fn run<'a>(
    session: &'a Session,
    disk: &'a str,
) -> LocalBoxFuture<'a, anyhow::Result<()>> {
    Box::pin(async move {
        let asking = session.client.why(disk);
        let diagnosis = session.wait("asking the proxies", asking).await?;
        match session.options.json {
            true => say!("{}", render::json(&diagnosis)),
            false => say!("{}", text(&diagnosis)),
        }
        Ok(())
    })
}

fn text(diagnosis: &Diagnosis) -> String {
    let mut parts = Vec::new();
    if !diagnosis.slowest.is_empty() {
        parts.extend([summary(diagnosis), slowest(diagnosis), causes(diagnosis)]);
    }
    if !diagnosis.silent_nodes.is_empty() {
        let silent = printable(&diagnosis.silent_nodes.join(", "));
        parts.push(format!(
            "warning: {silent} did not answer; requests served there are missing"
        ));
    }
    parts.push(printable(&diagnosis.verdict));
    parts.join("\n\n")
}

fn summary(diagnosis: &Diagnosis) -> String {
    let (all, minutes) = (&diagnosis.rates.all, diagnosis.window_seconds / 60);
    let (p50, p99) = (
        latency(all.latency_p50_seconds),
        latency(all.latency_p99_seconds),
    );
    render::fields([
        ("disk", diagnosis.disk.clone()),
        (
            "requests",
            format!("{} in the last {minutes} minutes", diagnosis.requests),
        ),
        ("latency", format!("p50 {p50}, p99 {p99}")),
    ])
}

fn slowest(diagnosis: &Diagnosis) -> String {
    let columns = [
        Left("BEGAN (UTC)", 12),
        Left("REQUEST", 8),
        Right("SIZE", 8),
        Right("LATENCY", 9),
        Left("STAGE", 12),
        Left("NODE", 9),
        Right("SHARE", 5),
    ];
    let row = |request: &SlowDiskRequest| {
        let stage = request.stages.first();
        let [stage, node, _, share] = stage.map_or_else(Default::default, share_cells);
        let time = request.time.split_once('T').unwrap_or_default().1;
        [
            time.trim_end_matches('Z').to_owned(),
            match request.outcome.as_str() {
                "done" => request.operation.clone(),
                outcome => format!("{} ({outcome})", request.operation),
            },
            ByteCount(request.length_bytes).to_string(),
            latency(Some(request.latency_seconds)),
            stage,
            node,
            share,
        ]
    };
    render::table(columns, diagnosis.slowest.iter().map(row))
}

fn causes(diagnosis: &Diagnosis) -> String {
    let columns = [
        Left("STAGE", 12),
        Left("NODE", 9),
        Right("TIME", 9),
        Right("SHARE", 5),
    ];
    let causes = diagnosis.causes.iter().filter(|cause| cause.percent > 0);
    render::table(columns, causes.map(share_cells))
}

fn share_cells(share: &StageShare) -> [String; 4] {
    [
        share.stage.replace('_', " "),
        share.node.as_deref().unwrap_or("-").to_owned(),
        latency(Some(share.duration_seconds)),
        format!("{}%", share.percent),
    ]
}
