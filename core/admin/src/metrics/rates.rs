//! [`Rates`]: the proxies' counts as rates and latencies.

use hedgerow_env::WallTime;
use hedgerow_protocol::{IoCounts, IoKind, MetricsReport, OperationCounts, RateSpan};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{node_name, seconds};
use crate::Qos;

/// Long enough to smooth bursts, short enough to look live.
const DEFAULT_WINDOW_SECONDS: u16 = 5;
/// A screenful.
const DEFAULT_DISKS: u16 = 50;

/// Which rates to report.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RatesQuery {
    /// Count only this disk, in the total and the history too.
    pub disk: Option<String>,
    /// Average over so many seconds; 5 by default.
    #[schema(minimum = 1, maximum = 60)]
    pub window_seconds: Option<u16>,
    /// Also report the total for each of so many past seconds; none by default.
    #[schema(maximum = 300)]
    pub history_seconds: Option<u16>,
    /// List so many of the busiest disks; 50 by default.
    #[schema(maximum = 500)]
    pub limit: Option<u16>,
}

impl RatesQuery {
    pub(super) fn span(&self) -> RateSpan {
        RateSpan {
            window_seconds: self.window_seconds.unwrap_or(DEFAULT_WINDOW_SECONDS),
            history_seconds: self.history_seconds.unwrap_or(0),
            disks: self.limit.unwrap_or(DEFAULT_DISKS),
        }
    }
}

/// Live I/O, as hosts see it at the proxies.
#[derive(Debug, Clone, PartialEq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct Rates {
    /// When the window ended.
    pub time: String,
    /// The rates are averages over so many seconds.
    pub window_seconds: u16,
    /// The sum over all disks, or the disk that was named.
    pub total: IoRates,
    /// Each proxy that answered, by name. Empty for a tenant.
    pub proxies: Vec<ProxyRates>,
    /// The disks with the most requests, busiest first. Idle disks are left out.
    pub disks: Vec<DiskRates>,
    /// The tenants with the most requests, busiest first, and at most as many as disks.
    pub tenants: Vec<TenantRates>,
    /// How many disks had requests, listed or not.
    pub active_disks: u32,
    /// The total, second by second.
    pub history: RateHistory,
    /// Proxies that did not answer. Their I/O is missing from all figures.
    pub silent_nodes: Vec<String>,
    /// Whether a proxy is configured not to measure single disks.
    pub disk_metrics_off: bool,
}

/// The I/O through one proxy.
#[derive(Debug, Clone, PartialEq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct ProxyRates {
    /// The node's name.
    pub name: String,
    /// The node's id, in hexadecimal.
    pub id: String,
    /// Its rates.
    pub rates: IoRates,
}

/// The I/O of one disk.
#[derive(Debug, Clone, PartialEq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct DiskRates {
    /// Its name.
    pub name: String,
    /// Its id.
    pub id: u64,
    /// The node that served most of its requests. Null for a tenant.
    pub proxy: Option<String>,
    /// Requests that are running now.
    pub in_flight: u32,
    /// Its rates.
    pub rates: IoRates,
}

/// The I/O of one tenant's disks, shares and buckets.
#[derive(Debug, Clone, PartialEq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct TenantRates {
    /// Its name.
    pub name: String,
    /// Its speed limits.
    pub qos: Qos,
    /// Its rates.
    pub rates: IoRates,
}

/// Rates for each class of request.
#[derive(Debug, Clone, PartialEq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct IoRates {
    /// All classes together.
    pub all: OperationRates,
    /// Reads.
    pub read: OperationRates,
    /// Writes of data.
    pub write: OperationRates,
    /// Discards, write-zeroes and queries of allocation.
    pub other: OperationRates,
}

/// Rates of one class of request. Latencies are null without requests.
#[derive(Debug, Clone, PartialEq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct OperationRates {
    /// Requests a second, failed ones included.
    pub iops: f64,
    /// Data transferred.
    pub bytes_per_second: u64,
    /// Failed requests a second.
    pub errors_per_second: f64,
    /// The mean latency.
    pub latency_mean_seconds: Option<f64>,
    /// The median, to within an eighth.
    pub latency_p50_seconds: Option<f64>,
    /// The 99th percentile, to within an eighth.
    pub latency_p99_seconds: Option<f64>,
}

