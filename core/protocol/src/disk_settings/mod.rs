//! [`DiskSetting`]: one setting of a disk, share or bucket, and what each operation does with it.
//!
//! Invariant: [`DISK_SETTINGS`] has every setting. A row has no optional part, so a setting that
//! leaves an operation open does not compile.
//! Does not: give a setting its effect, or parse its flag.

mod field;
#[cfg(test)]
mod manual;
mod table;

pub use self::field::OptionField;
pub use self::table::DISK_SETTINGS;

/// One setting of a disk, share or bucket.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct DiskSetting {
    /// Its name: the key in a request, with a dot between nested keys. A setting that only S3 or
    /// Swift clients set has the name of its subresource.
    pub key: &'static str,
    /// Its place in the JSON of `disk show`, or for a setting of buckets alone in that of
    /// `bucket show`. Empty if neither has it.
    pub shown: &'static str,
    /// Its flag, with an example that is not the default. Empty if it has no flag.
    pub usage: &'static str,
    /// Its default as JSON text, unless that is absent, `null`, `false` or empty.
    pub default: &'static str,
    /// The kinds of disk that have it.
    pub kinds: SettingKinds,
    /// Where it is stored.
    pub stored: Stored,
    /// Whether it can change after the creation.
    pub can_change: bool,
    /// What each [`SettingOperation`] does with it, in that enum's order.
    fates: [Fate; 6],
    /// What the manual adds. May be empty.
    pub note: &'static str,
}

impl DiskSetting {
    /// What `operation` does with it.
    #[must_use]
    pub const fn fate(&self, operation: SettingOperation) -> Fate {
        self.fates[operation as usize]
    }

    /// Its flag alone, such as `--max-iops`.
    #[must_use]
    pub fn flag(&self) -> Option<&'static str> {
        (self.usage.split([' ', '=']).next()).filter(|word| word.starts_with("--"))
    }
}

/// An operation that copies a disk, or changes it as a whole.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum SettingOperation {
    /// `disk clone` and `snapshot export`.
    Clone,
    /// `snapshot revert`.
    Revert,
    /// `backup create` and then `backup restore`.
    Restore,
    /// A mirror's rounds, and so a failover.
    Mirror,
    /// `disk rename`.
    Rename,
    /// `disk set --tenant`.
    TenantChange,
}

/// What an operation does with a setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Fate {
    /// The result has the original's value.
    Kept,
    /// The result has the value that the snapshot was taken with.
    FromSnapshot,
    /// The result grants at most what the original grants.
    Narrowed,
    /// The result has the default, and the command says so.
    Dropped,
    /// The secondary's record of its peer decides, by its class or tenant.
    FromPeer,
    /// The request gives the new value.
    Given,
    /// The operation refuses a disk that has the setting.
    Refused,
    /// The result has it only if the request says to keep it. A request that says nothing about
    /// access is refused.
    OnRequest,
}

/// The kinds of disk that have a setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum SettingKinds {
    /// Block disks, shares and buckets.
    All,
    /// Block disks and shares.
    DisksAndShares,
    /// Block disks.
    Disks,
    /// Shares.
    Shares,
    /// Buckets.
    Buckets,
}

/// Where a setting is stored.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub enum Stored {
    /// In the [`DiskRecord`](crate::DiskRecord), whose layout is frozen.
    Record,
    /// In the record's [`Policy`](crate::Policy), whose layout is frozen.
    Policy,
    /// In the [`DiskOptions`](crate::DiskOptions), with code of its own.
    Options,
    /// In a field of the options that needs no code of its own. New settings are stored this way.
    Field(OptionField),
    /// In the [`DiskTenancy`](crate::DiskTenancy): the owner, the class and the rules.
    Tenancy,
    /// In a row of its own in the root.
    Row,
    /// In the bucket's configuration row.
    BucketConfiguration,
}
