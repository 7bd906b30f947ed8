//! The blocks that several hosts share, as registers with compare-and-set.
//!
//! Oracle `registers`: each block's history is linearizable, and a snapshot is one instant of all
//! blocks. Oracle `reservations`: no write of a preempted host takes effect after the answer.
//!
//! Invariants: every written value is unique, and 0 is a block that is not mapped; a
//! compare-and-write expects only a value that an answered operation has read or written.
//! Does not: judge a miscompare, except that it has written nothing.

use std::collections::{BTreeMap, BTreeSet};

use hedgerow_jepsen::check::{Model, Verdict};
use hedgerow_jepsen::history::{Call, Ending, Value};

use super::ticks::Ticks;
use crate::failure::Failure;

const ORACLE: &str = "registers";
pub(crate) const RESERVATIONS: &str = "reservations";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    Read,
    Write,
    /// It writes 0.
    Unmap,
    /// COMPARE AND WRITE, with the value that it expects.
    Swap(i64),
}

#[derive(Debug, Clone)]
struct Entry {
    /// The host's reservation key, or 0 for a snapshot.
    host: u64,
    block: usize,
    access: Access,
    /// What it writes, or has read.
    value: i64,
    invoke: u64,
    complete: Option<u64>,
    ending: Ending,
}

impl Entry {
    fn in_words(&self, ticks: &Ticks) -> String {
        let (block, value, began) = (self.block, self.value, ticks.time(self.invoke));
        let who = match self.host {
            0 => "a snapshot".to_owned(),
            key => format!("host {key}"),
        };
        let what = match self.access {
            Access::Read => format!("read {value} from"),
            Access::Write => format!("wrote {value} to"),
            Access::Unmap => "unmapped".to_owned(),
            Access::Swap(expected) => format!("compared with {expected} and wrote {value} to"),
        };
        let end = match self.complete.filter(|_| self.ending == Ending::Ok) {
            Some(tick) => format!("was answered at {}", ticks.time(tick)),
            None => "has an unknown outcome".to_owned(),
        };
        format!("{who} {what} block {block}; it began at {began} and {end}")
    }
}

/// The history. Times are ticks of a counter.
#[derive(Debug, Default)]
pub(crate) struct Registers {
    entries: Vec<Entry>,
    pub(crate) ticks: Ticks,
    /// When each host's preemption was answered.
    fences: BTreeMap<u64, u64>,
    /// The value of each block in each snapshot.
    snapshots: Vec<Vec<i64>>,
}

impl Registers {
    pub(crate) fn tick(&mut self) -> u64 {
        self.ticks.next()
    }

    /// Returns the operation's number, and the value that it must write.
    pub(crate) fn begin(&mut self, host: u64, block: usize, access: Access) -> (usize, i64) {
        let invoke = self.tick();
        let value = invoke.cast_signed() * i64::from(access != Access::Unmap);
        self.entries.push(Entry {
            host,
            block,
            access,
            value,
            invoke,
            complete: None,
            ending: Ending::Unknown,
        });
        (self.entries.len() - 1, value)
    }

    /// The operation has read or written `value`.
    pub(crate) fn succeed(&mut self, number: usize, value: i64) {
        let complete = Some(self.tick());
        let entry = &mut self.entries[number];
        (entry.value, entry.complete, entry.ending) = (value, complete, Ending::Ok);
    }

    /// The operation has had no effect, and will have none.
    pub(crate) fn fail(&mut self, number: usize) {
        let complete = Some(self.tick());
        let entry = &mut self.entries[number];
        (entry.complete, entry.ending) = (complete, Ending::Fail);
    }

    /// The preemption of `host`, which never registers again, has been answered.
    pub(crate) fn fence(&mut self, host: u64) {
        let now = self.tick();
        self.fences.entry(host).or_insert(now);
    }

