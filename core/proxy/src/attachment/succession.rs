//! [`HolderHistory`]: which nodes have held an ordinary disk, as far as one node can prove it.
//!
//! A node only samples the disk's generation and holder, in lists and grants. But every attach and
//! every release raises the generation, so a holder between two samples shows as too large a rise.
//! Invariant: tenures are ordered by generation. Pure: no I/O and no clock.

use std::collections::VecDeque;

use hedgerow_env::{Generation, NodeId};

/// Older tenures are forgotten, and connections that have not written since then cannot prove anything.
const TENURES_MAX: usize = 64;

/// Whether the rise between two samples, each a generation and whether the disk had a holder, leaves
/// no room for another holder or for a revert. Each of those adds two. The first sample's holder adds
/// one when it leaves, and the second's when it comes. One more is allowed for a snapshot, a shrink or
/// an attach whose answer was lost.
pub(crate) fn is_direct_succession(earlier: (Generation, bool), later: (Generation, bool)) -> bool {
    later.0.0 <= earlier.0.0 + 1 + u64::from(earlier.1) + u64::from(later.1)
}

/// Generations during which only `holder` had the disk, or nobody.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Tenure {
    pub(crate) holder: Option<NodeId>,
    pub(crate) first: Generation,
    pub(crate) last: Generation,
    /// False only if the holder has said so.
    pub(crate) may_have_written: bool,
}

impl Tenure {
    fn precedes_directly(&self, later: &Self) -> bool {
        let earlier = (self.last, self.holder.is_some());
        is_direct_succession(earlier, (later.first, later.holder.is_some()))
    }

    /// As [`Tenure::precedes_directly`], without the one generation to spare.
    fn precedes_exactly(&self, later: &Self) -> bool {
        let holders = u64::from(self.holder.is_some()) + u64::from(later.holder.is_some());
        later.first.0 <= self.last.0 + holders
    }
}

/// The tenures that one node knows of one disk.
#[derive(Debug)]
pub(crate) struct HolderHistory {
    own: NodeId,
    /// Never empty.
    tenures: VecDeque<Tenure>,
}

impl HolderHistory {
    /// The history of node `own`, which begins with a first sample.
    pub(crate) fn new(own: NodeId, generation: Generation, holder: Option<NodeId>) -> Self {
        let tenures = VecDeque::from([sampled(generation, holder)]);
        Self { own, tenures }
    }

    pub(crate) fn newest(&self) -> Tenure {
        *self.tenures.back().expect("the history is never empty")
    }

    /// Records a sample, unless a later one is known.
    pub(crate) fn observe(&mut self, generation: Generation, holder: Option<NodeId>) {
        let (newest, mut next) = (self.newest(), sampled(generation, holder));
        if generation <= newest.last {
            return;
        }
        if newest.holder == holder && newest.precedes_directly(&next) {
            next.first = newest.first;
        }
        self.record(next);
    }

    /// Records a whole attachment as its holder reports it, and merges the samples of it.
    pub(crate) fn record(&mut self, tenure: Tenure) {
        let mut merged = tenure;
        self.tenures.retain(|known| {
            let overlaps = known.first <= tenure.last && tenure.first <= known.last;
            let is_same = overlaps && known.holder == tenure.holder;
            if is_same && (known.first < tenure.first || tenure.last < known.last) {
                merged.first = merged.first.min(known.first);
                merged.last = merged.last.max(known.last);
                merged.may_have_written = true;
            }
            !is_same
        });
        let at = (self.tenures).partition_point(|known| known.first <= merged.first);
        self.tenures.insert(at, merged);
        if self.tenures.len() > TENURES_MAX {
            self.tenures.pop_front();
        }
    }

    /// Succeeds if no other node but `exempt` can have written from generation `since` on.
    ///
    /// # Errors
    /// The nodes whose report on their last attachment could still prove that. There may be none.
    pub(crate) fn check(
        &self,
        since: Generation,
        exempt: Option<NodeId>,
    ) -> Result<(), Vec<NodeId>> {
        let start = self.tenures.iter().rposition(|it| it.first <= since);
        let tenures = Vec::from_iter(self.tenures.range(start.ok_or(Vec::new())?..));
        let other = |tenure: &Tenure| tenure.holder.filter(|holder| *holder != self.own);
        let mut doubted = Vec::new();
        for tenure in &tenures {
            let is_harmless = !tenure.may_have_written || tenure.holder == exempt;
            doubted.extend(other(tenure).filter(|_| !is_harmless));
        }
        let mut is_complete = true;
        for pair in tenures.windows(2) {
            // A node that replaces its own attachment adds only one generation. So a spare one beside
            // a reader could be an attachment of that node under which it wrote.
            let is_reader = |tenure: &&Tenure| {
                other(tenure).is_some() && !tenure.may_have_written && tenure.holder != exempt
            };
            let is_adjacent = match pair.iter().any(is_reader) {
                true => pair[0].precedes_exactly(pair[1]),
                false => pair[0].precedes_directly(pair[1]),
            };
            if !is_adjacent {
                is_complete = false;
                doubted.extend(pair.iter().filter_map(|tenure| other(tenure)));
            }
        }
        match is_complete && doubted.is_empty() {
            true => Ok(()),
            false => Err(doubted),
        }
    }
}

