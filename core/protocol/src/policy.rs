//! What a virtual disk asks of the cluster.

use serde::{Deserialize, Serialize};

/// Largest replication factor.
pub const REPLICATION_FACTOR_MAX: u8 = 6;

/// Which domains the replicas of a container are spread over.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PlacementRule {
    /// Distinct nodes, in different racks where that costs no capacity.
    Agnostic,
    /// As many racks as possible.
    RackAware,
    /// As many data centres as possible, then racks.
    DataCentreAware,
}

/// Where a disk's data lives.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Residence {
    /// Rotating disks.
    Hdd,
    /// Flash.
    Flash,
    /// Each container on flash or HDD, by its use. For disks only: no pool is of this kind.
    Auto,
}

impl Residence {
    /// Its name in commands and messages.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Hdd => "hdd",
            Self::Flash => "flash",
            Self::Auto => "auto",
        }
    }

    /// The feature level from which a command may carry it.
    #[must_use]
    pub const fn level(self) -> u16 {
        match self {
            Self::Hdd | Self::Flash => 1,
            Self::Auto => crate::LEVEL_SERVICES,
        }
    }

    /// Whether a disk of this residence belongs on a pool of the kind `pool`.
    #[must_use]
    pub fn admits(self, pool: Self) -> bool {
        self == pool || self == Self::Auto
    }
}

/// Encryption of a disk's units at the proxy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Encryption {
    /// Stored as it came.
    None,
    /// XChaCha20-Poly1305.
    #[serde(rename = "xchacha20-poly1305")]
    XChaCha20Poly1305,
    /// AES-256-GCM under derived subkeys.
    #[serde(rename = "aes-256-gcm")]
    Aes256Gcm,
}

/// The policy of a virtual disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Policy {
    /// Replicas of each container, 1 to [`REPLICATION_FACTOR_MAX`].
    pub replication_factor: u8,
    /// How they are spread.
    pub placement: PlacementRule,
    /// Logical block size in bytes: 512, 4096 or 65536.
    pub block_size: u32,
    /// Where the data lives.
    pub residence: Residence,
    /// Inline Snappy compression at the proxy, kept only where it saves.
    pub compression: bool,
    /// Encryption at the proxy.
    pub encryption: Encryption,
    /// Inline deduplication, begun at the proxy.
    pub deduplication: bool,
    /// Client-side caching of blocks.
    pub client_cache: bool,
    /// Several proxies may attach at once.
    pub clustered: bool,
}

impl Default for Policy {
    fn default() -> Self {
        Self {
            replication_factor: 3,
            placement: PlacementRule::Agnostic,
            block_size: 4096,
            residence: Residence::Hdd,
            compression: false,
            encryption: Encryption::None,
            deduplication: false,
            client_cache: false,
            clustered: false,
        }
    }
}

impl Policy {
    /// The write quorum: RF/2 + 1.
    #[must_use]
    pub fn write_quorum(&self) -> u8 {
        self.replication_factor / 2 + 1
    }

    /// The feature level that a cluster must have committed to hold a disk of this policy.
    #[must_use]
    pub const fn level(&self) -> u16 {
        match (self.deduplication, self.encryption) {
            _ if self.clustered => crate::LEVEL_CLUSTERED,
            (false, Encryption::None) => self.residence.level(),
            _ => crate::LEVEL_SERVICES,
        }
    }

    /// Checks every field, for a cluster that has committed `feature_level`.
    ///
    /// # Errors
    /// A sentence that names the field and what is allowed.
    pub fn check_at(&self, feature_level: u16) -> Result<(), String> {
        self.check()?;
        // A group that has committed no level is at the first.
        let (needed, committed) = (self.level(), feature_level.max(1));
        if committed >= needed {
            return Ok(());
        }
        let service = match (self.deduplication, self.encryption) {
            _ if self.clustered => "a clustered disk",
            (true, _) => "deduplication",
            (false, Encryption::None) => "residence auto",
            (false, _) => "encryption",
        };
        Err(format!(
            "{service} needs feature level {needed} and the cluster is at level {committed}: \
             install the new version on every node, then run `hedgerow cluster upgrade`"
        ))
    }

    /// Checks every field, for a cluster at this build's feature level.
    ///
    /// # Errors
    /// A sentence that names the field and what is allowed.
    pub fn check(&self) -> Result<(), String> {
        if !(1..=REPLICATION_FACTOR_MAX).contains(&self.replication_factor) {
            return Err(format!(
                "replication factor {}: use 1 to 6",
                self.replication_factor
            ));
        }
        if ![512, 4096, 65536].contains(&self.block_size) {
            return Err(format!(
                "block size {}: use 512, 4096 or 65536",
                self.block_size
            ));
        }
        Ok(())
    }
}
