//! The figures of runs, and their medians, ranges and ratios.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use super::workload::{Protocol, Workload};

/// A figure of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Metric {
    Rate,
    Throughput,
    P50,
    P99,
    Longest,
    ServerCpu,
    ClientCpu,
    Efficiency,
    Switches,
    MachineSwitches,
    DeviceWrites,
    DeferredWrites,
    DeviceReads,
    Memory,
    ProcessMemory,
    Foreign,
    OtherSystems,
    Settle,
    Used,
    Logged,
}

impl Metric {
    /// Its JSON key.
    pub(super) fn key(self) -> &'static str {
        self.names().0
    }

    /// Its heading in tables, with the unit of [`Metric::shown`].
    pub(super) fn heading(self) -> &'static str {
        self.names().1
    }

    fn names(self) -> (&'static str, &'static str) {
        match self {
            Metric::Rate => ("operations_per_s", "ops/s"),
            Metric::Throughput => ("bytes_per_s", "MB/s"),
            Metric::P50 => ("p50_us", "p50 ms"),
            Metric::P99 => ("p99_us", "p99 ms"),
            Metric::Longest => ("longest_us", "longest ms"),
            Metric::ServerCpu => ("cpu_us_per_operation", "server µs/op"),
            Metric::ClientCpu => ("client_cpu_us_per_operation", "client µs/op"),
            Metric::Efficiency => ("operations_per_cpu_s", "ops/CPU-s"),
            Metric::Switches => ("context_switches_per_operation", "switches/op"),
            Metric::MachineSwitches => ("machine_switches_per_operation", "all switches/op"),
            Metric::DeviceWrites => ("device_bytes_per_written_byte", "written B/B"),
            Metric::DeferredWrites => ("deferred_bytes_per_written_byte", "later B/B"),
            Metric::DeviceReads => ("device_bytes_per_read_byte", "read B/B"),
            Metric::Memory => ("peak_memory_mib", "MiB"),
            Metric::ProcessMemory => ("largest_process_mib", "largest MiB"),
            Metric::Foreign => ("foreign_cores", "foreign"),
            Metric::OtherSystems => ("busiest_other_system_cores", "other system"),
            Metric::Settle => ("settle_s", "settled s"),
            Metric::Used => ("used_percent", "used %"),
            Metric::Logged => ("logged_percent", "logged %"),
        }
    }

    /// `value` in the unit of its heading.
    pub(super) fn shown(self, value: f64) -> f64 {
        match self {
            Metric::Throughput => value / 1e6,
            Metric::P50 | Metric::P99 | Metric::Longest => value / 1e3,
            _ => value,
        }
    }

    pub(super) fn is_more_better(self) -> bool {
        matches!(self, Metric::Rate | Metric::Throughput | Metric::Efficiency)
    }

    /// Whether `value` is as good as `aim`.
    pub(super) fn meets(self, value: f64, aim: f64) -> bool {
        match self.is_more_better() {
            true => value >= aim,
            false => value <= aim,
        }
    }

    /// `aim` with its direction, such as `≥ 4.00`.
    pub(super) fn bound(self, aim: f64) -> String {
        let sign = if self.is_more_better() { "≥" } else { "≤" };
        format!("{sign} {}", number(aim))
    }
}

/// A JSON object with the figures' keys.
pub(super) fn object(values: impl Iterator<Item = (Metric, Value)>) -> Value {
    let entries = values.map(|(metric, value)| (metric.key().to_owned(), value));
    Value::Object(Map::from_iter(entries))
}

/// The figures of one run. What was not measured is absent.
#[derive(Debug, Clone, Default)]
pub(super) struct Figures(BTreeMap<Metric, f64>);

impl Figures {
    /// Leaves out a quotient whose divisor was zero.
    pub(super) fn set(&mut self, metric: Metric, value: impl Into<Option<f64>>) {
        let value = value.into().filter(|value| value.is_finite());
        self.0.extend(value.map(|value| (metric, value)));
    }

    pub(super) fn get(&self, metric: Metric) -> Option<f64> {
        self.0.get(&metric).copied()
    }

    pub(super) fn remove(&mut self, metrics: &[Metric]) {
        self.0.retain(|metric, _| !metrics.contains(metric));
    }

    pub(super) fn json(&self) -> Value {
        object(self.all().map(|(metric, value)| (metric, value.into())))
    }

    pub(super) fn all(&self) -> impl Iterator<Item = (Metric, f64)> {
        self.0.iter().map(|(metric, value)| (*metric, *value))
    }
}

/// What a system is to the benchmark.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// The build that is measured.
    Subject,
    /// Another build, or the same with a switch off.
    Variant,
    Peer,
    Raw,
}

