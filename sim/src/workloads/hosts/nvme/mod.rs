//! The class `nvme`: hosts use one more disk over NVMe/TCP, with native multipath.
//!
//! A [`Host`] resends a command at once and aborts nothing, while each `mishap` has the first attempt
//! arrive late. The disk is snapshotted and resized meanwhile. [`registers`](crate::oracles::registers)
//! judges the history, in which all attempts at a command are one operation: an attempt that takes
//! effect after the command was answered shows as a lost newer write.
//!
//! Each block has one writer. Otherwise both attempts could rightly take effect, before and after
//! another host's write.
//!
//! Oracle `nvme-answers`: the target keeps the protocol, and returns no status that a well-formed
//! command cannot get. Oracle `nvme-service`: no Connect is refused for good, and after the faults a
//! path is optimized, serves every block, and reports a resize. A host that then loses its link
//! to the holder is served by another node, although an idle host stays at the holder
//! (`link_loss`). Oracle `nvme-masks`: see `masks`.
//!
//! Invariant: a plan without this class has no such disk and no NVMe gateway, and keeps its trace.

mod host;
mod link_loss;
mod logins;
mod masks;
mod mishap;
pub(crate) mod valve;

use std::ops::Range;
use std::sync::Arc;

use futures_util::future::join_all;
use hedgerow_env::Random;
use hedgerow_nvme::host::{Command, HostError};

use self::host::Host;
use self::mishap::Schedule;
use super::clients::pause_ms;
use super::workload::{BLOCKS, CONTAINER_BYTES, Workload, any_within};
use super::{await_idle, operator};
use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::oracles::registers::Access;
use crate::plan::tuning::SMALL_BLOB_BYTES_MAX;
use crate::plan::{Class, Plan};

const DISK: &str = "nvme";
const ANSWERS: &str = "nvme-answers";
const SERVICE: &str = "nvme-service";
/// Of so many mixed seeds, one has the class.
const ONE_SEED_OF: u64 = 6;
/// Of so many of those, one has a second host. It keeps the disk at its holder, until a hand-over.
const ONE_HAS_TWO_HOSTS_OF: u64 = 4;
/// The disk grows to its last size in so many steps, of which the last follows the faults.
const RESIZES: u64 = 8;
const RESIZE_PAUSE_MS_MAX: u64 = 12_000;
const RETRY_PAUSE_MS: u64 = 500;
/// Where the runs of blocks begin and end that one task uses. Only wide draws have the later ones.
const BORDERS: [&[usize]; 4] = [&[0, 1, 2, 3, 4], &[0, 1, 3, 4], &[0, 1, 4], &[0, 3, 4]];
/// A long transfer has more than a capsule holds, and up to several data PDUs.
const TRANSFER_BYTES: Range<u64> = 20 << 10..320 << 10;

const NO_SPACE: u16 = 0x81;
const READ_ERROR: u16 = 0x281;

pub(crate) fn draw(random: &mut Random, plan: &mut Plan, wanted: &[Class]) {
    plan.nvme = Class::Nvme.is_due(random, ONE_SEED_OF, wanted);
}

/// Starts the actors, if the plan has the class.
pub(super) fn start(cluster: &Cluster) -> Option<Arc<Workload>> {
    let plan = cluster.plan();
    let workload = plan.nvme.then(|| Workload::new(cluster, DISK));
    let workload = Arc::new(workload?);
    workload.spawn(operator::take_snapshots(Arc::clone(&workload)));
    workload.spawn(resize_from_time_to_time(Arc::clone(&workload)));
    let has_two = workload.random("hosts", 0).chance(1, ONE_HAS_TWO_HOSTS_OF);
    let hosts = 1 + u64::from(has_two);
    for number in 1..=hosts {
        let shared = Arc::clone(&workload);
        workload.spawn(async move {
            let host = Host::start(shared, number, Schedule::default()).await;
            if number == 2 {
                host.workload.spawn(link_loss::strike(Arc::clone(&host)));
            }
            use_blocks(&host, hosts).await;
            host.stop();
        });
    }
    Some(workload)
}

