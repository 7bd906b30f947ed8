//! [`VirtualDisk`]: one attachment of a disk, from attach until detach or loss.
//!
//! Invariant: nobody else has the disk while an attachment lives, although each snapshot gives it a
//! new generation and writer id (`term`). When the shard or the root says that it was fenced it is
//! *lost* for good: outstanding writes end as [`IoError::Fenced`], whose outcome is unknown, and a
//! new attachment begins anew. Whoever has to tell an outcome uses [`crate::Proxy::change`], which
//! sees a write through beyond the loss. A clustered disk has several attachments (`clustered`).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use hedgerow_env::{
    Backoff, BoxFuture, ContainerId, ContainerIndex, Env, Generation, GroupId, Knob, LayerId,
    Sequence, VirtualDiskId, WriterId, event,
};
use hedgerow_net::{GroupClient, Rpc};
use hedgerow_protocol::{DiskRecord, Grant, Lineage, ShardCommand, ShardOutcome, ShardRefusal};

use crate::attachment::clustered::Clustered;
use crate::attachment::container::Container;
use crate::attachment::fence::{FENCE_TIMEOUT, FENCES_AT_ONCE};
use crate::attachment::inflight::{InflightOperations, Operation, OperationTag};
use crate::attachment::lease::Lease;
use crate::attachment::policy::KnownPolicy;
use crate::attachment::state::{AttachmentState, Job, UnderWay};
use crate::attachment::term::Term;
use crate::change::piece::write_piece;
use crate::change::range_locks::Sharing;
use crate::change::{WriteRequest, ZEROING_BYTES_MAX};
use crate::cipher::Keys;
use crate::compaction::Compaction;
use crate::compaction::budget::Budget;
use crate::dedup::Dedup;
use crate::log::DiskLog;
use crate::metacache::CachePool;
use crate::metrics::Trace;
use crate::metrics::heat::DiskHeat;
use crate::pieces::{Piece, pieces};
use crate::read::Holes;
use crate::read::fetch::{Fetcher, REFRESH_TIMEOUT};
use crate::stalls::Stalls;
use crate::write::commit::Committers;

/// Pause between attempts that failed for reasons which pass.
pub(crate) const BACKOFF_FIRST: Duration = Duration::from_millis(20);
/// The pause doubles up to this.
pub(crate) const BACKOFF_MAX: Duration = Duration::from_millis(640);
pub(crate) const BACKOFF: Backoff = Backoff::new(BACKOFF_FIRST, BACKOFF_MAX);
/// How long a read is tried before it is answered [`IoError::Unavailable`]; initiators time out
/// after 30 s or more.
pub(crate) const READ_TIMEOUT: Duration = Duration::from_secs(25);

/// Containers cleared at once beyond the end of a disk.
const CLEARED_AT_ONCE: usize = 16;

/// Why an operation did not succeed, by what the caller should do.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum IoError {
    /// The request is wrong: beyond the end of the disk.
    #[error("beyond the end of the disk")]
    OutOfRange,
    /// The request is wrong: not a multiple of the disk's block size.
    #[error("not aligned to the block size of {block_size} bytes")]
    Misaligned {
        /// The disk's block size.
        block_size: u32,
    },
    /// This attachment was fenced. The outcome of a write is unknown.
    #[error("the attachment was fenced")]
    Fenced,
    /// The operation was cancelled, and has no effect from here on. Of one that spans several
    /// pieces (of one container, 1 MiB at most) some may have been done before; none is in part.
    #[error("cancelled")]
    Cancelled,
    /// For [`crate::NO_SPACE_TIMEOUT`] too few stores had room, and the write was withdrawn. It has no effect
    /// from here on; try again when there is space.
    #[error("no room in the cluster")]
    NoRoom {
        /// Some pieces of it (of one container, 1 MiB at most) were done; none is in part.
        in_part: bool,
    },
    /// A read reached no usable copy in time: try again later.
    #[error("unavailable: {0}")]
    Unavailable(String),
    /// Every member that should hold the data answered, and none has an intact copy. A retry will
    /// not help; writing the range again does.
    #[error("no intact copy of {0}")]
    Damaged(String),
}

