//! Compaction of busy and of detached disks.

use futures_util::future::join;
use hedgerow_protocol::{ClusterState, GarbageCount, MARKS_MAX};

use super::*;
use crate::pacing::Changed;
use crate::{CompactError, Compacted};

const MIB: u64 = 1 << 20;

/// What the played root and shard know of garbage.
#[derive(Default)]
pub(super) struct Played {
    /// Moves until the first container is clean. None: only `State::sparse` makes garbage.
    moves_left: Option<u32>,
    /// The root's and the shard's log entries for compactors.
    log: Vec<&'static str>,
}

/// The count of a container that is empty, or has one mostly dead blob.
pub(super) fn counted(is_sparse: bool) -> ShardReply {
    let count = GarbageCount {
        live_bytes: u64::from(is_sparse) * 4096,
        garbage_bytes: u64::from(is_sparse) * MIB,
    };
    ShardReply::Garbage { count, next: None }
}

impl Other {
    pub(super) fn grant_compactor(&self) -> RootOutcome {
        self.with(|state| state.compaction.log.push("grant"));
        self.grant()
    }

    pub(super) fn answer_compaction(&self, request: &ShardRequest) -> Option<ShardReply> {
        let left = self.with(|state| state.compaction.moves_left);
        let outcome = match (request, left) {
            (ShardRequest::Garbage { .. }, None) => {
                self.with(|state| state.passes += 1);
                return Some(counted(self.with(|state| state.sparse)));
            }
            (ShardRequest::Garbage { container, .. }, Some(left)) => {
                let count = GarbageCount {
                    live_bytes: 4096,
                    garbage_bytes: u64::from(container.index.0 == 0) * u64::from(left) * 64 * MIB,
                };
                return Some(ShardReply::Garbage { count, next: None });
            }
            (ShardRequest::Sparse { first_block, .. }, Some(left)) => {
                let mut view = self.view();
                view.extents.retain(|_| left > 0);
                let next = (left > 1).then_some(first_block + 1);
                return Some(ShardReply::Sparse { view, next });
            }
            (ShardRequest::Propose(commands), Some(_)) => {
                self.with(|state| state.apply_compaction(commands))?
            }
            _ => return None,
        };
        Some(ShardReply::Outcomes(vec![outcome]))
    }
}

impl State {
    fn apply_compaction(&mut self, commands: &[ShardCommand]) -> Option<ShardOutcome> {
        let (played, current) = (&mut self.compaction, self.floor);
        match commands {
            [ShardCommand::FenceCompactor { admitted, .. }] => {
                played.log.push(if *admitted { "admit" } else { "release" });
                Some(ShardOutcome::Done)
            }
            [ShardCommand::Relocate(relocate)] if relocate.generation < current => {
                Some(ShardOutcome::Refused(ShardRefusal::StaleGeneration {
                    current,
                }))
            }
            [ShardCommand::Relocate(_)] => {
                played.log.push("move");
                played.moves_left = played.moves_left.map(|left| left - 1);
                Some(ShardOutcome::Committed { index: 9 })
            }
            _ => None,
        }
    }
}

impl Stage {
    /// Stores take 10 ms for a read and for a write, so a move takes 20 ms.
    pub(super) async fn with_garbage(moves: u32) -> Self {
        let stage = Self::set().await;
        stage.play_garbage(moves);
        stage
    }

    pub(super) fn play_garbage(&self, moves: u32) {
        self.other.with(|state| {
            state.compaction.moves_left = Some(moves);
            state.store_delay = Duration::from_millis(10);
        });
    }

    fn limit(&self, bytes_per_second: u64) {
        let mut state = ClusterState {
            index: 1,
            ..ClusterState::default()
        };
        state.settings.settings.background_bytes_per_second = Some(bytes_per_second);
        self.proxy.groups().directory().learn_state(state);
    }

    pub(super) fn log(&self) -> Vec<&'static str> {
        self.other.with(|state| state.compaction.log.clone())
    }

    pub(super) async fn milliseconds(&self, milliseconds: u64) {
        self.env.sleep(Duration::from_millis(milliseconds)).await;
    }

    /// Returns when a move has its sequence and waits for the stores, which are slow.
    pub(super) async fn stuck_move(&self) -> VirtualDisk {
        let delay = Duration::from_millis(700);
        self.other.with(|state| state.store_delay = delay);
        let disk = self.attach().await;
        pretend(&disk, Changed::Discarded(512 * MIB));
        while self.other.with(|state| state.header.is_none()) {
            self.milliseconds(1).await;
        }
        disk
    }

    pub(super) fn voided(&self) -> bool {
        let void = format!("void {}", Sequence(1));
        self.other.with(|state| state.applied.contains(&void))
    }
}

/// As if clients had done so to the first container.
fn pretend(disk: &VirtualDisk, changed: Changed) {
    let compaction = disk.pacing();
    compaction.note_commit(ContainerIndex(0), Sequence(0), changed);
}

#[tokio::test(start_paused = true)]
async fn a_disk_that_is_never_idle_is_compacted_half_of_the_time() {
    let stage = Stage::with_garbage(1000).await;
    let disk = stage.attach().await;
    let _busy = disk.lease().begin();
    pretend(&disk, Changed::Discarded(512 * MIB));
    stage.seconds(1).await;
    assert!((15..=26).contains(&stage.log().len()), "{:?}", stage.log());
}

