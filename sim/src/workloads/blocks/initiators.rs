//! The initiators of a run: iSCSI sessions from a machine that no fault stops, to the portal of the
//! node that holds the disk; when the disk moves they follow.
//!
//! Invariants: an operation whose session ended, or whose answer took too long, has an unknown
//! outcome and ends its process; a cancelled write is one that the target was asked to abort, or one whose
//! session was cut. What the target
//! answers is taken at its word: a command that it calls not begun has failed, and must never show. What no
//! well-formed command of a disk that stays may be answered is kept for the oracle `answers`, and so is a
//! session that ended because the target broke the protocol.
//!
//! Some sessions send no data unasked. Some writes bring less data than their CDB says, others come as ordered
//! tasks right behind an older write of the same blocks: which ones, their numbers say. Now and then a session has
//! several commands outstanding.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use hedgerow_env::{Env, event};
use hedgerow_iscsi::initiator::{
    Command, CommandError, InitiatorConfig, InitiatorSession, Manner, SessionError, Solicited,
};
use hedgerow_iscsi::target_name;
use hedgerow_jepsen::check::Outcome;

use super::{Agents, all_of, fresh_process, turn};
use crate::cluster::PORTAL_PORT;
use crate::plan::{ClientId, ClientOperation, DISK, Op};
use crate::world::NodeIndex;

/// A session that is not there by then is tried anew, perhaps elsewhere.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// What an initiator waits for an answer before it drops the session.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);
/// A logout that is not confirmed by then is none.
const LOG_OUT_TIMEOUT: Duration = Duration::from_secs(2);
/// Pause before a new session.
const PAUSE: Duration = Duration::from_millis(200);

/// R2Ts of one write that a session without unasked data bears at once: fewer than most writes need.
const OUTSTANDING_R2T: u32 = 4;
/// The shortest burst that can be agreed on (RFC 7143 13.13).
const BURST_BYTES_MIN: u32 = 512;
/// Descriptors of one UNMAP at most; the target takes 256.
const UNMAP_RANGES_MAX: u32 = 16;

/// Of so many operations one brings less data than its CDB says, and another comes as an ordered task, if they
/// are plain writes.
const ROUND: u64 = 8;
const SHORT: u64 = 3;
const ORDERED: u64 = 5;
/// Set in the number of the write that an ordered one comes behind: no client gets so far.
const OLDER: u64 = 1 << 38;

/// Runs every initiator of the run on their machine.
pub(crate) async fn run_initiators(agents: Arc<Agents>, env: Env) {
    let all = (0..agents.initiators()).map(|number| one(&agents, &env, number));
    all_of(all).await;
    std::future::pending::<()>().await;
}

async fn one(agents: &Arc<Agents>, env: &Env, number: u32) {
    if agents.speaks_nbd(number) {
        return super::nbd_clients::run(agents, env, number).await;
    }
    loop {
        let Some(node) = agents.holder() else {
            env.sleep(PAUSE / 4).await;
            continue;
        };
        match log_in(agents, env, node, number).await {
            Some(session) => {
                let goes_on = work(agents, env, node, number, &session).await;
                if let Some(error) = session.failure()
                    && breaks_protocol(&error)
                {
                    agents.complain(
                        client(node, number),
                        &format!("the session ended with a protocol violation: {error}"),
                    );
                }
                if goes_on {
                    let _told = env.timeout(LOG_OUT_TIMEOUT, session.log_out()).await;
                }
            }
            None => env.sleep(PAUSE).await,
        }
    }
}

/// An initiator at the portal of a node.
fn client(node: NodeIndex, number: u32) -> ClientId {
    let client = ClientId::FIRST_INITIATOR + number;
    ClientId { node, client }
}

/// Whether the target did what none may do, or called one of our PDUs wrong: what travels on a Client stream
/// arrives unchanged and in order, or not at all.
fn breaks_protocol(error: &SessionError) -> bool {
    matches!(
        error,
        SessionError::Protocol(_) | SessionError::Rejected { .. }
    )
}

/// Every other initiator sends no data unasked; in every other run it is the first one, which often is the only
/// one. A block is asked for in four parts at once, where it is large enough.
fn solicited(agents: &Agents, number: u32) -> Option<Solicited> {
    let asks = (agents.seed() ^ u64::from(number)).is_multiple_of(2);
    asks.then(|| Solicited {
        outstanding_r2t: OUTSTANDING_R2T,
        max_burst_bytes: (agents.block_bytes() / OUTSTANDING_R2T)
            .max(BURST_BYTES_MIN)
            .max(agents.burst_bytes_min()),
    })
}

pub(crate) fn initiator_name(number: u32) -> String {
    format!("iqn.2026-11.io.hedgerow.sim:initiator-{number}")
}

