//! [`Holding`]: one share at its holder, from its attachment to its release.
//!
//! Invariants: the root knows that the share is not settled before its file system writes anything;
//! an attachment serves either the steps of a restore or files, as the root said after the attach;
//! once the holding closes it admits nothing, and its attachment is never used by another.

use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::select;
use hedgerow_env::{Env, Instant, event};
use hedgerow_namespace::files::{
    FileCaches, FileCounters, FileError, FileSystem, ForwardedService,
};
use hedgerow_protocol::{
    HolderReply, RefusalKind, RestoreStep, RootAnswer, RootCommand, RootOutcome, RootQuery,
    RootRefusal, ShareCommand, ShareQuery, ShareReport, ShareUsage,
};
use hedgerow_proxy::{Proxy, Traffic, VirtualDisk};
use tokio::sync::Notify;

use super::endpoint::Senders;
use super::holder::look_up;
use super::host::Host;
use super::listing::Known;
use super::{ROOT_TIMEOUT, restore, root_unavailable, unavailable};

/// A holder gives a share up to whoever asks, once it has had no request for this long.
pub(super) const YIELD_TIME: Duration = Duration::from_secs(2);
/// Another gateway forwards to a holder that has had a request within this time, and otherwise asks
/// for the share.
const FORWARD_TIME: Duration = Duration::from_secs(10);
/// Usage is reported this often while it changes.
const TICK: Duration = Duration::from_secs(2);
/// A share stays attached this long after its last request, and so keeps its caches.
const IDLE_TIME: Duration = Duration::from_secs(30);
/// How long settling, and then detaching, may take. A later visit does what is left.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(8);
/// Pause before a report is repeated under the generation that follows a snapshot.
const GENERATION_PAUSE: Duration = Duration::from_millis(20);

#[derive(Default)]
struct State {
    /// When a client or a restore last asked for it. `None` if there were only visits.
    used: Option<Instant>,
    is_closed: bool,
    is_deleted: bool,
    has_ended: bool,
}

pub(super) struct Holding {
    env: Env,
    proxy: Proxy,
    disk: VirtualDisk,
    host: Arc<Host>,
    /// `None` during a restore.
    files: Option<FileSystem>,
    reporter: Reporter,
    pub(super) senders: Arc<Senders>,
    state: Mutex<State>,
    /// Rung when it closes and when it ends.
    changed: Notify,
}

/// Tells the root of one attachment's usage.
struct Reporter {
    proxy: Proxy,
    disk: VirtualDisk,
    sequence: AtomicU64,
}

impl Reporter {
    /// The usage that the root has.
    async fn recorded(&self) -> Result<ShareUsage, FileError> {
        let query = RootQuery::Shares(ShareQuery::Of(vec![self.disk.id()]));
        let answer = self.proxy.groups().root_query(query, ROOT_TIMEOUT).await;
        match answer.map_err(|error| root_unavailable(&error))? {
            RootAnswer::Shares(found) => Ok(found.first().ok_or(FileError::Stale)?.usage),
            _ => Err(unavailable("unexpected answer of the root")),
        }
    }

    /// A snapshot raises the generation, so a report that is refused for that is made under the next.
    async fn report(&self, usage: ShareUsage, is_settled: bool) -> Result<(), FileError> {
        let (env, disk) = (self.proxy.env(), &self.disk);
        let give_up = env.now() + ROOT_TIMEOUT;
        while !disk.is_lost() && env.now() < give_up {
            let generation = disk.generation();
            let command = RootCommand::Shares(ShareCommand::Report(ShareReport {
                disk: disk.id(),
                generation,
                sequence: self.sequence.fetch_add(1, Ordering::SeqCst) + 1,
                usage,
                is_settled,
            }));
            let outcome = self.proxy.groups().root_command(command, ROOT_TIMEOUT);
            match outcome.await.map_err(|error| root_unavailable(&error))? {
                RootOutcome::Refused(RootRefusal::NoSuchDisk { .. }) => {
                    return Err(FileError::Stale);
                }
                RootOutcome::Refused(RootRefusal::Coded {
                    kind: RefusalKind::CHANGED,
                    ..
                }) => {}
                RootOutcome::Refused(refusal) => return Err(unavailable(refusal)),
                _ => return Ok(()),
            }
            while disk.generation() == generation && !disk.is_lost() && env.now() < give_up {
                env.sleep(GENERATION_PAUSE).await;
            }
        }
        Err(unavailable("the share's holder is changing"))
    }
}