    /// A snapshot that was requested and answered at these ticks holds `values`.
    pub(crate) fn snapshot(&mut self, (invoke, complete): (u64, u64), values: Vec<i64>) {
        for (block, value) in values.iter().copied().enumerate() {
            self.entries.push(Entry {
                host: 0,
                block,
                access: Access::Read,
                value,
                invoke,
                complete: Some(complete),
                ending: Ending::Ok,
            });
        }
        self.snapshots.push(values);
    }

    /// What the block probably holds.
    pub(crate) fn last_seen(&self, block: usize) -> i64 {
        let answered = (self.entries.iter()).filter(|e| e.block == block && e.ending == Ending::Ok);
        let last = answered.max_by_key(|entry| entry.complete);
        last.map_or(0, |entry| entry.value)
    }

    /// Judges the history so far. Open operations count as unknown.
    ///
    /// # Errors
    /// One of the two oracles has fired.
    pub(crate) fn check(&self) -> Result<(), Failure> {
        linearize(&self.entries, &self.ticks).map_err(|text| Failure::correctness(ORACLE, text))?;
        (self.snapshots.iter())
            .try_for_each(|values| self.is_one_instant(values))
            .map_err(|text| Failure::correctness(ORACLE, text))?;
        (self
            .fenced()
            .and_then(|entries| linearize(&entries, &self.ticks)))
        .map_err(|text| Failure::correctness(RESERVATIONS, text))
    }

    /// The history in which each write of a preempted host has ended with its preemption.
    fn fenced(&self) -> Result<Vec<Entry>, String> {
        let is_read = |entry: &&Entry| entry.access == Access::Read && entry.ending == Ending::Ok;
        let reads = self.entries.iter().filter(is_read);
        let read: BTreeSet<i64> = reads.map(|entry| entry.value).collect();
        let mut entries = self.entries.clone();
        for entry in entries.iter_mut().filter(|e| e.access != Access::Read) {
            let Some(&fence) = self.fences.get(&entry.host) else {
                continue;
            };
            if entry.access == Access::Unmap && entry.ending != Ending::Ok {
                // No read tells whose zeros it found.
                if entry.invoke > fence {
                    entry.ending = Ending::Fail;
                }
            } else if entry.ending != Ending::Ok && !read.contains(&entry.value) {
                entry.ending = Ending::Fail;
            } else if entry.invoke > fence {
                return Err(format!(
                    "a write took effect though its host had been preempted at {}: {}",
                    self.ticks.time(fence),
                    entry.in_words(&self.ticks)
                ));
            } else {
                entry.complete = Some(entry.complete.map_or(fence, |at| at.min(fence)));
                entry.ending = Ending::Ok;
            }
        }
        Ok(entries)
    }

    /// A snapshot lacks no write that was answered before the newest one that it holds began.
    fn is_one_instant(&self, values: &[i64]) -> Result<(), String> {
        // A value is the tick at which its write began.
        let newest = values.iter().copied().max().unwrap_or(0).cast_unsigned();
        let writes = || (self.entries.iter()).filter(|entry| entry.access != Access::Read);
        for (block, value) in values.iter().enumerate() {
            let mut held = writes().filter(|write| {
                (write.block, write.value) == (block, *value) && write.ending != Ending::Fail
            });
            let latest = |at: u64, write: &Entry| Some(at.max(write.complete?));
            let Some(held_from) = held.try_fold(0, latest) else {
                continue;
            };
            let is_missed = |write: &&Entry| {
                (write.block, write.ending) == (block, Ending::Ok)
                    && held_from < write.invoke
                    && write.complete < Some(newest)
            };
            if let Some(missed) = writes().find(is_missed) {
                return Err(format!(
                    "a snapshot is not one point in time: its blocks hold {values:?}, which \
                     includes a later write but not this one: {}",
                    missed.in_words(&self.ticks)
                ));
            }
        }
        Ok(())
    }
}

