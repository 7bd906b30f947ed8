//! The root leader's prunes, reverts and sweeps, and the healing of retained disks.

use std::sync::Mutex;

use hedgerow_env::{VirtualDiskId, WallTime};
use hedgerow_protocol::{
    DiskOptions, HistoryCommand, HistoryOutcome, NewDisk, NewSnapshots, ShardBatch, SnapshotAnswer,
    SnapshotCommand, SnapshotId, SnapshotOutcome, SnapshotQuery,
};

use super::reconciling::{holders, one_copy, place_on_lost_store, report};
use super::*;
use crate::root::snapshots::work;
use crate::{Machine, StateError, Update, View};

/// More than fit one turn of a disk.
const STEPS: u8 = 40;

/// A shard in which each prune and revert takes [`STEPS`] steps. It notes their cursors.
#[derive(Default)]
struct Slow(Mutex<Vec<u8>>);

impl Machine for Slow {
    fn apply(&self, state: &mut dyn Update, index: u64, batch: &[u8]) -> Result<Bytes, StateError> {
        let ShardBatch(commands) = decode(batch).unwrap();
        let mut outcomes = Vec::new();
        for command in commands {
            let from = match &command {
                ShardCommand::History(HistoryCommand::Prune(prune)) => &prune.from,
                ShardCommand::History(HistoryCommand::Revert(revert)) => &revert.from,
                _ => {
                    outcomes.extend(ShardMachine::apply_commands(state, index, &[command])?);
                    continue;
                }
            };
            let step = from.first().copied().unwrap_or(0);
            self.0.lock().unwrap().push(step);
            let next = (step + 1 < STEPS).then(|| vec![step + 1]);
            outcomes.push(ShardOutcome::History(HistoryOutcome::Step { next }));
        }
        let freed = Vec::new();
        Ok(encode(&crate::shard::ShardApplied { outcomes, freed }))
    }

    fn check_level(&self, state: &dyn View) -> Result<(), StateError> {
        ShardMachine.check_level(state)
    }
}

impl Slow {
    fn steps(&self) -> Vec<u8> {
        self.0.lock().unwrap().clone()
    }
}

fn times(count: usize) -> Vec<u8> {
    Vec::from_iter(0..STEPS).repeat(count)
}

impl Cluster {
    fn replica(&self, group: u32) -> Arc<FakeReplica> {
        Arc::clone(&self.replicas.0.lock().unwrap()[&GroupId(group)])
    }

    fn slow(&self, group: u32) -> Arc<Slow> {
        let slow = Arc::new(Slow::default());
        *self.replica(group).machine.lock().unwrap() = Some(slow.clone());
        slow
    }

    async fn change(&self, command: SnapshotCommand) -> RootOutcome {
        let outcome = self.root(RootCommand::Snapshots(command)).await;
        assert!(!matches!(outcome, RootOutcome::Refused(_)), "{outcome:?}");
        outcome
    }

    /// Takes snapshots of a disk that is detached before and after.
    async fn snapshots(&self, disk: VirtualDiskId, count: u64) -> Vec<SnapshotId> {
        let (session, nonce) = (SESSION, 1);
        let attach = RootCommand::Attach {
            disk,
            session,
            nonce,
        };
        let RootOutcome::Granted(grant) = self.root(attach).await else {
            panic!("the disk is free");
        };
        let mut ids = Vec::new();
        for nonce in 0..count {
            let create = SnapshotCommand::Create(Box::new(NewSnapshots {
                nonce,
                name: format!("s{nonce}"),
                disks: vec![(disk, grant.disk.generation)],
                owner: None,
                created: WallTime(0),
                expires: None,
                is_scheduled: false,
                description: String::new(),
            }));
            match self.change(create).await {
                RootOutcome::Snapshots(SnapshotOutcome::Snapshots(made)) => ids.push(made[0].id),
                other => panic!("{other:?}"),
            }
        }
        let writer = grant.writer;
        self.root(RootCommand::Detach { disk, writer }).await;
        ids
    }

    async fn delete(&self, id: SnapshotId) {
        let (owner, force) = (None, false);
        self.change(SnapshotCommand::Delete { id, owner, force })
            .await;
    }

    async fn revert(&self, id: SnapshotId) {
        let RootAnswer::Disks(disks) = self.ask(RootQuery::Disks).await else {
            panic!("disks were asked for");
        };
        let (owner, generation, nonce) = (None, disks[0].generation, 1);
        self.change(SnapshotCommand::Revert {
            id,
            owner,
            generation,
            nonce,
        })
        .await;
    }

    /// The shards for which a prune waits, and those for which a revert does.
    async fn waiting(&self) -> (Vec<u32>, Vec<u32>) {
        let answer = self
            .ask(RootQuery::Snapshots(SnapshotQuery::ShardWork))
            .await;
        let RootAnswer::Snapshots(SnapshotAnswer::ShardWork { prunes, reverts }) = answer else {
            panic!("{answer:?}");
        };
        let prunes = prunes.into_iter().flat_map(|one| one.groups);
        let reverts = reverts.into_iter().flat_map(|one| one.groups);
        let number = |group: GroupId| group.0;
        (prunes.map(number).collect(), reverts.map(number).collect())
    }
}

