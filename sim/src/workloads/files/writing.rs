//! The clients' writes: stable ones, and unstable ones with their commits and verifiers.
//!
//! In the shared file each client has stripes that end within blocks, so that the server reads,
//! changes and writes one block for two clients at once.

use std::ops::Range;

use bytes::Bytes;
use hedgerow_env::Random;
use hedgerow_namespace::files::Stability;

use super::calls::Call;
use super::clients::SHARED;
use super::session::Session;
use super::{CLIENTS, operator, reading};
use crate::oracles::trees::{LARGE_WINDOW, Tree, WINDOWS, Write};
use crate::plan::contents::Contents;

const STRIPE_BYTES: u64 = 700;
pub(super) const BLOCK_BYTES: u64 = 4096;
/// Unstable writes wait up to so long for their commit, so that faults come between them.
const COMMIT_DELAY_MS_MAX: u64 = 1_000;
/// With deduplication, half of the writes have one of so few contents.
const DUPLICATES: u64 = 3;
/// With the class `large-io`, one of so many writes is in the large window.
const ONE_IS_LARGE_OF: u64 = 10;

/// Whether the byte at `offset` of the shared file is this client's.
pub(super) fn is_own(client: usize, offset: u64) -> bool {
    offset / STRIPE_BYTES % CLIENTS as u64 == client as u64
}

/// Mostly the first, so that writes overlap.
pub(super) fn any_window(random: &mut Random) -> Range<u64> {
    WINDOWS[[0, 0, 0, 0, 1, 1, 2][random.index(7)]].clone()
}

pub(super) fn any_write(session: &Session<'_>, path: &str, random: &mut Random) -> Write {
    let is_large = session.workload.cluster.plan().large_io && random.chance(1, ONE_IS_LARGE_OF);
    let window = match is_large {
        true => WINDOWS[LARGE_WINDOW].clone(),
        false => any_window(random),
    };
    let (offset, length) = if path == SHARED {
        let rounds = WINDOWS[0].end / STRIPE_BYTES / CLIENTS as u64;
        let stripe = random.below(rounds) * CLIENTS as u64 + session.number as u64;
        (stripe * STRIPE_BYTES, STRIPE_BYTES)
    } else if is_large && random.chance(1, 4) {
        (window.start, window.end - window.start)
    } else if random.chance(1, 3) {
        let blocks = (window.end - window.start) / BLOCK_BYTES;
        let offset = window.start + random.below(blocks) * BLOCK_BYTES;
        (offset, BLOCK_BYTES)
    } else {
        let offset = window.start + random.below(window.end - window.start);
        (offset, 1 + random.below(window.end - offset))
    };
    let mut tag = session.workload.number();
    if session.workload.cluster.plan().policy.deduplication && random.chance(1, 2) {
        tag = 1 + tag % DUPLICATES;
    }
    if length > 512 << 10 {
        session.workload.count("write-large");
    }
    let length = usize::try_from(length).expect("within a window");
    let mut data = Contents::Mixed.block(tag, tag, length.next_multiple_of(16));
    // No byte is zero, so none can be taken for a hole.
    data.iter_mut().for_each(|byte| *byte = (*byte).max(1));
    let data = Bytes::from(data).slice(..length);
    Write { offset, data }
}

/// Records that `writes` are about to be sent, and returns the tree in which they are loose.
fn begin(session: &Session<'_>, tree: &Tree, path: &str, writes: &[Write]) -> Option<Tree> {
    let mut open = tree.clone();
    open.file_mut(path).loose.extend_from_slice(writes);
    session.history(|history| history.begin(open.clone()))?;
    Some(open)
}

/// Records that `writes` are durable.
fn settle(session: &Session<'_>, mut tree: Tree, path: &str, writes: &[Write]) -> Option<()> {
    let file = tree.file_mut(path);
    writes.iter().for_each(|write| file.write(write));
    if session.has_strays {
        file.loose.extend_from_slice(writes);
    }
    session.history(|history| history.settle(tree))
}

/// Makes a call whose answer says that `writes` are durable.
pub(super) async fn apply(
    session: &mut Session<'_>,
    tree: Tree,
    path: &str,
    (call, writes): (&Call, &[Write]),
    is_version_4: bool,
) -> Option<()> {
    begin(session, &tree, path, writes)?;
    session.ask_in_version(call, is_version_4).await?;
    settle(session, tree, path, writes)
}

pub(super) async fn write_stable(
    session: &mut Session<'_>,
    tree: Tree,
    path: &str,
    random: &mut Random,
) -> Option<()> {
    let writes = [any_write(session, path, random)];
    let call = Call::Write(tree.handle(path), writes[0].clone(), Stability::Stable);
    let is_version_4 = random.chance(1, 3);
    apply(session, tree, path, (&call, &writes), is_version_4).await?;
    session.done(["write-stable", "write-v4"][usize::from(is_version_4)])
}

/// If the verifier changes before the commit, the client writes again, or has died and does not.
pub(super) async fn write_unstable(
    session: &mut Session<'_>,
    tree: Tree,
    path: &str,
    random: &mut Random,
) -> Option<()> {
    let count = 1 + random.below(3);
    let writes = Vec::from_iter((0..count).map(|_| any_write(session, path, random)));
    let open = begin(session, &tree, path, &writes)?;
    let handle = tree.handle(path);
    let is_version_4 = random.chance(1, 3);
    loop {
        let mut verifiers = Vec::new();
        for write in &writes {
            let call = Call::Write(handle, write.clone(), Stability::Unstable);
            verifiers.push(session.ask_in_version(&call, is_version_4).await?.verifier);
        }
        match random.below(12) {
            0 => operator::move_share(session.workload, &session.view).await,
            1..6 => (session.workload.sleep_ms(random.below(COMMIT_DELAY_MS_MAX))).await,
            _ => {}
        }
        let commit = Call::Commit(handle);
        let committed = session
            .ask_in_version(&commit, is_version_4)
            .await?
            .verifier;
        if verifiers.iter().all(|verifier| *verifier == committed) {
            settle(session, tree, path, &writes)?;
            return session.done("commit");
        }
        session.done("new-verifier")?;
        if random.chance(1, 2) {
            return abandon(session, open, path, writes.len()).await;
        }
    }
}

/// What the new holder shows of the last `count` loose writes is what the file has from now on.
async fn abandon(
    session: &mut Session<'_>,
    mut open: Tree,
    path: &str,
    count: usize,
) -> Option<()> {
    let is_decided = !session.has_strays && open.file(path).loose.len() == count;
    let seen = reading::read_known(session, &open, path).await?;
    if is_decided {
        *open.file_mut(path) = seen;
    }
    session.history(|history| history.settle(open))
}
