//! Attachments, writer ids and leases.
//!
//! Invariants: writer ids are never granted twice; every change of a disk's admitted writers raises
//! its generation; an exclusive disk is attached by one session at most, and another session waits
//! for its release or the end of its lease; an attach that comes behind a later one of its session is
//! refused, whatever came of the later one: a grant to it would fence what the session holds by now, or be one
//! that nobody waits for and nobody gives back; a session whose lease was ended
//! gets nothing more; the end of a lease leaves a floor pending at every shard for each disk it held.
//! A lease is known by the log index of its newest renewal, which no later one ever has again.
//! Does not: know time. `ExpireLease` names the renewal at which the grantor's wait began, and is
//! void when there was another since.

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{Generation, GroupId, VirtualDiskId, WriterId};
use hedgerow_protocol::{
    AttachMode, Attachment, DiskRecord, DiskState, ProxySession, RootOutcome, RootRefusal,
};

use super::disks::{in_state, ready};
use super::keys::{self, Counter};
use super::snapshots::clones::granted;
use super::snapshots::reclaim::is_retained;
use super::snapshots::revert::check_not_reverting;
use super::sole_holder::{self, SoleHolder};
use super::tables::{self, Stop};
use crate::state::{StateError, Update};

/// Ended sessions remembered for each node: a request of an older one, delayed past as many
/// restarts of its proxy, would be granted a lease that nobody renews, and lose it again.
const REMEMBERED_SESSIONS: usize = 32;

/// Holders of one clustered disk: the hosts of the largest vSphere or Windows failover cluster, and
/// fewer than the writers that a fence admits.
const HOLDERS_MAX: usize = 96;

fn check_lease_not_ended(state: &dyn Update, session: ProxySession) -> Result<(), Stop> {
    super::lifecycle::check_not_removed(state, session.node)?;
    match state.get(&keys::ended(session))? {
        Some(_) if active(Mutant::EndedSessionRenews) => Ok(()),
        Some(_) => Err(RootRefusal::LeaseEnded.into()),
        None => Ok(()),
    }
}

fn note_renewal(
    state: &mut dyn Update,
    index: u64,
    session: ProxySession,
) -> Result<(), StateError> {
    tables::write_number(state, &keys::lease(session), index)
}

/// Until every shard has the floor of a cut, a writer from before it could fill a container that
/// nobody who clears the disk has seen.
fn check_cut_is_known(state: &dyn Update, record: &DiskRecord) -> Result<(), Stop> {
    if tables::read_number(state, &keys::cut(record.disk))?.is_none() {
        return Ok(());
    }
    let floors = keys::pending_of(keys::PENDING_FLOOR, record.disk);
    if tables::rows(state, &floors)?.is_empty() {
        return Ok(());
    }
    Err(RootRefusal::Cutting {
        size_bytes: record.size_bytes,
    }
    .into())
}

/// Attaches a disk that is in the state `wanted`: ready, or in the trash for a replay of its log.
pub(super) fn attach(
    state: &mut dyn Update,
    index: u64,
    (disk, session, nonce): (VirtualDiskId, ProxySession, u64),
    wanted: DiskState,
) -> Result<RootOutcome, Stop> {
    let request = (disk, session, nonce);
    answer(state, index, request, wanted, |state, record| {
        let mut others = record.attachments.iter();
        if let Some(other) = others.find(|held| held.session != session) {
            let has_room = has_room(state, record, session)?;
            if has_room {
                sole_holder::want(state, record)?;
            }
            let is_held = !has_room || sole_holder::of(state, record)?.is_some();
            if is_held && !active(Mutant::HeldDiskGranted) {
                let holder = other.session;
                return Err(RootRefusal::Held { holder }.into());
            }
        }
        check_not_overtaken(state, disk, session, nonce)?;
        check_cut_is_known(state, record)?;
        check_not_reverting(state, record)?;
        Ok(sole_holder::mode_of_attach(state, record)?)
    })
}

