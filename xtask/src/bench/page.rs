//! The report as one HTML page that loads nothing else.

use quick_xml::escape::escape;

use super::figures::{Metric, Role, Series};
use super::plot::{Bar, bars};
use super::report::{Report, scenario_table};
use super::scenarios::{Finding, Outcome};
use super::steady;
use super::table::Table;
use super::workload::Workload;

pub(super) fn of(report: &Report) -> String {
    let mut html = format!(
        "<!doctype html>\n<html lang=\"en\"><meta charset=\"utf-8\">\n\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n\
         <title>Hedgerow benchmark</title>\n<style>\n{}</style>\n<h1>Hedgerow benchmark</h1>\n\
         <p>{} Bars are medians, and whiskers the range of the rounds.</p>\n",
        include_str!("page.css"),
        escape(report.conditions().join(" "))
    );
    for (class, lines) in [
        ("failure", &report.failures),
        ("warning", &report.warnings()),
    ] {
        for line in lines {
            html += &format!("<p class=\"{class}\">{}</p>\n", escape(line));
        }
    }
    html += &section(&report.aims_table(), "");
    for &workload in &report.plan.workloads {
        let plots = workload_plots(workload, &report.of_workload(workload));
        html += &section(&report.workload_table(workload), &plots);
    }
    html += &section(&report.ratios_table(), "");
    for table in steady::results::tables(&report.steady) {
        html += &section(&table, "");
    }
    for finding in &report.findings {
        html += &section(&scenario_table(finding), &scenario_plot(finding));
    }
    html + "</html>\n"
}

fn section(table: &Table, plots: &str) -> String {
    if table.rows.is_empty() {
        return String::new();
    }
    let (title, table) = (escape(&table.title), table.html());
    format!("<h2>{title}</h2>\n<div class=\"plots\">{plots}</div>\n{table}")
}

fn workload_plots(workload: Workload, all: &[&Series]) -> String {
    let rate = match workload.is_random() {
        true => (Metric::Rate, "Operations a second"),
        false => (Metric::Throughput, "MB/s"),
    };
    let device = match workload.writes() {
        true => (Metric::DeviceWrites, "Device bytes for each byte written"),
        false => (Metric::DeviceReads, "Device bytes for each byte read"),
    };
    let plot = |(metric, title): (Metric, &str)| {
        let bar = |series: &&Series| {
            Some(Bar {
                label: series.target.label(),
                role: series.target.role,
                value: series.spread(metric)?.shown(metric),
            })
        };
        let better = if metric.is_more_better() {
            "more"
        } else {
            "less"
        };
        let title = format!("{title} ({better} is better)");
        bars(&title, &Vec::from_iter(all.iter().filter_map(bar)))
    };
    let plots = [
        rate,
        (Metric::P50, "Median latency in ms"),
        (Metric::P99, "99th percentile in ms"),
        (Metric::Efficiency, "Operations a CPU-second"),
        (Metric::Switches, "Context switches an operation"),
        device,
    ];
    plots.map(plot).concat()
}

fn scenario_plot(finding: &Finding) -> String {
    let role = Role::Subject;
    let bar = |label: String, value| Bar { label, role, value };
    match &finding.outcome {
        Outcome::AgedRead(run) => {
            let rates = [
                ("fresh", run.fresh_bytes_per_s),
                ("aged", run.aged_bytes_per_s),
            ];
            let rates = rates.map(|(name, rate)| bar(name.into(), rate.shown(Metric::Throughput)));
            bars("MB/s (more is better)", &rates)
        }
        Outcome::Restart { sizes } => {
            let sizes = sizes.iter();
            let times =
                sizes.map(|one| bar(format!("{} MiB", one.data_bytes >> 20), one.first_read_s));
            bars("Seconds to the first read", &Vec::from_iter(times))
        }
        Outcome::Duplicates(_)
        | Outcome::Files(_)
        | Outcome::Scale(_)
        | Outcome::Rebuild(_)
        | Outcome::Mirror(_)
        | Outcome::Clustered(_)
        | Outcome::Tls { .. }
        | Outcome::Objects(_)
        | Outcome::Erasure(_) => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_names_and_error_messages_stay_text() {
        let mut report = Report::of(&["--binary", "<script>x"]);
        report.failures.push("fio: <script>".into());
        let html = of(&report);
        assert_eq!(html.matches("&lt;script&gt;").count(), 2);
        assert!(!html.contains("<script"));
    }
}
