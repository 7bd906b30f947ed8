//! The dependency graph of transactions, in which every cycle is forbidden.
//!
//! | model | nodes | edges |
//! | --- | --- | --- |
//! | read committed | transactions | ww, wr |
//! | serializable | transactions | ww, wr, rw; if strict also real time |
//! | snapshot isolation | starts and commits | ww, wr: commit to start; rw: start to commit |
//!
//! Invariant: its topological order begins as the order in time, to which real histories are close.

use std::collections::BTreeSet;

use super::order::{Link, Order};
use super::versions::{Version, Versions};
use super::{Call, Consistency, ListTxn, Refusal};
use crate::check::graph::Edge;

/// About a minute of a core.
const STEPS_MAX: usize = 2_000_000_000;
/// About 1 GB.
const EDGES_MAX: usize = 16_000_000;

pub(super) struct Dependencies<'a> {
    level: Consistency,
    calls: &'a [Call<ListTxn>],
    pub(super) order: Order,
    /// By transaction, its nodes; the same one unless under snapshot isolation.
    starts: Vec<usize>,
    commits: Vec<usize>,
    /// By node, its transaction; `None` for a moment of real time.
    pub(super) owners: Vec<Option<usize>>,
}

impl<'a> Dependencies<'a> {
    pub(super) fn new(level: Consistency, calls: &'a [Call<ListTxn>]) -> Self {
        let mut events = Vec::new();
        for (at, call) in calls.iter().enumerate() {
            events.push((call.invoke, false, at));
            events.push((call.complete.unwrap_or(call.invoke), true, at));
        }
        events.sort_unstable();
        let (mut starts, mut commits) = (vec![0; calls.len()], vec![0; calls.len()]);
        let (mut owners, mut links) = (Vec::new(), Vec::new());
        // A chain of moments, one after each reply, stands for all edges of real time.
        let (mut now, mut sent) = (None, vec![None; calls.len()]);
        for (_, is_end, at) in events {
            let node = owners.len();
            if !is_end {
                sent[at] = now;
                if level == Consistency::SnapshotIsolation {
                    starts[at] = node;
                    owners.push(Some(at));
                }
                continue;
            }
            commits[at] = node;
            owners.push(Some(at));
            match level {
                Consistency::SnapshotIsolation => links.push((starts[at], node, None)),
                _ => starts[at] = node,
            }
            let real_time = Some(Edge::RealTime);
            links.extend(sent[at].map(|moment| (moment, node, real_time)));
            if level == Consistency::StrictSerializable && calls[at].complete.is_some() {
                owners.push(None);
                links.push((node, node + 1, real_time));
                links.extend(
                    now.replace(node + 1)
                        .map(|last| (last, node + 1, real_time)),
                );
            }
        }
        let mut order = Order::new(owners.len());
        for (from, to, kind) in links {
            let added = order.add(Link {
                from,
                to,
                kind,
                choice: None,
            });
            added.expect("these edges follow the nodes' numbers");
        }
        Self {
            level,
            calls,
            order,
            starts,
            commits,
            owners,
        }
    }

    /// Adds the edges of `key` that hold under every order of its unordered versions.
    pub(super) fn add_certain(&mut self, key: &Versions) -> Result<(), Refusal> {
        for version in key.ordered.iter().chain(&key.unordered) {
            let Some(writer) = version.writer else {
                continue;
            };
            for &reader in &version.readers {
                let edge = (self.commits[writer], self.starts[reader], Edge::WriteRead);
                let added = self.add(edge, None);
                added.map_err(|cycle| self.refusal(&cycle, None))?;
            }
            self.check_limits()?;
        }
        let last = key.ordered.last().expect("there is an initial version");
        let neighbours = key.ordered.iter().zip(&key.ordered[1..]);
        for (first, second) in neighbours.chain(key.unordered.iter().map(|next| (last, next))) {
            let put = self.put_before(first, second, None);
            put.map_err(|cycle| self.refusal(&cycle, first.writer))?;
            self.check_limits()?;
        }
        Ok(())
    }

