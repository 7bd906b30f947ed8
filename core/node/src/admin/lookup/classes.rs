//! Finds classes of service, which are management records.
//!
//! Invariant: gold, silver and bronze are part of the build and are never stored.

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

impl Lookup {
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
