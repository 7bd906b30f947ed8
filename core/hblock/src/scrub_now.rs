//! An operator's scrub: one pass over a store's structures and blobs at the background rate, and the repairs
//! that follow.
//!
//! Invariants: a pass checks every blob that was stored before it began and is still there, and no
//! later one, so it ends under any load; a copy counts as repaired only after it was read back.
//! Does not: repair by itself (it waits for `repair`), or check Raft logs and Pages' state.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use hedgerow_disk::StructureCursor;
use hedgerow_env::{BlobName, Knob, event};
use hedgerow_protocol::{FETCH_NAMES_MAX, ScrubAction, ScrubProgress};
use tokio::sync::Notify;

use crate::background::Direction;
use crate::context::Context;
use crate::fetch::{READS_IN_FLIGHT, first_step};
use crate::holdings::Comparison;
use crate::local::LocalStore;
use crate::ports::StoreFault;
use crate::scrub::STRETCH_BYTES;
use crate::scrub_job::ScrubJob;

/// Names listed at a time.
const PAGE_NAMES: usize = 1024;
/// Pause after each page, so that a run of names that are skipped does not hold the thread.
const PAGE_PAUSE: Duration = Duration::from_millis(1);
/// Pause after the store could not read its index.
const LIST_RETRY_PAUSE: Duration = Duration::from_secs(1);
/// With so many repairs outstanding the pass waits for them: the repair queue is bounded.
const REPAIRING_MAX: usize = 1024;
/// Failed repairs of a copy, over about 3.5 s, after which it is reported as not repaired. The
/// repair queue goes on trying.
const REPAIR_ATTEMPTS: u32 = 3;
/// How often a pass looks whether a repair has ended.
const REPAIR_POLL: Duration = Duration::from_millis(50);

/// Scrubs one store on request.
pub(crate) struct Scrubber {
    context: Arc<Context>,
    local: Arc<LocalStore>,
    job: Mutex<ScrubJob>,
    requested: Notify,
}

/// A pass ends early: a later request replaced it, or the store stopped.
struct Interrupted;

impl Scrubber {
    pub(crate) fn new(context: Arc<Context>, local: Arc<LocalStore>) -> Arc<Self> {
        Arc::new(Self {
            context,
            local,
            job: Mutex::default(),
            requested: Notify::new(),
        })
    }

    /// Performs `action`, and reports the scrub that covers it.
    pub(crate) fn answer(&self, action: ScrubAction) -> Option<ScrubProgress> {
        let blobs = self.local.store().usage().blobs;
        let mut job = self.job.lock().expect("no panic under this lock");
        if let ScrubAction::Start { nonce } = action
            && job.request(nonce, self.context.env.wall(), blobs)
        {
            self.requested.notify_one();
        }
        job.report(action)
    }

