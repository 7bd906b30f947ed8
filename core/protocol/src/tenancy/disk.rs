//! What operators ask and learn of a disk's owner, class, rules and copies.

use hedgerow_env::NodeId;
use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{
    AccessRules, DiskChap, DiskEntries, DiskEntry, DiskReport, Edit, Extensions, IpRange, Location,
    NodeState, PolicyEdit, QosEdit, QosLimits, decode, encode,
};

/// Most disks of one page: each costs a request to every shard.
pub const DISK_PAGE_MAX: u32 = 500;

/// The field of a [`DiskEntry`] that holds the envelope [`DiskLabels`].
pub const TAG_DISK_LABELS: u16 = 2;
/// The field of [`DiskEntries`] that holds its revision, as 8 bytes in little-endian order.
pub const TAG_LIST_REVISION: u16 = 2;
/// The field of a [`DiskReport`] that holds the envelope [`TenancyReport`].
pub const TAG_DISK_TENANCY: u16 = 17;

/// The settings of a new disk, or those of an existing one that are to change. Settings that are
/// given override those of the class.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskEdit {
    /// The name of its owner.
    pub tenant: Edit<String>,
    /// The class to take its policy and QoS limits from.
    pub class: Edit<String>,
    /// Its policy.
    pub policy: PolicyEdit,
    /// For people.
    pub description: Option<String>,
    /// The data centres that its copies stay within; empty for any.
    pub data_centres: Option<Vec<String>>,
    /// Whether it refuses deletion and shrinking.
    pub protected: Option<bool>,
    /// The initiator names that may use it. Empty means any only if the edit
    /// [opens on purpose](Self::opens_on_purpose).
    pub initiators: Option<Vec<String>>,
    /// The addresses that may use it, likewise.
    pub ip_ranges: Option<Vec<IpRange>>,
    /// What initiators must prove. Clearing it clears mutual CHAP too.
    pub chap: Edit<DiskChap>,
    /// What the target proves.
    pub mutual_chap: Edit<DiskChap>,
    /// Its limits.
    pub qos: QosEdit,
    /// Later fields: [`TAG_SERVICES`](crate::TAG_SERVICES), [`TAG_SHARE_EDIT`](crate::TAG_SHARE_EDIT).
    pub extensions: Extensions,
}

impl DiskEdit {
    /// Whether it touches the owner, the class or the rules, and so needs feature level 4.
    #[must_use]
    pub fn touches_tenancy(&self) -> bool {
        let older = Self {
            policy: self.policy.clone(),
            description: self.description.clone(),
            data_centres: self.data_centres.clone(),
            protected: self.protected,
            ..Self::default()
        };
        *self != older
    }

    /// `rules` after this change. Closed rules are opened only by a change that admits some host.
    #[must_use]
    pub fn applied_to(&self, rules: AccessRules) -> AccessRules {
        let mut rules = self.replace_fields(rules);
        if self.replace_fields(AccessRules::default()).names_hosts() || self.opens_on_purpose() {
            rules.set_closed(false);
        }
        rules
    }

    fn replace_fields(&self, mut rules: AccessRules) -> AccessRules {
        if let Some(names) = &self.initiators {
            rules.initiators = names.iter().map(|name| name.to_ascii_lowercase()).collect();
            rules.initiators.sort();
            rules.initiators.dedup();
        }
        if let Some(ranges) = &self.ip_ranges {
            rules.ip_ranges.clone_from(ranges);
            rules.ip_ranges.sort();
            rules.ip_ranges.dedup();
        }
        rules.chap = self.chap.applied_to(rules.chap);
        let mutual_chap = rules.mutual_chap.filter(|_| rules.chap.is_some());
        rules.mutual_chap = self.mutual_chap.applied_to(mutual_chap);
        rules.qos = self.qos.applied_to(rules.qos);
        if let Some(exports) = self.share().and_then(|share| share.exports) {
            rules.set_exports(&crate::ExportRules(exports));
        }
        if let Some(edit) = self.scsi() {
            rules.set_scsi(edit.applied_to(rules.scsi()));
        }
        self.apply_logins(&mut rules);
        rules
    }
}

