//! Writes that share a blob and a commit.

use std::collections::BTreeMap;

use futures_util::future::{join, join_all};
use hedgerow_env::Tuning;

use super::*;
use crate::blob::extents_of_header;
use crate::{ChangeError, NO_SPACE_TIMEOUT, WriteRequest};

pub(super) const BLOCK: u64 = 4096;

/// What the played stores and shard were sent.
#[derive(Default)]
pub(super) struct Seen {
    pub(super) blobs: BTreeMap<BlobName, (BlobHeader, Bytes)>,
    pub(super) read_bytes: usize,
    /// The number of blobs in each read.
    reads: Vec<usize>,
    /// What becomes of a read of many: no answer, a short one, or one without these blobs.
    ignores_next: bool,
    answers_max: Option<usize>,
    passed_over: Vec<BlobName>,
    /// The commits of each request that the shard answered.
    pub(super) entries: Vec<Vec<Commit>>,
    /// The shard does not answer commits while this is set.
    pub(super) is_stalled: bool,
}

impl Seen {
    fn read(&mut self, name: BlobName, units: Vec<u16>, bytes: &mut Vec<u8>) -> Vec<UnitRecord> {
        let ((header, payload), mut records) = (&self.blobs[&name], Vec::new());
        for unit in units {
            let (offset, length) = header.unit_range(unit).unwrap();
            let offset = usize::try_from(offset).unwrap();
            bytes.extend_from_slice(&payload[offset..offset + length as usize]);
            records.push(header.units[usize::from(unit)]);
            self.read_bytes += length as usize;
        }
        records
    }
}

/// A [`Stage`] whose stores keep what is written.
pub(super) struct Recorded {
    pub(super) stage: Stage,
    pub(super) disk: VirtualDisk,
    seen: Arc<Mutex<Seen>>,
}

struct KeepingStores(Stores, Arc<Mutex<Seen>>);
struct StallingGroups(Arc<Other>, Arc<Mutex<Seen>>);

impl Service for KeepingStores {
    fn call(
        &self,
        caller: Caller,
        request: Message,
        deadline: Instant,
    ) -> BoxFuture<'static, Result<Message, Refusal>> {
        let mut seen = self.1.lock().unwrap();
        match decode(&request.head).unwrap() {
            HBlockRequest::Write { header, .. } => {
                let blob = (header, request.payload.clone());
                seen.blobs.insert(blob.0.name, blob);
            }
            HBlockRequest::Read { name, units, .. } if seen.blobs.contains_key(&name) => {
                let mut bytes = Vec::new();
                let reply = HBlockReply::Units(seen.read(name, units, &mut bytes));
                seen.reads.push(1);
                return Box::pin(std::future::ready(Ok(Message::new(encode(&reply), bytes))));
            }
            HBlockRequest::ReadMany { blobs, .. } => {
                seen.reads.push(blobs.len());
                if std::mem::take(&mut seen.ignores_next) {
                    return Box::pin(std::future::pending());
                }
                let (mut all, mut bytes) = (Vec::new(), Vec::new());
                for blob in blobs
                    .into_iter()
                    .take(seen.answers_max.unwrap_or(usize::MAX))
                {
                    let is_there = !seen.passed_over.contains(&blob.name);
                    all.push(is_there.then(|| seen.read(blob.name, blob.units, &mut bytes)));
                }
                let reply = Message::new(encode(&HBlockReply::UnitsOfMany(all)), bytes);
                return Box::pin(std::future::ready(Ok(reply)));
            }
            _ => {}
        }
        self.0.call(caller, request, deadline)
    }
}

impl Service for StallingGroups {
    fn call(
        &self,
        caller: Caller,
        message: Message,
        deadline: Instant,
    ) -> BoxFuture<'static, Result<Message, Refusal>> {
        let request: GroupRequest = decode(&message.head).unwrap();
        let mut commits = Vec::new();
        if let GroupBody::Shard(ShardRequest::Propose(commands)) = request.body {
            commits.extend(commands.into_iter().filter_map(|command| match command {
                ShardCommand::Commit(commit) => Some(commit),
                _ => None,
            }));
        }
        let (groups, seen) = (Groups(Arc::clone(&self.0)), Arc::clone(&self.1));
        Box::pin(async move {
            if !commits.is_empty() {
                while seen.lock().unwrap().is_stalled {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
                seen.lock().unwrap().entries.push(commits);
            }
            groups.call(caller, message, deadline).await
        })
    }
}

/// What block `index` is filled with.
pub(super) fn contents(index: u64) -> Bytes {
    vec![100 + u8::try_from(index).unwrap(); 4096].into()
}

