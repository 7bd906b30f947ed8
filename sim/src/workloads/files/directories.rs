//! One more client fills a long directory, lists it, and empties it as `rm -r` does.
//!
//! The clients' trees are small, so that each file is used often. This directory has what they
//! lack: dozens of names of any length, many links to one file, and several extended attributes.
//!
//! Oracle `files`: each name is listed once, with its file's handle, also while the names that were
//! listed are removed; the link counts and attributes are those that were made.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use hedgerow_env::Random;
use hedgerow_namespace::files::{
    CreateMode, FileHandle, NAME_BYTES_MAX, NewFile, TARGET_BYTES_MAX,
};

use super::calls::{self, Call, Listing};
use super::session::Session;
use super::workload::Workload;
use crate::plan::streams::any;

const START_MS_MAX: u64 = 12_000;
const NAMES_MIN: u64 = 12;
const NAMES_MAX: u64 = 48;
/// The smallest has room for the longest name with its attributes.
const PAGE_BYTES: [u32; 3] = [1_024, 4_096, 32_768];
/// Not in the order in which the server keeps them.
const XATTRS: [&str; 4] = ["second", "first", "third", "firstly"];
/// It fits a session's reply cache.
const XATTR_BYTES_MAX: usize = 1_500;

/// The handle of each name, and whether it is a directory.
type Names = BTreeMap<String, (FileHandle, bool)>;

/// In two runs of three, at some time under the faults.
pub(super) async fn work(workload: Arc<Workload>) -> Option<()> {
    let mut random = workload.random("long directory", 0);
    random.chance(2, 3).then_some(())?;
    while workload.next_step(&mut random, START_MS_MAX).await {
        let view = any(&mut random, workload.shares().iter());
        if let Some(mut session) = view.and_then(|view| Session::open(&workload, &view, 0)) {
            return use_directory(&mut session, &mut random).await;
        }
    }
    None
}

async fn use_directory(session: &mut Session<'_>, random: &mut Random) -> Option<()> {
    let entry = (
        session.mount().await?,
        format!("long-{}", session.workload.number()),
    );
    let create = Call::Create(entry.clone(), NewFile::Directory);
    let directory = session.ask(&create).await?.handle();
    let create = Call::Create((directory, "file".into()), calls::regular());
    let file = session.ask(&create).await?.handle();
    let mut names = Names::from([("file".into(), (file, false))]);
    for number in 0..NAMES_MIN + random.below(NAMES_MAX - NAMES_MIN) {
        let width = [1, 1, NAME_BYTES_MAX, 1 + random.index(NAME_BYTES_MAX)][random.index(4)];
        let name = format!("{number:x<width$}");
        let made = add(session, (directory, name.clone()), file, random).await?;
        names.insert(name, made);
    }
    move_directory(session, entry.0, directory, &mut names).await?;
    let links = names.values().filter(|(handle, _)| *handle == file).count();
    let directories = names.values().filter(|(_, is_directory)| *is_directory);
    for (handle, expected) in [(file, links), (directory, 2 + directories.count())] {
        let found = session.ask(&Call::Stat(handle)).await?.stat().links;
        if found as usize != expected {
            let inode = handle.inode;
            return session.fail(&format!(
                "file {inode} has {found} links, and not {expected}"
            ));
        }
    }
    use_xattrs(session, file, random).await?;
    walk(session, directory, names.clone(), false, random).await?;
    walk(session, directory, names, true, random).await?;
    session.ask(&Call::RemoveDirectory(entry)).await?;
    session.done("long-directory")
}

