//! Recovery from a lost majority: makes the states of a new cluster from what has survived
//! (docs/protocol/recovery.md).
//!
//! `survivors` finds the nodes, `choice` decides which replica or dump gives each new group its rows,
//! `sources` copies those, `reconcile` repairs the copies, and `report` judges the disks. The changes to
//! rows are pure, in `root::recovery` and `shard::recovery`.
//!
//! Invariants: only drafts at this node are written, so a plan and an apply that broke off change
//! nothing; both run the same code.
//! Does not: make a node enter the new cluster. The node does, by the record that an apply returns.

mod choice;
mod reconcile;
mod report;
mod sources;
mod survivors;

use std::sync::Arc;

use hedgerow_env::{ClusterId, GroupId, ReplicaNumber};
use hedgerow_net::GroupClient;
use hedgerow_protocol::{
    Extensions, GroupMember, GroupRecord, MemberId, NodeRecord, ROOT_GROUP, RecoveryPhase,
    RecoveryRecord, RecoveryReport, RecoveryRun, Roles, ShardRange, ShardTable,
};

use self::reconcile::Shard;
use self::sources::Sources;
pub use self::sources::StagedDumps;
use self::survivors::Survivors;
pub use self::survivors::call;
use crate::raft::HostError;
use crate::repair::StateFiles;
use crate::repair::draft::Draft;
use crate::root::recovery::{Founding, Outline};
use crate::root::suspension::suspend;
use crate::state::StateError;

/// Above the replica numbers that the former cluster may have handed out unseen.
const REPLICA_JUMP: u64 = 1000;

/// Why a recovery has stopped, for the operator. Nothing has changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
#[non_exhaustive]
pub struct RecoveryError(pub(crate) String);

impl From<StateError> for RecoveryError {
    fn from(error: StateError) -> Self {
        Self(error.to_string())
    }
}

impl From<HostError> for RecoveryError {
    fn from(error: HostError) -> Self {
        Self(error.to_string())
    }
}

/// The node at which a recovery runs.
#[non_exhaustive]
pub struct Coordinator {
    files: StateFiles,
    groups: GroupClient,
    own: NodeRecord,
    cluster: ClusterId,
    progress: Box<dyn Fn(String) + Send + Sync>,
}

impl Coordinator {
    /// The node `own` of `cluster`. `progress` is told what a run is doing.
    #[must_use]
    pub fn new(
        files: StateFiles,
        groups: GroupClient,
        (own, cluster): (NodeRecord, ClusterId),
        progress: Box<dyn Fn(String) + Send + Sync>,
    ) -> Self {
        Self {
            files,
            groups,
            own,
            cluster,
            progress,
        }
    }

    /// Plans a recovery. If `run` applies it, the new states stay, durably, and the record says how to
    /// use them. `credential` is the serial number of the operator's, which is not suspended.
    ///
    /// # Errors
    /// [`RecoveryError`].
    pub async fn run(
        &self,
        run: &RecoveryRun,
        dumps: &StagedDumps,
        credential: Option<u128>,
    ) -> Result<(RecoveryReport, Option<RecoveryRecord>), RecoveryError> {
        let mut drafts = Vec::new();
        let outcome = Box::pin(self.build((run, credential), dumps, &mut drafts)).await;
        let is_kept = outcome.is_ok() && run.applies;
        for draft in drafts.into_iter().filter_map(Arc::into_inner) {
            draft.close(is_kept).await?;
        }
        let (mut report, record) = outcome?;
        report.cluster = run.applies.then_some(record.cluster);
        Ok((report, run.applies.then_some(record)))
    }

