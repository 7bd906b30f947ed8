//! Performs what the journal's core decides: several frames in flight, one recycling at a time.
//!
//! Invariants: a frame is reported written only after the sync that followed its write, on an open
//! file that no other frame used meanwhile; the first failure stops the journal, and so does, where
//! it is probed, a device that is silent; a closing mark follows within [`MARK_PAUSE`] of the last
//! frame.
//! Does not: decide anything.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::{Either, select};
use futures_util::stream::FuturesUnordered;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BoxFuture, DiskError, Env, Instant, OpenMode, Phase};

use super::core::Action;
use super::format::segment_path;
use super::writers::Writers;
use super::{Shared, UNPOISONED};
use crate::descriptors;

/// How long an idle journal waits before its closing mark. A few clients that make small writes leave
/// such gaps: the next frame says all that the mark would, without a sync of its own.
const MARK_PAUSE: Duration = Duration::from_millis(100);

/// A device that has answered none of the calls under way for so long, or up to a [`LOOK`] longer, has failed. Whoever
/// went on waiting would lead Raft groups in which nothing is done, and keep others from taking over. Well within the
/// 30 s that initiators wait for an answer.
pub const SILENCE_TIMEOUT: Duration = Duration::from_secs(10);
/// Between two looks at whether anything was answered. A process that was paused itself sees one of them.
const LOOK: Duration = Duration::from_secs(2);
/// So many in a row.
const LOOKS: u32 = 6;
/// The limit where the journal is not probed. No Raft group waits for such a pool, and stopping it
/// starts a rebuild, so a device gets the time for a bus reset or a path failover.
const UNPROBED_SILENCE_TIMEOUT: Duration = Duration::from_secs(60);
/// The looks that cover it.
const UNPROBED_LOOKS: u32 = 31;

/// Whether a device answers.
#[derive(Default)]
struct Watch {
    next: Option<BoxFuture<'static, ()>>,
    /// What it had answered at the last look, and for how many looks nothing more.
    answers: u64,
    silent: u32,
}

impl Watch {
    /// Waits for the next look.
    fn next(&mut self, env: &Env) -> &mut BoxFuture<'static, ()> {
        self.next.get_or_insert_with(|| env.sleep(LOOK))
    }

    /// It is time for a look; whether the device has failed.
    fn look(&mut self, answers: u64, looks: u32) -> bool {
        self.next = None;
        let is_silent = answers == self.answers;
        self.answers = answers;
        self.silent = if is_silent { self.silent + 1 } else { 0 };
        self.silent >= looks && !active(Mutant::SilentDiskAwaited)
    }
}

/// Runs until the journal stops.
pub(super) async fn run(shared: Arc<Shared>) {
    let mut running: FuturesUnordered<BoxFuture<'static, Result<(), DiskError>>> =
        FuturesUnordered::new();
    // When the closing mark is due, while one is wanted and nothing is in flight.
    let mut mark_at: Option<Instant> = None;
    let mut watch = Watch::default();
    let mut writers = None;
    loop {
        loop {
            let is_mark_due = mark_at.is_some_and(|at| shared.env.now() >= at);
            let action = shared.core().next_action(is_mark_due);
            let Some(action) = action else { break };
            mark_at = None;
            if running.is_empty() {
                watch.silent = 0;
            }
            running.push(begin(&shared, &mut writers, action));
        }
        if shared.core().is_stopped() {
            return;
        }
        let outcome = if running.is_empty() {
            if shared.core().is_mark_awaited() {
                let at = *mark_at.get_or_insert_with(|| shared.env.now() + MARK_PAUSE);
                let work = std::pin::pin!(shared.work.notified());
                select(work, shared.env.sleep_until(at)).await;
            } else {
                shared.work.notified().await;
            }
            None
        } else {
            // Completions first: they make room for what is queued.
            let work = std::pin::pin!(shared.work.notified());
            let something = select(running.next(), work);
            let (outcome, looks) = match select(something, watch.next(&shared.env)).await {
                Either::Left((Either::Left((outcome, _)), _)) => (outcome, false),
                Either::Left((Either::Right(((), _)), _)) => (None, false),
                Either::Right(((), _)) => (None, true),
            };
            let answers = shared.answers.load(Ordering::Relaxed);
            let (limit, timeout) = match shared.must_answer.load(Ordering::Relaxed) {
                true => (LOOKS, SILENCE_TIMEOUT),
                false => (UNPROBED_LOOKS, UNPROBED_SILENCE_TIMEOUT),
            };
            if looks && watch.look(answers, limit) {
                shared.stop(format!("the disk is silent for {timeout:?} or more"));
                return;
            }
            outcome
        };
        if let Some(Err(error)) = outcome {
            shared.stop(error.to_string());
            return;
        }
    }
}

