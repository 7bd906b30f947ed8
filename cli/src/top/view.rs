//! The lines of `hedgerow top`.
//!
//! Invariants: a screen fits its terminal, by dropping the least important columns and rows; a
//! report cuts nothing off; names are escaped in both.

use console::{Alignment, measure_text_width, pad_str, style, truncate_str};
use hedgerow_admin::{IoRates, OperationSeries, Rates};
use hedgerow_env::ByteCount;

use crate::limit::qos_text;
use crate::render::{latency, printable};

/// The size of a terminal, in characters.
#[derive(Debug, Clone, Copy)]
pub(super) struct Size {
    pub(super) rows: usize,
    pub(super) columns: usize,
}

/// A column of figures. One of a higher `rank` is dropped first.
struct Column {
    heading: &'static str,
    width: usize,
    rank: u8,
    cell: fn(&IoRates) -> String,
}

const fn column(
    heading: &'static str,
    width: usize,
    rank: u8,
    cell: fn(&IoRates) -> String,
) -> Column {
    Column {
        heading,
        width,
        rank,
        cell,
    }
}

const COLUMNS: [Column; 9] = [
    column("IOPS", 7, 0, |io| count(io.all.iops)),
    column("READS", 7, 6, |io| count(io.read.iops)),
    column("WRITES", 7, 6, |io| count(io.write.iops)),
    column("READ/S", 10, 2, |io| bytes(io.read.bytes_per_second)),
    column("WRITE/S", 10, 2, |io| bytes(io.write.bytes_per_second)),
    column("MEAN", 8, 4, |io| latency(io.all.latency_mean_seconds)),
    column("P50", 8, 5, |io| latency(io.all.latency_p50_seconds)),
    column("P99", 8, 1, |io| latency(io.all.latency_p99_seconds)),
    column("ERR/S", 5, 3, |io| count(io.all.errors_per_second)),
];
/// The rank of the column that names a disk's proxy.
const PROXY_RANK: u8 = 7;
const NAME_WIDTH_MIN: usize = 10;
const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];

fn count(rate: f64) -> String {
    match rate {
        rare if rare > 0.0 && rare < 9.95 => format!("{rare:.1}"),
        rate => format!("{rate:.0}"),
    }
}

fn bytes(rate: u64) -> String {
    ByteCount(rate).to_string()
}

/// Which columns are shown, and how wide the names are.
struct Layout {
    name_width: usize,
    rank: u8,
}

impl Layout {
    fn fitting(rates: &Rates, columns: Option<usize>) -> Self {
        let proxies = rates.proxies.iter().map(|proxy| &proxy.name);
        let widest = |names: &mut dyn Iterator<Item = &String>| {
            let widths = names.map(|name| measure_text_width(&printable(name)));
            widths.fold(NAME_WIDTH_MIN, usize::max)
        };
        let proxy_width = widest(&mut proxies.clone());
        let tenants = rates.tenants.iter().map(|tenant| &tenant.name);
        let disks = rates.disks.iter().map(|disk| &disk.name);
        let name_width = widest(&mut proxies.chain(tenants).chain(disks));
        let Some(columns) = columns else {
            return Self {
                name_width,
                rank: PROXY_RANK,
            };
        };
        let figures_width = |rank| -> usize {
            let shown = COLUMNS.iter().filter(|column| column.rank <= rank);
            let proxy = if rank == PROXY_RANK {
                2 + proxy_width
            } else {
                0
            };
            shown.map(|column| 1 + column.width).sum::<usize>() + proxy
        };
        // Long names give way before figures do, down to a third of the screen.
        let wanted = name_width.min(NAME_WIDTH_MIN.max(columns / 3));
        let fits = |rank: &u8| wanted + figures_width(*rank) <= columns;
        let rank = (0..=PROXY_RANK).rev().find(fits).unwrap_or(0);
        let room = columns.saturating_sub(figures_width(rank));
        Self {
            name_width: name_width.min(room).max(1),
            rank,
        }
    }

    fn line(&self, name: &str, cell: impl Fn(&Column) -> String, proxy: &str) -> String {
        let name = printable(name);
        let mut line = pad_str(
            &cut(&name, self.name_width),
            self.name_width,
            Alignment::Left,
            None,
        )
        .into_owned();
        for column in COLUMNS.iter().filter(|column| column.rank <= self.rank) {
            line.push_str(&format!(" {:>1$}", cell(column), column.width));
        }
        if self.rank == PROXY_RANK && !proxy.is_empty() {
            line.push_str(&format!("  {}", printable(proxy)));
        }
        line
    }

    fn heading(&self, name: &str, proxy: &str) -> String {
        self.line(name, |column| column.heading.into(), proxy)
    }

