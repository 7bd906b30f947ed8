//! The three requests from before protocol version 6 that create a disk, as one [`DiskEdit`].
//!
//! Invariant: an edit becomes an older request only if that request says all of it.

use crate::{
    AccessRules, AdminRequest, DiskEdit, Edit, Encryption, Extensions, Policy, PolicyEdit, QosEdit,
    ScsiEdit, ServicesEdit,
};

/// The field of a new disk's [`DiskEdit`], without a value, that says how to answer if the cluster
/// has too few nodes: with "try again", and not as invalid. Released scripts wait for nodes that way.
pub const TAG_AWAITS_NODES: u16 = 262;

impl DiskEdit {
    /// The settings of a new disk as the older requests give them.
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

    /// Whether the older requests can say all that it asks of a new disk. Any field of a later
    /// release rules that out, so no setting has to be listed here.
    #[must_use]
    pub fn fits_older_creation(&self) -> bool {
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

    /// The older requests that create the same disk, newest first.
    #[must_use]
    pub fn older_creations(&self, nonce: u64, name: &str, size_bytes: u64) -> Vec<AdminRequest> {
        if !self.fits_older_creation() {
            return Vec::new();
        }
        let (name, policy) = (
            name.to_owned(),
            self.policy.applied_to(Policy::of_new_disk()),
        );
        let description = self.description.clone().unwrap_or_default();
        let protected = self.protected.unwrap_or(false);
        if let Some(data_centres) = self.data_centres.clone().filter(|names| !names.is_empty()) {
            return vec![AdminRequest::CreateDiskInDataCentres {
                nonce,
                name,
                size_bytes,
                policy,
                description,
                protected,
                data_centres,
            }];
        }
        let mut requests = vec![AdminRequest::CreateDiskWithOptions {
            nonce,
            name: name.clone(),
            size_bytes,
            policy: policy.clone(),
            description: description.clone(),
            protected,
            extensions: Extensions::default(),
        }];
        requests.extend((!protected).then_some(AdminRequest::CreateDisk {
            nonce,
            name,
            size_bytes,
            policy,
            description,
        }));
        requests
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_that_no_older_request_has_rules_them_out_without_being_listed() {
        let mut edit = DiskEdit::of_new_disk(&Policy::default(), "mail".into(), false, Vec::new());
        edit.await_nodes();
        let Some(AdminRequest::CreateDisk { policy, .. }) =
            edit.older_creations(1, "db", 512).pop()
        else {
            panic!("{edit:?}");
        };
        assert_eq!(policy, Policy::default());
        edit.extensions.set(0x7fff, vec![1]);
        assert_eq!(edit.older_creations(1, "db", 512), []);
    }
}
