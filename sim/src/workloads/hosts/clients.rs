//! Hosts read, write, unmap and compare-and-write a few blocks, all at the same moments.
//!
//! A host whose portal is silent goes to another, and keeps sending some commands on the old
//! session. A proxy that wakes up late thus finds commands that are newer than its successor's.
//!
//! Invariant: a key is registered once. A preempted host returns under a new name and key.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::Random;
use hedgerow_iscsi::initiator::{Command, CommandError, InitiatorConfig, InitiatorSession};
use hedgerow_iscsi::target_name;
use tokio::sync::oneshot;

use super::fencing;
use super::gatherings::Attendance;
use super::workload::{BLOCKS, DISK, Workload, addresses_of, any_within};
use crate::cluster::pair;
use crate::oracles::registers::{Access, RESERVATIONS};
use crate::plan::streams::any;
use crate::world::NodeIndex;

/// Hosts act at multiples of this time, so that their commands race.
const BEAT_MS: u64 = 200;
/// Between two commands of a host in a hurry.
const HURRIED_MS: u64 = 3;
/// A host turns to another portal after up to this time; some leases are shorter, some longer.
const PATIENCE_MS_MAX: u64 = 7_000;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// After it a command's outcome is unknown.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);
/// Commands on a session that was left.
const LATE_COMMANDS: u32 = 8;
/// With wide draws, one of so many reads, writes and unmaps may have several blocks.
const ONE_IS_LONG_OF: u64 = 3;

/// A session of the host with this key.
#[derive(Clone)]
pub(super) struct Link {
    pub(super) key: u64,
    pub(super) session: InitiatorSession,
    portal: NodeIndex,
}

/// What an answer means for the host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reply {
    Done,
    /// A miscompare or a unit attention.
    Refused,
    Conflict,
    /// The portal does not serve.
    Failed,
}

pub(super) fn until_beat_ms(now_ns: u64) -> u64 {
    BEAT_MS - now_ns / 1_000_000 % BEAT_MS
}

pub(super) async fn connect(workload: &Workload, key: u64, portal: NodeIndex) -> Option<Link> {
    let session = log_in(workload, key, portal, DISK).await?;
    Some(Link {
        key,
        session,
        portal,
    })
}

pub(super) async fn log_in(
    workload: &Workload,
    host: u64,
    portal: NodeIndex,
    disk: &str,
) -> Option<InitiatorSession> {
    let name = format!("iqn.2026-11.io.hedgerow.sim:host-{host}");
    let config = InitiatorConfig::new(&name, &target_name(disk).expect("a plain name"));
    let (mut env, address) = (workload.env.clone(), workload.cluster.portal(portal));
    if workload.has_wide_draws() {
        // A new session replaces the host's old one, also from another of its addresses.
        let (sources, mut random) = (
            addresses_of(host),
            workload.random("login", workload.tick()),
        );
        env = workload.env_at(sources[random.index(sources.len())]);
    }
    let connecting = InitiatorSession::connect(&env, &address, config);
    env.timeout(CONNECT_TIMEOUT, connecting).await.ok()?.ok()
}

/// A session at a portal where hosts may be, of the registered `key` or else of a new one.
async fn join(workload: &Workload, key: Option<u64>, random: &mut Random) -> Option<Link> {
    let mut portals = workload.portals();
    portals.retain(|portal| workload.attendance().allows(*portal));
    let portal = any(random, portals.iter())?;
    let link = connect(workload, key.unwrap_or_else(|| workload.tick()), portal).await?;
    if key.is_none() {
        fencing::register(workload, &link).await?;
    }
    Some(link)
}

pub(super) async fn work(workload: Arc<Workload>, number: u64) {
    let mut random = workload.random("host", number);
    let (mut key, mut current, mut left) = (None, None::<Link>, None::<(Link, u32)>);
    let mut attendance = workload.attendance();
    while workload.pause(pause_ms(&workload)).await {
        if attendance != workload.attendance() {
            attendance = workload.attendance();
            // The first host stays when the others scatter, so that it writes through the change.
            let leaves = number > 0 && attendance == Attendance::Anywhere;
            current.take_if(|link| leaves || !attendance.allows(link.portal));
            left.take_if(|(link, _)| !attendance.allows(link.portal));
        }
        if let Some((link, commands @ 1..)) = &mut left
            && random.chance(1, 3)
        {
            *commands -= 1;
            drop(send(&workload, link, &mut random));
        }
        let Some(link) = &current else {
            current = join(&workload, key, &mut random).await;
            key = current.as_ref().map(|link| link.key).or(key);
            continue;
        };
        let patience = Duration::from_millis(500 + random.below(PATIENCE_MS_MAX));
        let reply = send(&workload, link, &mut random);
        match workload.env.timeout(patience, reply).await {
            Ok(Ok(Reply::Conflict)) if random.chance(1, 3) => (key, current) = (None, None),
            Ok(Ok(Reply::Done)) if random.chance(1, 100) => current = None,
            Ok(Ok(Reply::Done | Reply::Refused | Reply::Conflict)) => {}
            Ok(Ok(Reply::Failed) | Err(_)) => current = None,
            Err(_) => left = current.take().map(|link| (link, LATE_COMMANDS)),
        }
    }
}