fn linearize(entries: &[Entry], ticks: &Ticks) -> Result<(), String> {
    let mut entries = Vec::from_iter(entries.iter().filter(|e| e.ending != Ending::Fail));
    entries.sort_by_key(|entry| entry.invoke);
    let calls: Vec<Call> = (0..).zip(&entries).map(|(at, e)| call(at, e)).collect();
    let verdict = Model::CasRegister.check(Some(&Value::Int(0)), &calls);
    match verdict.expect("the model has these functions") {
        Verdict::Valid => Ok(()),
        Verdict::Unknown(reason) => Err(format!("the linearizability checker gave up: {reason}")),
        Verdict::Invalid(witness) => {
            let named = (0..).zip(&entries);
            let named = named.filter(|(at, _)| witness.operations.contains(at));
            let lines =
                named.map(|(at, entry)| format!("\n  operation {at}: {}", entry.in_words(ticks)));
            Err(witness.explanation.clone() + &lines.collect::<String>())
        }
    }
}

fn call(process: u64, entry: &Entry) -> Call {
    let value = Value::Int(entry.value);
    let (function, answer) = match entry.access {
        Access::Read => ("read", value),
        Access::Write | Access::Unmap => ("write", value),
        Access::Swap(old) => ("cas", Value::Vector(vec![Value::Int(old), value])),
    };
    Call {
        process,
        function: function.to_owned(),
        key: Some(Value::Int(entry.block.try_into().expect("few blocks"))),
        argument: match entry.access {
            Access::Read => Value::Nil,
            Access::Write | Access::Unmap | Access::Swap(_) => answer.clone(),
        },
        answer,
        ending: entry.ending,
        invoke: entry.invoke,
        complete: entry.complete,
        invoke_line: entry.invoke,
        complete_line: entry.complete,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(history: &mut Registers, host: u64, block: usize, access: Access) -> i64 {
        let (number, value) = history.begin(host, block, access);
        history.succeed(number, value);
        value
    }

    fn read(history: &mut Registers, value: i64) {
        let (number, _) = history.begin(9, 0, Access::Read);
        history.succeed(number, value);
    }

    fn fired(history: &Registers) -> Option<&'static str> {
        history.check().err().map(|failure| failure.oracle)
    }

    #[test]
    fn of_two_swaps_of_one_value_only_one_may_succeed() {
        let mut history = Registers::default();
        write(&mut history, 1, 0, Access::Swap(0));
        assert_eq!(fired(&history), None);
        write(&mut history, 2, 0, Access::Swap(0));
        assert_eq!(fired(&history), Some(ORACLE));
    }

    #[test]
    fn a_write_in_flight_may_land_before_the_fence_and_not_after_it() {
        for is_late in [false, true] {
            let mut history = Registers::default();
            let (_, value) = history.begin(1, 0, Access::Write);
            history.fence(1);
            if is_late {
                read(&mut history, 0);
            }
            read(&mut history, value);
            assert_eq!(fired(&history), is_late.then_some(RESERVATIONS));
        }
    }

    #[test]
    fn a_preempted_host_cannot_write() {
        let mut history = Registers::default();
        history.fence(1);
        history.begin(1, 0, Access::Write);
        write(&mut history, 2, 0, Access::Write);
        assert_eq!(fired(&history), None);
        write(&mut history, 1, 0, Access::Write);
        assert_eq!(fired(&history), Some(RESERVATIONS));
    }

    #[test]
    fn a_snapshot_with_a_later_write_has_the_earlier_one() {
        let mut history = Registers::default();
        let asked = history.tick();
        let first = write(&mut history, 1, 0, Access::Write);
        let second = write(&mut history, 2, 1, Access::Write);
        let span = (asked, history.tick());
        history.snapshot(span, vec![first, 0]);
        history.snapshot(span, vec![first, second]);
        assert_eq!(fired(&history), None);
        history.snapshot(span, vec![0, second]);
        assert_eq!(fired(&history), Some(ORACLE));
    }
}
