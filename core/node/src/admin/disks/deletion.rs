//! Deletes a disk, share or bucket: the one path that every request for a deletion takes.
//!
//! Invariant: without force, nothing is deleted that a host uses, that has a held snapshot, or that
//! is a bucket with contents. A tenant's force passes no hold that the provider has set.
//! Does not: close the race with a new hold or session. The disk then is in the trash with its holds.

use std::time::Duration;

use futures_util::FutureExt as _;
use hedgerow_env::{TenantId, VirtualDiskId, WriterId};
use hedgerow_protocol::{
    AdminReply, BucketCommand, BucketRef, DiskDeletion, DiskEntry, DiskRecord, DiskState,
    LEVEL_SAFE_DEFAULTS, Principal, RefusalKind, RootCommand, RootOutcome, RootRefusal,
    SNAPSHOT_PAGE_MAX, SnapshotRecord, TenancyCommand, TrashCommand, is_backup_hold,
};

use super::Disks;
use super::buckets::BUCKET_RELEASE_TIMEOUT;
use crate::admin::cluster::{check_extensions, unexpected, view};
use crate::admin::lookup::{no_such_disk, owns};
use crate::control::AdminError;

/// A node releases a disk within three seconds of its last session, and the lease of a dead node
/// ends within six.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(7);
/// Pause between looks at whether it has.
const RELEASE_PAUSE: Duration = Duration::from_millis(100);
/// A host that has just closed its connection may still be listed for so long.
const LOGOUT_TIME: Duration = Duration::from_millis(500);

fn in_use(name: &str, how: &str) -> AdminError {
    let text = format!("{name} is {how}: disconnect its hosts, or force the deletion");
    AdminError::Refused(RefusalKind::IN_USE, text)
}

/// Refuses a snapshot whose holds the deletion does not pass. `tenant` is set where the provider's
/// holds can be told from its own.
fn check_holds(
    disk: &str,
    snapshot: &SnapshotRecord,
    tenant: Option<TenantId>,
    force: bool,
) -> Result<(), AdminError> {
    let label = format!("{disk}@{}", snapshot.name);
    let of_provider = |tenant| (snapshot.provider_holds(tenant)).find(|it| !is_backup_hold(it));
    if let Some(hold) = tenant.and_then(of_provider) {
        let text = format!(
            "snapshot {label} has the provider's hold {hold}, which a tenant can neither release \
             nor force: ask an operator to release it"
        );
        return Err(AdminError::Refused(RefusalKind::FORBIDDEN, text));
    }
    let Some(hold) = snapshot.guarding_holds().next().filter(|_| !force) else {
        return Ok(());
    };
    let text =
        format!("snapshot {label} is held by {hold}: release the hold, or force the deletion");
    Err(AdminError::Refused(RefusalKind::HELD, text))
}

/// The command that deletes a disk at `level`. Below level 25 there is no trash.
fn command_at(
    level: u16,
    deletion: &DiskDeletion,
    owner: Option<TenantId>,
    overrides_locks: bool,
) -> RootCommand {
    let disk = deletion.disk;
    if level >= LEVEL_SAFE_DEFAULTS {
        RootCommand::Trash(TrashCommand::Delete {
            deletion: Box::new(deletion.clone()),
            owner,
            overrides_locks,
        })
    } else if overrides_locks {
        RootCommand::Buckets(BucketCommand::DeleteLocked { disk })
    } else {
        RootCommand::Tenancy(TenancyCommand::DeleteDisk {
            disk,
            owner,
            unless_attached: !deletion.force,
        })
    }
}

/// The root checks this too, from feature level 25 on.
fn check_as_seen(entry: &DiskEntry, seen: &DiskDeletion) -> Result<(), AdminError> {
    let is_same = entry.record.name == seen.name
        && (seen.revision).is_none_or(|revision| revision == entry.revision);
    if is_same {
        return Ok(());
    }
    let name = &seen.name;
    let text = format!("{name} was renamed or changed after this was requested: look at it again");
    Err(AdminError::Refused(RefusalKind::CHANGED, text))
}

