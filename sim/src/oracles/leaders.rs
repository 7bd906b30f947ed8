//! Election safety of Raft: a group has one leader in a term at most, whoever is asked, whenever.
//!
//! Does not: hold where a voter may have forgotten the last that it said ([`electorates`](crate::view::electorates)).

use std::collections::BTreeMap;
use std::sync::Mutex;

use hedgerow_env::GroupId;
use hedgerow_protocol::MemberId;

use crate::failure::Failure;
use crate::view::ReadOnlyCluster;

const ORACLE: &str = "leaders";

/// The leader of each term that some replica knew.
#[derive(Debug, Default)]
pub struct Leaders(Mutex<BTreeMap<(GroupId, u64), MemberId>>);

impl Leaders {
    /// Asks every replica that runs.
    ///
    /// # Errors
    /// Two leaders of one term.
    pub fn look(&self, cluster: &ReadOnlyCluster) -> Result<(), Failure> {
        for (index, node) in cluster.nodes() {
            for replica in node.replicas() {
                if !cluster.remembers(replica.group()) {
                    continue;
                }
                let known = replica.leadership();
                if let Some(leader) = known.leader {
                    let place = (replica.group(), known.term);
                    self.note(place, leader.member).map_err(|other| {
                        let (group, term) = place;
                        let text = format!(
                            "Raft group {group} has two leaders in term {term}: {other}, and \
                             according to node {index}, {}",
                            leader.member
                        );
                        Failure::correctness(ORACLE, text)
                    })?;
                }
            }
        }
        Ok(())
    }

    /// Answers the other leader of that term, if there is one.
    fn note(&self, place: (GroupId, u64), leader: MemberId) -> Result<(), MemberId> {
        let mut leaders = self.0.lock().expect("no panic under this lock");
        let first = *leaders.entry(place).or_insert(leader);
        if first == leader { Ok(()) } else { Err(first) }
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_env::StoreId;

    use super::*;

    #[test]
    fn another_leader_of_the_same_group_and_term_is_one_too_many() {
        let leaders = Leaders::default();
        let member = |store| MemberId {
            store: StoreId(store),
            ..MemberId::default()
        };
        let note = |group, term, store| leaders.note((GroupId(group), term), member(store));
        note(1, 1, 1).unwrap();
        note(1, 1, 1).unwrap();
        note(1, 2, 2).unwrap();
        note(2, 1, 2).unwrap();
        assert_eq!(note(1, 1, 2), Err(member(1)));
    }
}