/// Waits for the actors and for the last late write, uses the healed cluster, and judges the history.
pub(super) async fn finish(workload: &Arc<Workload>) -> Result<(), Failure> {
    await_idle(workload, SERVICE).await?;
    workload.spawn(visit(Arc::clone(workload)));
    await_idle(workload, SERVICE).await?;
    workload.spawn(link_loss::drill(Arc::clone(workload)));
    await_idle(workload, SERVICE).await?;
    if workload.has_wide_draws() {
        workload.spawn(masks::drill(Arc::clone(workload)));
        await_idle(workload, masks::ORACLE).await?;
        workload.spawn(logins::drill(Arc::clone(workload)));
        await_idle(workload, logins::ORACLE).await?;
    }
    let counts = workload.with(|state| format!("NVMe workload: {:?}", state.counts));
    workload.console.note(counts);
    Ok(())
}

/// Works for as long as the host has mishaps. It changes its share of the blocks, and reads all.
async fn use_blocks(host: &Arc<Host>, hosts: u64) {
    // All hosts draw the same borders.
    let borders = match host.workload.has_wide_draws() {
        true => BORDERS[host.workload.random("borders", 0).index(BORDERS.len())],
        false => BORDERS[0],
    };
    let mut tasks = Vec::new();
    for (number, ends) in (0..).zip(borders.windows(2)) {
        let is_own = number % hosts + 1 == host.number;
        tasks.push(use_run(host, ends[0]..ends[1], is_own));
    }
    join_all(tasks).await;
}

/// Each change follows a read at once, so a late write is nearly always read before it is replaced.
async fn use_run(host: &Arc<Host>, run: Range<usize>, is_own: bool) {
    let workload = &host.workload;
    let mut random = host.random("block", run.start as u64);
    while !host.is_done() {
        workload.pause(pause_ms(workload)).await;
        if random.chance(1, 2) {
            continue;
        }
        perform(host, run.clone(), Access::Read, &mut random).await;
        if !is_own {
            continue;
        }
        let access = match random.chance(1, 10) {
            true => Access::Unmap,
            false => Access::Write,
        };
        let blocks = match run.len() {
            1 => run.clone(),
            _ => any_within(&run, &mut random),
        };
        perform(host, blocks, access, &mut random).await;
        if random.chance(1, 20) && send(host, Command::Flush, &mut random).await.is_some() {
            workload.count("flush");
        }
    }
}

/// One command of the history. Returns whether it has succeeded.
async fn perform(
    host: &Arc<Host>,
    blocks: Range<usize>,
    access: Access,
    random: &mut Random,
) -> bool {
    let workload = &host.workload;
    let (first_block, count) = (workload.address(blocks.start), blocks.len());
    let recorded = workload.begin(host.number, &Vec::from_iter(blocks), access);
    let (step, command) = match access {
        Access::Read => ("read", read(first_block, count)),
        Access::Write => {
            let data = workload.data_of(&recorded).into();
            ("write", Command::Write { first_block, data })
        }
        Access::Unmap => zero(first_block, count, random),
        Access::Swap(_) => unreachable!("the target has no Compare"),
    };
    let answer = send(host, command, random).await;
    match (&answer, access) {
        (Some(data), _) => workload.succeed(&recorded, data),
        (None, Access::Read) => workload.withdraw(&recorded),
        // An earlier attempt may have taken effect.
        (None, _) => {}
    }
    answer.inspect(|_| workload.count(step)).is_some()
}

fn read(first_block: u64, count: usize) -> Command {
    Command::Read {
        first_block,
        block_count: u32::try_from(count).expect("few blocks"),
    }
}

/// Write Zeroes or Deallocate, with the name of that step.
fn zero(first_block: u64, count: usize, random: &mut Random) -> (&'static str, Command) {
    let block_count = u32::try_from(count).expect("few blocks");
    match random.chance(1, 2) {
        true => (
            "write-zeroes",
            Command::WriteZeroes {
                first_block,
                block_count,
            },
        ),
        false => (
            "deallocate",
            Command::Deallocate {
                first_block,
                block_count,
            },
        ),
    }
}

