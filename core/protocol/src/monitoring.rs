//! The history of load and space, what a node tells of itself, and alerts by mail. Feature level 16.
//!
//! Invariant: the history is a ring of rows for each [`HistorySpan`], so it never grows.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use hedgerow_env::{VirtualDiskId, WallTime};
use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{AlertsReply, AlertsRequest, Extensions, IoCounts, IoKind, PoolReport, decode, encode};

/// The field of a node's first [`PoolReport`] that holds its [`HostReport`].
pub const TAG_HOST_REPORT: u16 = 175;
/// A sample has the traffic of so many disks, the busiest.
pub const HISTORY_DISKS_MAX: u16 = 32;
const MINUTE_MS: u64 = 60_000;

/// A request about monitoring.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MonitoringRequest {
    /// What the node that is asked knows of itself. It needs no other node.
    Inspect {
        /// Also its configuration, metrics and log.
        with_files: bool,
    },
    /// The samples of a span.
    History {
        /// Which.
        span: HistorySpan,
        /// Count only this disk.
        disk: Option<String>,
    },
    /// How the used space changes.
    Trend,
    /// From the node's own sampler: records the last minute.
    Sample(Option<SpaceSample>),
    /// As for the webhook, with an `smtp` URL.
    Mail(AlertsRequest),
}

impl MonitoringRequest {
    /// Whether it certainly changes nothing.
    #[must_use]
    pub const fn is_read_only(&self) -> bool {
        match self {
            Self::Inspect { .. } | Self::History { .. } | Self::Trend => true,
            Self::Sample(_) => false,
            Self::Mail(request) => request.is_read_only(),
        }
    }

    /// The action and target of an operator's change, for the audit log.
    #[must_use]
    pub fn describe(&self) -> Option<(&'static str, String)> {
        match self {
            Self::Mail(AlertsRequest::SetWebhook(Some(url))) => Some(("mail.set", url.redacted())),
            Self::Mail(AlertsRequest::SetWebhook(None)) => Some(("mail.delete", String::new())),
            _ => None,
        }
    }
}

/// The answer to a [`MonitoringRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum MonitoringReply {
    /// To `Inspect`.
    Inspection(Inspection),
    /// To `History`.
    History {
        /// The cluster's time.
        now: WallTime,
        /// Oldest first. One is missing if nothing was recorded then.
        samples: Vec<HistorySample>,
    },
    /// To `Trend` and `Sample`.
    Trend(Option<SpaceTrend>),
    /// To `Mail`.
    Mail(AlertsReply),
}

/// How far a chart goes back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum HistorySpan {
    /// 60 samples of a minute.
    Hour,
    /// 144 of ten minutes.
    Day,
    /// 186 of four hours: 31 days.
    Month,
}

impl HistorySpan {
    /// All of them.
    pub const ALL: [Self; 3] = [Self::Hour, Self::Day, Self::Month];

    /// The time that one sample covers.
    #[must_use]
    pub const fn step_ms(self) -> u64 {
        MINUTE_MS * [1, 10, 240][self as usize]
    }

    /// The size of its ring.
    #[must_use]
    pub const fn samples(self) -> u64 {
        [60, 144, 186][self as usize]
    }

    /// The start of the sample that covers `time`.
    #[must_use]
    pub const fn start_of(self, time: WallTime) -> WallTime {
        WallTime(time.0 / self.step_ms() * self.step_ms())
    }

    /// The starts of the first and the last sample that it shows at `now`.
    #[must_use]
    pub const fn range(self, now: WallTime) -> std::ops::RangeInclusive<WallTime> {
        let last = self.start_of(WallTime(now.0.saturating_sub(MINUTE_MS)));
        WallTime(last.0.saturating_sub((self.samples() - 1) * self.step_ms()))..=last
    }

    /// The key of the row that covers `time`. Its first byte is the same for the whole ring.
    #[must_use]
    pub const fn key(self, time: WallTime) -> [u8; 2] {
        let slot = time.0 / self.step_ms() % self.samples();
        [b"hdm"[self as usize], slot.to_le_bytes()[0]]
    }
}

