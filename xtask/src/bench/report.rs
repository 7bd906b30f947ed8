//! Everything that a run of the benchmark found, and its tables.

use std::process::Command;
use std::time::Instant;

use super::comparison::{Comparison, comparisons, standings};
use super::dev::Idle;
use super::figures::{Metric, Role, Series, Spread, number};
use super::meter::QUIET_CORES;
use super::options::{AwaitFlush, Options};
use super::rounds::Plan;
use super::scenarios::{Finding, Outcome, Restart};
use super::steady::results::{self, Reading};
use super::table::{Table, cell};
use super::workload::Workload;
use crate::repository;
use crate::run::expected;

/// With more foreign load than this, a run measures the scheduler.
const NOISY_CORES: f64 = 0.5;

/// The medians that follow the rate in a workload's table.
const COLUMNS: [Metric; 11] = [
    Metric::Throughput,
    Metric::P50,
    Metric::P99,
    Metric::ServerCpu,
    Metric::ClientCpu,
    Metric::Efficiency,
    Metric::Switches,
    Metric::DeviceWrites,
    Metric::DeviceReads,
    Metric::Memory,
    Metric::Foreign,
];

pub(super) struct Report {
    pub(super) plan: Plan,
    began: Instant,
    /// Of the repository, which need not be that of a named binary.
    pub(super) commit: String,
    /// The file name of `--binary`.
    pub(super) binary: Option<String>,
    pub(super) profile: String,
    pub(super) quick: bool,
    is_profiled: bool,
    pub(super) kernel: String,
    pub(super) ceph_version: Option<String>,
    pub(super) idle: Option<Idle>,
    pub(super) series: Vec<Series>,
    pub(super) findings: Vec<Finding>,
    pub(super) steady: Vec<Reading>,
    /// The size of the disk of those readings.
    pub(super) steady_bytes: u64,
    pub(super) failures: Vec<String>,
}

impl Report {
    pub(super) fn new(options: &Options, plan: Plan) -> Report {
        let answer = |command: &mut Command| {
            expected(command).map_or_else(|_| "unknown".into(), |text| text.trim().to_owned())
        };
        let mut git = Command::new("git");
        git.current_dir(repository::root());
        let binary = options.binary.as_ref().and_then(|path| path.file_name());
        Report {
            plan,
            began: Instant::now(),
            commit: answer(git.args(["describe", "--always", "--dirty", "--abbrev=12"])),
            binary: binary.map(|name| name.to_string_lossy().into_owned()),
            profile: options.cargo_profile().to_owned(),
            quick: options.quick,
            is_profiled: options.perf_file().is_some(),
            kernel: answer(Command::new("uname").arg("-r")),
            ceph_version: None,
            idle: None,
            series: Vec::new(),
            findings: Vec::new(),
            steady: Vec::new(),
            steady_bytes: options.steady_bytes(),
            failures: Vec::new(),
        }
    }

    /// An empty report for this command line.
    #[cfg(test)]
    pub(super) fn of(arguments: &[&str]) -> Report {
        let options = crate::parse::<Options>(arguments).unwrap();
        Report::new(&options, Plan::new(&options).unwrap())
    }

    pub(super) fn progress(&self, text: &str) {
        let seconds = self.began.elapsed().as_secs();
        eprintln!("[{:2}:{:02}] {text}", seconds / 60, seconds % 60);
    }

    pub(super) fn fail(&mut self, failure: String) {
        self.progress(&format!("failed: {failure}"));
        self.failures.push(failure);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.findings.is_empty() && self.steady.is_empty() && self.measured().next().is_none()
    }

    pub(super) fn measured(&self) -> impl Iterator<Item = &Series> {
        self.series.iter().filter(|one| !one.runs.is_empty())
    }

    pub(super) fn of_workload(&self, workload: Workload) -> Vec<&Series> {
        Vec::from_iter(self.measured().filter(|one| one.workload == workload))
    }

    /// The conditions of the run, one sentence each.
    pub(super) fn conditions(&self) -> Vec<String> {
        let (plan, cores, kernel) = (&self.plan, crate::cores(), &self.kernel);
        let build = match &self.binary {
            Some(binary) => format!("Binary {binary}"),
            None => format!("Commit {}, profile {}", self.commit, self.profile),
        };
        let mut lines = vec![format!(
            "{build}; three nodes with three copies, and the client, on {cores} cores; \
             Linux {kernel}."
        )];
        if !plan.workloads.is_empty() {
            let (rounds, seconds, mebibytes) = (plan.rounds, plan.seconds, plan.size_bytes >> 20);
            lines.push(format!(
                "Median [range] of {rounds} x {seconds} s on a disk of {mebibytes} MiB."
            ));
        }
        lines.extend(self.ceph_version.iter().map(|version| {
            format!(
                "Ceph {version} waits for all three copies and authenticates; Hedgerow waits for \
                 two, and may read from the page cache."
            )
        }));
        if !self.steady.is_empty() {
            let mebibytes = self.steady_bytes >> 20;
            lines.push(format!(
                "The steady state is one run of each row, through NBD, on a disk of {mebibytes} MiB."
            ));
        }
        if self
            .series
            .iter()
            .any(|one| one.target.system == super::seaweedfs::NAME)
        {
            lines.push("SeaweedFS keeps one copy, and answers before it is synced.".to_owned());
        }
        lines.extend(self.idle.map(|idle| {
            format!(
                "hedgerow dev is ready after {:.1} s, and idles at {:.1} % of a core \
                 and {:.0} MiB.",
                idle.ready_s, idle.cpu_percent, idle.memory_mib
            )
        }));
        lines
    }

