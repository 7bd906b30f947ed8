//! [`Seals`]: what the answers of a range's members prove about its writes.
//!
//! Invariant: a member that has not answered, or is unsure, may hold and acknowledge anything.

use std::collections::BTreeMap;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{Sequence, StoreId};
use hedgerow_protocol::{BlobHeader, Quorum, SealPage, Unrecovered, range_quorum};

/// The copies of one blob whose sequence has not ended.
#[derive(Debug, Default)]
pub(super) struct Copies {
    /// `None` if every copy is damaged.
    pub(super) header: Option<BlobHeader>,
    pub(super) holders: Vec<StoreId>,
    damaged: Vec<StoreId>,
}

/// The answers so far.
#[derive(Debug)]
pub(super) struct Seals<'a> {
    unrecovered: &'a Unrecovered,
    quorum: Quorum,
    /// Whether each member that has answered is sure.
    answered: BTreeMap<StoreId, bool>,
    blobs: BTreeMap<Sequence, Copies>,
}

impl<'a> Seals<'a> {
    pub(super) fn new(unrecovered: &'a Unrecovered) -> Result<Self, String> {
        let range = &unrecovered.range;
        Ok(Self {
            unrecovered,
            quorum: range_quorum(&range.members, range.write_quorum)?,
            answered: BTreeMap::new(),
            blobs: BTreeMap::new(),
        })
    }

    /// Takes in the whole list of `store`.
    pub(super) fn hear(&mut self, store: StoreId, list: SealPage) {
        self.answered.insert(store, !list.is_unsure);
        for header in list.held {
            if let Some(copies) = self.copies(header.name.sequence) {
                copies.holders.push(store);
                copies.header = Some(header);
            }
        }
        for sequence in list.damaged {
            if let Some(copies) = self.copies(sequence) {
                copies.damaged.push(store);
            }
        }
    }

    fn copies(&mut self, sequence: Sequence) -> Option<&mut Copies> {
        let is_open = !self.unrecovered.has_ended(sequence);
        is_open.then(|| self.blobs.entry(sequence).or_default())
    }

    fn is_sealed(&self, store: StoreId) -> bool {
        self.answered.get(&store) == Some(&true)
    }

    fn members(&self) -> impl Iterator<Item = StoreId> + Clone {
        self.unrecovered.range.members.iter().map(|one| one.store)
    }

    pub(super) fn unsealed(&self) -> impl Iterator<Item = StoreId> {
        self.members().filter(|store| !self.is_sealed(*store))
    }

    pub(super) fn silent(&self) -> impl Iterator<Item = StoreId> {
        let members = self.members();
        members.filter(|store| !self.answered.contains_key(store))
    }

    /// Whether every acknowledged write is listed, and there can be no further one.
    pub(super) fn is_conclusive(&self) -> bool {
        !self.quorum.is_met(|store| !self.is_sealed(store))
            || (active(Mutant::TooFewSealed) && !self.answered.is_empty())
    }

    /// Whether there is nobody left to wait for.
    pub(super) fn is_final(&self, is_removed: impl Fn(StoreId) -> bool) -> bool {
        self.silent().all(is_removed)
    }

    /// Whether an operator has also given up a member. Until then a copy that cannot be read is
    /// waited for, since the fault may pass.
    pub(super) fn accepts_loss(&self, is_removed: impl Fn(StoreId) -> bool) -> bool {
        self.members().any(&is_removed) && self.is_final(is_removed)
    }

    /// Ascending.
    pub(super) fn blobs(&self) -> impl Iterator<Item = (Sequence, &Copies)> {
        let blobs = self.blobs.iter();
        blobs.map(|(sequence, copies)| (*sequence, copies))
    }

    pub(super) fn may_be_acknowledged(&self, copies: &Copies) -> bool {
        self.quorum.is_met(|store| {
            !self.is_sealed(store)
                || copies.holders.contains(&store)
                || copies.damaged.contains(&store)
        })
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_env::{Generation, LayerId, WriterId};
    use hedgerow_protocol::{RangeId, RangeMember, StagedRange};

    use super::*;

    /// A range on stores 1, 2 and so on, in these domains, with W = 2.
    fn range(domains: &[u16]) -> Unrecovered {
        let member = |(store, domain): (u64, &u16)| RangeMember {
            store: StoreId(store),
            domain: *domain,
        };
        Unrecovered {
            range: StagedRange {
                id: RangeId {
                    writer: WriterId(1),
                    number: 1,
                },
                generation: Generation(1),
                layer: LayerId(1),
                opened_at: 1,
                members: (1..).zip(domains).map(member).collect(),
                write_quorum: 2,
            },
            low_water: Sequence(3),
            ended: vec![(Sequence(4), Sequence(6))],
        }
    }

    fn hear(seals: &mut Seals<'_>, store: u64, is_unsure: bool, damaged: &[u64]) {
        let list = SealPage {
            is_unsure,
            damaged: damaged.iter().copied().map(Sequence).collect(),
            ..SealPage::default()
        };
        seals.hear(StoreId(store), list);
    }

    #[test]
    fn seals_are_conclusive_once_the_others_cannot_form_a_quorum() {
        for (domains, sealed, unsure, is_conclusive) in [
            (&[0, 0, 0][..], &[1][..], &[][..], false),
            (&[0, 0, 0], &[1, 2], &[], true),
            (&[0, 0, 0], &[1], &[2, 3], false),
            (&[0, 0], &[1], &[], true),
            (&[0, 0, 1], &[3], &[], true),
            (&[0, 0, 1], &[1], &[], false),
        ] {
            let range = range(domains);
            let seals = &mut Seals::new(&range).unwrap();
            for store in sealed.iter().chain(unsure) {
                hear(seals, *store, unsure.contains(store), &[]);
            }
            assert_eq!(seals.is_conclusive(), is_conclusive, "{seals:?}");
        }
    }

    #[test]
    fn a_blob_counts_until_it_has_ended_or_the_seals_rule_its_quorum_out() {
        let range = range(&[0, 0, 0]);
        let seals = &mut Seals::new(&range).unwrap();
        let verdicts = |seals: &Seals<'_>| -> Vec<(u64, bool)> {
            let blobs = seals.blobs();
            blobs
                .map(|(sequence, copies)| (sequence.0, seals.may_be_acknowledged(copies)))
                .collect()
        };
        hear(seals, 1, false, &[2, 3, 4, 5, 6]);
        hear(seals, 2, false, &[]);
        assert_eq!(verdicts(seals), [(3, true), (6, true)]);
        hear(seals, 3, false, &[6]);
        assert_eq!(verdicts(seals), [(3, false), (6, true)]);
    }

    #[test]
    fn only_an_answer_or_a_removal_ends_the_wait_for_a_member() {
        let range = range(&[0, 0, 0]);
        let seals = &mut Seals::new(&range).unwrap();
        hear(seals, 1, false, &[]);
        assert!(!seals.is_final(|store| store.0 == 2), "store 3 may return");
        assert!(seals.is_final(|store| store.0 >= 2));
        hear(seals, 2, true, &[]);
        hear(seals, 3, true, &[]);
        assert!(seals.is_final(|_| false) && !seals.accepts_loss(|_| false));
        assert!(seals.accepts_loss(|store| store.0 == 2));
    }
}
