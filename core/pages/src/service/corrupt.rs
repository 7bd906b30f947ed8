//! [`CorruptionReports`]: the blobs in which stores have found a unit that is corrupt beyond repair.
//!
//! No new write may refer to such a blob, and some are to be relocated.
//! Does not: store them. A store with such a blob reports it again at each attempt to repair it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use hedgerow_env::{BlobName, Instant};
use hedgerow_protocol::{DedupCommand, GrainSet, ShardCommand};

/// Longer than two of the longest pauses between attempts at a repair.
const LIFETIME: Duration = Duration::from_secs(150);
/// As many as one store lists.
const BLOBS_MAX: usize = 16 << 10;

#[derive(Debug)]
struct Report {
    expires: Instant,
    needs_rewrite: bool,
}

/// Those of the shards that this node leads. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct CorruptionReports(Arc<Mutex<BTreeMap<BlobName, Report>>>);

impl CorruptionReports {
    fn reports(&self) -> MutexGuard<'_, BTreeMap<BlobName, Report>> {
        self.0.lock().expect("no panic under this lock")
    }

    pub(super) fn add(&self, name: BlobName, needs_rewrite: bool, now: Instant) {
        let (mut reports, expires) = (self.reports(), now + LIFETIME);
        if reports.len() < BLOBS_MAX || reports.contains_key(&name) {
            reports.insert(
                name,
                Report {
                    expires,
                    needs_rewrite,
                },
            );
        }
    }

    /// The blobs whose live data is to be relocated. Some may have been already.
    #[must_use]
    pub fn rewrites(&self, now: Instant) -> BTreeSet<BlobName> {
        let mut reports = self.reports();
        reports.retain(|_, report| now < report.expires);
        let wanted = reports.iter().filter(|(_, report)| report.needs_rewrite);
        wanted.map(|(name, _)| *name).collect()
    }

    /// Takes the reported blobs out of a pin, so that its write stores those bytes itself.
    pub(super) fn withhold(&self, command: &mut ShardCommand, now: Instant) {
        if let ShardCommand::Dedup(DedupCommand::PinGrains(pin, grains)) = command {
            let reports = self.reports();
            for (name, grains) in pin.blobs.iter().zip(grains) {
                if reports.get(name).is_some_and(|report| now < report.expires) {
                    *grains = GrainSet::default();
                }
            }
        }
    }
}
