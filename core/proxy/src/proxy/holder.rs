//! Holder requests: what other nodes ask of the proxy that holds a disk.
//!
//! A request attaches the disk if nobody has it. Such an attachment is *borrowed* until somebody who
//! will release it (a volume, a shrink) asks for it too, and so *owns* it.
//! Invariants: a borrowed attachment is released [`LINGER`] after its last request at the latest,
//! whatever became of the requester; an owned one is never released here.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BoxFuture, Instant, VirtualDiskId, event};
use hedgerow_ports::OperationTag;
use hedgerow_protocol::{
    HolderAction, HolderReply, HolderRequest, LEVEL_SAFE_DEFAULTS, LOG_INDEX, TRANSFER_BYTES_MAX,
};

use super::Proxy;
use super::attach::Ownership;
use crate::attachment::VirtualDisk;
use crate::compaction::Mover;
use crate::error::{AttachError, ChangeError, IoError};
use crate::io::{Filled, WriteRequest};

/// A borrowed attachment outlives its last request by this long, so that the next step of a
/// snapshot or an import finds it.
const LINGER: Duration = Duration::from_secs(1);
/// How long a request waits for earlier holders to be fenced before it is to be repeated.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(8);
/// A write is cancelled after this long: its requester has given up by then.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the root is asked for a disk's options.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);
/// Requests under way for one disk. Writes outlive their RPC, so this bounds their memory.
const REQUESTS_MAX: usize = 64;
/// The first operation tag; volumes and shrinks use higher ones.
const FIRST_TAG: u64 = 1 << 61;

struct Demand {
    requests: usize,
    last_ended: Instant,
}

/// The disks with recent holder requests. Each has a task that releases it.
#[derive(Default)]
pub(crate) struct Holds {
    demands: Mutex<BTreeMap<VirtualDiskId, Demand>>,
    tags: AtomicU64,
}

impl Holds {
    fn demands(&self) -> MutexGuard<'_, BTreeMap<VirtualDiskId, Demand>> {
        self.demands.lock().expect("no panic under this lock")
    }

    fn requests(&self, disk: VirtualDiskId) -> usize {
        let demands = self.demands();
        demands.get(&disk).map_or(0, |demand| demand.requests)
    }
}

/// One request under way. The disk is not released until it is dropped.
pub(crate) struct Hold {
    proxy: Proxy,
    pub(crate) disk: VirtualDiskId,
    name: String,
}

impl Drop for Hold {
    fn drop(&mut self) {
        let mut demands = self.proxy.0.holds.demands();
        let demand = demands
            .get_mut(&self.disk)
            .expect("kept while it has requests");
        demand.requests -= 1;
        demand.last_ended = self.proxy.env().now();
    }
}

fn log_is_not_moved() -> HolderReply {
    HolderReply::Refused("a write log is neither coded nor flattened".into())
}

impl Proxy {
    /// Answers a holder request. The future may be dropped at any point.
    pub async fn hold(&self, request: HolderRequest) -> HolderReply {
        self.hold_boxed(request).await
    }

