//! What the reconciler knows of one container, and which of its copies are live.
//!
//! Invariant: copies are counted by node, so two members of one node are one copy.
//! Fragments are counted by position.

use std::collections::{BTreeMap, BTreeSet};

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BLOCK_UNIT_BYTES, ContainerId, NodeId, StoreId};
use hedgerow_protocol::{DomainId, LOG_INDEX, MemberState, Quorum};

use crate::placement::{MEMBERS_MAX, Stores};

/// A member of a placement, with what it lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Member {
    pub(crate) store: StoreId,
    pub(crate) node: NodeId,
    pub(crate) state: MemberState,
    /// Which fragment it holds; 0 for a copy.
    pub(crate) position: u8,
    /// Live blobs that it does not hold.
    pub(crate) missing: u64,
    pub(crate) missing_bytes: u64,
}

impl Member {
    pub(super) fn is_writable(&self) -> bool {
        self.state != MemberState::Resting
    }

    pub(super) fn is_filling(&self) -> bool {
        self.state == MemberState::Filling
    }
}

/// A placed container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Container {
    pub(crate) id: ContainerId,
    pub(crate) members: Vec<Member>,
    pub(crate) write_quorum: u8,
    pub(crate) live_blobs: u64,
    pub(crate) stored_bytes: u64,
    /// Its deduplication domain, if it has pinned blobs.
    pub(crate) pinned_domain: Option<DomainId>,
    /// Whether the shard's feature level lets a resting member share its node with another member.
    pub(crate) may_share_node: bool,
    /// Stores that left and have not confirmed their RETIRE.
    pub(crate) barred: Vec<StoreId>,
    /// Present where the counters imply it, or a decision or the report needs it.
    pub(crate) census: Option<Census>,
    /// Set if it is a write log with an open range.
    pub(crate) log: Option<OpenLog>,
}

/// A write log whose blobs may have acknowledged writes. Its shard does not know those blobs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct OpenLog {
    /// Each of those writes is on such a quorum.
    pub(crate) quorum: Quorum,
    pub(crate) is_loss_accepted: bool,
}

/// The stored bytes of a container's blobs by their set of holders: bit `i` is member `i`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Census(pub(crate) BTreeMap<u16, u64>);

const _: () = assert!(MEMBERS_MAX <= u16::BITS as usize);

impl Census {
    /// The set of the members for which `held` is true.
    pub(crate) fn holders(held: impl Iterator<Item = bool>) -> u16 {
        held.zip(0..)
            .map(|(held, bit)| u16::from(held) << bit)
            .sum()
    }

    /// The census without a look at the blobs: possible if all members but one hold all or nothing.
    pub(crate) fn from_counters(container: &Container) -> Option<Self> {
        let (members, blobs) = (container.members.iter(), container.live_blobs);
        let mut partial = members
            .clone()
            .filter(|member| (1..blobs).contains(&member.missing));
        let lacked_bytes = partial.next().map(|member| member.missing_bytes);
        if partial.next().is_some() {
            return None;
        }
        let mut sets = BTreeMap::new();
        if let Some(bytes) = lacked_bytes {
            let whole = Self::holders(members.clone().map(|member| member.missing == 0));
            sets.insert(whole, bytes);
        }
        if blobs > 0 {
            let any = Self::holders(members.map(|member| member.missing < blobs));
            sets.insert(any, container.stored_bytes - lacked_bytes.unwrap_or(0));
        }
        Some(Self(sets))
    }
}

impl Container {
    pub(super) fn writable(&self) -> impl Iterator<Item = &Member> + Clone {
        self.members.iter().filter(|member| member.is_writable())
    }

    pub(super) fn resting(&self) -> impl Iterator<Item = &Member> + Clone {
        self.members.iter().filter(|member| !member.is_writable())
    }

    pub(super) fn is_coded(&self) -> bool {
        self.id.scheme().is_some()
    }

    /// Members with the same key count once: they share a position or, for copies, a node.
    fn key(&self, member: &Member) -> u64 {
        match self.is_coded() {
            true => member.position.into(),
            false => member.node.0,
        }
    }

