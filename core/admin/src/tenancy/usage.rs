//! What tenants have used in a day or a month: its JSON and CSV forms, and the request for it.

use std::fmt::{self, Write as _};
use std::str::FromStr;

use chrono::{Months, NaiveDate};
use hedgerow_env::{TenantId, WallTime};
use hedgerow_protocol::{
    Amounts, Day, Figure, TenancyReply, TenancyRequest, Uncounted, UsageGap, UsagePage, UsageQuery,
};
use serde::Serialize;
use utoipa::ToSchema;

use super::unexpected;
use crate::{AdminClient, AdminError};

/// The kinds of S3 and Swift requests, with their names in JSON, CSV and metrics.
pub const USAGE_REQUEST_KINDS: [(Figure, &str); 6] = [
    (Figure::Gets, "get"),
    (Figure::Heads, "head"),
    (Figure::Puts, "put"),
    (Figure::Lists, "list"),
    (Figure::Deletes, "delete"),
    (Figure::Others, "other"),
];
const CSV_HEAD: &str = "period,tenant,tenant_id,deleted,provisioned_byte_hours,stored_byte_hours,\
    snapshot_byte_hours,trash_byte_hours,read_bytes,written_bytes,get_requests,head_requests,\
    put_requests,list_requests,delete_requests,other_requests,gaps,final\r\n";
const DATE_CHARACTERS: usize = "2027-01-31".len();
const MONTH_CHARACTERS: usize = "2027-01".len();

/// A day or a month in UTC, written as `2027-01-31` or `2027-01`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UsagePeriod {
    first: Day,
    last: Day,
}

impl UsagePeriod {
    const fn of_day(day: Day) -> Self {
        Self {
            first: day,
            last: day,
        }
    }

    /// The month that `time` is in.
    #[must_use]
    pub fn month_of(time: WallTime) -> Self {
        let day = Day::of(time);
        let month = &Self::of_day(day).to_string()[..MONTH_CHARACTERS];
        month.parse().unwrap_or(Self::of_day(day))
    }

    /// A query for it, of every tenant and with each day.
    #[must_use]
    pub fn query(self) -> UsageQuery {
        UsageQuery {
            first: self.first,
            last: self.last,
            ..UsageQuery::default()
        }
    }

    /// Whether it is one day.
    #[must_use]
    pub fn is_day(self) -> bool {
        self.first == self.last
    }

    fn touches(self, gap: &Gap) -> bool {
        gap.times.0 < self.last.end() && gap.times.1 >= self.first.start()
    }
}

impl FromStr for UsagePeriod {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let date = |text: &str| NaiveDate::parse_from_str(text, "%Y-%m-%d").ok();
        let day = |date: NaiveDate| u32::try_from(date.to_epoch_days()).ok().map(Day);
        let parsed = || match text.len() {
            DATE_CHARACTERS => day(date(text)?).map(Self::of_day),
            MONTH_CHARACTERS => {
                let first = date(&format!("{text}-01"))?;
                let last = first.checked_add_months(Months::new(1))?.pred_opt()?;
                let (first, last) = (day(first)?, day(last)?);
                Some(Self { first, last })
            }
            _ => None,
        };
        parsed().ok_or_else(|| {
            let text: String = text.chars().take(32).collect();
            format!("{text:?} is neither a month such as 2027-01 nor a day such as 2027-01-31")
        })
    }
}

impl fmt::Display for UsagePeriod {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let length = match self.is_day() {
            true => DATE_CHARACTERS,
            false => MONTH_CHARACTERS,
        };
        write!(formatter, "{:.length$}", self.first.start().to_string())
    }
}

