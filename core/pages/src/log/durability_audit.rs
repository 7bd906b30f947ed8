//! What a replica has promised: the vote and the log that openraft was told are durable, beside what
//! its log held when it started.
//!
//! Openraft answers others as soon as it is told so. A later life of the same member that remembers
//! less has broken its word, whether or not anybody comes to harm: a judge who keeps the promises of one
//! life and sees the beginning of the next one knows at once ([`Promises::broken_by`]).
//!
//! Invariants: a promise is noted before openraft is told of what it is about; what is about to be cut
//! off the log is promised no more.
//! Does not: decide anything, or outlive the process.

use std::sync::{Arc, Mutex, MutexGuard};

use hedgerow_env::{Env, GroupId};
use hedgerow_protocol::MemberId;

use super::core::LogCore;
use crate::raft_types::{LogId, Vote, term_of};

/// Term and index of an entry.
type Place = (u64, u64);

fn place(log_id: &LogId) -> Place {
    (term_of(log_id), log_id.index)
}

/// A vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Voted {
    term: u64,
    leader: MemberId,
    /// Whether the leader is known to have a majority.
    is_elected: bool,
}

impl Voted {
    fn of(vote: &Vote) -> Self {
        Self {
            term: vote.leader_id.term,
            leader: vote.leader_id.voted_for,
            is_elected: vote.committed,
        }
    }

