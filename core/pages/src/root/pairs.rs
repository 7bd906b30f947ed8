//! Pairs of proxies: which session owns each virtual address.
//!
//! Invariants: a session stops being active only by being ended, which frees and fences its disks;
//! a takeover is void if the active session has renewed its lease since the standby began to wait.
//! Does not: know time. The standby waits, on its own clock.

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_protocol::{
    Extensions, Handover, PAIR_CONNECTIONS_MAX, PAIR_LEASE_MS, PAIRS_MAX, PairCommand,
    PairConnections, PairHeartbeat, PairIntent, PairMember, PairRecord, PairStatus, ProxySession,
    RefusalKind, RootOutcome, encode,
};

use super::tables::{self, Stop, invalid, refusal};
use super::{keys, leases};
use crate::fields::Put;
use crate::state::{StateError, Update, View};

const PAIR: u8 = 150;
const CONNECTIONS: u8 = 151;

fn key(table: u8, pair: &str) -> Vec<u8> {
    Put::new(table).bytes(pair.as_bytes()).done()
}

fn status(view: &dyn View, record: PairRecord) -> Result<PairStatus, StateError> {
    let mut leases = Vec::new();
    for member in record.members.iter().chain(&record.active) {
        let renewed_at = tables::read_number(view, &keys::lease(member.session))?;
        leases.extend(renewed_at.map(|renewed_at| (member.session, renewed_at)));
    }
    leases.sort_unstable();
    leases.dedup();
    Ok(PairStatus { record, leases })
}

fn find(view: &dyn View, pair: &str) -> Result<Option<PairStatus>, StateError> {
    let record = tables::read(view, &key(PAIR, pair))?;
    record.map(|record| status(view, record)).transpose()
}

fn write(state: &mut dyn Update, record: &PairRecord) -> Result<(), StateError> {
    state.put(&key(PAIR, &record.name), &encode(record))
}

/// `RootQuery::Pairs`.
pub(super) fn all(view: &dyn View) -> Result<Vec<PairStatus>, StateError> {
    let rows = tables::rows(view, &key(PAIR, ""))?;
    let read = |(_, value): &(Vec<u8>, Vec<u8>)| status(view, tables::read_value(value)?);
    rows.iter().map(read).collect()
}

pub(super) fn apply(
    state: &mut dyn Update,
    index: u64,
    command: &PairCommand,
) -> Result<RootOutcome, Stop> {
    match command {
        PairCommand::Heartbeat(beat) => return heartbeat(state, index, beat),
        PairCommand::Resign { pair, session } => resign(state, index, pair, *session)?,
        PairCommand::Failover {
            pair,
            epoch,
            is_wanted,
        } => request_failover(state, pair, *epoch, *is_wanted)?,
        PairCommand::Remove { pair } => remove(state, pair)?,
    }
    Ok(RootOutcome::Done)
}

fn set_active(record: &mut PairRecord, index: u64, member: Option<PairMember>) {
    (record.active, record.epoch, record.handover) = (member, index, Handover::None);
}

/// The pair as it is with the sender of `beat` among its members. A node that has no lease any
/// more gives its place up to another.
fn admit(
    view: &dyn View,
    known: Option<PairStatus>,
    beat: &PairHeartbeat,
) -> Result<PairRecord, Stop> {
    let (name, node) = (&beat.pair, beat.member.session.node);
    if !PAIR_LEASE_MS.contains(&beat.member.lease_ms) {
        return Err(invalid(format!("a pair's lease is in {PAIR_LEASE_MS:?} ms")).into());
    }
    if (known.as_ref()).is_none_or(|known| known.record.address != beat.address) {
        check_address(view, beat)?;
    }
    let Some(PairStatus { mut record, leases }) = known else {
        return Ok(PairRecord {
            name: name.clone(),
            address: beat.address,
            epoch: 0,
            active: None,
            members: vec![beat.member.clone()],
            handover: Handover::None,
            extensions: Extensions::default(),
        });
    };
    let members = &mut record.members;
    members.retain(|member| member.session.node != node);
    if members.len() > 1 {
        members.retain(|member| leases.iter().any(|(own, _)| *own == member.session));
    }
    if members.len() > 1 {
        return Err(invalid(format!("pair {name} has two running members already")).into());
    }
    members.push(beat.member.clone());
    members.sort_by_key(|member| member.session);
    record.address = beat.address;
    Ok(record)
}

