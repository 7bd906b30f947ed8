//! Transactions and reads of rows.

use futures_util::future::{join, join_all};
use hedgerow_protocol::{
    HistoryOutcome, HolderAction, HolderReply, PARTITIONS_MAX, ROW_VALUE_BYTES_MAX, RowAnswer,
    RowChange, RowCommand, RowRead, Transact, Transaction,
};

use super::*;
use crate::Transacted;

const PARTITION: ContainerIndex = ContainerIndex(3);

/// What the played shard knows of rows.
#[derive(Default)]
pub(super) struct Played {
    /// The outcomes of the next transactions, last first; later ones are applied.
    outcomes: Vec<ShardOutcome>,
    proposed: Vec<Transact>,
    /// The most transactions that one request had.
    largest_batch: usize,
    /// Questions under an older generation are refused.
    fence: Generation,
    /// So long the next question takes.
    delay: Duration,
    /// The partitions where ancestors have rows, which take two steps to copy.
    pub(super) inherited: BTreeSet<u32>,
    /// The partition and the cursor of each such step.
    pub(super) flattened: Vec<(u32, Vec<u8>)>,
}

impl Played {
    pub(super) fn apply(&mut self, command: &RowCommand) -> ShardOutcome {
        match command {
            RowCommand::Transact(transact) => {
                self.proposed.push(Transact::clone(transact));
                let applied = ShardOutcome::Committed { index: 9 };
                self.outcomes.pop().unwrap_or(applied)
            }
            RowCommand::Flatten {
                container, from, ..
            } => {
                self.flattened.push((container.index.0, from.clone()));
                let next = from.is_empty().then(|| b"m".to_vec());
                ShardOutcome::History(HistoryOutcome::Step { next })
            }
        }
    }

    /// How long `request` takes to arrive.
    pub(super) fn delay_of(&mut self, request: &GroupBody) -> Duration {
        match request {
            GroupBody::Shard(ShardRequest::Rows(_)) => std::mem::take(&mut self.delay),
            _ => Duration::ZERO,
        }
    }

    /// Each key is its own value, and an answer has 100 at most.
    pub(super) fn answer(&mut self, request: &ShardRequest) -> Option<ShardReply> {
        if let ShardRequest::Propose(commands) = request {
            let is_rows = |command: &&ShardCommand| matches!(command, ShardCommand::Rows(_));
            self.largest_batch = self
                .largest_batch
                .max(commands.iter().filter(is_rows).count());
        }
        let ShardRequest::Rows(query) = request else {
            return None;
        };
        let current = self.fence;
        Some(match &query.read {
            _ if query.generation < Some(current) => {
                ShardReply::Refused(ShardRefusal::StaleGeneration { current })
            }
            RowRead::Get(keys) => {
                let values = keys.iter().take(100).cloned().map(Some);
                ShardReply::Rows(RowAnswer::Values(values.collect()))
            }
            RowRead::Scan(_) => ShardReply::Rows(RowAnswer::Page(Default::default())),
            RowRead::Diff { .. } => panic!("an attachment compares no snapshots"),
        })
    }
}

fn put(length: usize) -> Transaction {
    Transaction {
        conditions: Vec::new(),
        changes: vec![("key".into(), RowChange::Put(vec![7; length].into()))],
    }
}

impl Stage {
    fn rows<T>(&self, act: impl FnOnce(&mut Played) -> T) -> T {
        self.other.with(|state| act(&mut state.rows))
    }

    /// The generation and the sequence of each proposal.
    fn proposed(&self) -> Vec<(u64, u64)> {
        let name = |one: &Transact| (one.generation.0, one.sequence.0);
        self.rows(|rows| rows.proposed.iter().map(name).collect())
    }

