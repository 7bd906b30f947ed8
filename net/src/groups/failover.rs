//! Finding a group's new leader while a request waits for the old one.
//!
//! When a request is late, or its leader is known to be silent, the client asks the other members to
//! check on the leader (`FindLeader`). They elect another if it is gone, and the waiting requests go
//! there at once.
//!
//! Invariants: one inquiry for each group at a time, however many requests wait; a request is
//! abandoned only for a leader that was found after it was sent.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::{Either, select};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use hedgerow_env::{GroupId, Instant, NodeId};
use hedgerow_protocol::{GroupBody, GroupMember, GroupReply};
use tokio::sync::Notify;

use super::{Attempt, GroupClient};

/// A request that takes longer has its leader checked. A false alarm costs two small calls.
const LATE_AFTER: Duration = Duration::from_millis(150);
/// The next member is asked if none has answered by then: it may hang too, or be unable to win.
const STAGGER: Duration = Duration::from_millis(200);
/// Pause between inquiries about one group.
const INQUIRY_PAUSE: Duration = Duration::from_millis(250);
/// Longer than the default election time-out and an election.
const INQUIRY_TIMEOUT: Duration = Duration::from_secs(3);

/// The inquiries of one client.
#[derive(Default)]
pub(super) struct Inquiries {
    groups: Mutex<BTreeMap<GroupId, Inquiry>>,
    ended: Notify,
}

#[derive(Default)]
struct Inquiry {
    /// No other begins before.
    next: Instant,
    /// The leader last found in place of a silent node, and when.
    found: Option<(GroupMember, Instant)>,
}

impl Inquiries {
    fn groups(&self) -> MutexGuard<'_, BTreeMap<GroupId, Inquiry>> {
        self.groups.lock().expect("no panic under this lock")
    }

    /// Waits for a leader of `group` that is found after `since`, and not on `node`.
    async fn found(&self, group: GroupId, since: Instant, node: Option<NodeId>) -> GroupMember {
        loop {
            let ended = self.ended.notified();
            let found = self.groups().get(&group).and_then(|one| one.found.clone());
            match found {
                Some((leader, at)) if at > since && Some(leader.node) != node => return leader,
                _ => ended.await,
            }
        }
    }
}

impl GroupClient {
    /// Awaits an `attempt` at `node`, and has the node checked while the attempt is late.
    pub(super) async fn watched(
        &self,
        group: GroupId,
        node: Option<NodeId>,
        may_abandon: bool,
        attempt: impl Future<Output = Attempt>,
    ) -> Attempt {
        let Some(node) = node.filter(|_| may_abandon) else {
            return attempt.await;
        };
        let began = self.env.now();
        let overtaken = async {
            self.env.sleep(LATE_AFTER).await;
            loop {
                self.inquire(group, node);
                let found = self.inquiries.found(group, began, Some(node));
                if let Ok(leader) = self.env.timeout(INQUIRY_PAUSE, found).await {
                    return leader;
                }
            }
        };
        match select(pin!(attempt), pin!(overtaken)).await {
            Either::Left((attempt, _)) => attempt,
            Either::Right((leader, _)) => Attempt::Overtaken(leader),
        }
    }

    /// Awaits `pause`, or a new leader of `group`.
    pub(super) async fn unless_leader_found(
        &self,
        group: GroupId,
        pause: impl Future<Output = ()>,
    ) {
        let found = self.inquiries.found(group, self.env.now(), None);
        select(pin!(pause), pin!(found)).await;
    }

    /// Starts an inquiry about the `silent` node, unless the group has had one just now.
    pub(super) fn inquire(&self, group: GroupId, silent: NodeId) {
        {
            let (mut groups, now) = (self.inquiries.groups(), self.env.now());
            let inquiry = groups.entry(group).or_default();
            if now < inquiry.next {
                return;
            }
            inquiry.next = now + INQUIRY_TIMEOUT;
        }
        let client = self.clone();
        self.env.spawn("find-leader", async move {
            let asking = client.find_leader(group, silent);
            let leader = client.env.timeout(INQUIRY_TIMEOUT, asking).await;
            let leader = leader.ok().flatten().filter(|leader| leader.node != silent);
            let now = client.env.now();
            let mut groups = client.inquiries.groups();
            let inquiry = groups.entry(group).or_default();
            inquiry.next = now + INQUIRY_PAUSE;
            if let Some(leader) = leader {
                inquiry.found = Some((leader.clone(), now));
                drop(groups);
                client.directory.set_leader(group, Some(leader));
                client.inquiries.ended.notify_waiters();
            }
        });
    }

    /// The leader that the first of the other members names.
    async fn find_leader(&self, group: GroupId, silent: NodeId) -> Option<GroupMember> {
        let mut others = self.directory.candidates(group, self.env.now());
        others.retain(|peer| peer.node != Some(silent));
        let asked = (0_u32..).zip(&others).map(|(turn, peer)| async move {
            self.env.sleep(STAGGER * turn).await;
            let body = GroupBody::FindLeader { silent };
            self.ask_replica(group, peer, body, INQUIRY_TIMEOUT).await
        });
        let mut replies: FuturesUnordered<_> = asked.collect();
        while let Some(reply) = replies.next().await {
            if let Some(GroupReply::NotLeader {
                leader: Some(leader),
            }) = reply
            {
                return Some(leader);
            }
        }
        None
    }
}
