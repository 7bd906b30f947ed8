//! When the faults have ended no range stays open, and a recovery has committed every staged write that
//! the scripted writer has acknowledged.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;

use futures_util::future::{Either, select};
use hedgerow_env::{BlobName, ContainerId, StoreId, WriterId};
use hedgerow_pages::GroupReplica;
use hedgerow_pages::shard::inspect;
use hedgerow_protocol::{ROOT_GROUP, StagedRange, Unrecovered, range_quorum};
use hedgerow_proxy::StagingStep;

use super::new_disk::eventually;
use crate::failure::Failure;
use crate::view::ReadOnlyCluster;
use crate::world::{Left, World};

pub(crate) const ORACLE: &str = "staging";
/// A replica that is stopped meanwhile never answers.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
struct Seen {
    staged: BTreeSet<BlobName>,
    committed: BTreeSet<BlobName>,
    /// A commit whose answer was lost shows only here. A staged write is never voided.
    refusals: BTreeMap<(ContainerId, WriterId), Vec<Unrecovered>>,
}

/// The staged writes of a run.
#[derive(Debug, Default)]
pub(crate) struct StagedWrites(Mutex<Seen>);

impl StagedWrites {
    /// Takes in what proxies have left since the last look.
    pub(crate) fn look(&self, left: &[Left]) {
        let mut seen = self.0.lock().expect("no panic under this lock");
        for step in left.iter().filter_map(|(_, left)| left.downcast_ref()) {
            seen.take(step);
        }
    }

    /// The write in the blob `name` was acknowledged before its commit.
    pub(crate) fn acknowledged(&self, name: BlobName) {
        let mut seen = self.0.lock().expect("no panic under this lock");
        seen.take(&StagingStep::Staged(name));
    }

    /// Call it after [`await_closed`] and a further look.
    pub(crate) fn check(&self) -> Result<(), Failure> {
        match self.0.lock().expect("no panic under this lock").lost() {
            Some(name) => {
                let text = format!(
                    "the staged write in blob {name} was acknowledged, but neither its writer \
                     nor a recovery committed it"
                );
                Err(Failure::correctness(ORACLE, text))
            }
            None => Ok(()),
        }
    }
}

impl Seen {
    fn take(&mut self, step: &StagingStep) {
        match step {
            StagingStep::Staged(name) => drop(self.staged.insert(*name)),
            StagingStep::Committed(name) => drop(self.committed.insert(*name)),
            StagingStep::Refused(container, told) => {
                let known = self.refusals.entry((*container, told.range.id.writer));
                known.or_default().push(told.clone());
            }
            StagingStep::Trim(_) => {}
        }
    }

    fn lost(&self) -> Option<BlobName> {
        let is_lost = |name: &&BlobName| {
            let refusals = self.refusals.get(&(name.container, name.writer));
            let mut refusals = refusals.into_iter().flatten();
            !refusals.any(|told| told.has_ended(name.sequence))
        };
        let mut unseen = self.staged.difference(&self.committed);
        unseen.find(is_lost).copied()
    }
}

/// Whether the nodes of this run open write logs. Where they do not, no shard is asked anything.
pub(crate) fn is_on(cluster: &ReadOnlyCluster) -> bool {
    (cluster.plan().tuning).is_some_and(|tuning| tuning.parallel_commits)
}

/// Waits until no leader has an open range.
pub(crate) async fn await_closed(world: &World, cluster: &ReadOnlyCluster) -> Result<(), Failure> {
    eventually(world, ORACLE, async || {
        let nodes = cluster.nodes().into_iter();
        for replica in nodes.flat_map(|(_, node)| node.replicas()) {
            if !replica.leadership().is_leader {
                continue;
            }
            if let Some((container, range)) = open_ranges(world, &*replica).await.first() {
                return Err(format!(
                    "container {container} still has an open range of staged writes: {range:?}"
                ));
            }
        }
        Ok(())
    })
    .await
}

/// Why a container of `replica` cannot be fenced, if the stores that are lost keep it from that.
pub(crate) async fn unrecoverable(
    world: &World,
    replica: &dyn GroupReplica,
    is_lost: impl Fn(StoreId) -> bool,
) -> Option<String> {
    let mut ranges = open_ranges(world, replica).await.into_iter();
    let (container, _) = ranges.find(|(_, range)| {
        range_quorum(&range.members, range.write_quorum).is_ok_and(|quorum| quorum.is_met(&is_lost))
    })?;
    Some(format!(
        "container {container} has lost a quorum of the members of its open staged range"
    ))
}

async fn open_ranges(world: &World, replica: &dyn GroupReplica) -> Vec<(ContainerId, StagedRange)> {
    if replica.group() == ROOT_GROUP {
        return Vec::new();
    }
    let (answer, mut answered) = tokio::sync::oneshot::channel();
    let read = replica.read(Box::new(move |view, _| {
        drop(answer.send(view.and_then(inspect::open_ranges)));
    }));
    match select(read, std::pin::pin!(world.sleep(READ_TIMEOUT))).await {
        Either::Left(_) => answered
            .try_recv()
            .ok()
            .and_then(Result::ok)
            .unwrap_or_default(),
        Either::Right(_) => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_env::{Generation, LayerId, Sequence};
    use hedgerow_protocol::RangeId;

    use super::*;

    #[test]
    fn a_staged_write_is_lost_until_somebody_has_seen_its_end() {
        let container = ContainerId::default();
        let writer = WriterId(1);
        let name = |sequence| BlobName {
            container,
            writer,
            sequence: Sequence(sequence),
        };
        let told = Unrecovered {
            range: StagedRange {
                id: RangeId { writer, number: 1 },
                generation: Generation(1),
                layer: LayerId(1),
                opened_at: 1,
                members: Vec::new(),
                write_quorum: 2,
            },
            low_water: Sequence(2),
            ended: Vec::new(),
        };
        let mut seen = Seen::default();
        seen.take(&StagingStep::Staged(name(1)));
        seen.take(&StagingStep::Staged(name(2)));
        assert_eq!(seen.lost(), Some(name(1)));
        seen.take(&StagingStep::Refused(container, told));
        assert_eq!(seen.lost(), Some(name(2)));
        seen.take(&StagingStep::Committed(name(2)));
        assert_eq!(seen.lost(), None);
    }
}
