//! Remembers the drives of pools and the drives that predict their failure, across restarts too.
//!
//! Invariants: a failed pool keeps the drive that it last had; a predicted failure ends only when
//! the same drive gives a better reading, or leaves the machine and its pools.

use std::path::{Path, PathBuf};

use hedgerow_protocol::{DriveReport, DriveUsage, PoolPart, SmartReport, SmartVerdict};

/// In the data directory. A damaged file counts as empty.
const FILE: &str = "drives.json";

pub(super) struct Memory {
    path: PathBuf,
    known: Vec<DriveReport>,
    is_saved: bool,
}

impl Memory {
    pub(super) fn load(data_directory: &Path) -> Self {
        let path = data_directory.join(FILE);
        let known = serde_json::from_str(&super::read(&path)).unwrap_or_default();
        Self {
            path,
            known,
            is_saved: true,
        }
    }

    pub(super) fn knows(&self, part: &PoolPart) -> bool {
        self.known.iter().any(|drive| drive.parts.contains(part))
    }

    /// Adds what it remembers to the `drives` of a survey that found none for the parts `unlocated`.
    pub(super) fn complete(
        &mut self,
        mut drives: Vec<DriveReport>,
        unlocated: &[PoolPart],
    ) -> Vec<DriveReport> {
        let mut missing = Vec::new();
        for mut former in self.known.iter().cloned() {
            former.parts.retain(|part| unlocated.contains(part));
            match position(&drives, &former) {
                Some(index) => inherit(&mut drives[index], former),
                None if former.parts.is_empty() => {}
                None => {
                    former.usage = DriveUsage::Missing;
                    former.smart.expire("the kernel no longer lists the drive");
                    missing.push(former);
                }
            }
        }
        drives.extend(missing);
        // Shorter names first, so that `sdz` precedes `sdaa`.
        drives.sort_by_cached_key(|it| (it.parts.is_empty(), it.device.len(), it.device.clone()));
        let known = Vec::from_iter(drives.iter().filter_map(lasting));
        if known != self.known || !self.is_saved {
            self.known = known;
            self.is_saved = self.save().is_ok();
        }
        drives
    }

    #[expect(clippy::disallowed_methods, reason = "the survey runs outside Env")]
    fn save(&self) -> std::io::Result<()> {
        let new = self.path.with_extension("json.new");
        std::fs::write(&new, serde_json::to_vec_pretty(&self.known)?)?;
        std::fs::rename(new, &self.path)
    }
}

/// Names change at a reboot, and the namespaces of an NVMe drive share its serial number.
fn position(drives: &[DriveReport], former: &DriveReport) -> Option<usize> {
    let has_serial = |it: &DriveReport| it.serial.is_some() && it.serial == former.serial;
    let has_place =
        |it: &DriveReport| it.device == former.device && it.size_bytes == former.size_bytes;
    let lacks_serial = |it: &DriveReport| it.serial.is_none() || former.serial.is_none();
    drives
        .iter()
        .position(|it| has_serial(it) && has_place(it))
        .or_else(|| drives.iter().position(has_serial))
        .or_else(|| {
            drives
                .iter()
                .position(|it| lacks_serial(it) && has_place(it))
        })
}

fn inherit(drive: &mut DriveReport, former: DriveReport) {
    if !former.parts.is_empty() {
        drive.parts.extend(former.parts);
        drive.parts.sort();
        drive.parts.dedup();
        (drive.usage, drive.contents) = (DriveUsage::Pool, None);
    }
    if drive.smart.verdict == SmartVerdict::Unknown {
        drive.model = former.model.or(drive.model.take());
        drive.serial = drive.serial.take().or(former.serial);
        if former.smart.verdict == SmartVerdict::Failing {
            drive.smart.verdict = SmartVerdict::Failing;
            drive.smart.findings = former.smart.findings;
        }
    }
}

/// What is remembered of `drive`. It lacks the figures that change, so the file is rarely written.
fn lasting(drive: &DriveReport) -> Option<DriveReport> {
    let is_failing = drive.smart.verdict == SmartVerdict::Failing;
    let mut kept = drive.clone();
    kept.smart = SmartReport::default();
    if is_failing {
        kept.smart.verdict = SmartVerdict::Failing;
        kept.smart.findings.clone_from(&drive.smart.findings);
    }
    (is_failing || !drive.parts.is_empty()).then_some(kept)
}
