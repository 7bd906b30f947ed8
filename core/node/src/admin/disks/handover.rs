//! The access rules that a disk or share takes to another tenant. Pure.
//!
//! Invariant: a host that the former rules admit is admitted afterwards only if the request says
//! to keep those rules, or admits the host itself.

use hedgerow_env::TenantId;
use hedgerow_protocol::{AccessRules, DiskEdit, DiskEntry, FormerAccess, TAG_CLOSED};

use crate::control::AdminError;

/// The rules that `edit` applies to, for a change or a clone of `source` that `tenant` is to own.
pub(super) fn rules_to_edit(
    source: &DiskEntry,
    edit: &DiskEdit,
    tenant: TenantId,
) -> Result<AccessRules, AdminError> {
    let present = source.access_rules().map_err(AdminError::invalid)?;
    let (former, changes_tenant) = (edit.former_access(), tenant != source.record.tenant);
    if source.options.is_bucket() || !former.is_dropped(changes_tenant) {
        return Ok(present);
    }
    let given = edit.applied_to(AccessRules::default());
    let lists_nobody = edit.extensions.get(TAG_CLOSED).is_some();
    let gives_rules = given.names_hosts() || lists_nobody || edit.opens_on_purpose();
    if former == FormerAccess::Unstated && !gives_rules && !present.is_closed() {
        let refusal = FormerAccess::refusal_for_hosts(&source.record.name);
        return Err(AdminError::invalid(refusal));
    }
    // Raw device mapping needs initiator names.
    let keeps_rdm = former != FormerAccess::Drop || !given.initiators.is_empty();
    Ok(closed(&present, keeps_rdm))
}

/// Rules that admit no host, with the limits and the SCSI options of `present`.
pub(super) fn closed(present: &AccessRules, keeps_rdm: bool) -> AccessRules {
    let mut scsi = present.scsi();
    scsi.rdm &= keeps_rdm;
    let mut closed = AccessRules {
        qos: present.qos,
        ..AccessRules::default()
    };
    closed.set_scsi(scsi);
    closed.set_closed(true);
    closed
}
