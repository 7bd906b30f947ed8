//! Ratios between the measured build and other systems, and the project's aims beside Ceph.

use super::figures::{Metric, Role, Series, Spread};
use super::workload::{Protocol, Reach, Workload};

/// A ratio to Ceph that the project wants to reach.
#[derive(Debug)]
pub(super) struct Aim {
    pub(super) name: &'static str,
    pub(super) workload: Workload,
    pub(super) metric: Metric,
    pub(super) ratio: f64,
}

const AIMS: [Aim; 7] = [
    Aim {
        name: "4 KiB durable writes a CPU-second, QD 32",
        workload: Workload::SMALL_WRITES,
        metric: Metric::Efficiency,
        ratio: 8.5,
    },
    Aim {
        name: "the same over a thin disk of 1 TiB",
        workload: Workload::SMALL_WRITES.with(Reach::Wide),
        metric: Metric::Efficiency,
        ratio: 8.0,
    },
    Aim {
        name: "4 KiB write, QD 32, p99 in ms",
        workload: Workload::SMALL_WRITES,
        metric: Metric::P99,
        ratio: 1.0 / 3.0,
    },
    Aim {
        name: "4 KiB write, QD 1, median in ms",
        workload: Workload::SMALL_WRITE,
        metric: Metric::P50,
        ratio: 1.0 / 3.0,
    },
    Aim {
        name: "4 KiB reads a CPU-second, QD 32",
        workload: Workload::SMALL_READS,
        metric: Metric::Efficiency,
        ratio: 6.0,
    },
    Aim {
        name: "1 MiB write, QD 8, MB/s",
        workload: Workload::LARGE_WRITE,
        metric: Metric::Throughput,
        ratio: 1.2,
    },
    Aim {
        name: "1 MiB read, QD 8, MB/s",
        workload: Workload::LARGE_READ,
        metric: Metric::Throughput,
        ratio: 1.0,
    },
];

/// An aim, as measured through one protocol.
pub(super) struct Standing<'a> {
    pub(super) aim: &'static Aim,
    pub(super) ours: &'a Series,
    pub(super) peer: &'a Series,
    pub(super) ratio: Spread,
}

impl Standing<'_> {
    /// By the median.
    pub(super) fn is_met(&self) -> bool {
        (self.aim.metric).meets(self.ratio.median, self.aim.ratio)
    }
}

/// The aims that were measured, through each block protocol.
pub(super) fn standings(all: &[Series]) -> Vec<Standing<'_>> {
    let mut standings = Vec::new();
    for aim in &AIMS {
        for comparison in comparisons(all) {
            let ours = comparison.ours;
            if ours.workload == aim.workload
                && ours.target.protocol != Protocol::S3
                && let Some(peer) = comparison.best(aim.metric)
                && peer.target.role == Role::Peer
                && let Some(ratio) = ours.ratio(peer, aim.metric)
            {
                standings.push(Standing {
                    aim,
                    ours,
                    peer,
                    ratio,
                });
            }
        }
    }
    standings
}

/// A series of the measured build, and what corresponds to it in one other system.
pub(super) struct Comparison<'a> {
    pub(super) ours: &'a Series,
    /// One for each of that system's profiles.
    theirs: Vec<&'a Series>,
}

impl<'a> Comparison<'a> {
    /// The figures that are compared.
    pub(super) const METRICS: [Metric; 6] = [
        Metric::Rate,
        Metric::Efficiency,
        Metric::P50,
        Metric::P99,
        Metric::Switches,
        Metric::DeviceWrites,
    ];

    pub(super) fn other_system(&self) -> &str {
        &self.theirs[0].target.system
    }

    /// Ours divided by theirs, in the profile that is best at `metric`.
    pub(super) fn ratio(&self, metric: Metric) -> Option<Spread> {
        self.ours.ratio(self.best(metric)?, metric)
    }

    fn best(&self, metric: Metric) -> Option<&'a Series> {
        let sign = if metric.is_more_better() { 1.0 } else { -1.0 };
        let score = |one: &&'a Series| Some((*one, sign * one.median(metric)?));
        let scored = self.theirs.iter().filter_map(score);
        Some(scored.max_by(|a, b| a.1.total_cmp(&b.1))?.0)
    }
}

pub(super) fn comparisons(all: &[Series]) -> Vec<Comparison<'_>> {
    let measured = || all.iter().filter(|one| !one.runs.is_empty());
    let mut comparisons = Vec::new();
    for ours in measured().filter(|one| one.target.role == Role::Subject) {
        let theirs: Vec<&Series> = measured().filter(|one| corresponds(ours, one)).collect();
        for system in theirs.chunk_by(|a, b| a.target.system == b.target.system) {
            let theirs = system.to_vec();
            comparisons.push(Comparison { ours, theirs });
        }
    }
    comparisons
}

fn corresponds(ours: &Series, other: &Series) -> bool {
    let protocol = match (other.target.role, ours.target.protocol) {
        (Role::Subject | Role::Raw, _) => return false,
        (Role::Peer, protocol) if protocol.is_block() => Protocol::Rbd,
        (_, protocol) => protocol,
    };
    other.workload == ours.workload && other.target.protocol == protocol
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::figures::tests::series;

    const OURS: (&str, Role, Protocol) = ("hedgerow", Role::Subject, Protocol::Nbd);
    const CEPH: (&str, Role, Protocol) = ("ceph", Role::Peer, Protocol::Rbd);

    #[test]
    fn an_aim_is_held_against_the_better_profile() {
        let latency = |who, us| series(who, Workload::SMALL_WRITE, Metric::P50, &[us]);
        let rate = |who, rate| series(who, Workload::SMALL_WRITES, Metric::Efficiency, &[rate]);
        let all = [
            latency(OURS, 500.0),
            latency(CEPH, 2000.0),
            latency(CEPH, 4000.0),
            rate(OURS, 8000.0),
            rate(CEPH, 500.0),
            rate(CEPH, 1000.0),
            rate(("baseline", Role::Variant, Protocol::Nbd), 1.0),
        ];
        let standings = standings(&all);
        let found = standings.iter().map(|one| (one.ratio.median, one.is_met()));
        assert_eq!(found.collect::<Vec<_>>(), [(8.0, false), (0.25, true)]);
    }

    #[test]
    fn only_like_protocols_are_compared() {
        let rate = |who, rate| series(who, Workload::SMALL_WRITES, Metric::Rate, &[rate]);
        let all = [
            rate(OURS, 60.0),
            rate(("baseline", Role::Variant, Protocol::Nbd), 30.0),
            rate(("baseline", Role::Variant, Protocol::Iscsi), 1.0),
            rate(CEPH, 20.0),
            rate(("ceph", Role::Peer, Protocol::S3), 999.0),
            rate(("raw", Role::Raw, Protocol::File), 999.0),
        ];
        let comparisons = comparisons(&all);
        let ratio = |one: &Comparison| one.ratio(Metric::Rate).unwrap().median;
        let found = comparisons
            .iter()
            .map(|one| (one.other_system(), ratio(one)));
        assert_eq!(Vec::from_iter(found), [("baseline", 2.0), ("ceph", 3.0)]);
    }
}
