//! What tenants have used, and when keys and tokens were used last. Feature level 25;
//! docs/protocol/tenants.md has the protocol.
//!
//! Invariant: every command is idempotent, so nothing is counted twice.

use std::ops::{AddAssign, Index, IndexMut};
use std::time::Duration;

use hedgerow_env::{NodeId, TenantId, WallTime};
use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{Extensions, RecordTable};

/// A node that serves a tenant reports this often, so a crash loses at most this much.
pub const USAGE_REPORT_PERIOD: Duration = Duration::from_secs(10);
/// Storage is not counted between two samples that are further apart. That is a gap.
pub const USAGE_SAMPLE_DISTANCE_MAX: Duration = Duration::from_hours(2);
/// Whole months that are kept before the present one.
pub const USAGE_MONTHS_KEPT: u64 = 13;
/// Most tenants of one answer. Each takes up to 4 KiB.
pub const USAGE_PAGE_MAX: usize = 512;

/// The field of a token or an access key in a list that holds the time of its last use.
const TAG_LAST_USED: u16 = 603;
const DAY_MS: u64 = 86_400_000;

/// A day in UTC, counted from 1970-01-01.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Day(pub u32);

impl Day {
    /// The day that `time` is in.
    #[must_use]
    pub fn of(time: WallTime) -> Self {
        Self(u32::try_from(time.0 / DAY_MS).unwrap_or(u32::MAX))
    }

    /// Its first moment.
    #[must_use]
    pub fn start(self) -> WallTime {
        WallTime(u64::from(self.0) * DAY_MS)
    }

    /// The first moment after it.
    #[must_use]
    pub fn end(self) -> WallTime {
        WallTime(self.start().0 + DAY_MS)
    }

    /// Its month, as [`WallTime::months`] counts them.
    #[must_use]
    pub fn month(self) -> u64 {
        self.start().months()
    }
}

/// What is counted for a tenant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Figure {
    /// The sizes of its disks and shares, and the objects of its buckets, in byte-hours.
    Provisioned,
    /// The data in those, in byte-hours.
    Stored,
    /// The data that only their snapshots keep, in byte-hours.
    Snapshots,
    /// The data in its trash, in byte-hours.
    Trash,
    /// Bytes that clients have read.
    Read,
    /// Bytes that clients have written.
    Written,
    /// Downloads of objects.
    Gets,
    /// Requests for the head of an object or a bucket.
    Heads,
    /// Uploads and copies, and each step of a multipart upload.
    Puts,
    /// Listings.
    Lists,
    /// Deletions.
    Deletes,
    /// The other requests of S3 and Swift.
    Others,
}

/// The number of [`Figure`]s.
pub const FIGURES: usize = Figure::Others as usize + 1;

/// A number for each [`Figure`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Amounts(pub [u64; FIGURES]);

impl Amounts {
    /// Whether every number is 0.
    #[must_use]
    pub fn is_zero(&self) -> bool {
        *self == Self::default()
    }
}

impl Index<Figure> for Amounts {
    type Output = u64;

    fn index(&self, figure: Figure) -> &u64 {
        &self.0[figure as usize]
    }
}

impl IndexMut<Figure> for Amounts {
    fn index_mut(&mut self, figure: Figure) -> &mut u64 {
        &mut self.0[figure as usize]
    }
}

impl AddAssign for Amounts {
    fn add_assign(&mut self, other: Self) {
        for (sum, amount) in self.0.iter_mut().zip(other.0) {
            *sum = sum.saturating_add(amount);
        }
    }
}

impl std::iter::Sum for Amounts {
    fn sum<I: Iterator<Item = Self>>(parts: I) -> Self {
        let mut sum = Self::default();
        parts.for_each(|part| sum += part);
        sum
    }
}

/// What one process has counted since its last report.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageReport {
    /// Its node.
    pub node: NodeId,
    /// Drawn by the process.
    pub process: u64,
    /// Counts the process's reports from 1. It repeats one unchanged until that is answered.
    pub sequence: u64,
    /// With the earlier reports, it covers all that the process has served before this time.
    pub until: WallTime,
    /// The process serves nothing more.
    pub is_last: bool,
    /// The counts.
    pub amounts: Vec<(TenantId, Day, Amounts)>,
}