impl Recorded {
    /// Stores take 1 ms.
    pub(super) async fn set(tuning: Tuning) -> Self {
        let stage = Stage::set_in(MemoryNetwork::new(3).env().with_tuning(tuning)).await;
        let (other, seen) = (&stage.other, Arc::<Mutex<Seen>>::default());
        let stores = KeepingStores(Stores(Arc::clone(other)), Arc::clone(&seen));
        let groups = StallingGroups(Arc::clone(other), Arc::clone(&seen));
        stage.rpc.serve(ServiceId(SERVICE_HBLOCK), Arc::new(stores));
        stage.rpc.serve(ServiceId(SERVICE_GROUP), Arc::new(groups));
        other.with(|state| state.store_delay = Duration::from_millis(1));
        let disk = stage.attach().await;
        disk.settled().await.unwrap();
        Self { stage, disk, seen }
    }

    pub(super) fn seen<T>(&self, act: impl FnOnce(&mut Seen) -> T) -> T {
        act(&mut self.seen.lock().unwrap())
    }

    pub(super) fn commits(&self) -> Vec<Commit> {
        self.seen(|seen| seen.entries.concat())
    }

    /// Writes block `index` as a gateway does, under that tag.
    pub(super) async fn write(&self, index: u64) -> Result<(), ChangeError> {
        let request = WriteRequest::write(index * BLOCK, contents(index));
        let proxy = &self.stage.proxy;
        proxy
            .change_in_task(
                &self.disk,
                (request, crate::proxy::Redo::Always),
                OperationTag(index),
            )
            .await
    }

    pub(super) async fn milliseconds(&self, milliseconds: u64) {
        let time = Duration::from_millis(milliseconds);
        self.stage.env.sleep(time).await;
    }

    /// The output of `future`, and the milliseconds that it took.
    pub(super) async fn timed<T>(&self, future: impl Future<Output = T>) -> (T, u128) {
        let began = self.stage.env.now();
        let output = future.await;
        (output, self.stage.env.now().since(began).as_millis())
    }

