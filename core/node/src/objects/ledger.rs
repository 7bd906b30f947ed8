//! [`RootLedger`]: what a bucket's holder tells the root: reservation, totals, and its deletion.
//!
//! Invariants: one command is under way at a time, and each has a higher sequence number; after a
//! refused deletion the bucket is used again only once a later report has made every copy of that
//! command void; a bucket without a tenant waits for the root only to store its first lock.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use hedgerow_env::{BoxFuture, Env, Generation, TenantId, WallTime};
use hedgerow_namespace::events::FoundDestination;
use hedgerow_namespace::{HeldBucket, Ledger};
use hedgerow_net::GroupClient;
use hedgerow_protocol::{
    BucketCommand, BucketEntry, BucketReport, BucketUsage, Extensions, ObjectError, RefusalKind,
    RootCommand, RootOutcome, RootRefusal, TAG_UNLOCKED,
};
use hedgerow_proxy::VirtualDisk;

use super::events::Destinations;
use super::reservation::{Reservation, with_slack};
use super::{ROOT_TIMEOUT, root_unavailable, unavailable};

/// Pause before a command is repeated under the generation that follows a snapshot.
const GENERATION_PAUSE: Duration = Duration::from_millis(20);

struct State {
    tenant: TenantId,
    reservation: Reservation,
    /// The newest totals that were seen.
    usage: BucketUsage,
    /// What the root has recorded; `None` while a report's outcome is unknown.
    reported: Option<(BucketUsage, u64)>,
    /// The root refused slack since the last review, so it is not asked for any.
    is_near_quota: bool,
    /// Whether the root records the bucket as unlocked; `None` while a change of that is in doubt.
    is_unlocked: Option<bool>,
    is_deleted: bool,
}

struct Inner {
    env: Env,
    groups: GroupClient,
    disk: VirtualDisk,
    destinations: Arc<Destinations>,
    state: Mutex<State>,
    /// The newest sequence number. Held for the length of a command.
    sequence: tokio::sync::Mutex<u64>,
}

#[derive(Clone)]
pub(super) struct RootLedger(Arc<Inner>);

impl RootLedger {
    /// Tells the root that the bucket, which `entry` shows as it is now, is no longer settled.
    pub(super) async fn open(
        env: &Env,
        groups: &GroupClient,
        (disk, entry): (&VirtualDisk, &BucketEntry),
        destinations: &Arc<Destinations>,
    ) -> Result<Self, ObjectError> {
        let ledger = Self(Arc::new(Inner {
            env: env.clone(),
            groups: groups.clone(),
            disk: disk.clone(),
            destinations: Arc::clone(destinations),
            state: Mutex::new(State {
                tenant: entry.disk.record.tenant,
                reservation: Reservation::new(entry.reserved_bytes),
                usage: entry.usage,
                reported: None,
                is_near_quota: false,
                is_unlocked: Some(entry.is_unlocked()),
                is_deleted: false,
            }),
            sequence: tokio::sync::Mutex::new(0),
        }));
        let mut sequence = ledger.0.sequence.lock().await;
        let reported = ledger.report(&mut sequence, entry.reserved_bytes, Standing::InUse);
        reported.await?;
        drop(sequence);
        Ok(ledger)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().expect("no panic under this lock")
    }

    pub(super) fn set_owner(&self, tenant: TenantId) {
        self.state().tenant = tenant;
    }

    pub(super) fn is_deleted(&self) -> bool {
        self.state().is_deleted
    }

    /// The root no longer has the bucket: ends its attachment.
    pub(super) fn note_deleted(&self) {
        self.state().is_deleted = true;
        self.0.disk.detached();
    }

