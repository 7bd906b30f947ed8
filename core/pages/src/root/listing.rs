//! The summary of the list of disks: its revision, its length and its size.
//!
//! Every proxy polls that list. The revision lets it skip a list that has not changed, and the size
//! keeps the list within one message. [`Tracked`] derives all three from the writes of a command, so
//! no command can forget them; likewise the names that go into `list_changes`.
//!
//! Invariant: the summary exists from feature level 25 on, or from level 4 on once
//! [`SUMMARY_FROM_DISKS`] disks have been created, and is exact from then on.

use std::collections::BTreeSet;

use hedgerow_env::VirtualDiskId;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_protocol::{
    DiskState, LEVEL_MANAGEMENT, LEVEL_SAFE_DEFAULTS, RefusalKind, TenantRecord,
};

use super::keys::{self, Counter};
use super::list_changes;
use super::tables::{self, Stop, refusal};
use crate::fields::{Put, Take};
use crate::state::{Pair, StateError, Update, View};

/// Below feature level 25, a shorter list has no summary.
pub(super) const SUMMARY_FROM_DISKS: u64 = 64;
/// Most disks of a cluster. Their owners' names and terms add at most 2 MiB to the list.
pub const DISKS_MAX: u64 = 16_384;
/// Disks are created, and their descriptions and rules grow, only while their rows take less. It is
/// half of an RPC message: the rest is for owners' names, and for later attachments and clients.
pub(super) const LIST_BYTES_MAX: u64 = 4 << 20;

/// The tables whose values are sent with the list.
const LISTED: [u8; 4] = [keys::DISK, keys::OPTIONS, keys::CLIENTS, keys::DISK_ACCESS];
/// The other tables that the list depends on.
const CONSULTED: [u8; 8] = [
    keys::NAME,
    keys::NODE,
    keys::TENANT,
    keys::DEDICATED,
    keys::FEATURE,
    super::paths::RESERVATION_STATUS,
    super::paths::PORTALS_REVISION,
    super::sole_holder::SOLE_HOLDER,
];

/// The summary.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Summary {
    /// The log index of the newest change to the list.
    pub(super) revision: u64,
    /// The disks that are not being deleted.
    pub(super) disks: u64,
    /// The bytes of the listed rows.
    pub(super) bytes: u64,
}

pub(super) fn summary(view: &dyn View) -> Result<Option<Summary>, StateError> {
    let Some(bytes) = view.get(&keys::kind(keys::LIST_SUMMARY))? else {
        return Ok(None);
    };
    let mut take = Take::new(&bytes, "summary of the disk list");
    let summary = Summary {
        revision: take.u64()?,
        disks: take.u64()?,
        bytes: take.u64()?,
    };
    take.end()?;
    Ok(Some(summary))
}

/// The summary from a walk over the tables, without its revision.
pub(super) fn counted(view: &dyn View) -> Result<Summary, StateError> {
    let mut summary = Summary {
        disks: tables::rows(view, &keys::kind(keys::NAME))?.len() as u64,
        ..Summary::default()
    };
    for kind in LISTED {
        let rows = tables::rows(view, &keys::kind(kind))?;
        summary.bytes += rows.iter().map(|row| row.1.len() as u64).sum::<u64>();
    }
    Ok(summary)
}

/// What the rows of a disk take of the list, without its clients.
pub(super) fn row_bytes(view: &dyn View, disk: VirtualDiskId) -> Result<u64, StateError> {
    let mut bytes = 0;
    for key in [keys::disk, keys::options, keys::disk_access] {
        bytes += view.get(&key(disk))?.map_or(0, |row| row.len() as u64);
    }
    Ok(bytes)
}

/// Refuses to let the list grow once it is full, by `new_disks` disks or by longer rows.
pub(super) fn check_room(view: &dyn View, new_disks: u64) -> Result<(), Stop> {
    let summary = summary(view)?.unwrap_or_default();
    // The trash is not sent with the list, and has a limit of its own.
    let trash_bytes = super::trash::rows::totals(view, None)?.row_bytes;
    let message = if new_disks > 0 && summary.disks + new_disks > DISKS_MAX {
        format!("a cluster has at most {DISKS_MAX} disks: delete some")
    } else if summary.bytes.saturating_sub(trash_bytes) >= LIST_BYTES_MAX {
        format!(
            "the names, descriptions and access rules of all disks take {} MiB, which is the \
             limit: delete disks, or shorten those",
            LIST_BYTES_MAX >> 20
        )
    } else {
        return Ok(());
    };
    Err(refusal(RefusalKind::QUOTA_EXCEEDED, message))
}

