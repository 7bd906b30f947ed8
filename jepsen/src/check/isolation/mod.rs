//! Transactions over lists or registers under a consistency model, as Adya (1999) defines them.
//!
//! `versions` infers who read whose write and what is known of each key's version order, `solver`
//! looks for version orders whose dependency graph has no forbidden cycle, and `exhaustive`, which
//! shares nothing with them, confirms small witnesses.
//!
//! Invariants: *valid* and *invalid* are exact; a transaction of unknown outcome has committed if
//! and only if somebody read its writes; only strict serializability looks at real time.

mod dependencies;
mod exhaustive;
mod order;
mod solver;
#[cfg(test)]
mod tests;
mod versions;

use std::collections::{BTreeMap, BTreeSet};

use super::judge::judge_components;
use super::lists::{ListStep, ListTxn};
use super::minimise::shrink;
use super::objects::{Object, Step, Stop, verdict};
use super::spec::Call;
use super::translate::Interner;
use super::{ModelError, Verdict, Witness, append, registers};
use crate::history::Value;

/// Witnesses of so many transactions at most are confirmed by trying every order.
const CONFIRMED_MAX: usize = 7;

/// What concurrent transactions may see of each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Consistency {
    /// Some serial order explains every read, and agrees with real time.
    StrictSerializable,
    /// Some serial order explains every read.
    Serializable,
    /// Each transaction reads one snapshot, and no two that overlap write the same key.
    SnapshotIsolation,
    /// Each read returns a state that was committed before the reader.
    ReadCommitted,
}

impl Consistency {
    /// All of them, the strongest first.
    pub const ALL: &[Self] = &[
        Self::StrictSerializable,
        Self::Serializable,
        Self::SnapshotIsolation,
        Self::ReadCommitted,
    ];

    /// Its name, as Elle spells it.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::StrictSerializable => "strict-serializable",
            Self::Serializable => "serializable",
            Self::SnapshotIsolation => "snapshot-isolation",
            Self::ReadCommitted => "read-committed",
        }
    }
}

/// The transactions that did not fail. A register is a list of which a read shows only the last
/// element, or none for the initial value.
#[derive(Clone, Debug, Default)]
struct Transactions {
    are_lists: bool,
    calls: Vec<Call<ListTxn>>,
    /// Key and element of the writes of failed transactions.
    aborted: BTreeSet<(u64, u64)>,
}

/// Which transaction wrote each key and element.
type Writers = BTreeMap<(u64, u64), usize>;

/// Why transactions are not valid.
#[derive(Debug)]
enum Refusal {
    /// Those at these places are to blame.
    Anomaly(BTreeSet<usize>, String),
    /// The search reached this limit.
    TooLarge(String),
}

