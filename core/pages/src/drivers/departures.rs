//! Frees the replicas of this node that their groups have removed. Raft does not tell a removed
//! member, and its node may have been down.
//!
//! Invariant: the table only raises the question. A replica is deleted when its group's leader has
//! confirmed with a majority that it is no member, and nothing has reached it meanwhile.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use hedgerow_env::{GroupId, Instant};
use hedgerow_protocol::MemberId;

use super::Drivers;

/// How long the table must omit a replica before its group is asked, and between two questions. A
/// replica that was started to join is a learner by then.
const PATIENCE: Duration = Duration::from_secs(10);
/// One question to a leader.
const ASK_TIMEOUT: Duration = Duration::from_secs(3);
/// Groups asked at once.
const QUESTIONS: usize = 64;

impl Drivers {
    pub(super) async fn departures(self) {
        let mut due = BTreeMap::<(GroupId, MemberId), Instant>::new();
        loop {
            self.env.sleep(self.config.round).await;
            let (unlisted, now) = (self.unlisted(), self.env.now());
            due.retain(|known, _| unlisted.contains(known));
            let mut asked = Vec::new();
            for known in unlisted {
                let next = due.entry(known).or_insert(now + PATIENCE);
                if *next <= now && asked.len() < QUESTIONS {
                    *next = now + PATIENCE;
                    asked.push(self.leave_if_removed(known.0, known.1));
                }
            }
            join_all(asked).await;
        }
    }

    /// The running replicas whose groups the table lists without them.
    fn unlisted(&self) -> Vec<(GroupId, MemberId)> {
        if !self.is_migrated() {
            return Vec::new();
        }
        let table = self.client.directory().table();
        let unlisted = |group| {
            let own = self.replicas.replica(group)?.member();
            let mut members = table.group(group)?.members.iter();
            members.all(|one| one.member != own).then_some((group, own))
        };
        let groups = self.replicas.groups().into_iter();
        groups.filter_map(unlisted).collect()
    }

    async fn leave_if_removed(&self, group: GroupId, member: MemberId) {
        let standing = || {
            let replica = self.replicas.replica(group)?;
            Some((replica.applied_index(), replica.leadership().members))
        };
        let before = standing();
        let members = self.client.members(group, ASK_TIMEOUT).await;
        if members.is_ok_and(|members| !members.contains(&member)) && standing() == before {
            self.replicas.leave(group, member).await;
        }
    }
}
