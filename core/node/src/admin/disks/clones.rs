//! The settings of a new clone: its parent's, as far as the request gives no others.
//!
//! Invariant: a writable clone passes the checks of any new disk, and a tenant's clone is the
//! tenant's.

use hedgerow_env::TenantId;
use hedgerow_protocol::{
    AccessRules, BucketShape, ClassRecord, DiskEdit, DiskEntry, DiskTenancy, Edit, NewClone,
    NewDisk, ShareShape, TAG_AWAITS_ACCESS, TAG_READ_ONLY, check_data_centre_names,
};

use super::buckets::{check_chosen_name, check_no_access_rules};
use super::{Disks, confinement, erasure, handover, new_disk, services, settings, shares};
use crate::admin::lookup::not_for_buckets;
use crate::control::AdminError;

/// Takes away the access that a clone would inherit.
fn close(new: &mut NewDisk, rules: &mut AccessRules) {
    *rules = AccessRules {
        qos: rules.qos,
        ..AccessRules::default()
    };
    match new.options.is_bucket() {
        true => new.options.extensions.set(TAG_AWAITS_ACCESS, Vec::new()),
        false => rules.set_closed(true),
    }
}

impl Disks {
    /// The class of the clone, and `edit` with it. A confined tenant's clone takes the settings of
    /// one of its classes, and keeps those speed limits of its parent that are lower.
    async fn class_of_clone(
        &self,
        owner: Option<TenantId>,
        given: &DiskEdit,
        parent: &DiskEntry,
    ) -> Result<(DiskEdit, Option<ClassRecord>), AdminError> {
        let confined = self.lookup.confinement(owner).await?;
        let mut edit = confinement::with_class(&confined, given, Some(parent));
        let class = self.lookup.class_of(&edit).await?;
        confinement::check(&confined, &edit, class.as_ref(), Some(parent))?;
        if let Some(class) = class.as_ref().filter(|_| edit.class != given.class) {
            let lower = class.qos.and(parent.access_rules().unwrap_or_default().qos);
            let asked = edit.qos.applied_to(lower);
            edit.qos.iops = asked.iops.map_or(Edit::Clear, Edit::Set);
            edit.qos.bytes_per_second = asked.bytes_per_second.map_or(Edit::Clear, Edit::Set);
        }
        Ok((edit, class))
    }

    /// The owner, the class and the rules of the clone.
    async fn tenancy_of_clone(
        &self,
        owner: Option<TenantId>,
        (name, edit): (&str, &DiskEdit),
        parent: &DiskEntry,
        class: Option<&ClassRecord>,
    ) -> Result<DiskTenancy, AdminError> {
        let present = parent.record.tenant;
        let tenant = self.lookup.tenant_of(edit, present, owner).await?;
        let mut rules = handover::rules_to_edit(parent, edit, tenant)?;
        let loses_login = self.escapes_node_chap(parent, name).await?;
        let gives_rules =
            edit.applied_to(AccessRules::default()).names_hosts() || edit.opens_on_purpose();
        if loses_login && !gives_rules {
            rules = handover::closed(&rules, false);
        }
        let mut tenancy = DiskTenancy {
            tenant,
            class: edit.class.applied_to(parent.labels().class),
            rules: settings::rules(edit, class, rules.clone(), owner.is_some())?,
        };
        // A clone that inherits no export gets the defaults for its own.
        let gives_exports = edit.share().is_some_and(|share| share.exports.is_some());
        rules.set_closed(rules.is_closed() || !rules.names_hosts() || gives_exports);
        let before = Some((&rules, &parent.options));
        self.settle_rules(edit, before, &mut tenancy.rules).await?;
        self.secrets.wrap_chap(edit, &mut tenancy.rules).await?;
        Ok(tenancy)
    }

    /// The disk that `request` asks for, checked as far as a node can.
    pub(in crate::admin) async fn plan_clone(
        &self,
        owner: Option<TenantId>,
        request: &NewClone,
        parent: &DiskEntry,
        size_bytes: u64,
    ) -> Result<(NewDisk, DiskTenancy), AdminError> {
        let (edit, record) = (&request.edit, &parent.record);
        services::check_disk_fields(edit)?;
        shares::check_share_edit(parent, edit)?;
        if parent.options.is_bucket() {
            check_chosen_name(&request.name).map_err(AdminError::invalid)?;
            check_no_access_rules(&request.name, edit)?;
            if size_bytes != record.size_bytes {
                return Err(not_for_buckets(&record.name, "be cloned to another size"));
            }
        }
        let (edit, class) = &self.class_of_clone(owner, edit, parent).await?;
        let planning = self.tenancy_of_clone(owner, (&request.name, edit), parent, class.as_ref());
        let mut tenancy = planning.await?;
        let policy = settings::clone_policy(edit, class.as_ref(), &record.policy)?;
        let data_centres = match &edit.data_centres {
            Some(names) => names.clone(),
            // As in a change of policy: another placement rule needs other data centres.
            None if policy.placement != record.policy.placement => Vec::new(),
            None => parent.options.data_centres(),
        };
        let (name, description) = (request.name.clone(), edit.description.clone());
        let description = description.unwrap_or_default();
        let mut new = new_disk(request.nonce, name, size_bytes, policy, description);
        new.container_bytes = record.container_bytes;
        new.options.extensions =
            services::options(edit, class.as_ref(), &parent.options.extensions);
        (self.protect(owner, None, edit.protected, &mut new.options)).await?;
        let erasure = erasure::after_edit(edit, class.as_ref(), parent.options.erasure())?;
        new.options.set_erasure(erasure);
        if !data_centres.is_empty() {
            check_data_centre_names(&data_centres).map_err(AdminError::invalid)?;
            new.options.set_data_centres(&data_centres);
        }
        if let Some(shape) = parent.options.bucket() {
            // The root decides the rest of the shape.
            let created = self.env.wall();
            new.options.set_bucket(&BucketShape { created, ..shape });
        }
        if parent.options.is_share() {
            let shape = ShareShape {
                size_bytes,
                created: self.env.wall(),
                ..ShareShape::default()
            };
            shares::make_share(&mut new, &shape)?;
        }
        if request.is_read_only {
            new.options.extensions.set(TAG_READ_ONLY, Vec::new());
        }
        Self::pass_on_opening(edit, &mut tenancy);
        if request.is_closed() {
            close(&mut new, &mut tenancy.rules);
        }
        // A read-only clone stores no copies of its own, so a cluster that has lost nodes makes it.
        if request.is_read_only && new.policy.replication_factor <= record.policy.replication_factor
        {
            Self::check_new_settings(&new)?;
        } else {
            self.check_new_disk(&new, AdminError::invalid).await?;
        }
        self.check_room_for_clone(parent, &new).await?;
        Ok((new, tenancy))
    }
}