/// Makes a link to `file`, or a new file of some type.
async fn add(
    session: &mut Session<'_>,
    entry: calls::Entry,
    file: FileHandle,
    random: &mut Random,
) -> Option<(FileHandle, bool)> {
    let new = match random.below(8) {
        0..4 => return (session.ask(&Call::Link(file, entry)).await).map(|_| (file, false)),
        4 => NewFile::Directory,
        5 => [NewFile::Fifo, NewFile::Socket, NewFile::Character(1, 3)][random.index(3)].clone(),
        6 => NewFile::Symlink(vec![b't'; 1 + random.index(TARGET_BYTES_MAX - 1)].into()),
        _ => NewFile::Regular(CreateMode::Exclusive(random.bits().to_be_bytes())),
    };
    let handle = session
        .ask(&Call::Create(entry, new.clone()))
        .await?
        .handle();
    if let NewFile::Symlink(target) = &new {
        let found = session.ask(&Call::ReadLink(handle)).await?.data;
        if found != target {
            let (made, inode) = (target.len(), handle.inode);
            return session.fail(&format!("link {inode} of {made} bytes reads as {found:?}"));
        }
    }
    Some((handle, new == NewFile::Directory))
}

/// Makes a directory in `from`, and moves it into `to`, which has `names`.
async fn move_directory(
    session: &mut Session<'_>,
    from: FileHandle,
    to: FileHandle,
    names: &mut Names,
) -> Option<()> {
    let name = format!("moved-{}", session.workload.number());
    let create = Call::Create((from, name.clone()), NewFile::Directory);
    let moved = session.ask(&create).await?.handle();
    let rename = Call::Rename((from, name.clone()), (to, name.clone()));
    session.ask(&rename).await?;
    let parent = session.ask(&Call::lookup(moved, "..")).await?.handle();
    if parent != to {
        return session.fail(&format!(
            "after {rename}, its parent is file {}",
            parent.inode
        ));
    }
    names.insert(name, (moved, true));
    Some(())
}

/// Sets several attributes, replaces one, removes one, and reads all.
async fn use_xattrs(
    session: &mut Session<'_>,
    file: FileHandle,
    random: &mut Random,
) -> Option<()> {
    let mut changes = XATTRS.to_vec();
    changes.extend([(); 2].map(|()| XATTRS[random.index(XATTRS.len())]));
    let mut expected = BTreeMap::new();
    for (left, name) in (0..changes.len()).rev().zip(changes) {
        let mut value = vec![0; usize::from(left > 0) * (1 + random.index(XATTR_BYTES_MAX))];
        random.fill(&mut value);
        let value = Bytes::from(value);
        let change = Call::SetXattr(file, name, value.clone());
        session.ask_in_version(&change, true).await?;
        expected.insert(name, value);
        if session.has_strays {
            // A copy may yet undo a later change.
            return Some(());
        }
    }
    for (name, value) in expected {
        let read = Call::Xattr(file, name);
        let found = session.ask_in_version(&read, true).await?.data;
        if found != value {
            return session.fail(&format!("{read} returned {found:?}, and not {value:?}"));
        }
    }
    session.done("several-xattrs")
}

/// Lists `directory`, which has the names `left`. If it `removes`, each page goes before the next.
async fn walk(
    session: &mut Session<'_>,
    directory: FileHandle,
    mut left: Names,
    removes: bool,
    random: &mut Random,
) -> Option<()> {
    let mut listing = Listing {
        cookie: 0,
        bytes_max: PAGE_BYTES[random.index(PAGE_BYTES.len() - usize::from(removes))],
        is_plus: random.chance(1, 2),
    };
    loop {
        let call = Call::List(directory, listing);
        let page = session.ask(&call).await?;
        let is_last = page.is_end || page.entries.is_empty();
        for listed in page.entries {
            let name = String::from_utf8_lossy(&listed.name).into_owned();
            listing.cookie = listed.cookie;
            if name == "." || name == ".." {
                continue;
            }
            let is_listed = |(handle, _): &(FileHandle, bool)| {
                listed.handle.is_none_or(|found| found == *handle)
            };
            let Some((_, is_directory)) = left.remove(&name).filter(is_listed) else {
                let text = format!("{call} lists {name} twice, unasked or with another handle");
                return session.fail(&text);
            };
            let remove = match is_directory {
                true => Call::RemoveDirectory((directory, name)),
                false => Call::Remove((directory, name)),
            };
            if removes {
                session.ask(&remove).await?;
            }
        }
        match left.keys().next() {
            _ if !is_last => {}
            Some(name) => return session.fail(&format!("{call} ends a listing that lacks {name}")),
            None => return Some(()),
        }
    }
}