async fn log_in(
    agents: &Agents,
    env: &Env,
    node: NodeIndex,
    number: u32,
) -> Option<InitiatorSession> {
    let target = target_name(DISK).expect("a plain name");
    let name = initiator_name(number);
    let config = InitiatorConfig {
        digests: number % 2 == 1,
        solicited: solicited(agents, number),
        ..InitiatorConfig::new(&name, &target)
    };
    let portal = format!("node-{}:{PORTAL_PORT}", node.0);
    let session = match env
        .timeout(
            CONNECT_TIMEOUT,
            InitiatorSession::connect(env, &portal, config),
        )
        .await
    {
        Ok(Ok(session)) => session,
        Ok(Err(error)) => {
            event!(env, Debug, "initiator", "{portal}: {error}");
            return None;
        }
        Err(_) => return None,
    };
    match env.timeout(ANSWER_TIMEOUT, session.geometry()).await {
        Ok(Ok(_)) => Some(session),
        Ok(Err(error)) => {
            if is_wrong(&error, false) {
                agents.complain(
                    client(node, number),
                    &format!("asking for the disk's size failed: {error}"),
                );
            }
            None
        }
        Err(_) => None,
    }
}

/// Works until the disk moves, or the session has to be given up: then false.
async fn work(
    agents: &Arc<Agents>,
    env: &Env,
    node: NodeIndex,
    number: u32,
    session: &InitiatorSession,
) -> bool {
    let id = client(node, number);
    let may = || agents.holds(node) || agents.haunts(node);
    let process = fresh_process(agents);
    while let Some(operation) = turn(agents, id, may).await {
        let queue = begin_queue(agents, operation, process);
        let all = (queue.iter()).map(|(it, process)| operate(agents, env, session, it, *process));
        if join_all(all).await.contains(&false) {
            return false;
        }
    }
    true
}

/// `first` and the operations that are sent right behind it, each with its process in the history.
pub(super) fn begin_queue(
    agents: &Agents,
    first: ClientOperation,
    process: u64,
) -> Vec<(ClientOperation, u64)> {
    let queued = agents.operations().queued_behind(&first);
    let mut queue = vec![(first, process)];
    queue.extend(queued.into_iter().map(|it| (it, fresh_process(agents))));
    for (operation, _) in &queue {
        agents.operations().performs(operation);
    }
    queue
}

fn command(agents: &Agents, operation: &ClientOperation) -> Command {
    let block_size_bytes = agents.block_bytes();
    let (offset, _) = agents.range(operation);
    let first_block = offset / u64::from(block_size_bytes);
    let block_count = u32::try_from(operation.count).expect("an operation has few blocks");
    match operation.deed {
        Op::Read => Command::Read {
            first_block,
            block_count,
            block_size_bytes,
        },
        // Many ranges, as a rule one for each block: none may be forgotten.
        Op::Zero if operation.number.is_multiple_of(2) => {
            let step = block_count.div_ceil(UNMAP_RANGES_MAX);
            let starts = (0..block_count).filter(|block| block.is_multiple_of(step));
            let range = |block| {
                (
                    first_block + u64::from(block),
                    step.min(block_count - block),
                )
            };
            Command::Unmap {
                ranges: starts.map(range).collect(),
            }
        }
        Op::Zero => Command::WriteZeroes {
            first_block,
            block_count,
        },
        Op::Write | Op::WriteThenCancel { .. } => Command::Write {
            first_block,
            block_count: block_count + u32::from(is_short(agents, operation)),
            data: agents.contents(operation),
        },
    }
}

/// Whether a write's CDB names one block more than it brings: that one must stay as it is.
fn is_short(agents: &Agents, operation: &ClientOperation) -> bool {
    let (offset, length) = agents.range(operation);
    operation.deed == Op::Write
        && operation.number % ROUND == SHORT
        && offset + length < agents.disk_bytes()
}

/// Whether the sense key says that the command was not begun: NOT READY, ILLEGAL REQUEST or UNIT
/// ATTENTION.
fn is_not_begun(key: u8) -> bool {
    matches!(key, 2 | 5 | 6)
}

/// DATA PROTECT, SPACE ALLOCATION FAILED WRITE PROTECT. Some blocks of the write may have been done,
/// but none in part, and none is done after the answer.
const NO_SPACE: CommandError = CommandError::Sense {
    key: 7,
    code: 0x2707,
};

/// Whether an answer is wrong whatever befell the cluster: every command is well-formed and within the disk,
/// which only grows, and a failed command says why. No medium fails but where it is read.
fn is_wrong(error: &CommandError, reads: bool) -> bool {
    const NO_SENSE: u8 = 0;
    const MEDIUM_ERROR: u8 = 3;
    const HARDWARE_ERROR: u8 = 4;
    const ILLEGAL_REQUEST: u8 = 5;
    match error {
        CommandError::Sense { key, .. } => match *key {
            NO_SENSE | ILLEGAL_REQUEST => true,
            MEDIUM_ERROR | HARDWARE_ERROR => !reads,
            _ => false,
        },
        CommandError::Status { .. } | CommandError::Length => true,
        CommandError::Unknown
        | CommandError::Aborted
        | CommandError::Busy
        | CommandError::ReservationConflict => false,
    }
}