impl Disks {
    /// Answers `DeleteDiskById`, which cannot say that it is forced.
    pub(in crate::admin) async fn delete_by_id(
        &self,
        caller: &Principal,
        disk: VirtualDiskId,
    ) -> Result<AdminReply, AdminError> {
        let Some(entry) = self.lookup.entries_by_id(disk).await?.entries.pop() else {
            return Ok(AdminReply::Done);
        };
        let deletion = DiskDeletion::of(&entry.record);
        let Some(mut record) = self.delete(caller, &deletion).boxed().await? else {
            return Ok(AdminReply::Done);
        };
        // Whoever sends this request may not know the state `Trashed`.
        record.state = DiskState::Deleting;
        let exports = self.cluster.exports_of(&record.name).await;
        Ok(AdminReply::Disk(view(record, &exports)))
    }

    /// Answers the requests that name a disk with its id. Done if it is gone.
    pub(in crate::admin) async fn delete_called(
        &self,
        caller: &Principal,
        (name, disk): (&str, VirtualDiskId),
        force: bool,
    ) -> Result<(), AdminError> {
        let Some(entry) = self.lookup.entries_by_id(disk).await?.entries.pop() else {
            return Ok(());
        };
        if !owns(caller.tenant(), &entry.record) || entry.record.name != name {
            return Err(no_such_disk(name));
        }
        let deletion = DiskDeletion {
            force,
            ..DiskDeletion::of(&entry.record)
        };
        self.delete(caller, &deletion).boxed().await.map(drop)
    }

    /// Deletes a disk; for a tenant, only if it is that tenant's. Returns its last record, or `None`
    /// if it was gone: ids are never reused, so an earlier attempt or somebody else has deleted it.
    pub(in crate::admin) async fn delete(
        &self,
        caller: &Principal,
        deletion: &DiskDeletion,
    ) -> Result<Option<DiskRecord>, AdminError> {
        check_extensions(&deletion.extensions)?;
        let (owner, disk) = (caller.tenant(), deletion.disk);
        let mut listed = self.lookup.entries_by_id(disk).await?;
        let (level, Some(entry)) = (listed.feature_level, listed.entries.pop()) else {
            return Ok(None);
        };
        if !owns(owner, &entry.record) {
            let disk = disk.to_string();
            return Err(RootRefusal::NoSuchDisk { disk }.into());
        }
        check_as_seen(&entry, deletion)?;
        let tenant = owner.filter(|_| level >= LEVEL_SAFE_DEFAULTS);
        (self.check_snapshots_unheld(&entry, tenant, deletion.force)).await?;
        // The root refuses these, so their hosts and their holder are left alone.
        let is_guarded = entry.options.protected || entry.options.mirrored().is_some();
        let command = |overrides_locks| command_at(level, deletion, owner, overrides_locks);
        let plain = command(false);
        if is_guarded {
            return self.propose_deletion(&deletion.name, plain).await;
        }
        if !entry.options.is_bucket() {
            if deletion.force {
                return self.propose_deletion(&deletion.name, plain).await;
            }
            let (plain, checked) = (&plain, entry.record.generation);
            let attempt = |entry: DiskEntry| {
                let deleting = async move {
                    if entry.record.generation != checked {
                        check_as_seen(&entry, deletion)?;
                        self.check_snapshots_unheld(&entry, tenant, false).await?;
                    }
                    self.delete_when_idle(entry, plain.clone()).await
                };
                deleting.boxed()
            };
            let deleting = self.holders.between_attachments(entry, attempt);
            return deleting.boxed().await;
        }
        if deletion.force {
            let commands = (plain, command(true));
            return self.force_bucket(caller, &entry, commands).boxed().await;
        }
        // Its clients have no sessions, so it counts as in use for as long as it has contents.
        let name = deletion.name.clone();
        (self
            .delete_empty_bucket(owner, &BucketRef { name, disk })
            .boxed())
        .await?;
        let state = DiskState::Deleting;
        Ok(Some(DiskRecord {
            state,
            ..entry.record
        }))
    }

