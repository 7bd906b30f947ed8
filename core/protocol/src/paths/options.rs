//! What a block disk is marked for, and its thin-provisioning threshold.
//!
//! Invariant: a request carries these in a critical field, so a node that does not know them
//! refuses it rather than creating an ordinary disk.

use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{AccessRules, CRITICAL_TAG, DiskEdit, Edit, TenancyReport, decode, encode};

/// The field of [`AccessRules`] and of a [`TenancyReport`] that holds the envelope [`ScsiOptions`].
pub const TAG_SCSI_OPTIONS: u16 = 82;
/// The field of a [`DiskEdit`] that holds the envelope [`ScsiEdit`].
pub const TAG_SCSI_EDIT: u16 = CRITICAL_TAG | 83;

/// The options of a block disk that concern its SCSI hosts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScsiOptions {
    /// It is a Cluster Shared Volume of a Windows failover cluster.
    pub csv: bool,
    /// It is for raw device mapping: always masked to named hosts, and never shrunk.
    pub rdm: bool,
    /// Hosts are warned when this share of its size is mapped.
    pub space_threshold_percent: Option<u8>,
}

/// A change to the [`ScsiOptions`] of a disk, and whether the disk is to be clustered.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScsiEdit {
    /// Several proxies may attach the disk at once. `false` keeps the setting of an existing disk.
    pub clustered: bool,
    /// The new disk is a Cluster Shared Volume, and therefore clustered.
    pub csv: bool,
    /// `None` keeps the setting.
    pub rdm: Option<bool>,
    /// The threshold.
    pub space_threshold_percent: Edit<u8>,
}

impl ScsiEdit {
    /// Whether it asks for a clustered disk.
    #[must_use]
    pub const fn is_clustered(&self) -> bool {
        self.clustered || self.csv
    }

    /// `options` after this change.
    #[must_use]
    pub fn applied_to(&self, options: ScsiOptions) -> ScsiOptions {
        let threshold = &self.space_threshold_percent;
        ScsiOptions {
            csv: options.csv || self.csv,
            rdm: self.rdm.unwrap_or(options.rdm),
            space_threshold_percent: threshold.applied_to(options.space_threshold_percent),
        }
    }
}

impl DiskEdit {
    /// `None` if the request has no such part, or that cannot be decoded.
    #[must_use]
    pub fn scsi(&self) -> Option<ScsiEdit> {
        decode(self.extensions.get(TAG_SCSI_EDIT)?).ok()
    }

    /// Adds that part, unless it changes nothing. The request then needs feature level 10.
    pub fn set_scsi(&mut self, edit: &ScsiEdit) {
        if *edit != ScsiEdit::default() {
            self.extensions.set(TAG_SCSI_EDIT, encode(edit).to_vec());
        }
    }
}

impl AccessRules {
    /// Whether they have a field that this release cannot apply to a block disk.
    #[must_use]
    pub fn has_unknown_fields(&self) -> bool {
        let mut known = Self::default();
        known.set_scsi(self.scsi());
        known.set_closed(self.is_closed());
        known.set_logins(&self.logins().unwrap_or_default());
        self.extensions != known.extensions
    }

    pub(crate) fn check_scsi(&self) -> Result<(), String> {
        let options = self.scsi();
        if options.rdm && self.initiators.is_empty() {
            let reason = "a disk for raw device mapping is masked to its hosts: name their \
                 initiators (CLI: --allow-initiator) (REST: access.initiators)";
            return Err(reason.into());
        }
        match options.space_threshold_percent {
            Some(percent @ (0 | 101..)) => Err(format!("space threshold {percent}%: use 1 to 100")),
            _ => Ok(()),
        }
    }
}

macro_rules! carries_scsi_options {
    ($($type:ty),+) => {$(
        impl $type {
            /// The disk's SCSI options.
            #[must_use]
            pub fn scsi(&self) -> ScsiOptions {
                let field = self.extensions.get(TAG_SCSI_OPTIONS);
                field.and_then(|bytes| decode(bytes).ok()).unwrap_or_default()
            }

            /// Sets them. The defaults take no space.
            pub fn set_scsi(&mut self, options: ScsiOptions) {
                self.extensions.remove(TAG_SCSI_OPTIONS);
                if options != ScsiOptions::default() {
                    self.extensions.set(TAG_SCSI_OPTIONS, encode(&options).to_vec());
                }
            }
        }
    )+};
}

carries_scsi_options!(AccessRules, TenancyReport);

envelope! { ScsiOptions = 253 v 1, ScsiEdit = 254 v 1 }