/// Reads, and writes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Traffic(pub [TrafficTotals; 2]);

/// The requests of one class.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrafficTotals {
    /// How many.
    pub operations: u64,
    /// Their bytes.
    pub bytes: u64,
    /// The 99th percentile of their latency in the worst minute; 0 without requests.
    pub latency_p99_us: u64,
}

impl From<&IoCounts> for Traffic {
    fn from(counts: &IoCounts) -> Self {
        Self([IoKind::Read, IoKind::Write].map(|kind| TrafficTotals {
            operations: counts.of(kind).operations,
            bytes: counts.of(kind).bytes,
            latency_p99_us: counts.of(kind).percentile_us(99).unwrap_or(0),
        }))
    }
}

impl Traffic {
    /// Adds another disk's, or another minute's.
    pub fn add(&mut self, other: &Self) {
        for (sum, other) in self.0.iter_mut().zip(&other.0) {
            sum.operations = sum.operations.saturating_add(other.operations);
            sum.bytes = sum.bytes.saturating_add(other.bytes);
            sum.latency_p99_us = sum.latency_p99_us.max(other.latency_p99_us);
        }
    }
}

/// Raw space, while every pool has reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpaceSample {
    /// The live data of all pools, without journals and metadata.
    pub used_bytes: u64,
    /// The same.
    pub available_bytes: u64,
}

/// A row of the history.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistorySample {
    /// When its step began.
    pub start: WallTime,
    /// When its newest minute ended.
    pub end: WallTime,
    /// The minutes that were recorded.
    pub minutes: u32,
    /// Of all disks.
    pub total: Traffic,
    /// Of the busiest.
    pub disks: Vec<(VirtualDiskId, Traffic)>,
    /// Whether the disks that it lacks were idle.
    pub has_all_disks: bool,
    /// At `end`.
    pub space: Option<SpaceSample>,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

impl HistorySample {
    /// The row of `span` after this sample of one minute. Idempotent.
    #[must_use]
    pub fn merged_into(&self, span: HistorySpan, row: Option<Self>) -> Self {
        let start = span.start_of(self.start);
        let Some(mut row) = row.filter(|row| row.start == start) else {
            return Self {
                start,
                ..self.clone()
            };
        };
        if row.end > self.start {
            return row;
        }
        let mut disks = BTreeMap::from_iter(row.disks);
        for (disk, traffic) in &self.disks {
            disks.entry(*disk).or_default().add(traffic);
        }
        row.disks = Vec::from_iter(disks);
        let load = |it: &Traffic| it.0[0].operations.saturating_add(it.0[1].operations);
        row.disks.sort_by_key(|(_, traffic)| Reverse(load(traffic)));
        row.has_all_disks &= self.has_all_disks && row.disks.len() <= HISTORY_DISKS_MAX.into();
        row.disks.truncate(HISTORY_DISKS_MAX.into());
        row.total.add(&self.total);
        (row.end, row.minutes, row.space) = (self.end, row.minutes + 1, self.space);
        row
    }
}

/// The used space now, and at the oldest sample of the last week.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpaceTrend {
    /// Then.
    pub first: (WallTime, SpaceSample),
    /// Now.
    pub last: (WallTime, SpaceSample),
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

/// A node's program, and the load of its machine.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostReport {
    /// The release.
    pub version: String,
    /// The newest feature level that it knows.
    pub feature_level: u16,
    /// Of the process.
    pub uptime_seconds: u64,
    /// The load average over a minute, for each processor, in percent.
    pub load_percent: Option<u32>,
    /// That the process may use.
    pub processors: u32,
    /// Of the process.
    pub resident_bytes: Option<u64>,
    /// Later fields: [`HostReport::gateways`].
    pub extensions: Extensions,
}

impl HostReport {
    const TAG_GATEWAYS: u16 = 124;

