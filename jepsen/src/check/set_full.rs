//! The model `set-full`: a set that only grows, whose reads may be stale but which loses nothing.
//!
//! An element is *known* once its add was acknowledged or a read returned it. It is *lost* if the
//! last read began after that and lacks it. Invariant: each element is judged by itself.

use std::collections::{BTreeMap, BTreeSet};

use super::objects::{Object, Step, Stop, operations, verdict};
use super::spec::Call;
use super::specs::SetOp;
use super::translate::{Interner, set_op};
use super::{ModelError, Verdict, Witness};
use crate::history::{self, Ending, Value};

/// Whether there are answered reads and none is `[key set]`: added pairs are then elements.
pub(super) fn answers_lack_keys(calls: &[history::Call]) -> bool {
    let is_answer = |call: &&history::Call| call.function == "read" && call.ending == Ending::Ok;
    let is_set = |value: &Value| matches!(value, Value::Nil | Value::Set(_) | Value::Vector(_));
    let has_key = |call: &history::Call| call.answer.pair().is_some_and(|(_, set)| is_set(set));
    calls.iter().any(|call| is_answer(&call)) && !calls.iter().filter(is_answer).any(has_key)
}

pub(super) fn check(objects: &[Object<'_>]) -> Result<Verdict, ModelError> {
    verdict(objects, prepare, |(values, calls)| judge(&values, &calls))
}

fn prepare(steps: &[Step<'_>]) -> Result<(Interner, Vec<Call<SetOp>>), Stop> {
    let mut values = Interner::default();
    let calls = operations(steps, |step| match step.function() {
        "add" | "read" => set_op(step, &mut values),
        _ => Err(step.unknown_function(":add or :read").into()),
    })?;
    Ok((values, calls))
}

fn judge(values: &Interner, calls: &[Call<SetOp>]) -> Verdict {
    let invalid = |operations, text| Verdict::Invalid(Witness::new(operations, text));
    // By element: when its first add was sent, and the call that ended first with it in the set.
    let mut offered: BTreeMap<u64, u64> = BTreeMap::new();
    let mut known: BTreeMap<u64, &Call<SetOp>> = BTreeMap::new();
    let mut last: Option<(&Call<SetOp>, &BTreeSet<u64>)> = None;
    for call in calls {
        let mut note = |element: u64| {
            let first = known.entry(element).or_insert(call);
            if call.complete < first.complete {
                *first = call;
            }
        };
        match &call.op {
            SetOp::Add(element) => {
                offered.entry(*element).or_insert(call.invoke);
                if call.complete.is_some() {
                    note(*element);
                }
            }
            SetOp::Read(found) => {
                found.iter().copied().for_each(note);
                last = Some((call, found));
            }
            SetOp::Remove(_) => unreachable!("a remove is refused"),
        }
    }
    for (&element, first) in &known {
        let sent = offered.get(&element).copied();
        if sent.is_none() || sent > first.complete {
            let (id, element) = (first.id, values.value(element));
            let text = format!("operation {id} read {element}, which no operation had added yet");
            return invalid(vec![id], text);
        }
    }
    let Some((read, found)) = last else {
        return match calls.is_empty() {
            true => Verdict::Valid,
            false => Verdict::Unknown("no read of the set succeeded".to_owned()),
        };
    };
    let is_lost =
        |(element, first): &(&u64, &&Call<SetOp>)| first.precedes(read) && !found.contains(element);
    let mut lost = known.iter().filter(is_lost);
    let Some((&element, first)) = lost.next() else {
        return Verdict::Valid;
    };
    let text = format!(
        "{} is lost: it was in the set after operation {}, and the last read lacks it \
         ({} of {} elements are lost)",
        values.value(element),
        first.id,
        1 + lost.count(),
        known.len()
    );
    invalid(vec![first.id, read.id], text)
}
