//! [`HeldBucket`]: a bucket at its holder, for the length of one attachment.
//!
//! Pure cores: `edit` (a change of one key), `heads` (which cached rows may be used), `space`
//! (arenas), `merge` (listings), `rules` (what has expired), `outbox` (where events wait). The other
//! files drive them.
//! Invariants: those of docs/protocol/objects.md; a change runs in a task of its own, to its end.

mod account;
mod cleaner;
mod delivering;
mod disk;
mod edit;
mod expiry;
mod heads;
mod io;
mod lending;
mod life;
mod listing;
mod locks;
mod merge;
mod multipart;
mod objects;
mod outbox;
mod pins;
mod queueing;
mod reading;
mod restore;
mod revoking;
mod rules;
mod shared;
mod space;
mod transfers;
mod writing;

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use hedgerow_env::{BoxFuture, ContainerIndex, Env, WallTime};
use hedgerow_protocol::{
    BucketEntry, BucketUsage, CHUNK_BYTES, EventOrigin, EventQueueStatus, OBJECT_PIECE_BYTES,
    ObjectAction, ObjectError, ObjectReply, Stamp,
};
use hedgerow_proxy::VirtualDisk;
use tokio::sync::{Mutex, Notify, RwLock};

use self::account::Account;
use self::disk::{BucketDisk, Geometry};
use self::expiry::Schedule;
pub use self::heads::HeadCaches;
use self::heads::Heads;
use self::life::Life;
use self::locks::LockIndex;
use self::outbox::Outbox;
use self::pins::Pins;
use self::shared::Shared;
use self::space::Space;
use self::transfers::Transfers;
use self::writing::{Batches, Source};
use crate::events::FoundDestination;
use crate::format::keys;
use crate::format::revocations::Revocations;

/// What a held bucket needs of the root.
pub trait Ledger: Send + Sync {
    /// Makes sure that the tenant's quota has room for the bucket to hold `total_bytes`. Ready at
    /// once while that is within the reservation, which never falls below
    /// [`HeldBucket::committed_bytes`].
    fn reserve(&self, total_bytes: u64) -> BoxFuture<'static, Result<(), ObjectError>>;

    /// Deletes the bucket under the attachment's generation. After [`ObjectError::Unknown`] the
    /// attachment is lost.
    fn delete(&self) -> BoxFuture<'static, Result<(), ObjectError>>;

    /// Records whether the bucket is free of locked versions, and so may be deleted or reverted.
    /// Ready at once if that is recorded already.
    fn set_unlocked(&self, _is_unlocked: bool) -> BoxFuture<'static, Result<(), ObjectError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Looks up a destination of the bucket's events.
    fn destination<'a>(&'a self, _name: &'a str) -> BoxFuture<'a, FoundDestination> {
        Box::pin(std::future::ready(Err("this node posts no events".into())))
    }
}

/// A bucket at its holder. Its tasks end with the attachment.
#[derive(Clone)]
pub struct HeldBucket(Arc<Holder>);

/// What the driver files share.
struct Holder {
    env: Env,
    name: String,
    disk: Box<dyn BucketDisk>,
    ledger: Arc<dyn Ledger>,
    geometry: Geometry,
    stamps: AtomicU64,
    changed: Arc<Notify>,
    life: Shared<Life>,
    account: Shared<Account>,
    revocations: Shared<Revocations>,
    heads: Shared<Heads>,
    space: Shared<Space>,
    batches: Shared<Batches>,
    pins: Shared<Pins>,
    transfers: Shared<Transfers>,
    schedule: Shared<Schedule>,
    lock_index: Shared<LockIndex>,
    outbox: Shared<Outbox>,
    /// Shared by changes; the bucket's deletion and `settle` exclude them.
    gate: RwLock<()>,
    /// Held while an arena is claimed.
    claiming: Mutex<()>,
    /// Held while the configuration or the log of changed ACLs is replaced.
    configuring: Mutex<()>,
    /// Of all buckets of the node: see [`Holder::round`].
    rounds: Arc<tokio::sync::Semaphore>,
    scans: Arc<tokio::sync::Semaphore>,
    /// Leaves half of those to other buckets, since the shard of this one may be down.
    own_scans: tokio::sync::Semaphore,
}

