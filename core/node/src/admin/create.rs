//! [`Creation`]: the one form of the three requests from before protocol version 6 that create a
//! disk, and its handler.
//!
//! Invariant: each request gets the reply, and needs the feature level, that it was released with.

use hedgerow_env::TenantId;
use hedgerow_protocol::{AdminReply, DiskTenancy, Extensions, NewDisk, check_data_centre_names};

use super::{AdminError, AdminService, check_extensions, view};

/// A request to create a disk.
pub(super) struct Creation {
    disk: NewDisk,
    /// Set if the request needs the feature level that obeys data centres, even if it names none.
    data_centres: Option<Vec<String>>,
    /// Whether the reply waits until nodes of feature level 1 export the disk.
    waits_for_old_portals: bool,
    /// Whether the reply is `DiskReport` rather than `Disk`.
    wants_report: bool,
}

impl Creation {
    /// From `AdminRequest::CreateDisk`.
    pub(super) fn plain(disk: NewDisk) -> Self {
        Self {
            disk,
            data_centres: None,
            waits_for_old_portals: false,
            wants_report: false,
        }
    }

    /// From `AdminRequest::CreateDiskWithOptions`.
    pub(super) fn with_options(
        mut disk: NewDisk,
        protected: bool,
        extensions: &Extensions,
    ) -> Result<Self, AdminError> {
        check_extensions(extensions)?;
        disk.options.protected = protected;
        Ok(Self {
            disk,
            data_centres: None,
            waits_for_old_portals: true,
            wants_report: true,
        })
    }

    /// From `AdminRequest::CreateDiskInDataCentres`.
    pub(super) fn in_data_centres(
        mut disk: NewDisk,
        protected: bool,
        data_centres: Vec<String>,
    ) -> Result<Self, AdminError> {
        check_data_centre_names(&data_centres).map_err(AdminError::invalid)?;
        disk.options.protected = protected;
        disk.options.set_data_centres(&data_centres);
        Ok(Self {
            disk,
            data_centres: Some(data_centres),
            waits_for_old_portals: false,
            wants_report: true,
        })
    }
}

impl AdminService {
    /// Creates a disk, which belongs to `owner` if there is one.
    pub(super) async fn create(
        &self,
        owner: Option<TenantId>,
        creation: Creation,
    ) -> Result<AdminReply, AdminError> {
        // Tenants exist only from feature level 4 on.
        let may_be_old_cluster = owner.is_none();
        if may_be_old_cluster && let Some(names) = &creation.data_centres {
            self.check_data_centres(&creation.disk.name, names).await?;
        }
        let protected = creation.disk.options.protected;
        let tenancy = owner.map(|tenant| DiskTenancy {
            tenant,
            ..DiskTenancy::default()
        });
        let record = self.create_with(creation.disk, tenancy).await?;
        if may_be_old_cluster && creation.waits_for_old_portals {
            self.wait_for_old_portals().await;
        }
        Ok(match creation.wants_report {
            true => self.report_changed(record, protected).await,
            false => AdminReply::Disk(view(record, &self.exports().await)),
        })
    }
}