    fn refuse_transactions(&self, times: usize, refusal: ShardRefusal) {
        self.rows(|rows| rows.outcomes = vec![ShardOutcome::Refused(refusal); times]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_transaction_is_repeated_under_its_sequence_until_it_ends() {
    let (stage, disk) = Stage::in_use().await;
    let epoch = MapEpoch(1);
    for (refusal, ended) in [
        (ShardRefusal::Moved { epoch }, Transacted::Applied),
        (ShardRefusal::NotFenced, Transacted::Applied),
        (ShardRefusal::Void, Transacted::ConditionFailed),
    ] {
        stage.refuse_transactions(1, refusal);
        assert_eq!(disk.transact(PARTITION, put(1)).await, Ok(ended));
    }
    let void = ShardOutcome::Ended(vec![(Sequence(4), AttemptEnd::Void)]);
    stage.rows(|rows| rows.outcomes.push(void));
    assert_eq!(
        disk.transact(PARTITION, put(1)).await,
        Ok(Transacted::ConditionFailed)
    );
    assert_eq!(
        stage.proposed(),
        [1, 1, 2, 2, 3, 4].map(|sequence| (2, sequence))
    );
    assert_eq!(stage.applied(), ["g2 fence 3", "g2 fence 3"]);
    stage.seconds(3).await;
    assert_eq!(stage.other.with(|state| state.marks.clone()), [Sequence(5)]);
}

#[tokio::test(start_paused = true)]
async fn a_transaction_that_is_wrong_or_not_allowed_is_never_proposed() {
    let (stage, disk) = Stage::in_use().await;
    let beyond = disk.transact(ContainerIndex(PARTITIONS_MAX), put(1)).await;
    let long = disk.transact(PARTITION, put(ROW_VALUE_BYTES_MAX + 1)).await;
    assert_eq!(
        [beyond, long],
        [Err(IoError::OutOfRange), Err(IoError::OutOfRange)]
    );
    disk.set_read_only();
    let refused = disk.transact(PARTITION, put(1)).await;
    assert_eq!(
        refused,
        Err(IoError::Unavailable("the disk is read-only".into()))
    );
    assert!(stage.proposed().is_empty() && !disk.is_lost());
}

#[tokio::test(start_paused = true)]
async fn another_holders_fence_ends_the_attachment() {
    let current = Generation(9);
    let (stage, disk) = Stage::in_use().await;
    stage.refuse_transactions(1, ShardRefusal::StaleGeneration { current });
    assert_eq!(disk.transact(PARTITION, put(1)).await, Err(IoError::Fenced));
    assert!(disk.is_lost());

    let (stage, disk) = Stage::in_use().await;
    stage.rows(|rows| rows.fence = current);
    assert_eq!(
        disk.scan_rows(PARTITION, Default::default()).await,
        Err(IoError::Fenced)
    );
    assert!(disk.is_lost());
}

#[tokio::test(start_paused = true)]
async fn a_pause_waits_for_an_abandoned_transaction_and_holds_the_next_back() {
    let (stage, disk) = Stage::in_use().await;
    stage.refuse_transactions(3, ShardRefusal::NotServing);
    let first = disk.transact(PARTITION, put(1));
    assert!(
        stage
            .env
            .timeout(Duration::from_millis(5), first)
            .await
            .is_err()
    );
    let reply = stage.hold(HolderAction::Pause { nonce: 1 }).await;
    assert_eq!(reply, HolderReply::Paused(Generation(2)));
    let resuming = async {
        stage.milliseconds(100).await;
        assert_eq!(stage.proposed(), [(2, 1); 4]);
        stage.hold(HolderAction::Resume { nonce: 1 }).await
    };
    let (second, _) = join(disk.transact(PARTITION, put(1)), resuming).await;
    assert_eq!(second, Ok(Transacted::Applied));
    assert_eq!(stage.proposed()[4..], [(3, 1)]);
    assert_eq!(stage.applied(), ["g2 fence 3", "g3 fence 3"]);
}

#[tokio::test(start_paused = true)]
async fn a_read_that_this_holders_next_term_overtakes_is_asked_again() {
    let (stage, disk) = Stage::in_use().await;
    stage.rows(|rows| rows.delay = Duration::from_millis(100));
    let overtaking = async {
        stage.milliseconds(10).await;
        stage.snapshot(1).await;
        stage.rows(|rows| rows.fence = Generation(3));
    };
    let keys: Vec<Bytes> = (0..300).map(|number| format!("{number}").into()).collect();
    let (values, ()) = join(disk.get_rows(PARTITION, keys.clone()), overtaking).await;
    assert_eq!(values, Ok(keys.into_iter().map(Some).collect()));
    assert_eq!(stage.applied(), ["g2 fence 3"]);
}

#[tokio::test(start_paused = true)]
async fn a_partition_that_cannot_be_fenced_is_not_read() {
    let (stage, disk) = Stage::in_use().await;
    stage.other.with(|state| state.unfenceable = [3].into());
    let read = disk.get_rows(PARTITION, vec!["key".into()]).await;
    assert!(matches!(read, Err(IoError::Unavailable(_))), "{read:?}");
}

#[tokio::test(start_paused = true)]
async fn long_transactions_share_requests_that_fit_an_entry() {
    let (stage, disk) = Stage::in_use().await;
    // Otherwise they would come one by one, out of the wait for the fence.
    disk.transact(PARTITION, put(1)).await.unwrap();
    let all = (0..60).map(|_| disk.transact(PARTITION, put(ROW_VALUE_BYTES_MAX)));
    assert_eq!(join_all(all).await, vec![Ok(Transacted::Applied); 60]);
    assert_eq!(stage.rows(|rows| rows.largest_batch), 5);
}

#[tokio::test(start_paused = true)]
async fn written_zeros_are_data_and_a_hole_is_not() {
    let (stage, disk) = Stage::in_use().await;
    assert_eq!(disk.read_data(0, 4096).await, Ok(vec![7; 4096].into()));
    disk.write(8192, vec![0; 4096].into(), OperationTag(1))
        .await
        .unwrap();
    assert!(
        stage
            .other
            .with(|state| state.holes.is_empty() && !state.committed.is_empty())
    );

    disk.zero(0, 4096, OperationTag(2)).await.unwrap();
    stage.other.with(|state| state.is_zeroed = true);
    assert_eq!(disk.read(0, 4096).await, Ok(vec![0; 4096].into()));
    assert!(matches!(
        disk.read_data(0, 4096).await,
        Err(IoError::Damaged(_))
    ));
}