/// The future that performs `action`. `current` holds the files of the segment being filled.
fn begin(
    shared: &Arc<Shared>,
    current: &mut Option<Arc<Writers>>,
    action: Action,
) -> BoxFuture<'static, Result<(), DiskError>> {
    let shared = Arc::clone(shared);
    match action {
        Action::Write {
            sequence,
            segment,
            offset,
            parts,
        } => {
            let writers = writers_of(&shared, current, segment);
            Box::pin(async move {
                shared.latency().issued(sequence, shared.env.now());
                write(&shared, &writers, offset, parts, sequence).await?;
                shared.latency().synced(sequence, shared.env.now());
                shared.is_answered();
                shared.core().written(sequence);
                shared.changed.notify_waiters();
                Ok(())
            })
        }
        Action::Recycle { from, to } => Box::pin(async move {
            recycle(&shared, from, to).await?;
            shared.core().recycled();
            shared.changed.notify_waiters();
            Ok(())
        }),
    }
}

/// Moves `current` on to `segment`. The spare files of the one before close with its last frame.
fn writers_of(shared: &Shared, current: &mut Option<Arc<Writers>>, segment: u64) -> Arc<Writers> {
    if let Some(writers) = current {
        assert!(writers.segment() <= segment, "frames are issued in order");
        if writers.segment() == segment {
            return Arc::clone(writers);
        }
    }
    let main = shared.file(segment);
    let main = main.expect("the core names available segments only");
    let path = segment_path(&shared.directory, segment);
    let is_direct = shared.config.is_direct(shared.env.tuning());
    let writers = Writers::new(segment, path, main, is_direct);
    Arc::clone(current.insert(Arc::new(writers)))
}

async fn write(
    shared: &Shared,
    writers: &Writers,
    offset: u64,
    parts: Vec<Bytes>,
    sequence: u64,
) -> Result<(), DiskError> {
    let _phase = shared.env.phase(Phase::JournalSync);
    let lease = writers.lease(&shared.env).await?;
    let file = lease.file();
    if active(Mutant::AcknowledgeBeforeSync) {
        file.write_at(offset, parts).await?;
        shared.core().written(sequence);
        shared.changed.notify_waiters();
        return file.sync().await;
    }
    let outcome = match file.write_durably(offset, parts) {
        Ok(written) => written.await,
        Err(parts) => {
            file.write_at(offset, parts).await?;
            shared.is_answered();
            file.sync().await
        }
    };
    match outcome {
        Err(_) if active(Mutant::FailedSyncRetried) => file.sync().await,
        outcome => outcome,
    }
}

/// Gives a freed file its next number. Its old frames are foreign there: they carry other
/// positions.
async fn recycle(shared: &Shared, from: u64, to: u64) -> Result<(), DiskError> {
    let _phase = shared.env.phase(Phase::Recycling);
    let disk = shared.env.disk();
    let (old, new) = (
        segment_path(&shared.directory, from),
        segment_path(&shared.directory, to),
    );
    disk.rename(&old, &new).await?;
    shared.is_answered();
    // Closed first: the two calls below need a descriptor, and this may be the only one to be had.
    shared.files.lock().expect(UNPOISONED).remove(&from);
    // Waiting for a descriptor is not silence of the device.
    let waiting = || shared.is_answered();
    let sync = || disk.sync_directory(&shared.directory);
    descriptors::retry(&shared.env, sync, waiting).await?;
    shared.is_answered();
    let open = || disk.open(&new, OpenMode::Existing);
    let file = descriptors::retry(&shared.env, open, waiting).await?;
    shared.files.lock().expect(UNPOISONED).insert(to, file);
    Ok(())
}