pub(super) fn pause_ms(workload: &Workload) -> u64 {
    match workload.with(|state| state.hurry_until_ns) > workload.now_ns() {
        true => HURRIED_MS,
        false => until_beat_ms(workload.now_ns()),
    }
}

/// Sends some command, whose answer is recorded even if the host does not wait for it.
fn send(workload: &Arc<Workload>, link: &Link, random: &mut Random) -> oneshot::Receiver<Reply> {
    let beat = usize::try_from(workload.now_ns() / 1_000_000 / BEAT_MS).expect("a run is short");
    let block = [beat % BLOCKS, random.index(BLOCKS)][random.index(2)];
    let access = match random.below(5) {
        0 | 1 => Access::Read,
        2 if random.chance(1, 6) => Access::Unmap,
        2 => Access::Write,
        _ => Access::Swap(workload.with(|state| state.history.last_seen(block))),
    };
    let is_long = workload.has_wide_draws() && random.chance(1, ONE_IS_LONG_OF);
    let blocks = match access {
        Access::Read | Access::Write if is_long => any_within(&(0..BLOCKS), random).collect(),
        // Each block is a range of its own, in any order.
        Access::Unmap if is_long => vec![block, (block + 1 + random.index(BLOCKS - 1)) % BLOCKS],
        _ => vec![block],
    };
    let (answer, reply) = oneshot::channel();
    let (shared, link) = (Arc::clone(workload), link.clone());
    workload.spawn(async move { answer.send(perform(&shared, &link, &blocks, access).await) });
    reply
}

async fn perform(workload: &Workload, link: &Link, blocks: &[usize], access: Access) -> Reply {
    let recorded = workload.begin(link.key, blocks, access);
    let command = command(workload, link, blocks, access, workload.data_of(&recorded));
    let answer = workload.env.timeout(ANSWER_TIMEOUT, command).await;
    let (reply, step) = match answer.unwrap_or(Err(CommandError::Unknown)) {
        Ok(Some(data)) => {
            workload.succeed(&recorded, &data);
            workload.count(match access {
                Access::Read => "read",
                Access::Write => "write",
                Access::Unmap => "unmap",
                Access::Swap(_) => "swap",
            });
            return Reply::Done;
        }
        Ok(None) => (Reply::Refused, "miscompare"),
        Err(CommandError::Sense { key: 6, .. }) => (Reply::Refused, "attention"),
        Err(CommandError::ReservationConflict) => (Reply::Conflict, "conflict"),
        Err(CommandError::Busy | CommandError::Sense { key: 2 | 5, .. }) => {
            (Reply::Failed, "not-begun")
        }
        Err(_) => return Reply::Failed,
    };
    workload.withdraw(&recorded);
    workload.count(step);
    if reply == Reply::Conflict && !workload.with(|state| state.preempted.contains(&link.key)) {
        let text = format!(
            "host {} got RESERVATION CONFLICT, though it is registered",
            link.key
        );
        workload.fail(RESERVATIONS, text);
    }
    reply
}

/// Returns what a read has found; nothing after a miscompare.
async fn command(
    workload: &Workload,
    Link { session, .. }: &Link,
    blocks: &[usize],
    access: Access,
    data: Vec<u8>,
) -> Result<Option<Bytes>, CommandError> {
    let first_block = workload.address(blocks[0]);
    let block_count = u32::try_from(blocks.len()).expect("few blocks");
    let command = match access {
        Access::Read => Command::Read {
            first_block,
            block_count,
            block_size_bytes: workload.policy.block_size,
        },
        Access::Write => Command::Write {
            first_block,
            block_count,
            data: data.into(),
        },
        Access::Unmap => Command::Unmap {
            ranges: Vec::from_iter(blocks.iter().map(|block| (workload.address(*block), 1))),
        },
        Access::Swap(old) => {
            let old = workload.contents(old);
            let swapped = session.compare_and_write(first_block, 1, &old, &data);
            return Ok(swapped.await?.then(Bytes::new));
        }
    };
    session.perform(command).await.map(Some)
}

/// Reads and swaps every block at each portal, or at the active member of the pair.
pub(super) async fn visit_portals(workload: &Workload) {
    let (paired, single): (Vec<_>, Vec<_>) = (workload.portals().into_iter())
        .partition(|node| pair::pair_of(workload.cluster.plan(), *node).is_some());
    for members in single.chunks(1).chain([&paired[..]]) {
        for portal in members.iter().cycle() {
            workload.console.note(format!("a host turns to {portal}"));
            if visit(workload, *portal).await.is_some() {
                break;
            }
            workload.pause(BEAT_MS).await;
        }
    }
}

async fn visit(workload: &Workload, portal: NodeIndex) -> Option<()> {
    let link = connect(workload, fencing::KEY, portal).await?;
    fencing::register(workload, &link).await?;
    for block in 0..BLOCKS {
        (perform(workload, &link, &[block], Access::Read).await == Reply::Done).then_some(())?;
        let swap = Access::Swap(workload.with(|state| state.history.last_seen(block)));
        (perform(workload, &link, &[block], swap).await == Reply::Done).then_some(())?;
    }
    Some(())
}
