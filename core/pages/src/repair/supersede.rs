//! Replaces a node's replicas by those of a recovered cluster, before its host starts.
//!
//! Invariants: no former replica runs again; its state's files stay, under other names, until the
//! recovery is finished; every step may be repeated.

use std::collections::BTreeSet;

use hedgerow_disk::journal::{Class, Journal, Record, RecoveredRecord, StreamTag};
use hedgerow_disk::{Recovery, descriptors};
use hedgerow_env::{GroupId, ReplicaNumber};
use hedgerow_protocol::{GroupMember, RecoveryRecord, decode};

use super::draft::{StateFiles, founding_log_id};
use crate::log::record::Body;
use crate::raft::host_config::HostError;
use crate::raft::registry::{Key, REGISTRY_STREAM, ReplicaRecord};
use crate::raft_types::Vote;
use crate::store::state_names::{STATE_SUFFIX, state_name};

/// Takes the place of [`STATE_SUFFIX`] in the names of a former cluster's files.
const FORMER_SUFFIX: &str = ".former";

/// Retires every replica of the system store, and registers the new ones if this node is the
/// coordinator. `own` has the node's system store, and the new replica number.
///
/// # Errors
/// [`HostError`]: the disk has failed.
pub async fn supersede(
    files: &StateFiles,
    (journal, found): (&Journal, &mut Recovery),
    own: &GroupMember,
    record: &RecoveryRecord,
) -> Result<(), HostError> {
    let is_coordinator = own.member == record.coordinator.member;
    let founded = BTreeSet::from_iter(record.groups.iter().copied().filter(|_| is_coordinator));
    rename_former(files, &founded, own.member.replica).await?;
    let mut records = Vec::new();
    for group in former_groups(found).union(&founded).copied() {
        let (mut member, retired) = (own.clone(), !founded.contains(&group));
        let replica = member.member.replica;
        if retired {
            // Above every former number, so that it also wins over a damaged registration.
            member.member.replica = ReplicaNumber(replica.0 - 1);
        } else {
            // A log without records would be taken for one that damage has wiped out.
            records.push(Body::Vote(Vote::new(0, own.member)).record(group, replica, 0));
            records.push(Body::Purge(founding_log_id(record.index)).record(group, replica, 1));
        }
        let registration = ReplicaRecord {
            group,
            member,
            retired,
        };
        records.push(registration.record());
    }
    for record in records {
        append(journal, found, record).await?;
    }
    Ok(())
}

/// Appends `record` durably, and adds it to what the journal's recovery has found.
async fn append(journal: &Journal, found: &mut Recovery, record: Record) -> Result<(), HostError> {
    let stream = found.control.entry(record.stream).or_default();
    if stream.iter().any(|known| known.record == record) {
        return Ok(());
    }
    let failed = |error: &dyn std::fmt::Display| HostError::Journal(error.to_string());
    let receipt = journal.append_when_ready(record.clone()).await;
    let receipt = receipt.map_err(|error| failed(&error))?;
    let position = receipt.position();
    receipt.durable().await.map_err(|error| failed(&error))?;
    stream.push(RecoveredRecord {
        position,
        record,
        class: Class::Control,
    });
    Ok(())
}

/// Every group of which the journal has a trace.
fn former_groups(found: &Recovery) -> BTreeSet<GroupId> {
    let logs = found
        .control
        .keys()
        .filter(|it| it.kind == StreamTag::RAFT_KIND);
    let logs = logs.filter_map(|stream| u32::try_from(stream.id).ok().map(GroupId));
    let registered = found.control.get(&REGISTRY_STREAM).into_iter().flatten();
    let registered = registered.filter_map(|it| decode::<ReplicaRecord>(&it.record.payload).ok());
    let damaged = found.damaged.iter().flat_map(|range| &range.records);
    let damaged = damaged.filter(|copy| copy.stream == REGISTRY_STREAM);
    let damaged = damaged.filter_map(|copy| Key::decode(&copy.header));
    logs.chain(registered.map(|record| record.group))
        .chain(damaged.map(|key| key.group))
        .collect()
}

async fn rename_former(
    files: &StateFiles,
    founded: &BTreeSet<GroupId>,
    replica: ReplicaNumber,
) -> Result<(), HostError> {
    let (env, directory) = (&files.env, &files.directory);
    let new = Vec::from_iter(founded.iter().map(|group| state_name(*group, replica)));
    for name in descriptors::list(env, directory).await? {
        if name.contains(STATE_SUFFIX) && !new.iter().any(|own| name.starts_with(own)) {
            let former = name.replacen(STATE_SUFFIX, FORMER_SUFFIX, 1);
            let [from, to] = [name, former].map(|name| format!("{directory}/{name}"));
            env.disk_handle().rename(&from, &to).await?;
        }
    }
    Ok(descriptors::sync_directory(env, directory).await?)
}

/// Removes the states that [`supersede`] has kept.
///
/// # Errors
/// [`HostError`]: the disk has failed.
pub async fn remove_former_states(files: &StateFiles) -> Result<(), HostError> {
    files.remove(|name| name.contains(FORMER_SUFFIX)).await
}
