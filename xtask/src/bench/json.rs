//! The report for scripts. Keys are only ever added; `docs/benchmark.md` lists them.

use serde_json::{Value, json};

use super::comparison::{Comparison, Standing, comparisons, standings};
use super::figures::{Figures, Metric, Role, Series, object};
use super::report::Report;
use super::steady;
use super::workload::{Protocol, Workload};

pub(super) fn of(report: &Report) -> Value {
    let workloads = report.plan.workloads.iter();
    // Readers of `rows` expect a `proxy` in each, and there is none for the other workloads.
    let rows = workloads.filter(|one| one.is_plain() && !one.is_mixed());
    json!({
        "schema_version": 1,
        "commit": report.commit,
        "binary": report.binary,
        "cores": crate::cores(),
        "kernel": report.kernel,
        "ceph_version": report.ceph_version,
        "profile": report.profile,
        "quick": report.quick,
        "seconds": report.plan.seconds,
        "rounds": report.plan.rounds,
        "size_bytes": report.plan.size_bytes,
        // The workloads never run on an aged disk.
        "aged_percent": null,
        "ready_s": report.idle.map(|idle| idle.ready_s),
        "idle_cpu_percent": report.idle.map(|idle| idle.cpu_percent),
        "idle_memory_mib": report.idle.map(|idle| idle.memory_mib),
        "rows": Value::from_iter(rows.map(|&workload| row(report, workload))),
        "series": Value::from_iter(report.measured().map(series)),
        "comparisons": Value::from_iter(comparisons(&report.series).iter().map(comparison)),
        "aims": Value::from_iter(standings(&report.series).iter().map(standing)),
        "scenarios": report.findings,
        "steady": steady::results::json(&report.steady),
        "steady_size_bytes": report.steady_bytes,
        "warnings": report.warnings(),
        "failures": report.failures,
    })
}

/// The measured build beside the raw file.
fn row(report: &Report, workload: Workload) -> Value {
    let all = report.of_workload(workload);
    let find = |protocol| {
        let mut all = all.iter().copied();
        all.find(|one| {
            one.target.protocol == protocol && matches!(one.target.role, Role::Subject | Role::Raw)
        })
    };
    let raw = find(Protocol::File);
    let mut row = json!({ "workload": workload.key(), "raw_file": raw.map(medians) });
    for protocol in [
        Protocol::Iscsi,
        Protocol::Nbd,
        Protocol::S3,
        Protocol::Proxy,
    ] {
        let ours = find(protocol);
        let rate = |series: Option<&Series>| series?.median(Metric::Rate);
        let ratio = rate(ours).zip(rate(raw)).map(|(ours, raw)| ours / raw);
        row[protocol.key()] = json!(ours.map(medians));
        row[format!("{}_ratio", protocol.key())] = json!(ratio);
    }
    row
}

fn series(series: &Series) -> Value {
    json!({
        "workload": series.workload.key(),
        "system": series.target.system,
        "protocol": series.target.protocol.key(),
        "profile": series.target.profile,
        "medians": medians(series),
        "runs": Value::from_iter(series.runs.iter().map(Figures::json)),
    })
}

fn medians(series: &Series) -> Value {
    let metrics = series.runs.iter().flat_map(Figures::all);
    object(metrics.map(|(metric, _)| (metric, json!(series.median(metric)))))
}

fn comparison(comparison: &Comparison) -> Value {
    let ratios = Comparison::METRICS.map(|metric| (metric, json!(comparison.ratio(metric))));
    json!({
        "workload": comparison.ours.workload.key(),
        "protocol": comparison.ours.target.protocol.key(),
        "other": comparison.other_system(),
        "ratios": object(ratios.into_iter()),
    })
}

fn standing(standing: &Standing) -> Value {
    let aim = standing.aim;
    json!({
        "workload": aim.workload.key(),
        "protocol": standing.ours.target.protocol.key(),
        "figure": aim.metric.key(),
        "hedgerow": standing.ours.spread(aim.metric),
        "ceph": standing.peer.spread(aim.metric),
        "ceph_profile": standing.peer.target.profile,
        "ratio": standing.ratio,
        "aim": aim.ratio,
        "met": standing.is_met(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::dev::Idle;
    use crate::bench::figures::tests::series;

    #[test]
    fn the_released_keys_keep_their_places() {
        let mut report = Report::of(&["--quick", "--workloads", "write_4k_qd1,mixed"]);
        report.idle = Some(Idle {
            ready_s: 1.5,
            cpu_percent: 2.0,
            memory_mib: 70.0,
        });
        for (role, protocol, rate) in [
            (Role::Variant, Protocol::Iscsi, 1.0),
            (Role::Subject, Protocol::Iscsi, 100.0),
            (Role::Subject, Protocol::Proxy, 200.0),
            (Role::Raw, Protocol::File, 400.0),
        ] {
            let target = ("system", role, protocol);
            let mut one = series(target, Workload::SMALL_WRITE, Metric::Rate, &[rate]);
            one.runs[0].set(Metric::Throughput, rate * 4096.0);
            one.runs[0].set(Metric::ServerCpu, 7.0);
            report.series.push(one);
        }
        let json = of(&report);
        for (pointer, value) in [
            ("/schema_version", json!(1)),
            ("/profile", json!("release")),
            ("/quick", json!(true)),
            ("/ready_s", json!(1.5)),
            ("/idle_cpu_percent", json!(2.0)),
            ("/idle_memory_mib", json!(70.0)),
            ("/rows/0/workload", json!("random_write_4k_qd1")),
            ("/rows/0/iscsi/operations_per_s", json!(100.0)),
            ("/rows/0/proxy/cpu_us_per_operation", json!(7.0)),
            ("/rows/0/raw_file/bytes_per_s", json!(1_638_400.0)),
            ("/rows/0/iscsi_ratio", json!(0.25)),
            ("/rows/0/proxy_ratio", json!(0.5)),
        ] {
            assert_eq!(json.pointer(pointer), Some(&value), "{pointer}");
        }
        assert!(json["commit"].is_string() && json["cores"].is_u64());
        assert_eq!(json.pointer("/rows/1"), None);
    }
}
