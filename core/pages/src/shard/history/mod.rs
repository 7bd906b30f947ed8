//! History: the overwritten entries that snapshots still see (docs/protocol/snapshots.md).
//!
//! `row` and `retention` are its two tables. `chain` looks blocks up through views, and `diff`,
//! `space` and `containers` answer the other questions, which `query` checks. `prune` and `revert`
//! are commands that work in `steps`. `relocate` compacts, and `fill` flattens a clone. `audit` is
//! for tests and oracles. `expiry` indexes history for prunes, and `lifetimes` counts it. `changes`
//! indexes the changed blocks for diffs and reverts.

pub(super) mod audit;
pub(super) mod chain;
pub(super) mod changes;
pub(super) mod containers;
mod diff;
pub(super) mod expiry;
mod fill;
pub(super) mod lifetimes;
mod prune;
pub(super) mod pruned;
mod query;
pub(super) mod relocate;
pub(super) mod retention;
mod revert;
pub(super) mod row;
mod space;
pub(super) mod steps;

use hedgerow_protocol::{HistoryCommand, ShardOutcome};

use super::apply::{Apply, Stop};
use super::fence;

pub use query::answer;

pub(super) fn apply(apply: &mut Apply<'_>, command: &HistoryCommand) -> Result<ShardOutcome, Stop> {
    match command {
        HistoryCommand::Fence {
            container,
            generation,
            writers,
            layer,
            retention,
        } => {
            let fenced = fence::fence(apply, *container, *generation, writers, *layer)?;
            retention::record(apply, container.disk, *retention)?;
            Ok(fenced)
        }
        HistoryCommand::Prune(command) => prune::prune(apply, command),
        HistoryCommand::Revert(command) => revert::revert(apply, command),
        HistoryCommand::Relocate(command) => relocate::relocate(apply, command),
        HistoryCommand::FenceCompactor {
            container,
            generation,
            writer,
        } => fence::any_compactor(apply, *container, *generation, *writer, true),
        HistoryCommand::Fill(command) => fill::fill(apply, command),
    }
}
