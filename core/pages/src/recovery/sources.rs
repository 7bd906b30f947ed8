//! The newest surviving state of each group, in a replica or a dump, and how it is read.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use hedgerow_env::{ClusterId, GroupId, ReplicaNumber, WallTime};
use hedgerow_net::GroupName;
use hedgerow_protocol::{
    DumpPage, FEATURE_LEVEL, GroupSource, LogPosition, MetadataRows, NodeRecord, ROOT_GROUP,
    RecoveredGroup, RecoveryAnswer, RecoveryCall, ShardRange, SurvivingReplica,
};

use super::survivors::{Survivors, call, unexpected};
use super::{Coordinator, RecoveryError, choice};
use crate::repair::StateFiles;
use crate::repair::draft::Draft;
use crate::repair::dump::{next_key, page};
use crate::root::recovery::{Outline, outline};
use crate::shard::ShardMachine;
use crate::shard::recovery::{Reach, is_copied, level_key, reach, reach_key};
use crate::state::{MemoryState, StateError, Update};

/// Of a staged dump's files. No replica has it.
const STAGED: ReplicaNumber = ReplicaNumber(0);
/// The root's tables below this kind have all that an [`Outline`] reads.
const OUTLINE_KINDS: u8 = 30;

struct StagedDump {
    draft: Draft,
    position: LogPosition,
    taken: WallTime,
    /// The next page; none after the last.
    next: Option<u64>,
}

/// The dumps that an operator has sent for one run.
#[derive(Default)]
pub struct StagedDumps(BTreeMap<GroupId, StagedDump>);

fn put_all(state: &mut dyn Update, page: &MetadataRows) -> Result<(), StateError> {
    let mut rows = page.rows.iter();
    rows.try_for_each(|(key, value)| state.put(key, value))
}

impl StagedDumps {
    /// Adds a page of a dump of `cluster`. A repeated page changes nothing.
    ///
    /// # Errors
    /// [`RecoveryError`]: it is of another cluster or out of order, or the disk has failed.
    pub async fn add(
        &mut self,
        files: &StateFiles,
        cluster: ClusterId,
        page: DumpPage,
    ) -> Result<(), RecoveryError> {
        if page.cluster != cluster {
            return Err(RecoveryError(format!(
                "the backup is of cluster {}, and this node of {cluster}",
                page.cluster
            )));
        }
        let dump = match self.0.entry(page.group) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(place) => place.insert(StagedDump {
                draft: Draft::create(files, page.group, STAGED).await?,
                position: page.position,
                taken: page.taken,
                next: Some(0),
            }),
        };
        if dump.position != page.position || dump.next.is_some_and(|next| page.number > next) {
            let text = format!(
                "a page of the backup of {} is missing",
                GroupName(page.group)
            );
            return Err(RecoveryError(text));
        }
        if dump.next == Some(page.number) {
            let next = (!page.rows.is_last).then_some(page.number + 1);
            let put = dump.draft.edit(move |state| put_all(state, &page.rows));
            put.await?;
            dump.next = next;
        }
        if dump.next.is_none() {
            dump.draft.flush().await?;
        }
        Ok(())
    }

    /// Removes their files. What is left goes at the next normal start.
    pub async fn clear(&mut self) {
        for dump in std::mem::take(&mut self.0).into_values() {
            dump.draft.close(false).await.ok();
        }
    }
}

enum Source<'a> {
    Replica(&'a NodeRecord),
    Dump(&'a StagedDump),
}

struct Newest<'a> {
    source: Source<'a>,
    position: LogPosition,
    is_complete: bool,
}

/// The newest state of each group that has one.
pub(super) struct Sources<'a> {
    at: &'a Coordinator,
    newest: BTreeMap<GroupId, Newest<'a>>,
    pub(super) highest_replica: u64,
}

impl<'a> Sources<'a> {
    pub(super) fn new(
        at: &'a Coordinator,
        survivors: &'a Survivors,
        dumps: &'a StagedDumps,
    ) -> Result<Self, RecoveryError> {
        let mut groups = BTreeMap::<GroupId, Vec<(&NodeRecord, &SurvivingReplica)>>::new();
        let mut highest_replica = 0;
        // Backwards, so that the coordinator's own replica wins a tie.
        for one in survivors.0.iter().rev() {
            for replica in &one.replicas {
                highest_replica = highest_replica.max(replica.member.replica.0.into());
                (groups.entry(replica.group).or_default()).push((&one.record, replica));
            }
        }
        let mut newest = BTreeMap::new();
        for (group, held) in groups {
            let best = held.iter().max_by_key(|(_, replica)| replica.position);
            let (node, best) = best.expect("a group is listed for a replica");
            let replicas = Vec::from_iter(held.iter().map(|(_, replica)| *replica));
            let found = Newest {
                source: Source::Replica(node),
                position: best.position,
                is_complete: choice::is_complete(best, &replicas),
            };
            newest.insert(group, found);
        }
        for (group, dump) in &dumps.0 {
            if dump.next.is_some() {
                return Err(RecoveryError(format!(
                    "the backup of {} is incomplete",
                    GroupName(*group)
                )));
            }
            if newest
                .get(group)
                .is_none_or(|it| it.position < dump.position)
            {
                let found = Newest {
                    source: Source::Dump(dump),
                    position: dump.position,
                    is_complete: false,
                };
                newest.insert(*group, found);
            }
        }
        Ok(Self {
            at,
            newest,
            highest_replica,
        })
    }

