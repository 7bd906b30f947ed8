//! Ends the sessions whose commands wait at a node that cannot reach the root, so that their hosts
//! can turn to another node.
//!
//! A node cannot tell a broken link from a cluster that restarts. So it leaves idle sessions alone,
//! and refuses new sessions only for a disk whose hosts it has let go.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{Instant, event};

use super::Volumes;
use super::volume::Volume;

/// Noticing takes up to three more lists of 3 s each. The session then still ends before the 30 s
/// after which Linux aborts a SCSI command.
pub(super) const ISCSI_WAIT_MAX: Duration = Duration::from_secs(20);
/// In the same way the connection closes before the 60 s after which a request fails with `EIO`, so a
/// client that reconnects sends it again.
pub(super) const NBD_WAIT_MAX: Duration = Duration::from_secs(50);

/// Counts the commands of one NBD connection, or of all iSCSI sessions of a disk.
#[derive(Default)]
pub(super) struct Progress {
    begun: AtomicU64,
    ended: AtomicU64,
    succeeded: AtomicU64,
}

/// A command that counts as waiting until it is dropped.
pub(super) struct Command(Arc<Progress>);

impl Progress {
    pub(super) fn begin(self: &Arc<Self>) -> Command {
        self.begun.fetch_add(1, Relaxed);
        Command(Arc::clone(self))
    }

    fn counts(&self) -> Counts {
        Counts {
            ended: self.ended.load(Relaxed),
            succeeded: self.succeeded.load(Relaxed),
            begun: self.begun.load(Relaxed),
        }
    }
}

impl Command {
    pub(super) fn succeed(self) {
        self.0.succeeded.fetch_add(1, Relaxed);
    }

    /// Ends the command with `result`, and returns that.
    pub(super) fn end<T, E>(self, result: Result<T, E>) -> Result<T, E> {
        result.inspect(|_| self.succeed())
    }
}

impl Drop for Command {
    fn drop(&mut self) {
        self.0.ended.fetch_add(1, Relaxed);
    }
}

#[derive(Debug, Clone, Copy, Default)]
struct Counts {
    begun: u64,
    ended: u64,
    succeeded: u64,
}

/// Measures how long commands have waited or failed without one success, within one outage.
#[derive(Debug, Default)]
struct StallTimer {
    /// The outage and the counts at the last sample.
    last: Option<(u64, Counts)>,
    since: Option<Instant>,
}

impl StallTimer {
    /// Takes a sample after a list that went unanswered, and returns how long the stall has lasted.
    fn sample(&mut self, outage: u64, counts: Counts, now: Instant) -> Duration {
        let before = self.last.replace((outage, counts));
        let before = before.filter(|it| it.0 == outage && it.1.succeeded == counts.succeeded);
        if before.is_none() {
            self.since = None;
        }
        let has_failed = before.is_some_and(|(_, before)| before.ended != counts.ended);
        if has_failed || counts.begun > counts.ended {
            self.since.get_or_insert(now);
        }
        self.since.map_or(Duration::ZERO, |since| now.since(since))
    }
}

impl Volumes {
    /// Resolves when the commands in `progress` have not succeeded for `limit`, and the root has not
    /// answered meanwhile. From then on `volume` refuses new sessions, until the root answers.
    pub(super) async fn stalled(&self, volume: &Volume, progress: &Progress, limit: Duration) {
        let (env, mut timer) = (self.env(), StallTimer::default());
        loop {
            self.0.list_failed.notified().await;
            // Under the lock that a list is applied under, so the refusal cannot outlast the outage.
            let state = self.state();
            let stall = timer.sample(state.answered, progress.counts(), env.now());
            let is_cut_off = state.answered < state.ended;
            if is_cut_off && stall >= limit && !active(Mutant::CutOffNodeKeepsHosts) {
                break volume.refuse_sessions();
            }
        }
        let (name, seconds) = (volume.name(), limit.as_secs());
        event!(
            env,
            Warn,
            "volumes",
            "{name}: closing a connection whose commands have waited for {seconds} s, since this \
             node cannot reach the cluster; new connections are refused until it can"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The stall after samples of `(outage, begun, ended, succeeded)`, which are a second apart.
    fn stall_s(samples: &[(u64, u64, u64, u64)]) -> u64 {
        let (mut timer, mut stall) = (StallTimer::default(), Duration::ZERO);
        for (second, (outage, begun, ended, succeeded)) in (0..).zip(samples.iter().copied()) {
            let counts = Counts {
                begun,
                ended,
                succeeded,
            };
            let now = Instant::default() + Duration::from_secs(second);
            stall = timer.sample(outage, counts, now);
        }
        stall.as_secs()
    }

    #[test]
    fn a_stall_lasts_while_commands_wait_or_fail_and_ends_with_a_success_or_the_outage() {
        let (idle, waiting) = ((1, 5, 5, 4), (1, 6, 5, 4));
        assert_eq!(stall_s(&[idle, idle, idle]), 0);
        assert_eq!(stall_s(&[waiting, waiting, waiting]), 2);
        assert_eq!(
            stall_s(&[idle, (1, 6, 6, 4), (1, 6, 6, 4), (1, 7, 7, 4)]),
            2
        );
        assert_eq!(stall_s(&[waiting, waiting, (1, 7, 6, 5), (1, 7, 6, 5)]), 1);
        assert_eq!(stall_s(&[waiting, waiting, (2, 6, 5, 4)]), 0);
    }
}
