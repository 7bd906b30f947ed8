//! Log matching and state machine safety of Raft, from every entry that any replica appends or applies: entries of one
//! place and term say the same in every log, and what one replica has applied at a place no other applies otherwise.
//!
//! The second is what leader completeness is for: a leader that lacked a committed entry would commit another one in
//! its place, or lack it for good, which [`replicas`](super::replicas) sees in the end.
//!
//! Does not: hold where a voter may have forgotten the last that it said ([`electorates`](crate::view::electorates)).

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Mutex;

use hedgerow_env::GroupId;
use hedgerow_pages::log::{SeenEntry, Steps};

use crate::failure::Failure;
use crate::view::ReadOnlyCluster;
use crate::world::Left;

const ORACLE: &str = "logs";

/// What was seen first.
#[derive(Debug, Default)]
struct Seen {
    /// What the entry of each place and term says.
    appended: BTreeMap<(GroupId, u64, u64), u64>,
    /// What was applied at each place.
    applied: BTreeMap<(GroupId, u64), SeenEntry>,
}

/// Every entry of a run.
#[derive(Debug, Default)]
pub struct Logs(Mutex<Seen>);

impl Logs {
    /// Looks at what replicas have left since the last look.
    ///
    /// # Errors
    /// Two replicas hold different entries where they must be the same.
    pub fn look(&self, left: &[Left], cluster: &ReadOnlyCluster) -> Result<(), Failure> {
        let mut seen = self.0.lock().expect("no panic under this lock");
        for (node, left) in left {
            let Some(steps) = left.downcast_ref::<Steps>() else {
                continue;
            };
            if !cluster.remembers(steps.group) {
                continue;
            }
            if let Err(text) = seen.take(steps) {
                let text = format!(
                    "the replicas of Raft group {} diverged: node {node} {text}",
                    steps.group
                );
                return Err(Failure::correctness(ORACLE, text));
            }
        }
        Ok(())
    }
}

impl Seen {
    fn take(&mut self, steps: &Steps) -> Result<(), String> {
        for entry in &steps.entries {
            let SeenEntry {
                term,
                index,
                checksum,
            } = *entry;
            let first = self.appended.entry((steps.group, index, term));
            if *first.or_insert(checksum) != checksum {
                return Err(format!(
                    "appended entry {index} of term {term} with other contents than another \
                     replica"
                ));
            }
            if !steps.are_applied {
                continue;
            }
            match self.applied.entry((steps.group, index)) {
                Entry::Vacant(place) => drop(place.insert(*entry)),
                Entry::Occupied(place) if place.get() == entry => {}
                Entry::Occupied(place) => {
                    let other = place.get().term;
                    return Err(format!(
                        "applied an entry of term {term} at index {index}, where another replica \
                         applied a different entry, of term {other}"
                    ));
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_one_replica_applied_no_other_replaces() {
        let mut seen = Seen::default();
        let mut take = |are_applied, index, term, checksum| {
            seen.take(&Steps {
                group: GroupId(1),
                are_applied,
                entries: vec![SeenEntry {
                    term,
                    index,
                    checksum,
                }],
            })
        };
        take(false, 5, 1, 7).unwrap();
        take(false, 5, 2, 8).unwrap();
        take(true, 5, 2, 8).unwrap();
        take(true, 5, 2, 8).unwrap();
        assert!(
            take(true, 5, 1, 7).is_err(),
            "cut off, and applied all the same"
        );
        assert!(
            take(false, 5, 2, 9).is_err(),
            "another entry of the same term and place"
        );
    }
}
