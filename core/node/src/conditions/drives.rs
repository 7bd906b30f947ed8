//! The newest survey of the machine's drives, which the node's process hands in.
//!
//! Invariant: reports come from memory, so they never wait for a drive.

use std::sync::Arc;
use std::time::Duration;

use hedgerow_env::{Instant, StoreId};
use hedgerow_protocol::{
    Condition, ConditionCause, DRIVES_MAX, DriveReport, NodeDrives, PoolPart, SmartVerdict,
};

use super::{Conditions, locked};

/// Surveys are seconds apart, so after this time the next one is stuck.
const STALE_AFTER: Duration = Duration::from_mins(2);

/// Tells a node's process where the pools are, and takes the drives that the process finds.
pub struct DriveReporter(pub(crate) Arc<Conditions>);

/// Where a part of a pool is.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct PartLocation {
    /// The part.
    pub part: PoolPart,
    /// Below the data directory.
    pub directory: String,
    /// The pool's store and its start count; `None` if the pool has failed. The part stays on one
    /// file system for as long as this does not change.
    pub opening: Option<(StoreId, u64)>,
}

impl PartLocation {
    /// A location with these fields.
    #[must_use]
    pub fn new(part: PoolPart, directory: &str, opening: Option<(StoreId, u64)>) -> Self {
        Self {
            part,
            directory: directory.into(),
            opening,
        }
    }
}

impl DriveReporter {
    /// The parts of every pool, also of failed pools.
    #[must_use]
    pub fn locations(&self) -> Vec<PartLocation> {
        let mut all = Vec::new();
        for pool in self.0.stores.pools() {
            let store = pool.store().filter(|_| pool.failure().is_none());
            let opening = store.map(|store| (store.id(), store.session()));
            let flash = pool.listed.flash.clone().unwrap_or_default();
            for (kind, directory) in [
                ("data", Some(pool.listed.drive().to_owned())),
                ("journal", flash.journal_directory),
                ("cache", flash.read_cache.map(|(directory, _)| directory)),
            ] {
                let part = PoolPart::new(pool.listed.directory(), kind);
                all.extend(directory.map(|it| PartLocation::new(part, &it, opening)));
            }
        }
        all
    }

    /// Replaces the drives that the node reports. Without a call for two minutes, their health
    /// becomes unknown.
    pub fn publish(&self, mut drives: Vec<DriveReport>) {
        drives.truncate(DRIVES_MAX);
        let taken = Some(self.0.running.env().now());
        *locked(&self.0.drives) = Survey { taken, drives };
    }
}

#[derive(Default)]
pub(super) struct Survey {
    taken: Option<Instant>,
    drives: Vec<DriveReport>,
}

impl Survey {
    pub(super) fn report(&self, node: &str, now: Instant) -> NodeDrives {
        let mut report = NodeDrives::default();
        (report.node, report.drives) = (node.into(), self.drives.clone());
        let problem = match self.taken {
            Some(taken) if now.since(taken) < STALE_AFTER => return report,
            Some(_) => "the node's list of drives is out of date",
            None => "the node has not listed its drives yet",
        };
        for drive in &mut report.drives {
            drive.smart.expire(problem);
        }
        report.problem = Some(problem.into());
        report
    }

    /// A condition for each drive that predicts its failure.
    pub(super) fn conditions(&self, node: &str) -> Vec<Condition> {
        let is_failing = |drive: &&DriveReport| drive.smart.verdict == SmartVerdict::Failing;
        let failing = self.drives.iter().filter(is_failing);
        failing.map(|drive| condition(node, drive)).collect()
    }
}

fn condition(node: &str, drive: &DriveReport) -> Condition {
    let mut facts = vec![drive.device.clone()];
    facts.extend(drive.model.clone());
    facts.extend(drive.serial.iter().map(|it| format!("serial number {it}")));
    facts.extend(drive.smart.findings.clone());
    facts.extend((drive.parts.iter()).map(|part| format!("{} of {}", part.kind, part.pool)));
    let mut condition = Condition::new(ConditionCause::DRIVE_FAILING, node, 0, &facts.join(", "));
    // A device's name can change at a reboot, which would raise the alert again.
    condition.set_drive(drive.serial.as_ref().unwrap_or(&drive.device));
    condition
}
