//! The operator creates, moves, snapshots, clones, flattens, resizes, reverts and deletes shares.
//!
//! Invariant: no share has fewer copies than the first disk needs to survive the run's faults.

use std::collections::BTreeMap;
use std::sync::Arc;

use hedgerow_env::{Random, VirtualDiskId};
use hedgerow_namespace::files::{FileKind, NewFile};
use hedgerow_nfs::client::Status;
use hedgerow_node::Node;
use hedgerow_protocol::{
    AdminReply, AdminRequest, DiskRecord, ExportRanges, ExportRule, Extensions, NewClone,
    ShareEdit, SnapshotRecord, SnapshotReply, SnapshotRequest, TAG_INSECURE_EXPORTS, TenancyReply,
    TenancyRequest,
};

use super::CLIENTS;
use super::calls::{self, Call, MODE};
use super::clients::{SHARED, home};
use super::session::Session;
use super::workload::{Share, Snapshot, View, Workload};
use crate::cluster::deletions::Disposal;
use crate::cluster::requests::Answer;
use crate::oracles::trees::{File, History, Tree, WINDOWS};
use crate::plan::streams::any;
use crate::view::asking::{ASK_TIMEOUT, LOOK_PAUSE};
use crate::workloads::objects::any_settings;
use crate::workloads::snapshots::reference;
use crate::world::NodeIndex;

/// The name of every share begins with this.
pub(super) const PREFIX: &str = "share-";
const PAUSE_MS_MAX: u64 = 3_000;
/// Few shares and snapshots, so that each is written and read often.
const SHARES_MAX: usize = 3;
const SNAPSHOTS_MAX: usize = 3;
/// No run fills it.
const SHARE_BYTES: u64 = 1 << 30;
/// How often a revert looks whether the clients have ended their steps, and the pause after each.
const REVERT_LOOKS: u32 = 10;
const REVERT_PAUSE_MS: u64 = 200;

pub(super) async fn work(workload: Arc<Workload>) {
    let (workload, mut random) = (&*workload, workload.random("share operator", 0));
    loop {
        let lacks_share = workload.shares().is_empty();
        let pause_ms_max = if lacks_share {
            PAUSE_MS_MAX / 8
        } else {
            PAUSE_MS_MAX
        };
        if !workload.next_step(&mut random, pause_ms_max).await {
            return;
        }
        match lacks_share {
            true => create(workload, &mut random).await,
            false => step(workload, &mut random).await,
        };
    }
}

async fn step(workload: &Workload, random: &mut Random) -> Option<()> {
    let (shares, snapshots) = (workload.shares(), workload.snapshots());
    let share = any(random, shares.iter())?;
    if workload.cluster.plan().wide_draws && random.chance(1, 6) {
        resize(workload, &share, random).await;
    }
    let Some(one) = any(random, snapshots.iter()) else {
        return snapshot(workload, &share).await;
    };
    match random.below(16) {
        0..5 if snapshots.len() < SNAPSHOTS_MAX => snapshot(workload, &share).await,
        0..6 => delete_snapshot(workload, &one.name, &record(workload, &one)?).await,
        6..10 if shares.len() < SHARES_MAX => clone(workload, &one, random).await,
        6..11 if shares.len() > 1 => {
            let disposal = Disposal::draw(&workload.cluster, random);
            delete(workload, share.share, disposal).await
        }
        11..13 => flatten(workload, &share).await,
        _ => revert(workload, &one).await,
    }
}

/// Sends the share's clients to the next node. In half of the moves its holder releases it at once,
/// under their calls; otherwise the next node forwards them, or asks for it.
pub(super) async fn move_share(workload: &Workload, view: &View) {
    if let Some(from) = workload.share(view, |share| share.server) {
        workload.move_on(view, from);
        if workload.number().is_multiple_of(2) {
            release(workload, view).await;
        }
        workload.count("move");
    }
}

/// The node that the root names as the share's holder, if that is running.
pub(super) async fn holder(workload: &Workload, view: &View) -> Option<(NodeIndex, Node)> {
    let report = workload.console.show(&view.name, view.share).await?;
    let holder = report.view.record.attachments.first()?.session.node;
    let mut nodes = workload.cluster.nodes().into_iter();
    nodes.find(|(_, node)| node.id() == holder)
}

