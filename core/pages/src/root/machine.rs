//! [`RootMachine`]: the commands of one log entry, in order.

use bytes::Bytes;
use hedgerow_protocol::{
    DiskOptions, LEVEL_GUARDS, NewDisk, RootBatch, RootCommand, RootOutcome, decode, encode,
};

use super::listing::Tracked;
use super::tables::{self, Stop};
use super::{
    clients, cluster, disks, keys, leases, lifecycle, options, settings, split, status, verdicts,
};
use crate::state::{Machine, StateError, Update, View, check_level};

/// The state machine of the root group.
#[derive(Debug, Clone, Copy, Default)]
pub struct RootMachine;

impl RootMachine {
    /// Applies `commands` as the log entry at `index`, and answers each.
    ///
    /// # Errors
    /// [`StateError`]: the replica stops.
    pub fn apply_commands(
        state: &mut dyn Update,
        index: u64,
        commands: &[RootCommand],
    ) -> Result<Vec<RootOutcome>, StateError> {
        let mut outcomes = Vec::with_capacity(commands.len());
        for command in commands {
            let mut tracked = Tracked::new(state);
            outcomes.push(match apply_one(&mut tracked, index, command) {
                Ok(outcome) => outcome,
                Err(Stop::Refused(refusal)) => RootOutcome::Refused(refusal),
                Err(Stop::State(error)) => return Err(error),
            });
            tracked.finish(index)?;
        }
        Ok(outcomes)
    }

    /// The feature level that the group's log has committed.
    ///
    /// # Errors
    /// [`StateError`].
    pub fn feature_level(view: &dyn View) -> Result<u16, StateError> {
        tables::feature_level(view)
    }
}

impl Machine for RootMachine {
    fn apply(&self, state: &mut dyn Update, index: u64, batch: &[u8]) -> Result<Bytes, StateError> {
        let RootBatch(commands) = decode(batch).map_err(|error| {
            StateError::Damaged(format!("entry {index} of the root's log: {error}"))
        })?;
        Ok(encode(&Self::apply_commands(state, index, &commands)?))
    }

    fn check_level(&self, state: &dyn View) -> Result<(), StateError> {
        check_level(Self::feature_level(state)?)
    }
}

fn create_disk(
    state: &mut dyn Update,
    index: u64,
    command: &RootCommand,
) -> Result<RootOutcome, Stop> {
    let RootCommand::CreateDisk {
        nonce,
        name,
        size_bytes,
        container_bytes,
        policy,
        description,
    } = command
    else {
        unreachable!("called for this command alone");
    };
    let new = NewDisk {
        nonce: *nonce,
        name: name.clone(),
        size_bytes: *size_bytes,
        container_bytes: *container_bytes,
        policy: policy.clone(),
        description: description.clone(),
        options: DiskOptions::default(),
    };
    disks::create(state, index, &new)
}

/// The commands on a disk's options and clients.
fn apply_options(
    state: &mut dyn Update,
    index: u64,
    command: &RootCommand,
) -> Result<RootOutcome, Stop> {
    match command {
        RootCommand::CreateDiskWithOptions(new) => disks::create(state, index, new),
        RootCommand::SetPolicy(request) => super::policy::set(state, index, request),
        RootCommand::SetDiskOptions {
            disk,
            revision,
            options,
        } => {
            let record = disks::ready(state, *disk)?;
            options::set(state, record, *revision, options)
        }
        RootCommand::ReportClients(report) => clients::report(state, report),
        RootCommand::AdmitClients { disk, clients } => {
            let record = disks::ready(state, *disk)?;
            clients::admit(state, record, clients.as_deref())
        }
        _ => unreachable!("called for these commands alone"),
    }
}

/// The commands on settings and on the life of a node.
fn apply_lifecycle(
    state: &mut dyn Update,
    index: u64,
    command: &RootCommand,
) -> Result<RootOutcome, Stop> {
    match command {
        RootCommand::Join(record) => cluster::join(state, index, record, None),
        RootCommand::JoinAtStart { record, start } => {
            cluster::join(state, index, record, Some(*start))
        }
        RootCommand::SetNodeState {
            node,
            state: node_state,
            reason,
        } => cluster::set_node_state(state, index, *node, *node_state, reason),
        RootCommand::Drain(wish) => cluster::drain(state, index, wish),
        RootCommand::TellDraining { node, reason } => {
            cluster::tell_draining(state, index, *node, reason)
        }
        RootCommand::JudgeNode {
            node,
            seen,
            state: verdict,
            reason,
        } => cluster::judge_node(state, index, *node, (*seen, *verdict), reason),
        RootCommand::SetSettings { revision, settings } => {
            settings::set(state, index, *revision, settings)
        }
        RootCommand::SetMaintenance {
            node,
            seen,
            duration_ms,
        } => lifecycle::set_maintenance(state, index, *node, *seen, *duration_ms),
        RootCommand::RemoveNode { node, seen } => lifecycle::remove(state, index, *node, *seen),
        RootCommand::Judge(verdict) => verdicts::judge(state, index, verdict),
        RootCommand::ReportStores(report) => verdicts::report_stores(state, index, report),
        RootCommand::ReportDrains(report) => lifecycle::report_drains(state, index, report),
        _ => unreachable!("called for these commands alone"),
    }
}

