//! Mirrors: their records, and what they forbid. Feature level 20; docs/protocol/mirroring.md.
//!
//! `roles`, `rounds` and `membership` hold the steps, `members` marks and fences the disks, and
//! `shapes` has what only shares and buckets need.
//!
//! Invariants: a mirror's disks and points exist for as long as its record names them; a deleted
//! mirror never comes back.
//! Does not: know the peer. The proposer has asked it, after reading the revision that it names.

mod members;
mod membership;
mod roles;
mod rounds;
mod shapes;

use hedgerow_protocol::{
    MIRROR_EVERY_MS, MIRRORS_MAX, MirrorCommand, MirrorId, MirrorRecord, MirrorRole, MirrorStep,
    NewMirror, RecordQuery, RecordTable, RefusalKind, RootOutcome, check_snapshot_name, encode,
};

pub(super) use self::members::{
    check_not_member, check_not_partial, check_not_point, check_not_standby, standby_grant,
};
pub(super) use self::roles::{note_recovery, note_reverted};
use super::snapshots::points;
use super::tables::{self, Stop, invalid, refusal};
use super::{disks, options, records, trash};
use crate::fields::Put;
use crate::state::{StateError, Update, View};

const MIRROR: u8 = 170;
const DELETED: u8 = 171;

fn key(kind: u8, id: MirrorId) -> Vec<u8> {
    Put::new(kind).u64(id.0).done()
}

fn read(view: &dyn View, id: MirrorId) -> Result<Option<MirrorRecord>, StateError> {
    tables::read(view, &key(MIRROR, id))
}

fn write(state: &mut dyn Update, mirror: &MirrorRecord) -> Result<(), StateError> {
    state.put(&key(MIRROR, mirror.id), &encode(mirror))
}

/// `RootQuery::Mirrors`.
pub(super) fn list(view: &dyn View, id: Option<MirrorId>) -> Result<Vec<MirrorRecord>, StateError> {
    let prefix = id.map_or(vec![MIRROR], |id| key(MIRROR, id));
    let rows = tables::rows(view, &prefix)?.into_iter();
    rows.map(|(_, value)| tables::read_value(&value)).collect()
}

/// Refuses a step whose proposer saw an earlier state.
fn require(mirror: &MirrorRecord, is_current: bool) -> Result<(), Stop> {
    if is_current {
        return Ok(());
    }
    let message = format!("mirror {} was changed meanwhile", mirror.name);
    Err(refusal(RefusalKind::CHANGED, message))
}

fn deleted() -> Stop {
    refusal(RefusalKind::NOT_FOUND, "the mirror was deleted")
}

pub(super) fn apply(
    state: &mut dyn Update,
    index: u64,
    command: &MirrorCommand,
) -> Result<RootOutcome, Stop> {
    use MirrorStep as S;
    let (id, revision, nonce, step) = match command {
        MirrorCommand::Create(new) => return create(state, new).map(|()| RootOutcome::Done),
        MirrorCommand::Change {
            id,
            revision,
            nonce,
            step,
        } => (*id, *revision, *nonce, step),
    };
    let mut outcome = RootOutcome::Done;
    let mirror = &mut match read(state, id)? {
        Some(mirror) if nonce == Some(mirror.nonce) && revision < mirror.revision => {
            return Ok(outcome);
        }
        Some(mirror) => mirror,
        None if matches!(step, S::Delete { .. }) => return Ok(outcome),
        None => return Err(deleted()),
    };
    require(mirror, revision == mirror.revision)?;
    match step {
        S::Observe(observed) => rounds::observe(state, index, mirror, observed)?,
        S::Adopt(disks) => members::adopt(state, mirror, disks)?,
        S::TakePoint(id, as_of, new) => outcome = rounds::take(state, mirror, (*id, *as_of), new)?,
        S::BeginRound { run, round, shapes } => rounds::begin(state, mirror, *run, round, shapes)?,
        S::Checkpoint(run, cursor, totals) => rounds::checkpoint(mirror, *run, cursor, *totals)?,
        S::FinishRound(run, new) => outcome = rounds::finish(state, index, mirror, *run, new)?,
        S::SetInterval(every_ms) => {
            mirror.every_ms = checked_interval(*every_ms)?;
            mirror.revision += 1;
        }
        S::Demote => roles::demote(state, mirror)?,
        S::SetHandover(handover) => roles::hand_over(state, index, mirror, *handover)?,
        S::Promote => roles::promote(state, index, mirror)?,
        S::Resync { common } => roles::resync(state, index, mirror, *common, &[])?,
        S::ResyncWithout(common, lacking) => roles::resync(state, index, mirror, *common, lacking)?,
        S::AddMembers(added) => membership::add(state, mirror, added)?,
        S::RemoveMembers(removed) => membership::remove(state, index, mirror, removed)?,
        S::LeaveOut(left_out, standby) => {
            membership::leave_out(state, index, mirror, left_out, *standby)?;
        }
        S::Delete { with_disks } => {
            return delete(state, index, mirror, *with_disks).map(|()| outcome);
        }
    }
    mirror.nonce = nonce.unwrap_or(mirror.nonce);
    write(state, mirror)?;
    Ok(outcome)
}

