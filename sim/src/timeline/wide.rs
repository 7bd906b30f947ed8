//! Operations of many blocks, cut down to one block for the page.
//!
//! A read of 2 MiB has up to 4,096 tags and would touch as many rows. The page draws such an
//! operation in one row: the violating block's if it covers that block, else its first block's.
//! Its value becomes `[first, count, shown block, tag of that block]`.

use hedgerow_jepsen::check::Witness;
use hedgerow_jepsen::history::{History, Value};

/// Operations of more blocks are narrowed. `timeline.js` has the same number.
const NARROW_BLOCKS_MAX: i64 = 8;

/// `history` with every wide operation narrowed.
pub(super) fn narrowed(mut history: History, witness: Option<&Witness>) -> History {
    let part = witness.and_then(|witness| witness.part.as_deref());
    let violating = part.and_then(|part| part.strip_prefix("block ")?.parse().ok());
    for event in &mut history.events {
        if let Value::Vector(values) = &mut event.value {
            narrow(values, violating);
        }
    }
    history
}

fn narrow(values: &mut Vec<Value>, violating: Option<i64>) {
    let [Value::Int(first), Value::Int(count), ref rest @ ..] = values[..] else {
        return;
    };
    if count <= NARROW_BLOCKS_MAX {
        return;
    }
    let shown = violating.filter(|block| (first..first + count).contains(block));
    let shown = shown.unwrap_or(first);
    let tag = match rest.first() {
        Some(Value::Vector(tags)) => tags.get(usize::try_from(shown - first).expect("in range")),
        written => written,
    };
    let tag = tag.cloned();
    values.truncate(2);
    values.push(Value::Int(shown));
    values.extend(tag);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn numbers(all: impl IntoIterator<Item = i64>) -> Vec<Value> {
        all.into_iter().map(Value::Int).collect()
    }

    #[test]
    fn a_wide_operation_keeps_the_tag_of_the_violating_block() {
        let check = |mut values: Vec<Value>, violating, expected: &[i64]| {
            narrow(&mut values, violating);
            assert_eq!(values, numbers(expected.iter().copied()));
        };
        let read = [numbers([10, 20]), vec![Value::Vector(numbers(100..120))]].concat();
        check(read.clone(), Some(25), &[10, 20, 25, 115]);
        check(read, Some(30), &[10, 20, 10, 100]);
        check(numbers([10, 20, 7]), Some(29), &[10, 20, 29, 7]);
        check(numbers([10, 20]), None, &[10, 20, 10]);
        check(numbers([10, 8, 7]), Some(12), &[10, 8, 7]);
    }
}
