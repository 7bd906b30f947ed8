//! The root's commands on mirrors.
//!
//! Invariant: each change names the mirror's revision, so none takes effect across a change of role.

use hedgerow_env::{VirtualDiskId, WallTime};
use serde::{Deserialize, Serialize};

use crate::{
    LEVEL_MIRROR_MEMBERS, LEVEL_MIRRORS, LEVEL_SAFE_DEFAULTS, LeftOut, MemberIdentity, MemberShape,
    MirrorCursor, MirrorHandover, MirrorId, MirrorObservation, MirrorRound, NewSnapshots, PointId,
    RoundTotals,
};

/// The text of [`crate::RefusalKind::NONCE_TAKEN`]. Below feature level 25 the root sends it in
/// place of that case, as 1.0.0 does, so it never changes.
pub const NONCE_OF_ANOTHER_DISK: &str = "this request's nonce was used for another disk";

/// A mirror that is to be created.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewMirror {
    /// Its identity; a repeated command changes nothing.
    pub id: MirrorId,
    /// Its name.
    pub name: String,
    /// The peer's name.
    pub peer: String,
    /// The interval between points.
    pub every_ms: u64,
    /// The proposer's time.
    pub created: WallTime,
    /// The disks of a primary; none for a secondary.
    pub disks: Vec<VirtualDiskId>,
}

/// A command of the root's log. Answered [`crate::RootOutcome::Done`], unless it takes snapshots.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MirrorCommand {
    /// Creates a mirror.
    Create(NewMirror),
    /// Changes a mirror that still has this revision.
    Change {
        /// The mirror.
        id: MirrorId,
        /// The revision that the proposer saw, before it asked the peer.
        revision: u64,
        /// Set for an operator's change; a retry is answered as done.
        nonce: Option<u64>,
        /// What to do.
        step: MirrorStep,
    },
}

impl MirrorCommand {
    /// The feature level that the root must have committed before this is proposed.
    #[must_use]
    pub const fn level(&self) -> u16 {
        match self {
            Self::Change {
                step: MirrorStep::AddMembers(_) | MirrorStep::RemoveMembers(_),
                ..
            } => LEVEL_MIRROR_MEMBERS,
            Self::Change {
                step: MirrorStep::LeaveOut(..) | MirrorStep::ResyncWithout(..),
                ..
            } => LEVEL_SAFE_DEFAULTS,
            Self::Create(_) | Self::Change { .. } => LEVEL_MIRRORS,
        }
    }
}

/// One change of a mirror.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MirrorStep {
    /// Records what the driver has found. Deletes the points before the one that the secondary has.
    Observe(MirrorObservation),
    /// Gives a secondary its disks, which nobody has used.
    Adopt(Vec<VirtualDiskId>),
    /// Takes a point with this id and [`crate::MirrorPoint::as_of`]. Answered as a snapshot is.
    TakePoint(PointId, WallTime, NewSnapshots),
    /// Begins a round, or resumes the open one, and fences every earlier run.
    BeginRound {
        /// One above the run that the proposer saw. A repeat is refused.
        run: u64,
        /// The round.
        round: MirrorRound,
        /// The members in its point.
        shapes: Vec<MemberShape>,
    },
    /// Records the progress of this run.
    Checkpoint(u64, MirrorCursor, RoundTotals),
    /// Makes the round of this run the only point. Answered as a snapshot is.
    FinishRound(u64, NewSnapshots),
    /// Sets the interval.
    SetInterval(u64),
    /// Stops serving. The disks must be detached.
    Demote,
    /// Makes this cluster a secondary at that step of a planned failover.
    SetHandover(Option<MirrorHandover>),
    /// Makes this cluster the primary, after reverting an open round.
    Promote,
    /// Makes this cluster a secondary, and keeps what the peer lacks as snapshots.
    Resync {
        /// The point to revert to. Without one, the next round copies everything.
        common: Option<PointId>,
    },
    /// Deletes the mirror and its points.
    Delete {
        /// Deletes its standby disks too.
        with_disks: bool,
    },
    /// Adds members, which the next point is the first to include. A secondary's disks are unused.
    AddMembers(Vec<(VirtualDiskId, MemberIdentity)>),
    /// Removes members from the mirror and its points. A standby is reverted to its point and kept,
    /// or deleted if it is in no point.
    RemoveMembers(Vec<VirtualDiskId>),
    /// Replaces the list of members that this cluster leaves out. A secondary deletes this standby,
    /// if any, whose first copy is given up. A primary takes the members out of its points.
    LeaveOut(LeftOut, Option<VirtualDiskId>),
    /// As `Resync` to that point, in a demoted cluster. These members, which the peer lacks, leave
    /// the mirror as they are. Feature level 25.
    ResyncWithout(Option<PointId>, Vec<VirtualDiskId>),
}
