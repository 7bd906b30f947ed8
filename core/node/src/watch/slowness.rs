//! Which watched nodes and stores are much slower than their peers, and have been for long.
//!
//! A node's round trip is compared with those of other watched nodes in its data centre, and a
//! store's sync latency with that of other stores of its residence.
//!
//! Invariants: only the ratio to the peers' median counts, so load on all of them marks none; a
//! subject without peers is not slow.

use std::collections::BTreeMap;
use std::time::Duration;

use hedgerow_env::{NodeId, StoreId};
use hedgerow_protocol::{ClusterState, Finding, NodeRecord, Residence, Vitals};

/// Slow is at least this many times the peers' median...
const SLOW_FACTOR: u32 = 5;
/// ...and at least this much above it: a few milliseconds are noise, whatever the ratio.
const SLOW_MARGIN: Duration = Duration::from_millis(50);
/// An opinion changes once the rounds against it outnumber those for it by so many.
const ROUNDS: u32 = 30;

/// A node, or one of its stores.
type Subject = (NodeId, Option<StoreId>);

/// Subjects of one class are peers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Class<'a> {
    DataCentre(&'a str),
    Residence(Residence),
}

/// One latency of one round.
pub(super) struct Sample<'a> {
    subject: Subject,
    class: Class<'a>,
    latency: Duration,
}

impl<'a> Sample<'a> {
    pub(super) fn of_node(record: &'a NodeRecord, round_trip: Duration) -> Self {
        Self {
            subject: (record.node, None),
            class: Class::DataCentre(&record.location.data_centre),
            latency: round_trip,
        }
    }

    pub(super) fn of_stores(record: &NodeRecord, vitals: &Vitals) -> Vec<Self> {
        let samples = vitals.sync_us.iter().filter_map(|(store, sync_us)| {
            let known = record.stores.iter().find(|one| one.store == *store)?;
            Some(Self {
                subject: (record.node, Some(*store)),
                class: Class::Residence(known.residence),
                latency: Duration::from_micros(*sync_us),
            })
        });
        samples.collect()
    }
}

/// What one watcher thinks of one subject.
struct Opinion {
    /// From 0, sound, to [`ROUNDS`], slow.
    score: u32,
    /// The figures, while it is thought slow.
    slow: Option<String>,
}

impl Opinion {
    /// Takes in a round's latency and the peers' median. Between slow and half of that the score
    /// stays, so that a subject on the border does not flap.
    fn update(&mut self, what: &str, measured: Option<(Duration, Duration)>) {
        let limit = |median: Duration| (median * SLOW_FACTOR).max(median + SLOW_MARGIN);
        match measured {
            Some((latency, median)) if latency >= limit(median) => {
                self.score = (self.score + 1).min(ROUNDS);
                if self.score == ROUNDS {
                    let (own, peers) = (latency.as_secs_f64() * 1e3, median.as_secs_f64() * 1e3);
                    self.slow = Some(format!("{what} take {own:.0} ms, its peers' {peers:.1} ms"));
                }
            }
            Some((latency, median)) if latency >= limit(median) / 2 => {}
            _ => {
                self.score = self.score.saturating_sub(1);
                self.slow.take_if(|_| self.score == 0);
            }
        }
    }
}

/// A watcher's opinions.
#[derive(Default)]
pub(super) struct Slowness(BTreeMap<Subject, Opinion>);

impl Slowness {
    /// Takes in one round, and returns the opinions on `watched` that differ from `state`.
    pub(super) fn observe<'a>(
        &mut self,
        state: &ClusterState,
        watched: impl Iterator<Item = &'a NodeRecord>,
        samples: &[Sample<'_>],
    ) -> Vec<(NodeId, Finding)> {
        let mut before = std::mem::take(&mut self.0);
        let mut findings = Vec::new();
        for (subject, recorded) in watched.flat_map(|record| subjects(state, record)) {
            // A new watcher begins with the recorded opinion.
            let mut opinion = before.remove(&subject).unwrap_or_else(|| Opinion {
                score: recorded.map_or(0, |_| ROUNDS),
                slow: recorded.cloned(),
            });
            let (node, store) = subject;
            let what = store.map_or("round trips", |_| "journal syncs");
            opinion.update(what, compare(subject, samples));
            if opinion.slow.is_some() != recorded.is_some() {
                let slow = opinion.slow.clone();
                findings.push((node, Finding::Speed { store, slow }));
            }
            self.0.insert(subject, opinion);
        }
        findings
    }
}

