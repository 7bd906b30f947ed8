//! [`Watch`]: the oracles that are asked all through a run, and what they remember.

use std::sync::Mutex;

use super::counted::Counted;
use super::durability_audit::Incarnations;
use super::leaders::Leaders;
use super::logs::Logs;
use super::openings::Openings;
use super::references::References;
use super::staging::StagedWrites;
use super::{damage, halts, invariants, leases, plaintext, replicas};
use crate::failure::Failure;
use crate::view::ReadOnlyCluster;
use crate::world::{Left, NodeIndex};

/// What the oracles have seen of one cluster.
#[derive(Default)]
pub(crate) struct Watch {
    incarnations: Incarnations,
    leaders: Leaders,
    logs: Logs,
    pub(crate) counted: Counted,
    pub(crate) staged: StagedWrites,
    pub(crate) references: References,
    pub(crate) openings: Openings,
    pub(crate) alarm: Alarm,
}

impl Watch {
    /// Judges what the cluster's nodes have `left` and logged as `errors` since the last look.
    pub(crate) fn look(
        &self,
        cluster: &ReadOnlyCluster,
        left: &[Left],
        errors: &[(NodeIndex, String)],
    ) -> Result<(), Failure> {
        halts::check(cluster)?;
        cluster.electorates().look(left, cluster);
        self.incarnations.look(left, cluster)?;
        self.logs.look(left, cluster)?;
        self.staged.look(left);
        self.leaders.look(cluster)?;
        invariants::check(errors, cluster)?;
        damage::check(errors, cluster)?;
        replicas::check_losses(errors, cluster)?;
        leases::check(errors)?;
        plaintext::check_exposure(cluster.world())?;
        self.counted.look(left, cluster)?;
        self.alarm.check()
    }
}

/// The first failure that a task in the background has seen.
#[derive(Debug, Default)]
pub(crate) struct Alarm(Mutex<Option<Failure>>);

impl Alarm {
    pub(crate) fn raise(&self, failure: Failure) {
        let mut first = self.0.lock().expect("no panic under this lock");
        first.get_or_insert(failure);
    }

    pub(crate) fn check(&self) -> Result<(), Failure> {
        let first = self.0.lock().expect("no panic under this lock");
        first.clone().map_or(Ok(()), Err)
    }
}