    #[inline(never)]
    fn hold_boxed(&self, request: HolderRequest) -> BoxFuture<'_, HolderReply> {
        Box::pin(async move { self.answer(request).await.unwrap_or_else(|reply| reply) })
    }

    async fn answer(&self, request: HolderRequest) -> Result<HolderReply, HolderReply> {
        let HolderRequest { disk, name, action } = request;
        let is_fill =
            matches!(action, HolderAction::Fill { .. }) && !active(Mutant::FillAfterCompletion);
        Ok(match action {
            HolderAction::Prepare => self.begin_hold(disk, name)?.prepare().await?,
            HolderAction::Pause { nonce } => self.pause(self.begin_hold(disk, name)?, nonce).await,
            HolderAction::Resume { nonce } => self.resume(disk, nonce).await,
            HolderAction::Write { offset, data } | HolderAction::Fill { offset, data } => {
                let writing = self.begin_hold(disk, name)?.write(offset, data, is_fill);
                self.env().to_the_end("proxy-holder-write", writing).await?
            }
            HolderAction::Release => {
                let hold = self.begin_hold(disk, name)?;
                let releasing = async move { hold.release_if_alone().await };
                self.env().to_the_end("proxy-release", releasing).await;
                HolderReply::Done
            }
            HolderAction::Code(job, _) if job.target.index == LOG_INDEX => log_is_not_moved(),
            HolderAction::Flatten { index, .. } if index == LOG_INDEX => log_is_not_moved(),
            HolderAction::Code(job, from) => {
                let turn = self
                    .mover_of(job.target.disk.home())?
                    .code_in_task(job, from);
                HolderReply::Coded(turn.await.map_err(HolderReply::TryAgain)?)
            }
            HolderAction::Flatten { index, first_block } => {
                let step = self.mover_of(disk)?.flatten_in_task(index, first_block);
                HolderReply::Flattened(step.await.map_err(HolderReply::TryAgain)?)
            }
        })
    }

    /// It never attaches the disk, which would make a client at another node wait.
    fn mover_of(&self, disk: VirtualDiskId) -> Result<Arc<Mover>, HolderReply> {
        let mover = self
            .attachment_of(disk)
            .map(|disk| Arc::clone(disk.mover()));
        mover.ok_or_else(|| HolderReply::TryAgain("the disk is not attached at this node".into()))
    }

    /// Has a borrowed attachment released, without postponing a release that is due already.
    pub(super) fn release_soon(&self, disk: VirtualDiskId) {
        let is_due = self.0.holds.demands().contains_key(&disk);
        if !is_due {
            drop(self.begin_hold(disk, String::new()));
        }
    }

    pub(super) fn begin_hold(
        &self,
        disk: VirtualDiskId,
        name: String,
    ) -> Result<Hold, HolderReply> {
        let mut demands = self.0.holds.demands();
        let is_first = !demands.contains_key(&disk);
        let demand = demands.entry(disk).or_insert(Demand {
            requests: 0,
            last_ended: self.env().now(),
        });
        if demand.requests == REQUESTS_MAX {
            let text = format!("{REQUESTS_MAX} requests for disk {name:?} are under way");
            return Err(HolderReply::TryAgain(text));
        }
        demand.requests += 1;
        drop(demands);
        let proxy = self.clone();
        if is_first {
            let releasing = self.clone().release_when_idle(disk);
            self.env().spawn("proxy-holder-release", releasing);
        }
        Ok(Hold { proxy, disk, name })
    }

    /// Runs for as long as `disk` has an entry in [`Holds`], and removes that.
    async fn release_when_idle(self, disk: VirtualDiskId) {
        let mut due = self.env().now() + LINGER;
        loop {
            self.env().sleep_until(due).await;
            let idle_since = |demands: &BTreeMap<_, Demand>| {
                let demand = &demands[&disk];
                (demand.requests == 0).then_some(demand.last_ended)
            };
            let since = idle_since(&self.0.holds.demands());
            let now = self.env().now();
            due = since.unwrap_or(now) + LINGER;
            if now < due {
                continue;
            }
            self.release_borrowed(disk, 0).await;
            let mut demands = self.0.holds.demands();
            if idle_since(&demands) == since && self.borrowed(disk).is_none() {
                demands.remove(&disk);
                return;
            }
            due = self.env().now() + LINGER;
        }
    }

    fn borrowed(&self, disk: VirtualDiskId) -> Option<VirtualDisk> {
        let attached = self.0.session.unreleased(disk);
        attached.filter(|disk| !disk.lease().state().is_owned())
    }

    /// Releases a borrowed attachment, unless it has more than the caller's `own_requests`.
    async fn release_borrowed(&self, disk: VirtualDiskId, own_requests: usize) {
        let unwanted = || {
            let is_alone = self.0.holds.requests(disk) == own_requests;
            self.borrowed(disk).filter(|_| is_alone)
        };
        let Some(attached) = unwanted() else { return };
        if self
            .env()
            .timeout(SETTLE_TIMEOUT, attached.settled())
            .await
            .is_err()
        {
            return;
        }
        // Whoever wants the disk from here on waits, and attaches it anew. So no other pause begins.
        let _one = attached.inflight().attaching.lock().await;
        if unwanted().is_some_and(|still| still.writer() == attached.writer())
            && let Err(error) = self.detach_settled(&attached).await
        {
            let name = &attached.record().name;
            event!(
                self.env(),
                Warn,
                "proxy",
                "{name}: not released yet: {error}"
            );
        }
    }
}

impl Hold {
    pub(crate) async fn attach(&self) -> Result<VirtualDisk, HolderReply> {
        self.attach_as(Ownership::Held).await
    }

    async fn attach_as(&self, usage: Ownership) -> Result<VirtualDisk, HolderReply> {
        let attaching = self.proxy.attach_found(&self.name, self.disk, usage);
        attaching.await.map_err(|error| match error {
            AttachError::NoSuchDisk(_) => HolderReply::Gone,
            AttachError::Held { holder } if holder.node != self.proxy.session().node => {
                HolderReply::HeldBy(holder.node)
            }
            AttachError::Held { .. } => {
                HolderReply::TryAgain("the lease from before this node's restart still runs".into())
            }
            AttachError::TryAgain(reason) => HolderReply::TryAgain(reason),
            AttachError::Key(error) => {
                HolderReply::Refused(format!("disk {} cannot be attached: {error}", self.name))
            }
        })
    }

