//! [`VirtualDisk`]: one attachment of a disk, from attach until detach or loss. It builds the layers,
//! starts their tasks, and has the order in which they stop.
//!
//! Invariant: nobody else has the disk while an attachment lives, although each snapshot gives it a
//! new term. Once it is lost, a new attachment begins anew. Whoever has to tell the outcome of a write
//! uses [`crate::Proxy::change`], which sees it through beyond the loss. A clustered disk may have
//! several attachments, which are then shared.

mod io;
mod mode;
mod pause;
mod rows;
mod succession;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BoxFuture, Env, Generation, VirtualDiskId, WriterId, event};
use hedgerow_protocol::{DiskRecord, Mirrored};

pub(crate) use self::pause::PausedWrites;
use self::succession::is_direct_succession;
pub(crate) use self::succession::{HolderHistory, Tenure};
use crate::cache::DiskCache;
use crate::cipher::Keys;
use crate::compaction::{Budget, Mover};
use crate::container::Containers;
use crate::dedup::Dedup;
use crate::error::IoError;
use crate::fence::Fences;
use crate::io::DiskIo;
use crate::lease::DiskLease;
use crate::log::{DiskLog, LogBudget};
use crate::operation::InflightOperations;
use crate::pacing::Pacing;
use crate::read::MapReader;
use crate::rows::Rows;
use crate::stack::Stack;

/// How long a release waits for the write log, which leaves time for the rest of it.
const LOG_CLOSE_TIMEOUT: Duration = Duration::from_millis(600);

/// The layers of one attachment.
struct Attachment {
    env: Env,
    keys: Arc<Keys>,
    inflight: Arc<InflightOperations>,
    containers: Arc<Containers>,
    lease: Arc<DiskLease>,
    cache: Option<Arc<DiskCache>>,
    fences: Arc<Fences>,
    pacing: Arc<Pacing>,
    dedup: Option<Arc<Dedup>>,
    reader: Arc<MapReader>,
    rows: Arc<Rows>,
    mover: Arc<Mover>,
    log: Arc<DiskLog>,
    io: Arc<DiskIo>,
    /// Held by a pause and by a detach, so that a detach names the last writer.
    term_change: Arc<tokio::sync::Mutex<()>>,
    /// See [`VirtualDisk::held_since`].
    held_since: Generation,
    /// The attachment of the other mode that has taken its place.
    replacement: OnceLock<VirtualDisk>,
}

impl Attachment {
    /// Replays a former holder's log, and then fences every container that exists.
    async fn settle(&self) -> Result<(), IoError> {
        self.log.take_over().await?;
        if !active(Mutant::FenceSkippedOnRead) && self.fences.fence_existing().await? {
            self.log.fence_existing_log().await?;
        }
        self.lease.state().mark_settled();
        let name = &self.lease.record().name;
        event!(self.env, Debug, "proxy", "{name}: every container fenced");
        Ok(())
    }
}

/// One attachment of a disk.
#[derive(Clone)]
pub struct VirtualDisk(Arc<Attachment>);

impl VirtualDisk {
    /// Builds the upper layers on `stack`, and starts the attachment's tasks. It takes the place of
    /// `former`, if that is one of the other mode.
    pub(crate) fn start(
        stack: Stack,
        (budget, log_budget): (Arc<Budget>, Arc<LogBudget>),
        former: Option<&Self>,
    ) -> Self {
        let held_since = former.map_or(stack.lease.record().generation, Self::held_since);
        let log = Arc::new(DiskLog::new(&stack, log_budget));
        let attachment = Arc::new(Attachment {
            rows: Arc::new(Rows::new(&stack)),
            mover: Arc::new(Mover::new(&stack, budget)),
            io: Arc::new(DiskIo::new(&stack, Arc::clone(&log))),
            log,
            env: stack.transport.env().clone(),
            keys: stack.keys,
            inflight: stack.inflight,
            containers: stack.containers,
            lease: stack.lease,
            cache: stack.cache,
            fences: stack.fences,
            pacing: stack.pacing,
            dedup: stack.dedup,
            reader: stack.reader,
            term_change: Arc::default(),
            held_since,
            replacement: OnceLock::new(),
        });
        let (env, shared) = (&attachment.env, Arc::clone(&attachment));
        env.spawn("proxy-fence", async move {
            let _settled_or_lost = shared.settle().await;
        });
        env.spawn("proxy-relocate", Arc::clone(&attachment.mover).compact());
        if attachment.lease.is_shared() {
            env.spawn(
                "proxy-clustered",
                Arc::clone(&attachment.lease).follow_holders(),
            );
        }
        let disk = Self(attachment);
        if let Some(former) = former {
            former.replace_by(&disk);
        }
        disk
    }

    /// The disk as it stood when it was attached.
    #[must_use]
    pub fn record(&self) -> &DiskRecord {
        self.0.lease.record()
    }

    /// Whether it was attached in the trash, only to replay its write log.
    pub(crate) fn is_in_trash(&self) -> bool {
        self.record().state == hedgerow_protocol::DiskState::Trashed
    }

    /// The disk.
    #[must_use]
    pub fn id(&self) -> VirtualDiskId {
        self.0.lease.record().disk
    }

    /// The writer id of this attachment. It rises with each snapshot.
    #[must_use]
    pub fn writer(&self) -> WriterId {
        self.0.lease.writer()
    }