fn usage_of(files: &FileSystem) -> Option<ShareUsage> {
    files.usage().map(|usage| ShareUsage {
        used_bytes: usage.used_bytes,
        files: usage.files,
    })
}

impl Holding {
    /// Begins to serve a share that has just been attached.
    pub(super) async fn start(
        proxy: &Proxy,
        disk: &VirtualDisk,
        traffic: Arc<Traffic>,
        caches: &FileCaches,
    ) -> Result<Arc<Self>, FileError> {
        // After the attach: if the restore has not finished now, no file system has ever run.
        let (entry, _) = look_up(proxy, disk.id(), &disk.record().name).await?;
        let shape = entry.options.share().ok_or(FileError::Stale)?;
        let rules = entry.access_rules().map_err(unavailable)?;
        let host = Arc::new(Host::new(proxy.clone(), &entry, shape.epoch(), traffic));
        host.follow(shape.size_bytes, rules.qos);
        let reporter = Reporter {
            proxy: proxy.clone(),
            disk: disk.clone(),
            sequence: AtomicU64::new(0),
        };
        let (env, is_read_only) = (proxy.env().clone(), entry.options.is_read_only());
        if is_read_only {
            disk.set_read_only();
        }
        let mut files = None;
        if !shape.is_restoring {
            reporter.report(reporter.recorded().await?, false).await?;
            let (env, disk, host) = (env.clone(), disk.clone(), Arc::clone(&host));
            files = Some(FileSystem::start(env, disk, is_read_only, host, caches));
        }
        Ok(Arc::new(Self {
            env,
            proxy: proxy.clone(),
            disk: disk.clone(),
            host,
            files,
            reporter,
            senders: Arc::default(),
            state: Mutex::default(),
            changed: Notify::new(),
        }))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic under this lock")
    }

    async fn wait_for(&self, holds: impl Fn(&State) -> bool) {
        loop {
            let changed = self.changed.notified();
            if holds(&self.state()) {
                return;
            }
            changed.await;
        }
    }

    pub(super) fn disk(&self) -> &VirtualDisk {
        &self.disk
    }

    pub(super) fn counters(&self) -> Option<FileCounters> {
        self.files.as_ref().map(FileSystem::counters)
    }

    pub(super) fn used(&self) -> Option<Instant> {
        self.state().used
    }

    pub(super) fn has_had_clients(&self) -> bool {
        self.files.is_some() && self.used().is_some()
    }

    /// Whether clients have used it lately, or have state in it.
    pub(super) fn is_serving_clients(&self) -> bool {
        let is_kept = self.files.as_ref().is_some_and(FileSystem::is_in_use);
        (self.used()).is_some_and(|used| is_kept || self.env.now().since(used) < FORWARD_TIME)
    }

    /// Whether clients have used it, and it may still exist.
    pub(super) fn has_figures(&self) -> bool {
        self.has_had_clients() && !self.state().is_deleted
    }

    pub(super) fn follow(&self, known: &Known) {
        self.host.follow(known.size_bytes, known.qos);
        self.host.follow_redundancy(known.redundancy);
    }

    /// Counts a request; false once it is closed.
    fn enter(&self) -> bool {
        let mut state = self.state();
        if !state.is_closed {
            state.used = Some(self.env.now());
        }
        !state.is_closed
    }

    /// Its file system, for one request of a client.
    pub(super) fn for_client(&self) -> Option<FileSystem> {
        let files = self.files.as_ref().filter(|files| !files.is_lost())?;
        self.enter().then(|| files.clone())
    }

    /// Has the file system read its totals and find what is left to free.
    pub(super) async fn visit(&self) -> HolderReply {
        let Some(files) = &self.files else {
            return HolderReply::TryAgain("it is still attached for its restore".into());
        };
        match files.statistics().await {
            Ok(_) => HolderReply::Done,
            Err(error) => HolderReply::TryAgain(error.to_string()),
        }
    }