    /// Whether a life that remembers `later` votes for nobody else in this term. Who voted for one that lost
    /// follows the one who won.
    fn is_kept_by(&self, later: &Self) -> bool {
        later.term > self.term
            || later.term == self.term
                && (later.leader == self.leader || later.is_elected && !self.is_elected)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Standing {
    vote: Option<Voted>,
    /// The last entry.
    last: Option<Place>,
    /// The entry that was the last one when the log was cut, unless it was appended once more.
    cut: Option<Place>,
    /// How often the log was cut.
    cuts: u64,
}

/// The promises of one life of a replica. Whoever holds them may ask when that life is over.
#[derive(Debug)]
pub struct Promises {
    found: Standing,
    given: Mutex<Standing>,
}

/// A life of a replica, left to whoever judges as it begins: none is overlooked, however short.
#[derive(Debug)]
pub struct ReplicaLife {
    /// The group.
    pub group: GroupId,
    /// Whose life it is.
    pub member: MemberId,
    /// What it promises.
    pub promises: Arc<Promises>,
}

impl ReplicaLife {
    /// Nothing is kept where nobody judges, as in production.
    pub(crate) fn leave(env: &Env, group: GroupId, member: MemberId, promises: Arc<Promises>) {
        if env.events().is_judged() {
            env.events().leave(Arc::new(Self {
                group,
                member,
                promises,
            }));
        }
    }
}

impl Promises {
    pub(crate) fn of(core: &LogCore) -> Self {
        let found = Standing {
            vote: core.vote().as_ref().map(Voted::of),
            last: core.last().as_ref().map(place),
            ..Standing::default()
        };
        Self {
            given: Mutex::new(found.clone()),
            found,
        }
    }

    fn given(&self) -> MutexGuard<'_, Standing> {
        self.given.lock().expect("no panic under this lock")
    }

    /// The index of the last entry that is durable in the log; 0 if there is none.
    #[must_use]
    pub fn durable_index(&self) -> u64 {
        self.given().last.map_or(0, |(_, index)| index)
    }

    /// The vote is about to be called durable.
    pub(crate) fn vote(&self, vote: &Vote) {
        self.given().vote = Some(Voted::of(vote));
    }

    /// The entry was appended, or a state that goes as far. Answers what [`Promises::entry`] needs to know.
    pub(crate) fn appended(&self, entry: &LogId) -> u64 {
        let mut given = self.given();
        given.cut = given.cut.filter(|cut| *cut != place(entry));
        given.cuts
    }

    /// All up to an entry that was appended after `cuts` cuts is about to be called durable.
    pub(crate) fn entry(&self, entry: &LogId, cuts: u64) {
        let mut given = self.given();
        if given.cuts == cuts {
            given.last = given.last.max(Some(place(entry)));
        }
    }

    /// The entries after `last` are about to be cut.
    pub(crate) fn cut_begins(&self, last: Option<LogId>) {
        let mut given = self.given();
        given.cuts += 1;
        given.last = given.last.min(last.as_ref().map(place));
    }

    /// What followed is about to be called gone for good; `end` was the last entry.
    pub(crate) fn cut_ends(&self, end: Option<LogId>) {
        self.given().cut = end.as_ref().map(place);
    }

    /// How a `later` life of the same member began without what this one had promised. Of a store that
    /// `may_lose` the very last that it wrote no more is asked than that it lost nothing else: a vote, where an entry of
    /// its term is there, which was written after it.
    #[must_use]
    pub fn broken_by(&self, later: &Self, may_lose: bool) -> Option<String> {
        let given = self.given();
        let found = &later.found;
        let term = |last: Option<Place>| last.map(|(term, _)| term);
        let voted_last = given.vote.map(|vote| vote.term) > term(given.last);
        if may_lose && (voted_last || found.last < given.last) {
            return None;
        }
        let is_kept = match (given.vote, found.vote) {
            (None, _) => true,
            (Some(_), None) => false,
            (Some(given), Some(found)) => given.is_kept_by(&found),
        };
        if !is_kept {
            return Some(format!("voted {:?}, has {:?}", given.vote, found.vote));
        }
        if found.last < given.last {
            let (promised, has) = (given.last, found.last);
            return Some(format!("had entries up to {promised:?}, has {has:?}"));
        }
        if given.cut.is_some() && found.last == given.cut {
            return Some(format!("{:?} was cut off and is back", given.cut));
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hedgerow_env::{ReplicaNumber, StoreId};

    fn member(store: u64) -> MemberId {
        MemberId {
            store: StoreId(store),
            replica: ReplicaNumber(1),
        }
    }

    fn log_id(term: u64, index: u64) -> LogId {
        LogId::new(term.into(), index)
    }

    /// A life that begins with this vote and last entry.
    fn life(vote: Option<(u64, u64)>, last: Option<(u64, u64)>) -> Promises {
        let found = Standing {
            vote: vote.map(|(term, store)| Voted {
                term,
                leader: member(store),
                is_elected: false,
            }),
            last,
            ..Standing::default()
        };
        Promises {
            given: Mutex::new(found.clone()),
            found,
        }
    }

    #[test]
    fn a_vote_is_kept_by_itself_or_a_later_term() {
        let life_of = |vote| life(vote, None);
        let before = life_of(Some((5, 1)));
        for kept in [(5, 1), (6, 1), (6, 2)] {
            assert_eq!(
                before.broken_by(&life_of(Some(kept)), false),
                None,
                "{kept:?}"
            );
        }
        for broken in [None, Some((4, 1)), Some((5, 2))] {
            assert!(
                before.broken_by(&life_of(broken), false).is_some(),
                "{broken:?}"
            );
        }
    }

    #[test]
    fn an_old_image_may_lack_the_last_vote_and_no_other() {
        let old = life(Some((4, 1)), Some((4, 9)));
        for (voted, last, is_asked) in [(5, (4, 9), false), (5, (5, 10), false), (4, (4, 9), true)]
        {
            let before = life(Some((voted, 2)), Some(last));
            let broken = before.broken_by(&old, true);
            assert_eq!(broken.is_some(), is_asked, "{voted}, {last:?}: {broken:?}");
            assert!(before.broken_by(&old, false).is_some());
        }
    }

    #[test]
    fn who_voted_for_one_that_lost_follows_the_one_who_won() {
        let [lost, won] = [1, 2].map(|store| Voted {
            term: 5,
            leader: member(store),
            is_elected: store == 2,
        });
        assert!(lost.is_kept_by(&won));
        assert!(!won.is_kept_by(&lost));
        let another = Voted {
            leader: member(3),
            ..won
        };
        assert!(!won.is_kept_by(&another), "two leaders of one term");
    }

    #[test]
    fn entries_are_kept_unless_they_were_cut_off() {
        let life_of = |last| life(None, Some(last));
        let before = life_of((2, 7));
        before.entry(&log_id(2, 9), before.appended(&log_id(2, 9)));
        assert!(before.broken_by(&life_of((2, 8)), false).is_some());
        assert_eq!(before.broken_by(&life_of((3, 8)), false), None);
        before.cut_begins(Some(log_id(2, 5)));
        assert_eq!(
            before.broken_by(&life_of((2, 9)), false),
            None,
            "it may have begun"
        );
        assert_eq!(before.broken_by(&life_of((2, 5)), false), None, "and ended");
        before.cut_ends(Some(log_id(2, 9)));
        assert!(before.broken_by(&life_of((2, 9)), false).is_some());
        before.appended(&log_id(3, 6));
        assert!(
            before.broken_by(&life_of((2, 9)), false).is_some(),
            "behind (3, 6)"
        );
        before.appended(&log_id(3, 9));
        assert_eq!(before.broken_by(&life_of((3, 9)), false), None);
        assert!(
            before.broken_by(&life_of((2, 9)), false).is_some(),
            "(3, 9) may be lost, and (2, 9) is not back for that"
        );
        before.appended(&log_id(2, 9));
        assert_eq!(before.broken_by(&life_of((2, 9)), false), None);
    }

    #[test]
    fn what_becomes_durable_when_it_was_cut_off_is_no_promise() {
        let before = life(None, Some((1, 3)));
        let cuts = before.appended(&log_id(1, 4));
        before.cut_begins(Some(log_id(1, 2)));
        before.entry(&log_id(1, 4), cuts);
        assert_eq!(before.broken_by(&life(None, Some((1, 2))), false), None);
    }
}
