//! Changes to the policy of an existing disk, and the data centres that a disk may name.
//!
//! All of it needs feature level 3.
//!
//! Does not: know whether the cluster can satisfy a policy. The root checks that.

use hedgerow_env::VirtualDiskId;
use serde::{Deserialize, Serialize};

use crate::{
    CRITICAL_TAG, DiskOptions, DiskReport, Extensions, PlacementRule, Residence, TAG_DATA_CENTRES,
};

/// The field of a [`PolicyChange`], without a value, that makes the disk clustered. Feature level 24.
pub const TAG_MAKE_CLUSTERED: u16 = CRITICAL_TAG | 279;

/// Most data centres that a disk names. With the limit on a name, they fit its options.
pub const DATA_CENTRES_MAX: usize = 12;
/// Longest name of a data centre in bytes: the 64 characters that a node's configuration allows.
pub const DATA_CENTRE_BYTES_MAX: usize = 256;

/// Changes a disk's policy by compare-and-set. A retry is answered as the first attempt was.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetPolicy {
    /// The disk.
    pub disk: VirtualDiskId,
    /// The revision of its options that the requester saw.
    pub revision: u64,
    /// What to change.
    pub change: PolicyChange,
}

/// The settings of a disk that are to change; `None` keeps a setting.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyChange {
    /// The number of copies.
    pub replication_factor: Option<u8>,
    /// How they are spread. Another rule discards the disk's data centres, and the root chooses one
    /// for a rack-aware disk, unless `data_centres` is given.
    pub placement: Option<PlacementRule>,
    /// The kind of pool.
    pub residence: Option<Residence>,
    /// Whether new writes are compressed.
    pub compression: Option<bool>,
    /// For people.
    pub description: Option<String>,
    /// The data centres that the copies stay within; empty for any.
    pub data_centres: Option<Vec<String>>,
    /// Whether the disk refuses deletion and shrinking.
    pub protected: Option<bool>,
    /// Later fields: [`TAG_SERVICES`](crate::TAG_SERVICES), [`TAG_MAKE_CLUSTERED`].
    pub extensions: Extensions,
}

impl PolicyChange {
    /// Whether it makes the disk clustered. No change makes a clustered disk ordinary.
    #[must_use]
    pub fn makes_clustered(&self) -> bool {
        (self.extensions.get(TAG_MAKE_CLUSTERED)).is_some_and(<[u8]>::is_empty)
    }

    /// Asks for a clustered disk.
    pub fn make_clustered(&mut self) {
        self.extensions.set(TAG_MAKE_CLUSTERED, Vec::new());
    }
}

/// Checks the number and the form of the names, whatever the disk and the cluster.
///
/// # Errors
/// A sentence that says what is allowed.
pub fn check_data_centre_names(names: &[String]) -> Result<(), String> {
    if names.len() > DATA_CENTRES_MAX {
        return Err(format!(
            "a disk names at most {DATA_CENTRES_MAX} data centres"
        ));
    }
    let is_valid = |name: &String| {
        (1..=DATA_CENTRE_BYTES_MAX).contains(&name.len()) && !name.contains(char::is_control)
    };
    if !names.iter().all(is_valid) {
        return Err(format!(
            "the name of a data centre is 1 to {DATA_CENTRE_BYTES_MAX} bytes, without control \
             characters"
        ));
    }
    Ok(())
}

impl DiskReport {
    /// The data centres that the disk's copies stay within; empty for any.
    #[must_use]
    pub fn data_centres(&self) -> Vec<String> {
        let options = DiskOptions {
            extensions: self.extensions.clone(),
            ..DiskOptions::default()
        };
        options.data_centres()
    }
}

impl DiskOptions {
    /// Copies the data centres into the extensions of a [`DiskReport`], under the same tag.
    pub fn report_data_centres(&self, extensions: &mut Extensions) {
        if let Some(names) = self.extensions.get(TAG_DATA_CENTRES) {
            extensions.set(TAG_DATA_CENTRES, names.to_vec());
        }
    }
}
