//! A disk's new size, and the clearing of what was cut off.
//!
//! Invariants: a repeated request is answered as the first one was, and begins no second clearing here
//! beside one that is under way; clearing takes as long as it takes, and no answer waits for it
//! longer than [`ANSWER_TIMEOUT`]; nothing is cleared of another disk that has come to the same name,
//! and nothing unless the root still has the cut after the attach.
//! Does not: remember what it was clearing when the node stops. The root does (its *cut*): whoever
//! asks for the same size again goes on.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{Generation, TenantId, VirtualDiskId};
use hedgerow_protocol::{
    AdminReply, DiskRecord, RefusalKind, RootCommand, RootOutcome, RootRefusal, TenancyCommand,
};
use hedgerow_proxy::{AttachError, OperationTag, Proxy, VirtualDisk};
use tokio::sync::oneshot;

use super::{Disks, check_size};
use crate::admin::cluster::unexpected;
use crate::control::AdminError;

/// An answer comes within this time, be it that the work goes on: an operator hears soon when the
/// node is gone.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(8);
/// Pause between looks at what another request began.
const LOOK_PAUSE: Duration = Duration::from_secs(1);
/// How long a disk that was made smaller is waited for.
const ATTACH_TIMEOUT: Duration = Duration::from_secs(8);
/// Pause between attempts to attach it.
const ATTACH_PAUSE: Duration = Duration::from_millis(250);

/// The disks that are being cleared by this node.
#[derive(Debug, Default, Clone)]
pub(super) struct Clearing(Arc<Mutex<BTreeSet<VirtualDiskId>>>);

/// One of them, until this is dropped.
struct ClearingGuard {
    of: Clearing,
    disk: VirtualDiskId,
}

impl Clearing {
    fn with<T>(&self, act: impl FnOnce(&mut BTreeSet<VirtualDiskId>) -> T) -> T {
        act(&mut self.0.lock().expect("no panic under this lock"))
    }

    /// Nothing while somebody else has it.
    fn claim(&self, disk: VirtualDiskId) -> Option<ClearingGuard> {
        let is_first = self.with(|disks| disks.insert(disk));
        // Made only then: a claim that is dropped ends what it claims.
        is_first.then(|| ClearingGuard {
            of: self.clone(),
            disk,
        })
    }
}

impl Drop for ClearingGuard {
    fn drop(&mut self) {
        let was_there = self.of.with(|disks| disks.remove(&self.disk));
        assert!(was_there, "a claim stands until it is dropped");
    }
}

impl Disks {
    /// Gives a disk that is as the requester saw it (size and generation) its new size.
    pub(in crate::admin) async fn resize_seen(
        self: &Arc<Self>,
        owner: Option<TenantId>,
        disk: VirtualDiskId,
        seen: (u64, Generation),
        size_bytes: u64,
    ) -> Result<AdminReply, AdminError> {
        // The root checks the size against the disk's block size.
        check_size(size_bytes, 1)?;
        self.resize(owner, disk, seen, size_bytes).await
    }

    /// The root refuses to shrink an attached disk, but a stalled node's attachment ends with its
    /// lease. The root judges the rest: a disk of another size may be a retry.
    async fn refuse_stalled_client(
        &self,
        owner: Option<TenantId>,
        disk: VirtualDiskId,
        from_bytes: u64,
    ) -> Result<(), AdminError> {
        if let Some(entry) = self.lookup.entries_by_id(disk).await?.entries.pop()
            && crate::admin::lookup::owns(owner, &entry.record)
            && entry.record.size_bytes == from_bytes
            && let Some(client) = self.holders.stalled_client(&entry).await
        {
            let how = format!("in use by {client}");
            return Err(crate::admin::holders::in_use(
                &entry.record.name,
                &how,
                "shrunk",
            ));
        }
        Ok(())
    }

