//! Which members a mirror has, and which of its points include each. Feature level 24.
//!
//! Invariants: a member is in every point that was taken after it joined, and a removed member is
//! in none; a mirror whose members never changed stores and sends nothing of this.

use hedgerow_env::{VirtualDiskId, WriterId};
use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{
    MemberShape, MirrorId, MirrorMember, MirrorPoint, MirrorRecord, MirrorRole, decode, encode,
};

/// The field of a [`MirrorRecord`] that holds the envelope [`Membership`].
pub const TAG_MEMBERSHIP: u16 = 273;
/// The field of a [`MemberShape`] that holds the envelope [`MemberIdentity`].
pub const TAG_MEMBER_IDENTITY: u16 = 274;
/// The field of a [`crate::MirrorSummary`] of a cluster that can follow a change of members. It
/// holds [`MirrorRecord::numbers_in_newest`].
pub const TAG_FOLLOWS_MEMBERS: u16 = 275;

/// Names a member in both clusters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MemberIdentity {
    /// What requests and cursors call it. A later member may get the number of a removed member.
    pub number: u16,
    /// Tells members with the same number apart. 0 for those that the mirror was created with.
    pub nonce: u64,
}

impl MemberIdentity {
    /// The member with this number and nonce.
    #[must_use]
    pub const fn new(number: u16, nonce: u64) -> Self {
        Self { number, nonce }
    }

    /// The member that the mirror was created with at `position`.
    #[must_use]
    pub fn original(position: usize) -> Self {
        Self::new(u16::try_from(position).unwrap_or(u16::MAX), 0)
    }
}

/// What a mirror's record stores once its members have changed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Membership {
    /// The watermark of the newest point at the last change.
    changed_after: WriterId,
    /// One for each of [`MirrorRecord::members`], with [`MemberEntry::joined_after`].
    members: Vec<(MemberIdentity, WriterId)>,
}

/// A member with its identity.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberEntry {
    /// The disk.
    pub member: MirrorMember,
    /// Its identity.
    pub identity: MemberIdentity,
    /// The watermark of the newest point that lacks it.
    pub joined_after: WriterId,
}

impl MemberEntry {
    /// Whether `point` has a snapshot of it.
    #[must_use]
    pub fn is_in(&self, point: &MirrorPoint) -> bool {
        point.watermark > self.joined_after
    }
}

/// An operator's request to add or remove members, at the primary.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MemberChange {
    /// The mirror's name.
    pub name: String,
    /// Its identity.
    pub id: MirrorId,
    /// The revision that the requester saw.
    pub revision: u64,
    /// Drawn by the requester; makes a retry idempotent.
    pub nonce: u64,
    /// The names of the disks, shares and buckets.
    pub disks: Vec<String>,
}

impl MemberChange {
    /// A change of the mirror that was `seen`.
    #[must_use]
    pub fn new(seen: &MirrorRecord, nonce: u64, disks: Vec<String>) -> Self {
        Self {
            name: seen.name.clone(),
            id: seen.id,
            revision: seen.revision,
            nonce,
            disks,
        }
    }
}

impl MirrorRecord {
    fn membership(&self) -> Option<Membership> {
        decode(self.extensions.get(TAG_MEMBERSHIP)?).ok()
    }

    /// The members, in ascending order of their numbers.
    #[must_use]
    pub fn entries(&self) -> Vec<MemberEntry> {
        let stored = self.membership().unwrap_or_default().members;
        let entry = |(position, member): (usize, &MirrorMember)| {
            let original = (MemberIdentity::original(position), WriterId(0));
            let (identity, joined_after) = stored.get(position).copied().unwrap_or(original);
            MemberEntry {
                member: member.clone(),
                identity,
                joined_after,
            }
        };
        self.members.iter().enumerate().map(entry).collect()
    }

    /// The member with the lowest number that is not below `number`.
    #[must_use]
    pub fn entry_from(&self, number: u16) -> Option<MemberEntry> {
        (self.entries().into_iter()).find(|entry| entry.identity.number >= number)
    }

    /// The members that have a snapshot in `point`.
    #[must_use]
    pub fn members_in(&self, point: &MirrorPoint) -> Vec<MirrorMember> {
        let included = self.entries().into_iter().filter(|it| it.is_in(point));
        included.map(|entry| entry.member).collect()
    }

    /// The members that joined after `point`.
    #[must_use]
    pub fn members_after(&self, point: &MirrorPoint) -> Vec<MirrorMember> {
        let later = self.entries().into_iter().filter(|it| !it.is_in(point));
        later.map(|entry| entry.member).collect()
    }

    /// The numbers of the members in the newest point, as two little-endian bytes each.
    #[must_use]
    pub fn numbers_in_newest(&self) -> Vec<u8> {
        let mut entries = self.entries();
        entries.retain(|entry| self.points.last().is_some_and(|point| entry.is_in(point)));
        (entries
            .iter()
            .flat_map(|it| it.identity.number.to_le_bytes()))
        .collect()
    }

