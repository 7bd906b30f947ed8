//! An admin overrides object lock, and reverts a bucket that has locked versions.
//!
//! Oracle `object-lock`: the revert is refused until `lock-override` is on; the bucket then has
//! exactly the versions of its snapshot.

use std::sync::Arc;

use hedgerow_env::Random;
use hedgerow_protocol::{
    ObjectError, Precondition, SnapshotReply, SnapshotRequest, Stamp, VersionChoice,
};

use super::calls::Session;
use super::locks::ORACLE;
use super::workload::{Kind, Known, Workload};
use super::{bodies, operator};
use crate::failure::Failure;
use crate::workloads::snapshots::reference;

const KEY: &str = "held";

/// In a bucket of its own, which it deletes afterwards.
pub(super) async fn revert(workload: &Arc<Workload>, random: &mut Random) -> Option<()> {
    // A root that has lost its majority may forget the revert.
    workload.cluster.survival().spares_groups().then_some(())?;
    let bucket = operator::create(workload, Kind::Locked, random).await?;
    revert_in(workload, &bucket).await;
    allow(workload).await;
    operator::delete(workload, &bucket.name, bucket.id).await
}

/// Lets an admin delete a bucket that has locked versions.
pub(super) async fn allow(workload: &Workload) {
    let console = &workload.console;
    (console.configure(|all| all.set_lock_override(Some(true)))).await;
}

async fn revert_in(workload: &Arc<Workload>, bucket: &Known) -> Option<()> {
    let (console, name) = (&workload.console, &bucket.name);
    let earlier = result_of(workload, bucket, put_held).await?;
    let request = SnapshotRequest::Create {
        nonce: workload.nonce(),
        disks: vec![name.clone()],
        name: "before".into(),
        description: String::new(),
        keep_ms: None,
    };
    let SnapshotReply::Snapshots(made) = console.snapshots(request).await.done()? else {
        return None;
    };
    let later = result_of(workload, bucket, put_held).await?;
    for chosen in [None, Some(true)] {
        (console.configure(|all| all.set_lock_override(chosen))).await;
        let request = SnapshotRequest::RevertDisk {
            nonce: workload.nonce(),
            snapshot: reference(name, &made[0].record),
            generation: console.show(name, bucket.id).await?.view.record.generation,
            takes_undo: true,
        };
        let is_done = console.snapshots(request).await.done().is_some();
        if is_done && chosen.is_none() {
            let text = format!("{name} has locks, but was reverted while lock-override was unset");
            (workload.cluster.alarm()).raise(Failure::correctness(ORACLE, text));
        }
        (is_done || chosen.is_none()).then_some(())?;
    }
    for (stamp, is_wanted) in [(earlier, true), (later, false)] {
        let exists = move |session| exists(session, stamp);
        if result_of(workload, bucket, exists).await? != is_wanted {
            let verb = if is_wanted { "lacks" } else { "still has" };
            let text = format!("after an admin's revert, {name} {verb} version {stamp:?} of {KEY}");
            (workload.cluster.alarm()).raise(Failure::correctness(ORACLE, text));
        }
    }
    workload.count("revert-locked");
    Some(())
}

async fn result_of<T: Send + 'static, F: Future<Output = Option<T>> + Send + 'static>(
    workload: &Arc<Workload>,
    bucket: &Known,
    step: impl FnOnce(Session) -> F + Send + 'static,
) -> Option<T> {
    let (answer, mut result) = tokio::sync::oneshot::channel();
    let step = move |session| async move { answer.send(step(session).await?).ok() };
    workload.in_session(bucket, step).await?;
    result.try_recv().ok()
}

async fn put_held(session: Session) -> Option<Stamp> {
    let (tag, staged) = session.stage(5_000).await?;
    let mut attributes = bodies::attributes(tag);
    attributes.legal_hold = Some(true);
    let put = (session.bucket).put(KEY, staged, attributes, Precondition::default());
    Some(session.answer(("put", KEY), put.await)?.stamp)
}

async fn exists(session: Session, stamp: Stamp) -> Option<bool> {
    match session
        .bucket
        .head(KEY, VersionChoice::Exactly(stamp))
        .await
    {
        Err(ObjectError::NoSuchKey | ObjectError::NoSuchVersion) => Some(false),
        found => session.answer(("head", KEY), found).map(|_| true),
    }
}
