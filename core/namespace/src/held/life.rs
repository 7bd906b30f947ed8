//! A held bucket from its first read to its release: admission, background work and `settle`.
//!
//! Invariants: no request is served before every partition has been read, and so fenced, under this
//! attachment; without work no task sends a message.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{Either, join3, join4, select};
use hedgerow_env::{Backoff, WallTime, event};
use hedgerow_protocol::ObjectError;

use super::Holder;
use super::io::holder_gone;
use super::shared::Shared;
use crate::events::Notifications;
use crate::format::keys::{FIRST_PARTITION, Table};
use crate::format::records::{Extent, read};

/// Requests of one bucket that are served at once.
pub(super) const REQUESTS_MAX: usize = 2048;
/// The bytes that they carry.
const REQUEST_BYTES_MAX: usize = 256 << 20;
/// How long a request waits for the first read of the bucket; as long as a read of the proxy.
const LOAD_TIMEOUT: Duration = Duration::from_secs(25);
/// Pause after background work has failed.
const BACKOFF_FIRST: Duration = Duration::from_millis(250);
/// The pause doubles up to this.
const BACKOFF_MAX: Duration = Duration::from_secs(8);
pub(super) const BACKOFF: Backoff = Backoff::new(BACKOFF_FIRST, BACKOFF_MAX);

#[derive(Default)]
pub(super) struct Life {
    is_loaded: bool,
    /// It was created for a restore, which has not finished.
    is_restoring: bool,
    /// Why the bucket cannot be read, if a retry will not help.
    damage: Option<ObjectError>,
    is_closing: bool,
    is_deleted: bool,
    /// The background work has ended.
    is_stopped: bool,
    /// Requests and steps of background work.
    busy: usize,
    request_bytes: usize,
}

/// Counts a request or a step of background work until it is dropped.
pub(super) struct Busy {
    life: Shared<Life>,
    bytes: usize,
}

impl Drop for Busy {
    fn drop(&mut self) {
        self.life.signal(|life| {
            life.busy -= 1;
            life.request_bytes -= self.bytes;
            life.is_closing
        });
    }
}

impl Holder {
    pub(super) fn admit(&self, bytes: usize) -> Result<Busy, ObjectError> {
        self.life.with(|life| {
            if life.is_deleted {
                return Err(ObjectError::NoSuchBucket);
            }
            if life.is_closing || self.disk.is_lost() {
                return Err(holder_gone());
            }
            if life.busy >= REQUESTS_MAX || life.request_bytes + bytes > REQUEST_BYTES_MAX {
                return Err(ObjectError::Busy);
            }
            life.busy += 1;
            life.request_bytes += bytes;
            Ok(())
        })?;
        let life = self.life.clone();
        Ok(Busy { life, bytes })
    }

    pub(super) fn is_loaded(&self) -> bool {
        self.life.with(|life| life.is_loaded)
    }

    pub(super) fn is_restoring(&self) -> bool {
        self.life.with(|life| life.is_restoring)
    }

    pub(super) fn is_serving(&self) -> bool {
        !self.life.with(|life| life.is_closing) && !self.disk.is_lost()
    }

    /// Returns once the configuration and the totals have been read.
    pub(super) async fn loaded(&self) -> Result<(), ObjectError> {
        if self.is_loaded() {
            return Ok(());
        }
        let has_ended =
            |life: &mut Life| life.is_loaded || life.is_stopped || life.damage.is_some();
        let waiting = self.wait_until(|| self.life.with(has_ended));
        let _loaded_or_not = self.env.timeout(LOAD_TIMEOUT, waiting).await;
        self.life.with(|life| match &life.damage {
            _ if life.is_loaded => Ok(()),
            Some(damage) => Err(damage.clone()),
            None => Err(ObjectError::Unavailable(
                "the bucket's rows could not be read yet".into(),
            )),
        })
    }

