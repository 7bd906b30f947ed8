//! Reverts a disk, a share or a bucket, after taking the snapshot that undoes that.
//!
//! Invariants: the undo snapshot has every write that was acknowledged before the request; a retry
//! of a revert that has begun takes no second one; a refused revert deletes the one that it took.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use hedgerow_env::{Generation, TenantId, VirtualDiskId};
use hedgerow_protocol::{
    BucketCommand, DiskEntry, DiskRecord, Principal, RefusalKind, RootCommand, SnapshotCommand,
    SnapshotId, SnapshotRecord, SnapshotRef, SnapshotReply, TAG_UNDO_SNAPSHOT,
};

use super::{SnapshotSpec, Snapshots};
use crate::admin::cluster::GROUP_TIMEOUT;
use crate::admin::holders::{after_release, in_use};
use crate::admin::lookup::{no_such_snapshot, refuse_standby};
use crate::control::AdminError;

/// A reply waits this long for the end of a revert; its task follows the rest.
const REVERT_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause between looks at whether it has ended.
const REVERT_PAUSE: Duration = Duration::from_millis(50);
/// Attempts to revert a disk between its release and the next request for it.
const REVERTS_MAX: usize = 4;

/// The generation that `disk` has once it is detached, unless something else has happened to it
/// since the requester saw `seen`. A release raises the generation by one; an attach and a release,
/// or a revert, raise it by more.
fn generation_when_detached(disk: &DiskRecord, seen: Generation) -> Option<Generation> {
    let detached = after_release(disk);
    (seen == disk.generation || seen.0 == detached.0 - 1).then_some(detached)
}

/// A request to revert a disk.
pub(super) struct Revert {
    pub(super) nonce: u64,
    pub(super) snapshot: SnapshotRef,
    /// The disk's generation as the requester saw it.
    pub(super) generation: Generation,
    pub(super) takes_undo: bool,
}

impl Revert {
    fn command(&self, owner: Option<TenantId>, generation: Generation) -> RootCommand {
        RootCommand::Snapshots(SnapshotCommand::Revert {
            id: self.snapshot.id,
            owner,
            generation,
            nonce: self.nonce,
        })
    }
}

/// The disk of a revert that has begun, and the warning of an override.
type Begun = (DiskRecord, Option<String>);

/// The failure of a revert whose undo snapshot has failed with `cause`.
fn without_undo(disk: &str, cause: &AdminError) -> AdminError {
    let text = format!(
        "{disk} was not reverted, because the snapshot that undoes the revert was not taken: {}. \
         It can be reverted without that snapshot (CLI: --no-undo) (REST: ?undo=false)",
        cause.text()
    );
    match cause {
        AdminError::Refused(kind, _) => AdminError::Refused(*kind, text),
        AdminError::TryAgain(_) | AdminError::Unknown(_) => AdminError::TryAgain(text),
    }
}

impl Snapshots {
    pub(super) async fn revert(
        self: &Arc<Self>,
        caller: &Principal,
        revert: Revert,
    ) -> Result<SnapshotReply, AdminError> {
        let (owner, snapshot) = (caller.tenant(), &revert.snapshot);
        let entry = match self.lookup.entry_for(owner, snapshot.id.disk).await {
            Err(AdminError::Refused(..)) => return Err(no_such_snapshot(&snapshot.label)),
            other => other?,
        };
        refuse_standby(&entry)?;
        let grants = self.guards.guard_revert(&entry, snapshot).boxed().await?;
        let mut undo = None;
        let is_as_seen = generation_when_detached(&entry.record, revert.generation).is_some();
        if is_as_seen && revert.takes_undo {
            undo = self.take_undo(caller, &entry, &revert).boxed().await?;
        }
        let (record, warning) = match &undo {
            Some(undo) => self.revert_after(caller, undo.id, &revert).boxed().await?,
            None if is_as_seen => self.begin_revert(caller, &entry, &revert).boxed().await?,
            // Under another generation this is a retry or is refused, and the root knows which.
            None => {
                let command = revert.command(owner, revert.generation);
                (self.cluster.disk_command(command).await?, None)
            }
        };
        // The revert has begun, so a failure to see its end is not one of the request.
        let reverted = self.await_reverted(record.disk);
        self.env.timeout(REVERT_TIMEOUT, reverted).await.ok();
        let mut reply = self.reply_changed(record, &entry).await;
        if let SnapshotReply::Disk(report) = &mut reply {
            report.warnings.extend(warning.into_iter().chain(grants));
            if let Some(undo) = undo {
                (report.extensions).set(TAG_UNDO_SNAPSHOT, undo.name.into_bytes());
            }
        }
        Ok(reply)
    }

