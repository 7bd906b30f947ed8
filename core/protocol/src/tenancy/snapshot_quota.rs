//! The fields of a quota that counts snapshots. Feature level 11.
//!
//! Invariant: the switch is a critical field, so a node that cannot enforce it refuses it.

use crate::{
    CRITICAL_TAG, DiskAncestry, Extensions, HealthReport, TenantEdit, TenantRecord, TenantReport,
};

/// The field of a [`TenantRecord`] or a [`TenantEdit`] that says whether the quota counts
/// snapshots: one byte, 1 or 0.
pub const TAG_COUNTS_SNAPSHOTS: u16 = CRITICAL_TAG | 144;
/// The field of a [`TenantReport`] with what its snapshots count, as 8 bytes in little-endian order.
pub const TAG_SNAPSHOT_BYTES: u16 = 145;
/// The field that tells of schedules whose next snapshot does not fit a quota. It has no value in a
/// [`DiskAncestry`]. In a [`TenantReport`] it lists disks and in a [`HealthReport`] tenants, each
/// name followed by a line feed.
pub const TAG_REFUSED_SCHEDULES: u16 = 146;
/// Most names in that field. With the longest names it stays within the limit of extensions.
pub const REFUSED_SCHEDULES_MAX: usize = 24;

fn names(extensions: &Extensions) -> Vec<String> {
    let field = extensions.get(TAG_REFUSED_SCHEDULES).unwrap_or_default();
    let text = String::from_utf8_lossy(field);
    text.lines().map(str::to_owned).collect()
}

fn set_names(extensions: &mut Extensions, names: &[String]) {
    if !names.is_empty() {
        let lines = names.iter().take(REFUSED_SCHEDULES_MAX);
        let field = lines.flat_map(|name| name.bytes().chain(*b"\n"));
        extensions.set(TAG_REFUSED_SCHEDULES, field.collect());
    }
}

impl TenantRecord {
    /// Whether its snapshots count against its quota.
    #[must_use]
    pub fn counts_snapshots(&self) -> bool {
        self.extensions.get(TAG_COUNTS_SNAPSHOTS) == Some(&[1])
    }

    /// Sets [`TenantRecord::counts_snapshots`]. The default takes no space.
    pub fn set_counts_snapshots(&mut self, counts: bool) {
        match counts {
            true => self.extensions.set(TAG_COUNTS_SNAPSHOTS, vec![1]),
            false => self.extensions.remove(TAG_COUNTS_SNAPSHOTS),
        }
    }
}

impl TenantEdit {
    /// The new [`TenantRecord::counts_snapshots`]; `None` keeps it.
    #[must_use]
    pub fn counts_snapshots(&self) -> Option<bool> {
        Some(self.extensions.get(TAG_COUNTS_SNAPSHOTS)? == [1])
    }

    /// Sets [`TenantEdit::counts_snapshots`].
    pub fn set_counts_snapshots(&mut self, counts: bool) {
        (self.extensions).set(TAG_COUNTS_SNAPSHOTS, vec![counts.into()]);
    }
}

impl TenantReport {
    /// The part of `provisioned_bytes` that its snapshots take; `None` if they do not count.
    #[must_use]
    pub fn snapshot_bytes(&self) -> Option<u64> {
        let field = self.extensions.get(TAG_SNAPSHOT_BYTES)?;
        field.try_into().ok().map(u64::from_le_bytes)
    }

    /// Sets [`TenantReport::snapshot_bytes`].
    pub fn set_snapshot_bytes(&mut self, bytes: u64) {
        (self.extensions).set(TAG_SNAPSHOT_BYTES, bytes.to_le_bytes().to_vec());
    }

    /// The first disks whose next scheduled snapshot does not fit the quota.
    #[must_use]
    pub fn refused_schedules(&self) -> Vec<String> {
        names(&self.extensions)
    }

    /// Adds [`TenantReport::refused_schedules`] to a report that has none.
    pub fn set_refused_schedules(&mut self, disks: &[String]) {
        set_names(&mut self.extensions, disks);
    }
}

impl HealthReport {
    /// The first tenants that have [`TenantReport::refused_schedules`].
    #[must_use]
    pub fn tenants_with_refused_schedules(&self) -> Vec<String> {
        names(&self.extensions)
    }

    /// Adds [`HealthReport::tenants_with_refused_schedules`] to a report that has none.
    pub fn set_tenants_with_refused_schedules(&mut self, tenants: &[String]) {
        set_names(&mut self.extensions, tenants);
    }
}

impl DiskAncestry {
    /// Whether the disk's next scheduled snapshot does not fit its tenant's quota.
    #[must_use]
    pub fn is_schedule_refused(&self) -> bool {
        self.extensions.get(TAG_REFUSED_SCHEDULES).is_some()
    }

    /// Sets [`DiskAncestry::is_schedule_refused`].
    pub fn set_schedule_refused(&mut self) {
        self.extensions.set(TAG_REFUSED_SCHEDULES, Vec::new());
    }
}
