//! Reads snapshots and writes disks, for exports, imports, backups and restores.
//!
//! Invariant: a tenant's ownership is read from the root for every call, since a disk may change
//! hands. An operator's write needs the root only to find the holder.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BoxFuture, NodeId, TenantId, VirtualDiskId};
use hedgerow_protocol::{
    DiskRecord, HolderAction, HolderReply, ReadSource, RefusalKind, SnapshotRef, SnapshotReply,
    TRANSFER_BYTES_MAX, takes_fills,
};
use hedgerow_proxy::{SnapshotReadError, SnapshotReader};

use super::{Reading, Snapshots};
use crate::admin::holders::HolderRef;
use crate::admin::lookup::{
    no_such_disk, no_such_snapshot, not_for_buckets, not_for_shares, refuse_standby,
    refuse_unfinished,
};
use crate::control::AdminError;

/// For the data of one call; below the client's time-out of 20 s.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(14);
/// A write that was not begun is retried for this long, which outlasts a dead holder's lease.
const RETRY_WINDOW: Duration = Duration::from_secs(8);
/// Pause between those attempts.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// More disks than are imported through one node at a time.
const HOLDERS_MAX: usize = 256;

/// The node that took the last write to each disk. A holder checks every request, so a stale entry
/// only costs a redirect.
#[derive(Debug, Default)]
pub(super) struct WriteHolders(Mutex<BTreeMap<VirtualDiskId, NodeId>>);

impl WriteHolders {
    fn disks(&self) -> MutexGuard<'_, BTreeMap<VirtualDiskId, NodeId>> {
        self.0.lock().expect("no panic under this lock")
    }

    fn remember(&self, holder: &HolderRef) {
        let mut disks = self.disks();
        disks.insert(holder.disk, holder.node);
        if disks.len() > HOLDERS_MAX {
            disks.pop_first();
        }
    }
}

/// Which request a write came as.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Writing {
    Plain,
    /// It belongs to an import or a restore, and must not outlive that.
    Fill,
}

/// Only the holder's check is safe. This one has a better error, and attaches no disk in vain.
fn check_takes_fills(disk: &DiskRecord) -> Result<(), AdminError> {
    if takes_fills(&disk.description) || active(Mutant::FillAfterCompletion) {
        return Ok(());
    }
    let text = format!("disk {} is not being imported or restored", disk.name);
    Err(AdminError::Refused(RefusalKind::CHANGED, text))
}

fn check_length(length: usize) -> Result<(), AdminError> {
    if length > TRANSFER_BYTES_MAX as usize {
        let text = format!("length {length}: at most {TRANSFER_BYTES_MAX} bytes at a time");
        return Err(AdminError::invalid(text));
    }
    Ok(())
}

fn check_within(disk: &DiskRecord, offset: u64, length: u64) -> Result<(), AdminError> {
    let (block_size, size_bytes) = (u64::from(disk.policy.block_size), disk.size_bytes);
    let is_aligned = offset.is_multiple_of(block_size) && length.is_multiple_of(block_size);
    if !is_aligned || offset.saturating_add(length) > size_bytes {
        return Err(AdminError::invalid(format!(
            "{length} bytes at {offset}: write whole blocks of {block_size} bytes within the \
             {size_bytes} bytes of disk {}",
            disk.name
        )));
    }
    Ok(())
}

impl Snapshots {
    pub(in crate::admin) async fn read_snapshot(
        &self,
        owner: Option<TenantId>,
        snapshot: &SnapshotRef,
        (offset, length): (u64, u32),
        reading: Reading,
    ) -> Result<SnapshotReply, AdminError> {
        check_length(length as usize)?;
        let source = self.lookup.snapshot_source(owner, snapshot).await?;
        refuse_unfinished(&source.disk, source.snapshot.as_ref())?;
        let what =
            "be read as an image: clone the snapshot, and copy its objects with an S3 client";
        let disk = (source.disk.disk, source.disk.size_bytes);
        if reading == Reading::Image {
            super::refuse_share(&source, "be read as an image")?;
            self.lookup.refuse_bucket(disk, what).await?;
        }
        let opening = self.open_snapshot(source)?;
        let read = async { opening.await?.read(offset, length.into()).await };
        let data = self.within_transfer(snapshot, offset, read.boxed()).await?;
        Ok(SnapshotReply::Data(data))
    }

    pub(super) async fn find_unreadable(
        &self,
        owner: Option<TenantId>,
        snapshot: &SnapshotRef,
        (offset, length): (u64, u32),
    ) -> Result<SnapshotReply, AdminError> {
        check_length(length as usize)?;
        let opening = self.open_snapshot(self.lookup.snapshot_source(owner, snapshot).await?)?;
        let range = offset..offset.saturating_add(length.into());
        let search = async { (opening.await?.find_unreadable(std::slice::from_ref(&range))).await };
        let found = self
            .within_transfer(snapshot, offset, search.boxed())
            .await?;
        Ok(SnapshotReply::Unreadable(found))
    }