    /// The members that the secondary lacks in [`MirrorRecord::safe_point`], and so after a forced
    /// failover.
    #[must_use]
    pub fn uncopied_members(&self) -> Vec<MirrorMember> {
        let Some(point) = self.safe_point() else {
            return Vec::new();
        };
        // A secondary that has been a primary may have removed a member from the common point.
        let is_source = matches!(self.role, MirrorRole::Primary | MirrorRole::Demoted(_));
        let secondary = (self.observed.peer.as_ref())
            .filter(|peer| is_source && peer.points.last() == Some(&point.id));
        let numbers = secondary.and_then(|peer| peer.extensions.get(TAG_FOLLOWS_MEMBERS));
        let is_copied = |entry: &MemberEntry| {
            let number = entry.identity.number.to_le_bytes();
            entry.is_in(point) && numbers.is_none_or(|all| all.chunks(2).any(|it| it == number))
        };
        let uncopied = self.entries().into_iter().filter(|it| !is_copied(it));
        uncopied.map(|entry| entry.member).collect()
    }

    /// Whether members were added or removed after `point` was taken.
    #[must_use]
    pub fn has_changed_since(&self, point: &MirrorPoint) -> bool {
        (self.membership()).is_some_and(|it| it.changed_after >= point.watermark)
    }

    /// Adds members that none of the present points includes.
    pub fn add_members(&mut self, added: impl IntoIterator<Item = (MirrorMember, MemberIdentity)>) {
        let (mut entries, joined_after) = (self.entries(), self.newest_watermark());
        entries.extend(added.into_iter().map(|(member, identity)| MemberEntry {
            member,
            identity,
            joined_after,
        }));
        entries.sort_by_key(|entry| entry.identity.number);
        self.store(entries);
    }

    /// Removes a member from the record. Its disk and snapshots are the caller's concern.
    pub fn remove_member(&mut self, disk: VirtualDiskId) {
        let mut entries = self.entries();
        entries.retain(|entry| entry.member.disk != disk);
        self.store(entries);
    }

    /// Records that the newest point lacks the members `absent`, which no earlier point includes.
    /// This is no change of members, so it calls for no further point.
    pub fn note_absent(&mut self, absent: &[VirtualDiskId]) {
        if absent.is_empty() {
            return;
        }
        let (mut membership, newest) = (
            self.membership().unwrap_or_default(),
            self.newest_watermark(),
        );
        let stored = |it: MemberEntry| match absent.contains(&it.member.disk) {
            true => (it.identity, newest),
            false => (it.identity, it.joined_after),
        };
        membership.members = self.entries().into_iter().map(stored).collect();
        (self.extensions).set(TAG_MEMBERSHIP, encode(&membership).to_vec());
    }

    fn newest_watermark(&self) -> WriterId {
        self.points.last().map_or(WriterId(0), |it| it.watermark)
    }

    fn store(&mut self, entries: Vec<MemberEntry>) {
        let membership = Membership {
            changed_after: self.newest_watermark(),
            members: (entries.iter().map(|it| (it.identity, it.joined_after))).collect(),
        };
        (self.extensions).set(TAG_MEMBERSHIP, encode(&membership).to_vec());
        self.members = entries.into_iter().map(|entry| entry.member).collect();
    }

    /// Why the primary's members cannot be changed now, if they cannot.
    #[must_use]
    pub fn change_refusal(&self) -> Option<String> {
        let (name, peer) = (&self.name, &self.peer);
        match &self.observed.peer {
            Some(summary) if summary.extensions.get(TAG_FOLLOWS_MEMBERS).is_some() => None,
            Some(_) => Some(format!(
                "peer {peer} cannot follow a change of members below feature level 24: upgrade its \
                 nodes, and run `hedgerow cluster upgrade` there"
            )),
            None => Some(format!(
                "peer {peer} does not have mirror {name}; `hedgerow mirror show {name}` says why"
            )),
        }
    }

    /// Why the primary cannot remove `disks`, if it cannot. Every point has to keep a member.
    #[must_use]
    pub fn removal_refusal(&self, disks: &[VirtualDiskId]) -> Option<String> {
        let (name, peer, mut rest) = (&self.name, &self.peer, self.entries());
        rest.retain(|entry| !disks.contains(&entry.member.disk));
        let Some(first) = rest.first() else {
            return Some(format!(
                "mirror {name} needs at least one disk; to end it, run {}",
                self.deletion_advice()
            ));
        };
        if (self.points.first()).is_some_and(|oldest| !rest.iter().any(|it| it.is_in(oldest))) {
            return Some(format!(
                "{peer} has copied none of the disks that would remain in mirror {name}: wait \
                 until it has {}",
                first.member.name
            ));
        }
        self.change_refusal()
    }
}

impl MemberShape {
    /// Its identity, if it is at `position` of a point's description.
    #[must_use]
    pub fn identity(&self, position: usize) -> MemberIdentity {
        let sent = self.extensions.get(TAG_MEMBER_IDENTITY);
        (sent.and_then(|field| decode(field).ok())).unwrap_or(MemberIdentity::original(position))
    }

    /// Sets [`MemberShape::identity`].
    pub fn set_identity(&mut self, position: usize, identity: MemberIdentity) {
        match identity == MemberIdentity::original(position) {
            true => self.extensions.remove(TAG_MEMBER_IDENTITY),
            false => (self.extensions).set(TAG_MEMBER_IDENTITY, encode(&identity).to_vec()),
        }
    }
}

envelope! { Membership = 501 v 1, MemberIdentity = 502 v 1 }
