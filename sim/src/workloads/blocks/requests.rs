//! Performs a client's operation on an attached disk, and records its outcome in the history.

use std::sync::Arc;
use std::time::Duration;

use hedgerow_env::{Env, event};
use hedgerow_jepsen::check::{OpId, Outcome};
use hedgerow_proxy::{IoError, OperationTag, VirtualDisk};

use super::{Agents, fresh_process};
use crate::plan::{ClientId, ClientOperation, Op, Plan};
use crate::world::NodeIndex;

/// Blocks are read back in pieces of this size where a plan has large operations: it has thousands.
const READ_BACK_BYTES: u64 = 256 << 10;

/// A former holder's client gives an operation up after this time and turns to the next: what its
/// proxy answers at once, from what it believes, must not wait behind what it cannot answer.
const FORMER_HOLDER_PATIENCE: Duration = Duration::from_millis(120);

/// One operation; false when its outcome is unknown, so that the process must not go on.
pub(crate) async fn operate(
    agents: &Arc<Agents>,
    env: &Env,
    disk: &VirtualDisk,
    operation: &ClientOperation,
    process: u64,
) -> bool {
    match operation.deed {
        Op::Read => read(agents, env, disk, operation, process).await,
        Op::Zero => zero(agents, env, disk, operation, process).await,
        Op::Write => write(agents, env, disk, operation, process, None).await,
        Op::WriteThenCancel { after_us } => {
            let after = Duration::from_micros(after_us);
            write(agents, env, disk, operation, process, Some(after)).await
        }
    }
}

async fn write(
    agents: &Arc<Agents>,
    env: &Env,
    disk: &VirtualDisk,
    operation: &ClientOperation,
    process: u64,
    cancel_after: Option<Duration>,
) -> bool {
    let tag = operation.tag();
    let id = agents.begin(process, operation.recorded());
    let (offset, _) = agents.range(operation);
    let writing = disk.write(offset, agents.contents(operation), OperationTag(tag));
    let result = match cancel_after {
        None => patiently(env, operation, writing).await,
        Some(after) => {
            let cancelling = async {
                env.sleep(after).await;
                disk.cancel(OperationTag(tag)).await;
            };
            let both = async { futures_util::future::join(writing, cancelling).await.0 };
            patiently(env, operation, both).await
        }
    };
    settle(agents, operation, id, result)
}

async fn zero(
    agents: &Arc<Agents>,
    env: &Env,
    disk: &VirtualDisk,
    operation: &ClientOperation,
    process: u64,
) -> bool {
    let id = agents.begin(process, operation.recorded());
    let (offset, length) = agents.range(operation);
    let tag = OperationTag(operation.tag());
    let result = patiently(env, operation, disk.zero(offset, length, tag)).await;
    settle(agents, operation, id, result)
}

fn settle(
    agents: &Agents,
    operation: &ClientOperation,
    id: OpId,
    result: Result<(), IoError>,
) -> bool {
    match result {
        Ok(()) => {
            agents.finish(id, Outcome::Ok(None));
            true
        }
        // A cancelled write of several blocks may have been done in part.
        Err(IoError::Cancelled) if operation.count > 1 => {
            agents.finish(id, Outcome::Info);
            false
        }
        Err(
            IoError::Cancelled
            | IoError::OutOfRange
            | IoError::Misaligned { .. }
            | IoError::NoRoom { in_part: false },
        ) => {
            agents.finish(id, Outcome::Fail);
            true
        }
        Err(
            IoError::Fenced
            | IoError::Unavailable(_)
            | IoError::Damaged(_)
            | IoError::NoRoom { in_part: true },
        ) => {
            agents.finish(id, Outcome::Info);
            false
        }
    }
}

/// Says which runs of (tag, block) a wrong block holds.
pub(super) fn describe_garbage(env: &Env, block: u64, bytes: &[u8]) {
    let mut runs: Vec<(u64, u64, usize)> = Vec::new();
    for pair in bytes.as_chunks::<16>().0 {
        let word = |at: usize| u64::from_le_bytes(pair[at..at + 8].try_into().expect("eight"));
        match runs.last_mut() {
            Some((tag, of, count)) if *tag == word(0) && *of == word(8) => *count += 1,
            _ => runs.push((word(0), word(8), 1)),
        }
    }
    let run = |(tag, of, count): &(u64, u64, usize)| {
        format!("{} bytes that write {tag} meant for block {of}", count * 16)
    };
    let runs = Vec::from_iter(runs.iter().take(8).map(run)).join(", then ");
    event!(
        env,
        Error,
        "client",
        "block {block} is garbage: it has {runs}"
    );
}

pub(super) async fn read(
    agents: &Arc<Agents>,
    env: &Env,
    disk: &VirtualDisk,
    operation: &ClientOperation,
    process: u64,
) -> bool {
    let id = agents.begin(process, operation.recorded());
    let (offset, length) = agents.range(operation);
    let outcome = match patiently(env, operation, disk.read(offset, length)).await {
        Ok(bytes) => Outcome::Ok(Some(agents.tags(env, operation, &bytes))),
        // A read that failed says nothing.
        Err(_) => Outcome::Fail,
    };
    agents.finish(id, outcome);
    true
}

/// Waits for what `work` comes to, or for as long as the operation's client has patience.
async fn patiently<T>(
    env: &Env,
    operation: &ClientOperation,
    work: impl Future<Output = Result<T, IoError>>,
) -> Result<T, IoError> {
    if operation.client != ClientId::FORMER_HOLDER {
        return work.await;
    }
    let given_up = || IoError::Unavailable("given up".into());
    let ended = env.timeout(FORMER_HOLDER_PATIENCE, work).await;
    ended.unwrap_or_else(|_| Err(given_up()))
}

/// Reads that cover every block in use once, and belong to no client's list.
pub(super) fn reads_of_all(plan: &Plan) -> impl Iterator<Item = ClientOperation> + use<> {
    let step = match plan.large_io {
        true => READ_BACK_BYTES / u64::from(plan.policy.block_size),
        false => 1,
    };
    let (blocks, window) = (plan.hot_blocks, plan.window_blocks());
    let firsts = (0..blocks).filter(move |block| (block % window).is_multiple_of(step));
    firsts.map(move |block| ClientOperation {
        at_ns: 0,
        node: NodeIndex(0),
        client: ClientId::FIRST_INITIATOR - 1,
        number: 0,
        block,
        count: step.min(window - block % window).min(blocks - block),
        deed: Op::Read,
    })
}

/// Reads every hot block once; false when some could not be read, where it ends unless it is to go on.
pub(crate) async fn read_all(
    agents: &Arc<Agents>,
    env: &Env,
    disk: &VirtualDisk,
    goes_on: bool,
) -> bool {
    let process = fresh_process(agents);
    let (mut complete, mut mapped_blocks) = (true, 0);
    for operation in reads_of_all(&agents.plan) {
        let id = agents.begin(process, operation.recorded());
        let (offset, length) = agents.range(&operation);
        match disk.read(offset, length).await {
            Ok(bytes) => {
                let tags = agents.tags(env, &operation, &bytes);
                mapped_blocks += tags.iter().filter(|tag| **tag != 0).count() as u64;
                agents.finish(id, Outcome::Ok(Some(tags)));
            }
            Err(_) => {
                agents.finish(id, Outcome::Fail);
                complete = false;
                if !goes_on {
                    break;
                }
            }
        }
    }
    agents.with(|state| state.mapped_blocks = mapped_blocks);
    complete
}
