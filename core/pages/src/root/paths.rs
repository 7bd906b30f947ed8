//! Portals and reservations. Feature level 10; docs/protocol/clustered.md.
//!
//! Invariants: a port number is never given to another address while a node advertises its own; a
//! reservation record changes only by compare-and-set; every portal that holds the disk at a change
//! lags until it confirms that version or loses its attachment.
//! Does not: read a reservation record.

use bytes::Bytes;
use hedgerow_env::{NodeId, VirtualDiskId};
use hedgerow_protocol::{
    DiskEntries, DiskEntry, DiskRecord, DiskState, LEVEL_CLUSTERED, NodeRecord, PathAnswer,
    PathCommand, PathQuery, Portal, PortalRecord, PortalTable, ProxySession,
    RESERVATION_RECORD_BYTES_MAX, RefusalKind, ReservationRow, ReservationStatus, Roles,
    RootOutcome, StoredReservations, encode,
};

use super::keys::{self, Counter};
use super::tables::{self, Stop, invalid, refusal};
use super::{clients, disks, leases, lifecycle};
use crate::fields::Put;
use crate::state::{StateError, Update, View};

// docs/format/pages-state.md has the layouts.
const RESERVATIONS: u8 = 140;
pub(super) const RESERVATION_STATUS: u8 = 141;
const PORTAL: u8 = 142;
pub(super) const PORTALS_REVISION: u8 = 143;
const NEWEST_PORT: u8 = 144;
const NEWEST_FORMER_DISK: u8 = 145;

/// A retry is recognised until so many other changes have followed it.
const NONCES_MAX: usize = 32;

fn key(table: u8, disk: VirtualDiskId) -> Vec<u8> {
    Put::new(table).u64(disk.0).done()
}

fn portal_key(node: NodeId) -> Vec<u8> {
    Put::new(PORTAL).u64(node.0).done()
}

fn number(view: &dyn View, table: u8) -> Result<u64, StateError> {
    Ok(tables::read_number(view, &keys::kind(table))?.unwrap_or(0))
}

fn advance(state: &mut dyn Update, table: u8) -> Result<(), StateError> {
    let next = number(state, table)? + 1;
    tables::write_number(state, &keys::kind(table), next)
}

pub(super) fn apply(
    state: &mut dyn Update,
    index: u64,
    command: &PathCommand,
) -> Result<RootOutcome, Stop> {
    match command {
        PathCommand::SetPortal { node, portal } => set_portal(state, *node, portal.as_ref())?,
        PathCommand::SetReservations {
            disk,
            version,
            nonce,
            bytes,
        } => set_reservations(state, *disk, (*version, *nonce), bytes)?,
        PathCommand::Enforced {
            disk,
            session,
            version,
        } => enforced(state, *disk, *session, *version)?,
        PathCommand::Abandon { disk, writer } => leases::abandon(state, *disk, *writer)?,
        PathCommand::AttachAs {
            disk,
            session,
            writer,
            nonce,
            mode,
        } => {
            return leases::attach_as(state, index, (*disk, *session, *nonce), *writer, *mode);
        }
    }
    Ok(RootOutcome::Done)
}

fn set_portal(state: &mut dyn Update, node: NodeId, portal: Option<&Portal>) -> Result<(), Stop> {
    lifecycle::check_not_removed(state, node)?;
    let mut others = portals(state)?.records;
    let own = others.iter().position(|record| record.node == node);
    let own = own.map(|at| others.remove(at));
    if own.as_ref().and_then(|own| own.portal.as_ref()) == portal {
        return Ok(());
    }
    let address = portal.map(|portal| &portal.address);
    let twin = (others.iter())
        .find(|other| (other.portal.as_ref()).is_some_and(|other| Some(&other.address) == address));
    let is_shared = |port: u16| {
        let mut others = others.iter();
        others.any(|other| other.port == port && other.portal.is_some())
    };
    let port = match (twin, own) {
        (Some(twin), _) => twin.port,
        (None, Some(own)) if portal.is_none() || !is_shared(own.port) => own.port,
        (None, _) => {
            let port = u16::try_from(number(state, NEWEST_PORT)? + 1);
            let port = port.map_err(|_| invalid("all 65,535 target port numbers are used"))?;
            advance(state, NEWEST_PORT)?;
            port
        }
    };
    let portal = portal.cloned();
    let record = PortalRecord { node, port, portal };
    state.put(&portal_key(node), &encode(&record))?;
    Ok(advance(state, PORTALS_REVISION)?)
}

