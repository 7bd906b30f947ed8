//! Questions to the root: pure functions over a view.

use std::collections::BTreeMap;

use hedgerow_env::{GroupId, VirtualDiskId};
use hedgerow_protocol::{
    ClusterState, DiskEntries, DiskEntry, DiskRecord, DiskState, Extensions, LEVEL_GUARDS,
    PendingShardWork, RootAnswer, RootQuery, ShardTable, Topology,
};

use super::{clients, keys, options, snapshots, status, tables};
use crate::state::{StateError, View};

/// Answers `query`.
///
/// # Errors
/// [`StateError`].
pub fn answer(view: &dyn View, query: &RootQuery) -> Result<RootAnswer, StateError> {
    Ok(match query {
        RootQuery::Topology => RootAnswer::Topology(topology(view)?),
        RootQuery::Table => RootAnswer::Table(table(view)?),
        RootQuery::Disks => RootAnswer::Disks(disks(view)?),
        RootQuery::DiskByName(name) => RootAnswer::Disk(disk_by_name(view, name)?),
        RootQuery::Leases => {
            let rows = tables::rows(view, &keys::kind(keys::LEASE))?;
            let leases = rows
                .iter()
                .map(|(key, value)| Ok((keys::session_of_key(key)?, tables::number(value)?)));
            RootAnswer::Leases(leases.collect::<Result<_, StateError>>()?)
        }
        RootQuery::PendingFloors => RootAnswer::Pending(pending(view, keys::PENDING_FLOOR)?),
        RootQuery::PendingDrops => RootAnswer::Pending(pending(view, keys::PENDING_DROP)?),
        RootQuery::Cluster => RootAnswer::Cluster(tables::cluster(view)?),
        RootQuery::Split => RootAnswer::Split(tables::split(view)?),
        RootQuery::Pairs => RootAnswer::Pairs(super::pairs::all(view)?),
        RootQuery::Paths(query) => RootAnswer::Paths(super::paths::answer(view, *query)?),
        RootQuery::FeatureLevel => RootAnswer::FeatureLevel(tables::feature_level(view)?),
        RootQuery::Entries { name } => RootAnswer::Entries(entries(view, name.as_deref())?),
        RootQuery::Records(query) => RootAnswer::Records(super::records::page(view, query)?),
        RootQuery::Audit(query) => RootAnswer::Audit(super::audit::answer(view, query)?),
        RootQuery::Tenancy(query) => RootAnswer::Tenancy(super::tenancy::answer(view, query)?),
        RootQuery::Snapshots(query) => RootAnswer::Snapshots(snapshots::answer(view, query)?),
        RootQuery::Buckets(query) => RootAnswer::Buckets(super::buckets::answer(view, query)?),
        RootQuery::Shares(query) => RootAnswer::Shares(super::shares::answer(view, query)?),
        RootQuery::Mirrors(id) => RootAnswer::Mirrors(super::mirrors::list(view, *id)?),
        RootQuery::Trash(query) => RootAnswer::Trash(super::trash::answer(view, query)?),
        RootQuery::Keys(query) => RootAnswer::Keys(super::key_rings::answer(view, *query)?),
        RootQuery::ClusterState => {
            RootAnswer::ClusterState(topology(view)?, Box::new(cluster_state(view)?))
        }
    })
}

/// The nodes, as of the log index of the newest change to one.
///
/// # Errors
/// [`StateError`].
pub fn topology(view: &dyn View) -> Result<Topology, StateError> {
    Ok(Topology {
        index: tables::read_number(view, &keys::topology_index())?.unwrap_or(0),
        nodes: tables::nodes(view)?,
    })
}

/// The settings, and the status of nodes and stores.
///
/// # Errors
/// [`StateError`].
pub fn cluster_state(view: &dyn View) -> Result<ClusterState, StateError> {
    status::read(view)
}

/// The shard table.
///
/// # Errors
/// [`StateError`].
pub fn table(view: &dyn View) -> Result<ShardTable, StateError> {
    tables::table(view)
}

/// Disks that can be used, by name.
pub(super) fn disks(view: &dyn View) -> Result<Vec<DiskRecord>, StateError> {
    let mut found: Vec<DiskRecord> = Vec::new();
    for (_, value) in tables::rows(view, &keys::kind(keys::NAME))? {
        let disk = VirtualDiskId(tables::number(&value)?);
        found.extend(tables::disk(view, disk)?);
    }
    Ok(found)
}

/// The live disks whose policies a drain must leave enough nodes for. A retained disk is placed by the
/// policies of its live clones, so it counts only while older replicas may still count it.
pub(super) fn disks_with_data(view: &dyn View) -> Result<Vec<DiskRecord>, StateError> {
    if tables::feature_level(view)? >= LEVEL_GUARDS {
        return disks(view);
    }
    Ok([disks(view)?, snapshots::retained(view)?].concat())
}

pub(super) fn disk_by_name(view: &dyn View, name: &str) -> Result<Option<DiskRecord>, StateError> {
    let Some(disk) = tables::read_number(view, &keys::name(name))? else {
        return Ok(None);
    };
    let record = tables::disk(view, VirtualDiskId(disk))?;
    Ok(record.filter(|record| record.state == DiskState::Ready))
}

fn entries(view: &dyn View, name: Option<&str>) -> Result<DiskEntries, StateError> {
    let records = match name {
        Some(name) => disk_by_name(view, name)?.into_iter().collect(),
        None => disks(view)?,
    };
    entries_of(view, records)
}

/// Everything that the root knows of these disks.
pub(super) fn entries_of(
    view: &dyn View,
    records: Vec<DiskRecord>,
) -> Result<DiskEntries, StateError> {
    let mut list = polled_entries_of(view, records)?;
    snapshots::add_ancestries(view, &mut list)?;
    Ok(list)
}

/// As [`entries_of`], without the ancestries: the list's revision does not follow those.
pub(super) fn polled_entries_of(
    view: &dyn View,
    records: Vec<DiskRecord>,
) -> Result<DiskEntries, StateError> {
    let entry = |record: DiskRecord| {
        let row = options::read(view, record.disk)?;
        let mut entry = DiskEntry {
            options: row.options,
            revision: row.revision,
            ..record.into()
        };
        clients::fill(view, &mut entry)?;
        Ok(entry)
    };
    let mut list = DiskEntries {
        feature_level: tables::feature_level(view)?,
        entries: records
            .into_iter()
            .map(entry)
            .collect::<Result<_, StateError>>()?,
        extensions: Extensions::default(),
    };
    super::tenancy::fill(view, &mut list)?;
    super::paths::fill(view, &mut list)?;
    super::sole_holder::fill(view, &mut list)?;
    snapshots::flag_retained(view, &mut list.extensions)?;
    Ok(list)
}

/// Disks with floors or drops outstanding, each with the shards that still have to.
fn pending(view: &dyn View, kind: u8) -> Result<Vec<PendingShardWork>, StateError> {
    let mut work = BTreeMap::<VirtualDiskId, Vec<GroupId>>::new();
    for (key, _) in tables::rows(view, &keys::kind(kind))? {
        let (disk, group) = keys::pending_of_key(&key)?;
        work.entry(disk).or_default().push(group);
    }
    let mut found = Vec::with_capacity(work.len());
    for (disk, groups) in work {
        if let Some(disk) = tables::disk(view, disk)? {
            found.push(PendingShardWork { disk, groups });
        }
    }
    Ok(found)
}