    /// With an `owner`, resizes the disk only if it is that tenant's.
    async fn resize(
        self: &Arc<Self>,
        owner: Option<TenantId>,
        disk: VirtualDiskId,
        (from_bytes, generation): (u64, Generation),
        size_bytes: u64,
    ) -> Result<AdminReply, AdminError> {
        let what = "be resized: it grows with its objects, and its quota limits it (CLI: `hedgerow \
             bucket set --quota`)";
        self.lookup.refuse_bucket((disk, from_bytes), what).await?;
        // A share has nothing to clear.
        if size_bytes < from_bytes
            && self.holders.proxy().is_none()
            && !(self.lookup.entry(disk).await).is_ok_and(|entry| entry.options.is_share())
        {
            return Err(AdminError::invalid(
                "to shrink a disk, ask a node with the role proxy",
            ));
        }
        if size_bytes < from_bytes {
            Box::pin(self.refuse_stalled_client(owner, disk, from_bytes)).await?;
        }
        let answer_by = self.env.now() + ANSWER_TIMEOUT;
        loop {
            let command = match owner {
                Some(owner) => RootCommand::Tenancy(TenancyCommand::ResizeDisk {
                    owner,
                    disk,
                    from_bytes,
                    generation,
                    size_bytes,
                }),
                None => RootCommand::Resize {
                    disk,
                    from_bytes,
                    generation,
                    size_bytes,
                },
            };
            let (record, end) = match self.cluster.command(command).await? {
                RootOutcome::Resized {
                    disk,
                    cut_from_bytes: Some(end),
                } => (disk, end),
                RootOutcome::Resized { disk, .. } => {
                    return Ok(self.shown(disk).await);
                }
                RootOutcome::Refused(refusal) => return Err(refused(refusal)),
                other => return Err(unexpected(&other)),
            };
            let left = answer_by.since(self.env.now());
            if let Some(claim) = self.clearing.claim(disk) {
                let cleared = self.clear_in_background(record, end, claim);
                return match self.env.timeout(left, cleared).await {
                    Ok(Ok(result)) => result,
                    Ok(Err(_)) => Err(AdminError::TryAgain("the node is stopping".into())),
                    Err(_) => Ok(still_clearing()),
                };
            }
            if left <= LOOK_PAUSE {
                return Ok(still_clearing());
            }
            self.env.sleep(LOOK_PAUSE).await;
        }
    }

    /// In a task of its own: it goes on when nobody waits for it any more.
    fn clear_in_background(
        self: &Arc<Self>,
        record: DiskRecord,
        end: u64,
        claim: ClearingGuard,
    ) -> oneshot::Receiver<Result<AdminReply, AdminError>> {
        let (answer, answered) = oneshot::channel();
        let this = Arc::clone(self);
        self.env.spawn("clear-disk", async move {
            let result = this.clear(&record, end).await;
            drop(claim);
            // Whoever went away asks the root again, which knows.
            answer.send(result).ok();
        });
        answered
    }

    /// Zeroes what lies beyond the end of a disk that was made smaller: it is not to be seen again
    /// should the disk grow. Nobody can write there any more. What is interrupted goes on when the
    /// same size is asked for again.
    async fn clear(&self, record: &DiskRecord, end: u64) -> Result<AdminReply, AdminError> {
        let Some(proxy) = self.holders.proxy() else {
            return Err(AdminError::TryAgain(
                "the disk is smaller now, and what was cut off is still to be cleared: repeat this \
                 at a node with the role proxy"
                    .into(),
            ));
        };
        let disk = self.attach(proxy, &record.name).await?;
        let result = if disk.record().disk == record.disk {
            self.clear_attached(&disk, end).await
        } else {
            Err(AdminError::TryAgain(format!(
                "another disk is called {:?} now: look at it again (CLI: `hedgerow disk show`)",
                record.name
            )))
        };
        let exported = self.catalog.as_ref();
        if !exported.is_some_and(|catalog| catalog.uses(&disk))
            && let Err(error) = proxy.detach(&disk).await
        {
            proxy.release(disk);
            return Err(AdminError::TryAgain(format!("{error}; repeat this")));
        }
        result
    }

    /// The disk, if another node has finished its shrink before this one attached it. It may have
    /// grown and been written since. Otherwise nobody but this attachment can finish the shrink.
    async fn cleared_meanwhile(
        &self,
        disk: &VirtualDisk,
    ) -> Result<Option<DiskRecord>, AdminError> {
        let size_bytes = disk.record().size_bytes;
        // A resize from a size to the same changes nothing, and tells what is still to be cleared.
        let look = RootCommand::Resize {
            disk: disk.id(),
            from_bytes: size_bytes,
            generation: disk.generation(),
            size_bytes,
        };
        match self.cluster.command(look).await? {
            RootOutcome::Resized {
                disk,
                cut_from_bytes,
            } => Ok(cut_from_bytes.is_none().then_some(disk)),
            // The disk has its new size all the same.
            RootOutcome::Refused(refusal) => {
                Err(AdminError::TryAgain(refused(refusal).text().into()))
            }
            other => Err(unexpected(&other)),
        }
    }