/// `AttachAs`.
pub(super) fn attach_as(
    state: &mut dyn Update,
    index: u64,
    (disk, session, nonce): (VirtualDiskId, ProxySession, u64),
    writer: WriterId,
    mode: AttachMode,
) -> Result<RootOutcome, Stop> {
    let request = (disk, session, nonce);
    answer(state, index, request, DiskState::Ready, |state, record| {
        check_not_overtaken(state, disk, session, nonce)?;
        let mut holders = record.attachments.iter();
        let holds = holders.any(|held| (held.session, held.writer) == (session, writer));
        if !holds || !record.policy.clustered {
            let reason = format!("{writer} does not hold a clustered disk {}", record.name);
            return Err(tables::invalid(reason).into());
        }
        let other = (record.attachments.iter()).find(|held| held.session != session);
        match other.filter(|_| !active(Mutant::ExclusiveBesideOthers)) {
            Some(other) if mode == AttachMode::Exclusive => {
                let holder = other.session;
                Err(RootRefusal::Held { holder }.into())
            }
            _ => Ok(mode),
        }
    })
}

/// Answers a request for an attachment once. `admit` refuses it, or chooses its mode.
fn answer(
    state: &mut dyn Update,
    index: u64,
    (disk, session, nonce): (VirtualDiskId, ProxySession, u64),
    wanted: DiskState,
    admit: impl FnOnce(&mut dyn Update, &DiskRecord) -> Result<AttachMode, Stop>,
) -> Result<RootOutcome, Stop> {
    check_lease_not_ended(state, session)?;
    let outcome = in_state(state, disk, wanted).and_then(|mut record| {
        let repeated = record.attachments.iter().find(|held| {
            held.session == session && (held.nonce == nonce || active(Mutant::AttachNonceIgnored))
        });
        let writer = match repeated {
            Some(held) => held.writer,
            None => {
                let mode = admit(state, &record)?;
                add_attachment(state, &mut record, (session, nonce), mode)?
            }
        };
        note_renewal(state, index, session)?;
        granted(state, record, writer)
    });
    if let Err(Stop::Refused(_)) = &outcome {
        note_refused(state, disk, session, nonce)?;
        end_earlier_replay(state, disk, session, nonce)?;
    }
    outcome
}

/// A session that has not heard of a grant asks again, and takes a refusal to mean that it holds
/// nothing. That must also be true in the trash.
fn end_earlier_replay(
    state: &mut dyn Update,
    disk: VirtualDiskId,
    session: ProxySession,
    nonce: u64,
) -> Result<(), Stop> {
    let trashed = tables::disk(state, disk)?.filter(|it| it.state == DiskState::Trashed);
    let mut held = trashed.into_iter().flat_map(|record| record.attachments);
    match held.find(|held| held.session == session && held.nonce < nonce) {
        Some(held) => abandon(state, disk, held.writer),
        None => Ok(()),
    }
}

/// Ends every attachment of `record`, which the caller writes. Returns whether it had one.
pub(super) fn end_attachments(
    state: &mut dyn Update,
    record: &mut DiskRecord,
) -> Result<bool, StateError> {
    sole_holder::remove_disk(state, record.disk)?;
    let ended = std::mem::take(&mut record.attachments);
    for attachment in &ended {
        state.delete(&keys::attached(attachment.session, record.disk))?;
    }
    Ok(!ended.is_empty())
}

/// Gives `session` a new attachment, which releases its former one.
fn add_attachment(
    state: &mut dyn Update,
    record: &mut DiskRecord,
    (session, nonce): (ProxySession, u64),
    mode: AttachMode,
) -> Result<WriterId, Stop> {
    let disk = record.disk;
    let writer = WriterId(tables::next_number(state, Counter::Writer)?);
    let has_modes = sole_holder::has_modes(state, record)?;
    if has_modes && mode == AttachMode::Exclusive {
        let is_wanted = sole_holder::of(state, record)?.is_some_and(|it| it.is_wanted);
        sole_holder::write(state, disk, SoleHolder { writer, is_wanted })?;
    }
    let former = (record.attachments.iter()).position(|held| held.session == session);
    record.attachments.retain(|held| held.session != session);
    // A holder keeps its place, by which multipath hosts are steered.
    let place = former.filter(|_| has_modes);
    let place = place.unwrap_or(record.attachments.len());
    let attachment = Attachment {
        session,
        nonce,
        writer,
    };
    record.attachments.insert(place, attachment);
    if !active(Mutant::AttachKeepsGeneration) {
        record.generation.0 += 1;
    }
    tables::write_disk(state, record)?;
    state.put(&keys::attached(session, disk), &[])?;
    note_attach(state, disk, session, nonce)?;
    Ok(writer)
}