    /// The blocks of each commit.
    fn committed_blocks(&self) -> Vec<Vec<u32>> {
        let blocks = |commit: Commit| commit.extents.iter().map(|e| e.first_block / 8).collect();
        self.commits().into_iter().map(blocks).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn concurrent_writes_share_a_blob_and_each_reads_back_from_its_own_unit() {
    let test = Recorded::set(Tuning::default()).await;
    let written = join_all([9, 2, 30, 3].map(|index| test.write(index))).await;
    assert!(written.iter().all(Result::is_ok), "{written:?}");
    assert_eq!(test.committed_blocks(), [[2, 3, 9, 30]]);
    let (_, (mut header, _)) = test.seen(|seen| seen.blobs.clone()).pop_first().unwrap();
    let extents = test.commits().remove(0).extents;
    assert_eq!(extents_of_header(&header), Some(extents), "for recovery");
    header.version.sequence.0 += 1;
    assert_eq!(extents_of_header(&header), None, "a relocation");
    for index in [2, 3, 9, 30] {
        let read = test.disk.read(index * BLOCK, BLOCK).await;
        assert_eq!(read, Ok(contents(index)));
    }
    assert_eq!(test.seen(|seen| seen.read_bytes), 4 * 4096);
    assert_eq!(test.stage.other.with(|state| state.look_ups), 0, "cached");
}

#[tokio::test(start_paused = true)]
async fn a_range_in_many_blobs_takes_one_request_and_what_that_lacks_is_read_alone() {
    let test = Recorded::set(Tuning::default()).await;
    for index in [4, 1, 5, 0, 2, 3] {
        test.write(index).await.unwrap();
    }
    let expected = Bytes::from((0..6).map(contents).collect::<Vec<_>>().concat());
    let requests = async || {
        let (read, took_ms) = test.timed(test.disk.read(0, 6 * BLOCK)).await;
        assert!(
            read == Ok(expected.clone()) && took_ms < 200,
            "{took_ms} ms"
        );
        test.seen(|seen| std::mem::take(&mut seen.reads))
    };
    assert_eq!(requests().await, [6]);
    test.seen(|seen| seen.ignores_next = true);
    assert_eq!(requests().await, [6, 6], "hedged as a whole");
    test.seen(|seen| seen.answers_max = Some(4));
    assert_eq!(requests().await, [6, 2]);
    test.seen(|seen| seen.passed_over = seen.blobs.keys().copied().step_by(4).collect());
    assert_eq!(requests().await, [6, 2, 1, 1]);
}

#[tokio::test(start_paused = true)]
async fn without_batching_each_write_is_a_blob() {
    let mut unbatched = Tuning::default();
    unbatched.batch_writes = false;
    for tuning in [unbatched, Tuning::PLAIN] {
        let test = Recorded::set(tuning).await;
        join_all([1, 2].map(|index| test.write(index))).await;
        assert_eq!(test.committed_blocks(), [[1], [2]]);
    }
}

#[tokio::test(start_paused = true)]
async fn thirty_two_writers_fill_batches_of_sixteen_or_more() {
    let test = &Recorded::set(Tuning::default()).await;
    let writer = |index| async move {
        for _ in 0..20 {
            test.write(index).await.unwrap();
        }
    };
    join_all((0..32).map(writer)).await;
    let blobs = test.seen(|seen| seen.blobs.len());
    assert!(blobs <= 32 * 20 / 16, "{blobs} blobs");
}

#[tokio::test(start_paused = true)]
async fn overlapping_and_large_writes_get_blobs_of_their_own() {
    let test = Recorded::set(Tuning::default()).await;
    let write = |(index, blocks): (u64, usize)| {
        let data = vec![1; blocks * 4096].into();
        test.disk.write(index * BLOCK, data, OperationTag(index))
    };
    let written = join_all([(0, 2), (1, 2), (3, 1), (8, 17)].map(write)).await;
    assert!(written.iter().all(Result::is_ok), "{written:?}");
    let mut blocks = test.committed_blocks();
    blocks.sort();
    assert_eq!(blocks, [vec![0, 3], vec![1], vec![8, 24]]);
}

#[tokio::test(start_paused = true)]
async fn a_stalled_batch_holds_the_next_only_briefly() {
    let test = Recorded::set(Tuning::default()).await;
    let delay = |time| test.stage.other.with(|state| state.store_delay = time);
    delay(Duration::from_millis(900));
    let next = async {
        test.milliseconds(1).await;
        delay(Duration::ZERO);
        test.timed(test.write(2)).await
    };
    let (stalled, (next, took)) = join(test.write(1), next).await;
    assert_eq!((stalled, next), (Ok(()), Ok(())));
    assert!((1..=5).contains(&took), "{took} ms");
}

#[tokio::test(start_paused = true)]
async fn the_others_are_written_anew_when_one_write_of_a_batch_is_cancelled() {
    let test = Recorded::set(Tuning::default()).await;
    let other = &test.stage.other;
    other.with(|state| state.full = [StoreId(20)].into());
    let cancel = async {
        test.milliseconds(100).await;
        test.disk.cancel(OperationTag(2)).await;
        assert!(test.stage.applied().iter().any(|one| one.contains("void")));
        other.with(|state| state.full.clear());
    };
    let (written, ()) = join(join_all([1, 2, 3].map(|index| test.write(index))), cancel).await;
    assert_eq!(written, [Ok(()), Err(IoError::Cancelled.into()), Ok(())]);
    assert_eq!(test.committed_blocks(), [[1, 3]]);
    assert_eq!(test.commits()[0].sequence, Sequence(2));
}

#[tokio::test(start_paused = true)]
async fn each_write_of_a_batch_waits_for_space_as_long_as_it_asked() {
    let test = Recorded::set(Tuning::default()).await;
    let other = &test.stage.other;
    other.with(|state| state.full = [StoreId(20)].into());
    let request = WriteRequest::write(0, contents(0)).waiting_for_space(NO_SPACE_TIMEOUT * 3);
    let proxy = &test.stage.proxy;
    let patient = proxy.change_in_task(
        &test.disk,
        (request, crate::proxy::Redo::Always),
        OperationTag(0),
    );
    let impatient = async {
        let written = test.write(1).await;
        other.with(|state| state.full.clear());
        written
    };
    let no_room = Err(IoError::NoRoom { in_part: false }.into());
    assert_eq!(join(patient, impatient).await, (Ok(()), no_room));
    assert_eq!(test.committed_blocks(), [[0]]);
}

#[tokio::test(start_paused = true)]
async fn the_writes_of_a_batch_are_done_anew_when_its_attachment_is_lost() {
    let test = Recorded::set(Tuning::default()).await;
    let other = &test.stage.other;
    other.with(|state| state.full = [StoreId(20)].into());
    let lose = async {
        test.milliseconds(100).await;
        test.disk.lose("told so");
        other.with(|state| state.full.clear());
    };
    let (written, ()) = join(join_all([1, 2].map(|index| test.write(index))), lose).await;
    assert_eq!(written, [Ok(()), Ok(())]);
    assert_eq!(test.committed_blocks().concat(), [1, 2]);
    let commits = test.commits();
    assert!(commits.iter().all(|one| one.writer > test.disk.writer()));
}
