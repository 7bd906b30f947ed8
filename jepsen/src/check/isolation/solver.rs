//! The search for version orders under which the dependency graph has no cycle.
//!
//! The problem is NP-complete. The search sweeps the graph's topological order for two neighbouring
//! versions of a key that it does not separate, and chooses which comes first. From each cycle it
//! learns a set of choices to avoid, as a CDCL SAT solver does.
//!
//! Invariant: a version that is not `unchecked` is separated from the next of its key. Once all
//! are, the topological order is a schedule that explains every read.

use std::collections::{BTreeMap, BTreeSet};

use super::dependencies::Dependencies;
use super::order::Link;
use super::versions::{Version, Versions};
use super::{Call, Consistency, ListTxn, Refusal};
use crate::check::graph::Edge;

/// A look-up in a tree costs about as much as following this many edges.
const LOOK_UP_STEPS: usize = 16;
/// About 1 GB.
const NOGOODS_MAX: usize = 1_000_000;

/// The first of two versions of a key comes before the second.
type Choice = (usize, usize);
/// A choice, and the nogood that forces it, if any.
type Next = (Choice, Option<usize>);

fn opposite((first, second): Choice) -> Choice {
    (second, first)
}

/// Choices that cannot all hold.
struct Nogood {
    choices: Vec<Choice>,
    /// The cycle that they close, or else the nogoods from which this one follows.
    cycle: Vec<Link>,
    causes: Vec<usize>,
}

/// A choice on the trail.
struct Made {
    choice: Choice,
    reason: Option<usize>,
    /// The number of free choices up to and including it.
    depth: usize,
    /// The number of edges before it.
    edges: usize,
}

/// An unordered version.
struct Entry<'a> {
    key: usize,
    version: &'a Version,
    /// As in `Solver::sorted`.
    position: usize,
}

struct Solver<'a> {
    graph: Dependencies<'a>,
    entries: Vec<Entry<'a>>,
    /// By transaction, the entries that it wrote or read.
    touched: Vec<Vec<usize>>,
    /// Key, position and number of every entry.
    sorted: BTreeSet<(usize, usize, usize)>,
    unchecked: BTreeSet<usize>,
    trail: Vec<Made>,
    /// The place of each choice on the trail.
    places: BTreeMap<Choice, usize>,
    /// How each pair was ordered last.
    preferred: BTreeSet<Choice>,
    nogoods: Vec<Nogood>,
    /// By choice, the learnt nogoods that have it.
    containing: BTreeMap<Choice, Vec<usize>>,
}

pub(super) fn solve(
    level: Consistency,
    calls: &[Call<ListTxn>],
    keys: &[Versions],
) -> Result<(), Refusal> {
    let mut graph = Dependencies::new(level, calls);
    keys.iter().try_for_each(|key| graph.add_certain(key))?;
    // Any topological order serves as its version order.
    if level == Consistency::ReadCommitted {
        return Ok(());
    }
    let mut solver = Solver::new(graph, calls.len(), keys);
    while let Some(choice) = solver.next_choice() {
        let mut pending = vec![(choice, None)];
        while let Some(next) = pending.pop() {
            if let Err(conflict) = solver.make(next, &mut pending) {
                pending = vec![solver.learn(conflict)?];
            }
            solver.graph.check_limits()?;
        }
    }
    Ok(())
}

impl<'a> Solver<'a> {
    fn new(graph: Dependencies<'a>, transactions: usize, keys: &'a [Versions]) -> Self {
        let mut entries = Vec::new();
        for (key, versions) in keys.iter().enumerate() {
            entries.extend(versions.unordered.iter().map(|version| Entry {
                key,
                version,
                position: graph.position(version),
            }));
        }
        entries.sort_by_key(|entry| entry.position);
        let (mut touched, mut sorted) = (vec![Vec::new(); transactions], BTreeSet::new());
        for (number, entry) in entries.iter().enumerate() {
            sorted.insert((entry.key, entry.position, number));
            for &txn in entry.version.readers.iter().chain(&entry.version.writer) {
                touched[txn].push(number);
            }
        }
        Self {
            graph,
            unchecked: (0..entries.len()).collect(),
            entries,
            touched,
            sorted,
            trail: Vec::new(),
            places: BTreeMap::new(),
            preferred: BTreeSet::new(),
            nogoods: Vec::new(),
            containing: BTreeMap::new(),
        }
    }

    fn sort_key(&self, number: usize) -> (usize, usize, usize) {
        let entry = &self.entries[number];
        (entry.key, entry.position, number)
    }

    /// Follows the nodes that have moved.
    fn resort(&mut self) {
        let moved = std::mem::take(&mut self.graph.order.moved).into_iter();
        let txns = moved.filter_map(|node| self.graph.owners[node]);
        let numbers = Vec::from_iter(txns.flat_map(|txn| self.touched[txn].iter().copied()));
        for number in numbers {
            let old = self.sort_key(number);
            self.entries[number].position = self.graph.position(self.entries[number].version);
            let new = self.sort_key(number);
            self.sorted.remove(&old);
            self.sorted.insert(new);
            let before = [old, new].map(|place| self.sorted.range(..place).next_back());
            (self.unchecked).extend(before.into_iter().flatten().map(|entry| entry.2));
            self.unchecked.insert(number);
            self.graph.order.steps += 5 * LOOK_UP_STEPS;
        }
    }

