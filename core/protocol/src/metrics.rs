//! Live I/O figures: what a proxy reports, and what a node gathers from all proxies.
//!
//! Invariants: figures are integers, and those of several disks, seconds or proxies add up; a
//! history holds complete seconds only, and is addressed by age, since nodes share no clock.
//! Does not: compute rates, or store anything.

use hedgerow_env::{NodeId, VirtualDiskId, WallTime};
use serde::{Deserialize, Serialize};

use crate::Extensions;

/// How long a proxy remembers rates and slow requests: enough to fill a chart.
pub const RATE_HISTORY_SECONDS: u16 = 300;
/// The longest window that rates are averaged over. A proxy sums it for every active disk.
pub const RATE_WINDOW_SECONDS_MAX: u16 = 60;
/// Disks in one report of rates, so that the reply stays small.
pub const RATE_DISKS_MAX: u16 = 500;
/// Requests in one report of slow requests.
pub const SLOW_REQUESTS_MAX: usize = 10;
/// Buckets of [`OperationCounts::latencies`]: four for each doubling, up to 134 s.
pub const LATENCY_BUCKETS: usize = 104;

/// An operator's question about I/O.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MetricsRequest {
    /// Rates of the cluster, its proxies and its busiest disks.
    Rates {
        /// Count only this disk.
        disk: Option<String>,
        /// How much to report.
        span: RateSpan,
    },
    /// The slowest recent requests of a disk.
    SlowRequests {
        /// Its name.
        disk: String,
    },
}

impl MetricsRequest {
    /// Whether it certainly changes nothing.
    #[must_use]
    pub const fn is_read_only(&self) -> bool {
        true
    }

    /// The disk that it names.
    #[must_use]
    pub fn disk(&self) -> Option<&str> {
        match self {
            Self::Rates { disk, .. } => disk.as_deref(),
            Self::SlowRequests { disk } => Some(disk),
        }
    }
}

/// How much a report of rates holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RateSpan {
    /// Counts are summed over so many of the last complete seconds.
    pub window_seconds: u16,
    /// The total is also reported second by second, for so long.
    pub history_seconds: u16,
    /// So many of the busiest disks are listed.
    pub disks: u16,
}

impl RateSpan {
    /// Checks the limits.
    ///
    /// # Errors
    /// A sentence that says what is allowed.
    pub fn check(&self) -> Result<(), String> {
        if !(1..=RATE_WINDOW_SECONDS_MAX).contains(&self.window_seconds) {
            return Err(format!(
                "the window must be 1 to {RATE_WINDOW_SECONDS_MAX} seconds"
            ));
        }
        if self.history_seconds > RATE_HISTORY_SECONDS {
            return Err(format!(
                "the history is at most {RATE_HISTORY_SECONDS} seconds"
            ));
        }
        if self.disks > RATE_DISKS_MAX {
            return Err(format!("at most {RATE_DISKS_MAX} disks are listed"));
        }
        Ok(())
    }
}

/// The answer to a [`MetricsRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MetricsReply {
    /// To `Rates`.
    Rates(MetricsReport),
    /// To `SlowRequests`.
    SlowRequests(MetricsReport),
}

/// The figures of all proxies, as one node gathered them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MetricsReport {
    /// When, by that node's clock.
    pub time: WallTime,
    /// The sum over the proxies that answered.
    pub sum: NodeMetrics,
    /// The total of each proxy that answered. Empty for a tenant.
    pub proxies: Vec<(NodeId, IoCounts)>,
    /// The names of the nodes that this report mentions. Empty for a tenant.
    pub node_names: Vec<(NodeId, String)>,
    /// The names of the proxies that did not answer.
    pub silent_nodes: Vec<String>,
    /// Later fields.
    pub extensions: Extensions,
}

/// What one node asks a proxy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MetricsQuery {
    /// Counts of the last seconds.
    Rates {
        /// Count only these disks.
        disks: Option<Vec<VirtualDiskId>>,
        /// How much to report.
        span: RateSpan,
    },
    /// A disk's slowest requests, and its total, over [`RATE_HISTORY_SECONDS`].
    SlowRequests {
        /// The disk.
        disk: VirtualDiskId,
    },
    /// The same of a bucket, as the node's S3 and Swift gateways timed them. Any node answers. It
    /// needs feature level 25.
    GatewayRequests {
        /// The bucket's disk.
        disk: VirtualDiskId,
    },
}

/// The answer to a [`MetricsQuery`]. What was not asked for is empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeMetrics {
    /// All requests that ended within the window.
    pub total: IoCounts,
    /// The same for each complete second, newest first. Idle seconds at the end may be left out.
    pub history: Vec<IoCounts>,
    /// The disks with the most requests in the window, busiest first.
    pub disks: Vec<DiskCounts>,
    /// How many disks had requests, listed or not.
    pub active_disks: u32,
    /// Slowest first.
    pub slow_requests: Vec<SlowRequest>,
    /// Whether a proxy is configured not to measure single disks.
    pub disk_metrics_off: bool,
    /// Later fields.
    pub extensions: Extensions,
}

