//! Creates, changes and deletes classes of service, which are management records.
//!
//! Invariant: gold, silver and bronze are part of the build and are never stored.

use hedgerow_env::TenantId;
use hedgerow_protocol::{CLASSES_MAX, ClassEdit, ClassRecord, Policy, RefusalKind, check_label};

use super::Tenancy;
use crate::admin::cluster::changed_meanwhile;
use crate::admin::disks::services;
use crate::admin::lookup::{CLASSES, no_such_class, own_class_key};
use crate::control::AdminError;

fn exists(name: &str) -> AdminError {
    let text = format!("a class called {name:?} exists");
    AdminError::Refused(RefusalKind::EXISTS, text)
}

/// `class` is the result of `edit`.
fn check(class: &ClassRecord, edit: &ClassEdit) -> Result<(), AdminError> {
    check_label("class", &class.name, &class.description)
        .and_then(|()| class.policy.check())
        .and_then(|()| edit.erasure().check(class.erasure()))
        .and_then(|()| class.erasure().map_or(Ok(()), |it| it.check(&class.policy)))
        .and_then(|()| class.qos.check())
        .map_err(AdminError::invalid)
}

impl Tenancy {
    /// The classes that a caller that is confined to `owner` may use.
    pub(super) async fn classes_for(
        &self,
        owner: Option<TenantId>,
    ) -> Result<Vec<ClassRecord>, AdminError> {
        let confined = self.lookup.confinement(owner).await?;
        let mut classes = self.lookup.classes().await?;
        classes.retain(|class| confined.allows(&class.name));
        Ok(classes)
    }

    async fn check_no_tenant_names(&self, class: &str) -> Result<(), AdminError> {
        let mut tenants = self.lookup.tenants().await?.into_iter();
        let names_it = |classes: Vec<String>| classes.iter().any(|own| own == class);
        match tenants.find(|tenant| names_it(tenant.record.terms().classes)) {
            None => Ok(()),
            Some(tenant) => Err(AdminError::Refused(
                RefusalKind::IN_USE,
                format!(
                    "tenant {0} is confined to class {class}: change its classes first (CLI: \
                     `hedgerow tenant set {0} --classes`)",
                    tenant.record.name
                ),
            )),
        }
    }

    pub(super) async fn create_class(
        &self,
        nonce: u64,
        name: &str,
        edit: &ClassEdit,
    ) -> Result<ClassRecord, AdminError> {
        services::check_fields(&edit.extensions)?;
        if name == "any" {
            return Err(AdminError::invalid(
                "`any` stands for every class: choose another name",
            ));
        }
        let class = edit.applied_to(ClassRecord {
            name: name.to_owned(),
            nonce,
            policy: Policy::of_new_disk(),
            ..ClassRecord::default()
        });
        check(&class, edit)?;
        let key = own_class_key(name).map_err(|_| exists(name))?;
        // Concurrent creations can pass this together; the table's own limit bounds them.
        let is_full = self
            .cluster
            .records::<ClassRecord>(CLASSES, &[])
            .await?
            .len()
            >= CLASSES_MAX;
        let create = |present: Option<ClassRecord>| match present {
            Some(made) if made.nonce == nonce => Ok(Some(made)),
            Some(_) => Err(exists(name)),
            None if is_full => Err(AdminError::Refused(
                RefusalKind::QUOTA_EXCEEDED,
                format!("a cluster has at most {CLASSES_MAX} classes of its own: delete some"),
            )),
            None => Ok(Some(class.clone())),
        };
        let stored = self.cluster.update_record(CLASSES, key, create).await?;
        Ok(stored.unwrap_or(class))
    }

    pub(super) async fn set_class(
        &self,
        name: &str,
        (nonce, revision): (u64, u64),
        edit: &ClassEdit,
    ) -> Result<ClassRecord, AdminError> {
        services::check_fields(&edit.extensions)?;
        let change = |present: Option<ClassRecord>| {
            let present = present.ok_or_else(|| no_such_class(name))?;
            let mut class = edit.applied_to(present.clone());
            class.revision = revision.saturating_add(1);
            check(&class, edit)?;
            let is_retry = class == present;
            match present.nonce == nonce && (present.revision == revision || is_retry) {
                true => Ok(Some(class)),
                false => Err(changed_meanwhile("class")),
            }
        };
        let stored = self
            .cluster
            .update_record(CLASSES, own_class_key(name)?, change)
            .await?;
        stored.ok_or_else(|| no_such_class(name))
    }

    pub(super) async fn delete_class(&self, name: &str, nonce: u64) -> Result<(), AdminError> {
        let (found, _) = self
            .cluster
            .record::<ClassRecord>(CLASSES, own_class_key(name)?)
            .await?;
        if found.is_some_and(|found| found.nonce == nonce) {
            self.peers
                .check_no_peer_names(("class", name), |peer| peer.class.as_deref())
                .await?;
            self.check_no_tenant_names(name).await?;
        }
        let delete = |present: Option<ClassRecord>| Ok(present.filter(|one| one.nonce != nonce));
        self.cluster
            .update_record(CLASSES, own_class_key(name)?, delete)
            .await?;
        Ok(())
    }
}