    /// Refuses a disk with a snapshot whose holds a deletion by `tenant`, or an operator, does not
    /// pass.
    pub(in crate::admin) async fn check_snapshots_unheld(
        &self,
        entry: &DiskEntry,
        tenant: Option<TenantId>,
        force: bool,
    ) -> Result<(), AdminError> {
        let (record, mut after) = (&entry.record, WriterId(0));
        let mut has_more = entry.ancestry().snapshots > 0 && (!force || tenant.is_some());
        while has_more {
            let page = (self.lookup).snapshot_page(record.disk, (after, SNAPSHOT_PAGE_MAX), false);
            let (snapshots, is_full) = page.await?;
            for snapshot in &snapshots {
                check_holds(&record.name, snapshot, tenant, force)?;
                after = snapshot.id.watermark;
            }
            has_more = is_full;
        }
        Ok(())
    }

    async fn delete_when_idle(
        &self,
        entry: DiskEntry,
        command: RootCommand,
    ) -> Result<Option<DiskRecord>, AdminError> {
        let name = entry.record.name.clone();
        if let Some(client) = self.holders.stalled_client(&entry).await {
            return Err(in_use(&name, &format!("in use by {client}")));
        }
        self.await_idle(entry.record).await?;
        self.propose_deletion(&name, command).await
    }

    /// Waits until no host has a session with the disk, and no proxy has it attached.
    async fn await_idle(&self, mut record: DiskRecord) -> Result<(), AdminError> {
        let began = self.env.now();
        loop {
            let waited = self.env.now().since(began);
            // A host that has logged in has not attached the disk before its first command.
            match self.holders.clients_of(record.disk).await.first() {
                Some(client) if waited >= LOGOUT_TIME => {
                    return Err(in_use(&record.name, &format!("in use by {client}")));
                }
                Some(_) => {}
                None if record.attachments.is_empty() => return Ok(()),
                None if waited >= RELEASE_TIMEOUT => return Err(in_use(&record.name, "attached")),
                None => self.release_idle(&record).await?,
            }
            self.env.sleep(RELEASE_PAUSE).await;
            match self.lookup.entries_by_id(record.disk).await?.entries.pop() {
                Some(entry) => record = entry.record,
                None => return Ok(()),
            }
        }
    }

    /// Asks the holder to release the disk now. It declines while it has work for it.
    async fn release_idle(&self, record: &DiskRecord) -> Result<(), AdminError> {
        if record.size_bytes == hedgerow_protocol::SHARE_ADDRESS_BYTES {
            return self.holders.ask_to_release(record).boxed().await;
        }
        let holder = self.holders.holder_of(record).await?;
        self.holders.release_at(&holder).boxed().await;
        Ok(())
    }

    /// Deletes a bucket with its contents, unless it has locks that `caller` cannot override. The
    /// second of `commands` overrides them.
    async fn force_bucket(
        &self,
        caller: &Principal,
        entry: &DiskEntry,
        (plain, locked): (RootCommand, RootCommand),
    ) -> Result<Option<DiskRecord>, AdminError> {
        let name = entry.record.name.as_str();
        let overriding = self.guards.check_locks(caller, entry, "deleting").await?;
        // Else its holder learns of the deletion by being fenced, and logs an error.
        let released = self.holders.release_bucket(name).boxed();
        (self.env.timeout(BUCKET_RELEASE_TIMEOUT, released).await).ok();
        let Some(warning) = overriding else {
            return self.propose_deletion(name, plain).await;
        };
        let what = (name, entry.record.tenant, warning.as_str());
        let audit = self.access.audit_override_intent(caller, what).await?;
        let deleted = self.propose_deletion(name, locked).await;
        self.access.audit_override_outcome(audit, &deleted).await;
        deleted
    }

    async fn propose_deletion(
        &self,
        name: &str,
        command: RootCommand,
    ) -> Result<Option<DiskRecord>, AdminError> {
        match self.cluster.command(command).await? {
            RootOutcome::Disk(record) => Ok(Some(record)),
            RootOutcome::Refused(RootRefusal::NoSuchDisk { .. }) => Ok(None),
            RootOutcome::Refused(RootRefusal::Held { .. }) => Err(in_use(name, "attached")),
            RootOutcome::Refused(refusal) => Err(refusal.into()),
            other => Err(unexpected(&other)),
        }
    }
}