/// The requests of one disk within a window.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskCounts {
    /// The disk.
    pub disk: VirtualDiskId,
    /// Its name.
    pub name: String,
    /// The proxy that served most of them.
    pub proxy: NodeId,
    /// The requests that ended.
    pub counts: IoCounts,
    /// The requests that are running now.
    pub in_flight: u32,
    /// Later fields.
    pub extensions: Extensions,
}

/// The classes that requests are counted in.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum IoKind {
    /// A read.
    Read,
    /// A write of data.
    Write,
    /// Discard, write-zeroes or a query of allocation: no data is transferred.
    Other,
}

impl IoKind {
    /// Every class.
    pub const ALL: [Self; 3] = [Self::Read, Self::Write, Self::Other];

    /// Its name in labels and JSON.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Other => "other",
        }
    }
}

/// Requests that ended, in the order of [`IoKind::ALL`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IoCounts(pub [OperationCounts; 3]);

impl IoCounts {
    /// The requests of one class.
    #[must_use]
    pub const fn of(&self, kind: IoKind) -> &OperationCounts {
        &self.0[kind as usize]
    }

    /// The number of requests of all classes.
    #[must_use]
    pub fn operations(&self) -> u64 {
        let operations = self.0.iter().map(|counts| counts.operations);
        operations.fold(0, u64::saturating_add)
    }

    /// Adds `other` to these.
    pub fn add(&mut self, other: &Self) {
        for (sum, counts) in self.0.iter_mut().zip(&other.0) {
            sum.add(counts);
        }
    }
}

/// Requests of one class that ended.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperationCounts {
    /// How many, failed ones included.
    pub operations: u64,
    /// How many failed.
    pub errors: u64,
    /// The data that the successful ones transferred.
    pub bytes: u64,
    /// The sum of their latencies.
    pub latency_sum_us: u64,
    /// The buckets that are not empty, ascending, with their counts; see [`latency_bound_us`].
    pub latencies: Vec<(u8, u64)>,
}

impl OperationCounts {
    /// Counts one request; `bytes` is `None` if it failed.
    pub fn record(&mut self, latency_us: u64, bytes: Option<u64>) {
        self.operations += 1;
        self.errors += u64::from(bytes.is_none());
        self.bytes = self.bytes.saturating_add(bytes.unwrap_or(0));
        self.latency_sum_us = self.latency_sum_us.saturating_add(latency_us);
        self.add_to_bucket(latency_bucket(latency_us), 1);
    }

    /// Adds `other` to these.
    pub fn add(&mut self, other: &Self) {
        self.operations = self.operations.saturating_add(other.operations);
        self.errors = self.errors.saturating_add(other.errors);
        self.bytes = self.bytes.saturating_add(other.bytes);
        self.latency_sum_us = self.latency_sum_us.saturating_add(other.latency_sum_us);
        for &(bucket, count) in &other.latencies {
            self.add_to_bucket(bucket, count);
        }
    }

    fn add_to_bucket(&mut self, bucket: u8, count: u64) {
        match self
            .latencies
            .binary_search_by_key(&bucket, |entry| entry.0)
        {
            Ok(at) => self.latencies[at].1 = self.latencies[at].1.saturating_add(count),
            Err(at) => self.latencies.insert(at, (bucket, count)),
        }
    }

    /// The latency that `percent` of the requests did not exceed, to within an eighth: the middle
    /// of its bucket. `None` without requests.
    #[must_use]
    pub fn percentile_us(&self, percent: u8) -> Option<u64> {
        let rank = self.operations.saturating_mul(percent.into()).div_ceil(100);
        let mut seen = 0_u64;
        let &(bucket, _) = self.latencies.iter().find(|(_, count)| {
            seen = seen.saturating_add(*count);
            seen >= rank
        })?;
        let lower = bucket.checked_sub(1).map_or(0, latency_bound_us);
        Some((lower + latency_bound_us(bucket)).div_ceil(2))
    }
}

/// The inclusive upper bound of a latency bucket: 1, 2, 3, 4, 5, 6, 7, 8, 10, 12, 14, 16, 20 and so
/// on. Every power of two is a bound. The last bucket also takes whatever is longer.
#[must_use]
pub fn latency_bound_us(bucket: u8) -> u64 {
    match usize::from(bucket).min(LATENCY_BUCKETS - 1) {
        small @ 0..4 => small as u64 + 1,
        bucket => (bucket as u64 % 4 + 5) << (bucket / 4 - 1),
    }
}

