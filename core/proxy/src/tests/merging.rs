//! Merging of attached and of detached disks, and compaction of crowded stores.

use hedgerow_protocol::{ClusterState, DamageAnswer, SnapshotAnswer, SnapshotQuery, StoreStatus};

use super::*;
use crate::Compacted;

/// What the played shard has to merge.
#[derive(Default)]
pub(super) struct Played {
    /// In the first container.
    groups_left: u32,
    questions: u32,
    /// The generation under which a former holder has opened the write log.
    open_log: Option<Generation>,
    /// The thresholds that garbage was counted with, beside the usual one.
    live_percents: BTreeSet<u8>,
}

impl Other {
    pub(super) fn answer_family(&self, request: &RootRequest) -> Option<RootAnswer> {
        let RootRequest::Query(RootQuery::Snapshots(SnapshotQuery::Family(_))) = request else {
            return None;
        };
        let is_played = self.with(|state| state.merging.groups_left + state.merging.questions > 0);
        let entries = || self.with(|state| state.history.entries());
        is_played.then(|| RootAnswer::Snapshots(SnapshotAnswer::Entries(entries())))
    }

    pub(super) fn answer_merging(&self, request: &ShardRequest) -> Option<ShardReply> {
        match *request {
            ShardRequest::Scattered {
                container,
                first_block,
                ..
            } => {
                let left = self.with(|state| {
                    state.merging.questions += 1;
                    state.merging.groups_left * u32::from(container.index.0 == 0)
                });
                let mut view = self.view();
                view.extents.retain(|_| left > 0);
                let next = (left > first_block + 1).then_some(first_block + 1);
                Some(ShardReply::Sparse { view, next })
            }
            ShardRequest::Damage(_) => Some(ShardReply::Damage(DamageAnswer::Log {
                opened_under: self.with(|state| state.merging.open_log),
                is_given_up: false,
            })),
            ShardRequest::GarbageBelow {
                container,
                after,
                live_percent,
            } => {
                self.with(|state| state.merging.live_percents.insert(live_percent));
                self.answer_compaction(&ShardRequest::Garbage { container, after })
            }
            ShardRequest::Propose(ref commands)
                if matches!(commands[..], [ShardCommand::Merge(_)]) =>
            {
                self.with(|state| state.merging.groups_left -= 1);
                let committed = ShardOutcome::Committed { index: 9 };
                Some(ShardReply::Outcomes(vec![committed]))
            }
            _ => None,
        }
    }
}

impl Stage {
    /// A merge takes 20 ms.
    async fn with_scattered(groups: u32) -> Self {
        let stage = Self::set_merging(MemoryNetwork::new(3).env(), true).await;
        stage.play_garbage(0);
        stage.other.with(|state| state.merging.groups_left = groups);
        stage
    }

    pub(super) fn change_cluster(&self, change: impl FnOnce(&mut ClusterState)) {
        let directory = self.proxy.groups().directory();
        let mut state = (*directory.view().state).clone();
        state.index += 1;
        change(&mut state);
        directory.learn_state(state);
    }

    pub(super) fn fill_stores(&self, used_percent: u8) {
        self.change_cluster(|state| {
            state.stores = vec![StoreStatus {
                store: StoreId(20),
                used_percent,
                ..StoreStatus::default()
            }];
        });
    }

    fn groups_left(&self) -> u32 {
        self.other.with(|state| state.merging.groups_left)
    }
}

#[tokio::test(start_paused = true)]
async fn merging_takes_less_time_beside_readers_than_alone_and_then_ends() {
    let stage = Stage::with_scattered(200).await;
    let disk = stage.attach().await;
    let busy = disk.lease().begin();
    stage.seconds(18).await;
    let left = stage.groups_left();
    assert!((90..110).contains(&left), "{left}");
    drop(busy);
    stage.seconds(5).await;
    assert!(stage.groups_left() < left - 45, "{}", stage.groups_left());
    stage.seconds(120).await;
    assert_eq!(stage.groups_left(), 0);
    let questions = || stage.other.with(|state| state.merging.questions);
    let asked = questions();
    stage.seconds(600).await;
    assert_eq!(questions(), asked);
}

