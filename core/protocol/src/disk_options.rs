//! What the root keeps of a disk beside its frozen [`DiskRecord`]: its options and its clients.
//!
//! All of it needs feature level 2. A disk from level 1 has the default options.

use hedgerow_env::{NodeId, VirtualDiskId};
use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{DiskRecord, ExtensionError, Extensions, Policy, ProxySession};

/// Most clients of one disk that a node reports.
pub const CLIENTS_MAX: usize = 1024;
/// Longest name of a client, in bytes: that of an iSCSI name (RFC 7143 4.2.7.1).
pub const CLIENT_NAME_BYTES_MAX: usize = 223;

/// The option that names a disk's data centres, in UTF-8, each followed by a line feed. Level 3.
pub const TAG_DATA_CENTRES: u16 = 1;

/// The settings of a disk that its [`Policy`] has no room for.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskOptions {
    /// Names the disk to hosts, uniquely among all clusters. The root assigns it at creation and
    /// ignores it in commands. A disk created at feature level 1 has none.
    pub identity: Option<[u8; 16]>,
    /// The disk can be neither deleted nor shrunk.
    pub protected: bool,
    /// Later options: [`TAG_DATA_CENTRES`].
    pub extensions: Extensions,
}

impl DiskOptions {
    /// Checks that this release may serve a disk with these options.
    ///
    /// # Errors
    /// [`ExtensionError`].
    pub fn check(&self) -> Result<(), ExtensionError> {
        let mut known = vec![crate::TAG_READ_ONLY, crate::TAG_BUCKET, crate::TAG_SHARE];
        known.extend(self.erasure().map(|_| crate::TAG_ERASURE));
        self.extensions.check(&known)
    }

    /// The data centres that the disk's copies stay within; empty for any.
    #[must_use]
    pub fn data_centres(&self) -> Vec<String> {
        let names = self.extensions.get(TAG_DATA_CENTRES).unwrap_or_default();
        let names = String::from_utf8_lossy(names);
        names.split_terminator('\n').map(str::to_owned).collect()
    }

    /// Sets [`DiskOptions::data_centres`]. No name may contain a line feed.
    pub fn set_data_centres(&mut self, names: &[String]) {
        let names: String = names.iter().flat_map(|name| [name, "\n"]).collect();
        self.extensions.set(TAG_DATA_CENTRES, names.into_bytes());
    }
}

/// A disk's options as the root stores them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OptionsRow {
    /// Counts the changes, for compare-and-set.
    pub revision: u64,
    /// The options.
    pub options: DiskOptions,
}

/// The disk that [`crate::RootCommand::CreateDiskWithOptions`] asks for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewDisk {
    /// Drawn by the requester; makes a retry idempotent.
    pub nonce: u64,
    /// Its name.
    pub name: String,
    /// Its size in bytes.
    pub size_bytes: u64,
    /// Size of its containers in bytes.
    pub container_bytes: u64,
    /// Its policy.
    pub policy: Policy,
    /// For people.
    pub description: String,
    /// Its options.
    pub options: DiskOptions,
}

/// The clients that have a session on one disk at one node. Replaces that node's earlier report.
///
/// A node's last report of a deleted disk lists the clients that it had when it learned of the
/// deletion. They are barred from later disks of that name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientReport {
    /// The disk; it may have been deleted.
    pub disk: VirtualDiskId,
    /// Its name.
    pub name: String,
    /// The reporting process.
    pub session: ProxySession,
    /// Rises with each new report of `session`; the root ignores one that was overtaken.
    pub sequence: u64,
    /// iSCSI initiator names or IP addresses; compared without ASCII case.
    pub clients: Vec<String>,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

/// A node's newest [`ClientReport`] of a disk, as the root stores it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientsRow {
    /// The report, its clients in lower case and sorted.
    pub report: ClientReport,
    /// Those of a deleted disk's clients that the operator has admitted to its successors.
    pub admitted: Vec<String>,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

/// Everything that the root knows of a disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskEntry {
    /// The disk.
    pub record: DiskRecord,
    /// Its options.
    pub options: DiskOptions,
    /// The revision of its options.
    pub revision: u64,
    /// Who has a session on it and at which node, as last reported.
    pub clients: Vec<(NodeId, String)>,
    /// Clients of deleted disks of this name that have not been admitted; lower case, sorted.
    pub barred: Vec<String>,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

impl From<DiskRecord> for DiskEntry {
    /// The entry of a disk at feature level 1.
    fn from(record: DiskRecord) -> Self {
        Self {
            record,
            options: DiskOptions::default(),
            revision: 0,
            clients: Vec::new(),
            barred: Vec::new(),
            extensions: Extensions::default(),
        }
    }
}

/// Disks, with the feature level that the root had committed when it listed them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskEntries {
    /// The cluster's feature level.
    pub feature_level: u16,
    /// The disks, by name.
    pub entries: Vec<DiskEntry>,
    /// Later fields, such as [`crate::TAG_HAS_RETAINED`].
    pub extensions: Extensions,
}

/// The space that a disk takes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskUsage {
    /// Bytes of the disk that are mapped to data.
    pub used_bytes: u64,
    /// Bytes of one copy of its live blobs: after compression, with parts that were overwritten
    /// and are not compacted yet.
    pub stored_bytes: u64,
    /// Later fields: [`TAG_SHARING`](crate::TAG_SHARING).
    pub extensions: Extensions,
}

envelope! { OptionsRow = 37 v 1, ClientsRow = 38 v 1 }
