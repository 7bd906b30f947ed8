//! Giving a replica up: its number is retired durably, so that it never votes again; its log and
//! state stay until its group has let it go, and are removed then.
//!
//! Invariants: the retirement is durable before anybody is told; nothing is removed before the
//! group's leader counts the member no more, or a successor starts here.
//! Does not: tell the group (the drivers do).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, MutexGuard};

use hedgerow_disk::journal::{CopyForward, Journal, JournalReadError, StreamTag};
use hedgerow_env::{AbortOnDrop, Env, GroupId, ReplicaNumber, event};
use hedgerow_protocol::{GroupMember, MemberId};
use tokio::sync::mpsc;

use super::supervisor::Supervisor;
use crate::raft::host::stop;
use crate::raft::host_config::HostError;
use crate::raft::registry::{Key, ReplicaRecord};
use crate::store::state_names::state_name;

/// A retired replica that its group may still count as a member.
pub(crate) struct Departing {
    member: MemberId,
    _copying: AbortOnDrop,
}

impl Supervisor {
    pub(crate) fn all_departing(&self) -> MutexGuard<'_, BTreeMap<GroupId, Departing>> {
        self.departing.lock().expect("no panic under this lock")
    }

    /// This store's member under `replica`. Peers know its address by the topology.
    pub(crate) fn own_member(&self, replica: ReplicaNumber) -> GroupMember {
        GroupMember {
            member: MemberId {
                store: self.host.store,
                replica,
            },
            node: self.host.node,
            address: String::new(),
        }
    }

    /// Writes damaged registrations again: their headers say all that matters.
    pub(crate) async fn register_again(&self, lost: BTreeSet<Key>) -> Result<(), HostError> {
        // In ascending order, so that the newest of a group stands in the end.
        for key in lost {
            let record = ReplicaRecord {
                group: key.group,
                member: self.own_member(key.replica),
                retired: key.retired,
            };
            self.host.registry.write(record).await?;
        }
        Ok(())
    }

    /// Retires a replica that does not run; durable on return.
    pub(crate) async fn condemn(
        &self,
        group: GroupId,
        me: GroupMember,
        reason: String,
    ) -> Result<(), HostError> {
        let member = me.member;
        let record = ReplicaRecord {
            group,
            member: me,
            retired: true,
        };
        self.host.registry.write(record).await?;
        self.report_damage(group, member, reason, true);
        self.depart(group, member);
        Ok(())
    }

    /// Retires a replica that waits with its log.
    pub(super) async fn retire_waiting(&self, group: GroupId, me: GroupMember, reason: String) {
        let member = me.member;
        self.all_healing().remove(&group);
        if let Err(error) = self.condemn(group, me, reason).await {
            self.report_damage(group, member, error.to_string(), true);
        }
    }

    /// Stops the replica `member` of `group` and retires it.
    pub(crate) async fn condemn_running(
        self: &Arc<Self>,
        group: GroupId,
        member: MemberId,
        reason: String,
    ) {
        let _changing = self.host.changing.lock().await;
        let found = self.host.running(group);
        let Some(replica) = found.filter(|replica| replica.me.member == member) else {
            return;
        };
        self.host.all_running().remove(&group);
        let me = replica.me.clone();
        stop(replica).await;
        if let Err(error) = self.condemn(group, me, reason).await {
            // It stays stopped; the next start meets the damage again.
            self.report_damage(group, member, error.to_string(), true);
        }
    }

    /// Stops the replica `member`, which its group has removed, retires its number and frees its
    /// log and state.
    pub(crate) async fn leave(&self, group: GroupId, member: MemberId) -> Result<(), HostError> {
        let _changing = self.host.changing.lock().await;
        let found = self.host.running(group);
        let Some(replica) = found.filter(|replica| replica.me.member == member) else {
            return Ok(());
        };
        // Durable first: if this fails the replica runs on, and the caller tries again.
        let record = ReplicaRecord {
            group,
            member: replica.me.clone(),
            retired: true,
        };
        self.host.registry.write(record).await?;
        self.host.all_running().remove(&group);
        stop(replica).await;
        event!(
            self.env,
            Info,
            "raft",
            "{group}: {member} has left the group"
        );
        self.depart(group, member);
        self.forget(group, member).await
    }

    /// Keeps what a retired replica has left until [`Self::forget`].
    pub(crate) fn depart(&self, group: GroupId, member: MemberId) {
        self.all_unjudged().remove(&group);
        let requests = self
            .host
            .journal
            .copy_forward_requests(StreamTag::raft(group));
        let copying = copy_as_is(self.env.clone(), self.host.journal.clone(), requests);
        let copying = self.env.spawn("raft-departing", copying);
        let departing = Departing {
            member,
            _copying: copying.abort_on_drop(),
        };
        self.all_departing().insert(group, departing);
    }

    /// Removes what the retired replica `member` has left. Harmless when it is gone.
    pub(crate) async fn forget(&self, group: GroupId, member: MemberId) -> Result<(), HostError> {
        let is_there = |departing: &Departing| departing.member == member;
        if !self.all_departing().get(&group).is_some_and(is_there) {
            return Ok(());
        }
        self.all_departing().remove(&group);
        self.all_damaged().remove(&group);
        self.host.journal.release_stream(StreamTag::raft(group));
        let name = state_name(group, member.replica);
        Ok(self
            .host
            .remove_states(|found| found.starts_with(&name))
            .await?)
    }
}

/// Copies the records of a retired replica out of segments that the journal wants to free.
async fn copy_as_is(env: Env, journal: Journal, mut requests: mpsc::Receiver<CopyForward>) {
    while let Some(request) = requests.recv().await {
        for position in request.positions {
            let copied = async {
                match journal.read(position).await {
                    Ok(record) => {
                        let receipt = journal.append_when_ready(record).await;
                        let receipt = receipt.map_err(|error| error.to_string())?;
                        receipt.durable().await.map_err(|error| error.to_string())
                    }
                    // Nothing that anybody could still use.
                    Err(JournalReadError::Missing(_) | JournalReadError::Damaged(_)) => Ok(()),
                    Err(error) => Err(error.to_string()),
                }
            };
            match copied.await {
                Ok(()) => journal.release(position),
                Err(error) => event!(env, Warn, "raft", "copying what was left: {error}"),
            }
        }
    }
}