#[tokio::test(start_paused = true)]
async fn merging_yields_to_writes_that_have_no_commit_yet() {
    let stage = Stage::with_scattered(200).await;
    let disk = stage.attach().await;
    let _busy = disk.lease().begin();
    for _ in 0..180 {
        disk.pacing().wait_for_compaction(&Default::default()).await;
        stage.env.sleep(std::time::Duration::from_millis(100)).await;
    }
    let left = stage.groups_left();
    assert!((170..190).contains(&left), "{left}");
}

#[tokio::test(start_paused = true)]
async fn merging_keeps_to_the_operators_limit() {
    let stage = Stage::with_scattered(200).await;
    stage.change_cluster(|state| state.settings.settings.background_bytes_per_second = Some(8192));
    let _disk = stage.attach().await;
    stage.seconds(28).await;
    let left = stage.groups_left();
    assert!((176..185).contains(&left), "{left}");
}

#[tokio::test(start_paused = true)]
async fn nothing_is_merged_on_nearly_full_stores_which_count_more_as_garbage() {
    let stage = Stage::with_scattered(1).await;
    stage.fill_stores(97);
    let disk = stage.attach().await;
    stage.seconds(20).await;
    disk.zero(0, 4096, OperationTag(1)).await.unwrap();
    stage.seconds(20).await;
    assert_eq!(stage.groups_left(), 1);
    let thresholds = stage
        .other
        .with(|state| state.merging.live_percents.clone());
    assert_eq!(thresholds, [90].into());

    // After 40 s without room, the backoff between two attempts has grown to 32 s.
    stage.fill_stores(60);
    stage.seconds(40).await;
    assert_eq!(stage.groups_left(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_detached_disk_is_merged_when_there_is_room_and_else_costs_no_log_entry() {
    let stage = Stage::with_scattered(1).await;
    let compactor = stage.proxy.compactor();
    stage.fill_stores(97);
    let refused = compactor.compact(container(0), false).await.unwrap_err();
    assert!(refused.to_string().contains("nearly full"), "{refused}");
    assert_eq!(stage.log(), [""; 0]);
    stage.fill_stores(60);
    for _ in 0..2 {
        let compacted = compactor.compact(container(0), false).await;
        assert_eq!((compacted, stage.groups_left()), (Ok(Compacted::Done), 0));
        assert_eq!(stage.log(), ["grant", "admit", "release"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_detached_disk_is_not_merged_before_its_write_log_is_replayed() {
    let stage = Stage::with_scattered(1).await;
    for (open_log, groups_left) in [(Some(Generation(1)), 1), (None, 0)] {
        stage.other.with(|state| state.merging.open_log = open_log);
        let compacted = stage.proxy.compactor().compact(container(0), false).await;
        assert_eq!(
            (compacted.is_ok(), stage.groups_left()),
            (groups_left == 0, groups_left)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_group_without_an_intact_copy_is_not_written() {
    let stage = Stage::with_scattered(1).await;
    let everywhere = [StoreId(10), StoreId(20)].into();
    stage.other.with(|state| state.rotten = everywhere);
    let compacted = stage.proxy.compactor().compact(container(0), false).await;
    assert!(compacted.is_err());
    assert_eq!(stage.other.with(|state| state.header.clone()), None);
}

#[tokio::test(start_paused = true)]
async fn a_holder_reports_a_group_that_it_cannot_read_and_merges_it_after_its_repair() {
    let stage = Stage::with_scattered(1).await;
    let everywhere = [StoreId(10), StoreId(20)].into();
    stage.other.with(|state| state.rotten = everywhere);
    let _disk = stage.attach().await;
    stage.seconds(90).await;
    assert_eq!(stage.stalled_jobs(), ["merging skips unreadable data"]);
    stage.other.with(|state| state.rotten.clear());
    stage.seconds(90).await;
    assert_eq!((stage.groups_left(), stage.stalled_jobs().len()), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn a_well_filled_store_is_merged_up_to_the_limit() {
    let stage = Stage::with_scattered(1).await;
    for (used_percent, groups_left) in [(97, 1), (96, 0)] {
        stage.fill_stores(used_percent);
        let compacted = stage.proxy.compactor().compact(container(0), false).await;
        assert_eq!(
            (compacted.is_ok(), stage.groups_left()),
            (groups_left == 0, groups_left)
        );
    }
}
