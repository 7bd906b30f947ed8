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
//! (`link_loss`).
//!
//! Invariant: a plan without this class has no such disk and no NVMe gateway, and keeps its trace.

mod host;
mod link_loss;
mod mishap;
pub(in crate::scenario) mod valve;

use std::sync::Arc;

use futures_util::future::join_all;
use hedgerow_env::Random;
use hedgerow_nvme::host::{Command, HostError};
use hedgerow_protocol::AdminRequest;

use self::host::Host;
use self::mishap::Schedule;
use super::clients::pause_ms;
use super::workload::{BLOCKS, CONTAINER_BYTES, Workload};
use super::{await_idle, operator};
use crate::oracles::registers::Access;
use crate::scenario::{Class, Cluster, Failure, Plan};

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

const NO_SPACE: u16 = 0x81;
const READ_ERROR: u16 = 0x281;

pub(in crate::scenario) fn draw(random: &mut Random, plan: &mut Plan, wanted: &[Class]) {
    plan.nvme = plan.has_features() && Class::Nvme.is_due(random, ONE_SEED_OF, wanted);
}

/// Starts the actors, if the plan has the class.
pub(super) fn start(cluster: &Cluster) -> Option<Arc<Workload>> {
    let plan = cluster.plan();
    let workload = (plan.nvme && plan.has_features()).then(|| Workload::new(cluster, DISK));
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
    let counts = workload.with(|state| format!("NVMe workload: {:?}", state.counts));
    workload.console.note(counts);
    Ok(())
}

/// Works for as long as the host has mishaps. It changes its share of the blocks, and reads all.
async fn use_blocks(host: &Arc<Host>, hosts: u64) {
    let is_own = |block| block as u64 % hosts + 1 == host.number;
    join_all((0..BLOCKS).map(|block| use_block(host, block, is_own(block)))).await;
}

/// Each change follows a read at once, so a late write is nearly always read before it is replaced.
async fn use_block(host: &Arc<Host>, block: usize, is_own: bool) {
    let workload = &host.workload;
    let mut random = host.random("block", block as u64);
    while !host.is_done() {
        workload.pause(pause_ms(workload)).await;
        if random.chance(1, 2) {
            continue;
        }
        perform(host, block, Access::Read, &mut random).await;
        if !is_own {
            continue;
        }
        let access = match random.chance(1, 10) {
            true => Access::Unmap,
            false => Access::Write,
        };
        perform(host, block, access, &mut random).await;
        if random.chance(1, 20) && send(host, Command::Flush, &mut random).await.is_some() {
            workload.count("flush");
        }
    }
}

/// One operation of the history. Returns whether it has succeeded.
async fn perform(host: &Arc<Host>, block: usize, access: Access, random: &mut Random) -> bool {
    let workload = &host.workload;
    let (number, value) = workload.with(|state| state.history.begin(host.number, block, access));
    let (first_block, block_count) = (workload.address(block), 1);
    let (step, command) = match access {
        Access::Read => ("read", read(first_block)),
        Access::Write => {
            let data = workload.contents(value).into();
            ("write", Command::Write { first_block, data })
        }
        Access::Unmap if random.chance(1, 2) => (
            "write-zeroes",
            Command::WriteZeroes {
                first_block,
                block_count,
            },
        ),
        Access::Unmap => (
            "deallocate",
            Command::Deallocate {
                first_block,
                block_count,
            },
        ),
        Access::Swap(_) => unreachable!("the target has no Compare"),
    };
    let answer = send(host, command, random).await;
    workload.with(|state| match (&answer, access) {
        (Some(data), Access::Read) => state.history.succeed(number, workload.value(data)),
        (Some(_), _) => state.history.succeed(number, value),
        (None, Access::Read) => state.history.fail(number),
        // An earlier attempt may have taken effect.
        (None, _) => {}
    });
    answer.inspect(|_| workload.count(step)).is_some()
}

fn read(first_block: u64) -> Command {
    Command::Read {
        first_block,
        block_count: 1,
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
    let name = DISK.into();
    let request = AdminRequest::ResizeDisk { name, size_bytes };
    workload.console.retry(&request).await.done()?;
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
            while !perform(&host, block, access, &mut random).await {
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
    let last = send(&host, read(block_count - 1), &mut random).await;
    if last.is_none_or(|data| workload.value(&data) != 0) {
        let text = "the new last block does not read as zeros";
        workload.fail(ANSWERS, text.to_owned());
    }
    host.stop();
    operator::read_snapshots(&workload).await;
}