    /// Reasons to distrust the figures.
    pub(super) fn warnings(&self) -> Vec<String> {
        let steady = || self.steady.iter().map(|reading| &reading.figures);
        let runs = || self.series.iter().flat_map(|one| &one.runs).chain(steady());
        let above = |metric, limit| runs().filter(|run| run.get(metric) > Some(limit)).count();
        let (all, noisy) = (runs().count(), above(Metric::Foreign, NOISY_CORES));
        let disturbed = above(Metric::OtherSystems, QUIET_CORES);
        let writes = self.measured().any(|one| one.workload.writes());
        let turnover = self.random_turnover();
        let warnings = [
            (noisy > 0).then(|| {
                format!("{noisy} of {all} runs had over {NOISY_CORES} cores of foreign load.")
            }),
            (disturbed > 0).then(|| format!("Another system was busy in {disturbed} runs.")),
            (writes && self.plan.await_flush == AwaitFlush::None).then(|| {
                "Runs did not wait for the flush, so their CPU and device bytes may lack it.".into()
            }),
            (turnover > 0.0 && turnover < 1.0).then(|| {
                format!(
                    "Random writes covered the disk {turnover:.2} times, so these are the rates \
                     of a new disk. --scenario steady gives those of a used one."
                )
            }),
            self.is_profiled
                .then(|| "perf recorded the nodes, which slows them.".into()),
        ];
        warnings.into_iter().flatten().collect()
    }

    /// The bytes written at random to the measured build's disk, as a multiple of its size.
    fn random_turnover(&self) -> f64 {
        let on_disk = self.series.iter().filter(|one| {
            let is_block = one.target.protocol.is_block();
            is_block && one.target.role == Role::Subject && one.workload.is_random()
        });
        let written_per_s = on_disk.map(|one| {
            let rates = one
                .runs
                .iter()
                .filter_map(|run| run.get(Metric::Throughput));
            rates.sum::<f64>() * f64::from(one.workload.write_percent) / 100.0
        });
        written_per_s.sum::<f64>() * self.plan.seconds as f64 / self.plan.size_bytes as f64
    }

    pub(super) fn workload_table(&self, workload: Workload) -> Table {
        let mut table = Table::new(&workload.name(), &[""], &[Metric::Rate.heading()]);
        table.headings.extend(COLUMNS.map(Metric::heading));
        for series in self.of_workload(workload) {
            let median = |metric: Metric| series.median(metric).map(|one| metric.shown(one));
            let mut row = vec![series.target.label(), cell(series.spread(Metric::Rate))];
            row.extend(COLUMNS.map(|metric| cell(median(metric).map(number))));
            table.rows.push(row);
        }
        table
    }

    pub(super) fn aims_table(&self) -> Table {
        let figures = ["Hedgerow", "Ceph", "ratio", "aim", "met"];
        let labels = ["work", "through", "Ceph's profile"];
        let mut table = Table::new("Aims beside Ceph", &labels, &figures);
        for standing in standings(&self.series) {
            let (aim, metric) = (standing.aim, standing.aim.metric);
            let figure = |series: &Series| cell(series.spread(metric).map(|one| one.shown(metric)));
            table.rows.push(vec![
                aim.name.into(),
                standing.ours.target.protocol.key().into(),
                cell(standing.peer.target.profile),
                figure(standing.ours),
                figure(standing.peer),
                standing.ratio.to_string(),
                metric.bound(aim.ratio),
                if standing.is_met() { "yes" } else { "no" }.into(),
            ]);
        }
        table
    }

    pub(super) fn ratios_table(&self) -> Table {
        let title = "Hedgerow divided by each other system";
        let figures = Comparison::METRICS.map(Metric::heading);
        let figures = figures.map(|heading| heading.trim_end_matches(" ms"));
        let mut table = Table::new(title, &["workload", "through", "other"], &figures);
        for comparison in comparisons(&self.series) {
            let mut row = vec![
                comparison.ours.workload.name(),
                comparison.ours.target.protocol.key().into(),
                comparison.other_system().into(),
            ];
            row.extend(Comparison::METRICS.map(|metric| cell(comparison.ratio(metric))));
            table.rows.push(row);
        }
        table
    }