async fn with_snapshots(count: u64) -> (Cluster, Vec<SnapshotId>) {
    let cluster = Cluster::start().await;
    let (disk, ..) = one_copy(&cluster).await;
    let ids = cluster.snapshots(disk.disk, count).await;
    (cluster, ids)
}

#[tokio::test(start_paused = true)]
async fn a_revert_starts_at_once_and_each_step_is_made_once() {
    let (cluster, ids) = with_snapshots(3).await;
    let shards = [cluster.slow(1), cluster.slow(2)];
    cluster.revert(ids[0]).await;
    cluster.env.sleep(Duration::from_millis(50)).await;
    assert!(shards.iter().all(|shard| !shard.steps().is_empty()));
    cluster.seconds(2).await;
    cluster.delete(ids[1]).await;
    cluster.delete(ids[2]).await;
    cluster.seconds(3).await;
    assert_eq!(cluster.waiting().await, (vec![], vec![]));
    cluster.seconds(10).await;
    assert!(shards.iter().all(|shard| shard.steps() == times(3)));
}

#[tokio::test(start_paused = true)]
async fn a_shard_without_a_quorum_holds_up_no_other_and_goes_on_where_it_stopped() {
    let (cluster, ids) = with_snapshots(1).await;
    let shards = [cluster.slow(1), cluster.slow(2)];
    cluster.delete(ids[0]).await;
    cluster.env.sleep(Duration::from_millis(40)).await;
    cluster.replica(1).leads.store(false, Ordering::SeqCst);
    cluster.seconds(5).await;
    assert_eq!(cluster.waiting().await, (vec![1], vec![]));
    assert!((1..usize::from(STEPS)).contains(&shards[0].steps().len()));
    cluster.replica(1).leads.store(true, Ordering::SeqCst);
    cluster.seconds(5).await;
    assert_eq!(cluster.waiting().await, (vec![], vec![]));
    assert!(shards.iter().all(|shard| shard.steps() == times(1)));
}

#[tokio::test(start_paused = true)]
async fn a_revert_during_a_split_ends_in_the_new_shard_too() {
    let (cluster, ids) = with_snapshots(2).await;
    let (group, epoch) = (GroupId(1), cluster.client.directory().table().epoch);
    let begun = cluster.root(RootCommand::SplitShard { group, epoch }).await;
    assert!(matches!(begun, RootOutcome::Splitting(_)), "{begun:?}");
    // Work waits for the new shard only after the copy.
    let group = GroupId(3);
    cluster.root(RootCommand::SplitCopied { group }).await;
    cluster.revert(ids[0]).await;
    cluster.delete(ids[1]).await;
    let (prunes, reverts) = cluster.waiting().await;
    assert!(prunes.contains(&3) && reverts.contains(&3));
    cluster.seconds(8).await;
    assert_eq!(cluster.waiting().await, (vec![], vec![]));
}

#[tokio::test(start_paused = true)]
async fn the_snapshots_of_a_deleted_disk_are_swept() {
    let (cluster, ids) = with_snapshots(300).await;
    let root: Arc<dyn crate::GroupReplica> = cluster.replica(0);
    let has_sweep = || read_local(&root, |view, _| work::has_sweep(view));
    let disk = ids[0].disk;
    cluster.root(RootCommand::DeleteDisk { disk }).await;
    assert_eq!(has_sweep().await, Ok(true));
    cluster.seconds(2).await;
    assert_eq!(has_sweep().await, Ok(false));
}

#[tokio::test(start_paused = true)]
async fn a_retained_disk_is_rebuilt() {
    let cluster = Cluster::start().await;
    let (disk, container, group) = one_copy(&cluster).await;
    let id = cluster.snapshots(disk.disk, 1).await[0];
    let new = NewDisk {
        nonce: 2,
        name: "clone".into(),
        size_bytes: disk.size_bytes,
        container_bytes: disk.container_bytes,
        policy: Policy::default(),
        description: String::new(),
        options: DiskOptions::default(),
    };
    let clone = SnapshotCommand::Clone {
        id,
        owner: None,
        disk: Box::new(new),
        tenancy: Box::default(),
        consumes_snapshot: false,
    };
    cluster.change(clone).await;
    let delete = RootCommand::DeleteDisk { disk: id.disk };
    let RootOutcome::Disk(disk) = cluster.root(delete).await else {
        panic!("the disk is deleted");
    };
    cluster.seconds(2).await;
    assert_eq!(cluster.waiting().await, (vec![], vec![]));
    place_on_lost_store(&cluster, &disk, container, group).await;
    cluster.seconds(15).await;
    assert_eq!(holders(&report(&cluster, group).await), [StoreId(10)]);
}