    /// Reports totals that have changed, and gives back what is no longer needed. A report that
    /// fails is made again next time.
    pub(super) async fn report_changes(&self, bucket: &HeldBucket) {
        let mut sequence = self.0.sequence.lock().await;
        let Some((usage, committed_bytes)) = bucket.usage().zip(bucket.committed_bytes()) else {
            return;
        };
        let reserved_bytes = {
            let mut state = self.state();
            (state.usage, state.is_near_quota) = (usage, false);
            let reserved_bytes = state.reservation.review(usage.total_bytes, committed_bytes);
            if state.reported == Some((usage, reserved_bytes)) {
                return;
            }
            reserved_bytes
        };
        let _reported_or_repeated =
            (self.report(&mut sequence, reserved_bytes, Standing::InUse)).await;
    }

    /// The last report of the attachment. `usage` is `None` if the totals were never read.
    pub(super) async fn report_settled(
        &self,
        usage: Option<BucketUsage>,
        due: Option<WallTime>,
    ) -> Result<(), ObjectError> {
        let usage = usage.ok_or_else(|| unavailable("its totals have not been read"))?;
        let mut sequence = self.0.sequence.lock().await;
        self.state().usage = usage;
        (self.report(&mut sequence, usage.total_bytes, Standing::Settled(due))).await
    }

    async fn report(
        &self,
        sequence: &mut u64,
        reserved_bytes: u64,
        standing: Standing,
    ) -> Result<(), ObjectError> {
        let (usage, before) = {
            let mut state = self.state();
            (state.usage, state.reported.take())
        };
        let mut extensions = Extensions::default();
        let (is_settled, due) = match standing {
            Standing::InUse => (false, None),
            Standing::Unlocked(is_unlocked) => {
                extensions.set(TAG_UNLOCKED, vec![is_unlocked.into()]);
                (false, None)
            }
            Standing::Settled(due) => (true, due),
        };
        let command = |generation, sequence| {
            BucketCommand::Report(BucketReport {
                disk: self.0.disk.id(),
                generation,
                sequence,
                usage,
                reserved_bytes,
                is_settled,
                due,
                extensions: extensions.clone(),
            })
        };
        let Some(refusal) = self.propose(sequence, command).await? else {
            let mut state = self.state();
            state.reservation.grant(reserved_bytes);
            state.reported = Some((usage, reserved_bytes));
            return Ok(());
        };
        self.state().reported = before;
        match RefusalKind::from(&refusal) {
            RefusalKind::QUOTA_EXCEEDED => Err(ObjectError::QuotaExceeded(refusal.to_string())),
            _ => Err(unavailable(refusal)),
        }
    }

    /// Returns the root's refusal, if any. A snapshot raises the generation, so a command that is
    /// refused for that alone is repeated under the next.
    async fn propose(
        &self,
        sequence: &mut u64,
        command: impl Fn(Generation, u64) -> BucketCommand,
    ) -> Result<Option<RootRefusal>, ObjectError> {
        let Inner {
            env, groups, disk, ..
        } = &*self.0;
        let give_up = env.now() + ROOT_TIMEOUT;
        while !disk.is_lost() && env.now() < give_up {
            *sequence += 1;
            let generation = disk.generation();
            let command = RootCommand::Buckets(command(generation, *sequence));
            let outcome = groups.root_command(command, ROOT_TIMEOUT).await;
            match outcome.map_err(|error| root_unavailable(&error))? {
                RootOutcome::Refused(RootRefusal::NoSuchDisk { .. }) => {
                    self.note_deleted();
                    return Err(ObjectError::NoSuchBucket);
                }
                RootOutcome::Refused(RootRefusal::Coded {
                    kind: RefusalKind::CHANGED,
                    ..
                }) => {}
                RootOutcome::Refused(refusal) => return Ok(Some(refusal)),
                _ => return Ok(None),
            }
            while disk.generation() == generation && !disk.is_lost() && env.now() < give_up {
                env.sleep(GENERATION_PAUSE).await;
            }
        }
        Err(unavailable("the bucket's holder is changing"))
    }

