//! The clients' readings of a file and of a whole tree, each compared with the model.

use std::collections::BTreeMap;

use hedgerow_namespace::files::{FileHandle, FileKind};
use hedgerow_nfs::client::Stat;

use super::calls::{Call, Listing, XATTR};
use super::clients::{SHARED, home};
use super::session::Session;
use super::writing::is_own;
use crate::oracles::trees::{File, Tree, WINDOWS, Write};

/// No tree has so many names; a listing that does is going in circles.
const NAMES_MAX: usize = 100;
/// A page of a listing then has a few entries.
const PAGE_BYTES: u32 = 200;

pub(super) async fn check_file(session: &mut Session<'_>, tree: &Tree, path: &str) -> Option<()> {
    read_known(session, tree, path).await?;
    session.done("read")
}

/// Reads a file by the handle that it had when it was created, and judges it.
pub(super) async fn read_known(session: &mut Session<'_>, tree: &Tree, path: &str) -> Option<File> {
    let (model, handle) = (tree.file(path), tree.handle(path));
    let stat = session.ask(&Call::Stat(handle)).await?.stat();
    let seen = read_file(session, path, handle, stat).await?;
    session.judge(
        model
            .admits(&seen)
            .map_err(|wrong| format!("{path}: {wrong}")),
    )?;
    Some(seen)
}

async fn read_file(
    session: &mut Session<'_>,
    path: &str,
    handle: FileHandle,
    stat: Stat,
) -> Option<File> {
    let mut file = File::new(stat.kind, stat.mode);
    file.handle = Some(handle);
    if stat.kind == FileKind::Symlink {
        file.target = session.ask(&Call::ReadLink(handle)).await?.data;
    }
    if stat.kind != FileKind::Regular {
        return Some(file);
    }
    let xattr = Call::Xattr(handle, XATTR);
    file.xattr = session.ask_in_version(&xattr, true).await?.data;
    // The shared file's size depends on the other clients.
    let size = if path == SHARED {
        WINDOWS[0].end
    } else {
        stat.size
    };
    for window in WINDOWS.into_iter().filter(|window| window.start < size) {
        let (offset, length) = (window.start, window.end - window.start);
        let call = Call::Read(handle, window);
        let reply = session.ask(&call).await?;
        let count = reply.data.len() as u64;
        if count > length || (count < length && !reply.is_end) {
            return session.fail(&format!(
                "{call} returned {count} bytes: too many, or too few without end of file"
            ));
        }
        let mask = |(at, byte)| {
            if path != SHARED || is_own(session.number, at) {
                byte
            } else {
                0
            }
        };
        let data = (offset..).zip(reply.data).map(mask).collect();
        file.write(&Write { offset, data });
    }
    file.resize(size);
    Some(file)
}

/// The names in a directory, from pages of a few entries.
async fn list(session: &mut Session<'_>, directory: FileHandle) -> Option<Vec<String>> {
    let (mut names, mut cookie) = (Vec::new(), 0);
    for _ in 0..NAMES_MAX {
        let listing = Listing {
            cookie,
            bytes_max: PAGE_BYTES,
            is_plus: false,
        };
        let page = session.ask(&Call::List(directory, listing)).await?;
        for entry in page.entries {
            cookie = entry.cookie;
            names.push(String::from_utf8_lossy(&entry.name).into_owned());
        }
        if page.is_end {
            names.retain(|name| name != "." && name != "..");
            return Some(names);
        }
    }
    session.fail(&format!(
        "READDIR never reaches the end of a directory; it has listed {names:?}"
    ))
}

/// Reads the client's tree from the root of a new mount.
pub(super) async fn read_tree(session: &mut Session<'_>) -> Option<()> {
    let root = session.mount().await?;
    let mut waiting = vec![
        (String::new(), Call::lookup(root, &home(session.number))),
        (SHARED.to_owned(), Call::lookup(root, SHARED)),
    ];
    let (mut seen, mut links) = (Tree::default(), Vec::new());
    let mut first_names: BTreeMap<FileHandle, String> = BTreeMap::new();
    while let Some((path, lookup)) = waiting.pop() {
        if seen.has(&path) || links.len() > NAMES_MAX {
            return session.fail(&format!("{path} is listed twice, or is its own ancestor"));
        }
        let found = session.ask(&lookup).await?;
        let (handle, stat) = (found.handle(), found.stat());
        links.push((path.clone(), stat.links as usize));
        match first_names.get(&handle) {
            Some(first) => seen.link(first, &path),
            None => seen.create(&path, read_file(session, &path, handle, stat).await?),
        }
        if stat.kind == FileKind::Directory {
            for name in list(session, handle).await? {
                waiting.push((format!("{path}/{name}"), Call::lookup(handle, &name)));
            }
        }
        first_names.entry(handle).or_insert(path);
    }
    if let Some((path, count)) = links
        .iter()
        .find(|(path, count)| seen.links(path) != *count)
    {
        return session.fail(&format!(
            "{path} has a link count of {count}, but {} names",
            seen.links(path)
        ));
    }
    session.judge(session.history(|history| history.observe(seen))?)?;
    session.done(match session.view.snapshot {
        Some(_) => "read-snapshot",
        None => "read-tree",
    })
}
