//! A host gives up writes that wait at its node, and a successor overwrites them through another.
//!
//! It draws only the cases that docs/protocol/late-writes.md promises. So the successor of a clustered
//! disk waits for the old node's lease to end.

use std::time::Duration;

use futures_util::future::{Either, select};
use hedgerow_env::Random;

use super::host::{Host, Protocol, Reply};
use super::trial::{BLOCKS, Outcome, RETRY_PAUSE_MS, Trial};
use crate::failure::Failure;

pub(super) const ORACLE: &str = "late-writes";

/// The bytes of the old host's acknowledged write, of those that it gives up, and of its successor's.
const FIRST: u8 = 0x01;
const OLD: u8 = 0x11;
const NEW: u8 = 0x22;
/// The most writes that are given up: more than a gateway reads ahead.
const WRITES_MAX: u64 = 300;
/// The blocks of one such write, with wide draws. The longer ones cross the container's border, and
/// with 4 KiB blocks the target has to ask for their data.
const WRITE_BLOCKS: [u32; 4] = [1, 1, 5, 20];
/// A FIN behind more bytes than this may not fit the receive buffer, and then does not arrive.
const RECEIVED_BYTES_MAX: u64 = 512 << 10;
const IOPS_LIMIT: u64 = 20;
/// A successor that is not served within it needs the old node, as a disk with two copies may.
const SERVE_TIMEOUT: Duration = Duration::from_secs(35);
/// Long enough for the successor's node to release the disk, and for the old node to attach it.
const LANDING_MS: u64 = 9_000;

/// Why the old host's writes wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Delay {
    /// Its node is cut off from the other nodes.
    Isolated,
    /// They queue behind a QoS limit, and then its node is cut off.
    Throttled,
    Paused,
    /// The link from the host to its node is cut.
    InFlight,
    /// Another node has taken the disk, and is busy.
    OtherHolder,
    /// Another node had the disk before the old host connected, as in a live migration.
    EarlierHolder,
}

/// How the old host gives up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Departure {
    Closes,
    ClosesBehindPartition,
    LeavesOpen,
    LosesPower,
}

#[derive(Debug, Clone, Copy)]
struct Case {
    protocol: Protocol,
    delay: Delay,
    departure: Departure,
    /// The blocks that it gives up, and how many of them one write has.
    blocks: u64,
    write_blocks: u32,
    has_written: bool,
}

impl Case {
    fn draw(trial: &Trial, random: &mut Random) -> Self {
        use Delay::{EarlierHolder, InFlight, Isolated, OtherHolder, Paused, Throttled};
        use Departure::{Closes, ClosesBehindPartition, LeavesOpen, LosesPower};
        use Protocol::{Iscsi, Nbd, Nvme};
        let is_clustered = trial.policy.clustered;
        let protocols = [Nbd, Iscsi, Nbd, Iscsi, Nvme];
        let protocol = protocols[random.index(protocols.len() - usize::from(is_clustered))];
        let delays: &[Delay] = match protocol {
            _ if is_clustered => &[Isolated, Throttled, Paused],
            Nbd => &[
                Isolated,
                Throttled,
                Paused,
                InFlight,
                OtherHolder,
                EarlierHolder,
            ],
            Iscsi | Nvme => &[Isolated, Throttled, Paused, InFlight],
        };
        let departures = [
            Closes,
            ClosesBehindPartition,
            LeavesOpen,
            LeavesOpen,
            LosesPower,
        ];
        let case = Self {
            protocol,
            delay: delays[random.index(delays.len())],
            departure: departures[random.index(departures.len())],
            blocks: [WRITES_MAX, 1 + random.below(WRITES_MAX)][random.index(2)],
            has_written: random.chance(1, 2),
            write_blocks: match trial.cluster.plan().wide_draws {
                true => WRITE_BLOCKS[random.index(WRITE_BLOCKS.len())],
                false => 1,
            },
        };
        match case.delay {
            EarlierHolder => Self {
                departure: Closes,
                blocks: (case.blocks).min(RECEIVED_BYTES_MAX / u64::from(trial.policy.block_size)),
                has_written: false,
                ..case
            },
            _ => case,
        }
    }
}

