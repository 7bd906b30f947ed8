//! `RenameDisk`. Feature level 23.
//!
//! Invariants: a renamed disk is detached, and keeps its id, identity and data. Clients that are
//! still listed for it are barred from every later disk of its former name. A delayed rename undoes
//! no later one.

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{TenantId, VirtualDiskId};
use hedgerow_protocol::{
    DiskOptions, DiskRecord, RefusalKind, RootOutcome, RootRefusal, check_disk_name, encode,
};

use super::snapshots::{clones, revert};
use super::tables::{self, Stop, invalid, refusal};
use super::{clients, disks, keys, mirrors, options, shares, tenancy};
use crate::state::{Update, View};

pub(super) fn rename(
    state: &mut dyn Update,
    disk: VirtualDiskId,
    owner: Option<TenantId>,
    revision: u64,
    name: &str,
) -> Result<RootOutcome, Stop> {
    let mut record = disks::ready(state, disk)?;
    tenancy::check_owner(&record, owner)?;
    if record.name == name {
        return Ok(RootOutcome::Disk(record));
    }
    let mut row = options::read(state, disk)?;
    if row.revision != revision && !active(Mutant::StaleRenameApplied) {
        let revision = row.revision;
        return Err(RootRefusal::OptionsChanged { revision }.into());
    }
    check_disk_name(name).map_err(invalid)?;
    disks::check_name_is_free(state, name)?;
    check_renamable(state, &record, &row.options)?;

    if !active(Mutant::RenameBarsNobody) {
        clients::bar_at_rename(state, &record)?;
    }
    let former = std::mem::replace(&mut record.name, name.into());
    state.delete(&keys::name(&former))?;
    tables::write_number(state, &keys::name(name), disk.0)?;
    let owned = keys::tenant_disk(record.tenant, &former);
    if state.get(&owned)?.is_some() && !active(Mutant::RenameKeepsTenantIndex) {
        state.delete(&owned)?;
        tables::write_number(state, &keys::tenant_disk(record.tenant, name), disk.0)?;
    }
    row.revision += 1;
    state.put(&keys::options(disk), &encode(&row))?;
    tables::write_disk(state, &record)?;
    clones::rename_parent(state, &record)?;
    Ok(RootOutcome::Disk(record))
}

fn check_renamable(
    view: &dyn View,
    record: &DiskRecord,
    options: &DiskOptions,
) -> Result<(), Stop> {
    let name = &record.name;
    if options.is_bucket() {
        let reason = format!(
            "{name} is a bucket, and cannot be renamed, because policies and keys refer to its \
             name: clone it instead"
        );
        return Err(invalid(reason).into());
    }
    mirrors::check_not_member(view, record)?;
    if options.protected {
        let message = format!(
            "disk {name} is protected against renaming: turn its protection off first (CLI: \
             `hedgerow disk set {name} --protect false`)"
        );
        return Err(refusal(RefusalKind::PROTECTED, message));
    }
    revert::check_not_reverting(view, record)?;
    shares::check_complete(view, record)?;
    if view.get(&keys::cut(record.disk))?.is_some() {
        let message = format!("disk {name} is being shrunk: wait for that to finish");
        return Err(refusal(RefusalKind::IN_USE, message));
    }
    if !record.attachments.is_empty() {
        let message = format!("disk {name} is in use: disconnect its hosts before it is renamed");
        return Err(refusal(RefusalKind::IN_USE, message));
    }
    Ok(())
}
