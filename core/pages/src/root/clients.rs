//! The clients of disks, as nodes report them.
//!
//! A host reconnects by name, so it would take a new disk for the deleted one of that name and write
//! into it. Rows are therefore keyed by name and outlive their disk: the clients in a deleted disk's
//! rows are *barred* from its successors until the operator admits them. So are
//! the clients that a disk still has when it is reverted, whose caches hold what the revert undoes.
//!
//! Invariants: a report never undoes a later one of its process, nor an admission.
//! Does not: refuse logins; gateways do, by what the root lists.

use std::collections::BTreeSet;

use hedgerow_env::VirtualDiskId;
use hedgerow_protocol::{
    CLIENT_NAME_BYTES_MAX, CLIENTS_MAX, ClientReport, ClientsRow, DiskEntry, DiskRecord,
    Extensions, LEVEL_GUARDS, RootOutcome, RootRefusal, check_disk_name, encode,
};

use super::keys;
use super::tables::{self, Stop, invalid};
use crate::state::{StateError, Update, View};

/// Stands for a disk as it was before its reverts. No disk has this id.
const REVERTED: VirtualDiskId = VirtualDiskId(0);

/// The rows of every disk that is or was called `name`.
pub(super) fn rows_of(view: &dyn View, name: &str) -> Result<Vec<ClientsRow>, StateError> {
    let rows = tables::rows(view, &keys::clients_of(name))?;
    let rows = rows.iter().map(|(_, value)| tables::read_value(value));
    rows.collect()
}

fn key_of(report: &ClientReport) -> Vec<u8> {
    keys::clients(&report.name, report.disk, report.session.node)
}

fn barred_by(row: &ClientsRow) -> impl Iterator<Item = &String> {
    let clients = row.report.clients.iter();
    clients.filter(|client| !row.admitted.contains(client))
}

/// Fills in the clients of a disk, and those that are barred from it.
pub(super) fn fill(view: &dyn View, entry: &mut DiskEntry) -> Result<(), StateError> {
    for row in rows_of(view, &entry.record.name)? {
        if row.report.disk == entry.record.disk {
            let node = row.report.session.node;
            let clients = row.report.clients.into_iter();
            entry.clients.extend(clients.map(|client| (node, client)));
        } else {
            entry.barred.extend(barred_by(&row).cloned());
        }
    }
    entry.barred.sort();
    entry.barred.dedup();
    Ok(())
}

fn normalised(clients: &[String]) -> Result<Vec<String>, RootRefusal> {
    let is_too_long = |client: &String| client.len() > CLIENT_NAME_BYTES_MAX;
    if clients.len() > CLIENTS_MAX || clients.iter().any(is_too_long) {
        return Err(invalid(format!(
            "at most {CLIENTS_MAX} clients, with names of at most {CLIENT_NAME_BYTES_MAX} bytes"
        )));
    }
    let clients = clients.iter().map(|client| client.to_ascii_lowercase());
    Ok(clients.collect::<BTreeSet<_>>().into_iter().collect())
}

/// `ReportClients`.
pub(super) fn report(state: &mut dyn Update, report: &ClientReport) -> Result<RootOutcome, Stop> {
    check_disk_name(&report.name).map_err(invalid)?;
    let checked = report.extensions.check(&[]);
    checked.map_err(|error| invalid(format!("client report: {error}")))?;
    let clients = normalised(&report.clients)?;
    let key = key_of(report);
    let mut known = tables::read::<ClientsRow>(state, &key)?;
    if let Some(known) = &known
        && known.report.session == report.session
        && known.report.sequence >= report.sequence
    {
        return Ok(RootOutcome::Done);
    }
    let record = tables::disk(state, report.disk)?;
    let is_renamed = record.as_ref().is_some_and(|it| it.name != report.name);
    if clients.is_empty() && (record.is_none() || is_renamed) {
        state.delete(&key)?;
        return Ok(RootOutcome::Done);
    }
    if is_renamed && known.is_none() {
        // The rename has moved this node's clients there, so their admissions are there too.
        let moved = keys::clients(&report.name, REVERTED, report.session.node);
        known = tables::read(state, &moved)?;
    }
    let row = ClientsRow {
        report: ClientReport {
            clients,
            ..report.clone()
        },
        admitted: known.map(|known| known.admitted).unwrap_or_default(),
        extensions: Extensions::default(),
    };
    state.put(&key, &encode(&row))?;
    Ok(RootOutcome::Done)
}

