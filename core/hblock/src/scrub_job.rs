//! The state of an operator's scrub of one store.
//!
//! Invariants: a request is covered by a pass that began after it, so a new request restarts a
//! running pass and a repeated one does not; a damaged copy is counted once, also across a restart.
//! Does not: read or repair (`scrub_now` does), or survive the process.

use std::collections::{BTreeSet, VecDeque};

use hedgerow_env::{BlobName, WallTime};
use hedgerow_protocol::{ScrubAction, ScrubProgress};

/// Requests remembered. Whoever follows an older one is told that it is unknown.
const NONCES_MAX: usize = 256;
/// Unrepaired blobs that a report names; the log has all of them.
const NAMED_MAX: usize = 10;

/// The newest scrub of a store.
#[derive(Debug, Default)]
pub(crate) struct ScrubJob {
    nonces: VecDeque<u64>,
    /// Counts the passes that were asked for.
    pass: u64,
    progress: ScrubProgress,
    /// Damaged copies whose repair has no outcome yet.
    repairing: BTreeSet<BlobName>,
}

impl ScrubJob {
    /// Returns whether a new pass must begin.
    pub(crate) fn request(&mut self, nonce: u64, now: WallTime, blobs: u64) -> bool {
        if self.nonces.contains(&nonce) {
            return false;
        }
        if self.nonces.len() == NONCES_MAX {
            self.nonces.pop_front();
        }
        self.nonces.push_back(nonce);
        self.pass += 1;
        // The new pass finds again what was not repaired, but not what was.
        let interrupted = !self.progress.finished;
        self.progress = ScrubProgress {
            started: now,
            blobs_total: blobs,
            repaired: u64::from(interrupted) * self.progress.repaired,
            ..ScrubProgress::default()
        };
        true
    }

    /// The number of the pass that counts.
    pub(crate) fn pass(&self) -> u64 {
        self.pass
    }

    pub(crate) fn checked(&mut self, blobs: usize, bytes: u64) {
        self.progress.blobs_checked += wide(blobs);
        self.progress.bytes_checked += bytes;
    }

    pub(crate) fn found(&mut self, names: impl IntoIterator<Item = BlobName>) {
        self.repairing.extend(names);
    }

    pub(crate) fn repairing(&self) -> &BTreeSet<BlobName> {
        &self.repairing
    }

    /// The repair of a copy that was found damaged has an outcome.
    pub(crate) fn settled(&mut self, name: BlobName, repaired: bool) {
        assert!(self.repairing.remove(&name), "{name} was found damaged");
        if repaired {
            self.progress.repaired += 1;
            return;
        }
        self.progress.unrepaired += 1;
        if self.progress.unrepaired_blobs.len() < NAMED_MAX {
            self.progress.unrepaired_blobs.push(name);
        }
    }

    /// So many damaged structures of the store have an outcome.
    pub(crate) fn settled_structures(&mut self, repaired: u64, unrepaired: u64) {
        self.progress.repaired += repaired;
        self.progress.unrepaired += unrepaired;
    }

    pub(crate) fn repaired(&self) -> u64 {
        self.progress.repaired
    }

    pub(crate) fn finish(&mut self) {
        assert!(self.repairing.is_empty(), "every repair has an outcome");
        self.progress.finished = true;
    }

    /// `None` unless there is a scrub that covers `action`.
    pub(crate) fn report(&self, action: ScrubAction) -> Option<ScrubProgress> {
        let is_known = match action {
            ScrubAction::Start { nonce } | ScrubAction::Follow { nonce } => {
                self.nonces.contains(&nonce)
            }
            ScrubAction::Latest => self.pass > 0,
        };
        let progress = &self.progress;
        is_known.then(|| ScrubProgress {
            damaged: progress.repaired + progress.unrepaired + wide(self.repairing.len()),
            ..progress.clone()
        })
    }
}

fn wide(count: usize) -> u64 {
    u64::try_from(count).expect("usize fits 64 bits")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::name;

    #[test]
    fn a_new_request_restarts_the_pass_and_keeps_its_findings_and_a_retry_does_not() {
        let mut job = ScrubJob::default();
        assert_eq!(job.report(ScrubAction::Latest), None);
        assert!(job.request(1, WallTime(0), 9));
        job.checked(5, 500);
        job.found([name(1), name(2), name(3)]);
        job.settled(name(1), true);
        job.settled(name(2), false);
        assert!(!job.request(1, WallTime(1), 9));
        assert_eq!(job.report(ScrubAction::Follow { nonce: 2 }), None);

        assert!(job.request(2, WallTime(2), 9));
        job.found([name(2), name(3)]);
        let first = job.report(ScrubAction::Follow { nonce: 1 }).unwrap();
        let counts = (first.blobs_checked, first.damaged, first.repaired);
        assert_eq!(counts, (0, 3, 1));

        job.settled(name(2), true);
        job.settled(name(3), true);
        job.finish();
        assert!(job.request(3, WallTime(3), 9));
        assert_eq!(job.report(ScrubAction::Latest).unwrap().damaged, 0);
    }
}