fn sampled(generation: Generation, holder: Option<NodeId>) -> Tenure {
    Tenure {
        holder,
        first: generation,
        last: generation,
        may_have_written: true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: Option<NodeId> = Some(NodeId(1));
    const OTHER: Option<NodeId> = Some(NodeId(2));

    fn history(samples: &[(u64, Option<NodeId>)]) -> HolderHistory {
        let mut history = HolderHistory::new(NodeId(1), Generation(samples[0].0), samples[0].1);
        for (generation, holder) in samples {
            history.observe(Generation(*generation), *holder);
        }
        history
    }

    fn report(first: u64, last: u64, may_have_written: bool) -> Tenure {
        Tenure {
            holder: OTHER,
            first: Generation(first),
            last: Generation(last),
            may_have_written,
        }
    }

    #[test]
    fn a_rise_that_leaves_room_for_a_holder_or_a_revert_proves_nothing() {
        for (samples, is_proven) in [
            (&[(7, None), (8, OWN)][..], true),
            (&[(7, None), (9, OWN)], true),
            (&[(7, None), (10, OWN)], false),
            (&[(7, None), (9, None), (10, OWN)], false),
            (&[(7, OWN), (10, OWN)], true),
            (&[(7, OWN), (11, OWN)], false),
            (&[(7, OWN), (10, None), (11, OWN)], false),
            (&[(7, OWN), (8, None), (9, OWN), (8, OTHER)], true),
            (&[(7, None), (8, OTHER), (10, OWN)], false),
        ] {
            let checked = history(samples).check(Generation(7), None);
            assert_eq!(checked.is_ok(), is_proven, "{samples:?}");
        }
    }

    #[test]
    fn only_what_follows_the_open_counts() {
        let history = history(&[(1, None), (2, OTHER), (9, None), (10, OWN)]);
        assert_eq!(history.check(Generation(9), None), Ok(()));
        assert!(history.check(Generation(2), OTHER).is_err());
    }

    #[test]
    fn the_source_of_a_migration_is_exempt_and_explains_its_snapshots() {
        let mut history = history(&[(2, OTHER), (4, OWN), (6, OTHER), (13, OWN)]);
        assert_eq!(history.check(Generation(2), OTHER), Err(vec![NodeId(2)]));
        history.record(report(6, 11, true));
        assert_eq!(history.check(Generation(2), OTHER), Ok(()));
        assert!(history.check(Generation(4), None).is_err());
    }

    #[test]
    fn a_reader_does_not_count_if_its_report_covers_all_that_was_seen_of_it() {
        let mut unseen = history(&[(2, OWN), (6, OWN)]);
        unseen.record(report(4, 4, false));
        assert_eq!(unseen.check(Generation(2), None), Ok(()));

        let mut twice = history(&[(2, OWN), (4, OTHER), (6, OTHER), (8, OWN)]);
        twice.record(report(6, 6, false));
        assert!(twice.check(Generation(2), None).is_err());

        let mut replaced = history(&[(2, OWN), (7, OWN)]);
        replaced.record(report(5, 5, false));
        assert!(replaced.check(Generation(2), None).is_err());

        let mut again = history(&[(2, OWN)]);
        again.record(report(4, 4, false));
        again.observe(Generation(6), OTHER);
        assert!(again.check(Generation(2), None).is_err());
    }

    #[test]
    fn a_forgotten_past_proves_nothing() {
        let samples = (1..200).map(|generation| (generation, OWN.filter(|_| generation % 2 == 0)));
        let history = history(&Vec::from_iter(samples));
        assert_eq!(history.check(Generation(2), None), Err(Vec::new()));
        assert_eq!(history.check(Generation(190), None), Ok(()));
    }
}