fn checked_interval(every_ms: u64) -> Result<u64, Stop> {
    match MIRROR_EVERY_MS.contains(&every_ms) {
        true => Ok(every_ms),
        false => Err(invalid("the interval of a mirror is 1s to 30d").into()),
    }
}

fn create(state: &mut dyn Update, new: &NewMirror) -> Result<(), Stop> {
    let (all, is_secondary) = (list(state, None)?, new.disks.is_empty());
    if all.iter().any(|mirror| mirror.id == new.id) {
        return Ok(());
    }
    if state.get(&key(DELETED, new.id))?.is_some() {
        return Err(deleted());
    }
    check_snapshot_name("mirror", &new.name).map_err(invalid)?;
    check_peer(state, &new.peer)?;
    if all.len() >= MIRRORS_MAX {
        let message = format!("a cluster has at most {MIRRORS_MAX} mirrors: group the disks");
        return Err(refusal(RefusalKind::QUOTA_EXCEEDED, message));
    }
    let is_taken = |name: &str| all.iter().any(|mirror| mirror.name == name);
    let name = match is_secondary && is_taken(&new.name) {
        true => new.name.clone() + &waiting_suffix(new.id),
        false => new.name.clone(),
    };
    if is_taken(&name) {
        let message = format!("a mirror called {name} exists");
        return Err(refusal(RefusalKind::EXISTS, message));
    }
    let mut mirror = MirrorRecord {
        id: new.id,
        name,
        peer: new.peer.clone(),
        created: new.created,
        every_ms: checked_interval(new.every_ms)?,
        epoch: 1,
        ..MirrorRecord::default()
    };
    if is_secondary {
        (mirror.role, mirror.is_accepted) = (MirrorRole::Secondary(None), true);
    } else {
        members::add(state, &mut mirror, &new.disks)?;
    }
    Ok(write(state, &mirror)?)
}

/// A secondary whose name is taken has this suffix, and no disks, until the name is free.
fn waiting_suffix(id: MirrorId) -> String {
    format!("-waiting-{:08x}", id.0 >> 32)
}

fn check_peer(view: &dyn View, peer: &str) -> Result<(), Stop> {
    let query = RecordQuery {
        table: RecordTable::PEERS,
        from: peer.into(),
        limit: 1,
    };
    if (records::page(view, &query)?.rows.iter()).any(|(key, _)| *key == query.from) {
        return Ok(());
    }
    let message = format!("there is no peer {peer:?} (CLI: `hedgerow peer list` shows them)");
    Err(refusal(RefusalKind::NOT_FOUND, message))
}

fn delete(
    state: &mut dyn Update,
    index: u64,
    mirror: &mut MirrorRecord,
    with_disks: bool,
) -> Result<(), Stop> {
    let (name, mut doomed) = (&mirror.name, members::records(state, mirror)?);
    if with_disks && matches!(mirror.role, MirrorRole::Primary | MirrorRole::Promoting) {
        let reason = format!(
            "this cluster is the primary of mirror {name}: only standby copies are deleted with a \
             mirror (CLI: leave out --with-disks)"
        );
        return Err(invalid(reason).into());
    }
    if let MirrorRole::Demoted(last) = mirror.role
        && (last.is_none() || last != mirror.safe_point().map(|point| point.id))
    {
        let message = format!(
            "the disks of mirror {name} may have writes that {} lacks: keep them with `hedgerow \
             mirror promote {name} --force`, and then delete the mirror",
            mirror.peer
        );
        return Err(refusal(RefusalKind::IN_USE, message));
    }
    if !with_disks && !mirror.is_serving() && !doomed.is_empty() {
        let message = format!(
            "the disks of mirror {name} are standby copies: delete them too (CLI: --with-disks) \
             (REST: ?with_disks=true), or keep them by a forced promotion first (CLI: `hedgerow \
             mirror promote {name} --force`)"
        );
        return Err(refusal(RefusalKind::IN_USE, message));
    }
    doomed.retain(|_| with_disks);
    for disk in &doomed {
        options::check_unprotected(state, disk)?;
    }
    let mut kept = Vec::new();
    if !doomed.is_empty() && trash::is_enabled(state)? {
        kept = membership::settle_standbys(state, mirror)?;
    }
    remove(state, index, mirror)?;
    for disk in doomed {
        let record = disks::ready(state, disk.disk)?;
        match kept.contains(&disk.disk) {
            true => trash::put(state, index, record)?,
            false => disks::discard(state, index, record)?,
        };
    }
    Ok(())
}

fn remove(state: &mut dyn Update, index: u64, mirror: &mut MirrorRecord) -> Result<(), Stop> {
    points::retain(state, index, mirror, |_| false)?;
    for member in &mirror.members {
        members::unmark(state, mirror.id, member.disk)?;
    }
    state.delete(&key(MIRROR, mirror.id))?;
    Ok(state.put(&key(DELETED, mirror.id), &[])?)
}