    /// Lets a change begin, which holds the bucket's deletion back until the guard is dropped.
    pub(super) async fn enter(&self) -> Result<tokio::sync::RwLockReadGuard<'_, ()>, ObjectError> {
        let entered = self.gate.read().await;
        self.check_exists()?;
        Ok(entered)
    }

    fn check_exists(&self) -> Result<(), ObjectError> {
        match self.life.with(|life| life.is_deleted) {
            true => Err(ObjectError::NoSuchBucket),
            false => Ok(()),
        }
    }

    pub(super) async fn wait_until(&self, holds: impl Fn() -> bool) {
        loop {
            let changed = self.changed.notified();
            if holds() {
                return;
            }
            changed.await;
        }
    }

    /// Sleeps, unless the bucket is being released.
    pub(super) async fn pause(&self, duration: Duration) {
        let closing = self.wait_until(|| !self.is_serving());
        let _either_way = self.env.timeout(duration, closing).await;
    }

    /// Runs one step of background work, and pauses if it fails.
    pub(super) async fn step(
        &self,
        what: &str,
        backoff: &mut Backoff,
        work: impl Future<Output = Result<(), ObjectError>>,
    ) {
        self.life.with(|life| life.busy += 1);
        let life = self.life.clone();
        let _busy = Busy { life, bytes: 0 };
        match work.await {
            Err(error) if self.is_serving() => {
                let name = &self.name;
                if backoff.failures() == 0 {
                    event!(self.env, Warn, "bucket", "{name}: cannot {what}: {error}");
                }
                self.pause(backoff.next_pause()).await;
            }
            _ => backoff.reset(),
        }
    }

    /// The bucket's one long-lived task.
    pub(super) async fn run(self: Arc<Self>) {
        select(self.disk.lost(), Box::pin(self.maintain())).await;
        self.life.update(|life| {
            life.is_closing = true;
            life.is_stopped = true;
        });
        self.end_transfers();
    }

    async fn maintain(&self) {
        let mut backoff = BACKOFF;
        while !self.is_loaded() {
            let loading = async {
                self.load().await.inspect_err(|error| {
                    if matches!(error, ObjectError::Damaged(_)) {
                        self.life.update(|life| life.damage = Some(error.clone()));
                    }
                })
            };
            self.step("read its rows", &mut backoff, loading).await;
            if !self.is_serving() {
                return;
            }
        }
        (self.wait_until(|| !self.is_restoring() || !self.is_serving())).await;
        if self.is_restoring() {
            return;
        }
        if self.geometry.is_read_only {
            return self.end_idle_transfers().await;
        }
        let expiring = join3(
            self.keep_expiring(),
            self.keep_applying_rules(),
            self.keep_indexing_locks(),
        );
        let delivering = Box::pin(self.keep_delivering());
        join4(
            self.end_idle_transfers(),
            self.keep_cleaning(),
            expiring,
            delivering,
        )
        .await;
    }

    pub(super) async fn load(&self) -> Result<(), ObjectError> {
        if self.awaits_restore().await? || self.awaits_access().await? {
            (self.life).update(|life| (life.is_loaded, life.is_restoring) = (true, true));
            return Ok(());
        }
        if self.geometry.is_read_only {
            self.disk.set_read_only();
        }
        let singles = [
            Table::Config,
            Table::Cursors,
            Table::RuleScan,
            Table::Lock,
            Table::AddressFloor,
        ]
        .map(Table::prefix);
        let arenas = Table::Arena.prefix();
        let (totals, singles, arenas) = join3(
            self.read_totals(),
            self.values(FIRST_PARTITION, singles),
            self.rows(FIRST_PARTITION, &arenas, Bytes::new(), usize::MAX),
        )
        .await;
        let (totals, [config, cursors, scan, locks, floor]) = (totals?, singles?);
        let config = config.as_deref().map(read).transpose()?.unwrap_or_default();
        let config = self.config_after_rename(config).await?;
        let notifications = Notifications::of(&config)?;
        let cursors = cursors.as_deref().map(read).transpose()?;
        let scan = scan.as_deref().map(read).transpose()?;
        let floor = floor.map_or(Ok([0; 8]), |value| value[..].try_into());
        let floor = floor.map_err(|_| ObjectError::Damaged("its address floor".into()))?;
        let floor = u64::from_be_bytes(floor);
        self.load_revocations(totals.versions == 0).await?;
        let mut abandoned = Vec::new();
        for (row, value) in arenas?.rows {
            abandoned.push(Extent::of_row(&row, &value)?.range());
        }
        self.account.with(|account| account.totals = totals);
        self.load_outbox().await?;
        self.load_lock_index(locks.as_deref());
        self.set_config(config, notifications);
        if !self.geometry.is_read_only {
            self.space
                .with(|space| space.load(cursors, floor, abandoned));
            self.schedule.with(|schedule| schedule.scan = scan);
            for partition in self.geometry.all_partitions() {
                self.note_garbage(partition);
                self.note_expiry(partition, WallTime(0));
            }
        }
        (self.life).update(|life| (life.is_loaded, life.is_restoring) = (true, false));
        Ok(())
    }

    pub(super) fn is_idle(&self) -> bool {
        let has_work = self.has_transfers()
            || self.has_garbage()
            || self
                .next_due()
                .is_some_and(|due| due <= self.env.cluster_time().earliest);
        self.life.with(|life| {
            let has_begun = life.is_loaded || life.damage.is_some();
            life.is_stopped && life.busy == 0 || has_begun && life.busy == 0 && !has_work
        })
    }

    pub(super) async fn settle(&self) -> Result<Option<WallTime>, ObjectError> {
        self.life.update(|life| life.is_closing = true);
        match select(pin!(self.finish_work()), self.disk.lost()).await {
            _ if self.check_exists().is_err() => Ok(None),
            Either::Left((finished, _)) => finished.map(|()| match self.queued_events() {
                0 => self.next_due(),
                _ => Some(WallTime(0)),
            }),
            Either::Right(_) => Err(holder_gone()),
        }
    }

    async fn finish_work(&self) -> Result<(), ObjectError> {
        let is_quiet = |life: &mut Life| life.is_stopped && life.busy == 0;
        self.wait_until(|| self.life.with(is_quiet)).await;
        self.loaded().await?;
        self.end_transfers();
        self.space.with(|space| space.retire_lanes());
        self.wait_until(|| self.space.with(|space| space.is_unused()))
            .await;
        let _alone = self.gate.write().await;
        self.check_exists()?;
        while self.has_garbage() {
            self.clean().await?;
        }
        Ok(())
    }

    pub(super) async fn delete_bucket(&self) -> Result<(), ObjectError> {
        // A bucket that is in use is refused without holding its changes back.
        self.check_empty().await?;
        self.check_delivered().await?;
        let _alone = self.gate.write().await;
        self.check_exists()?;
        self.check_empty().await?;
        self.check_delivered().await?;
        match self.ledger.delete().await {
            Ok(()) => self.life.update(|life| {
                life.is_deleted = true;
                life.is_closing = true;
            }),
            Err(error) => {
                if matches!(error, ObjectError::Unknown(_)) {
                    self.disk.lose("the outcome of its deletion is unknown");
                }
                return Err(error);
            }
        }
        Ok(())
    }

    async fn check_empty(&self) -> Result<(), ObjectError> {
        let totals = self.exact_totals().await?;
        let count = |number: i64, what: &str| {
            let plural = if number == 1 { "" } else { "s" };
            Err(ObjectError::NotEmpty(format!("{number} {what}{plural}")))
        };
        match (totals.objects, totals.versions) {
            (0, 0) => Ok(()),
            (0, versions) => count(versions, "version"),
            (objects, _) => count(objects, "object"),
        }
    }
}
