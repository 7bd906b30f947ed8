//! The settings of a new disk as a [`DiskEdit`], and whether its creation waits for nodes.

use crate::{
    AccessRules, DiskEdit, Edit, Encryption, Policy, PolicyEdit, QosEdit, ScsiEdit, ServicesEdit,
};

/// The field of a new disk's [`DiskEdit`], without a value, that says how to answer if the cluster
/// has too few nodes: with "try again", and not as invalid. Released scripts wait for nodes that way.
pub const TAG_AWAITS_NODES: u16 = 262;

impl DiskEdit {
    /// The settings of a new disk that has no owner, class or rule.
    #[must_use]
    pub fn of_new_disk(
        policy: &Policy,
        description: String,
        protected: bool,
        data_centres: Vec<String>,
    ) -> Self {
        let Policy {
            replication_factor,
            placement,
            block_size,
            residence,
            compression,
            encryption,
            deduplication,
            client_cache,
            clustered,
        } = *policy;
        let mut edit = Self {
            policy: PolicyEdit {
                replication_factor: Some(replication_factor),
                placement: Some(placement),
                residence: Some(residence),
                compression: Some(compression),
                block_size: Some(block_size),
            },
            description: Some(description),
            data_centres: Some(data_centres),
            protected: protected.then_some(true),
            ..Self::default()
        };
        edit.set_services(&ServicesEdit {
            deduplication: deduplication.then_some(true),
            encryption: Some(encryption).filter(|cipher| *cipher != Encryption::None),
            client_cache: client_cache.then_some(true),
        });
        edit.set_scsi(&ScsiEdit {
            clustered,
            ..ScsiEdit::default()
        });
        edit
    }

    /// Whether it has [`TAG_AWAITS_NODES`].
    #[must_use]
    pub fn awaits_nodes(&self) -> bool {
        self.extensions.get(TAG_AWAITS_NODES).is_some()
    }

    /// Sets [`TAG_AWAITS_NODES`].
    pub fn await_nodes(&mut self) {
        self.extensions.set(TAG_AWAITS_NODES, Vec::new());
    }

    /// Whether it gives a new disk no owner, class, rule, limit or extension field.
    #[must_use]
    pub fn is_plain(&self) -> bool {
        // A form's `null` logins and limits ask for nothing.
        let mut rest = Self {
            chap: Edit::Keep,
            mutual_chap: Edit::Keep,
            qos: QosEdit::default(),
            ..self.clone()
        };
        rest.extensions.remove(TAG_AWAITS_NODES);
        !rest.touches_tenancy() && self.applied_to(AccessRules::default()) == AccessRules::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_field_makes_an_edit_not_plain() {
        let mut edit = DiskEdit::of_new_disk(&Policy::default(), "mail".into(), false, Vec::new());
        edit.await_nodes();
        assert!(edit.is_plain());
        edit.extensions.set(0x7fff, vec![1]);
        assert!(!edit.is_plain());
    }
}