/// One way to load one system.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Target {
    pub(super) system: String,
    pub(super) role: Role,
    pub(super) protocol: Protocol,
    /// Which of the system's settings, if it is measured with several.
    pub(super) profile: Option<&'static str>,
}

impl Target {
    pub(super) fn label(&self) -> String {
        let label = format!("{} {}", self.system, self.protocol.key());
        match self.profile {
            Some(profile) => format!("{label}, {profile}"),
            None => label,
        }
    }
}

/// The runs of one workload on one target, in the order of the rounds.
#[derive(Debug, Clone)]
pub(super) struct Series {
    pub(super) target: Target,
    pub(super) workload: Workload,
    pub(super) runs: Vec<Figures>,
}

impl Series {
    pub(super) fn spread(&self, metric: Metric) -> Option<Spread> {
        Spread::of(self.runs.iter().filter_map(|run| run.get(metric)))
    }

    pub(super) fn median(&self, metric: Metric) -> Option<f64> {
        Some(self.spread(metric)?.median)
    }

    /// This series divided by `other`, round by round, so that a drift of the machine cancels.
    pub(super) fn ratio(&self, other: &Series, metric: Metric) -> Option<Spread> {
        let rounds = self.runs.iter().zip(&other.runs);
        Spread::of(rounds.filter_map(|(ours, its)| Some(ours.get(metric)? / its.get(metric)?)))
    }
}

/// The median and the range of some values.
#[derive(Debug, Clone, Copy, PartialEq, serde::Serialize)]
pub(super) struct Spread {
    pub(super) median: f64,
    pub(super) min: f64,
    pub(super) max: f64,
}

impl Spread {
    pub(super) fn of(values: impl IntoIterator<Item = f64>) -> Option<Spread> {
        let mut values: Vec<f64> = values.into_iter().filter(|one| one.is_finite()).collect();
        values.sort_by(f64::total_cmp);
        let (min, max, count) = (*values.first()?, *values.last()?, values.len());
        let median = values[(count - 1) / 2].midpoint(values[count / 2]);
        Some(Spread { median, min, max })
    }

    /// In the unit of `metric`'s heading.
    pub(super) fn shown(self, metric: Metric) -> Spread {
        let [median, min, max] = [self.median, self.min, self.max].map(|one| metric.shown(one));
        Spread { median, min, max }
    }
}

impl std::fmt::Display for Spread {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let [median, min, max] = [self.median, self.min, self.max].map(number);
        match min == max {
            true => write!(out, "{median}"),
            false => write!(out, "{median} [{min}-{max}]"),
        }
    }
}

/// At least three significant digits, down to a tenth.
pub(super) fn number(value: f64) -> String {
    let decimals = match value {
        0.0 | 99.95.. => 0,
        9.995.. => 1,
        0.9995.. => 2,
        _ => 3,
    };
    format!("{value:.decimals$}")
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// One run for each of `values`, in which `metric` has that value.
    pub(in crate::bench) fn series(
        (system, role, protocol): (&str, Role, Protocol),
        workload: Workload,
        metric: Metric,
        values: &[f64],
    ) -> Series {
        let run = |value: &f64| Figures(BTreeMap::from([(metric, *value)]));
        Series {
            target: Target {
                system: system.into(),
                role,
                protocol,
                profile: None,
            },
            workload,
            runs: values.iter().map(run).collect(),
        }
    }

    #[test]
    fn a_spread_is_the_median_and_the_range() {
        let text = |values: &[f64]| Spread::of(values.iter().copied()).map(|one| one.to_string());
        assert_eq!(text(&[500.0, 0.25, 30.0]).unwrap(), "30.0 [0.250-500]");
        assert_eq!(text(&[4.0, 1.0, 9.0, 2.0]).unwrap(), "3.00 [1.00-9.00]");
        assert_eq!(text(&[99.99, f64::NAN]).unwrap(), "100");
        assert_eq!(text(&[]), None);
    }

    #[test]
    fn ratios_pair_the_runs_of_one_round() {
        let of = |values| {
            let target = ("a", Role::Subject, Protocol::Nbd);
            series(target, Workload::SMALL_WRITE, Metric::Rate, values)
        };
        let (ours, theirs) = (of(&[20.0, 200.0, 60.0]), of(&[10.0, 100.0]));
        let ratio = ours.ratio(&theirs, Metric::Rate).unwrap();
        assert_eq!((ratio.min, ratio.max), (2.0, 2.0));
        assert_eq!(ours.ratio(&theirs, Metric::P50), None);
    }
}