    async fn build(
        &self,
        (run, credential): (&RecoveryRun, Option<u128>),
        dumps: &StagedDumps,
        drafts: &mut Vec<Arc<Draft>>,
    ) -> Result<(RecoveryReport, RecoveryRecord), RecoveryError> {
        (self.progress)("looking for survivors".into());
        let (survivors, former) = self.find_survivors(run, dumps).await?;
        let sources = Sources::new(self, &survivors, dumps)?;
        let lost_nodes = survivors.check(&former, &run.lost)?;
        let me = self.member(&former, &sources)?;
        let mut draft_of = async |group| {
            let draft = Arc::new(Draft::create(&self.files, group, me.member.replica).await?);
            drafts.push(Arc::clone(&draft));
            Ok::<_, RecoveryError>(draft)
        };
        let root = draft_of(ROOT_GROUP).await?;
        sources.copy(ROOT_GROUP, None, &root).await?;
        let (candidates, index) = sources.shards().await?;
        let mut shards = Vec::new();
        for leaf in choice::leaves(&former.table, &candidates) {
            let draft = draft_of(leaf.group).await?;
            if let Some(source) = leaf.source {
                sources.copy(source, Some(leaf.range), &draft).await?;
            }
            let group = sources.describe(leaf.group, leaf.source, leaf.is_served);
            shards.push(Shard {
                group,
                range: leaf.range,
                draft,
            });
        }
        let root_group = sources.describe(ROOT_GROUP, Some(ROOT_GROUP), true);
        let random = self.files.env.secret(8).try_into().expect("eight bytes");
        let ranges = shards.iter().map(|shard| (shard.group.group, shard.range));
        let founding = Founding {
            cluster: self.cluster.successor(u64::from_le_bytes(random)),
            table: table_of(&former.table, ranges, &me),
            survivors: survivors.records(),
            is_complete: root_group.is_complete && shards.iter().all(|it| it.group.is_complete),
            feature_level: sources.feature_level(&former, &survivors).await?,
        };
        let cluster = founding.cluster;
        let inputs = (&survivors, &former);
        let work = reconcile::Work::new(self, inputs, (root, root_group), shards, index);
        let mut work = Box::pin(work.run(founding)).await?;
        if !work.root_group.is_complete {
            let (index, now) = (work.next_index(), self.files.env.cluster_time().estimate);
            (work
                .root
                .edit(move |it| suspend(it, index, now, credential)))
            .await?;
        }
        let report = Box::pin(report::write(&mut work, lost_nodes)).await?;
        for draft in drafts.iter() {
            draft.seal(work.index + 1, &me).await?;
        }
        let record = RecoveryRecord {
            cluster,
            coordinator: me,
            groups: report.groups.iter().map(|group| group.group).collect(),
            index: work.index + 1,
            phase: RecoveryPhase::Announcing(survivors.records().split_off(1)),
            extensions: Extensions::default(),
        };
        Ok((report, record))
    }

    /// Looks at every address that the operator, a survivor or the newest surviving root knows.
    async fn find_survivors(
        &self,
        run: &RecoveryRun,
        dumps: &StagedDumps,
    ) -> Result<(Survivors, Outline), RecoveryError> {
        let mut survivors = Survivors::find(self, &run.survivors).await?;
        loop {
            let former = Sources::new(self, &survivors, dumps)?.outline().await?;
            // Each further survivor may have a newer replica of the root.
            if !survivors.look_for(self, &former).await? {
                return Ok((survivors, former));
            }
        }
    }

    /// This node as the only member of the new groups.
    fn member(
        &self,
        former: &Outline,
        sources: &Sources<'_>,
    ) -> Result<GroupMember, RecoveryError> {
        let own = &self.own;
        let system = own.stores.iter().find(|store| store.system);
        let Some(system) = system.filter(|_| own.roles.contains(Roles::PAGES)) else {
            let text = format!(
                "{} lacks the role pages: ask a survivor that has it, or add it to `roles`",
                own.name
            );
            return Err(RecoveryError(text));
        };
        let number = former.highest_replica.max(sources.highest_replica) + REPLICA_JUMP;
        let replica = u32::try_from(number).map(ReplicaNumber);
        Ok(GroupMember {
            member: MemberId {
                store: system.store,
                replica: replica.map_err(|_| RecoveryError("no replica number is left".into()))?,
            },
            node: own.node,
            address: own.address.clone(),
        })
    }
}

/// The table of the new groups, under the epoch of `former`.
fn table_of(
    former: &ShardTable,
    shards: impl Iterator<Item = (GroupId, ShardRange)>,
    me: &GroupMember,
) -> ShardTable {
    let record = |group| GroupRecord {
        group,
        members: vec![me.clone()],
    };
    let mut table = ShardTable {
        epoch: former.epoch,
        root: record(ROOT_GROUP),
        shards: vec![GroupRecord::default()],
    };
    shards.for_each(|(group, range)| table.assign(range, &record(group)));
    table
}
