//! The reconciler's decisions: compares each container's placement with its disk's rules and the
//! state of the cluster, and plans the next change (docs/protocol/healing.md).
//!
//! `plan` decides one container with the operations of `draft`, and `verdict` says what it waits for;
//! `optimise` holds the moves of healthy containers, and `fill_levels` says which pools are too full;
//! `queue` orders and limits the steps, without the fills that are `stuck`, and `room` keeps those that
//! fit; `walk` sums up the report, `progress` adds the rates, and `lag` tells which copies are merely in
//! flight. `tiering` moves containers between flash and HDD by their `heat`.
//!
//! Invariants: everything here is a pure function of its arguments; a step is one PLACE,
//! conditional on the epoch that was read; a copy is deleted only when another pool of its node, or
//! else every staying member, is up and has it, or to make room in a full placement.
//! Does not: read rows (`shard/survey.rs`) or propose (`drivers/reconcile.rs`).

mod coding;
mod container;
mod draft;
mod fill_levels;
mod heat;
mod lag;
mod optimise;
mod plan;
mod progress;
mod queue;
mod room;
mod stuck;
mod tiering;
mod verdict;
mod walk;

pub(crate) use container::{Census, Container, Member, OpenLog};
pub(crate) use fill_levels::{Balance, FillLevels};
pub(crate) use heat::Heat;
pub(crate) use lag::Horizon;
pub(crate) use plan::{Cluster, Step};
pub(crate) use progress::Progress;
pub(crate) use room::{Bytes, Claims, Move, Rooms};
pub(crate) use stuck::{Fill, StuckFills};
pub(crate) use walk::Walk;

#[cfg(test)]
mod tests;