/// What the driver files share.
pub(crate) struct Attachment {
    pub(crate) env: Env,
    pub(crate) rpc: Rpc,
    pub(crate) groups: GroupClient,
    pub(crate) committers: Arc<Committers>,
    pub(crate) lease: Arc<Mutex<Lease>>,
    pub(crate) inflight: Arc<InflightOperations>,
    /// As it was granted; [`Attachment::policy`] follows changes.
    pub(crate) record: DiskRecord,
    pub(crate) policy: Mutex<KnownPolicy>,
    pub(crate) keys: Arc<Keys>,
    pub(crate) fetcher: Fetcher,
    pub(crate) state: AttachmentState,
    /// Set for a holder of a clustered disk.
    pub(crate) clustered: Option<Clustered>,
    /// Held by a pause and by a detach, so that a detach names the last writer.
    pub(crate) term_change: Arc<tokio::sync::Mutex<()>>,
    pub(crate) compaction: Compaction,
    pub(crate) heat: DiskHeat,
    pub(crate) staging: Arc<crate::staging::DiskStaging>,
    pub(crate) log: DiskLog,
    /// Set for a deduplicating disk.
    pub(crate) dedup: OnceLock<Arc<Dedup>>,
    /// Not set for a blob name that another proxy has lent.
    pub(crate) stalls: OnceLock<Arc<Stalls>>,
    size_bytes: AtomicU64,
    containers: Mutex<BTreeMap<ContainerIndex, Arc<Container>>>,
    /// Set for a client's attachment.
    cache_pool: OnceLock<Arc<CachePool>>,
    inherited_indices: Mutex<BTreeSet<ContainerIndex>>,
}

/// Low-water marks that are told at once: they share entries of a shard's log.
const MARKS_AT_ONCE: usize = 64;

/// One attachment of a disk.
#[derive(Clone)]
pub struct VirtualDisk(pub(crate) Arc<Attachment>);

impl VirtualDisk {
    pub(crate) fn new(
        env: Env,
        rpc: Rpc,
        groups: GroupClient,
        committers: Arc<Committers>,
        lease: Arc<Mutex<Lease>>,
        inflight: Arc<InflightOperations>,
        ((grant, lineage), keys): ((Grant, Option<Lineage>), Arc<Keys>),
    ) -> Self {
        let policy = KnownPolicy::granted(grant.disk.policy.clone(), lineage.as_ref());
        let size_bytes = AtomicU64::new(grant.disk.size_bytes);
        Self(Arc::new(Attachment {
            fetcher: Fetcher::new(env.clone(), rpc.clone(), groups.clone(), Arc::clone(&keys)),
            log: DiskLog::new(env.tuning(), &grant.disk),
            keys,
            env,
            rpc,
            groups,
            committers,
            lease,
            state: AttachmentState::new(Term::new(&grant, lineage)),
            clustered: Clustered::of(&grant),
            term_change: Arc::default(),
            policy: Mutex::new(policy),
            heat: DiskHeat::new(&grant.disk.policy),
            staging: Arc::default(),
            dedup: OnceLock::new(),
            stalls: OnceLock::new(),
            record: grant.disk,
            size_bytes,
            compaction: Compaction::default(),
            containers: Mutex::default(),
            cache_pool: OnceLock::new(),
            inherited_indices: Mutex::default(),
            inflight,
        }))
    }

    /// Starts the tasks of a client's attachment.
    pub(crate) fn start(&self, budget: Arc<Budget>, cache_pool: &Arc<CachePool>) {
        self.0.cache_pool.get_or_init(|| Arc::clone(cache_pool));
        let (env, shared) = (&self.0.env, Arc::clone(&self.0));
        env.spawn("proxy-fence", async move { shared.fence_existing().await });
        env.spawn("proxy-relocate", Arc::clone(&self.0).compact(budget));
        if self.0.is_clustered() {
            env.spawn("proxy-clustered", Arc::clone(&self.0).follow_holders());
        }
    }

    /// The disk as it stood when it was attached.
    #[must_use]
    pub fn record(&self) -> &DiskRecord {
        &self.0.record
    }

    /// The disk.
    #[must_use]
    pub fn id(&self) -> VirtualDiskId {
        self.0.record.disk
    }

    /// The writer id of this attachment. It rises with each snapshot.
    #[must_use]
    pub fn writer(&self) -> WriterId {
        self.0.writer()
    }

    /// The generation of this attachment. It rises with each snapshot.
    #[must_use]
    pub fn generation(&self) -> Generation {
        self.0.generation()
    }

