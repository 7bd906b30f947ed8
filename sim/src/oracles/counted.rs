//! A metadata replica that the cluster counts has the entries that it is counted for.
//!
//! The cluster counts a replica when its leader notes an acknowledgement, when it becomes a voter,
//! and when a maintenance is granted to another node. What a replica has is taken from its own log
//! and state, never from its leader.
//!
//! Does not: judge a replica whose disk may be damaged. A repair copies entries and states from its
//! peers, and its leader may not know yet what it has lost.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use hedgerow_env::{GroupId, NodeId};
use hedgerow_pages::GroupReplica;
use hedgerow_pages::log::{Promises, Promotion, ReplicaLife, SnapshotInstall, Steps};
use hedgerow_protocol::MemberId;

use crate::failure::Failure;
use crate::view::ReadOnlyCluster;
use crate::world::{Left, NodeIndex};

const ORACLE: &str = "counted";
/// A voter that lacks more committed entries than one message has is behind.
const IN_FLIGHT_ENTRIES: u64 = 256;

type Replicas = BTreeMap<(GroupId, MemberId), Arc<dyn GroupReplica>>;

/// How far every replica of a run has got.
#[derive(Debug, Default)]
pub(crate) struct Counted(Mutex<Seen>);

#[derive(Debug, Default)]
struct Seen {
    /// The replica that each node has started last for each group.
    started: BTreeMap<(NodeIndex, GroupId), MemberId>,
    progress: BTreeMap<(GroupId, MemberId), Progress>,
}

/// The indexes never fall, so a leader that has not heard of a truncation is not blamed.
#[derive(Debug, Default)]
struct Progress {
    node: Option<NodeIndex>,
    /// The last entry that it has appended or applied.
    received: u64,
    /// The last entry of a snapshot that it has installed.
    installed: u64,
    /// What its latest incarnation has made durable.
    promises: Option<Arc<Promises>>,
}

impl Progress {
    fn reached(&self) -> u64 {
        self.received.max(self.installed)
    }

    fn durable(&self) -> u64 {
        let in_log = self.promises.as_ref().map_or(0, |it| it.durable_index());
        in_log.max(self.installed)
    }
}

impl Counted {
    fn seen(&self) -> MutexGuard<'_, Seen> {
        self.0.lock().expect("no panic under this lock")
    }

    /// Judges the promotions among what nodes have `left`, and what the leaders count now.
    pub(crate) fn look(&self, left: &[Left], cluster: &ReadOnlyCluster) -> Result<(), Failure> {
        let mut seen = self.seen();
        let is_sound = |node| !cluster.may_look_damaged(node);
        let wrong = |text| Failure::correctness(ORACLE, text);
        for left in left {
            seen.note(left);
            if let Some(it) = left.1.downcast_ref::<Promotion>() {
                let judged =
                    seen.check_promotion((it.group, it.learner), it.membership_index, is_sound);
                judged.map_err(wrong)?;
            }
        }
        let replicas = running_replicas(cluster);
        seen.check_followers(&replicas, is_sound).map_err(wrong)
    }

    /// Judges a maintenance that was granted just now. Each voter on the `counted` nodes runs, and
    /// is not behind what was `committed` before the request. Call [`Self::look`] first.
    pub(crate) fn check_voters(
        &self,
        cluster: &ReadOnlyCluster,
        committed: &BTreeMap<GroupId, u64>,
        counted: impl Fn(NodeId) -> bool,
    ) -> Result<(), Failure> {
        let (seen, replicas) = (self.seen(), running_replicas(cluster));
        for (group, committed) in committed {
            let own = replicas.values().filter(|it| it.group() == *group);
            let leaders = own.map(|it| it.leadership()).filter(|it| it.is_leader);
            let Some(known) = leaders.max_by_key(|it| it.term) else {
                continue;
            };
            let voters = known.changes_to.as_ref().unwrap_or(&known.voters);
            let members = known.members.iter();
            for voter in members.filter(|it| voters.contains(&it.member) && counted(it.node)) {
                let key = (*group, voter.member);
                let durable = seen.progress.get(&key).map_or(0, Progress::durable);
                let lack = if !replicas.contains_key(&key) {
                    "does not run".to_owned()
                } else if durable + IN_FLIGHT_ENTRIES < *committed {
                    format!("has only {durable} of {committed} committed entries")
                } else {
                    continue;
                };
                let (member, address) = (voter.member, &voter.address);
                let text = format!(
                    "the cluster counts on the voter {member} of Raft group {group} at {address}, \
                     which {lack}"
                );
                return Err(Failure::correctness(ORACLE, text));
            }
        }
        Ok(())
    }
}

