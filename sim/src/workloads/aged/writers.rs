//! The writers fill the aged disk and overwrite it at random, each a part of its own.
//!
//! Oracle `aged`: a block holds what was written last.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::join;
use hedgerow_env::Random;
use hedgerow_protocol::Policy;
use hedgerow_proxy::{IoError, OperationTag};

use super::workload::{BLOCK_BYTES, PATIENCE, Workload, random_bytes};
use super::{deletion, rotation};
use crate::cluster::deletions::Disposal;
use crate::plan::nanoseconds;
use crate::workloads::blocks::all_of;

const WRITERS: u64 = 4;
/// The blocks of one write that fills the disk, and of one read.
const RUN_BLOCKS: u64 = 32;
/// How often the disk is overwritten in all, at least.
const OVERWRITES_MIN: u64 = 3;
/// Overwriting ends early once so many writes did not fit: each waits seconds for its refusal.
const REFUSALS_MAX: u64 = 24;
/// The lengths of overwrites, in blocks.
const LENGTHS: [u64; 6] = [1, 1, 1, 2, 4, 12];
/// Of so many mixed changes one is a discard, and one has up to [`RUN_BLOCKS`].
const UNUSUAL_ONE_IN: u64 = 24;
const PAUSE_MS_MAX: u64 = 100;
/// For so long the gateways hold a refused write back, before its host gets an error.
const SPACE_TIMEOUT: Duration = Duration::from_secs(15);

/// Fills the disk, and overwrites it until the faults end.
pub(super) async fn age(workload: Arc<Workload>) {
    workload.create_disk().await;
    let writers = parts(&workload).map(async |part| {
        for blocks in runs(part.clone()) {
            write(&workload, blocks).await;
        }
        let mut random = workload.random();
        while workload.has_faults() {
            let pause = Duration::from_millis(random.below(PAUSE_MS_MAX));
            workload.cluster.world().sleep(pause).await;
            overwrite(&workload, &part, &mut random).await;
        }
    });
    join(
        all_of(writers),
        rotation::rotate(&workload, || workload.has_faults()),
    )
    .await;
}

/// Overwrites the disk at least once more, without pauses, and reads it. Then half of it is
/// discarded, which must make room however full the pools are, and it is deleted. With the class
/// `trash` it is filled again before that.
pub(super) async fn finish(workload: Arc<Workload>) {
    let written = || workload.with(|state| state.written_blocks);
    let end = (written() + workload.blocks()).max((1 + OVERWRITES_MIN) * workload.blocks());
    let refusals = AtomicU64::new(0);
    let goes_on = || written() < end && refusals.load(Ordering::Relaxed) < REFUSALS_MAX;
    let writers = parts(&workload).map(async |part| {
        let mut random = workload.random();
        while goes_on() {
            if !overwrite(&workload, &part, &mut random).await {
                refusals.fetch_add(1, Ordering::Relaxed);
            }
        }
    });
    join(all_of(writers), rotation::rotate(&workload, goes_on)).await;
    read_all(&workload).await;
    rotation::end(&workload).await;
    let (half, quarter) = (workload.blocks() / 2, workload.blocks() / 4);
    change(&workload, 0..half, 0).await;
    for blocks in runs(0..quarter / 2) {
        write(&workload, blocks).await;
    }
    read_all(&workload).await;
    let Some(record) = workload.with(|state| state.record.clone()) else {
        return;
    };
    if workload.cluster.plan().trash {
        for blocks in runs(quarter / 2..half) {
            if !write(&workload, blocks).await {
                break;
            }
        }
        if Box::pin(deletion::round_trip(&workload, &record)).await {
            read_all(&workload).await;
        }
    }
    let console = &workload.console;
    while (console.delete_disk(record.disk, Disposal::Purge).await).is_none() {
        workload.pause().await;
    }
}

fn parts(workload: &Workload) -> impl Iterator<Item = Range<u64>> + use<> {
    let blocks = workload.blocks();
    (0..WRITERS).map(move |part| blocks * part / WRITERS..blocks * (part + 1) / WRITERS)
}

fn runs(blocks: Range<u64>) -> impl Iterator<Item = Range<u64>> {
    let firsts = (0..).map(move |run| blocks.start + run * RUN_BLOCKS);
    let firsts = firsts.take_while(move |first| *first < blocks.end);
    firsts.map(move |first| first..blocks.end.min(first + RUN_BLOCKS))
}

/// Changes some blocks of `part`. False if they did not fit.
async fn overwrite(workload: &Workload, part: &Range<u64>, random: &mut Random) -> bool {
    let first = part.start + random.below(part.end - part.start);
    let blocks = |count: u64| first..part.end.min(first + count);
    let usual = blocks(LENGTHS[random.index(LENGTHS.len())]);
    match (workload.aged.mixed_changes).then(|| random.below(UNUSUAL_ONE_IN)) {
        Some(0) => change(workload, usual, 0).await,
        Some(1) => write(workload, blocks(RUN_BLOCKS - random.below(RUN_BLOCKS / 2))).await,
        _ => write(workload, usual).await,
    }
}

