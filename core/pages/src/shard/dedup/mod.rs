//! Deduplication: what a shard keeps of shared blobs (docs/protocol/dedup.md).
//!
//! `pins` is the side of the shard that has a blob, and `references` that of the shard whose entries
//! refer to it. `index` keeps manifests and hooks, and `rows` has the formats of all three. `recall` frees pinned blobs that are mostly dead. `query`
//! answers, and `work` finds what the leader has to tell other shards. `audit` is for tests and
//! oracles.

pub(super) mod audit;
pub(super) mod index;
pub(super) mod pins;
mod query;
pub(super) mod readers;
pub(crate) mod recall;
pub(super) mod references;
pub(super) mod rows;
pub mod work;

use hedgerow_protocol::{DEDUP_ITEMS_MAX, DedupCommand, ShardOutcome, ShardRefusal};

use super::apply::{Apply, Stop};
use super::attempt::malformed;
use super::grains::encode_set;
use super::{commit, keys};

pub use query::answer;

pub(super) fn apply(apply: &mut Apply<'_>, command: &DedupCommand) -> Result<ShardOutcome, Stop> {
    let containers = command.containers();
    check_count(containers.len())?;
    if let Some(shard) = apply.shard()
        && let Some(refusal) = containers.into_iter().find_map(|one| shard.refusal(one))
    {
        return Err(refusal.into());
    }
    match command {
        DedupCommand::Pin(wanted) => return pins::pin(apply, wanted, None),
        DedupCommand::PinGrains(wanted, grains) => return pins::pin(apply, wanted, Some(grains)),
        DedupCommand::Commit(write) => {
            references::check_shape(write)?;
            return commit::commit(apply, &write.commit, &write.references);
        }
        DedupCommand::Index(blobs) => index::add(apply, blobs)?,
        DedupCommand::Unpin(released) => pins::unpin(apply, released)?,
        DedupCommand::ConfirmPins(referenced) => pins::confirm(apply, referenced)?,
        DedupCommand::Unpinned(removed) => {
            for pin in removed {
                apply.delete(&rows::key_at_write(keys::UNPIN, *pin))?;
            }
        }
        DedupCommand::Narrow(needed) => pins::narrow(apply, needed)?,
        DedupCommand::Narrowed(told) => {
            for (pin, grains) in told {
                let key = rows::key_at_write(keys::UNPIN, *pin);
                if !grains.is_empty() && apply.view().get(&key)? == Some(encode_set(grains)) {
                    apply.delete(&key)?;
                }
            }
        }
        DedupCommand::Recall(recalls) => recall::mark(apply, recalls)?,
        DedupCommand::Hooks(changes) => index::change_hooks(apply, changes)?,
        DedupCommand::Hooked(blobs) => index::dequeue(apply, blobs)?,
    }
    Ok(ShardOutcome::Done)
}

fn check_count(items: usize) -> Result<(), ShardRefusal> {
    if items > DEDUP_ITEMS_MAX {
        return Err(malformed(format!(
            "more than {DEDUP_ITEMS_MAX} blobs, pins or hooks"
        )));
    }
    Ok(())
}