type Served = Result<(ObjectReply, Bytes), ObjectError>;

impl HeldBucket {
    /// Begins to serve the bucket `entry` under the attachment `disk`, and to free and expire.
    #[must_use]
    pub fn start(
        env: Env,
        disk: VirtualDisk,
        entry: &BucketEntry,
        ledger: Arc<dyn Ledger>,
    ) -> Self {
        let caches = HeadCaches::new(&env);
        Self::start_sharing(env, disk, entry, ledger, &caches)
    }

    /// [`HeldBucket::start`] for one of many buckets, whose `caches` share their memory.
    #[must_use]
    pub fn start_sharing(
        env: Env,
        disk: VirtualDisk,
        entry: &BucketEntry,
        ledger: Arc<dyn Ledger>,
        caches: &HeadCaches,
    ) -> Self {
        let record = disk.record();
        let geometry = Geometry {
            partitions: entry.shape.partitions.max(1),
            // Equal objects have equal chunks only if each begins with a chunk.
            block_bytes: match record.policy.deduplication {
                true => record.policy.block_size.max(CHUNK_BYTES).into(),
                false => record.policy.block_size.into(),
            },
            container_bytes: record.container_bytes,
            size_bytes: record.size_bytes,
            is_read_only: entry.disk.options.is_read_only(),
            stamp_base: entry.shape.stamp_base(),
            stamp_offset: entry.shape.stamp_offset().unwrap_or(0),
            guarded_clone: entry.disk.options.awaits_access().then_some(record.disk),
            rename: entry.disk.options.renamed_at().map(|at| (record.disk, at)),
        };
        Self::over(
            env,
            record.name.clone(),
            Box::new(disk),
            geometry,
            ledger,
            caches,
        )
    }

    fn over(
        env: Env,
        name: String,
        disk: Box<dyn BucketDisk>,
        geometry: Geometry,
        ledger: Arc<dyn Ledger>,
        caches: &HeadCaches,
    ) -> Self {
        let changed = Arc::new(Notify::new());
        let holder = Arc::new(Holder {
            env,
            name,
            disk,
            ledger,
            geometry,
            stamps: AtomicU64::new(1),
            life: Shared::new(Life::default(), &changed),
            account: Shared::new(Account::default(), &changed),
            revocations: Shared::new(Revocations::default(), &changed),
            heads: Shared::new(Heads::new(caches), &changed),
            space: Shared::new(Space::new(geometry), &changed),
            batches: Shared::new(Batches::default(), &changed),
            pins: Shared::new(Pins::default(), &changed),
            transfers: Shared::new(Transfers::default(), &changed),
            schedule: Shared::new(Schedule::default(), &changed),
            lock_index: Shared::new(LockIndex::default(), &changed),
            outbox: Shared::new(Outbox::default(), &changed),
            changed,
            gate: RwLock::new(()),
            claiming: Mutex::new(()),
            configuring: Mutex::new(()),
            rounds: caches.rounds(),
            scans: caches.scans(),
            own_scans: tokio::sync::Semaphore::new(caches.scans_max() / 2),
        });
        holder.env.spawn("bucket", Arc::clone(&holder).run());
        Self(holder)
    }

    /// Serves every action but `Release`. The future may be dropped at any point: a change that has
    /// begun runs to its end.
    ///
    /// # Errors
    /// [`ObjectError`]. After the loss of the attachment it is `Unavailable` or `Interrupted` where
    /// nothing was changed.
    pub async fn serve(
        &self,
        action: ObjectAction,
        data: Bytes,
    ) -> Result<(ObjectReply, Bytes), ObjectError> {
        self.serve_boxed(action, data).await
    }

