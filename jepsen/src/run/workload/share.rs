//! The workload `share`: clients lock a record of a file, read and write it, and unlock it.
//!
//! Invariants: every lock has a new owner, and every write a new value; under load only the holder
//! of an exclusive lock writes, because NFS may execute a retransmitted write twice.

use std::collections::BTreeMap;

use hedgerow_env::Random;

use super::{FINAL_WRITES_MAX, Generator, RegisterPlan, skewed};
use crate::history::Value;
use crate::run::target::{Completion, Operation};

/// One lock in so many is shared.
const SHARED_ONE_IN: u64 = 4;
/// One operation of a holder in so many is its unlock; each lock draws one of these. A lock that a
/// failover has lost shows only if its holder keeps it until another client asks.
const UNLOCK_ONE_IN: [u64; 4] = [2, 3, 4, 20];
/// One access under an exclusive lock in so many is a read.
const READ_ONE_IN: u64 = 3;

/// A lock that a process has asked for, and has not given up.
#[derive(Clone, Copy)]
struct Hold {
    owner: i64,
    key: i64,
    is_exclusive: bool,
    unlock_one_in: u64,
    /// An access has failed, so the lock may be lost.
    must_unlock: bool,
}

/// Hands out the operations of the workload.
pub(super) struct ShareGenerator {
    plan: RegisterPlan,
    /// The last owner or value; the two never coincide, so that a search finds only one.
    last_number: i64,
    /// By process.
    holds: BTreeMap<u64, Hold>,
}

fn operation(function: &'static str, key: i64, argument: Value) -> Operation {
    Operation {
        function,
        key: Some(key),
        argument,
    }
}

impl ShareGenerator {
    pub(super) fn new(plan: RegisterPlan) -> Self {
        Self {
            plan,
            last_number: 0,
            holds: BTreeMap::new(),
        }
    }

    fn number(&mut self) -> i64 {
        self.last_number += 1;
        self.last_number
    }

    fn under_lock(&mut self, random: &mut Random, hold: Hold) -> Operation {
        let owner = Value::Int(hold.owner);
        if hold.must_unlock || random.chance(1, hold.unlock_one_in) {
            operation("unlock", hold.key, owner)
        } else if !hold.is_exclusive || random.chance(1, READ_ONE_IN) {
            operation("read", hold.key, owner)
        } else {
            let argument = vec![owner, Value::Int(self.number())];
            operation("write", hold.key, Value::Vector(argument))
        }
    }
}

impl Generator for ShareGenerator {
    fn prepare(&mut self) -> Vec<Operation> {
        Vec::new()
    }

    fn next(&mut self, random: &mut Random, process: u64) -> Operation {
        if let Some(hold) = self.holds.get(&process) {
            return self.under_lock(random, *hold);
        }
        let keys = u64::from(self.plan.keys);
        let key = i64::try_from(skewed(random, keys, self.plan.skew)).expect("32 bits fit");
        if random.chance(u64::from(self.plan.reads_percent), 100) {
            return operation("read", key, Value::Nil);
        }
        let (owner, is_exclusive) = (self.number(), !random.chance(1, SHARED_ONE_IN));
        let hold = Hold {
            owner,
            key,
            is_exclusive,
            unlock_one_in: UNLOCK_ONE_IN[random.index(UNLOCK_ONE_IN.len())],
            must_unlock: false,
        };
        self.holds.insert(process, hold);
        let mode = Value::keyword(if is_exclusive { "exclusive" } else { "shared" });
        operation("lock", key, Value::Vector(vec![Value::Int(owner), mode]))
    }

    fn learn(&mut self, operation: &Operation, completion: &Completion) {
        let argument = &operation.argument;
        let owner = argument.pair().map_or(argument, |(owner, _)| owner).int();
        self.holds.retain(|_, hold| {
            if Some(hold.owner) != owner {
                return true;
            }
            match (operation.function, completion) {
                ("unlock", _) | ("lock", Completion::Fail(_)) | (_, Completion::Unknown(_)) => {
                    return false;
                }
                (_, Completion::Fail(_)) => hold.must_unlock = true,
                (_, Completion::Ok(_)) => {}
            }
            true
        });
    }

    fn finale(&mut self) -> Vec<Operation> {
        let keys = 0..i64::from(self.plan.keys);
        keys.map(|key| operation("read", key, Value::Nil)).collect()
    }

    /// The clients that have stopped may still hold their locks. So the writes take none, and the
    /// one lock is on a spare key, whose file no client has used. It is shared, so that the lock of
    /// an earlier attempt does not conflict with it.
    fn final_writes(&mut self) -> Vec<Operation> {
        let (spare, owner) = (i64::from(self.plan.keys) + 1, Value::Int(self.number()));
        let shared = Value::Vector(vec![owner.clone(), Value::keyword("shared")]);
        let locking = [
            operation("lock", spare, shared),
            operation("unlock", spare, owner),
        ];
        let keys = (0..i64::from(self.plan.keys)).take(FINAL_WRITES_MAX);
        let write_and_read = |key| {
            let argument = Value::Vector(vec![Value::Nil, Value::Int(self.number())]);
            [
                operation("write", key, argument),
                operation("read", key, Value::Nil),
            ]
        };
        locking
            .into_iter()
            .chain(keys.flat_map(write_and_read))
            .collect()
    }
}
