//! Operators' requests on mirrors.

use hedgerow_env::WallTime;
use serde::{Deserialize, Serialize};

use crate::{Extensions, MemberChange, MirrorCursor, MirrorId, MirrorRecord};

/// What an operator changes. The reply does not wait for the peer, or for a revert.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum MirrorAction {
    /// Sets the interval in milliseconds, at the primary.
    SetInterval(u64),
    /// Takes a point now, at the primary. Its id is the request's nonce.
    Sync,
    /// Stops serving. The driver then takes the final point.
    Demote,
    /// Makes this cluster the primary. Without `force` the answer is *try again* until the final
    /// point has arrived, and the role changes once the peer has agreed.
    Promote {
        /// Does without the peer, and so without the writes after the newest finished point.
        force: bool,
    },
    /// Makes a demoted cluster or a secondary follow the peer from their newest common point.
    Resync {
        /// Copies everything, even if there is such a point.
        full: bool,
    },
    /// Deletes the mirror in this cluster.
    Delete {
        /// Deletes the standby disks too. Needed unless this cluster serves them.
        with_disks: bool,
    },
}

/// A request on mirrors.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MirrorRequest {
    /// The mirror of this name, or all of them.
    List(Option<String>),
    /// Creates a mirror whose primary is this cluster.
    Create {
        /// Drawn by the requester; makes a retry idempotent.
        id: MirrorId,
        /// Its name.
        name: String,
        /// The names of its disks, shares and buckets.
        disks: Vec<String>,
        /// The peer's name.
        peer: String,
        /// The interval between points.
        every_ms: u64,
    },
    /// Changes a mirror, unless it has changed since the requester saw it.
    Change {
        /// Its name.
        name: String,
        /// Its identity.
        id: MirrorId,
        /// Its revision.
        revision: u64,
        /// Drawn by the requester; makes a retry idempotent.
        nonce: u64,
        /// What to do.
        action: MirrorAction,
    },
    /// Compares the next part of the newest point that both clusters have.
    Verify {
        /// The mirror's name.
        name: String,
        /// Where to go on.
        from: MirrorCursor,
    },
    /// Adds disks, shares or buckets. The secondary copies only those in full.
    AddMembers(MemberChange),
    /// Removes some. Both clusters keep them as ordinary disks.
    RemoveMembers(MemberChange),
}

impl MirrorRequest {
    /// Whether it certainly changes nothing.
    #[must_use]
    pub const fn is_read_only(&self) -> bool {
        matches!(self, Self::List(_) | Self::Verify { .. })
    }
}

/// A mirror as operators see it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorReport {
    /// Its record.
    pub record: MirrorRecord,
    /// The latest that the cluster's time can be, after the record was read.
    pub now: WallTime,
    /// The overwritten data that its points keep; `None` if that was not measured.
    pub held_bytes: Option<u64>,
    /// Later fields: [`crate::TAG_MIRROR_WARNINGS`].
    pub extensions: Extensions,
}

/// The result of one part of a comparison.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorComparison {
    /// The bytes that were compared.
    pub bytes: u64,
    /// The rows that were compared.
    pub rows: u64,
    /// One sentence for each difference.
    pub differences: Vec<String>,
    /// Where to go on; `None` at the end.
    pub next: Option<MirrorCursor>,
}

/// What one of [`MirrorComparison::differences`] is about. The format of 1.0.0 has only a sentence
/// for each, so the words after the member's name are its tag, and never change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DifferenceKind {
    /// The copy lacks the member.
    LeftOut,
    /// A cluster cannot read some bytes.
    Unreadable,
    /// The clusters have different contents.
    Contents,
}

impl DifferenceKind {
    const fn tag(self) -> &'static str {
        match self {
            Self::LeftOut => "is left out",
            Self::Unreadable => "cannot be read",
            Self::Contents => "differs",
        }
    }

    /// The sentence for such a difference in `member`.
    #[must_use]
    pub fn sentence(self, member: &str, details: &str) -> String {
        format!("{member} {} {details}", self.tag())
    }

    /// The kind of a sentence.
    #[must_use]
    pub fn of(sentence: &str) -> Self {
        let (_member, rest) = sentence.split_once(' ').unwrap_or_default();
        let mut kinds = [Self::LeftOut, Self::Unreadable].into_iter();
        (kinds.find(|kind| rest.starts_with(kind.tag()))).unwrap_or(Self::Contents)
    }
}

/// The answer to a [`MirrorRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MirrorReply {
    /// The mirrors that were listed, created or changed, by name. None after a deletion.
    Mirrors(Vec<MirrorReport>),
    /// To `Verify`.
    Compared(MirrorComparison),
}

#[cfg(test)]
mod tests {
    use super::DifferenceKind::{self, Contents, LeftOut, Unreadable};

    #[test]
    fn a_difference_keeps_its_kind_whatever_it_quotes() {
        for kind in [LeftOut, Unreadable, Contents] {
            let sentence = kind.sentence("db", "in \"what cannot be read is left out of the copy");
            assert_eq!(DifferenceKind::of(&sentence), kind);
        }
        let of_release_1_0 = "db cannot be read here between the bytes 0 and 512";
        assert_eq!(DifferenceKind::of(of_release_1_0), Unreadable);
    }
}
