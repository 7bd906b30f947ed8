//! Tenants, classes of service, and the requests on disks that know of them. Level 4.
//!
//! Invariants: a change names its object by id and revision, so a delayed copy undoes nothing; no
//! reply and no description for the audit log contains a CHAP secret.
//! Does not: check anything against the cluster. The root does, as part of the command.

mod class;
mod creation;
mod disk;
mod handover;
mod marks;
mod request;
mod snapshot_quota;
mod tenant;
mod terms;
mod usage;

use hedgerow_env::{Generation, TenantId, VirtualDiskId, WallTime};
use serde::{Deserialize, Serialize};

pub use self::class::*;
pub use self::creation::*;
pub use self::disk::*;
pub use self::handover::*;
pub use self::marks::*;
pub use self::request::*;
pub use self::snapshot_quota::*;
pub use self::tenant::*;
pub use self::terms::*;
pub use self::usage::*;
use crate::{AccessRules, DiskEntries, DiskRecord, NewDisk, PolicyChange, RecordTable};

/// A command of the root's log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TenancyCommand {
    /// Stores a tenant whose revision follows the stored one, or at revision 0 a new tenant whose
    /// id follows the newest. A retry is answered as the first attempt was.
    PutTenant(Box<TenantRecord>),
    /// Deletes a tenant that owns no disk. Done if it is gone.
    DeleteTenant(TenantId),
    /// As [`crate::RootCommand::CreateDiskWithOptions`], with an owner, a class and rules.
    CreateDisk {
        /// The disk.
        disk: Box<NewDisk>,
        /// Its owner, class and rules.
        tenancy: Box<DiskTenancy>,
    },
    /// As [`crate::RootCommand::SetPolicy`], and replaces the disk's owner, class and rules.
    ChangeDisk {
        /// The disk.
        disk: VirtualDiskId,
        /// The revision of its options that the requester saw.
        revision: u64,
        /// What changes of its policy; it may be nothing.
        policy: Box<PolicyChange>,
        /// Its owner, class and rules from now on.
        tenancy: Box<DiskTenancy>,
    },
    /// As [`crate::RootCommand::Resize`], if `owner` owns the disk.
    ResizeDisk {
        /// The tenant that asks.
        owner: TenantId,
        /// The disk.
        disk: VirtualDiskId,
        /// The size that the requester saw.
        from_bytes: u64,
        /// The generation that it saw.
        generation: Generation,
        /// The new size in bytes.
        size_bytes: u64,
    },
    /// As [`crate::RootCommand::DeleteDisk`], with conditions.
    DeleteDisk {
        /// The disk.
        disk: VirtualDiskId,
        /// Only if this tenant owns it.
        owner: Option<TenantId>,
        /// Only if it is not in use.
        unless_attached: bool,
    },
    /// Counts what tenants use. Level 25.
    Usage(UsageCommand),
}

/// A disk's owner, class and rules.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskTenancy {
    /// The owner; 0 for none.
    pub tenant: TenantId,
    /// The class that its settings were taken from.
    pub class: Option<String>,
    /// Who may use it, and how fast.
    pub rules: AccessRules,
}

/// A linearizable question to the root.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TenancyQuery {
    /// Every tenant, by name; answered [`TenancyAnswer::Tenants`].
    Tenants,
    /// The tenant of this name; answered [`TenancyAnswer::Tenants`].
    TenantByName(String),
    /// The tenant of this id; answered [`TenancyAnswer::Tenants`].
    TenantById(TenantId),
    /// The disk of this id, unless it is being deleted; answered [`TenancyAnswer::Page`].
    DiskById(VirtualDiskId),
    /// The disks of a tenant; answered [`TenancyAnswer::Disks`].
    DisksOf(TenantId),
    /// Some disks; answered [`TenancyAnswer::Page`].
    Page {
        /// Which.
        range: DiskRange,
        /// Only those of this tenant.
        tenant: Option<TenantId>,
    },
    /// As [`crate::RootQuery::Entries`] for all disks, unless the list is still of this revision.
    /// Answered [`TenancyAnswer::Page`] or [`TenancyAnswer::Unchanged`].
    EntriesUnless(u64),
    /// As [`TenancyQuery::EntriesUnless`], and answered [`TenancyAnswer::Changes`] if the root still
    /// knows those since that revision. Since protocol version 28.
    ChangesSince(u64),
    /// Answered [`TenancyAnswer::Usage`]. Since protocol version 28.
    Usage(UsageQuery),
    /// When the tokens or the access keys were used last; answered [`TenancyAnswer::LastUses`].
    /// Since protocol version 28.
    LastUses(RecordTable),
}

