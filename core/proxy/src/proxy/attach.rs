//! Attaching a disk: finds its record, unwraps its keys and asks the root for a grant.
//!
//! Invariants: a proxy attaches a disk once at a time; a grant is in doubt until the root has
//! answered and the keys are unwrapped.

use std::sync::Arc;

use hedgerow_env::{BoxFuture, Phase, VirtualDiskId};
use hedgerow_protocol::{DiskRecord, RootOutcome, RootRefusal};

use super::in_doubt::InDoubt;
use super::{AttachError, Proxy, Use, try_again};
use crate::attachment::disk::VirtualDisk;
use crate::attachment::inflight::InflightOperations;
use crate::attachment::term::grant_of;

impl Proxy {
    /// Attaches the disk called `name`; the same attachment when it is attached here already.
    ///
    /// # Errors
    /// [`AttachError`].
    pub async fn attach(&self, name: &str) -> Result<VirtualDisk, AttachError> {
        self.attach_boxed(name).await
    }

    #[inline(never)]
    fn attach_boxed<'a>(
        &'a self,
        name: &'a str,
    ) -> BoxFuture<'a, Result<VirtualDisk, AttachError>> {
        Box::pin(async move {
            let record = self.find(name).await.map_err(try_again)?;
            let record = record.ok_or_else(|| AttachError::NoSuchDisk(name.to_owned()))?;
            self.attach_record(&record, Use::Owned).await
        })
    }

    /// Attaches `disk` for a caller that will release it; `name` is for errors.
    ///
    /// # Errors
    /// [`AttachError`].
    pub async fn attach_by_id(
        &self,
        name: &str,
        disk: VirtualDiskId,
    ) -> Result<VirtualDisk, AttachError> {
        self.attach_by_id_boxed(name, disk).await
    }

    #[inline(never)]
    fn attach_by_id_boxed<'a>(
        &'a self,
        name: &'a str,
        disk: VirtualDiskId,
    ) -> BoxFuture<'a, Result<VirtualDisk, AttachError>> {
        Box::pin(self.attach_found(name, disk, Use::Owned))
    }

    /// Attaches `disk`, and never another disk that has taken its `name`.
    pub(crate) async fn attach_exactly(
        &self,
        name: &str,
        disk: VirtualDiskId,
        usage: Use,
    ) -> Result<VirtualDisk, AttachError> {
        let record = self.find(name).await.map_err(try_again)?;
        let record = record.filter(|record| record.disk == disk);
        let record = record.ok_or_else(|| AttachError::NoSuchDisk(name.to_owned()))?;
        self.attach_record(&record, usage).await
    }

    /// Gets the keys first, so that an attach which fails for them costs no log entry.
    async fn attach_record(
        &self,
        record: &DiskRecord,
        usage: Use,
    ) -> Result<VirtualDisk, AttachError> {
        let _keys = self.keys_for(record).await?;
        self.attach_found(&record.name, record.disk, usage).await
    }

    /// The present attachment of a disk, if there is one.
    #[must_use]
    pub fn attachment_of(&self, disk: VirtualDiskId) -> Option<VirtualDisk> {
        self.unreleased(disk).filter(|disk| !disk.is_lost())
    }

    /// The attachment that the root still counts for this session, even a lost one.
    pub(crate) fn unreleased(&self, disk: VirtualDiskId) -> Option<VirtualDisk> {
        self.with(|state| state.disks.get(&disk).cloned())
    }

    /// Attaches `disk`; `name` is for errors.
    pub(crate) async fn attach_found(
        &self,
        name: &str,
        disk: VirtualDiskId,
        usage: Use,
    ) -> Result<VirtualDisk, AttachError> {
        let _phase = self.0.env.phase(Phase::Attach);
        let inflight = self.inflight(disk);
        let _one = inflight.attaching.lock().await;
        let attached = self.attach_locked(name, disk, &inflight).await?;
        if let Some(standby) = attached.standby().filter(|_| usage != Use::Held) {
            self.release_soon(disk);
            return Err(AttachError::TryAgain(standby.refusal(name)));
        }
        if usage == Use::Owned {
            attached.own();
        }
        Ok(attached)
    }

    async fn attach_locked(
        &self,
        name: &str,
        disk: VirtualDiskId,
        inflight: &Arc<InflightOperations>,
    ) -> Result<VirtualDisk, AttachError> {
        if self.with(|state| state.stopping) {
            return Err(AttachError::TryAgain("the node is stopping".into()));
        }
        if let Some(disk) = self.attachment_of(disk) {
            return Ok(disk);
        }
        let (session, lease) = self.with(|state| (state.session, Arc::clone(&state.lease)));
        let sent = self.0.env.now();
        // Until the root has answered, which whoever asks may not wait for.
        let end = InDoubt::Grant(self.with(|state| state.attaches));
        self.mark_in_doubt(disk, end);
        let outcome = self.grant_reclaiming(disk).await;
        let outcome = outcome.map_err(try_again)?;
        if let Some(grant) = grant_of(&outcome) {
            let received = self.0.env.now();
            // A grant without keys stays in doubt, and is released as such.
            let keys = self.keys_for(&grant.0.disk).await?;
            self.resolved(disk, end);
            lease
                .lock()
                .expect("no panic under this lock")
                .renewed(sent, received);
            return Ok(self.keep(session, (lease, Arc::clone(inflight)), (grant, keys)));
        }
        self.resolved(disk, end);
        match outcome {
            RootOutcome::Refused(RootRefusal::Held { holder }) => Err(AttachError::Held { holder }),
            RootOutcome::Refused(RootRefusal::NoSuchDisk { .. }) => {
                Err(AttachError::NoSuchDisk(name.to_owned()))
            }
            RootOutcome::Refused(refusal) => {
                if refusal == RootRefusal::LeaseEnded {
                    self.end_session(session);
                }
                Err(AttachError::TryAgain(refusal.to_string()))
            }
            other => Err(AttachError::TryAgain(format!(
                "unexpected answer {other:?}"
            ))),
        }
    }
}
