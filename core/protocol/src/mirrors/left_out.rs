//! The members of the primary's point that a secondary has left out of its own. Feature level 25.
//!
//! Invariants: a member with a finished copy is never left out; a member stays listed until its
//! first copy has finished, or the primary has removed it.

use hedgerow_env::WallTime;
use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{MemberIdentity, MirrorRecord, MirrorRole, decode, encode};

/// The field of a [`MirrorRecord`] that holds the envelope [`LeftOut`].
pub const TAG_LEFT_OUT: u16 = 500;
/// The members whose cause a record keeps. All mirrors' records have to fit in one message.
const CAUSES_MAX: usize = 3;

/// A member that the secondary could not copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeftOutMember {
    /// Its identity.
    pub identity: MemberIdentity,
    /// Its name at the primary.
    pub name: String,
    /// Why it could not be copied. Empty while it is being copied again.
    pub cause: String,
    /// Its standby is not created before this time.
    pub retry_at: WallTime,
}

/// What a secondary's record stores while it leaves members out.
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

impl MirrorRecord {
    /// What this cluster has left out. Empty unless it is a secondary.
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

    /// The names of the members that the secondary has left out, as either cluster knows them.
    #[must_use]
    pub fn left_out_names(&self) -> Vec<String> {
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
