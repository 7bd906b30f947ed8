//! Decides whose a disk's protection is after a request, and keeps a tenant from lifting the
//! provider's.
//!
//! Invariant: the result goes into a command that is conditional on the revision of the options
//! that were checked, so a protection that the provider sets meanwhile stands.
//! Does not: tell the two apart below feature level 25, at which older nodes would not.

use hedgerow_env::TenantId;
use hedgerow_protocol::{DiskEntry, DiskOptions, LEVEL_SAFE_DEFAULTS, PolicyChange, RefusalKind};

use super::Disks;
use crate::control::AdminError;

impl Disks {
    /// The tenant that may lift the protection once `owner` has set it to `wanted`; `None` if only
    /// the provider may. `disk` is `None` for a new one.
    async fn protector(
        &self,
        owner: Option<TenantId>,
        disk: Option<&DiskEntry>,
        wanted: bool,
    ) -> Result<Option<TenantId>, AdminError> {
        if owner.is_none() {
            return Ok(None);
        }
        let by_provider = disk.filter(|disk| {
            disk.options.protected && disk.options.extensions.protected_by() != owner
        });
        match self.cluster.check_level(LEVEL_SAFE_DEFAULTS).await {
            Err(AdminError::Refused(RefusalKind::NEEDS_UPGRADE, _)) => return Ok(None),
            checked => checked?,
        }
        match by_provider {
            Some(disk) if !wanted => {
                let text = format!(
                    "the provider has protected {}, and a tenant cannot lift that: ask an operator",
                    disk.record.name
                );
                Err(AdminError::Refused(RefusalKind::FORBIDDEN, text))
            }
            Some(_) => Ok(None),
            None => Ok(owner.filter(|_| wanted)),
        }
    }

    /// Sets the protection in the `options` that `disk`, or a new disk, is to have.
    pub(super) async fn protect(
        &self,
        owner: Option<TenantId>,
        disk: Option<&DiskEntry>,
        wanted: Option<bool>,
        options: &mut DiskOptions,
    ) -> Result<(), AdminError> {
        if let Some(wanted) = wanted {
            let protector = self.protector(owner, disk, wanted).await?;
            options.protected = wanted;
            options.extensions.set_protected_by(protector);
        }
        Ok(())
    }

    /// Adds to `change` whose protection it sets, whatever the requester has put there.
    pub(super) async fn mark_protection(
        &self,
        owner: Option<TenantId>,
        disk: &DiskEntry,
        change: &mut PolicyChange,
    ) -> Result<(), AdminError> {
        let protector = match change.protected {
            Some(wanted) => self.protector(owner, Some(disk), wanted).await?,
            None => None,
        };
        change.extensions.set_protected_by(protector);
        Ok(())
    }
}
