//! What a recovery does to the copy of the root's state, outside any log (docs/protocol/recovery.md).
//!
//! Invariants: no id or generation that the former cluster may have handed out is handed out again; work
//! that a shard may have missed is pending again, for the usual drivers.

use std::collections::{BTreeMap, BTreeSet};

use hedgerow_env::{
    ClusterId, FamilyId, GroupId, NodeId, StoreId, TenantId, VirtualDiskId, WriterId,
};
use hedgerow_protocol::{
    DiskRecord, DiskState, Encryption, GroupRecord, KeyQuery, LayerView, NodeRecord,
    OLDEST_SERVING_LEVEL, Policy, RemovedNode, RootCommand, SettingsRow, ShardTable, encode,
};

use super::keys::{self, Counter};
use super::listing::Tracked;
use super::snapshots::{self, PENDING_PRUNE, PENDING_REVERT, reclaim};
use super::tables::{self, Stop};
use super::{RootMachine, clients, cluster, disks, key_rings, leases, lifecycle, options, query};
use super::{shares, status};
use crate::fields::Put;
use crate::shard::recovery::{DiskRules, Traces};
use crate::state::{StateError, Update, View};

/// Writer ids must stay below 2^40, so this allows 4,000 recoveries.
const WRITER_JUMP: u64 = 1 << 28;
/// For the ids of disks, families, layers and tenants, and for generations.
const JUMP: u64 = 1 << 16;

/// What a recovery reads of the root before it changes anything.
pub(crate) struct Outline {
    pub(crate) table: ShardTable,
    pub(crate) nodes: Vec<NodeRecord>,
    pub(crate) removed: Vec<RemovedNode>,
    /// The highest replica number that any group was given.
    pub(crate) highest_replica: u64,
    /// The root's feature level, raised to that of a migration: a recovery writes the rows of that level.
    pub(crate) least_level: u16,
}

/// `None` if the cluster was never founded.
pub(crate) fn outline(view: &dyn View) -> Result<Option<Outline>, StateError> {
    if tables::cluster(view)?.is_none() {
        return Ok(None);
    }
    let mut highest_replica = 0;
    for (_, value) in tables::rows(view, &keys::kind(keys::REPLICA))? {
        highest_replica = tables::number(&value)?.max(highest_replica);
    }
    Ok(Some(Outline {
        table: tables::table(view)?,
        nodes: tables::nodes(view)?,
        removed: status::read(view)?.removed,
        highest_replica,
        least_level: tables::feature_level(view)?.max(OLDEST_SERVING_LEVEL),
    }))
}

/// The new cluster.
pub(crate) struct Founding {
    pub(crate) cluster: ClusterId,
    /// Its epoch is the former one.
    pub(crate) table: ShardTable,
    pub(crate) survivors: Vec<NodeRecord>,
    /// Whether every group has every committed entry.
    pub(crate) is_complete: bool,
    /// At least that of every surviving state.
    pub(crate) feature_level: u16,
}

/// A disk that the new cluster keeps, also if only for its clones.
pub(crate) struct KeptDisk {
    pub(crate) rules: DiskRules,
    pub(crate) chain: Vec<LayerView>,
    pub(crate) kind: &'static str,
    /// The chain of each of its snapshots.
    pub(crate) snapshots: Vec<Vec<LayerView>>,
    /// Nothing has ever had it attached.
    pub(crate) is_unused: bool,
    /// It is encrypted, and the root has missed its keys.
    pub(crate) lacks_keys: bool,
}

/// What [`refound`] has made of the disks.
#[derive(Default)]
pub(crate) struct Refounded {
    pub(crate) disks: BTreeMap<VirtualDiskId, KeptDisk>,
    /// The names of the disks and snapshots whose deletion only a shard knew of.
    pub(crate) deleted: Vec<String>,
    /// How many were created after the root's last entry.
    pub(crate) unknown: usize,
    /// Every writer of the former cluster is at or below it.
    pub(crate) highest_writer: WriterId,
    /// The feature level of the former root.
    pub(crate) former_level: u16,
}

pub(super) fn edit<T>(
    state: &mut dyn Update,
    index: u64,
    change: impl FnOnce(&mut dyn Update) -> Result<T, Stop>,
) -> Result<T, StateError> {
    let mut tracked = Tracked::new(state);
    let value = change(&mut tracked).map_err(|stop| match stop {
        Stop::State(error) => error,
        Stop::Refused(refusal) => StateError::Damaged(refusal.to_string()),
    })?;
    tracked.finish(index)?;
    Ok(value)
}