/// Has the share's holder release it, whoever uses it.
pub(super) async fn release(workload: &Workload, view: &View) -> Option<()> {
    let seen = workload.share(view, |share| share.verifiers.clone())?;
    let (_, node) = holder(workload, view).await?;
    let (holder, share) = (node.clone(), view.share);
    let asking = async move { holder.release_share(share).await };
    (workload.console.run_on(&node, ASK_TIMEOUT, asking).await?).then_some(())?;
    let now_ns = workload.cluster.world().now_ns();
    workload.share(view, |share| {
        for (verifier, ended_ns) in seen {
            share.verifiers.insert(verifier, ended_ns.or(Some(now_ns)));
        }
    })
}

/// Makes a share known, but not yet to clients.
pub(super) fn add(
    workload: &Workload,
    disk: &DiskRecord,
    trees: Vec<History>,
    is_clone: bool,
) -> View {
    workload.cluster.asked_copies().created(disk);
    let view = View {
        share: disk.disk,
        name: disk.name.clone(),
        snapshot: None,
    };
    let nodes = workload.cluster.indexes();
    let share = Share {
        view: view.clone(),
        server: nodes[workload.random("server", disk.disk.0).index(nodes.len())],
        trees,
        snapshots: BTreeMap::new(),
        verifiers: BTreeMap::new(),
        is_clone,
        is_busy: true,
        sessions: Arc::default(),
        idle_clients: Vec::new(),
    };
    workload.with(|state| state.shares.insert(disk.disk, share));
    view
}

/// Creates a share with the clients' directories and their shared file.
pub(super) async fn create(workload: &Workload, random: &mut Random) -> Option<()> {
    let mut edit = any_settings(workload.cluster.plan(), random);
    // The clients act as root, and connect from any port.
    edit.set_share(&ShareEdit {
        exports: Some(vec![ExportRule::OPEN]),
        ..ShareEdit::default()
    });
    ExportRanges(vec![None]).write(&mut edit.extensions, TAG_INSECURE_EXPORTS);
    let request = AdminRequest::Tenancy(TenancyRequest::CreateDisk {
        nonce: workload.nonce(),
        name: format!("{PREFIX}{}", workload.number()),
        size_bytes: SHARE_BYTES,
        edit: Box::new(edit),
    });
    let reply = workload.console.retry(&request).await.done()?;
    let AdminReply::Tenancy(reply) = reply else {
        panic!("unexpected reply to creating a share: {reply:?}");
    };
    let TenancyReply::Disk(report) = *reply else {
        panic!("unexpected reply to creating a share: {reply:?}");
    };
    let mut tree = Tree::default();
    tree.create("", File::new(FileKind::Directory, MODE));
    tree.create(SHARED, File::new(FileKind::Regular, MODE));
    tree.file_mut(SHARED).resize(WINDOWS[0].end);
    let trees = vec![History::of(vec![tree]); CLIENTS];
    let view = add(workload, &report.view.record, trees, false);
    let mut session = Session::open(workload, &view, 0)?;
    let root = session.mount().await?;
    let homes = (0..CLIENTS).map(|client| (home(client), NewFile::Directory));
    for (name, new) in Vec::from_iter(homes.chain([(SHARED.into(), calls::regular())])) {
        (session.ask(&Call::Create((root, name), new))).await?;
    }
    workload.share(&view, |share| share.is_busy = false)
}

pub(super) async fn snapshot(workload: &Workload, view: &View) -> Option<()> {
    let request = SnapshotRequest::Create {
        nonce: workload.nonce(),
        disks: vec![view.name.clone()],
        name: format!("s{}", workload.number()),
        description: String::new(),
        keep_ms: None,
    };
    let marks = workload.trees(view, |trees| {
        Vec::from_iter(trees.iter().map(History::mark))
    })?;
    let reply = workload.console.snapshots(request).await.done()?;
    let SnapshotReply::Snapshots(mut made) = reply else {
        panic!("unexpected reply to creating a snapshot: {reply:?}");
    };
    let record = made.pop().expect("a snapshot of each disk").record;
    workload.share(view, |share| {
        let trees = share.trees.iter().zip(marks);
        let trees = trees.map(|(tree, mark)| tree.since(mark)).collect();
        (share.snapshots).insert(record.name.clone(), Snapshot { record, trees });
    });
    workload.count("snapshot");
    Some(())
}

fn record(workload: &Workload, snapshot: &View) -> Option<SnapshotRecord> {
    let name = snapshot.snapshot.as_ref()?;
    workload.share(snapshot, |share| {
        Some(share.snapshots.get(name)?.record.clone())
    })?
}

/// What a clone of `snapshot` begins with.
pub(super) fn copies(workload: &Workload, snapshot: &View) -> Option<Vec<History>> {
    let copy = |tree: &History| tree.since(tree.mark());
    workload.trees(snapshot, |trees| trees.iter().map(copy).collect())
}

