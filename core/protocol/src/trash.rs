//! The trash: deleted disks, shares and buckets that can still be undeleted. Feature level 25;
//! docs/protocol/trash.md has the protocol.
//!
//! Invariant: a command names the generation that its requester saw, so a delayed deletion or purge
//! leaves an undeleted disk alone.
//! Does not: check anything against the cluster. The root does, as part of the command.

use std::time::Duration;

use hedgerow_env::{Generation, TenantId, VirtualDiskId, WallTime};
use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{DiskOptions, DiskView, Extensions, MemberKind, Settings, SnapshotRecord};

/// The field of [`Settings`] that holds [`Settings::trash_time`], as a number of milliseconds.
pub const TAG_TRASH_TIME: u16 = 350;
/// The option of a bucket that was undeleted under another name: the generation that this gave it.
pub const TAG_RENAMED_AT: u16 = 351;
/// A mistake of one working day can be undone on the next.
pub const TRASH_TIME_DEFAULT: Duration = Duration::from_hours(24);
/// A year. Backups are the place for what must be kept longer.
pub const TRASH_TIME_MAX: Duration = Duration::from_hours(366 * 24);
/// Most entries of one answer, each with up to 1.3 KiB of names and description.
pub const TRASH_PAGE_MAX: usize = 1000;
/// With a repository's id, the name of the holds that backups put on their snapshots.
pub const BACKUP_HOLD_PREFIX: &str = "backup-";
/// The hexadecimal digits of a repository's id.
const REPOSITORY_ID_DIGITS: usize = 16;

impl Settings {
    /// How long a deleted disk stays in the trash.
    #[must_use]
    pub fn trash_time(&self) -> Duration {
        let chosen_ms = self.extensions.number(TAG_TRASH_TIME);
        chosen_ms.map_or(TRASH_TIME_DEFAULT, Duration::from_millis)
    }

    /// [`Settings::trash_time`] in milliseconds.
    #[must_use]
    pub fn trash_time_ms(&self) -> u64 {
        u64::try_from(self.trash_time().as_millis()).unwrap_or(u64::MAX)
    }

    /// Sets [`Settings::trash_time`]. A node refuses more than [`TRASH_TIME_MAX`].
    pub fn set_trash_time(&mut self, time: Duration) {
        let time_ms = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        match time == TRASH_TIME_DEFAULT {
            true => self.extensions.remove(TAG_TRASH_TIME),
            false => self.extensions.set_number(TAG_TRASH_TIME, time_ms),
        }
    }
}

impl DiskOptions {
    /// Notes that the disk has got another name, if it is a bucket. As a clone does, it stops being
    /// the Swift container of its former name.
    pub fn rename_bucket(&mut self, generation: Generation) {
        if let Some(mut shape) = self.bucket() {
            shape.container = None;
            self.set_bucket(&shape);
            self.extensions.set_number(TAG_RENAMED_AT, generation.0);
        }
    }

    /// The value of [`TAG_RENAMED_AT`].
    #[must_use]
    pub fn renamed_at(&self) -> Option<Generation> {
        self.extensions.number(TAG_RENAMED_AT).map(Generation)
    }
}

/// Whether a backup has set the hold of this name, to keep the base of the next backup.
#[must_use]
pub fn is_backup_hold(hold: &str) -> bool {
    hold.strip_prefix(BACKUP_HOLD_PREFIX).is_some_and(|id| {
        id.len() == REPOSITORY_ID_DIGITS && id.bytes().all(|byte| byte.is_ascii_hexdigit())
    })
}

impl SnapshotRecord {
    /// The holds that keep its disk from being deleted without force.
    pub fn guarding_holds(&self) -> impl Iterator<Item = &str> {
        let holds = self.holds.iter().map(String::as_str);
        holds.filter(|hold| !is_backup_hold(hold))
    }
}

/// What a requester is told of a deletion below feature level 25.
#[must_use]
pub fn no_trash_warning(name: &str) -> String {
    format!("{name} cannot be undeleted: the cluster has a trash after `hedgerow cluster upgrade`")
}

