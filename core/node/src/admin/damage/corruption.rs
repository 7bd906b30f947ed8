//! Gives up data that is corrupt beyond repair, and keeps the alert about writes that a replay left out.
//!
//! Invariants: a unit is marked only if every member of its container has just said that it lacks it intact,
//! or is gone; a request works for a bounded time, and returns a cursor.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BlobName, ContainerId, GroupId, StoreId};
use hedgerow_hblock::{UNITS_MAX, verify_units};
use hedgerow_net::{CallOptions, Message, ServiceId};
use hedgerow_protocol::{
    CONDITIONS_MAX, ClusterView, CodingQuery, Condition, ConditionCause, CorruptBlob, DamageAnswer,
    DamageQuery, DamageReply, DiskRecord, HBlockRefusal, HBlockReply, HBlockRequest, HealthReport,
    LOG_INDEX, Liveness, MARKED_BLOBS_MAX, MarkCorrupt, MissingWrites, Placement, RecordTable,
    SERVICE_HBLOCK, ShardCommand, ShardRefusal, ShardReply, ShardRequest, decode, encode,
};

use super::{Damage, PATIENCE, gone_stores};
use crate::admin::cluster::GROUP_TIMEOUT;
use crate::control::{AdminError, unexpected_answer};

/// A drive takes seconds to give up on a bad sector.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// Whether `unit` can be read or decoded from the members at these `positions`, which have its row intact.
fn is_recoverable(container: ContainerId, unit: u16, positions: &BTreeSet<u8>) -> bool {
    let data = container.read_quorum();
    let is_own = |position: &u8| u16::from(*position) == unit % u16::from(data);
    positions.len() >= data.into() || positions.iter().any(is_own)
}

fn log_of(disk: &DiskRecord) -> ContainerId {
    ContainerId {
        family: disk.family,
        disk: disk.disk,
        index: LOG_INDEX,
    }
}

/// One request to give up corrupt data.
struct Acceptance<'a> {
    service: &'a Damage,
    view: &'a ClusterView,
    gone: Vec<StoreId>,
    /// Members that are down or did not answer.
    awaited: BTreeSet<StoreId>,
}