    /// The present size in bytes.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        self.0.size_bytes.load(Ordering::SeqCst)
    }

    /// The root said that the disk has this size now.
    pub fn set_size_bytes(&self, size_bytes: u64) {
        self.0.size_bytes.store(size_bytes, Ordering::SeqCst);
    }

    /// Whether this attachment was fenced.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        self.0.is_lost()
    }

    /// Completes when this attachment is fenced.
    pub async fn lost(&self) {
        self.0.state.wait_lost().await;
    }

    /// Ends this attachment here: nothing more is read or written under it.
    pub fn lose(&self, reason: &str) {
        self.0.lose(reason);
    }

    /// The same, without a warning: the disk was released, or deleted at its holder's request.
    pub fn detached(&self) {
        self.0.detached();
    }

    fn check_alignment(&self, bytes: u64) -> Result<(), IoError> {
        let block_size = self.0.record.policy.block_size;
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

    /// Reads `length` bytes at `offset`, both multiples of the block size.
    ///
    /// # Errors
    /// [`IoError`].
    pub async fn read(&self, offset: u64, length: u64) -> Result<Bytes, IoError> {
        self.read_boxed(offset, length).await
    }

    #[inline(never)]
    fn read_boxed(&self, offset: u64, length: u64) -> BoxFuture<'_, Result<Bytes, IoError>> {
        Box::pin(async move { self.read_traced(offset, length, &Trace::default()).await })
    }

    pub(crate) async fn read_traced(
        &self,
        offset: u64,
        length: u64,
        trace: &Trace,
    ) -> Result<Bytes, IoError> {
        self.read_range(offset, length, Holes::Zeros, trace).await
    }

    pub(crate) async fn read_range(
        &self,
        offset: u64,
        length: u64,
        holes: Holes,
        trace: &Trace,
    ) -> Result<Bytes, IoError> {
        self.check(offset, length)?;
        let _under_way = self.0.begin();
        let container_bytes = self.0.record.container_bytes;
        let cut = pieces(offset, length, container_bytes, container_bytes);
        if let [piece] = &cut[..] {
            return self.0.read_piece(piece, holes, trace).await;
        }
        let parts = cut
            .iter()
            .map(|piece| self.0.read_piece(piece, holes, trace));
        let parts: Result<Vec<Bytes>, IoError> = join_all(parts).await.into_iter().collect();
        Ok(parts?.concat().into())
    }

    /// Writes `data` at `offset`; durable and visible when it returns.
    ///
    /// # Errors
    /// [`IoError`]; after [`IoError::Fenced`] the outcome is unknown.
    pub async fn write(&self, offset: u64, data: Bytes, tag: OperationTag) -> Result<(), IoError> {
        self.write_boxed(offset, data, tag).await
    }

    #[inline(never)]
    fn write_boxed(
        &self,
        offset: u64,
        data: Bytes,
        tag: OperationTag,
    ) -> BoxFuture<'_, Result<(), IoError>> {
        Box::pin(self.once(WriteRequest::write(offset, data), tag))
    }

    /// Makes `[offset, offset + length)` read as zeros and gives its space back.
    ///
    /// # Errors
    /// [`IoError`]; after [`IoError::Fenced`] the outcome is unknown.
    pub async fn zero(&self, offset: u64, length: u64, tag: OperationTag) -> Result<(), IoError> {
        self.zero_boxed(offset, length, tag).await
    }

    #[inline(never)]
    fn zero_boxed(
        &self,
        offset: u64,
        length: u64,
        tag: OperationTag,
    ) -> BoxFuture<'_, Result<(), IoError>> {
        Box::pin(self.once(WriteRequest::zero(offset, length), tag))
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
        Box::pin(self.0.state.wait_settled())
    }

    /// Makes everything in `range` (bytes, whole blocks; also beyond the end) read as zeros, should
    /// the disk ever reach there. Only containers that exist in it or in an ancestor are touched, a
    /// few at a time, so cutting a sparse disk is cheap.
    ///
    /// # Errors
    /// [`IoError`]; after [`IoError::Fenced`] the outcome is unknown.
    pub async fn clear(&self, range: Range<u64>, tag: OperationTag) -> Result<(), IoError> {
        self.clear_boxed(range, tag).await
    }

    #[inline(never)]
    fn clear_boxed(
        &self,
        range: Range<u64>,
        tag: OperationTag,
    ) -> BoxFuture<'_, Result<(), IoError>> {
        Box::pin(async move {
            self.check_alignment(range.start | range.end)?;
            // Every container that existed is known from then on; an older one cannot be filled.
            self.settled().await?;
            let container_bytes = self.0.record.container_bytes;
            let mut existing = self.0.inherited_indices().clone();
            let own = self.0.known_containers();
            existing.extend(own.iter().map(|container| container.id.index));
            let cut: Vec<Piece> = existing
                .into_iter()
                .filter_map(|index| Piece::within(index, &range, container_bytes))
                .flat_map(|piece| {
                    let (offset, largest) = (
                        range.start + piece.offset_bytes,
                        container_bytes.min(ZEROING_BYTES_MAX),
                    );
                    pieces(offset, piece.length_bytes(), container_bytes, largest)
                })
                .collect();
            self.operation(tag, (range, self.0.sharing()), |operation| {
                let shared = Arc::clone(&self.0);
                async move {
                    let _under_way = shared.begin();
                    for some in cut.chunks(Knob::ClearedContainers.of(CLEARED_AT_ONCE)) {
                        let parts = some
                            .iter()
                            .map(|piece| write_piece(&shared, piece, None, &operation));
                        let parts: Result<(), IoError> =
                            join_all(parts).await.into_iter().collect();
                        parts?;
                    }
                    Ok(())
                }
            })
            .await
        })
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

    /// Runs an operation under this attachment, in a task of its own.
    pub(crate) async fn operation<F, W>(
        &self,
        tag: OperationTag,
        claim: (Range<u64>, Sharing),
        work: F,
    ) -> Result<(), IoError>
    where
        F: FnOnce(Arc<Operation>) -> W,
        W: Future<Output = Result<(), IoError>> + Send + 'static,
    {
        if self.is_lost() {
            return Err(IoError::Fenced);
        }
        let done = self
            .0
            .inflight
            .run(&self.0.env, tag, claim, Trace::default(), work)
            .await;
        done.unwrap_or(Err(IoError::Fenced))
    }

    /// Asks for the end of an operation, whichever attachment it was begun under, and returns when
    /// its outcome is settled: from then on it changes nothing.
    pub async fn cancel(&self, tag: OperationTag) {
        self.cancel_boxed(tag).await;
    }

    #[inline(never)]
    fn cancel_boxed(&self, tag: OperationTag) -> BoxFuture<'_, ()> {
        Box::pin(self.0.inflight.cancel(tag))
    }

    /// Waits until no operation is under way.
    pub async fn idle(&self) {
        self.0.state.wait_idle().await;
    }

    /// Tells shards low-water marks that no commit has carried, once per mark. The last marks of
    /// earlier terms are replaced by a fence. A `round` tells only some, in turn: most containers of a
    /// large disk are written again before long.
    pub(crate) async fn tell_low_water(&self, round: Option<usize>) {
        if self.is_lost() {
            return;
        }
        let mut containers = self.0.known_containers();
        let untold = |container: &Container| {
            self.0.state.with_term(|term| {
                let low_water = container.with(|state| state.untold_low_water());
                low_water.map(|low_water| (term.writer, low_water))
            })
        };
        let due = Vec::from_iter(
            containers
                .iter()
                .filter(|one| untold(one).is_some())
                .cloned(),
        );
        let chunks = due.chunks(MARKS_AT_ONCE);
        let turn = round.and_then(|round| round.checked_rem(chunks.len()));
        for (number, some) in chunks.enumerate() {
            if turn.is_none_or(|turn| turn == number) {
                let mut marks = Vec::with_capacity(some.len());
                for container in some {
                    marks.extend(
                        untold(container).map(|(writer, low_water)| {
                            self.0.tell_mark(container, writer, low_water)
                        }),
                    );
                }
                join_all(marks).await;
            }
        }
        containers.retain(|container| container.with(|state| state.owes_fence));
        for some in containers.chunks(FENCES_AT_ONCE) {
            let fences = join_all(some.iter().map(|one| self.0.ensure_fenced(one)));
            if self.0.env.timeout(FENCE_TIMEOUT, fences).await.is_err() {
                return;
            }
        }
    }
}