    /// Takes the snapshot that undoes `revert`, unless it is known that the revert is refused.
    /// `None` if the revert has begun already.
    async fn take_undo(
        self: &Arc<Self>,
        caller: &Principal,
        disk: &DiskEntry,
        revert: &Revert,
    ) -> Result<Option<SnapshotRecord>, AdminError> {
        let (owner, record) = (caller.tenant(), &disk.record);
        // A disk with a snapshot is past generation 0, so the root accepts this only as a retry.
        let trial = revert.command(owner, Generation(0));
        match self.cluster.disk_command(trial).await {
            Ok(_) => return Ok(None),
            Err(AdminError::Refused(RefusalKind::CHANGED | RefusalKind::IN_USE, _))
                if !disk.ancestry().is_reverting => {}
            Err(error) => return Err(error),
        }
        if disk.options.is_bucket() {
            self.guards.check_locks(caller, disk, "reverting").await?;
        } else if disk.options.is_share() {
            self.holders.refuse_clients(record, "reverted").await?;
        } else {
            self.holders.await_release(record, "reverted").await?;
        }
        let view = self.groups.cluster_view(GROUP_TIMEOUT).await?;
        let keep_ms = view.state.settings.settings.trash_time_ms();
        if keep_ms == 0 {
            let cause = AdminError::invalid("the cluster's trash-time is 0");
            return Err(without_undo(&record.name, &cause));
        }
        let time = self.env.cluster_time().latest.to_string();
        let spec = SnapshotSpec {
            // Not the request's: the snapshot of an attempt that failed may lack later writes.
            nonce: self.env.random("undo-nonce").bits(),
            disks: vec![(record.name.clone(), Some(record.disk))],
            name: format!("before-revert-{}", time.replace(['-', ':'], "")),
            owner,
            keep_ms: Some(keep_ms),
            is_scheduled: false,
            description: "undoes a revert".into(),
            point: None,
        };
        match self.take_snapshots(spec).await {
            Ok(mut taken) => Ok(taken.pop().map(|report| report.record)),
            Err(cause) => Err(without_undo(&record.name, &cause)),
        }
    }

    /// Begins `revert` on the disk as the snapshot `undo` has left it.
    async fn revert_after(
        &self,
        caller: &Principal,
        undo: SnapshotId,
        revert: &Revert,
    ) -> Result<Begun, AdminError> {
        let (owner, mut attempt) = (caller.tenant(), 1);
        let begun = loop {
            let entry = self.lookup.entry_for(owner, undo.disk).await?;
            match self.begin_revert(caller, &entry, revert).await {
                // The holder takes a new grant after the snapshot, which may not have shown yet.
                Err(AdminError::Refused(RefusalKind::CHANGED | RefusalKind::IN_USE, _))
                    if attempt < REVERTS_MAX && entry.options.is_block() =>
                {
                    attempt += 1;
                }
                begun => break begun,
            }
        };
        if let Err(AdminError::Refused(..)) = &begun {
            // Failing that, it expires.
            self.delete_snapshot(owner, undo, false).await.ok();
        }
        begun
    }

    /// Has `disk` released, and the root begin the revert.
    async fn begin_revert(
        &self,
        caller: &Principal,
        disk: &DiskEntry,
        revert: &Revert,
    ) -> Result<Begun, AdminError> {
        let command = |generation| revert.command(caller.tenant(), generation);
        if disk.options.is_bucket() {
            let source = (revert.snapshot.id, revert.nonce);
            let reverting = self.revert_unless_locked(caller, disk, source, command);
            return reverting.boxed().await;
        }
        if disk.options.is_share() {
            let record = self.revert_share(&disk.record, command).boxed().await?;
            return Ok((record, None));
        }
        self.holders.await_release(&disk.record, "reverted").await?;
        self.holders.await_logouts(disk).await?;
        let command = command(after_release(&disk.record));
        Ok((self.cluster.disk_command(command).await?, None))
    }

