//! The search for version orders under which the dependency graph has no forbidden cycle.
//!
//! | model | nodes | edges |
//! | --- | --- | --- |
//! | read committed | transactions | ww, wr |
//! | serializable | transactions | ww, wr, rw; if strict also real time |
//! | snapshot isolation | starts and commits | ww and wr from commit to start, rw from start to commit |
//!
//! The problem is NP-complete, but real histories are close to their order in time. So the search
//! starts from that order, and decides only about two versions that it does not separate properly.
//! After a dead end it jumps back to the last decision that had a part in it.
//!
//! Invariant: when all neighbouring versions are separated, the topological order is a schedule.

use std::collections::BTreeSet;

use super::order::{Link, Order};
use super::versions::{Version, Versions};
use super::{Call, Consistency, ListTxn, Refusal};
use crate::check::graph::Edge;

/// Some seconds of a core.
const STEPS_MAX: usize = 1_000_000_000;
/// About 1 GB.
const EDGES_MAX: usize = 16_000_000;

/// Why the decisions so far cannot stand.
#[derive(Default)]
struct Conflict {
    levels: BTreeSet<usize>,
    blamed: BTreeSet<usize>,
    /// One of its cycles, if possible with an rw edge: the others mostly rule out absurd orders.
    cycle: Vec<Link>,
    is_of_several: bool,
}

/// One version is put before another.
struct Decision<'a> {
    first: &'a Version,
    second: &'a Version,
    /// The number of edges before it.
    edges: usize,
    /// Why the opposite order failed, if it was tried.
    refuted: Option<Conflict>,
}

struct Solver<'a> {
    level: Consistency,
    calls: &'a [Call<ListTxn>],
    order: Order,
    /// By transaction, its nodes; the same one unless under snapshot isolation.
    starts: Vec<usize>,
    commits: Vec<usize>,
    /// By node, its transaction; `None` for a moment of real time.
    owners: Vec<Option<usize>>,
    decisions: Vec<Decision<'a>>,
}

pub(super) fn solve<'a>(
    level: Consistency,
    calls: &'a [Call<ListTxn>],
    keys: &'a [Versions],
) -> Result<(), Refusal> {
    let mut solver = Solver::new(level, calls);
    for key in keys {
        solver.add_certain(key)?;
    }
    // Under read committed any topological order serves as the version order.
    let mut is_settled = level == Consistency::ReadCommitted;
    while !is_settled {
        is_settled = true;
        for key in keys {
            is_settled &= solver.settle(key)?;
        }
    }
    Ok(())
}