    /// Releases the disk now if it is attached for this request alone.
    pub(crate) async fn release_if_alone(&self) {
        self.proxy.release_borrowed(self.disk, 1).await;
    }

    async fn prepare(self) -> Result<HolderReply, HolderReply> {
        let level = self.proxy.groups().directory().view().state.feature_level;
        let disk = match self.attach().await {
            // An open log is neither healed nor moved, so it must be closed in the trash too.
            Err(HolderReply::Gone) if level >= LEVEL_SAFE_DEFAULTS => {
                self.attach_as(Ownership::InTrash).await?
            }
            attached => attached?,
        };
        let fencing = async {
            disk.fence_former_writers().await?;
            disk.close_log().await
        };
        let reason = match self.proxy.env().timeout(SETTLE_TIMEOUT, fencing).await {
            Ok(Ok(())) if disk.is_in_trash() => return Ok(HolderReply::Gone),
            Ok(Ok(())) => return Ok(HolderReply::Done),
            Ok(Err(error)) => error.to_string(),
            Err(_) => "some of the disk's containers are not fenced or drained yet".into(),
        };
        Err(HolderReply::TryAgain(reason))
    }

    async fn write(
        self,
        offset: u64,
        data: Bytes,
        is_fill: bool,
    ) -> Result<HolderReply, HolderReply> {
        let length = data.len() as u64;
        let refused = |reason: &dyn std::fmt::Display| {
            let name = &self.name;
            HolderReply::Refused(format!(
                "cannot write {length} bytes at offset {offset} of disk {name:?}: {reason}"
            ))
        };
        if length > u64::from(TRANSFER_BYTES_MAX) {
            return Err(refused(&format!(
                "one write carries at most {TRANSFER_BYTES_MAX} bytes"
            )));
        }
        let disk = self.attach().await?;
        if let Some(standby) = disk.standby() {
            return Err(refused(&standby.refusal(&self.name)));
        }
        let is_beyond = disk.lease().check(offset, length) == Err(IoError::OutOfRange);
        if is_beyond || disk.lease().state().read_only().is_none() {
            self.refresh(&disk).await?;
        }
        if disk.lease().state().read_only() == Some(true) {
            return Err(refused(&"the disk is read-only"));
        }
        match self
            .change(&disk, WriteRequest::write(offset, data), is_fill)
            .await
        {
            Ok(Filled::Written) => Ok(HolderReply::Done),
            Ok(Filled::TooLate) => {
                let text = "refused a write of an import or restore that has ended";
                event!(self.proxy.env(), Info, "proxy", "{}: {text}", self.name);
                Err(refused(&"it is not being imported or restored"))
            }
            Err(ChangeError::Io(
                error @ (IoError::OutOfRange | IoError::Misaligned { .. } | IoError::NoRoom { .. }),
            )) => Err(refused(&error)),
            Err(error) => Err(HolderReply::Unknown(error.to_string())),
        }
    }

    /// Learns what a grant does not say: whether the disk is read-only, and has grown since.
    async fn refresh(&self, disk: &VirtualDisk) -> Result<(), HolderReply> {
        let name = Some(disk.record().name.as_str());
        let listed = self.proxy.groups().disk_entries(name, QUERY_TIMEOUT).await;
        let listed = listed.map_err(|error| HolderReply::TryAgain(error.to_string()))?;
        let mut entries = listed.entries.iter();
        let entry = entries.find(|entry| entry.record.disk == self.disk);
        let entry = entry.ok_or(HolderReply::Gone)?;
        if entry.options.is_bucket() {
            let text = format!(
                "{} is a bucket: only objects can be written to it",
                self.name
            );
            return Err(HolderReply::Refused(text));
        }
        if entry.options.is_share() {
            let text = format!("{} is a share: only files can be written to it", self.name);
            return Err(HolderReply::Refused(text));
        }
        disk.lease()
            .state()
            .learn_read_only(entry.options.is_read_only());
        disk.set_size_bytes(disk.size_bytes().max(entry.record.size_bytes));
        Ok(())
    }

    pub(crate) fn next_tag(&self) -> OperationTag {
        OperationTag(FIRST_TAG + self.proxy.0.holds.tags.fetch_add(1, Ordering::Relaxed))
    }

    async fn change(
        &self,
        disk: &VirtualDisk,
        request: WriteRequest,
        is_fill: bool,
    ) -> Result<Filled, ChangeError> {
        let tag = self.next_tag();
        let mut changing = pin!(async {
            match is_fill {
                true => disk.io().fill(request, tag).await,
                false => (self.proxy.change(disk, request, tag).await).map(|()| Filled::Written),
            }
        });
        match self.proxy.env().timeout(WRITE_TIMEOUT, &mut changing).await {
            Ok(result) => result,
            Err(_) => join(disk.cancel(tag), changing).await.1,
        }
    }
}
