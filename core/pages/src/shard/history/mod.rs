//! History: the overwritten entries that snapshots still see (docs/protocol/snapshots.md).
//!
//! `row` and `retention` are its two tables. `chain` looks blocks up through views, and `diff`,
//! `space` and `containers` answer the other questions, which `query` checks. `prune` and `revert`
//! are commands that work in `steps`. `audit` is for tests and oracles.

pub(super) mod audit;
pub(super) mod chain;
pub(super) mod containers;
mod diff;
mod prune;
mod query;
pub(super) mod retention;
mod revert;
pub(super) mod row;
mod space;
mod steps;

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
        HistoryCommand::Relocate(_)
        | HistoryCommand::FenceCompactor { .. }
        | HistoryCommand::Fill(_) => unimplemented!("STUB flatten"),
    }
}