    fn tables(&self) -> impl Iterator<Item = Table> {
        let workloads = self.plan.workloads.iter();
        let tables = workloads.map(|&workload| self.workload_table(workload));
        let tables = tables.chain([self.ratios_table(), self.aims_table()]);
        let tables = tables.chain(results::tables(&self.steady));
        let tables = tables.chain(self.findings.iter().map(scenario_table));
        tables.filter(|table| !table.rows.is_empty())
    }

    pub(super) fn text(&self) -> String {
        self.document(Table::text)
    }

    pub(super) fn markdown(&self) -> String {
        self.document(Table::markdown)
    }

    fn document(&self, render: fn(&Table) -> String) -> String {
        let mut text = self.conditions().join("\n") + "\n";
        text.extend(self.tables().map(|table| format!("\n{}", render(&table))));
        text.extend(
            self.warnings()
                .iter()
                .map(|one| format!("\nWarning: {one}\n")),
        );
        text.extend(self.failures.iter().map(|one| format!("\nFailed: {one}\n")));
        text
    }
}

fn restart_rows(sizes: &[Restart], row: &mut impl FnMut(&str, String)) {
    for size in sizes {
        let data = format!("{} MiB", size.data_bytes >> 20);
        row(
            &format!("{data}: listening, s"),
            cell(Some(size.listening_s)),
        );
        let name = format!("{data}: first read, s (aim: 5 or less)");
        row(&name, size.first_read_s.to_string());
    }
    if let [small, large] = sizes {
        let ratio = large.first_read_s.median / small.first_read_s.median;
        row("ratio of first reads (aim: 2 or less)", number(ratio));
    }
}

pub(super) fn scenario_table(finding: &Finding) -> Table {
    let megabytes = |rate: Spread| rate.shown(Metric::Throughput).to_string();
    let mut rows: Vec<(String, String)> = Vec::new();
    let mut row = |name: &str, figure: String| rows.push((name.to_owned(), figure));
    let title = match &finding.outcome {
        Outcome::AgedRead(run) => {
            let (fresh, aged) = (run.fresh_bytes_per_s, run.aged_bytes_per_s);
            row("written in sequence, MB/s", megabytes(fresh));
            row("written at random, MB/s", megabytes(aged));
            row(
                "ratio (aim: 0.5 or more)",
                number(aged.median / fresh.median),
            );
            let settled = run.settled_after_s.map_or("not settled".into(), number);
            row("compaction settled after, s", settled);
            "Sequential read after random writes"
        }
        Outcome::Restart { sizes } => {
            restart_rows(sizes, &mut row);
            "Restart after kill -9 of all nodes"
        }
        Outcome::Duplicates(run) => {
            rows = run.rows();
            "Deduplication across disks and a restart"
        }
        Outcome::Files(run) => {
            rows = run.rows();
            "Files over NFSv3"
        }
        Outcome::Rebuild(run) => {
            rows = run.rows();
            "Rebuild of an empty node"
        }
        Outcome::Erasure(run) => {
            rows = run.rows();
            "Erasure coding with 4+2, on six nodes"
        }
        Outcome::Objects(run) => {
            rows = run.rows();
            "Event notifications, and deletion"
        }
        Outcome::Mirror(run) => {
            rows = run.rows();
            "Mirroring to a second cluster"
        }
        Outcome::Tls { rates } => {
            rows = super::tls::rows(rates);
            "NBD with and without TLS"
        }
        Outcome::Clustered(run) => {
            rows = run.rows();
            "Clustered disks beside an ordinary disk"
        }
        Outcome::Scale(run) => {
            rows = run.rows();
            "Ten times the metadata (aim: within 1.5 ×)"
        }
    };
    let title = format!(
        "{title}: {}, {} MiB",
        finding.system,
        finding.size_bytes >> 20
    );
    let mut table = Table::new(&title, &["what"], &["measured"]);
    table.rows = Vec::from_iter(rows.into_iter().map(|(name, figure)| vec![name, figure]));
    table
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::figures::tests::series;
    use crate::bench::workload::Protocol;

    #[test]
    fn noise_and_too_few_overwrites_are_warned_of() {
        let mut report = Report::of(&["--seconds", "2", "--size", "100MiB"]);
        let of = |metric, values| {
            let target = ("hedgerow", Role::Subject, Protocol::Nbd);
            series(target, Workload::SMALL_WRITES, metric, values)
        };
        let rate = f64::from(25 << 20);
        let (short, long) = ([rate * 0.9; 2], [rate; 3]);
        report.series = vec![of(Metric::Throughput, &long), of(Metric::Foreign, &[0.1])];
        assert_eq!(report.warnings(), [""; 0]);

        report.series = vec![of(Metric::Throughput, &short), of(Metric::Foreign, &[0.9])];
        let warnings = report.warnings();
        assert!(warnings[0].starts_with("1 of 3 runs had"), "{warnings:?}");
        assert!(warnings[1].contains("disk 0.90 times"), "{warnings:?}");
    }
}
