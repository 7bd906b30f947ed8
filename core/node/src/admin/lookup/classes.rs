//! Finds classes of service, which are management records.
//!
//! Invariant: gold, silver and bronze are part of the build and are never stored.

use hedgerow_env::TenantId;
use hedgerow_protocol::{
    ClassRecord, DiskEdit, Edit, LABEL_BYTES_MAX, RecordTable, RefusalKind, check_label,
};

use super::Lookup;
use super::tenants::as_invalid;
use crate::control::AdminError;

pub(in crate::admin) const CLASSES: RecordTable = RecordTable::CLASSES;

pub(in crate::admin) fn no_such_class(name: &str) -> AdminError {
    let name: String = name.chars().take(LABEL_BYTES_MAX + 1).collect();
    let text = format!("no class is called {name:?} (CLI: `hedgerow class list` shows them)");
    AdminError::Refused(RefusalKind::NOT_FOUND, text)
}

/// The key of a class that can be changed.
pub(in crate::admin) fn own_class_key(name: &str) -> Result<&[u8], AdminError> {
    if ClassRecord::built_in_named(name).is_some() {
        let text = format!(
            "class {name} is built in and cannot be changed or deleted; `hedgerow class create` \
             makes one of your own"
        );
        return Err(AdminError::Refused(RefusalKind::PROTECTED, text));
    }
    check_label("class", name, "").map_err(|_| no_such_class(name))?;
    Ok(name.as_bytes())
}

/// The classes that a tenant may use, its default first. Without any it may choose every setting.
#[derive(Debug, Default)]
pub(in crate::admin) struct Confinement(pub(in crate::admin) Vec<String>);

impl Confinement {
    pub(in crate::admin) fn allows(&self, class: &str) -> bool {
        self.0.is_empty() || self.0.iter().any(|own| own == class)
    }

    /// `what` completes "so it cannot ...".
    pub(in crate::admin) fn refusal(&self, what: &str) -> AdminError {
        let classes = self.0.join(", ");
        let text =
            format!("the tenant is confined to its classes ({classes}), so it cannot {what}");
        AdminError::Refused(RefusalKind::FORBIDDEN, text)
    }

    pub(in crate::admin) fn check_class(&self, class: &str) -> Result<(), AdminError> {
        let refusal = || self.refusal("use another class");
        self.allows(class).then_some(()).ok_or_else(refusal)
    }
}

impl Lookup {
    /// That of the tenant `owner`, which makes a request. An operator has none.
    pub(in crate::admin) async fn confinement(
        &self,
        owner: Option<TenantId>,
    ) -> Result<Confinement, AdminError> {
        let Some(owner) = owner else {
            return Ok(Confinement::default());
        };
        let classes = self
            .tenant_by_id(owner)
            .await?
            .map(|it| it.record.terms().classes);
        Ok(Confinement(classes.unwrap_or_default()))
    }

    /// The built-in classes, then the others by name.
    pub(in crate::admin) async fn classes(&self) -> Result<Vec<ClassRecord>, AdminError> {
        let own = self.cluster.records::<ClassRecord>(CLASSES, &[]).await?;
        let mut classes = Vec::from_iter(ClassRecord::built_in());
        classes.extend(own.into_iter().map(|(_, class)| class));
        Ok(classes)
    }

    pub(in crate::admin) async fn class_named(
        &self,
        name: &str,
    ) -> Result<ClassRecord, AdminError> {
        if let Some(class) = ClassRecord::built_in_named(name) {
            return Ok(class);
        }
        let (found, _) = self.cluster.record(CLASSES, own_class_key(name)?).await?;
        found.ok_or_else(|| no_such_class(name))
    }

    pub(in crate::admin) async fn class_of(
        &self,
        edit: &DiskEdit,
    ) -> Result<Option<ClassRecord>, AdminError> {
        match &edit.class {
            Edit::Set(name) => self.class_named(name).await.map(Some).map_err(as_invalid),
            Edit::Keep | Edit::Clear => Ok(None),
        }
    }
}
