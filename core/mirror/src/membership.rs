//! How the primary numbers new members, and how the secondary's members follow those of a point.
//!
//! Invariant: removals come before additions, since a new member may have a removed member's number.

use hedgerow_env::VirtualDiskId;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_protocol::{MemberIdentity, MemberShape, MirrorRecord};

/// What a secondary does before it can copy a point.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberDifference {
    /// Its disks that the point lacks.
    pub removed: Vec<VirtualDiskId>,
    /// The positions of the point's members that it lacks. Empty while any disk is to be removed.
    pub added: Vec<usize>,
}

/// Compares the secondary's members with the `shapes` of a point. `None` if they are the same.
#[must_use]
pub fn member_difference(own: &MirrorRecord, shapes: &[MemberShape]) -> Option<MemberDifference> {
    let is_same = |one: MemberIdentity, other: MemberIdentity| {
        one == other || one.number == other.number && active(Mutant::MembersMatchedByNumber)
    };
    let entries = own.entries();
    let sent = Vec::from_iter(shapes.iter().enumerate().map(|(at, it)| it.identity(at)));
    let is_sent = |identity| sent.iter().any(|it| is_same(*it, identity));
    let is_own = |identity| entries.iter().any(|it| is_same(it.identity, identity));
    let leaving = entries.iter().filter(|entry| !is_sent(entry.identity));
    let removed = Vec::from_iter(leaving.map(|entry| entry.member.disk));
    let added =
        Vec::from_iter((0..sent.len()).filter(|at| removed.is_empty() && !is_own(sent[*at])));
    (!removed.is_empty() || !added.is_empty()).then_some(MemberDifference { removed, added })
}

/// Identities for new members of `mirror`: the lowest free numbers, with the request's `nonce`.
pub fn new_identities(mirror: &MirrorRecord, nonce: u64) -> impl Iterator<Item = MemberIdentity> {
    let taken = Vec::from_iter(mirror.entries().iter().map(|it| it.identity.number));
    let free = (0..u16::MAX).filter(move |number| !taken.contains(number));
    free.map(move |number| MemberIdentity::new(number, nonce.max(1)))
}

#[cfg(test)]
mod tests {
    use hedgerow_protocol::{MemberKind, MirrorMember};

    use super::*;

    fn member(disk: u64) -> MirrorMember {
        MirrorMember {
            disk: VirtualDiskId(disk),
            name: format!("db-{disk}"),
            kind: MemberKind::Disk,
        }
    }

    fn shapes_of(mirror: &MirrorRecord) -> Vec<MemberShape> {
        let mut shapes = vec![MemberShape::default(); mirror.members.len()];
        for (at, entry) in mirror.entries().iter().enumerate() {
            shapes[at].set_identity(at, entry.identity);
        }
        shapes
    }

    #[test]
    fn a_member_that_takes_over_a_number_is_another_member() {
        let mut secondary = MirrorRecord {
            members: vec![member(1), member(2), member(3)],
            ..MirrorRecord::default()
        };
        let mut primary = secondary.clone();
        assert_eq!(shapes_of(&primary), vec![MemberShape::default(); 3]);
        assert_eq!(member_difference(&secondary, &shapes_of(&primary)), None);

        primary.remove_member(VirtualDiskId(2));
        let identity = new_identities(&primary, 7).next().unwrap();
        assert_eq!(identity, MemberIdentity::new(1, 7));
        primary.add_members([(member(4), identity)]);
        let step = |own: &MirrorRecord| {
            member_difference(own, &shapes_of(&primary)).map(|it| (it.removed, it.added))
        };
        assert_eq!(step(&secondary), Some((vec![VirtualDiskId(2)], vec![])));
        secondary.remove_member(VirtualDiskId(2));
        assert_eq!(step(&secondary), Some((vec![], vec![1])));
        secondary.add_members([(member(9), identity)]);
        assert_eq!(step(&secondary), None);
    }
}
