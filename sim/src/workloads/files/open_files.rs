//! On the healed cluster, an NFSv4.1 host creates a file by opening it, truncates it by opening it
//! again, and reads it after another host has removed it.
//!
//! Oracle `files`: the file is empty after each open, and keeps its bytes until it is closed.
//! `file-leaks` then demands that they are freed.
//!
//! Does not: run under the faults. A new holder keeps a removed file for longer than `file-leaks`
//! waits.

use std::sync::Arc;

use bytes::Bytes;
use hedgerow_namespace::files::{FileHandle, Stability};

use super::calls::Call;
use super::locks::GIVE_UP_TIME;
use super::mount::Mount;
use super::session::Session;
use super::workload::Workload;
use crate::oracles::trees::Write;
use crate::plan::nanoseconds;

const WRITTEN_BYTES: usize = 20_000;
/// It fits a session's reply cache.
const READ_BYTES: usize = 1_000;
const RETRY_PAUSE_MS: u64 = 300;

/// Returns once an attempt has had all its steps.
pub(super) async fn after_faults(workload: Arc<Workload>) {
    while Box::pin(attempt(&workload)).await.is_none() {
        workload.sleep_ms(RETRY_PAUSE_MS).await;
    }
}

async fn attempt(workload: &Workload) -> Option<()> {
    let (view, cluster) = (workload.shares().pop()?, &workload.cluster);
    let mut session = Session::open(workload, &view, 0)?;
    let (root, name) = (
        session.mount().await?,
        format!("open-{}", workload.number()),
    );
    let gateway = cluster.nfs_address(workload.share(&view, |share| share.server)?);
    let env = cluster.world().env(cluster.machine())?;
    let ends_ns = cluster.world().now_ns() + nanoseconds(GIVE_UP_TIME);
    let goes_on = || cluster.world().now_ns() < ends_ns;
    let mut mount = Mount::new(&env, (&gateway, name.clone()), &goes_on);
    let used = use_file(&mut session, &mut mount, (root, name)).await;
    mount.close().await.ok().and(used)?;
    session.done("read-removed")
}

async fn use_file(
    session: &mut Session<'_>,
    mount: &mut Mount<'_>,
    (root, name): (FileHandle, String),
) -> Option<()> {
    open_and_write(session, mount, (root, &name), b'1').await?;
    let file = open_and_write(session, mount, (root, &name), b'2').await?;
    session.ask(&Call::Remove((root, name.clone()))).await?;
    let read = mount.read_open(file, READ_BYTES).await;
    (session.workload.console).note(format!(
        "reading the removed {name}: {:?}",
        read.as_ref().err()
    ));
    let found = read.ok()?;
    match found[..] == [b'2'; READ_BYTES] {
        true => Some(()),
        false => session.fail(&format!(
            "{name} is open, but after its removal reads {found:?}"
        )),
    }
}

async fn open_and_write(
    session: &mut Session<'_>,
    mount: &mut Mount<'_>,
    (root, name): (FileHandle, &str),
    byte: u8,
) -> Option<FileHandle> {
    let opened = mount.create(root, name).await;
    (session.workload.console).note(format!("opening {name}: {opened:?}"));
    let id = opened.ok()?;
    let found = session.ask(&Call::lookup(root, name)).await?;
    let (file, size) = (found.handle(), found.stat().size);
    mount.note_open(file, id);
    if size != 0 {
        return session.fail(&format!(
            "{name} has {size} bytes after an OPEN that truncates"
        ));
    }
    let (offset, data) = (0, Bytes::from(vec![byte; WRITTEN_BYTES]));
    let write = Call::Write(file, Write { offset, data }, Stability::Stable);
    session.ask(&write).await?;
    // A copy of the write may yet land after the truncation.
    (!session.has_strays).then_some(file)
}