    /// The copies, or distinct fragments, that these members amount to.
    fn count<'a>(&self, members: impl Iterator<Item = &'a Member>) -> usize {
        BTreeSet::from_iter(members.map(|member| self.key(member))).len()
    }

    /// Whether a blob that these members hold can be read.
    pub(super) fn is_readable<'a>(&self, holders: impl Iterator<Item = &'a Member>) -> bool {
        self.count(holders) >= self.id.read_quorum().into()
    }

    /// The writable members that are to hold what `member` holds.
    pub(super) fn successors(
        &self,
        member: &Member,
    ) -> impl Iterator<Item = &Member> + Clone + use<'_> {
        let position = member.position;
        self.writable().filter(move |it| it.position == position)
    }

    pub(super) fn is_log(&self) -> bool {
        self.id.index == LOG_INDEX
    }

    /// Whether it is a write log, and an acknowledged write may be only on members that are not `live`.
    pub(super) fn log_lacks_quorum(&self, live: impl Fn(&Member) -> bool) -> bool {
        let is_live = |store| (self.members.iter()).any(|one| one.store == store && live(one));
        (self.log.as_ref()).is_some_and(|log| log.quorum.is_met(|store| !is_live(store)))
    }

    /// The same, unless an operator has given those writes up.
    fn log_lacks_copies(&self, live: impl Fn(&Member) -> bool) -> bool {
        self.log.as_ref().is_some_and(|log| !log.is_loss_accepted) && self.log_lacks_quorum(live)
    }

    pub(super) fn held_bytes(&self, member: &Member) -> u64 {
        self.stored_bytes - member.missing_bytes
    }

    /// Each set of holders of the census, with its bytes; nothing without a census.
    fn holder_sets(&self) -> impl Iterator<Item = (Vec<&Member>, u64)> {
        let sets = self.census.iter().flat_map(|census| &census.0);
        sets.map(|(set, bytes)| {
            let members = self.members.iter().zip(0..);
            let holders = members.filter(|(_, bit)| (set >> bit) & 1 == 1);
            (holders.map(|(member, _)| member).collect(), *bytes)
        })
    }

    /// Whether each of `heirs` holds all that `member` holds.
    pub(super) fn is_covered<'a>(
        &self,
        member: &Member,
        heirs: &(impl Iterator<Item = &'a Member> + Clone),
    ) -> bool {
        let is_covered = |holders: Vec<&Member>| {
            !holders.contains(&member) || heirs.clone().all(|heir| holders.contains(&heir))
        };
        heirs.clone().all(|heir| heir.missing == 0)
            || self.census.is_some() && self.holder_sets().all(|(holders, _)| is_covered(holders))
    }

    /// Whether W writable members hold each blob, which PLACE demands before a member leaves.
    pub(super) fn is_on_quorum(&self) -> bool {
        let quorum = usize::from(self.write_quorum);
        let writable =
            |holders: Vec<&Member>| holders.iter().filter(|one| one.is_writable()).count();
        self.writable().filter(|member| member.missing == 0).count() >= quorum
            || self.census.is_some() && self.holder_sets().all(|(set, _)| writable(set) >= quorum)
    }

    /// Whether the counters show that each blob is on two nodes whose members are `live`. The
    /// questions below need a census otherwise.
    pub(super) fn is_redundant(&self, live: impl Fn(&Member) -> bool) -> bool {
        let whole = self
            .members
            .iter()
            .filter(|member| live(member) && member.missing == 0);
        if self.is_coded() {
            let survives =
                |lost: &Member| self.is_readable(whole.clone().filter(|it| it.node != lost.node));
            return self.members.iter().all(survives);
        }
        let nodes: BTreeSet<NodeId> = whole.map(|member| member.node).collect();
        // While all members are active, each blob is on W of them.
        let is_settled = self
            .members
            .iter()
            .all(|member| member.state == MemberState::Active);
        let others = self.members.iter().filter(|member| !live(member)).count();
        nodes.len() >= 2 || is_settled && usize::from(self.write_quorum) >= others + 2
    }

    /// Whether `member` holds a blob that cannot be read from the `live` members on other nodes.
    pub(super) fn has_last_copy(&self, member: &Member, live: impl Fn(&Member) -> bool) -> bool {
        let is_elsewhere = |other: &Member| other.node != member.node && live(other);
        if active(Mutant::MissingCopyCounted) {
            return !self.is_readable(self.members.iter().filter(|it| is_elsewhere(it)));
        }
        let is_last = |holders: Vec<&Member>| {
            holders.contains(&member)
                && !self.is_readable(holders.into_iter().filter(|it| is_elsewhere(it)))
        };
        self.log_lacks_copies(is_elsewhere) || self.holder_sets().any(|(set, _)| is_last(set))
    }

    /// Bytes without a live copy. A write log counts as one block, the least that it may hold.
    pub(super) fn unavailable_bytes(&self, stores: &Stores) -> u64 {
        if self.log_lacks_copies(|member| stores.is_up(member.store)) {
            return BLOCK_UNIT_BYTES;
        }
        let sets = self.holder_sets();
        let is_up = |one: &&Member| stores.is_up(one.store);
        let dead =
            sets.filter(|(holders, _)| !self.is_readable(holders.iter().copied().filter(is_up)));
        dead.map(|(_, bytes)| bytes).sum()
    }

    /// Bytes of the `wanted` copies that are not live. Without a census it is exact if no more
    /// members than that are up, and else may be too high.
    pub(super) fn under_replicated_bytes(&self, stores: &Stores, wanted: usize) -> u64 {
        if self.census.is_none() {
            let held = self
                .live_bytes(stores)
                .into_iter()
                .chain(std::iter::repeat(0));
            return held.take(wanted).map(|held| self.stored_bytes - held).sum();
        }
        let lacking = self.holder_sets().map(|(holders, bytes)| {
            let live = holders.iter().filter(|member| stores.is_up(member.store));
            wanted.saturating_sub(self.count(live.copied())) as u64 * bytes
        });
        lacking.sum()
    }

    /// Nodes that are up and hold most of the container. Of a companion, k of them count as one.
    pub(super) fn live_copies(&self, stores: &Stores) -> usize {
        let held = self.live_bytes(stores).into_iter();
        let holders = held.filter(|held| *held >= self.stored_bytes.div_ceil(2));
        (holders.count() + 1).saturating_sub(self.id.read_quorum().into())
    }

    /// What each node or position holds in its best member that is up, the most first.
    fn live_bytes(&self, stores: &Stores) -> Vec<u64> {
        let mut by_key = BTreeMap::<u64, u64>::new();
        for member in self
            .members
            .iter()
            .filter(|member| stores.is_up(member.store))
        {
            let held = by_key.entry(self.key(member)).or_default();
            *held = self.held_bytes(member).max(*held);
        }
        let mut held: Vec<u64> = by_key.into_values().collect();
        held.sort_unstable_by(|a, b| b.cmp(a));
        held
    }
}