impl<'a> Solver<'a> {
    fn new(level: Consistency, calls: &'a [Call<ListTxn>]) -> Self {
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
                level: 0,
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
            decisions: Vec::new(),
        }
    }

    fn add_certain(&mut self, key: &Versions) -> Result<(), Refusal> {
        for version in key.ordered.iter().chain(&key.unordered) {
            let Some(writer) = version.writer else {
                continue;
            };
            for &reader in &version.readers {
                let edge = (self.commits[writer], self.starts[reader], Edge::WriteRead);
                self.add(edge, 0).map_err(|found| self.refusal(found))?;
            }
        }
        let last = key.ordered.last().expect("there is an initial version");
        let neighbours = key.ordered.iter().zip(&key.ordered[1..]);
        for (first, second) in neighbours.chain(key.unordered.iter().map(|next| (last, next))) {
            let put = self.put_before(first, second, 0);
            put.map_err(|found| self.refusal(found))?;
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

    fn put_before(
        &mut self,
        first: &Version,
        second: &Version,
        level: usize,
    ) -> Result<(), Conflict> {
        let mut edges = self.edges(first, second).into_iter();
        let mut added = edges.try_for_each(|edge| self.add(edge, level));
        if let Err(conflict) = &mut added {
            conflict.blamed.extend(first.writer);
        }
        added
    }

    fn add(
        &mut self,
        (from, to, kind): (usize, usize, Edge),
        level: usize,
    ) -> Result<(), Conflict> {
        let kind = Some(kind);
        let added = self.order.add(Link {
            from,
            to,
            kind,
            level,
        });
        added.map_err(|cycle| Conflict {
            levels: (cycle.iter().map(|link| link.level).filter(|at| *at > 0)).collect(),
            blamed: (cycle.iter().filter_map(|link| self.owners[link.from])).collect(),
            cycle,
            is_of_several: false,
        })
    }

    /// Decides about the neighbours among a key's unordered versions that the present order does
    /// not separate. Returns whether there were none.
    fn settle(&mut self, key: &'a Versions) -> Result<bool, Refusal> {
        let place = |solver: &Self, version: &Version| {
            (version.writer).map(|writer| solver.order.position(solver.commits[writer]))
        };
        let mut versions: Vec<&Version> = key.unordered.iter().collect();
        versions.sort_by_key(|version| place(self, version));
        let mut is_settled = true;
        for pair in versions.windows(2) {
            let (first, second) = match place(self, pair[0]) < place(self, pair[1]) {
                true => (pair[0], pair[1]),
                false => (pair[1], pair[0]),
            };
            let edges = self.edges(first, second);
            // Sorting and allocating cost about as much as this many edges.
            self.order.steps += 16 + edges.len();
            let position = |node: usize| self.order.position(node);
            if (edges.iter()).any(|&(from, to, _)| position(from) > position(to)) {
                is_settled = false;
                self.decide(first, second)?;
            }
        }
        self.check_limits().map(|()| is_settled)
    }

    /// Orders two versions, or else reverses the last decision that prevents both orders.
    fn decide(&mut self, first: &'a Version, second: &'a Version) -> Result<(), Refusal> {
        let mut next = Decision {
            first,
            second,
            edges: self.order.edges(),
            refuted: None,
        };
        loop {
            self.check_limits()?;
            let level = self.decisions.len() + 1;
            let Err(mut conflict) = self.put_before(next.first, next.second, level) else {
                self.decisions.push(next);
                return Ok(());
            };
            conflict.levels.remove(&level);
            while let Some(earlier) = next.refuted.take() {
                conflict.merge(earlier);
                let Some(level) = conflict.levels.pop_last() else {
                    return Err(self.refusal(conflict));
                };
                self.decisions.truncate(level);
                next = self.decisions.pop().expect("an edge has that level");
                conflict.blamed.extend(next.first.writer);
            }
            self.order.truncate(next.edges);
            (next.first, next.second) = (next.second, next.first);
            next.refuted = Some(conflict);
        }
    }

    fn check_limits(&self) -> Result<(), Refusal> {
        if self.order.steps <= STEPS_MAX && self.order.edges() <= EDGES_MAX {
            return Ok(());
        }
        Err(Refusal::TooLarge(format!(
            "the search for an order of the writes exceeded {STEPS_MAX} steps or {EDGES_MAX} edges"
        )))
    }

    /// Names the conflict's cycle as Adya does.
    fn refusal(&self, conflict: Conflict) -> Refusal {
        let step = |link: &Link| Some((self.calls[self.owners[link.from]?].id, link.kind?));
        let mut steps: Vec<(u64, Edge)> = conflict.cycle.iter().filter_map(step).collect();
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
        let mut text = format!("{name}{suffix}: a cycle of operations, {hops}{first}");
        if conflict.is_of_several {
            text.push_str("; every other order of their writes has a cycle too");
        }
        Refusal::Anomaly(conflict.blamed, text)
    }
}

impl Conflict {
    fn merge(&mut self, other: Self) {
        self.levels.extend(other.levels);
        self.blamed.extend(other.blamed);
        self.is_of_several = true;
        let weight = |cycle: &[Link]| {
            let has = |kind| cycle.iter().any(|link| link.kind == Some(kind));
            (has(Edge::ReadWrite), !has(Edge::RealTime), cycle.len())
        };
        if weight(&other.cycle) > weight(&self.cycle) {
            self.cycle = other.cycle;
        }
    }
}
