//! The model `long-fork`: each key is written once, and all reads must agree on the writes' order.
//!
//! A read comes after the writes that it saw and before those that it missed, so such an order
//! exists if and only if these edges have no cycle. Real time does not count.
//! Invariant: a history without any write is taken to list only its reads.

use std::collections::BTreeMap;

use super::graph::{Edge, Graph};
use super::minimise::shrink;
use super::objects::{Object, Step, Stop, verdict};
use super::registers::micro_ops;
use super::{ModelError, Verdict, Witness};
use crate::history::Value;

/// A read: its operation, and for each key whether it saw the write.
type Read<'a> = (u64, Vec<(&'a Value, bool)>);

pub(super) fn check(objects: &[Object<'_>]) -> Result<Verdict, ModelError> {
    verdict(objects, prepare, |reads| judge(&reads))
}

fn prepare<'a>(steps: &[Step<'a>]) -> Result<Vec<Read<'a>>, Stop> {
    let (mut written, mut has_writes) = (BTreeMap::new(), false);
    let mut answers = Vec::new();
    for step in steps {
        let txn = micro_ops(step)?;
        if let [("w" | "write", key, value)] = txn[..] {
            has_writes = true;
            let is_repeated = !step.failed() && written.insert(key, value).is_some();
            if is_repeated || *value == Value::Nil {
                let expected = "one write of each key, and not of nil (else use rw-register)";
                return Err(step.refuse(expected, step.argument).into());
            }
        } else if !txn.iter().all(|op| matches!(op.0, "r" | "read")) {
            let expected = "one :w, or only :r (else use rw-register)";
            return Err(step.refuse(expected, step.argument).into());
        } else if step.answered() {
            answers.push((step, txn));
        }
    }
    let mut reads = Vec::new();
    for (step, txn) in answers {
        for &(_, key, value) in txn.iter().filter(|op| *op.2 != Value::Nil) {
            if !has_writes {
                written.entry(key).or_insert(value);
            }
            if written.get(key) != Some(&value) {
                let expected = format!("a read of what was written: key {key} never was {value}");
                return Err(step.contradicts(&expected));
            }
        }
        let seen = txn.iter().map(|op| (op.1, *op.2 != Value::Nil));
        reads.push((step.at as u64, seen.collect()));
    }
    Ok(reads)
}

/// Some of the `chosen` reads that form a cycle, and the keys between them.
fn fork<'a>(reads: &[Read<'a>], chosen: &[usize]) -> Option<(Vec<usize>, Vec<&'a Value>)> {
    let mut graph = Graph::new(chosen.len());
    let (mut nodes, mut keys) = (BTreeMap::new(), Vec::new());
    for (read, &at) in chosen.iter().enumerate() {
        for &(key, is_seen) in &reads[at].1 {
            let write = *nodes.entry(key).or_insert_with(|| {
                keys.push(key);
                graph.add_node()
            });
            match is_seen {
                true => graph.add(write, read, Edge::WriteRead),
                false => graph.add(read, write, Edge::ReadWrite),
            }
        }
    }
    let cycle = graph.cycle(&[Edge::WriteRead, Edge::ReadWrite])?;
    let nodes = || cycle.iter().map(|(node, _)| *node);
    let writes = nodes().filter_map(|node| node.checked_sub(chosen.len()));
    Some((
        nodes().filter_map(|at| chosen.get(at).copied()).collect(),
        writes.map(|at| keys[at]).collect(),
    ))
}

fn judge(reads: &[Read<'_>]) -> Verdict {
    let all: Vec<usize> = (0..reads.len()).collect();
    let Some((cycle, _)) = fork(reads, &all) else {
        return Verdict::Valid;
    };
    let few = shrink(cycle, &|chosen| fork(reads, chosen).is_some());
    let (few, keys) = fork(reads, &few).expect("shrinking keeps a cycle");
    let keys: Vec<String> = keys.iter().map(ToString::to_string).collect();
    Verdict::Invalid(Witness::new(
        few.iter().map(|&at| reads[at].0).collect(),
        format!(
            "long fork: no order of the writes of the keys {} fits these reads",
            keys.join(", ")
        ),
    ))
}