fn apply_resize(state: &mut dyn Update, command: &RootCommand) -> Result<RootOutcome, Stop> {
    match command {
        RootCommand::ResizeDisk { disk, size_bytes } => {
            disks::resize_unseen(state, *disk, *size_bytes)
        }
        RootCommand::Resize {
            disk,
            from_bytes,
            generation,
            size_bytes,
        } => disks::resize(state, *disk, (*from_bytes, *generation), *size_bytes),
        RootCommand::CutDone {
            disk,
            generation,
            end_bytes,
        } => disks::cut_done(state, *disk, *generation, *end_bytes),
        _ => unreachable!("called for these commands alone"),
    }
}

/// The commands on attachments and leases.
fn apply_leases(
    state: &mut dyn Update,
    index: u64,
    command: &RootCommand,
) -> Result<RootOutcome, Stop> {
    match command {
        RootCommand::Attach {
            disk,
            session,
            nonce,
        } => leases::attach(
            state,
            index,
            (*disk, *session, *nonce),
            hedgerow_protocol::DiskState::Ready,
        ),
        RootCommand::Detach { disk, writer } => leases::detach(state, *disk, *writer),
        RootCommand::GrantCompactor { disk } => leases::grant_compactor(state, *disk),
        RootCommand::Renew(session) => leases::renew(state, index, *session),
        RootCommand::ExpireLease {
            session,
            renewed_at,
        } => leases::expire(state, index, *session, *renewed_at),
        RootCommand::FloorApplied {
            disk,
            generation,
            group,
        } => leases::floor_applied(state, *disk, *generation, *group),
        _ => unreachable!("called for these commands alone"),
    }
}

fn apply_one(
    state: &mut dyn Update,
    index: u64,
    command: &RootCommand,
) -> Result<RootOutcome, Stop> {
    match command {
        RootCommand::Initialise {
            cluster,
            nodes,
            members,
        } => cluster::initialise(state, index, *cluster, nodes, members),
        RootCommand::Join(_)
        | RootCommand::JoinAtStart { .. }
        | RootCommand::SetNodeState { .. }
        | RootCommand::Drain(_)
        | RootCommand::TellDraining { .. }
        | RootCommand::JudgeNode { .. }
        | RootCommand::SetSettings { .. }
        | RootCommand::SetMaintenance { .. }
        | RootCommand::RemoveNode { .. }
        | RootCommand::Judge(_)
        | RootCommand::ReportStores(_)
        | RootCommand::ReportDrains(_) => apply_lifecycle(state, index, command),
        RootCommand::ChangeRecord(change) => super::records::change(state, change),
        RootCommand::Audit(command) => super::audit::apply(state, index, command),
        RootCommand::Pair(command) => super::pairs::apply(state, index, command),
        RootCommand::Paths(command) => super::paths::apply(state, index, command),
        RootCommand::Tenancy(command) => super::tenancy::apply(state, index, command),
        RootCommand::Snapshots(command) => super::snapshots::apply(state, index, command),
        RootCommand::Buckets(command) => super::buckets::apply(state, index, command),
        RootCommand::Shares(command) => super::shares::apply(state, command),
        RootCommand::Mirrors(command) => super::mirrors::apply(state, index, command),
        RootCommand::Trash(command) => super::trash::apply(state, index, command),
        RootCommand::Keys(command) => super::key_rings::apply(state, command),
        RootCommand::CreateShards { shards } => cluster::create_shards(state, shards),
        RootCommand::SetGroupMembers(record) => cluster::set_group_members(state, record),
        RootCommand::NextReplica { group, store } => cluster::next_replica(state, *group, *store),
        create @ RootCommand::CreateDisk { .. } => create_disk(state, index, create),
        RootCommand::ResizeDisk { .. }
        | RootCommand::Resize { .. }
        | RootCommand::CutDone { .. } => apply_resize(state, command),
        RootCommand::RenameDisk {
            disk,
            owner,
            revision,
            name,
        } => super::rename::rename(state, *disk, *owner, *revision, name),
        RootCommand::DeleteDisk { disk } => disks::delete(state, index, *disk),
        RootCommand::DiskDropped { disk, group } => disks::dropped(state, index, *disk, *group),
        RootCommand::Attach { .. }
        | RootCommand::Detach { .. }
        | RootCommand::GrantCompactor { .. }
        | RootCommand::Renew(_)
        | RootCommand::ExpireLease { .. }
        | RootCommand::FloorApplied { .. } => apply_leases(state, index, command),
        RootCommand::Finalise { feature_level } => finalise(state, index, *feature_level),
        RootCommand::SplitShard { group, epoch } => split::begin(state, *group, *epoch),
        RootCommand::SplitCopied { group } => split::copied(state, *group),
        RootCommand::ShardOpened { group } => split::opened(state, *group),
        RootCommand::SplitDone { group } => split::done(state, *group),
        RootCommand::CreateDiskWithOptions(_)
        | RootCommand::SetDiskOptions { .. }
        | RootCommand::SetPolicy(_)
        | RootCommand::ReportClients(_)
        | RootCommand::AdmitClients { .. } => apply_options(state, index, command),
    }
}

fn finalise(state: &mut dyn Update, index: u64, level: u16) -> Result<RootOutcome, Stop> {
    check_level(level)?;
    let committed = RootMachine::feature_level(state)?;
    if level > committed {
        super::paths::finalise(state, committed, level)?;
        super::usage::finalise(state, committed, level)?;
        tables::write_number(state, &keys::feature(), u64::from(level))?;
        if status::is_enabled(state)? {
            status::touch(state, index)?;
        }
        if committed < LEVEL_GUARDS && level >= LEVEL_GUARDS {
            // Clones have come and gone unannounced until now.
            status::touch_policies(state, index)?;
        }
    }
    Ok(RootOutcome::Done)
}