/// One value a second, oldest first. Every series has `history_seconds` values.
#[derive(Debug, Clone, PartialEq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct RateHistory {
    /// When the second of the first value began. The last one ends at `time`.
    pub start: String,
    /// Reads.
    pub read: OperationSeries,
    /// Writes of data.
    pub write: OperationSeries,
    /// Discards, write-zeroes and queries of allocation.
    pub other: OperationSeries,
}

/// The history of one class of request.
#[derive(Debug, Clone, Default, PartialEq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct OperationSeries {
    /// Requests.
    pub iops: Vec<u64>,
    /// Data transferred.
    pub bytes_per_second: Vec<u64>,
    /// The mean latency; null in a second without requests.
    pub latency_mean_seconds: Vec<Option<f64>>,
    /// The 99th percentile; null in a second without requests.
    pub latency_p99_seconds: Vec<Option<f64>>,
}

impl Rates {
    /// The rates in `report`, which was asked for with `span`.
    #[must_use]
    pub fn new(report: &MetricsReport, span: RateSpan) -> Self {
        let rates = |counts: &IoCounts| IoRates::new(counts, span.window_seconds);
        let proxies = report.proxies.iter().map(|(node, counts)| ProxyRates {
            name: node_name(report, *node).unwrap_or_default(),
            id: crate::node_id(*node),
            rates: rates(counts),
        });
        let mut proxies: Vec<ProxyRates> = proxies.collect();
        proxies.sort_by(|a, b| a.name.cmp(&b.name));
        let disks = report.sum.disks.iter().map(|disk| DiskRates {
            name: disk.name.clone(),
            id: disk.disk.0,
            proxy: node_name(report, disk.proxy),
            in_flight: disk.in_flight,
            rates: rates(&disk.counts),
        });
        let tenants = report.sum.tenants().into_iter().map(|tenant| TenantRates {
            rates: rates(&tenant.counts),
            name: tenant.name,
            qos: tenant.limits.into(),
        });
        let end_ms = report.time.0 / 1000 * 1000;
        let start = WallTime(end_ms.saturating_sub(u64::from(span.history_seconds) * 1000));
        let series = |kind| OperationSeries::new(&report.sum.history, kind, span.history_seconds);
        Self {
            time: WallTime(end_ms).to_string(),
            window_seconds: span.window_seconds,
            total: rates(&report.sum.total),
            proxies,
            disks: disks.collect(),
            tenants: tenants.collect(),
            active_disks: report.sum.active_disks,
            history: RateHistory {
                start: start.to_string(),
                read: series(IoKind::Read),
                write: series(IoKind::Write),
                other: series(IoKind::Other),
            },
            silent_nodes: report.silent_nodes.clone(),
            disk_metrics_off: report.sum.disk_metrics_off,
        }
    }
}

impl IoRates {
    pub(super) fn new(counts: &IoCounts, window_seconds: u16) -> Self {
        let mut all = OperationCounts::default();
        counts.0.iter().for_each(|counts| all.add(counts));
        let rates = |counts| OperationRates::new(counts, window_seconds.max(1));
        Self {
            all: rates(&all),
            read: rates(counts.of(IoKind::Read)),
            write: rates(counts.of(IoKind::Write)),
            other: rates(counts.of(IoKind::Other)),
        }
    }
}

impl OperationRates {
    fn new(counts: &OperationCounts, window_seconds: u16) -> Self {
        Self {
            iops: counts.operations as f64 / f64::from(window_seconds),
            bytes_per_second: counts.bytes / u64::from(window_seconds),
            errors_per_second: counts.errors as f64 / f64::from(window_seconds),
            latency_mean_seconds: mean_seconds(counts),
            latency_p50_seconds: counts.percentile_us(50).map(seconds),
            latency_p99_seconds: counts.percentile_us(99).map(seconds),
        }
    }
}

impl OperationSeries {
    fn new(newest_first: &[IoCounts], kind: IoKind, length: u16) -> Self {
        let (mut series, idle) = (Self::default(), IoCounts::default());
        for age in (0..usize::from(length)).rev() {
            let counts = newest_first.get(age).unwrap_or(&idle).of(kind);
            series.iops.push(counts.operations);
            series.bytes_per_second.push(counts.bytes);
            series.latency_mean_seconds.push(mean_seconds(counts));
            let p99 = counts.percentile_us(99).map(seconds);
            series.latency_p99_seconds.push(p99);
        }
        series
    }
}

fn mean_seconds(counts: &OperationCounts) -> Option<f64> {
    let mean_us = counts.latency_sum_us.checked_div(counts.operations);
    mean_us.map(seconds)
}
