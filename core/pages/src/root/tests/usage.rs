//! Tenants' usage: reports, samples, gaps, and how long the records are kept.

use hedgerow_env::{TenantId, WallTime};
use hedgerow_protocol::{
    Amounts, Day, Figure, TenancyAnswer, TenancyCommand, TenancyQuery, TenantRecord, Uncounted,
    UsageCommand, UsagePage, UsageQuery, UsageReport,
};

use super::*;

const ACME: TenantId = TenantId(1);
/// 2027-01-01.
const NEW_YEAR: Day = Day(20_819);
const MINUTE: u64 = 60;
const HOUR: u64 = 3600;
const DAY: u64 = 24 * HOUR;

fn at(seconds: u64) -> WallTime {
    WallTime(NEW_YEAR.start().0 + seconds * 1000)
}

fn only(figure: Figure, amount: u64) -> Amounts {
    let mut amounts = Amounts::default();
    amounts[figure] = amount;
    amounts
}

fn cluster() -> Root {
    cluster_at(FEATURE_LEVEL)
}

fn cluster_at(feature_level: u16) -> Root {
    let mut root = Root::ready();
    root.run(RootCommand::Finalise { feature_level });
    let record = Box::new(TenantRecord {
        tenant: ACME,
        name: "acme".into(),
        ..TenantRecord::default()
    });
    root.must(TenancyCommand::PutTenant(record));
    root
}

impl Root {
    fn must(&mut self, command: TenancyCommand) {
        assert_eq!(self.run(RootCommand::Tenancy(command)), RootOutcome::Done);
    }

    /// A report of 100 bytes that node 1 has read.
    fn report(&mut self, (process, sequence): (u64, u64), seconds: u64, is_last: bool) {
        let report = Box::new(UsageReport {
            node: NodeId(1),
            process,
            sequence,
            until: at(seconds),
            is_last,
            amounts: vec![(ACME, Day::of(at(seconds)), only(Figure::Read, 100))],
        });
        self.must(TenancyCommand::Usage(UsageCommand::Report(report)));
    }

    fn sample(&mut self, seconds: u64, bytes: u64) {
        let (time, held) = (at(seconds), vec![(ACME, only(Figure::Stored, bytes))]);
        self.must(TenancyCommand::Usage(UsageCommand::Sample { time, held }));
    }

    fn january(&self, seconds: u64) -> UsagePage {
        let query = UsageQuery {
            first: NEW_YEAR,
            last: Day(NEW_YEAR.0 + 30),
            now: at(seconds),
            ..UsageQuery::default()
        };
        match self.ask(&RootQuery::Tenancy(TenancyQuery::Usage(query))) {
            RootAnswer::Tenancy(TenancyAnswer::Usage(page)) => *page,
            other => panic!("expected usage, got {other:?}"),
        }
    }

    fn days(&self, figure: Figure) -> Vec<u64> {
        let days = (self.january(0).tenants.into_iter()).flat_map(|tenant| tenant.days);
        days.map(|(_, amounts)| amounts[figure]).collect()
    }

    fn gaps(&self, seconds: u64) -> Vec<(Uncounted, WallTime, WallTime)> {
        let gaps = self.january(seconds).gaps.into_iter();
        gaps.map(|gap| (gap.uncounted, gap.from, gap.to)).collect()
    }

    fn month_records(&self) -> Vec<Vec<u8>> {
        let records = self.state.0.iter().filter(|(key, _)| key[0] == 190);
        records.map(|(_, value)| value.to_vec()).collect()
    }
}

#[test]
fn a_repeated_report_or_sample_counts_once() {
    let mut root = cluster();
    for sequence in [1, 1, 2, 1, 2] {
        root.report((7, sequence), 10 * sequence, false);
    }
    for hours in [0, 1, 1, 0, 2] {
        root.sample(hours * HOUR, 1000);
    }
    assert_eq!(root.days(Figure::Read), [200]);
    assert_eq!(root.days(Figure::Stored), [2000]);
}

#[test]
fn a_sample_holds_until_the_next_and_is_split_at_midnight() {
    let mut root = cluster();
    root.sample(DAY - 30 * MINUTE, 1000);
    root.sample(DAY + HOUR, 60);
    root.sample(DAY + HOUR + MINUTE, 0);
    assert_eq!(root.days(Figure::Stored), [500, 1001]);
    assert_eq!(root.gaps(DAY + 2 * HOUR), []);

    root.sample(DAY + 2 * HOUR, 1000);
    root.sample(DAY + 5 * HOUR, 1000);
    assert_eq!(root.days(Figure::Stored), [500, 1001]);
    let gap = (Uncounted::Storage, at(DAY + 2 * HOUR), at(DAY + 5 * HOUR));
    assert_eq!(root.gaps(DAY + 5 * HOUR), [gap]);
}

#[test]
fn a_process_that_stops_without_a_last_report_leaves_a_gap() {
    let (mut root, node) = (cluster(), Uncounted::Traffic(Some(NodeId(1))));
    root.report((7, 1), 10, false);
    assert_eq!((root.gaps(25), root.january(25).reported), (vec![], at(10)));
    assert_eq!(root.gaps(50), [(node, at(10), at(50))]);
    // It was only cut off.
    root.sample(50, 0);
    root.report((7, 2), 60, true);
    assert_eq!(root.gaps(500), []);

    root.report((8, 1), 600, false);
    root.report((9, 1), 605, true);
    assert_eq!(root.gaps(900), [(node, at(600), at(605))]);
}

#[test]
fn a_month_is_written_hourly_and_outlasts_its_tenant_for_thirteen_months() {
    let mut root = cluster();
    root.sample(0, 60);
    root.sample(HOUR, 60);
    let written = root.month_records();
    for minutes in 1..60 {
        root.sample(HOUR + minutes * MINUTE, 60);
        root.report((7, minutes), HOUR + minutes * MINUTE, false);
    }
    assert_eq!((root.month_records(), written.len()), (written.clone(), 1));
    assert_eq!(root.days(Figure::Stored), [119]);

    root.must(TenancyCommand::DeleteTenant(ACME));
    root.sample(3 * HOUR, 0);
    root.sample(9999 * DAY, 0);
    assert_eq!(root.days(Figure::Read), [5900], "under a false clock");
    // From February 2027 until the last day of February 2028.
    for days in (34..=365 + 59).step_by(15) {
        root.report((8, days), days * DAY, false);
    }
    root.sample((365 + 59) * DAY, 0);
    let kept = root.january(0).tenants.remove(0);
    assert_eq!((&*kept.name, kept.is_deleted), ("acme", true));
    assert_eq!(root.days(Figure::Read), [5900]);
    root.report((9, 1), (365 + 60) * DAY, false);
    root.sample((365 + 61) * DAY, 0);
    assert_eq!(
        (root.month_records().len(), root.january(0).tenants),
        (14, vec![])
    );
}

#[test]
fn the_time_before_an_upgrade_is_a_gap_if_there_were_tenants() {
    let mut root = cluster_at(24);
    root.run(RootCommand::Finalise { feature_level: 25 });
    root.sample(DAY, 60);
    assert_eq!(root.gaps(DAY), [(Uncounted::Storage, WallTime(0), at(DAY))]);
    assert_eq!(root.january(DAY).sampled, Some((at(DAY), at(DAY))));
}
