//! The readings of the scenario `steady`, their ratios and aims, as tables and as JSON.

use serde_json::{Value, json};

use super::Row;
use crate::bench::figures::{Figures, Metric, Role, number};
use crate::bench::table::{Table, cell};

const COLUMNS: [Metric; 12] = [
    Metric::Rate,
    Metric::Throughput,
    Metric::P99,
    Metric::Longest,
    Metric::ServerCpu,
    Metric::ClientCpu,
    Metric::DeviceWrites,
    Metric::DeferredWrites,
    Metric::Settle,
    Metric::Used,
    Metric::Logged,
    Metric::Foreign,
];
const COMPARED: [Metric; 4] = [
    Metric::Rate,
    Metric::P99,
    Metric::ServerCpu,
    Metric::DeviceWrites,
];

/// One row of one system at one fullness.
#[derive(Debug, Clone)]
pub(in crate::bench) struct Reading {
    pub(super) system: String,
    pub(super) role: Role,
    pub(super) row: Row,
    pub(super) full_percent: u64,
    pub(in crate::bench) figures: Figures,
}

/// What the project wants of a figure.
#[derive(Debug, Clone, Copy)]
enum Aim {
    TimesCeph(Metric, f64),
    /// In the unit of the figure's JSON key.
    Absolute(Metric, f64),
}

/// An aim, as measured.
struct Standing {
    aim: Aim,
    measured: f64,
    is_met: bool,
}

impl Reading {
    fn labels(&self) -> Vec<String> {
        vec![format!("{} %", self.full_percent), self.row.name().into()]
    }

    fn aims(&self) -> Vec<Aim> {
        match (self.row, self.full_percent) {
            (Row::New | Row::Qd1, _) => vec![],
            (Row::Backup, _) => vec![Aim::Absolute(Metric::Throughput, 150e6)],
            (Row::Large, _) => vec![
                Aim::TimesCeph(Metric::Throughput, 0.6),
                Aim::Absolute(Metric::Longest, 200e3),
            ],
            (_, 50) => vec![Aim::TimesCeph(Metric::Rate, 5.0)],
            (_, 80) => vec![Aim::TimesCeph(Metric::Rate, 4.0)],
            _ => vec![],
        }
    }

    /// What it is compared with. Only the measured build is compared.
    fn others<'a>(&'a self, all: &'a [Reading]) -> impl Iterator<Item = &'a Reading> {
        all.iter().filter(|other| {
            let row = match other.role {
                Role::Peer => self.row.in_ceph(),
                Role::Variant => Some(self.row),
                Role::Subject | Role::Raw => None,
            };
            self.role == Role::Subject
                && row == Some(other.row)
                && other.full_percent == self.full_percent
        })
    }

    fn ratio(&self, other: &Reading, metric: Metric) -> Option<f64> {
        Some(self.figures.get(metric)? / other.figures.get(metric)?)
    }

    fn standings(&self, all: &[Reading]) -> Vec<Standing> {
        let ceph = self.others(all).find(|other| other.role == Role::Peer);
        let standing = |aim: Aim| {
            let (metric, bound, measured) = match aim {
                Aim::TimesCeph(metric, bound) => (metric, bound, self.ratio(ceph?, metric)?),
                Aim::Absolute(metric, bound) => (metric, bound, self.figures.get(metric)?),
            };
            (self.role == Role::Subject).then_some(Standing {
                aim,
                measured,
                is_met: metric.meets(measured, bound),
            })
        };
        self.aims().into_iter().filter_map(standing).collect()
    }
}