impl Acceptance<'_> {
    /// The placement of `container`, unless a member that is not gone cannot be asked.
    async fn placement(&mut self, container: ContainerId) -> Result<Option<Placement>, AdminError> {
        let (groups, group) = (
            &self.service.groups,
            self.service.cluster.shard_for(container)?,
        );
        let request = ShardRequest::Coding(CodingQuery::Placement(container));
        let placement = match groups.shard(group, request, GROUP_TIMEOUT).await? {
            ShardReply::Placed { placement } => placement,
            ShardReply::Refused(ShardRefusal::NotPlaced) => return Ok(None),
            ShardReply::Refused(refusal) => return Err(AdminError::TryAgain(refusal.to_string())),
            _ => return Err(unexpected_answer()),
        };
        let is_away = |store: &StoreId| {
            self.awaited.contains(store) || self.view.store_liveness(*store) != Liveness::Up
        };
        let away = Vec::from_iter(self.present(&placement).filter(is_away));
        self.awaited.extend(&away);
        let is_complete = away.is_empty() || active(Mutant::SilentMemberCountsAsCorrupt);
        Ok(is_complete.then_some(placement))
    }

    fn present(&self, placement: &Placement) -> impl Iterator<Item = StoreId> {
        let stores = placement.members.iter().map(|member| member.store);
        stores.filter(|store| !self.gone.contains(store))
    }

    /// Has the next replay of the disk's write log leave out its corrupt records. False if that does not apply.
    async fn give_up_log(&mut self, disk: &DiskRecord) -> Result<bool, AdminError> {
        let container = log_of(disk);
        if !self.service.awaits_replay(disk).await? || self.placement(container).await?.is_none() {
            return Ok(false);
        }
        self.service.mark_corrupt(container, &[]).await?;
        Ok(true)
    }

    /// Reads the `reported` units again. Returns those that are needed and cannot be recovered, if there are any,
    /// and the containers that may refer to them.
    async fn confirm(
        &mut self,
        reported: &CorruptBlob,
    ) -> Result<Option<(CorruptBlob, Vec<ContainerId>)>, AdminError> {
        let (service, name) = (self.service, reported.name);
        let asked = service.ask_damage(
            service.cluster.shard_for(name.container)?,
            DamageQuery::Blob(name),
        );
        let DamageAnswer::Blob {
            live_units,
            pinned_by: mut containers,
        } = asked.await?
        else {
            return Err(unexpected_answer());
        };
        let Some(placement) = self.placement(name.container).await? else {
            return Ok(None);
        };
        let mut units = Vec::new();
        let live = live_units.unwrap_or_else(|| (0..=u16::MAX).take(UNITS_MAX).collect());
        for unit in live.into_iter().filter(|unit| reported.covers(*unit)) {
            let Some(positions) = self.intact_positions(&placement, name, unit).await else {
                return Ok(None);
            };
            units.extend((!is_recoverable(name.container, unit, &positions)).then_some(unit));
        }
        containers.push(name.container.home());
        Ok((!units.is_empty()).then_some((CorruptBlob { name, units }, containers)))
    }

    /// The positions at which the row of `unit` is intact. `None` if a member does not say.
    async fn intact_positions(
        &mut self,
        placement: &Placement,
        name: BlobName,
        unit: u16,
    ) -> Option<BTreeSet<u8>> {
        let (service, row) = (self.service, unit / u16::from(name.container.read_quorum()));
        let stores = Vec::from_iter(self.present(placement));
        let reads = stores.iter().map(|it| service.has_intact(*it, name, row));
        let (mut positions, mut is_complete) = (BTreeSet::new(), true);
        for (store, answer) in stores.iter().zip(join_all(reads).await) {
            match answer {
                Some(true) => positions.extend(placement.position_of(*store)),
                Some(false) => {}
                None => {
                    self.awaited.insert(*store);
                    is_complete = active(Mutant::SilentMemberCountsAsCorrupt);
                }
            }
        }
        is_complete.then_some(positions)
    }

    fn awaited_nodes(&self) -> Vec<String> {
        let nodes = (self.awaited.iter()).filter_map(|store| self.view.topology.node_of(*store));
        Vec::from_iter(BTreeSet::from_iter(nodes.map(|node| node.name.clone())))
    }
}

impl Damage {
    /// Finishes the unrepairable blobs that follow `after`, or as many of them as there is time for.
    pub(super) async fn accept_corrupt(
        &self,
        nodes: &[String],
        after: Option<BlobName>,
    ) -> Result<DamageReply, AdminError> {
        let view = self.groups.cluster_view(GROUP_TIMEOUT).await?;
        let mut acceptance = Acceptance {
            service: self,
            view: &view,
            gone: gone_stores(&view, nodes)?,
            awaited: BTreeSet::new(),
        };
        let _refused_during_a_split = self.shards_from(GroupId(0)).await?;
        let (surveyed, mut logs) = (self.surveyor.conditions(&view).await, Vec::new());
        for disk in surveyed
            .unrecovered()
            .into_iter()
            .filter(|_| after.is_none())
        {
            // Its condition outlasts a deleted disk.
            if let Some(entry) = self.lookup.entries_by_id(disk).await?.entries.pop()
                && acceptance.give_up_log(&entry.record).await?
            {
                logs.push(entry.record.name);
            }
        }
        let mut reported = surveyed.corrupt_blobs();
        reported.retain(|blob| Some(blob.name) > after);
        let (began, mut last, mut next) = (self.env.now(), None::<BlobName>, None);
        let mut work = BTreeMap::<ContainerId, Vec<CorruptBlob>>::new();
        for (count, blob) in reported.iter().enumerate() {
            // Marking scans all rows of a container, so each request handles one container's blobs.
            if last.is_some_and(|last| last.container != blob.name.container && !work.is_empty())
                || count >= MARKED_BLOBS_MAX
                || count > 0 && self.env.now().since(began) >= PATIENCE
            {
                next = last;
                break;
            }
            last = Some(blob.name);
            if let Some((blob, containers)) = acceptance.confirm(blob).await? {
                for container in BTreeSet::from_iter(containers) {
                    work.entry(container).or_default().push(blob.clone());
                }
            }
        }
        for (container, blobs) in work {
            self.mark_corrupt(container, &blobs).await?;
            // Stores ask for that too, but up to a minute later.
            for blob in blobs
                .into_iter()
                .filter(|it| it.name.container.home() == container)
            {
                let group = self.cluster.shard_for(container)?;
                self.ask_damage(group, DamageQuery::Rewrite(blob)).await?;
            }
        }
        Ok(DamageReply::AcceptedCorrupt {
            awaited: acceptance.awaited_nodes(),
            logs,
            next,
        })
    }

