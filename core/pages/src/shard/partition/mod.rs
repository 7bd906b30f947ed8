//! Partitions: the containers that hold a disk's rows (docs/protocol/rows.md).
//!
//! `row` has the two tables, and `merge` reads them through views. `transact` and `query` serve
//! the disk's holder. `history` has the rows' part of prunes, reverts and drops, and `flatten`
//! copies what a clone inherits. `audit` is for tests and oracles.

pub(super) mod audit;
pub(super) mod flatten;
pub(super) mod history;
mod merge;
mod query;
mod row;
mod transact;

pub(super) use self::row::plant;

use hedgerow_env::ContainerId;
use hedgerow_protocol::{LayerView, PARTITIONS_MAX, RowCommand, ShardOutcome, ShardRefusal};

use super::apply::{Apply, Stop};
use super::attempt::malformed;
use super::history::chain;

pub use query::answer;

pub(super) fn apply(apply: &mut Apply<'_>, command: &RowCommand) -> Result<ShardOutcome, Stop> {
    match command {
        RowCommand::Transact(command) => transact::transact(apply, command),
        RowCommand::Flatten {
            container,
            chain,
            from,
        } => flatten::step(apply, *container, chain, from),
    }
}

/// Refuses a container that is no partition, or a chain that is not its disk's.
fn check_partition(container: ContainerId, chain: &[LayerView]) -> Result<(), ShardRefusal> {
    if container.index.0 >= PARTITIONS_MAX {
        return Err(malformed(format!(
            "{container} is no partition: their indices are below {PARTITIONS_MAX}"
        )));
    }
    chain::check(container, chain)
}

/// As [`check_partition`], for a command that changes the first view.
fn check_writable(container: ContainerId, chain: &[LayerView]) -> Result<(), ShardRefusal> {
    check_partition(container, chain)?;
    if chain[0].watermark.is_some() {
        return Err(malformed("a snapshot's rows cannot be changed"));
    }
    Ok(())
}