/// One page of the disks, which are ordered by name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskRange {
    /// Only names after this one; empty for the first page.
    pub after: String,
    /// How many: 1 to [`DISK_PAGE_MAX`].
    pub limit: u32,
    /// Only names that contain this.
    pub search: String,
}

/// The names of a disk's owner and class.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskLabels {
    /// Its owner.
    pub tenant: Option<String>,
    /// Its class.
    pub class: Option<String>,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

/// A disk's owner, class and rules, without secrets.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenancyReport {
    /// Its owner and class.
    pub labels: DiskLabels,
    /// The initiator names that may use it; empty for any.
    pub initiators: Vec<String>,
    /// The addresses that may use it; empty for any.
    pub ip_ranges: Vec<IpRange>,
    /// The user of CHAP.
    pub chap_user: Option<String>,
    /// The user of mutual CHAP.
    pub mutual_chap_user: Option<String>,
    /// Its limits.
    pub qos: QosLimits,
    /// Later fields: [`TAG_SCSI_OPTIONS`](crate::TAG_SCSI_OPTIONS).
    pub extensions: Extensions,
}

impl DiskEntry {
    /// The names of the disk's owner and class.
    #[must_use]
    pub fn labels(&self) -> DiskLabels {
        let field = self.extensions.get(TAG_DISK_LABELS);
        field
            .and_then(|bytes| decode(bytes).ok())
            .unwrap_or_default()
    }

    /// Adds the labels to an entry that has none. Empty ones take no space.
    pub fn set_labels(&mut self, labels: &DiskLabels) {
        if *labels != DiskLabels::default() {
            self.extensions
                .set(TAG_DISK_LABELS, encode(labels).to_vec());
        }
    }

    /// Copies the owner, the class and the rules into the extensions of a [`DiskReport`].
    pub fn report_tenancy(&self, extensions: &mut Extensions) {
        let rules = self.access_rules().unwrap_or_default();
        let (scsi, is_closed) = (rules.scsi(), rules.is_closed());
        let logins = rules.logins().unwrap_or_default();
        let mut report = TenancyReport {
            labels: self.labels(),
            initiators: rules.initiators,
            ip_ranges: rules.ip_ranges,
            chap_user: rules.chap.map(|chap| chap.user),
            mutual_chap_user: rules.mutual_chap.map(|chap| chap.user),
            qos: rules.qos,
            extensions: Extensions::default(),
        };
        report.set_scsi(scsi);
        report.set_closed(is_closed);
        report.set_logins(logins);
        if report != TenancyReport::default() {
            extensions.set(TAG_DISK_TENANCY, encode(&report).to_vec());
        }
    }
}

impl DiskEntries {
    /// Rises whenever the list of all disks changes; `None` if the root did not say.
    #[must_use]
    pub fn revision(&self) -> Option<u64> {
        let field = self.extensions.get(TAG_LIST_REVISION)?;
        field.try_into().ok().map(u64::from_le_bytes)
    }

    /// Sets [`DiskEntries::revision`].
    pub fn set_revision(&mut self, revision: u64) {
        (self.extensions).set(TAG_LIST_REVISION, revision.to_le_bytes().to_vec());
    }
}

impl DiskReport {
    /// The disk's owner, class and rules.
    #[must_use]
    pub fn tenancy(&self) -> TenancyReport {
        let field = self.extensions.get(TAG_DISK_TENANCY);
        field
            .and_then(|bytes| decode(bytes).ok())
            .unwrap_or_default()
    }
}

/// What one node holds of a disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeHolding {
    /// The node.
    pub node: NodeId,
    /// Its name.
    pub name: String,
    /// Where it stands.
    pub location: Location,
    /// Its state.
    pub state: NodeState,
    /// The containers of which it has a copy.
    pub containers: u64,
    /// The bytes that it holds of them, after compression.
    pub stored_bytes: u64,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

/// Where the copies of a disk are.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopiesReport {
    /// The containers that have been placed.
    pub containers: u64,
    /// The nodes that have copies, by data centre, rack and name.
    pub nodes: Vec<NodeHolding>,
    /// What is missing from this report, and why.
    pub warnings: Vec<String>,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

envelope! { DiskLabels = 100 v 1, TenancyReport = 101 v 1 }