    /// The generation of this attachment. It rises with each snapshot.
    #[must_use]
    pub fn generation(&self) -> Generation {
        self.0.lease.generation()
    }

    /// Completes when this attachment is fenced.
    pub async fn lost(&self) {
        self.0.lease.wait_lost().await;
    }

    /// Waits until every container that existed when this disk was attached is fenced under this
    /// attachment: from then on nothing that an earlier holder began can take effect any more.
    /// Detach, resets and the reinstatement of a session wait for it.
    ///
    /// # Errors
    /// [`IoError::Fenced`].
    pub async fn settled(&self) -> Result<(), IoError> {
        self.settled_boxed().await
    }

    #[inline(never)]
    fn settled_boxed(&self) -> BoxFuture<'_, Result<(), IoError>> {
        Box::pin(self.0.lease.state().wait_settled())
    }

    /// Everything acknowledged is durable already; this only tells whether the attachment stands.
    ///
    /// # Errors
    /// [`IoError::Fenced`].
    pub fn flush(&self) -> Result<(), IoError> {
        if self.is_lost() {
            Err(IoError::Fenced)
        } else {
            Ok(())
        }
    }

    /// Waits until no operation is under way.
    pub async fn idle(&self) {
        self.0.lease.state().wait_idle().await;
    }

    /// The present size in bytes.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        self.0.lease.size_bytes()
    }

    /// The root said that the disk has this size now.
    pub fn set_size_bytes(&self, size_bytes: u64) {
        self.0.lease.set_size_bytes(size_bytes);
    }

    /// Whether this attachment was fenced.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        self.0.lease.is_lost()
    }

    /// Ends this attachment here: nothing more is read or written under it.
    pub fn lose(&self, reason: &str) {
        self.0.lease.lose(reason);
    }

    /// The same, without a warning: the disk was released, or deleted at its holder's request.
    pub fn detached(&self) {
        self.0.lease.detached();
    }

    /// Returns when no writer that has lost or released the disk before this call can commit any
    /// more. For an exclusive attachment that is [`VirtualDisk::settled`].
    ///
    /// # Errors
    /// [`IoError::Fenced`].
    pub async fn fence_former_writers(&self) -> Result<(), IoError> {
        match self.0.lease.is_shared() {
            true => Box::pin(self.0.fences.floor_shards()).await,
            false => self.settled().await,
        }
    }

    /// Set if the disk was a standby copy when it was granted.
    pub(crate) fn standby(&self) -> Option<Mirrored> {
        self.0.lease.lineage()?.standby()
    }

    /// The caller will release this attachment.
    pub(crate) fn own(&self) {
        self.0.lease.state().mark_owned();
        self.replacement().iter().for_each(|next| next.own());
    }

    /// Whether nobody else can have had the disk from `former` up to this attachment, both of
    /// the same proxy. Snapshots during either do not count: the gap is from the last generation of
    /// `former` to the first of this one.
    pub(crate) fn follows(&self, former: &Self) -> bool {
        let (earlier, later) = (former.generation(), self.record().generation);
        self.id() == former.id()
            && !self.0.lease.is_shared()
            && earlier <= later
            && is_direct_succession((earlier, true), (later, true))
    }

    /// Whether both are the same attachment.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// Whether this disk's map may refer to the blobs of `source`.
    pub(crate) fn can_refer_to(&self, source: &Self) -> bool {
        let domain = |disk: &Self| disk.0.dedup.as_ref().map(|dedup| dedup.domain());
        domain(self).is_some()
            && domain(self) == domain(source)
            && self.record().policy.block_size == source.record().policy.block_size
    }

    pub(crate) fn keys(&self) -> &Arc<Keys> {
        &self.0.keys
    }

    pub(crate) fn inflight(&self) -> &Arc<InflightOperations> {
        &self.0.inflight
    }

    pub(crate) fn lease(&self) -> &Arc<DiskLease> {
        &self.0.lease
    }

    pub(crate) fn fences(&self) -> &Arc<Fences> {
        &self.0.fences
    }

    pub(crate) fn pacing(&self) -> &Arc<Pacing> {
        &self.0.pacing
    }

    pub(crate) fn mover(&self) -> &Arc<Mover> {
        &self.0.mover
    }

    pub(crate) fn io(&self) -> &Arc<DiskIo> {
        &self.0.io
    }

    #[cfg(test)]
    pub(crate) fn containers(&self) -> &Containers {
        &self.0.containers
    }

    /// The work that is due once a second. `round` counts the calls.
    pub(crate) async fn maintain(&self, round: usize) {
        self.0.cache.iter().for_each(DiskCache::maintain);
        self.0.fences.tell_low_water(Some(round)).await;
    }

    /// Stops the layers from the top down, before a detach. It waits for no shard longer than a moment.
    pub(crate) async fn stop(&self) {
        let Attachment {
            env,
            log,
            pacing,
            dedup,
            cache,
            ..
        } = &*self.0;
        // A log that does not drain in time is left to the next holder.
        let _closed_or_overdue = env.timeout(LOG_CLOSE_TIMEOUT, log.close()).await;
        pacing.stop_compaction().await;
        if let Some(dedup) = dedup {
            dedup.flush_manifests().await;
        }
        if let Some(cache) = cache {
            cache.save_maps_at_detach().await;
        }
    }
}
