//! The versions of each key: who wrote and who read them, and their order as far as reads show it.
//!
//! Invariants: a transaction installs one version of each key that it writes; anomalies that every
//! consistency model forbids (G1a, G1b, reads that contradict their transaction or each other) are
//! found here.

use std::collections::{BTreeMap, BTreeSet};

use super::{ListStep, Refusal, Transactions, Writers};

/// One version of a key. Transactions are named by their places.
#[derive(Debug, Default)]
pub(super) struct Version {
    /// `None` for the initial version.
    pub(super) writer: Option<usize>,
    pub(super) readers: Vec<usize>,
}

/// The committed versions of one key.
#[derive(Debug)]
pub(super) struct Versions {
    /// The initial version, and those whose order a read of a list shows.
    pub(super) ordered: Vec<Version>,
    /// The others, which follow in some order.
    pub(super) unordered: Vec<Version>,
}

#[derive(Default)]
struct Key {
    /// The elements that each transaction wrote.
    writes: BTreeMap<usize, Vec<u64>>,
    /// The readers of each writer's version.
    readers: BTreeMap<Option<usize>, BTreeSet<usize>>,
    /// The writers that the longest read of a list shows, and whose read that is.
    longest: (Vec<usize>, usize),
}

fn anomaly<const N: usize>(blamed: [usize; N], text: &str) -> Refusal {
    Refusal::Anomaly(blamed.into(), text.to_owned())
}

pub(super) fn infer(txns: &Transactions, writers: &Writers) -> Result<Vec<Versions>, Refusal> {
    let mut keys: BTreeMap<u64, Key> = BTreeMap::new();
    for (at, call) in txns.calls.iter().enumerate() {
        for step in &call.op {
            if let ListStep::Append(key, element) = step {
                let writes = &mut keys.entry(*key).or_default().writes;
                writes.entry(at).or_default().push(*element);
            }
        }
    }
    let mut committed: Vec<bool> = txns.calls.iter().map(|c| c.complete.is_some()).collect();
    for (at, call) in txns.calls.iter().enumerate() {
        let mut own: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
        for step in &call.op {
            match step {
                ListStep::Append(key, element) => own.entry(*key).or_default().push(*element),
                ListStep::Read(number, found) => {
                    let read = Read {
                        txns,
                        writers,
                        number: *number,
                        at,
                    };
                    let own = own.get(number).map_or(&[][..], Vec::as_slice);
                    let seen = read.note(keys.entry(*number).or_default(), own, found)?;
                    seen.into_iter().for_each(|writer| committed[writer] = true);
                }
            }
        }
    }
    let versions = keys.into_values().map(|key| key.versions(&committed));
    Ok(versions.collect())
}

/// A read of the key `number` by the transaction `at`.
struct Read<'a> {
    txns: &'a Transactions,
    writers: &'a Writers,
    number: u64,
    at: usize,
}

impl Read<'_> {
    /// Checks that `found` can be, after the `own` writes. Returns the writers that it shows.
    fn note(&self, key: &mut Key, own: &[u64], found: &[u64]) -> Result<Vec<usize>, Refusal> {
        let (at, are_lists) = (self.at, self.txns.are_lists);
        let visible = if are_lists {
            0
        } else {
            own.len().saturating_sub(1)
        };
        let Some(before) = found.strip_suffix(&own[visible..]) else {
            let mut blamed = BTreeSet::from([at]);
            blamed.extend(found.last().and_then(|last| self.writer(*last).ok()));
            let text = "internal: a transaction does not read its own writes";
            return Err(Refusal::Anomaly(blamed, text.to_owned()));
        };
        if !are_lists && !own.is_empty() {
            return Ok(Vec::new());
        }
        let mut seen = self.writers_of(key, before)?;
        let readers = key.readers.entry(seen.last().copied()).or_default();
        readers.insert(at);
        if are_lists {
            seen.extend((!own.is_empty()).then_some(at));
            let (longest, by) = &key.longest;
            if let Some((one, other)) = seen.iter().zip(longest).find(|(a, b)| a != b) {
                let text = "incompatible order: two reads show different orders of a list";
                return Err(anomaly([at, *by, *one, *other], text));
            }
            if seen.len() > longest.len() {
                key.longest = (seen.clone(), at);
            }
        }
        Ok(seen)
    }

    fn writer(&self, element: u64) -> Result<usize, Refusal> {
        let write = (self.number, element);
        let text = match self.writers.get(&write) {
            Some(&writer) if writer != self.at => return Ok(writer),
            Some(_) => {
                "internal: a transaction read its own write before making it, or saw it twice in \
                 a list"
            }
            None if self.txns.aborted.contains(&write) => {
                "aborted read (G1a): a write of a failed transaction was read"
            }
            None => "a read returned a value that no transaction had written",
        };
        Err(anomaly([self.at], text))
    }

    /// The transactions whose whole writes make up `elements`, in order.
    fn writers_of(&self, key: &Key, mut elements: &[u64]) -> Result<Vec<usize>, Refusal> {
        let (mut seen, mut distinct) = (Vec::new(), BTreeSet::new());
        while let Some(&first) = elements.first() {
            let writer = self.writer(first)?;
            let written = &key.writes[&writer];
            let visible = if self.txns.are_lists {
                0
            } else {
                written.len() - 1
            };
            if !distinct.insert(writer) {
                let text = "a read returned a list with a duplicate element";
                return Err(anomaly([self.at, writer], text));
            }
            let Some(rest) = elements.strip_prefix(&written[visible..]) else {
                let mut pairs = elements.iter().zip(written);
                let Some((&stray, _)) = pairs.find(|(found, wrote)| found != wrote) else {
                    return Err(anomaly([self.at, writer], INTERMEDIATE));
                };
                let text = match self.txns.are_lists {
                    true => {
                        "a read shows one transaction's appends reordered, or interleaved with \
                         those of another"
                    }
                    false => INTERMEDIATE,
                };
                return Err(anomaly([self.at, writer, self.writer(stray)?], text));
            };
            seen.push(writer);
            elements = rest;
        }
        Ok(seen)
    }
}

const INTERMEDIATE: &str = "intermediate read (G1b): a read shows part of a transaction's writes";

impl Key {
    fn versions(mut self, committed: &[bool]) -> Versions {
        for writer in &self.longest.0 {
            self.writes.remove(writer);
        }
        let version = |writer: Option<usize>| Version {
            writer,
            readers: Vec::from_iter(self.readers.get(&writer).into_iter().flatten().copied()),
        };
        let shown = self.longest.0.iter().copied().map(Some);
        let others = self.writes.keys().filter(|writer| committed[**writer]);
        Versions {
            ordered: [None].into_iter().chain(shown).map(version).collect(),
            unordered: others.copied().map(Some).map(version).collect(),
        }
    }
}
