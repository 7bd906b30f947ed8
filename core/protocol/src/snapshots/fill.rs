//! The marks in the description of a disk that an import or a restore fills.
//!
//! A grant carries the description, so the disk's holder knows from its grant whether to take fills.

use crate::HealthReport;

/// The start of the description of a disk that is still being filled, or whose writer was killed.
pub const INCOMPLETE_PREFIX: &str = "INCOMPLETE";
/// The description between the last fill and the completion: still incomplete, but closed to fills.
/// It is shorter than the mark of an import, so that a full list of disks has room for it.
pub const FILLS_ENDED: &str = "INCOMPLETE: it takes no more data";
/// The field of a [`SnapshotRecord`](crate::SnapshotRecord), without a value, that says that its
/// disk was marked as incomplete when it was taken. Feature level 24.
pub const TAG_INCOMPLETE: u16 = 272;
/// The field of a [`HealthReport`] that names unfinished disks, each followed by a line feed.
pub const TAG_UNFINISHED_DISKS: u16 = 451;
/// Most names in that field: each becomes a warning.
const UNFINISHED_DISKS_MAX: usize = 8;

/// Whether a disk with this description may lack data of its import or restore. Nothing may use it.
#[must_use]
pub fn is_unfinished(description: &str) -> bool {
    description.starts_with(INCOMPLETE_PREFIX)
}

/// Says that the disk `name` is unfinished, and what to do.
#[must_use]
pub fn unfinished_advice(name: &str) -> String {
    format!(
        "the import or restore of {name} has not finished, so nothing can use it: wait if it is \
         still running, or else delete {name} and begin again"
    )
}

/// Whether a disk with this description takes fills.
#[must_use]
pub fn takes_fills(description: &str) -> bool {
    is_unfinished(description) && description != FILLS_ENDED
}

impl HealthReport {
    /// The first disks, shares and buckets that are [unfinished](is_unfinished).
    #[must_use]
    pub fn unfinished_disks(&self) -> Vec<String> {
        let field = self
            .extensions
            .get(TAG_UNFINISHED_DISKS)
            .unwrap_or_default();
        String::from_utf8_lossy(field)
            .lines()
            .map(str::to_owned)
            .collect()
    }

    /// Sets [`HealthReport::unfinished_disks`].
    pub fn set_unfinished_disks<'a>(&mut self, names: impl Iterator<Item = &'a str>) {
        let lines = names.take(UNFINISHED_DISKS_MAX);
        let field = Vec::from_iter(lines.flat_map(|name| name.bytes().chain(*b"\n")));
        if !field.is_empty() {
            self.extensions.set(TAG_UNFINISHED_DISKS, field);
        }
    }
}
