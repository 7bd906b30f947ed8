//! A holder from its first read to its release: admission, loading and `settle`.
//!
//! Invariants: no request is served before the partition has been read, and so fenced, under this
//! attachment; without work no task sends a message or sets a timer.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join, select, try_join_all};
use hedgerow_env::{Backoff, BoxFuture, Env, event};
use hedgerow_protocol::TRANSACTION_ROWS_MAX;
use tokio::sync::Notify;

use super::claims::Claims;
use super::decide::state::State;
use super::disk::{ShareDisk, holder_gone};
use super::format::keys::Key;
use super::format::rows::{BLOCK_BYTES_MIN, Format, Inode, Row};
use super::holder::{Holder, LIVE, Setup};
use super::{FileCaches, FileError, FileHandle, ShareHost};

/// Requests of one share that are served at once; one with a task of its own counts twice.
const REQUESTS_MAX: usize = 4096;
/// How long a request waits for the first read of the share; as long as a read of the proxy.
const LOAD_TIMEOUT: Duration = Duration::from_secs(25);
/// Pause after background work has failed.
const BACKOFF_FIRST: Duration = Duration::from_millis(250);
/// The pause doubles up to this.
const BACKOFF_MAX: Duration = Duration::from_secs(8);
pub(super) const BACKOFF: Backoff = Backoff::new(BACKOFF_FIRST, BACKOFF_MAX);

#[derive(Default)]
pub(super) struct Life {
    /// Why the share cannot be read, if a retry will not help.
    damage: OnceLock<FileError>,
    is_closing: AtomicBool,
    is_stopped: AtomicBool,
    /// Requests and rounds of background work.
    busy: AtomicUsize,
    /// Requests, and guards that keep the share attached.
    users: AtomicUsize,
}

/// Keeps a share attached; see [`super::FileSystem::keep_attached`].
pub struct InUse(pub(super) Arc<Holder>);

impl Drop for InUse {
    fn drop(&mut self) {
        self.0.life.users.fetch_sub(1, SeqCst);
    }
}

/// Counts a request or a round of background work until it is dropped.
pub(super) struct Busy(pub(super) Arc<Holder>);

impl Drop for Busy {
    fn drop(&mut self) {
        let life = &self.0.life;
        if life.busy.fetch_sub(1, SeqCst) == 1 && life.is_closing.load(SeqCst) {
            self.0.changed.notify_waiters();
        }
    }
}

impl Holder {
    pub(super) fn start(
        env: Env,
        setup: Setup,
        disk: Box<dyn ShareDisk>,
        host: Arc<dyn ShareHost>,
        caches: &FileCaches,
    ) -> Arc<Self> {
        let holder = Arc::new(Self {
            state: Mutex::new(State::new(setup.owner(), setup.addresses.clone(), caches)),
            first_writer: disk.writer(),
            env,
            setup,
            disk,
            host,
            block_bytes: OnceLock::new(),
            life: Life::default(),
            claims: Claims::default(),
            readers: Mutex::default(),
            queued: Notify::new(),
            committed: Notify::new(),
            changed: Notify::new(),
        });
        holder.env.spawn("share", Arc::clone(&holder).run());
        holder
    }

    pub(super) fn is_loaded(&self) -> bool {
        self.block_bytes.get().is_some()
    }

    /// Whether it admits requests.
    pub(super) fn is_serving(&self) -> bool {
        !self.life.is_closing.load(SeqCst) && !self.has_ended()
    }

    /// Whether it reads and commits no more.
    pub(super) fn has_ended(&self) -> bool {
        self.life.is_stopped.load(SeqCst) || self.disk.is_lost()
    }

    /// Counts work that an admitted request goes on with in another task.
    pub(super) fn busy(self: &Arc<Self>) -> Busy {
        self.life.busy.fetch_add(1, SeqCst);
        Busy(Arc::clone(self))
    }

    fn enter(self: &Arc<Self>) -> Result<Busy, FileError> {
        // Counted first, so that `settle` either sees it or is seen by it.
        let busy = self.busy();
        self.is_serving().then_some(busy).ok_or_else(holder_gone)
    }

    /// Admits a request, once the share has been read.
    pub(super) async fn admit(self: &Arc<Self>) -> Result<(Busy, InUse), FileError> {
        let busy = (self.enter()?, self.keep_attached());
        if self.life.busy.load(SeqCst) > REQUESTS_MAX {
            return Err(FileError::Unavailable(
                "the share has too many requests".into(),
            ));
        }
        if !self.is_loaded() {
            let has_begun = || self.has_begun() || !self.is_serving();
            let _either_way = (self.env.timeout(LOAD_TIMEOUT, self.wait_until(has_begun))).await;
        }
        match self.life.damage.get() {
            _ if self.is_loaded() => Ok(busy),
            Some(damage) => Err(damage.clone()),
            None => Err(FileError::Unavailable(
                "the share could not be read yet".into(),
            )),
        }
    }

    pub(super) fn keep_attached(self: &Arc<Self>) -> InUse {
        self.life.users.fetch_add(1, SeqCst);
        InUse(Arc::clone(self))
    }

    pub(super) fn is_in_use(&self) -> bool {
        self.life.users.load(SeqCst) > 0
    }

