//! Flattening of clones, and compaction of history.

use hedgerow_protocol::{
    Fill, HistoryAnswer, HistoryCommand, HistoryQuery, HolderAction, HolderReply, HolderRequest,
    INHERITED_ROWS_FOLLOW, InheritedHole, PendingFlatten, RelocateRows, SnapshotCommand,
};

use super::clones::lineage;
use super::*;
use crate::{CompactError, FlattenProgress, Flattened};

const HOLE: InheritedHole = InheritedHole {
    first_block: 8,
    blocks: 100,
    version: Version {
        writer: WriterId(3),
        sequence: Sequence(4),
    },
};

/// What the played root and shard know of flattening.
#[derive(Default)]
pub(super) struct Played {
    /// Containers that still inherit the one blob and [`HOLE`].
    inheriting: BTreeSet<u32>,
    /// So many fills are answered as applied, and change nothing.
    lost_fills: u32,
    fills: Vec<Fill>,
    /// What a container inherits is followed by a page without anything.
    has_empty_page: bool,
    /// Two history rows refer to the one blob, which is mostly dead.
    has_sparse_history: bool,
    moved: Vec<RelocateRows>,
    /// The disk is deleted, and kept for its own clones.
    pub(super) is_retained: bool,
    /// The epochs of `Flattened`.
    reported: Vec<u64>,
}

impl Played {
    pub(super) fn root(&mut self, command: &SnapshotCommand) -> RootOutcome {
        if let SnapshotCommand::Flattened { epoch, .. } = command {
            self.reported.push(*epoch);
        }
        RootOutcome::Done
    }

    fn apply(&mut self, commands: &[ShardCommand]) -> Option<ShardOutcome> {
        match commands {
            [ShardCommand::History(HistoryCommand::Fill(fill))] => {
                self.fills.push(Fill::clone(fill));
                match self.lost_fills.checked_sub(1) {
                    Some(fewer) => self.lost_fills = fewer,
                    None => drop(self.inheriting.remove(&fill.relocate.container.index.0)),
                }
            }
            [ShardCommand::History(HistoryCommand::Relocate(rows))] => {
                self.moved.push(RelocateRows::clone(rows));
                self.has_sparse_history = false;
            }
            _ => return None,
        }
        Some(ShardOutcome::Committed { index: 9 })
    }
}

impl Other {
    pub(super) fn answer_flattening(&self, request: &ShardRequest) -> Option<ShardReply> {
        let answer = match request {
            ShardRequest::Propose(commands) => {
                let outcome = self.with(|state| state.flattening.apply(commands))?;
                return Some(ShardReply::Outcomes(vec![outcome]));
            }
            ShardRequest::EnsurePlaced { .. }
                if self.with(|state| !state.flattening.inheriting.is_empty()) =>
            {
                let placement = placement();
                return Some(ShardReply::Placed { placement });
            }
            ShardRequest::History(HistoryQuery::Inherited {
                container,
                first_block,
                ..
            }) => {
                let mut view = self.view();
                view.extents.push(MapExtent {
                    first_block: HOLE.first_block,
                    blocks: HOLE.blocks,
                    target: MapTarget::Hole,
                    version: Some(HOLE.version),
                });
                let inheriting = self.with(|state| state.flattening.inheriting.clone());
                view.extents
                    .retain(|_| inheriting.contains(&container.index.0) && *first_block == 0);
                let has_rows = self.with(|state| state.rows.inherited.contains(&container.index.0));
                let has_more =
                    self.with(|state| state.flattening.has_empty_page) && *first_block == 0;
                let next = (has_more.then_some(200)).or(has_rows.then_some(INHERITED_ROWS_FOLLOW));
                HistoryAnswer::Inherited { view, next }
            }
            ShardRequest::Garbage { .. }
                if self.with(|state| state.flattening.has_sparse_history) =>
            {
                return Some(super::compaction::counted(true));
            }
            ShardRequest::History(HistoryQuery::Sparse { .. })
                if self.with(|state| state.flattening.has_sparse_history) =>
            {
                let mut view = self.view();
                view.extents.push(view.extents[0]);
                let overwritten = vec![None, Some(WriterId(10))];
                HistoryAnswer::Sparse {
                    view,
                    overwritten,
                    next: None,
                }
            }
            _ => return None,
        };
        Some(ShardReply::History(answer))
    }
}

impl Stage {
    /// Of the containers 3 and 5 of its chain, the clone inherits something in 5.
    async fn inheriting() -> Self {
        let stage = Self::set().await;
        stage.other.with(|state| {
            state.history.lineage = Some(lineage(1));
            state.flattening.inheriting = [5].into();
        });
        stage
    }

    async fn flatten(&self, progress: &mut FlattenProgress) -> Result<Flattened, CompactError> {
        let clone = PendingFlatten {
            disk: Other::record(),
            lineage: lineage(1),
            epoch: 7,
        };
        let until = self.env.now() + Duration::from_secs(60);
        let compactor = self.proxy.compactor();
        compactor.flatten(&clone, progress, until).await
    }

    fn played<T>(&self, look: impl FnOnce(&mut Played) -> T) -> T {
        self.other.with(|state| look(&mut state.flattening))
    }

    async fn step(&self) -> HolderReply {
        let action = HolderAction::Flatten {
            index: ContainerIndex(5),
            first_block: 0,
        };
        let (disk, name) = (VirtualDiskId(1), "demo".into());
        self.proxy.hold(HolderRequest { disk, name, action }).await
    }
}