/// Returns nothing if the command has failed for good.
async fn send(host: &Arc<Host>, command: Command, random: &mut Random) -> Option<bytes::Bytes> {
    let error = match host.submit(&command, random).await {
        Ok(data) => return Some(data),
        Err(error) => error,
    };
    let (kind, possible) = match command {
        Command::Read { .. } => ("read", READ_ERROR),
        _ => ("change", NO_SPACE),
    };
    if !matches!(error, HostError::Status { code, .. } if code == possible) {
        let text = format!("a {kind} of host {} failed with {error}", host.number);
        host.workload.fail(ANSWERS, text);
    }
    None
}

async fn resize_from_time_to_time(workload: Arc<Workload>) {
    let mut random = workload.random("resizes", 0);
    for step in 1..RESIZES {
        if !workload.pause(random.below(RESIZE_PAUSE_MS_MAX)).await {
            return;
        }
        resize(&workload, step).await;
    }
}

/// Returns the new size in bytes, if it was confirmed.
async fn resize(workload: &Workload, step: u64) -> Option<u64> {
    let size_bytes = 2 * CONTAINER_BYTES + CONTAINER_BYTES / RESIZES * step;
    workload.console.resize(DISK, size_bytes).await?;
    workload.count("resize");
    Some(size_bytes)
}

/// Returns once the healed cluster has done all that a host needs of it.
async fn visit(workload: Arc<Workload>) {
    let mut random = workload.random("visit", 0);
    let host = Host::start(Arc::clone(&workload), 1, Schedule::drill(&mut random)).await;
    use_blocks(&host, 1).await;
    for block in 0..BLOCKS {
        for access in [Access::Read, Access::Write, Access::Read] {
            while !perform(&host, block..block + 1, access, &mut random).await {
                workload.pause(RETRY_PAUSE_MS).await;
            }
        }
    }
    let block_count = loop {
        match resize(&workload, RESIZES).await {
            Some(size_bytes) => break size_bytes / u64::from(workload.policy.block_size),
            None => workload.pause(RETRY_PAUSE_MS).await,
        };
    };
    (workload.console).note(format!("waiting until the disk has {block_count} blocks"));
    while host.optimized(&mut random).await.block_count() != block_count {
        workload.pause(RETRY_PAUSE_MS).await;
    }
    let last = send(&host, read(block_count - 1, 1), &mut random).await;
    if last.is_none_or(|data| workload.value(&data) != 0) {
        let text = "the new last block does not read as zeros";
        workload.fail(ANSWERS, text.to_owned());
    }
    if workload.has_wide_draws() {
        transfer(&host, block_count, &mut random).await;
    }
    host.stop();
    operator::read_snapshots(&workload).await;
}

/// Writes many blocks at the disk's end with one command, zeroes some of them, and reads all.
async fn transfer(host: &Arc<Host>, disk_blocks: u64, random: &mut Random) -> Option<()> {
    let workload = &host.workload;
    let bytes = TRANSFER_BYTES.start + random.below(TRANSFER_BYTES.end - TRANSFER_BYTES.start);
    let bytes = match workload.cluster.plan().large_io {
        true => bytes,
        false => bytes.min(SMALL_BLOB_BYTES_MAX),
    };
    let count = bytes / u64::from(workload.policy.block_size);
    let first_block = disk_blocks - count;
    let mut values = Vec::from_iter(1..=count.cast_signed());
    let data = (values.iter().flat_map(|value| workload.contents(*value))).collect();
    send(host, Command::Write { first_block, data }, random).await?;
    let zeroed = any_within(&(0..values.len()), random);
    let (_, command) = zero(first_block + zeroed.start as u64, zeroed.len(), random);
    send(host, command, random).await?;
    values[zeroed].fill(0);
    let data = send(host, read(first_block, values.len()), random).await?;
    let blocks = data.chunks(workload.policy.block_size as usize);
    let found = Vec::from_iter(blocks.map(|block| workload.value(block)));
    if found != values {
        let text = format!("the blocks from {first_block} on hold {found:?}, and not {values:?}");
        workload.fail(ANSWERS, text);
    }
    workload.count("long-transfer");
    Some(())
}