    async fn mark_corrupt(
        &self,
        container: ContainerId,
        blobs: &[CorruptBlob],
    ) -> Result<(), AdminError> {
        let step = |from| {
            let blobs = blobs.to_vec();
            ShardCommand::MarkCorrupt(Box::new(MarkCorrupt {
                container,
                blobs,
                from,
            }))
        };
        self.mark(container, step).await
    }

    /// Whether `store` has the unit `number` of its copy or fragment intact. `None` if it does not say.
    async fn has_intact(&self, store: StoreId, name: BlobName, number: u16) -> Option<bool> {
        let (peer, units) = (self.groups.directory().peer_of_store(store)?, vec![number]);
        let request = encode(&HBlockRequest::Read { store, name, units });
        let (service, message) = (
            ServiceId(SERVICE_HBLOCK),
            Message::new(request, Bytes::new()),
        );
        let reply =
            (self.rpc).call_with(&peer, service, message, CallOptions::within(READ_TIMEOUT));
        let reply = reply.await.ok()?;
        match decode(&reply.head).ok()? {
            HBlockReply::Units(records) => Some(verify_units(&records, &reply.payload).is_ok()),
            HBlockReply::Refused(HBlockRefusal::Damaged | HBlockRefusal::Missing) => Some(false),
            _ => None,
        }
    }

    /// Whether a former holder has left the disk's write log open.
    pub(super) async fn awaits_replay(&self, disk: &DiskRecord) -> Result<bool, AdminError> {
        let container = log_of(disk);
        let asked = self.ask_damage(
            self.cluster.shard_for(container)?,
            DamageQuery::Log(container),
        );
        match asked.await? {
            DamageAnswer::Log { opened_under, .. } => {
                Ok(opened_under.is_some_and(|it| it < disk.generation))
            }
            _ => Err(unexpected_answer()),
        }
    }

    /// Gives `health` a condition for each of `disks` that may lack acknowledged writes.
    pub(in crate::admin) async fn add_missing_writes(
        &self,
        disks: &[DiskRecord],
        health: &mut HealthReport,
    ) -> Result<(), AdminError> {
        let rows = self
            .cluster
            .records::<MissingWrites>(RecordTable::MISSING_WRITES, b"");
        let rows = BTreeMap::from_iter(rows.await?);
        if rows.is_empty() {
            return Ok(());
        }
        let condition = |disk: &DiskRecord| {
            let row = rows.get(&disk.disk.0.to_be_bytes()[..])?;
            let mut condition = Condition::new(ConditionCause::WRITES_MISSING, "", 0, &row.reason);
            condition.disk = Some((disk.disk, disk.name.clone()));
            Some(condition)
        };
        let mut report = health.conditions();
        report.conditions.extend(disks.iter().filter_map(condition));
        report.conditions.truncate(CONDITIONS_MAX);
        health.set_conditions(&report);
        Ok(())
    }

    pub(super) async fn dismiss_missing_writes(
        &self,
        name: &str,
    ) -> Result<DamageReply, AdminError> {
        let key = self
            .lookup
            .source_called(name)
            .await?
            .disk
            .disk
            .0
            .to_be_bytes();
        let mut had_alert = false;
        let delete = |row: Option<MissingWrites>| {
            had_alert |= row.is_some();
            Ok(None)
        };
        self.cluster
            .update_record(RecordTable::MISSING_WRITES, &key, delete)
            .await?;
        Ok(DamageReply::Dismissed(had_alert))
    }
}
