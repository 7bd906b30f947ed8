//! Holds a tenant that is confined to some classes to their settings. Pure.
//!
//! Invariant: such a tenant's new disk or clone has one of its classes, and no request of the tenant
//! changes a setting that a class decides. Repeating a setting is no change.
//! Does not: bind an operator, or change the disks that the tenant has.

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_protocol::{
    ClassRecord, DiskEdit, DiskEntry, Edit, Erasure, Extensions, Policy, PolicyChange, PolicyEdit,
};

use super::{erasure, services};
use crate::admin::lookup::Confinement;
use crate::control::AdminError;

/// The settings that a class decides.
struct Decided<'a> {
    policy: &'a Policy,
    options: &'a Extensions,
    erasure: Option<Erasure>,
    data_centres: Vec<String>,
}

impl<'a> Decided<'a> {
    fn by(class: &'a ClassRecord) -> Self {
        Self {
            policy: &class.policy,
            options: &class.extensions,
            erasure: class.erasure(),
            data_centres: Vec::new(),
        }
    }

    fn of(disk: &'a DiskEntry) -> Self {
        Self {
            policy: &disk.record.policy,
            options: &disk.options.extensions,
            erasure: disk.options.erasure(),
            data_centres: disk.options.data_centres(),
        }
    }

    /// The first of them that `edit` changes. The block size is the host's choice.
    fn changed_by(&self, edit: &DiskEdit) -> Result<Option<&'static str>, AdminError> {
        let before = self.policy;
        let after = (edit.services()).applied_to(edit.policy.applied_to(before.clone()));
        let options = services::options(edit, None, self.options);
        let erasure = erasure::after_edit(edit, None, self.erasure)?;
        let data_centres = edit.data_centres.as_ref().unwrap_or(&self.data_centres);
        let changes = [
            (
                "number of copies",
                after.replication_factor != before.replication_factor,
            ),
            ("placement", after.placement != before.placement),
            ("residence", after.residence != before.residence),
            ("compression", after.compression != before.compression),
            ("deduplication", after.deduplication != before.deduplication),
            ("encryption", after.encryption != before.encryption),
            ("client cache", after.client_cache != before.client_cache),
            ("erasure coding", erasure != self.erasure),
            ("data centres", *data_centres != self.data_centres),
            ("storage options", !options.has_options_of(self.options)),
        ];
        Ok((changes.into_iter()).find_map(|(name, is_changed)| is_changed.then_some(name)))
    }
}

/// `edit` of a new disk, or of a clone of `parent`, with the class that it gets if it names none.
pub(super) fn with_class(
    confinement: &Confinement,
    edit: &DiskEdit,
    parent: Option<&DiskEntry>,
) -> DiskEdit {
    let mut edit = edit.clone();
    let escapes = parent.is_some() && active(Mutant::CloneEscapesClass);
    if let Some(default) = confinement.0.first().filter(|_| !escapes)
        && edit.class == Edit::Keep
    {
        let inherited = parent.and_then(|parent| parent.labels().class);
        let inherited = inherited.filter(|class| confinement.allows(class));
        edit.class = Edit::Set(inherited.unwrap_or_else(|| default.clone()));
    }
    edit
}

/// Refuses an `edit` that leaves the tenant's classes. It names `class`, or else changes `present`.
pub(super) fn check(
    confinement: &Confinement,
    edit: &DiskEdit,
    class: Option<&ClassRecord>,
    present: Option<&DiskEntry>,
) -> Result<(), AdminError> {
    if confinement.0.is_empty() {
        return Ok(());
    }
    let decided = match (class, present) {
        (Some(class), _) => confinement
            .check_class(&class.name)
            .map(|()| Decided::by(class))?,
        (None, Some(present)) if edit.class == Edit::Keep => Decided::of(present),
        (None, _) => return Err(confinement.refusal("have a disk without a class")),
    };
    match decided.changed_by(edit)? {
        Some(setting) => Err(confinement.refusal(&format!("choose the {setting}, only a class"))),
        None => Ok(()),
    }
}

/// The same for a `change` of policy.
pub(super) fn check_change(
    confinement: &Confinement,
    change: &PolicyChange,
    present: &DiskEntry,
) -> Result<(), AdminError> {
    let edit = DiskEdit {
        policy: PolicyEdit {
            replication_factor: change.replication_factor,
            placement: change.placement,
            residence: change.residence,
            compression: change.compression,
            block_size: None,
        },
        data_centres: change.data_centres.clone(),
        extensions: change.extensions.clone(),
        ..DiskEdit::default()
    };
    check(confinement, &edit, None, Some(present))
}
