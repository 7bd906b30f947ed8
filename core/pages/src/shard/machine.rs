//! [`ShardMachine`]: the commands of one log entry, in order.

use bytes::Bytes;
use hedgerow_env::BlobName;
use hedgerow_protocol::{Envelope, ShardBatch, ShardCommand, ShardOutcome, decode, encode};
use serde::{Deserialize, Serialize};

use super::apply::{Apply, Stop};
use super::place::Proposal;
use super::{
    blobs, commit, counters, dedup, drop, fence, forget, history, keys, merge, partition, place,
    relocate, split, staging,
};
use crate::fields::{Put, Take};
use crate::state::{Machine, StateError, Update, View, check_level};

/// The state machine of a shard group.
#[derive(Debug, Clone, Copy, Default)]
pub struct ShardMachine;

/// What one log entry did. It goes from the machine to the proposer in the same process.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardApplied {
    /// One for each command.
    pub outcomes: Vec<ShardOutcome>,
    /// The large blobs that the commands have freed.
    pub freed: Vec<BlobName>,
}

impl Envelope for ShardApplied {
    const KIND: u16 = 617;
    const VERSION: u16 = 1;
}

impl ShardMachine {
    /// Applies `commands` as the log entry at `index`, and answers each.
    ///
    /// # Errors
    /// [`StateError`]: the replica stops.
    pub fn apply_commands(
        state: &mut dyn Update,
        index: u64,
        commands: &[ShardCommand],
    ) -> Result<Vec<ShardOutcome>, StateError> {
        Ok(Self::apply_entry(state, index, commands)?.outcomes)
    }

    fn apply_entry(
        state: &mut dyn Update,
        index: u64,
        commands: &[ShardCommand],
    ) -> Result<ShardApplied, StateError> {
        let mut apply = Apply::new(state, index)?;
        let mut outcomes = Vec::with_capacity(commands.len());
        for command in commands {
            outcomes.push(match apply_one(&mut apply, command) {
                Ok(outcome) => outcome,
                Err(Stop::Refused(refusal)) => ShardOutcome::Refused(refusal),
                Err(Stop::State(error)) => return Err(error),
            });
        }
        let freed = std::mem::take(&mut apply.freed);
        apply.finish()?;
        Ok(ShardApplied { outcomes, freed })
    }

    /// The feature level that the group's log has committed.
    ///
    /// # Errors
    /// [`StateError`].
    pub fn feature_level(view: &dyn View) -> Result<u16, StateError> {
        match view.get(&keys::feature())? {
            Some(bytes) => {
                let mut take = Take::new(&bytes, "feature level");
                let level = take.u16()?;
                take.end()?;
                Ok(level)
            }
            None => Ok(1),
        }
    }
}

impl Machine for ShardMachine {
    fn apply(&self, state: &mut dyn Update, index: u64, batch: &[u8]) -> Result<Bytes, StateError> {
        let ShardBatch(commands) = decode(batch).map_err(|error| {
            StateError::Damaged(format!("entry {index} of a shard's log: {error}"))
        })?;
        Ok(encode(&Self::apply_entry(state, index, &commands)?))
    }

    fn check_level(&self, state: &dyn View) -> Result<(), StateError> {
        check_level(Self::feature_level(state)?)
    }
}

fn apply_one(apply: &mut Apply<'_>, command: &ShardCommand) -> Result<ShardOutcome, Stop> {
    split::check_serves(apply, command)?;
    super::coding::check_container(command)?;
    match command {
        ShardCommand::Place { .. } => apply_place(apply, command),
        ShardCommand::Fence {
            container,
            generation,
            writers,
            layer,
        } => fence::fence(apply, *container, *generation, writers, *layer),
        ShardCommand::Floor {
            disk,
            family: _,
            generation,
            writers,
            layer,
        } => fence::floor(apply, *disk, *generation, writers, *layer),
        ShardCommand::FenceCompactor {
            container,
            generation,
            writer,
            admitted,
        } => fence::compactor(apply, *container, *generation, *writer, *admitted),
        ShardCommand::Commit(commit) => commit::commit(apply, commit, &[]),
        ShardCommand::CommitIf(command) => super::condition::commit_if(apply, command),
        ShardCommand::Void {
            container,
            writer,
            sequences,
            low_water,
        } => commit::void(apply, *container, *writer, sequences, *low_water),
        ShardCommand::Collect {
            container,
            writer,
            sequences,
        } => blobs::collect(apply, *container, *writer, sequences),
        ShardCommand::Confirm { store, names } => blobs::confirm(apply, *store, names),
        ShardCommand::Handled { store, index } => blobs::handled(apply, *store, *index),
        ShardCommand::Retired {
            container,
            store,
            epoch,
        } => place::retired(apply, *container, *store, *epoch),
        ShardCommand::Drop {
            disk,
            family,
            layers,
        } => drop::drop_step(apply, *disk, *family, layers),
        ShardCommand::History(command) => history::apply(apply, command),
        ShardCommand::Rows(command) => partition::apply(apply, command),
        ShardCommand::Staging(command) => staging::apply(apply, command),
        ShardCommand::Dedup(command) => dedup::apply(apply, command),
        ShardCommand::Relocate(command) => relocate::relocate(apply, command),
        ShardCommand::Merge(command) => merge::merge(apply, command),
        ShardCommand::Finalise { feature_level } => finalise(apply, *feature_level),
        ShardCommand::ForgetStore { store } => forget::forget_store(apply, *store),
        ShardCommand::Age(command) => super::coding::age(apply, command),
        ShardCommand::Count => counters::count(apply),
        ShardCommand::MarkLost(command) => super::loss::mark_lost(apply, command),
        ShardCommand::MarkCorrupt(command) => super::loss::mark_corrupt(apply, command),
        ShardCommand::Split { .. }
        | ShardCommand::Track { .. }
        | ShardCommand::Begin { .. }
        | ShardCommand::Adopt { .. }
        | ShardCommand::Open
        | ShardCommand::Clear { .. } => apply_split(apply, command),
    }
}

fn apply_place(apply: &mut Apply<'_>, command: &ShardCommand) -> Result<ShardOutcome, Stop> {
    let ShardCommand::Place {
        container,
        generation,
        epoch,
        members,
        layout,
        write_quorum,
        lost,
    } = command
    else {
        unreachable!("called for PLACE alone");
    };
    let proposal = Proposal {
        container: *container,
        generation: *generation,
        epoch: *epoch,
        members,
        layout: *layout,
        write_quorum: *write_quorum,
        lost,
    };
    place::place(apply, &proposal)
}

/// The commands of a split.
fn apply_split(apply: &mut Apply<'_>, command: &ShardCommand) -> Result<ShardOutcome, Stop> {
    match command {
        ShardCommand::Split { to, range, epoch } => split::split(apply, *to, *range, *epoch),
        ShardCommand::Begin { range, base, epoch } => split::begin(apply, *range, *base, *epoch),
        ShardCommand::Adopt { from, rows, next } => split::adopt(apply, from, rows, next.as_ref()),
        ShardCommand::Track { to, range } => split::track(apply, *to, *range),
        ShardCommand::Open => split::open(apply),
        ShardCommand::Clear { to, epoch } => split::clear(apply, *to, *epoch),
        _ => unreachable!("called for these commands alone"),
    }
}

fn finalise(apply: &mut Apply<'_>, level: u16) -> Result<ShardOutcome, Stop> {
    check_level(level)?;
    if level > ShardMachine::feature_level(apply.view())? {
        apply.put(&keys::feature(), &Put::value().u16(level).done())?;
    }
    // That is all for a small shard.
    counters::count(apply)
}