/// The root's answer to a [`TenancyQuery`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TenancyAnswer {
    /// Tenants.
    Tenants {
        /// Those that match.
        tenants: Vec<TenantReport>,
        /// The id that was handed out last.
        newest: TenantId,
    },
    /// Disks, by name.
    Disks(Vec<DiskRecord>),
    /// Disks, by name.
    Page {
        /// Those of this page.
        entries: DiskEntries,
        /// How many match, on all pages together.
        total: u64,
        /// Whether another page follows.
        has_more: bool,
    },
    /// The list of disks is as the asker has it.
    Unchanged,
    /// What has changed in the list of disks.
    Changes {
        /// The names whose entries are new, changed or gone.
        names: Vec<String>,
        /// Those of them that exist, with all that the list says of the cluster.
        entries: DiskEntries,
    },
    /// What tenants have used.
    Usage(Box<UsagePage>),
    /// The keys of the records that have been used, in order, with the times.
    LastUses(Vec<(String, WallTime)>),
}

/// A change to a setting that can be unset.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Edit<T> {
    /// Leave it as it is.
    #[default]
    Keep,
    /// Unset it.
    Clear,
    /// Set it.
    Set(T),
}

impl<T: Clone> Edit<T> {
    /// The setting after this change.
    #[must_use]
    pub fn applied_to(&self, present: Option<T>) -> Option<T> {
        match self {
            Self::Keep => present,
            Self::Clear => None,
            Self::Set(value) => Some(value.clone()),
        }
    }
}

/// As in a JSON merge patch: an absent key keeps a setting, and `null` unsets it.
impl<T> From<Option<Option<T>>> for Edit<T> {
    fn from(patch: Option<Option<T>>) -> Self {
        patch.map_or(Self::Keep, |value| value.map_or(Self::Clear, Self::Set))
    }
}

/// Longest name of a tenant or a class, in bytes: that of a DNS label.
pub const LABEL_BYTES_MAX: usize = 63;
/// Longest description of a tenant or a class, in bytes.
pub const LABEL_DESCRIPTION_BYTES_MAX: usize = 1024;

/// Checks the name and the description of a tenant or a class; `kind` says which.
///
/// # Errors
/// A sentence that says what is allowed.
pub fn check_label(kind: &str, name: &str, description: &str) -> Result<(), String> {
    let is_alphanumeric = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    let is_plain = |byte: u8| is_alphanumeric(byte) || matches!(byte, b'-' | b'.');
    let starts_well = name.bytes().next().is_some_and(is_alphanumeric);
    if !starts_well || name.len() > LABEL_BYTES_MAX || !name.bytes().all(is_plain) {
        let name: String = name.chars().take(LABEL_BYTES_MAX + 1).collect();
        return Err(format!(
            "{kind} name {name:?}: use 1 to {LABEL_BYTES_MAX} lower-case letters (a-z), digits, \
             '-' and '.', starting with a letter or digit"
        ));
    }
    if name == "none" {
        return Err(format!(
            "{kind} name \"none\" is reserved: it stands for no {kind}"
        ));
    }
    if description.len() > LABEL_DESCRIPTION_BYTES_MAX {
        return Err(format!(
            "the description is longer than {LABEL_DESCRIPTION_BYTES_MAX} bytes"
        ));
    }
    Ok(())
}