/// Checks a new pair, or a new address of a pair.
fn check_address(view: &dyn View, beat: &PairHeartbeat) -> Result<(), Stop> {
    let (own, others): (Vec<_>, Vec<_>) =
        (all(view)?.into_iter()).partition(|pair| pair.record.name == beat.pair);
    let is_another = |(session, _): &(ProxySession, u64)| session.node != beat.member.session.node;
    let running = own.iter().find(|pair| pair.leases.iter().any(is_another));
    let taken = || (others.iter()).find(|pair| pair.record.address == beat.address);
    if let Some(PairStatus { record, .. }) = running.or_else(taken) {
        let text = format!("pair {} has the address {}", record.name, record.address);
        return Err(invalid(text).into());
    }
    if others.len() >= PAIRS_MAX {
        return Err(invalid(format!("a cluster has at most {PAIRS_MAX} pairs")).into());
    }
    Ok(())
}

fn heartbeat(
    state: &mut dyn Update,
    index: u64,
    beat: &PairHeartbeat,
) -> Result<RootOutcome, Stop> {
    let session = beat.member.session;
    let known = find(state, &beat.pair)?;
    let before = known.as_ref().map(|known| known.record.clone());
    let mut record = admit(state, known, beat)?;
    leases::renew(state, index, session)?;
    match record.active.as_ref().map(|holder| holder.session) {
        Some(holder) if holder == session => record.active = Some(beat.member.clone()),
        _ if beat.member.problem.is_some() => {}
        Some(holder) => stand_by(state, index, &mut record, holder, beat)?,
        None => set_active(&mut record, index, Some(beat.member.clone())),
    }
    if before.as_ref() != Some(&record) {
        write(state, &record)?;
    }
    let status = status(state, record)?;
    let row = key(CONNECTIONS, &beat.pair);
    let mut inherited = None;
    match &beat.intent {
        _ if !status.is_active(session) => {}
        PairIntent::Serve(Some(list)) if list.0.len() <= PAIR_CONNECTIONS_MAX => {
            state.put(&row, &encode(list))?;
        }
        PairIntent::Serve(_) => {}
        _ => inherited = tables::read::<PairConnections>(state, &row)?,
    }
    Ok(RootOutcome::Pair(
        Box::new(status),
        inherited.unwrap_or_default(),
    ))
}

/// The heartbeat of a member that could serve, while `holder` is active.
fn stand_by(
    state: &mut dyn Update,
    index: u64,
    record: &mut PairRecord,
    holder: ProxySession,
    beat: &PairHeartbeat,
) -> Result<(), Stop> {
    if let PairIntent::TakeOver { epoch, renewed_at } = beat.intent
        && epoch == record.epoch
        && (renewed_at == tables::read_number(state, &keys::lease(holder))?
            || active(Mutant::TakeoverIgnoresRenewal))
    {
        leases::end(state, index, holder)?;
        set_active(record, index, Some(beat.member.clone()));
        return Ok(());
    }
    let is_ailing = (record.active.as_ref()).is_some_and(|holder| holder.problem.is_some());
    let is_other = holder.node != beat.member.session.node;
    if is_other && (is_ailing || record.handover == Handover::Requested) {
        record.handover = Handover::Accepted;
    }
    Ok(())
}

fn resign(
    state: &mut dyn Update,
    index: u64,
    pair: &str,
    session: ProxySession,
) -> Result<(), Stop> {
    leases::end(state, index, session)?;
    if let Some(mut status) = find(state, pair)?.filter(|status| status.is_active(session)) {
        let successor = status.successor_of(session.node).cloned();
        set_active(&mut status.record, index, successor);
        write(state, &status.record)?;
    }
    Ok(())
}

fn request_failover(
    state: &mut dyn Update,
    pair: &str,
    epoch: u64,
    is_wanted: bool,
) -> Result<(), Stop> {
    let missing = || {
        refusal(
            RefusalKind::NOT_FOUND,
            format!("no pair is called {pair:?}"),
        )
    };
    let mut status = find(state, pair)?.ok_or_else(missing)?;
    if status.record.epoch != epoch || status.record.handover == Handover::Accepted {
        return Ok(());
    }
    let holder = status.record.active.as_ref();
    let successor = holder.and_then(|holder| status.successor_of(holder.session.node));
    if is_wanted && successor.is_none() {
        let text = format!("pair {pair} has no standby that is ready; see `hedgerow proxy list`");
        return Err(invalid(text).into());
    }
    status.record.handover = match is_wanted {
        true => Handover::Requested,
        false => Handover::None,
    };
    Ok(write(state, &status.record)?)
}

fn remove(state: &mut dyn Update, pair: &str) -> Result<(), Stop> {
    if find(state, pair)?.is_some_and(|status| !status.leases.is_empty()) {
        let text = format!("pair {pair} has a running member: restart that without [pair] first");
        return Err(refusal(RefusalKind::IN_USE, text));
    }
    state.delete(&key(PAIR, pair))?;
    Ok(state.delete(&key(CONNECTIONS, pair))?)
}
