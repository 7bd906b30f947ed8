//! [`Claims`]: which moves of one shard may begin without filling a pool past their limit.
//!
//! Only a store knows its fill level in bytes, and what other shards have on their way to it. So the
//! shard claims what it is copying and wants to copy, and then decides by the store's answer.
//!
//! Invariants: a move begins only after its bytes were claimed; a fill that is under way is always
//! claimed, and never held back; the planner knows only the stores that have refused a move, and
//! takes every other store to have room.

use std::collections::{BTreeMap, BTreeSet};

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{Instant, StoreId};
use hedgerow_protocol::{CLAIM_RENEWAL, PoolFill, ShardCommand};

/// The limit of a move that the fill limit does not hold back. It only has to fit.
pub(super) const WHOLE_POOL_PERCENT: u8 = 100;

/// Bytes for each store.
pub(crate) type Bytes = BTreeMap<StoreId, u64>;

/// A new member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Target {
    pub(crate) store: StoreId,
    /// What it has to copy.
    pub(crate) bytes: u64,
    /// How far that may fill its pool.
    pub(super) limit_percent: u8,
}

/// A command, and the members that it adds.
#[derive(Debug)]
pub(crate) struct Move {
    pub(super) targets: Vec<Target>,
    pub(crate) command: ShardCommand,
}

/// What the planner knows of the pools' room.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Rooms {
    /// The stores that have refused a move: their fill level with every claim, and that move.
    short: BTreeMap<StoreId, (PoolFill, Target)>,
    /// Those that have not answered the last claim. They take only the moves that may pass the limit.
    silent: BTreeSet<StoreId>,
}

impl Rooms {
    pub(super) fn is_silent(&self, store: StoreId) -> bool {
        self.silent.contains(&store)
    }

    pub(super) fn may_fit(&self, target: Target) -> bool {
        let short = self.short.get(&target.store);
        let needs_answer = target.bytes > 0 && target.limit_percent < WHOLE_POOL_PERCENT;
        !(needs_answer && self.is_silent(target.store))
            && short.is_none_or(|(fill, _)| fill.has_room(target.bytes, target.limit_percent))
    }
}

/// What follows from the stores' answers.
#[derive(Debug, Default)]
pub(crate) struct Admission {
    pub(crate) commands: Vec<ShardCommand>,
    /// The claims that were too high, as they should be.
    pub(crate) corrections: Bytes,
    /// Whether another walk could plan something else.
    pub(crate) has_news: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Claims {
    pub(crate) rooms: Rooms,
    /// The stores at which the shard may have a claim.
    claimed: BTreeSet<StoreId>,
    renewed_at: Option<Instant>,
}

impl Claims {
    /// When the shard has to walk again, so that its claims are renewed or it learns of new room.
    pub(crate) fn due_at(&self, waits_for_room: bool) -> Option<Instant> {
        let polls = waits_for_room && !active(Mutant::RoomNotAskedAgain);
        let is_needed = !self.claimed.is_empty() || !self.rooms.silent.is_empty() || polls;
        let at = self.renewed_at.map(|at| at + CLAIM_RENEWAL);
        is_needed.then(|| at.unwrap_or_default())
    }

    /// What to claim now. `incoming` is what the shard's members have yet to copy.
    pub(crate) fn wishes(&mut self, now: Instant, incoming: &Bytes, moves: &[Move]) -> Bytes {
        let under_way = |store: &StoreId| (*store, bytes_of(incoming, *store));
        let mut wishes = Bytes::new();
        let unclaimed = incoming.keys().filter(|it| !self.claimed.contains(it));
        wishes.extend(unclaimed.map(under_way));
        if (self.renewed_at).is_none_or(|at| now.since(at) >= CLAIM_RENEWAL) {
            self.renewed_at = Some(now);
            let known = self
                .claimed
                .iter()
                .chain(self.rooms.short.keys())
                .chain(&self.rooms.silent);
            wishes.extend(known.map(under_way));
        }
        let targets = moves.iter().flat_map(|one| &one.targets);
        for target in targets.filter(|target| target.bytes > 0) {
            let (store, bytes) = under_way(&target.store);
            *wishes.entry(store).or_insert(bytes) += target.bytes;
        }
        wishes
    }

    /// Keeps the moves that fit, in their order. `answers` lacks the stores that gave none.
    pub(crate) fn decide(
        &mut self,
        (incoming, wishes): (&Bytes, &Bytes),
        moves: Vec<Move>,
        answers: &BTreeMap<StoreId, PoolFill>,
    ) -> Admission {
        let (mut admission, mut own) = (Admission::default(), incoming.clone());
        let mut refused = BTreeMap::new();
        for one in moves {
            let fits = |target: &&Target| match answers.get(&target.store) {
                _ if target.bytes == 0 || active(Mutant::FillLimitIgnored) => true,
                Some(fill) => {
                    let bytes = bytes_of(&own, target.store) + target.bytes;
                    fill.has_room(bytes, target.limit_percent)
                }
                None => target.limit_percent == WHOLE_POOL_PERCENT,
            };
            let too_large = Vec::from_iter(one.targets.iter().filter(|it| !fits(it)));
            if too_large.is_empty() {
                for target in &one.targets {
                    *own.entry(target.store).or_default() += target.bytes;
                }
                admission.commands.push(one.command);
            } else {
                refused.extend(too_large.into_iter().map(|it| (it.store, *it)));
                admission.has_news = true;
            }
        }
        for (store, wished) in wishes {
            let bytes = bytes_of(&own, *store);
            if bytes < *wished {
                admission.corrections.insert(*store, bytes);
            }
            // A claim that was not answered may stand as it was sent.
            match if answers.contains_key(store) {
                bytes
            } else {
                *wished
            } {
                0 => self.claimed.remove(store),
                _ => self.claimed.insert(*store),
            };
            if let Some(mut fill) = answers.get(store).copied() {
                fill.taken_bytes = fill.taken_bytes.saturating_add(bytes);
                admission.has_news |= self.learn(*store, fill, refused.get(store).copied());
                admission.has_news |= self.rooms.silent.remove(store);
            } else if refused.contains_key(store) {
                self.rooms.silent.insert(*store);
            }
        }
        admission
    }

    /// Forgets the stores for which `is_up` is false, so that nothing is sent to them.
    pub(crate) fn retain(&mut self, is_up: impl Fn(StoreId) -> bool) {
        self.claimed.retain(|store| is_up(*store));
        self.rooms.silent.retain(|store| is_up(*store));
        self.rooms.short.retain(|store, _| is_up(*store));
    }

    /// Notes the fill level of `store`. Returns whether it has room again for the move that it refused.
    fn learn(&mut self, store: StoreId, fill: PoolFill, refused: Option<Target>) -> bool {
        let earlier = self.rooms.short.remove(&store).map(|(_, target)| target);
        let Some(target) = refused.or(earlier) else {
            return false;
        };
        let has_room = fill.has_room(target.bytes, target.limit_percent);
        if !has_room {
            self.rooms.short.insert(store, (fill, target));
        }
        has_room
    }
}

fn bytes_of(sums: &Bytes, store: StoreId) -> u64 {
    sums.get(&store).copied().unwrap_or(0)
}
