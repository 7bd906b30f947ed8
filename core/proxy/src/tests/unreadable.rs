//! Jobs that meet blobs which are corrupt in every copy, or whose holders are gone.

use hedgerow_protocol::{CodingCursor, CodingJob, ConditionCause, GarbageCount};

use super::*;
use crate::Compacted;

/// The mostly dead blobs of the first container. Each is known by its sequence.
#[derive(Default)]
pub(super) struct Played {
    /// The blobs of each page. Empty if the test is about something else.
    pages: Vec<Vec<u64>>,
    corrupt: BTreeSet<u64>,
    /// Those on a node that was removed.
    gone: BTreeSet<u64>,
    refused_reads: u32,
}

impl Played {
    pub(super) fn refuses(&mut self, name: BlobName) -> bool {
        let is_corrupt = self.corrupt.contains(&name.sequence.0);
        self.refused_reads += u32::from(is_corrupt);
        is_corrupt
    }

    /// Page `number`, with rows like the one of `view`. A corrupt blob fills a step on a full store.
    fn page(&self, mut view: MapView, number: u32) -> ShardReply {
        let (row, mut removed) = (view.extents.remove(0), placement());
        removed.members.truncate(1);
        (removed.members[0].store, removed.members[0].node) = (StoreId(30), NodeId(3));
        view.placements.push((container(1), removed));
        for sequence in &self.pages[number as usize] {
            let (mut row, is_corrupt) = (row, self.corrupt.contains(sequence));
            if let MapTarget::Data { blob, .. } = &mut row.target {
                blob.sequence = Sequence(*sequence);
                blob.container = container(self.gone.contains(sequence).into());
            }
            for _ in 0..if is_corrupt { 32 } else { 1 } {
                view.extents.push(row);
                row.first_block += 8;
            }
        }
        let next = Some(number + 1).filter(|next| (*next as usize) < self.pages.len());
        ShardReply::Sparse { view, next }
    }
}

impl Other {
    pub(super) fn answer_unreadable(&self, request: &ShardRequest) -> Option<ShardReply> {
        let pages = self.with(|state| state.unreadable.pages.clone());
        pages.first()?;
        Some(match request {
            ShardRequest::Garbage { container, .. }
            | ShardRequest::GarbageBelow { container, .. } => {
                let left = pages.concat().len() as u64;
                let count = GarbageCount {
                    live_bytes: 4096,
                    garbage_bytes: u64::from(container.index.0 == 0) * (left << 20),
                };
                ShardReply::Garbage { count, next: None }
            }
            ShardRequest::Sparse { first_block, .. }
            | ShardRequest::SparseBelow { first_block, .. } => {
                let view = self.view();
                self.with(|state| state.unreadable.page(view, *first_block))
            }
            ShardRequest::Propose(commands) => {
                let [ShardCommand::Relocate(relocate)] = &commands[..] else {
                    return None;
                };
                let stays = |it: &u64| relocate.moves.iter().all(|one| one.from.sequence.0 != *it);
                self.with(|state| {
                    (state.unreadable.pages.iter_mut()).for_each(|it| it.retain(stays))
                });
                ShardReply::Outcomes(vec![ShardOutcome::Committed { index: 9 }])
            }
            _ => return None,
        })
    }
}

impl Stage {
    /// Blobs 1 and 2 are on the first page, and blob 3 on the second. `spoil` makes some unreadable.
    async fn with_unreadable(spoil: impl FnOnce(&mut Played)) -> Self {
        let stage = Self::set().await;
        stage.unreadable(|played| played.pages = vec![vec![1, 2], vec![3]]);
        stage.unreadable(spoil);
        stage
    }

    fn unreadable<T>(&self, act: impl FnOnce(&mut Played) -> T) -> T {
        self.other.with(|state| act(&mut state.unreadable))
    }

    fn unmoved(&self) -> Vec<u64> {
        self.unreadable(|played| played.pages.concat())
    }