    /// The client protocols that the node is configured for, such as `nfs`; `None` if it does not say.
    #[must_use]
    pub fn gateways(&self) -> Option<Vec<String>> {
        let text = str::from_utf8(self.extensions.get(Self::TAG_GATEWAYS)?).ok()?;
        Some(text.split_whitespace().map(Into::into).collect())
    }

    /// Sets [`HostReport::gateways`].
    pub fn set_gateways(&mut self, names: &[&str]) {
        (self.extensions).set(Self::TAG_GATEWAYS, names.join(" ").into_bytes());
    }

    /// Puts it into the first of a node's reports.
    pub fn attach_to(&self, pools: &mut [PoolReport]) {
        if let Some(first) = pools.first_mut() {
            first.extensions.set(TAG_HOST_REPORT, encode(self).to_vec());
        }
    }

    /// The one in a node's reports.
    #[must_use]
    pub fn attached_to(pools: &[PoolReport]) -> Option<Self> {
        decode(pools.first()?.extensions.get(TAG_HOST_REPORT)?).ok()
    }
}

/// What a node knows of itself. It holds no secret.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inspection {
    /// Its name.
    pub name: String,
    /// Its clock, as it answered.
    pub wall: WallTime,
    /// The cluster's nodes as it last saw them, itself included.
    pub peers: Vec<InspectedPeer>,
    /// What is wrong with it.
    pub findings: Vec<InspectionFinding>,
    /// Texts, by the name of their file.
    pub files: Vec<(String, String)>,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

/// A node, as another sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InspectedPeer {
    /// Its name.
    pub name: String,
    /// Its RPC address.
    pub address: String,
    /// It is in maintenance or drained, so it may be off.
    pub may_be_down: bool,
    /// Whether it took a connection; `None` if that was not tried.
    pub is_reachable: Option<bool>,
}

/// Something that an operator should mend.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct InspectionFinding {
    /// The check that found it, such as `clocks`.
    pub check: String,
    /// Else it is a risk.
    pub is_broken: bool,
    /// What it is.
    pub message: String,
    /// What to do.
    pub cure: String,
}

envelope! { HistorySample = 348 v 1, SpaceTrend = 349 v 1, HostReport = 350 v 1 }

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn minute(number: u64, disk: u64) -> HistorySample {
        let totals = TrafficTotals {
            operations: disk,
            bytes: 512,
            latency_p99_us: number,
        };
        HistorySample {
            start: WallTime(number * MINUTE_MS),
            end: WallTime((number + 1) * MINUTE_MS),
            minutes: 1,
            total: Traffic([totals; 2]),
            disks: vec![(VirtualDiskId(disk), Traffic([totals; 2]))],
            has_all_disks: true,
            ..HistorySample::default()
        }
    }

    #[test]
    fn a_row_sums_its_minutes_once_and_keeps_the_busiest_disks() {
        let (span, mut row) = (HistorySpan::Month, None);
        for number in (1..=40).flat_map(|number| [number, number]) {
            row = Some(minute(number, number).merged_into(span, row));
        }
        let row = row.unwrap();
        let totals = TrafficTotals {
            operations: 820,
            bytes: 40 * 512,
            latency_p99_us: 40,
        };
        assert_eq!(
            (row.start, row.minutes, row.total.0[1]),
            (WallTime(0), 40, totals)
        );
        let kept = BTreeSet::from_iter(row.disks.iter().map(|(disk, _)| disk.0));
        assert_eq!((kept, row.has_all_disks), ((9..=40).collect(), false));
        let next_month = minute(240 * 186, 1);
        assert_eq!(span.key(next_month.start), span.key(row.start));
        assert_eq!(next_month.merged_into(span, Some(row)), next_month);
    }

    #[test]
    fn the_samples_that_a_span_shows_have_a_row_each() {
        for span in HistorySpan::ALL {
            let range = span.range(WallTime(1_800_000_012_345));
            let starts =
                (range.start().0..=range.end().0).step_by(span.step_ms().try_into().unwrap());
            let keys = BTreeSet::from_iter(starts.map(|start| span.key(WallTime(start))));
            assert_eq!(keys.len() as u64, span.samples());
        }
    }
}