    fn has_begun(&self) -> bool {
        self.is_loaded() || self.life.damage.get().is_some()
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

    /// Runs one round of background work, and pauses if it fails. Returns whether more may follow.
    pub(super) async fn round(
        self: &Arc<Self>,
        what: &str,
        backoff: &mut Backoff,
        work: impl Future<Output = Result<(), FileError>>,
    ) -> bool {
        let Ok(busy) = self.enter() else {
            return false;
        };
        let result = work.await;
        drop(busy);
        match result {
            Err(error) if self.is_serving() => {
                let name = &self.setup.name;
                if backoff.failures() == 0 {
                    event!(self.env, Warn, "share", "{name}: cannot {what}: {error}");
                }
                self.env.sleep(backoff.next_pause()).await;
            }
            _ => backoff.reset(),
        }
        true
    }

    /// The share's one long-lived task.
    async fn run(self: Arc<Self>) {
        let working = join(self.keep_committing(), self.maintain());
        let stopped = self.wait_until(|| self.life.is_stopped.load(SeqCst));
        select(select(self.disk.lost(), pin!(stopped)), Box::pin(working)).await;
        self.stop();
    }

    fn stop(&self) {
        self.life.is_stopped.store(true, SeqCst);
        self.changed.notify_waiters();
        self.committed.notify_waiters();
    }

    async fn maintain(self: &Arc<Self>) {
        let mut backoff = BACKOFF;
        while !self.is_loaded() {
            let loading = async {
                let result = self.load().await;
                if let Err(error @ FileError::Damaged(_)) = &result {
                    self.life.damage.get_or_init(|| error.clone());
                }
                self.changed.notify_waiters();
                result
            };
            if !self.round("read its rows", &mut backoff, loading).await {
                return;
            }
        }
        if !self.setup.is_read_only {
            self.do_chores().await;
        }
    }

    async fn load(&self) -> Result<(), FileError> {
        let keys = [Key::Format, Key::Counters];
        let singles = keys.into_iter().zip(self.get(LIVE, &keys).await?);
        let mut rows: Vec<_> = singles.filter_map(|(key, row)| Some((key, row?))).collect();
        match rows.first() {
            Some((_, Row::Format(format))) => {
                self.check_format(format)?;
                rows.extend(self.read_tables().await?);
            }
            Some(_) => return Err(FileError::Damaged("the share's format is missing".into())),
            None if self.setup.is_read_only => {}
            None => rows.push((Key::Format, self.format().await?)),
        }
        let (mut state, now) = (self.state(), self.env.now());
        for (key, row) in rows {
            state.inherit(key, row, now);
        }
        // Their clients may yet open them again; `do_chores` ends these holds.
        let kept = state.orphans.iter().filter(|(_, orphan)| orphan.is_kept);
        state.inherited_holds = kept.map(|(number, _)| *number).collect();
        state.holds = (state.inherited_holds.iter().map(|number| (*number, 1))).collect();
        self.block_bytes.get_or_init(|| state.format.block_bytes);
        Ok(())
    }

    fn check_format(&self, format: &Format) -> Result<(), FileError> {
        let (own, disk) = (format.block_bytes, self.setup.block_bytes);
        match own.is_multiple_of(disk) {
            true => Ok(()),
            false => Err(FileError::Damaged(format!(
                "the share has blocks of {own} bytes, but its disk has blocks of {disk}"
            ))),
        }
    }

    /// Reads the tables that are kept in memory, and removes the records of other disks and epochs.
    async fn read_tables(&self) -> Result<Vec<(Key, Row)>, FileError> {
        let mut scans = Vec::new();
        for table in [Key::OPEN, Key::ORPHANS, Key::REPLIES, Key::RECORDS] {
            let bounds = (Bytes::from_static(table), Bytes::new());
            scans.push(self.scan(LIVE, bounds, usize::MAX));
        }
        let rows: Vec<_> = try_join_all(scans).await?.into_iter().flatten().collect();
        let mut foreign = Vec::new();
        for (key, row) in rows.iter().filter(|_| !self.setup.is_read_only) {
            if matches!(row, Row::Record(record) if record.share != self.setup.owner()) {
                foreign.push((*key, None));
            }
        }
        for some in foreign.chunks(TRANSACTION_ROWS_MAX) {
            self.commit(some.iter().cloned().collect()).await?;
        }
        Ok(rows)
    }

    /// Makes an empty disk a share.
    async fn format(&self) -> Result<Row, FileError> {
        let format = Row::Format(Format {
            block_bytes: self.setup.block_bytes.max(BLOCK_BYTES_MIN),
            salt: self.env.secret(32).try_into().expect("so many bytes"),
            ..Format::default()
        });
        let root = Row::Inode(Inode::root(self.env.wall().0.saturating_mul(1_000_000)));
        let rows = BTreeMap::from([
            (Key::Format, Some(Arc::new(format.clone()))),
            (Key::Inode(FileHandle::ROOT_INODE), Some(Arc::new(root))),
        ]);
        self.commit(rows).await.map(|()| format)
    }

    pub(super) fn is_idle(&self) -> bool {
        let state = self.state();
        let has_work = state.latest() > state.durable
            || !state.open.is_empty()
            || !state.overwriting.is_empty()
            || !state.orphans.is_empty();
        let is_done = self.has_begun() && (self.setup.is_read_only || !has_work);
        let is_unused = is_done && !self.is_in_use();
        self.life.busy.load(SeqCst) == 0 && (is_unused || self.has_ended())
    }

    #[inline(never)]
    pub(super) fn settle(&self) -> BoxFuture<'_, Result<(), FileError>> {
        Box::pin(async move {
            self.life.is_closing.store(true, SeqCst);
            self.changed.notify_waiters();
            (self.wait_until(|| self.life.busy.load(SeqCst) == 0 || self.has_ended())).await;
            let mut retired = Ok(());
            if !self.setup.is_read_only {
                retired = self.retire(Duration::ZERO).await;
            }
            let latest = self.state().latest();
            self.queued.notify_one();
            let committed = self.durable(latest).await;
            self.stop();
            committed.and(retired)
        })
    }
}
