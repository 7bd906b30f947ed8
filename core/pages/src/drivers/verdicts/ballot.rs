//! Counts the watchers' reports on one node.
//!
//! A watcher reports only what differs from the recorded state, so one that says nothing agrees
//! with it, unless it is dead. A watcher is presumed dead if another reports it silent and it sends
//! no report itself: watching is mutual, so a live one would report the broken link, too.
//!
//! Invariant: one watcher's word alone marks a node down only if no other watcher is alive.

use std::collections::{BTreeMap, BTreeSet};

use hedgerow_env::{NodeId, StoreId};
use hedgerow_protocol::Finding;

use crate::placement::{WATCHERS, WatchRing};

/// The recent findings, by watcher.
pub(super) type Findings<'a> = BTreeMap<NodeId, &'a [(NodeId, Finding)]>;

/// The reports of one round.
pub(super) struct Ballot<'a> {
    ring: &'a WatchRing,
    findings: Findings<'a>,
    presumed_dead: BTreeSet<NodeId>,
    down_after_ms: u64,
}

impl<'a> Ballot<'a> {
    pub(super) fn new(
        ring: &'a WatchRing,
        findings: Findings<'a>,
        leader: NodeId,
        down_after_ms: u64,
    ) -> Self {
        let all = findings.values().flat_map(|findings| findings.iter());
        let silent = all.filter_map(|(node, finding)| match finding {
            Finding::Silent { for_ms, .. } if *for_ms >= down_after_ms => Some(*node),
            _ => None,
        });
        let presumed_dead = silent.filter(|node| *node != leader && !findings.contains_key(node));
        Self {
            ring,
            presumed_dead: presumed_dead.collect(),
            findings,
            down_after_ms,
        }
    }

    /// How many watchers of `node` are alive, and what they found, as far as `wanted` keeps it. A
    /// watcher counts once.
    fn votes(&self, node: NodeId, wanted: impl Fn(&Finding) -> bool) -> (usize, Vec<&Finding>) {
        if self.findings.is_empty() {
            return (WATCHERS, Vec::new());
        }
        let mut watchers = self.ring.watchers(node);
        watchers.retain(|watcher| !self.presumed_dead.contains(watcher));
        let found = watchers.iter().filter_map(|watcher| {
            let mut findings = self.findings.get(watcher)?.iter();
            findings.find(|(about, finding)| *about == node && wanted(finding))
        });
        (watchers.len(), found.map(|(_, finding)| finding).collect())
    }

    /// For how many milliseconds `node` has been silent, if most of its watchers have not heard it
    /// for the time-out. A watcher that is too new to tell, and has never heard it, abstains.
    pub(super) fn silence(&self, node: NodeId) -> Option<u64> {
        let (mut voters, found) = self.votes(node, |one| matches!(one, Finding::Silent { .. }));
        let mut silences = Vec::new();
        for finding in found {
            match *finding {
                Finding::Silent { for_ms, .. } if for_ms >= self.down_after_ms => {
                    silences.push(for_ms);
                }
                Finding::Silent { from_start, .. } if from_start => voters -= 1,
                _ => {}
            }
        }
        let shortest = silences.iter().copied().min();
        shortest.filter(|_| 2 * silences.len() > voters)
    }

    /// Whether at least half of the watchers of a node that is recorded as down hear it.
    pub(super) fn answers(&self, node: NodeId) -> bool {
        let (voters, found) = self.votes(node, |one| *one == Finding::Answers);
        !found.is_empty() && 2 * found.len() >= voters
    }

    /// The new suspicion of `node` or its `store`, if most watchers dispute the recorded one.
    pub(super) fn suspicion(
        &self,
        node: NodeId,
        store: Option<StoreId>,
        is_suspect: bool,
    ) -> Option<Option<String>> {
        let disputes = |finding: &Finding| {
            matches!(finding, Finding::Speed { store: about, slow }
                if *about == store && slow.is_some() != is_suspect)
        };
        let (voters, found) = self.votes(node, disputes);
        match found.first() {
            Some(Finding::Speed { slow, .. }) if 2 * found.len() > voters => Some(slow.clone()),
            _ => None,
        }
    }
}