/// The last entry of each group that some replica knows to be committed.
pub(crate) fn commit_indexes(cluster: &ReadOnlyCluster) -> BTreeMap<GroupId, u64> {
    let mut committed = BTreeMap::<GroupId, u64>::new();
    for ((group, _), replica) in running_replicas(cluster) {
        let index = committed.entry(group).or_default();
        *index = replica.commit_index().max(*index);
    }
    committed
}

fn running_replicas(cluster: &ReadOnlyCluster) -> Replicas {
    let nodes = cluster.nodes().into_iter();
    let replicas = nodes.flat_map(|(_, node)| node.replicas());
    replicas.map(|it| ((it.group(), it.member()), it)).collect()
}

impl Seen {
    fn note(&mut self, (node, left): &Left) {
        if let Some(life) = left.downcast_ref::<ReplicaLife>() {
            self.started.insert((*node, life.group), life.member);
            let progress = self.progress.entry((life.group, life.member)).or_default();
            (progress.node, progress.promises) = (Some(*node), Some(Arc::clone(&life.promises)));
        } else if let Some(steps) = left.downcast_ref::<Steps>()
            && let Some(last) = steps.entries.last()
            && let Some(progress) = self.progress_at(*node, steps.group)
        {
            progress.received = progress.received.max(last.index);
        } else if let Some(install) = left.downcast_ref::<SnapshotInstall>()
            && let Some(progress) = self.progress_at(*node, install.group)
        {
            progress.installed = progress.installed.max(install.index);
        }
    }

    fn progress_at(&mut self, node: NodeIndex, group: GroupId) -> Option<&mut Progress> {
        let member = self.started.get(&(node, group))?;
        self.progress.get_mut(&(group, *member))
    }

    /// A learner becomes a voter only when it has the log up to the entry that made it a learner.
    fn check_promotion(
        &self,
        (group, learner): (GroupId, MemberId),
        membership_index: u64,
        is_sound: impl Fn(NodeIndex) -> bool,
    ) -> Result<(), String> {
        let progress = self.progress.get(&(group, learner));
        let reached = progress.map_or(0, Progress::reached);
        if reached >= membership_index || !progress.and_then(|it| it.node).is_none_or(is_sound) {
            return Ok(());
        }
        Err(format!(
            "the learner {learner} of Raft group {group} became a voter with only {reached} of at \
             least {membership_index} entries"
        ))
    }

    /// No leader counts a follower for an entry that the follower has never had.
    fn check_followers(
        &self,
        replicas: &Replicas,
        is_sound: impl Fn(NodeIndex) -> bool,
    ) -> Result<(), String> {
        for ((group, leader), replica) in replicas {
            for follower in replica.followers() {
                let (member, matched) = (follower.member, follower.matched);
                let key = (*group, member);
                let Some((own, progress)) = replicas.get(&key).zip(self.progress.get(&key)) else {
                    continue;
                };
                // A replica that disaster recovery has made begins with a log and a state.
                let reached = (progress.reached().max(progress.durable())).max(own.applied_index());
                if reached < matched && progress.node.is_none_or(&is_sound) {
                    return Err(format!(
                        "the leader {leader} of Raft group {group} counts {member} for {matched} \
                         entries, though it has only {reached}"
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
    fn a_new_voter_has_its_entries_by_the_log_or_by_a_snapshot_unless_its_disk_is_damaged() {
        let key = (GroupId(1), MemberId::default());
        let is_right = |received, installed, is_sound| {
            let progress = Progress {
                node: Some(NodeIndex(0)),
                received,
                installed,
                promises: None,
            };
            let seen = Seen {
                progress: [(key, progress)].into(),
                ..Seen::default()
            };
            seen.check_promotion(key, 10, |_| is_sound).is_ok()
        };
        assert!(is_right(10, 0, true));
        assert!(is_right(0, 10, true));
        assert!(!is_right(9, 9, true));
        assert!(is_right(9, 9, false));
    }
}
