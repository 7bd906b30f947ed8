//! The consistency models as a database would implement them, with every commit order tried.
//!
//! Invariant: as plain as can be, and without graphs, so that it can be believed by reading it. It
//! takes factorial time.

use super::{Call, Consistency, ListStep, ListTxn, Transactions};

type Txn = Call<ListTxn>;

/// Whether the transactions, with or without those of unknown outcome, can commit in some order.
pub(super) fn is_valid(level: Consistency, txns: &Transactions) -> bool {
    extends(level, txns, &mut Vec::new())
}

fn extends<'a>(level: Consistency, txns: &'a Transactions, log: &mut Vec<&'a Txn>) -> bool {
    let is_open = |txn: &&Txn| log.iter().all(|done| done.id != txn.id);
    let open: Vec<&Txn> = txns.calls.iter().filter(is_open).collect();
    open.iter().all(|txn| txn.complete.is_none())
        || open.iter().any(|txn| {
            let is_early = open.iter().any(|other| other.precedes(txn));
            if (is_early && level == Consistency::StrictSerializable)
                || !may_commit(level, txns.are_lists, log, txn)
            {
                return false;
            }
            log.push(txn);
            let is_found = extends(level, txns, log);
            log.pop();
            is_found
        })
}

/// Whether `txn` can commit right after those in `log`.
fn may_commit(level: Consistency, are_lists: bool, log: &[&Txn], txn: &Txn) -> bool {
    // Whether step `at` is right if it sees the first `visible` commits.
    let fits = |at: usize, visible: usize| {
        let ListStep::Read(key, found) = &txn.op[at] else {
            return true;
        };
        let committed = log[..visible].iter().flat_map(|txn| &txn.op);
        let list = written(committed.chain(&txn.op[..at]), *key);
        match are_lists {
            true => *found == list,
            false => found.last() == list.last(),
        }
    };
    let key_of = |at: usize| match txn.op[at] {
        ListStep::Append(key, _) | ListStep::Read(key, _) => key,
    };
    let writes = |steps: &[ListStep], key: u64| !written(steps.iter(), key).is_empty();
    let (steps, now) = (|| 0..txn.op.len(), log.len());
    match level {
        Consistency::StrictSerializable | Consistency::Serializable => {
            steps().all(|at| fits(at, now))
        }
        Consistency::SnapshotIsolation => (0..=now).any(|snapshot| {
            let conflicts = |key: u64| {
                writes(&txn.op, key) && log[snapshot..].iter().any(|other| writes(&other.op, key))
            };
            steps().all(|at| fits(at, snapshot) && !conflicts(key_of(at)))
        }),
        // A write locks its key until the commit.
        Consistency::ReadCommitted => steps().all(|at| match writes(&txn.op[..at], key_of(at)) {
            true => fits(at, now),
            false => (0..=now).any(|visible| fits(at, visible)),
        }),
    }
}

fn written<'a>(steps: impl Iterator<Item = &'a ListStep>, wanted: u64) -> Vec<u64> {
    let element = |step: &ListStep| match *step {
        ListStep::Append(key, element) if key == wanted => Some(element),
        _ => None,
    };
    steps.filter_map(element).collect()
}
