//! [`DiskLease`]: one attachment's right to use its disk, from the grant until it is lost.
//!
//! It has the term, the policy and the state of the attachment, and decides what a shard's refusal
//! means for it. Every layer above asks it before it acts.
//!
//! Invariant: when a shard, a store or the root says that the attachment was fenced, it is *lost* for
//! good. Outstanding writes then end as [`IoError::Fenced`], whose outcome is unknown.

mod expiry;
mod notes;
mod policy;
mod shared;
mod state;
mod term;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use hedgerow_env::{Backoff, Env, GroupId, LayerId, Sequence, event};
use hedgerow_net::GroupClient;
use hedgerow_protocol::{DiskRecord, Grant, IoStage, Lineage, ShardRefusal};

pub use self::expiry::Lease;
use self::policy::KnownPolicy;
use self::shared::Sharers;
pub(crate) use self::state::SingleFlight;
use self::state::{AttachmentState, InFlight};
pub(crate) use self::term::{Term, grant_of};
use crate::container::Container;
use crate::error::IoError;
use crate::operation::Operation;
use crate::stalls::Stalls;
use crate::timeouts::{BACKOFF, REFRESH_TIMEOUT};
use crate::transport::Transport;

/// What a grant is used for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    /// Serving clients, under the lease of a session.
    Holder,
    /// Tidying a detached disk. Its lease never holds, and losing the disk to a client is routine.
    Compactor,
    /// Storing one blob under a name that the holder has lent. Its lease never holds either.
    Borrower,
}

/// One attachment's right to use its disk.
pub(crate) struct DiskLease {
    env: Env,
    groups: GroupClient,
    role: Role,
    session_lease: Arc<Mutex<Lease>>,
    /// As it was granted; [`DiskLease::policy`] follows changes.
    record: DiskRecord,
    policy: Mutex<KnownPolicy>,
    size_bytes: AtomicU64,
    state: AttachmentState,
    /// Set for a shared attachment.
    sharers: Option<Sharers>,
    /// An exclusive attachment is about to be replaced by a shared one.
    is_surrendered: AtomicBool,
    /// A borrower reports none.
    stalls: Option<Arc<Stalls>>,
    /// Counts the operations that clients have begun.
    requests: AtomicU64,
}

impl DiskLease {
    pub(crate) fn new(
        transport: &Transport,
        (grant, lineage): (Grant, Option<Lineage>),
        role: Role,
        session_lease: Arc<Mutex<Lease>>,
        stalls: Option<Arc<Stalls>>,
    ) -> Self {
        Self {
            env: transport.env().clone(),
            groups: transport.groups().clone(),
            role,
            session_lease,
            policy: Mutex::new(KnownPolicy::granted(
                grant.disk.policy.clone(),
                lineage.as_ref(),
            )),
            size_bytes: AtomicU64::new(grant.disk.size_bytes),
            sharers: Sharers::of(&grant, lineage.as_ref()),
            is_surrendered: AtomicBool::new(false),
            state: AttachmentState::new(Term::new(&grant, lineage)),
            record: grant.disk,
            stalls,
            requests: AtomicU64::new(0),
        }
    }

    pub(crate) fn record(&self) -> &DiskRecord {
        &self.record
    }

    pub(crate) fn role(&self) -> Role {
        self.role
    }

    pub(crate) fn state(&self) -> &AttachmentState {
        &self.state
    }

    /// The lease of the session that attached the disk.
    pub(crate) fn session_lease(&self) -> &Arc<Mutex<Lease>> {
        &self.session_lease
    }

    pub(crate) fn size_bytes(&self) -> u64 {
        self.size_bytes.load(Ordering::SeqCst)
    }

    pub(crate) fn set_size_bytes(&self, size_bytes: u64) {
        self.size_bytes.store(size_bytes, Ordering::SeqCst);
    }

    /// How many operations clients have begun.
    pub(crate) fn requests(&self) -> u64 {
        self.requests.load(Ordering::SeqCst)
    }

    /// Completes when the attachment is lost.
    pub(crate) fn wait_lost(&self) -> impl Future<Output = ()> {
        self.state.wait_lost()
    }

    pub(crate) fn check_alignment(&self, bytes: u64) -> Result<(), IoError> {
        let block_size = self.record.policy.block_size;
        if bytes.is_multiple_of(u64::from(block_size)) {
            Ok(())
        } else {
            Err(IoError::Misaligned { block_size })
        }
    }

    pub(crate) fn check(&self, offset: u64, length: u64) -> Result<(), IoError> {
        self.check_alignment(offset | length)?;
        match offset.checked_add(length) {
            Some(end) if end <= self.size_bytes() => Ok(()),
            _ => Err(IoError::OutOfRange),
        }
    }