    fn row(&self, name: &str, rates: &IoRates, proxy: &str) -> String {
        self.line(name, |column| (column.cell)(rates), proxy)
    }

    /// The total and at most `limit` further lines, for the busiest proxies.
    fn proxies(&self, rates: &Rates, limit: usize) -> Vec<String> {
        let mut proxies: Vec<_> = rates.proxies.iter().collect();
        if proxies.len() > limit {
            proxies.sort_by(|a, b| b.rates.all.iops.total_cmp(&a.rates.all.iops));
        }
        let rows = proxies
            .iter()
            .map(|one| self.row(&one.name, &one.rates, ""));
        let mut lines = vec![
            self.heading("PROXY", ""),
            self.row("(all)", &rates.total, ""),
        ];
        lines.extend(limited(rows, proxies.len(), limit));
        lines
    }

    /// A heading and at most `limit` further lines, with the speed limits in the last column.
    fn tenants(&self, rates: &Rates, limit: usize) -> Vec<String> {
        let mut lines = vec![self.heading("TENANT", "LIMITS")];
        let rows =
            (rates.tenants.iter()).map(|it| self.row(&it.name, &it.rates, &qos_text(&it.qos)));
        lines.extend(limited(rows, rates.tenants.len(), limit));
        lines
    }

    /// A heading and at most `limit` further lines.
    fn disks(&self, rates: &Rates, limit: usize) -> Vec<String> {
        let mut lines = vec![self.heading("DISK", "PROXY")];
        let rows = rates.disks.iter().map(|disk| {
            self.row(
                &disk.name,
                &disk.rates,
                disk.proxy.as_deref().unwrap_or("-"),
            )
        });
        lines.extend(limited(rows, rates.active_disks as usize, limit));
        if rates.active_disks == 0 && !rates.disk_metrics_off {
            lines.push("no disk has I/O".into());
        }
        lines
    }
}

/// At most `limit` lines for `total` objects; the last one counts those without a row.
fn limited(rows: impl Iterator<Item = String>, total: usize, limit: usize) -> Vec<String> {
    let mut lines: Vec<String> = rows.take(limit).collect();
    if lines.len() < total && limit > 0 {
        lines.truncate(limit - 1);
        lines.push(format!("and {} more", total - lines.len()));
    }
    lines
}

fn cut(text: &str, width: usize) -> String {
    match measure_text_width(text) <= width {
        true => text.to_owned(),
        false => truncate_str(text, width, "~").into_owned(),
    }
}

fn warnings(rates: &Rates) -> Vec<String> {
    let mut lines = Vec::new();
    if !rates.silent_nodes.is_empty() {
        let silent = printable(&rates.silent_nodes.join(", "));
        lines.push(format!(
            "warning: {silent} did not answer; I/O through there is missing"
        ));
    }
    if rates.disk_metrics_off {
        lines.push("warning: a proxy has `disk_metrics = false`; its disks are not listed".into());
    }
    lines
}

/// One report, for a pipe or for `--once`.
pub(super) fn report(rates: &Rates) -> Vec<String> {
    let layout = Layout::fitting(rates, None);
    let mut lines = vec![
        format!("{}, average of {} s", rates.time, rates.window_seconds),
        String::new(),
    ];
    lines.extend(layout.proxies(rates, usize::MAX));
    lines.push(String::new());
    if !rates.tenants.is_empty() {
        lines.extend(layout.tenants(rates, usize::MAX));
        lines.push(String::new());
    }
    lines.extend(layout.disks(rates, usize::MAX));
    lines.extend(warnings(rates));
    lines
}

/// The live view of the cluster or of `disk`. With a `problem`, the figures are old.
pub(super) fn screen(
    rates: &Rates,
    disk: Option<&str>,
    problem: Option<&str>,
    size: Size,
) -> Vec<String> {
    let fit = |line: &str| cut(line, size.columns);
    let (time, window) = (
        rates.time.get(11..19).unwrap_or_default(),
        rates.window_seconds,
    );
    let title = printable(disk.unwrap_or("hedgerow top"));
    let title = format!("{title}  {time} UTC, average of {window} s, q quits");
    let mut lines = vec![style(fit(&title)).bold().to_string()];
    let problem = problem.map(|problem| format!("not updated: {}", printable(problem)));
    let warnings = problem.into_iter().chain(warnings(rates));
    lines.extend(warnings.map(|line| style(fit(&line)).yellow().to_string()));
    if size.rows >= 16 && size.columns >= 40 {
        let history = &rates.history;
        lines.push(chart("reads", &history.read, size.columns));
        lines.push(chart("writes", &history.write, size.columns));
    }
    let layout = Layout::fitting(rates, Some(size.columns));
    let add_table = |lines: &mut Vec<String>, table: Vec<String>| {
        let heading = pad_str(&fit(&table[0]), size.columns, Alignment::Left, None).into_owned();
        lines.extend([String::new(), style(heading).reverse().to_string()]);
        lines.extend(table[1..].iter().map(|line| fit(line)));
    };
    // Besides their rows, the tables take two blank lines, two headings and the total.
    let room = size.rows.saturating_sub(lines.len() + 5);
    add_table(&mut lines, layout.proxies(rates, room / 2));
    let room = size.rows.saturating_sub(lines.len() + 4) / 2;
    if !rates.tenants.is_empty() && room > 0 {
        add_table(&mut lines, layout.tenants(rates, room));
    }
    let room = size.rows.saturating_sub(lines.len() + 2);
    add_table(&mut lines, layout.disks(rates, room));
    lines.truncate(size.rows);
    lines
}