pub(super) async fn run(trial: Trial, mut random: Random) -> Outcome {
    let case = Case::draw(&trial, &mut random);
    let (disk, old, new) = (&trial.disk, trial.old, trial.new);
    let kind = ["an ordinary", "a clustered"][usize::from(trial.policy.clustered)];
    let story = format!("{disk}, {kind} disk, from {old} to {new}: {case:?}");
    trial.console.note(story.clone());
    while case.delay == Delay::Throttled && trial.limit_iops(IOPS_LIMIT).await.is_none() {
        trial.pause(RETRY_PAUSE_MS).await;
    }
    let _frozen = give_up(&trial, case).await;
    let overwriting = trial.env.timeout(SERVE_TIMEOUT, overwrite(&trial));
    let is_served = overwriting.await.is_ok();
    trial.pause(random.below(3_000)).await;
    trial.heal();
    trial.pause(LANDING_MS).await;
    if !is_served {
        return Ok(vec!["unserved".to_owned()]);
    }
    let found = read_all(&trial).await;
    let replaced = found.iter().filter(|byte| **byte != NEW).count();
    if replaced > 0 {
        let text = format!("{replaced} acknowledged blocks were replaced on {story}: {found:x?}");
        return Err(Failure::correctness(ORACLE, text));
    }
    Ok(vec![
        format!("{:?}", case.protocol),
        format!("{:?}", case.delay),
        format!("{:?}", case.departure),
    ])
}

/// Leaves the old host's writes waiting. Returns the host if its sockets stay open.
async fn give_up(trial: &Trial, case: Case) -> Option<Host<'_>> {
    let (world, machine) = (trial.cluster.world(), trial.cluster.machine());
    let mut other = None;
    if case.delay == Delay::EarlierHolder {
        other = Some(connect_writer(trial).await);
    }
    let mut host = Host::connect(trial, case.protocol, trial.old).await;
    while case.has_written && host.write(0, FIRST).await != Reply::Done {
        host = Host::connect(trial, case.protocol, trial.old).await;
    }
    match case.delay {
        Delay::Isolated => trial.isolate_old_node(),
        Delay::Paused => drop(world.pause(trial.old)),
        Delay::InFlight => world.cut(machine, trial.old),
        Delay::OtherHolder => {
            // Only a connection that is clearly newer takes the disk.
            trial.pause(1_000).await;
            other = Some(connect_writer(trial).await);
        }
        Delay::Throttled | Delay::EarlierHolder => {}
    }
    {
        let writes = (case.blocks / u64::from(case.write_blocks)).max(1);
        let flooding = std::pin::pin!(host.flood(writes, case.write_blocks, OLD));
        let busy = std::pin::pin!(async {
            while let Some(other) = &mut other
                && other.write(0, NEW).await == Reply::Done
            {}
        });
        if let Either::Right((_, flooding)) = select(flooding, busy).await {
            flooding.await;
        }
    }
    if case.delay == Delay::Throttled {
        trial.isolate_old_node();
    }
    match case.departure {
        Departure::Closes => {}
        Departure::ClosesBehindPartition => world.cut(machine, trial.old),
        Departure::LeavesOpen => {
            host.freeze();
            return Some(host);
        }
        Departure::LosesPower => {
            world.cut(machine, trial.old);
            world.half_open(machine, trial.old);
        }
    }
    None
}

/// A host at the successor's node, which holds the disk for it.
async fn connect_writer(trial: &Trial) -> Host<'_> {
    loop {
        let mut host = Host::connect(trial, Protocol::Nbd, trial.new).await;
        if host.write(0, NEW).await == Reply::Done {
            return host;
        }
    }
}

/// Returns when the successor has overwritten every block, and has left.
async fn overwrite(trial: &Trial) {
    while trial.policy.clustered && !trial.has_old_lease_ended().await {
        trial.pause(RETRY_PAUSE_MS).await;
    }
    let blocks = Vec::from_iter(0..BLOCKS);
    loop {
        let mut successor = Host::connect(trial, Protocol::Nbd, trial.new).await;
        if successor.write_all(&blocks, 1, NEW).await == Reply::Done {
            return;
        }
    }
}

/// The first byte of each block.
async fn read_all(trial: &Trial) -> Vec<u8> {
    let mut found = Vec::new();
    while (found.len() as u64) < BLOCKS {
        let mut reader = Host::connect(trial, Protocol::Nbd, trial.new).await;
        while (found.len() as u64) < BLOCKS
            && let Some(byte) = reader.read(found.len() as u64).await
        {
            found.push(byte);
        }
    }
    found
}
