//! The clients' steps that only NFSv4.2 has: they preallocate, punch holes, search for data, and change
//! an extended attribute.

use std::ops::Range;

use bytes::Bytes;
use hedgerow_env::Random;

use super::calls::{Call, XATTR};
use super::session::Session;
use super::{clients, reading, writing};
use crate::oracles::trees::{Tree, WINDOWS, Write, zeros_within};

pub(super) async fn step(
    session: &mut Session<'_>,
    tree: Tree,
    path: &str,
    random: &mut Random,
) -> Option<()> {
    match random.below(8) {
        0 | 1 => allocate(session, tree, path, random).await?,
        2..5 => deallocate(session, tree, path, random).await?,
        5 => return seek(session, &tree, path, random).await,
        _ => return set_xattr(session, tree, path, random).await,
    }
    reading::check_file(session, &session.tree()?, path).await
}

/// A range that begins and ends in the first `windows`. Half of its ends are at a block's boundary.
fn any_range(random: &mut Random, windows: usize) -> Range<u64> {
    let mut any_offset = || {
        let window = &WINDOWS[[0, 0, 0, 1, 2][random.index(5)].min(windows - 1)];
        let offset = window.start + random.below(window.end - window.start);
        let aligned = (offset - offset % writing::BLOCK_BYTES).max(window.start);
        [offset, aligned][random.index(2)]
    };
    let (one, other) = (any_offset(), any_offset());
    one.min(other)..one.max(other).max(one.min(other) + 1)
}

/// The file grows to the range's end. No byte changes, and new bytes are zeros.
async fn allocate(
    session: &mut Session<'_>,
    tree: Tree,
    path: &str,
    random: &mut Random,
) -> Option<()> {
    // A range up to the third window would not fit the share.
    let range = any_range(random, 2);
    let growth = Write {
        offset: range.end,
        data: Bytes::new(),
    };
    let call = Call::Allocate(tree.handle(path), range);
    writing::apply(session, tree, path, (&call, &[growth]), true).await?;
    session.done("allocate")
}

/// The range reads as zeros, and the size stays.
async fn deallocate(
    session: &mut Session<'_>,
    tree: Tree,
    path: &str,
    random: &mut Random,
) -> Option<()> {
    let (range, file) = (any_range(random, 3), tree.file(path));
    // Loose writes leave the size uncertain, and with it the hole's end.
    file.loose.is_empty().then_some(())?;
    let holes = zeros_within(range.start..range.end.min(file.size));
    let call = Call::Deallocate(tree.handle(path), range);
    writing::apply(session, tree, path, (&call, &holes), true).await?;
    session.done("deallocate")
}

/// What a search for data skips must be zeros.
async fn seek(
    session: &mut Session<'_>,
    tree: &Tree,
    path: &str,
    random: &mut Random,
) -> Option<()> {
    let (from, file) = (any_range(random, 3).start, tree.file(path));
    let call = Call::SeekData(tree.handle(path), from);
    let found = session.ask_in_version(&call, true).await?.offset;
    let skipped = from..found.unwrap_or(u64::MAX);
    for zeros in zeros_within(skipped.clone()) {
        let judged = file.admits_bytes(zeros.offset, &zeros.data);
        let text = |wrong| format!("{path}: SEEK calls {skipped:?} a hole, where {wrong}");
        session.judge(judged.map_err(text))?;
    }
    session.done("seek")
}

async fn set_xattr(
    session: &mut Session<'_>,
    mut tree: Tree,
    path: &str,
    random: &mut Random,
) -> Option<()> {
    let file = tree.file_mut(path);
    let removes = !file.xattr.is_empty() && random.chance(1, 2);
    file.xattr = match removes {
        true => Bytes::new(),
        false => format!("value {}", session.workload.number()).into(),
    };
    let call = Call::SetXattr(file.handle?, XATTR, file.xattr.clone());
    clients::change(session, call, tree, random).await?;
    session.done(if removes { "remove-xattr" } else { "set-xattr" })
}
