//! Attaching a disk: finds its record, unwraps its keys and asks the root for a grant.
//!
//! Invariants: a proxy attaches a disk once at a time; a grant is in doubt until the root has
//! answered and the keys are unwrapped.

use std::pin::pin;
use std::sync::{Arc, Mutex};

use futures_util::future::{Either, select};
use hedgerow_env::{BoxFuture, Phase, VirtualDiskId};
use hedgerow_protocol::{
    AttachMode, DiskRecord, Grant, Lineage, ProxySession, RootOutcome, RootRefusal,
};

use super::Proxy;
use crate::attachment::VirtualDisk;
use crate::cipher::Keys;
use crate::dedup::DedupPool;
use crate::error::AttachError;
use crate::error::retry_attach;
use crate::lease::{Lease, Term, grant_of};
use crate::operation::InflightOperations;
use crate::stack::{HolderParts, Stack};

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
            let record = self.find(name).await.map_err(retry_attach)?;
            let record = record.ok_or_else(|| AttachError::NoSuchDisk(name.to_owned()))?;
            self.attach_record(&record, Ownership::Owned).await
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
        Box::pin(self.attach_found(name, disk, Ownership::Owned))
    }

    /// Attaches `disk`, and never another disk that has taken its `name`.
    pub(crate) async fn attach_exactly(
        &self,
        name: &str,
        disk: VirtualDiskId,
        usage: Ownership,
    ) -> Result<VirtualDisk, AttachError> {
        let record = self.find(name).await.map_err(retry_attach)?;
        let record = record.filter(|record| record.disk == disk);
        let record = record.ok_or_else(|| AttachError::NoSuchDisk(name.to_owned()))?;
        self.attach_record(&record, usage).await
    }

    /// Gets the keys first, so that an attach which fails for them costs no log entry.
    async fn attach_record(
        &self,
        record: &DiskRecord,
        usage: Ownership,
    ) -> Result<VirtualDisk, AttachError> {
        let _keys = self.0.keys.keys_for(record).await?;
        self.attach_found(&record.name, record.disk, usage).await
    }

    /// The present attachment of a disk, if there is one.
    #[must_use]
    pub fn attachment_of(&self, disk: VirtualDiskId) -> Option<VirtualDisk> {
        self.0.session.attachment_of(disk)
    }

    /// Attaches `disk`; `name` is for errors.
    pub(super) async fn attach_found(
        &self,
        name: &str,
        disk: VirtualDiskId,
        usage: Ownership,
    ) -> Result<VirtualDisk, AttachError> {
        let _phase = self.0.env.phase(Phase::Attach);
        let inflight = self.0.session.inflight(disk);
        let _one = inflight.attaching.lock().await;
        let attached = self.attach_locked(name, disk, &inflight, usage).await?;
        if let Some(standby) = attached
            .standby()
            .filter(|_| !matches!(usage, Ownership::Held | Ownership::InTrash))
        {
            self.release_soon(disk);
            return Err(AttachError::TryAgain(standby.refusal(name)));
        }
        if usage == Ownership::Owned {
            attached.own();
        }
        Ok(attached)
    }

    /// Attaches a paused disk again, so that it goes on as a writer above the snapshot's watermark.
    /// Returns when the attachment has its next term, or is lost.
    pub(super) async fn renew_term(&self, disk: &VirtualDisk) {
        let _phase = self.0.env.phase(Phase::Attach);
        let _one = disk.inflight().attaching.lock().await;
        let (session, lease) = self.0.session.current();
        if disk.is_lost() || !Arc::ptr_eq(&lease, disk.lease().session_lease()) {
            return disk.lose("its session has ended");
        }
        disk.lease().state().expect_next_term();
        let (lost, asking) = (
            pin!(disk.lost()),
            pin!(self.0.session.next_grant(disk, session)),
        );
        let Either::Right((granted, _)) = select(lost, asking).await else {
            // The root may grant it all the same.
            return self.0.session.doubt_next_term(disk.id(), session);
        };
        let Some((grant, lineage)) = granted else {
            return;
        };
        // Shared attachments expect others in between, and cache no map.
        let is_next =
            disk.lease().is_shared() || grant.disk.generation.0 == disk.generation().0 + 1;
        let keeps_mode = AttachMode::of_grant(&grant.disk, lineage.as_ref()) == disk.mode();
        if is_next && keeps_mode && lineage.as_ref().and_then(Lineage::standby) == disk.standby() {
            disk.fences().begin_term(Term::new(&grant, lineage));
        } else {
            // Something came between, so nothing that the attachment knows can be trusted.
            disk.lose("attached anew");
            let inflight = Arc::clone(disk.inflight());
            let keys = Arc::clone(disk.keys());
            self.keep(session, (lease, inflight), ((grant, lineage), keys), None);
        }
    }

    /// Builds and starts the attachment for a grant to `session`, in the place of `former` if the
    /// grant has changed its mode.
    pub(super) fn keep(
        &self,
        session: ProxySession,
        (session_lease, inflight): (Arc<Mutex<Lease>>, Arc<InflightOperations>),
        (grant, keys): ((Grant, Option<Lineage>), Arc<Keys>),
        former: Option<&VirtualDisk>,
    ) -> VirtualDisk {
        let parts = HolderParts {
            session_lease,
            inflight,
            stalls: Arc::clone(&self.0.stalls),
            cache_pool: Arc::clone(&self.0.cache_pool),
            client_cache: self.0.client_cache.get(),
        };
        let stack = Stack::of_holder(&self.0.transport, grant, keys, parts, || self.dedup_pool());
        let budgets = (Arc::clone(&self.0.budget), Arc::clone(&self.0.log_budget));
        let disk = VirtualDisk::start(stack, budgets, former);
        self.0.session.insert(&disk, session);
        self.follow_mode_of(&disk);
        disk
    }

    pub(super) fn dedup_pool(&self) -> Arc<DedupPool> {
        let pool = self.0.dedup_pool.get_or_init(|| {
            let limit_bytes = DedupPool::limit_bytes(self.env());
            self.0.cache_pool.set_aside(limit_bytes as u64);
            let flash = self.0.client_cache.get().map(|cache| cache.flash().clone());
            Arc::new(DedupPool::new(self.env(), flash))
        });
        Arc::clone(pool)
    }

    async fn attach_locked(
        &self,
        name: &str,
        disk: VirtualDiskId,
        inflight: &Arc<InflightOperations>,
        usage: Ownership,
    ) -> Result<VirtualDisk, AttachError> {
        if self.0.session.is_stopping() {
            return Err(AttachError::TryAgain("the node is stopping".into()));
        }
        if let Some(disk) = self.attachment_of(disk) {
            return Ok(disk);
        }
        let (session, lease) = self.0.session.current();
        let sent = self.0.env.now();
        // Until the root has answered, which whoever asks may not wait for.
        let end = self.0.session.doubt_grant(disk);
        let outcome = match usage {
            Ownership::InTrash => self.0.session.grant_in_trash(disk).await,
            _ => self.0.session.grant_reclaiming(disk).await,
        };
        let outcome = outcome.map_err(retry_attach)?;
        if let Some(grant) = grant_of(&outcome) {
            let received = self.0.env.now();
            // A grant without keys stays in doubt, and is released as such.
            let keys = self.0.keys.keys_for(&grant.0.disk).await?;
            self.0.session.resolved(disk, end);
            lease
                .lock()
                .expect("no panic under this lock")
                .renewed(sent, received);
            return Ok(self.keep(session, (lease, Arc::clone(inflight)), (grant, keys), None));
        }
        self.0.session.resolved(disk, end);
        match outcome {
            RootOutcome::Refused(RootRefusal::Held { holder }) => Err(AttachError::Held { holder }),
            RootOutcome::Refused(RootRefusal::NoSuchDisk { .. }) => {
                Err(AttachError::NoSuchDisk(name.to_owned()))
            }
            RootOutcome::Refused(refusal) => {
                if refusal == RootRefusal::LeaseEnded {
                    self.0.session.end(session);
                }
                Err(AttachError::TryAgain(refusal.to_string()))
            }
            other => Err(AttachError::TryAgain(format!(
                "unexpected answer {other:?}"
            ))),
        }
    }
}

/// Whether whoever asks for an attachment will release it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ownership {
    /// It will, so a holder request never does.
    Owned,
    /// It leaves that to others.
    Borrowed,
    /// As `Borrowed`, for a holder request. Nobody else gets a standby copy.
    Held,
    /// As `Held`, to replay the write log of a disk in the trash.
    InTrash,
}
