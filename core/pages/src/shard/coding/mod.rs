//! A shard's part of erasure coding: the rules for companions, the age of copies, and the jobs that convert
//! data (docs/protocol/erasure.md).

mod ages;
mod plan;
pub(super) mod positions;
mod selection;

use hedgerow_protocol::{HistoryCommand, ShardCommand, ShardRefusal};

pub(super) use self::ages::{Ages, age};
pub(crate) use self::plan::CodingPlan;
pub(crate) use self::selection::rows;
use super::attempt::malformed;

/// Refuses a command that names a companion, and needs a map or a fence.
pub(super) fn check_container(command: &ShardCommand) -> Result<(), ShardRefusal> {
    let takes_companion = matches!(
        command,
        ShardCommand::Place { .. }
            | ShardCommand::Commit(_)
            | ShardCommand::Relocate(_)
            | ShardCommand::History(HistoryCommand::Relocate(_))
            | ShardCommand::Collect { .. }
            | ShardCommand::Retired { .. }
            | ShardCommand::MarkLost(_)
            | ShardCommand::MarkCorrupt(_)
    );
    match super::split::container_of(command) {
        Some(container) if container.scheme().is_some() && !takes_companion => {
            Err(malformed(format!("{container} is a companion")))
        }
        _ => Ok(()),
    }
}