/// The status, without the sessions that hold the disk no more.
fn status(view: &dyn View, record: &DiskRecord) -> Result<ReservationStatus, StateError> {
    let stored = tables::read(view, &key(RESERVATION_STATUS, record.disk))?;
    let mut status: ReservationStatus = stored.unwrap_or_default();
    let holds = |session| (record.attachments.iter()).any(|held| held.session == session);
    status.lagging.retain(|(session, _)| holds(*session));
    Ok(status)
}

fn row(view: &dyn View, disk: VirtualDiskId) -> Result<ReservationRow, StateError> {
    Ok(tables::read(view, &key(RESERVATIONS, disk))?.unwrap_or_default())
}

fn set_reservations(
    state: &mut dyn Update,
    disk: VirtualDiskId,
    (version, nonce): (u64, u64),
    bytes: &Bytes,
) -> Result<(), Stop> {
    let record = disks::ready(state, disk)?;
    let (mut status, mut row) = (status(state, &record)?, row(state, disk)?);
    if row.nonces.contains(&nonce) {
        return Ok(());
    }
    if status.version != version {
        let message = format!("the reservations of disk {} have changed", record.name);
        return Err(refusal(RefusalKind::CHANGED, message));
    }
    if bytes.len() > RESERVATION_RECORD_BYTES_MAX {
        let reason = format!("reservations take at most {RESERVATION_RECORD_BYTES_MAX} bytes");
        return Err(invalid(reason).into());
    }
    status.version += 1;
    for held in &record.attachments {
        let own: Option<PortalRecord> = tables::read(state, &portal_key(held.session.node))?;
        let is_portal = own.is_some_and(|own| own.portal.is_some());
        if is_portal && status.lagging.iter().all(|(one, _)| *one != held.session) {
            status.lagging.push((held.session, status.version));
        }
    }
    row.bytes = bytes.clone();
    row.nonces.push(nonce);
    if row.nonces.len() > NONCES_MAX {
        row.nonces.remove(0);
    }
    state.put(&key(RESERVATIONS, disk), &encode(&row))?;
    Ok(state.put(&key(RESERVATION_STATUS, disk), &encode(&status))?)
}

fn enforced(
    state: &mut dyn Update,
    disk: VirtualDiskId,
    session: ProxySession,
    version: u64,
) -> Result<(), Stop> {
    let record = disks::ready(state, disk)?;
    let mut status = status(state, &record)?;
    let Some(at) = status.lagging.iter().position(|(one, _)| *one == session) else {
        return Ok(());
    };
    if version >= status.version {
        status.lagging.remove(at);
    } else {
        let since = &mut status.lagging[at].1;
        *since = (version + 1).max(*since);
    }
    Ok(state.put(&key(RESERVATION_STATUS, disk), &encode(&status))?)
}

/// Notes which disks hosts may know under the former portal group tag, as the cluster passes from
/// level `from` to `to`.
pub(super) fn finalise(state: &mut dyn Update, from: u16, to: u16) -> Result<(), StateError> {
    match tables::read_number(state, &keys::counter(Counter::Disk))? {
        Some(newest) if from < LEVEL_CLUSTERED && to >= LEVEL_CLUSTERED => {
            tables::write_number(state, &keys::kind(NEWEST_FORMER_DISK), newest)
        }
        _ => Ok(()),
    }
}

/// Deletes the reservations of a disk that is being deleted.
pub(super) fn remove_disk(state: &mut dyn Update, disk: VirtualDiskId) -> Result<(), StateError> {
    if state.get(&key(RESERVATION_STATUS, disk))?.is_some() {
        state.delete(&key(RESERVATIONS, disk))?;
        state.delete(&key(RESERVATION_STATUS, disk))?;
    }
    Ok(())
}