    /// Counts a client's operation as in flight until the guard is dropped.
    pub(crate) fn begin(&self) -> InFlight<'_> {
        let in_flight = self.state.begin_operation();
        self.requests.fetch_add(1, Ordering::Relaxed);
        in_flight
    }

    /// The layer that is written.
    pub(crate) fn layer(&self) -> LayerId {
        *self.record.layers.first().expect("a disk has a layer")
    }

    pub(crate) fn is_lost(&self) -> bool {
        self.state.is_lost()
    }

    pub(crate) fn lose(&self, reason: &str) {
        let name = &self.record.name;
        if self.end() && self.role == Role::Holder {
            event!(self.env, Warn, "proxy", "{name} lost: {reason}");
        }
    }

    /// The same, since somebody else is fenced in. While the lease stands nobody can be: the disk was
    /// deleted, or the root gave it away too soon.
    pub(crate) fn lose_fenced(&self, reason: &str) {
        // The root ends the attachments of a standby copy without waiting for their leases.
        if !self.holds() || self.lineage().is_some_and(|it| it.standby().is_some()) {
            self.lose(reason);
            return;
        }
        let name = &self.record.name;
        if self.end() {
            event!(
                self.env,
                Error,
                "proxy",
                "{name} lost while its lease stood: {reason}"
            );
        }
    }

    /// Ends the attachment as its holder wished.
    pub(crate) fn detached(&self) {
        let name = &self.record.name;
        if self.end() {
            event!(self.env, Info, "proxy", "{name} detached");
        }
    }

    /// Ends the attachment without a word. True when it had not ended before.
    pub(crate) fn end(&self) -> bool {
        !self.is_lost() && self.state.mark_lost()
    }

    /// Whether what it has in memory may answer reads now.
    pub(crate) fn holds(&self) -> bool {
        let lease = self.session_lease.lock().expect("no panic under this lock");
        lease.holds(self.env.now()) && !self.is_surrendered()
    }

    pub(crate) fn group_of(&self, container: &Container) -> Option<GroupId> {
        self.groups.directory().shard_of(container.id)
    }

    /// Pauses, or returns early when the attachment is lost or the operation cancelled.
    pub(crate) async fn pause(&self, backoff: &mut Backoff, operation: Option<&Operation>) {
        let sleep = self.env.sleep(backoff.next_pause());
        let lost = self.state.on_loss();
        match operation {
            Some(operation) if !operation.is_cancelled() => {
                let woken = operation.wake.notified();
                futures_util::future::select(
                    std::pin::pin!(futures_util::future::select(sleep, std::pin::pin!(woken))),
                    std::pin::pin!(lost),
                )
                .await;
            }
            _ => {
                futures_util::future::select(sleep, std::pin::pin!(lost)).await;
            }
        }
    }

    /// What a shard's refusal means for the attachment; `Ok` when it may pass.
    pub(crate) fn refused(&self, refusal: &ShardRefusal) -> Result<(), IoError> {
        match refusal {
            ShardRefusal::StaleGeneration { current } => {
                self.overtaken(*current, &refusal.to_string())
            }
            ShardRefusal::NotAdmitted | ShardRefusal::FrozenLayer | ShardRefusal::Deleted => {
                self.lose_fenced(&refusal.to_string());
                Err(IoError::Fenced)
            }
            _ => Ok(()),
        }
    }

    /// Gets a newer map where a refusal says that there is one: the container has moved. Until the
    /// new shard serves no map shows it, and the old one still refuses.
    pub(crate) async fn follow(&self, refusal: &ShardRefusal) {
        let ShardRefusal::Moved { epoch } = refusal else {
            return;
        };
        let is_known = self.groups.directory().epoch() >= *epoch;
        if !is_known && let Some(_running) = self.state.try_start(SingleFlight::RefreshDirectory) {
            self.refresh_directory().await;
        }
    }

    pub(crate) async fn refresh_directory(&self) {
        self.groups.refresh(self.env.now() + REFRESH_TIMEOUT).await;
    }

    /// Takes the next sequence of `container`, and waits while too many are unsettled.
    pub(crate) async fn take_sequence(
        &self,
        container: &Container,
        operation: &Operation,
    ) -> Result<Sequence, IoError> {
        let mut backoff = BACKOFF;
        loop {
            if self.is_lost() {
                return Err(IoError::Fenced);
            }
            if operation.is_cancelled() {
                return Err(IoError::Cancelled);
            }
            if let Some(sequence) = container.with(|state| state.sequences.begin()) {
                return Ok(sequence);
            }
            let _wait = operation.trace.wait(IoStage::Queue, || None);
            self.pause(&mut backoff, Some(operation)).await;
        }
    }
}
