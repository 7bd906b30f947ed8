//! [`Suspect`]: decides by the map's versions which blocks of a logged write are replayed after a loss.
//!
//! The log may then lack blobs, and the map may lack commits, so a position proves nothing.
//! Invariant: a block is replayed only if the map has older data, or has lost this very write.

use std::ops::Range;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{Sequence, WriterId};
use hedgerow_protocol::{MapTarget, Version};

use super::record::Write;
use crate::container::KnownExtent;

/// A logged write that the map may or may not have.
#[derive(Debug)]
pub(super) struct Suspect {
    pub(super) blob: Sequence,
    pub(super) write: Write,
    /// See [`Record::is_exact`](super::record::Record::is_exact).
    pub(super) is_exact: bool,
    /// Whether a surviving position covers it.
    pub(super) is_drained: bool,
    /// That of its drain, if the log has all that the drain had. Otherwise 0.
    pub(super) ceiling: Sequence,
}

/// What else is known when a [`Suspect`] is judged.
#[derive(Debug, Clone, Copy)]
pub(super) struct Evidence {
    /// Of the log.
    pub(super) writer: WriterId,
    /// Whether the log has every position that its writer has relied on.
    pub(super) has_positions: bool,
    /// The newest change that has left a gap in the container's map.
    pub(super) zeroed: Option<Version>,
}

/// What becomes of some blocks of a [`Suspect`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Replayed,
    Skipped,
    /// The floor may be too low, so the map's data may be older or later than the write.
    Undecided,
}

impl Suspect {
    /// The verdict on each part of the write. `extents` are the map of its blocks.
    pub(super) fn judge(
        &self,
        extents: &[KnownExtent],
        evidence: Evidence,
    ) -> Vec<(Range<u32>, Verdict)> {
        let all = self.write.blocks();
        let parts = extents.iter().filter(|extent| extent.overlaps(&all));
        let judged = parts.map(|extent| {
            let end = all.end.min(extent.first_block + extent.blocks);
            let verdict = match self.is_exact {
                _ if active(Mutant::StaleLogReplayed) => Verdict::Replayed,
                true => self.by_exact_floor(extent, evidence),
                false => self.by_low_floor(extent, evidence),
            };
            (all.start.max(extent.first_block)..end, verdict)
        });
        judged.collect()
    }

    fn by_exact_floor(&self, extent: &KnownExtent, evidence: Evidence) -> Verdict {
        let Evidence { writer, zeroed, .. } = evidence;
        let at = |sequence| Some(Version { writer, sequence });
        let zeroed = zeroed.filter(|_| !active(Mutant::VanishedHoleForgotten));
        let (version, floor) = (extent.version.or(zeroed), at(self.write.floor));
        let is_replayed = match version < floor {
            // A later writer has begun with the log replayed, or has discarded it by a revert.
            true => zeroed.is_none_or(|zeroed| zeroed.writer <= writer),
            false => extent.target.is_lost() && version < at(self.ceiling),
        };
        match is_replayed {
            true => Verdict::Replayed,
            false => Verdict::Skipped,
        }
    }

    /// The writer of such a record let drains and merges pass its floors, and left no trace of holes.
    fn by_low_floor(&self, extent: &KnownExtent, evidence: Evidence) -> Verdict {
        let (writer, sequence) = (evidence.writer, self.write.floor);
        let has_data = extent.target != MapTarget::Hole && !extent.target.is_lost();
        match extent.version {
            Some(version) if version < (Version { writer, sequence }) => Verdict::Replayed,
            _ if self.is_drained => Verdict::Skipped,
            None => Verdict::Replayed,
            Some(_) if evidence.has_positions => Verdict::Replayed,
            Some(version) if version.writer == writer && has_data => Verdict::Undecided,
            Some(_) => Verdict::Skipped,
        }
    }
}
