//! Keeps the pool's own record of how far its journal on another device has come, so that an old
//! image of that device is refused.
//!
//! These writes also stand in for the journal's as a probe of the pool's disk: one that fails or
//! hangs stops the pool, and their latency is reported.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use hedgerow_env::{AbortOnDrop, Instant, event};

use super::Placed;
use super::binding::Binding;
use crate::journal::Journal;
use crate::store::{Inner, Store};
use crate::superblock::{Superblock, SuperblockError};

/// Between two updates while the journal advances. Each costs the HDD two syncs.
const PERIOD: Duration = Duration::from_secs(1);
/// Between two updates while it does not.
const IDLE_PERIOD: Duration = Duration::from_secs(10);
/// An update waits behind the pool's other I/O, so it gets longer than a frame of the journal.
const HANG_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Copy, Default)]
struct Timing {
    last: Option<Duration>,
    began: Option<Instant>,
}

/// The place of an open store's journal.
pub(crate) struct Witness {
    directory: Option<String>,
    problem: Option<String>,
    may_be_old: AtomicBool,
    timing: Mutex<Timing>,
}

impl Witness {
    /// Records that `journal` is in use. Nothing of this start may be acknowledged before.
    pub(crate) async fn begin(
        placed: Placed,
        superblock: &Superblock,
        journal: &Journal,
    ) -> Result<Self, SuperblockError> {
        if placed.directory.is_some() {
            let reached = journal.reported().0;
            Binding::update(superblock, move |binding| {
                (binding.reached, binding.is_open) = (binding.reached.max(reached), true);
            })
            .await?;
        }
        Ok(Self {
            directory: placed.directory,
            problem: placed.problem,
            may_be_old: AtomicBool::new(placed.may_be_old),
            timing: Mutex::default(),
        })
    }

    pub(crate) fn is_outside(&self) -> bool {
        self.directory.is_some()
    }

    fn timing(&self) -> MutexGuard<'_, Timing> {
        self.timing.lock().expect("no panic under this lock")
    }
}

pub(crate) fn start(inner: &Arc<Inner>) -> Option<AbortOnDrop> {
    inner.witness.is_outside().then(|| {
        let task = inner.env.spawn("journal-witness", run(Arc::clone(inner)));
        task.abort_on_drop()
    })
}

async fn run(inner: Arc<Inner>) {
    let (env, journal) = (&inner.env, &inner.journal);
    let (mut recorded, mut recorded_at) = (journal.reported(), env.now());
    loop {
        env.sleep(PERIOD).await;
        if journal.is_stopped().is_some() {
            return;
        }
        let (reached, now) = (journal.reported(), env.now());
        if reached == recorded && now.since(recorded_at) < IDLE_PERIOD {
            continue;
        }
        (recorded, recorded_at) = (reached, now);
        inner.witness.timing().began = Some(now);
        let update = Binding::update(&inner.superblock, move |binding| {
            binding.reached = binding.reached.max(reached.0);
        });
        match env.timeout(HANG_TIMEOUT, update).await {
            Ok(Ok(_)) => {}
            Ok(Err(error)) => return journal.stop(&error.to_string()),
            Err(_) => {
                let (pool, seconds) = (&inner.directory, HANG_TIMEOUT.as_secs());
                return journal.stop(&format!("{pool}: the disk did not answer for {seconds} s"));
            }
        }
        *inner.witness.timing() = Timing {
            last: Some(env.now().since(now)),
            began: None,
        };
    }
}

/// Records where a journal that was closed in order has ended.
pub(crate) async fn close(inner: &Inner) {
    let stopped = inner.journal.is_stopped();
    if !inner.witness.is_outside() || stopped.is_none_or(|stopped| !stopped.is_clean) {
        return;
    }
    let reached = inner.journal.reported().0;
    // A comparison that has not ended begins again at the next start.
    let is_open = inner.witness.may_be_old.load(Ordering::SeqCst);
    let update = Binding::update(&inner.superblock, move |binding| {
        (binding.reached, binding.is_open) = (binding.reached.max(reached), is_open);
    });
    if let Ok(Err(error)) = inner.env.timeout(HANG_TIMEOUT, update).await {
        event!(inner.env, Warn, "disk", "{}: {error}", inner.directory);
    }
}

impl Store {
    /// The configured directory that has the journal; `None` if it is in the pool.
    #[must_use]
    pub fn journal_directory(&self) -> Option<&str> {
        self.inner.witness.directory.as_deref()
    }

    /// Why the journal is not where the store was asked to keep it.
    #[must_use]
    pub fn journal_problem(&self) -> Option<&str> {
        self.inner.witness.problem.as_deref()
    }

    /// Whether an image of the journal's device from the last second before a crash may have been
    /// restored. Whoever has a list of what should be here compares it.
    #[must_use]
    pub fn journal_may_be_old(&self) -> bool {
        self.inner.witness.may_be_old.load(Ordering::SeqCst)
    }

    /// The comparison that [`Store::journal_may_be_old`] asks for has ended.
    pub fn trust_journal(&self) {
        self.inner.witness.may_be_old.store(false, Ordering::SeqCst);
    }

    /// How long a sync takes on the slower of the store's devices. `None` if it is not known.
    #[must_use]
    pub fn sync_latency(&self) -> Option<Duration> {
        let timing = *self.inner.witness.timing();
        let waiting = timing.began.map(|began| self.inner.env.now().since(began));
        let own = timing.last.max(waiting).map(|both_copies| both_copies / 2);
        self.inner.journal.sync_latency().max(own)
    }
}