    #[inline(never)]
    fn serve_boxed(
        &self,
        action: ObjectAction,
        data: Bytes,
    ) -> BoxFuture<'_, Result<(ObjectReply, Bytes), ObjectError>> {
        Box::pin(async move {
            let is_transfer = match &action {
                ObjectAction::Close(transfer) => {
                    drop(self.0.end_transfer(*transfer));
                    return Ok((ObjectReply::Done, Bytes::new()));
                }
                ObjectAction::Write { .. }
                | ObjectAction::Lend { .. }
                | ObjectAction::Stored { .. }
                | ObjectAction::Read { .. } => true,
                _ => false,
            };
            match self.admit_and_serve(action, data).await {
                Err(ObjectError::Unavailable(_)) if is_transfer && !self.0.is_serving() => {
                    Err(ObjectError::Interrupted)
                }
                served => served,
            }
        })
    }

    async fn admit_and_serve(&self, action: ObjectAction, data: Bytes) -> Served {
        let holder = &self.0;
        let (action, origin) = match action {
            ObjectAction::Attributed { change, origin } => (change.into(), *origin),
            action => (action, EventOrigin::default()),
        };
        let stage = match &action {
            ObjectAction::Put(put) => put.content.stage,
            ObjectAction::PutPart(put) => put.content.stage,
            _ => None,
        };
        // Taken first, since the stage ends with this request whatever the outcome.
        let stage = stage.and_then(|stage| holder.end_transfer(stage));
        if data.len() > OBJECT_PIECE_BYTES {
            return Err(ObjectError::Invalid(format!(
                "a request carries at most {OBJECT_PIECE_BYTES} bytes"
            )));
        }
        let admitted = holder.admit(data.len())?;
        holder.loaded().await?;
        let needs_no_rows = matches!(
            action,
            ObjectAction::Restore(_)
                | ObjectAction::Maintain
                | ObjectAction::DeleteBucket
                | ObjectAction::Locks { .. }
        );
        if !needs_no_rows && holder.is_restoring() {
            return Err(holder.not_restored());
        }
        let is_staging = matches!(
            action,
            ObjectAction::Begin { .. }
                | ObjectAction::BeginFor { .. }
                | ObjectAction::Write { .. }
                | ObjectAction::Lend { .. }
                | ObjectAction::Stored { .. }
                | ObjectAction::Restore(_)
        );
        if !action.is_change() && !is_staging {
            return holder.answer(action).await;
        }
        let may_be_read_only = match action {
            ObjectAction::DeleteBucket => true,
            ObjectAction::Restore(_) => holder.geometry.guarded_clone.is_some(),
            _ => false,
        };
        if holder.geometry.is_read_only && !may_be_read_only {
            let name = &holder.name;
            return Err(ObjectError::Denied(format!("bucket {name} is read-only")));
        }
        let owner = Arc::clone(holder);
        let changing = Box::pin(async move {
            let reply = owner.change(action, Source { stage, data }, origin).await;
            drop(admitted);
            reply
        });
        let reply = holder.env.to_the_end("bucket-change", changing).await?;
        Ok((reply, Bytes::new()))
    }

    /// The totals, once they have been read.
    #[must_use]
    pub fn usage(&self) -> Option<BucketUsage> {
        let usage = || self.0.account.with(|account| account.totals.usage());
        self.0.is_loaded().then(usage)
    }

    /// What it holds and what uploads under way have been promised, once the totals have been read.
    #[must_use]
    pub fn committed_bytes(&self) -> Option<u64> {
        let committed = || self.0.account.with(|account| account.committed_bytes());
        self.0.is_loaded().then(committed)
    }

    /// Its undelivered events.
    #[must_use]
    pub fn event_queue(&self) -> EventQueueStatus {
        self.0.event_queue()
    }

    /// Whether it has no request, transfer, garbage or due expiry. It may have events.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.0.is_idle()
    }

    /// Admits no more requests, ends its transfers, frees what they leave and closes its arenas.
    /// Returns when it next has work: something expires, or events wait. Nothing is written under
    /// this attachment afterwards.
    ///
    /// # Errors
    /// [`ObjectError`]: it is not settled, and serves no more.
    pub async fn settle(&self) -> Result<Option<WallTime>, ObjectError> {
        self.settle_boxed().await
    }

    #[inline(never)]
    fn settle_boxed(&self) -> BoxFuture<'_, Result<Option<WallTime>, ObjectError>> {
        Box::pin(async move { Box::pin(self.0.settle()).await })
    }
}

