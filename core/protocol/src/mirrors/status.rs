//! A mirror's state and lag, derived from its record alone.
//!
//! Invariant: the lag counts from a point that the secondary has finished. It therefore grows
//! whatever stops the mirror, even a driver that reports nothing.

use hedgerow_env::WallTime;
use hedgerow_env::mutants::{Mutant, active};

use crate::{MirrorHandover, MirrorPoint, MirrorRecord, MirrorRole};

/// Follows the advice to delete a mirror with its disks, which a protected standby refuses.
pub const UNPROTECT_FIRST: &str =
    "after `hedgerow disk set NAME --protect false` for each protected standby";

/// What a mirror is doing. Its [faults](crate::MirrorObservation) are reported beside this.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum MirrorState {
    /// The secondary has no finished point yet, is replacing all of its data, or lacks a new member.
    FullCopy,
    /// Points are taken and copied.
    Mirroring,
    /// The primary was demoted, and the final point is on its way.
    Demoting,
    /// The secondary has the final point, and can be promoted without loss.
    ReadyToPromote,
    /// A promotion is under way in either cluster.
    Promoting,
    /// Both clusters are primaries. An operator demotes and resyncs one.
    SplitBrain,
    /// The cluster that is not the primary needs a resync.
    NeedsResync,
    /// Neither cluster is the primary, and no failover is under way.
    NoPrimary,
    /// This cluster was recovered, and its role is not confirmed.
    Unconfirmed,
    /// The peer has deleted the mirror.
    Orphaned,
    /// Points are copied, but members are left out of them.
    Incomplete,
}

impl MirrorRecord {
    /// The state, as far as the peer's last answer tells.
    #[must_use]
    pub fn state(&self) -> MirrorState {
        use MirrorRole::{Demoted, Primary, Promoting, Secondary};
        if self.is_recovered {
            return MirrorState::Unconfirmed;
        }
        if self.role == Promoting {
            return MirrorState::Promoting;
        }
        let Some(peer) = &self.observed.peer else {
            return match self.is_accepted && self.observed.sequence > 0 {
                true => MirrorState::Orphaned,
                false => MirrorState::FullCopy,
            };
        };
        let common = self.common_point(peer).map(|point| point.id);
        let is_full_copy = match self.role {
            Secondary(_) => self.points.is_empty() || self.contents.may_replace,
            _ => peer.points.is_empty() || peer.contents.may_replace,
        };
        let is_complete = self.is_complete();
        match (self.role, peer.role) {
            (Secondary(_) | Demoted(_), _) if peer.is_recovered => MirrorState::NoPrimary,
            (Primary, Primary) if peer.is_recovered => MirrorState::NeedsResync,
            (Primary, Primary | Promoting) => MirrorState::SplitBrain,
            (Primary, Demoted(_)) | (Demoted(_), Primary) => MirrorState::NeedsResync,
            (Secondary(Some(MirrorHandover::Requested(_))) | Promoting, _)
            | (_, Secondary(Some(MirrorHandover::Requested(_))) | Promoting) => {
                MirrorState::Promoting
            }
            (Demoted(_), Demoted(_)) | (Secondary(_), Secondary(_)) => MirrorState::NoPrimary,
            _ if is_full_copy => MirrorState::FullCopy,
            _ if common.is_none() => MirrorState::NeedsResync,
            (Demoted(last), _) | (_, Demoted(last)) if last == common && is_complete => {
                MirrorState::ReadyToPromote
            }
            (Demoted(_), _) | (_, Demoted(_)) => MirrorState::Demoting,
            _ if !self.left_out_names().is_empty() => MirrorState::Incomplete,
            _ if !is_complete => MirrorState::FullCopy,
            _ => MirrorState::Mirroring,
        }
    }

    /// Whether [`MirrorRecord::safe_point`] lacks no member that this cluster knows of.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.uncopied_members().is_empty() && self.left_out().members().is_empty()
    }

    /// The commands that end the mirror in this cluster without the peer. They keep the disks if
    /// those have usable data.
    #[must_use]
    pub fn deletion_advice(&self) -> String {
        let name = &self.name;
        let delete = format!("`hedgerow mirror delete {name}`");
        match self.role {
            _ if self.is_serving() => format!("{delete}, which keeps the disks"),
            MirrorRole::Secondary(_) if self.points.is_empty() => {
                format!("`hedgerow mirror delete {name} --with-disks` ({UNPROTECT_FIRST})")
            }
            _ => format!(
                "`hedgerow mirror promote {name} --force` here and then {delete}, which keep the \
                 disks"
            ),
        }
    }

    /// Why the member `disk` cannot be deleted, renamed or mirrored again, and what to run first.
    #[must_use]
    pub fn member_refusal(&self, disk: &str) -> String {
        let (name, deletion) = (&self.name, self.deletion_advice());
        let member = self.members.iter().find(|member| member.name == disk);
        if self.is_serving() && member.is_some_and(|it| self.removal_refusal(&[it.disk]).is_none())
        {
            return format!(
                "{disk} belongs to mirror {name}: take it out of the mirror first (CLI: `hedgerow \
                 mirror remove {name} {disk}`)"
            );
        }
        let text = match self.role {
            MirrorRole::Secondary(_) if self.members.len() > 1 => format!(
                "{disk} belongs to mirror {name} until it is removed from the mirror at the \
                 primary; to end the mirror instead, run {deletion}"
            ),
            _ => format!("{disk} belongs to mirror {name}; to end the mirror, run {deletion}"),
        };
        match self.role {
            MirrorRole::Secondary(_) if !self.points.is_empty() => format!(
                "{text}, or `hedgerow mirror delete {name} --with-disks` ({UNPROTECT_FIRST}), which \
                 deletes all of its standby copies"
            ),
            _ => text,
        }
    }

    /// The newest point that the cluster which is not the primary is known to have finished.
    #[must_use]
    pub fn safe_point(&self) -> Option<&MirrorPoint> {
        match self.role {
            MirrorRole::Secondary(_) | MirrorRole::Promoting => self.points.last(),
            _ if active(Mutant::LagCountsUnsentPoint) => self.points.last(),
            MirrorRole::Primary | MirrorRole::Demoted(_) => {
                self.common_point(self.observed.peer.as_ref()?)
            }
        }
    }

    /// The age of [`MirrorRecord::safe_point`]: a forced failover loses no earlier write. `None` if
    /// there is no such point, or if the clock was set back to before it.
    #[must_use]
    pub fn lag_ms(&self, now: WallTime) -> Option<u64> {
        now.0.checked_sub(self.safe_point()?.as_of.0)
    }
}