    pub(super) async fn locks(&self, gateway: Option<Arc<dyn ForwardedService>>) -> HolderReply {
        let Some(files) = &self.files else {
            return HolderReply::Refused("it is being restored".into());
        };
        match super::locks::list(&self.env, files, gateway).await {
            Ok(locks) => HolderReply::Locks(locks),
            Err(error) => HolderReply::TryAgain(error.to_string()),
        }
    }

    pub(super) async fn restore(&self, step: RestoreStep, data: Bytes) -> HolderReply {
        if self.files.is_some() {
            return HolderReply::Refused("it is not being restored".into());
        }
        if !self.enter() {
            return HolderReply::TryAgain("it is being released".into());
        }
        restore::apply(&self.disk, step, data).await
    }

    pub(super) fn is_closed(&self) -> bool {
        self.state().is_closed
    }

    /// Admits no more requests, and has the share released.
    pub(super) fn close(&self) {
        self.state().is_closed = true;
        self.changed.notify_waiters();
    }

    /// Closes it unless clients are using it; returns whether it is closed. Whoever asks for a share
    /// that is attached for its restore knows that to have finished, or deletes the share.
    pub(super) fn close_if_unused(&self) -> bool {
        let is_kept = self.files.as_ref().is_some_and(FileSystem::is_in_use);
        let mut state = self.state();
        let used = state.used.filter(|_| self.files.is_some());
        if !is_kept && used.is_none_or(|used| self.env.now().since(used) >= YIELD_TIME) {
            state.is_closed = true;
            self.changed.notify_waiters();
        }
        state.is_closed
    }

    /// The root no longer has the share: ends its attachment.
    pub(super) fn note_deleted(&self) {
        self.state().is_deleted = true;
        self.disk.detached();
    }

    pub(super) fn end(&self) {
        self.state().has_ended = true;
        self.changed.notify_waiters();
    }

    pub(super) async fn ended(&self) {
        self.wait_for(|state| state.has_ended).await;
    }

    /// Keeps the share until it is idle, closed or lost. The attachment has ended when this returns;
    /// the result is whether the root has confirmed that.
    pub(super) async fn run(&self) -> bool {
        {
            let closed = pin!(self.wait_for(|state| state.is_closed));
            let (lost, tending) = (pin!(self.disk.lost()), pin!(self.tend()));
            select(select(lost, closed), tending).await;
        }
        self.close();
        if self.disk.is_lost() {
            return false;
        }
        if let Some(files) = &self.files
            && let Err(error) = self.settle(files).await
        {
            let name = &self.disk.record().name;
            event!(self.env, Info, "shares", "{name}: not settled: {error}");
        }
        let detached = self.proxy.detach(&self.disk);
        let detached = self.env.timeout(RELEASE_TIMEOUT, detached).await;
        self.disk.lose("it was not released in time");
        matches!(detached, Ok(Ok(())))
    }

    async fn settle(&self, files: &FileSystem) -> Result<(), FileError> {
        // Afterwards it is idle whatever it has left to free.
        let is_settled = files.is_idle();
        let settled = self.env.timeout(RELEASE_TIMEOUT, files.settle()).await;
        settled.map_err(unavailable)??;
        match usage_of(files) {
            Some(usage) => self.reporter.report(usage, is_settled).await,
            None => Ok(()),
        }
    }

    /// Reports the usage. Returns when the share is to be released.
    async fn tend(&self) {
        let mut reported = None;
        loop {
            self.env.sleep(TICK).await;
            let is_old = |used| self.env.now().since(used) >= IDLE_TIME;
            let is_unused = self.used().is_none_or(is_old);
            let Some(files) = &self.files else {
                match is_unused {
                    true => return,
                    false => continue,
                }
            };
            if files.is_lost() || (is_unused && files.is_idle()) {
                return;
            }
            if let Some(usage) = usage_of(files).filter(|usage| Some(*usage) != reported) {
                match self.reporter.report(usage, false).await {
                    Ok(()) => reported = Some(usage),
                    Err(FileError::Stale) => return self.note_deleted(),
                    Err(_) => reported = None,
                }
            }
        }
    }
}