/// Zeros if `tag` is 0. With compression, the last quarter is zeros. With deduplication, every eighth
/// run of blocks has one of a few contents. All else is incompressible, and unlike any other block.
fn contents(policy: &Policy, block: u64, tag: u64) -> Vec<u8> {
    let is_common = policy.deduplication && tag != 0 && (block / 4 + tag).is_multiple_of(8);
    let (block, tag) = match is_common {
        true => (block % 4, u64::MAX - tag / 64),
        false => (block, tag),
    };
    let mut word = tag.wrapping_mul(2 * block + 1) ^ ((tag.min(1) * block) << 32);
    let words = (0..random_bytes(policy) / 8).flat_map(|_| {
        word ^= word << 13;
        word ^= word >> 7;
        word ^= word << 17;
        word.to_le_bytes()
    });
    let block_bytes = usize::try_from(BLOCK_BYTES).expect("small");
    words
        .chain(std::iter::repeat(0))
        .take(block_bytes)
        .collect()
}

/// Where the data does not fit, the blocks are discarded instead, and it returns false.
async fn write(workload: &Workload, blocks: Range<u64>) -> bool {
    let is_written = change(workload, blocks.clone(), workload.number()).await;
    if !is_written {
        change(workload, blocks, 0).await;
    }
    is_written
}

/// Writes `blocks`, or unmaps them if `tag` is 0, until that succeeds. False if a write is refused
/// for lack of space.
async fn change(workload: &Workload, blocks: Range<u64>, tag: u64) -> bool {
    let (world, mut refused_since_ns) = (workload.cluster.world(), None);
    let (offset, length) = (
        blocks.start * BLOCK_BYTES,
        (blocks.end - blocks.start) * BLOCK_BYTES,
    );
    loop {
        let Some((node, disk)) = workload.attach().await else {
            workload.pause().await;
            continue;
        };
        let (operation, data) = (OperationTag(workload.number()), blocks.clone());
        let policy = workload.cluster.plan().policy.clone();
        let changing = async move {
            let data = data.flat_map(|block| contents(&policy, block, tag));
            match tag {
                0 => disk.zero(offset, length, operation).await,
                _ => disk.write(offset, data.collect(), operation).await,
            }
        };
        let result = workload.console.run_on(&node, PATIENCE, changing).await;
        if result != Some(Err(IoError::NoRoom { in_part: false })) {
            workload.note(&blocks, tag, result == Some(Ok(())));
        }
        match (result, workload.fitting()) {
            (Some(Ok(())), _) => return true,
            (Some(Err(IoError::NoRoom { .. })), None) if tag != 0 => return false,
            (Some(Err(IoError::NoRoom { .. })), Some((live, room))) if !workload.has_faults() => {
                let since_ns = *refused_since_ns.get_or_insert(world.now_ns());
                if world.now_ns() >= since_ns + nanoseconds(SPACE_TIMEOUT) {
                    let text = format!(
                        "writes keep failing as out of space, though only {live} of {room} \
                         usable bytes are live:{}",
                        workload.spaces().await
                    );
                    workload.fail("space", text);
                    return false;
                }
            }
            (other, _) => (workload.console).note(format!("writing blocks {blocks:?}: {other:?}")),
        }
        workload.pause().await;
    }
}

async fn read_all(workload: &Workload) {
    for blocks in runs(0..workload.blocks()) {
        while read(workload, blocks.clone()).await.is_none() {
            workload.pause().await;
        }
    }
}

async fn read(workload: &Workload, blocks: Range<u64>) -> Option<()> {
    let (node, disk) = workload.attach().await?;
    let (offset, length) = (
        blocks.start * BLOCK_BYTES,
        (blocks.end - blocks.start) * BLOCK_BYTES,
    );
    let reading = async move { disk.read(offset, length).await };
    let result = workload.console.run_on(&node, PATIENCE, reading).await;
    let error = result.as_ref().map(|result| result.as_ref().err());
    (workload.console).note(format!("reading blocks {blocks:?}: {error:?}"));
    let block_bytes = usize::try_from(BLOCK_BYTES).expect("small");
    let policy = &workload.cluster.plan().policy;
    for (block, found) in blocks.zip(result?.ok()?.chunks(block_bytes)) {
        let at = usize::try_from(block).expect("few blocks");
        let tags = workload.with(|state| [&state.tags[at..=at], &state.loose[at]].concat());
        if !tags
            .iter()
            .any(|tag| contents(policy, block, *tag) == found)
        {
            workload.fail(
                "aged",
                format!(
                    "block {block} of the aged disk does not hold the data of its last write \
                     (one of the writes {tags:?})"
                ),
            );
        }
    }
    Some(())
}
