//! [`Diagnosis`]: which stage and node a disk's slowest requests waited for, and what to do.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use hedgerow_env::WallTime;
use hedgerow_protocol::{
    IoOutcome, IoStage, MetricsReport, RATE_HISTORY_SECONDS, SlowRequest, StageTime,
};
use serde::Serialize;
use utoipa::ToSchema;

use super::{IoRates, node_name, seconds};

/// Below this a request is not slow: it is a few fsyncs of a hard disk.
const SLOW_US: u64 = 20_000;

/// Why a disk's slowest recent requests took as long as they did.
#[derive(Debug, Clone, PartialEq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct Diagnosis {
    /// The disk's name.
    pub disk: String,
    /// How far back this looks.
    pub window_seconds: u16,
    /// The requests that ended in that time.
    pub requests: u64,
    /// Their rates and latencies.
    pub rates: IoRates,
    /// The slowest, those still running included; slowest first.
    pub slowest: Vec<SlowDiskRequest>,
    /// Where their time went, largest share first.
    pub causes: Vec<StageShare>,
    /// The stage with the largest share; null without requests.
    pub stage: Option<String>,
    /// The node that this stage waited for; null if it is not known, and for a tenant.
    pub node: Option<String>,
    /// The finding and what to do, in one sentence.
    pub verdict: String,
    /// Proxies that did not answer. Their requests are missing.
    pub silent_nodes: Vec<String>,
}

/// One slow request.
#[derive(Debug, Clone, PartialEq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct SlowDiskRequest {
    /// When it began.
    pub time: String,
    /// `read`, `write` or `other`.
    pub operation: String,
    /// Where it begins on the disk.
    pub offset_bytes: u64,
    /// Its length.
    pub length_bytes: u64,
    /// How long it took, or has taken so far.
    pub latency_seconds: f64,
    /// `done`, `failed` or `running`.
    pub outcome: String,
    /// The node that served it. Null for a tenant.
    pub proxy: Option<String>,
    /// Where its time went, largest share first.
    pub stages: Vec<StageShare>,
}

/// Time spent in one stage, waiting for one node.
#[derive(Debug, Clone, PartialEq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct StageShare {
    /// `proxy`, `throttle`, `attach`, `range_lock`, `queue`, `pacing`, `space`, `placement`,
    /// `replication`, `commit`, `lookup`, `read` or `corruption`; for a bucket also `client`,
    /// `memory`, `network`, `holder` or `store`.
    pub stage: String,
    /// The node; null if it is not known, and for a tenant.
    pub node: Option<String>,
    /// How long.
    pub duration_seconds: f64,
    /// Its share of the whole.
    pub percent: u8,
}

impl Diagnosis {
    pub(super) fn new(disk: &str, report: &MetricsReport) -> Self {
        let slowest = &report.sum.slow_requests;
        let shares = shares(report, slowest);
        let requests = slowest.iter().map(|one| SlowDiskRequest::new(report, one));
        Self {
            disk: disk.into(),
            window_seconds: RATE_HISTORY_SECONDS,
            requests: report.sum.total.operations(),
            rates: IoRates::new(&report.sum.total, RATE_HISTORY_SECONDS),
            slowest: requests.collect(),
            stage: shares.first().map(|(_, share)| share.stage.clone()),
            node: shares.first().and_then(|(_, share)| share.node.clone()),
            verdict: verdict(disk, report, shares.first()),
            causes: shares.into_iter().map(|(_, share)| share).collect(),
            silent_nodes: report.silent_nodes.clone(),
        }
    }
}

impl SlowDiskRequest {
    fn new(report: &MetricsReport, request: &SlowRequest) -> Self {
        let stages = shares(report, std::slice::from_ref(request));
        let outcome = match request.outcome {
            IoOutcome::Done => "done",
            IoOutcome::Failed => "failed",
            IoOutcome::Running => "running",
        };
        Self {
            time: WallTime(report.time.0.saturating_sub(request.age_ms)).to_string(),
            operation: request.kind.name().into(),
            offset_bytes: request.first_byte,
            length_bytes: request.length_bytes,
            latency_seconds: seconds(request.latency_us),
            outcome: outcome.into(),
            proxy: node_name(report, request.proxy),
            stages: stages.into_iter().map(|(_, share)| share).collect(),
        }
    }
}