/// Names one stay of a disk in the trash.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TrashId {
    /// The disk.
    pub disk: VirtualDiskId,
    /// The generation that its deletion gave it.
    pub generation: Generation,
}

/// A disk in the trash, as the root stores it beside the disk's record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrashRecord {
    /// The disk and its deletion.
    pub id: TrashId,
    /// Its owner.
    pub tenant: TenantId,
    /// When it was deleted; `None` until [`TrashCommand::Stamp`].
    pub deleted: Option<WallTime>,
    /// The trash time at its deletion. A shorter setting does not apply to it.
    pub keep_ms: u64,
    /// What it counted against its tenant's quota.
    pub counted_bytes: u64,
    /// What its rows take of the root's list of disks.
    pub row_bytes: u64,
    /// Whether a proxy had it attached when it was deleted.
    pub was_attached: bool,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

/// A disk in the trash, as it is listed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrashEntry {
    /// What the root stores. In a reply to an operator it always has a time.
    pub record: TrashRecord,
    /// The name that it had.
    pub name: String,
    /// What it holds.
    pub kind: MemberKind,
    /// The name of its owner.
    pub tenant: Option<String>,
    /// The size of a disk or share, or the bytes of a bucket's objects.
    pub size_bytes: u64,
    /// The number of its snapshots.
    pub snapshots: u64,
    /// For people.
    pub description: String,
    /// How long it is kept: the trash time at its deletion, or the present one if that is longer.
    pub keep_ms: u64,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

impl TrashEntry {
    /// From then on it is purged.
    #[must_use]
    pub fn expires(&self) -> Option<WallTime> {
        let deleted = self.record.deleted?;
        Some(WallTime(deleted.0.saturating_add(self.keep_ms)))
    }
}

/// A request to delete a disk, share or bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskDeletion {
    /// The disk.
    pub disk: VirtualDiskId,
    /// The name that the requester saw. A disk that has another by now is refused.
    pub name: String,
    /// The generation that the requester saw. A disk that was undeleted since is refused.
    pub generation: Generation,
    /// The revision of its options, if the disk must still have it.
    pub revision: Option<u64>,
    /// Also if it is in use, has a held snapshot, or is a bucket that is not empty.
    pub force: bool,
    /// Destroys it at once. Not for tenants.
    pub purge: bool,
    /// Later fields; none is defined.
    pub extensions: Extensions,
}

impl DiskDeletion {
    /// Moves the disk of `record` to the trash, unless something guards it.
    #[must_use]
    pub fn of(record: &crate::DiskRecord) -> Self {
        Self {
            disk: record.disk,
            name: record.name.clone(),
            generation: record.generation,
            revision: None,
            force: false,
            purge: false,
            extensions: Extensions::default(),
        }
    }
}

/// An operator's command that disks in the trash can block.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BlockedCommand {
    /// Deleting the tenant of this name.
    DeleteTenant(String),
    /// Creating or growing a disk of the tenant of this name, beyond twice its quota.
    Provision(String),
    /// Draining or removing the node of this name or id.
    DrainNode(String),
    /// Changing the tenant or the placement of the deduplicated disk of this name.
    ChangeDisk(String),
}

/// Which entries of the trash to list.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum TrashFilter {
    /// All of them.
    #[default]
    All,
    /// That of this disk.
    Disk(VirtualDiskId),
    /// Those that had this name.
    Named(String),
    /// Those that block this command.
    Blocking(BlockedCommand),
    /// Those that have no time of deletion, or have expired at this time.
    Due(WallTime),
    /// Those that must go because the root has no room for so many.
    Overflow,
}

/// A linearizable question to the root: one page of the trash, in the order of the disks' ids.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrashQuery {
    /// Which entries.
    pub filter: TrashFilter,
    /// Only those of this tenant.
    pub owner: Option<TenantId>,
    /// Only disks after this one.
    pub after: Option<VirtualDiskId>,
}

/// Up to [`TRASH_PAGE_MAX`] entries.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrashPage {
    /// The entries.
    pub entries: Vec<TrashEntry>,
    /// The `after` of the next page; `None` on the last one.
    pub next: Option<VirtualDiskId>,
}

