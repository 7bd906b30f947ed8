//! Pages of the trash, and which entries block an operator's command.
//!
//! Invariant: a command is refused for the trash by the same function that lists what blocks it, so
//! purging those entries is enough and purges no other.

use std::collections::BTreeSet;

use hedgerow_env::{Knob, VirtualDiskId};
use hedgerow_protocol::{
    BlockedCommand, DiskRecord, Extensions, MemberKind, NodeRecord, RefusalKind, TRASH_PAGE_MAX,
    TrashEntry, TrashFilter, TrashPage, TrashQuery, TrashRecord,
};

use super::rows;
use crate::root::listing::LIST_BYTES_MAX;
use crate::root::tables::{self, Stop, refusal};
use crate::root::tenancy::{self, quota};
use crate::root::{buckets, cluster, domains, options, query, shares, snapshots};
use crate::state::{StateError, View};

/// The rows of the disks in the trash may take so much, which is about 10,000 disks. With those of
/// the retained disks they then fit one message.
const TRASH_ROW_BYTES_MAX: u64 = LIST_BYTES_MAX / 2;
/// Entries that a refusal names.
const NAMED_MAX: usize = 3;

fn disk_of(view: &dyn View, entry: &TrashRecord) -> Result<DiskRecord, StateError> {
    let disk = entry.id.disk;
    let missing = || StateError::Damaged(format!("{disk} is in the trash without a record"));
    tables::disk(view, disk)?.ok_or_else(missing)
}

pub(in crate::root) fn answer(
    view: &dyn View,
    asked: &TrashQuery,
) -> Result<TrashPage, StateError> {
    let (limit, keep_ms) = (
        Knob::RootAnswer.of(TRASH_PAGE_MAX),
        super::settings(view)?.trash_time_ms(),
    );
    let mut candidates = match &asked.filter {
        TrashFilter::All if asked.owner.is_none() => rows::following(view, asked.after, limit + 1)?,
        TrashFilter::Disk(disk) => rows::read(view, *disk)?.into_iter().collect(),
        TrashFilter::Blocking(command) => blocking(view, command)?,
        TrashFilter::Overflow => overflow(view)?,
        TrashFilter::All | TrashFilter::Named(_) | TrashFilter::Due(_) => rows::all(view)?,
    };
    candidates.sort_by_key(|entry| entry.id);
    let mut page = TrashPage::default();
    for record in candidates {
        let keep_ms = keep_ms.max(record.keep_ms);
        let is_wanted = match &asked.filter {
            TrashFilter::Named(name) => disk_of(view, &record)?.name == *name,
            TrashFilter::Due(now) => {
                (record.deleted).is_none_or(|at| at.0.saturating_add(keep_ms) <= now.0)
            }
            _ => true,
        };
        let is_owned = asked.owner.is_none_or(|owner| owner == record.tenant);
        if !is_wanted || !is_owned || Some(record.id.disk) <= asked.after {
            continue;
        }
        if page.entries.len() == limit {
            page.next = page.entries.last().map(|last| last.record.id.disk);
            break;
        }
        page.entries.push(entry(view, record, keep_ms)?);
    }
    Ok(page)
}

fn entry(view: &dyn View, record: TrashRecord, keep_ms: u64) -> Result<TrashEntry, StateError> {
    let disk = disk_of(view, &record)?;
    let size_bytes = shares::size_of(view, &disk)?.or(buckets::object_bytes(view, &disk)?);
    Ok(TrashEntry {
        record,
        kind: MemberKind::of(&options::read(view, disk.disk)?.options),
        tenant: tenancy::tenant_name(view, disk.tenant)?,
        size_bytes: size_bytes.unwrap_or(disk.size_bytes),
        snapshots: snapshots::count(view, disk.disk)?,
        name: disk.name,
        description: disk.description,
        keep_ms,
        extensions: Extensions::default(),
    })
}

