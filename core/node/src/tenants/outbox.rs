//! [`Outbox`]: the usage that a node has counted, until the root has it. Pure.
//!
//! Invariants: an amount is in one report only; reports leave in order, and each is repeated
//! unchanged until it is answered.

use std::collections::{BTreeMap, VecDeque};

use hedgerow_env::{NodeId, TenantId, WallTime};
use hedgerow_protocol::{Amounts, Day, UnsentUsage, UsageReport};

#[derive(Debug)]
pub(super) struct Outbox {
    /// The newest report of this process, without its amounts.
    newest: UsageReport,
    waiting: BTreeMap<(TenantId, Day), Amounts>,
    sealed: VecDeque<UsageReport>,
}

impl Outbox {
    /// That of a process which has `inherited` its predecessors' reports.
    pub(super) fn new(node: NodeId, process: u64, inherited: UnsentUsage) -> Self {
        let newest = UsageReport {
            node,
            process,
            ..UsageReport::default()
        };
        Self {
            newest,
            waiting: BTreeMap::new(),
            sealed: inherited.0.into(),
        }
    }

    /// Takes in all that was counted before `now`.
    pub(super) fn add(&mut self, counted: Vec<(TenantId, Amounts)>, now: WallTime) {
        for (tenant, amounts) in counted {
            *self.waiting.entry((tenant, Day::of(now))).or_default() += amounts;
        }
        self.newest.until = now;
    }

    /// Makes what waits a report. A process that has never served a tenant has no last one.
    pub(super) fn seal(&mut self, is_last: bool) {
        if is_last && self.newest.sequence == 0 && self.waiting.is_empty() {
            return;
        }
        self.newest.sequence += 1;
        let waiting = std::mem::take(&mut self.waiting).into_iter();
        let amounts = waiting.map(|((tenant, day), amounts)| (tenant, day, amounts));
        self.sealed.push_back(UsageReport {
            is_last,
            amounts: amounts.collect(),
            ..self.newest.clone()
        });
    }

    /// The report to send.
    pub(super) fn next(&self) -> Option<&UsageReport> {
        self.sealed.front()
    }

    /// The root has taken [`Outbox::next`].
    pub(super) fn answered(&mut self) {
        self.sealed.pop_front();
    }

    pub(super) fn unsent(&self) -> UnsentUsage {
        UnsentUsage(self.sealed.iter().cloned().collect())
    }
}