    async fn raise(&self, total_bytes: u64) -> Result<(), ObjectError> {
        let turn = (self.0.env).timeout(ROOT_TIMEOUT, self.0.sequence.lock());
        let waited = |_| unavailable("the root is slow to reserve space");
        let mut sequence = turn.await.map_err(waited)?;
        while !self.state().reservation.promise(total_bytes) {
            let is_exact = self.state().is_near_quota;
            let wanted = if is_exact {
                total_bytes
            } else {
                with_slack(total_bytes)
            };
            match self.report(&mut sequence, wanted, Standing::InUse).await {
                Err(ObjectError::QuotaExceeded(_)) if !is_exact => {
                    self.state().is_near_quota = true;
                }
                reported => reported?,
            }
        }
        Ok(())
    }

    async fn report_unlocked(&self, is_unlocked: bool) -> Result<(), ObjectError> {
        let turn = (self.0.env).timeout(ROOT_TIMEOUT, self.0.sequence.lock());
        let waited = |_| unavailable("the root is slow to record the bucket's locks");
        let mut sequence = turn.await.map_err(waited)?;
        let reserved_bytes = {
            let mut state = self.state();
            if state.is_unlocked == Some(is_unlocked) {
                return Ok(());
            }
            state.is_unlocked = None;
            state.reservation.granted_bytes()
        };
        (self.report(
            &mut sequence,
            reserved_bytes,
            Standing::Unlocked(is_unlocked),
        ))
        .await?;
        self.state().is_unlocked = Some(is_unlocked);
        Ok(())
    }

    async fn delete_empty(&self) -> Result<(), ObjectError> {
        let (mut sequence, disk) = (self.0.sequence.lock().await, self.0.disk.id());
        let command = |generation, sequence| BucketCommand::Delete {
            disk,
            generation,
            sequence,
        };
        let refused = match self.propose(&mut sequence, command).await {
            Ok(Some(refusal)) => {
                let reserved_bytes = self.state().reservation.granted_bytes();
                let voided = self.report(&mut sequence, reserved_bytes, Standing::InUse);
                voided.await.map(|()| refusal)
            }
            Ok(None) => Err(ObjectError::NoSuchBucket),
            Err(error) => Err(error),
        };
        match refused {
            Ok(refusal) if RefusalKind::from(&refusal) == RefusalKind::IN_USE => {
                Err(ObjectError::NotEmpty(refusal.to_string()))
            }
            Ok(refusal) => Err(ObjectError::Denied(refusal.to_string())),
            Err(ObjectError::NoSuchBucket) => {
                self.note_deleted();
                Ok(())
            }
            Err(error) => {
                self.0.disk.lose("the outcome of its deletion is unknown");
                Err(ObjectError::Unknown(error.to_string()))
            }
        }
    }
}

/// What a report says of the work that is left.
#[derive(Clone, Copy)]
enum Standing {
    InUse,
    /// In use, with whether it is free of locked versions.
    Unlocked(bool),
    /// With the time when something next expires.
    Settled(Option<WallTime>),
}

impl Ledger for RootLedger {
    fn reserve(&self, total_bytes: u64) -> BoxFuture<'static, Result<(), ObjectError>> {
        let mut state = self.state();
        if state.tenant == TenantId(0) || state.reservation.promise(total_bytes) {
            return Box::pin(std::future::ready(Ok(())));
        }
        let this = self.clone();
        Box::pin(async move { this.raise(total_bytes).await })
    }

    fn delete(&self) -> BoxFuture<'static, Result<(), ObjectError>> {
        let (env, this) = (self.0.env.clone(), self.clone());
        let deleting = async move { this.delete_empty().await };
        Box::pin(async move { env.to_the_end("bucket-delete", deleting).await })
    }

    fn set_unlocked(&self, is_unlocked: bool) -> BoxFuture<'static, Result<(), ObjectError>> {
        if self.state().is_unlocked == Some(is_unlocked) {
            return Box::pin(std::future::ready(Ok(())));
        }
        let this = self.clone();
        Box::pin(async move { this.report_unlocked(is_unlocked).await })
    }

    fn destination<'a>(&'a self, name: &'a str) -> BoxFuture<'a, FoundDestination> {
        Box::pin(async move {
            let bucket = self.0.disk.record().name.clone();
            (self.0.destinations.find((self.0.disk.id(), &bucket), name)).await
        })
    }
}
