//! The decisions of mirroring to a second cluster (docs/protocol/mirroring.md).
//!
//! Does not: perform I/O, or read a clock. The driver is in `core/node/src/mirroring`.

mod block_copy;
mod compare;
mod left_out;
mod membership;
mod pacer;
mod packing;
mod roles;
mod room;

pub use block_copy::{Batch, BlockCopy};
pub use compare::{differing_rows, union_of};
pub use left_out::{
    ROOM_CHECK_EVERY_MS, SNAPSHOT_RETRY_MS, also_leaving_out, first_copy_to_give_up,
    is_failure_lasting, is_resting, room_for_copies,
};
pub use membership::{MemberDifference, member_difference, new_identities};
pub use pacer::Pacer;
pub use packing::{pack, unpack};
pub use roles::{Duty, Obstacle, PeerAnswer, check_deletion, duty, promotion, resync};
pub use room::{NO_ROOM, PoolGauge, RoundBalance, advice_on_room, limits_rounds, round_to_resume};