#[tokio::test(start_paused = true)]
async fn a_detached_clone_gets_data_and_holes_with_their_versions_and_no_attachment() {
    let stage = Stage::inheriting().await;
    let done = stage.flatten(&mut FlattenProgress::default()).await;
    assert_eq!(done, Ok(Flattened::Done));
    let [fill] = &stage.played(|played| played.fills.clone())[..] else {
        panic!("one fill");
    };
    assert_eq!(fill.relocate.container, container(5));
    assert_eq!(
        (fill.relocate.moves[0].from, &fill.holes[..]),
        (blob(), &[HOLE][..])
    );
    assert_eq!(fill.versions[0].writer, blob().writer);
    assert_eq!(stage.played(|played| played.reported.clone()), [7]);
    assert!(stage.proxy.attached().is_empty());
    assert_eq!(stage.other.with(|state| state.attached), 1, "one grant");
}

#[tokio::test(start_paused = true)]
async fn inherited_rows_are_copied_once_however_many_passes_the_blocks_take() {
    let stage = Stage::inheriting().await;
    stage.played(|played| played.lost_fills = 2);
    stage
        .other
        .with(|state| state.rows.inherited = [3, 5].into());
    let done = stage.flatten(&mut FlattenProgress::default()).await;
    assert_eq!(done, Ok(Flattened::Done));
    let steps = [(3, ""), (3, "m"), (5, ""), (5, "m")].map(|(index, from)| (index, from.into()));
    assert_eq!(
        stage.other.with(|state| state.rows.flattened.clone()),
        steps
    );
}

#[tokio::test(start_paused = true)]
async fn only_a_pass_that_finds_nothing_ends_the_flattening() {
    let stage = Stage::inheriting().await;
    stage.played(|played| played.lost_fills = 2);
    let done = stage.flatten(&mut FlattenProgress::default()).await;
    assert_eq!(done, Ok(Flattened::Done));
    assert_eq!(stage.played(|played| played.fills.len()), 3);
}

#[tokio::test(start_paused = true)]
async fn a_blob_without_an_intact_copy_keeps_the_flattening_from_ending() {
    let (stage, mut progress) = (Stage::inheriting().await, FlattenProgress::default());
    let everywhere = [StoreId(10), StoreId(20)].into();
    stage.other.with(|state| state.rotten = everywhere);
    // The hole is copied all the same.
    stage.played(|played| (played.lost_fills, played.has_empty_page) = (1, true));
    let error = stage.flatten(&mut progress).await.unwrap_err();
    assert_eq!(error.to_string(), "some blob has no intact copy");
    assert_eq!(progress.steps(), 0, "so the retries back off");
    stage.played(|played| {
        assert!(played.reported.is_empty());
        assert_eq!(played.fills[0].holes, [HOLE]);
        assert!(played.fills[0].relocate.moves.is_empty());
    });

    stage.other.with(|state| state.rotten.clear());
    assert_eq!(stage.flatten(&mut progress).await, Ok(Flattened::Done));
}

#[tokio::test(start_paused = true)]
async fn a_clone_that_was_deleted_meanwhile_is_not_filled() {
    let stage = Stage::inheriting().await;
    stage.played(|played| played.is_retained = true);
    let error = stage.flatten(&mut FlattenProgress::default()).await;
    assert_eq!(error.unwrap_err().to_string(), "the disk was deleted");
    assert!(stage.played(|played| played.fills.is_empty()));
}

#[tokio::test(start_paused = true)]
async fn a_holder_takes_a_step_but_never_attaches_for_one() {
    let stage = Stage::inheriting().await;
    assert!(matches!(stage.step().await, HolderReply::TryAgain(_)));
    assert_eq!(stage.other.with(|state| state.attached), 0);

    let disk = stage.attach().await;
    let HolderReply::Flattened(step) = stage.step().await else {
        panic!("a step");
    };
    assert_eq!((step.next, step.transferred_bytes), (None, 8192));
    let writer = stage.played(|played| played.fills[0].relocate.writer);
    assert_eq!(writer, disk.writer());
}

#[tokio::test(start_paused = true)]
async fn a_step_whose_requester_has_gone_still_settles_its_sequence() {
    let stage = Stage::inheriting().await;
    let disk = stage.attach().await;
    let delay = Duration::from_millis(100);
    stage.other.with(|state| state.store_delay = delay);
    let storing = stage.env.timeout(delay * 3 / 2, stage.step()).await;
    assert!(storing.is_err());
    assert!(matches!(stage.step().await, HolderReply::TryAgain(_)));
    stage.seconds(1).await;
    let container = disk.containers().get(ContainerIndex(5));
    let mark = container.with(|state| state.sequences.low_water());
    assert_eq!(mark, Sequence(2));
}

#[tokio::test(start_paused = true)]
async fn the_holder_moves_history_rows_and_stores_shared_bytes_once() {
    let stage = Stage::inheriting().await;
    stage.played(|played| played.has_sparse_history = true);
    let _disk = stage.attach().await;
    stage.seconds(3).await;
    let [rows] = &stage.played(|played| played.moved.clone())[..] else {
        panic!("one relocation");
    };
    assert_eq!(rows.overwritten, [None, Some(WriterId(10))]);
    assert_eq!(rows.relocate.moves[0], rows.relocate.moves[1]);
    assert_eq!(rows.relocate.stored_bytes, 4096);
}
