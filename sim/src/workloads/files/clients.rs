//! The clients, and their steps on names and attributes.
//!
//! Invariant: no name is used twice, except as the target of a rename.

use std::sync::Arc;

use bytes::Bytes;
use hedgerow_env::Random;
use hedgerow_namespace::files::{FileKind, NewFile};
use hedgerow_nfs::client::Status;

use super::calls::{self, Call, Entry, MODE};
use super::session::Session;
use super::workload::Workload;
use super::{nfs4, operator, overtaking, reading, sparse, writing};
use crate::cluster::deletions::Disposal;
use crate::oracles::trees::{File, Tree, is_within};
use crate::plan::streams::any;

const PAUSE_MS_MAX: u64 = 300;
/// Few names, so that each file is written and read often.
const NAMES_MAX: usize = 9;
/// The file in a share's root that all clients write, and its path in each one's tree.
pub(super) const SHARED: &str = "shared";

/// The name of a client's directory in a share's root.
pub(super) fn home(client: usize) -> String {
    format!("client-{client}")
}

pub(super) async fn work(workload: Arc<Workload>, number: usize) {
    let mut random = workload.random("file client", number as u64);
    while workload.next_step(&mut random, PAUSE_MS_MAX).await {
        let views = match random.chance(1, 25) {
            true => workload.snapshots(),
            false => workload.shares(),
        };
        let view = any(&mut random, views.iter());
        if let Some(mut session) = view.and_then(|view| Session::open(&workload, &view, number)) {
            step(&mut session, &mut random).await;
        }
    }
}

async fn step(session: &mut Session<'_>, random: &mut Random) -> Option<()> {
    let Some(tree) = session.tree().filter(|_| session.view.snapshot.is_none()) else {
        return reading::read_tree(session).await;
    };
    let Some(file) = any_path(&tree, random, is_regular) else {
        return create(session, tree, FileKind::Regular, random).await;
    };
    let has_room = tree.entries().count() < NAMES_MAX;
    let kinds = [
        FileKind::Regular,
        FileKind::Directory,
        FileKind::Symlink,
        FileKind::Fifo,
    ];
    match random.below(48) {
        0..6 if has_room => create(session, tree, kinds[random.index(6) % 4], random).await,
        6 if has_room => link(session, tree, &file, random).await,
        0..9 => {
            let path = any_path(&tree, random, |_| true)?;
            remove(session, tree, &path, random).await
        }
        9..13 => rename(session, tree, random).await,
        13..18 => set_attributes(session, tree, &file, random).await,
        18..23 => writing::write_stable(session, tree, &file, random).await,
        23..28 => writing::write_unstable(session, tree, &file, random).await,
        28..30 => writing::write_stable(session, tree, SHARED, random).await,
        30..32 => writing::write_unstable(session, tree, SHARED, random).await,
        32..37 => reading::check_file(session, &tree, &file).await,
        37 => reading::check_file(session, &tree, SHARED).await,
        38 => be_refused(session, &tree, random).await,
        39 => reading::read_tree(session).await,
        40..47 => sparse::step(session, tree, &file, random).await,
        _ => overtaking::step(session, tree, &file, random).await,
    }
}

fn is_regular(file: &File) -> bool {
    file.kind == FileKind::Regular
}

fn is_directory(file: &File) -> bool {
    file.kind == FileKind::Directory
}

/// Some path below the client's directory.
fn any_path(tree: &Tree, random: &mut Random, suits: fn(&File) -> bool) -> Option<String> {
    let suitable = (tree.entries()).filter(|(path, file)| path.starts_with('/') && suits(file));
    any(random, suitable.map(|(path, _)| path))
}

fn new_path(session: &Session<'_>, tree: &Tree, random: &mut Random) -> String {
    let directory = any_path(tree, random, is_directory).filter(|_| random.chance(1, 2));
    let number = session.workload.number();
    format!("{}/n{number}", directory.unwrap_or_default())
}

fn entry(tree: &Tree, path: &str) -> Entry {
    let (directory, name) = path.rsplit_once('/').expect("it is in a directory");
    (tree.handle(directory), name.to_owned())
}