    /// Runs the passes that are asked for, for as long as the task lives.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut last = 0;
        loop {
            self.requested.notified().await;
            let pass = self.job.lock().expect("no panic under this lock").pass();
            if std::mem::replace(&mut last, pass) != pass && self.pass(pass).await.is_ok() {
                let (env, store) = (&self.context.env, self.local.id());
                event!(env, Info, "hblock", "{store}: scrub finished");
            }
        }
    }

    /// Acts on the job, unless `pass` no longer counts.
    fn update<T>(&self, pass: u64, act: impl FnOnce(&mut ScrubJob) -> T) -> Result<T, Interrupted> {
        let is_stopped = self.local.stopped().is_some();
        let mut job = self.job.lock().expect("no panic under this lock");
        if is_stopped || job.pass() != pass {
            return Err(Interrupted);
        }
        Ok(act(&mut job))
    }

    async fn pass(&self, pass: u64) -> Result<(), Interrupted> {
        let store = self.local.store();
        let mark = store.write_mark();
        // A copy that is known to be lost altogether has no name in the store.
        let mut lost = Vec::new();
        for name in self.local.with_wounds(|queue| queue.names()) {
            if store.read_header(name).await == Err(StoreFault::Missing) {
                lost.push(name);
            }
        }
        self.queue_repairs(&lost);
        self.update(pass, |job| job.found(lost))?;
        // Structures first: their repair moves blobs, and marks the damaged ones that it meets.
        let mut unrepaired = self.check_structures(pass).await?;
        let mut after = None;
        loop {
            let Ok(listed) = store.list(after, Knob::NamesPage.of(PAGE_NAMES)).await else {
                self.context.env.sleep(LIST_RETRY_PAUSE).await;
                self.update(pass, |_| ())?;
                continue;
            };
            let Some(last) = listed.last() else { break };
            after = Some(*last);
            let mut names = Vec::with_capacity(listed.len());
            for name in listed {
                // Brings the entry into memory, so that the next call does not block.
                let _header = store.read_header(name).await;
                names.extend(store.was_put_before(name, mark).then_some(name));
            }
            let mut rest = &names[..];
            while !rest.is_empty() {
                let next = &rest[..rest.len().min(FETCH_NAMES_MAX)];
                let (step, bytes) = first_step(store.as_ref(), next).await;
                rest = &rest[step.len()..];
                self.check(pass, step, bytes).await?;
            }
            self.context.env.sleep(PAGE_PAUSE).await;
        }
        let mut comparison = Comparison::new(&self.context);
        while let Some(missing) = comparison.next(&self.context, &self.local).await {
            self.repair(pass, missing).await?;
        }
        self.await_repairs(pass).await?;
        if unrepaired > 0 {
            // A segment cannot be replaced before its damaged blobs are repaired.
            let before = self.update(pass, |job| job.repaired())?;
            let still_unrepaired = self.check_structures(pass).await?;
            self.update(pass, |job| {
                let counted = still_unrepaired + job.repaired() - before;
                job.settled_structures(unrepaired.saturating_sub(counted), 0);
            })?;
            unrepaired = still_unrepaired;
        }
        self.update(pass, |job| {
            job.settled_structures(0, unrepaired);
            job.finish();
        })
    }

    /// Has the store check and repair its own structures. Counts the repaired ones, and returns the number of the others.
    async fn check_structures(&self, pass: u64) -> Result<u64, Interrupted> {
        let (store, background) = (self.local.store(), &self.context.background);
        let (mut next, mut unrepaired) = (Some(StructureCursor::default()), 0);
        // How much a stretch reads is known only afterwards, so each step pays for the one before.
        let mut read_bytes = 0;
        while let Some(from) = next {
            let step = background.step(Direction::Local, read_bytes, false).await;
            let checked = store.scrub_structures(from, STRETCH_BYTES).await;
            drop(step);
            let report = checked.map_err(|fault| {
                self.local.refusal(fault);
                Interrupted
            })?;
            self.update(pass, |job| job.settled_structures(report.repaired, 0))?;
            unrepaired += report.unrepaired;
            (next, read_bytes) = (report.next, report.bytes);
        }
        Ok(unrepaired)
    }

    /// One step of background work.
    async fn check(&self, pass: u64, names: &[BlobName], bytes: u64) -> Result<(), Interrupted> {
        let background = &self.context.background;
        let step = background.step(Direction::Local, bytes, false).await;
        let verify = |name| async move { self.is_damaged(name).await.then_some(name) };
        let verified = stream::iter(names.to_vec()).map(verify);
        let verified: Vec<_> = verified.buffered(READS_IN_FLIGHT).collect().await;
        drop(step);
        let damaged: Vec<BlobName> = verified.into_iter().flatten().collect();
        self.update(pass, |job| job.checked(names.len(), bytes))?;
        self.repair(pass, damaged).await
    }

    /// Counts copies as damaged, and queues their repairs.
    async fn repair(&self, pass: u64, damaged: Vec<BlobName>) -> Result<(), Interrupted> {
        self.queue_repairs(&damaged);
        let repairing = self.update(pass, |job| {
            job.found(damaged);
            job.repairing().len()
        })?;
        if repairing >= REPAIRING_MAX {
            self.await_repairs(pass).await?;
        }
        Ok(())
    }

    async fn is_damaged(&self, name: BlobName) -> bool {
        match self.local.store().scrub_blob(name).await {
            Ok(()) | Err(StoreFault::Missing) => false,
            Err(fault) => {
                // Notes a store that has stopped. A copy that was not read is never taken as sound.
                self.local.refusal(fault);
                true
            }
        }
    }

    fn queue_repairs(&self, names: &[BlobName]) {
        let now = self.context.env.now();
        for name in names {
            self.local.wound(*name);
            self.local.with_wounds(|queue| queue.retry_now(now, *name));
            self.local.wake_repair();
        }
    }

    /// Waits until every copy that was found damaged is repaired or given up on.
    async fn await_repairs(&self, pass: u64) -> Result<(), Interrupted> {
        while let Some(name) = self.update(pass, |job| job.repairing().first().copied())? {
            let repaired = match self.local.with_wounds(|queue| queue.attempts(name)) {
                None => !self.is_damaged(name).await,
                // The count includes the attempt that may be running.
                Some(attempts) if attempts > REPAIR_ATTEMPTS => false,
                Some(_) => {
                    self.context.env.sleep(REPAIR_POLL).await;
                    continue;
                }
            };
            if !repaired {
                let (env, store) = (&self.context.env, self.local.id());
                event!(
                    env,
                    Warn,
                    "hblock",
                    "{store}: scrub could not repair {name}"
                );
            }
            self.update(pass, |job| job.settled(name, repaired))?;
        }
        Ok(())
    }
}
