//! [`Salvage`]: the replicas of a node in recovery mode, each with its whole log applied.
//!
//! The commit index is not stored, and an entry that was not committed had an unknown outcome, so every
//! entry may count.
//!
//! Invariants: entries are applied in memory, so no replica changes; none votes or acknowledges anything.

use std::collections::BTreeMap;
use std::sync::Arc;

use hedgerow_disk::Recovery;
use hedgerow_disk::journal::{DamagedRange, Journal, RecoveredRecord, StreamTag};
use hedgerow_disk::sorted::Direction;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{GroupId, event};
use hedgerow_net::GroupName;
use hedgerow_protocol::{MemberId, MetadataRows, NodeRecord, ROOT_GROUP, SurvivingReplica};
use openraft::EntryPayload;

use super::draft::StateFiles;
use super::dump::{page, position_of};
use crate::log::core::Found;
use crate::log::recovery::recover_log;
use crate::raft::host_config::HostError;
use crate::raft::registry::{REGISTRY_STREAM, Registry, ReplicaRecord};
use crate::raft_types::{Entry, Membership};
use crate::root::RootMachine;
use crate::shard::ShardMachine;
use crate::state::{Machine, StateError, View};
use crate::store::state_store::StateStore;

/// What can be read of a node's replicas.
pub struct Salvage {
    files: StateFiles,
    replicas: BTreeMap<GroupId, (SurvivingReplica, Arc<StateStore>)>,
}

impl Salvage {
    /// Opens every replica that the system store has registered. One that cannot be read is logged and
    /// left out.
    pub async fn open(files: StateFiles, journal: Journal, mut found: Recovery) -> Self {
        let records = found.control.remove(&REGISTRY_STREAM).unwrap_or_default();
        let (registry, _) = Registry::recover(journal, records, &found.damaged);
        let mut replicas = BTreeMap::new();
        for record in registry.records() {
            let group = record.group;
            let log = found.control.remove(&StreamTag::raft(group));
            match open_replica(&files, record, log.unwrap_or_default(), &found.damaged).await {
                Ok(replica) => replicas.extend(replica.map(|replica| (group, replica))),
                Err(error) => event!(files.env, Warn, "raft", "{group} is left out: {error}"),
            }
        }
        Self { files, replicas }
    }

    /// The replicas in which no damage has been found.
    #[must_use]
    pub fn replicas(&self) -> Vec<SurvivingReplica> {
        let sound = self.replicas.values().filter(|it| !it.1.is_damaged());
        sound.map(|(replica, _)| replica.clone()).collect()
    }

    async fn read<T: Send + 'static>(
        &self,
        group: GroupId,
        job: impl FnOnce(&dyn View) -> Result<T, StateError> + Send + 'static,
    ) -> Result<T, StateError> {
        let absent = || StateError::Stopped(format!("{} has no replica here", GroupName(group)));
        let store = Arc::clone(&self.replicas.get(&group).ok_or_else(absent)?.1);
        let look = move || store.look(|view, _| job(view?));
        self.files.env.blocking("pages-salvage", look).await
    }

    /// A page of the rows of `group`.
    ///
    /// # Errors
    /// [`StateError`].
    pub async fn rows(&self, group: GroupId, from: Vec<u8>) -> Result<MetadataRows, StateError> {
        self.read(group, move |view| page(view, &from)).await
    }

    /// The nodes that its replica of the root lists, if it has one.
    pub async fn nodes(&self) -> Vec<NodeRecord> {
        let topology = self.read(ROOT_GROUP, crate::root::query::topology).await;
        topology.unwrap_or_default().nodes
    }
}

fn voter_sets(membership: &Membership) -> impl Iterator<Item = Vec<MemberId>> + '_ {
    let sets = membership.get_joint_config().iter();
    sets.map(|voters| voters.iter().copied().collect())
}

/// `None` if it has nothing.
async fn open_replica(
    files: &StateFiles,
    record: ReplicaRecord,
    found: Vec<RecoveredRecord>,
    damaged: &[DamagedRange],
) -> Result<Option<(SurvivingReplica, Arc<StateStore>)>, HostError> {
    let (group, member) = (record.group, record.member.member);
    let store = Arc::new(files.open(group, member.replica).await?);
    let applied = store.applied();
    let judged = recover_log(
        group,
        member.replica,
        found,
        damaged,
        usize::MAX,
        applied.log_id,
    );
    let (mut entries, mut last) = (Vec::<Entry>::new(), applied.log_id);
    let mut is_intact = judged.is_ok() && !record.retired;
    if let Ok(judged) = judged {
        let first = last.map_or(0, |log_id| log_id.index + 1);
        for (index, found) in (first..).zip(judged.core.read(first, u64::MAX, usize::MAX)) {
            match found {
                Found::Entry(entry) if entry.log_id.index == index && last < Some(entry.log_id) => {
                    last = Some(entry.log_id);
                    entries.push(entry);
                }
                _ => break,
            }
        }
        is_intact &= judged.core.last() <= last;
    }
    let mut voters = Vec::from_iter(voter_sets(applied.membership.membership()));
    for entry in &entries {
        if let EntryPayload::Membership(membership) = &entry.payload {
            voters.extend(voter_sets(membership));
        }
    }
    if active(Mutant::RecoveryIgnoresLog) {
        entries.clear();
    }
    let state = Arc::clone(&store);
    let apply = move || {
        let machine: &dyn Machine = match group {
            ROOT_GROUP => &RootMachine,
            _ => &ShardMachine,
        };
        state.look(|view, _| machine.check_level(view?))?;
        // A damaged state must be left out now, or a run would choose it and then fail.
        let committed = state.view()?;
        let mut rows = committed.reading.rows(&[], None, Direction::Ascending)?;
        rows.try_for_each(|row| row.map(drop))?;
        state.apply_in_memory(&entries, machine)
    };
    files.env.blocking("pages-salvage", apply).await?;
    Ok(last.map(|last| {
        let replica = SurvivingReplica {
            group,
            member,
            position: position_of(&last),
            is_intact,
            voters,
        };
        (replica, store)
    }))
}