/// The figures, the ratios and the aims.
pub(in crate::bench) fn tables(all: &[Reading]) -> [Table; 3] {
    let labels = |last| ["full", "work", last];
    let headings = COLUMNS.map(Metric::heading);
    let mut figures = Table::new("The steady state", &labels("system"), &headings);
    let title = "The steady state: Hedgerow divided by each other system";
    let headings = COMPARED.map(|metric| metric.heading().trim_end_matches(" ms"));
    let mut ratios = Table::new(title, &labels("other"), &headings);
    let headings = ["measured", "aim", "met"];
    let mut aims = Table::new("The steady state: aims", &labels("figure"), &headings);

    let mut sorted = Vec::from_iter(all);
    sorted.sort_by_key(|reading| (reading.full_percent, reading.row));
    for reading in sorted {
        let line = |label: &str, cells: &[String]| {
            [&reading.labels()[..], &[label.to_owned()], cells].concat()
        };
        let shown = |metric: Metric| reading.figures.get(metric).map(|one| metric.shown(one));
        let cells = COLUMNS.map(|metric| cell(shown(metric).map(number)));
        figures.rows.push(line(&reading.system, &cells));
        for other in reading.others(all) {
            let cells = COMPARED.map(|metric| cell(reading.ratio(other, metric).map(number)));
            ratios.rows.push(line(&other.system, &cells));
        }
        for standing in reading.standings(all) {
            let (metric, label, values) = match standing.aim {
                Aim::TimesCeph(metric, bound) => {
                    (metric, "times Ceph's rate", [standing.measured, bound])
                }
                Aim::Absolute(metric, bound) => {
                    let values = [standing.measured, bound].map(|one| metric.shown(one));
                    (metric, metric.heading(), values)
                }
            };
            let met = if standing.is_met { "yes" } else { "no" };
            let cells = [number(values[0]), metric.bound(values[1]), met.into()];
            aims.rows.push(line(label, &cells));
        }
    }
    [figures, ratios, aims]
}

pub(in crate::bench) fn json(all: &[Reading]) -> Value {
    let standing = |standing: &Standing| {
        let (Aim::TimesCeph(metric, bound) | Aim::Absolute(metric, bound)) = standing.aim;
        json!({
            "figure": metric.key(),
            "times_ceph": matches!(standing.aim, Aim::TimesCeph(..)),
            "measured": standing.measured,
            "aim": bound,
            "met": standing.is_met,
        })
    };
    let reading = |reading: &Reading| {
        let comparison = |other: &Reading| {
            let mut ratios = Figures::default();
            for metric in COMPARED {
                ratios.set(metric, reading.ratio(other, metric));
            }
            json!({ "other": other.system, "ratios": ratios.json() })
        };
        json!({
            "system": reading.system,
            "row": reading.row,
            "full_percent": reading.full_percent,
            "figures": reading.figures.json(),
            "comparisons": Value::from_iter(reading.others(all).map(comparison)),
            "aims": Value::from_iter(reading.standings(all).iter().map(standing)),
        })
    };
    Value::from_iter(all.iter().map(reading))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_compared_at_their_fullness_and_silver_with_cephs_uniform_writes() {
        let reading = |(system, role): (&str, Role), row, full_percent, (metric, value)| {
            let mut figures = Figures::default();
            figures.set(metric, f64::from(value));
            Reading {
                system: system.into(),
                role,
                row,
                full_percent,
                figures,
            }
        };
        let (ours, ceph) = (("hedgerow", Role::Subject), ("ceph", Role::Peer));
        let all = [
            reading(ours, Row::Silver, 80, (Metric::Rate, 4500)),
            reading(ours, Row::Uniform, 50, (Metric::Rate, 9000)),
            reading(ours, Row::Large, 50, (Metric::Longest, 250_000)),
            reading(ceph, Row::Uniform, 50, (Metric::Rate, 2000)),
            reading(ceph, Row::Uniform, 80, (Metric::Rate, 1000)),
            reading(ceph, Row::Large, 80, (Metric::Longest, 1)),
        ];
        let [_, ratios, aims] = tables(&all);
        assert_eq!(ratios.rows.len(), 2);
        assert_eq!(
            Vec::from_iter(aims.rows.iter().map(|row| row.join("; "))),
            [
                "50 %; 4 KiB, uniform; times Ceph's rate; 4.50; ≥ 5.00; no",
                "50 %; 1 MiB; longest ms; 250; ≤ 200; no",
                "80 %; 4 KiB, silver; times Ceph's rate; 4.50; ≥ 4.00; yes",
            ]
        );
        let json = json(&all);
        assert_eq!(json[0]["row"], "silver");
        assert_eq!(json[0]["comparisons"][0]["ratios"]["operations_per_s"], 4.5);
    }
}
