//! A tenant's terms: its speed limits, its classes, and whether it is suspended. Feature level 25.
//!
//! Invariant: the terms are a critical field of a tenant, so a node that cannot enforce them
//! refuses them.
//! Does not: enforce anything. The root copies into each disk's entry what its proxy must know.

use hedgerow_env::{NodeId, TenantId};
use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{
    AccessKeyView, CRITICAL_TAG, DiskEntry, Extensions, IoCounts, NodeMetrics, QosEdit, QosLimits,
    TenantEdit, TenantRecord, check_label, decode, encode,
};

/// The field of a [`TenantRecord`] that holds [`TenantTerms`], and of a [`TenantEdit`] that holds
/// a [`TermsEdit`].
pub const TAG_TENANT_TERMS: u16 = CRITICAL_TAG | 600;
/// The field of a [`DiskEntry`] that holds [`OwnerTerms`].
const TAG_OWNER_TERMS: u16 = 601;
/// The field, without a value, of an access key whose tenant is suspended. It is never stored.
const TAG_TENANT_SUSPENDED: u16 = 602;
/// The field of [`NodeMetrics`] that holds a [`TenantCountsList`].
const TAG_TENANT_COUNTS: u16 = 604;

/// Most classes that a tenant is confined to, so that their names fit its extensions.
pub const TENANT_CLASSES_MAX: usize = 32;

/// What a tenant is held to, beside its quota. The default holds it to nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantTerms {
    /// Over all its disks, shares and buckets, and all nodes.
    pub limits: QosLimits,
    /// The classes that it may use, its default first; empty for any settings.
    pub classes: Vec<String>,
    /// No client reaches its data.
    pub is_suspended: bool,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

impl TenantTerms {
    /// Checks every field.
    ///
    /// # Errors
    /// A sentence that says what is allowed.
    pub fn check(&self) -> Result<(), String> {
        if self.classes.len() > TENANT_CLASSES_MAX {
            return Err(format!("a tenant has at most {TENANT_CLASSES_MAX} classes"));
        }
        for (position, name) in self.classes.iter().enumerate() {
            check_label("class", name, "")?;
            if self.classes[..position].contains(name) {
                return Err(format!("class {name} is listed twice"));
            }
        }
        self.limits.check()
    }
}

/// The terms that are to change; `None` keeps one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TermsEdit {
    /// Its speed limits.
    pub limits: QosEdit,
    /// Its classes; empty for any settings.
    pub classes: Option<Vec<String>>,
    /// Whether it is suspended.
    pub is_suspended: Option<bool>,
}

impl TermsEdit {
    pub(super) fn applied_to(self, terms: TenantTerms) -> TenantTerms {
        TenantTerms {
            limits: self.limits.applied_to(terms.limits),
            classes: self.classes.unwrap_or(terms.classes),
            is_suspended: self.is_suspended.unwrap_or(terms.is_suspended),
            extensions: terms.extensions,
        }
    }
}

/// What a disk's entry says of its owner's terms.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnerTerms {
    /// The tenant's revision. A proxy gets entries by several paths, and goes by the highest.
    pub revision: u64,
    /// [`TenantTerms::limits`].
    pub limits: QosLimits,
    /// [`TenantTerms::is_suspended`].
    pub is_suspended: bool,
}

impl TenantRecord {
    /// Its terms, if it has ever had any. Lifted terms stay, so that proxies learn their revision.
    #[must_use]
    pub fn stated_terms(&self) -> Option<TenantTerms> {
        decode(self.extensions.get(TAG_TENANT_TERMS)?).ok()
    }

    /// Its terms.
    #[must_use]
    pub fn terms(&self) -> TenantTerms {
        self.stated_terms().unwrap_or_default()
    }

    /// Sets [`TenantRecord::terms`].
    pub fn set_terms(&mut self, terms: &TenantTerms) {
        if *terms != self.terms() {
            (self.extensions).set(TAG_TENANT_TERMS, encode(terms).to_vec());
        }
    }

