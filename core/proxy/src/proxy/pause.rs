//! Pausing a disk's writes while a snapshot of it is taken.
//!
//! Invariants: *paused* is answered only when every write and move of the term has a known outcome
//! and no earlier holder can commit; from then on writes wait until the attachment has a new term or
//! has ended; a pause runs in a task of its own and ends without its requester; a nonce that is
//! remembered pauses at most once.
//! Does not: stop reads, or learn whether the snapshot was taken.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::{Either, select};
use hedgerow_env::VirtualDiskId;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_protocol::{HolderReply, PAUSE_MS_MAX};
use tokio::sync::Notify;

use super::Proxy;
use super::holder::Hold;
use crate::attachment::{PausedWrites, VirtualDisk};

/// How long a pause lasts without a resume.
const PAUSE_MAX: Duration = Duration::from_millis(PAUSE_MS_MAX);
/// How long a pause waits for the writes under way. Later writes already queue behind it, and the
/// other disks of a consistency group stay paused for only twice as long.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(PAUSE_MS_MAX / 2);
/// How long the answer to a resume waits for the root; an election ends within it.
const RESUME_TIMEOUT: Duration = Duration::from_secs(3);
/// Nonces remembered: those of many consistency groups at once. A request that is delayed past as
/// many others pauses its disk for [`PAUSE_MAX`], which is safe.
const PAUSES_REMEMBERED: usize = 1024;

#[derive(Default)]
struct PauseProgress {
    reply: Option<HolderReply>,
    is_resumed: bool,
    has_ended: bool,
}

/// One pause, shared by its task and by every request that names it.
#[derive(Default)]
struct Pause {
    progress: Mutex<PauseProgress>,
    changed: Notify,
}

impl Pause {
    fn update(&self, change: impl FnOnce(&mut PauseProgress)) {
        change(&mut self.progress.lock().expect("no panic under this lock"));
        self.changed.notify_waiters();
    }

    async fn wait_for<T>(&self, look: impl Fn(&PauseProgress) -> Option<T>) -> T {
        loop {
            let changed = self.changed.notified();
            if let Some(found) = look(&self.progress.lock().expect("no panic under this lock")) {
                return found;
            }
            changed.await;
        }
    }

    async fn resumed(&self) {
        self.wait_for(|progress| progress.is_resumed.then_some(()))
            .await;
    }

    /// Ends a pause that stopped nothing.
    fn fail(&self, reply: HolderReply) {
        self.update(|progress| {
            progress.reply = Some(reply);
            progress.has_ended = true;
        });
    }
}

/// A disk and a nonce.
type PauseId = (VirtualDiskId, u64);

/// The recent pauses of a proxy, oldest first.
#[derive(Default)]
pub(crate) struct Pauses(Mutex<VecDeque<(PauseId, Arc<Pause>)>>);

impl Pauses {
    fn recent(&self) -> MutexGuard<'_, VecDeque<(PauseId, Arc<Pause>)>> {
        self.0.lock().expect("no panic under this lock")
    }

    /// The pause `id`, and whether it is new.
    fn named(&self, id: PauseId) -> (Arc<Pause>, bool) {
        let mut recent = self.recent();
        if let Some((_, known)) = recent.iter().rev().find(|(known, _)| *known == id) {
            return (Arc::clone(known), false);
        }
        if recent.len() == PAUSES_REMEMBERED {
            recent.pop_front();
        }
        let pause = Arc::<Pause>::default();
        recent.push_back((id, Arc::clone(&pause)));
        (pause, true)
    }

    /// Ends every pause, for a clean stop.
    pub(crate) fn resume_all(&self) {
        for (_, pause) in self.recent().iter() {
            pause.update(|progress| progress.is_resumed = true);
        }
    }
}

fn try_again(reason: &str) -> HolderReply {
    HolderReply::TryAgain(reason.to_owned())
}

fn resumed_early() -> HolderReply {
    try_again("the pause was ended before it began")
}

impl Proxy {
    pub(super) async fn pause(&self, hold: Hold, nonce: u64) -> HolderReply {
        let (pause, is_new) = self.0.pauses.named((hold.disk, nonce));
        if is_new {
            let running = self.clone().run_pause(hold, Arc::clone(&pause));
            self.env().spawn("proxy-pause", running);
        } else {
            drop(hold);
        }
        pause.wait_for(|progress| progress.reply.clone()).await
    }

    /// Answers when writes go on, or the disk is released.
    pub(super) async fn resume(&self, disk: VirtualDiskId, nonce: u64) -> HolderReply {
        let (pause, is_new) = self.0.pauses.named((disk, nonce));
        if is_new {
            // It overtook its pause, or that was lost.
            pause.fail(resumed_early());
        }
        pause.update(|progress| progress.is_resumed = true);
        let ended = pause.wait_for(|progress| progress.has_ended.then_some(()));
        match self.env().timeout(RESUME_TIMEOUT, ended).await {
            Ok(()) => HolderReply::Done,
            Err(_) => try_again("the pause ends when the root answers"),
        }
    }

    async fn run_pause(self, hold: Hold, pause: Arc<Pause>) {
        let stopped = {
            let (resumed, stopping) = (pin!(pause.resumed()), pin!(stop_writes(&hold)));
            let raced = self.env().timeout(DRAIN_TIMEOUT, select(resumed, stopping));
            match raced.await {
                Ok(Either::Right((stopped, _))) => stopped,
                Ok(Either::Left(_)) => Err(resumed_early()),
                Err(_) => Err(try_again("writes or fences are still under way")),
            }
        };
        let (disk, paused) = match stopped {
            Ok(stopped) => stopped,
            Err(reply) => return pause.fail(reply),
        };

        let reply = HolderReply::Paused(disk.generation());
        pause.update(|progress| progress.reply = Some(reply));

        {
            let (resumed, lost) = (pin!(pause.resumed()), pin!(disk.lost()));
            let _over_or_overdue = self.env().timeout(PAUSE_MAX, select(resumed, lost)).await;
        }
        // A disk that nobody else wants needs no next term.
        hold.release_if_alone().await;
        if !disk.is_lost() && !active(Mutant::ResumeKeepsWriter) {
            self.renew_term(&disk).await;
        }
        drop((paused, hold));
        pause.update(|progress| progress.has_ended = true);
    }
}

/// Attaches the disk of `hold`, and pauses its writes.
async fn stop_writes(hold: &Hold) -> Result<(VirtualDisk, PausedWrites), HolderReply> {
    let disk = hold.attach().await?;
    match disk.pause_writes().await {
        Ok(paused) => Ok((disk, paused)),
        Err(_) => Err(try_again("the attachment was lost")),
    }
}