    /// The edges that put `first` before `second`.
    fn edges(&self, first: &Version, second: &Version) -> Vec<(usize, usize, Edge)> {
        let next = second.writer.expect("the initial version follows none");
        let overwrite = |writer: usize| (self.commits[writer], self.starts[next], Edge::WriteWrite);
        let mut edges = Vec::from_iter(first.writer.map(overwrite));
        if self.level != Consistency::ReadCommitted {
            let readers = first.readers.iter().filter(|reader| **reader != next);
            edges.extend(readers.map(|at| (self.starts[*at], self.commits[next], Edge::ReadWrite)));
        }
        edges
    }

    /// Adds those edges, up to one that would close a cycle.
    pub(super) fn put_before(
        &mut self,
        first: &Version,
        second: &Version,
        choice: Option<usize>,
    ) -> Result<(), Vec<Link>> {
        (self.edges(first, second).into_iter()).try_for_each(|edge| self.add(edge, choice))
    }

    fn add(
        &mut self,
        (from, to, kind): (usize, usize, Edge),
        choice: Option<usize>,
    ) -> Result<(), Vec<Link>> {
        let kind = Some(kind);
        self.order.add(Link {
            from,
            to,
            kind,
            choice,
        })
    }

    /// Whether the present order has all those edges lead forward.
    pub(super) fn is_before(&self, first: &Version, second: &Version) -> bool {
        let position = |node: usize| self.order.position(node);
        (self.edges(first, second).iter()).all(|&(from, to, _)| position(from) < position(to))
    }

    /// Where the present order has the commit of `version`.
    pub(super) fn position(&self, version: &Version) -> usize {
        (version.writer).map_or(0, |writer| self.order.position(self.commits[writer]))
    }

    pub(super) fn check_limits(&self) -> Result<(), Refusal> {
        if self.order.steps <= STEPS_MAX && self.order.edges() <= EDGES_MAX {
            return Ok(());
        }
        Err(Refusal::TooLarge(format!(
            "the search for an order of the writes exceeded {STEPS_MAX} steps or {EDGES_MAX} edges"
        )))
    }

    /// The transactions on a cycle.
    pub(super) fn transactions(&self, cycle: &[Link]) -> BTreeSet<usize> {
        (cycle.iter().filter_map(|link| self.owners[link.from])).collect()
    }

    fn refusal(&self, cycle: &[Link], writer: Option<usize>) -> Refusal {
        let mut blamed = self.transactions(cycle);
        blamed.extend(writer);
        Refusal::Anomaly(blamed, self.describe(cycle))
    }

    /// Names a cycle as Adya does.
    pub(super) fn describe(&self, cycle: &[Link]) -> String {
        let step = |link: &Link| Some((self.calls[self.owners[link.from]?].id, link.kind?));
        let mut steps: Vec<(u64, Edge)> = cycle.iter().filter_map(step).collect();
        let earliest = (0..steps.len()).min_by_key(|at| steps[*at].0);
        steps.rotate_left(earliest.unwrap_or(0));
        let count = |kind: Edge| steps.iter().filter(|step| step.1 == kind).count();
        let name = match (count(Edge::ReadWrite), count(Edge::WriteRead)) {
            (0, 0) => "G0",
            (0, _) => "G1c",
            (1, _) => "G-single",
            _ if self.level == Consistency::SnapshotIsolation => "G-nonadjacent",
            _ => "G2",
        };
        let suffix = if count(Edge::RealTime) > 0 {
            "-realtime"
        } else {
            ""
        };
        let hops = steps
            .iter()
            .map(|(id, kind)| format!("{id} -{}-> ", kind.name()));
        let (hops, first) = (hops.collect::<String>(), steps[0].0);
        format!("{name}{suffix}: a cycle of operations, {hops}{first}")
    }
}
