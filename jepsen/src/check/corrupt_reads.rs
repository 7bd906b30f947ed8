//! Explains a history in which a read returned corrupt data, or the value of another key.
//!
//! Invariant: a valid history stays valid. A corrupt read needs no other operation as proof, so it
//! replaces any other witness.

use super::{Model, Verdict, Witness};
use crate::corruption::Corruption;
use crate::history::{Call, Ending, Value};

/// Earlier releases recorded this tag for a corrupt block, and nothing about its bytes.
const FORMER_CORRUPT_TAG: Value = Value::Int(i64::MAX);
/// A torn block has two writes, and the workload `clones` may repeat each on another disk.
const NAMED_WRITES_MAX: usize = 4;

/// The same verdict with the best explanation.
pub(super) fn explain(model: Model, verdict: Verdict, calls: &[Call]) -> Verdict {
    let has_blocks = matches!(model, Model::Block | Model::Snapshot);
    let has_registers = matches!(model, Model::Register | Model::CasRegister | Model::Share);
    if verdict == Verdict::Valid || !(has_blocks || has_registers) {
        return verdict;
    }
    match (corrupt_read(calls, has_blocks), verdict) {
        (Some(witness), _) => Verdict::Invalid(witness),
        (None, Verdict::Invalid(mut witness)) => {
            let mut reads = witness.operations.iter();
            let origin = reads.find_map(|read| write_to_other_key(*read, calls));
            witness.explanation.push_str(&origin.unwrap_or_default());
            Verdict::Invalid(witness)
        }
        (None, verdict) => verdict,
    }
}

/// The first corrupt read, with the writes that its bytes came from.
fn corrupt_read(calls: &[Call], has_blocks: bool) -> Option<Witness> {
    let mut answered = (0_u64..)
        .zip(calls)
        .filter(|(_, call)| call.ending == Ending::Ok);
    let (read, (part, value)) =
        answered.find_map(|(at, call)| Some((at, corrupt_part(call, has_blocks)?)))?;
    // In another system's history it may be a value like any other.
    if writes_of(value, calls).next().is_some() {
        return None;
    }
    let corruption = Corruption::of(value).unwrap_or_default();
    let text = corruption.text.as_deref();
    let text = text.unwrap_or("the history does not record the bytes");
    let text = text.replace(char::is_control, " ");
    let mut explanation = format!("operation {read} read corrupt data: {text}");
    let mut operations = vec![read];
    for written in corruption.writes.into_iter().take(NAMED_WRITES_MAX) {
        let written = Value::Int(written);
        for (write, _) in writes_of(&written, calls).take(NAMED_WRITES_MAX) {
            explanation.push_str(&format!("; operation {write} wrote {written}"));
            operations.push(write);
        }
    }
    Some(Witness {
        part,
        ..Witness::new(operations, explanation)
    })
}

/// The first corrupt value in the call's answer, and the name of its block or key.
fn corrupt_part(call: &Call, has_blocks: bool) -> Option<(Option<String>, &Value)> {
    let is_corrupt = |value: &Value| Corruption::of(value).is_some();
    let named = |key: &Value| format!("key {key}");
    match &call.answer {
        answer if has_blocks => {
            let [.., Value::Int(first), Value::Int(_), tags] = answer.sequence()? else {
                return None;
            };
            let mut blocks = (i128::from(*first)..).zip(tags.sequence()?);
            let (block, tag) =
                blocks.find(|(_, tag)| is_corrupt(tag) || **tag == FORMER_CORRUPT_TAG)?;
            let parts = call.key.iter().map(named).chain([format!("block {block}")]);
            Some((Some(Vec::from_iter(parts).join(", ")), tag))
        }
        answer if is_corrupt(answer) => Some((call.key.as_ref().map(named), answer)),
        Value::Map(listing) if call.function == "list" => {
            let (key, value) = listing.iter().find(|(_, value)| is_corrupt(value))?;
            Some((Some(named(key)), value))
        }
        _ => None,
    }
}

/// The calls that write `value`, which is their argument or its last element, with their numbers.
fn writes_of<'a>(value: &'a Value, calls: &'a [Call]) -> impl Iterator<Item = (u64, &'a Call)> {
    (0..).zip(calls).filter(move |(_, call)| {
        let last = call.argument.sequence().and_then(<[Value]>::last);
        matches!(call.function.as_str(), "write" | "cas") && last.unwrap_or(&call.argument) == value
    })
}

/// A remark, if the operation `read` returned a value whose only write was to another key.
fn write_to_other_key(read: u64, calls: &[Call]) -> Option<String> {
    let call = calls.get(usize::try_from(read).ok()?)?;
    let value = call.answer.int().filter(|_| call.function == "read")?;
    let mut writes = writes_of(&call.answer, calls);
    let (number, write) = writes.next()?;
    let key = write.key.as_ref().filter(|_| write.key != call.key)?;
    let remark = format!("; operation {number} wrote {value} to key {key}");
    writes.next().is_none().then_some(remark)
}