/// Makes the state that of the new cluster, which is held.
pub(crate) fn refound(
    state: &mut dyn Update,
    index: u64,
    founding: &Founding,
    traces: &Traces,
) -> Result<Refounded, StateError> {
    let former_level = RootMachine::feature_level(state)?;
    let feature_level = founding.feature_level;
    RootMachine::apply_commands(state, index, &[RootCommand::Finalise { feature_level }])?;
    edit(state, index, |state| {
        let cluster = Put::value().u128(founding.cluster.0).done();
        state.put(&keys::cluster(), &cluster)?;
        replace_groups(state, &founding.table)?;
        for (key, _) in tables::rows(state, &keys::kind(keys::LEASE))? {
            leases::end(state, index, keys::session_of_key(&key)?)?;
        }
        replace_nodes(state, index, &founding.survivors)?;
        let mut settings: SettingsRow = tables::read(state, &keys::settings())?.unwrap_or_default();
        settings.revision += JUMP;
        settings.settings.set_held(true);
        state.put(&keys::settings(), &encode(&settings))?;
        status::touch_policies(state, index)?;

        let mut done = Refounded {
            unknown: drop_unknown_disks(state, index, traces)?,
            highest_writer: raise_counters(state, traces)?,
            former_level,
            ..Refounded::default()
        };
        reconcile_disks(state, index, (founding.is_complete, traces), &mut done)?;
        // The shards are fenced before they serve.
        clear(state, keys::PENDING_FLOOR)?;
        super::list_changes::forget(state)?;
        Ok(done)
    })
}

fn clear(state: &mut dyn Update, kind: u8) -> Result<(), StateError> {
    let rows = tables::rows(state, &keys::kind(kind))?;
    rows.iter().try_for_each(|(key, _)| state.delete(key))
}

/// Whatever waited for some former shard waits for every new one.
fn replace_groups(state: &mut dyn Update, table: &ShardTable) -> Result<(), StateError> {
    clear(state, keys::SPLIT)?;
    clear(state, keys::OFFERED)?;
    let shards: Vec<&GroupRecord> = table.distinct();
    for group in shards.iter().copied().chain([&table.root]) {
        tables::note_replicas(state, group)?;
    }
    tables::write_table(state, table.clone())?;
    let groups: Vec<GroupId> = shards.iter().map(|shard| shard.group).collect();
    for kind in [keys::PENDING_DROP, PENDING_PRUNE, PENDING_REVERT] {
        let mut pending = BTreeMap::new();
        for (key, value) in tables::rows(state, &keys::kind(kind))? {
            pending.insert(keys::pending_of_key(&key)?.0, value);
            state.delete(&key)?;
        }
        for (disk, value) in pending {
            for group in &groups {
                state.put(&keys::pending(kind, disk, *group), &value)?;
            }
        }
    }
    Ok(())
}

/// Removes every node that has not survived.
fn replace_nodes(state: &mut dyn Update, index: u64, survivors: &[NodeRecord]) -> Result<(), Stop> {
    // First, since a survivor may have taken over the stores of a lost node.
    for record in survivors {
        cluster::join(state, index, record, None)?;
    }
    let alive = BTreeSet::<NodeId>::from_iter(survivors.iter().map(|record| record.node));
    for record in query::topology(state)?.nodes {
        if !alive.contains(&record.node) {
            lifecycle::bury(state, index, record)?;
        }
    }
    Ok(())
}

/// Records each of `stores` as that of a removed node with the same number, so that it counts as failed.
pub(crate) fn remove_placeholders(
    state: &mut dyn Update,
    index: u64,
    stores: &BTreeSet<StoreId>,
) -> Result<(), StateError> {
    edit(state, index, |state| {
        for store in stores {
            let tombstone = RemovedNode {
                node: NodeId(store.0),
                name: format!("unknown-{}", u64::MAX - store.0),
                stores: vec![*store],
                ..RemovedNode::default()
            };
            state.put(&keys::removed(tombstone.node), &encode(&tombstone))?;
        }
        Ok(status::touch(state, index)?)
    })
}

/// Has the shards drop the disks without a record. Returns how many of them the root has never seen.
fn drop_unknown_disks(state: &mut dyn Update, index: u64, traces: &Traces) -> Result<usize, Stop> {
    let newest = tables::read_number(state, &keys::counter(Counter::Disk))?.unwrap_or(0);
    let known = records(state)?;
    let known_layers = BTreeSet::from_iter(known.iter().flat_map(|disk| disk.layers.clone()));
    let mut unknown = BTreeMap::<VirtualDiskId, FamilyId>::new();
    unknown.extend(traces.containers.iter().map(|one| (one.disk, one.family)));
    for record in &known {
        unknown.remove(&record.disk);
    }
    for (disk, family) in &unknown {
        let layers = traces.layers.get(family).into_iter().flatten().copied();
        let record = DiskRecord {
            disk: *disk,
            family: *family,
            name: format!("unknown-{}", disk.0),
            size_bytes: 0,
            container_bytes: *super::CONTAINER_BYTES.start(),
            policy: Policy::default(),
            layers: layers.filter(|it| !known_layers.contains(it)).collect(),
            generation: traces.highest_generation,
            attachments: Vec::new(),
            state: DiskState::Deleting,
            tenant: TenantId::default(),
            qos_class: 0,
            description: String::new(),
        };
        tables::write_disk(state, &record)?;
        disks::drop_pending(state, index, *disk)?;
    }
    let is_new = |disk: &&VirtualDiskId| disk.0 > newest && !traces.deleted.contains(disk);
    Ok(unknown.keys().filter(is_new).count())
}

