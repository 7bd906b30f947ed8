//! Deduplicating disks: what their writes send, and that they read back.

mod cluster;

use futures_util::future::{join, join_all};
use hedgerow_env::Random;
use hedgerow_protocol::{DedupCommand, DedupQuery, ReadSource, Retention};

use self::cluster::{Cluster, record};
use super::*;
use crate::SnapshotReader;
use crate::blob::extents_of_header;
use crate::pacing::Cursor;

const CHUNK: usize = 4096;
const MIB: usize = 1 << 20;

fn noise(seed: u64, bytes: usize) -> Bytes {
    let (mut random, mut data) = (Random::from_seed(seed), vec![1; bytes]);
    for block in data.chunks_mut(512) {
        block[..8].copy_from_slice(&random.bits().to_le_bytes());
    }
    data.into()
}

fn pins(request: &ShardRequest) -> bool {
    let is_pin =
        |one: &ShardCommand| matches!(one, ShardCommand::Dedup(DedupCommand::PinGrains(..)));
    matches!(request, ShardRequest::Propose(commands) if commands.iter().any(is_pin))
}

fn commits_references(request: &ShardRequest) -> bool {
    let is_one = |one: &ShardCommand| matches!(one, ShardCommand::Dedup(DedupCommand::Commit(_)));
    matches!(request, ShardRequest::Propose(commands) if commands.iter().any(is_one))
}

async fn put(disk: &VirtualDisk, offset: usize, data: Bytes) -> Result<(), IoError> {
    let offset = offset as u64;
    disk.write(offset, data, OperationTag(offset)).await
}

async fn check(disk: &VirtualDisk, offset: usize, data: &Bytes) {
    let read = disk.read(offset as u64, data.len() as u64).await.unwrap();
    assert!(read == data, "{} differs", disk.record().name);
}

impl Cluster {
    /// Writes `data` in requests of `step` bytes and reads it back. Returns the bytes that were sent.
    async fn copy(&self, disk: &VirtualDisk, offset: usize, data: &Bytes, step: usize) -> usize {
        let before = self.with(|kept| kept.sent_bytes);
        for (at, part) in (offset..).step_by(step).zip(data.chunks(step)) {
            put(disk, at, data.slice_ref(part)).await.unwrap();
        }
        check(disk, offset, data).await;
        self.with(|kept| kept.sent_bytes) - before
    }

    /// A cluster whose first disk was given `data` in requests of `step` bytes, and released.
    async fn holding(data: &Bytes, step: usize) -> Self {
        let cluster = Self::start().await;
        let proxy = cluster.proxy();
        let first = proxy.attach("first").await.unwrap();
        assert_eq!(cluster.copy(&first, 0, data, step).await, data.len());
        proxy.detach(&first).await.unwrap();
        cluster
    }
}

#[tokio::test(start_paused = true)]
async fn a_second_copy_through_another_proxy_sends_nothing() {
    let image = noise(1, 4 * MIB);
    let cluster = Cluster::holding(&image, MIB).await;
    let second = cluster.attach("second").await;
    assert_eq!(cluster.copy(&second, 0, &image, MIB).await, 0);
    let rows = cluster.with(|kept| (kept.pins.len(), kept.references));
    assert_eq!(rows, (4, 64), "a pin for each blob, an entry for each unit");
    let wide = cluster.attach("wide").await;
    assert_eq!(cluster.copy(&wide, 65536, &image, 5 * 65536).await, 0);
    let stranger = cluster.attach("stranger").await;
    assert_eq!(cluster.copy(&stranger, 0, &image, MIB).await, image.len());
}