    /// Reverts a bucket by `command`, unless it has locks that `caller` cannot override. Returns
    /// the warning of an override too.
    async fn revert_unless_locked(
        &self,
        caller: &Principal,
        bucket: &DiskEntry,
        (id, nonce): (SnapshotId, u64),
        command: impl Fn(Generation) -> RootCommand,
    ) -> Result<Begun, AdminError> {
        // During a revert it has no holder, and the root knows whether this is a retry.
        if bucket.ancestry().is_reverting {
            let repeated = self.cluster.disk_command(command(Generation(0))).await?;
            return Ok((repeated, None));
        }
        let Some(warning) = self.guards.check_locks(caller, bucket, "reverting").await? else {
            return Ok((self.revert_bucket(&bucket.record, command).await?, None));
        };
        let reverting = self.revert_bucket(&bucket.record, move |generation| {
            RootCommand::Buckets(BucketCommand::RevertLocked {
                id,
                generation,
                nonce,
            })
        });
        let (name, owner) = (bucket.record.name.as_str(), bucket.record.tenant);
        let what = (name, owner, warning.as_str());
        let audit = self.access.audit_override_intent(caller, what).await?;
        let reverted = reverting.await;
        self.access.audit_override_outcome(audit, &reverted).await;
        Ok((reverted?, Some(warning)))
    }

    /// Any client's request attaches a bucket again, so the revert may lose a few races.
    async fn revert_bucket(
        &self,
        disk: &DiskRecord,
        command: impl Fn(Generation) -> RootCommand,
    ) -> Result<DiskRecord, AdminError> {
        for _ in 0..REVERTS_MAX {
            self.holders.release_bucket(&disk.name).await?;
            let generation = self.lookup.entry(disk.disk).await?.record.generation;
            match self.cluster.disk_command(command(generation)).await {
                Err(AdminError::Refused(RefusalKind::IN_USE | RefusalKind::CHANGED, _)) => {}
                done => return done,
            }
        }
        let name = &disk.name;
        let text = format!("bucket {name} is in use: stop its clients before it is reverted");
        Err(AdminError::Refused(RefusalKind::IN_USE, text))
    }

    /// A visit may attach a share again, so the revert may lose a few races.
    async fn revert_share(
        &self,
        disk: &DiskRecord,
        command: impl Fn(Generation) -> RootCommand,
    ) -> Result<DiskRecord, AdminError> {
        self.holders.refuse_clients(disk, "reverted").await?;
        for _ in 0..REVERTS_MAX {
            let released = self.holders.released_share(disk.disk).await?;
            if !released.attachments.is_empty() {
                break;
            }
            match self
                .cluster
                .disk_command(command(released.generation))
                .await
            {
                Err(AdminError::Refused(RefusalKind::IN_USE | RefusalKind::CHANGED, _)) => {}
                done => return done,
            }
        }
        Err(in_use(&disk.name, "in use", "reverted"))
    }

    async fn await_reverted(&self, disk: VirtualDiskId) {
        while (self.lookup.entry(disk).await).is_ok_and(|entry| entry.ancestry().is_reverting) {
            self.env.sleep(REVERT_PAUSE).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_env::{NodeId, WriterId};
    use hedgerow_protocol::{Attachment, ProxySession};

    use super::*;

    #[test]
    fn a_revert_outlasts_the_release_of_the_attachment_that_was_seen_and_nothing_else() {
        let mut disk = crate::tests::record(1, "a");
        disk.generation = Generation(5);
        let check = |disk: &DiskRecord| {
            [3, 4, 5, 6].map(|seen| Some(generation_when_detached(disk, Generation(seen))?.0))
        };
        assert_eq!(check(&disk), [None, Some(5), Some(5), None]);
        disk.attachments.push(Attachment {
            session: ProxySession {
                node: NodeId(1),
                incarnation: 1,
            },
            nonce: 1,
            writer: WriterId(1),
        });
        assert_eq!(check(&disk), [None, None, Some(6), None]);
    }
}
