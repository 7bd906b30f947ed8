//! An acyclic graph with a topological order that is kept while edges come and go (Pearce and
//! Kelly, 2006).
//!
//! Invariants: every edge leads to a later position; an edge that would close a cycle is not added;
//! edges are removed newest first, which leaves the order as it is.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use crate::check::graph::Edge;

/// An edge.
#[derive(Clone, Copy, Debug)]
pub(super) struct Link {
    pub(super) from: usize,
    pub(super) to: usize,
    /// `None` from a transaction's start to its commit.
    pub(super) kind: Option<Edge>,
    /// The place on the solver's trail of the choice that added it; `None` if it is certain.
    pub(super) choice: Option<usize>,
}

pub(super) struct Order {
    links: Vec<Link>,
    /// By node, places in `links`.
    outgoing: Vec<Vec<usize>>,
    incoming: Vec<Vec<usize>>,
    positions: Vec<usize>,
    /// False between searches.
    reached: Vec<bool>,
    /// The nodes whose positions have changed since somebody took them.
    pub(super) moved: BTreeSet<usize>,
    /// Edges looked at so far.
    pub(super) steps: usize,
}

impl Order {
    /// A graph without edges whose nodes stand in the order of their numbers.
    pub(super) fn new(nodes: usize) -> Self {
        Self {
            links: Vec::new(),
            outgoing: vec![Vec::new(); nodes],
            incoming: vec![Vec::new(); nodes],
            positions: (0..nodes).collect(),
            reached: vec![false; nodes],
            moved: BTreeSet::new(),
            steps: 0,
        }
    }

    pub(super) fn position(&self, node: usize) -> usize {
        self.positions[node]
    }

    pub(super) fn edges(&self) -> usize {
        self.links.len()
    }

    /// Keeps the oldest `edges`.
    pub(super) fn truncate(&mut self, edges: usize) {
        for link in self.links.drain(edges..) {
            self.outgoing[link.from].pop();
            self.incoming[link.to].pop();
        }
    }

    /// Adds an edge between two different nodes, or returns the cycle that it would close.
    pub(super) fn add(&mut self, link: Link) -> Result<(), Vec<Link>> {
        let (low, high) = (self.positions[link.to], self.positions[link.from]);
        if low < high {
            let mut later = self.reach(link.to, true, (low, high));
            if later.contains(&link.from) {
                return Err(self.cycle(link));
            }
            let mut moved = self.reach(link.from, false, (low, high));
            moved.sort_unstable_by_key(|node| self.positions[*node]);
            later.sort_unstable_by_key(|node| self.positions[*node]);
            moved.append(&mut later);
            let mut places: Vec<usize> = moved.iter().map(|node| self.positions[*node]).collect();
            places.sort_unstable();
            for (node, place) in moved.into_iter().zip(places) {
                if std::mem::replace(&mut self.positions[node], place) != place {
                    self.moved.insert(node);
                }
            }
        }
        self.outgoing[link.from].push(self.links.len());
        self.incoming[link.to].push(self.links.len());
        self.links.push(link);
        self.steps += 1;
        Ok(())
    }

    /// The nodes at positions from `low` to `high` that `start` reaches, or that reach it.
    fn reach(&mut self, start: usize, forward: bool, (low, high): (usize, usize)) -> Vec<usize> {
        let (mut nodes, mut done) = (vec![start], 0);
        while let Some(&node) = nodes.get(done) {
            done += 1;
            let lists = if forward {
                &self.outgoing
            } else {
                &self.incoming
            };
            self.steps += lists[node].len();
            for link in lists[node].iter().map(|at| self.links[*at]) {
                let next = if forward { link.to } else { link.from };
                if (low..=high).contains(&self.positions[next]) && !self.reached[next] {
                    self.reached[next] = true;
                    nodes.push(next);
                }
            }
        }
        nodes.iter().for_each(|node| self.reached[*node] = false);
        nodes
    }

    /// A short cycle through `closing` that rests on the earliest choices possible.
    fn cycle(&mut self, closing: Link) -> Vec<Link> {
        let mut came: BTreeMap<usize, Option<usize>> = BTreeMap::new();
        let mut queue = BinaryHeap::from([Reverse((None, 0, closing.to, None))]);
        while !came.contains_key(&closing.from) {
            let Reverse((latest, length, node, by)) = queue.pop().expect("there is a path");
            if came.contains_key(&node) {
                continue;
            }
            came.insert(node, by);
            self.steps += self.outgoing[node].len();
            for &at in &self.outgoing[node] {
                let link = self.links[at];
                if self.positions[link.to] <= self.positions[closing.from] {
                    let length = length + usize::from(link.kind != Some(Edge::RealTime));
                    queue.push(Reverse((
                        link.choice.max(latest),
                        length,
                        link.to,
                        Some(at),
                    )));
                }
            }
        }
        let mut cycle = vec![closing];
        while let Some(at) = came[&cycle[cycle.len() - 1].from] {
            cycle.push(self.links[at]);
        }
        cycle.reverse();
        cycle
    }
}