/// A command of the root's log. With an `owner`, another's disk is *not found*.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TrashCommand {
    /// Deletes a disk; answered [`crate::RootOutcome::Disk`], whose state says where it went.
    Delete {
        /// What is asked for. The node has checked sessions, holds and a bucket's contents.
        deletion: Box<DiskDeletion>,
        /// The tenant that asks.
        owner: Option<TenantId>,
        /// Also if it is a bucket with locked versions, where the settings allow that.
        overrides_locks: bool,
    },
    /// Brings a disk back; answered [`crate::RootOutcome::Disk`], and so is a retry.
    Undelete {
        /// The disk and its deletion.
        id: TrashId,
        /// The tenant that asks.
        owner: Option<TenantId>,
        /// The name that it gets.
        name: String,
    },
    /// Destroys a disk. Done if it is gone, and refused if it was undeleted.
    Purge(TrashId),
    /// Gives those of these entries that have no time of deletion this one. The root has no clock.
    Stamp(Vec<TrashId>, WallTime),
    /// As [`crate::RootCommand::Attach`], for a disk in the trash. Its holder only replays the
    /// write log.
    Attach {
        /// The disk.
        disk: VirtualDiskId,
        /// The proxy that asks.
        session: crate::ProxySession,
        /// From the sequence that the session uses for every attach.
        nonce: u64,
    },
}

/// An operator's or a tenant's request. RPC version 28.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TrashRequest {
    /// Deletes a disk, share or bucket; answered [`TrashReply::Deleted`]. Below feature level 25
    /// there is no trash, and it is destroyed.
    Delete(DiskDeletion),
    /// As `Delete`, but refuses a disk that is no bucket.
    DeleteBucket(DiskDeletion),
    /// One page of the trash; answered [`TrashReply::Page`].
    List {
        /// Which entries.
        filter: TrashFilter,
        /// Only disks after this one.
        after: Option<VirtualDiskId>,
    },
    /// Brings a disk back; answered [`TrashReply::Undeleted`].
    Undelete {
        /// The disk and its deletion.
        id: TrashId,
        /// The name that it gets.
        name: String,
    },
    /// Destroys a disk in the trash; answered [`TrashReply::Purged`].
    Purge {
        /// The disk and its deletion.
        id: TrashId,
        /// The name that it had, for the audit log.
        name: String,
    },
}

impl TrashRequest {
    /// Whether it certainly changes nothing.
    #[must_use]
    pub const fn is_read_only(&self) -> bool {
        matches!(self, Self::List { .. })
    }
}

/// The answer to a [`TrashRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TrashReply {
    /// The disk is deleted.
    Deleted {
        /// Its last state; `None` if it was gone already.
        disk: Option<Box<DiskView>>,
        /// Its entry; `None` if it is not in the trash.
        entry: Option<Box<TrashEntry>>,
        /// What the requester should know.
        warnings: Vec<String>,
    },
    /// Entries.
    Page(TrashPage),
    /// The disk is back.
    Undeleted {
        /// The disk.
        disk: Box<DiskView>,
        /// Barred hosts, and what became of a bucket's grants.
        warnings: Vec<String>,
    },
    /// The disk is destroyed. Its space is reclaimed in the background.
    Purged,
}

envelope! { TrashRecord = 550 v 1 }

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_trash_time_is_a_day_unless_it_is_set() {
        let mut settings = Settings::default();
        assert_eq!(settings.trash_time_ms(), 86_400_000);
        settings.set_trash_time(Duration::from_secs(5));
        assert_eq!(settings.trash_time(), Duration::from_secs(5));
        settings.set_trash_time(TRASH_TIME_DEFAULT);
        assert_eq!(settings, Settings::default());
    }

    #[test]
    fn only_a_hold_with_a_repositorys_id_is_a_backups() {
        assert!(is_backup_hold("backup-0123456789abcdef"));
        for hold in ["backup-2026", "backup-before-migration", "legal"] {
            assert!(!is_backup_hold(hold), "{hold}");
        }
    }
}
