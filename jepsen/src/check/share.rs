//! The model `share`: each key is a record in a file, with a shared or exclusive lock of its own.
//!
//! The calls are `:lock [owner :shared]`, `:lock [owner :exclusive]`, `:unlock owner`,
//! `:write [owner value]` and `:read owner`; a call without a lock has the owner nil. An owner
//! locks once. A history is valid if each record is a linearizable register, and no two owners held
//! conflicting locks on a record at the same time.
//!
//! Invariant: an owner counts as a holder only from the reply to its lock until it sent its last
//! call that succeeded. A lease that expires later, or a client that crashes, proves nothing.
//! Does not: object to a lock that was refused without a conflict.

use std::collections::BTreeMap;

use super::judge::judge_txn;
use super::objects::{Object, Step, Stop, operations, verdict};
use super::translate::{Interner, register_op};
use super::{ModelError, Verdict, Witness};
use crate::history::{HistoryError, Value};

/// Judges the locks of all records first, since two holders explain whatever they then read.
pub(super) fn check(objects: &[Object<'_>]) -> Result<Verdict, ModelError> {
    let locks = verdict(objects, holds, find_conflict)?;
    let mut values = Interner::default();
    let empty = values.number(&Value::Nil);
    let accesses = |steps: &[Step<'_>]| {
        operations(steps, |step| {
            let mut access = *step;
            match step.function() {
                "lock" | "unlock" => return Ok(None),
                "write" => access.argument = owned(step)?.1,
                _ => {}
            }
            register_op(&access, false, &mut values)
        })
    };
    let contents = verdict(objects, accesses, |calls| judge_txn(vec![empty], &calls))?;
    Ok(match locks {
        Verdict::Valid => contents,
        invalid => invalid,
    })
}

/// The time in which an owner certainly held its lock.
#[derive(Clone, Copy)]
struct Hold<'a> {
    owner: &'a Value,
    is_exclusive: bool,
    lock: Step<'a>,
    /// The owner's last call that succeeded; `lock`, if no other did.
    last: Step<'a>,
}

impl Hold<'_> {
    fn start(&self) -> u64 {
        self.lock.complete().expect("the lock was granted")
    }

    fn end(&self) -> u64 {
        self.last.call.invoke
    }

    fn mode(&self) -> &'static str {
        match self.is_exclusive {
            true => "an exclusive",
            false => "a shared",
        }
    }

    /// The owner, with what the reply to its lock says of its protocol and node.
    fn holder(&self) -> String {
        match self.lock.answer {
            Value::String(path) => format!("owner {} ({path})", self.owner),
            _ => format!("owner {}", self.owner),
        }
    }
}

/// The owner of a call, and the rest of its argument.
fn owned<'a>(step: &Step<'a>) -> Result<(&'a Value, &'a Value), HistoryError> {
    let expected = match step.function() {
        "read" | "unlock" => return Ok((step.argument, &Value::Nil)),
        "lock" => ":lock [owner mode]",
        "write" => ":write [owner value]",
        _ => return Err(step.unknown_function(":lock, :unlock, :read or :write")),
    };
    (step.argument.pair()).ok_or_else(|| step.refuse(expected, step.argument))
}

/// The holds of one record that a later call has confirmed, in the order of their starts.
fn holds<'a>(steps: &[Step<'a>]) -> Result<Vec<Hold<'a>>, Stop> {
    let mut holds: BTreeMap<&Value, Hold<'a>> = BTreeMap::new();
    for step in steps {
        let (owner, mode) = owned(step)?;
        if step.function() != "lock" {
            if let Some(hold) = holds.get_mut(owner).filter(|_| step.answered()) {
                hold.last = *step;
            }
            continue;
        }
        let is_exclusive = match mode.name() {
            Some("exclusive") => true,
            Some("shared") => false,
            _ => return Err(step.refuse("the mode :shared or :exclusive", mode).into()),
        };
        if *owner == Value::Nil || holds.contains_key(owner) {
            return Err(step.refuse("a new owner", step.argument).into());
        }
        if step.answered() {
            let (lock, last) = (*step, *step);
            let hold = Hold {
                owner,
                is_exclusive,
                lock,
                last,
            };
            holds.insert(owner, hold);
        }
    }
    let mut holds = Vec::from_iter(holds.into_values().filter(|it| it.start() < it.end()));
    holds.sort_by_key(Hold::start);
    Ok(holds)
}

fn find_conflict(holds: Vec<Hold<'_>>) -> Verdict {
    // Of the holds so far, the one that ends last. Until a conflict is found, an exclusive hold
    // overlaps no other, so it is this one for as long as it lasts.
    let mut longest: Option<Hold<'_>> = None;
    for hold in holds {
        let overlapping = longest.filter(|earlier| hold.start() < earlier.end());
        match overlapping {
            Some(earlier) if earlier.is_exclusive || hold.is_exclusive => {
                return Verdict::Invalid(two_holders(&earlier, &hold));
            }
            Some(earlier) if earlier.end() > hold.end() => {}
            _ => longest = Some(hold),
        }
    }
    Verdict::Valid
}

fn two_holders(earlier: &Hold<'_>, later: &Hold<'_>) -> Witness {
    let explanation = format!(
        "two owners held conflicting locks: operation {} granted {} lock to {}, while {} held {} \
         lock from operation {} until operation {}",
        later.lock.at,
        later.mode(),
        later.holder(),
        earlier.holder(),
        earlier.mode(),
        earlier.lock.at,
        earlier.last.at,
    );
    let steps = [earlier.lock, earlier.last, later.lock, later.last];
    Witness::new(steps.map(|step| step.at as u64).to_vec(), explanation)
}