/// Whether `session` may attach the disk beside shared holders. While a cut is being cleared a
/// clustered disk has one holder too: a second, slower clearing could zero what is written after the
/// disk has grown again.
fn has_room(
    state: &dyn Update,
    record: &DiskRecord,
    session: ProxySession,
) -> Result<bool, StateError> {
    let others = (record.attachments.iter()).filter(|held| held.session != session);
    Ok(record.policy.clustered
        && others.count() < HOLDERS_MAX
        && tables::read_number(state, &keys::cut(record.disk))?.is_none())
}

/// A session asks under one nonce at a time, and has its answer: what is still on its way of this attach, or of an
/// earlier one, is void.
fn note_refused(
    state: &mut dyn Update,
    disk: VirtualDiskId,
    session: ProxySession,
    nonce: u64,
) -> Result<(), StateError> {
    let newest = tables::read_number(state, &keys::newest_attach(disk, session))?;
    if newest.is_some_and(|newest| newest >= nonce) || tables::disk(state, disk)?.is_none() {
        return Ok(());
    }
    let of_node = tables::rows(state, &keys::newest_attach_of(disk, session.node))?;
    if of_node.len() >= REMEMBERED_SESSIONS {
        return note_attach(state, disk, session, nonce);
    }
    tables::write_number(state, &keys::newest_attach(disk, session), nonce)
}

/// Refuses an attach when one of this nonce or a later one was answered.
fn check_not_overtaken(
    state: &dyn Update,
    disk: VirtualDiskId,
    session: ProxySession,
    nonce: u64,
) -> Result<(), Stop> {
    match tables::read_number(state, &keys::newest_attach(disk, session))? {
        Some(newest) if nonce <= newest && !active(Mutant::LateAttachGranted) => {
            Err(RootRefusal::Overtaken { newest }.into())
        }
        _ => Ok(()),
    }
}

/// Remembers the nonce, in the place of those of the node's earlier sessions.
fn note_attach(
    state: &mut dyn Update,
    disk: VirtualDiskId,
    session: ProxySession,
    nonce: u64,
) -> Result<(), StateError> {
    for (key, _) in tables::rows(state, &keys::newest_attach_of(disk, session.node))? {
        state.delete(&key)?;
    }
    tables::write_number(state, &keys::newest_attach(disk, session), nonce)
}

/// `GrantCompactor`. Every attach raises the generation, so no client is ever admitted under that of
/// a detached disk, and the next client outranks the compactor in both generation and writer id.
pub(super) fn grant_compactor(
    state: &mut dyn Update,
    disk: VirtualDiskId,
) -> Result<RootOutcome, Stop> {
    let record = match tables::disk(state, disk)? {
        Some(record) if record.state == DiskState::Trashed || is_retained(state, disk)? => record,
        _ => ready(state, disk)?,
    };
    check_not_reverting(state, &record)?;
    if let Some(held) = record.attachments.first() {
        let holder = held.session;
        return Err(RootRefusal::Held { holder }.into());
    }
    let writer = WriterId(tables::next_number(state, Counter::Writer)?);
    granted(state, record, writer)
}

/// Detach.
pub(super) fn detach(
    state: &mut dyn Update,
    disk: VirtualDiskId,
    writer: WriterId,
) -> Result<RootOutcome, Stop> {
    let Some(mut record) = tables::disk(state, disk)? else {
        return Ok(RootOutcome::Done);
    };
    let mut held = record.attachments.iter();
    if let Some(at) =
        held.position(|attachment| attachment.writer == writer || active(Mutant::DetachOfAnyWriter))
    {
        let attachment = record.attachments.remove(at);
        record.generation.0 += 1;
        tables::write_disk(state, &record)?;
        state.delete(&keys::attached(attachment.session, disk))?;
    }
    Ok(RootOutcome::Done)
}