fn latency_bucket(latency_us: u64) -> u8 {
    let bucket = match latency_us.saturating_sub(1) {
        small @ 0..4 => small,
        below => {
            let shift = u64::from(below.ilog2()) - 2;
            4 * shift + (below >> shift)
        }
    };
    u8::try_from(bucket.min(LATENCY_BUCKETS as u64 - 1)).unwrap_or(u8::MAX)
}

/// Where a request spends time in a proxy or an object gateway. Those after `Read` need feature
/// level 25.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum IoStage {
    /// Work in the proxy itself, and waiting for its CPU.
    Proxy,
    /// Held back by the disk's QoS limits.
    Throttle,
    /// Attaching the disk, or waiting for its lease.
    Attach,
    /// Waiting for an earlier write to the same blocks.
    RangeLock,
    /// Waiting for the proxy's limit on data in flight.
    Queue,
    /// Held back until compaction has caught up.
    Pacing,
    /// Waiting for free space.
    Space,
    /// Placing or fencing a container, at its shard.
    Placement,
    /// Storing the data on a write quorum.
    Replication,
    /// Committing the block map, at its shard.
    Commit,
    /// Looking blocks up in the map, at its shard.
    Lookup,
    /// Reading from a member.
    Read,
    /// Waiting for the client to send a body, or to take one.
    Client,
    /// Waiting for the gateway's memory for bodies.
    Memory,
    /// Between the gateway and the bucket's holder.
    Network,
    /// Served by the bucket's holder, with its waits for stores and shards.
    Holder,
    /// Sending a piece of a body from the gateway to a write quorum.
    Store,
    /// Reading a copy that is corrupt, or retrying while no copy is intact.
    Corruption,
}

impl IoStage {
    /// Its name in JSON.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Proxy => "proxy",
            Self::Throttle => "throttle",
            Self::Attach => "attach",
            Self::RangeLock => "range_lock",
            Self::Queue => "queue",
            Self::Pacing => "pacing",
            Self::Space => "space",
            Self::Placement => "placement",
            Self::Replication => "replication",
            Self::Commit => "commit",
            Self::Lookup => "lookup",
            Self::Read => "read",
            Self::Client => "client",
            Self::Memory => "memory",
            Self::Network => "network",
            Self::Holder => "holder",
            Self::Store => "store",
            Self::Corruption => "corruption",
        }
    }
}

/// The time that a request spent in one stage, waiting for one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StageTime {
    /// The stage.
    pub stage: IoStage,
    /// The node that it waited for; `None` within the proxy, or if that is not known.
    pub node: Option<NodeId>,
    /// How long.
    pub duration_us: u64,
}

/// How a request ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum IoOutcome {
    /// It succeeded.
    Done,
    /// It failed, or its client gave up.
    Failed,
    /// It has not ended yet.
    Running,
}

/// One of a disk's slowest requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlowRequest {
    /// The proxy that served it.
    pub proxy: NodeId,
    /// Its class.
    pub kind: IoKind,
    /// Where it begins on the disk.
    pub first_byte: u64,
    /// Its length.
    pub length_bytes: u64,
    /// How long ago it began.
    pub age_ms: u64,
    /// How long it took, or has taken so far.
    pub latency_us: u64,
    /// How it ended.
    pub outcome: IoOutcome,
    /// Where that time went, longest first. The durations add up to the latency.
    pub stages: Vec<StageTime>,
    /// Later fields.
    pub extensions: Extensions,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_latency_falls_in_the_first_bucket_whose_bound_it_does_not_exceed() {
        let last = u8::try_from(LATENCY_BUCKETS - 1).expect("fits");
        for bucket in 0..last {
            let bound = latency_bound_us(bucket);
            assert_eq!(latency_bucket(bound), bucket);
            assert_eq!(latency_bucket(bound + 1), bucket + 1);
        }
        assert_eq!(latency_bound_us(last), 1 << 27);
        assert_eq!((latency_bucket(0), latency_bucket(u64::MAX)), (0, last));
    }

    #[test]
    fn percentiles_of_a_sum_are_within_an_eighth() {
        let (mut odd, mut even) = (OperationCounts::default(), OperationCounts::default());
        assert_eq!(odd.percentile_us(50), None);
        for latency_ms in (1..=100).step_by(2) {
            odd.record(latency_ms * 1000, Some(512));
            even.record((latency_ms + 1) * 1000, None);
        }
        odd.add(&even);
        assert_eq!((odd.operations, odd.errors, odd.bytes), (100, 50, 25_600));
        for percent in [1, 50, 99, 100] {
            let exact = u64::from(percent) * 1000;
            let found = odd.percentile_us(percent).expect("requests");
            assert!(found.abs_diff(exact) <= exact / 8, "{found} for {exact}");
        }
    }
}