pub(super) async fn delete_snapshot(
    workload: &Workload,
    share: &str,
    record: &SnapshotRecord,
) -> Option<()> {
    workload.with(|state| {
        for known in state.shares.values_mut() {
            known.snapshots.remove(&record.name);
        }
    });
    workload
        .console
        .delete_snapshot(reference(share, record))
        .await?;
    workload.count("delete-snapshot");
    Some(())
}

pub(super) async fn clone(workload: &Workload, of: &View, random: &mut Random) -> Option<()> {
    let edit = any_settings(workload.cluster.plan(), random);
    (workload.cluster.asked_copies()).ask(of.share, edit.policy.replication_factor);
    let request = SnapshotRequest::Clone(Box::new(NewClone {
        nonce: workload.nonce(),
        disk: of.name.clone(),
        snapshot: of.snapshot.clone(),
        name: format!("{PREFIX}{}", workload.number()),
        size_bytes: None,
        is_read_only: false,
        edit,
        extensions: Extensions::default(),
    }));
    let reply = workload.console.snapshots(request).await.done()?;
    let SnapshotReply::Disk(report) = reply else {
        panic!("unexpected reply to creating a clone: {reply:?}");
    };
    let view = add(workload, &report.view.record, copies(workload, of)?, true);
    workload.count("clone");
    workload.share(&view, |share| share.is_busy = false)
}

/// Deletes a share with its snapshots, while clients may be using it.
pub(super) async fn delete(
    workload: &Workload,
    disk: VirtualDiskId,
    disposal: Disposal,
) -> Option<()> {
    workload.with(|state| state.shares.remove(&disk));
    workload.console.delete_disk(disk, disposal).await?;
    workload.count("delete-share");
    Some(())
}

async fn flatten(workload: &Workload, view: &View) -> Option<()> {
    workload
        .share(view, |share| share.is_clone)?
        .then_some(())?;
    let (name, disk) = (view.name.clone(), view.share);
    let request = SnapshotRequest::Flatten { name, disk };
    workload.console.snapshots(request).await.done()?;
    workload.count("flatten");
    Some(())
}

/// Grows or shrinks a share, but never below its first size.
pub(super) async fn resize(workload: &Workload, view: &View, random: &mut Random) -> Option<()> {
    let size_bytes = SHARE_BYTES * (1 + random.below(4));
    workload.console.resize(&view.name, size_bytes).await?;
    workload.count("resize");
    Some(())
}

pub(super) async fn revert(workload: &Workload, snapshot: &View) -> Option<()> {
    workload.share(snapshot, |share| share.is_busy = true);
    let reverted = revert_when_unused(workload, snapshot).await;
    workload.share(snapshot, |share| share.is_busy = false);
    reverted
}

async fn revert_when_unused(workload: &Workload, snapshot: &View) -> Option<()> {
    let is_used = || workload.share(snapshot, |share| Arc::strong_count(&share.sessions) > 1);
    for _ in 0..REVERT_LOOKS {
        if is_used()? {
            workload.sleep_ms(REVERT_PAUSE_MS).await;
        }
    }
    (!is_used()?).then_some(())?;
    release(workload, snapshot).await;
    let show = || workload.console.show(&snapshot.name, snapshot.share);
    let request = SnapshotRequest::RevertDisk {
        nonce: workload.nonce(),
        snapshot: reference(&snapshot.name, &record(workload, snapshot)?),
        generation: show().await?.view.record.generation,
        takes_undo: false,
    };
    match workload.console.snapshots(request).await {
        Answer::Done(_) => {}
        Answer::Refused(_) => return None,
        Answer::Unknown => return delete(workload, snapshot.share, Disposal::Purge).await,
    }
    let trees = copies(workload, snapshot)?;
    let undone = workload.share(snapshot, |share| std::mem::replace(&mut share.trees, trees))?;
    while show().await?.ancestry().is_reverting {
        workload.cluster.world().sleep(LOOK_PAUSE).await;
    }
    workload.count("revert");
    check_stale(workload, snapshot, &undone).await
}

/// A client that had the share mounted before its revert changes nothing in it.
async fn check_stale(workload: &Workload, snapshot: &View, undone: &[History]) -> Option<()> {
    let view = View {
        snapshot: None,
        ..snapshot.clone()
    };
    let file = undone.iter().find_map(History::present)?.handle(SHARED);
    let mut session = Session::open(workload, &view, 0)?;
    (session.expect_error(&Call::SetSize(file, 0), Status::Stale)).await?;
    session.done("stale-after-revert")
}