    async fn rows(&self, group: GroupId, from: Vec<u8>) -> Result<MetadataRows, RecoveryError> {
        let absent = || {
            RecoveryError(
                "no survivor has a replica of the root group, which lists the disks and holds their \
                 keys. A node that does not answer yet may have one: start it, and repeat the command. \
                 Otherwise name a backup of the metadata with --metadata-backup"
                    .into(),
            )
        };
        match self.newest.get(&group).ok_or_else(absent)?.source {
            Source::Dump(dump) => Ok(dump.draft.read(move |view| page(view, &from)).await?),
            Source::Replica(node) => {
                match call(&self.at.groups, node, RecoveryCall::Rows { group, from }).await? {
                    RecoveryAnswer::Rows(rows) => Ok(rows),
                    _ => Err(unexpected(node)),
                }
            }
        }
    }

    /// What the newest root says of nodes and groups.
    pub(super) async fn outline(&self) -> Result<Outline, RecoveryError> {
        let (mut state, mut next) = (MemoryState::default(), Some(Vec::new()));
        while let Some(from) = next.filter(|from| from[..] < [OUTLINE_KINDS][..]) {
            let page = self.rows(ROOT_GROUP, from).await?;
            put_all(&mut state, &page)?;
            next = next_key(&page);
        }
        let found = outline(&state)?.filter(|it| !it.table.shards.is_empty());
        found.ok_or_else(|| {
            let text = "the surviving metadata is from before the cluster had formed";
            RecoveryError(text.into())
        })
    }

    /// The feature level of the new cluster: the highest that a surviving state or node has reached.
    /// An upgrade raises the shards first, and the stores' data may be newer than every state.
    pub(super) async fn feature_level(
        &self,
        former: &Outline,
        survivors: &Survivors,
    ) -> Result<u16, RecoveryError> {
        let mut level = former.least_level;
        if level >= FEATURE_LEVEL {
            return Ok(level);
        }
        for group in self.newest.keys().copied() {
            if group != ROOT_GROUP {
                let page = self.rows(group, level_key()).await?;
                let mut state = MemoryState::default();
                put_all(&mut state, &page)?;
                level = level.max(ShardMachine::feature_level(&state)?);
            }
        }
        for one in &survivors.0 {
            match call(&self.at.groups, &one.record, RecoveryCall::Level).await? {
                RecoveryAnswer::Level(seen) => level = level.max(seen),
                _ => return Err(unexpected(&one.record)),
            }
        }
        Ok(level)
    }

    /// The reach of each shard's state, and a log index above every position in any state.
    pub(super) async fn shards(&self) -> Result<(BTreeMap<GroupId, Reach>, u64), RecoveryError> {
        let (mut shards, mut highest) = (BTreeMap::new(), 0);
        for (group, newest) in &self.newest {
            let mut base = 0;
            if *group != ROOT_GROUP {
                let page = self.rows(*group, reach_key()).await?;
                let row = page.rows.first().filter(|(key, _)| *key == reach_key());
                let mut found;
                (found, base) = reach(row.map(|(_, value)| &value[..]))?;
                // The first replica of a split's new shard is blank until the split begins it.
                if row.is_none() && self.rows(*group, Vec::new()).await?.rows.is_empty() {
                    found = Reach::Nothing;
                }
                shards.insert(*group, found);
            }
            highest = highest.max(newest.position.index + base);
        }
        Ok((shards, highest + 1))
    }

    /// Copies the rows of `group` to `draft`; those of a shard as far as they belong to `range`.
    pub(super) async fn copy(
        &self,
        group: GroupId,
        range: Option<ShardRange>,
        draft: &Draft,
    ) -> Result<(), RecoveryError> {
        let (mut next, mut copied) = (Some(Vec::new()), 0);
        while let Some(from) = next {
            (self.at.progress)(format!("copying {}: {copied} rows", GroupName(group)));
            let page = self.rows(group, from).await?;
            (next, copied) = (next_key(&page), copied + page.rows.len());
            let put = draft.edit(move |state| {
                for (key, value) in &page.rows {
                    if range.map_or(Ok(true), |range| is_copied(range, key, value))? {
                        state.put(key, value)?;
                    }
                }
                Ok(())
            });
            put.await?;
        }
        Ok(draft.flush().await?)
    }

    /// The new `group`, which has the rows of the former `source`.
    pub(super) fn describe(
        &self,
        group: GroupId,
        source: Option<GroupId>,
        is_served: bool,
    ) -> RecoveredGroup {
        let newest = source.and_then(|source| self.newest.get(&source));
        RecoveredGroup {
            group,
            source: newest.map_or(GroupSource::Headers, |newest| match newest.source {
                Source::Replica(node) => GroupSource::Replica(node.name.clone()),
                Source::Dump(dump) => GroupSource::Dump(dump.taken),
            }),
            is_complete: is_served && newest.is_some_and(|newest| newest.is_complete),
            replayed_blobs: 0,
        }
    }
}
