//! The audit log: bounded, and read newest first.
//!
//! Invariants: an entry that has its outcome never changes; an entry is dropped only for a newer
//! one of the same [`Group`].

use hedgerow_env::Knob;
use hedgerow_protocol::{
    AUDIT_ENTRIES_MAX, AUDIT_NAME_BYTES_MAX, AUDIT_PAGE_MAX, AUDIT_TEXT_BYTES_MAX, AuditAnswer,
    AuditCommand, AuditQuery, AuditRecord, AuditResult, Role, RootOutcome, encode,
};

use super::tables::{self, Stop, invalid};
use crate::fields::{Put, after_prefix};
use crate::state::{StateError, Update, View};

const ENTRY: u8 = 42;
const NONCE: u8 = 43;
const RETENTION: u8 = 44;

/// Entries that one query examines, so that a filter does not hold up the root's leader.
const EXAMINED_MAX: usize = 2048;

/// Actors that share a limit on their entries.
#[derive(Clone, Copy)]
enum Group {
    Privileged,
    Viewers,
    Anonymous,
    Tenant(u32),
}

impl Group {
    fn of(record: &AuditRecord) -> Self {
        match record.role {
            _ if record.actor == "anonymous" => Self::Anonymous,
            // Only a join that succeeds is recorded, and it took an admin's token.
            _ if record.actor == "join" => Self::Privileged,
            Role::Admin | Role::Operator => Self::Privileged,
            Role::Viewer => Self::Viewers,
            Role::Tenant(tenant) => Self::Tenant(tenant.0),
        }
    }

    /// The key of its number of entries, and the prefix of its index.
    fn key(self) -> Put {
        let key = Put::new(RETENTION);
        match self {
            Self::Privileged => key.u8(0),
            Self::Viewers => key.u8(1),
            Self::Anonymous => key.u8(2),
            Self::Tenant(tenant) => key.u8(3).u32(tenant),
        }
    }
}

/// Inverted, so that a scan finds the newest entry first.
fn entry_key(sequence: u64) -> Vec<u8> {
    Put::new(ENTRY).u64(!sequence).done()
}

fn nonce_key(nonce: u64) -> Vec<u8> {
    Put::new(NONCE).u64(nonce).done()
}

/// `Audit`.
pub(super) fn apply(
    state: &mut dyn Update,
    _index: u64,
    command: &AuditCommand,
) -> Result<RootOutcome, Stop> {
    let AuditCommand::Record(record) = command;
    check(record)?;
    let Some(sequence) = tables::read_number(state, &nonce_key(record.nonce))? else {
        append(state, record)?;
        return Ok(RootOutcome::Done);
    };
    let present: Option<AuditRecord> = tables::read(state, &entry_key(sequence))?;
    if present.is_some_and(|present| present.result == AuditResult::Pending) {
        state.put(&entry_key(sequence), &encode(&**record))?;
    }
    Ok(RootOutcome::Done)
}

fn check(record: &AuditRecord) -> Result<(), Stop> {
    let names = [
        &record.actor,
        &record.source,
        &record.action,
        &record.target,
    ];
    let texts = [&record.parameters, &record.reason];
    if names.iter().any(|name| name.len() > AUDIT_NAME_BYTES_MAX)
        || texts.iter().any(|text| text.len() > AUDIT_TEXT_BYTES_MAX)
    {
        return Err(invalid("a field of the audit entry is too long").into());
    }
    let checked = record.extensions.check(&[]);
    checked.map_err(|error| invalid(error.to_string()).into())
}

fn append(state: &mut dyn Update, record: &AuditRecord) -> Result<(), StateError> {
    let newest_key = Put::new(RETENTION).done();
    let sequence = tables::read_number(state, &newest_key)?.unwrap_or(0) + 1;
    tables::write_number(state, &newest_key, sequence)?;
    state.put(&entry_key(sequence), &encode(record))?;
    tables::write_number(state, &nonce_key(record.nonce), sequence)?;

    let group = Group::of(record);
    tables::write_number(state, &group.key().u64(sequence).done(), record.nonce)?;
    let count = tables::read_number(state, &group.key().done())?.unwrap_or(0);
    if count < AUDIT_ENTRIES_MAX {
        return tables::write_number(state, &group.key().done(), count + 1);
    }
    let prefix = group.key().done();
    let (first, end) = (group.key().u64(0).done(), after_prefix(&prefix));
    for (key, nonce) in state.scan(&first, &end, 1)? {
        state.delete(&entry_key(tables::number(&key[prefix.len()..])?))?;
        state.delete(&nonce_key(tables::number(&nonce)?))?;
        state.delete(&key)?;
    }
    Ok(())
}

/// `RootQuery::Audit`. A page may be short, or empty, before the end of the log.
pub(super) fn answer(view: &dyn View, query: &AuditQuery) -> Result<AuditAnswer, StateError> {
    let newest = query.before.unwrap_or(u64::MAX).saturating_sub(1);
    let limit = query.limit.clamp(1, AUDIT_PAGE_MAX) as usize;
    let examined = if query.is_filtered() {
        Knob::AuditPage.of(EXAMINED_MAX)
    } else {
        limit
    };
    let rows = view.scan(&entry_key(newest), &after_prefix(&[ENTRY]), examined + 1)?;
    let mut page = AuditAnswer::default();
    for (position, (key, value)) in rows.iter().enumerate() {
        let sequence = !tables::number(&key[1..])?;
        if position == examined || page.entries.len() == limit {
            page.next = Some(sequence + 1);
            break;
        }
        if let Some(record) = query.select(tables::read_value(value)?) {
            page.entries.push((sequence, record));
        }
    }
    Ok(page)
}