    pub(crate) async fn clear_attached(
        &self,
        disk: &VirtualDisk,
        end: u64,
    ) -> Result<AdminReply, AdminError> {
        if !active(Mutant::FinishedShrinkClears)
            && let Some(record) = self.cleared_meanwhile(disk).await?
        {
            return Ok(self.shown(record).await);
        }
        let tag = OperationTag(disk.writer().0 | 1 << 63);
        // From the end as it was when it was attached: another may have made it smaller still.
        let cleared = disk.clear(disk.record().size_bytes..end, tag).await;
        if let Err(error) = cleared {
            return Err(AdminError::TryAgain(format!("{error}; repeat this")));
        }
        let done = RootCommand::CutDone {
            disk: disk.record().disk,
            generation: disk.generation(),
            end_bytes: end,
        };
        // A delayed copy could end the cut during a second clearing under this attachment, and let the
        // disk grow. So no second clearing begins until the outcome is known or the generation has risen.
        let outcome = loop {
            match self.cluster.command(done.clone()).await {
                Err(_) if !disk.is_lost() => self.env.sleep(LOOK_PAUSE).await,
                outcome => break outcome?,
            }
        };
        match outcome {
            RootOutcome::Disk(record) => {
                self.tasks
                    .note_cleared(record.disk, record.size_bytes)
                    .await;
                Ok(self.shown(record).await)
            }
            // The disk has its new size all the same.
            RootOutcome::Refused(refusal) => {
                Err(AdminError::TryAgain(format!("{refusal}; repeat this")))
            }
            other => Err(unexpected(&other)),
        }
    }

    /// Attaches a disk that was just made smaller: its shards hear of that within a second or two.
    async fn attach(&self, proxy: &Proxy, name: &str) -> Result<VirtualDisk, AdminError> {
        let give_up = self.env.now() + ATTACH_TIMEOUT;
        loop {
            let error = match proxy.attach(name).await {
                Ok(disk) => return Ok(disk),
                Err(error) => error,
            };
            if !matches!(error, AttachError::TryAgain(_)) || self.env.now() >= give_up {
                return Err(AdminError::TryAgain(format!(
                    "the disk is smaller now, and what was cut off is still to be cleared: {error}; \
                     repeat this"
                )));
            }
            self.env.sleep(ATTACH_PAUSE).await;
        }
    }
}

fn still_clearing() -> AdminReply {
    AdminReply::Working("the disk is smaller now; what was cut off is being cleared".into())
}

/// What a refusal of the root tells an operator.
fn refused(refusal: RootRefusal) -> AdminError {
    match refusal {
        RootRefusal::Held { .. } => AdminError::Refused(
            RefusalKind::IN_USE,
            "the disk is in use: stop its initiators before it is made smaller; it stays attached \
             for about 3 s after the last has left"
                .into(),
        ),
        // An answer that was lost may have been another: the command could have been applied
        // before others changed the disk. So it is not tried again here, and not called refused.
        RootRefusal::Changed { .. } | RootRefusal::NoSuchDisk { .. } => AdminError::TryAgain(
            "the disk was attached, released, resized or deleted at the same time: look at it \
             again (CLI: `hedgerow disk show`), and repeat this if it is still to be done"
                .into(),
        ),
        refusal => refusal.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_cleared_by_one_at_a_time() {
        let clearing = Clearing::default();
        let first = clearing.claim(VirtualDiskId(7));
        assert!(first.is_some());
        assert!(clearing.claim(VirtualDiskId(7)).is_none());
        assert!(clearing.claim(VirtualDiskId(8)).is_some());
        drop(first);
        assert!(clearing.claim(VirtualDiskId(7)).is_some());
    }

    #[test]
    fn only_what_certainly_changed_nothing_is_called_refused() {
        let changed = RootRefusal::Changed {
            size_bytes: 1,
            generation: Generation(2),
        };
        assert!(matches!(refused(changed), AdminError::TryAgain(text) if text.contains("repeat")));
        let cutting = RootRefusal::Cutting { size_bytes: 1 };
        assert!(matches!(
            refused(cutting),
            AdminError::Refused(RefusalKind::IN_USE, _)
        ));
    }
}