/// Requests of the last seconds as bars, newest on the right, in `columns` characters at most.
fn chart(label: &str, series: &OperationSeries, columns: usize) -> String {
    // The label before the bars and the peak after them.
    let shown = &series.iops[series.iops.len().saturating_sub(columns - 26)..];
    let peak = shown.iter().copied().max().unwrap_or(0);
    let bar = |iops: &u64| match iops.saturating_mul(8).div_ceil(peak.max(1)) {
        0 => ' ',
        height => BARS[usize::try_from(height.min(8) - 1).expect("below 8")],
    };
    let bars: String = shown.iter().map(bar).collect();
    cut(&format!("{label:<6} {bars} peak {peak} IOPS"), columns)
}

#[cfg(test)]
mod tests {
    use hedgerow_env::{NodeId, VirtualDiskId};
    use hedgerow_protocol::{DiskCounts, Extensions, IoCounts, MetricsReport, RateSpan};

    use super::*;

    /// Two proxies, of which one is silent, and 30 active disks.
    fn rates(name: &str) -> Rates {
        let mut counts = IoCounts::default();
        (0..100).for_each(|_| counts.0[1].record(2000, Some(1 << 20)));
        let disk = |id| DiskCounts {
            disk: VirtualDiskId(id),
            name: format!("{name}{id}"),
            proxy: NodeId(1),
            counts: counts.clone(),
            in_flight: 0,
            extensions: Extensions::default(),
        };
        let mut report = MetricsReport {
            proxies: vec![(NodeId(1), counts.clone())],
            node_names: vec![(NodeId(1), "node-1".into())],
            silent_nodes: vec!["node-2".into()],
            ..MetricsReport::default()
        };
        (report.sum.disks, report.sum.active_disks) = ((0..20).map(disk).collect(), 30);
        (report.sum.history, report.sum.total) = (vec![counts.clone()], counts);
        let span = RateSpan {
            window_seconds: 2,
            history_seconds: 120,
            disks: 20,
        };
        Rates::new(&report, span)
    }

    #[test]
    fn a_report_has_every_column_and_says_what_it_lacks() {
        let lines = report(&rates("db"));
        let words = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
        assert_eq!(
            words(&lines[6]),
            "DISK IOPS READS WRITES READ/S WRITE/S MEAN P50 P99 ERR/S PROXY"
        );
        assert_eq!(
            words(&lines[7]),
            "db0 50 0 50 0 B 50 MiB 2.00 ms 1.92 ms 1.92 ms 0 node-1"
        );
        assert_eq!(lines[27], "and 10 more");
        assert!(lines[28].starts_with("warning: node-2 did not answer"));
    }

    #[test]
    fn a_screen_fits_any_terminal_and_obeys_no_name() {
        for name in ["db", &"数据\u{1b}[2J\n".repeat(20)] {
            let rates = rates(name);
            for (rows, columns) in [(0, 0), (1, 1), (5, 20), (16, 40), (24, 80), (60, 200)] {
                let lines = screen(&rates, Some(name), Some(name), Size { rows, columns });
                assert!(lines.len() <= rows);
                for line in lines.iter().filter(|_| columns > 0) {
                    assert!(measure_text_width(line) <= columns, "{line:?} in {columns}");
                    assert!(
                        !line.contains("\u{1b}[2J") && !line.contains('\n'),
                        "{line:?}"
                    );
                }
            }
        }
        let lines = screen(
            &rates("db"),
            None,
            None,
            Size {
                rows: 16,
                columns: 40,
            },
        );
        let heading = lines.iter().find(|line| line.contains("DISK")).unwrap();
        assert!(
            heading.contains("P99") && !heading.contains("P50"),
            "{heading}"
        );
        assert_eq!(lines[15], "and 25 more");
    }
}