/// The time of `requests` by stage and node, longest first.
fn shares(report: &MetricsReport, requests: &[SlowRequest]) -> Vec<(IoStage, StageShare)> {
    let mut sums: BTreeMap<(IoStage, Option<String>), u64> = BTreeMap::new();
    for request in requests {
        for &StageTime {
            stage,
            node,
            duration_us,
        } in &request.stages
        {
            let node = node.or(is_local(stage).then_some(request.proxy));
            let name = node.and_then(|node| node_name(report, node));
            let sum = sums.entry((stage, name)).or_default();
            *sum = sum.saturating_add(duration_us);
        }
    }
    let total_us: u128 = sums.values().copied().map(u128::from).sum();
    let mut sums: Vec<_> = sums.into_iter().collect();
    sums.sort_by_key(|(_, duration_us)| Reverse(*duration_us));
    let share = |((stage, node), duration_us): ((IoStage, Option<String>), u64)| {
        let percent = (u128::from(duration_us) * 100 + total_us / 2) / total_us.max(1);
        let share = StageShare {
            stage: stage.name().into(),
            node,
            duration_seconds: seconds(duration_us),
            percent: u8::try_from(percent).unwrap_or(100),
        };
        (stage, share)
    };
    sums.into_iter().map(share).collect()
}

/// Whether the stage is that of the proxy or gateway which serves the request.
const fn is_local(stage: IoStage) -> bool {
    use IoStage::{
        Client, Holder, Memory, Network, Pacing, Proxy, Queue, RangeLock, Store, Throttle,
    };
    matches!(stage, Proxy | Throttle | RangeLock | Queue | Pacing)
        || matches!(stage, Client | Memory | Network | Holder | Store)
}

fn verdict(disk: &str, report: &MetricsReport, cause: Option<&(IoStage, StageShare)>) -> String {
    let minutes = RATE_HISTORY_SECONDS / 60;
    let (Some(slowest), Some((stage, share))) = (report.sum.slow_requests.first(), cause) else {
        return if !report.silent_nodes.is_empty() {
            let silent = report.silent_nodes.join(", ");
            format!(
                "No requests to {disk} are known, but {silent} did not answer: check `hedgerow status`."
            )
        } else if report.sum.disk_metrics_off {
            format!(
                "No requests to {disk} are known: a proxy has `disk_metrics = false` in its configuration."
            )
        } else {
            format!(
                "{disk} had no requests in the last {minutes} minutes: run this again while it is in use."
            )
        };
    };
    let (what, advice) = explain(*stage, share.node.as_deref());
    let (percent, latency_ms) = (
        share.percent,
        (slowest.latency_us.saturating_add(500) / 1000).max(1),
    );
    if slowest.latency_us < SLOW_US {
        return format!(
            "Nothing is slow: the slowest requests to {disk} took up to {latency_ms} ms and spent {percent}% of their time {what}."
        );
    }
    format!(
        "The slowest requests to {disk} took up to {latency_ms} ms and spent {percent}% of their time {what}: {advice}."
    )
}

/// What a request does in `stage`, and the remedy.
fn explain(stage: IoStage, node: Option<&str>) -> (String, String) {
    let on = node.map_or_else(String::new, |node| format!(" on {node}"));
    let check = |what: &str| match node {
        Some(node) => format!("check the {what} of {node}"),
        None => "check `hedgerow status` for nodes that are down or suspect".to_owned(),
    };
    let metadata = || check("metadata drive, load and network");
    let gateway = node.unwrap_or("the gateway");
    let (what, advice) = match stage {
        IoStage::Proxy => ("in the proxy itself", check("CPU load")),
        IoStage::Throttle => ("held back by the disk's QoS limits", "raise the limits, or lower the load".into()),
        IoStage::Attach => ("attaching the disk", "this is normal on first use and after a failover, so look further only if it recurs".into()),
        IoStage::RangeLock => ("waiting for earlier writes to the same blocks", "align the host's writes to the disk's block size, and avoid concurrent writes to one block".into()),
        IoStage::Queue => ("queued behind other requests", "lower the hosts' queue depth, or spread disks over more proxies".into()),
        IoStage::Pacing => ("waiting for compaction to catch up", "overwrite less quickly, or add faster drives".into()),
        IoStage::Space => ("waiting for free space", "discard unused blocks, delete disks or add capacity".into()),
        IoStage::Placement => ("placing or fencing containers", metadata()),
        IoStage::Replication => ("waiting for the write quorum", check("drives, load and network")),
        IoStage::Commit => ("committing metadata", metadata()),
        IoStage::Lookup => ("looking up the block map", metadata()),
        IoStage::Read => ("reading data", check("drives, load and network")),
        IoStage::Corruption => (
            "reading corrupt data",
            "see `hedgerow disk damage` for what the cluster cannot repair".into(),
        ),
        IoStage::Client => ("waiting for the client to send or take data", format!("check the client, and the network between it and {gateway}")),
        IoStage::Memory => ("waiting for memory for transfers", format!("run fewer transfers at once through {gateway}, or give it more memory")),
        IoStage::Network => ("in transit between the bucket's holder and the gateway", format!("check the network of {gateway}, and the holder's if other gateways are slow too")),
        IoStage::Holder => ("reading or writing at the bucket's holder", format!("{}, then `hedgerow status` for slow drives and nodes", check("load and network"))),
        IoStage::Store => ("sending data to the write quorum from the gateway", format!("check the network of {gateway}, and the stores' drives if other gateways are slow too")),
    };
    (format!("{what}{on}"), advice)
}
