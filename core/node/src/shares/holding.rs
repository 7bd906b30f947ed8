//! [`Holding`]: one share at its holder, from its attachment to its release.
//!
//! Invariants: the root knows that the share is not settled before its file system writes anything;
//! an attachment serves either the steps of a restore or files, as the root said after the attach.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use hedgerow_namespace::files::{
    FileCaches, FileCounters, FileError, FileSystem, ForwardedService,
};
use hedgerow_protocol::{
    HolderReply, RefusalKind, RestoreStep, RootAnswer, RootCommand, RootOutcome, RootQuery,
    RootRefusal, ShareCommand, ShareQuery, ShareReport, ShareUsage,
};
use hedgerow_proxy::{DiskTerms, Proxy, Traffic, VirtualDisk};

use super::endpoint::Senders;
use super::holder::{Miss, look_up};
use super::host::Host;
use super::listing::Known;
use super::{NAMES, restore, root_unavailable, unavailable};
use crate::holding::{Held, Life, Names, RELEASE_TIMEOUT, ROOT_TIMEOUT};

/// A holder gives a share up to whoever asks, once it has had no request for this long.
pub(super) const YIELD_TIME: Duration = Duration::from_secs(2);
/// Another gateway forwards to a holder that has had a request within this time, and otherwise asks
/// for the share.
const FORWARD_TIME: Duration = Duration::from_secs(10);
/// Pause before a report is repeated under the generation that follows a snapshot.
const GENERATION_PAUSE: Duration = Duration::from_millis(20);

pub(super) struct Holding {
    pub(super) life: Life<()>,
    host: Arc<Host>,
    /// `None` during a restore.
    files: Option<FileSystem>,
    reporter: Reporter,
    pub(super) senders: Arc<Senders>,
    is_deleted: AtomicBool,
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
        life: Life<()>,
        traffic: Arc<Traffic>,
        caches: FileCaches,
    ) -> Result<Self, FileError> {
        let (proxy, disk) = (&life.proxy, &life.disk);
        // After the attach: if the restore has not finished now, no file system has ever run.
        let (entry, _) = look_up(proxy, disk.id(), &disk.record().name).await?;
        let shape = entry.options.share().ok_or(FileError::Stale)?;
        entry.access_rules().map_err(unavailable)?;
        let host = Arc::new(Host::new(proxy.clone(), &entry, shape.epoch(), traffic));
        host.follow(shape.size_bytes, &DiskTerms::of(&entry));
        let reporter = Reporter {
            proxy: proxy.clone(),
            disk: disk.clone(),
            sequence: AtomicU64::new(0),
        };
        let is_read_only = entry.options.is_read_only();
        if is_read_only {
            disk.set_read_only();
        }
        let mut files = None;
        if !shape.is_restoring {
            reporter.report(reporter.recorded().await?, false).await?;
            let (env, disk, host) = (life.env.clone(), disk.clone(), Arc::clone(&host));
            files = Some(FileSystem::start(env, disk, is_read_only, host, &caches));
        }
        Ok(Self {
            life,
            host,
            files,
            reporter,
            senders: Arc::default(),
            is_deleted: AtomicBool::new(false),
        })
    }

    pub(super) fn counters(&self) -> Option<FileCounters> {
        self.files.as_ref().map(FileSystem::counters)
    }

    pub(super) fn has_had_clients(&self) -> bool {
        self.files.is_some() && self.life.used().is_some()
    }

    /// Whether clients have used it lately, or have state in it.
    pub(super) fn is_serving_clients(&self) -> bool {
        let is_kept = self.files.as_ref().is_some_and(FileSystem::is_in_use);
        (self.life.used())
            .is_some_and(|used| is_kept || self.life.env.now().since(used) < FORWARD_TIME)
    }

    pub(super) fn follow(&self, known: &Known) {
        self.host.follow(known.size_bytes, &known.terms);
        self.host.follow_redundancy(known.redundancy);
    }

    /// Counts a request; false once it is closed.
    fn enter(&self) -> bool {
        let mut state = self.life.state();
        if !state.is_closed() {
            state.used = Some(self.life.env.now());
        }
        !state.is_closed()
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
        match super::locks::list(&self.life.env, files, gateway).await {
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
        restore::apply(&self.life.disk, step, data).await
    }

    /// Closes it unless clients are using it; returns whether it is closed. Whoever asks for a share
    /// that is attached for its restore knows that to have finished, or deletes the share.
    pub(super) fn close_if_unused(&self) -> bool {
        let is_kept = self.files.as_ref().is_some_and(FileSystem::is_in_use);
        self.life.close_if(|state| {
            let used = state.used.filter(|_| self.files.is_some());
            !is_kept && used.is_none_or(|used| self.life.env.now().since(used) >= YIELD_TIME)
        })
    }

    /// The root no longer has the share: ends its attachment.
    pub(super) fn note_deleted(&self) {
        self.is_deleted.store(true, Ordering::SeqCst);
        self.life.disk.detached();
    }
}

impl Held for Holding {
    const NAMES: Names = NAMES;
    type State = ();
    type Error = FileError;
    type Miss = Miss;

    fn life(&self) -> &Life<()> {
        &self.life
    }

    /// Closes the unused share that was used longest ago.
    fn make_room(mut held: Vec<Arc<Self>>) -> Result<(), Miss> {
        held.sort_by_key(|holding| holding.life.used());
        let has_closed = held.iter().any(|holding| holding.close_if_unused());
        let text = || format!("this node holds {} shares, and all are in use", held.len());
        has_closed.then_some(()).ok_or_else(|| Miss::NotYet(text()))
    }

    /// Reports the usage while it changes.
    async fn tend(&self) {
        let mut reported = None;
        loop {
            let is_unused = self.life.tick().await;
            let Some(files) = &self.files else {
                match is_unused {
                    true => return,
                    false => continue,
                }
            };
            if files.is_lost() || (is_unused && files.is_idle()) {
                return;
            }
            files.trim_replies(self.life.env.now());
            if let Some(usage) = usage_of(files).filter(|usage| Some(*usage) != reported) {
                match self.reporter.report(usage, false).await {
                    Ok(()) => reported = Some(usage),
                    Err(FileError::Stale) => return self.note_deleted(),
                    Err(_) => reported = None,
                }
            }
        }
    }

    async fn settle(&self) -> Result<(), FileError> {
        let Some(files) = &self.files else {
            return Ok(());
        };
        // Afterwards it is idle whatever it has left to free.
        let is_settled = files.is_idle();
        let settled = self.life.env.timeout(RELEASE_TIMEOUT, files.settle()).await;
        settled.map_err(unavailable)??;
        match usage_of(files) {
            Some(usage) => self.reporter.report(usage, is_settled).await,
            None => Ok(()),
        }
    }

    fn has_figures(&self) -> bool {
        self.has_had_clients() && !self.is_deleted.load(Ordering::SeqCst)
    }
}