pub(super) fn check_lists(
    level: Consistency,
    objects: &[Object<'_>],
) -> Result<Verdict, ModelError> {
    verdict(objects, append::prepare, |(lists, calls)| {
        let txns = Transactions {
            are_lists: true,
            calls,
            aborted: lists.aborted,
        };
        txns.judge(level).unwrap_or_else(|| repeated(level))
    })
}

pub(super) fn check_registers(
    level: Consistency,
    initial: Option<&Value>,
    objects: &[Object<'_>],
) -> Result<Verdict, ModelError> {
    registers::check_initial(initial, objects)?;
    let prepare = |steps: &[Step<'_>]| {
        Ok(match register_transactions(initial, steps)?.judge(level) {
            Some(verdict) => verdict,
            None if level == Consistency::StrictSerializable => {
                let (start, calls) = registers::prepare(initial, steps)?;
                judge_components(&start, calls)
            }
            None => repeated(level),
        })
    };
    verdict(objects, prepare, |verdict| verdict)
}

fn repeated(level: Consistency) -> Verdict {
    Verdict::Unknown(format!(
        "a key gets the same value twice, or its initial value; {} needs unique writes",
        level.name()
    ))
}

/// The element that stands for a write of a register's initial value.
const INITIAL: u64 = u64::MAX;

fn register_transactions(
    initial: Option<&Value>,
    steps: &[Step<'_>],
) -> Result<Transactions, Stop> {
    let (mut keys, mut values) = (Interner::default(), Interner::default());
    let mut txns = Transactions::default();
    for step in steps {
        let mut txn = ListTxn::new();
        for (function, key, value) in registers::micro_ops(step)? {
            let start = match initial {
                Some(Value::Map(map)) => map.get(key),
                other => other,
            };
            let element = (value != start.unwrap_or(&Value::Nil)).then(|| values.number(value));
            let key = keys.number(key);
            match function {
                "w" | "write" if step.failed() => txns.aborted.extend(element.map(|e| (key, e))),
                "w" | "write" => txn.push(ListStep::Append(key, element.unwrap_or(INITIAL))),
                "r" | "read" if step.answered() => {
                    txn.push(ListStep::Read(key, element.into_iter().collect()));
                }
                "r" | "read" => {}
                _ => {
                    let known = "micro-operations :r and :w";
                    return Err(step.refuse(known, step.argument).into());
                }
            }
        }
        if !step.failed() {
            txns.calls.push(step.timed(txn));
        }
    }
    Ok(txns)
}

impl Transactions {
    /// `None` if a read could be of two writes.
    fn writers(&self) -> Option<Writers> {
        let mut writers = Writers::new();
        for (at, call) in self.calls.iter().enumerate() {
            for step in &call.op {
                if let ListStep::Append(key, element) = *step
                    && (element == INITIAL || writers.insert((key, element), at).is_some())
                {
                    return None;
                }
            }
        }
        Some(writers)
    }

    fn solve(&self, level: Consistency) -> Result<(), Refusal> {
        let writers = self.writers().expect("writes were found to be unique");
        solver::solve(level, &self.calls, &versions::infer(self, &writers)?)
    }

    /// The verdict; `None` unless all writes are unique.
    fn judge(&self, level: Consistency) -> Option<Verdict> {
        let writers = self.writers()?;
        let blamed = match self.solve(level) {
            Ok(()) => return Some(Verdict::Valid),
            Err(Refusal::TooLarge(why)) => return Some(Verdict::Unknown(why)),
            Err(Refusal::Anomaly(blamed, _)) => blamed,
        };
        let anomaly = |chosen: &[usize]| match self.only(chosen, &writers).solve(level) {
            Err(Refusal::Anomaly(_, text)) => Some(text),
            _ => None,
        };
        let mut suspects = self.with_evidence(&blamed, &writers);
        if anomaly(&suspects).is_none() {
            suspects = (0..self.calls.len()).collect();
        }
        let chosen = shrink(suspects, &|chosen| anomaly(chosen).is_some());
        let ids: Vec<u64> = chosen.iter().map(|&at| self.calls[at].id).collect();
        let few = self.only(&chosen, &writers);
        if chosen.len() <= CONFIRMED_MAX && exhaustive::is_valid(level, &few) {
            return Some(Verdict::Unknown(format!(
                "bug in this checker, please report the history: it rejected operations {ids:?}, \
                 but its verifier found a valid order for them"
            )));
        }
        let text = anomaly(&chosen).expect("shrinking keeps an anomaly");
        Some(Verdict::Invalid(Witness::new(ids, text)))
    }

    /// `blamed`, the writers of the versions that they read, and the readers that show where their
    /// own writes stand.
    fn with_evidence(&self, blamed: &BTreeSet<usize>, writers: &Writers) -> Vec<usize> {
        let mut suspects = blamed.clone();
        // By blamed writer and key: the longest read with one of its writes, and whose that is.
        let mut readers: BTreeMap<(usize, u64), (usize, usize)> = BTreeMap::new();
        for (at, call) in self.calls.iter().enumerate() {
            for step in &call.op {
                let ListStep::Read(key, found) = step else {
                    continue;
                };
                let writer = |element: &u64| writers.get(&(*key, *element)).copied();
                if blamed.contains(&at) {
                    suspects.extend(found.last().and_then(writer));
                }
                for seen in found.iter().filter_map(writer) {
                    if blamed.contains(&seen) {
                        let longest = readers.entry((seen, *key)).or_default();
                        *longest = (found.len(), at).max(*longest);
                    }
                }
            }
        }
        suspects.extend(readers.values().map(|(_, at)| *at));
        suspects.into_iter().collect()
    }

    /// The `chosen` (ascending) as if the others had never run: valid whenever the whole is.
    fn only(&self, chosen: &[usize], writers: &Writers) -> Self {
        let mut calls: Vec<_> = chosen.iter().map(|&at| self.calls[at].clone()).collect();
        let mut aborted = BTreeSet::new();
        for call in &mut calls {
            call.op.retain_mut(|step| {
                let ListStep::Read(key, found) = step else {
                    return true;
                };
                let length = found.len();
                found.retain(|element| {
                    aborted.extend(self.aborted.get(&(*key, *element)).copied());
                    let writer = writers.get(&(*key, *element));
                    writer.is_none_or(|writer| chosen.binary_search(writer).is_ok())
                });
                self.are_lists || found.len() == length
            });
        }
        Self {
            are_lists: self.are_lists,
            calls,
            aborted,
        }
    }
}