/// The state, noting what one command does to the list.
pub(super) struct Tracked<'a> {
    state: &'a mut dyn Update,
    is_changed: bool,
    /// The disks whose entries it changes, by name or by id; or all of them.
    names: BTreeSet<String>,
    ids: BTreeSet<VirtualDiskId>,
    changes_all: bool,
    disks: i64,
    bytes: i64,
}

impl<'a> Tracked<'a> {
    pub(super) fn new(state: &'a mut dyn Update) -> Self {
        Self {
            state,
            is_changed: false,
            names: BTreeSet::new(),
            ids: BTreeSet::new(),
            changes_all: false,
            disks: 0,
            bytes: 0,
        }
    }

    /// Brings the summary up to date with the command of the log entry at `index`.
    pub(super) fn finish(mut self, index: u64) -> Result<(), StateError> {
        if !self.is_changed {
            return Ok(());
        }
        let level = tables::feature_level(self.state)?;
        if level < LEVEL_MANAGEMENT {
            return Ok(());
        }
        if level >= LEVEL_SAFE_DEFAULTS {
            self.record_changes(index)?;
        }
        let created = tables::read_number(self.state, &keys::counter(Counter::Disk))?;
        let (disks, bytes) = match summary(self.state)? {
            Some(before) => (
                before.disks.saturating_add_signed(self.disks),
                before.bytes.saturating_add_signed(self.bytes),
            ),
            None if level < LEVEL_SAFE_DEFAULTS && created.unwrap_or(0) < SUMMARY_FROM_DISKS => {
                return Ok(());
            }
            None => counted(self.state).map(|now| (now.disks, now.bytes))?,
        };
        let value = Put::value().u64(index).u64(disks).u64(bytes).done();
        self.state.put(&keys::kind(keys::LIST_SUMMARY), &value)
    }

    fn record_changes(&mut self, index: u64) -> Result<(), StateError> {
        if self.changes_all {
            list_changes::forget(self.state)?;
        }
        for id in &self.ids {
            let listed = tables::disk(self.state, *id)?.filter(|it| it.state == DiskState::Ready);
            self.names.extend(listed.map(|record| record.name));
        }
        list_changes::record(self.state, index, &self.names)
    }

    /// Notes whose entries the row of `key` is part of.
    fn note_concerned(
        &mut self,
        key: &[u8],
        edit: Option<(&[u8], &[u8])>,
    ) -> Result<(), StateError> {
        match key[0] {
            keys::NAME | keys::CLIENTS => {
                let name = key[1..].split(|byte| *byte == 0).next().unwrap_or_default();
                self.names
                    .insert(String::from_utf8_lossy(name).into_owned());
            }
            // A new or deleted tenant has no disks.
            keys::TENANT => {
                let listed = |row| {
                    let tenant: TenantRecord = tables::read_value(row)?;
                    let terms = tenant.terms();
                    let terms = (!active(Mutant::TermsNotListed))
                        .then_some((terms.limits, terms.is_suspended));
                    Ok::<_, StateError>((tenant.name, tenant.proxies, terms))
                };
                if let Some((before, after)) = edit {
                    self.changes_all |= listed(before)? != listed(after)?;
                }
            }
            keys::NODE | keys::DEDICATED | keys::FEATURE | super::paths::PORTALS_REVISION => {
                self.changes_all = true
            }
            _ if active(Mutant::RuleChangeNotListed) => {}
            _ => {
                let id = Take::new(&key[1..], "key of a disk's row").u64()?;
                self.ids.insert(VirtualDiskId(id));
            }
        }
        Ok(())
    }

    fn note(&mut self, key: &[u8], after: Option<&[u8]>) -> Result<(), StateError> {
        let kind = key[0];
        if !LISTED.contains(&kind) && !CONSULTED.contains(&kind) {
            return Ok(());
        }
        let before = self.state.get(key)?;
        let before = before.as_deref();
        if before != after {
            self.is_changed = true;
            self.note_concerned(key, before.zip(after))?;
        }
        if kind == keys::NAME {
            self.disks += i64::from(after.is_some()) - i64::from(before.is_some());
        }
        if LISTED.contains(&kind) {
            let length = |value: Option<&[u8]>| value.map_or(0, |value| value.len() as u64);
            self.bytes += length(after).cast_signed() - length(before).cast_signed();
        }
        Ok(())
    }
}

impl View for Tracked<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StateError> {
        self.state.get(key)
    }

    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<Pair>, StateError> {
        self.state.scan(from, to, limit)
    }

    fn last(&self, from: &[u8], to: &[u8]) -> Result<Option<Pair>, StateError> {
        self.state.last(from, to)
    }
}

impl Update for Tracked<'_> {
    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), StateError> {
        self.note(key, Some(value))?;
        self.state.put(key, value)
    }

    fn delete(&mut self, key: &[u8]) -> Result<(), StateError> {
        self.note(key, None)?;
        self.state.delete(key)
    }
}