/// A move reads 4 KiB and writes 4 KiB.
#[tokio::test(start_paused = true)]
async fn the_operators_limit_holds_until_writers_wait() {
    let stage = Stage::with_garbage(20).await;
    stage.limit(8192);
    let disk = stage.attach().await;
    pretend(&disk, Changed::Discarded(512 * MIB));
    stage.milliseconds(4500).await;
    assert_eq!(stage.log().len(), 5);

    pretend(&disk, Changed::Written(1 << 30));
    disk.zero(0, 4096, OperationTag(1)).await.unwrap();
    assert_eq!(stage.log().len(), 5, "a discard does not wait");
    let (data, began) = (Bytes::from(vec![7; 4096]), stage.env.now());
    disk.write(0, data, OperationTag(2)).await.unwrap();
    assert_eq!(stage.log().len(), 20, "a write does");
    assert!(stage.env.now().since(began) < Duration::from_secs(1));
}

#[tokio::test(start_paused = true)]
async fn a_write_does_not_wait_for_compaction_that_is_stuck() {
    let stage = Stage::with_garbage(20).await;
    stage.other.with(|state| state.unfenceable.insert(0));
    let disk = stage.attach().await;
    pretend(&disk, Changed::Written(1 << 30));
    let began = stage.env.now();
    for _ in 0..3 {
        disk.pacing().wait_for_compaction(&Default::default()).await;
    }
    assert_eq!(stage.env.now().since(began).as_secs(), 2, "once in all");
}

#[tokio::test(start_paused = true)]
async fn a_detach_voids_the_move_in_progress_and_does_not_wait_for_its_stores() {
    let stage = Stage::with_garbage(20).await;
    let disk = stage.stuck_move().await;
    let began = stage.env.now();
    stage.proxy.detach(&disk).await.unwrap();
    assert!(stage.env.now().since(began) < Duration::from_millis(100));
    assert!(stage.voided());
    let told = stage.other.with(|state| state.marks.last().copied());
    assert_eq!(told, Some(Sequence(2)));
    stage.seconds(10).await;
    assert_eq!(stage.log(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_slow_move_is_voided_before_clients_run_out_of_sequences() {
    let stage = Stage::with_garbage(20).await;
    let disk = stage.stuck_move().await;
    let began = stage.env.now();
    for tag in 0..MARKS_MAX as u64 / 2 + 1 {
        disk.zero(0, 4096, OperationTag(tag)).await.unwrap();
    }
    assert!(stage.voided());
    assert!(stage.env.now().since(began) < Duration::from_millis(20));
}

#[tokio::test(start_paused = true)]
async fn a_detached_container_is_compacted_without_an_attachment_and_then_costs_no_log_entry() {
    let stage = Stage::with_garbage(2).await;
    let compactor = stage.proxy.compactor();
    for _ in 0..2 {
        let compacted = compactor.compact(container(0), false).await;
        assert_eq!(compacted, Ok(Compacted::Done));
        assert_eq!(stage.log(), ["grant", "admit", "move", "move", "release"]);
    }
    assert!(stage.proxy.attached().is_empty());
    assert!(stage.other.with(|state| state.fenced.is_empty()));
}

#[tokio::test(start_paused = true)]
async fn what_a_dead_compactor_left_is_fenced_even_without_garbage() {
    let stage = Stage::with_garbage(0).await;
    let compacted = stage.proxy.compactor().compact(container(0), true).await;
    assert_eq!(compacted, Ok(Compacted::Done));
    assert_eq!(stage.log(), ["grant", "admit", "release"]);
}

#[tokio::test(start_paused = true)]
async fn a_compactor_leaves_an_attached_disk_alone() {
    let stage = Stage::with_garbage(2).await;
    stage.other.with(|state| state.held = true);
    let compacted = stage.proxy.compactor().compact(container(0), false).await;
    assert_eq!(compacted, Ok(Compacted::InUse));
    assert_eq!(stage.log(), ["grant"]);
}

#[tokio::test(start_paused = true)]
async fn a_client_at_the_same_node_takes_over_from_a_limited_compactor_at_once() {
    let stage = Stage::with_garbage(20).await;
    stage.limit(8192);
    let compactor = stage.proxy.compactor();
    let client = async {
        stage.milliseconds(2500).await;
        let began = stage.env.now();
        let disk = stage.attach().await;
        disk.zero(0, 4096, OperationTag(1)).await.unwrap();
        assert!(stage.env.now().since(began) < Duration::from_millis(20));
        stage.other.with(|state| state.floor = disk.generation());
        disk
    };
    let (compacted, disk) = join(compactor.compact(container(0), false), client).await;
    assert!(matches!(compacted, Err(CompactError::Interrupted(_))));
    assert_eq!(stage.log(), ["grant", "admit", "move", "move", "move"]);
    assert!(!disk.is_lost());
}

#[tokio::test(start_paused = true)]
async fn a_blob_without_an_intact_copy_stays_and_the_compactor_is_released() {
    let stage = Stage::with_garbage(1).await;
    let everywhere = [StoreId(10), StoreId(20)].into();
    stage.other.with(|state| state.rotten = everywhere);
    let compacted = stage.proxy.compactor().compact(container(0), false).await;
    assert!(
        compacted
            .unwrap_err()
            .to_string()
            .contains("no intact copy")
    );
    assert_eq!(stage.log(), ["grant", "admit", "release"]);
}