    /// What the entries of its disks say of it.
    #[must_use]
    pub fn owner_terms(&self) -> Option<OwnerTerms> {
        self.stated_terms().map(|terms| OwnerTerms {
            revision: self.revision,
            limits: terms.limits,
            is_suspended: terms.is_suspended,
        })
    }
}

impl TenantEdit {
    /// What it changes of the terms.
    #[must_use]
    pub fn terms(&self) -> Option<TermsEdit> {
        decode(self.extensions.get(TAG_TENANT_TERMS)?).ok()
    }

    /// Sets [`TenantEdit::terms`]. An edit that changes none works below feature level 25.
    pub fn set_terms(&mut self, edit: &TermsEdit) {
        if *edit != TermsEdit::default() {
            (self.extensions).set(TAG_TENANT_TERMS, encode(edit).to_vec());
        }
    }
}

impl DiskEntry {
    /// Its owner's terms; the default if that has never had any.
    #[must_use]
    pub fn owner_terms(&self) -> OwnerTerms {
        let field = self.extensions.get(TAG_OWNER_TERMS);
        field.and_then(|it| decode(it).ok()).unwrap_or_default()
    }

    /// Sets [`DiskEntry::owner_terms`].
    pub fn set_owner_terms(&mut self, terms: &OwnerTerms) {
        (self.extensions).set(TAG_OWNER_TERMS, encode(terms).to_vec());
    }
}

impl AccessKeyView {
    /// Whether its tenant is suspended. Only the look-up of one key says so.
    #[must_use]
    pub fn is_tenant_suspended(&self) -> bool {
        self.extensions.get(TAG_TENANT_SUSPENDED).is_some()
    }

    /// Sets [`AccessKeyView::is_tenant_suspended`].
    pub fn set_tenant_suspended(&mut self) {
        self.extensions.set(TAG_TENANT_SUSPENDED, Vec::new());
    }
}

/// A part of a tenant's speed limits, in millionths: that of IOPS, and that of bandwidth.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Allotment(pub [u32; 2]);

impl Allotment {
    /// All of one limit.
    pub const WHOLE: u32 = 1_000_000;
}

/// What one node could use of the speed limits of the tenants that it is busy for. It gives up its
/// allotments of all others.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpeedDemands {
    /// The node.
    pub node: NodeId,
    /// By tenant.
    pub wanted: Vec<(TenantId, Allotment)>,
}

/// The requests of one tenant's disks within a window.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantCounts {
    /// The tenant's name.
    pub name: String,
    /// Its speed limits.
    pub limits: QosLimits,
    /// The requests that ended.
    pub counts: IoCounts,
}

/// The envelope of [`NodeMetrics::tenants`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantCountsList(pub Vec<TenantCounts>);

impl NodeMetrics {
    /// The tenants that had requests in the window, busiest first.
    #[must_use]
    pub fn tenants(&self) -> Vec<TenantCounts> {
        let field = self.extensions.get(TAG_TENANT_COUNTS);
        let list = field.and_then(|it| decode::<TenantCountsList>(it).ok());
        list.unwrap_or_default().0
    }

    /// Sets [`NodeMetrics::tenants`] to the sums of `parts`, in which a name may repeat.
    pub fn set_tenants(&mut self, mut parts: Vec<TenantCounts>) {
        parts.sort_by(|a, b| a.name.cmp(&b.name));
        parts.dedup_by(|part, sum| {
            let is_same = part.name == sum.name;
            if is_same {
                sum.counts.add(&part.counts);
            }
            is_same
        });
        parts.sort_by_key(|sum| std::cmp::Reverse(sum.counts.operations()));
        match parts.is_empty() {
            true => self.extensions.remove(TAG_TENANT_COUNTS),
            false => {
                let field = encode(&TenantCountsList(parts));
                self.extensions.set(TAG_TENANT_COUNTS, field.to_vec());
            }
        }
    }
}

envelope! {
    TenantTerms = 640 v 1,
    TermsEdit = 641 v 1,
    OwnerTerms = 642 v 1,
    TenantCountsList = 643 v 1
}