/// Deletes the portal of a node that is being removed.
pub(super) fn remove_node(state: &mut dyn Update, node: NodeId) -> Result<(), StateError> {
    if state.get(&portal_key(node))?.is_some() {
        state.delete(&portal_key(node))?;
        advance(state, PORTALS_REVISION)?;
    }
    Ok(())
}

fn portals(view: &dyn View) -> Result<PortalTable, StateError> {
    let rows = tables::rows(view, &keys::kind(PORTAL))?;
    let records = rows.iter().map(|(_, value)| tables::read_value(value));
    Ok(PortalTable {
        revision: number(view, PORTALS_REVISION)?,
        newest_former_disk: number(view, NEWEST_FORMER_DISK)?,
        records: records.collect::<Result<_, _>>()?,
    })
}

fn reservations(view: &dyn View, record: DiskRecord) -> Result<StoredReservations, StateError> {
    let (disk, status) = (record.disk, status(view, &record)?);
    let mut entry = DiskEntry::from(record);
    clients::fill(view, &mut entry)?;
    let mut nodes_with_clients = Vec::from_iter(entry.clients.iter().map(|(node, _)| *node));
    nodes_with_clients.dedup();
    let floors = tables::rows(view, &keys::pending_of(keys::PENDING_FLOOR, disk))?;
    Ok(StoredReservations {
        status,
        bytes: row(view, disk)?.bytes,
        is_floor_pending: !floors.is_empty(),
        nodes_with_clients,
    })
}

pub(super) fn answer(view: &dyn View, query: PathQuery) -> Result<PathAnswer, StateError> {
    Ok(match query {
        PathQuery::Portals => PathAnswer::Portals(portals(view)?),
        PathQuery::Reservations(disk) => {
            let ready = tables::disk(view, disk)?.filter(|disk| disk.state == DiskState::Ready);
            PathAnswer::Reservations(ready.map(|disk| reservations(view, disk)).transpose()?)
        }
    })
}

/// Marks each disk that relies on the CHAP of a portal with the node of the first such portal.
fn fill_chap_nodes(view: &dyn View, list: &mut DiskEntries) -> Result<(), StateError> {
    let has_no_login = |entry: &DiskEntry| {
        entry.options.is_block() && entry.access_rules().is_ok_and(|it| !it.has_own_login())
    };
    if !list.entries.iter().any(has_no_login) {
        return Ok(());
    }
    let mut demands = Vec::new();
    for PortalRecord { node, portal, .. } in portals(view)?.records {
        let Some(portal) = portal.filter(Portal::has_chap) else {
            continue;
        };
        // A node that has given up the proxy role does not withdraw its portal.
        let record: Option<NodeRecord> = tables::read(view, &keys::node(node))?;
        if record.is_some_and(|record| record.roles.contains(Roles::PROXY)) {
            demands.push((node, portal));
        }
    }
    let dedicated = list.dedicated_proxies().unwrap_or_default();
    for entry in &mut list.entries {
        let DiskRecord { name, tenant, .. } = &entry.record;
        let mut demands = demands.iter();
        let demand =
            demands.find(|(node, it)| it.exports_disk(name) && dedicated.serves(*node, *tenant));
        if let Some((node, _)) = demand.filter(|_| has_no_login(entry)) {
            entry.set_chap_node(*node);
        }
    }
    Ok(())
}

/// Adds the status of reservations, the demands for CHAP and the revision of the portals to a list
/// of disks that has its access rules.
pub(super) fn fill(view: &dyn View, list: &mut DiskEntries) -> Result<(), StateError> {
    if list.feature_level < LEVEL_CLUSTERED {
        return Ok(());
    }
    for entry in &mut list.entries {
        let status = status(view, &entry.record)?;
        if status.version > 0 {
            entry.set_reservations(&status);
        }
    }
    match number(view, PORTALS_REVISION)? {
        0 => return Ok(()),
        revision => list.set_portals_revision(revision),
    }
    fill_chap_nodes(view, list)
}