/// What tenants have used in a day or a month.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct Usage {
    /// The day or the month, in UTC.
    #[schema(example = "2027-01")]
    pub period: String,
    /// By name. A deleted tenant is listed if it has used anything.
    pub tenants: Vec<TenantUsage>,
    /// The times in which any tenant may have used more than was counted. Empty if there are none.
    pub gaps: Vec<Gap>,
    /// Byte-hours are counted from this time; `null` until a minute after the first tenant is created.
    pub storage_counted_since: Option<String>,
    /// Byte-hours are counted up to this time.
    pub storage_counted_until: Option<String>,
    /// Bytes and requests are counted at least up to this time, but for the gaps.
    pub traffic_counted_until: String,
    /// Whether the period has ended, and all of it has been counted or is a gap.
    pub is_final: bool,
    #[serde(skip)]
    counted_until: WallTime,
    #[serde(skip)]
    asked: UsagePeriod,
}

/// What one tenant has used.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct TenantUsage {
    /// Its name. A deleted tenant may have that of another.
    pub name: String,
    /// Its id, which is never used again.
    pub id: u32,
    /// Whether it was deleted.
    pub deleted: bool,
    /// The sum of its days.
    pub total: UsageFigures,
    /// The days on which it used anything.
    pub days: Vec<DayUsage>,
}

/// What one tenant has used on one day.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct DayUsage {
    /// The day, in UTC.
    #[schema(example = "2027-01-31")]
    pub day: String,
    /// What it used.
    pub total: UsageFigures,
    #[serde(skip)]
    period: UsagePeriod,
}

/// Data counts once and as clients wrote it, whatever its copies, compression and deduplication.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct UsageFigures {
    /// The sizes of its disks and shares, and of the objects in its buckets.
    pub provisioned_byte_hours: u64,
    /// The data in those.
    pub stored_byte_hours: u64,
    /// The data that only their snapshots keep.
    pub snapshot_byte_hours: u64,
    /// The data in its trash.
    pub trash_byte_hours: u64,
    /// What clients have read. A copy within the cluster does not count.
    pub read_bytes: u64,
    /// What clients have written.
    pub written_bytes: u64,
    /// The S3 and Swift requests on its buckets.
    pub requests: RequestCounts,
    #[serde(skip)]
    amounts: Amounts,
}

/// S3 and Swift requests. One that was refused, or that the cluster failed, does not count.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct RequestCounts {
    /// Downloads.
    pub get: u64,
    /// Requests for the head of an object or a bucket.
    pub head: u64,
    /// Uploads and copies, and each step of a multipart upload.
    pub put: u64,
    /// Listings.
    pub list: u64,
    /// Deletions. One of many objects counts once.
    pub delete: u64,
    /// All others, such as those on settings.
    pub other: u64,
}

/// A time in which more may have been used than was counted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct Gap {
    /// What it lacks.
    pub kind: GapKind,
    /// The node whose traffic it lacks; `null` for storage, and for a tenant.
    pub node: Option<String>,
    /// Its start.
    pub from: String,
    /// Its end.
    pub to: String,
    /// The same as a sentence.
    pub text: String,
    #[serde(skip)]
    times: (WallTime, WallTime),
}

/// What a gap lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum GapKind {
    /// The bytes and requests that one node served before it crashed or was cut off.
    Traffic,
    /// Byte-hours, while the cluster could not be measured.
    Storage,
    /// Everything, before the cluster was upgraded to count it.
    Upgrade,
}

impl From<Amounts> for UsageFigures {
    fn from(amounts: Amounts) -> Self {
        Self {
            provisioned_byte_hours: amounts[Figure::Provisioned],
            stored_byte_hours: amounts[Figure::Stored],
            snapshot_byte_hours: amounts[Figure::Snapshots],
            trash_byte_hours: amounts[Figure::Trash],
            read_bytes: amounts[Figure::Read],
            written_bytes: amounts[Figure::Written],
            requests: RequestCounts {
                get: amounts[Figure::Gets],
                head: amounts[Figure::Heads],
                put: amounts[Figure::Puts],
                list: amounts[Figure::Lists],
                delete: amounts[Figure::Deletes],
                other: amounts[Figure::Others],
            },
            amounts,
        }
    }
}