impl Holder {
    /// Serves an action that writes nothing.
    async fn answer(&self, action: ObjectAction) -> Served {
        let reply = match action {
            ObjectAction::Describe { known } => self.describe(known).await?,
            ObjectAction::Usage => ObjectReply::Usage(self.exact_totals().await?.usage()),
            ObjectAction::Head { key, version } => {
                let version = self.find_object(&key, version).await?;
                ObjectReply::Head(Box::new(version.into_head(key)))
            }
            ObjectAction::Open {
                key,
                version,
                range,
            } => return self.open(key, version, range).await,
            ObjectAction::Read {
                reader,
                offset,
                length,
            } => return Ok((ObjectReply::Done, self.read(reader, offset, length).await?)),
            ObjectAction::List { range, versions } => {
                ObjectReply::Objects(self.list_objects(&range, versions).await?)
            }
            ObjectAction::ListUploads(range) => {
                ObjectReply::Uploads(self.list_uploads(&range).await?)
            }
            ObjectAction::ListParts {
                key,
                of,
                after,
                limit,
            } => self.list_parts(key, of, after, limit).await?,
            ObjectAction::Locks { record } => ObjectReply::Locks(self.locks(record).await?),
            ObjectAction::EventQueue => ObjectReply::EventQueue(Box::new(self.event_queue())),
            ObjectAction::Maintain => ObjectReply::Done,
            _ => return Err(not_served()),
        };
        Ok((reply, Bytes::new()))
    }

    /// Serves an action that writes.
    async fn change(
        self: Arc<Self>,
        action: ObjectAction,
        source: Source,
        origin: EventOrigin,
    ) -> Result<ObjectReply, ObjectError> {
        let head = |head| ObjectReply::Head(Box::new(head));
        let done = |()| ObjectReply::Done;
        match action {
            ObjectAction::Configure(config) => self.configure(*config).await,
            ObjectAction::Begin { size } => {
                (self.begin_stage(size, None).await).map(ObjectReply::Stage)
            }
            ObjectAction::BeginFor { key, size } => {
                (self.begin_stage(size, Some(&key)).await).map(ObjectReply::Stage)
            }
            ObjectAction::Write { stage, piece } => {
                self.write_piece(stage, piece, source.data).await.map(done)
            }
            ObjectAction::Lend {
                stage,
                piece,
                length,
            } => self.lend_piece(stage, piece, length).await,
            ObjectAction::Stored {
                stage,
                piece,
                receipt,
            } => self.commit_piece(stage, piece, *receipt).await,
            ObjectAction::Put(put) => self.put(*put, source, origin).await.map(head),
            ObjectAction::Update(update) => self.update(*update).await.map(head),
            ObjectAction::Delete(delete) => {
                (self.delete(&delete, origin).await).map(ObjectReply::Deleted)
            }
            ObjectAction::CreateUpload { key, attributes } => {
                let upload = self.create_upload(key, *attributes).await?;
                Ok(ObjectReply::Upload(Box::new(upload)))
            }
            ObjectAction::PutPart(put) => self.put_part(*put, source).await.map(ObjectReply::Part),
            ObjectAction::Complete(complete) => self.complete(*complete, origin).await.map(head),
            ObjectAction::Abort { key, upload } => self.abort(&key, upload).await.map(done),
            ObjectAction::MarkImported {
                key,
                origin,
                newest,
            } => (Box::pin(self.mark_imported(key, origin, newest)).await).map(head),
            ObjectAction::VoidAcls => Box::pin(self.void_acls()).await.map(done),
            ObjectAction::DeleteBucket => self.delete_bucket().await.map(done),
            ObjectAction::Restore(step) => self.restore(step, source.data).await.map(done),
            _ => Err(not_served()),
        }
    }

    /// Greater than every earlier one of this bucket, since writer ids only rise.
    fn stamp(&self) -> Stamp {
        let count = self.stamps.fetch_add(1, Ordering::SeqCst);
        Stamp(self.term(), count)
    }

    /// The writer id, raised above those of the cluster that it was backed up or mirrored from.
    fn term(&self) -> u64 {
        self.disk.writer().0 + self.geometry.stamp_offset
    }

    fn partition_of(&self, key: &str) -> ContainerIndex {
        keys::partition_of(key, self.geometry.partitions)
    }
}

fn not_served() -> ObjectError {
    ObjectError::Invalid("a bucket does not serve this request itself".into())
}