impl Attachment {
    /// Tells the shard of `container` a low-water mark; where the container moves, its new shard. Any
    /// other answer is left to a later round.
    async fn tell_mark(&self, container: &Container, writer: WriterId, low_water: Sequence) {
        let mut backoff = BACKOFF;
        while let Some(group) = self.group_of(container) {
            let command = ShardCommand::Void {
                container: container.id,
                writer,
                sequences: Vec::new(),
                low_water,
            };
            match self.committers.propose(group, command).await {
                Ok(ShardOutcome::Ended(_) | ShardOutcome::Done) => {
                    self.state.with_term(|term| {
                        // The next term counts its sequences from the start.
                        if term.writer == writer {
                            container.with(|state| {
                                state.told_low_water = state.told_low_water.max(low_water);
                            });
                        }
                    });
                    return;
                }
                Ok(ShardOutcome::Refused(
                    refusal @ (ShardRefusal::Moved { .. } | ShardRefusal::NotServing),
                )) if !self.is_lost() => {
                    self.follow(&refusal).await;
                    self.pause(&mut backoff, None).await;
                }
                _ => return,
            }
        }
    }

    pub(crate) fn begin(&self) -> UnderWay<'_> {
        let under_way = self.state.begin_operation();
        self.compaction.requests.fetch_add(1, Ordering::Relaxed);
        under_way
    }

    /// How a change that is never done anew claims its range. A logged write and one that bypasses the
    /// log must not overlap.
    pub(crate) fn sharing(&self) -> Sharing {
        match self.log.is_enabled() {
            true => Sharing::Exclusive,
            false => Sharing::Shared,
        }
    }

    /// Whether no client's operation is under way.
    pub(crate) fn is_idle(&self) -> bool {
        self.state.is_idle()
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
        if self.end() && !self.compaction.is_background() {
            event!(self.env, Warn, "proxy", "{name} lost: {reason}");
        }
    }

    /// The same, since somebody else is fenced in. While the lease stands nobody can be: the disk was
    /// deleted, or the root gave it away too soon.
    pub(crate) fn lose_fenced(&self, reason: &str) {
        // The root ends the attachments of a standby copy without waiting for their leases.
        if !self.lease_holds() || self.lineage().is_some_and(|it| it.standby().is_some()) {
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
    fn detached(&self) {
        let name = &self.record.name;
        if self.end() {
            event!(self.env, Info, "proxy", "{name} detached");
        }
    }

    /// True when it had not ended before.
    fn end(&self) -> bool {
        !self.is_lost() && self.state.mark_lost()
    }

    pub(crate) fn lease_holds(&self) -> bool {
        self.lease
            .lock()
            .expect("no panic under this lock")
            .holds(self.env.now())
    }

    pub(crate) fn container(&self, index: ContainerIndex) -> Arc<Container> {
        if index == self.log.container.id.index {
            return Arc::clone(&self.log.container);
        }
        let id = ContainerId {
            family: self.record.family,
            disk: self.record.disk,
            index,
        };
        let mut containers = self.containers.lock().expect("no panic under this lock");
        let new = || match self.cache_pool.get() {
            Some(pool) => Container::pooled(id, pool),
            None => Arc::new(Container::new(id)),
        };
        Arc::clone(containers.entry(index).or_insert_with(new))
    }

    /// The end of the containers from byte `offset` on that are known never to have been used;
    /// `offset` or less when there are none.
    ///
    /// Once all containers are fenced this attachment knows each one that exists, and while its
    /// lease holds nobody else can add one. A clone's ancestors count as using theirs.
    pub(crate) fn unused_until(&self, offset: u64) -> u64 {
        let knows_all = self.state.is_settled() && !self.is_clustered();
        if !knows_all || self.record.layers.len() > 1 {
            return offset;
        }
        let container_bytes = self.record.container_bytes;
        let index = u32::try_from(offset / container_bytes).expect("sizes keep indices within u32");
        let next = {
            let containers = self.containers.lock().expect("no panic under this lock");
            let mut later = containers.range(ContainerIndex(index)..);
            later.next().map(|(index, _)| *index)
        };
        let inherited = self
            .inherited_indices()
            .range(ContainerIndex(index)..)
            .next()
            .copied();
        let next = next.into_iter().chain(inherited).min();
        if self.is_lost() || !self.lease_holds() {
            return offset;
        }
        next.map_or(u64::MAX, |index| u64::from(index.0) * container_bytes)
    }

    /// Where a clone's ancestors have containers; complete once the attachment is settled.
    pub(crate) fn inherited_indices(&self) -> MutexGuard<'_, BTreeSet<ContainerIndex>> {
        self.inherited_indices
            .lock()
            .expect("no panic under this lock")
    }

    pub(crate) fn known_containers(&self) -> Vec<Arc<Container>> {
        let containers = self.containers.lock().expect("no panic under this lock");
        containers.values().cloned().collect()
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
        if !is_known && let Some(_running) = self.state.try_start(Job::RefreshDirectory) {
            self.refresh_directory().await;
        }
    }

    pub(crate) async fn refresh_directory(&self) {
        self.groups.refresh(self.env.now() + REFRESH_TIMEOUT).await;
    }
}