impl From<hedgerow_protocol::TenantUsage> for TenantUsage {
    fn from(usage: hedgerow_protocol::TenantUsage) -> Self {
        let total: Amounts = usage.days.iter().map(|(_, amounts)| *amounts).sum();
        let of_day = |(day, amounts): (Day, Amounts)| DayUsage {
            day: UsagePeriod::of_day(day).to_string(),
            total: amounts.into(),
            period: UsagePeriod::of_day(day),
        };
        Self {
            name: usage.name,
            id: usage.tenant.0,
            deleted: usage.is_deleted,
            total: total.into(),
            days: usage.days.into_iter().map(of_day).collect(),
        }
    }
}

impl Gap {
    fn new(gap: &UsageGap, period: UsagePeriod, page: &UsagePage) -> Self {
        let is_before_upgrade = gap.from == WallTime(0);
        let from = is_before_upgrade.then(|| period.first.start());
        let (from, to) = (from.unwrap_or(gap.from).to_string(), gap.to.to_string());
        let (kind, node, what) = match gap.uncounted {
            _ if is_before_upgrade => (GapKind::Upgrade, None, "nothing was counted yet".into()),
            Uncounted::Storage => (
                GapKind::Storage,
                None,
                "storage was not measured".to_owned(),
            ),
            Uncounted::Traffic(node) => {
                let named = page.node_names.iter().find(|(id, _)| Some(*id) == node);
                let name = named.map(|(_, name)| name.clone());
                let what = format!(
                    "{} did not report the bytes and requests that it served",
                    name.as_deref().unwrap_or("a node")
                );
                (GapKind::Traffic, name, what)
            }
        };
        Self {
            kind,
            node,
            text: format!("from {from} to {to}, {what}"),
            from,
            to,
            times: (gap.from, gap.to),
        }
    }
}

impl Usage {
    /// The usage of `period` in `page`, which has every tenant.
    #[must_use]
    pub fn new(period: UsagePeriod, page: UsagePage) -> Self {
        let gaps = Vec::from_iter(page.gaps.iter().map(|gap| Gap::new(gap, period, &page)));
        let mut tenants = Vec::from_iter(page.tenants.into_iter().map(TenantUsage::from));
        tenants.sort_by(|a, b| (&a.name, a.id).cmp(&(&b.name, b.id)));
        let (since, sampled) = page.sampled.unzip();
        let counted_until = sampled.unwrap_or(page.reported).min(page.reported);
        Self {
            period: period.to_string(),
            tenants,
            gaps,
            storage_counted_since: since.map(|time| time.to_string()),
            storage_counted_until: sampled.map(|time| time.to_string()),
            traffic_counted_until: page.reported.to_string(),
            is_final: counted_until >= period.last.end(),
            counted_until,
            asked: period,
        }
    }

    /// The days on which `tenant` has used anything, or that have a gap.
    fn days_of(&self, tenant: &TenantUsage) -> Vec<(UsagePeriod, Amounts)> {
        let days =
            (self.asked.first.0..=self.asked.last.0).map(|day| UsagePeriod::of_day(Day(day)));
        let row = |day: UsagePeriod| {
            let used = tenant.days.iter().find(|it| it.period == day);
            let in_gap = || (self.gaps.iter().any(|gap| day.touches(gap))).then(Amounts::default);
            Some((day, used.map(|it| it.total.amounts).or_else(in_gap)?))
        };
        days.filter_map(row).collect()
    }