/// What came of a command; none when it took too long.
type Answer = Option<Result<Bytes, CommandError>>;

/// One operation; false when the session must not go on.
async fn operate(
    agents: &Arc<Agents>,
    env: &Env,
    session: &InitiatorSession,
    operation: &ClientOperation,
    process: u64,
) -> bool {
    if operation.deed == Op::Write && operation.number % ROUND == ORDERED {
        return write_behind(agents, env, session, operation, process).await;
    }
    let id = agents.begin(process, operation.recorded());
    let answer = ask(agents, env, session, operation).await;
    let (outcome, goes_on) = judge(agents, env, operation, answer);
    agents.finish(id, outcome);
    goes_on
}

async fn ask(
    agents: &Agents,
    env: &Env,
    session: &InitiatorSession,
    operation: &ClientOperation,
) -> Answer {
    let command = command(agents, operation);
    let answer = match operation.deed {
        Op::WriteThenCancel { after_us } if operation.number.is_multiple_of(2) => {
            let patience = env.sleep(Duration::from_micros(after_us));
            let ended = session.perform_or_abort(command, patience);
            env.timeout(ANSWER_TIMEOUT, ended).await
        }
        Op::WriteThenCancel { after_us } => {
            let limit = Duration::from_micros(after_us);
            env.timeout(limit, session.perform(command)).await
        }
        Op::Write if is_short(agents, operation) => {
            let manner = Manner::Short {
                missing_bytes: agents.block_bytes(),
            };
            env.timeout(ANSWER_TIMEOUT, session.perform_as(command, manner))
                .await
        }
        _ => env.timeout(ANSWER_TIMEOUT, session.perform(command)).await,
    };
    answer.ok()
}

/// What an answer says of its operation, and whether the session may go on.
fn judge(
    agents: &Agents,
    env: &Env,
    operation: &ClientOperation,
    answer: Answer,
) -> (Outcome, bool) {
    if let Some(Err(error)) = &answer
        && is_wrong(error, operation.deed == Op::Read)
    {
        let answer = format!("{:?} failed with {error}", operation.recorded());
        agents.complain(operation.id(), &answer);
    }
    match answer {
        Some(Ok(bytes)) if operation.deed == Op::Read => {
            (Outcome::Ok(Some(agents.tags(env, operation, &bytes))), true)
        }
        Some(Ok(_)) => (Outcome::Ok(None), true),
        // A read that failed says nothing.
        Some(Err(_)) if operation.deed == Op::Read => (Outcome::Fail, false),
        Some(Err(CommandError::Busy | CommandError::ReservationConflict)) => (Outcome::Fail, true),
        Some(Err(CommandError::Aborted)) => (Outcome::Ended, true),
        Some(Err(NO_SPACE)) if operation.count == 1 => (Outcome::Fail, true),
        Some(Err(NO_SPACE)) => (Outcome::Ended, true),
        Some(Err(CommandError::Sense { key, .. })) if is_not_begun(key) => (Outcome::Fail, false),
        Some(Err(_)) | None => (Outcome::Info, false),
    }
}

/// Writes something else to the operation's blocks and, before that is answered, what the operation writes, as an
/// ordered task. Real time puts neither first, so the history alone would allow both orders. But the older
/// contents are written once: when both writes have succeeded they are gone, whoever else writes there.
async fn write_behind(
    agents: &Arc<Agents>,
    env: &Env,
    session: &InitiatorSession,
    operation: &ClientOperation,
    process: u64,
) -> bool {
    let older = ClientOperation {
        number: operation.number | OLDER,
        ..*operation
    };
    let older_id = agents.begin(fresh_process(agents), older.recorded());
    let id = agents.begin(process, operation.recorded());
    let both = session.perform_in_order(command(agents, &older), command(agents, operation));
    let answers = env.timeout(ANSWER_TIMEOUT, both).await;
    let [older_answer, answer] = answers.map_or([None, None], |both| both.map(Some));
    let both_succeeded = matches!((&older_answer, &answer), (Some(Ok(_)), Some(Ok(_))));
    let (outcome, older_goes_on) = judge(agents, env, &older, older_answer);
    agents.finish(older_id, outcome);
    let (outcome, goes_on) = judge(agents, env, operation, answer);
    agents.finish(id, outcome);
    if !both_succeeded {
        return older_goes_on && goes_on;
    }
    let look = ClientOperation {
        deed: Op::Read,
        ..*operation
    };
    let id = agents.begin(process, look.recorded());
    let answer = ask(agents, env, session, &look).await;
    let (outcome, goes_on) = judge(agents, env, &look, answer);
    if let Outcome::Ok(Some(tags)) = &outcome
        && tags.contains(&older.tag())
    {
        let (first, last) = (look.block, look.block + look.count - 1);
        let answer = format!(
            "an ORDERED write overtook an older write: blocks {first} to {last} hold {tags:?}"
        );
        agents.complain(look.id(), &answer);
    }
    agents.finish(id, outcome);
    goes_on
}