    /// An order for the earliest neighbours that are not separated.
    fn next_choice(&mut self) -> Option<Choice> {
        self.resort();
        loop {
            let first = *self.unchecked.first()?;
            let (key, position, _) = self.sort_key(first);
            let version = self.entries[first].version;
            self.graph.order.steps += 2 * LOOK_UP_STEPS + version.readers.len();
            let mut later = self.sorted.range((key, position + 1, 0)..(key + 1, 0, 0));
            if let Some(&(_, _, second)) = later.next()
                && !self.graph.is_before(version, self.entries[second].version)
            {
                let is_reversed = self.preferred.contains(&(second, first));
                return Some(if is_reversed {
                    (second, first)
                } else {
                    (first, second)
                });
            }
            self.unchecked.remove(&first);
        }
    }

    /// Makes a choice, and adds those that it forces to `pending`. Fails with a nogood that holds.
    fn make(&mut self, (choice, reason): Next, pending: &mut Vec<Next>) -> Result<(), usize> {
        if self.places.contains_key(&opposite(choice)) {
            return Err(reason.expect("versions that were ordered are separated"));
        }
        if self.places.contains_key(&choice) {
            return Ok(());
        }
        let place = self.trail.len();
        self.trail.push(Made {
            choice,
            reason,
            depth: self.trail.last().map_or(0, |last| last.depth) + usize::from(reason.is_none()),
            edges: self.graph.order.edges(),
        });
        self.places.insert(choice, place);
        self.preferred.remove(&opposite(choice));
        self.preferred.insert(choice);
        let [first, second] = [choice.0, choice.1].map(|number| self.entries[number].version);
        if let Err(cycle) = self.graph.put_before(first, second, Some(place)) {
            let places: BTreeSet<usize> = cycle.iter().filter_map(|link| link.choice).collect();
            self.nogoods.push(Nogood {
                choices: places.iter().map(|at| self.trail[*at].choice).collect(),
                cycle,
                causes: Vec::new(),
            });
            return Err(self.nogoods.len() - 1);
        }
        for &nogood in self.containing.get(&choice).into_iter().flatten() {
            let choices = &self.nogoods[nogood].choices;
            self.graph.order.steps += LOOK_UP_STEPS * choices.len();
            let mut open = choices.iter().filter(|one| !self.places.contains_key(one));
            match (open.next(), open.next()) {
                (None, _) => return Err(nogood),
                (Some(&last), None) => pending.push((opposite(last), Some(nogood))),
                _ => {}
            }
        }
        Ok(())
    }

    /// The places on the trail of a nogood's choices.
    fn held(&self, nogood: usize) -> impl Iterator<Item = usize> {
        let choices = self.nogoods[nogood].choices.iter();
        choices.filter_map(|choice| self.places.get(choice).copied())
    }

    /// Derives a nogood with one choice of the conflict's depth (its first UIP), goes back to where
    /// all its other choices hold, and returns the opposite of that one.
    fn learn(&mut self, conflict: usize) -> Result<Next, Refusal> {
        if self.nogoods.len() > NOGOODS_MAX {
            let why = format!(
                "the search for an order of the writes gave up after {NOGOODS_MAX} dead ends"
            );
            return Err(Refusal::TooLarge(why));
        }
        let (mut places, mut causes) = (BTreeSet::from_iter(self.held(conflict)), vec![conflict]);
        let (choice, depth) = loop {
            let last = &self.trail[places.pop_last().expect("a conflict has a choice")];
            let depth = places.last().map_or(0, |at| self.trail[*at].depth);
            if last.depth == 0 {
                return Err(self.refusal(conflict));
            }
            let Some(reason) = last.reason.filter(|_| depth == last.depth) else {
                break (last.choice, depth);
            };
            places.extend(self.held(reason));
            causes.push(reason);
        };
        let (others, nogood) = (
            places.iter().map(|at| self.trail[*at].choice),
            self.nogoods.len(),
        );
        let choices: Vec<Choice> = others.chain([choice]).collect();
        for choice in &choices {
            self.containing.entry(*choice).or_default().push(nogood);
        }
        self.graph.order.steps += LOOK_UP_STEPS * choices.len() * causes.len();
        let cycle = Vec::new();
        self.nogoods.push(Nogood {
            choices,
            cycle,
            causes,
        });
        while let Some(made) = self.trail.pop_if(|made| made.depth > depth) {
            self.places.remove(&made.choice);
            self.graph.order.truncate(made.edges);
        }
        Ok((opposite(choice), Some(nogood)))
    }

    /// Blames every cycle that a conflict of forced choices rests on, and describes one: if
    /// possible with an rw edge, since the others mostly rule out absurd orders.
    fn refusal(&self, conflict: usize) -> Refusal {
        let (mut open, mut seen, mut blamed) = (vec![conflict], BTreeSet::new(), BTreeSet::new());
        while let Some(number) = open.pop() {
            if !seen.insert(number) {
                continue;
            }
            let nogood = &self.nogoods[number];
            open.extend(&nogood.causes);
            let forced = self.held(number).map(|at| &self.trail[at]);
            open.extend(forced.filter_map(|made| made.reason));
            blamed.extend(self.graph.transactions(&nogood.cycle));
            let firsts = nogood.choices.iter().map(|choice| &self.entries[choice.0]);
            blamed.extend(firsts.filter_map(|entry| entry.version.writer));
        }
        let cycles = seen.iter().map(|number| &self.nogoods[*number].cycle);
        let cycle = cycles
            .filter(|cycle| !cycle.is_empty())
            .max_by_key(|cycle| {
                let has = |kind| cycle.iter().any(|link| link.kind == Some(kind));
                (has(Edge::ReadWrite), !has(Edge::RealTime), cycle.len())
            });
        let text = self.graph.describe(cycle.expect("nogoods begin as cycles"));
        let text = format!("{text}; every other order of their writes has a cycle too");
        Refusal::Anomaly(blamed, text)
    }
}
