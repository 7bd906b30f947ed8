//! Completes an audit entry with what its request does not say: the name behind a serial number,
//! what a whole new value changes, and the tenants that see the entry.
//!
//! Invariant: a change is not attempted while these cannot be read, so no entry lacks them.

use std::collections::BTreeSet;

use hedgerow_admin::{BackupSchedule, SettingValues, SnapshotSchedule};
use hedgerow_env::TenantId;
use hedgerow_protocol::{
    AccessRequest, AdminRequest, BackupScheduleRequest, CreateToken, DiskEntry, PkiRequest, Role,
    Settings, SnapshotRequest,
};
use serde_json::{Value, json};

use super::AdminService;
use crate::admin::access::{PendingAudit, Subjects, describe_changes, found};
use crate::admin::cluster::GROUP_TIMEOUT;
use crate::control::{AdminError, Pending};

fn setting_values(settings: &Settings, feature_level: u16) -> Value {
    let mut values = json!(SettingValues::at_level(settings, feature_level));
    values["new_exports_insecure"] = settings.new_exports_are_insecure().into();
    values
}

/// openssl prints a serial number with colons, and without leading zeros.
fn serial_in(text: &str) -> Option<u128> {
    u128::from_str_radix(&text.replace(':', ""), 16).ok()
}

impl AdminService {
    /// Completes the entry of an authorized request. `disk` is its target, if that was just read.
    #[inline(never)]
    pub(super) fn add_details<'a>(
        &'a self,
        entry: &'a mut PendingAudit,
        request: &'a AdminRequest,
        subjects: &'a Subjects,
        disk: Option<&'a DiskEntry>,
    ) -> Pending<'a, ()> {
        Box::pin(async move {
            let adding = async {
                if let Some((name, parameters)) = self.certificate_holder(request).await? {
                    entry.revise(Some(&name), &parameters);
                }
                if let Some(changes) = self.changes(request, disk).await? {
                    entry.revise(None, &changes);
                }
                let subjects = subjects.and(self.revoked_by(request).await?);
                entry.show_to(&self.access.owners(&subjects, disk).await?);
                Ok::<(), AdminError>(())
            };
            let added = adding.await;
            added.map_err(|error| {
                self.access.log_unattempted(entry);
                AdminError::TryAgain(error.text().into())
            })
        })
    }

    /// The name, and the entry's parameters, if `request` gives only a serial number or an id.
    async fn certificate_holder(
        &self,
        request: &AdminRequest,
    ) -> Result<Option<(String, String)>, AdminError> {
        let with_serial = |name: String, serial: u128| (name, format!("serial={serial:032x}"));
        Ok(match request {
            AdminRequest::Pki(PkiRequest::RevokeCredential { credential }) => {
                let all = found(self.pki.list_credentials().await)?.unwrap_or_default();
                let one = (all.into_iter()).find(|it| it.serial.eq_ignore_ascii_case(credential));
                one.and_then(|it| Some(with_serial(it.name, serial_in(&it.serial)?)))
            }
            AdminRequest::Pki(PkiRequest::RevokeHostCertificate { certificate }) => {
                let all = found(self.pki.list_hosts().await)?.unwrap_or_default();
                let one = (all.into_iter()).find(|it| Some(it.serial) == serial_in(certificate));
                one.map(|it| with_serial(it.name, it.serial))
            }
            AdminRequest::Access(AccessRequest::Confirm(Some((kind, id)))) => {
                let all = found(self.access.issued().await)?.unwrap_or_default();
                let one = all.into_iter().find(|it| it.kind == *kind && it.id == *id);
                let parameters = format!("kind={} id={id}", kind.name());
                one.filter(|it| it.name != *id)
                    .map(|it| (it.name, parameters))
            }
            _ => None,
        })
    }

    /// The owners and names of the tokens and certificates that `request` revokes or replaces.
    async fn revoked_by(
        &self,
        request: &AdminRequest,
    ) -> Result<BTreeSet<(TenantId, String)>, AdminError> {
        let owned = |role: Role, name: String| match role {
            Role::Tenant(tenant) => (tenant, name),
            _ => (TenantId(0), name),
        };
        Ok(match request {
            AdminRequest::Access(
                AccessRequest::RevokeToken { name, .. }
                | AccessRequest::CreateToken(CreateToken {
                    name,
                    replace: true,
                    ..
                }),
            ) => {
                let all = found(self.access.list_tokens().await)?.unwrap_or_default();
                let named = all.into_iter().filter(|it| it.name == *name);
                named.map(|it| owned(it.role, it.name)).collect()
            }
            AdminRequest::Pki(PkiRequest::RevokeCredential { credential }) => {
                let mut all = found(self.pki.list_credentials().await)?.unwrap_or_default();
                all.retain(|it| {
                    it.name == *credential || it.serial.eq_ignore_ascii_case(credential)
                });
                all.into_iter().map(|it| owned(it.role, it.name)).collect()
            }
            AdminRequest::Pki(PkiRequest::RevokeHostCertificate { certificate }) => {
                let mut all = found(self.pki.list_hosts().await)?.unwrap_or_default();
                let serial = serial_in(certificate);
                all.retain(|it| {
                    it.name.eq_ignore_ascii_case(certificate) || Some(it.serial) == serial
                });
                all.into_iter().map(|it| (it.tenant, it.name)).collect()
            }
            _ => BTreeSet::new(),
        })
    }

    /// What `request` changes, if it carries a whole new value.
    async fn changes(
        &self,
        request: &AdminRequest,
        disk: Option<&DiskEntry>,
    ) -> Result<Option<String>, AdminError> {
        let (before, after) = match (request, disk) {
            (AdminRequest::SetSettings { revision, settings }, _) => {
                let state = self.groups.cluster_view(GROUP_TIMEOUT).await?.state;
                // The root refuses it, and the settings that it was made from are gone.
                if state.settings.revision != *revision {
                    return Ok(Some(format!("outdated_revision={revision}")));
                }
                let values = |settings: &Settings| setting_values(settings, state.feature_level);
                (values(&state.settings.settings), values(settings))
            }
            (
                AdminRequest::Snapshots(SnapshotRequest::SetSchedule { schedule, .. }),
                Some(disk),
            ) => {
                let after = schedule.map(|it| SnapshotSchedule::new(it, <_>::default()));
                (json!(SnapshotSchedule::of(&disk.ancestry())), json!(after))
            }
            (
                AdminRequest::Snapshots(SnapshotRequest::SetTieredSchedule {
                    schedule, tiers, ..
                }),
                Some(disk),
            ) => {
                let after = SnapshotSchedule::new(*schedule, *tiers);
                (json!(SnapshotSchedule::of(&disk.ancestry())), json!(after))
            }
            (AdminRequest::BackupSchedules(request), _) => {
                let BackupScheduleRequest::Set(subject, Some(new)) = &**request else {
                    return Ok(None);
                };
                let stored = found(self.backups.stored_backup_schedule(subject).await)?;
                let before = stored.flatten().map(BackupSchedule::from);
                (json!(before), json!(BackupSchedule::from(new.clone())))
            }
            _ => return Ok(None),
        };
        Ok(Some(describe_changes(&before, &after)))
    }
}
