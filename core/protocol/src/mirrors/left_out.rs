//! The members that a secondary cannot copy, or a primary cannot snapshot, and that it therefore
//! leaves out of its points. Feature level 25.
//!
//! Invariants: a member with a finished copy is never left out; a member stays listed until its
//! cluster has a point with it, or the primary has removed it.

use hedgerow_env::WallTime;
use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{
    GROUP_DISKS_MAX, MemberEntry, MemberIdentity, MirrorRecord, MirrorRole, MirrorSummary,
    check_disk_name, decode, encode,
};

/// The field of a [`MirrorRecord`] that holds the envelope [`LeftOut`].
pub const TAG_LEFT_OUT: u16 = 500;
/// The field of a primary's [`MirrorSummary`] that has a line with each left-out member's name.
pub const TAG_LEFT_OUT_NAMES: u16 = 501;
/// The flag of a [`MirrorSummary`] whose error stops no round, and only names left-out members.
pub const TAG_ONLY_LEAVES_OUT: u16 = 502;
/// The members whose cause a record keeps. All mirrors' records have to fit in one message.
const CAUSES_MAX: usize = 3;

/// A member that could not be copied.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeftOutMember {
    /// Its identity.
    pub identity: MemberIdentity,
    /// Its name at the primary.
    pub name: String,
    /// Why it could not be copied. Empty while it is being copied again.
    pub cause: String,
    /// It is not tried again before this time.
    pub retry_at: WallTime,
    /// Its first copy was given up for lack of room.
    pub lacks_room: bool,
}

/// What a mirror's record stores while it leaves members out.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeftOut(Vec<LeftOutMember>);

impl LeftOut {
    /// Sorts `members` by their numbers, and keeps only the first few causes.
    #[must_use]
    pub fn new(mut members: Vec<LeftOutMember>) -> Self {
        members.sort_by_key(|member| member.identity.number);
        let explained = members.iter_mut().filter(|it| !it.cause.is_empty());
        for member in explained.skip(CAUSES_MAX) {
            member.cause.clear();
        }
        Self(members)
    }

    /// The members, in ascending order of their numbers.
    #[must_use]
    pub fn members(&self) -> &[LeftOutMember] {
        &self.0
    }

    /// The member with this identity.
    #[must_use]
    pub fn get(&self, identity: MemberIdentity) -> Option<&LeftOutMember> {
        self.0.iter().find(|member| member.identity == identity)
    }

    /// Whether both list the same members, for whatever causes.
    #[must_use]
    pub fn has_members_of(&self, other: &Self) -> bool {
        (self.0.iter().map(|it| it.identity)).eq(other.0.iter().map(|it| it.identity))
    }

    /// Why members are left out. `None` if all of them are being copied again.
    #[must_use]
    pub fn causes(&self) -> Option<String> {
        let explained = self.0.iter().filter(|it| !it.cause.is_empty());
        let texts = explained.map(|it| format!("{} is left out: {}", it.name, it.cause));
        texts.reduce(|first, second| format!("{first}; {second}"))
    }
}

impl MirrorSummary {
    /// The members that the sender, a primary, leaves out of its points. Skips malformed names.
    #[must_use]
    pub fn left_out_names(&self) -> Vec<String> {
        let field = self.extensions.get(TAG_LEFT_OUT_NAMES).unwrap_or_default();
        let lines = str::from_utf8(field).unwrap_or_default().lines();
        let names = lines.filter(|name| check_disk_name(name).is_ok());
        names.take(GROUP_DISKS_MAX).map(String::from).collect()
    }

    /// Sets [`MirrorSummary::left_out_names`].
    pub fn set_left_out_names(&mut self, names: &[String]) {
        match names.is_empty() {
            true => self.extensions.remove(TAG_LEFT_OUT_NAMES),
            false => (self.extensions).set(TAG_LEFT_OUT_NAMES, names.join("\n").into_bytes()),
        }
    }

    /// Whether its error keeps the sender from taking or copying points.
    #[must_use]
    pub fn is_stopped(&self) -> bool {
        self.error.is_some()
            && self.warning().is_none()
            && self.extensions.get(TAG_ONLY_LEAVES_OUT).is_none()
    }
}

impl MirrorRecord {
    /// What this cluster has left out.
    #[must_use]
    pub fn left_out(&self) -> LeftOut {
        let field = self.extensions.get(TAG_LEFT_OUT);
        (field.and_then(|field| decode(field).ok())).unwrap_or_default()
    }

    /// Sets [`MirrorRecord::left_out`].
    pub fn set_left_out(&mut self, left_out: &LeftOut) {
        match left_out.0.is_empty() {
            true => self.extensions.remove(TAG_LEFT_OUT),
            false => self.extensions.set(TAG_LEFT_OUT, encode(left_out).to_vec()),
        }
    }

    /// Whether this primary may leave `entry` out of its points, because the peer has no finished
    /// copy of it and is not making one.
    #[must_use]
    pub fn can_spare(&self, entry: &MemberEntry) -> bool {
        let peer = self.observed.peer.as_ref();
        let is_uncopied = self.uncopied_members().contains(&entry.member)
            || peer.is_none_or(|peer| peer.points.is_empty());
        let is_peer_idle =
            self.observed.link_fault.is_none() && peer.is_some_and(|peer| peer.round.is_none());
        let is_offered = self.points.iter().any(|point| entry.is_in(point));
        self.is_serving() && is_uncopied && (is_peer_idle || !is_offered)
    }

    /// Whether this primary may leave out all of `left_out`. The mirror and each of its points
    /// have to keep a member.
    #[must_use]
    pub fn can_spare_all(&self, left_out: &LeftOut) -> bool {
        let (spared, rest): (Vec<_>, Vec<_>) =
            (self.entries().into_iter()).partition(|it| left_out.get(it.identity).is_some());
        spared.len() == left_out.0.len()
            && spared.iter().all(|entry| self.can_spare(entry))
            && !rest.is_empty()
            && (self.points.iter()).all(|point| rest.iter().any(|it| it.is_in(point)))
    }

    /// The names of the members that either cluster has left out, as this cluster knows them.
    #[must_use]
    pub fn left_out_names(&self) -> Vec<String> {
        let mut names = self.left_out_by_secondary();
        for name in self.left_out_by_primary() {
            if !names.contains(&name) {
                names.push(name);
            }
        }
        names
    }

    /// The names of the members that the primary cannot snapshot.
    #[must_use]
    pub fn left_out_by_primary(&self) -> Vec<String> {
        match (self.role, &self.observed.peer) {
            (MirrorRole::Secondary(_), Some(peer)) => peer.left_out_names(),
            (MirrorRole::Secondary(_), None) => Vec::new(),
            _ => self.left_out().0.into_iter().map(|it| it.name).collect(),
        }
    }

    fn left_out_by_secondary(&self) -> Vec<String> {
        if matches!(self.role, MirrorRole::Secondary(_)) {
            return self.left_out().0.into_iter().map(|it| it.name).collect();
        }
        // Another primary has members of its own, and leaves none out.
        let follows = |role| matches!(role, MirrorRole::Secondary(_));
        let is_followed = self.observed.peer.iter().any(|peer| follows(peer.role));
        let point = self.safe_point().filter(|_| is_followed);
        let sent = point.map_or(Vec::new(), |point| self.members_in(point));
        let lacking = self.uncopied_members().into_iter();
        let left_out = lacking.filter(|member| sent.contains(member));
        left_out.map(|member| member.name).collect()
    }
}

envelope! { LeftOut = 615 v 1 }