/// The reports that the root has not taken when their process stops, in order. Its node keeps them
/// for its next process to send.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnsentUsage(pub Vec<UsageReport>);

/// A command of the root's log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum UsageCommand {
    /// Adds a report, unless the root has it.
    Report(Box<UsageReport>),
    /// Counts the storage of the previous sample up to `time`, unless that has been done.
    Sample {
        /// When the measurement ended.
        time: WallTime,
        /// What each tenant has now. The figures of storage are in bytes, and the others are 0.
        held: Vec<(TenantId, Amounts)>,
    },
    /// Notes when tokens and access keys were used, by the tables and keys of their records.
    Used(Vec<(RecordTable, String, WallTime)>),
}

/// Asks for the usage of some days of one month.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageQuery {
    /// The first day.
    pub first: Day,
    /// The last day.
    pub last: Day,
    /// Only the tenants that have or had this name.
    pub name: Option<String>,
    /// Only this tenant. The node sets it for a tenant's request.
    pub owner: Option<TenantId>,
    /// Only tenants with a higher id.
    pub after: TenantId,
    /// Each tenant gets one entry, with the sum of the days.
    pub is_summed: bool,
    /// The time. The node sets it.
    pub now: WallTime,
}

/// What one tenant has used.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantUsage {
    /// The tenant.
    pub tenant: TenantId,
    /// Its name.
    pub name: String,
    /// It was deleted, and another tenant may have its name.
    pub is_deleted: bool,
    /// The days on which it used anything, in order.
    pub days: Vec<(Day, Amounts)>,
}

/// What a [`UsageGap`] lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Uncounted {
    /// The bytes and requests that one node served. It is not named to a tenant.
    Traffic(Option<NodeId>),
    /// The byte-hours.
    Storage,
}

/// A time in which more may have been used than was counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageGap {
    /// What it lacks.
    pub uncounted: Uncounted,
    /// Its start.
    pub from: WallTime,
    /// Its end.
    pub to: WallTime,
}

/// The answer to a [`UsageQuery`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsagePage {
    /// By id. A deleted tenant that used nothing is listed only if the query names it.
    pub tenants: Vec<TenantUsage>,
    /// The `after` of the next page.
    pub next: Option<TenantId>,
    /// The gaps that touch the days, by their starts.
    pub gaps: Vec<UsageGap>,
    /// The names of the nodes in those. The node that answers adds them.
    pub node_names: Vec<(NodeId, String)>,
    /// The times of the first and the newest sample of storage.
    pub sampled: Option<(WallTime, WallTime)>,
    /// Every node that serves a tenant has reported up to this time, or has a gap.
    pub reported: WallTime,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

/// The root's record of one tenant and month.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageMonth {
    /// In order.
    pub days: Vec<(Day, Amounts)>,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

/// The root's row of what one node has reported since the records were written last.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingUsage(pub Vec<(TenantId, Day, Amounts)>);

/// How far one process has reported.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reporter {
    /// [`UsageReport::process`].
    pub process: u64,
    /// That of its newest report.
    pub sequence: u64,
    /// Likewise.
    pub until: WallTime,
    /// That was its last report, so nothing is missing.
    pub is_complete: bool,
    /// When it was found to have stopped without a last report.
    pub missed: Option<WallTime>,
}

/// The root's row of one node's processes, oldest first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reporters(pub Vec<Reporter>);

/// The root's row of the samples of storage.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageSamples {
    /// The time of the first.
    pub first: WallTime,
    /// The time of the newest.
    pub newest: WallTime,
    /// What each tenant had then.
    pub held: Vec<(TenantId, Amounts)>,
    /// The starts and ends of the times that no sample covers, in order.
    pub gaps: Vec<(WallTime, WallTime)>,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

impl Extensions {
    /// When the token or access key with these fields was used last, as a list says.
    #[must_use]
    pub fn last_used(&self) -> Option<WallTime> {
        self.number(TAG_LAST_USED).map(WallTime)
    }

    /// Sets [`Extensions::last_used`].
    pub fn set_last_used(&mut self, time: WallTime) {
        self.set_number(TAG_LAST_USED, time.0);
    }
}

envelope! {
    UsageMonth = 644 v 1,
    PendingUsage = 645 v 1,
    Reporters = 646 v 1,
    UsageSamples = 647 v 1,
    UnsentUsage = 648 v 1
}