/// Makes a call that leads to `tree`, and sometimes repeats it, here or at another node.
pub(super) async fn change(
    session: &mut Session<'_>,
    call: Call,
    mut tree: Tree,
    random: &mut Random,
) -> Option<()> {
    session.history(|history| history.begin(tree.clone()))?;
    let is_version_4 = matches!(call, Call::SetXattr(..))
        || (nfs4::has_both_versions(&call) && random.chance(1, 3));
    let reply = session.ask_in_version(&call, is_version_4).await?;
    let created = tree.entries().find(|(_, file)| file.handle.is_none());
    let created = created.map(|(path, _)| path.clone());
    if let Some(path) = created.as_ref().filter(|_| !is_version_4) {
        tree.file_mut(path).handle = Some(reply.handle());
    }
    session.history(|history| history.settle(tree.clone()))?;
    if random.chance(1, 4) {
        if random.chance(1, 8) {
            operator::move_share(session.workload, &session.view).await;
        }
        session.repeat(&call, &reply).await?;
    }
    if is_version_4 && session.has_strays {
        // A copy may yet undo a later change, and the model has no loose attributes or names.
        operator::delete(session.workload, session.view.share, Disposal::Purge).await;
        return None;
    }
    if let Some(path) = created.filter(|_| is_version_4) {
        let found = session.ask(&Call::Lookup(entry(&tree, &path))).await?;
        tree.file_mut(&path).handle = Some(found.handle());
        session.history(|history| history.settle(tree))?;
    }
    Some(())
}

async fn create(
    session: &mut Session<'_>,
    mut tree: Tree,
    kind: FileKind,
    random: &mut Random,
) -> Option<()> {
    let (path, mut file) = (new_path(session, &tree, random), File::new(kind, MODE));
    let new = match kind {
        FileKind::Directory => NewFile::Directory,
        FileKind::Fifo => NewFile::Fifo,
        FileKind::Symlink => {
            file.target = Bytes::from(format!("to{path}"));
            NewFile::Symlink(file.target.clone())
        }
        _ => calls::regular(),
    };
    let call = Call::Create(entry(&tree, &path), new);
    tree.create(&path, file);
    change(session, call, tree, random).await?;
    session.done("create")
}

async fn link(
    session: &mut Session<'_>,
    mut tree: Tree,
    path: &str,
    random: &mut Random,
) -> Option<()> {
    let new = new_path(session, &tree, random);
    let call = Call::Link(tree.handle(path), entry(&tree, &new));
    tree.link(path, &new);
    change(session, call, tree, random).await?;
    session.done("link")
}

/// Removes `path`, unless it has entries. The handle of a file without a name is stale.
pub(super) async fn remove(
    session: &mut Session<'_>,
    mut tree: Tree,
    path: &str,
    random: &mut Random,
) -> Option<()> {
    tree.children(path).is_empty().then_some(())?;
    let (file, is_last) = (tree.file(path).clone(), tree.names_of(path).len() == 1);
    let entry = entry(&tree, path);
    let call = match is_directory(&file) {
        true => Call::RemoveDirectory(entry.clone()),
        false => Call::Remove(entry.clone()),
    };
    tree.remove(path);
    change(session, call, tree, random).await?;
    if is_last && random.chance(1, 2) {
        (session.expect_error(&Call::Stat(file.handle?), Status::Stale)).await?;
    } else {
        (session.expect_error(&Call::Lookup(entry), Status::NoEntry)).await?;
    }
    session.done("remove")
}

async fn rename(session: &mut Session<'_>, mut tree: Tree, random: &mut Random) -> Option<()> {
    let from = any_path(&tree, random, |_| true)?;
    let replaces = !is_directory(tree.file(&from)) && random.chance(1, 3);
    let to = match replaces {
        true => any_path(&tree, random, is_regular)?,
        false => new_path(session, &tree, random),
    };
    // Between two names of one file it does nothing, so a delayed copy could do something.
    let is_same = tree.has(&to) && tree.names_of(&to) == tree.names_of(&from);
    (!is_same && !is_within(&to, &from)).then_some(())?;
    let call = Call::Rename(entry(&tree, &from), entry(&tree, &to));
    tree.rename(&from, &to);
    change(session, call, tree, random).await?;
    session.done(if replaces { "replace" } else { "rename" })
}

async fn set_attributes(
    session: &mut Session<'_>,
    mut tree: Tree,
    path: &str,
    random: &mut Random,
) -> Option<()> {
    let file = tree.file_mut(path);
    let window = writing::any_window(random);
    let size = window.start + random.below(window.end - window.start);
    let (step, call) = if random.chance(1, 5) {
        file.mode = u32::try_from(random.below(0o1000)).expect("nine bits");
        ("chmod", Call::SetMode(file.handle?, file.mode))
    } else {
        let step = if size < file.size { "shrink" } else { "grow" };
        file.resize(size);
        (step, Call::SetSize(file.handle?, size))
    };
    change(session, call, tree, random).await?;
    session.done(step)
}

async fn be_refused(session: &mut Session<'_>, tree: &Tree, random: &mut Random) -> Option<()> {
    let own = (session.mount().await?, home(session.number));
    let inside = entry(tree, &new_path(session, tree, random));
    let (call, status) = match random.below(3) {
        0 => (Call::Create(own, NewFile::Directory), Status::Exists),
        1 => (Call::Rename(own, inside), Status::Invalid),
        _ => (Call::Remove(inside), Status::NoEntry),
    };
    session.expect_error(&call, status).await?;
    session.done("refused")
}