/// `AdmitClients`.
pub(super) fn admit(
    state: &mut dyn Update,
    record: DiskRecord,
    named: Option<&[String]>,
) -> Result<RootOutcome, Stop> {
    let named = named.map(normalised).transpose()?;
    let mut rows = rows_of(state, &record.name)?;
    rows.retain(|row| row.report.disk != record.disk);
    for client in named.iter().flatten() {
        if !rows.iter().any(|row| row.report.clients.contains(client)) {
            let name = &record.name;
            return Err(invalid(format!("{client:?} is not barred from disk {name}")).into());
        }
    }
    for mut row in rows {
        let is_meant = |client: &&String| named.as_ref().is_none_or(|all| all.contains(client));
        let admitted: Vec<String> = barred_by(&row).filter(is_meant).cloned().collect();
        row.admitted.extend(admitted);
        state.put(&key_of(&row.report), &encode(&row))?;
    }
    Ok(RootOutcome::Disk(record))
}

/// Bars the clients of a disk that is being reverted. Their node is down, cut off or has just
/// restarted, so they have not logged out and will reconnect.
pub(super) fn bar_at_revert(state: &mut dyn Update, record: &DiskRecord) -> Result<(), StateError> {
    if tables::feature_level(state)? < LEVEL_GUARDS {
        return Ok(());
    }
    for mut row in rows_of(state, &record.name)? {
        if row.report.disk != record.disk || row.report.clients.is_empty() {
            continue;
        }
        let mut barred = BTreeSet::from_iter(std::mem::take(&mut row.report.clients));
        // Emptied, or the row of a node that never returns would bar them at every revert.
        state.put(&key_of(&row.report), &encode(&row))?;
        row.report.disk = REVERTED;
        let earlier = tables::read::<ClientsRow>(state, &key_of(&row.report))?;
        barred.extend(earlier.iter().flat_map(barred_by).cloned());
        row.report.clients = barred.into_iter().collect();
        state.put(&key_of(&row.report), &encode(&row))?;
    }
    Ok(())
}

/// Bars the clients of a disk from the name that it is giving up, even if it takes that name again.
pub(super) fn bar_at_rename(state: &mut dyn Update, record: &DiskRecord) -> Result<(), StateError> {
    bar_at_revert(state, record)?;
    forget(state, record)
}

/// Whether some node has reported a client of the disk.
pub(super) fn has_any(view: &dyn View, record: &DiskRecord) -> Result<bool, StateError> {
    let is_own =
        |row: &ClientsRow| row.report.disk == record.disk && !row.report.clients.is_empty();
    Ok(rows_of(view, &record.name)?.iter().any(is_own))
}

/// Keeps the clients that a disk had at its deletion barred from its former name. Their writes have
/// failed since, so their caches may be ahead of the data.
pub(super) fn bar_at_undelete(
    state: &mut dyn Update,
    record: &DiskRecord,
    is_renamed: bool,
) -> Result<(), StateError> {
    if is_renamed {
        return bar_at_rename(state, record);
    }
    bar_at_revert(state, record)?;
    // These were admitted to a successor. They must not outlast this disk's next deletion.
    for mut row in rows_of(state, &record.name)? {
        if row.report.disk == record.disk && !row.admitted.is_empty() {
            row.admitted.clear();
            state.put(&key_of(&row.report), &encode(&row))?;
        }
    }
    Ok(())
}

/// Removes the rows of `record` and its predecessors that bar nobody, once it is dropped everywhere.
pub(super) fn forget(state: &mut dyn Update, record: &DiskRecord) -> Result<(), StateError> {
    for row in rows_of(state, &record.name)? {
        // A node that was cut off may still send its last report of this disk: admissions stay.
        let is_spent = match row.report.disk.cmp(&record.disk) {
            std::cmp::Ordering::Less => barred_by(&row).next().is_none(),
            std::cmp::Ordering::Equal => row.report.clients.is_empty(),
            std::cmp::Ordering::Greater => false,
        };
        if is_spent {
            state.delete(&key_of(&row.report))?;
        }
    }
    Ok(())
}