fn records(view: &dyn View) -> Result<Vec<DiskRecord>, StateError> {
    let rows = tables::rows(view, &keys::kind(keys::DISK))?.into_iter();
    rows.map(|(_, value)| tables::read_value(&value)).collect()
}

/// Returns the new value of the writers' counter.
fn raise_counters(state: &mut dyn Update, traces: &Traces) -> Result<WriterId, StateError> {
    let mut raise = |key: Vec<u8>, seen: Option<u64>, jump: u64| {
        let raised = tables::read_number(state, &key)?.max(seen).unwrap_or(0) + jump;
        tables::write_number(state, &key, raised).map(|()| raised)
    };
    let containers = traces.containers.iter();
    let disks = (containers.clone().map(|one| one.disk)).chain(traces.deleted.iter().copied());
    let families = containers.map(|one| one.family.0);
    let layers = traces.layers.values().flatten().map(|layer| layer.0);
    let disks = disks.map(|disk| disk.0);
    raise(keys::counter(Counter::Disk), disks.max(), JUMP)?;
    raise(keys::counter(Counter::Family), families.max(), JUMP)?;
    raise(keys::counter(Counter::Layer), layers.max(), JUMP)?;
    raise(keys::kind(keys::NEWEST_TENANT), None, JUMP)?;
    let writer = Some(traces.highest_writer.0);
    raise(keys::counter(Counter::Writer), writer, WRITER_JUMP).map(WriterId)
}

fn reconcile_disks(
    state: &mut dyn Update,
    index: u64,
    (is_complete, traces): (bool, &Traces),
    done: &mut Refounded,
) -> Result<(), Stop> {
    for record in records(state)? {
        if record.is_kept() && traces.deleted.contains(&record.disk) {
            done.deleted.push(record.name.clone());
            disks::discard(state, index, record)?;
        }
    }
    super::trash::note_recovery(state)?;
    super::mirrors::note_recovery(state, index, is_complete)?;
    for mut record in records(state)? {
        let disk = record.disk;
        if record.state == DiskState::Deleting && !reclaim::is_retained(state, disk)? {
            continue;
        }
        let is_unused = record.generation.0 == 1;
        record.generation = record.generation.max(traces.highest_generation);
        record.generation.0 += JUMP;
        tables::write_disk(state, &record)?;
        if !is_complete {
            let gaps = traces.pruned.get(&disk).map_or(&[][..], Vec::as_slice);
            (done.deleted).extend(snapshots::recovery::delete_pruned(state, &record, gaps)?);
            snapshots::prune_all(state, index, &record, traces.revisions.get(&disk).copied())?;
        }
        let (retention, is_reverting) = snapshots::retention_of(state, disk)?;
        let options = options::read(state, disk)?.options;
        let ring = key_rings::answer(state, KeyQuery::OfDisk(disk))?
            .rings
            .pop();
        let chain = snapshots::clones::chain(state, &record, None)?;
        let watermark = chain.get(1).and_then(|parent| parent.watermark);
        let kept = KeptDisk {
            chain,
            kind: match (options.is_bucket(), options.is_share()) {
                (true, _) => "bucket",
                (_, true) => "share",
                _ => "disk",
            },
            snapshots: snapshots::chains(state, &record)?,
            is_unused,
            lacks_keys: ring.is_some_and(|it| it.keys.is_none() && it.cipher != Encryption::None),
            rules: DiskRules {
                record,
                retention,
                is_reverting,
                inherited_below: watermark.unwrap_or(WriterId(0)),
                watermarks: snapshots::recovery::watermarks(state, disk)?,
                flattened: snapshots::recovery::flattened(state, disk)?,
                reverts: snapshots::recovery::reverts(state, disk)?,
            },
        };
        done.disks.insert(disk, kept);
    }
    Ok(())
}

/// Treats the hosts of these disks as after a revert: their caches may be ahead of the data.
pub(crate) fn bar_hosts(
    state: &mut dyn Update,
    index: u64,
    disks: &[DiskRecord],
) -> Result<(), StateError> {
    edit(state, index, |state| {
        for record in disks {
            clients::bar_at_revert(state, record)?;
            shares::raise_epoch(state, record)?;
        }
        Ok(())
    })
}