/// Abandon: a detach whose writes may still be on their way.
pub(super) fn abandon(
    state: &mut dyn Update,
    disk: VirtualDiskId,
    writer: WriterId,
) -> Result<(), Stop> {
    let before = tables::disk(state, disk)?;
    detach(state, disk, writer)?;
    match tables::disk(state, disk)? {
        Some(record) if before.as_ref() != Some(&record) => Ok(floor_pending(state, &record)?),
        _ => Ok(()),
    }
}

/// Renew.
pub(super) fn renew(
    state: &mut dyn Update,
    index: u64,
    session: ProxySession,
) -> Result<RootOutcome, Stop> {
    check_lease_not_ended(state, session)?;
    note_renewal(state, index, session)?;
    Ok(RootOutcome::Renewed { renewed_at: index })
}

/// `ExpireLease`. Answers the newest renewal when the lease stands.
pub(super) fn expire(
    state: &mut dyn Update,
    index: u64,
    session: ProxySession,
    renewed_at: u64,
) -> Result<RootOutcome, Stop> {
    let key = keys::lease(session);
    let Some(newest) = tables::read_number(state, &key)? else {
        return Ok(RootOutcome::Done);
    };
    if newest != renewed_at && !active(Mutant::ExpiryIgnoresRenewals) {
        return Ok(RootOutcome::Renewed { renewed_at: newest });
    }
    state.delete(&key)?;
    let disks = tables::attached(state, session)?;
    if disks.is_empty() {
        // It held nothing: nobody is fenced, and it may come back as it is.
        return Ok(RootOutcome::Done);
    }
    for disk in disks {
        state.delete(&keys::attached(session, disk))?;
        let Some(mut record) = tables::disk(state, disk)? else {
            continue;
        };
        record.attachments.retain(|held| held.session != session);
        if !active(Mutant::ExpiryKeepsGeneration) {
            record.generation.0 += 1;
        }
        tables::write_disk(state, &record)?;
        if !active(Mutant::ExpiryWithoutFloor) {
            floor_pending(state, &record)?;
        }
    }
    remember_ended(state, index, session)?;
    Ok(RootOutcome::Done)
}

/// Ends a session for good, whether or not it holds anything. Its proxy trusts its lease no more.
pub(super) fn end(state: &mut dyn Update, index: u64, session: ProxySession) -> Result<(), Stop> {
    if let Some(renewed_at) = tables::read_number(state, &keys::lease(session))? {
        expire(state, index, session, renewed_at)?;
    }
    Ok(remember_ended(state, index, session)?)
}

/// The present generation of the disk fences every container, in every shard.
pub(super) fn floor_pending(state: &mut dyn Update, record: &DiskRecord) -> Result<(), StateError> {
    for group in tables::every_shard(state)? {
        let key = keys::pending(keys::PENDING_FLOOR, record.disk, group);
        tables::write_number(state, &key, record.generation.0)?;
    }
    Ok(())
}

fn remember_ended(
    state: &mut dyn Update,
    index: u64,
    session: ProxySession,
) -> Result<(), StateError> {
    tables::write_number(state, &keys::ended(session), index)?;
    let rows = tables::rows(state, &keys::ended_of(session.node))?;
    if rows.len() > REMEMBERED_SESSIONS {
        let mut oldest: Option<(u64, &[u8])> = None;
        for (key, value) in &rows {
            let ended = tables::number(value)?;
            if oldest.is_none_or(|(known, _)| ended < known) {
                oldest = Some((ended, key));
            }
        }
        if let Some((_, key)) = oldest {
            state.delete(key)?;
        }
    }
    Ok(())
}

/// `FloorApplied`.
pub(super) fn floor_applied(
    state: &mut dyn Update,
    disk: VirtualDiskId,
    generation: Generation,
    group: GroupId,
) -> Result<RootOutcome, Stop> {
    let key = keys::pending(keys::PENDING_FLOOR, disk, group);
    if let Some(pending) = tables::read_number(state, &key)?
        && pending <= generation.0
    {
        state.delete(&key)?;
    }
    Ok(RootOutcome::Done)
}
