//! Turns the command that creates snapshots into the one that makes them a mirror's point.

use hedgerow_env::WallTime;
use hedgerow_protocol::{MirrorCommand, MirrorId, MirrorStep, NewSnapshots, PointId, RootCommand};

#[derive(Debug, Clone, Copy)]
pub(in crate::admin) enum Occasion {
    /// The primary takes a new point.
    New(PointId),
    /// The secondary has copied a point in this run.
    Copied(u64),
}

/// The point that some snapshots are to become.
#[derive(Debug, Clone, Copy)]
pub(in crate::admin) struct PointTarget {
    pub(in crate::admin) mirror: MirrorId,
    pub(in crate::admin) revision: u64,
    pub(in crate::admin) occasion: Occasion,
    pub(in crate::admin) as_of: WallTime,
}

impl PointTarget {
    pub(in crate::admin) fn command(self, snapshots: NewSnapshots) -> RootCommand {
        RootCommand::Mirrors(Box::new(MirrorCommand::Change {
            id: self.mirror,
            revision: self.revision,
            nonce: None,
            step: match self.occasion {
                Occasion::New(id) => MirrorStep::TakePoint(id, self.as_of, snapshots),
                Occasion::Copied(run) => MirrorStep::FinishRound(run, snapshots),
            },
        }))
    }
}