    /// Makes a reader of `source`, which has its keys if it is encrypted.
    pub(in crate::admin) fn open_snapshot(
        &self,
        source: ReadSource,
    ) -> Result<BoxFuture<'_, Result<SnapshotReader, SnapshotReadError>>, AdminError> {
        let (env, rpc, groups) = (self.env.clone(), self.rpc.clone(), self.groups.clone());
        let proxy = self.holders.proxy_for_contents(&source.disk)?;
        Ok(Box::pin(async move {
            match proxy {
                Some(proxy) => proxy.snapshot_reader(source).await,
                None => Ok(SnapshotReader::new(env, rpc, groups, source)),
            }
        }))
    }

    /// Awaits a `read` at `offset` of `snapshot` for the time of one call, and words its failure.
    async fn within_transfer<T>(
        &self,
        snapshot: &SnapshotRef,
        offset: u64,
        read: BoxFuture<'_, Result<T, SnapshotReadError>>,
    ) -> Result<T, AdminError> {
        let failed = |text| format!("{:?} could not be read at {offset}: {text}", snapshot.label);
        match self.env.timeout(TRANSFER_TIMEOUT, read).await {
            Ok(Ok(value)) => Ok(value),
            Ok(Err(SnapshotReadError::Invalid(text))) => Err(AdminError::invalid(text)),
            Ok(Err(SnapshotReadError::Deleted)) => Err(no_such_snapshot(&snapshot.label)),
            Ok(Err(error @ SnapshotReadError::Damaged(_))) => Err(AdminError::Refused(
                RefusalKind::OTHER,
                failed(error.to_string()),
            )),
            // Not to be tried again: a transfer would hide the cause behind minutes of retries.
            Ok(Err(SnapshotReadError::Key(error))) => Err(AdminError::Refused(
                RefusalKind::OTHER,
                failed(error.to_string()),
            )),
            Ok(Err(SnapshotReadError::Unavailable(text))) => {
                Err(AdminError::TryAgain(failed(text)))
            }
            Err(_) => Err(AdminError::TryAgain(failed("timed out".into()))),
        }
    }

    pub(super) async fn write_disk(
        &self,
        owner: Option<TenantId>,
        (name, disk): (&str, VirtualDiskId),
        (offset, data): (u64, Bytes),
        writing: Writing,
    ) -> Result<SnapshotReply, AdminError> {
        check_length(data.len())?;
        let (began, length) = (self.env.now(), data.len() as u64);
        let action = match writing {
            Writing::Plain => HolderAction::Write { offset, data },
            Writing::Fill => HolderAction::Fill { offset, data },
        };
        let known = self.write_holders.disks().get(&disk).copied();
        let mut known = known.filter(|_| owner.is_none()).map(|node| HolderRef {
            disk,
            name: name.to_owned(),
            node,
        });
        loop {
            let is_checked = known.is_none();
            let mut holder = match known.take() {
                Some(holder) => holder,
                None => {
                    let entry = self.lookup.entry_called(owner, (name, disk)).await?;
                    if entry.options.is_bucket() {
                        return Err(not_for_buckets(name, "be written as an image"));
                    }
                    if entry.options.is_share() {
                        return Err(not_for_shares(name, "be written as an image"));
                    }
                    refuse_standby(&entry)?;
                    let record = entry.record;
                    self.holders.proxy_for_contents(&record)?;
                    check_within(&record, offset, length)?;
                    if writing == Writing::Fill {
                        check_takes_fills(&record)?;
                    }
                    self.holders.holder_of(&record).await?
                }
            };
            let left = (began + TRANSFER_TIMEOUT).since(self.env.now());
            let reply = self
                .holders
                .follow_holder(&mut holder, action.clone(), left)
                .await;
            if reply == HolderReply::Done {
                self.write_holders.remember(&holder);
                return Ok(SnapshotReply::Done);
            }
            self.write_holders.disks().remove(&disk);
            let failed = |text| format!("the write to disk {name} at {offset}: {text}");
            let cause = match reply {
                // The disk's record tells a wrong request from a full cluster.
                HolderReply::Refused(_) if !is_checked => continue,
                HolderReply::Refused(text) => {
                    return Err(AdminError::Refused(RefusalKind::OTHER, failed(text)));
                }
                HolderReply::Gone => return Err(no_such_disk(name)),
                HolderReply::TryAgain(text) => text,
                HolderReply::HeldBy(_) => "the disk is moving to another node".into(),
                HolderReply::Unknown(text) => return Err(AdminError::Unknown(failed(text))),
                _ => return Err(AdminError::Unknown(failed("unexpected answer".into()))),
            };
            if self.env.now().since(began) >= RETRY_WINDOW {
                return Err(AdminError::TryAgain(failed(cause)));
            }
            self.env.sleep(RETRY_PAUSE).await;
        }
    }
}