/// The node and its stores that have not failed, each with its recorded suspicion.
fn subjects<'a>(
    state: &'a ClusterState,
    record: &NodeRecord,
) -> Vec<(Subject, Option<&'a String>)> {
    let node = record.node;
    let recorded = state.node(node).and_then(|row| row.suspect.as_ref());
    let mut subjects = vec![((node, None), recorded)];
    for store in record.stores.iter().map(|one| one.store) {
        let row = state.store(store);
        if row.is_none_or(|row| row.failure.is_none()) {
            let recorded = row.and_then(|row| row.suspect.as_ref());
            subjects.push(((node, Some(store)), recorded));
        }
    }
    subjects
}

/// The latency of `subject` and the median of its peers, rounded up so far that no subject is slow
/// when half of its class is. A single peer is the median.
fn compare(subject: Subject, samples: &[Sample<'_>]) -> Option<(Duration, Duration)> {
    let own = samples.iter().find(|one| one.subject == subject)?;
    let peers = samples.iter();
    let peers = peers.filter(|one| one.class == own.class && one.subject != subject);
    let mut latencies: Vec<Duration> = peers.map(|one| one.latency).collect();
    latencies.sort_unstable();
    let median = latencies.get(latencies.len().div_ceil(2));
    Some((own.latency, *median.or(latencies.last())?))
}

#[cfg(test)]
mod tests {
    use hedgerow_protocol::NodeStatus;

    use super::*;
    use crate::watch::testing::record;

    #[derive(Default)]
    struct Scene {
        slowness: Slowness,
        state: ClusterState,
        nodes: Vec<NodeRecord>,
    }

    impl Scene {
        fn of_four() -> Self {
            Self {
                nodes: (0..4).map(record).collect(),
                ..Self::default()
            }
        }

        /// The findings after `count` rounds with these round trips and sync times, in ms.
        fn rounds(&mut self, count: u32, trips: [u64; 4], syncs: [u64; 4]) -> Vec<Finding> {
            let mut samples = Vec::new();
            for (at, record) in self.nodes.iter().enumerate() {
                let vitals = Vitals {
                    sync_us: vec![(record.stores[0].store, syncs[at] * 1000)],
                    ..Vitals::default()
                };
                samples.push(Sample::of_node(record, Duration::from_millis(trips[at])));
                samples.extend(Sample::of_stores(record, &vitals));
            }
            let mut findings = Vec::new();
            for _ in 0..count {
                findings = (self.slowness).observe(&self.state, self.nodes.iter(), &samples);
            }
            findings.into_iter().map(|(_, finding)| finding).collect()
        }
    }

    #[test]
    fn a_store_is_slow_after_thirty_rounds_and_the_reason_has_figures() {
        let mut scene = Scene::of_four();
        assert_eq!(scene.rounds(29, [1; 4], [4, 300, 5, 6]), []);
        let slow = Finding::Speed {
            store: Some(StoreId(10)),
            slow: Some("journal syncs take 300 ms, its peers' 6.0 ms".into()),
        };
        assert_eq!(scene.rounds(1, [1; 4], [4, 300, 5, 6]), [slow]);
    }

    #[test]
    fn load_noise_distance_and_other_devices_are_not_slowness() {
        let mut scene = Scene::of_four();
        assert_eq!(scene.rounds(99, [300, 500, 200, 800], [900; 4]), []);
        assert_eq!(scene.rounds(99, [1, 1, 1, 30], [1, 30, 1, 1]), []);
        assert_eq!(scene.rounds(99, [1, 1, 400, 400], [1, 1, 400, 400]), []);
        scene.nodes[3].location.data_centre = "far".into();
        for node in &mut scene.nodes[1..] {
            node.stores[0].residence = Residence::Flash;
        }
        assert_eq!(scene.rounds(99, [1, 1, 1, 200], [200, 1, 1, 1]), []);
    }

    #[test]
    fn a_suspect_is_cleared_only_after_thirty_rounds_well_below_the_limit() {
        let mut scene = Scene::of_four();
        scene.state.nodes.push(NodeStatus {
            suspect: Some("slow".into()),
            ..NodeStatus::default()
        });
        assert_eq!(scene.rounds(99, [40, 1, 1, 1], [1; 4]), []);
        assert_eq!(scene.rounds(29, [2, 1, 1, 1], [1; 4]), []);
        let (store, slow) = (None, None);
        let cleared = Finding::Speed { store, slow };
        assert_eq!(scene.rounds(1, [2, 1, 1, 1], [1; 4]), [cleared]);
    }
}