/// The entries without which the trash's rows are within their limit.
fn overflow(view: &dyn View) -> Result<Vec<TrashRecord>, StateError> {
    let excess = (rows::totals(view, None)?.row_bytes).saturating_sub(TRASH_ROW_BYTES_MAX);
    if excess == 0 {
        return Ok(Vec::new());
    }
    let all = rows::all(view)?;
    let weighed = all.iter().map(|entry| (entry, entry.row_bytes));
    Ok(super::choose_purges(weighed, excess)
        .into_iter()
        .cloned()
        .collect())
}

fn blocking(view: &dyn View, command: &BlockedCommand) -> Result<Vec<TrashRecord>, StateError> {
    let mut entries = rows::all(view)?;
    if entries.is_empty() {
        return Ok(entries);
    }
    let blockers: BTreeSet<VirtualDiskId> = match command {
        BlockedCommand::DeleteTenant(name) | BlockedCommand::Provision(name) => {
            let tenant = tenancy::tenant_named(view, name)?;
            entries.retain(|entry| Some(entry.tenant) == tenant);
            let (Some(tenant), BlockedCommand::Provision(_)) = (tenant, command) else {
                return Ok(entries);
            };
            let excess = u64::try_from(quota::trash_excess(view, tenant)?).unwrap_or(u64::MAX);
            let weighed = entries.iter().map(|entry| (entry, entry.counted_bytes));
            let chosen = super::choose_purges(weighed, excess).into_iter();
            chosen.map(|entry| entry.id.disk).collect()
        }
        BlockedCommand::DrainNode(named) => {
            let is_meant = |node: &NodeRecord| {
                node.name == *named || format!("{:016x}", node.node.0) == *named
            };
            match tables::nodes(view)?.into_iter().find(is_meant) {
                Some(node) => blocking_drain(view, &node, &entries)?,
                None => BTreeSet::new(),
            }
        }
        BlockedCommand::ChangeDisk(name) => match query::disk_by_name(view, name)? {
            Some(record) => domains::others(view, &record)?.into_iter().collect(),
            None => BTreeSet::new(),
        },
    };
    entries.retain(|entry| blockers.contains(&entry.id.disk));
    Ok(entries)
}

/// Those of `entries` whose copies would have too few nodes without `node`.
fn blocking_drain(
    view: &dyn View,
    node: &NodeRecord,
    entries: &[TrashRecord],
) -> Result<BTreeSet<VirtualDiskId>, StateError> {
    let disks = entries.iter().map(|entry| disk_of(view, entry));
    let disks = disks.collect::<Result<Vec<_>, _>>()?;
    let mut blockers = BTreeSet::new();
    // Each check reads all nodes, so only the parts that fail it are looked into.
    let mut parts = vec![&disks[..]];
    while let Some(part) = parts.pop() {
        match (cluster::check_drain(view, node, part), part) {
            (Ok(()), _) | (Err(Stop::Refused(_)), []) => {}
            (Err(Stop::State(error)), _) => return Err(error),
            (Err(Stop::Refused(_)), [disk]) => blockers.extend([disk.disk]),
            (Err(Stop::Refused(_)), _) => parts.extend(part.chunks(part.len().div_ceil(2))),
        }
    }
    Ok(blockers)
}

/// Refuses `command` if entries block it. `cause` says what cannot be done, and why.
pub(in crate::root) fn check_unblocked(
    view: &dyn View,
    command: &BlockedCommand,
    cause: &str,
) -> Result<(), Stop> {
    let entries = blocking(view, command)?;
    if entries.is_empty() {
        return Ok(());
    }
    let mut names = Vec::new();
    for entry in entries.iter().take(NAMED_MAX) {
        names.push(disk_of(view, entry)?.name);
    }
    if entries.len() > NAMED_MAX {
        names.push(format!("and {} more", entries.len() - NAMED_MAX));
    }
    let message = format!(
        "{cause} in the trash ({}): wait until that has expired, or destroy it now (CLI: --purge) \
         (REST: ?purge=true)",
        names.join(", ")
    );
    Err(refusal(RefusalKind::BLOCKED_BY_TRASH, message))
}