    /// The details of the conditions about background jobs.
    pub(super) fn stalled_jobs(&self) -> Vec<String> {
        let conditions = self.proxy.conditions("n1").into_iter();
        let of_jobs = conditions.filter(|one| one.cause == ConditionCause::JOB);
        of_jobs.map(|one| one.detail).collect()
    }
}

const SKIPS: [&str; 1] = ["compaction skips unreadable data"];

#[tokio::test(start_paused = true)]
async fn a_holder_retries_a_corrupt_blob_with_backoff_and_moves_it_after_its_repair() {
    let stage = Stage::with_unreadable(|played| played.corrupt = [1].into()).await;
    let _disk = stage.attach().await;
    stage.seconds(600).await;
    assert_eq!(stage.unmoved(), [1]);
    assert_eq!(stage.stalled_jobs(), SKIPS);
    let reads = stage.unreadable(|played| played.refused_reads);
    assert!(reads <= 2 * 10, "{reads}");

    stage.unreadable(|played| played.corrupt.clear());
    stage.seconds(180).await;
    assert_eq!((stage.unmoved().len(), stage.stalled_jobs().len()), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn a_pass_goes_on_behind_a_blob_whose_holders_are_gone() {
    let stage = Stage::with_unreadable(|played| played.gone = [1].into()).await;
    let disk = stage.attach().await;
    stage.seconds(60).await;
    assert_eq!(stage.unmoved(), [1]);
    assert_eq!(stage.stalled_jobs(), SKIPS);
    stage.proxy.detach(&disk).await.unwrap();
    stage.seconds(5).await;
    assert_eq!(
        stage.stalled_jobs(),
        [""; 0],
        "a compactor reports from now on"
    );
}

#[tokio::test(start_paused = true)]
async fn a_corrupt_blob_does_not_keep_a_full_store_from_freeing_the_next() {
    let stage = Stage::with_unreadable(|played| played.corrupt = [1].into()).await;
    stage.fill_stores(100);
    // Its first count is made before the placement is known, and so as on a roomy store.
    let pages = stage.unreadable(|played| std::mem::replace(&mut played.pages, vec![vec![]]));
    let disk = stage.attach().await;
    stage.seconds(10).await;
    stage.unreadable(|played| played.pages = pages);
    disk.zero(0, 4096, OperationTag(1)).await.unwrap();
    stage.seconds(60).await;
    assert_eq!(stage.unmoved(), [1]);
    let reads = stage.unreadable(|played| played.refused_reads);
    assert!(reads <= 2 * 10, "{reads}");
}

#[tokio::test(start_paused = true)]
async fn a_compactor_moves_the_rest_and_reports_until_the_loss_is_accepted() {
    let stage = Stage::with_unreadable(|played| {
        (played.gone, played.corrupt) = ([1].into(), [2].into());
    })
    .await;
    let compactor = stage.proxy.compactor();
    for _ in 0..2 {
        compactor.compact(container(0), false).await.unwrap_err();
        assert_eq!(stage.unmoved(), [1, 2]);
        stage.seconds(30).await;
    }
    assert_eq!(stage.stalled_jobs(), SKIPS);
    stage.unreadable(|played| played.pages = vec![vec![]]);
    let compacted = compactor.compact(container(0), false).await;
    assert_eq!(
        (compacted, stage.stalled_jobs().len()),
        (Ok(Compacted::Done), 0)
    );
}

#[tokio::test(start_paused = true)]
async fn a_conversion_whose_turns_keep_failing_says_why() {
    let stage = Stage::set().await;
    stage.other.with(|state| state.held = true);
    let job = CodingJob {
        target: container(0),
        live_percent: 75,
        takes_cold: false,
        takes_fresh: false,
        takes_coded: true,
        used_percent: 10,
    };
    for _ in 0..2 {
        assert_eq!(stage.stalled_jobs(), [""; 0]);
        let compactor = stage.proxy.compactor();
        (compactor.code(job, CodingCursor::default()).await).unwrap_err();
        stage.seconds(30).await;
    }
    let why = "the conversion to or from fragments stops because its holder is not known";
    assert_eq!(stage.stalled_jobs(), [why]);
}