#[tokio::test(start_paused = true)]
async fn a_copy_in_small_writes_is_found_within_a_few_chunks() {
    let image = noise(2, 2 * MIB);
    for first_step in [CHUNK, MIB] {
        let cluster = Cluster::holding(&image, first_step).await;
        let second = cluster.attach("second").await;
        let sent = cluster.copy(&second, 0, &image, CHUNK).await;
        assert!(
            sent <= 64 * CHUNK,
            "{sent} bytes after steps of {first_step}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn the_same_files_in_another_order_are_shared() {
    let image = noise(3, 4 * MIB);
    let cluster = Cluster::holding(&image, MIB).await;
    let files: Vec<&[u8]> = image.chunks(5 * CHUNK).collect();
    let shuffled = (0..files.len()).map(|at| files[at * 89 % files.len()]);
    let shuffled = Bytes::from(Vec::from_iter(shuffled).concat());
    let second = cluster.attach("second").await;
    assert_eq!(cluster.copy(&second, 0, &shuffled, MIB).await, 0);
    check(&cluster.attach("second").await, 0, &shuffled).await;
}

#[tokio::test(start_paused = true)]
async fn a_mixed_write_stores_only_what_is_new_and_is_never_recovered() {
    let (old, new) = (noise(4, 32 * CHUNK), noise(5, 3 * CHUNK));
    let cluster = Cluster::holding(&old, MIB).await;
    let first = cluster.attach("first").await;
    let parts = [
        &new[..512],
        &old[CHUNK..],
        &[0; CHUNK],
        &new,
        &new,
        &old[..1024],
    ];
    let (mixed, offset) = (Bytes::from(parts.concat()), MIB + 7 * 512);
    let sent = cluster.copy(&first, offset, &mixed, MIB).await;
    assert_eq!(sent, 512 + new.len() + 1024);
    check(&cluster.attach("first").await, offset, &mixed).await;
    let (header, _) = cluster.with(|kept| kept.blobs.pop_last().unwrap().1);
    assert_eq!(extents_of_header(&header), None);
}

#[tokio::test(start_paused = true)]
async fn zeros_are_holes_except_in_a_bucket() {
    let (cluster, zeros) = (Cluster::start().await, Bytes::from(vec![0; 2 * MIB]));
    for (name, sent, is_allocated) in [("second", 0, false), ("bucket", 64 << 10, true)] {
        let disk = cluster.attach(name).await;
        assert_eq!(cluster.copy(&disk, 0, &zeros, MIB).await, sent);
        let runs = disk.allocation(0, 2 << 20).await.unwrap();
        assert_eq!((runs.len(), runs[0].allocated), (1, is_allocated));
    }
}

#[tokio::test(start_paused = true)]
async fn batched_and_unaligned_writes_are_sources_before_they_are_published() {
    let (cluster, data) = (Cluster::start().await, noise(6, 128 * CHUNK));
    let first = cluster.attach("first").await;
    let small = (0..32).map(|at| at * CHUNK);
    let small = small.map(|at| put(&first, at, data.slice(at..at + CHUNK)));
    assert!(join_all(small).await.iter().all(Result::is_ok));
    let rest = 32 * CHUNK - 512;
    put(&first, rest, data.slice(rest..)).await.unwrap();
    assert!(cluster.with(|kept| kept.blobs.len() < 32 && kept.manifests.is_empty()));
    assert_eq!(cluster.copy(&first, MIB, &data, MIB).await, 0);
}

#[tokio::test(start_paused = true)]
async fn unique_small_writes_soon_stop_asking_the_index() {
    let data = noise(7, 800 * CHUNK);
    let cluster = Cluster::holding(&data, CHUNK).await;
    let (questions, manifests) = cluster.with(|kept| (kept.hook_questions, kept.manifests.len()));
    assert!(questions < 64 + 800 / 8, "{questions} questions");
    assert_eq!(manifests, 800);
}

#[tokio::test(start_paused = true)]
async fn a_refused_pin_costs_a_copy() {
    let data = noise(8, MIB);
    let cluster = Cluster::holding(&data, MIB / 2).await;
    let second = cluster.attach("second").await;
    assert_eq!(cluster.copy(&second, 0, &data, MIB).await, 0);
    cluster.with(|kept| {
        let blob = *kept.blobs.keys().next().unwrap();
        kept.free(blob);
    });
    assert_eq!(cluster.copy(&second, MIB, &data, MIB).await, MIB / 2);
    assert_eq!(cluster.copy(&second, 2 * MIB, &data, MIB).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_silent_index_or_pin_costs_a_copy_and_delays_one_write() {
    let data = noise(9, 2 * MIB);
    let asks = |request: &ShardRequest| matches!(request, ShardRequest::Dedup(_));
    for is_lost in [asks, pins] {
        let cluster = Cluster::holding(&data, MIB).await;
        let second = cluster.attach("second").await;
        cluster.with(|kept| kept.is_lost = Some(is_lost));
        let began = cluster.env.now();
        assert_eq!(cluster.copy(&second, 0, &data, MIB / 4).await, data.len());
        assert!(cluster.env.now().since(began) < Duration::from_secs(3));
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_that_was_overtaken_while_it_waited_for_pins_is_not_read_from_the_cache() {
    let (duplicate, later) = (noise(20, MIB), noise(21, MIB));
    let mut cluster = Cluster::holding(&duplicate, MIB).await;
    // Where a disk can have a write log, overlapping writes take turns.
    cluster.env = cluster.env.with_tuning(hedgerow_env::Tuning::PLAIN);
    let second = cluster.attach("second").await;
    cluster.with(|kept| kept.is_lost = Some(pins));
    let overtaken = async {
        put(&second, 0, duplicate).await.unwrap();
        cluster.env.now()
    };
    let overtaking = async {
        cluster.env.sleep(Duration::from_millis(10)).await;
        (second.write(0, later.clone(), OperationTag(1)).await).unwrap();
        cluster.env.now()
    };
    let (overtaken_at, overtaking_at) = join(overtaken, overtaking).await;
    assert!(overtaking_at < overtaken_at);
    check(&second, 0, &later).await;
}

#[tokio::test(start_paused = true)]
async fn a_write_with_references_waits_for_its_commit_and_can_be_cancelled() {
    let data = noise(10, MIB);
    let cluster = Cluster::holding(&data, MIB).await;
    let second = cluster.attach("second").await;
    cluster.with(|kept| kept.loses_reply = Some(commits_references));
    assert_eq!(cluster.copy(&second, 0, &data, MIB).await, 0);
    let (pinned, references) = cluster.with(|kept| (kept.pins.len(), kept.references));
    assert_eq!((pinned, references), (1, 32), "sent twice under one name");

    cluster.with(|kept| kept.is_lost = Some(pins));
    let cancel = async {
        cluster.env.sleep(Duration::from_millis(100)).await;
        second.cancel(OperationTag(MIB as u64)).await;
    };
    let (written, ()) = join(put(&second, MIB, data), cancel).await;
    assert_eq!(written, Err(IoError::Cancelled));
    assert_eq!(cluster.with(|kept| (kept.voids, kept.sent_bytes)), (1, MIB));
}

#[tokio::test(start_paused = true)]
async fn a_relocated_blob_is_a_source_in_place_of_the_old_one() {
    let data = noise(11, MIB);
    let cluster = Cluster::holding(&data, MIB).await;
    let second = cluster.attach("second").await;
    assert_eq!(cluster.copy(&second, 0, &data, MIB).await, 0);
    let first = cluster.attach("first").await;
    cluster.with(|kept| kept.sparse = Some(3..512));
    let container = first.containers().get(ContainerIndex(0));
    first
        .mover()
        .relocate(&container, Cursor::FIRST)
        .await
        .unwrap();
    first.stop().await;
    let moved = data.slice(CHUNK..MIB / 4);
    assert_eq!(cluster.copy(&second, MIB, &moved, MIB).await, 0);
}

#[tokio::test(start_paused = true)]
async fn readers_follow_a_shared_blob_to_other_stores() {
    let data = noise(12, MIB);
    let cluster = Cluster::holding(&data, MIB).await;
    let second = cluster.attach("second").await;
    assert_eq!(cluster.copy(&second, 0, &data, MIB).await, 0);
    let locates =
        |request: &ShardRequest| matches!(request, ShardRequest::Dedup(DedupQuery::Locate(_)));
    cluster.with(|kept| kept.is_lost = Some(locates));
    check(&second, 0, &data).await;
    cluster.with(|kept| kept.moved_to = Some(StoreId(30)));
    let read = second.read(0, 4096).await;
    assert!(matches!(read, Err(IoError::Unavailable(_))), "{read:?}");
    cluster.with(|kept| kept.is_lost = None);
    check(&second, 0, &data).await;

    let source = ReadSource {
        disk: record(1),
        snapshot: None,
        chain: second.lease().chain(),
        retention: Retention::default(),
    };
    let (env, rpc, groups) = (cluster.env, cluster.rpc, cluster.groups);
    let reader = SnapshotReader::new(env, rpc, groups, source);
    assert!(reader.read(0, 1 << 20).await.unwrap() == data);
}

#[tokio::test(start_paused = true)]
async fn writing_damaged_data_again_repairs_it() {
    let data = noise(13, MIB);
    let cluster = Cluster::holding(&data, MIB).await;
    let second = cluster.attach("second").await;
    assert_eq!(cluster.copy(&second, 0, &data, MIB).await, 0);
    cluster.with(|kept| kept.blobs.clear());
    let read = second.read(0, 4096).await;
    assert!(matches!(read, Err(IoError::Damaged(_))), "{read:?}");
    assert_eq!(cluster.copy(&second, 0, &data, MIB).await, MIB);
}