    /// As RFC 4180 has it: a row for each tenant, or `by_day` for each tenant and day. Names are
    /// quoted, and numbers are not.
    #[must_use]
    pub fn to_csv(&self, by_day: bool) -> String {
        let mut text = String::from(CSV_HEAD);
        for tenant in &self.tenants {
            let rows = match by_day {
                true => self.days_of(tenant),
                false => vec![(self.asked, tenant.total.amounts)],
            };
            // A name begins with a letter or digit and has no quote, so it is no formula.
            let (name, id, deleted) = (&tenant.name, tenant.id, u8::from(tenant.deleted));
            for (period, amounts) in rows {
                let amounts = amounts.0.map(|amount| amount.to_string()).join(",");
                let is_final = u8::from(self.counted_until >= period.last.end());
                let gaps = self.gaps.iter().filter(|gap| period.touches(gap)).count();
                write!(
                    text,
                    "\"{period}\",\"{name}\",{id},{deleted},{amounts},{gaps},{is_final}\r\n"
                )
                .expect("a string takes any text");
            }
        }
        text
    }
}

impl AdminClient {
    /// What the tenants that the caller may see have used in `period`, or in the present month. With
    /// a `name`, only the present and the deleted tenants of that name.
    ///
    /// # Errors
    /// `NotFound`, `NeedsUpgrade`, or no answer.
    pub async fn usage(
        &self,
        name: Option<&str>,
        period: Option<UsagePeriod>,
    ) -> Result<Usage, AdminError> {
        let period = period.unwrap_or_else(|| UsagePeriod::month_of(self.env.wall()));
        let (mut all, mut after) = (None::<UsagePage>, TenantId(0));
        loop {
            let query = UsageQuery {
                name: name.map(str::to_owned),
                after,
                ..period.query()
            };
            let mut page = match self.call_tenancy(TenancyRequest::Usage(query)).await? {
                TenancyReply::Usage(page) => *page,
                other => return Err(unexpected(other)),
            };
            // The first page's times hold for the later ones too.
            let (tenants, next) = (std::mem::take(&mut page.tenants), page.next);
            all.get_or_insert(page).tenants.extend(tenants);
            match next {
                Some(next) => after = next,
                None => return Ok(Usage::new(period, all.unwrap_or_default())),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn period(text: &str) -> UsagePeriod {
        text.parse().unwrap()
    }

    #[test]
    fn a_period_is_a_day_or_a_whole_month() {
        let (february, leap_day) = (period("2028-02"), period("2028-02-29"));
        assert_eq!(february.last, leap_day.first);
        assert_eq!(UsagePeriod::month_of(leap_day.first.start()), february);
        assert_eq!(format!("{february} {leap_day}"), "2028-02 2028-02-29");
        for wrong in [
            "",
            "2027",
            "2027-13",
            "2027-02-29",
            "2027-1",
            "1969-12",
            "ünïcödé",
        ] {
            assert!(wrong.parse::<UsagePeriod>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_row_of_csv_quotes_its_name_and_counts_the_gaps_of_its_period() {
        let (second, third) = (period("2027-01-02").first, period("2027-01-03").first);
        let amounts = Amounts([1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12]);
        let page = UsagePage {
            tenants: vec![hedgerow_protocol::TenantUsage {
                tenant: TenantId(4),
                name: "007".into(),
                is_deleted: false,
                days: vec![(second, amounts), (third, amounts)],
            }],
            gaps: vec![UsageGap {
                uncounted: Uncounted::Storage,
                from: third.start(),
                to: third.end(),
            }],
            reported: third.start(),
            ..UsagePage::default()
        };
        let usage = Usage::new(period("2027-01"), page);
        let rows = |by_day| Vec::from_iter(usage.to_csv(by_day).lines().skip(1).map(String::from));
        assert_eq!(
            rows(false),
            [r#""2027-01","007",4,0,2,4,6,8,10,12,14,16,18,20,22,24,1,0"#]
        );
        let days = [
            r#""2027-01-02","007",4,0,1,2,3,4,5,6,7,8,9,10,11,12,0,1"#,
            r#""2027-01-03","007",4,0,1,2,3,4,5,6,7,8,9,10,11,12,1,0"#,
            r#""2027-01-04","007",4,0,0,0,0,0,0,0,0,0,0,0,0,0,1,0"#,
        ];
        assert_eq!(rows(true), days);
        assert_eq!(CSV_HEAD.split(',').count(), days[0].split(',').count());
    }
}
